//! How much a caller sees of each event, without its content: whoever was given events notices what may no longer be there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cresset_hub::catalog::ownership;
use cresset_hub::catalog::stored_view::{self, StoredViewError};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::portable_uuid;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStanding;

use super::{Reader, Verdict, rank};

/// What a caller sees of an event. Numbers without a meaning of their own: they change with what they stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::national) struct Extent {
    /// The newest version.
    pub(in crate::national) version: u64,
    /// What policy shows of it.
    pub(in crate::national) view: u64,
    /// Which sightings of it; 0 for none.
    pub(in crate::national) sightings: u64,
}

/// Why a caller no longer sees an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::national) enum Closed {
    /// Its owner took it back, or a person here dropped it.
    ForGood,
    /// Policy does not show it, and may do so again.
    ForNow,
}

/// Everything that any version of an event here holds, by the UUIDs that MISP servers know.
#[derive(Debug, Default)]
pub(in crate::national) struct Known {
    pub(in crate::national) elements: BTreeSet<ObjectUuid>,
    /// Names of tags in lower case, by the event or attribute that had them.
    pub(in crate::national) tags: BTreeSet<(ObjectUuid, String)>,
    /// A version is erased or damaged: there may have been more.
    pub(in crate::national) has_gaps: bool,
}

impl Known {
    fn add(&mut self, event: &ObjectUuid, unit: &Unit) {
        self.elements.extend(unit.uuid.as_ref().map(portable_uuid));
        let Some(field) = unit.attributes.first().filter(|_| unit.kind == UnitKind::Tag) else { return };
        let mut owner = *event;
        for step in &field.path {
            match step {
                PathStep::Uuid(uuid) => owner = ObjectUuid(*uuid),
                PathStep::Tag(name) => drop(self.tags.insert((portable_uuid(&owner), name.to_lowercase()))),
                // An element without a UUID.
                PathStep::Ordinal(_) => return,
                PathStep::Key(_) | PathStep::Coarser(_) => {}
            }
        }
    }

    /// Whether somebody else may have an element from this hub.
    pub(in crate::national) fn may_hold(&self, element: &ObjectUuid) -> bool {
        self.has_gaps || self.elements.contains(element)
    }
}

impl Reader<'_> {
    /// Every event of which the caller sees something.
    pub(in crate::national) fn extents(&self) -> Result<BTreeMap<ObjectUuid, Extent>, StoreError> {
        let mut extents = BTreeMap::new();
        self.each_served(&ObjectUuid([0; 16]), &mut |record| {
            if let Some(card) = self.card(&record)?
                && let Some(verdict) = self.verdict(&record, &card)
            {
                let (version, sightings) = (record.object.version.0, self.sightings_mark(&record)?);
                extents.insert(record.object.uuid, Extent { version, view: verdict.mark(), sightings });
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(extents)
    }

    /// Why the caller sees nothing of an event. `None` where that is not certain: the event may be damaged, under review or not here yet.
    pub(in crate::national) fn closed(&self, event: &ObjectUuid) -> Result<Option<Closed>, StoreError> {
        let store = &self.parts().store;
        let mut versions = ownership::versions_taken(store, event)?;
        versions.retain(|record| record.format == MISP_MEDIA_TYPE);
        let Some(newest) = versions.into_iter().max_by_key(rank) else {
            let all = store.object_versions(event)?;
            let is_dropped = !all.is_empty() && all.iter().all(|record| record.standing == ObjectStanding::Dropped);
            return Ok(is_dropped.then_some(Closed::ForGood));
        };
        if newest.standing == ObjectStanding::Withdrawn {
            return Ok(Some(Closed::ForGood));
        }
        let card = self.card(&newest)?;
        Ok(card.filter(|card| self.verdict(&newest, card).is_none()).map(|_| Closed::ForNow))
    }

    /// UUIDs of everything that any version of an event here holds, whoever may see it. They are for looking whether somebody else still
    /// has it, and for nobody's eyes.
    pub(in crate::national) fn known_elements(&self, event: &ObjectUuid) -> Result<Known, StoreError> {
        let parts = self.parts();
        let mut known = Known::default();
        for record in ownership::versions_taken(&parts.store, event)? {
            match stored_view::open(&parts.catalog, &record.object) {
                Ok(Some(view)) => view.units().iter().for_each(|unit| known.add(event, &unit)),
                Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => return Err(error),
                // What does not verify is reported by whoever serves it.
                Ok(None) | Err(_) => known.has_gaps = true,
            }
        }
        Ok(known)
    }
}

impl Verdict {
    fn mark(&self) -> u64 {
        let digest = domain::NATIVE.digest(&[&codec::encode(&self.0)]);
        digest.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
    }
}
