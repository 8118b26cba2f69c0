//! The report on how each audited hub was run: restores, key changes, silences, clock jumps, periods without a valid
//! roster, and administrative actions.
//!
//! Key changes come from the rosters. The rest is what the hub has logged about itself. None of it changes the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cresset_protocol::ids::HubId;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::events::{ActionCount, ActionKind, DatedEvent, HubEvent, PeerOrder};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::recovery::is_takeover;
use cresset_protocol::membership::roster::HubEntry;
use serde::Serialize;

use crate::context::ReplayContext;
use crate::events::SlotEvents;
use crate::formatting::{
    HubNameTable, format_count, format_duration, format_jump, format_list, format_rfc3339, format_thousands,
};
use crate::log::{LogReplay, ReplaysByLog};

/// Maximum number of events listed for a hub. Older ones are only counted.
const EVENTS_MAX: usize = 10_000;

/// Each kind of action, with its name in JSON and its label.
const ACTIONS: [(ActionKind, &str, &str); 7] = [
    (ActionKind::AccountChange, "account_changes", "Account changes"),
    (ActionKind::RedRead, "red_reads", "Reads of TLP:RED"),
    (ActionKind::Backup, "backups", "Backups"),
    (ActionKind::BackupCheck, "backup_checks", "Backup checks"),
    (ActionKind::Export, "exports", "Exports"),
    (ActionKind::Start, "starts", "Starts"),
    (ActionKind::OtherChange, "other_changes", "Other changes"),
];

