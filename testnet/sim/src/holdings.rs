//! What a hub says that it holds of all logs, kept ready for comparisons.

use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::sync::comparison::{Comparison, FollowUp, Stretch};

/// Newest heads whose leaves are all held, and the digest over them while nothing changes.
#[derive(Default)]
pub(super) struct Holdings {
    table: HeadsTable,
    /// Heads that are to go into the table before anybody reads it: all at once, while it is in the processor's cache.
    grown: Vec<LogHead>,
    whole: Option<Stretch>,
}

impl Holdings {
    /// A log grew.
    pub(super) fn advance(&mut self, head: LogHead) {
        self.grown.push(head);
    }

    /// The first question of a comparison.
    pub(super) fn question(&mut self) -> Stretch {
        self.update();
        *self.whole.get_or_insert_with(|| Stretch::whole(&self.table))
    }

    /// The answer to a peer's question.
    pub(super) fn answer(&mut self, asked: &Stretch) -> Comparison {
        let whole = self.question();
        if (whole.after, whole.through) != (asked.after, asked.through) {
            Comparison::answer(&self.table, asked)
        } else if whole == *asked {
            Comparison::Same
        } else {
            Comparison::tell(&self.table, asked)
        }
    }

    /// What follows from a peer's answer.
    pub(super) fn follow_up(&mut self, answer: Comparison) -> FollowUp {
        self.update();
        answer.follow_up(&self.table)
    }

    fn update(&mut self) {
        for head in self.grown.drain(..) {
            if self.table.advance(head) {
                self.whole = None;
            }
        }
    }
}

impl FromIterator<LogHead> for Holdings {
    fn from_iter<I: IntoIterator<Item = LogHead>>(heads: I) -> Self {
        Self { table: heads.into_iter().collect(), ..Self::default() }
    }
}
