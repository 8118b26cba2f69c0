//! What became of an attachment's manifest, which decides what becomes of its content.

use cresset_hub::catalog::ownership::versions_taken;
use cresset_interop::attachment::ATTACHMENT_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Store, StoreError};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is served.
    Live,
    /// It is kept and not served.
    Withdrawn,
    /// Its key is gone.
    Destroyed,
    /// It was never stored, or not yet, or the store was restored to an earlier time.
    Unknown,
}

/// The record of a manifest that is served.
pub(crate) fn live(store: &Store, id: &ObjectUuid) -> Result<Option<ObjectRecord>, StoreError> {
    Ok(store.catalog.current(id)?.live().filter(|record| record.format == ATTACHMENT_MEDIA_TYPE))
}

pub(crate) fn standing(store: &Store, id: &ObjectUuid) -> Result<Standing, StoreError> {
    let mut copies = versions_taken(store, id)?;
    copies.retain(|record| record.format == ATTACHMENT_MEDIA_TYPE);
    Ok(if copies.is_empty() {
        Standing::Unknown
    } else if live(store, id)?.is_some() {
        Standing::Live
    } else if copies.iter().all(|record| record.data_key.is_none()) {
        Standing::Destroyed
    } else {
        Standing::Withdrawn
    })
}
