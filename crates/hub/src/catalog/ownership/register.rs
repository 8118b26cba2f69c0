//! The one register of who owns each object, for all formats and gateways.

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::load_accepted_versions;
use crate::catalog::Catalog;
use crate::order::Terms;
use crate::tables::Table;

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

impl Catalog {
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
}
