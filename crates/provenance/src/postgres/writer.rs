//! The writer of one database: its lock, its epoch, its commits, and the rows that it has read ahead in one round trip
//! for a caller that is about to read them one by one.
//!
//! The lock has its own session, which the server ends if it is idle for too long. The lock only elects the writer. A former writer
//! is excluded by the epoch, which is raised in the lock's session and checked by every commit.
//!
//! Prefetching never changes a result. All commits pass through this process, and each first invalidates the prefixes that it
//! touches. A prefix is registered before it is read, and never during a commit that touches it, so a late response cannot restore
//! stale rows.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use cresset_protocol::codec;
use parking_lot::{Condvar, Mutex};

use super::connection::{CONNECT_TIMEOUT, Connection, PgSession, PgSessionError, READ_TIMEOUT, WRITE_TIMEOUT};
use super::layout::{self, COUNTERS, LAYOUT, STATE};
use super::servers::{ConnectionPurpose, PgServers, Pool, SILENCE_MAX, check_primary};
use super::writes::{CommitCounters, Durability, PostgresBatch, TouchedKeys};
use crate::error::PostgresError;
use crate::schema::range_end;

const RENEWAL_PERIOD: Duration = Duration::from_secs(1);
/// SQLSTATE classes that do not end the lease: invalid data, insufficient resources, limit exceeded.
const HARMLESS: [&str; 3] = ["22", "53", "54"];
/// The commit timeout grows by one second per this many bytes.
const BYTES_PER_SECOND_MIN: usize = 256 << 10;

/// The reason why a writer lease ended, shared by the writers of the main and key databases.
#[derive(Default)]
pub(super) struct LeaseLoss {
    reason: Mutex<Option<String>>,
    happened: Condvar,
}

pub(crate) struct PgWriter {
    pub(super) pool: Pool,
    pub(super) prefetched: PrefetchRegistry,
    epoch: i64,
    /// The value of `synchronous_commit` for replicated commits.
    synchronous_commit: &'static str,
    /// One commit at a time: none can follow one whose outcome is unknown.
    commits: Mutex<(Connection, CommitCounters)>,
    /// When the lock was last known to be held.
    renewed: Arc<Mutex<Instant>>,
    renewal: Mutex<Option<JoinHandle<()>>>,
    pub(super) loss: Arc<LeaseLoss>,
    /// Why the last attempt left erased rows in the server's files.
    pub(super) scrub_failure: Mutex<Option<PostgresError>>,
}

impl LeaseLoss {
    pub(super) fn wait(&self, timeout: Duration) -> Option<String> {
        let mut reason = self.reason.lock();
        self.happened.wait_while_for(&mut reason, |reason| reason.is_none(), timeout);
        reason.clone()
    }

    /// Records why the lease was lost, unless a reason is already set. Returns the recorded reason.
    fn record_first_reason(&self, reason: String) -> String {
        let first = self.reason.lock().get_or_insert(reason).clone();
        self.happened.notify_all();
        first
    }
}

impl PgWriter {
    /// Tries to make this process the only writer of a PostgreSQL database that several processes of a hub share.
    /// Returns `None` if another one holds the writer's lock.
    ///
    /// Each new writer raises a counter, the epoch, which every commit checks. That shuts out a former writer that
    /// has not yet noticed its replacement. If we lose the lock later, this is reported through `loss`.
    pub(super) fn try_acquire(
        servers: &Arc<PgServers>,
        loss: &Arc<LeaseLoss>,
    ) -> Result<Option<Arc<Self>>, PostgresError> {
        // Find the primary, and check that it is configured safely enough to hold the hub's log.
        let session = servers.connect_to_primary()?;
        let status = check_primary(servers, &session)?;

        // Commits must be durable, so use at least `on`. Keep the server's setting only if it is stricter.
        let synchronous_commit = if status.synchronous_commit == "remote_apply" { "remote_apply" } else { "on" };
        let Some(epoch) = lock_and_raise_epoch(servers, &session, synchronous_commit)? else { return Ok(None) };
        let renewed = Arc::new(Mutex::new(Instant::now()));

        // `session` only holds the lock. Reads and commits use other connections to the same server.
        let pool = Pool::new(servers, session.server, Some(epoch));
        let connection = pool.connect(session.server, ConnectionPurpose::Write)?;
        let commits = Mutex::new((connection, CommitCounters::new(epoch.unsigned_abs())));

        // The server ends an idle session, which frees the lock. A thread keeps it active, and updates `renewed`.
        let renewal = spawn_lock_renewal(session, epoch, Arc::clone(loss), Arc::clone(&renewed))?;

        Ok(Some(Arc::new(Self {
            pool,
            prefetched: PrefetchRegistry::default(),
            epoch,
            synchronous_commit,
            commits,
            renewed,
            renewal: Mutex::new(Some(renewal)),
            loss: Arc::clone(loss),
            scrub_failure: Mutex::default(),
        })))
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.epoch.unsigned_abs()
    }

