//! Replays a log's records: checks entries against leaves, public records against the roster, private commitment openings, and
//! that no release decision rests on an old roster after a newer one was logged.

pub(crate) mod decisions;
pub(crate) mod inspect;
mod openings;
mod private;
mod public;
mod slots;
mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::{Commitment, LeafIndex, LogId, NodeHash, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::log::bundle::{BundledLog, SidecarItem};
use cresset_protocol::log::heads::HeadsTable;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::manifest::PreviousGeneration;
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use serde::Serialize;

use crate::alerts::AlertRecords;
use crate::attachments::AttachmentRecords;
use crate::bundle::{Bundle, BundleReadError};
use crate::context::{LogOwner, ReplayAccumulator, ReplayContext};
use crate::demand::RosterSpans;
use crate::departure::{DepartureDeclaration, DisposalTracker};
use crate::events::{EventRecords, LogTimeline};
use crate::facts::{LeafEvent, LeafEventKind, RetainedLogRecords};
use crate::formatting::{format_error, sanitise_for_terminal};
use crate::journey::{JourneyStep, ObjectKey};
use crate::policy::PolicyTracker;
use crate::tiles::TreeBuilder;
use crate::transfers::TransferRecords;
use crate::verdict::Verdict;
use crate::views::{AudienceChecker, OpenRelease, RecipientsByView};
use inspect::Inspection;
use openings::{AbsentOpenings, ExpectedRecords};

/// How many periodic HEADS leaves may be logged while a RELEASE is still queued. This bounds how far a release can be backdated.
const OVERTAKING_HEADS_MAX: u64 = 3;

/// A hub's logged statement that it received and decrypted what a leaf of another log published.
pub(crate) struct Receipt {
    pub(crate) log: LogId,
    pub(crate) index: u64,
    /// Index of the time-slot leaf that contains this receipt, in the receiver's log.
    pub(crate) slot: u64,
    /// The time of receipt, by the receiver's clock.
    pub(crate) time: UnixSeconds,
    /// Whether the receiver stored it as an object.
    pub(crate) accepted: bool,
}

#[derive(Default)]
pub(crate) struct RecordsReplay {
    pub(crate) counts: RecordCounts,
    /// For each other log, the largest size that this log confirmed with the correct root hash.
    pub(crate) confirmed: BTreeMap<LogId, u64>,
    /// For each other log, the largest size that this hub reports having seen, even if no bundle has that many leaves.
    pub(crate) reported_sizes: BTreeMap<LogId, u64>,
    /// The permitted recipients of each view, according to the decision tables.
    pub(crate) recipients: RecipientsByView,
    /// The hub's receipts for logs that are in scope or whose owner's bundle is available.
    pub(crate) receipts: Vec<Receipt>,
    /// The leaves whose private commitment opening is missing and was not erased, formatted as ranges.
    pub(crate) unopened: String,
    /// The number of leaves whose private commitment opening is absent, including erased ones.
    pub(crate) unopened_count: u64,
    /// Leaves below this index must be confirmed by other hubs.
    pub(crate) scope_end: u64,
    pub(crate) roster_spans: RosterSpans,
    pub(crate) closed: bool,
    pub(crate) departure: Option<DepartureDeclaration>,
    pub(crate) policies: PolicyTracker,
    pub(crate) selection: ExpectedRecords,
    pub(crate) facts: RetainedLogRecords,
    pub(crate) alerts: AlertRecords,
    pub(crate) attachments: AttachmentRecords,
    pub(crate) transfers: TransferRecords,
    /// The number of leaves that a valid checkpoint covers.
    pub(crate) signed_size: u64,
    pub(crate) timeline: LogTimeline,
    pub(crate) events: EventRecords,
    /// Whether the audited period has a PRIVATE leaf that is not shown, and so may be a slot with events.
    pub(crate) has_hidden_leaves: bool,
    /// The times of the audited period's releases that were decided under an expired roster.
    pub(crate) expired_releases: BTreeMap<RosterDigest, Vec<u64>>,
}

/// Statistics of one log for the report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecordCounts {
    /// Leaves by kind.
    pub leaves: BTreeMap<&'static str, u64>,
    /// Verified commitment openings of private records, by record kind.
    pub private_openings: BTreeMap<String, u64>,
    /// Private commitment openings that are missing from the bundle and were not erased.
    pub openings_missing: u64,
    /// Private commitment openings that are absent because they are outside the audited period or hubs.
    #[serde(skip_serializing_if = "is_zero")]
    pub openings_out_of_scope: u64,
    /// Leaves whose commitment opening was erased, according to an ERASE leaf.
    pub erased: u64,
    /// RELEASE records for which re-evaluation reproduced every decision.
    pub releases_confirmed: u64,
    /// RELEASE records whose decisions differed or could not be re-evaluated.
    pub releases_not_confirmed: u64,
    /// Decisions that were re-evaluated.
    pub decisions: u64,
    /// Tree heads (size and root) of other logs that this log recorded and that match the copies in the bundles.
    pub heads_compared: u64,
    /// Tree heads that could not be compared, because the bundles' copy of that log is missing or too short.
    pub heads_not_compared: u64,
    /// The hub's statements about other hubs' objects, such as receipts and erasures.
    pub statements: u64,
    /// Per-recipient views whose encryption key went to exactly the hubs that their RELEASE permits.
    pub audiences_confirmed: u64,
    /// Receipts that other hubs logged for this hub's objects, and that agree with its release decisions.
    pub receipts_confirmed: u64,
    /// Published private-matching messages. They are checked like other objects, but not listed in the report.
    #[serde(skip_serializing_if = "is_zero")]
    pub matching_views: u64,
    /// RELEASE records that give an earlier object to a new member.
    #[serde(skip_serializing_if = "is_zero")]
    pub history_releases: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(crate) struct RecordChecker<'a, 'c> {
    cx: &'c ReplayContext<'a>,
    pub(crate) accumulator: &'c mut ReplayAccumulator,
    bundle: &'a Bundle<'a>,
    log: LogId,
    size: u64,
    /// Whether the bundle must contain the log's private records: it is the owner's, and `--public-only` is not set.
    expects_private_records: bool,
    /// Whether the bundle has the auditor-only part of any record of this log.
    has_audit: bool,
    hub_name: String,
    owner: Option<LogOwner>,
    prologue: Option<PreviousGeneration>,
    heads: HeadsTable,
    releases: BTreeMap<Commitment, OpenRelease>,
    /// The RELEASE whose key grants and views are being read. A hub appends them consecutively.
    current_release: Option<Commitment>,
    audiences: AudienceChecker,
    rosters_in_force: Vec<&'c Arc<VerifiedRoster>>,
    roster_order: RosterOrder,
    openings: AbsentOpenings,
    /// This hub's confirmations of other logs, pending until a valid checkpoint covers the leaves that contain them.
    pending_confirmations: BTreeMap<LogId, u64>,
    withdrawn: BTreeMap<NodeHash, u64>,
    closed_at: Option<u64>,
    declared_destruction: Option<DestructionStatus>,
    disposals: DisposalTracker,
    out: RecordsReplay,
}

struct IndexedLeaf<'l> {
    index: u64,
    leaf: &'l Leaf,
    /// Envelope header in wire form, for the kinds that carry one.
    header: Option<&'l [u8]>,
    /// The log's Merkle tree up to this leaf.
    tree: &'l TreeBuilder<'l>,
}

