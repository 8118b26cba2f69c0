//! The one register of who owns each object, for all formats and gateways, and what this hub published of an object.
//!
//! It also tracks the objects imported from a partner consortium, which this hub publishes without being their author.

mod stix;

use std::collections::BTreeSet;

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectRoot, ObjectUuid, ObjectVersion};
use cresset_protocol::object::sector::Sectors;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::{Catalog, audiences, history};
use crate::order::Terms;
use crate::tables::{Table, leaf_name};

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

/// Who owns an object, or who asks to change one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// Another hub, or this hub for imported objects. The owning organisation is unknown.
    Hub(HubId),
    /// This hub's operators, who own whatever no organisation has claimed.
    Operator,
    /// An organisation with accounts at this hub, or a source that it polls.
    Organisation(ObjectUuid),
}

impl Owner {
    /// Whether it may change what belongs to `owner`.
    pub fn may_change(self, owner: Self) -> bool {
        self == owner || matches!((self, owner), (Self::Operator, Self::Organisation(_)))
    }
}

impl Catalog {
    /// The sectors in the release record of one of our own versions. They include those of assets and inputs.
    pub(super) fn load_released_sectors(&self, record: &ObjectRecord) -> Result<Sectors, StoreError> {
        let table = if record.standing == ObjectStatus::Own { load_release_table(self, record)? } else { None };
        Ok(table.map_or_default(|table| table.victim_sectors()))
    }

    /// The owner of a stored object, withdrawn or not, whoever may see it.
    pub fn find_owner(&self, object: &ObjectUuid) -> Result<Option<Owner>, StoreError> {
        self.find_owner_of_versions(&load_accepted_versions(&self.store, object)?)
    }

    /// What `sharing.toml` calls the source of a stored version. Without stored terms, that follows from its owner.
    pub(crate) fn find_source(&self, record: &ObjectRecord) -> Result<Option<String>, StoreError> {
        let stored = Terms::of(record).and_then(|terms| terms.source);
        if stored.is_some() || record.origin != self.me {
            return Ok(stored);
        }

        let Some(Owner::Organisation(owner)) = self.find_owner(&record.object.uuid)? else { return Ok(None) };
        Ok(self.find_source_of_organisation(&owner))
    }

    pub(crate) fn find_source_of_organisation(&self, organisation: &ObjectUuid) -> Option<String> {
        self.source_finders.read().iter().find_map(|find| find(organisation))
    }

    /// For whom an object is published: its owner or, before its first version is stored, whoever has claimed it.
    pub fn find_owner_or_claimant(&self, object: &ObjectUuid) -> Result<Owner, StoreError> {
        if let Some(owner) = self.find_owner(object)? {
            return Ok(owner);
        }

        Ok(match self.load_claimant(object)? {
            Some(claimant) => Owner::Organisation(claimant.organisation),
            None => Owner::Operator,
        })
    }

