//! Polls every server of one database, measures how far each is behind the primary, and picks the one to read.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cresset_protocol::codec;
use parking_lot::{Condvar, Mutex};

use super::connection::{CONNECT_TIMEOUT, Connection, PgSessionError};
use super::layout::{COUNTERS, LAYOUT, STATE};
use super::servers::{ConnectionPurpose, PgServers, Pool};
use super::writes::{CommitCounters, ReplicaChanges};
use crate::error::PostgresError;

const POLL_PERIOD: Duration = Duration::from_millis(100);
const RECONNECT_PERIOD: Duration = Duration::from_millis(500);
/// Reads switch away from a server that is unresponsive or lagging for longer than this.
const TOLERANCE: Duration = Duration::from_secs(2);
/// Number of the primary's commit positions kept to measure replication lag: at least one minute's worth.
const HISTORY_MAX: usize = 600;
const COUNTERS_BYTES_MAX: usize = 1 << 16;
/// A primary that fails in the middle of a WAL record leaves its standbys with bytes that they can never replay. Then the proof is that
/// recovery waits for more WAL, which only members of `pg_read_all_stats` can see. A restarted standby has no receive position until it
/// has replayed its own files.
const HAS_REPLAYED: &str = "SELECT coalesce(pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn(), false) OR EXISTS (
    SELECT FROM pg_stat_activity
    WHERE backend_type = 'startup' AND wait_event IN ('RecoveryWalStream', 'RecoveryRetrieveRetryInterval'))";

/// Whether a read-only process prefers the primary or a standby when both are up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadFrom {
    /// The primary: a write is visible as soon as it is acknowledged.
    Primary,
    /// A standby, which takes load off the primary.
    Standby,
}

type Listener = Box<dyn Fn(&ReplicaChanges) + Send + Sync>;

pub(crate) struct ReplicaPoller {
    pub(super) pool: Pool,
    pub(super) refused_writes: AtomicU64,
    preference: ReadFrom,
    state: Mutex<ReplicationState>,
    /// Signalled after each poll.
    polled: Condvar,
    /// Signalled to poll at once.
    poll_requested: Condvar,
    listeners: Mutex<Listeners>,
}

#[derive(Default)]
struct Listeners {
    all: Vec<Listener>,
    last_notified: CommitCounters,
}

struct ReplicationState {
    /// The last poll of each server.
    polls: Vec<Option<Result<ServerPoll, PgSessionError>>>,
    /// Positions of the primary, each with the last time at which it was the newest.
    history: VecDeque<((u64, u64), Instant)>,
    /// The counters of the server that is being read.
    current: CommitCounters,
    /// The latest call of [`ReplicaPoller::wait_until_current`].
    requested_at: Instant,
}

struct ServerPoll {
    started: Instant,
    role: ReadFrom,
    /// Whether the server had replayed every commit that it had received.
    has_replayed: bool,
    layout: i32,
    counters: CommitCounters,
}

impl ReplicaPoller {
    /// Starts one polling thread for each PostgreSQL server, and waits for the first results.
    ///
    /// A read-only process can read from the primary or from a standby, which may lag behind. The polls measure
    /// that lag and choose the server to read from. `preference` says which kind to favour.
    pub(super) fn start(servers: &Arc<PgServers>, preference: ReadFrom) -> Result<Arc<Self>, PostgresError> {
        // One slot for each server's latest result, empty until it has been polled.
        let polls = (0..servers.server_count()).map(|_| None).collect();
        let current = CommitCounters::default();
        let state = ReplicationState { polls, history: VecDeque::new(), current, requested_at: Instant::now() };
        let follower = Arc::new(Self {
            // Reads go to server 0 until the polls choose one. `None`: we are not the writer, so have no epoch.
            pool: Pool::new(servers, 0, None),
            refused_writes: AtomicU64::new(0),
            preference,
            state: Mutex::new(state),
            polled: Condvar::new(),
            poll_requested: Condvar::new(),
            listeners: Mutex::default(),
        });

        // The threads hold weak references, so they end when the poller is dropped.
        for server in 0..servers.server_count() {
            let follower = Arc::downgrade(&follower);
            let servers = Arc::clone(servers);
            let thread = std::thread::Builder::new().name("postgres-follow".into());
            thread.spawn(move || run_poll_loop(&follower, &servers, server)).map_err(PgSessionError::from)?;
        }

        // Without a result we would not know which server is fit to read from.
        follower.wait_for_first_polls(servers)?;
        Ok(follower)
    }

