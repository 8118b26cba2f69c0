//! Polls every server of one database, measures how far each is behind the primary, and picks the one to read.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use cresset_protocol::codec;

use super::connection::{CONNECT_TIMEOUT, Connection, PgSessionError};
use super::layout::{COUNTERS, LAYOUT, STATE};
use super::lock;
use super::pool::Pool;
use super::progress::{CommitCounters, ReplicaChanges};
use super::servers::{ConnectionPurpose, PgServers};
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
    wanted: Condvar,
    listeners: Mutex<Listeners>,
}

#[derive(Default)]
struct Listeners {
    all: Vec<Listener>,
    told: CommitCounters,
}

struct ReplicationState {
    /// The last poll of each server.
    polls: Vec<Option<Result<ServerPoll, PgSessionError>>>,
    /// Positions of the primary, each with the last time at which it was the newest.
    history: VecDeque<((u64, u64), Instant)>,
    /// The counters of the server that is being read.
    current: CommitCounters,
    /// The latest call of `catch_up`.
    wanted: Instant,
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
    pub(super) fn start(servers: &Arc<PgServers>, preference: ReadFrom) -> Result<Arc<Self>, PostgresError> {
        let polls = (0..servers.count()).map(|_| None).collect();
        let current = CommitCounters::default();
        let state = ReplicationState { polls, history: VecDeque::new(), current, wanted: Instant::now() };
        let follower = Arc::new(Self {
            pool: Pool::new(servers, 0, None),
            refused_writes: AtomicU64::new(0),
            preference,
            state: Mutex::new(state),
            polled: Condvar::new(),
            wanted: Condvar::new(),
            listeners: Mutex::default(),
        });
        for server in 0..servers.count() {
            let follower = Arc::downgrade(&follower);
            let servers = Arc::clone(servers);
            let thread = std::thread::Builder::new().name("postgres-follow".into());
            thread.spawn(move || watch(&follower, &servers, server)).map_err(PgSessionError::from)?;
        }
        let is_starting =
            |state: &mut ReplicationState| state.history.is_empty() && state.polls.iter().any(Option::is_none);
        let state =
            follower.polled.wait_while(lock(&follower.state), is_starting).unwrap_or_else(PoisonError::into_inner);
        match state.polls.iter().flatten().flatten().map(|poll| poll.layout).max() {
            Some(found) if found > LAYOUT => return Err(PostgresError::NewerLayout { found }),
            Some(_) => drop(state),
            None => {
                let polls = state.polls.iter().enumerate();
                let faults = polls.filter_map(|(server, poll)| Some((server, poll.as_ref()?.as_ref().err()?.clone())));
                return Err(servers.explain(faults.collect()));
            }
        }
        Ok(follower)
    }

    pub(super) fn lag(&self) -> Duration {
        let state = lock(&self.state);
        state.lag_of(&state.current)
    }

    pub(super) fn sees_primary(&self) -> bool {
        lock(&self.state).answering().any(|(_, poll)| poll.role == ReadFrom::Primary)
    }

    pub(super) fn epoch(&self) -> u64 {
        lock(&self.state).current.epoch
    }

    pub(super) fn catch_up(&self, since: Instant, timeout: Duration) -> bool {
        let mut state = lock(&self.state);
        state.wanted = state.wanted.max(since);
        self.wanted.notify_all();
        let is_behind = |state: &mut ReplicationState| state.complete_at(&state.current).is_none_or(|at| at < since);
        let waited = self.polled.wait_timeout_while(state, timeout.saturating_sub(since.elapsed()), is_behind);
        let is_current = !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out();
        // The caller expects its caches to be current, too.
        self.tell_listeners();
        is_current
    }

    pub(super) fn subscribe(&self, listener: Listener) {
        lock(&self.listeners).all.push(listener);
    }

    fn record(&self, server: usize, poll: Result<ServerPoll, PgSessionError>) {
        let mut state = lock(&self.state);
        if let Some(poll) = poll.as_ref().ok().filter(|poll| poll.role == ReadFrom::Primary) {
            state.record_primary(poll);
        }
        if let Some(slot) = state.polls.get_mut(server) {
            *slot = Some(poll);
        }
        if !self.pool.servers.single_server {
            state.record_standbys();
        }
        let read = self.pool.server();
        let best = state.answering().min_by_key(|(server, poll)| {
            // If every server lags, choose the one with the most commits.
            let behind =
                (state.lag_of(&poll.counters) > TOLERANCE).then(|| std::cmp::Reverse(poll.counters.position()));
            (behind, poll.role != self.preference, *server != read)
        });
        if let Some((server, counters)) = best.map(|(server, poll)| (server, poll.counters.clone())) {
            state.current = counters;
            self.pool.switch_to(server);
        }
        drop(state);
        self.polled.notify_all();
        self.tell_listeners();
    }

