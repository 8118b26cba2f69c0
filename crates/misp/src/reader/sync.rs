//! What a connector needs to know to keep a server's copies of events up to date.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::{Checkpoint, Grant, ObjectHandle, Query, Unavailable, UnitHistory};
use cresset_hub::withdrawal::Class;
use cresset_interop::misp::server::portable_uuid;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::EventReader;

/// Changes when what an account sees of an event changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    /// The current version.
    pub(crate) version: u64,
    /// Digest of what policy shows of it.
    pub(crate) view: u64,
    /// Digest of its visible sightings; 0 for none.
    pub(crate) sightings: u64,
}

/// Everything that any stored version of an event holds, by the UUIDs that MISP servers know.
#[derive(Debug, Default)]
pub(crate) struct KnownElements {
    pub(crate) elements: BTreeSet<ObjectUuid>,
    /// Tags in lower case, by the event or attribute that had them.
    pub(crate) tags: BTreeSet<(ObjectUuid, String)>,
    /// A version is erased or damaged, so there may have been more.
    pub(crate) has_gaps: bool,
}

impl KnownElements {
    /// Whether a server may have an element from this hub.
    pub(crate) fn may_hold(&self, element: &ObjectUuid) -> bool {
        self.has_gaps || self.elements.contains(element)
    }
}

impl EventReader<'_> {
    /// The fingerprint of each visible event among `events`, or among all.
    pub(crate) fn fingerprints(
        &self,
        events: Option<&BTreeSet<ObjectUuid>>,
    ) -> Result<BTreeMap<ObjectUuid, Fingerprint>, StoreError> {
        let mut all = BTreeMap::new();
        let mut add = |handle: ObjectHandle, grant: Grant| {
            let (version, sightings) = (handle.object.version.0, self.sightings_digest(&handle)?);
            all.insert(handle.object.uuid, Fingerprint { version, view: grant.digest(), sightings });
            Ok::<_, StoreError>(())
        };
        match events {
            Some(events) => {
                for handle in events.iter().filter_map(|event| self.handle(event).transpose()) {
                    let handle = handle?;
                    self.objects.visibility(&handle)?.grant().map_or(Ok(()), |grant| add(handle, grant))?;
                }
            }
            None => {
                for listed in self.objects.list(&Query::default()) {
                    let listed = listed?;
                    if self.covers(&listed.handle.object.uuid) {
                        add(listed.handle, listed.grant)?;
                    }
                }
            }
        }
        Ok(all)
    }

    /// See [`Reader::changed_since`](cresset_hub::access::Reader::changed_since).
    pub(crate) fn changed_since(
        &self,
        earlier: Option<&Checkpoint>,
    ) -> Result<(Checkpoint, Option<BTreeSet<ObjectUuid>>), StoreError> {
        self.objects.changed_since(earlier)
    }

    /// See [`Reader::unavailable`](cresset_hub::access::Reader::unavailable). An event that was withdrawn as an error or has expired is
    /// often published again, so it counts as temporarily unavailable.
    pub(crate) fn unavailable(&self, event: &ObjectUuid) -> Result<Option<Unavailable>, StoreError> {
        let why = self.objects.unavailable(event)?;
        if why != Some(Unavailable::Permanently) {
            return Ok(why);
        }
        let may_return = match self.events.withdrawals.class_of(event)? {
            Some(class) => class == Class::Error,
            None => self.objects.versions(event)?.last().is_some_and(|newest| newest.has_expired(self.now())),
        };
        Ok(if may_return { Some(Unavailable::Temporarily) } else { why })
    }

    /// Includes hidden elements: for comparing with a server's copy, never to be served.
    pub(crate) fn known_elements(&self, event: &ObjectUuid) -> Result<KnownElements, StoreError> {
        let UnitHistory { units, tags, has_gaps } = self.objects.unit_history(event)?;
        let tags = tags.into_iter().map(|(owner, tag)| (portable_uuid(&owner), tag)).collect();
        let mut elements: BTreeSet<ObjectUuid> = units.iter().map(portable_uuid).collect();
        if has_gaps {
            self.outlines(event)?.iter().for_each(|(_, outline)| elements.extend(outline.uuids()));
        }
        Ok(KnownElements { elements, tags, has_gaps })
    }
}
