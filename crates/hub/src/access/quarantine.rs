//! What gateways need to know of a quarantine, to take back what they have delivered.

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStatus;
use tokio::sync::watch;

use super::handle::ObjectHandle;
use super::reader::Reader;
use super::service::AccessService;
use crate::tables::Table;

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

impl Reader<'_> {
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