    fn tell_listeners(&self) {
        let mut listeners = lock(&self.listeners);
        let current = lock(&self.state).current.clone();
        if current != listeners.told {
            let changes = current.since(&listeners.told);
            listeners.told = current;
            listeners.all.iter().for_each(|listener| listener(&changes));
        }
    }
}

impl ReplicationState {
    fn answering(&self) -> impl Iterator<Item = (usize, &ServerPoll)> {
        let polls = self.polls.iter().enumerate();
        let polls = polls.filter_map(|(server, poll)| Some((server, poll.as_ref()?.as_ref().ok()?)));
        polls.filter(|(_, poll)| poll.started.elapsed() <= TOLERANCE)
    }

    fn record_primary(&mut self, poll: &ServerPoll) {
        let position = poll.counters.position();
        // Ignore a former primary, whose position is stale.
        let is_later_primary =
            |other: &ServerPoll| other.role == ReadFrom::Primary && other.counters.epoch > position.0;
        if self.answering().any(|(_, other)| is_later_primary(other)) {
            return;
        }
        self.record_newest(position, poll.started);
    }

    /// Keeps reads going in a failover. Every acknowledged commit is on some standby, so if all servers but one answer as standbys, the
    /// furthest has them all, whether the missing server is dead or only out of reach.
    fn record_standbys(&mut self) {
        let polls: Vec<&ServerPoll> = self.answering().map(|(_, poll)| poll).collect();
        let is_complete = polls.len() + 1 >= self.polls.len()
            && self.polls.len() > 1
            && polls.iter().all(|poll| poll.role == ReadFrom::Standby && poll.has_replayed);
        let newest =
            polls.iter().map(|poll| poll.counters.position()).max().zip(polls.iter().map(|poll| poll.started).min());
        if let Some((position, at)) = newest.filter(|_| is_complete) {
            self.record_newest(position, at);
        }
    }

    fn record_newest(&mut self, position: (u64, u64), at: Instant) {
        self.history.pop_back_if(|(last, _)| *last == position);
        self.history.push_back((position, at));
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
    }

    /// The last time at which `counters` included all of the primary's commits.
    fn complete_at(&self, counters: &CommitCounters) -> Option<Instant> {
        self.history.iter().rev().find(|(position, _)| *position <= counters.position()).map(|(_, at)| *at)
    }

    fn lag_of(&self, counters: &CommitCounters) -> Duration {
        self.complete_at(counters).map_or(Duration::MAX, |at| at.elapsed())
    }
}

/// Polls one server for as long as the follower exists.
fn watch(follower: &Weak<ReplicaPoller>, servers: &PgServers, server: usize) {
    let mut kept = None;
    let mut was_primary = false;
    loop {
        let connection = kept.take().map_or_else(|| servers.connect(server, ConnectionPurpose::Read), Ok);
        let started = Instant::now();
        let polled = connection.and_then(|connection| {
            let polled = poll(&connection, started, was_primary)?;
            was_primary = polled.role == ReadFrom::Primary;
            kept = Some(connection);
            Ok(polled)
        });
        let Some(follower) = follower.upgrade() else { return };
        follower.record(server, polled);
        let period = if kept.is_some() { POLL_PERIOD } else { RECONNECT_PERIOD };
        let is_idle = |state: &mut ReplicationState| kept.is_none() || state.wanted <= started;
        drop(follower.wanted.wait_timeout_while(lock(&follower.state), period, is_idle));
    }
}

fn poll(connection: &Connection, started: Instant, was_primary: bool) -> Result<ServerPoll, PgSessionError> {
    let sql = format!(
        "SELECT pg_is_in_recovery(), layout, epoch, (SELECT value FROM rows_{STATE} WHERE key = $1) FROM writer"
    );
    let (is_standby, layout, epoch, row, has_replayed): (bool, i32, i64, Option<Vec<u8>>, bool) =
        connection.run(CONNECT_TIMEOUT, move |session| {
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
