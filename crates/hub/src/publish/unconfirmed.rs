//! Withdrawals that wait for a person, because one publish causes many (`protocol-spec/13-withdrawal.md`, 13.1).
//!
//! The publish is not refused: a script would go on without its restriction. The stricter versions go out at once and replace the
//! earlier ones. Only the withdrawal waits, which has copies destroyed and cannot be undone.

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use super::response::AffectedObject;
use super::{Planned, Publisher};

/// Other objects of which one request withdraws versions without a confirmation.
pub const WITHDRAWALS_MAX: usize = 5;
const ROWS: &str = "withdrawal/unconfirmed/";

/// A version that does not withdraw the earlier ones until a person confirms it. It is noted before its cause is published.
#[derive(Encode, Decode)]
pub(crate) struct Unconfirmed {
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    #[n(1)]
    pub(crate) version: ObjectVersion,
    #[n(2)]
    cause: (ObjectUuid, ObjectVersion),
}

/// Flags the withdrawals of a request that need a confirmation.
pub(super) fn flag(affected: &mut [Vec<AffectedObject>]) {
    let withdrawn = Vec::from_iter(affected.iter_mut().flatten().filter(|object| !object.withdrawn_from.is_empty()));
    if withdrawn.len() > WITHDRAWALS_MAX {
        // A hub that the next version does not reach goes on serving the earlier one until it is withdrawn.
        withdrawn.into_iter().for_each(|object| object.needs_confirmation = object.reaches_all_holders);
    }
}

/// Notes the flagged ones, and forgets what an earlier attempt has noted for the others.
pub(super) fn note(service: &Publisher, plans: &[Planned], affected: &[Vec<AffectedObject>]) -> Result<(), StoreError> {
    let mut rows = Vec::new();
    for (planned, objects) in plans.iter().zip(affected) {
        for object in objects {
            let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
            let cause = (planned.plan.object, planned.plan.version);
            let row = Unconfirmed { uuid, version: ObjectVersion(object.version), cause };
            // One that is waiting already knows which version the other hubs still have.
            if Unconfirmed::of(service, &uuid)?.is_none() {
                rows.push((row_name(&uuid), object.needs_confirmation.then(|| codec::encode(&row))));
            }
        }
    }
    if rows.is_empty() { Ok(()) } else { service.store.cursors.change_cursors(rows) }
}

impl Unconfirmed {
    /// The one of an object. It counts once that version and its cause are stored: a publish can fail or be cancelled.
    pub(crate) fn of(service: &Publisher, uuid: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let row = service.store.cursors.cursor(&row_name(uuid))?;
        let Some(row) = row.and_then(|row| minicbor::decode::<Self>(&row).ok()) else { return Ok(None) };
        for (uuid, version) in [(row.uuid, row.version), row.cause] {
            if service.catalog.versions(&uuid)?.iter().all(|record| record.object.version != version) {
                return Ok(None);
            }
        }
        Ok(Some(row))
    }

    pub(crate) fn remove(self, service: &Publisher) -> Result<(), StoreError> {
        service.store.cursors.remove_cursor(&row_name(&self.uuid))
    }
}

impl Publisher {
    /// The objects whose earlier versions are withdrawn once a person confirms it.
    pub fn unconfirmed_withdrawals(&self) -> Result<Vec<ObjectUuid>, StoreError> {
        let mut objects = Vec::new();
        for name in self.store.cursors.cursor_names(ROWS)? {
            if let Ok(uuid) = ObjectUuid::parse_hyphenated(&name)
                && Unconfirmed::of(self, &uuid)?.is_some()
                && self.catalog.current(&uuid)?.live().is_some()
            {
                objects.push(uuid);
            }
        }
        Ok(objects)
    }
}

fn row_name(uuid: &ObjectUuid) -> String {
    format!("{ROWS}{}", uuid.hyphenated())
}
