//! Summarises an attribute's sightings, to decide whether it is fit for detection.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Marking;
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
    pub fn latest_times_for_organisation(&self, organisation: &ObjectUuid) -> LatestSightingTimes {
        let mut times = self.disputes.get(organisation).copied().unwrap_or_default();
        times.merge(self.common);
        times
    }

    /// Adds the times of one sighting. A dispute with only its organisation's authority counts for that organisation alone.
    fn add_sighting(&mut self, reported: &ReportedSighting, times: LatestSightingTimes) {
        if times.is_dispute()
            && reported.authority == SightingAuthority::Organisation
            && let SightingReporter::Account { organisation, .. } = &reported.reporter
        {
            self.disputes.entry(*organisation).or_default().merge(times);
        } else {
            self.common.merge(times);
        }
    }
}

/// Whether a summary may include the sightings of attributes that the reader does not see.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HiddenAttributes {
    Excluded,
    Tolerated,
}

/// Converts a time to 32 bits for caching. Saturates in 2106.
pub(crate) fn to_u32_seconds(seconds: u64) -> u32 {
    seconds.try_into().unwrap_or(u32::MAX)
}

impl SightingService {
    /// The summary for each attribute of an object that has sightings. Look up only attributes that the reader sees.
    pub fn summarise_for_reader(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<HashMap<ObjectUuid, LatestSightingTimes>, StoreError> {
        let organisation = &reader.principal().organisation;
        let all = self.summarise_sightings_by_attribute(reader, handle, HiddenAttributes::Excluded)?.into_iter();
        let own = all.map(|(attribute, sightings)| (attribute, sightings.latest_times_for_organisation(organisation)));
        Ok(own.filter(|(_, times)| *times != LatestSightingTimes::default()).collect())
    }

    /// Like [`Self::summarise_for_reader`], for all organisations with the reader's rights. It may include sightings of hidden attributes, and
    /// so opens the object only if policy hides the times of a visible one.
    pub fn summarise_for_all_organisations(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<HashMap<ObjectUuid, AttributeSightings>, StoreError> {
        self.summarise_sightings_by_attribute(reader, handle, HiddenAttributes::Tolerated)
    }

    /// Finds, for each attribute (indicator) of an object, when it was last reported as seen, as a false positive
    /// and as expired. Only the reports (sightings) that count for this reader are used. `hidden` says whether the
    /// result may also cover attributes that the reader cannot see.
    fn summarise_sightings_by_attribute(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        hidden: HiddenAttributes,
    ) -> Result<HashMap<ObjectUuid, AttributeSightings>, StoreError> {
        let mut sightings = self.load_trusted_sightings(&handle.object.uuid)?;
        remove_sightings_revealing_hidden_times(&mut sightings, reader, handle, hidden)?;

        // Keep the newest time of each kind. `decisions` caches policy's answers.
        let mut summaries = HashMap::<ObjectUuid, AttributeSightings>::new();
        let mut decisions = HashMap::new();
        for reported in &sightings {
            if counts_for_reader(reader, reported, &mut decisions) {
                let times = LatestSightingTimes::from_sighting(reported);
                summaries.entry(reported.sighting.attribute).or_default().add_sighting(reported, times);
            }
        }
        Ok(summaries)
    }

    /// The objects in which any account has reported a false positive or an expiry, visible or not. Never to be served.
    pub(crate) fn refresh_and_list_disputed_objects(&self) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let mut cache = self.disputed.lock();
        let position = self.store.sightings.sightings_position();

        // Check only the objects whose sightings have changed since the last call, or all if that is unknown.
        let changed = match cache.position.and_then(|known| self.store.sightings.sightings_changed_since(known)) {
            Some(changed) => changed,
            None => {
                *cache = DisputedObjectCache::default();
                self.store.sightings.sighted_events()?
            }
        };

        for object in BTreeSet::from_iter(changed) {
            if super::load_for_event(&self.store, &object)?.iter().any(is_dispute) {
                cache.objects.insert(object);
            } else {
                cache.objects.remove(&object);
            }
        }

        cache.position = Some(position);
        Ok(cache.objects.clone())
    }
}

/// Removes the "seen" reports of attributes whose times the reader may not see.
fn remove_sightings_revealing_hidden_times(
    sightings: &mut Vec<ReportedSighting>,
    reader: &Reader<'_>,
    handle: &ObjectHandle,
    hidden: HiddenAttributes,
) -> Result<(), StoreError> {
    // Listing the attributes opens the object, so skip that if there is no such report, or all times are visible.
    if !sightings.iter().any(|reported| reported.sighting.kind == SightingKind::Seen) {
        return Ok(());
    }
    if hidden == HiddenAttributes::Tolerated
        && reader.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.keeps_all_times())
    {
        return Ok(());
    }

    let timed = reader.load_attributes_with_visible_times(handle)?;
    sightings.retain(|ReportedSighting { sighting, .. }| {
        sighting.kind != SightingKind::Seen || timed.as_ref().is_some_and(|timed| timed.contains(&sighting.attribute))
    });
    Ok(())
}

/// Whether a sighting counts for a reader. `decisions` caches what policy says for each hub, marking and storage time.
fn counts_for_reader(
    reader: &Reader<'_>,
    reported: &ReportedSighting,
    decisions: &mut HashMap<(HubId, Marking, Option<u64>), bool>,
) -> bool {
    match (reported.sighting.kind, &reported.reporter) {
        (SightingKind::Seen, SightingReporter::Account { .. }) => true,
        // Another hub's sighting has its own marking.
        (SightingKind::Seen, SightingReporter::Hub { hub, marking, .. }) => *decisions
            .entry((*hub, marking.clone(), reader.decider.storage_time_if_clock_dependent(reported.stored)))
            .or_insert_with(|| reader.decider.may_count_sighting(hub, marking, reported.stored)),
        // Only local accounts can declare a false positive or an expiry.
        (_, SightingReporter::Account { .. }) => reported.authority != SightingAuthority::None,
        (_, SightingReporter::Hub { .. }) => false,
    }
}

/// Whether a sighting declares a false positive or an expiry, with the authority to do so.
fn is_dispute(reported: &ReportedSighting) -> bool {
    reported.sighting.kind != SightingKind::Seen && reported.authority != SightingAuthority::None
}

impl LatestSightingTimes {
    /// The time of one sighting, under its kind. It is at least 1, because 0 means that there is none.
    fn from_sighting(reported: &ReportedSighting) -> Self {
        let stated = reported.sighting.seen;
        // Only an expiry may be dated in the future. Any other future date would outrank all later sightings.
        let past = to_u32_seconds(stated.min(reported.stored).0).max(1);
        match reported.sighting.kind {
            SightingKind::Seen => Self { seen: past, ..Self::default() },
            SightingKind::FalsePositive => Self { false_positive: past, ..Self::default() },
            SightingKind::Expired => Self { expired: to_u32_seconds(stated.0).max(1), ..Self::default() },
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.seen = self.seen.max(other.seen);
        self.false_positive = self.false_positive.max(other.false_positive);
        self.expired = self.expired.max(other.expired);
    }

    /// Whether it has a false positive or an expiry.
    pub fn is_dispute(self) -> bool {
        self.false_positive > 0 || self.expired > 0
    }
}
