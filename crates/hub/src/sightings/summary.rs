//! Summarises an attribute's sightings, to decide whether it is fit for detection.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{DisputedObjectCache, ReportedSighting, SightingAuthority, SightingReporter, SightingService};
use crate::access::{ObjectHandle, Reader};

/// The sightings of one attribute that count for one reader: the newest of each kind in POSIX seconds, or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatestSightingTimes {
    /// The newest sighting that the reader may see.
    pub(crate) seen: u32,
    /// Like `expired`, counts only reports by the reader's organisation or the hub's own.
    pub(crate) false_positive: u32,
    pub(crate) expired: u32,
}

/// The sightings of one attribute, for all readers with the same rights.
#[derive(Clone, Debug, Default)]
pub struct AttributeSightings {
    /// Those that count for every organisation.
    pub common: LatestSightingTimes,
    /// False positives and expiries that count only for the organisation that reported them.
    pub(super) disputes: BTreeMap<ObjectUuid, LatestSightingTimes>,
}

impl AttributeSightings {
    /// The organisations whose summary may differ from the common one. Never to be served.
    pub fn disputing_organisations(&self) -> impl Iterator<Item = &ObjectUuid> {
        self.disputes.keys()
    }

    /// The sightings that count for one organisation.
    pub fn for_organisation(&self, organisation: &ObjectUuid) -> LatestSightingTimes {
        let mut times = self.disputes.get(organisation).copied().unwrap_or_default();
        times.add(self.common);
        times
    }
}

/// Converts a time to 32 bits for caching. Saturates in 2106.
pub(crate) fn compact(seconds: u64) -> u32 {
    seconds.try_into().unwrap_or(u32::MAX)
}

impl SightingService {
    /// The summary for each attribute of an object that has sightings. Look up only attributes that the reader sees.
    pub fn summaries(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<HashMap<ObjectUuid, LatestSightingTimes>, StoreError> {
        let organisation = &reader.principal().organisation;
        let all = self.summarise(reader, handle, false)?.into_iter();
        let own = all.map(|(attribute, sightings)| (attribute, sightings.for_organisation(organisation)));
        Ok(own.filter(|(_, times)| *times != LatestSightingTimes::default()).collect())
    }

    /// Like [`Self::summaries`], for all organisations with the reader's rights. It may include sightings of hidden attributes, and
    /// so opens the object only if policy hides the times of a visible one.
    pub fn summaries_for_all(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<HashMap<ObjectUuid, AttributeSightings>, StoreError> {
        self.summarise(reader, handle, true)
    }

    fn summarise(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        may_include_hidden: bool,
    ) -> Result<HashMap<ObjectUuid, AttributeSightings>, StoreError> {
        let all = super::of_event(&self.store, &handle.object.uuid)?;
        let mut summaries = HashMap::<ObjectUuid, AttributeSightings>::new();
        let is_seen = |reported: &ReportedSighting| reported.sighting.kind == SightingKind::Seen;
        let has_seen = all.iter().any(is_seen);
        let all_timed = has_seen
            && may_include_hidden
            && reader.visibility(handle)?.grant().is_some_and(|grant| grant.keeps_all_times());
        let timed = if has_seen && !all_timed { reader.timed_attributes(handle)? } else { None };
        let is_timed = |attribute: &ObjectUuid| {
            all_timed || timed.as_ref().is_some_and(|it| it.0.binary_search(attribute).is_ok())
        };
        let mut decided = HashMap::new();
        let mut is_visible = |reported: &ReportedSighting| match &reported.reporter {
            _ if !is_timed(&reported.sighting.attribute) => false,
            SightingReporter::Account { .. } => true,
            SightingReporter::Hub { hub, marking, .. } => *decided
                .entry((*hub, marking.clone()))
                .or_insert_with(|| reader.decider.counts_sighting(hub, marking, reported.stored)),
        };
        for reported in &all {
            let stated = reported.sighting.seen;
            let is_binding = reported.authority != SightingAuthority::None
                && matches!(reported.reporter, SightingReporter::Account { .. });
            // Only an expiry may be dated in the future. Any other future date would outrank all later sightings.
            let past = compact(stated.min(reported.stored).0).max(1);
            let mut one = LatestSightingTimes::default();
            match reported.sighting.kind {
                SightingKind::Seen if is_visible(reported) => one.seen = past,
                SightingKind::FalsePositive if is_binding => one.false_positive = past,
                SightingKind::Expired if is_binding => one.expired = compact(stated.0).max(1),
                SightingKind::Seen | SightingKind::FalsePositive | SightingKind::Expired => {}
            }
            if one != LatestSightingTimes::default() {
                let summary = summaries.entry(reported.sighting.attribute).or_default();
                match (reported.authority, &reported.reporter) {
                    (SightingAuthority::Organisation, SightingReporter::Account { organisation, .. })
                        if one.is_dispute() =>
                    {
                        summary.disputes.entry(*organisation).or_default().add(one)
                    }
                    _ => summary.common.add(one),
                }
            }
        }
        Ok(summaries)
    }

    /// The objects in which any account has reported a false positive or an expiry, visible or not. Never to be served.
    pub(crate) fn disputed_objects(&self) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let mut disputed = self.disputed.lock();
        let position = self.store.sightings.sightings_position();
        let changed = match disputed.position.and_then(|known| self.store.sightings.sightings_changed_since(known)) {
            Some(changed) => changed,
            None => {
                *disputed = DisputedObjectCache::default();
                self.store.sightings.sighted_events()?
            }
        };
        let disputes = |reported: &ReportedSighting| {
            reported.sighting.kind != SightingKind::Seen && reported.authority != SightingAuthority::None
        };
        for object in BTreeSet::from_iter(changed) {
            if super::of_event(&self.store, &object)?.iter().any(disputes) {
                disputed.objects.insert(object);
            } else {
                disputed.objects.remove(&object);
            }
        }
        disputed.position = Some(position);
        Ok(disputed.objects.clone())
    }
}

impl LatestSightingTimes {
    pub(super) fn add(&mut self, other: Self) {
        self.seen = self.seen.max(other.seen);
        self.false_positive = self.false_positive.max(other.false_positive);
        self.expired = self.expired.max(other.expired);
    }

    pub(crate) fn is_dispute(self) -> bool {
        self.false_positive > 0 || self.expired > 0
    }
}
