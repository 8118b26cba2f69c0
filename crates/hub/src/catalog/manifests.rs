//! The status of attachment manifests, which determines whether their content is kept.

use std::sync::Arc;

use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, ContentKey, Manifest};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Store, StoreError};

use super::ownership::load_accepted_versions;
use super::{Catalog, Follower, Query};

/// The status of an attachment's manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManifestStatus {
    /// It is served.
    Live,
    /// It is kept and not served.
    Withdrawn,
    /// Its data key has been destroyed.
    Destroyed,
    /// It was never stored, or not yet, or the store was restored to an earlier time.
    Unknown,
}

/// A stored manifest, read without policy checks. For internal use only; never send it to a client.
pub struct StoredManifest {
    pub manifest: Manifest,
    /// The hub that published it.
    pub origin: HubId,
    /// Whether this hub has the key of the content.
    pub has_key: bool,
}

/// Catalog access for attachment maintenance. It opens only manifests and never returns a key.
pub struct ManifestCatalog(pub(crate) Arc<Catalog>);

impl ManifestCatalog {
    /// The record of a manifest that is served.
    pub fn find_live_record(&self, id: &ObjectUuid) -> Result<Option<ObjectRecord>, StoreError> {
        find_live_record(&self.0.store, id)
    }

    /// The records of all manifests that are served.
    pub fn list_live_records(&self) -> Result<Vec<ObjectRecord>, StoreError> {
        self.0.scan(&Query { format: Some(ATTACHMENT_MEDIA_TYPE.to_owned()), ..Query::default() }).collect()
    }

    /// Opens a manifest that is served.
    pub fn open(&self, id: &ObjectUuid) -> Result<Option<StoredManifest>, StoreError> {
        let Some(record) = self.find_live_record(id)? else { return Ok(None) };
        Ok(self.0.open_if_readable(&record.object)?.and_then(|view| {
            let has_key = ContentKey::from_view(&view).is_some();
            Some(StoredManifest { manifest: Manifest::from_view(&view)?, origin: record.origin, has_key })
        }))
    }

    pub fn manifest_status(&self, id: &ObjectUuid) -> Result<ManifestStatus, StoreError> {
        manifest_status(&self.0.store, id)
    }

    /// A named position in the change feed.
    pub fn follower(&self, name: &str) -> Follower {
        Follower::new(self.0.clone(), name)
    }
}

fn find_live_record(store: &Store, id: &ObjectUuid) -> Result<Option<ObjectRecord>, StoreError> {
    Ok(store.catalog.current(id)?.live().filter(|record| record.format == ATTACHMENT_MEDIA_TYPE))
}

/// [`ManifestCatalog::manifest_status`] for a backup, which may run while the hub is stopped.
pub fn manifest_status(store: &Store, id: &ObjectUuid) -> Result<ManifestStatus, StoreError> {
    let mut copies = load_accepted_versions(store, id)?;
    copies.retain(|record| record.format == ATTACHMENT_MEDIA_TYPE);
    Ok(if copies.is_empty() {
        ManifestStatus::Unknown
    } else if find_live_record(store, id)?.is_some() {
        ManifestStatus::Live
    } else if copies.iter().all(|record| record.data_key.is_none()) {
        ManifestStatus::Destroyed
    } else {
        ManifestStatus::Withdrawn
    })
}
