//! Resolves ownership of an element id used by several owners: it belongs to the earliest one that still publishes it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::Owner;
use crate::catalog::{Catalog, SearchTerm};

/// Maximum number of objects examined per element. Only widely shared elements, such as a producer's identity, exceed it.
pub(super) const HOLDERS_MAX: usize = 256;

pub(super) struct OwnedVersions {
    pub(super) owner: Owner,
    /// Oldest first.
    pub(super) versions: Vec<ObjectRecord>,
}

/// Resolves owners and caches the results, so use one instance per request. It discloses no content.
pub struct OwnershipResolver<'c> {
    catalog: &'c Catalog,
    histories: BTreeMap<ObjectUuid, Option<Rc<OwnedVersions>>>,
    elements: BTreeMap<(ObjectUuid, ObjectVersion), HashSet<ObjectUuid>>,
}

impl<'c> OwnershipResolver<'c> {
    /// Creates a resolver with an empty cache.
    pub fn new(catalog: &'c Catalog) -> Self {
        Self { catalog, histories: BTreeMap::new(), elements: BTreeMap::new() }
    }

    /// As [`Catalog::find_owner`].
    pub fn find_owner(&mut self, object: &ObjectUuid) -> Result<Option<Owner>, StoreError> {
        Ok(self.load_owned_versions(object)?.map(|history| history.owner))
    }

    /// Settles who came first when several owners publish the same `element`, such as one STIX id. Returns
    /// `objects` with their owners, sorted by when this hub first stored the element from that owner; ties keep
    /// their order. Withdrawn objects count too, because correcting a STIX object replaces its whole document.
    pub fn sort_owners_by_first_arrival(
        &mut self,
        element: &ObjectUuid,
        objects: &[ObjectUuid],
    ) -> Result<Vec<(ObjectUuid, Owner)>, StoreError> {
        // Look up the owners, leaving out objects that have none.
        let mut ranked = Vec::with_capacity(objects.len());
        for object in objects {
            ranked.extend(self.find_owner(object)?.map(|owner| (*object, owner)));
        }

        // Each owner's earliest time starts as "never". With only one owner there is nothing to decide.
        let mut earliest_by_owner: BTreeMap<_, _> =
            ranked.iter().map(|(_, owner)| (*owner, UnixSeconds(u64::MAX))).collect();
        if earliest_by_owner.len() < 2 {
            return Ok(ranked);
        }

        // An owner may have published the element earlier in another object, so look at all that have it.
        for object in self.list_objects_with_element(element, objects)? {
            self.update_owner_first_arrival_time(element, &object, &mut earliest_by_owner)?;
        }

        ranked.sort_by_key(|(_, owner)| earliest_by_owner.get(owner).copied());
        Ok(ranked)
    }

    /// The `known` objects, and those that the index lists for an element.
    fn list_objects_with_element(
        &self,
        element: &ObjectUuid,
        known: &[ObjectUuid],
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let mut candidates = self.catalog.find_candidates_per_term(&[SearchTerm::Element(*element)])?;
        let indexed = candidates.pop().flatten().unwrap_or_default();
        Ok(indexed.into_iter().take(HOLDERS_MAX).chain(known.iter().copied()).collect())
    }

    /// Lowers the time of the owner of `object` to when that object first had the element.
    fn update_owner_first_arrival_time(
        &mut self,
        element: &ObjectUuid,
        object: &ObjectUuid,
        earliest_by_owner: &mut BTreeMap<Owner, UnixSeconds>,
    ) -> Result<(), StoreError> {
        let Some(history) = self.load_owned_versions(object)? else { return Ok(()) };
        let Some(earliest) = earliest_by_owner.get_mut(&history.owner) else { return Ok(()) };

        // Finding the first version with the element opens objects. Skip it if even the oldest version is too late.
        let may_be_earlier = history.versions.first().is_some_and(|first| first.stored < *earliest);
        if may_be_earlier && let Some(stored) = self.find_first_stored_time(element, &history.versions)? {
            *earliest = stored.min(*earliest);
        }
        Ok(())
    }

    pub(super) fn load_owned_versions(&mut self, object: &ObjectUuid) -> Result<Option<Rc<OwnedVersions>>, StoreError> {
        if let Some(known) = self.histories.get(object) {
            return Ok(known.clone());
        }
        let versions = self.catalog.store.catalog.unfiltered_version_history(object)?;
        let history =
            self.catalog.find_owner_of_versions(&versions)?.map(|owner| Rc::new(OwnedVersions { owner, versions }));
        self.histories.insert(*object, history.clone());
        Ok(history)
    }

    /// Bisects for the first version with the element, so that adding an element to an old object does not backdate the claim.
    fn find_first_stored_time(
        &mut self,
        element: &ObjectUuid,
        mut versions: &[ObjectRecord],
    ) -> Result<Option<UnixSeconds>, StoreError> {
        while let Some((earlier, later)) = versions.split_at_checked(versions.len() / 2)
            && let Some(middle) = earlier.last()
        {
            versions = if self.has_element(middle, element)? { earlier } else { later };
        }
        Ok(versions.first().map(|record| record.stored))
    }

    fn has_element(&mut self, record: &ObjectRecord, element: &ObjectUuid) -> Result<bool, StoreError> {
        let elements = match self.elements.entry((record.object.uuid, record.object.version)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => {
                let view = self.catalog.open_if_readable(&record.object)?;
                let elements = view.map(|view| view.units().iter().filter_map(|unit| unit.uuid).collect());
                unknown.insert(elements.unwrap_or_default())
            }
        };
        Ok(elements.contains(element))
    }
}