    pub(super) fn detect_lease_loss(&self) -> Option<String> {
        // If the process was suspended, the lock may have expired before the renewal thread has had a chance to notice.
        if self.renewed.lock().elapsed() >= SILENCE_MAX {
            return Some(
                self.loss.record_first_reason(format!("the lock was not renewed for {} s", SILENCE_MAX.as_secs())),
            );
        }
        self.loss.reason.lock().clone()
    }

    pub(super) fn ensure_lease_held(&self) -> Result<(), PostgresError> {
        match self.detect_lease_loss() {
            Some(reason) => Err(PostgresError::Lost { reason }),
            None => Ok(()),
        }
    }

    /// Waits for the commit in progress. If this succeeds, nothing that was read before came from a commit with an unknown outcome.
    pub(super) fn ensure_reads_were_committed(&self) -> Result<(), PostgresError> {
        drop(self.commits.lock());
        self.ensure_lease_held()
    }

    /// Writes a batch in one transaction. If its outcome is unknown, the lease is lost.
    pub(super) fn commit(&self, mut writes: PostgresBatch, durability: Durability) -> Result<(), PostgresError> {
        let mut commits = self.commits.lock();
        self.ensure_lease_held()?;

        // Readers poll these counters to learn what has changed.
        let (connection, counters) = &mut *commits;
        counters.record_commit_changes(&writes);
        writes.put_or_delete(STATE, COUNTERS, Some(&codec::encode(&*counters)));

        let is_replicated = durability == Durability::Replicated;
        let epoch = self.epoch;
        let synchronous_commit = if is_replicated { self.synchronous_commit } else { "off" };
        let single_server = self.pool.servers.single_server;
        let timeout = WRITE_TIMEOUT + Duration::from_secs((writes.bytes() / BYTES_PER_SECOND_MIN) as u64);

        // The lease must be lost before rows that this commit may have changed can be prefetched again.
        self.prefetched.invalidate_and_commit(writes, |writes| {
            let outcome = connection.run_job_with_timeout(timeout, move |session| {
                writes.execute_in_transaction(session, epoch, synchronous_commit)?;
                if is_replicated { check_fsync_and_replication_enabled(session, single_server) } else { Ok(()) }
            });
            outcome.map_err(|error| self.abandon_lease_unless_harmless(error))
        })
    }

    /// Gives up the lease, unless the server has rolled the transaction back for a harmless reason.
    fn abandon_lease_unless_harmless(&self, error: PgSessionError) -> PostgresError {
        if error.is_rolled_back && error.has_sqlstate_class(&HARMLESS) {
            return PostgresError::Statement { detail: error.detail };
        }
        PostgresError::Lost {
            reason: self.loss.record_first_reason(format!("a commit was not confirmed: {}", error.detail)),
        }
    }

    pub(super) fn release_lease(&self) {
        self.loss.record_first_reason("the lease was released".to_owned());
        if let Some(renewal) = self.renewal.lock().take() {
            drop(renewal.join());
        }
    }
}

impl Drop for PgWriter {
    fn drop(&mut self) {
        self.release_lease();
    }
}

/// Starts the thread that keeps the lock's session alive.
fn spawn_lock_renewal(
    session: Connection,
    epoch: i64,
    loss: Arc<LeaseLoss>,
    renewed: Arc<Mutex<Instant>>,
) -> Result<JoinHandle<()>, PgSessionError> {
    let thread = std::thread::Builder::new().name("postgres-lease".into());
    Ok(thread.spawn(move || keep_lock_alive(&session, epoch, &loss, &renewed))?)
}

/// Takes the lock and returns the new epoch. Once that is replicated, so is everything that earlier writers left.
fn lock_and_raise_epoch(
    servers: &PgServers,
    connection: &Connection,
    level: &'static str,
) -> Result<Option<i64>, PostgresError> {
    let Some(layout) = lock_and_create_tables(servers, connection, level)? else { return Ok(None) };
    if layout > LAYOUT {
        return Err(PostgresError::NewerLayout { found: layout });
    }

    // Every commit checks the epoch, so raising it shuts out all former writers.
    let single_server = servers.single_server;
    Ok(connection.run_job_with_timeout(WRITE_TIMEOUT, move |session| {
        let epoch =
            session.execute_and_commit("UPDATE writer SET epoch = epoch + 1 RETURNING epoch", &[])?.try_get(0)?;
        check_fsync_and_replication_enabled(session, single_server).map(|()| Some(epoch))
    })?)
}

