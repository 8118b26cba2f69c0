//! Aggregates the releases, deliveries and withdrawals of the audited period for the HTML page.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;

use crate::facts::ReleaseFacts;
use crate::history::{AuditHistory, CopyState, RecipientCopy};

pub(super) struct SharingActivity<'h> {
    pub(super) history: &'h AuditHistory,
    pub(super) period: Period,
    /// The time and strictest label of every release with at least one recipient, oldest first.
    pub(super) releases: Vec<(u64, Tlp)>,
    pub(super) objects: u64,
    /// Delivery counts by label, sender and recipient.
    pub(super) deliveries: BTreeMap<Tlp, BTreeMap<(HubId, HubId), u64>>,
    pub(super) red_to_unnamed: u64,
    /// Oldest first.
    pub(super) withdrawals: Vec<Withdrawal<'h>>,
}

/// The withdrawal of one object, over all its versions.
pub(super) struct Withdrawal<'h> {
    pub(super) owner: HubId,
    /// The earliest withdrawn release of the object.
    pub(super) release: &'h ReleaseFacts,
    pub(super) time: u64,
    pub(super) class: WithdrawReason,
    /// Recipients that have, or may have, a copy.
    pub(super) holders: BTreeMap<HubId, WithdrawalCompliance<'h>>,
}

/// What one recipient did about a withdrawal. Delays are in seconds, for its slowest copy.
pub(super) struct WithdrawalCompliance<'h> {
    pub(super) state: CopyState,
    pub(super) stopped_after: Option<u64>,
    pub(super) destroyed_after: Option<u64>,
    pub(super) kept_on: Option<&'h str>,
}

impl<'h> SharingActivity<'h> {
    /// Counts the releases and deliveries in `period`, and collects how the recipients responded to withdrawals.
    pub(super) fn from_history(history: &'h AuditHistory, period: Period) -> Self {
        let mut releases = Vec::new();
        let mut objects = BTreeSet::new();
        let mut red_to_unnamed = 0;
        let mut deliveries: BTreeMap<Tlp, BTreeMap<(HubId, HubId), u64>> = BTreeMap::new();
        let mut withdrawals = BTreeMap::new();

        for (log, release) in history.releases() {
            let is_in_period = period.contains(UnixSeconds(release.time));
            let copies = history.list_copies(log, release);
            if is_in_period && let Some(tlp) = copies.iter().map(|copy| copy.tlp).max() {
                releases.push((release.time, tlp));
                objects.insert(release.object);
            }

            for copy in copies {
                if is_in_period {
                    let by_hub_pair = deliveries.entry(copy.tlp).or_default();
                    *by_hub_pair.entry((log.hub, copy.hub)).or_default() += 1;
                    if copy.tlp == Tlp::Red && !copy.is_named {
                        red_to_unnamed += 1;
                    }
                }

                // A withdrawal counts if either it or its release falls in the period.
                let Some((time, class)) = copy.withdrawn else { continue };
                if is_in_period || period.contains(UnixSeconds(time)) {
                    let owner = log.hub;
                    withdrawals
                        .entry((owner, release.object, class))
                        .or_insert_with(|| Withdrawal { owner, release, time, class, holders: BTreeMap::new() })
                        .record_response(&copy, time);
                }
            }
        }

        let mut withdrawals: Vec<Withdrawal<'h>> = withdrawals.into_values().collect();
        withdrawals.sort_by_key(|withdrawal| withdrawal.time);
        Self { history, period, releases, objects: objects.len() as u64, deliveries, red_to_unnamed, withdrawals }
    }

    pub(super) fn count_deliveries(&self, tlp: Tlp) -> u64 {
        self.deliveries.get(&tlp).map_or(0, |pairs| pairs.values().sum())
    }

    /// The hubs whose response to any withdrawal is in this state.
    pub(super) fn hubs_in_state(&self, state: CopyState) -> BTreeSet<&'h str> {
        let hubs = self.withdrawals.iter().flat_map(|withdrawal| withdrawal.hubs_in_state(state));
        hubs.map(|hub| self.history.names.long_name(hub)).collect()
    }
}

impl<'h> Withdrawal<'h> {
    pub(super) fn hubs_in_state(&self, state: CopyState) -> impl Iterator<Item = &HubId> {
        self.holders.iter().filter(move |(_, response)| response.state == state).map(|(hub, _)| hub)
    }

    fn record_response(&mut self, copy: &RecipientCopy<'h>, withdrawn: u64) {
        if matches!(copy.state, CopyState::NoReceipt | CopyState::Refused) {
            return;
        }

        let no_response =
            WithdrawalCompliance { state: copy.state, stopped_after: None, destroyed_after: None, kept_on: None };
        let response = self.holders.entry(copy.hub).or_insert(no_response);

        // Clamp to zero: with clock skew, the recipient's reaction may be dated before the withdrawal.
        let delay = |time: Option<u64>| time.map(|time| time.saturating_sub(withdrawn));
        response.state = response.state.max(copy.state);
        response.stopped_after = response.stopped_after.max(delay(copy.stopped.or(copy.destroyed)));
        response.destroyed_after = response.destroyed_after.max(delay(copy.destroyed));
        response.kept_on = response.kept_on.or(copy.kept_on);
    }
}
