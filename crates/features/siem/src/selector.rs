//! Compares the indicators that an account may use for detection with those that its stream's ledger records as
//! delivered.
//!
//! The ledger is the durable state of a stream, including which slot (record number) at the target has which value of
//! an object. Nothing in it is derived from indicator values, so erasure has nothing to remove here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader};
use cresset_hub::detection::{DetectionDecision, IndicatorAssessor};
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::Formats;
use cresset_interop::blocklist::listed_tlp;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::SiemConfig;
use crate::record::{RecordIdentity, SiemIndicator, SiemRecord};

/// Elastic's indicator-match rules ignore documents older than 30 days. Documents are resent after one to two times this many days,
/// staggered by object, which leaves a two-week margin for outages.
const REFRESH_DAYS: u64 = 7;
/// Documents of version 0.2 lack `event.module`. They are refreshed by the first daily sweep, not all at once during the upgrade.
const UPGRADE_REFRESH_S: u64 = 3_600;
/// Withdrawing an object can lower the scores of others. Which ones is not tracked, so the daily sweep recomputes all scores.
const RESCORE_S: u64 = SECONDS_PER_DAY / 2;

/// Selects indicators as the block lists do.
pub(crate) struct IndicatorSelector<'a> {
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) detector: &'a IndicatorAssessor<'a>,
    pub(crate) hub: &'a HubInfo,
    pub(crate) formats: &'a Formats,
    pub(crate) config: &'a SiemConfig,
    /// The identity of the SIEM target. It changes when all records must be resent, as after the index is recreated.
    pub(crate) target: &'a str,
}

#[derive(Default)]
pub(crate) struct ObjectSyncPlan {
    /// The object's delivery state once the records are delivered.
    pub(crate) after: Option<ObjectDeliveryState>,
    /// The values that the target has even if the delivery fails.
    pub(crate) retained: Option<SlotPlacement>,
    pub(crate) records: Vec<SiemRecord>,
    /// Whether delivery may remove a value from the target.
    pub(crate) may_remove_values: bool,
    /// Objects whose scores may have changed with this one.
    pub(crate) related: BTreeSet<ObjectUuid>,
}

/// An indicator value that the account may see, including one that is not sent because of its label, score or expiry.
struct ViewValue {
    /// The position of its indicator.
    indicator: usize,
    content: SiemIndicator,
}

impl ObjectSyncPlan {
    /// Plans to withdraw all records of an object that was removed, or that the account may no longer see.
    pub(crate) fn for_withdrawal(object: ObjectUuid, before: &ObjectDeliveryState) -> Self {
        let records: Vec<_> =
            before.occupied_slots().into_iter().map(|slot| SiemRecord { object, slot, content: None }).collect();
        Self { may_remove_values: !records.is_empty(), records, ..Self::default() }
    }
}