impl<'a, 'c> RecordChecker<'a, 'c> {
    /// Creates the checker that is fed the entries of one log in order, and adds its findings to `accumulator`.
    /// `listed` describes the log within `bundle`, a hub's export. `owner` is `None` if no member list has the log.
    /// `prologue` names the earlier log that this one continues, if any.
    pub(crate) fn new(
        cx: &'c ReplayContext<'a>,
        bundle: &'a Bundle<'a>,
        listed: &BundledLog,
        owner: Option<LogOwner>,
        prologue: Option<PreviousGeneration>,
        accumulator: &'c mut ReplayAccumulator,
    ) -> Self {
        let hub_id = owner.as_ref().map(|owner| owner.hub);

        // Name the hub by its domain, or by its log's id if the owner is unknown.
        let hub_name = match &owner {
            Some(owner) => owner.domain.clone(),
            None => listed.log.to_string(),
        };

        Self {
            cx,
            accumulator,
            bundle,
            log: listed.log,
            size: listed.size.0,

            // An export also has copies of other hubs' logs, but private records only for the hub's own.
            expects_private_records: listed.own && !cx.public_only,
            has_audit: bundle.has_audit_parts(&listed.log),
            audiences: AudienceChecker::new(cx.consortium, listed.log, hub_id),
            hub_name,
            owner,
            prologue,

            // The rest is running state, which fills as entries are checked.
            heads: HeadsTable::new(),
            releases: BTreeMap::new(),
            current_release: None,
            rosters_in_force: cx.chain.iter().flat_map(|chain| chain.in_force()).collect(),
            roster_order: RosterOrder::new(cx.chain.as_ref()),
            openings: AbsentOpenings::default(),
            pending_confirmations: BTreeMap::new(),
            withdrawn: BTreeMap::new(),
            closed_at: None,
            declared_destruction: None,
            disposals: DisposalTracker::default(),
            out: RecordsReplay {
                selection: ExpectedRecords::for_log(cx, bundle, listed),
                facts: RetainedLogRecords::new(cx.keep),
                ..RecordsReplay::default()
            },
        }
    }

