//! Joins the records of all logs to show, for each release, what every hub received and what it did with its copy.

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::BundleSet;
use cresset_protocol::ids::{HubId, LogId};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::slot::ReceiptOutcome;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::marking::Tlp;

use crate::facts::{DeliveredWarning, LeafEvent, LeafEventKind, ReleaseFacts, TlpSet};
use crate::formatting::HubNameTable;
use crate::log::ReplaysByLog;
use crate::transfers::TransferLedger;
use crate::views::RecipientsByView;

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
    pub(crate) is_audited: bool,
    pub(crate) is_closed: bool,
    /// The time of the newest checkpoint in its own bundle.
    pub(crate) newest: u64,
    pub(crate) releases: Vec<ReleaseFacts>,
    pub(crate) warnings: Vec<DeliveredWarning>,
    recipients: RecipientsByView,
    /// The events of all hubs that refer to this log's leaves, sorted by target index.
    events: Vec<LeafEvent>,
}

pub(crate) struct RecipientCopy<'h> {
    pub(crate) hub: HubId,
    /// The strictest of the `labels`.
    pub(crate) tlp: Tlp,
    pub(crate) labels: TlpSet,
    /// `None` if the hub logged that it received data which the sender's RELEASE did not allow for it.
    pub(crate) units: Option<u64>,
    pub(crate) is_named: bool,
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
pub(crate) fn find_hubs_with_complete_records(
    chain: &RosterChain,
    opened: &BTreeSet<LogId>,
    replays: &ReplaysByLog,
) -> BTreeMap<HubId, u64> {
    let roster = chain.current();
    roster.hubs().iter().filter_map(|hub| Some((hub.id, find_end_of_records(hub, opened, replays)?))).collect()
}

/// Returns the time of the hub's newest checkpoint, or `None` if private records of any of its logs are missing.
fn find_end_of_records(hub: &HubEntry, opened: &BTreeSet<LogId>, replays: &ReplaysByLog) -> Option<u64> {
    let mut end = 0;
    for log in &hub.logs {
        let replay = replays.get(&log.id)?;
        let lacks_only_erased = replay.records.unopened_count == replay.records.counts.erased;
        if replay.owner.is_none() || !opened.contains(&log.id) || !lacks_only_erased {
            return None;
        }
        end = end.max(replay.newest.0);
    }
    Some(end)
}

impl AuditHistory {
    /// Joins the separately verified logs of all hubs into one history, from which the auditor learns who got an
    /// object and what became of each copy. `opened` lists the logs whose private records, such as sharing
    /// decisions, the auditor has. `partners` holds the histories of other consortia.
    pub(crate) fn from_replays(
        chain: RosterChain,
        policies: BundleSet,
        opened: &BTreeSet<LogId>,
        mut replays: ReplaysByLog,
        transfers: TransferLedger,
        partners: Vec<Self>,
    ) -> Self {
        // Silence means something only where we have all of a hub's records, so note for which hubs we do.
        let complete = find_hubs_with_complete_records(&chain, opened, &replays);

        // A recipient logs a receipt or an erasure in its own log. Regroup such events under the sender's log, next
        // to the entries that they are about.
        let mut events = take_events_by_target_log(&mut replays);

        let mut logs = BTreeMap::new();
        // A log's history needs both its private records and its owner.
        for (log, replay) in replays.into_iter().filter(|(log, _)| opened.contains(log)) {
            let Some(owner) = replay.owner else { continue };

            let mut history = LogHistory {
                id: log,
                hub: owner.hub,
                is_audited: transfers.logs.get(&log).is_some_and(|log| log.is_audited),
                is_closed: replay.records.closed,
                newest: replay.newest.0,
                releases: replay.records.facts.releases,
                warnings: replay.records.facts.warnings,
                recipients: replay.records.recipients,
                events: events.remove(&log).unwrap_or_default(),
            };

            // Events are looked up by binary search on the log entry that they refer to.
            history.events.sort_by_key(|event| (event.target, event.time));
            logs.insert(log, history);
        }

        Self { complete, names: HubNameTable::from_chain(&chain), chain, policies, logs, transfers, partners }
    }

    /// The state of a copy about which the hub logged nothing: `meaning` if its records are complete past `time`, else `Unknown`.
    fn assume_state_if_records_complete(&self, hub: &HubId, time: u64, meaning: CopyState) -> CopyState {
        if self.complete.get(hub).is_some_and(|until| time < *until) { meaning } else { CopyState::Unknown }
    }

    /// Returns the names of the hubs, or of individual logs, whose private records are in no bundle.
    pub(crate) fn list_hubs_without_records(&self) -> Vec<String> {
        let roster = self.chain.current();
        let mut missing = Vec::new();
        for hub in self.names.hub_ids().iter().filter_map(|hub| roster.hub(hub)) {
            let absent: Vec<_> = hub.logs.iter().filter(|log| !self.logs.contains_key(&log.id)).collect();
            if absent.len() == hub.logs.len() {
                missing.push(self.names.short_name(&hub.id).to_owned());
            } else {
                missing.extend(absent.iter().map(|log| log.origin.clone()));
            }
        }
        missing
    }

