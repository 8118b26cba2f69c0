//! Collects a log's releases and events for the query commands. Unlike the report's object histories, they have no size limit.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cresset_policy::decision::Outcome as Decided;
use cresset_policy::history::HistoryRecord;
use cresset_policy::input::Sector;
use cresset_policy::plan::approval::Approval;
use cresset_policy::sharing::OPERATORS;
use cresset_policy::{HubPrincipal, Interventions, ReleaseAudit};
use cresset_protocol::ids::{HubId, LogId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::EraseCause;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotStatement};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::PublishShare;

use crate::formatting::sanitise_for_terminal;

/// The data that a replay retains for later queries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainedData {
    #[default]
    Nothing,
    /// Rosters and policies.
    Rosters,
    /// Every release, with its receipts, withdrawals and erasures.
    Releases,
    /// The releases of one object, with the rules behind each decision.
    Object(ObjectUuid),
}

/// A set of hubs, shared because many releases have the same recipients.
pub(crate) type SharedHubSet = Rc<BTreeSet<HubId>>;

/// One version of an object.
pub(crate) type VersionKey = (ObjectUuid, ObjectVersion);

/// One decision to share a version of an object.
pub(crate) struct ReleaseFacts {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) object: ObjectUuid,
    pub(crate) version: ObjectVersion,
    pub(crate) units: u64,
    /// The object's format, such as `misp`; `None` if the bundle contains none of its PUBLISH records.
    pub(crate) format: Option<Rc<str>>,
    /// Set if the release carries only a private-matching message, the same one for all recipients.
    pub(crate) message: Option<MatchSummary>,
    /// The hubs that the publisher explicitly named as recipients.
    pub(crate) named: SharedHubSet,
    pub(crate) portions: Vec<ReleasedPortion>,
    pub(crate) inputs: Rc<ReleaseInputs>,
    /// Every hub that was decided on, as policy saw it.
    pub(crate) recipients: Rc<[HubPrincipal]>,
    pub(crate) approval: Option<Box<Approval>>,
    /// The leaf index of each PUBLISH record, with its TLP label if the bundle contains the record.
    pub(crate) views: Vec<(u64, Option<Tlp>)>,
    pub(crate) reasons: Option<Box<ReleaseReasons>>,
    /// Set if the release is history for a new member.
    pub(crate) history: Option<Box<HistoryRecord>>,
}

impl ReleaseFacts {
    /// Whether the release contains only a private-matching message.
    pub(crate) fn is_private_matching_message(&self) -> bool {
        self.message.is_some() && self.portions.iter().all(|portion| portion.tlp == Tlp::AmberStrict)
    }

    /// Whether somebody other than the publisher approved it.
    pub(crate) fn has_second_person(&self) -> bool {
        self.approval.as_deref().is_some_and(Approval::has_second_person)
    }

    /// The strictest label released to any hub.
    pub(crate) fn strictest_tlp(&self) -> Option<Tlp> {
        self.portions.iter().map(|portion| portion.tlp).max()
    }

    /// The labels that a view may contain, of which the log gives only the `strictest`.
    pub(crate) fn labels_in_view(&self, strictest: Tlp) -> TlpSet {
        let alike = self.portions.iter().filter(|portion| portion.tlp == strictest);
        alike.map(|portion| portion.labels).fold(strictest.into(), TlpSet::union)
    }
}

/// What a decision table says about its object as a whole.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReleaseInputs {
    /// The label of the top-level unit.
    pub(crate) container: Tlp,
    pub(crate) labels: TlpSet,
    pub(crate) sectors: BTreeSet<Sector>,
    /// Detectors up to 0.5.0 missed sectors, such as those of alerts.
    pub(crate) may_lack_sectors: bool,
    /// `None` if it was not recorded, because no rule of that time asked for it.
    pub(crate) source: Option<String>,
}

impl ReleaseInputs {
    fn from_table(table: &CheckedDecisionTable<'_>) -> Self {
        let audit = table.audit;
        Self {
            container: audit.container_marking().map_or(Tlp::Red, |container| container.tlp),
            labels: audit.classes.iter().map(|class| class.tlp).collect(),
            sectors: audit.classes.iter().flat_map(|class| &class.findings.victim_sectors).copied().collect(),
            may_lack_sectors: matches!(audit.detectors.strip_prefix("cresset-detectors/"), Some("1" | "2" | "3")),
            source: audit.situation.object.source.clone().or_else(|| table.has_source.then(|| OPERATORS.to_owned())),
        }
    }
}