    /// Assigns a stored object to an organisation, if the operators currently own it.
    pub fn assign_if_operator_owned(&self, object: &ObjectUuid, organisation: &ObjectUuid) -> Result<(), StoreError> {
        match self.find_owner(object)? {
            Some(Owner::Operator) => {
                self.set_or_clear_claimant(object, Some(Claimant { organisation: *organisation, version: None }))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn find_owner_of_versions(&self, versions: &[ObjectRecord]) -> Result<Option<Owner>, StoreError> {
        let Some(first) = versions.first() else { return Ok(None) };
        if let Some(foreign) = versions.iter().find(|record| record.origin != self.me) {
            return Ok(Some(Owner::Hub(foreign.origin)));
        }
        if self.is_imported(&first.object.uuid)? {
            return Ok(Some(Owner::Hub(self.me)));
        }

        let is_stored = |version| versions.iter().any(|record| record.object.version == version);
        let claimant =
            self.load_claimant(&first.object.uuid)?.filter(|claimant| claimant.version.is_none_or(is_stored));
        Ok(Some(claimant.map_or(Owner::Operator, |claimant| Owner::Organisation(claimant.organisation))))
    }

    pub(crate) fn load_claimant(&self, object: &ObjectUuid) -> Result<Option<Claimant>, StoreError> {
        Ok(Table::OwnershipClaims.open(&self.store).get(object.hyphenated())?.and_then(|row| {
            let (organisation, version) = row.split_first_chunk()?;
            let version = version.try_into().ok().map(|bytes| ObjectVersion(u64::from_be_bytes(bytes)));
            Some(Claimant { organisation: ObjectUuid(*organisation), version })
        }))
    }

    /// Sets or removes the organisation that claims an object. Does not sync to disk; the publish that follows does.
    pub(crate) fn set_or_clear_claimant(
        &self,
        object: &ObjectUuid,
        claimant: Option<Claimant>,
    ) -> Result<(), StoreError> {
        let Some(Claimant { organisation, version }) = claimant else {
            return Table::OwnershipClaims.open(&self.store).remove(object.hyphenated());
        };
        let mut row = organisation.0.to_vec();
        row.extend(version.into_iter().flat_map(|version| version.0.to_be_bytes()));
        Table::OwnershipClaims.open(&self.store).set(object.hyphenated(), &row)
    }

    /// Whether this hub has imported an object, withdrawn or not. `false` for objects that another hub imported.
    pub fn is_imported(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(self.load_import_record(uuid)?.is_some())
    }

    pub(crate) fn load_import_record(&self, uuid: &ObjectUuid) -> Result<Option<ImportRecord>, StoreError> {
        let Some(import) = Table::Imports.open(&self.store).get_cbor::<ImportRecord>(uuid)? else { return Ok(None) };
        Ok(self.load_own_copies(uuid)?.iter().any(|record| record.object_root == import.root).then_some(import))
    }

    /// All copies of an object that this hub published, including withdrawn copies that a later view has replaced.
    pub(crate) fn load_own_copies(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut records = self.store.catalog.object_records(uuid)?;
        records.retain(|record| record.origin == self.me);
        Ok(records)
    }

    pub(crate) fn load_withdrawn_copies(
        &self,
        uuid: &ObjectUuid,
        version: ObjectVersion,
    ) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut records = self.load_own_copies(uuid)?;
        records.retain(|record| record.object.version == version && record.standing != ObjectStatus::Own);
        Ok(records)
    }

    pub(crate) fn is_reimport_allowed(&self, copy: &ObjectRef) -> Result<bool, StoreError> {
        Table::Reimportable.open(&self.store).contains(leaf_name(&copy.log, copy.index))
    }

    /// Whether a version was withdrawn here, and every such withdrawal allows the partner to send it again.
    pub(crate) fn may_import_again(&self, uuid: &ObjectUuid, version: ObjectVersion) -> Result<bool, StoreError> {
        let copies = self.load_withdrawn_copies(uuid, version)?;
        for record in &copies {
            if !self.is_reimport_allowed(&record.object)? {
                return Ok(false);
            }
        }
        Ok(!copies.is_empty())
    }
}

/// Whether an operator named hubs or groups for the newest local version.
pub fn has_named_recipients(catalog: &Catalog, uuid: &ObjectUuid) -> Result<bool, StoreError> {
    let Some(newest) = load_own_versions(catalog, uuid)?.pop() else { return Ok(false) };
    let table = load_release_table(catalog, &newest)?;
    Ok(table.is_some_and(|table| !table.named.is_empty() || !table.situation.addressed_groups.is_empty()))
}

/// The synthetic organisation id of a configured source, such as `taxii/partner`. Each source owns the objects that it delivers.
pub fn derive_source_organisation_id(name: &str) -> ObjectUuid {
    ObjectUuid(uuid::Uuid::new_v5(&uuid::Uuid::NAMESPACE_URL, name.as_bytes()).into_bytes())
}

/// An organisation that has published an object, or is about to.
#[derive(Clone, Copy)]
pub(crate) struct Claimant {
    pub(crate) organisation: ObjectUuid,
    /// The claim counts only once this version is stored, so that a cancelled publish does not own what others publish later.
    pub(crate) version: Option<ObjectVersion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ImportRecord {
    #[n(0)]
    pub(crate) partner: ConsortiumId,
    /// `None` if the object was recovered from another hub before the partner's roster was.
    #[n(1)]
    pub(crate) origin: Option<HubId>,
    /// The row is written first, and counts only once a copy with this root is stored.
    #[n(2)]
    pub(crate) root: ObjectRoot,
}
