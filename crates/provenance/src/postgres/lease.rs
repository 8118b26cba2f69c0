//! The lease that makes a process the only writer.

use std::sync::Arc;
use std::time::Duration;

use super::files::PostgresFiles;
use super::scrub;
use super::servers::PgServers;
use super::tables::{Databases, PgTables};
use super::writer::{LeaseLoss, PgWriter};
use crate::error::PostgresError;

/// The right to write: an advisory lock and an epoch. A thread keeps it alive; the server ends it after 20 s of silence.
///
/// Once lost it stays lost, and stores opened with it fail to read and write: drop them, acquire a new lease and open the store again.
/// It is released when the last clone and the last store are dropped.
#[derive(Clone)]
pub struct Lease {
    pub(crate) databases: Databases,
    writers: Vec<Arc<PgWriter>>,
    epoch: u64,
    loss: Arc<LeaseLoss>,
}

impl Lease {
    pub(super) fn try_acquire(
        main: &Arc<PgServers>,
        keys: Option<&Arc<PgServers>>,
    ) -> Result<Option<Self>, PostgresError> {
        let loss = Arc::new(LeaseLoss::default());
        let Some(main) = acquire_writer_and_start_scrubbing(main, &loss)? else { return Ok(None) };
        let keys = match keys {
            Some(keys) => acquire_writer_and_start_scrubbing(keys, &loss)?,
            None => Some(Arc::clone(&main)),
        };
        let Some(keys) = keys else { return Ok(None) };

        let databases =
            Databases { main: PgTables::Writer(Arc::clone(&main)), keys: PgTables::Writer(Arc::clone(&keys)) };
        Ok(Some(Self { databases, epoch: main.epoch(), writers: vec![main, keys], loss }))
    }

    /// Greater than the epoch of every earlier writer.
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The primary, as the settings name it.
    pub fn host(&self) -> &str {
        self.databases.main.pool().host()
    }

    /// Why the lease was lost, if it was. Does not block.
    pub fn lost(&self) -> Option<String> {
        self.writers.iter().find_map(|writer| writer.detect_lease_loss())
    }

    /// Waits up to `timeout` for the lease to be lost, and returns why.
    pub fn wait_lost(&self, timeout: Duration) -> Option<String> {
        self.loss.wait(timeout).or_else(|| self.lost())
    }

    /// Gives the lease up now, so that a standby can take over.
    pub fn release(&self) {
        self.writers.iter().for_each(|writer| writer.release_lease());
    }

    /// Removes erased data keys and rows from the server's files now. Otherwise a background thread does so within two minutes.
    ///
    /// # Errors
    /// [`PostgresError::ErasedRowsKept`] or a database error. The background thread then retries every minute.
    pub fn scrub(&self) -> Result<(), PostgresError> {
        self.writers.iter().try_for_each(|writer| {
            scrub::scrub_and_record_failure(writer, &scrub::load_table_rewrite_requests(writer)?)
        })
    }

    /// The error of the last attempt to remove erased data from the server's files, if it failed. Does not block.
    pub fn scrub_failure(&self) -> Option<PostgresError> {
        self.writers.iter().find_map(|writer| super::lock_ignoring_poison(&writer.scrub_failure).clone())
    }

    /// The hub's files, for reading and writing.
    pub fn files(&self) -> PostgresFiles {
        PostgresFiles(self.databases.main.clone())
    }
}

/// Becomes the writer of one database, and starts the background removal of erased rows from its files.
fn acquire_writer_and_start_scrubbing(
    servers: &Arc<PgServers>,
    loss: &Arc<LeaseLoss>,
) -> Result<Option<Arc<PgWriter>>, PostgresError> {
    let Some(writer) = PgWriter::try_acquire(servers, loss)? else { return Ok(None) };
    scrub::spawn_erased_row_scrubber(&writer)?;
    Ok(Some(writer))
}
