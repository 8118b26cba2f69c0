//! Who owns an object or a STIX id, and what this hub published of an object.

mod imported;
mod register;
mod stix;

use std::collections::BTreeSet;

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{HubId, ObjectRoot, ObjectUuid};
use cresset_protocol::object::sector::Sectors;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{Store, StoreError};

use super::{Catalog, audiences, history};

pub(crate) use imported::ImportRecord;
pub(crate) use register::Claimant;
pub use register::{Owner, derive_source_organisation_id};
pub use stix::{OwnershipResolver, ReplacedContent, can_have_owner, content_hash};

/// The root in the record of a lost version that went to nobody. Only views state a root.
pub(crate) const UNKNOWN_ROOT: ObjectRoot = ObjectRoot([0; 32]);

/// Who was given a local copy.
pub(crate) enum Recipients {
    /// The decision tables of its release and of its history releases.
    Recorded(Vec<ReleaseAudit>),
    /// The record of its release is lost. These hubs may have all of the copy, and others may have more of the version.
    Unknown(BTreeSet<HubId>),
}

/// The versions that establish ownership. Held and dropped ones are excluded, or a third party's copy could lock the owner out.
pub fn load_accepted_versions(store: &Store, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut versions = store.catalog.object_records(uuid)?;
    versions.retain(|record| !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped));
    Ok(versions)
}

/// The versions that this hub published, oldest first.
pub fn load_own_versions(catalog: &Catalog, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut versions = load_accepted_versions(&catalog.store, uuid)?;
    versions.retain(|record| record.origin == catalog.me);
    // Callers read the last copy of a version, so that must not be one that a restore left without content or recipients.
    versions.sort_by_key(|record| (record.object.version, !record.is_content_lost(), record.header.is_none()));
    Ok(versions)
}

/// Whether this hub erased a data subject's value from a received copy, which then no longer matches any envelope.
pub(crate) fn is_locally_redacted_copy(record: &ObjectRecord) -> bool {
    record.standing == ObjectStatus::Admitted && record.header.is_none()
}

/// The record of which hub got which parts of a local object, from its RELEASE log entry. `None` if it is lost or erased.
pub(crate) fn load_release_table(catalog: &Catalog, record: &ObjectRecord) -> Result<Option<ReleaseAudit>, StoreError> {
    load_release_table_at(catalog, &record.object)
}

pub(super) fn load_release_table_at(
    catalog: &Catalog,
    release: &ObjectRef,
) -> Result<Option<ReleaseAudit>, StoreError> {
    let audit = catalog.store.logs.audit_part(&release.log, release.index)?;
    Ok(audit.and_then(|audit| ReleaseAudit::from_bytes(&audit.audit).ok()))
}

/// The [`load_release_table`] of a local copy, and those of its history releases. Together they name all its recipients.
pub(crate) fn load_release_tables(catalog: &Catalog, record: &ObjectRecord) -> Result<Vec<ReleaseAudit>, StoreError> {
    let later = history::load_history_releases(&catalog.store, record)?;
    std::iter::once(record)
        .chain(&later)
        .filter_map(|release| load_release_table(catalog, release).transpose())
        .collect()
}

/// Who was given a local copy. Restrictions ask this, so that a lost record never reads as "nobody".
pub(crate) fn load_recipients(catalog: &Catalog, record: &ObjectRecord) -> Result<Recipients, StoreError> {
    let mut tables = Vec::new();
    for release in history::load_history_releases(&catalog.store, record)? {
        tables.extend(load_release_table(catalog, &release)?);
    }
    if let Some(first) = load_release_table(catalog, record)? {
        tables.insert(0, first);
        return Ok(Recipients::Recorded(tables));
    }

    let mut hubs = find_other_key_holders(catalog, record)?;
    hubs.extend(tables.iter().flat_map(|table| table.groups_of_recipients().into_values().flatten()));
    Ok(Recipients::Unknown(hubs))
}

