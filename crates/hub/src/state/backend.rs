//! Where a process finds the hub's state: on its own disk, or in PostgreSQL.

use std::path::PathBuf;

use cresset_provenance::postgres::{Lease, PostgresFiles, Replica};

use super::folder::StateDirectory;
use crate::config::HubConfig;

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