/// An early warning that an address outside the consortium accepted.
pub(crate) struct DeliveredWarning {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) channel: String,
    /// `None` if the record cannot be read, and so may be such a delivery.
    pub(crate) version: Option<VersionKey>,
}

/// The part of an object that some hubs get.
pub(crate) struct ReleasedPortion {
    pub(crate) hubs: SharedHubSet,
    /// The strictest TLP label in this part of the object.
    pub(crate) tlp: Tlp,
    pub(crate) labels: TlpSet,
    pub(crate) units: u64,
}

/// The overrides and rules behind a release.
pub(crate) struct ReleaseReasons {
    /// Whether re-evaluation reproduced every logged decision.
    pub(crate) is_confirmed: bool,
    pub(crate) overrides: Option<Interventions>,
    /// For each candidate recipient, the policy rules that withheld parts of the object from it.
    pub(crate) withheld: BTreeMap<HubId, BTreeSet<String>>,
}

/// A hub's logged statement about a leaf of its own or another hub's log.
pub(crate) struct LeafEvent {
    pub(crate) target: u64,
    pub(crate) by: HubId,
    /// The log of `by` that records the event, and the index of that leaf.
    pub(crate) log: LogId,
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) kind: LeafEventKind,
}

pub(crate) enum LeafEventKind {
    /// The hub received its view of the object. If it did not accept it, the text names the rule or error.
    Received(ReceiptOutcome, Option<Box<str>>),
    /// The owner withdrew the view, optionally with a reason.
    Withdrawn(WithdrawReason, Option<Box<str>>),
    StoppedServing,
    /// The hub keeps its copy on the given legal ground.
    Kept(Box<str>),
    Destroyed(EraseCause),
    /// The content of an attachment was served to this hub. The event's target is a RELEASE leaf.
    Served(HubId),
}

impl LeafEventKind {
    /// Converts a statement into an event kind and its time.
    pub(crate) fn from_statement(statement: &SlotStatement) -> (Self, u64) {
        match statement {
            SlotStatement::Receive { outcome, at, reason, .. } => {
                (Self::Received(*outcome, reason.as_deref().map(|reason| sanitise_for_terminal(reason).into())), at.0)
            }
            SlotStatement::Erase { kept_on: Some(ground), at, .. } => {
                (Self::Kept(sanitise_for_terminal(ground).into()), at.0)
            }
            SlotStatement::Erase { cause, at, .. } => (Self::Destroyed(*cause), at.0),
            SlotStatement::Ack { at, .. } => (Self::StoppedServing, at.0),
        }
    }
}

#[derive(Default)]
pub(crate) struct RetainedLogRecords {
    keep: RetainedData,
    /// Sorted by leaf index.
    pub(crate) releases: Vec<ReleaseFacts>,
    /// Receipts, withdrawals and similar events, keyed by the log of the leaf that they refer to.
    pub(crate) events: BTreeMap<LogId, Vec<LeafEvent>>,
    pub(crate) warnings: Vec<DeliveredWarning>,
    hub_sets: BTreeSet<SharedHubSet>,
    inputs: BTreeSet<Rc<ReleaseInputs>>,
    recipients: BTreeSet<Rc<[HubPrincipal]>>,
    formats: BTreeSet<Rc<str>>,
}

impl RetainedLogRecords {
    pub(crate) fn new(keep: RetainedData) -> Self {
        Self { keep, ..Self::default() }
    }