/// The other hubs that have the key of a view that a peer gave back.
pub(super) fn find_other_key_holders(catalog: &Catalog, view: &ObjectRecord) -> Result<BTreeSet<HubId>, StoreError> {
    let mut hubs = audiences::find_view_key_holders(&catalog.store, &view.object)?;
    hubs.remove(&catalog.me);
    Ok(hubs)
}

/// Whether any of these copies is a local one that is not withdrawn, and whose release may have had views that this hub cannot name.
pub(crate) fn has_unknown_recipients(catalog: &Catalog, copies: &[ObjectRecord]) -> Result<bool, StoreError> {
    for copy in copies.iter().filter(|copy| copy.standing == ObjectStatus::Own && copy.header.is_some()) {
        if !history::is_recovered_history_view(&catalog.store, copy)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a local copy has every unit of its decision table. After a restore it has only what other hubs gave back.
pub(crate) fn has_all_units(record: &ObjectRecord, table: &ReleaseAudit) -> bool {
    record.units >= table.units.iter().map(|run| u64::from(run.count)).sum::<u64>()
}

/// Whether a local copy is at its RELEASE leaf, and no view from another hub could add to it.
pub(crate) fn is_complete_copy(catalog: &Catalog, record: &ObjectRecord) -> Result<bool, StoreError> {
    if record.header.is_some() {
        return Ok(false);
    }
    if record.standing != ObjectStatus::Own {
        return Ok(true);
    }
    Ok(load_release_table(catalog, record)?.is_none_or(|table| has_all_units(record, &table)))
}

/// Whether a local copy was stored without being released to any other hub.
pub fn was_released_to_nobody(catalog: &Catalog, record: &ObjectRecord) -> Result<bool, StoreError> {
    Ok(load_release_table(catalog, record)?.is_some_and(|table| table.groups_of_recipients().is_empty()))
}

/// Whether all these copies are local, and no hub got one. They may be of somebody else's event, so they own no UUID.
pub(crate) fn are_unshared_copies(catalog: &Catalog, copies: &[ObjectRecord]) -> Result<bool, StoreError> {
    for copy in copies {
        if copy.origin != catalog.me || catalog.is_imported(&copy.object.uuid)? {
            return Ok(false);
        }
        let Recipients::Recorded(tables) = load_recipients(catalog, copy)? else { return Ok(false) };
        if tables.iter().any(|table| !table.groups_of_recipients().is_empty()) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Catalog {
    /// The sectors in the release record of one of our own versions. They include those of assets and inputs.
    pub(super) fn load_released_sectors(&self, record: &ObjectRecord) -> Result<Sectors, StoreError> {
        let table = if record.standing == ObjectStatus::Own { load_release_table(self, record)? } else { None };
        Ok(table.map(|table| table.victim_sectors()).unwrap_or_default())
    }

    /// Drops the local copies that no hub got, because another hub's object with their UUID is about to be admitted.
    pub fn yield_unshared_copies(&self, uuid: &ObjectUuid) -> Result<(), StoreError> {
        let copies = load_accepted_versions(&self.store, uuid)?;
        if copies.is_empty() || !are_unshared_copies(self, &copies)? {
            return Ok(());
        }

        tracing::warn!(object = uuid.hyphenated(), "another hub's object replaces an unshared one with its UUID");
        copies.iter().try_for_each(|copy| self.store.objects.set_status(&copy.object, ObjectStatus::Dropped))
    }
}

/// Whether an operator named hubs or groups for the newest local version.
pub fn has_named_recipients(catalog: &Catalog, uuid: &ObjectUuid) -> Result<bool, StoreError> {
    let Some(newest) = load_own_versions(catalog, uuid)?.pop() else { return Ok(false) };
    let table = load_release_table(catalog, &newest)?;
    Ok(table.is_some_and(|table| !table.named.is_empty() || !table.situation.addressed_groups.is_empty()))
}
