//! Where a process finds the hub's state: on its own disk, or in PostgreSQL.
//!
//! A restore of PostgreSQL from a backup is detected by a counter. The writer increments a counter in the database, and
//! then in the anti-rollback fence directory on its own disk. A database with a lower counter was restored. The lease
//! epoch cannot show that, because a backup usually has the last writer's epoch.

use std::path::PathBuf;
use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::postgres::{Lease, PostgresFiles, Replica};

use super::folder::{DataDirError, StateDirectory, create_private_directory};
use crate::config::HubConfig;
use crate::jobs::{Job, Next};

const FILE: &str = "writer.stamp";
const FILE_BYTES_MAX: usize = 16;
/// A restore that goes back less than this may be missed.
const PERIOD: Duration = Duration::from_secs(10);

/// The storage of one run of a node.
#[derive(Clone, Default)]
pub enum StorageBackend {
    /// RocksDB and files in the data directory.
    #[default]
    Embedded,
    /// PostgreSQL, as the only writer.
    Writer(Lease),
    /// PostgreSQL, read-only.
    Replica(Replica),
}

impl StorageBackend {
    /// Roster chain, certificates, consortium id and operator actions.
    pub fn roster_directory(&self, config: &HubConfig) -> StateDirectory {
        self.folder("roster", config.data_dir.join("roster"))
    }

    /// Wrapped keys and the log manifest.
    pub fn keys_directory(&self, config: &HubConfig) -> StateDirectory {
        self.folder("keys", config.data_dir.join("keys"))
    }

    /// Accounts, certificate and local tags of the gateways.
    pub fn gateway_state_directory(&self, config: &HubConfig) -> StateDirectory {
        self.folder("national", config.data_dir.join("national"))
    }

    /// The directory of the anti-rollback fence, with the erasure ledger and the counter that detects a restore.
    pub fn fence_directory(&self, config: &HubConfig) -> StateDirectory {
        self.folder("fence", config.fence_dir())
    }

    /// The files in PostgreSQL; `None` if they are on this disk.
    pub fn postgres_files(&self) -> Option<PostgresFiles> {
        match self {
            Self::Embedded => None,
            Self::Writer(lease) => Some(lease.files()),
            Self::Replica(replica) => Some(replica.files()),
        }
    }

    /// The writer's lease, if this process has it.
    pub const fn lease(&self) -> Option<&Lease> {
        match self {
            Self::Writer(lease) => Some(lease),
            Self::Embedded | Self::Replica(_) => None,
        }
    }

    pub(super) fn folder(&self, name: &'static str, path: PathBuf) -> StateDirectory {
        StateDirectory::new(path, self.postgres_files().map(|files| (files, name)))
    }
}

/// A counter kept both in PostgreSQL and on this disk, to detect a restore.
pub(crate) struct RestoreDetector {
    database: StateDirectory,
    disk: StateDirectory,
}

impl RestoreDetector {
    /// Creates the detector; `None` unless this process is the writer on PostgreSQL.
    pub(crate) fn from_backend(backend: &StorageBackend, config: &HubConfig) -> Option<Self> {
        backend.lease().map(|_| Self {
            database: backend.fence_directory(config),
            disk: StorageBackend::Embedded.fence_directory(config),
        })
    }

    /// Whether the database has lost what this machine wrote to it.
    pub(crate) fn was_database_rolled_back(&self) -> Result<bool, DataDirError> {
        Ok(read_counter(&self.database)? < read_counter(&self.disk)?)
    }

    /// Advances both counters. They follow the clock, so that a standby does not report a restore that another writer has handled.
    pub(crate) fn advance_counters(&self, now: UnixSeconds) -> Result<(), DataDirError> {
        let next = read_counter(&self.database)?.max(read_counter(&self.disk)?).saturating_add(1).max(now.0);
        self.database.write(FILE, &codec::encode(&next))?;
        create_private_directory(self.disk.directory())?;
        self.disk.write(FILE, &codec::encode(&next))
    }

    pub(crate) async fn advance_counters_periodically(self, clock: Clock, mut job: Job<'_>) {
        job.wait(Next::After(PERIOD)).await;
        job.repeat(Next::After(PERIOD), move || self.advance_counters(clock())).await;
    }
}

fn read_counter(folder: &StateDirectory) -> Result<u64, DataDirError> {
    let Some(bytes) = folder.read_optional(FILE, FILE_BYTES_MAX)? else { return Ok(0) };
    codec::decode(&bytes, FILE_BYTES_MAX)
        .map_err(|_| DataDirError::Damaged { path: folder.path(FILE), what: "a restore-detection counter" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_detected_and_a_failover_is_not() {
        let root = tempfile::tempdir().unwrap();
        let machine = |name| RestoreDetector {
            database: root.path().into(),
            disk: StateDirectory::from(&root.path().join(name)),
        };
        let first = machine("first");
        let second = machine("second");
        first.advance_counters(UnixSeconds(100)).unwrap();
        let backup = first.database.read(FILE, FILE_BYTES_MAX).unwrap();
        second.advance_counters(UnixSeconds(50)).unwrap();
        assert!(!first.was_database_rolled_back().unwrap() && !second.was_database_rolled_back().unwrap());
        first.database.write(FILE, &backup).unwrap();
        assert!(second.was_database_rolled_back().unwrap());
        second.advance_counters(UnixSeconds(50)).unwrap();
        assert!(!second.was_database_rolled_back().unwrap());
    }
}
