//! Checks WITHDRAW and ERASE records, which refer to an earlier leaf.

use cresset_protocol::ids::{LogId, NodeHash, TreeSize};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::WithdrawShare;
use cresset_protocol::log::public::{EraseShare, ErasedExtent};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::LeafRef;

use super::{IndexedLeaf, RecordChecker};
use crate::facts::LeafEventKind;
use crate::formatting::sanitise_for_terminal;
use crate::journey::JourneyStep;
use crate::membership::find_log_entry;
use crate::tiles::{ReplayedTree, TreeBuilder};
use crate::verdict::Verdict;

impl RecordChecker<'_, '_> {
    /// Checks that a WITHDRAW record refers to an earlier leaf of this hub, and adds it to that object's history.
    pub(super) fn check_and_record_withdrawal(
        &mut self,
        current: &IndexedLeaf<'_>,
        opening: &Opening,
        audit: Option<&[u8]>,
        tree: &TreeBuilder<'_>,
    ) {
        let Some(share) = self.ok_or_report_invalid(current, WithdrawShare::decode(&opening.share)) else { return };

        // A WITHDRAW leaf shows target and reason in public, so they must agree with the private record.
        let matches_leaf =
            current.leaf.binding.0 == share.target_leaf.0 && current.leaf.flags.withdraw == Some(share.reason.0);
        if current.leaf.kind == LeafKind::Withdraw && !matches_leaf {
            self.report_invalid(current, "WITHDRAW and its leaf name different targets or reasons");
        }

        let target = LeafRef { log: self.log, index: share.target, leaf: share.target_leaf };
        if self.check_target_leaf_hash(current, &target, share.target_log, tree) {
            self.record_withdrawal(current, &share, audit);
        }
    }

    /// Adds a withdrawal to its object's history. Its auditor-only part, `audit`, is the reason in free text.
    fn record_withdrawal(&mut self, current: &IndexedLeaf<'_>, share: &WithdrawShare, audit: Option<&[u8]>) {
        let reason = audit
            .filter(|text| !text.is_empty())
            .map(|text| sanitise_for_terminal(&String::from_utf8_lossy(text)).into());
        let event = (LeafEventKind::Withdrawn(share.reason.0, reason), current.leaf.time.0);
        self.record_event(current, share.target_log.unwrap_or(self.log), share.target, event);

        // `target_log` is set only if the target is in an earlier generation of the log.
        if share.target_log.is_none() {
            self.out.attachments.record_withdrawal(share.target.0);
            self.add_journey_step(current, share.target.0, format!("withdrawn ({:?})", share.reason.0));
        }
    }

    pub(super) fn check_and_record_erasure(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &EraseShare,
        tree: &TreeBuilder<'_>,
    ) {
        let target = LeafRef { log: self.log, index: share.target, leaf: NodeHash(current.leaf.binding.0) };
        if !self.check_target_leaf_hash(current, &target, share.target_log, tree) {
            return;
        }

        let event = (LeafEventKind::Destroyed(share.cause), share.erased.0);
        self.record_event(current, share.target_log.unwrap_or(self.log), share.target, event);
        if share.target_log.is_none() {
            if share.extent == ErasedExtent::PayloadAndOpening {
                self.openings.record_erased(share.target.0);
            }
            self.add_journey_step(current, share.target.0, format!("erased ({:?}, {:?})", share.extent, share.cause));
        }
    }

    /// Checks that the target hash of a record matches an earlier leaf of this log or of an earlier generation.
    pub(super) fn check_target_leaf_hash(
        &mut self,
        current: &IndexedLeaf<'_>,
        target: &LeafRef,
        earlier_log: Option<LogId>,
        tree: &TreeBuilder<'_>,
    ) -> bool {
        let is_valid = match earlier_log {
            None => target.index.0 < current.index && tree.read_earlier_leaf_hash(target.index) == Some(target.leaf),
            Some(log) => {
                let has_leaf = self.cx.trees.get(&log).map(|tree| tree.leaf_hash_at(target.index) == Some(target.leaf));
                self.is_successor_of(&log) && has_leaf.unwrap_or(true)
            }
        };
        if !is_valid {
            self.report_invalid(current, format!("its target is not leaf {} of this log", target.index.0));
        }
        is_valid
    }

    /// Whether this log succeeds `earlier`, as a later log generation of the same hub.
    fn is_successor_of(&self, earlier: &LogId) -> bool {
        let hub = self.cx.chain.as_ref().and_then(|chain| find_log_entry(chain, &self.log)).map(|(hub, _)| hub);
        let mut before = hub.iter().flat_map(|hub| &hub.logs).take_while(|log| log.id != self.log);
        self.prologue.as_ref().is_some_and(|prologue| prologue.log == *earlier || before.any(|log| log.id == *earlier))
    }

    /// Checks that the public target hash of each WITHDRAW leaf belongs to an earlier leaf of the log.
    pub(super) fn check_withdrawal_targets(&mut self) {
        // If the log continues an earlier generation, the target may be in that generation.
        if self.withdrawn.is_empty() || self.prologue.is_some() {
            return;
        }
        let tree = ReplayedTree::new(self.bundle, self.log, TreeSize(self.size));
        let found = tree.find_leaf_indexes(&self.withdrawn.keys().copied().collect());
        for (hash, index) in &self.withdrawn {
            if found.get(hash).is_none_or(|target| target >= index) {
                let message = "the target of this WITHDRAW is not an earlier leaf";
                self.accumulator.findings.of_leaf(Verdict::Invalid, &self.log, *index, message);
            }
        }
    }

    fn add_journey_step(&mut self, current: &IndexedLeaf<'_>, target: u64, what: String) {
        let step = JourneyStep { by: self.hub_name.clone(), index: current.index, time: current.leaf.time.0, what };
        self.accumulator.journeys.add_step_for_leaf(&self.log, target, step);
    }
}