    /// Checks the next entry (leaf) of a log. A leaf only commits to a record; `item` is the exported data that
    /// goes with it, and may include the opening, which reveals the record. `tree` is the log's Merkle tree so far.
    ///
    /// Faults, including those of the leaf's `inspection`, become findings. An error means only that the export could not be read.
    pub(crate) fn check_leaf(
        &mut self,
        index: u64,
        leaf: &Leaf,
        item: Option<&SidecarItem>,
        inspection: Inspection,
        tree: &TreeBuilder<'_>,
    ) -> Result<(), BundleReadError> {
        let current = IndexedLeaf { index, leaf, header: item.and_then(|item| item.header.as_deref()), tree };

        // Note any long pause in the log, and check that this kind of entry may stand at this position.
        *self.out.counts.leaves.entry(leaf.kind.name()).or_default() += 1;
        self.out.timeline.record_leaf(leaf);
        if let Some(kind) = find_misplaced_kind(index, leaf.kind, self.prologue.is_some()) {
            self.report_invalid(&current, format!("misplaced or missing {kind} at leaf {index}"));
        }
        self.out.roster_spans.record_leaf(&self.rosters_in_force, index, leaf.time);

        // First check the part that every hub sees. If that is broken, the record cannot be trusted.
        if let Inspection::InvalidEntry(fault) = inspection {
            self.report_invalid(&current, fault);
            return Ok(());
        }
        if !leaf.kind.is_known() {
            self.report_unsupported_data(&current, &format!("leaf {}", leaf.kind));
        }

        // Then check the record that the leaf commits to.
        let opening = item.and_then(|item| item.opening.as_ref());
        let is_slot = match (inspection, opening) {
            (Inspection::Unreadable(error), _) => return Err(*error),
            (Inspection::InvalidOpening(fault), _) => {
                self.report_invalid(&current, fault);
                false
            }
            (Inspection::Opened(record), Some(opening)) if leaf.kind.opening_is_public() => {
                if let Err(fault) = record {
                    self.report_invalid(&current, fault);
                }
                self.current_release = None;
                self.check_public_record(&current, opening);
                false
            }
            (Inspection::Opened(record), Some(opening)) => {
                self.check_private_record(&current, opening, record) == Some(RecordKind::Slot)
            }
            _ => {
                self.record_absent_opening(&current);

                // A legitimately undisclosed PRIVATE leaf may be a time-slot leaf.
                leaf.kind == LeafKind::Private && (self.out.selection.may_omit(index) || !self.expects_private_records)
            }
        };
        let is_heartbeat = is_slot || leaf.kind == LeafKind::Heads;

        // A withdrawal takes an earlier entry back. Remember its hash, to check later that it exists.
        if leaf.kind == LeafKind::Withdraw {
            self.withdrawn.insert(NodeHash(leaf.binding.0), index);
        }

        // Extend the part of the log that other hubs must have confirmed. Entries after the audited period do not
        // count, nor do the periodic heartbeats: the newest of those would hardly ever be confirmed yet.
        if !is_heartbeat && self.cx.period.until.is_none_or(|until| leaf.time <= until) {
            self.out.scope_end = index + 1;
        }
        Ok(())
    }