impl IndicatorSelector<'_> {
    /// Plans the update for one object. `is_stale` forces a reread even if the object itself is unchanged.
    pub(crate) fn plan_object_update(
        &self,
        object: ObjectUuid,
        before: &ObjectDeliveryState,
        is_stale: bool,
    ) -> Result<ObjectSyncPlan, StoreError> {
        // An object that is gone, or hidden from the account, loses all its records.
        let withdraw_all = || Ok(ObjectSyncPlan::for_withdrawal(object, before));
        let Some(handle) = self.reader.current_handle(&object)? else { return withdraw_all() };
        let Some(grant) = self.reader.resolve_visibility(&handle)?.grant() else { return withdraw_all() };

        // Avoid opening the object if nothing that determines its records has changed.
        let now = self.hub.now().0;
        let version = self.format_target_version_grant_id(&handle, grant.digest());
        let detector_inputs = self.detector.decision_inputs_digest(&handle)?.to_be_bytes();
        let inputs = Some(digest(&[version.as_bytes(), &detector_inputs, self.config.tlp.label().as_bytes()]));
        if before.inputs == inputs && !before.is_due(now) && !is_stale {
            return Ok(ObjectSyncPlan { after: Some(before.clone()), ..ObjectSyncPlan::default() });
        }

        let Some(authorised) = self.reader.open(&handle)? else { return withdraw_all() };
        let decisions = self.detector.assess_view(&authorised)?;
        let mut plan = self.plan_siem_record_changes(&authorised, &decisions, before, now)?;

        // Scores also depend on other objects with the same values, so they are recomputed from time to time.
        let is_scored = self.config.min_score > 0 && decisions.iter().any(|(indicator, _)| self.may_send(indicator));
        if let Some(after) = &mut plan.after {
            after.inputs = inputs;
            after.rescore = if is_scored { Some(now + RESCORE_S) } else { None };
        }

        // In turn, a change of this object may change the scores of those others.
        if self.config.min_score > 0 && before.inputs != inputs {
            plan.related =
                self.detector.find_objects_sharing_values(decisions.iter().map(|(indicator, _)| indicator))?;
            plan.related.remove(&authorised.handle().object.uuid);
        }
        Ok(plan)
    }

    /// Works out what to send a security monitoring system (SIEM) to bring it up to date with one object, given
    /// what it was sent `before`. `decisions` says which of the object's indicators are fit for detection. The SIEM
    /// holds each value in a numbered record, its slot. Delivered values keep their slots, new values fill free
    /// ones, and the remaining slots are emptied: going from A, B to A, C sends only C, into B's slot.
    fn plan_siem_record_changes(
        &self,
        authorised: &AuthorisedView,
        decisions: &[(Indicator, DetectionDecision)],
        before: &ObjectDeliveryState,
        now: u64,
    ) -> Result<ObjectSyncPlan, StoreError> {
        let stored = &authorised.handle().object;
        let object = stored.uuid;
        let version = stored.version.0;

        // Work out which values the SIEM should have. `view` fingerprints the visible content, to recognise it next
        // time.
        let selected = self.select_indicators(decisions);
        let values = self.list_values(authorised, decisions.iter().map(|(indicator, _)| indicator));
        let view = self.digest_view(authorised, &values);

        // Give each value a slot. One that the SIEM is known to have is sent again only when the periodic refresh is
        // due.
        let delivered = self.find_delivered_slots(authorised, &values, &selected, before)?;
        let is_refresh = before.refresh.is_some_and(|time| time <= now);
        let (placed, mut records) = assign_slots(object, values, &selected, &delivered, is_refresh);

        let occupied = before.occupied_slots();
        let filled: BTreeSet<u64> = placed.values().copied().collect();
        records.extend(occupied.difference(&filled).map(|&slot| SiemRecord { object, slot, content: None }));

        // Describe what the SIEM will hold after a successful delivery, and when to refresh it.
        let eligible = decisions.iter().filter(|(indicator, _)| self.may_send(indicator));
        let mut after = ObjectDeliveryState {
            slots: filled.last().map_or(0, |last| last + 1),
            indicators: filled.len() as u64,
            expires: eligible.filter_map(|(_, decision)| decision.changes_at).min(),
            ..ObjectDeliveryState::default()
        };
        if !placed.is_empty() {
            after.placement = Some(SlotPlacement::new(version, view, &placed));
            after.refresh = self.compute_refresh_time(&object, before, is_refresh || delivered.is_empty(), now);
        }

        Ok(ObjectSyncPlan {
            after: Some(after),

            // What the SIEM holds even if the delivery fails.
            retained: Some(SlotPlacement::new(version, view, &delivered)),
            records,

            // True if any slot in use is emptied or overwritten.
            may_remove_values: !occupied.is_subset(&delivered.values().copied().collect()),
            related: BTreeSet::new(),
        })
    }

    /// Returns when all records of an object are to be sent again. Syslog gets no refreshes.
    fn compute_refresh_time(
        &self,
        object: &ObjectUuid,
        before: &ObjectDeliveryState,
        sends_all: bool,
        now: u64,
    ) -> Option<u64> {
        if self.config.is_syslog() {
            return None;
        }
        let scheduled = before.refresh.unwrap_or(now + UPGRADE_REFRESH_S);
        Some(if sends_all { compute_next_refresh(object, now) } else { scheduled })
    }

    /// Returns the positions of the indicators that belong at the target now.
    fn select_indicators(&self, decisions: &[(Indicator, DetectionDecision)]) -> BTreeSet<usize> {
        let mut selected = BTreeSet::new();
        for (position, (indicator, decision)) in decisions.iter().enumerate() {
            if self.may_send(indicator) && decision.is_fit_for_detection() {
                selected.insert(position);
            }
        }
        selected
    }

    /// Finds the values of one object that a security monitoring system (SIEM) already has, so that they need not
    /// be sent again. `selected` has the indicators that it should have now, and `before` describes the last
    /// delivery. Maps each such value's position in `values` to its slot, the number of its record in the SIEM. An
    /// empty map means "send everything".
    fn find_delivered_slots(
        &self,
        authorised: &AuthorisedView,
        values: &[ViewValue],
        selected: &BTreeSet<usize>,
        before: &ObjectDeliveryState,
    ) -> Result<SlotsByPosition, StoreError> {
        let wanted = values.iter().enumerate().filter(|(_, value)| selected.contains(&value.indicator));

        // The SIEM rejected some values last time, and we have not recorded which.
        if before.rejected > 0 {
            return Ok(SlotsByPosition::new());
        }

        let Some(placement) = &before.placement else {
            // Release 0.2 stored only a digest of its selection, and numbered the slots in order.
            if before.selection != Some(self.digest_legacy_selection(authorised, selected)) {
                return Ok(SlotsByPosition::new());
            }
            return Ok(wanted.map(|(position, _)| position).zip(0..).collect());
        };

        // If the visible content is unchanged, every value is still at the same position.
        let slots = placement.decode_slots();
        if placement.view == self.digest_view(authorised, values) {
            return Ok(wanted.filter_map(|(position, _)| Some((position, *slots.get(&position)?))).collect());
        }

        // Otherwise values may have moved. Load the version that was delivered, and match them by content.
        let earlier = self.load_delivered_values(&authorised.handle().object.uuid, placement)?;
        Ok(match_slots_by_content(&earlier, slots, wanted))
    }

    /// Computes the digest under which release 0.2 stored its selection of indicators.
    fn digest_legacy_selection(&self, authorised: &AuthorisedView, selected: &BTreeSet<usize>) -> u64 {
        let version = self.format_target_version_grant_id(authorised.handle(), authorised.grant().digest());
        let positions: Vec<u8> = selected.iter().flat_map(|position| (*position as u64).to_be_bytes()).collect();
        digest(&[version.as_bytes(), &positions])
    }

    /// Rereads the values of the version that was last delivered. Empty if it was erased, or if policy now shows other parts of it.
    fn load_delivered_values(
        &self,
        object: &ObjectUuid,
        placement: &SlotPlacement,
    ) -> Result<Vec<ViewValue>, StoreError> {
        let versions = self.reader.list_version_handles(object)?;
        for handle in versions.iter().filter(|stored| stored.object.version.0 == placement.version) {
            let Some(authorised) = self.reader.open_version_unlogged(handle)? else { continue };
            let view = authorised.view();
            let all: Vec<Indicator> = indicators(self.formats.schema(&view.share().media_type), view).collect();
            let values = self.list_values(&authorised, all.iter());
            if self.digest_view(&authorised, &values) == placement.view {
                return Ok(values);
            }
        }
        Ok(Vec::new())
    }

    /// Lists a view's values. The list depends only on the view, so positions are stable across time and settings.
    fn list_values<'i>(&self, authorised: &AuthorisedView, all: impl Iterator<Item = &'i Indicator>) -> Vec<ViewValue> {
        let provider: Option<Arc<str>> = if authorised.grant().is_anonymous() {
            None
        } else {
            self.hub.hub_display_name(&authorised.handle().origin).map(Arc::from)
        };

        let mut values = Vec::new();
        for (position, indicator) in all.enumerate().filter(|(_, indicator)| indicator.to_detect) {
            let contents = SiemIndicator::from_indicator(indicator, listed_tlp(indicator), provider.as_ref());
            values.extend(contents.map(|content| ViewValue { indicator: position, content }));
        }
        values
    }

    fn may_send(&self, indicator: &Indicator) -> bool {
        indicator.to_detect && listed_tlp(indicator) <= self.config.tlp
    }

    /// A digest of the view. It includes the value count, in case a later release extracts different values.
    fn digest_view(&self, authorised: &AuthorisedView, values: &[ViewValue]) -> u64 {
        let version = self.format_target_version_grant_id(authorised.handle(), authorised.grant().digest());
        digest(&[version.as_bytes(), &(values.len() as u64).to_be_bytes()])
    }

    /// A string that identifies the target, the object version and the access grant.
    fn format_target_version_grant_id(&self, handle: &ObjectHandle, grant: u64) -> String {
        let object = &handle.object;
        format!("{} {} {} {} {grant}\n", self.target, object.version.0, object.log, object.index.0)
    }
}

