//! Tracks objects imported from a partner consortium. This hub publishes them but is not their author.

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectRoot, ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use minicbor::{Decode, Encode};

use crate::catalog::Catalog;

/// An [`ImportRecord`] for each UUID.
const IMPORTS: &str = "import/object/";
/// Key prefix for withdrawn copies whose version the partner may send again.
const RETURNABLE: &str = "import/returnable/";

/// A row to write, or to delete.
type RowUpdate = (String, Option<Vec<u8>>);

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

impl ImportRecord {
    pub(crate) fn to_row(self, uuid: &ObjectUuid) -> RowUpdate {
        (format!("{IMPORTS}{uuid}"), Some(codec::encode(&self)))
    }
}

/// The row that allows or forbids importing a withdrawn copy's version again.
pub(crate) fn reimport_permission_row(copy: &ObjectRef, is_returnable: bool) -> RowUpdate {
    (reimport_permission_key(copy), is_returnable.then(Vec::new))
}

fn reimport_permission_key(copy: &ObjectRef) -> String {
    format!("{RETURNABLE}{}/{:016x}", copy.log, copy.index.0)
}

impl Catalog {
    /// Whether this hub has imported an object, withdrawn or not. `false` for objects that another hub imported.
    pub fn is_imported(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(self.load_import_record(uuid)?.is_some())
    }

    pub(crate) fn load_import_record(&self, uuid: &ObjectUuid) -> Result<Option<ImportRecord>, StoreError> {
        let Some(row) = self.store.cursors.cursor(&format!("{IMPORTS}{uuid}"))? else { return Ok(None) };
        let import: ImportRecord = minicbor::decode(&row).map_err(|_| StoreError::Inconsistent { what: "import" })?;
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
        Ok(self.store.cursors.cursor(&reimport_permission_key(copy))?.is_some())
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