    /// Records that a valid checkpoint covers all leaves so far, which makes the confirmations in them count.
    pub(crate) fn mark_signed_up_to(&mut self, size: u64) {
        self.out.signed_size = size;
        self.out.confirmed.append(&mut self.pending_confirmations);
    }

    /// Runs the checks that need the whole log.
    pub(crate) fn finish_checks_and_collect_results(mut self) -> Result<RecordsReplay, BundleReadError> {
        if let Some(at) = self.closed_at {
            self.out.closed = true;
            if at + 1 != self.size {
                self.report_leaf(Verdict::Invalid, at, "leaves follow the CLOSE of the log");
            }
        }

        self.out.events.discard_unsigned_slots(self.out.signed_size);
        self.count_and_report_absent_openings();
        self.check_outstanding_views();
        self.out.transfers.discard_unsigned_records(self.out.signed_size);
        self.report_unchecked_imports_per_partner();
        self.out.departure = self.check_departure();
        self.check_withdrawal_targets();
        self.check_evidence_files()?;

        self.out.facts.discard_unsigned_records(self.out.signed_size);
        self.out.alerts.discard_unsigned_steps(self.out.signed_size);
        Ok(self.out)
    }

    /// Records an event about leaf `target` of `log`, if the bundle of that log's owner is available.
    fn record_event(
        &mut self,
        current: &IndexedLeaf<'_>,
        log: LogId,
        target: LeafIndex,
        (kind, time): (LeafEventKind, u64),
    ) {
        if let Some(owner) = &self.owner
            && self.cx.opened.contains(&log)
        {
            self.out.facts.record_event(
                log,
                LeafEvent { target: target.0, by: owner.hub, log: self.log, leaf: current.index, time, kind },
            );
        }
    }

    /// Reports data from a newer version as INCOMPLETE: the log's signatures cover it, but its content cannot be checked.
    fn report_unsupported_data(&mut self, current: &IndexedLeaf<'_>, message: &str) {
        let message = format!("{message} is not known to this auditor and was not replayed; use a newer cresset-audit");
        self.report_leaf(Verdict::Incomplete, current.index, message);
    }

    /// Reports that a private record is missing, unless the leaf that needs it is outside the audited period.
    fn report_missing_record(&mut self, index: u64, message: &str) {
        if self.out.selection.period.contains(&index) {
            self.report_leaf(Verdict::Incomplete, index, message);
        }
    }

    fn report_invalid(&mut self, current: &IndexedLeaf<'_>, message: impl AsRef<str>) {
        self.report_leaf(Verdict::Invalid, current.index, sanitise_for_terminal(message.as_ref()));
    }

    fn report_leaf(&mut self, verdict: Verdict, index: u64, message: impl Into<String>) {
        self.accumulator.findings.of_leaf(verdict, &self.log, index, message);
    }

