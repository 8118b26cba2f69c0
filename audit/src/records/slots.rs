//! Checks time-slot leaves: periodic log entries that commit to a hub's receipts and erasures of other hubs' objects.

use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotAudit, SlotShare, SlotStatement};

use super::{IndexedLeaf, Receipt, RecordChecker};
use crate::departure::DepartureDeclaration;
use crate::facts::LeafEventKind;
use crate::formatting::plain;
use crate::journey::JourneyStep;
use crate::verdict::Verdict;

impl RecordChecker<'_, '_> {
    pub(super) fn slot(&mut self, current: &IndexedLeaf<'_>, opening: &Opening, audit: Option<&[u8]>) {
        let Some(share) = self.or_invalid(current, codec::decode::<SlotShare>(&opening.share, SHARE_BYTES_MAX)) else {
            return;
        };
        let Some(audit) = audit else {
            return self.not_shown(current.index, "this time slot's statements are not in the bundle");
        };

        let rebuilt = SlotAudit::decode(audit).and_then(|part| Ok((part.slot(share.start)?, part)));
        let Some((slot, part)) = self.or_invalid(current, rebuilt) else { return };
        if slot.share(share.suite) != share {
            return self.invalid(current, "the statements do not match the time slot's commitment");
        }

        for statement in &part.statements {
            self.statement(current, statement);
        }
    }

    /// Records a statement about a leaf of another log, and checks the leaf's hash if that log is available.
    fn statement(&mut self, current: &IndexedLeaf<'_>, statement: &SlotStatement) {
        self.out.counts.statements += 1;
        self.accounts.note(statement);

        let target = *statement.target();
        if let Some(actual_hash) = self.cx.trees.get(&target.log).and_then(|tree| tree.leaf(target.index))
            && actual_hash != target.leaf
        {
            let message =
                format!("a hub's statement has a different hash for leaf {} than log {}", target.index.0, target.log);
            self.accumulator.findings.of_leaf(Verdict::Diverged, &target.log, target.index.0, message);
        }

        // Receipts are compared with the sender's decisions once all logs have been replayed.
        if let SlotStatement::Receive { outcome, at: time, .. } = statement
            && (self.cx.scope.contains(&target.log) || self.cx.opened.contains(&target.log))
        {
            let accepted = matches!(outcome, ReceiptOutcome::Admitted | ReceiptOutcome::Held);
            let log = target.log;
            let index = target.index.0;
            self.out.receipts.push(Receipt { log, index, slot: current.index, time: *time, accepted });
        }
        self.note_event(current, target.log, target.index, LeafEventKind::of(statement));

        // Object histories are built only for logs whose owner's bundle is available.
        if !self.cx.opened.contains(&target.log) {
            return;
        }
        let (message, time) = describe_statement(statement);
        let step = JourneyStep { by: self.by.clone(), index: current.index, time: time.0, what: message };
        self.accumulator.statements.add(target.log, target.index.0, step);
    }

    /// Checks the declaration of a departing hub against its own statements.
    pub(super) fn departure(&mut self) -> Option<DepartureDeclaration> {
        let index = self.closed_at?;
        let declared = self.left?;

        let account = if self.shown {
            let has_gaps = self.out.counts.openings_missing + self.out.counts.openings_out_of_scope > 0;
            let (account, faults) = self.accounts.judge(declared, has_gaps);
            for (verdict, message) in faults {
                self.accumulator.findings.of_leaf(verdict, &self.log, index, message);
            }
            Some(account)
        } else {
            None
        };
        Some(DepartureDeclaration { index, some_kept: declared == DestructionStatus::SomeKept, account })
    }
}

/// Returns a statement's description for the object's journey, and its time.
fn describe_statement(statement: &SlotStatement) -> (String, UnixSeconds) {
    match statement {
        SlotStatement::Receive { outcome, at, reason, .. } => {
            let reason = reason.as_deref().map_or(String::new(), |reason| format!(" ({})", plain(reason)));
            (format!("received: {outcome:?}{reason}"), *at)
        }
        SlotStatement::Erase { extent, cause, at, kept_on, .. } => {
            let ground = kept_on.as_deref().map_or(String::new(), |ground| format!(", kept on {}", plain(ground)));
            (format!("erased: {extent:?}, {cause:?}{ground}"), *at)
        }
        SlotStatement::Ack { at, .. } => ("acknowledged".to_owned(), *at),
    }
}
