//! State shared by all parts of the attachment service.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_gateway::HubInfo;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::catalog::manifests::ManifestCatalog;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::startup::HubServices;
use cresset_hub::withdrawal::Withdrawals;
use cresset_network::NetworkHandle;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;

use crate::config::AttachmentsConfig;
use crate::directory::{AttachmentDirectory, FileEntry, FileStage};
use crate::file::ChunkLayout;

pub(crate) use cresset_hub::catalog::manifests::StoredManifest;

pub(crate) struct AttachmentContext {
    pub(crate) config: AttachmentsConfig,
    pub(crate) log: Arc<LocalLog>,
    pub(crate) manifests: ManifestCatalog,
    pub(crate) storage: GatewayStorage,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(crate) network: NetworkHandle,
    pub(crate) directory: Arc<AttachmentDirectory>,
    /// Counters since start-up: chunk bytes served, chunk bytes fetched, and chunks with a wrong digest.
    pub(crate) served_bytes: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    pub(crate) bad_chunks: AtomicU64,
}

impl AttachmentContext {
    pub(crate) fn new(hub: &HubServices, config: &AttachmentsConfig, data_dir: &Path) -> Self {
        Self {
            config: config.clone(),
            log: hub.log.clone(),
            manifests: hub.publisher.manifests(),
            storage: GatewayStorage::from_hub(hub),
            publisher: hub.publisher.clone(),
            withdrawals: hub.withdrawals.clone(),
            network: hub.sync.network.clone(),
            directory: Arc::new(AttachmentDirectory::new(config, data_dir)),
            served_bytes: AtomicU64::default(),
            fetched_bytes: AtomicU64::default(),
            bad_chunks: AtomicU64::default(),
        }
    }

    /// Fails in a gateway process, which passes the request on to the writer.
    pub(crate) fn require_writable_storage(&self) -> Result<(), ServiceError> {
        if self.storage.is_read_only() { Err(StoreError::from(PostgresError::ReadOnly).into()) } else { Ok(()) }
    }

    /// Returns the manifest of an attachment, if the hub currently serves it.
    pub(crate) fn load_manifest(&self, id: &ObjectUuid) -> Result<Option<StoredManifest>, StoreError> {
        self.manifests.open(id)
    }

    pub(crate) fn is_under_legal_hold(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(self.withdrawals.find_legal_hold(id)?.is_some())
    }

    pub(crate) fn reserve_file(&self, id: ObjectUuid, kind: FileStage, size: u64) -> Result<FileEntry, ServiceError> {
        self.directory
            .make_room_and_create_file((id, kind), layout_for_size(size)?, &|copy| self.is_under_legal_hold(copy))
    }

    pub(crate) fn hub_name(&self, hub: &HubId) -> String {
        HubInfo::new(&self.log).hub_display_name(hub).unwrap_or_else(|| hub.to_string())
    }
}

pub(crate) fn layout_for_size(size: u64) -> Result<ChunkLayout, ServiceError> {
    ChunkLayout::from_size(size)
        .ok_or_else(|| ServiceError::usage_error(format!("invalid attachment size: {size} bytes")))
}