    /// Waits until the newest commit is known or every server was tried. Fails if no server answered, or if the tables
    /// are those of a newer release.
    fn wait_for_first_polls(&self, servers: &PgServers) -> Result<(), PostgresError> {
        let is_starting =
            |state: &mut ReplicationState| state.history.is_empty() && state.polls.iter().any(Option::is_none);
        let mut state = self.state.lock();
        self.polled.wait_while(&mut state, is_starting);

        state.check_any_server_is_usable(servers)
    }

    pub(super) fn lag(&self) -> Duration {
        let state = self.state.lock();
        state.measure_lag(&state.current)
    }

    pub(super) fn is_primary_reachable(&self) -> bool {
        self.state.lock().responsive_servers().any(|(_, poll)| poll.role == ReadFrom::Primary)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.state.lock().current.epoch
    }

    pub(super) fn wait_until_current(&self, since: Instant, timeout: Duration) -> bool {
        let mut state = self.state.lock();
        state.requested_at = state.requested_at.max(since);
        self.poll_requested.notify_all();

        let is_behind =
            |state: &mut ReplicationState| state.last_time_up_to_date(&state.current).is_none_or(|at| at < since);
        self.polled.wait_while_for(&mut state, is_behind, timeout.saturating_sub(since.elapsed()));
        let is_current = !is_behind(&mut state);
        drop(state);

        // The caller expects its caches to be current, too.
        self.notify_listeners();
        is_current
    }

    pub(super) fn subscribe(&self, listener: Listener) {
        self.listeners.lock().all.push(listener);
    }

    /// Records the result of polling a server, and directs reads to the server that is now the best.
    fn record_poll_and_reroute_reads(&self, server: usize, poll: Result<ServerPoll, PgSessionError>) {
        let mut state = self.state.lock();
        if let Ok(poll) = &poll
            && poll.role == ReadFrom::Primary
        {
            state.record_primary_position(poll);
        }
        if let Some(slot) = state.polls.get_mut(server) {
            *slot = Some(poll);
        }
        if !self.pool.servers.single_server {
            state.record_furthest_standby_position();
        }

        if let Some((best_server, counters)) = self.choose_server(&state) {
            state.current = counters;
            self.pool.switch_to(best_server);
        }
        drop(state);

        self.polled.notify_all();
        self.notify_listeners();
    }

    /// Prefers a server that is up to date, then one with the preferred role, then the one in use.
    fn choose_server(&self, state: &ReplicationState) -> Option<(usize, CommitCounters)> {
        let current_server = self.pool.server();
        let (server, poll) = state.responsive_servers().min_by_key(|(server, poll)| {
            // If every server lags, choose the one with the most commits.
            let is_lagging = state.measure_lag(&poll.counters) > TOLERANCE;
            let lag_rank = if is_lagging { Some(std::cmp::Reverse(poll.counters.position())) } else { None };
            (lag_rank, poll.role != self.preference, *server != current_server)
        })?;
        Some((server, poll.counters.clone()))
    }

    fn notify_listeners(&self) {
        let mut listeners = self.listeners.lock();
        let current = self.state.lock().current.clone();
        if current != listeners.last_notified {
            let changes = current.changes_since(&listeners.last_notified);
            listeners.last_notified = current;
            listeners.all.iter().for_each(|listener| listener(&changes));
        }
    }
}

impl ReplicationState {
    fn responsive_servers(&self) -> impl Iterator<Item = (usize, &ServerPoll)> {
        let polls = self.polls.iter().enumerate();
        let polls = polls.filter_map(|(server, poll)| Some((server, poll.as_ref()?.as_ref().ok()?)));
        polls.filter(|(_, poll)| poll.started.elapsed() <= TOLERANCE)
    }

    /// Fails if no server has answered, or if the tables are those of a newer release.
    fn check_any_server_is_usable(&self, servers: &PgServers) -> Result<(), PostgresError> {
        let mut newest_layout = None;
        let mut errors = Vec::new();
        for (server, poll) in self.polls.iter().enumerate() {
            match poll {
                Some(Ok(poll)) => newest_layout = newest_layout.max(Some(poll.layout)),
                Some(Err(error)) => errors.push((server, error.clone())),
                None => {}
            }
        }

        match newest_layout {
            Some(found) if found > LAYOUT => Err(PostgresError::NewerLayout { found }),
            Some(_) => Ok(()),
            None => Err(servers.combine_errors(errors)),
        }
    }

