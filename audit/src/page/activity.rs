//! Aggregates the releases, deliveries and withdrawals of the audited period for the HTML page.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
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
    /// Gathers the figures for the audit's HTML page: how much was shared during `period`, and how recipients
    /// responded when an owner took an object back (a withdrawal). A release is one act of sharing, and a delivery
    /// is one recipient's copy of it, so an object sent to three hubs counts as one release and three deliveries.
    pub(super) fn from_history(history: &'h AuditHistory, period: Period) -> Self {
        let mut activity = Self {
            history,
            period,
            releases: Vec::new(),
            objects: 0,
            deliveries: BTreeMap::new(),
            red_to_unnamed: 0,
            withdrawals: Vec::new(),
        };

        // An object may be released in several versions. These collections merge them.
        let mut objects = BTreeSet::new();
        let mut withdrawals = BTreeMap::new();

        for (log, release) in history.list_releases_except_private_matching() {
            // Each recipient has one copy. A release that reached nobody is not counted.
            let copies = history.list_copies(log, release);
            if period.contains(UnixSeconds(release.time)) && !copies.is_empty() {
                activity.count_release_and_deliveries(log.hub, release.time, &copies);
                objects.insert(release.object);
            }

            // An earlier release may still have been withdrawn during the period.
            activity.collect_withdrawals(log.hub, release, &copies, &mut withdrawals);
        }

        // The page shows the number of distinct objects, and the withdrawals in order of time.
        activity.objects = objects.len() as u64;
        activity.withdrawals = withdrawals.into_values().collect();
        activity.withdrawals.sort_by_key(|withdrawal| withdrawal.time);
        activity
    }

    /// Counts a release under its strictest label, and each of its copies as a delivery.
    fn count_release_and_deliveries(&mut self, owner: HubId, time: u64, copies: &[RecipientCopy<'h>]) {
        if let Some(tlp) = copies.iter().map(|copy| copy.tlp).max() {
            self.releases.push((time, tlp));
        }

        for copy in copies {
            let by_hub_pair = self.deliveries.entry(copy.tlp).or_default();
            *by_hub_pair.entry((owner, copy.hub)).or_default() += 1;
            if copy.tlp == Tlp::Red && !copy.is_named {
                self.red_to_unnamed += 1;
            }
        }
    }

    /// Records the response for each withdrawn copy, if the withdrawal or its release falls in the period.
    fn collect_withdrawals(
        &self,
        owner: HubId,
        release: &'h ReleaseFacts,
        copies: &[RecipientCopy<'h>],
        withdrawals: &mut BTreeMap<(HubId, ObjectUuid, WithdrawReason), Withdrawal<'h>>,
    ) {
        for copy in copies {
            let Some((time, class)) = copy.withdrawn else { continue };
            if self.period.contains(UnixSeconds(release.time)) || self.period.contains(UnixSeconds(time)) {
                withdrawals
                    .entry((owner, release.object, class))
                    .or_insert_with(|| Withdrawal { owner, release, time, class, holders: BTreeMap::new() })
                    .record_response(copy, time);
            }
        }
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
