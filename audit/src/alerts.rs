//! The timeline of each alert, from the records that hubs keep of it (`protocol-spec/17-alerts.md`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::alert::{AlertShare, AlertStep};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::formatting::{HubNameTable, sanitise_for_terminal};

/// Maximum number of alert steps kept per log. The oldest are dropped first.
const STEPS_MAX: usize = 20_000;
/// How many recent releases are searched to find the one that sent an alert step. A feed import may be logged in between.
const RELEASES_MAX: usize = 65_536;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct AlertReport {
    /// Sorted by the time of their first step.
    pub(crate) timelines: Vec<AlertTimeline>,
    /// The number of steps that were dropped as too old or could not be decoded.
    pub(crate) steps_omitted: u64,
}

/// One alert with its early warnings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct AlertTimeline {
    pub(crate) alert: String,
    pub(crate) exercise: bool,
    /// When the sender claims to have become aware of the incident.
    pub(crate) aware: Option<u64>,
    /// Sorted by time.
    pub(crate) steps: Vec<AlertTimelineStep>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct AlertTimelineStep {
    /// The time of the RELEASE record if the bundle has it, otherwise the time of the step's own leaf.
    pub(crate) time: u64,
    /// Seconds since the sender became aware of the incident.
    pub(crate) elapsed_s: Option<u64>,
    /// `sent`, `updated`, `cleared`, `acknowledged` or `delivered`.
    pub(crate) step: &'static str,
    /// The early warning, if the step is about one.
    pub(crate) warning: Option<String>,
    /// A human-readable description of the step.
    pub(crate) what: String,
    /// The domain of the hub that logged the step.
    pub(crate) by: String,
    /// The index of the leaf that records the step.
    pub(crate) index: u64,
    /// The index of the matching RELEASE leaf in the same log.
    pub(crate) release: Option<u64>,
}

#[derive(Default)]
pub(crate) struct AlertRecords {
    steps: VecDeque<LoggedAlertStep>,
    omitted: u64,
    releases: VecDeque<RecentRelease>,
}

struct LoggedAlertStep {
    share: AlertShare,
    index: u64,
    /// That of the release if the bundle has it, and otherwise that of the step's own leaf.
    time: u64,
    release: Option<RecentRelease>,
}

#[derive(Clone, Copy)]
struct RecentRelease {
    object: (ObjectUuid, ObjectVersion),
    index: u64,
    time: u64,
    has_recipients: bool,
}

impl AlertRecords {
    pub(crate) fn record_release(&mut self, index: u64, time: u64, share: &ReleaseShare) {
        if self.releases.len() == RELEASES_MAX {
            self.releases.pop_front();
        }
        let object = (share.uuid, share.version);
        let has_recipients = share.views > 0;
        self.releases.push_back(RecentRelease { object, index, time, has_recipients });
    }

    /// Records an alert step. Steps do not affect the verdict, so one that fails to decode is only counted.
    pub(crate) fn decode_and_record_step(&mut self, index: u64, time: u64, share: &[u8]) {
        let Ok(share) = AlertShare::decode(share) else {
            self.omitted += 1;
            return;
        };

        if self.steps.len() == STEPS_MAX {
            self.steps.pop_front();
            self.omitted += 1;
        }

        let object = (share.warning.unwrap_or(share.alert), share.version);
        // Only sending, updating and clearing publish an object, so only those steps have a release.
        let release = if share.step <= AlertStep::Cleared {
            self.releases.iter().rev().find(|release| release.object == object).copied()
        } else {
            None
        };
        let time = release.map_or(time, |release| release.time);
        self.steps.push_back(LoggedAlertStep { share, index, time, release });
    }

    /// Discards the alert steps whose log leaves are not covered by a valid checkpoint.
    pub(crate) fn discard_unsigned_steps(&mut self, signed_size: u64) {
        self.steps.retain(|step| step.index < signed_size);
        self.releases = VecDeque::new();
    }
}

impl AlertReport {
    /// Merges the alert records of all logs into timelines.
    pub(crate) fn from_logs<'r>(logs: impl Iterator<Item = (HubId, &'r AlertRecords)>, chain: &RosterChain) -> Self {
        let names = HubNameTable::from_chain(chain);
        let mut alerts = BTreeMap::<_, Vec<_>>::new();
        let mut steps_omitted = 0;
        for (hub, records) in logs {
            steps_omitted += records.omitted;
            for step in &records.steps {
                alerts.entry(step.share.alert).or_default().push((hub, step));
            }
        }

        let mut timelines: Vec<AlertTimeline> =
            alerts.into_iter().map(|(id, steps)| build_timeline(id, steps, &names)).collect();
        timelines.sort_by_key(|timeline| timeline.steps.first().map(|step| step.time));
        Self { timelines, steps_omitted }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.timelines.is_empty() && self.steps_omitted == 0
    }
}

