//! Connections for reading. Each is taken for one statement only, so that nested reads cannot exhaust them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::connection::{CONNECT_TIMEOUT, Connection, PgSession, PgSessionError, READ_TIMEOUT};
use super::servers::{ConnectionPurpose, PgServers};

/// Pool size. Small enough for several processes to share PostgreSQL's default limit of 100 connections.
const CONNECTIONS_MAX: usize = 8;

pub(super) struct Pool {
    pub(super) servers: Arc<PgServers>,
    server: AtomicUsize,
    /// Set for a writer, whose reads must come from the primary that it writes to.
    epoch: Option<i64>,
    state: Mutex<PoolState>,
    returned: Condvar,
}

#[derive(Default)]
struct PoolState {
    idle: Vec<Connection>,
    /// Connections in use, by server: those stuck at a failed server must not block the next one.
    busy: Vec<usize>,
}

impl Pool {
    pub(super) fn new(servers: &Arc<PgServers>, server: usize, epoch: Option<i64>) -> Self {
        let servers = Arc::clone(servers);
        let server = AtomicUsize::new(server);
        Self { servers, server, epoch, state: Mutex::default(), returned: Condvar::new() }
    }

    pub(super) fn server(&self) -> usize {
        self.server.load(Ordering::Relaxed)
    }

    pub(super) fn host(&self) -> &str {
        self.servers.host(self.server())
    }

    pub(super) fn switch_to(&self, server: usize) {
        if self.server.swap(server, Ordering::Relaxed) != server {
            self.state.lock().idle.clear();
            self.returned.notify_all();
        }
    }

    /// Runs a job on a pooled connection to the current server. Waits if all connections to that server are in use.
    pub(super) fn run_on_pooled_connection<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut PgSession) -> Result<T, PgSessionError> + Send + 'static,
    ) -> Result<T, PgSessionError> {
        // Claim a place in the pool, and release the lock before talking to the server.
        let mut state = self.wait_for_free_connection_slot()?;
        let server = self.server();
        state.busy.push(server);
        let idle = state.idle.pop().filter(|connection| connection.server == server);
        drop(state);

        let connection = match idle {
            Some(connection) => Ok(connection),
            None => self.connect(server, ConnectionPurpose::Read),
        };
        let outcome =
            connection.and_then(|connection| Ok((connection.run_job_with_timeout(READ_TIMEOUT, job)?, connection)));
        self.release_connection_slot(server, outcome)
    }

    /// Gives a place in the pool back, and keeps the connection for reuse if its job has succeeded.
    fn release_connection_slot<T>(
        &self,
        server: usize,
        outcome: Result<(T, Connection), PgSessionError>,
    ) -> Result<T, PgSessionError> {
        let mut state = self.state.lock();
        if let Some(position) = state.busy.iter().position(|busy| *busy == server) {
            state.busy.swap_remove(position);
        }
        self.returned.notify_one();

        match outcome {
            Ok((value, connection)) => {
                state.idle.push(connection);
                Ok(value)
            }
            Err(error) => {
                // The other connections to this server are probably broken too.
                state.idle.retain(|connection| connection.server != server);
                Err(error)
            }
        }
    }

    /// Locks the pool once the current server has fewer than the maximum of busy connections.
    fn wait_for_free_connection_slot(&self) -> Result<MutexGuard<'_, PoolState>, PgSessionError> {
        let is_full = |state: &mut PoolState| {
            let server = self.server();
            state.busy.iter().filter(|busy| **busy == server).count() >= CONNECTIONS_MAX
        };
        let mut state = self.state.lock();
        self.returned.wait_while_for(&mut state, is_full, READ_TIMEOUT);
        if is_full(&mut state) {
            return Err(PgSessionError::new("all connections are busy"));
        }
        Ok(state)
    }

    /// A connection outside the pool.
    pub(super) fn connect(&self, server: usize, purpose: ConnectionPurpose) -> Result<Connection, PgSessionError> {
        let connection = self.servers.connect(server, purpose)?;
        let epoch = self.epoch;
        connection.run_job_with_timeout(CONNECT_TIMEOUT, move |session| {
            session.client.batch_execute("SET idle_session_timeout = 0")?;
            let sql = "SELECT FROM writer WHERE epoch = $1 AND NOT pg_is_in_recovery()";
            match epoch {
                Some(epoch) if session.query(sql, &[&epoch])?.is_empty() => {
                    Err(PgSessionError::new("the server is no longer this writer's primary"))
                }
                _ => Ok(()),
            }
        })?;
        Ok(connection)
    }
}