    /// Remembers a release, a hub's logged decision to share an object, so that the auditor can query it later.
    /// `leaf` is its position in the log, `share` names the object, and `table` says which hub may get which part.
    pub(crate) fn record_release(
        &mut self,
        leaf: u64,
        time: u64,
        share: &ReleaseShare,
        table: &CheckedDecisionTable<'_>,
    ) {
        // Logs can be large, so keep only what the query needs: every release without its reasons, the releases of
        // one object with their reasons, or nothing.
        let reasons = match self.keep {
            RetainedData::Releases => None,
            RetainedData::Object(uuid) if uuid == share.uuid => Some(Box::new(ReleaseReasons::from_table(table))),
            RetainedData::Object(_) | RetainedData::Rosters | RetainedData::Nothing => return,
        };

        let audit = table.audit;
        // Work out how much each recipient got. Views are the filtered copies that were sent: without any,
        // the release reached nobody, whatever its decisions permit.
        let portions = if share.views == 0 { Vec::new() } else { self.build_portions_per_recipient_group(audit) };

        // Many releases name the same recipients, so equal sets share one allocation.
        let named = intern(&mut self.hub_sets, audit.named.clone());
        let inputs = intern(&mut self.inputs, ReleaseInputs::from_table(table));
        let recipients = intern(&mut self.recipients, audit.recipients.clone());

        // A release that gives an earlier object to further hubs also records who approved that.
        let history = if audit.is_history() { HistoryRecord::of_table(table.bytes).map(Box::new) } else { None };

        self.releases.push(ReleaseFacts {
            leaf,
            time,
            object: share.uuid,
            version: share.version,
            units: audit.unit_count(),
            named,
            portions,
            inputs,
            recipients,
            approval: audit.approval.clone().map(Box::new),
            reasons,
            history,
            // These three come from the PUBLISH records that follow the RELEASE.
            format: None,
            message: None,
            views: Vec::new(),
        });
    }

    /// Returns one portion for each group of hubs that get the same part of the object.
    fn build_portions_per_recipient_group(&mut self, audit: &ReleaseAudit) -> Vec<ReleasedPortion> {
        let mut portions = Vec::new();
        for (classes, hubs) in audit.groups_of_recipients() {
            let labels = classes.keys().filter_map(|class| audit.classes.get(*class as usize)).map(|class| class.tlp);
            let labels: TlpSet = labels.collect();
            let Some(tlp) = labels.strictest() else { continue };

            let runs = audit.units.iter().filter(|run| classes.contains_key(&run.class));
            let units = runs.map(|run| u64::from(run.count)).sum();
            portions.push(ReleasedPortion {
                hubs: intern(&mut self.hub_sets, hubs.into_iter().collect::<BTreeSet<_>>()),
                tlp,
                labels,
                units,
            });
        }
        portions.shrink_to_fit();
        portions
    }

    /// Adds a PUBLISH leaf to the RELEASE at index `release`. `revealed` is its label and format, if the bundle reveals them.
    pub(crate) fn record_view(
        &mut self,
        release: u64,
        leaf: u64,
        revealed: Option<(Tlp, &str)>,
        message: Option<MatchSummary>,
    ) {
        let position = self.releases.binary_search_by_key(&release, |release| release.leaf);
        if let Some(release) = position.ok().and_then(|position| self.releases.get_mut(position)) {
            // A release counts as a matching message only if all its views carry the same one.
            let agrees = release.views.is_empty() || release.message == message;
            release.message = if agrees { message } else { None };

            release.views.push((leaf, revealed.map(|(tlp, _)| tlp)));
            if let Some((_, format)) = revealed {
                release.format = Some(intern(&mut self.formats, format));
            }
        }
    }

    /// Remembers a step of an alert if it is a delivery to the outside, or may be one.
    pub(crate) fn record_alert_step(&mut self, leaf: u64, time: u64, share: &[u8]) {
        let (channel, version) = match AlertShare::decode(share) {
            Ok(AlertShare { step: AlertStep::Delivered, channel, warning, alert, version, .. }) => {
                (sanitise_for_terminal(&channel.unwrap_or_default()), Some((warning.unwrap_or(alert), version)))
            }
            Ok(_) => return,
            Err(_) => ("unreadable record".to_owned(), None),
        };
        self.warnings.push(DeliveredWarning { leaf, time, channel, version });
    }

    /// Records an event whose target is in the log `about`.
    pub(crate) fn record_event(&mut self, about: LogId, event: LeafEvent) {
        if matches!(self.keep, RetainedData::Releases | RetainedData::Object(_)) {
            self.events.entry(about).or_default().push(event);
        }
    }

    /// Discards the data of leaves from index `size` on, because no valid checkpoint covers them.
    pub(crate) fn discard_unsigned_records(&mut self, size: u64) {
        self.releases.retain(|release| release.leaf < size);
        self.warnings.retain(|warning| warning.leaf < size);
        self.events.values_mut().for_each(|events| events.retain(|event| event.leaf < size));
    }
}

