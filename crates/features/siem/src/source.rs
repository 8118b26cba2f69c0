//! Compares the indicators that an account may use for detection with those already delivered to its SIEM.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader};
use cresset_hub::detection::{DetectionDecision, IndicatorAssessor};
use cresset_interop::Formats;
use cresset_interop::blocklist::listed_tlp;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::config::SiemConfig;
use crate::ledger::ObjectDeliveryState;
use crate::placement::{SlotPlacement, SlotsByPosition};
use crate::record::{RecordIdentity, SiemIndicator, SiemRecord};

const DAY_S: u64 = 86_400;
/// Elastic's indicator-match rules ignore documents older than 30 days. Documents are resent after one to two times this many days,
/// staggered by object, which leaves a two-week margin for outages.
const REFRESH_DAYS: u64 = 7;
/// Documents of version 0.2 lack `event.module`. They are refreshed by the first daily sweep, not all at once during the upgrade.
const UPGRADE_REFRESH_S: u64 = 3_600;
/// Withdrawing an object can lower the scores of others. Which ones is not tracked, so the daily sweep recomputes all scores.
const RESCORE_S: u64 = DAY_S / 2;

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
    pub(crate) kept: Option<SlotPlacement>,
    pub(crate) records: Vec<SiemRecord>,
    /// Whether delivery may remove a value from the target.
    pub(crate) removes: bool,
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
    pub(crate) fn withdrawal(object: ObjectUuid, before: &ObjectDeliveryState) -> Self {
        let records: Vec<_> =
            before.occupied().into_iter().map(|slot| SiemRecord { object, slot, content: None }).collect();
        Self { removes: !records.is_empty(), records, ..Self::default() }
    }
}

