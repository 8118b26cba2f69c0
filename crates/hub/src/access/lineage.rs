//! The inputs of derived objects, as far as a principal may see them.

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;

use super::decision::ReadGrant;
use super::handle::ObjectHandle;
use super::reader::{AuthorisedView, Reader};
use crate::catalog::TransferOrigin;
use crate::inputs::DerivationInput;

impl ObjectHandle {
    /// Refers to this version as an input of a derived object. Use it only for objects that the author's [`Reader`] returned.
    pub fn as_input(&self) -> DerivationInput {
        DerivationInput { uuid: self.object.uuid, version: Some(self.object.version) }
    }
}

impl Reader<'_> {
    /// The current version of each visible input of an object, in UUID order. Empty if the object is hidden, or if it is anonymous,
    /// because its inputs could reveal its origin.
    pub fn inputs(&self, handle: &ObjectHandle) -> Result<Vec<ObjectHandle>, StoreError> {
        if handle.is_draft() || self.visibility(handle)?.grant().is_none_or(|grant| grant.is_anonymous()) {
            return Ok(Vec::new());
        }
        let named = self.access.catalog.inputs(handle.origin, &handle.object)?;
        let mut uuids = Vec::from_iter(named.into_iter().map(|(uuid, _)| uuid));
        uuids.dedup();
        uuids.iter().filter_map(|uuid| self.visible_version(uuid).transpose()).collect()
    }

    /// When a version was news: when it was stored here or, if it came as history, when it was first released.
    pub fn reported_at(&self, handle: &ObjectHandle) -> Result<UnixSeconds, StoreError> {
        Ok(self.access.first_released(handle)?.unwrap_or(handle.stored))
    }

    /// Where an object comes from if it came by transfer, unless its origin must not be named.
    pub fn transferred(&self, shown: &AuthorisedView) -> Result<Option<TransferOrigin>, StoreError> {
        if shown.grant().is_anonymous() {
            return Ok(None);
        }
        let snapshot = self.access.log.membership.snapshot();
        self.access.catalog.transferred(&snapshot.roster, &shown.handle().origin, shown.view().share())
    }

    /// A short origin label for an import, such as `FI in north`. Verifies the origin, so call it only for displayed rows.
    pub fn imported_from(&self, handle: &ObjectHandle, grant: &ReadGrant) -> Result<Option<String>, StoreError> {
        let Some(record) = handle.record.as_deref().filter(|_| !grant.is_anonymous()) else { return Ok(None) };
        self.access.catalog.imported_from(&self.access.log.membership.snapshot(), record)
    }

    fn visible_version(&self, uuid: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        let Some(handle) = self.current(uuid)? else { return Ok(None) };
        Ok(self.visibility(&handle)?.grant().map(|_| handle))
    }
}
