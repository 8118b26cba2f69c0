//! Joins the records of all logs to show, for each release, what every hub received and what it did with its copy.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::BundleSet;
use cresset_protocol::ids::{HubId, LogId};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::slot::ReceiptOutcome;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::marking::Tlp;

use crate::audience::RecipientsByView;
use crate::facts::{LeafEvent, LeafEventKind, ReleaseFacts};
use crate::log::ReplaysByLog;
use crate::names::HubNameTable;
use crate::transfers::TransferLedger;

pub use self::AuditHistory as History; // former name

/// The history of objects and members, reconstructed from the bundles of one replay.
pub struct AuditHistory {
    pub(crate) chain: RosterChain,
    pub(crate) names: HubNameTable,
    pub(crate) policies: BundleSet,
    /// The logs whose owner's bundle is available.
    pub(crate) logs: BTreeMap<LogId, LogHistory>,
    /// The hubs whose private records are all available, and up to which time.
    pub(crate) complete: BTreeMap<HubId, u64>,
    pub(crate) transfers: TransferLedger,
    /// The histories of partner consortia, from their own bundles.
    pub(crate) partners: Vec<AuditHistory>,
}

pub(crate) struct LogHistory {
    pub(crate) id: LogId,
    pub(crate) hub: HubId,
    /// Whether this log's private records are audited, so that a missing one affects the verdict.
    is_audited: bool,
    releases: Vec<ReleaseFacts>,
    recipients: RecipientsByView,
    /// The events of all hubs that refer to this log's leaves, sorted by target index.
    events: Vec<LeafEvent>,
}

pub(crate) struct RecipientCopy<'h> {
    pub(crate) hub: HubId,
    pub(crate) tlp: Tlp,
    pub(crate) units: Option<u64>,
    pub(crate) is_named: bool,
    /// False if the hub logged that it received data which the sender's RELEASE did not allow for it.
    pub(crate) is_decided: bool,
    pub(crate) received: Option<u64>,
    pub(crate) withdrawn: Option<(u64, WithdrawReason)>,
    pub(crate) stopped: Option<u64>,
    pub(crate) destroyed: Option<u64>,
    pub(crate) kept_on: Option<&'h str>,
    pub(crate) state: CopyState,
}

cresset_protocol::states! {
    /// The last known state of a recipient's copy. If a hub has several copies of an object, the last variant that applies wins.
    #[derive(PartialOrd, Ord)]
    pub(crate) enum CopyState {
        NoReceipt = "no receipt logged",
        Refused = "refused",
        Destroyed = "destroyed",
        StoppedServing = "stopped serving",
        Kept = "kept on a legal ground",
        Unknown = "unknown",
        Held = "held for review",
        Received = "received",
        /// The owner withdrew the object after the hub received it, and the hub has logged no reaction.
        Unanswered = "withdrawal unanswered",
    }
}

/// Returns the hubs whose private records are available for all their logs, and up to which time.
pub(crate) fn shown_until(
    chain: &RosterChain,
    opened: &BTreeSet<LogId>,
    replays: &ReplaysByLog,
) -> BTreeMap<HubId, u64> {
    let of_log = |log: &LogId| {
        let replay = replays.get(log).filter(|replay| replay.owner.is_some() && opened.contains(log))?;
        (replay.records.unopened_count == replay.records.counts.erased).then_some(replay.newest.0)
    };
    let until = |hub: &HubEntry| hub.logs.iter().try_fold(0, |until, log| Some(of_log(&log.id)?.max(until)));
    let roster = chain.current();
    roster.hubs().iter().filter_map(|hub| Some((hub.id, until(hub)?))).collect()
}

