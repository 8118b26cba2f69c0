//! Opens the store on the node's back end.

use std::sync::Arc;

use cresset_policy::PolicyBundle;
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::manifest::LogManifest;
use cresset_provenance::store::StoreIdentity;
use cresset_provenance::{Store, StoreError, StoreOptions};
use cresset_token::KeyStore;

use crate::config::HubConfig;
use crate::state::backend::StorageBackend;
use crate::state::data_dir::wrapping_key_name;
use crate::state::disk_reserve::DATABASE_FLOOR_BYTES;

/// Opens the store on `backend` and attaches its data keys. Unless the store is a read-only replica, what is
/// missing is created.
///
/// Data keys encrypt the stored content, and are themselves encrypted (wrapped) by a key on the HSM token `keys`.
/// `manifest` identifies this hub and its log.
pub(super) fn open_or_create(
    config: &HubConfig,
    backend: &StorageBackend,
    keys: &dyn KeyStore,
    consortium: ConsortiumId,
    manifest: &Canonical<LogManifest>,
) -> Result<Arc<Store>, StoreError> {
    let path = config.database_dir();
    let key_dir = config.data_keys_dir();
    let wrapping = wrapping_key_name()?;

    let store = match backend {
        // A single node has its own database. With PostgreSQL, the process that holds the lease writes.
        StorageBackend::Embedded => {
            Store::create(&path, &StoreOptions { reserve_bytes: DATABASE_FLOOR_BYTES, ..StoreOptions::default() })?
        }
        StorageBackend::Writer(lease) => Store::create_postgres(lease, &path)?,

        // A replica cannot write, so it skips the set-up below.
        StorageBackend::Replica(replica) => {
            let store = Store::open_replica(replica, &path)?;
            store.attach_data_keys(store.open_data_keys(&key_dir, keys, &wrapping)?);
            return Ok(Arc::new(store));
        }
    };

    // Record whose database this is, which fails if it belongs to another hub, and register our log in it.
    let log = LogManifest::log_id(manifest);
    store.bind(&StoreIdentity { consortium, hub: manifest.value().hub, log })?;
    store.logs.register_log(&log, manifest.value().origin.as_str(), manifest.bytes())?;

    // While the hub moves to another token, the data keys may still be wrapped by the former one.
    if config.former_keys.is_some() {
        store.rewrap_data_keys(&key_dir, keys, &wrapping)?;
    }
    store.attach_data_keys(store.open_data_keys(&key_dir, keys, &wrapping)?);

    // The built-in policy is always available in the store.
    let baseline = PolicyBundle::baseline();
    store.policies.put_policy(&baseline.digest(), &baseline.to_bytes())?;
    Ok(Arc::new(store))
}
