//! The lease that makes a process the only writer, and the scrubbing of erased rows that runs while it is held.
//!
//! Deleted bytes survive `VACUUM` in the server's files, so a table with erased rows is rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use postgres::error::SqlState;

use super::connection::{PgSession, PgSessionError};
use super::key_slots::PostgresFiles;
use super::layout::{FILES, KEY_SLOTS, STATE};
use super::servers::{ConnectionPurpose, PgServers};
use super::tables::{Databases, PagedRows, PgTables};
use super::writer::{LeaseLoss, PgWriter};
use super::writes::{DUE, Durability, PostgresBatch};
use crate::error::PostgresError;
use crate::schema::Cf;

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
        self.writers
            .iter()
            .try_for_each(|writer| scrub_and_record_failure(writer, &load_table_rewrite_requests(writer)?))
    }

    /// The error of the last attempt to remove erased data from the server's files, if it failed. Does not block.
    pub fn scrub_failure(&self) -> Option<PostgresError> {
        self.writers.iter().find_map(|writer| writer.scrub_failure.lock().clone())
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
    spawn_erased_row_scrubber(&writer)?;
    Ok(Some(writer))
}

const PERIOD: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(600);
/// Rewriting blocks a table. Larger ones, except those of data keys, are left to autovacuum.
const TABLE_BYTES_MAX: i64 = 64 << 20;

/// A row that asks for a rewrite: its key and the family.
type ScrubRequest = (Vec<u8>, Vec<u8>);

/// Scrubs in the background until the lease ends.
fn spawn_erased_row_scrubber(writer: &Arc<PgWriter>) -> Result<(), PgSessionError> {
    let loss = Arc::clone(&writer.loss);
    let writer = Arc::downgrade(writer);
    std::thread::Builder::new().name("postgres-scrub".into()).spawn(move || {
        // Delay each request by one period, because a table rewrite keeps rows that a running statement can still see.
        let mut waiting = Vec::new();
        while loss.wait(PERIOD).is_none()
            && let Some(writer) = writer.upgrade()
        {
            if let Err(error) = scrub_and_record_failure(&writer, &waiting) {
                tracing::warn!(%error, "erased rows are still in PostgreSQL's files; trying again");
            }
            if let Ok(next) = load_table_rewrite_requests(&writer) {
                waiting = next;
            }
        }
    })?;
    Ok(())
}

fn load_table_rewrite_requests(writer: &Arc<PgWriter>) -> Result<Vec<ScrubRequest>, PostgresError> {
    PagedRows::scan_forward(&PgTables::Writer(Arc::clone(writer)), STATE, DUE, None).collect()
}

/// Rewrites the tables of these requests, and deletes the requests whose rows are gone. The writer remembers a failure, for its status.
fn scrub_and_record_failure(writer: &PgWriter, requests: &[ScrubRequest]) -> Result<(), PostgresError> {
    let outcome = scrub_requested_tables(writer, requests);
    *writer.scrub_failure.lock() = outcome.clone().err();
    outcome
}

/// Rewrites the requested tables, and deletes the requests that are fulfilled. Fails if a table still has erased
/// rows.
fn scrub_requested_tables(writer: &PgWriter, requests: &[ScrubRequest]) -> Result<(), PostgresError> {
    if requests.is_empty() {
        return Ok(());
    }

    let by_family = group_requests_by_known_table(requests);
    let connection = writer.pool.connect(writer.pool.server(), ConnectionPurpose::Write)?;
    let unfinished =
        connection.run_job_with_timeout(TIMEOUT, move |session| rewrite_tables_and_recycle_wal(session, &by_family))?;
    drop(connection);

    // The requests for unfinished tables stay, for the next attempt.
    let mut deletions = PostgresBatch::default();
    for (key, family) in requests {
        if !unfinished.iter().any(|name| name.as_bytes() == family) {
            deletions.put_or_delete(STATE, key, None);
        }
    }
    writer.commit(deletions, Durability::Deferred)?;

    match unfinished.first() {
        Some(family) => Err(PostgresError::ErasedRowsKept { table: format!("rows_{family}") }),
        None => Ok(()),
    }
}

/// Groups the requests' keys by table. The names go into SQL text, so only those of known tables are used.
fn group_requests_by_known_table(requests: &[ScrubRequest]) -> BTreeMap<&'static str, Vec<Vec<u8>>> {
    let mut by_family: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, family) in requests {
        let mut known = Cf::ALL.iter().map(|cf| cf.name()).chain(KEY_SLOTS).chain([FILES]);
        if let Some(family) = known.find(|known| known.as_bytes() == family) {
            by_family.entry(family).or_default().push(key.clone());
        }
    }
    by_family
}

/// Rewrites the table of each family, given with the keys of its requests. Returns those that need another attempt.
fn rewrite_tables_and_recycle_wal(
    session: &mut PgSession,
    by_family: &BTreeMap<&'static str, Vec<Vec<u8>>>,
) -> Result<BTreeSet<&'static str>, PgSessionError> {
    // Waiting for a lock, behind a dump for example, would block everybody else.
    session.client.batch_execute("SET lock_timeout = '2s'")?;
    let mut unfinished = BTreeSet::new();
    for (family, keys) in by_family {
        if !try_vacuum_table(session, family, keys)? {
            unfinished.insert(*family);
        }
    }

    // Erased keys are also in the write-ahead log, so try to recycle it. Without privileges, they stay until normal recycling.
    if by_family.keys().any(|family| KEY_SLOTS.contains(family) && !unfinished.contains(family)) {
        for sql in ["SELECT pg_switch_wal()", "CHECKPOINT"] {
            drop(session.client.batch_execute(sql));
        }
    }
    Ok(unfinished)
}

/// Rewrites a table to remove erased rows from its files. Returns whether `requests` need no further attempt.
///
/// `VACUUM FULL` copies deleted rows that some transaction might still see, and records its horizon as `relfrozenxid`. A request is
/// committed with its erasure or after it, so the rows are gone if every request is older than that horizon.
fn try_vacuum_table(session: &mut PgSession, family: &str, requests: &[Vec<u8>]) -> Result<bool, PgSessionError> {
    let size: i64 = session.query_one(&format!("SELECT pg_table_size('rows_{family}')"), &[])?.try_get(0)?;
    if !KEY_SLOTS.contains(&family) && size > TABLE_BYTES_MAX {
        return Ok(true);
    }
    match session.client.batch_execute(&format!("VACUUM FULL rows_{family}")).map_err(PgSessionError::from) {
        Err(fault) if fault.code == Some(SqlState::LOCK_NOT_AVAILABLE) => return Ok(false),
        rewritten => rewritten?,
    }
    let newer = format!(
        "SELECT FROM rows_{STATE} request, pg_class class
         WHERE class.oid = 'rows_{family}'::regclass AND request.key = ANY ($1) AND age(request.xmin) <= age(class.relfrozenxid)"
    );
    Ok(session.query(&newer, &[&requests])?.is_empty())
}
