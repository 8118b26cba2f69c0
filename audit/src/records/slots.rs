//! Checks time-slot leaves: periodic log entries that commit to a hub's receipts and erasures of other hubs' objects.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotStatement};

use super::{IndexedLeaf, Receipt, RecordChecker};
use crate::departure::DepartureDeclaration;
use crate::facts::LeafEventKind;
use crate::formatting::sanitise_for_terminal;
use crate::journey::JourneyStep;
use crate::verdict::Verdict;

impl RecordChecker<'_, '_> {
    /// Records a slot's verified statements, and the events in its audit part.
    pub(super) fn record_slot(&mut self, current: &IndexedLeaf<'_>, shown: Option<(Vec<SlotStatement>, &[u8])>) {
        let Some((statements, audit)) = shown else {
            return self.report_missing_record(current.index, "this time slot's statements are not in the bundle");
        };
        for statement in &statements {
            self.record_and_check_statement(current, statement);
        }

        let has_clock_gone_back = self.out.events.record_slot(current.index, current.leaf.time, audit);
        if has_clock_gone_back {
            self.out.timeline.record_clock_reading(current.leaf.time.0);
        }
    }

    /// Records a statement about a leaf of another log, and checks the leaf's hash if that log is available.
    fn record_and_check_statement(&mut self, current: &IndexedLeaf<'_>, statement: &SlotStatement) {
        self.out.counts.statements += 1;
        self.disposals.record_statement(statement);

        let target = *statement.target();

        let actual_hash = self.cx.trees.get(&target.log).and_then(|tree| tree.leaf_hash_at(target.index));
        if actual_hash.is_some_and(|hash| hash != target.leaf) {
            let message =
                format!("a hub's statement has a different hash for leaf {} than log {}", target.index.0, target.log);
            self.accumulator.findings.of_leaf(Verdict::Diverged, &target.log, target.index.0, message);
        }

        self.record_receipt(current, statement);
        self.record_event(current, target.log, target.index, LeafEventKind::from_statement(statement));

        // Object histories are built only for logs whose owner's bundle is available.
        if !self.cx.opened.contains(&target.log) {
            return;
        }
        let (message, time) = describe_statement(statement);
        let step = JourneyStep { by: self.hub_name.clone(), index: current.index, time: time.0, what: message };
        self.accumulator.statements.add(target.log, target.index.0, step);
    }

    /// Keeps a receipt, to compare it with the sender's decisions once all logs have been replayed.
    fn record_receipt(&mut self, current: &IndexedLeaf<'_>, statement: &SlotStatement) {
        let SlotStatement::Receive { outcome, at: time, .. } = statement else { return };
        let LeafRef { log, index, .. } = *statement.target();

        if self.cx.scope.contains(&log) || self.cx.opened.contains(&log) {
            let accepted = matches!(outcome, ReceiptOutcome::Admitted | ReceiptOutcome::Held);
            self.out.receipts.push(Receipt { log, index: index.0, slot: current.index, time: *time, accepted });
        }
    }

    /// Checks the declaration of a departing hub against its own statements.
    pub(super) fn check_departure(&mut self) -> Option<DepartureDeclaration> {
        let index = self.closed_at?;
        let declared = self.declared_destruction?;

        let account = if self.expects_private_records {
            let has_gaps = self.out.counts.openings_missing + self.out.counts.openings_out_of_scope > 0;
            let (account, faults) = self.disposals.check_declaration(declared, has_gaps);
            for (verdict, message) in faults {
                self.report_leaf(verdict, index, message);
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
            let reason =
                reason.as_deref().map_or(String::new(), |reason| format!(" ({})", sanitise_for_terminal(reason)));
            (format!("received: {outcome:?}{reason}"), *at)
        }
        SlotStatement::Erase { extent, cause, at, kept_on, .. } => {
            let ground = kept_on
                .as_deref()
                .map_or(String::new(), |ground| format!(", kept on {}", sanitise_for_terminal(ground)));
            (format!("erased: {extent:?}, {cause:?}{ground}"), *at)
        }
        SlotStatement::Ack { at, .. } => ("acknowledged".to_owned(), *at),
    }
}
