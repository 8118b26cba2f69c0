//! Checks public records against the roster chain, the other logs, and the earlier leaves to which they refer.

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{LogId, NodeHash, RosterDigest, RosterVersion, TreeSize};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::WithdrawShare;
use cresset_protocol::log::public::{ContinuesShare, EraseShare, ErasedExtent, KeyEpochShare, PublicShare, ShareError};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::LeafRef;

use super::{IndexedLeaf, RecordChecker};
use crate::bundle::BundleReadError;
use crate::facts::LeafEventKind;
use crate::formatting::{format_error, sanitise_for_terminal};
use crate::membership::find_log_entry;
use crate::tiles::ReplayedTree;
use crate::verdict::Verdict;

impl RecordChecker<'_, '_> {
    /// Decodes a public record, and checks it against the roster chain and the other logs.
    pub(super) fn check_public_record(&mut self, current: &IndexedLeaf<'_>, opening: &Opening) {
        match PublicShare::decode(current.leaf, &self.log, &opening.share) {
            Ok(share) => self.dispatch_public_record(current, share),
            // The caller has already reported the unknown leaf kind.
            Err(_) if !current.leaf.kind.is_known() => {}
            Err(ShareError::Codec(kind, CodecError::UnknownContent)) => {
                self.report_unsupported_data(current, &format!("a field of its {kind} record"));
            }
            Err(error) => self.report_invalid(current, format_error(error)),
        }
    }

    /// Checks or remembers one public record, `share`, found in the log entry `current`. Public records are those
    /// that every hub can read, and concern the running of the log. Faults are added to the audit's findings.
    fn dispatch_public_record(&mut self, current: &IndexedLeaf<'_>, share: PublicShare) {
        match share {
            // A log begins with numbered copies of its founding record, each at the position of its number.
            PublicShare::Genesis(share) if u64::from(share.copy) != current.index => {
                self.report_invalid(current, "the GENESIS copy number does not match its leaf index");
            }

            // The hub changed its keys.
            PublicShare::KeyEpoch(share) => self.check_key_epoch(current, &share),

            // The hub changed its sharing rules. Later decisions must use the new ones.
            PublicShare::Policy(share) => {
                self.out.policies.record_change(current.index, current.leaf.time.0, share, &self.cx.policies);
            }

            // The hub adopted a version of the member list.
            PublicShare::Roster(share) => self.check_and_record_roster_reference(current, share.version, share.digest),

            // The hub states which member list it uses, and how much of the other hubs' logs it has seen.
            PublicShare::Heads(share) => {
                self.check_and_record_roster_reference(current, share.roster_version, share.roster_digest);
                self.roster_order.record_heads_leaf();
                self.check_and_record_heads(current, &share.heads);
            }

            // The hub presents proof that a log was signed with two histories.
            PublicShare::Evidence(share) => self.check_fork_evidence(Some(current.index), &share),

            // The log ends here. A hub that leaves also declares whether it destroyed what it had received.
            PublicShare::Close(share) => {
                self.closed_at = Some(current.index);
                self.declared_destruction = share.destruction;
            }

            // This log takes over from an earlier one.
            PublicShare::Continues(share) => self.check_continuation(current, &share),

            // The hub destroyed the data of an earlier entry.
            PublicShare::Erase(share) => self.check_and_record_erasure(current, &share),
            _ => {}
        }
    }

    /// Checks that the roster lists the key that a KEY_EPOCH record announces.
    fn check_key_epoch(&mut self, current: &IndexedLeaf<'_>, share: &KeyEpochShare) {
        self.check_and_record_roster_reference(current, share.roster_version, share.roster_digest);
        if let Some(rosters) = &self.cx.chain
            && !crate::membership::is_key_epoch_listed(rosters, &self.log, share, current.leaf.time)
        {
            self.report_invalid(current, "KEY_EPOCH names a key that its roster does not list for this time");
        }
    }

    /// Checks that a CONTINUES record names the same end of the previous log as the manifest, and as that log itself.
    fn check_continuation(&mut self, current: &IndexedLeaf<'_>, share: &ContinuesShare) {
        self.check_and_record_roster_reference(current, share.roster_version, share.roster_digest);

        let matches_manifest = self.prologue.as_ref().is_some_and(|previous| {
            previous.log == share.log
                && previous.size == share.size
                && previous.root == share.root
                && previous.origin == share.origin
        });
        if !matches_manifest {
            self.report_invalid(current, "CONTINUES record does not match the log's manifest");
        }

        let size = share.size;
        if self.cx.trees.get(&share.log).and_then(|tree| tree.root_at(size)).is_some_and(|known| known != share.root) {
            let message = format!(
                "the log that replaces this one records, in its leaf {}, a different root hash for this log at size {size}",
                current.index
            );
            self.accumulator.findings.of_log(Verdict::Diverged, &share.log, message);
        }
    }

