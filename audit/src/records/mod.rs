//! Replays a log's records: checks entries against leaves, public records against the roster, and private commitment openings.

mod decisions;
pub(crate) mod history;
mod openings;
mod public;
mod roster_order;
mod selection;
mod slots;
mod targets;
mod transfers;

use std::collections::BTreeMap;

use cresset_protocol::codec;
use cresset_protocol::ids::{Commitment, LeafIndex, LogId, NodeHash, RosterDigest, UnixSeconds};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, SidecarItem};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::heads::HeadsTable;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::manifest::PreviousGeneration;
use cresset_protocol::log::public::DestructionStatus;
use cresset_protocol::log::record::{AuditPart, Opening};
use serde::Serialize;

use self::openings::AbsentOpenings;
use self::roster_order::RosterOrder;
use self::selection::ExpectedRecords;
use crate::alerts::AlertRecords;
use crate::attachments::AttachmentRecords;
use crate::audience::{AudienceChecker, RecipientsByView};
use crate::bundle::{AUDIT_FRAME_BYTES, Bundle, BundleReadError};
use crate::context::{LogOwner, ReplayAccumulator, ReplayContext};
use crate::departure::{DepartureDeclaration, DisposalTracker};
use crate::facts::{LeafEvent, LeafEventKind, RetainedLogRecords};
use crate::policy::PolicyTracker;
use crate::signature::VerifiedBundleSignature;
use crate::silence::SilenceDetector;
use crate::tiles::TreeBuilder;
use crate::transfers::TransferRecords;
use crate::verdict::Verdict;
use crate::views::OpenRelease;
use crate::words::{chain, plain};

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
    pub(crate) named: BTreeMap<LogId, u64>,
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
    /// The start and end of each silence.
    pub(crate) silences: Vec<(u64, u64)>,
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
    pub(crate) gathered: &'c mut ReplayAccumulator,
    bundle: &'a Bundle<'a>,
    log: LogId,
    size: u64,
    /// Whether the bundle must contain the log's private records: it is the owner's, and `--public-only` is not set.
    shown: bool,
    own: bool,
    /// Whether the bundle has the auditor-only part of any record of this log.
    has_audit: bool,
    by: String,
    owner: Option<LogOwner>,
    prologue: Option<PreviousGeneration>,
    heads: HeadsTable,
    silence: SilenceDetector,
    releases: BTreeMap<Commitment, OpenRelease>,
    /// The RELEASE whose key grants and views are being read. A hub appends them consecutively.
    current_release: Option<Commitment>,
    audiences: AudienceChecker,
    roster_order: RosterOrder,
    openings: AbsentOpenings,
    /// This hub's confirmations of other logs, pending until a valid checkpoint covers the leaves that contain them.
    unsigned: BTreeMap<LogId, u64>,
    withdrawn: BTreeMap<NodeHash, u64>,
    closed_at: Option<u64>,
    left: Option<DestructionStatus>,
    accounts: DisposalTracker,
    out: RecordsReplay,
}

struct IndexedLeaf<'l> {
    index: u64,
    leaf: &'l Leaf,
    /// Envelope header in wire form, for the kinds that carry one.
    header: Option<&'l [u8]>,
}

impl<'a, 'c> RecordChecker<'a, 'c> {
    pub(crate) fn new(
        cx: &'c ReplayContext<'a>,
        bundle: &'a Bundle<'a>,
        listed: &BundledLog,
        owner: Option<LogOwner>,
        prologue: Option<PreviousGeneration>,
        gathered: &'c mut ReplayAccumulator,
    ) -> Self {
        Self {
            cx,
            gathered,
            bundle,
            log: listed.log,
            size: listed.size.0,
            shown: listed.own && !cx.public_only,
            own: listed.own,
            has_audit: bundle.has_audit_parts(&listed.log),
            audiences: AudienceChecker::new(cx.consortium, listed.log, owner.as_ref().map(|owner| owner.hub)),
            by: owner.as_ref().map_or_else(|| listed.log.to_string(), |owner| owner.domain.clone()),
            owner,
            prologue,
            heads: HeadsTable::new(),
            silence: SilenceDetector::default(),
            releases: BTreeMap::new(),
            current_release: None,
            roster_order: RosterOrder::new(cx.chain.as_ref()),
            openings: AbsentOpenings::default(),
            unsigned: BTreeMap::new(),
            withdrawn: BTreeMap::new(),
            closed_at: None,
            left: None,
            accounts: DisposalTracker::default(),
            out: RecordsReplay {
                selection: ExpectedRecords::of(cx, bundle, listed),
                facts: RetainedLogRecords::new(cx.keep),
                ..RecordsReplay::default()
            },
        }
    }

