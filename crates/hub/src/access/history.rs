//! Earlier versions of an object and why they are no longer served, a quarantine included, for gateways that have to
//! retract what a client was given.

use std::collections::BTreeSet;

use cresset_interop::in_seconds;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRef, ObjectStatus};
use tokio::sync::watch;

use super::grant::{ReadGrant, Visibility};
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::Reader;
use super::service::AccessService;
use crate::catalog::ownership::load_accepted_versions;
use crate::serving::{self, WithdrawalCase};
use crate::tables::Table;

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

/// What has become of a version at this hub.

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

    /// [`Self::list_version_handles`], and a [lost](ObjectHandle::is_lost) one for each `given` version that the hub lacks.
    pub fn list_versions_with_lost(
        &self,
        id: &ObjectUuid,
        given: &[ObjectVersion],
    ) -> Result<Vec<ObjectHandle>, StoreError> {
        let mut versions = self.list_version_handles(id)?;
        let mut lost = given.to_vec();
        lost.retain(|version| versions.binary_search_by_key(version, |handle| handle.object.version).is_err());
        if lost.is_empty() {
            return Ok(versions);
        }

        // This reader leaves out other formats, and perhaps what is in quarantine.
        let stored = self.access.log.store.catalog.unfiltered_version_history(id)?;
        lost.retain(|version| stored.iter().all(|record| record.object.version != *version));

        for version in lost {
            let handle = self.access.draft_handle(*id, version, 0, UnixSeconds(in_seconds(version.0)));
            versions.push(ObjectHandle { is_withdrawn: true, ..handle });
        }
        versions.sort_by_key(|handle| handle.object.version);
        Ok(versions)
    }

    /// Whether a version counts as withdrawn only because it is superseded. A destroyed version costs no read.
    pub fn is_superseded(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        handle.record.as_ref().map_or(Ok(false), |record| serving::is_hidden(&self.access.log.store, record))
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
        if serving::is_hidden(store, record)? {
            return Ok(VersionStatus::Superseded);
        }
        if Some(version) <= self.last_pruned_version(&uuid)? {
            return Ok(VersionStatus::Pruned);
        }
        Ok(VersionStatus::ErasedHere)
    }

    /// Returns a copy that also lists and opens versions in quarantine. Use it for comparisons, and never serve their content.
    pub fn ignoring_quarantine(&self) -> Self {
        let mut reader = self.clone();
        reader.ignores_quarantine = true;
        reader
    }

    /// Whether a version is in quarantine. One that is held for review is not, so that a reviewer can judge it.
    pub fn is_quarantined(&self, handle: &ObjectHandle) -> bool {
        let Some(record) = handle.record.as_deref() else { return false };
        record.standing != ObjectStatus::Held
            && self.access.log.membership.snapshot().is_quarantined(
                &record.origin,
                &record.object.log,
                record.object.index,
            )
    }

    /// When a current version arrived for clients that poll by time: when it was stored, or when the start or the end of
    /// a quarantine brought it back.
    pub fn find_served_since(&self, handle: &ObjectHandle) -> UnixSeconds {
        let snapshot = self.access.log.membership.snapshot();
        let ObjectHandle { object, origin, stored, .. } = *handle;

        // If the store fails, a client had better get the version twice than never.
        let is_fallback = snapshot.quarantine_of(&origin).is_some()
            && self.is_newest_version_quarantined(&object.uuid).unwrap_or(true);

        let mut since = stored;
        for transition in snapshot.quarantine_transitions.iter().filter(|transition| transition.hub == origin) {
            if is_fallback || transition.covers(&origin, &object.log, object.index) {
                since = since.max(transition.at);
            }
        }
        since
    }

    /// Whether the version of an object that would be served is in quarantine. An earlier one may be served in its place.
    pub fn is_newest_version_quarantined(&self, id: &ObjectUuid) -> Result<bool, StoreError> {
        let log = &self.access.log;
        if log.membership.snapshot().quarantines.is_empty() {
            return Ok(false);
        }

        let newest = log.store.catalog.unfiltered_current(id)?.live();
        Ok(newest.is_some_and(|record| self.is_quarantined(&ObjectHandle::from(record))))
    }
}

impl AccessService {
    /// Identifies the quarantines in force, in every process alike; `None` if there are none.
    ///
    /// The change feed reports quarantines only as notices. An index that follows it without a
    /// [`ReadCheckpoint`](super::ReadCheckpoint) must compare all its objects again when this changes.
    pub fn quarantine_digest(&self) -> Option<u64> {
        let snapshot = self.log.membership.snapshot();
        if snapshot.quarantines.is_empty() {
            return None;
        }

        let digest = domain::NATIVE.digest(&[&codec::encode(&snapshot.quarantines)]);
        digest.first_chunk().map(|first| u64::from_be_bytes(*first))
    }

    /// Whether a quarantine began or ended at or after a time, so that older versions may have come back since.
    pub fn has_quarantine_changed_since(&self, time: UnixSeconds) -> bool {
        self.log.membership.snapshot().quarantine_transitions.iter().any(|transition| transition.at >= time)
    }

    /// The storage time from which a search finds all that has [arrived](Reader::find_served_since) since `since`.
    pub fn find_search_start(&self, since: UnixSeconds) -> u64 {
        let snapshot = self.log.membership.snapshot();

        let mut start = since.0;
        for transition in snapshot.quarantine_transitions.iter().filter(|transition| transition.at >= since) {
            // Until the notices are written, or if the store fails, what came back may be of any age.
            let Ok(Some(oldest)) = Table::QuarantineReturns.open(&self.log.store).get_number(transition.row_name())
            else {
                return 0;
            };
            start = start.min(oldest);
        }
        start
    }

    /// Returns a receiver that is notified when this process orders or lifts a quarantine.
    pub fn subscribe_to_quarantines(&self) -> watch::Receiver<u64> {
        self.catalog.quarantine_changes.subscribe()
    }
}