impl AuditHistory {
    pub(crate) fn join(
        chain: RosterChain,
        policies: BundleSet,
        opened: &BTreeSet<LogId>,
        replays: ReplaysByLog,
        transfers: TransferLedger,
        partners: Vec<Self>,
    ) -> Self {
        let mut logs = BTreeMap::new();
        let complete = shown_until(&chain, opened, &replays);
        let mut events: BTreeMap<LogId, Vec<LeafEvent>> = BTreeMap::new();
        for (log, replay) in replays {
            let (Some(owner), records) = (replay.owner, replay.records) else { continue };
            for (about, list) in records.facts.events {
                events.entry(about).or_default().extend(list);
            }
            if !opened.contains(&log) {
                continue;
            }
            let releases = records.facts.releases;
            let recipients = records.recipients;
            let is_audited = transfers.logs.get(&log).is_some_and(|log| log.is_audited);
            let history = LogHistory { id: log, hub: owner.hub, is_audited, releases, recipients, events: Vec::new() };
            logs.insert(log, history);
        }
        for (log, history) in &mut logs {
            history.events = events.remove(log).unwrap_or_default();
            history.events.sort_by_key(|event| (event.target, event.time));
        }
        Self { complete, names: HubNameTable::of(&chain), chain, policies, logs, transfers, partners }
    }

    /// The state of a copy about which the hub logged nothing: `meaning` if its records are complete past `time`, else `Unknown`.
    fn state_without_statement(&self, hub: &HubId, time: u64, meaning: CopyState) -> CopyState {
        if self.complete.get(hub).is_some_and(|until| time < *until) { meaning } else { CopyState::Unknown }
    }

    /// Returns the names of the hubs, or of individual logs, whose private records are in no bundle.
    pub(crate) fn without_records(&self) -> Vec<String> {
        let roster = self.chain.current();
        let mut missing = Vec::new();
        for hub in self.names.all().iter().filter_map(|hub| roster.hub(hub)) {
            let absent: Vec<_> = hub.logs.iter().filter(|log| !self.logs.contains_key(&log.id)).collect();
            if absent.len() == hub.logs.len() {
                missing.push(self.names.short(&hub.id).to_owned());
            } else {
                missing.extend(absent.iter().map(|log| log.origin.clone()));
            }
        }
        missing
    }

    /// Returns the hubs whose releases were audited, sorted by name. Only for these is the absence of a release meaningful.
    pub(crate) fn senders(&self) -> Vec<HubId> {
        let mut hubs = self.names.all();
        hubs.retain(|hub| self.logs.values().any(|log| log.is_audited && log.hub == *hub));
        hubs
    }

    /// Like [`Self::all_releases`], but omits private-matching messages, which carry no threat intelligence.
    pub(crate) fn releases(&self) -> Vec<(&LogHistory, &ReleaseFacts)> {
        let mut releases = self.all_releases();
        releases.retain(|(_, release)| !release.is_message());
        releases
    }

    /// Returns every release in the audited logs, oldest first.
    pub(crate) fn all_releases(&self) -> Vec<(&LogHistory, &ReleaseFacts)> {
        let audited = self.logs.values().filter(|log| log.is_audited);
        let of_logs = audited.flat_map(|log| log.releases.iter().map(move |release| (log, release)));
        let mut releases: Vec<_> = of_logs.collect();
        releases.sort_by_key(|(_, release)| release.time);
        releases
    }

    /// Returns the copies of a release: those of its recipients, and those of any other hub that logged a receipt.
    pub(crate) fn holdings<'h>(&'h self, log: &'h LogHistory, release: &'h ReleaseFacts) -> Vec<RecipientCopy<'h>> {
        let new = |hub, tlp, units: Option<u64>| RecipientCopy {
            hub,
            tlp,
            units,
            is_named: release.named.contains(&hub),
            is_decided: units.is_some(),
            received: None,
            withdrawn: None,
            stopped: None,
            destroyed: None,
            kept_on: None,
            state: self.state_without_statement(&hub, release.time, CopyState::NoReceipt),
        };
        let mut holdings = BTreeMap::new();
        for portion in &release.portions {
            holdings.extend(portion.hubs.iter().map(|hub| (*hub, new(*hub, portion.tlp, Some(portion.units)))));
        }
        // If the bundle lacks a PUBLISH record, assume that it had the release's strictest label.
        let strictest = release.tlp().unwrap_or(Tlp::Red);
        for (leaf, tlp) in &release.views {
            let may_have =
                |hub: &HubId| log.recipients.get(leaf).and_then(Option::as_ref).is_none_or(|hubs| hubs.contains(hub));
            // A supersession asks for no destruction, so a withdrawal's delay must not count from it.
            let is_withdrawn = log
                .events_about(*leaf)
                .any(|event| matches!(event.kind, LeafEventKind::Withdrawn(..)) && !is_supersession(event));
            for event in log.events_about(*leaf).filter(|event| !(is_withdrawn && is_supersession(event))) {
                if let LeafEventKind::Withdrawn(class, _) = event.kind {
                    for holding in holdings.values_mut().filter(|holding| may_have(&holding.hub)) {
                        holding.withdrawn = Some((holding.withdrawn.map_or(event.time, |(first, _)| first), class));
                    }
                    continue;
                }
                if matches!(event.kind, LeafEventKind::Received(..)) {
                    let tlp = tlp.unwrap_or(strictest);
                    let holding = holdings.entry(event.by).or_insert_with(|| new(event.by, tlp, None));
                    if !may_have(&event.by) {
                        (holding.tlp, holding.units, holding.is_decided) = (holding.tlp.max(tlp), None, false);
                    }
                }
                if let Some(holding) = holdings.get_mut(&event.by) {
                    holding.note(event);
                }
            }
        }
        let mut holdings: Vec<RecipientCopy<'_>> = holdings.into_values().collect();
        for holding in &mut holdings {
            if let (Some((time, _)), CopyState::Received | CopyState::Held) = (holding.withdrawn, holding.state) {
                holding.state = self.state_without_statement(&holding.hub, time, CopyState::Unanswered);
            }
        }
        holdings.sort_by_key(|holding| self.names.short(&holding.hub));
        holdings
    }
}

