//! Tracks objects imported from a partner consortium. This hub publishes them but is not their author.

use cresset_protocol::ids::{ConsortiumId, HubId, ObjectRoot, ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::{Decode, Encode};

use crate::catalog::Catalog;
use crate::tables::{Table, leaf_name};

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

impl Catalog {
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
