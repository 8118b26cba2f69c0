//! Sightings as principals read and report them.

use std::collections::{HashMap, HashSet};

use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_policy::Obligation;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{ReportedSighting, SightingAuthority, SightingReporter, SightingService};
use crate::access::{ObjectHandle, Principal, Reader};

/// Sightings that are examined when one is looked up by a UUID prefix.
const SAME_PREFIX_MAX: usize = 16;
/// For this long, a person who reports the same attribute again means the same sighting.
pub const REPEAT_WINDOW_S: u64 = 600;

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

/// The hub's own accounts may remove any hub-wide false positive: the control socket or connector that added it cannot.
fn may_remove(principal: &Principal, reported: &ReportedSighting) -> bool {
    let binds_hub = reported.authority == SightingAuthority::Hub && reported.sighting.kind != SightingKind::Seen;
    is_from_principal_organisation(principal, reported) || (binds_hub && principal.client.kind.is_own())
}

fn is_from_principal_organisation(principal: &Principal, reported: &ReportedSighting) -> bool {
    matches!(reported.reporter, SightingReporter::Account { organisation, .. } if organisation == principal.organisation)
}