impl IndicatorSelector<'_> {
    /// Plans the update for one object. `is_stale` forces a reread even if the object itself is unchanged.
    pub(crate) fn compare(
        &self,
        object: ObjectUuid,
        before: &ObjectDeliveryState,
        is_stale: bool,
    ) -> Result<ObjectSyncPlan, StoreError> {
        let hidden = || Ok(ObjectSyncPlan::withdrawal(object, before));
        let Some(handle) = self.reader.current(&object)? else { return hidden() };
        let Some(grant) = self.reader.visibility(&handle)?.grant() else { return hidden() };

        let now = self.hub.now().0;
        let version = self.version(&handle, grant.digest());
        let decided_by = self.detector.inputs(&handle)?.to_be_bytes();
        let inputs = Some(digest(&[version.as_bytes(), &decided_by, self.config.tlp.label().as_bytes()]));
        if before.inputs == inputs && !before.is_due(now) && !is_stale {
            return Ok(ObjectSyncPlan { after: Some(before.clone()), ..ObjectSyncPlan::default() });
        }
        let Some(authorised) = self.reader.open(&handle)? else { return hidden() };
        let decided = self.detector.decide(&authorised)?;
        let mut plan = self.plan(&authorised, &decided, before, now)?;
        let is_scored = self.config.min_score > 0 && decided.iter().any(|(indicator, _)| self.may_send(indicator));
        if let Some(after) = &mut plan.after {
            (after.inputs, after.rescore) = (inputs, is_scored.then_some(now + RESCORE_S));
        }
        if self.config.min_score > 0 && before.inputs != inputs {
            plan.related = self.detector.objects_sharing_values(decided.iter().map(|(indicator, _)| indicator))?;
            plan.related.remove(&object);
        }
        Ok(plan)
    }

    /// Plans the records to send. Delivered values keep their slot (record number), new ones fill free slots, others are emptied.
    fn plan(
        &self,
        authorised: &AuthorisedView,
        decided: &[(Indicator, DetectionDecision)],
        before: &ObjectDeliveryState,
        now: u64,
    ) -> Result<ObjectSyncPlan, StoreError> {
        let stored = &authorised.handle().object;
        let object = stored.uuid;
        let version = stored.version.0;
        let is_sent =
            |(indicator, decision): &(Indicator, DetectionDecision)| self.may_send(indicator) && decision.is_fit();
        let sent: BTreeSet<usize> =
            decided.iter().enumerate().filter(|(_, it)| is_sent(it)).map(|(at, _)| at).collect();
        let values = self.values(authorised, decided.iter().map(|(indicator, _)| indicator));
        let view = self.view(authorised, &values);

        let kept = self.kept(authorised, &values, &sent, before)?;
        let kept_slots: BTreeSet<u64> = kept.values().copied().collect();
        let is_refresh = before.refresh.is_some_and(|time| time <= now);
        let mut placed = SlotsByPosition::new();
        let mut records = Vec::new();
        let mut free = (0..).filter(|slot| !kept_slots.contains(slot));
        for (position, value) in values.into_iter().enumerate().filter(|(_, value)| sent.contains(&value.indicator)) {
            let Some(slot) = kept.get(&position).copied().or_else(|| free.next()) else { break };
            placed.insert(position, slot);
            if is_refresh || !kept_slots.contains(&slot) {
                records.push(SiemRecord { object, slot, content: Some(value.content) });
            }
        }
        let occupied = before.occupied();
        let filled = placed.values().copied().collect::<BTreeSet<u64>>();
        records.extend(occupied.difference(&filled).map(|&slot| SiemRecord { object, slot, content: None }));

        let refresh = if is_refresh || kept.is_empty() {
            let spread = u64::from(object.0.last().copied().unwrap_or(0)) % REFRESH_DAYS;
            now + (REFRESH_DAYS + spread) * DAY_S
        } else {
            before.refresh.unwrap_or(now + UPGRADE_REFRESH_S)
        };
        let eligible = decided.iter().filter(|(indicator, _)| self.may_send(indicator));
        let after = ObjectDeliveryState {
            slots: filled.last().map_or(0, |last| last + 1),
            indicators: filled.len() as u64,
            placement: (!placed.is_empty()).then(|| SlotPlacement::new(version, view, &placed)),
            expires: eligible.filter_map(|(_, decision)| decision.changes_at).min(),
            refresh: (!placed.is_empty() && !self.config.is_syslog()).then_some(refresh),
            ..ObjectDeliveryState::default()
        };
        Ok(ObjectSyncPlan {
            after: Some(after),
            kept: Some(SlotPlacement::new(version, view, &kept)),
            records,
            removes: !occupied.is_subset(&kept_slots),
            related: BTreeSet::new(),
        })
    }

    /// Returns the slots of the selected values that the target already has.
    fn kept(
        &self,
        authorised: &AuthorisedView,
        values: &[ViewValue],
        sent: &BTreeSet<usize>,
        before: &ObjectDeliveryState,
    ) -> Result<SlotsByPosition, StoreError> {
        let wanted = values.iter().enumerate().filter(|(_, value)| sent.contains(&value.indicator));
        // Resend everything, because the delivery state does not record which values the target rejected.
        if before.rejected > 0 {
            return Ok(SlotsByPosition::new());
        }
        let Some(placement) = &before.placement else {
            let version = self.version(authorised.handle(), authorised.grant().digest());
            let positions: Vec<u8> = sent.iter().flat_map(|position| (*position as u64).to_be_bytes()).collect();
            let is_same = before.selection == Some(digest(&[version.as_bytes(), &positions]));
            return Ok(wanted.filter(|_| is_same).map(|(position, _)| position).zip(0..).collect());
        };
        let slots = placement.slots();
        if placement.view == self.view(authorised, values) {
            return Ok(wanted.filter_map(|(position, _)| Some((position, *slots.get(&position)?))).collect());
        }
        let earlier = self.earlier_values(&authorised.handle().object.uuid, placement)?;
        let mut held = BTreeMap::<RecordIdentity<'_>, Vec<u64>>::new();
        for (position, slot) in slots.into_iter().rev() {
            if let Some(value) = earlier.get(position) {
                held.entry(value.content.identity()).or_default().push(slot);
            }
        }
        Ok(wanted.filter_map(|(at, value)| Some((at, held.get_mut(&value.content.identity())?.pop()?))).collect())
    }

    /// Rereads the values of the version that was last delivered. Empty if it was erased, or if policy now shows other parts of it.
    fn earlier_values(&self, object: &ObjectUuid, placement: &SlotPlacement) -> Result<Vec<ViewValue>, StoreError> {
        for handle in self.reader.versions(object)?.iter().filter(|it| it.object.version.0 == placement.version) {
            let Some(authorised) = self.reader.open_superseded(handle)? else { continue };
            let view = authorised.view();
            let all: Vec<Indicator> = indicators(self.formats.schema(&view.share().media_type), view).collect();
            let values = self.values(&authorised, all.iter());
            if self.view(&authorised, &values) == placement.view {
                return Ok(values);
            }
        }
        Ok(Vec::new())
    }

    /// Lists a view's values. The list depends only on the view, so positions are stable across time and settings.
    fn values<'i>(&self, authorised: &AuthorisedView, all: impl Iterator<Item = &'i Indicator>) -> Vec<ViewValue> {
        let origin = Some(&authorised.handle().origin).filter(|_| !authorised.grant().is_anonymous());
        let provider: Option<Arc<str>> = origin.and_then(|hub| self.hub.name_of(hub)).map(Arc::from);
        let mut values = Vec::new();
        for (position, indicator) in all.enumerate().filter(|(_, indicator)| indicator.to_detect) {
            let contents = SiemIndicator::of(indicator, listed_tlp(indicator), provider.as_ref());
            values.extend(contents.map(|content| ViewValue { indicator: position, content }));
        }
        values
    }

    fn may_send(&self, indicator: &Indicator) -> bool {
        indicator.to_detect && listed_tlp(indicator) <= self.config.tlp
    }

    /// A digest of the view. It includes the value count, in case a later release extracts different values.
    fn view(&self, authorised: &AuthorisedView, values: &[ViewValue]) -> u64 {
        let version = self.version(authorised.handle(), authorised.grant().digest());
        digest(&[version.as_bytes(), &(values.len() as u64).to_be_bytes()])
    }

    /// A string that identifies the target, the object version and the access grant.
    fn version(&self, handle: &ObjectHandle, grant: u64) -> String {
        let object = &handle.object;
        format!("{} {} {} {} {grant}\n", self.target, object.version.0, object.log, object.index.0)
    }
}

fn digest(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(NATIVE.digest(parts).first_chunk().copied().unwrap_or_default())
}
