//! The encoded payload of a stored version, on which patches build.

use std::io::Read;

use cresset_provenance::StoreError;
use cresset_provenance::chunks::BaseUnits;
use cresset_provenance::objects::ObjectRef;

use super::Catalog;
use super::stored_view::{self, StoredViewError};

/// A larger version is read again for each use, to save memory.
const BASE_BYTES_MAX: u64 = 32 << 20;

/// A stored version in chunks, read once for a patch and for storing its successor.
pub(crate) struct BaseVersion {
    pub(crate) object: ObjectRef,
    pub(crate) payload: Vec<u8>,
    pub(crate) units: BaseUnits,
}

impl Catalog {
    /// `None` if the version is not in chunks, too large or unreadable. The caller's ordinary read then reports any error.
    pub(crate) fn preload_base_version(&self, object: &ObjectRef) -> Option<BaseVersion> {
        let view = self.store.objects.chunked(object).ok()??;
        if view.payload_bytes().ok()? > BASE_BYTES_MAX {
            return None;
        }
        let (payload, units) = view.read_as_base().ok()?;
        Some(BaseVersion { object: *object, payload, units })
    }

    /// The payload as it was received or published. `None` if it is absent, erased, lost or damaged.
    pub(crate) fn load_payload_if_readable(&self, object: &ObjectRef) -> Result<Option<Vec<u8>>, StoreError> {
        match self.read_whole_payload(object) {
            Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => Err(error),
            payload => Ok(payload.unwrap_or_default()),
        }
    }

    fn read_whole_payload(&self, object: &ObjectRef) -> Result<Option<Vec<u8>>, StoredViewError> {
        let Some(stored) = self.store.objects.read_payload(object)? else { return Ok(None) };
        let mut payload = Vec::with_capacity(usize::try_from(stored.len()).unwrap_or_default());
        let (_, mut rest) = stored_view::split_share_and_payload(stored)?;
        rest.read_to_end(&mut payload).map_err(StoreError::of_stream)?;
        Ok(Some(payload))
    }
}
