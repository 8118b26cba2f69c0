//! Summarises an attribute's sightings, to decide whether it is fit for detection.

use std::collections::{BTreeSet, HashMap};

use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{DisputedObjectCache, ReportedSighting, SightingAuthority, SightingReporter, SightingService};
use crate::access::{ObjectHandle, Principal, Reader};

/// The sightings of one attribute that count for one reader: the newest of each kind in POSIX seconds, or 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatestSightingTimes {
    /// The newest sighting that the reader may see.
    pub(crate) seen: u32,
    /// Like `expired`, counts only reports by the reader's organisation or the hub's own.
    pub(crate) false_positive: u32,
    pub(crate) expired: u32,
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
        let all = super::of_event(&self.store, &handle.object.uuid)?;
        let mut summaries = HashMap::<ObjectUuid, LatestSightingTimes>::new();
        let is_seen = |reported: &ReportedSighting| reported.sighting.kind == SightingKind::Seen;
        let timed = if all.iter().any(is_seen) { reader.timed_attributes(handle)? } else { None };
        let is_timed = |attribute: &ObjectUuid| timed.as_ref().is_some_and(|it| it.0.binary_search(attribute).is_ok());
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
            let is_binding = binds(reported, reader.principal());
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
                summaries.entry(reported.sighting.attribute).or_default().add(one);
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
    fn add(&mut self, other: Self) {
        self.seen = self.seen.max(other.seen);
        self.false_positive = self.false_positive.max(other.false_positive);
        self.expired = self.expired.max(other.expired);
    }

    pub(crate) fn is_dispute(self) -> bool {
        self.false_positive > 0 || self.expired > 0
    }
}

fn binds(reported: &ReportedSighting, principal: &Principal) -> bool {
    match (reported.authority, &reported.reporter) {
        (SightingAuthority::Hub, SightingReporter::Account { .. }) => true,
        (SightingAuthority::Organisation, SightingReporter::Account { organisation, .. }) => {
            *organisation == principal.organisation
        }
        (SightingAuthority::None, _) | (_, SightingReporter::Hub { .. }) => false,
    }
}