    /// Returns the hubs whose releases were audited, sorted by name. Only for these is the absence of a release meaningful.
    pub(crate) fn audited_hubs(&self) -> Vec<HubId> {
        let mut hubs = self.names.hub_ids();
        hubs.retain(|hub| self.logs.values().any(|log| log.is_audited && log.hub == *hub));
        hubs
    }

    pub(crate) fn audited_hub_names(&self) -> BTreeSet<&str> {
        self.audited_hubs().iter().map(|hub| self.names.short_name(hub)).collect()
    }

    /// Like [`Self::list_audited_releases`], but omits private-matching messages, which carry no threat intelligence.
    pub(crate) fn list_releases_except_private_matching(&self) -> Vec<(&LogHistory, &ReleaseFacts)> {
        let mut releases = self.list_audited_releases();
        releases.retain(|(_, release)| !release.is_private_matching_message());
        releases
    }

    /// Returns every release in the audited logs, oldest first.
    pub(crate) fn list_audited_releases(&self) -> Vec<(&LogHistory, &ReleaseFacts)> {
        let audited = self.logs.values().filter(|log| log.is_audited);
        let of_logs = audited.flat_map(|log| log.releases.iter().map(move |release| (log, release)));
        let mut releases: Vec<_> = of_logs.collect();
        releases.sort_by_key(|(_, release)| release.time);
        releases
    }

    /// Returns the copies of a release: those of its recipients, and those of any other hub that logged a receipt.
    pub(crate) fn list_copies<'h>(&'h self, log: &'h LogHistory, release: &'h ReleaseFacts) -> Vec<RecipientCopy<'h>> {
        let mut copies = BTreeMap::new();
        for portion in &release.portions {
            for &hub in portion.hubs.iter() {
                copies.insert(hub, self.new_copy(release, hub, portion.labels, Some(portion.units)));
            }
        }

        // If the bundle lacks a PUBLISH record, assume that it had the release's strictest label.
        let strictest = release.strictest_tlp().unwrap_or(Tlp::Red);
        for &(view, tlp) in &release.views {
            self.apply_view_events(&mut copies, log, release, view, tlp.unwrap_or(strictest));
        }

        let mut copies: Vec<RecipientCopy<'_>> = copies.into_values().collect();
        for copy in &mut copies {
            self.mark_unanswered_withdrawal(copy);
        }

        copies.sort_by_key(|copy| self.names.short_name(&copy.hub));
        copies
    }

    /// Marks a withdrawn copy that its hub still holds: that hub has logged no reaction to the withdrawal.
    fn mark_unanswered_withdrawal(&self, copy: &mut RecipientCopy<'_>) {
        if let Some((time, _)) = copy.withdrawn
            && matches!(copy.state, CopyState::Received | CopyState::Held)
        {
            copy.state = self.assume_state_if_records_complete(&copy.hub, time, CopyState::Unanswered);
        }
    }

    /// Creates a copy with no events yet. `units` is `None` if the release gives the hub nothing.
    fn new_copy<'h>(
        &self,
        release: &ReleaseFacts,
        hub: HubId,
        labels: TlpSet,
        units: Option<u64>,
    ) -> RecipientCopy<'h> {
        RecipientCopy {
            hub,
            tlp: labels.strictest().unwrap_or(Tlp::Red),
            labels,
            units,
            is_named: release.named.contains(&hub),
            received: None,
            withdrawn: None,
            stopped: None,
            destroyed: None,
            kept_on: None,
            state: self.assume_state_if_records_complete(&hub, release.time, CopyState::NoReceipt),
        }
    }

    /// Works out what became of a shared object at each recipient, by applying the logged withdrawals, receipts and
    /// erasures to `copies`. An object is sent as one or more views, each filtered for a group of recipients. This
    /// call handles the view at index `view` of the sender's `log`, whose confidentiality label is `tlp`.
    fn apply_view_events<'h>(
        &self,
        copies: &mut BTreeMap<HubId, RecipientCopy<'h>>,
        log: &'h LogHistory,
        release: &ReleaseFacts,
        view: u64,
        tlp: Tlp,
    ) {
        for event in log.list_view_events_preferring_withdrawal(view) {
            match event.kind {
                LeafEventKind::Withdrawn(reason, _) => {
                    // The sender took the view back, which affects everyone to whom it was addressed.
                    for copy in copies.values_mut().filter(|copy| log.may_receive(view, &copy.hub)) {
                        // Of several withdrawals, the first gives the time and the last the reason.
                        copy.withdrawn = Some((copy.withdrawn.map_or(event.time, |(earlier, _)| earlier), reason));
                    }
                }
                LeafEventKind::Received(..) => {
                    // A receipt proves that the hub has a copy, even if it was never meant to get one.
                    // In that case add the copy, with an unknown number of parts, and flag it.
                    let labels = release.labels_in_view(tlp);
                    let copy = copies.entry(event.by).or_insert_with(|| self.new_copy(release, event.by, labels, None));
                    if !log.may_receive(view, &event.by) {
                        copy.mark_misdelivered(tlp, labels);
                    }
                    copy.apply_event(event);
                }
                _ => {
                    // Any other event affects only the copy of the hub that logged it.
                    if let Some(copy) = copies.get_mut(&event.by) {
                        copy.apply_event(event);
                    }
                }
            }
        }
    }
}

