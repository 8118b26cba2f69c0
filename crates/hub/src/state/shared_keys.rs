//! Carries the wrapped ML-DSA keys of a token without ML-DSA from one writer to the next. The key store reads them from files, so each
//! writer keeps a snapshot of its files in PostgreSQL.

use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;

use super::backend::{RestoreDetector, StorageBackend};
use super::folder::{DataDirError, StateDirectory};
use super::software_keys::{KeySnapshot, SoftwareKeys};
use crate::config::HubConfig;
use crate::jobs::{Job, Next};

const FILE: &str = "snapshot.cbor";
const FILE_BYTES_MAX: usize = 4 << 20;
/// How often the key files are checked. Certifying or listing a new key takes longer, so it is copied before its first use.
const PERIOD: Duration = Duration::from_millis(500);

/// The key files of this machine, and their snapshot in the database.
pub struct StandbyKeySync {
    local: SoftwareKeys,
    folder: StateDirectory,
    stored: Mutex<Option<KeySnapshot>>,
}

impl StandbyKeySync {
    /// Writes the previous writer's keys to this disk, and deletes none. `None` if the process is not a writer on PostgreSQL.
    pub fn restore(backend: &StorageBackend, config: &HubConfig) -> Result<Option<Self>, DataDirError> {
        let Some(stamp) = RestoreDetector::from_backend(backend, config) else { return Ok(None) };
        let local = SoftwareKeys::new(config);
        let folder = snapshot_directory(backend, config);
        let stored = folder.read_and_decode::<KeySnapshot>(FILE, FILE_BYTES_MAX)?;

        // File times are unreliable, since copying renews them. Only after a token change or a restore can this disk be newer.
        let keep_newer = config.former_keys.is_some() || stamp.was_database_rolled_back()?;
        if let Some(snapshot) = &stored {
            local.write_snapshot(snapshot, keep_newer)?;
        }
        Ok(Some(Self { local, folder, stored: Mutex::new(stored) }))
    }

    /// Deletes the snapshot because this disk has or will get newer keys. If the snapshot is newer, its keys are restored first.
    pub fn restore_and_delete_snapshot(backend: &StorageBackend, config: &HubConfig) -> Result<(), DataDirError> {
        if backend.lease().is_none() {
            return Ok(());
        }

        let folder = snapshot_directory(backend, config);
        if let Some(snapshot) = folder.read_and_decode::<KeySnapshot>(FILE, FILE_BYTES_MAX)? {
            SoftwareKeys::new(config).restore(&snapshot)?;
        }
        folder.remove(FILE)
    }

    /// Replaces the snapshot if the files have changed. An empty directory indicates a local failure, and is ignored.
    pub fn store_snapshot_if_changed(&self, now: UnixSeconds) -> Result<(), DataDirError> {
        let mut stored = self.stored.lock();
        let found = self.local.take_snapshot(stored.as_ref().map_or(now, |stored| stored.taken))?;
        if let Some(mut found) = found.filter(|found| Some(found) != stored.as_ref()) {
            found.taken = found.taken.max(now);
            self.folder.write(FILE, &codec::encode(&found))?;
            *stored = Some(found);
        }
        Ok(())
    }

    pub(crate) async fn store_snapshots_periodically(self, clock: Clock, mut job: Job<'_>) {
        job.wait(Next::After(PERIOD)).await;
        job.repeat(Next::After(PERIOD), move || self.store_snapshot_if_changed(clock())).await;
    }
}

fn snapshot_directory(backend: &StorageBackend, config: &HubConfig) -> StateDirectory {
    backend.folder("software-keys", config.data_dir.clone())
}