/// What happened at one hub in the audited period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct HubOperations {
    /// Its domain.
    pub(crate) hub: String,
    /// Oldest first.
    pub(crate) events: Vec<Operation>,
    pub(crate) events_omitted: u64,
    /// How often each kind of action occurred. Empty if no slot could tell.
    actions: BTreeMap<&'static str, u64>,
    /// The number of sealed ranges of the activity record.
    activity_digests: u64,
    /// Whether the period has leaves that are not shown, slots of a release that logged no events, or a restore.
    partial: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Operation {
    pub(crate) time: u64,
    #[serde(flatten)]
    kind: OperationKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
enum OperationKind {
    Restore { backup: u64 },
    LogRecovery { from: u64, to: u64 },
    TokenRecovery,
    KeyChange { roster: u64, keys: Vec<&'static str>, takeover: bool },
    ClockJump { from: u64, to: u64 },
    Block { peer: String },
    Unblock { peer: String },
    Quarantine { peer: String },
    LiftQuarantine { peer: String },
    Unknown,
}

/// Reports on each hub in scope of which anything is known, sorted by domain.
pub(crate) fn collect_operations(cx: &ReplayContext<'_>, replays: &ReplaysByLog) -> Vec<HubOperations> {
    let Some(chain) = &cx.chain else { return Vec::new() };
    let names = HubNameTable::from_chain(chain);

    let mut logs_by_hub: BTreeMap<(&str, HubId), Vec<&LogReplay>> = BTreeMap::new();
    for log in replays.values().filter(|log| cx.scope.contains(&log.listed.log)) {
        if let Some(owner) = &log.owner {
            logs_by_hub.entry((names.domain(&owner.hub), owner.hub)).or_default().push(log);
        }
    }

    let mut hubs = Vec::new();
    for ((domain, hub), logs) in logs_by_hub {
        let events = list_key_changes(chain, &hub, &cx.period);
        let mut operations = HubOperations { hub: domain.to_owned(), events, ..HubOperations::default() };
        for log in logs {
            operations.add_log(log, &cx.period, &names);
        }

        operations.events.sort_by_key(|event| event.time);
        let excess = operations.events.len().saturating_sub(EVENTS_MAX);
        operations.events_omitted = operations.events.drain(..excess).count() as u64;
        hubs.push(operations);
    }
    hubs.retain(|hub| !hub.events.is_empty() || !hub.actions.is_empty());
    hubs
}

/// Lists the rosters of the period that give a hub new keys.
fn list_key_changes(chain: &RosterChain, hub: &HubId, period: &Period) -> Vec<Operation> {
    let rosters = chain.in_force();

    let mut changes = Vec::new();
    for (before, roster) in rosters.iter().zip(rosters.iter().skip(1)) {
        let (Some(old), Some(new)) = (before.hub(hub), roster.hub(hub)) else { continue };
        let keys = name_new_keys(old, new);
        if !keys.is_empty() && period.contains(roster.body().issued) {
            let kind = OperationKind::KeyChange { roster: roster.version().0, keys, takeover: is_takeover(old, new) };
            changes.push(Operation { time: roster.body().issued.0, kind });
        }
    }
    changes
}

/// Names the kinds of keys of which `new` has one that `old` lacks.
fn name_new_keys(old: &HubEntry, new: &HubEntry) -> Vec<&'static str> {
    let old_log_keys: Vec<_> = old.logs.iter().flat_map(|log| &log.keys).map(|period| &period.keys).collect();
    let kinds = [
        ("log", new.logs.iter().flat_map(|log| &log.keys).any(|period| !old_log_keys.contains(&&period.keys))),
        ("TLS", new.tls_keys.iter().any(|key| !old.tls_keys.contains(key))),
        ("authentication", new.authentication_key != old.authentication_key),
        ("encryption", new.encryption_keys.iter().any(|key| !old.encryption_keys.contains(key))),
        ("recovery", new.recovery_key != old.recovery_key),
    ];
    kinds.into_iter().filter(|(_, is_new)| *is_new).map(|(name, _)| name).collect()
}

impl HubOperations {
    fn add_log(&mut self, log: &LogReplay, period: &Period, names: &HubNameTable) {
        self.partial |= log.records.has_hidden_leaves;

        let mut digests = BTreeSet::new();
        for slot in &log.records.events.slots {
            if period.contains(slot.time) {
                self.partial |= !slot.has_block;
                if slot.has_block {
                    self.add_actions(&[]);
                }
            }
            for event in &slot.events {
                self.add_event(event.as_ref(), slot, period, names, &mut digests);
            }
        }
        self.activity_digests += digests.len() as u64;
    }

    /// Adds an event if it or its slot is dated in the period, so that a false date cannot hide it.
    fn add_event(
        &mut self,
        event: Option<&DatedEvent>,
        slot: &SlotEvents,
        period: &Period,
        names: &HubNameTable,
        digests: &mut BTreeSet<[u8; 32]>,
    ) {
        let time = event.map_or(slot.time, |dated| dated.at);
        if !period.contains(time) && !period.contains(slot.time) {
            return;
        }

        let kind = match event.map(|dated| &dated.event) {
            Some(HubEvent::Activity { digest, actions, .. }) => {
                if digests.insert(*digest) {
                    self.add_actions(actions);
                }
                return;
            }
            Some(event) => OperationKind::from_event(event, names),
            None => OperationKind::Unknown,
        };

        // The actions between the last slot and the loss of the disk are in no leaf.
        self.partial |= matches!(kind, OperationKind::Restore { .. });

        // A jump ahead would otherwise be listed in the future, after its own end.
        let time = if let OperationKind::ClockJump { from, to } = kind { from.min(to) } else { time.0 };
        self.events.push(Operation { time, kind });
    }

    /// Adds the counts, with zero for each kind that they lack.
    fn add_actions(&mut self, actions: &[ActionCount]) {
        for (kind, name, _) in ACTIONS {
            let total = self.actions.entry(name).or_default();
            for action in actions.iter().filter(|action| action.kind == kind) {
                *total = total.saturating_add(action.count);
            }
        }
    }

    /// Returns the label and the count of each kind of action, if they are known.
    pub(crate) fn list_action_counts(&self) -> Vec<(&'static str, String)> {
        ACTIONS
            .iter()
            .filter_map(|(_, name, label)| Some((*label, format_thousands(*self.actions.get(name)?))))
            .collect()
    }

    /// Says what the figures rest on.
    pub(crate) fn describe_coverage(&self) -> String {
        if self.actions.is_empty() {
            return "Its actions are unknown: its private records are not shown, or its release did not log them."
                .to_owned();
        }

        let mut text =
            format!("The log seals its activity record with {}.", format_count(self.activity_digests, "digest"));
        if self.partial {
            text += " There may be more events and actions: some records are not shown, were lost before a restore, or are from a release that did not log them.";
        }
        text
    }
}

impl OperationKind {
    fn from_event(event: &HubEvent, names: &HubNameTable) -> Self {
        match event {
            HubEvent::Restore { backup } => Self::Restore { backup: backup.0 },
            HubEvent::LogRecovery { from, to } => Self::LogRecovery { from: from.0, to: to.0 },
            HubEvent::TokenRecovery => Self::TokenRecovery,
            HubEvent::ClockJump { from, to } => Self::ClockJump { from: from.0, to: to.0 },
            HubEvent::PeerOrder { hub, order } => {
                let peer = names.domain(hub).to_owned();
                match order {
                    PeerOrder::Block => Self::Block { peer },
                    PeerOrder::Unblock => Self::Unblock { peer },
                    PeerOrder::Quarantine => Self::Quarantine { peer },
                    PeerOrder::LiftQuarantine => Self::LiftQuarantine { peer },
                }
            }
            _ => Self::Unknown,
        }
    }
}

impl Operation {
    pub(crate) fn describe(&self) -> String {
        match &self.kind {
            OperationKind::Restore { backup } => format!("Restored from a backup of {}", format_rfc3339(*backup)),
            OperationKind::LogRecovery { from, to } => {
                format!("Got leaves {from} to {} of its own log back from other hubs", to.saturating_sub(1))
            }
            OperationKind::TokenRecovery => "Recovered on a new token, with its recovery file".to_owned(),
            OperationKind::KeyChange { roster, keys, takeover } => {
                let manner = if *takeover { ", with no overlap, as after a lost token" } else { "" };
                format!("Key change in roster version {roster}: new {} keys{manner}", format_list(keys))
            }
            OperationKind::ClockJump { from, to } => {
                let direction = if from < to { "ahead" } else { "back" };
                format!("Clock jump: {} {direction}, to {}", format_jump(from.abs_diff(*to)), format_rfc3339(*to))
            }
            OperationKind::Block { peer } => format!("Blocked {peer}"),
            OperationKind::Unblock { peer } => format!("Unblocked {peer}"),
            OperationKind::Quarantine { peer } => format!("Quarantined what {peer} had sent"),
            OperationKind::LiftQuarantine { peer } => format!("Lifted the quarantine of {peer}"),
            OperationKind::Unknown => "An event that this program cannot read; use a newer cresset-audit".to_owned(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Notice {
    Silence { origin: String, from: u64, until: u64 },
    ClockJump { origin: String, from: u64, until: u64 },
    ExpiredRoster { version: u64, from: u64, until: u64, releases: u64 },
}

/// The notices that overlap the audited period: the silences and clock jumps of each log, then rosters by version.
pub(crate) fn collect_notices(cx: &ReplayContext<'_>, replays: &ReplaysByLog) -> Vec<Notice> {
    let mut logs: Vec<&LogReplay> = replays.values().filter(|log| cx.scope.contains(&log.listed.log)).collect();
    logs.sort_by_key(|log| log.listed.origin.to_string());

    let mut notices = Vec::new();
    for log in &logs {
        for &(from, until) in &log.records.timeline.silences {
            notices.push(Notice::Silence { origin: log.listed.origin.to_string(), from, until });
        }
        for &(from, until) in &log.records.timeline.clock_jumps {
            notices.push(Notice::ClockJump { origin: log.listed.origin.to_string(), from, until });
        }
    }
    notices.extend(cx.chain.iter().flat_map(|chain| find_expired_rosters(chain, &logs)));

    notices.retain(|notice| overlaps_audited_period(cx, notice));
    notices
}

/// Whether any of the time that `notice` is about lies in the audited period.
fn overlaps_audited_period(cx: &ReplayContext<'_>, notice: &Notice) -> bool {
    let (Notice::Silence { from, until, .. }
    | Notice::ClockJump { from, until, .. }
    | Notice::ExpiredRoster { from, until, .. }) = notice;
    cx.period.overlaps(*from, Some(*until))
}

fn find_expired_rosters(chain: &RosterChain, logs: &[&LogReplay]) -> Vec<Notice> {
    let rosters = chain.in_force();
    let end_of_logs = logs.iter().map(|log| log.newest.0).max().unwrap_or(0);
    let ends = rosters.iter().skip(1).map(|next| next.body().issued.0).chain([end_of_logs]);

    let mut notices = Vec::new();
    for (roster, replaced) in rosters.iter().zip(ends) {
        let times = logs.iter().filter_map(|log| log.records.expired_releases.get(&roster.digest())).flatten();
        let releases = times.clone().count() as u64;
        // A hub that was away may have used the roster after it was replaced.
        let until = times.copied().fold(replaced, u64::max);
        let from = roster.body().expires.0;
        if from <= until {
            notices.push(Notice::ExpiredRoster { version: roster.version().0, from, until, releases });
        }
    }
    notices
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silence { origin, from, until } => {
                let length = format_duration(until - from);
                write!(
                    f,
                    "{origin} logged nothing from {} until {} ({length})",
                    format_rfc3339(*from),
                    format_rfc3339(*until)
                )
            }
            Self::ClockJump { origin, from, until } => {
                let length = format_jump(until - from);
                let reached = format_rfc3339(*until);
                write!(
                    f,
                    "{origin} shows a clock jump of {length}: its dates reach {reached}, and then go back to {}",
                    format_rfc3339(*from)
                )
            }
            Self::ExpiredRoster { version, from, until, releases } => {
                let start = format_rfc3339(*from);
                let end = format_rfc3339(*until);
                let length = format_duration(until - from);
                write!(f, "roster version {version} expired at {start} and was in use until {end} ({length})")?;

                write!(f, "; the bundles show {} under it in that time", format_count(*releases, "release"))?;
                if *releases > 0 {
                    write!(f, ": see `cresset-audit releases --since {start} --until {end}`")?;
                }
                Ok(())
            }
        }
    }
}