/// Moves the events out of `replays`, and groups them by the log that they are about.
///
/// A receipt is in the recipient's log, but belongs to the history of the sender's.
fn take_events_by_target_log(replays: &mut ReplaysByLog) -> BTreeMap<LogId, Vec<LeafEvent>> {
    let mut events: BTreeMap<LogId, Vec<LeafEvent>> = BTreeMap::new();
    for replay in replays.values_mut().filter(|replay| replay.owner.is_some()) {
        for (target_log, log_events) in std::mem::take(&mut replay.records.facts.events) {
            events.entry(target_log).or_default().extend(log_events);
        }
    }
    events
}

/// Whether an event only says that a later version restricts a view (`protocol-spec/13-withdrawal.md`, 13.8).
pub(crate) fn is_supersession(event: &LeafEvent) -> bool {
    matches!(&event.kind, LeafEventKind::Withdrawn(WithdrawReason::Error, Some(reason)) if &**reason == "superseded")
}

impl LogHistory {
    /// Returns a view's events, without supersessions if it was also withdrawn: they ask for no destruction, so a
    /// withdrawal's delay must not count from them.
    fn list_view_events_preferring_withdrawal(&self, view: u64) -> impl Iterator<Item = &LeafEvent> {
        let is_withdrawn = self
            .events_for_leaf(view)
            .any(|event| matches!(event.kind, LeafEventKind::Withdrawn(..)) && !is_supersession(event));
        self.events_for_leaf(view).filter(move |event| !(is_withdrawn && is_supersession(event)))
    }

    /// Whether `hub` is a permitted recipient of a view. True if the recipients are unknown.
    fn may_receive(&self, view: u64, hub: &HubId) -> bool {
        self.recipients.get(&view).and_then(Option::as_ref).is_none_or(|hubs| hubs.contains(hub))
    }

    /// Returns the events that refer to a release or its views.
    pub(crate) fn events_for_release<'h>(&'h self, release: &'h ReleaseFacts) -> impl Iterator<Item = &'h LeafEvent> {
        let leaves = release.views.iter().map(|(leaf, _)| *leaf).chain([release.leaf]);
        leaves.flat_map(|leaf| self.events_for_leaf(leaf))
    }

    /// When and why a view was first withdrawn.
    pub(crate) fn find_withdrawal(&self, view: u64) -> Option<(u64, WithdrawReason)> {
        self.events_for_leaf(view).find_map(|event| match event.kind {
            LeafEventKind::Withdrawn(class, _) => Some((event.time, class)),
            _ => None,
        })
    }

    fn events_for_leaf(&self, leaf: u64) -> impl Iterator<Item = &LeafEvent> {
        let from = self.events.partition_point(|event| event.target < leaf);
        self.events.get(from..).unwrap_or_default().iter().take_while(move |event| event.target == leaf)
    }
}

impl<'h> RecipientCopy<'h> {
    /// Applies an event. Statements may repeat after a restore or have equal times, so keep the first time and ignore their order.
    fn apply_event(&mut self, event: &'h LeafEvent) {
        match &event.kind {
            LeafEventKind::Received(outcome, _) => self.apply_receipt(*outcome, event.time),
            LeafEventKind::StoppedServing => self.stopped = self.stopped.or(Some(event.time)),
            LeafEventKind::Kept(ground) => self.kept_on = Some(ground),
            LeafEventKind::Destroyed(_) => self.destroyed = self.destroyed.or(Some(event.time)),
            LeafEventKind::Withdrawn(..) | LeafEventKind::Served(_) => {}
        }

        // What the hub later did with its copy outranks how it received it.
        self.state = match (self.destroyed, self.kept_on, self.stopped) {
            (Some(_), ..) => CopyState::Destroyed,
            (None, Some(_), _) => CopyState::Kept,
            (None, None, Some(_)) => CopyState::StoppedServing,
            (None, None, None) => self.state,
        };
    }

    /// Records what the hub did with the copy on arrival.
    fn apply_receipt(&mut self, outcome: ReceiptOutcome, time: u64) {
        let receipt_state = match outcome {
            ReceiptOutcome::Admitted => CopyState::Received,
            ReceiptOutcome::Held => CopyState::Held,
            ReceiptOutcome::RefusedByPolicy | ReceiptOutcome::RefusedInvalid => CopyState::Refused,
        };

        // A copy that is held for review is later accepted or rejected, so that state may be overwritten.
        if self.received.is_none() || self.state == CopyState::Held || receipt_state == CopyState::Received {
            self.state = receipt_state;
        }
        self.received.get_or_insert(time);
    }

    /// Records that the hub got a view meant for others, so that the decision no longer describes its copy.
    fn mark_misdelivered(&mut self, tlp: Tlp, labels: TlpSet) {
        self.tlp = self.tlp.max(tlp);
        self.labels = self.labels.union(labels);
        self.units = None;
    }
}