/// Takes the PostgreSQL advisory lock that elects one process as the database's writer, and creates missing tables.
///
/// Returns the version of the tables' layout, or `None` if another process holds the lock. The lock lasts as long
/// as the session of `connection`. `level` is the `synchronous_commit` setting for that session.
fn lock_and_create_tables(
    servers: &PgServers,
    connection: &Connection,
    level: &'static str,
) -> Result<Option<i32>, PgSessionError> {
    // The job runs on the connection's own thread, so it needs owned values.
    let lock_key = derive_lock_key(servers);
    let schema = servers.schema.clone();
    let writer_application = servers.application_name(ConnectionPurpose::Write);

    connection.run_job_with_timeout(WRITE_TIMEOUT, move |session| {
        // If this process stalls, the server ends the idle session, which frees the lock.
        let silence = SILENCE_MAX.as_millis();
        let settings = format!("SET idle_session_timeout = {silence}; SET synchronous_commit = {level}");
        session.client.batch_execute(&settings)?;

        // This does not wait: if the lock is taken, another process is the writer.
        let has_lock: bool = session.query_one("SELECT pg_try_advisory_lock($1)", &[&lock_key])?.try_get(0)?;
        if !has_lock {
            return Ok(None);
        }

        // A former writer that stalled in mid-transaction would block our takeover. End its sessions, which we
        // recognise by their application name.
        let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE application_name = $1 AND datname = current_database() AND usename = current_user";
        session.query(sql, &[&writer_application])?;

        layout::create_missing_tables(session, &schema).map(Some)
    })
}

/// Derives the number of the advisory lock, which is the same in every process of this hub.
fn derive_lock_key(servers: &PgServers) -> i64 {
    let name_digest = digest(&SHA256, servers.application_name(ConnectionPurpose::Lock).as_bytes());
    i64::from_be_bytes(name_digest.as_ref().first_chunk().copied().unwrap_or_default())
}

/// Called after a commit, because a reload that drops the synchronous standby releases waiting commits without a warning.
fn check_fsync_and_replication_enabled(session: &mut PgSession, single_server: bool) -> Result<(), PgSessionError> {
    let sql =
        "SELECT current_setting('fsync') = 'on' AND ($1 OR trim(current_setting('synchronous_standby_names')) <> '')";
    // Discard the SQLSTATE, because this error does not mean that the commit was rolled back.
    let row = session.query_one(sql, &[&single_server]).map_err(|fault| PgSessionError::new(fault.detail))?;
    if row.try_get(0)? { Ok(()) } else { Err(PgSessionError::new("fsync or synchronous replication was turned off")) }
}

/// Keeps the lock's session busy until the lease ends.
fn keep_lock_alive(session: &Connection, epoch: i64, loss: &LeaseLoss, renewed: &Mutex<Instant>) {
    while loss.wait(RENEWAL_PERIOD).is_none() {
        let sent_at = Instant::now();
        let current = session.run_job_with_timeout(READ_TIMEOUT, |session| {
            Ok(session.query_one("SELECT epoch FROM writer", &[])?.try_get::<_, i64>(0)?)
        });
        match current {
            Ok(current) if current == epoch => *renewed.lock() = sent_at,
            Ok(_) => drop(loss.record_first_reason("another writer has raised the epoch".to_owned())),
            Err(fault) => {
                return drop(loss.record_first_reason(format!("the lock's connection failed: {}", fault.detail)));
            }
        }
    }
    // Closing would unlock, too, but only some time later.
    drop(session.run_job_with_timeout(CONNECT_TIMEOUT, |session| {
        session.query("SELECT pg_advisory_unlock_all()", &[]).map(drop)
    }));
}

/// Prefetch limits per key prefix. A prefix with more or longer rows is read on demand instead.
const ROWS_MAX: usize = 4;
const VALUE_BYTES_MAX: usize = 4 << 10;

pub(crate) type Row = (Vec<u8>, Vec<u8>);

/// Tracks a writer's live sets of prefetched rows.
#[derive(Default)]
pub(super) struct PrefetchRegistry(Mutex<PrefetchState>);

