//! Who owns an object or a STIX id, and what this hub published of an object.

mod imported;
mod register;
mod seniority;
mod stix;

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::{Store, StoreError};

use super::{Catalog, history};

pub(crate) use imported::{ImportRecord, returnable_row};
pub(crate) use register::Claimant;
pub use register::{Owner, source_organisation};
pub use seniority::OwnershipResolver;
pub use stix::{ReplacedContent, content_hash, is_owned};

/// The versions that establish ownership. Held and dropped ones are excluded, or a third party's copy could lock the owner out.
pub fn accepted_versions(store: &Store, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut versions = store.catalog.object_records(uuid)?;
    versions.retain(|record| !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped));
    Ok(versions)
}

/// The versions that this hub published, oldest first.
pub fn own_versions(catalog: &Catalog, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut versions = accepted_versions(&catalog.store, uuid)?;
    versions.retain(|record| record.origin == catalog.me);
    // Callers read the last copy of a version, so that must not be a partial view that a restore fetched back from a peer.
    versions.sort_by_key(|record| (record.object.version, record.header.is_none()));
    Ok(versions)
}

/// Whether this hub erased a data subject's value from a received copy, which then no longer matches any envelope.
pub(crate) fn is_redacted_here(record: &ObjectRecord) -> bool {
    record.standing == ObjectStatus::Admitted && record.header.is_none()
}

/// The record of which hub got which parts of a local object, from its RELEASE log entry. `None` if it is lost or erased.
pub(crate) fn release_table(catalog: &Catalog, record: &ObjectRecord) -> Result<Option<ReleaseAudit>, StoreError> {
    let audit = catalog.store.logs.audit_part(&record.object.log, record.object.index)?;
    Ok(audit.and_then(|audit| ReleaseAudit::from_bytes(&audit.audit).ok()))
}

/// The [`release_table`] of a local copy, and those of its history releases. Together they name all its recipients.
pub(crate) fn release_tables(catalog: &Catalog, record: &ObjectRecord) -> Result<Vec<ReleaseAudit>, StoreError> {
    let later = history::releases(&catalog.store, record)?;
    std::iter::once(record).chain(&later).filter_map(|release| release_table(catalog, release).transpose()).collect()
}

/// Whether a local copy was stored without being released to any other hub.
pub fn was_kept_at_home(catalog: &Catalog, record: &ObjectRecord) -> Result<bool, StoreError> {
    Ok(release_table(catalog, record)?.is_some_and(|table| table.groups_of_recipients().is_empty()))
}

/// Whether an operator named hubs or groups for the newest local version.
pub fn was_addressed(catalog: &Catalog, uuid: &ObjectUuid) -> Result<bool, StoreError> {
    let Some(newest) = own_versions(catalog, uuid)?.pop() else { return Ok(false) };
    let table = release_table(catalog, &newest)?;
    Ok(table.is_some_and(|table| !table.named.is_empty() || !table.situation.addressed_groups.is_empty()))
}
