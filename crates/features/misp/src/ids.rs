//! How MISP names things: numeric ids, which the store maps to UUIDs to keep them unique, and organisations for hubs
//! and accounts.

use std::sync::atomic::{AtomicBool, Ordering};

use cresset_gateway::HubInfo;
use cresset_gateway::accounts::Account;
use cresset_gateway::storage::IdRegistry;
use cresset_hub::access::{Memo, ReadGrant, Reader};
use cresset_interop::misp::served::{EventName, Numbering, Organisation, candidate_number, portable_uuid};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use serde_json::Value;

pub(crate) struct NumericIds {
    registry: IdRegistry,
    numbering: Numbering,
}

#[derive(Default)]
struct IdsRegisteredFlag(AtomicBool);

impl Memo for IdsRegisteredFlag {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl NumericIds {
    pub(crate) fn new(registry: IdRegistry) -> Self {
        Self { registry, numbering: Numbering::default() }
    }

    pub(crate) fn numbering(&self) -> &Numbering {
        &self.numbering
    }

    /// The id of a UUID, registered if it is new.
    pub(crate) fn get_or_assign_id(&self, uuid: &ObjectUuid) -> u64 {
        self.register(&[*uuid]);
        self.numbering.number_of(uuid)
    }

    /// Registers an event and everything in it. This has to happen before any of it is served.
    pub(crate) fn assign_event_and_element_ids(&self, reader: &Reader<'_>, grant: &ReadGrant, event: &VerifiedView) {
        let registered = reader.memoise(grant, IdsRegisteredFlag::default);
        if !registered.0.load(Ordering::Acquire) {
            registered.0.store(self.register_events([event]), Ordering::Release);
        }
    }

    /// Registers the elements of a partial view, and those that they refer to: a reference is served with its target's id.
    pub(crate) fn assign_ids_to_partial_view(&self, part: &VerifiedView) {
        let mut uuids = vec![part.share().uuid];
        for unit in part.units().iter() {
            let targets = unit
                .attributes
                .iter()
                .filter(|field| matches!(field.path.last(), Some(PathStep::Key(key)) if key == "referenced_uuid"));
            uuids.extend(unit.uuid);
            uuids.extend(targets.filter_map(|field| ObjectUuid::parse_hyphenated(field.value.trim_matches('"')).ok()));
        }
        self.register(&uuids);
    }

    /// Registers several events in one write, and returns whether it succeeded.
    pub(crate) fn register_events<'v>(&self, events: impl IntoIterator<Item = &'v VerifiedView>) -> bool {
        let mut uuids = Vec::new();
        for event in events {
            uuids.push(event.share().uuid);
            uuids.extend(event.units().iter().filter_map(|unit| unit.uuid).filter(|uuid| *uuid != event.share().uuid));
        }
        self.register(&uuids)
    }

    /// Registers UUIDs, and returns whether that worked. Reads go on when the store cannot be written, for example on a full disk.
    pub(crate) fn register(&self, uuids: &[ObjectUuid]) -> bool {
        let claimed =
            self.registry.assign_numbers(uuids, candidate_number).map(|displaced| self.numbering.extend(displaced));
        if let Err(error) = &claimed
            && !self.registry.is_read_only()
        {
            tracing::warn!(%error, "cannot store numeric ids: clients have to use UUIDs for this event");
        }
        claimed.is_ok()
    }

    /// Replaces a registered id with its UUID. Any other number stays.
    pub(crate) fn resolve(&self, name: EventName) -> Result<EventName, StoreError> {
        let EventName::Number(number) = name else { return Ok(name) };
        let Ok(number) = u32::try_from(number) else { return Ok(name) };
        Ok(self.registry.find_uuid_by_number(number)?.map_or(name, EventName::Uuid))
    }
}

pub(crate) fn parse_json_uuid(value: Option<&Value>) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(value?.as_str()?).ok()
}

pub(crate) fn host_organisation(hub: &HubInfo) -> Organisation {
    Organisation { uuid: hub_uuid(&hub.id()), name: hub.name() }
}

/// A member hub as a MISP organisation; `None` if it is not in the roster.
pub(crate) fn member_organisation(hub: &HubInfo, id: &HubId) -> Option<Organisation> {
    Some(Organisation { uuid: hub_uuid(id), name: hub.hub_display_name(id)? })
}

pub(crate) fn account_organisation(account: &Account) -> Organisation {
    Organisation { uuid: account.organisation.uuid, name: account.organisation.name.clone() }
}

/// The UUID of a hub in MISP. A hub's id is a hash, which MISP mostly rejects as a UUID.
pub fn hub_uuid(hub: &HubId) -> ObjectUuid {
    portable_uuid(&ObjectUuid(hub.0))
}
