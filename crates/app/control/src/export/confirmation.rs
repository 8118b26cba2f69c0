//! How much of a log is confirmed (recorded by other Member States in their own logs), by the rule of `cresset-audit`.

use std::collections::BTreeSet;
use std::time::Duration;

use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::LogConfirmations;
use cresset_hub::log::read_only::ReadOnlyLogs;
use cresset_hub::membership::Membership;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

/// How far other Member States have confirmed a log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfirmation {
    /// Other Member States with an active hub.
    pub of: usize,
    /// The number of states that make a majority. Absent if there are fewer than two; one confirmation then suffices.
    pub majority: Option<usize>,
    /// The leaves before this index are confirmed.
    pub confirmed_size: u64,
    /// POSIX seconds up to which everything that was logged is confirmed; absent if no leaf is.
    pub confirmed_until: Option<u64>,
    /// The first leaf that needs a confirmation and lacks it. The hubs' periodic leaves need none.
    pub first_unconfirmed: Option<u64>,
    /// The Member States that have not confirmed the leaf `first_unconfirmed`.
    pub missing: Vec<String>,
}

impl LogConfirmation {
    /// The confirmations that a leaf needs.
    fn required_confirmations(&self) -> usize {
        self.majority.unwrap_or(1)
    }

    /// Sentences that explain the confirmation rule, the current state and what to do. Options are in backticks.
    pub fn explain_status(&self) -> Vec<String> {
        let rule = self.describe_rule();
        if self.majority.is_none() && self.of == 0 {
            return vec![rule];
        }

        let until = self.confirmed_until.map(format_utc_time);
        let extent = match (self.confirmed_size.checked_sub(1), &until) {
            (Some(last), Some(until)) => {
                format!("The log is confirmed up to leaf {last}, and for everything logged until {until}.")
            }
            _ => "No leaf is confirmed yet.".to_owned(),
        };
        let Some(first) = self.first_unconfirmed else {
            return vec![rule, format!("{extent} That covers every record that an audit asks about.")];
        };
        let alternative = until.map_or_default(|until| format!(", or end the audit with `--until {until}`"));
        let remedy = format!(
            "Leaf {first} still waits for {}, so an audit gives SIGNED-ONLY. Hubs that are connected confirm within two \
             minutes. Export after that{alternative}.",
            self.missing.join(", ")
        );
        vec![rule, extent, remedy]
    }

    /// Says when a leaf counts as confirmed in a consortium of this size.
    fn describe_rule(&self) -> String {
        let other_states = self.of;
        match self.majority {
            Some(majority) => format!(
                "A leaf is confirmed once a majority of the other Member States, {majority} of {other_states}, have recorded it in \
                     their own logs."
            ),
            None if other_states == 0 => {
                let alone = "No other Member State has an active hub, so nobody can confirm the log, and an audit gives \
                                 SIGNED-ONLY.";
                alone.to_owned()
            }
            None => format!(
                "A leaf is confirmed once another Member State has recorded it in its own log. A majority needs at \
                     least two others, and this consortium has {other_states}, so an audit gives SIGNED-ONLY unless it is run \
                     with `--confirmed-by any`."
            ),
        }
    }
}

/// Maximum number of unconfirmed leaves to examine. Later leaves are assumed to need confirmation.
const LEAVES_MAX: u64 = 1_024;

/// The confirmations of one log at one moment.
pub struct ConfirmationSnapshot<'l> {
    logs: ReadOnlyLogs<'l>,
    membership: &'l Membership,
    log: LogId,
    confirmations: LogConfirmations,
}

impl<'l> ConfirmationSnapshot<'l> {
    /// Reads the confirmations that this hub currently knows.
    pub fn load(local: &'l LocalLog, log: &LogId) -> Result<Self, StoreError> {
        Self::from_logs(local.logs(), &local.membership, log)
    }

    pub(super) fn from_logs(
        logs: ReadOnlyLogs<'l>,
        membership: &'l Membership,
        log: &LogId,
    ) -> Result<Self, StoreError> {
        let confirmations = logs.confirmations(&membership.snapshot(), log)?;
        Ok(Self { logs, membership, log: *log, confirmations })
    }