    pub(crate) fn take(
        &mut self,
        index: u64,
        leaf: &Leaf,
        item: Option<&SidecarItem>,
        tree: &TreeBuilder<'_>,
    ) -> Result<(), BundleReadError> {
        *self.out.counts.leaves.entry(leaf.kind.name()).or_default() += 1;
        self.out.silences.extend(self.silence.observe(leaf));
        let place = IndexedLeaf { index, leaf, header: item.and_then(|item| item.header.as_deref()) };
        if let Some(kind) = misplaced(index, leaf.kind, self.prologue.is_some()) {
            self.invalid(&place, format!("misplaced or missing {kind} at leaf {index}"));
        }
        let public = leaf.kind.opening_is_public();
        if public || leaf.flags.header_follows || item.is_some() {
            let opening = item.and_then(|item| item.opening.clone()).filter(|_| public);
            let entry = Entry { leaf: *leaf, header: item.and_then(|item| item.header.clone()), opening };
            if let Err(error) = entry.check(&self.cx.consortium, &self.log) {
                self.invalid(&place, chain(&error));
                return Ok(());
            }
        }
        if !leaf.kind.is_known() {
            self.unknown(&place, &format!("leaf {}", leaf.kind));
        }
        let opening = item.and_then(|item| item.opening.as_ref());
        let mut heartbeat = leaf.kind == LeafKind::Heads;
        match opening {
            Some(opening) if public => {
                if self.has_audit
                    && let Err(what) = self.audit_part(&place, opening)?
                {
                    self.invalid(&place, what);
                }
                self.current_release = None;
                self.public(&place, opening, tree);
            }
            Some(opening) => heartbeat |= self.private(&place, opening, tree)? == Some(RecordKind::Slot),
            None => {
                let is_excused = self.out.selection.excuses(index);
                if is_excused {
                    self.out.counts.openings_out_of_scope += 1;
                } else {
                    self.openings.note_missing(index);
                }
                self.unopened_view(&place);
                // A legitimately undisclosed PRIVATE leaf may be a periodic time-slot leaf, which other hubs need not confirm.
                heartbeat |= leaf.kind == LeafKind::Private && (is_excused || !self.shown);
                if self.has_audit && self.bundle.manifest().file(&LogPaths(self.log).audit(LeafIndex(index))).is_some()
                {
                    self.gathered.findings.of_leaf(
                        Verdict::Invalid,
                        &self.log,
                        index,
                        "audit part has no commitment opening",
                    );
                }
            }
        }
        if leaf.kind == LeafKind::Withdraw {
            self.withdrawn.insert(NodeHash(leaf.binding.0), index);
        }
        if !heartbeat && self.cx.period.until.is_none_or(|until| leaf.time <= until) {
            self.out.scope_end = index + 1;
        }
        Ok(())
    }

    /// Records that a valid checkpoint covers all leaves so far, which makes the confirmations in them count.
    pub(crate) fn signed(&mut self, size: u64) {
        self.out.signed_size = size;
        self.out.confirmed.append(&mut self.unsigned);
    }

    /// Runs the checks that need the whole log.
    pub(crate) fn finish(mut self) -> Result<RecordsReplay, BundleReadError> {
        let log = self.log;
        if let Some(at) = self.closed_at {
            self.out.closed = true;
            if at + 1 != self.size {
                self.gathered.findings.of_leaf(Verdict::Invalid, &log, at, "leaves follow the CLOSE of the log");
            }
        }
        self.account_for_openings();
        self.finish_views();
        self.finish_transfers();
        self.out.departure = self.departure();
        self.check_withdrawals();
        self.check_evidence_files()?;
        self.out.facts.truncate(self.out.signed_size);
        self.out.alerts.finish(self.out.signed_size);
        Ok(self.out)
    }

    /// Records an event about leaf `target` of `log`, if the bundle of that log's owner is available.
    fn note_event(&mut self, at: &IndexedLeaf<'_>, log: LogId, target: LeafIndex, (kind, time): (LeafEventKind, u64)) {
        if let Some(owner) = self.owner.as_ref().filter(|_| self.cx.opened.contains(&log)) {
            self.out.facts.event(log, LeafEvent { target: target.0, by: owner.hub, leaf: at.index, time, kind });
        }
    }

    /// Reports data from a newer version as INCOMPLETE: the log's signatures cover it, but its content cannot be checked.
    fn unknown(&mut self, at: &IndexedLeaf<'_>, what: &str) {
        let what = format!("{what} is not known to this auditor and was not replayed; use a newer cresset-audit");
        self.gathered.findings.of_leaf(Verdict::Incomplete, &self.log, at.index, what);
    }

    /// Reports that a private record is missing, unless the leaf that needs it is outside the audited period.
    fn not_shown(&mut self, index: u64, what: &str) {
        if self.out.selection.period.contains(&index) {
            self.gathered.findings.of_leaf(Verdict::Incomplete, &self.log, index, what);
        }
    }