#[derive(Default)]
struct PrefetchState {
    sets: Vec<Weak<PrefetchedRows>>,
    committing: TouchedKeys,
}

/// The prefetched rows for some key prefixes of one column family.
pub(crate) struct PrefetchedRows {
    family: &'static str,
    /// `None` until the server has answered.
    rows: Mutex<BTreeMap<Vec<u8>, Option<Vec<Row>>>>,
}

impl PrefetchRegistry {
    /// Registers prefixes for [`PrefetchedRows::fetch_rows`].
    pub(super) fn register(&self, family: &'static str, prefixes: Vec<Vec<u8>>) -> Arc<PrefetchedRows> {
        let mut rows: BTreeMap<_, _> = prefixes.into_iter().map(|prefix| (prefix, None)).collect();
        let mut state = self.0.lock();
        rows.retain(|prefix, _| !state.committing.may_touch_prefix(family, prefix));
        let set = Arc::new(PrefetchedRows { family, rows: rows.into() });
        state.sets.retain(|set| set.strong_count() > 0);
        state.sets.push(Arc::downgrade(&set));
        set
    }

    /// The rows with a prefix, if exactly this prefix was prefetched.
    pub(super) fn find_rows(&self, family: &str, prefix: &[u8]) -> Option<Vec<Row>> {
        let state = self.0.lock();
        let mut sets = state.sets.iter().filter_map(Weak::upgrade).filter(|set| set.family == family);
        sets.find_map(|set| set.rows.lock().get(prefix)?.clone())
    }

    /// Runs a commit, invalidating the prefixes that it touches. Commits must not overlap.
    pub(super) fn invalidate_and_commit<T>(&self, writes: PostgresBatch, commit: impl FnOnce(PostgresBatch) -> T) -> T {
        let touched = writes.touched_keys();
        let mut state = self.0.lock();
        for set in state.sets.iter().filter_map(Weak::upgrade).filter(|set| touched.may_touch_prefix(set.family, &[])) {
            set.rows.lock().retain(|prefix, _| !touched.may_touch_prefix(set.family, prefix));
        }
        state.committing = touched;
        drop(state);
        let outcome = commit(writes);
        self.0.lock().committing = TouchedKeys::default();
        outcome
    }
}

impl PrefetchedRows {
    /// Reads the prefixes that are still registered.
    pub(super) fn fetch_rows(&self, session: &mut PgSession) -> Result<(), PgSessionError> {
        let starts: Vec<Vec<u8>> = self.rows.lock().keys().cloned().collect();
        let ends: Vec<Vec<u8>> = starts.iter().map(|prefix| range_end(prefix)).collect();

        // Ask for one row too many, and for NULL in place of a long value, to learn which prefixes exceed the
        // limits.
        let sql = format!(
            "SELECT prefix, key, CASE WHEN octet_length(value) <= {VALUE_BYTES_MAX} THEN value END
             FROM unnest($1::bytea[], $2::bytea[]) AS wanted (prefix, bound),
             LATERAL (SELECT key, value FROM rows_{} WHERE key >= prefix AND key < bound ORDER BY key LIMIT {}) found",
            self.family,
            ROWS_MAX + 1
        );
        let response = session.query(&sql, &[&starts, &ends])?;
        let mut complete = group_rows_by_complete_prefix(starts, response)?;

        // A commit during the query has removed the prefixes that it touched, so those get no stale rows.
        for (prefix, rows) in self.rows.lock().iter_mut() {
            *rows = complete.remove(prefix);
        }
        Ok(())
    }
}

/// Groups the rows by prefix, in key order. A prefix that exceeds a limit is left out, and is read on demand.
fn group_rows_by_complete_prefix(
    prefixes: Vec<Vec<u8>>,
    response: Vec<postgres::Row>,
) -> Result<BTreeMap<Vec<u8>, Vec<Row>>, PgSessionError> {
    let mut complete: BTreeMap<Vec<u8>, Vec<Row>> = prefixes.into_iter().map(|prefix| (prefix, Vec::new())).collect();
    for row in response {
        let prefix: &[u8] = row.try_get(0)?;
        match (complete.get_mut(prefix), row.try_get(2)?) {
            (Some(rows), Some(value)) if rows.len() < ROWS_MAX => rows.push((row.try_get(1)?, value)),
            _ => drop(complete.remove(prefix)),
        }
    }

    for rows in complete.values_mut() {
        rows.sort_unstable();
    }
    Ok(complete)
}