    /// Computes how many of the log's first `size` leaves (entries) other hubs have confirmed, and which is the
    /// first that an auditor cannot yet rely on. Leaves dated after `until` are outside the audit, and need no
    /// confirmation.
    pub fn compute_confirmation(&self, size: u64, until: Option<UnixSeconds>) -> Result<LogConfirmation, StoreError> {
        // A hub confirms our log by recording its signed state in its own. An audit asks for a majority of the
        // other Member States; where there are too few for that, one will do.
        let majority = self.confirmations.majority_threshold();
        let confirmed_size = self.confirmations.size_confirmed_by(majority.unwrap_or(1)).min(size);

        let tail = self.read_unconfirmed_tail(confirmed_size, size)?;
        let first_unconfirmed = self.find_first_leaf_needing_confirmation(&tail, until)?;

        Ok(LogConfirmation {
            of: self.confirmations.others,
            majority,
            confirmed_size,
            confirmed_until: if confirmed_size == 0 { None } else { tail.find_confirmed_time() },
            first_unconfirmed,

            // The Member States that have yet to confirm that leaf.
            missing: first_unconfirmed.map_or_default(|index| self.list_unconfirming_states(LeafIndex(index))),
        })
    }

    /// Reads a bounded number of the leaves between `confirmed_size` and `size`.
    fn read_unconfirmed_tail(&self, confirmed_size: u64, size: u64) -> Result<UnconfirmedTail, StoreError> {
        // Include the last confirmed leaf, whose time is needed if no leaf follows it.
        let start = confirmed_size.saturating_sub(1);
        let end = size.min(confirmed_size + LEAVES_MAX);
        let entries = self.logs.entries(&self.log, start..end)?;
        let last_time = entries.last().map(|entry| entry.leaf.time);

        // HEADS leaves only record the heads of other logs, and need no confirmation themselves.
        let mut leaves = Vec::new();
        for (index, entry) in (start..).zip(entries) {
            if index >= confirmed_size && entry.leaf.kind != LeafKind::Heads {
                leaves.push((index, entry.leaf));
            }
        }
        Ok(UnconfirmedTail { leaves, last_time, first_unread: (end < size).then_some(end) })
    }

    /// Returns the index of the first unconfirmed leaf that an audit up to `until` needs confirmed.
    fn find_first_leaf_needing_confirmation(
        &self,
        tail: &UnconfirmedTail,
        until: Option<UnixSeconds>,
    ) -> Result<Option<u64>, StoreError> {
        for (index, leaf) in &tail.leaves {
            if is_within_optional_end_time(leaf.time, until) && !self.may_be_periodic_leaf(*index, leaf)? {
                return Ok(Some(*index));
            }
        }

        // If reading stopped early and within the audited period, assume that the next leaf needs confirmation.
        let ends_within_audit = tail.last_time.is_some_and(|time| is_within_optional_end_time(time, until));
        Ok(if ends_within_audit { tail.first_unread } else { None })
    }

    /// Whether a leaf may be one that the hub logs at fixed intervals, which needs no confirmation. The content of another hub's
    /// PRIVATE leaves is unknown here, so each of them may be.
    fn may_be_periodic_leaf(&self, index: u64, leaf: &Leaf) -> Result<bool, StoreError> {
        if leaf.kind != LeafKind::Private {
            return Ok(false);
        }
        let opening = self.logs.opening(&self.log, LeafIndex(index))?;
        Ok(opening.is_none_or(|opening| RecordKind::of_share(&opening.share) == Some(RecordKind::Slot)))
    }

    /// The other Member States that have not confirmed a leaf.
    fn list_unconfirming_states(&self, index: LeafIndex) -> Vec<String> {
        let snapshot = self.membership.snapshot();
        let mut states: BTreeSet<_> = snapshot.active_hubs().iter().map(|hub| hub.country).collect();
        let owner = snapshot.roster.hub_by_log(&self.log).map(|hub| hub.country);
        for country in self.confirmations.countries_confirming_leaf(index).chain(owner) {
            states.remove(&country);
        }
        states.iter().map(ToString::to_string).collect()
    }
}

/// Whether `time` is not after the period's end, if it has one.
fn is_within_optional_end_time(time: UnixSeconds, until: Option<UnixSeconds>) -> bool {
    until.is_none_or(|until| time <= until)
}

