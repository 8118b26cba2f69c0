//! Earlier versions of an object and why they are no longer served, for gateways that have to retract what a client was given.

use std::collections::BTreeSet;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRef, ObjectStatus};

use super::grant::{ReadGrant, Visibility};
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::Reader;
use crate::catalog::ownership::load_accepted_versions;
use crate::catalog::superseded;
use crate::withdrawal::WithdrawalCase;

/// Why a principal no longer sees an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailability {
    /// Its owner withdrew it, or a reviewer here dropped it.
    Permanently,
    /// Policy or a quarantine hides it, or its next version is not served, and it may be shown again.
    Temporarily,
}

/// The identifiers in all stored versions of an object, including hidden units. For comparison only; never send them to a client.
#[derive(Debug, Default)]
pub struct UnitHistory {
    pub units: BTreeSet<ObjectUuid>,
    /// Tags in lower case, each with the UUID of the object or unit that had it.
    pub tags: BTreeSet<(ObjectUuid, String)>,
    /// Whether a version is erased or damaged, so that the history may be incomplete.
    pub has_gaps: bool,
}

impl UnitHistory {
    fn record_unit_identifiers(&mut self, object: &ObjectUuid, unit: &Unit) {
        self.units.extend(unit.uuid);
        if unit.kind != UnitKind::Tag {
            return;
        }

        let Some(field) = unit.attributes.first() else { return };
        let mut owner = *object;
        for step in &field.path {
            match step {
                PathStep::Uuid(uuid) => owner = ObjectUuid(*uuid),
                PathStep::Tag(name) => drop(self.tags.insert((owner, name.to_lowercase()))),
                // An element without a UUID.
                PathStep::Ordinal(_) => return,
                PathStep::Key(_) | PathStep::Coarser(_) => {}
            }
        }
    }
}

impl Reader<'_> {
    /// One handle for each version of an object, visible or not, oldest first.
    pub fn list_version_handles(&self, id: &ObjectUuid) -> Result<Vec<ObjectHandle>, StoreError> {
        let catalog = &self.access.log.store.catalog;
        let records = if self.ignores_quarantine {
            catalog.unfiltered_version_history(id)?
        } else {
            catalog.version_history(id)?
        };
        Ok(records.into_iter().filter(|record| self.covers_format(record)).map(ObjectHandle::from).collect())
    }

    /// Whether a version counts as withdrawn only because it is superseded. A destroyed version costs no read.
    pub fn is_superseded(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        handle.record.as_ref().map_or(Ok(false), |record| superseded::is_hidden(&self.access.log.store, record))
    }

    /// The newest edition of a feed that this hub has destroyed as outdated. The handles of such editions say that they are withdrawn.
    pub fn last_pruned_version(&self, id: &ObjectUuid) -> Result<Option<ObjectVersion>, StoreError> {
        self.access.catalog.last_pruned_version(id)
    }

    /// Opens the visible part of a superseded version. Use it only for comparison with the current one, as the read is not logged.
    pub fn open_version_unlogged(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.decide_grant_uncached(handle)? else { return Ok(None) };
        self.open_without_access_log(handle, grant)
    }

    /// Like [`Self::open_version_unlogged`], but may leave out the elements of a large version. Its own fields, title and tags are there.
    pub fn open_heading_unlogged(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        let Some(grant) = self.decide_grant_uncached(handle)? else { return Ok(None) };
        match self.open_leading_units_unlogged(handle, &grant)? {
            None => self.open_without_access_log(handle, grant),
            beginning => Ok(beginning),
        }
    }

    /// Whether and how the principal could see a version, superseded or not. It bypasses the cache.
    pub fn decide_grant_uncached(&self, handle: &ObjectHandle) -> Result<Option<ReadGrant>, StoreError> {
        let Some(profile) = self.access.load_profile_uncached(handle)? else { return Ok(None) };
        Ok(self.decide_visibility(handle, profile, None)?.grant())
    }

    /// Why an object is unavailable. `None` if it is visible, or if the cause is uncertain (damaged, in review, not yet received).
    pub fn find_unavailability_reason(&self, id: &ObjectUuid) -> Result<Option<Unavailability>, StoreError> {
        let Some(newest) = self.list_version_handles(id)?.pop() else {
            if self.is_newest_version_quarantined(id)? {
                return Ok(Some(Unavailability::Temporarily));
            }

            let all = self.access.log.store.catalog.object_records(id)?;
            let is_dropped = !all.is_empty() && all.iter().all(|record| record.standing == ObjectStatus::Dropped);
            return Ok(is_dropped.then_some(Unavailability::Permanently));
        };

        if self.is_superseded(&newest)? {
            return Ok(Some(Unavailability::Temporarily));
        }
        if newest.is_withdrawn {
            return Ok(Some(Unavailability::Permanently));
        }
        Ok(matches!(self.resolve_visibility(&newest)?, Visibility::Hidden).then_some(Unavailability::Temporarily))
    }

    /// The identifiers that any version of an object has had.
    pub fn load_unit_history(&self, id: &ObjectUuid) -> Result<UnitHistory, StoreError> {
        let mut history = UnitHistory::default();
        for record in load_accepted_versions(&self.access.log.store, id)? {
            match self.access.open_unredacted(&ObjectHandle::from(record))? {
                Some(view) => view.units().iter().for_each(|unit| history.record_unit_identifiers(id, &unit)),
                None => history.has_gaps = true,
            }
        }
        Ok(history)
    }

    /// The status of a version, visible or not.
    pub fn load_version_status(&self, handle: &ObjectHandle) -> Result<VersionStatus, StoreError> {
        let record = match &handle.record {
            Some(record) if handle.is_withdrawn => record,
            _ => return Ok(VersionStatus::Kept),
        };
        let store = &self.access.log.store;
        let ObjectRef { uuid, version, log, index } = handle.object;

        // This comes first, because a pruned or superseded version can still be withdrawn.
        if WithdrawalCase::get(store, &log, index)?.is_some() {
            return Ok(VersionStatus::Withdrawn);
        }
        if superseded::is_hidden(store, record)? {
            return Ok(VersionStatus::Superseded);
        }
        if Some(version) <= self.last_pruned_version(&uuid)? {
            return Ok(VersionStatus::Pruned);
        }
        Ok(VersionStatus::ErasedHere)
    }
}

/// What has become of a version at this hub.
///
/// The record says `Withdrawn` whatever the reason; the reason is stored when it arises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionStatus {
    /// Nothing has removed it. It need not be the current version.
    Kept,
    /// It is hidden because there is a later version.
    Superseded,
    /// It was destroyed as an outdated edition of a feed.
    Pruned,
    /// This hub removed its own copy, for example for a data subject or at its destroy-by time.
    ErasedHere,
    /// Its owner withdrew it.
    Withdrawn,
}