/// Whether an event only says that a later version restricts a view (`protocol-spec/13-withdrawal.md`, 13.8).
fn is_supersession(event: &LeafEvent) -> bool {
    matches!(&event.kind, LeafEventKind::Withdrawn(WithdrawReason::Error, Some(reason)) if &**reason == "superseded")
}

impl LogHistory {
    /// Returns the events that refer to a release or its views.
    pub(crate) fn events_of<'h>(&'h self, release: &'h ReleaseFacts) -> impl Iterator<Item = &'h LeafEvent> {
        let leaves = release.views.iter().map(|(leaf, _)| *leaf).chain([release.leaf]);
        leaves.flat_map(|leaf| self.events_about(leaf))
    }

    /// When and why a view was first withdrawn.
    pub(crate) fn withdrawal_of(&self, view: u64) -> Option<(u64, WithdrawReason)> {
        self.events_about(view).find_map(|event| match event.kind {
            LeafEventKind::Withdrawn(class, _) => Some((event.time, class)),
            _ => None,
        })
    }

    fn events_about(&self, leaf: u64) -> impl Iterator<Item = &LeafEvent> {
        let from = self.events.partition_point(|event| event.target < leaf);
        self.events.get(from..).unwrap_or_default().iter().take_while(move |event| event.target == leaf)
    }
}

impl<'h> RecipientCopy<'h> {
    /// Applies an event. Statements may repeat after a restore or have equal times, so keep the first time and ignore their order.
    fn note(&mut self, event: &'h LeafEvent) {
        let mut state = self.state;
        match &event.kind {
            LeafEventKind::Received(outcome, _) => {
                let stated = match outcome {
                    ReceiptOutcome::Admitted => CopyState::Received,
                    ReceiptOutcome::Held => CopyState::Held,
                    ReceiptOutcome::RefusedByPolicy | ReceiptOutcome::RefusedInvalid => CopyState::Refused,
                };
                // A copy that is held for review is later accepted or rejected, so that state may be overwritten.
                if self.received.is_none() || state == CopyState::Held || stated == CopyState::Received {
                    state = stated;
                }
                self.received.get_or_insert(event.time);
            }
            LeafEventKind::StoppedServing => self.stopped = self.stopped.or(Some(event.time)),
            LeafEventKind::Kept(ground) => self.kept_on = Some(ground),
            LeafEventKind::Destroyed(_) => self.destroyed = self.destroyed.or(Some(event.time)),
            LeafEventKind::Withdrawn(..) | LeafEventKind::Served(_) => {}
        }
        self.state = match (self.destroyed, self.kept_on, self.stopped) {
            (Some(_), ..) => CopyState::Destroyed,
            (None, Some(_), _) => CopyState::Kept,
            (None, None, Some(_)) => CopyState::StoppedServing,
            (None, None, None) => state,
        };
    }
}
