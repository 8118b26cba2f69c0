//! The versions that this hub assigns to documents that have none.

use cresset_policy::Overrides;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::publish::Publisher;
use crate::tables::Table;

/// Whether this hub gave an object its version, because the document had none.
pub(in crate::publish) fn was_version_assigned_locally(
    service: &Publisher,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<bool, StoreError> {
    Ok(load_assigned_version(service, uuid)?.is_some_and(|(numbered, _)| numbered == version.0))
}

/// The last version number that this hub assigned to an object, and the digest of that version's content.
pub(in crate::publish) fn load_assigned_version(
    service: &Publisher,
    uuid: &ObjectUuid,
) -> Result<Option<(u64, Vec<u8>)>, StoreError> {
    Ok(Table::AssignedVersions.open(&service.store).get(uuid.hyphenated())?.and_then(|row| {
        let (version, digest) = row.split_first_chunk()?;
        Some((u64::from_be_bytes(*version), digest.to_vec()))
    }))
}

/// What the publisher or the hub changed in the document of a local copy.
pub(in crate::publish) fn load_overrides(service: &Publisher, copy: &ObjectRecord) -> Result<Overrides, StoreError> {
    let record = service.store.logs.audit_part(&copy.object.log, copy.object.index)?;
    Ok(record.and_then(|record| Overrides::of_record(&record.audit)).unwrap_or_default())
}