/// Returns the shared copy of `value`, adding it to `known` if necessary.
pub(crate) fn intern<T: Ord + ?Sized>(known: &mut BTreeSet<Rc<T>>, value: impl Borrow<T> + Into<Rc<T>>) -> Rc<T> {
    if let Some(shared) = known.get(value.borrow()) {
        return shared.clone();
    }
    let shared = value.into();
    known.insert(shared.clone());
    shared
}

pub(crate) struct CheckedDecisionTable<'t> {
    pub(crate) audit: &'t ReleaseAudit,
    pub(crate) bytes: &'t [u8],
    pub(crate) is_confirmed: bool,
    /// Whether its policy reads the source. A table without one is then about an object of the operators.
    pub(crate) has_source: bool,
}

impl ReleaseReasons {
    fn from_table(table: &CheckedDecisionTable<'_>) -> Self {
        let audit = table.audit;
        let rules = |recipient: usize| {
            let answers = (0u32..).zip(&audit.classes).filter_map(|(class, _)| audit.answer(class, recipient));
            let refusals = answers.filter(|answer| answer.outcome != Decided::Permit);
            refusals.filter_map(|answer| answer.rules.first()).map(|rule| sanitise_for_terminal(rule)).collect()
        };
        Self {
            is_confirmed: table.is_confirmed,
            overrides: Interventions::of_record(table.bytes),
            withheld: audit.recipients.iter().enumerate().map(|(at, recipient)| (recipient.hub, rules(at))).collect(),
        }
    }
}

/// One bit for each label, because a replay holds a set for every release.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TlpSet(u8);

impl TlpSet {
    pub(crate) const fn contains(self, tlp: Tlp) -> bool {
        self.0 & (1 << tlp as u8) != 0
    }

    pub(crate) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn strictest(self) -> Option<Tlp> {
        Tlp::ALL.into_iter().rfind(|tlp| self.contains(*tlp))
    }
}

impl From<Tlp> for TlpSet {
    fn from(tlp: Tlp) -> Self {
        Self(1 << tlp as u8)
    }
}

impl FromIterator<Tlp> for TlpSet {
    fn from_iter<I: IntoIterator<Item = Tlp>>(labels: I) -> Self {
        labels.into_iter().map(Self::from).fold(Self::default(), Self::union)
    }
}

const MEDIA_TYPE: &str = "application/vnd.cresset.match+json";
const TAGS_PER_ATTRIBUTE: u64 = 1_024;
/// The padded attribute count of the smallest offers. Fixed fields dominate them, so the usual size formula does not apply.
const SMALLEST_OFFER: u64 = 16;

/// The kind and size class of a private-matching message, derived from its PUBLISH record
/// (`protocol-spec/19-matching.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MatchSummary {
    pub(crate) kind: MatchKind,
    /// The element count of a query or response, or an offer's maximum tag count, including padding. 0 for a rejection.
    pub(crate) size: u64,
}

cresset_protocol::states! {
    pub(crate) enum MatchKind {
        Offer = "offer",
        Query = "query",
        Answer = "answer",
        Refusal = "refusal",
    }
}

impl MatchKind {
    pub(crate) const ALL: [Self; 4] = [Self::Offer, Self::Query, Self::Answer, Self::Refusal];
}

impl MatchSummary {
    /// Requires the exact format and marking of a message, so that no other object can pose as one and escape the release lists.
    pub(crate) fn from_publish_share(share: &PublishShare) -> Option<Self> {
        let marking = &share.marking;
        if share.media_type != MEDIA_TYPE || marking.tlp != Tlp::AmberStrict || marking.purposes.len() != 1 {
            return None;
        }

        let name = marking.purposes.first()?.strip_prefix("match-")?;
        let kind = MatchKind::ALL.into_iter().find(|kind| kind.name() == name)?;

        // Padding to a power of two doubles the count twice (for fixed fields, then system leaves): 16 elements give 64.
        let attributes = share.padded_count / 4;
        let size = match kind {
            MatchKind::Offer if share.padded_count <= SMALLEST_OFFER => 2 * TAGS_PER_ATTRIBUTE,
            MatchKind::Offer => attributes * TAGS_PER_ATTRIBUTE,
            MatchKind::Query | MatchKind::Answer => attributes,
            MatchKind::Refusal => 0,
        };
        Some(Self { kind, size })
    }
}