/// The start of a log's unconfirmed part.
struct UnconfirmedTail {
    /// Its leaves with their indices, except HEADS leaves.
    leaves: Vec<(u64, Leaf)>,
    /// The time of the last leaf that was read.
    last_time: Option<UnixSeconds>,
    /// The index at which reading stopped, if more leaves follow.
    first_unread: Option<u64>,
}

impl UnconfirmedTail {
    /// Returns the second before the earliest unconfirmed leaf, or else the time of the last leaf.
    fn find_confirmed_time(&self) -> Option<u64> {
        match self.leaves.iter().map(|(_, leaf)| leaf.time.0).min() {
            Some(earliest) => Some(earliest.saturating_sub(1)),
            None => self.last_time.map(|time| time.0),
        }
    }
}

const PAUSE: Duration = Duration::from_millis(500);

/// Waits until the currently signed leaves are confirmed, too few hubs are connected to confirm them, or the timeout expires. Later
/// leaves are ignored, or a busy hub would never finish.
pub(super) async fn wait_until_confirmed(
    lifecycle: &LifecycleService,
    until: Option<UnixSeconds>,
    max_wait: Duration,
) -> Result<(), StoreError> {
    let log = &lifecycle.log;
    let deadline = Instant::now() + max_wait;
    let size = log.writer.status().signed.map_or(0, |head| head.size.0);
    while Instant::now() < deadline && !log.leaving.is_requested() {
        let extent = block_in_place(|| ConfirmationSnapshot::load(log, &log.id)?.compute_confirmation(size, until))?;
        if !can_obtain_missing_confirmations(&extent, &list_connected_countries(lifecycle)) {
            break;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

fn list_connected_countries(lifecycle: &LifecycleService) -> Vec<String> {
    let snapshot = lifecycle.membership.snapshot();
    let peers = lifecycle.network.peers().into_iter().filter(|peer| !peer.limited);
    peers.filter_map(|peer| snapshot.roster.hub(&peer.hub).map(|hub| hub.country.to_string())).collect()
}

/// Whether a confirmation is missing, and the connected Member States can supply it.
fn can_obtain_missing_confirmations(extent: &LogConfirmation, connected: &[String]) -> bool {
    let away = extent.missing.iter().filter(|state| !connected.contains(state)).count();
    extent.first_unconfirmed.is_some() && extent.of.saturating_sub(away) >= extent.required_confirmations()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_explanation_has_the_rule_the_extent_and_the_remedy() {
        let waiting = LogConfirmation {
            of: 3,
            majority: Some(2),
            confirmed_size: 8,
            confirmed_until: Some(1_790_000_000),
            first_unconfirmed: Some(9),
            missing: vec!["EE".into(), "LU".into()],
        };
        let text = waiting.explain_status().join(" ");
        for part in ["2 of 3", "up to leaf 7", "Leaf 9 still waits for EE, LU", "`--until 2026-09-21T14:13:20Z`"] {
            assert!(text.contains(part), "{text}");
        }
        let small = LogConfirmation { of: 1, majority: None, first_unconfirmed: None, ..waiting };
        let text = small.explain_status().join(" ");
        assert!(text.contains("`--confirmed-by any`") && !text.contains("waits"), "{text}");
    }

    #[test]
    fn waiting_needs_enough_states_that_have_confirmed_or_are_connected() {
        let states = |codes: &[&str]| codes.iter().map(|code| (*code).to_owned()).collect::<Vec<_>>();
        // One of four Member States has confirmed, and three are needed.
        let extent = LogConfirmation {
            of: 4,
            majority: Some(3),
            confirmed_size: 0,
            confirmed_until: None,
            first_unconfirmed: Some(0),
            missing: states(&["EE", "FR", "LU"]),
        };
        assert!(can_obtain_missing_confirmations(&extent, &states(&["EE", "LU"])));
        assert!(!can_obtain_missing_confirmations(&extent, &states(&["EE", "PT"])));
        let confirmed = LogConfirmation { first_unconfirmed: None, missing: Vec::new(), ..extent };
        assert!(!can_obtain_missing_confirmations(&confirmed, &states(&["EE", "LU"])));
    }
}