/// Formats a duration, such as `45 s`, `12 min 5 s` or `3 h 20 min`.
pub(crate) fn format_elapsed(seconds: u64) -> String {
    match (seconds / 3_600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}

/// Builds the timeline of one alert from the steps that all hubs logged for it.
fn build_timeline(
    alert: ObjectUuid,
    mut logged: Vec<(HubId, &LoggedAlertStep)>,
    names: &HubNameTable,
) -> AlertTimeline {
    logged.sort_by_key(|(hub, step)| (step.time, step.share.warning, step.share.step, *hub, step.index));
    drop_duplicate_acknowledgements(&mut logged);

    // The step that sent the alert describes it. If no bundle has that step, use the earliest one.
    let sent = logged.iter().find(|(_, step)| step.share.step == AlertStep::Sent && step.share.warning.is_none());
    let first_share = sent.or(logged.first()).map(|(_, step)| &step.share);
    let aware = first_share.and_then(|share| share.aware).map(|time| time.0);
    let exercise = first_share.is_some_and(|share| share.exercise);

    let to_row = |(hub, step): &(HubId, &LoggedAlertStep)| AlertTimelineStep {
        time: step.time,
        elapsed_s: aware.and_then(|aware| step.time.checked_sub(aware)),
        step: step_name(step.share.step),
        warning: step.share.warning.map(|warning| warning.hyphenated()),
        what: describe_step(hub, step, names),
        by: names.domain(hub).to_owned(),
        index: step.index,
        release: step.release.map(|release| release.index),
    };

    AlertTimeline { alert: alert.hyphenated(), exercise, aware, steps: logged.iter().map(to_row).collect() }
}

/// Both hubs log an acknowledgement. Drops the sender's record if the acknowledging hub's own record is available.
fn drop_duplicate_acknowledgements(logged: &mut Vec<(HubId, &LoggedAlertStep)>) {
    let key = |share: &AlertShare| (share.warning, share.version, share.hub);
    let first_hand: BTreeSet<_> =
        logged.iter().filter(|(hub, step)| step.share.hub == Some(*hub)).map(|(_, step)| key(&step.share)).collect();

    logged.retain(|(hub, step)| step.share.hub == Some(*hub) || !first_hand.contains(&key(&step.share)));
}

const fn step_name(step: AlertStep) -> &'static str {
    match step {
        AlertStep::Sent => "sent",
        AlertStep::Updated => "updated",
        AlertStep::Cleared => "cleared",
        AlertStep::Acknowledged => "acknowledged",
        AlertStep::Delivered => "delivered",
    }
}

/// Returns one sentence for the timeline of an alert, such as "(hub) acknowledges the alert". `step` is an event
/// that the hub `logged_by` wrote into its own log. An early warning is an alert that is passed on to the EU-level
/// networks; it goes through the same steps under another name.
fn describe_step(logged_by: &HubId, step: &LoggedAlertStep, names: &HubNameTable) -> String {
    let LoggedAlertStep { share, release, .. } = step;
    let hub = names.long_name(logged_by);
    let object = if share.warning.is_some() { "the early warning" } else { "the alert" };

    // A claim to have sent something should be backed by a release, the logged decision to share it. This suffix
    // warns the reader where that backing is lacking.
    let evidence = match release {
        Some(release) if release.has_recipients => "",
        Some(_) => " (no member gets it)",
        None => " (its release is not in the bundle)",
    };

    let has_no_recipients = release.is_some_and(|release| !release.has_recipients);
    // Set if the step records another hub's acknowledgement.
    let other_hub = share.hub.filter(|other| other != logged_by);

    match (share.step, other_hub) {
        // An alert that went to no other hub was issued, but not sent.
        (AlertStep::Sent, _) if has_no_recipients => {
            format!("{hub} issues {object}{evidence}")
        }
        (AlertStep::Sent, _) => format!("{hub} sends {object}{evidence}"),
        (AlertStep::Updated, _) => format!("{hub} updates {object}{evidence}"),
        (AlertStep::Cleared, _) => format!("{hub} gives the all-clear for {object}{evidence}"),

        // Both sides log an acknowledgement: the hub that gives it, and the hub that receives it.
        (AlertStep::Acknowledged, None) => format!("{hub} acknowledges {object}"),
        (AlertStep::Acknowledged, Some(other)) => {
            format!("{hub} receives the acknowledgement of {object} by {}", names.long_name(&other))
        }

        // The channel's name was chosen by the audited hub, so make it safe to print.
        (AlertStep::Delivered, _) => {
            format!(
                "{hub} delivers {object} to `{}`",
                sanitise_for_terminal(share.channel.as_deref().unwrap_or_default())
            )
        }
    }
}