    fn account_for_openings(&mut self) {
        let account = self.openings.account();
        self.out.counts.erased = account.erased;
        self.out.unopened_count = account.missing + account.erased + self.out.counts.openings_out_of_scope;
        if self.shown {
            self.out.counts.openings_missing = account.missing;
            if account.missing > 0 {
                let count = account.missing;
                let leaves = &account.ranges;
                let what = format!("{count} private openings are neither shown nor erased: leaves {leaves}");
                self.gathered.findings.of_log(Verdict::Incomplete, &self.log, what);
                if let Some(options) =
                    self.cx.signatures.get(&self.bundle.digest()).and_then(VerifiedBundleSignature::scope_options)
                {
                    let what = format!(
                        "its hub exported only a part: ask for a whole bundle, or audit that part with `{options}`"
                    );
                    self.gathered.findings.of_log(Verdict::Incomplete, &self.log, what);
                }
            }
            for index in account.unexcused {
                let what = "its opening was erased, and it is not a view of a RELEASE in the bundle: the decision, key \
                            grant, withdrawal or receipts in it cannot be replayed";
                self.gathered.findings.of_leaf(Verdict::Incomplete, &self.log, index, what);
            }
        }
        self.out.unopened = account.ranges;
    }

    fn private(
        &mut self,
        at: &IndexedLeaf<'_>,
        opening: &Opening,
        tree: &TreeBuilder<'_>,
    ) -> Result<Option<RecordKind>, BundleReadError> {
        if !self.own {
            self.invalid(at, "unexpected private opening for another hub's log");
            return Ok(None);
        }
        if let Err(error) = opening.check(&self.cx.consortium, &self.log, at.leaf) {
            self.invalid(at, chain(&error));
            return Ok(None);
        }
        let kind = RecordKind::of_share(&opening.share);
        if kind.is_none() || !at.leaf.kind.is_known() {
            if let Err(what) = self.audit_part(at, opening)? {
                self.invalid(at, what);
            } else if at.leaf.kind.is_known() {
                self.unknown(at, "the kind of its record");
            }
            return Ok(None);
        }
        let Some(kind) = kind.filter(|kind| kind.rule(at.leaf.kind).is_some()) else {
            self.invalid(at, format!("this kind of record is not allowed in a {} leaf", at.leaf.kind));
            return Ok(None);
        };
        *self.out.counts.private_openings.entry(format!("{kind:?}")).or_default() += 1;
        let audit = match self.audit_part(at, opening)? {
            Ok(audit) => audit,
            Err(what) => {
                self.invalid(at, what);
                return Ok(Some(kind));
            }
        };
        let audit = audit.as_ref().map(|part| part.audit.as_slice());
        if !matches!(kind, RecordKind::Publish | RecordKind::KeyGrant) {
            self.current_release = None;
        }
        match kind {
            RecordKind::Publish => self.publish(at, opening, audit),
            RecordKind::Release => self.release(at, opening, audit, tree),
            RecordKind::KeyGrant => self.key_grant(at, opening),
            RecordKind::Withdraw => self.withdraw(at, opening, audit, tree),
            RecordKind::Slot => self.slot(at, opening, audit),
            RecordKind::AlertAck => self.out.alerts.note_step(at.index, at.leaf.time.0, &opening.share),
            RecordKind::Transfer => self.transfer(at, opening, audit),
            RecordKind::Fetch => self.fetch(at, opening),
            _ => {}
        }
        // The handlers for Publish, Release and Slot records report a missing auditor-only part themselves.
        if audit.is_none() && !matches!(kind, RecordKind::Publish | RecordKind::Release | RecordKind::Slot) {
            let what = format!("the audit part of this {kind:?} record is not shown");
            self.not_shown(at.index, &what);
        }
        Ok(Some(kind))
    }

    fn audit_part(
        &self,
        at: &IndexedLeaf<'_>,
        opening: &Opening,
    ) -> Result<Result<Option<AuditPart>, String>, BundleReadError> {
        let path = LogPaths(self.log).audit(LeafIndex(at.index));
        let Some(bytes) = self.bundle.read(&path)? else { return Ok(Ok(None)) };
        let part: Result<AuditPart, _> = codec::decode(&bytes, RELEASE_AUDIT_BYTES_MAX + AUDIT_FRAME_BYTES);
        Ok(part.map_err(|e| chain(&e)).and_then(|part| {
            part.check(opening).map_err(|e| chain(&e))?;
            Ok(Some(part))
        }))
    }

    fn invalid(&mut self, at: &IndexedLeaf<'_>, what: impl AsRef<str>) {
        self.gathered.findings.of_leaf(Verdict::Invalid, &self.log, at.index, plain(what.as_ref()));
    }

    /// Returns the value, or reports the error as an INVALID leaf.
    fn or_invalid<T>(&mut self, at: &IndexedLeaf<'_>, result: Result<T, impl std::error::Error>) -> Option<T> {
        result.inspect_err(|error| self.invalid(at, chain(error))).ok()
    }
}

/// Returns the leaf kind that is misplaced or missing here. GENESIS belongs at indexes 0 and 1, and CONTINUES at index 2.
fn misplaced(index: u64, kind: LeafKind, continues: bool) -> Option<LeafKind> {
    let rule = |expected: LeafKind, here: bool| (here != (kind == expected)).then_some(expected);
    rule(LeafKind::Genesis, index < 2).or_else(|| rule(LeafKind::Continues, continues && index == 2))
}
