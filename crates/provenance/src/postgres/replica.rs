//! Reading what another process writes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::follower::{ReadFrom, ReplicaPoller};
use super::key_slots::PostgresFiles;
use super::servers::PgServers;
use super::tables::{Databases, PgTables};
use super::writes::ReplicaChanges;
use crate::error::PostgresError;

/// Read-only access that moves to another server when its own fails or falls behind. Each server is polled ten times a second.
#[derive(Clone)]
pub struct Replica {
    main: Arc<ReplicaPoller>,
    keys: Arc<ReplicaPoller>,
}

impl Replica {
    pub(super) fn start(
        main: &Arc<PgServers>,
        keys: Option<&Arc<PgServers>>,
        preference: ReadFrom,
    ) -> Result<Self, PostgresError> {
        let main = ReplicaPoller::start(main, preference)?;
        // Read keys from their primary: a standby of the key database could lack the key of an object that is already visible.
        let keys = keys.map_or_else(|| Ok(Arc::clone(&main)), |keys| ReplicaPoller::start(keys, ReadFrom::Primary))?;
        Ok(Self { main, keys })
    }

    /// Reads see every commit that is older than this. About 0.1 s when all is well, with or without a writer. It grows while
    /// neither the primary nor all of its standbys answer, and is [`Duration::MAX`] if unknown. The store does not refuse reads by itself.
    pub fn lag(&self) -> Duration {
        self.main.lag().max(self.keys.lag())
    }

    /// Whether a primary answers. If not, the database is failing over or this process is cut off from it.
    pub fn sees_primary(&self) -> bool {
        self.main.is_primary_reachable() && self.keys.is_primary_reachable()
    }

    /// The number of rejected write attempts. A request that caused one must be sent to the writer.
    pub fn refused_writes(&self) -> u64 {
        self.main.refused_writes.load(Ordering::SeqCst) + self.keys.refused_writes.load(Ordering::SeqCst)
    }

    /// The epoch of the latest writer.
    pub fn epoch(&self) -> u64 {
        self.main.epoch()
    }

    /// The server that is read, as the settings name it.
    pub fn host(&self) -> &str {
        self.main.pool.host()
    }

    /// Waits until reads see everything that was committed before this call. Returns whether that happened within `timeout`.
    pub fn catch_up(&self, timeout: Duration) -> bool {
        let now = Instant::now();
        self.main.wait_until_current(now, timeout) && self.keys.wait_until_current(now, timeout)
    }

    /// Calls `listener` on a polling thread after the writer has committed anything. It must not block.
    pub fn on_change(&self, listener: impl Fn(&ReplicaChanges) + Send + Sync + 'static) {
        self.main.subscribe(Box::new(listener));
    }

    /// The hub's files, for reading.
    pub fn files(&self) -> PostgresFiles {
        PostgresFiles(self.databases().main)
    }

    pub(crate) fn databases(&self) -> Databases {
        Databases { main: PgTables::Reader(Arc::clone(&self.main)), keys: PgTables::Reader(Arc::clone(&self.keys)) }
    }
}
