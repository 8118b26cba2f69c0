//! State shared by all parts of the attachment service.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_gateway::HubInfo;
use cresset_gateway::storage::Storage;
use cresset_hub::catalog::manifests::Manifests;
pub(crate) use cresset_hub::catalog::manifests::Stored;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::publish::Publisher;
use cresset_hub::startup::Services;
use cresset_hub::withdrawal::Withdrawals;
use cresset_network::NetworkHandle;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;

use crate::chunks::Layout;
use crate::config::AttachmentsConfig;
use crate::directory::{Directory, Item, Kind};

pub(crate) struct Context {
    pub(crate) config: AttachmentsConfig,
    pub(crate) log: Arc<LocalLog>,
    pub(crate) manifests: Manifests,
    pub(crate) storage: Storage,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(crate) network: NetworkHandle,
    pub(crate) directory: Arc<Directory>,
    /// Counters since start-up: chunk bytes served, chunk bytes fetched, and chunks with a wrong digest.
    pub(crate) served_bytes: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    pub(crate) bad_chunks: AtomicU64,
}

impl Context {
    pub(crate) fn new(hub: &Services, config: &AttachmentsConfig, data_dir: &Path) -> Self {
        Self {
            config: config.clone(),
            log: hub.log.clone(),
            manifests: hub.publisher.manifests(),
            storage: Storage::of(hub),
            publisher: hub.publisher.clone(),
            withdrawals: hub.withdrawals.clone(),
            network: hub.sync.network.clone(),
            directory: Arc::new(Directory::new(config, data_dir)),
            served_bytes: AtomicU64::default(),
            fetched_bytes: AtomicU64::default(),
            bad_chunks: AtomicU64::default(),
        }
    }

    /// Fails in a gateway process, which passes the request on to the writer.
    pub(crate) fn require_writer(&self) -> Result<(), ServiceError> {
        if self.storage.is_read_only() { Err(StoreError::from(PostgresError::ReadOnly).into()) } else { Ok(()) }
    }

    /// Returns the manifest of an attachment, if the hub currently serves it.
    pub(crate) fn stored(&self, id: &ObjectUuid) -> Result<Option<Stored>, StoreError> {
        self.manifests.open(id)
    }

    pub(crate) fn is_held(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(self.withdrawals.legal_hold(id)?.is_some())
    }

    pub(crate) fn reserve(&self, id: ObjectUuid, kind: Kind, size: u64) -> Result<Item, ServiceError> {
        self.directory.reserve((id, kind), layout(size)?, &|copy| self.is_held(copy))
    }

    pub(crate) fn name_of(&self, hub: &HubId) -> String {
        HubInfo::new(&self.log).name_of(hub).unwrap_or_else(|| hub.to_string())
    }
}

pub(crate) fn layout(size: u64) -> Result<Layout, ServiceError> {
    Layout::of(size).ok_or_else(|| ServiceError::usage(format!("invalid attachment size: {size} bytes")))
}
