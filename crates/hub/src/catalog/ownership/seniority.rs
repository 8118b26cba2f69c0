//! Who had an element first. One id can be in the objects of many owners, and belongs to the earliest that still publishes it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::Owner;
use crate::catalog::{Catalog, Term};

/// Objects that are examined for one element. More have it only if it is something like a producer's identity.
pub(super) const HOLDERS_MAX: usize = 256;

/// A stored object.
pub(super) struct History {
    pub(super) owner: Owner,
    /// Oldest first.
    pub(super) versions: Vec<ObjectRecord>,
}

/// Answers questions about owners, and caches what it has read: use it for one request. It discloses no content.
pub struct Seniority<'c> {
    catalog: &'c Catalog,
    histories: BTreeMap<ObjectUuid, Option<Rc<History>>>,
    elements: BTreeMap<(ObjectUuid, ObjectVersion), HashSet<ObjectUuid>>,
}

impl<'c> Seniority<'c> {
    /// With an empty cache.
    pub fn new(catalog: &'c Catalog) -> Self {
        Self { catalog, histories: BTreeMap::new(), elements: BTreeMap::new() }
    }

    /// As [`Catalog::owner`].
    pub fn owner(&mut self, object: &ObjectUuid) -> Result<Option<Owner>, StoreError> {
        Ok(self.history(object)?.map(|history| history.owner))
    }

    /// Sorts objects with an element by when this hub first stored it from their owner, and keeps their order within one second.
    /// Withdrawn objects count too, because correcting a STIX object replaces the document that it is in.
    pub fn rank(
        &mut self,
        element: &ObjectUuid,
        objects: &[ObjectUuid],
    ) -> Result<Vec<(ObjectUuid, Owner)>, StoreError> {
        let mut ranked = Vec::with_capacity(objects.len());
        for object in objects {
            ranked.extend(self.owner(object)?.map(|owner| (*object, owner)));
        }
        let mut since: BTreeMap<_, _> = ranked.iter().map(|(_, owner)| (*owner, UnixSeconds(u64::MAX))).collect();
        if since.len() < 2 {
            return Ok(ranked);
        }
        let indexed = self.catalog.candidates_each(&[Term::Element(*element)])?.pop().flatten().unwrap_or_default();
        let all: BTreeSet<_> = indexed.into_iter().take(HOLDERS_MAX).chain(objects.iter().copied()).collect();
        for object in all {
            let Some(history) = self.history(&object)? else { continue };
            let Some(earliest) = since.get_mut(&history.owner) else { continue };
            if history.versions.first().is_some_and(|first| first.stored < *earliest)
                && let Some(stored) = self.first_stored(element, &history.versions)?
            {
                *earliest = stored.min(*earliest);
            }
        }
        ranked.sort_by_key(|(_, owner)| since.get(owner).copied());
        Ok(ranked)
    }

    pub(super) fn history(&mut self, object: &ObjectUuid) -> Result<Option<Rc<History>>, StoreError> {
        if let Some(known) = self.histories.get(object) {
            return Ok(known.clone());
        }
        let versions = self.catalog.versions(object)?;
        let history = self.catalog.owner_of_versions(&versions)?.map(|owner| Rc::new(History { owner, versions }));
        self.histories.insert(*object, history.clone());
        Ok(history)
    }

    /// The index does not say which version brought an element, and a new version of an old object must not gain its age.
    fn first_stored(
        &mut self,
        element: &ObjectUuid,
        mut versions: &[ObjectRecord],
    ) -> Result<Option<UnixSeconds>, StoreError> {
        while let Some((earlier, later)) = versions.split_at_checked(versions.len() / 2)
            && let Some(middle) = earlier.last()
        {
            versions = if self.has(middle, element)? { earlier } else { later };
        }
        Ok(versions.first().map(|record| record.stored))
    }

    fn has(&mut self, record: &ObjectRecord, element: &ObjectUuid) -> Result<bool, StoreError> {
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