/// Gives each selected value its delivered slot or the lowest free one. Also returns the records to send.
fn assign_slots(
    object: ObjectUuid,
    values: Vec<ViewValue>,
    selected: &BTreeSet<usize>,
    delivered: &SlotsByPosition,
    is_refresh: bool,
) -> (SlotsByPosition, Vec<SiemRecord>) {
    let delivered_slots: BTreeSet<u64> = delivered.values().copied().collect();
    let mut free_slots = (0..).filter(|slot| !delivered_slots.contains(slot));

    let mut placed = SlotsByPosition::new();
    let mut records = Vec::new();
    for (position, value) in values.into_iter().enumerate().filter(|(_, value)| selected.contains(&value.indicator)) {
        let Some(slot) = delivered.get(&position).copied().or_else(|| free_slots.next()) else { break };
        placed.insert(position, slot);
        if is_refresh || !delivered_slots.contains(&slot) {
            records.push(SiemRecord { object, slot, content: Some(value.content) });
        }
    }
    (placed, records)
}

/// Gives each wanted value the slot of an earlier value with the same content. Equal values reuse slots in order.
fn match_slots_by_content<'v>(
    earlier: &'v [ViewValue],
    slots: SlotsByPosition,
    wanted: impl Iterator<Item = (usize, &'v ViewValue)>,
) -> SlotsByPosition {
    let mut slots_by_content = BTreeMap::<RecordIdentity<'_>, Vec<u64>>::new();
    for (position, slot) in slots.into_iter().rev() {
        if let Some(value) = earlier.get(position) {
            slots_by_content.entry(value.content.identity()).or_default().push(slot);
        }
    }

    let mut delivered = SlotsByPosition::new();
    for (position, value) in wanted {
        if let Some(slot) = slots_by_content.get_mut(&value.content.identity()).and_then(Vec::pop) {
            delivered.insert(position, slot);
        }
    }
    delivered
}

