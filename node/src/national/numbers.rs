//! The numeric ids of this hub: the store records which UUID has which id, so that no two share one.

use cresset_interop::misp::server::{EventName, Numbering, candidate_number};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::Side;

impl Side {
    /// The ids of all UUIDs that were registered.
    pub(super) fn numbering(&self) -> &Numbering {
        &self.numbering
    }

    /// The id of a UUID, registered if it is new.
    pub(super) fn number_of(&self, uuid: &ObjectUuid) -> u64 {
        self.register(&[*uuid]);
        self.numbering.number_of(uuid)
    }

    /// Registers an event and everything in it. This has to happen before any of it is served.
    pub(super) fn register_event(&self, view: &VerifiedView) {
        let mut uuids = vec![view.share().uuid];
        uuids.extend(view.units().iter().filter_map(|unit| unit.uuid));
        self.register(&uuids);
    }

    /// Registers UUIDs. Reading goes on when the store cannot be written, for example on a full disk.
    pub(super) fn register(&self, uuids: &[ObjectUuid]) {
        match self.parts.store.claim_numbers(uuids, candidate_number) {
            Ok(displaced) => self.numbering.extend(displaced),
            Err(error) => tracing::warn!(%error, "cannot store numeric ids: clients have to use UUIDs for this event"),
        }
    }

    /// Replaces a registered id with its UUID. Any other number stays: it may be a legacy id, which is a UUID prefix.
    pub(super) fn resolve(&self, name: EventName) -> Result<EventName, StoreError> {
        let EventName::Number(number) = name else { return Ok(name) };
        let Ok(number) = u32::try_from(number) else { return Ok(name) };
        Ok(self.parts.store.number_owner(number)?.map_or(name, EventName::Uuid))
    }
}
