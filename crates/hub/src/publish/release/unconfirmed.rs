//! Withdrawals that need confirmation because one publish causes many of them (`protocol-spec/13-withdrawal.md`, 13.1).
//!
//! Rejecting the publish would let a script continue with the restriction unapplied, so the stricter versions are released at once.
//! Only the withdrawal waits, because it destroys copies irreversibly.

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use crate::publish::response::AffectedObject;
use crate::publish::{PlannedPublish, Publisher};
use crate::tables::{self, Table};

/// Maximum number of other objects whose versions one request may withdraw without confirmation.
pub const WITHDRAWALS_MAX: usize = 5;

/// A version whose predecessors are withdrawn only after confirmation. It is recorded before its cause is published.
#[derive(Encode, Decode)]
pub(crate) struct UnconfirmedWithdrawal {
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    #[n(1)]
    pub(crate) version: ObjectVersion,
    #[n(2)]
    cause: (ObjectUuid, ObjectVersion),
}

/// Flags the withdrawals of a request that need a confirmation.
pub(in crate::publish) fn flag_withdrawals_needing_confirmation(affected: &mut [Vec<AffectedObject>]) {
    let withdrawn = Vec::from_iter(affected.iter_mut().flatten().filter(|object| !object.withdrawn_from.is_empty()));
    if withdrawn.len() > WITHDRAWALS_MAX {
        // Do not delay a withdrawal if some holder misses the next version, as it would keep serving the earlier one.
        withdrawn.into_iter().for_each(|object| object.needs_confirmation = object.reaches_all_holders);
    }
}

/// Records the flagged withdrawals, and clears stale rows from earlier attempts for the others.
pub(in crate::publish) fn record_unconfirmed_withdrawals(
    service: &Publisher,
    plans: &[PlannedPublish],
    affected: &[Vec<AffectedObject>],
) -> Result<(), StoreError> {
    let mut rows = Vec::new();
    for (planned, objects) in plans.iter().zip(affected) {
        for object in objects {
            let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
            let cause = (planned.plan.object, planned.plan.version);
            let row = UnconfirmedWithdrawal { uuid, version: ObjectVersion(object.version), cause };
            // Keep an existing row, because it records which version the other hubs still hold.
            if UnconfirmedWithdrawal::load(service, &uuid)?.is_none() {
                rows.push(
                    Table::UnconfirmedWithdrawals
                        .change(uuid.hyphenated(), object.needs_confirmation.then(|| codec::encode(&row))),
                );
            }
        }
    }
    if rows.is_empty() { Ok(()) } else { tables::commit(&service.store, rows) }
}

impl UnconfirmedWithdrawal {
    /// Loads an object's unconfirmed withdrawal. `None` until both its version and its cause are stored, as a publish can fail.
    pub(crate) fn load(service: &Publisher, uuid: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let rows = Table::UnconfirmedWithdrawals.open(&service.store);
        let Some(row) = rows.get_cbor_if_readable::<Self>(uuid.hyphenated())? else { return Ok(None) };
        for (uuid, version) in [(row.uuid, row.version), row.cause] {
            if service.catalog.load_version_history(&uuid)?.iter().all(|record| record.object.version != version) {
                return Ok(None);
            }
        }
        Ok(Some(row))
    }

    pub(crate) fn remove(self, service: &Publisher) -> Result<(), StoreError> {
        Table::UnconfirmedWithdrawals.open(&service.store).remove(self.uuid.hyphenated())
    }
}

impl Publisher {
    /// The objects whose earlier versions are withdrawn once a person confirms it.
    pub fn list_unconfirmed_withdrawals(&self) -> Result<Vec<ObjectUuid>, StoreError> {
        let mut objects = Vec::new();
        for name in Table::UnconfirmedWithdrawals.open(&self.store).list_names("")? {
            if let Ok(uuid) = ObjectUuid::parse_hyphenated(&name)
                && UnconfirmedWithdrawal::load(self, &uuid)?.is_some()
                && self.catalog.current_version(&uuid)?.live().is_some()
            {
                objects.push(uuid);
            }
        }
        Ok(objects)
    }
}
