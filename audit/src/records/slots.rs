//! Checks slot leaves, which commit to a hub's statements about the objects of other hubs.

use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotAudit, SlotShare, SlotStatement};

use super::{IndexedLeaf, RecordChecker};
use crate::context::ReplayAccumulator;
use crate::departure::DepartureDeclaration;
use crate::facts::LeafEventKind;
use crate::journey::JourneyStep;
use crate::verdict::Verdict;
use crate::words::{chain, plain};

/// A hub's statement that it decrypted a leaf of another log.
pub(crate) struct Receipt {
    pub(crate) log: LogId,
    pub(crate) index: u64,
    /// Index of the slot leaf in the receiver's log.
    pub(crate) slot: u64,
    /// The time of receipt, by the receiver's clock.
    pub(crate) time: UnixSeconds,
    /// Whether the receiver stored it as an object.
    pub(crate) accepted: bool,
}

impl RecordChecker<'_, '_> {
    pub(super) fn slot(
        &mut self,
        at: &IndexedLeaf<'_>,
        opening: &Opening,
        audit: Option<&[u8]>,
        gathered: &mut ReplayAccumulator,
    ) {
        let share: SlotShare = match codec::decode(&opening.share, SHARE_BYTES_MAX) {
            Ok(share) => share,
            Err(error) => return self.invalid(at, gathered, chain(&error)),
        };
        let Some(audit) = audit else {
            let what = "the statements of this slot are not shown";
            return self.not_shown(at.index, gathered, what);
        };
        let rebuilt = SlotAudit::decode(audit).and_then(|part| Ok((part.slot(share.start)?, part)));
        let (slot, part) = match rebuilt {
            Ok(rebuilt) => rebuilt,
            Err(error) => return self.invalid(at, gathered, chain(&error)),
        };
        if slot.share(share.suite) != share {
            return self.invalid(at, gathered, "the statements do not match the slot's commitment".to_owned());
        }
        for statement in &part.statements {
            self.statement(at, statement, gathered);
        }
    }

    /// Records a statement about a leaf of another log, and checks the leaf's hash if that log is available.
    fn statement(&mut self, at: &IndexedLeaf<'_>, statement: &SlotStatement, gathered: &mut ReplayAccumulator) {
        self.out.counts.statements += 1;
        self.accounts.note(statement);
        let target = *statement.target();
        if let Some(found) = self.cx.trees.get(&target.log).and_then(|tree| tree.leaf(target.index))
            && found != target.leaf
        {
            let what =
                format!("a hub's statement has a different hash for leaf {} than log {}", target.index.0, target.log);
            gathered.findings.of_leaf(Verdict::Diverged, &target.log, target.index.0, what);
        }
        if let SlotStatement::Receive { outcome, at: time, .. } = statement
            && (self.cx.scope.contains(&target.log) || self.cx.opened.contains(&target.log))
        {
            let accepted = matches!(outcome, ReceiptOutcome::Admitted | ReceiptOutcome::Held);
            let log = target.log;
            let index = target.index.0;
            self.out.receipts.push(Receipt { log, index, slot: at.index, time: *time, accepted });
        }
        self.note_event(at, (target.log, target.index), LeafEventKind::of(statement));
        // Journeys exist only for logs whose owner's bundle is available.
        if !self.cx.opened.contains(&target.log) {
            return;
        }
        let (what, time) = match statement {
            SlotStatement::Receive { outcome, at, reason, .. } => {
                let reason = reason.as_deref().map_or(String::new(), |reason| format!(" ({})", plain(reason)));
                (format!("received: {outcome:?}{reason}"), at)
            }
            SlotStatement::Erase { extent, cause, at, kept_on, .. } => {
                let kept = kept_on.as_deref().map_or(String::new(), |on| format!(", kept on {}", plain(on)));
                (format!("erased: {extent:?}, {cause:?}{kept}"), at)
            }
            SlotStatement::Ack { at, .. } => ("acknowledged".to_owned(), at),
        };
        let step = JourneyStep { by: self.by.clone(), index: at.index, time: time.0, what };
        gathered.statements.add(target.log, target.index.0, step);
    }

    /// Checks the declaration of a departing hub against its own statements.
    pub(super) fn departure(&self, gathered: &mut ReplayAccumulator) -> Option<DepartureDeclaration> {
        let (index, declared) = self.closed_at.zip(self.left)?;
        let account = self.shown.then(|| {
            let (account, faults) = self
                .accounts
                .judge(declared, self.out.counts.openings_missing + self.out.counts.openings_out_of_scope > 0);
            for (verdict, what) in faults {
                gathered.findings.of_leaf(verdict, &self.log, index, what);
            }
            account
        });
        Some(DepartureDeclaration { index, some_kept: declared == DestructionStatus::SomeKept, account })
    }
}