    fn record_primary_position(&mut self, poll: &ServerPoll) {
        let position = poll.counters.position();
        // Ignore a former primary, whose position is stale.
        let is_later_primary =
            |other: &ServerPoll| other.role == ReadFrom::Primary && other.counters.epoch > position.0;
        if self.responsive_servers().any(|(_, other)| is_later_primary(other)) {
            return;
        }
        self.record_newest_position(position, poll.started);
    }

    /// Keeps reads going in a failover. Every acknowledged commit is on some standby, so if all servers but one answer as standbys, the
    /// furthest has them all, whether the missing server is dead or only out of reach.
    fn record_furthest_standby_position(&mut self) {
        let polls: Vec<&ServerPoll> = self.responsive_servers().map(|(_, poll)| poll).collect();
        let is_complete = polls.len() + 1 >= self.polls.len()
            && self.polls.len() > 1
            && polls.iter().all(|poll| poll.role == ReadFrom::Standby && poll.has_replayed);
        if !is_complete {
            return;
        }

        let newest_position = polls.iter().map(|poll| poll.counters.position()).max();
        let earliest_start = polls.iter().map(|poll| poll.started).min();
        if let (Some(position), Some(at)) = (newest_position, earliest_start) {
            self.record_newest_position(position, at);
        }
    }

    fn record_newest_position(&mut self, position: (u64, u64), at: Instant) {
        self.history.pop_back_if(|(last, _)| *last == position);
        self.history.push_back((position, at));
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
    }

    /// The last time at which `counters` included all of the primary's commits.
    fn last_time_up_to_date(&self, counters: &CommitCounters) -> Option<Instant> {
        self.history.iter().rev().find(|(position, _)| *position <= counters.position()).map(|(_, at)| *at)
    }

    fn measure_lag(&self, counters: &CommitCounters) -> Duration {
        self.last_time_up_to_date(counters).map_or(Duration::MAX, |at| at.elapsed())
    }
}

/// Polls one server for as long as the follower exists.
fn run_poll_loop(follower: &Weak<ReplicaPoller>, servers: &PgServers, server: usize) {
    let mut open_connection = None;
    let mut was_primary = false;
    loop {
        let connection = open_connection.take().map_or_else(|| servers.connect(server, ConnectionPurpose::Read), Ok);
        let started = Instant::now();
        let polled = connection.and_then(|connection| {
            let polled = poll_server(&connection, started, was_primary)?;
            was_primary = polled.role == ReadFrom::Primary;
            open_connection = Some(connection);
            Ok(polled)
        });

        let Some(follower) = follower.upgrade() else { return };
        follower.record_poll_and_reroute_reads(server, polled);
        let period = if open_connection.is_some() { POLL_PERIOD } else { RECONNECT_PERIOD };
        let is_idle = |state: &mut ReplicationState| open_connection.is_none() || state.requested_at <= started;
        follower.poll_requested.wait_while_for(&mut follower.state.lock(), is_idle, period);
    }
}

fn poll_server(connection: &Connection, started: Instant, was_primary: bool) -> Result<ServerPoll, PgSessionError> {
    let sql = format!(
        "SELECT pg_is_in_recovery(), layout, epoch, (SELECT value FROM rows_{STATE} WHERE key = $1) FROM writer"
    );
    let (is_standby, layout, epoch, row, has_replayed): (bool, i32, i64, Option<Vec<u8>>, bool) = connection
        .run_job_with_timeout(CONNECT_TIMEOUT, move |session| {
            // First, so that the snapshot of the counters includes what was replayed.
            let has_replayed = !was_primary && session.query_one(HAS_REPLAYED, &[])?.try_get(0)?;
            let row = session.query_one(&sql, &[&COUNTERS])?;
            Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?, row.try_get(3)?, has_replayed))
        })?;

    let epoch = epoch.unsigned_abs();
    let counters = row.and_then(|row| codec::decode::<CommitCounters>(&row, COUNTERS_BYTES_MAX).ok());
    // Ignore counters from an earlier epoch: the previous writer's row remains until the new writer's first commit.
    let counters = counters.filter(|counters| counters.epoch == epoch).unwrap_or_else(|| CommitCounters::new(epoch));
    let role = if is_standby { ReadFrom::Standby } else { ReadFrom::Primary };
    Ok(ServerPoll { started, role, has_replayed, layout, counters })
}
