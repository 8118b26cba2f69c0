//! The store in PostgreSQL, for a hub that survives the loss of a server.
//!
//! [`Postgres::try_acquire`] makes a process the writer and returns its [`Lease`]. [`Postgres::follow`] gives any number of other
//! processes a read-only [`Replica`]. Both open a [`Store`](crate::Store) and give access to [`PostgresFiles`]. [`migrate`] moves a store
//! between the back ends. All calls block, and may be made from any thread, including those of an async runtime.
//!
//! Invariants: every write transaction checks the writer's epoch; a commit succeeds only once a synchronous standby has it; after a
//! commit with an unknown outcome the lease is lost, and nothing is read or written through it again. The next lease commits a new
//! epoch, which replicates everything before it.
//!
//! Deliberately absent: failover of PostgreSQL itself, and repair. PostgreSQL's own tools do these.

mod connection;
mod follower;
mod key_slots;
mod layout;
mod lease;
mod replica;
mod servers;
mod tables;
mod writer;
mod writes;

use std::sync::Arc;

use servers::PgServers;

pub use self::servers::{DatabaseSettings, DatabaseStatus, Settings};
pub(crate) use self::tables::{Databases, PagedRows, PgTables, Snapshot};
pub use crate::error::PostgresError;
pub use crate::transfer as migrate;
pub use follower::ReadFrom;
pub(crate) use key_slots::KeySlots;
pub use key_slots::{FILE_BYTES_MAX, FILE_NAME_BYTES_MAX, PostgresFiles};
pub(crate) use layout::FENCES;
pub use lease::Lease;
pub use replica::Replica;
pub(crate) use writer::{PrefetchedRows, Row};
pub use writes::ReplicaChanges;
pub(crate) use writes::{Durability, PostgresBatch};

/// The databases of one hub. Holds no connection; keep it across attempts to become the writer.
#[derive(Clone)]
pub struct Postgres {
    main: Arc<PgServers>,
    keys: Option<Arc<PgServers>>,
}

impl Postgres {
    /// Validates the settings and reads the files that they name. Does not connect.
    ///
    /// # Errors
    /// [`PostgresError::Settings`].
    pub fn new(settings: &Settings) -> Result<Self, PostgresError> {
        settings.validate()?;
        let servers = |database| PgServers::new(database, settings.single_server).map(Arc::new);
        Ok(Self { main: servers(&settings.database)?, keys: settings.key_database.as_ref().map(servers).transpose()? })
    }

    /// Finds the primary of each database and checks its durability settings. Changes nothing.
    ///
    /// # Errors
    /// [`PostgresError::Unsafe`], [`PostgresError::Login`], [`PostgresError::Misconfigured`], [`PostgresError::Unavailable`].
    pub fn check(&self) -> Result<Vec<DatabaseStatus>, PostgresError> {
        let all = std::iter::once(&self.main).chain(&self.keys);
        all.map(|servers| servers::check_primary(servers, &servers.connect_to_primary()?)).collect()
    }

    /// Becomes the writer, or returns `None` while another process is. Runs [`Postgres::check`] and creates missing tables.
    ///
    /// # Errors
    /// As [`Postgres::check`]. A failover can cause any of them for a moment, so a standby should try again.
    pub fn try_acquire(&self) -> Result<Option<Lease>, PostgresError> {
        Lease::try_acquire(&self.main, self.keys.as_ref())
    }

    /// Starts following the writer's changes, read-only.
    ///
    /// # Errors
    /// [`PostgresError::Empty`] before the first writer, [`PostgresError::Login`], [`PostgresError::Unavailable`].
    pub fn follow(&self, preference: ReadFrom) -> Result<Replica, PostgresError> {
        Replica::start(&self.main, self.keys.as_ref(), preference)
    }
}

#[cfg(test)]
mod tests;
