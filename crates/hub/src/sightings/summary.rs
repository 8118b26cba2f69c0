//! Sightings as principals read and report them, and their summary for each attribute, which decides whether it is fit
//! for detection.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_policy::Obligation;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::StoreError;

use super::{DisputedObjectCache, ReportedSighting, SightingAuthority, SightingReporter, SightingService};
use crate::access::{ObjectHandle, Principal, Reader};

/// Sightings that are examined when one is looked up by a UUID prefix.
const SAME_PREFIX_MAX: usize = 16;
/// For this long, a person who reports the same attribute again means the same sighting.
pub const REPEAT_WINDOW_S: u64 = 600;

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

/// A sighting that a principal may see.
#[derive(Clone, Debug)]
pub struct VisibleSighting {
    /// The sighting and its reporter.
    pub reported: ReportedSighting,
    /// Whether policy lets a reporting hub be named.
    pub is_attributable: bool,
}

impl From<ReportedSighting> for VisibleSighting {
    fn from(reported: ReportedSighting) -> Self {
        Self { reported, is_attributable: true }
    }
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

    /// The sightings of an object whose attributes the reader sees. Those of other hubs also have to pass policy themselves.
    pub fn list_visible(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<Vec<VisibleSighting>, StoreError> {
        let all = self.load_trusted_sightings(&handle.object.uuid)?;
        if all.is_empty() {
            return Ok(Vec::new());
        }
        let Some(timed) = reader.load_attributes_with_visible_times(handle)? else { return Ok(Vec::new()) };

        let mut decisions = HashMap::new();
        let mut visible = Vec::new();
        for reported in all.into_iter().filter(|reported| timed.contains(&reported.sighting.attribute)) {
            let SightingReporter::Hub { hub, marking, .. } = &reported.reporter else {
                visible.push(reported.into());
                continue;
            };

            // Ask policy once for each hub, marking and storage time.
            let key = (*hub, marking.clone(), reader.decider.storage_time_if_clock_dependent(reported.stored));
            let decide = || reader.decider.decide_sighting_access(hub, marking, reported.stored);
            if let Some(obligations) = decisions.entry(key).or_insert_with(decide) {
                let is_attributable = !obligations.contains(&Obligation::StripAttribution);
                visible.push(VisibleSighting { reported, is_attributable });
            }
        }
        Ok(visible)
    }

    /// The objects that have any sighting, visible or not, in order. For skipping work; never to be served.
    pub fn list_sighted_objects(&self) -> Result<Vec<ObjectUuid>, StoreError> {
        self.log.store.sightings.sighted_events()
    }

    /// When an object was last seen, by any sighting, visible or not. For skipping work; never to be served.
    pub fn find_last_seen(&self, object: &ObjectUuid) -> Result<Option<UnixSeconds>, StoreError> {
        Ok(super::load_for_event(&self.log.store, object)?.iter().map(|reported| reported.sighting.seen).max())
    }

    /// The sightings of an object that the principal's own organisation reported.
    pub fn list_own_organisation_sightings(
        &self,
        principal: &Principal,
        object: &ObjectUuid,
    ) -> Result<Vec<ReportedSighting>, StoreError> {
        let mut all = super::load_for_event(&self.log.store, object)?;
        all.retain(|reported| is_from_principal_organisation(principal, reported));
        Ok(all)
    }

    /// Stores sightings, each with the name of its source; returns those that are new. A name that has an erased value is left out.
    pub fn store_reported(
        &self,
        principal: &Principal,
        seen: Vec<(Sighting, String)>,
    ) -> Result<Vec<ReportedSighting>, StoreError> {
        let authority =
            if principal.client.kind.is_own() { SightingAuthority::Hub } else { SightingAuthority::Organisation };
        self.store_with_authority(principal, authority, seen)
    }

    /// Like [`Self::store_reported`], for a button. Leaves out what the same account has reported as seen in the last ten minutes.
    pub fn store_unless_repeated(
        &self,
        principal: &Principal,
        mut seen: Vec<(Sighting, String)>,
    ) -> Result<Vec<ReportedSighting>, StoreError> {
        let _alone = self.repeat_check.lock();
        let now = self.log.now().0;
        // A sighting that was stored while the clock was ahead must not hold back new ones until that time.
        let window = now.saturating_sub(REPEAT_WINDOW_S)..=now;
        let is_recent = |reported: &ReportedSighting| {
            window.contains(&reported.stored.0)
                && reported.sighting.kind == SightingKind::Seen
                && matches!(reported.reporter, SightingReporter::Account { account, .. } if account == principal.account)
        };

        let mut recent = HashSet::new();
        for event in HashSet::<ObjectUuid>::from_iter(seen.iter().map(|(sighting, _)| sighting.event)) {
            let earlier = super::load_for_event(&self.log.store, &event)?.into_iter().filter(is_recent);
            recent.extend(earlier.map(|reported| (event, reported.sighting.attribute)));
        }

        seen.retain(|(new, _)| new.kind != SightingKind::Seen || !recent.contains(&(new.event, new.attribute)));
        self.store_reported(principal, seen)
    }

    /// Like [`Self::store_reported`], for sightings that a server relays from unknown organisations. They exclude nothing from detection.
    pub fn store_relayed(
        &self,
        principal: &Principal,
        seen: Vec<(Sighting, String)>,
    ) -> Result<Vec<ReportedSighting>, StoreError> {
        self.store_with_authority(principal, SightingAuthority::None, seen)
    }

    fn store_with_authority(
        &self,
        principal: &Principal,
        authority: SightingAuthority,
        seen: Vec<(Sighting, String)>,
    ) -> Result<Vec<ReportedSighting>, StoreError> {
        let Principal { account, organisation, .. } = *principal;
        let erased = self.publisher.suppressions().suppressed_values();
        let screened = |source: String| if erased.is_in_text(&source) { String::new() } else { source };
        let reported = seen.into_iter().map(|(sighting, source)| ReportedSighting {
            sighting,
            stored: self.log.now(),
            reporter: SightingReporter::Account { account, organisation, source: screened(source) },
            authority,
            leaf: None,
        });
        let mut reported: Vec<ReportedSighting> = reported.collect();

        self.store_false_positive_values(&reported)?;
        let added: HashSet<ObjectUuid> = super::add(&self.log.store, &reported)?.into_iter().collect();
        reported.retain(|reported| added.contains(&reported.sighting.uuid));
        Ok(reported)
    }

    /// Scans from `from` while `accepts` holds, and removes the first sighting that the principal may remove. Returns whether it
    /// did.
    pub fn remove_first_removable_sighting(
        &self,
        principal: &Principal,
        from: &ObjectUuid,
        accepts: impl Fn(&ObjectUuid) -> bool,
    ) -> Result<bool, StoreError> {
        if self.remove_false_positive(principal, &accepts)? {
            return Ok(true);
        }

        let store = &self.log.store;
        for name in
            store.sightings.sightings_from(from, SAME_PREFIX_MAX)?.into_iter().take_while(|name| accepts(&name.uuid))
        {
            if super::find(store, &name)?.is_some_and(|reported| may_remove(principal, &reported)) {
                return store.sightings.remove_sighting(&name).map(|()| true);
            }
        }
        Ok(false)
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

/// The hub's own accounts may remove any hub-wide false positive: the control socket or connector that added it cannot.
fn may_remove(principal: &Principal, reported: &ReportedSighting) -> bool {
    let binds_hub = reported.authority == SightingAuthority::Hub && reported.sighting.kind != SightingKind::Seen;
    is_from_principal_organisation(principal, reported) || (binds_hub && principal.client.kind.is_own())
}

fn is_from_principal_organisation(principal: &Principal, reported: &ReportedSighting) -> bool {
    matches!(reported.reporter, SightingReporter::Account { organisation, .. } if organisation == principal.organisation)
}
