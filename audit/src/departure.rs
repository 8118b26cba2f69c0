//! Checks a departing hub's public declaration against its logged statements about each object that it received.

use std::collections::BTreeSet;

use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotStatement};
use serde::Serialize;

use crate::verdict::Verdict;

pub use self::{DepartureDeclaration as Departure, DisposalCounts as Account}; // former names

/// Maximum number of objects tracked in each set.
const OBJECTS_MAX: usize = 1 << 20;

/// The declaration that a hub logged when it left the consortium.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DepartureDeclaration {
    /// Index of the CLOSE leaf.
    pub index: u64,
    /// Whether the hub declares that it keeps some objects of other hubs on legal grounds.
    pub some_kept: bool,
    /// Totals of the hub's logged statements, if the bundle contains them.
    pub account: Option<DisposalCounts>,
}

/// Counts of what a departing hub did with the objects that it had received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DisposalCounts {
    /// Objects reported as destroyed.
    pub destroyed: u64,
    /// Objects reported as kept on a legal ground.
    pub kept: u64,
    /// Objects that were received, but reported as neither destroyed nor kept.
    pub unaccounted: u64,
}

/// Collects a log's statements about objects received from other hubs.
#[derive(Default)]
pub(crate) struct DisposalTracker {
    taken: BTreeSet<(LogId, LeafIndex)>,
    destroyed: BTreeSet<(LogId, LeafIndex)>,
    kept: BTreeSet<(LogId, LeafIndex)>,
}

impl DisposalTracker {
    pub(crate) fn note(&mut self, statement: &SlotStatement) {
        let target = (statement.target().log, statement.target().index);
        let list = match statement {
            SlotStatement::Receive { outcome: ReceiptOutcome::Admitted | ReceiptOutcome::Held, .. } => &mut self.taken,
            SlotStatement::Erase { kept_on: None, .. } => &mut self.destroyed,
            SlotStatement::Erase { kept_on: Some(_), .. } => &mut self.kept,
            _ => return,
        };
        if list.len() < OBJECTS_MAX {
            list.insert(target);
        }
    }

    /// Compares the hub's final declaration with its per-object statements. `gaps` is true if the bundle lacks some of them.
    pub(crate) fn judge(&self, declared: DestructionStatus, gaps: bool) -> (DisposalCounts, Vec<(Verdict, String)>) {
        let is_open = |target: &&(LogId, LeafIndex)| !self.destroyed.contains(target) && !self.kept.contains(target);
        let mut open = self.taken.iter().filter(is_open);
        let first = open.next();
        let kept = self.kept.difference(&self.destroyed).count() as u64;
        let account = DisposalCounts {
            destroyed: self.destroyed.len() as u64,
            kept,
            unaccounted: open.count() as u64 + u64::from(first.is_some()),
        };
        let mut faults = Vec::new();
        if let Some((log, index)) = first {
            let count = account.unaccounted;
            let what = format!(
                "the hub left without accounting for {count} objects that it received; the first is leaf {index} of log {log}"
            );
            let is_partial = gaps || self.taken.len() == OBJECTS_MAX;
            faults.push((if is_partial { Verdict::Incomplete } else { Verdict::Invalid }, what));
        }
        let keeps = declared == DestructionStatus::SomeKept;
        if keeps != (kept > 0) && !gaps {
            let declares = if keeps { "keeps some objects of other hubs" } else { "keeps no objects of other hubs" };
            let what = format!("CLOSE declares that the hub {declares}, but its statements show that it keeps {kept}");
            faults.push((Verdict::Invalid, what));
        }
        (account, faults)
    }
}

impl DepartureDeclaration {
    pub(crate) fn words(&self) -> String {
        let declares = if self.some_kept {
            "declares that it destroyed the objects of other hubs, except some that it keeps on a legal ground"
        } else {
            "declares that it destroyed all objects of other hubs"
        };
        let account = self.account.as_ref().map_or("its statements are not in this bundle".to_owned(), |account| {
            let DisposalCounts { destroyed, kept, unaccounted } = account;
            format!("its log states {destroyed} objects destroyed, {kept} kept, {unaccounted} unaccounted for")
        });
        format!("left with leaf {}: {declares}; {account}", self.index)
    }
}