    fn check_and_record_heads(&mut self, current: &IndexedLeaf<'_>, heads: &[LogHead]) {
        for head in heads {
            if self.heads.get(&head.log).is_some_and(|known| known.size > head.size) {
                self.report_invalid(current, format!("HEADS reports a smaller size than before for log {}", head.log));
            }
            self.heads.advance(*head);
            self.verify_and_record_log_head(current, head);
        }
        if self.heads.root() != current.leaf.binding {
            self.report_invalid(current, "the HEADS record does not match its leaf");
        }
    }

    /// Compares the size and root hash that this hub recorded for another log with the bundles' copy of that log.
    fn verify_and_record_log_head(&mut self, current: &IndexedLeaf<'_>, head: &LogHead) {
        self.out.reported_sizes.insert(head.log, head.size.0);
        let Some(root) = self.cx.trees.get(&head.log).and_then(|tree| tree.root_at(head.size)) else {
            self.out.counts.heads_not_compared += 1;
            return;
        };
        if root == head.root {
            self.out.counts.heads_compared += 1;
            self.pending_confirmations.insert(head.log, head.size.0);
        } else {
            let message = format!(
                "leaf {} of {} confirms another root of this log at size {}",
                current.index, self.hub_name, head.size
            );
            self.accumulator.findings.of_log(Verdict::Diverged, &head.log, message);
        }
    }

    fn check_and_record_roster_reference(
        &mut self,
        current: &IndexedLeaf<'_>,
        version: RosterVersion,
        digest: RosterDigest,
    ) {
        let Some(rosters) = self.cx.chain.as_ref() else { return };
        self.roster_order.record_reference(version, digest, current.index, current.leaf.time);
        if let Err((verdict, message)) = crate::membership::find_referenced_roster(rosters, version, digest) {
            self.report_leaf(verdict, current.index, message);
        }
        // The newest roster determines which hubs must witness logs, so report its absence even if this log is out of scope.
        if version > rosters.current().version() {
            self.accumulator.findings.worsen_overall_verdict(Verdict::Incomplete);
        }
    }

    /// Verifies fork evidence. Valid evidence marks the accused log as DIVERGED, whichever log contains it.
    fn check_fork_evidence(&mut self, index: Option<u64>, share: &EvidenceShare) {
        let rosters = self.cx.chain.as_ref().ok_or_else(|| "no roster is available to verify it".to_owned());
        match rosters.and_then(|rosters| crate::membership::verify_fork_evidence(rosters, share)) {
            Ok(fork) => {
                let older_size = fork.older.checkpoint.size;
                let newer_size = fork.newer.checkpoint.size;
                let message = format!("evidence proves two histories, at sizes {older_size} and {newer_size}");
                self.accumulator.findings.of_log(Verdict::Diverged, &share.log, message);
            }
            Err(reason) => {
                let message = format!("invalid fork evidence: {reason}");
                match index {
                    Some(index) => self.report_leaf(Verdict::Invalid, index, message),
                    None => self.report_log(Verdict::Invalid, message),
                }
            }
        }
    }

    pub(super) fn check_evidence_files(&mut self) -> Result<(), BundleReadError> {
        let prefix = format!("logs/{}/evidence/", self.log);
        for path in self.bundle.below(&prefix) {
            let bytes = self.bundle.require(path)?;
            match codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) {
                Ok(share) => self.check_fork_evidence(None, &share),
                Err(error) => {
                    let message = format!("`{path}` is not valid evidence: {}", format_error(error));
                    self.report_log(Verdict::Invalid, message);
                }
            }
        }
        Ok(())
    }

    /// Checks that a WITHDRAW record refers to an earlier leaf of this hub, and adds it to that object's history.
    pub(super) fn check_and_record_withdrawal(
        &mut self,
        current: &IndexedLeaf<'_>,
        opening: &Opening,
        audit: Option<&[u8]>,
    ) {
        let Some(share) = self.ok_or_report_invalid(current, WithdrawShare::decode(&opening.share)) else { return };

        // A WITHDRAW leaf shows target and reason in public, so they must agree with the private record.
        let matches_leaf =
            current.leaf.binding.0 == share.target_leaf.0 && current.leaf.flags.withdraw == Some(share.reason.0);
        if current.leaf.kind == LeafKind::Withdraw && !matches_leaf {
            self.report_invalid(current, "WITHDRAW and its leaf name different targets or reasons");
        }

        let target = LeafRef { log: self.log, index: share.target, leaf: share.target_leaf };
        if self.check_target_leaf_hash(current, &target, share.target_log) {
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

    fn check_and_record_erasure(&mut self, current: &IndexedLeaf<'_>, share: &EraseShare) {
        let target = LeafRef { log: self.log, index: share.target, leaf: NodeHash(current.leaf.binding.0) };
        if !self.check_target_leaf_hash(current, &target, share.target_log) {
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
    ) -> bool {
        let is_valid = match earlier_log {
            None => {
                target.index.0 < current.index && current.tree.read_earlier_leaf_hash(target.index) == Some(target.leaf)
            }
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
        let step = self.build_journey_step(current, what);
        self.accumulator.journeys.add_step_for_leaf(&self.log, target, step);
    }
}