    fn report_log(&mut self, verdict: Verdict, message: impl Into<String>) {
        self.accumulator.findings.of_log(verdict, &self.log, message);
    }

    /// Adds a leaf to the journey of an own object. Most leaves of a large log do not fit, and are never described.
    fn add_owner_step(&mut self, current: &IndexedLeaf<'_>, key: ObjectKey, describe: impl FnOnce(&Self) -> String) {
        if self.accumulator.journeys.admit_step(&key) {
            let step = self.build_journey_step(current, describe(self));
            self.accumulator.journeys.add_owner_step(key, step);
        }
    }

    /// The step of an object's journey that the `current` leaf records.
    fn build_journey_step(&self, current: &IndexedLeaf<'_>, what: String) -> JourneyStep {
        JourneyStep { by: self.hub_name.clone(), index: current.index, time: current.leaf.time.0, what }
    }

    /// Returns the value, or reports the error as an INVALID leaf.
    fn ok_or_report_invalid<T>(
        &mut self,
        current: &IndexedLeaf<'_>,
        result: Result<T, impl std::error::Error>,
    ) -> Option<T> {
        result.inspect_err(|error| self.report_invalid(current, format_error(error))).ok()
    }
}

/// Returns the leaf kind that is misplaced or missing here. GENESIS belongs at indexes 0 and 1, and CONTINUES at index 2.
fn find_misplaced_kind(index: u64, kind: LeafKind, continues: bool) -> Option<LeafKind> {
    if (kind == LeafKind::Genesis) != (index < 2) {
        return Some(LeafKind::Genesis);
    }
    if (kind == LeafKind::Continues) != (continues && index == 2) {
        return Some(LeafKind::Continues);
    }
    None
}

/// Tracks where a log first referred to each roster version.
struct RosterOrder {
    /// Digests of the rosters in force. Excludes conflicting rosters, because a hub rightly reverts to the version before them.
    in_force: BTreeSet<RosterDigest>,
    first_named: BTreeMap<RosterVersion, RosterMention>,
    heads: u64,
}

struct RosterMention {
    index: u64,
    time: UnixSeconds,
    heads_before: u64,
}

impl RosterOrder {
    fn new(chain: Option<&RosterChain>) -> Self {
        let in_force = chain.iter().flat_map(|chain| chain.in_force()).map(|roster| roster.digest()).collect();
        Self { in_force, first_named: BTreeMap::new(), heads: 0 }
    }

    /// Records that the leaf at `index` refers to a roster.
    fn record_reference(&mut self, version: RosterVersion, digest: RosterDigest, index: u64, time: UnixSeconds) {
        let is_newer = self.first_named.last_key_value().is_none_or(|(newest, _)| version > *newest);
        if is_newer && self.in_force.contains(&digest) {
            self.first_named.insert(version, RosterMention { index, time, heads_before: self.heads });
        }
    }

    /// Returns the newest roster version that the log referred to before `time`.
    fn newest_version_before(&self, time: UnixSeconds) -> RosterVersion {
        let named = self.first_named.iter().rfind(|(_, named)| named.time < time);
        named.map_or_default(|(version, _)| *version)
    }

    fn record_heads_leaf(&mut self) {
        self.heads += 1;
    }

    /// Returns an error message if a RELEASE used an outdated roster. A RELEASE queued before the roster changed is accepted.
    fn describe_outdated_roster_use(&self, version: RosterVersion, time: UnixSeconds) -> Option<String> {
        let (newer, named) = self.first_named.range(version..).find(|(newer, _)| **newer > version)?;
        let was_queued = time <= named.time && self.heads - named.heads_before <= OVERTAKING_HEADS_MAX;
        if was_queued {
            return None;
        }

        let index = named.index;
        Some(format!("decided under roster version {version}, although leaf {index} already names version {newer}"))
    }
}
