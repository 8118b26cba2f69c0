//! The releases, deliveries and withdrawals of the audited period for the HTML page: their totals, who shared with whom
//! under each TLP label, and the list of shared objects.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;

use super::text;
use crate::facts::ReleaseFacts;
use crate::formatting::{HubNameTable, format_thousands};
use crate::history::{AuditHistory, CopyState, LogHistory, RecipientCopy};
use crate::titles::ObjectTitles;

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

/// Above the first limit a table uses the full page width. Above the second, large numbers are rounded.
const SMALL_HUBS_MAX: usize = 6;
const EXACT_HUBS_MAX: usize = 12;
const SHADES: u64 = 4;

#[derive(Template)]
#[template(path = "matrix.html")]
struct MatrixSection<'a> {
    activity: &'a SharingActivity<'a>,
    hubs: Vec<HubId>,
    size: &'static str,
}

pub(super) fn render_matrix(activity: &SharingActivity<'_>) -> String {
    let hubs = activity.history.names.hub_ids();
    let size = match hubs.len() {
        count if count <= SMALL_HUBS_MAX => "small",
        count if count <= EXACT_HUBS_MAX => "medium",
        _ => "large",
    };
    MatrixSection { activity, hubs, size }.to_string()
}

impl MatrixSection<'_> {
    fn sender_name(&self, hub: &HubId) -> &str {
        let names = &self.activity.history.names;
        if self.hubs.len() > EXACT_HUBS_MAX { names.short_name(hub) } else { names.long_name(hub) }
    }

    /// The CSS class and the text of each cell in a sender's row.
    fn build_cells(&self, pairs: &BTreeMap<(HubId, HubId), u64>, from: &HubId) -> Vec<(String, String)> {
        let highest = pairs.values().copied().max().unwrap_or(1);
        let cell = |to: &HubId| match pairs.get(&(*from, *to)) {
            _ if from == to => ("self".to_owned(), String::new()),
            None => ("zero".to_owned(), "0".to_owned()),
            Some(count) => {
                let is_rounded = self.hubs.len() > EXACT_HUBS_MAX && *count >= 1_000;
                let text = if is_rounded { format!("{}k", (count + 500) / 1_000) } else { format_thousands(*count) };
                (format!("shade{}", (count * SHADES).div_ceil(highest)), text)
            }
        };
        self.hubs.iter().map(cell).collect()
    }
}

const fn describe_tlp(tlp: &Tlp) -> &'static str {
    match tlp {
        Tlp::Clear => "may be made public",
        Tlp::Green => "for the community",
        Tlp::Amber => "for the recipient and its clients",
        Tlp::AmberStrict => "for the recipient only",
        Tlp::Red => "for named recipients only",
    }
}

/// Maximum number of objects listed. Older ones are only counted.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "items.html")]
struct ItemsSection<'a> {
    names: &'a HubNameTable,
    titles: &'a ObjectTitles,
    latest: Vec<(&'a LogHistory, &'a ReleaseFacts)>,
    omitted: u64,
}

/// Returns an empty string unless a bundle has titles, because bare UUIDs are of no use to non-technical readers.
pub(super) fn render_items(activity: &SharingActivity<'_>, titles: &ObjectTitles) -> String {
    if titles.is_empty() {
        return String::new();
    }
    let mut seen = BTreeSet::new();
    let mut latest = activity.history.list_releases_except_private_matching();
    latest.reverse();
    latest.retain(|(_, release)| {
        release.strictest_tlp().is_some()
            && activity.period.contains(UnixSeconds(release.time))
            && seen.insert(release.object)
    });
    let omitted = latest.len().saturating_sub(ROWS_MAX) as u64;
    latest.truncate(ROWS_MAX);
    ItemsSection { names: &activity.history.names, titles, latest, omitted }.to_string()
}

#[derive(Template)]
#[template(path = "approvals.html")]
struct ApprovalsSection<'a> {
    names: &'a HubNameTable,
    latest: Vec<(&'a LogHistory, &'a ReleaseFacts)>,
    count: u64,
}

pub(super) fn render_approvals(activity: &SharingActivity<'_>) -> String {
    let mut latest = activity.history.list_audited_releases();
    latest.retain(|(_, release)| release.approval.is_some() && activity.period.contains(UnixSeconds(release.time)));
    let count = latest.len() as u64;
    latest.reverse();
    latest.truncate(ROWS_MAX);
    ApprovalsSection { names: &activity.history.names, latest, count }.to_string()
}