/// When to resend an object's records. The day depends on its UUID, so that not all objects are resent at once.
fn compute_next_refresh(object: &ObjectUuid, now: u64) -> u64 {
    let spread = u64::from(object.0.last().copied().unwrap_or(0)) % REFRESH_DAYS;
    now + (REFRESH_DAYS + spread) * SECONDS_PER_DAY
}

fn digest(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(NATIVE.digest(parts).first_chunk().copied().unwrap_or_default())
}

const PROGRESS: &str = "progress";
const OBJECTS: &str = "object/";
/// A search engine keeps replaced documents for its replicas for up to a minute.
const PURGE_DELAY_S: u64 = 90;
/// Purging rewrites segments of the index.
const PURGE_INTERVAL_S: u64 = 3_600;

#[derive(Clone)]
pub(crate) struct StreamLedger(TableRows);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StreamProgress {
    /// Every change up to this position of the feed is delivered.
    pub(crate) cursor: String,
    /// The last revision that may have been sent.
    pub(crate) revision: u64,
    /// The account id that `account_setting` last resolved to.
    pub(crate) account: Option<String>,
    /// The configured account name. While it is unchanged, the stream stays pinned to `account`.
    pub(crate) account_setting: String,
    /// The numbers of records that the target accepted and rejected, summed over all objects.
    pub(crate) indicators: u64,
    pub(crate) rejected: u64,
    pub(crate) purge: PurgeSchedule,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ObjectDeliveryState {
    /// Record numbers (slots) below this may hold a value. Raised before sending, so that a partial delivery can be withdrawn.
    pub(crate) slots: u64,
    /// The numbers of records that the target accepted and rejected.
    pub(crate) indicators: u64,
    pub(crate) rejected: u64,
    /// Digest of all inputs to the selection of indicators. `None` until the delivery is complete.
    pub(crate) inputs: Option<u64>,
    /// The values that the target is known to have.
    pub(crate) placement: Option<SlotPlacement>,
    /// Stored by version 0.2 instead of `placement`: a digest of the version and the positions of the sent indicators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) selection: Option<u64>,
    /// When the set of indicators to send may next change merely because time has passed.
    pub(crate) expires: Option<u64>,
    /// When all of the object's records must be resent to an index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refresh: Option<u64>,
    /// When the scores must be recomputed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rescore: Option<u64>,
}

/// When the target should next drop replaced records from its disk, in POSIX seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PurgeSchedule {
    replaced: u64,
    purged: u64,
    due: Option<u64>,
}

impl StreamLedger {
    pub(crate) fn new(storage: &GatewayStorage, name: &str) -> Self {
        Self(storage.open(Table::SiemLedgers).with_prefix(format!("{name}/")))
    }

    pub(crate) fn load_progress(&self) -> Result<StreamProgress, StoreError> {
        Ok(self.load_json_row(PROGRESS)?.unwrap_or_default())
    }

    pub(crate) fn load_delivery_state(&self, object: &ObjectUuid) -> Result<Option<ObjectDeliveryState>, StoreError> {
        self.load_json_row(&format!("{OBJECTS}{object}"))
    }

