//! The encoded payload of a stored version, on which patches build.

use std::io::Read;

use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;

use super::Catalog;
use super::stored_view::{self, StoredViewError};

impl Catalog {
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