    /// Returns up to `limit` objects that have a stored delivery state, in order, starting at `from`.
    pub(crate) fn list_objects(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>, StoreError> {
        let rows = self.0.read_range(OBJECTS, &from.to_string(), limit)?;
        Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::from_hex(name).ok()).collect())
    }

    /// Atomically writes the progress and the entries. `None` deletes an entry.
    pub(crate) fn save_progress_and_entries(
        &self,
        progress: &StreamProgress,
        entries: impl IntoIterator<Item = (ObjectUuid, Option<ObjectDeliveryState>)>,
    ) -> Result<(), StoreError> {
        let rows =
            entries.into_iter().map(|(object, entry)| (format!("{OBJECTS}{object}"), entry.as_ref().map(encode)));
        self.0.commit_changes(rows.chain([(PROGRESS.to_owned(), Some(encode(progress)))]))
    }

    fn load_json_row<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        let row = self.0.get(name)?.map(|row| serde_json::from_slice(&row)).transpose();
        row.map_err(|_| StoreError::Inconsistent { what: "state of a SIEM stream" })
    }
}

impl ObjectDeliveryState {
    /// The record numbers (slots) that may hold a value at the target.
    fn occupied_slots(&self) -> BTreeSet<u64> {
        match &self.placement {
            Some(placement) if self.inputs.is_some() => placement.decode_slots().into_values().collect(),
            _ => (0..self.slots).collect(),
        }
    }

    /// Whether an expiry, refresh or rescore time has been reached.
    pub(crate) fn is_due(&self, now: u64) -> bool {
        [self.expires, self.refresh, self.rescore].into_iter().flatten().any(|time| time <= now)
    }
}

impl StreamProgress {
    /// Returns the next record revision. It is based on the clock, so that it keeps increasing after a backup is restored.
    pub(crate) fn allocate_revision(&mut self, now: u64) -> u64 {
        self.revision = self.revision.saturating_add(1).max(now.saturating_mul(1_000));
        self.revision
    }

    pub(crate) fn update_totals(&mut self, before: &ObjectDeliveryState, after: &ObjectDeliveryState) {
        self.indicators = self.indicators.saturating_sub(before.indicators) + after.indicators;
        self.rejected = self.rejected.saturating_sub(before.rejected) + after.rejected;
    }
}

impl PurgeSchedule {
    pub(crate) fn record_replacement(&mut self, now: u64) {
        self.replaced = now;
        self.due.get_or_insert((now + PURGE_DELAY_S).max(self.purged + PURGE_INTERVAL_S));
    }

    pub(crate) fn is_due(&self, now: u64) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Records a purge of replaced documents, and schedules another if the last replacement was too recent to be covered.
    pub(crate) fn record_purge(&mut self, now: u64) {
        self.purged = now;
        self.due = (now < self.replaced + PURGE_DELAY_S).then_some(now + PURGE_INTERVAL_S);
    }
}

fn encode(row: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(row).unwrap_or_default()
}

/// Maps a value's position among the object's visible values to its record number (slot) at the target.
pub(crate) type SlotsByPosition = BTreeMap<usize, u64>;

/// The run-length encoded form of [`SlotsByPosition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotPlacement {
    version: u64,
    /// Digest of the target, the version, the policy's verdict and the number of values.
    view: u64,
    /// First position, first slot and length of each run of consecutive values in consecutive slots.
    runs: Vec<(usize, u64, usize)>,
}

impl SlotPlacement {
    pub(crate) fn new(version: u64, view: u64, slots: &SlotsByPosition) -> Self {
        let mut runs: Vec<(usize, u64, usize)> = Vec::new();
        for (&position, &slot) in slots {
            match runs.last_mut() {
                Some((start, first, length)) if (*start + *length, *first + *length as u64) == (position, slot) => {
                    *length += 1;
                }
                _ => runs.push((position, slot, 1)),
            }
        }
        Self { version, view, runs }
    }

    fn decode_slots(&self) -> SlotsByPosition {
        self.runs.iter().flat_map(|&(start, first, length)| (start..start + length).zip(first..)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_slots_are_one_run() {
        let slots = SlotsByPosition::from([(0, 0), (1, 1), (2, 3), (3, 4), (5, 5), (6, 2)]);
        let placement = SlotPlacement::new(1, 2, &slots);
        assert_eq!(placement.runs, [(0, 0, 2), (2, 3, 2), (5, 5, 1), (6, 2, 1)]);
        assert_eq!(placement.decode_slots(), slots);
    }
}
