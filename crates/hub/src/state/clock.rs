//! The machine's clocks, and the confirmed clock for work that cannot be undone, such as destruction
//! (`protocol-spec/09-sync.md`, "Confirmed time").
//!
//! The confirmed clock shows the wall clock while that keeps step with the monotonic clock. After a jump ahead, it goes on from the
//! earlier time until peers confirm the new one, or the hub has run for a day. Downtime looks like a jump, and counts
//! as one. It is never ahead of the wall clock, so peers can delay destruction, but never hasten it.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use cresset_network::transport::Clock;
use cresset_protocol::ids::{LogId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use crate::tables::Table;

/// After this much running time, a jump is accepted without peers, so that a lone hub still destroys.
const CONFIRMATION_WAIT_S: u64 = SECONDS_PER_DAY;

/// The machine's clock. A time before 1970 counts as 1970.
pub fn system_clock() -> Clock {
    Arc::new(|| UnixSeconds(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs())))
}

/// Seconds since an arbitrary moment. Setting the wall clock does not affect it.
pub type MonotonicClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The machine's monotonic clock.
pub fn monotonic_clock() -> MonotonicClock {
    let start = Instant::now();
    Arc::new(move || start.elapsed().as_secs())
}

/// A clock that follows a jump of the wall clock only once it is confirmed.
pub struct ConfirmedClock {
    wall: Clock,
    monotonic: MonotonicClock,
    /// The state, and the monotonic time to which it has advanced.
    state: Mutex<(ClockState, u64)>,
}

#[derive(Clone, Copy, Encode, Decode)]
#[cbor(map)]
struct ClockState {
    /// The last confirmed time, plus the running time since.
    #[n(0)]
    expected: u64,
    #[n(1)]
    candidate: Option<Candidate>,
}

/// A time that the wall clock has jumped to. A further jump ahead does not move it, and so gets a wait of its own.
#[derive(Clone, Copy, Encode, Decode)]
#[cbor(map)]
struct Candidate {
    #[n(0)]
    time: u64,
    #[n(1)]
    waited_s: u64,
}

impl ClockState {
    fn confirmed_at(time: UnixSeconds) -> Self {
        Self { expected: time.0, candidate: None }
    }

    /// Adds `elapsed_s` of running time, after which the wall clock shows `wall`.
    fn advance(&mut self, elapsed_s: u64, wall: u64) {
        self.expected = self.expected.saturating_add(elapsed_s);

        if let Some(earlier) = self.candidate.take() {
            let time = earlier.time.saturating_add(elapsed_s).min(wall);
            let waited_s = earlier.waited_s.saturating_add(elapsed_s);
            if waited_s >= CONFIRMATION_WAIT_S {
                self.expected = time;
            } else {
                self.candidate = Some(Candidate { time, waited_s });
            }
        }

        if is_same_time(self.expected, wall) {
            self.candidate = None;
        } else if self.candidate.is_none() {
            self.candidate = Some(Candidate { time: wall, waited_s: 0 });
        }
    }

    fn confirmed_time(&self, wall: u64) -> u64 {
        if self.candidate.is_none() { wall } else { self.expected.min(wall) }
    }
}

impl ConfirmedClock {
    /// Continues from the stored time. Without one, as after an upgrade, the last checkpoint of `log` takes its place.
    pub(crate) fn resume(store: &Store, log: &LogId, wall: Clock, monotonic: MonotonicClock) -> Self {
        // A damaged row must not keep the hub from starting.
        let state = load_state(store).ok().flatten().unwrap_or_else(|| {
            let head = store.logs.head(log).ok().flatten();
            ClockState::confirmed_at(head.map_or_else(|| wall(), |head| head.timestamp))
        });
        let started = monotonic();
        Self { wall, monotonic, state: Mutex::new((state, started)) }
    }

    /// The latest time that is known to have come.
    pub fn now(&self) -> UnixSeconds {
        let (state, wall) = self.advance();
        UnixSeconds(state.confirmed_time(wall))
    }

    /// By how many seconds the wall clock is ahead of [`Self::now`].
    pub fn lag_s(&self) -> u64 {
        let (state, wall) = self.advance();
        wall - state.confirmed_time(wall)
    }

    /// Whether a wait that began at `start` and ends at `end`, both by the wall clock, has really passed. Unlike a
    /// comparison with [`Self::now`], this does not stall a wait that began after the first jump. A further jump does
    /// not count as time waited.
    pub(crate) fn has_wait_ended(&self, start: UnixSeconds, end: UnixSeconds) -> bool {
        let (state, wall) = self.advance();
        let wait_s = end.0.saturating_sub(start.0);
        let has_run_as_long =
            state.candidate.is_some_and(|candidate| candidate.waited_s >= wait_s && end.0 <= candidate.time);
        end.0 <= state.confirmed_time(wall) || has_run_as_long
    }

    /// Whether the wall clock has jumped, in either direction, to a time that is not confirmed.
    pub(crate) fn needs_confirmation(&self) -> bool {
        self.advance().0.candidate.is_some()
    }

    /// Accepts the wall clock if most peers agree with it, and returns whether they do. `None` stands for a peer that
    /// did not answer.
    pub(crate) fn confirm_by_majority(&self, peer_times: &[Option<UnixSeconds>]) -> bool {
        let mut state = self.state.lock();
        let wall = (self.wall)();
        let agreeing = peer_times.iter().flatten().filter(|time| is_same_time(time.0, wall.0)).count();
        if agreeing * 2 <= peer_times.len() {
            return false;
        }

        *state = (ClockState::confirmed_at(wall), (self.monotonic)());
        true
    }

    /// The reading of the monotonic clock.
    pub(crate) fn monotonic_s(&self) -> u64 {
        (self.monotonic)()
    }

    /// Stores the time for the next start. A failure can only delay destruction, so it is merely logged.
    pub(crate) fn save(&self, store: &Store) {
        let (state, _) = self.advance();
        if let Err(error) = Table::ConfirmedClock.open(store).set_cbor("", &state) {
            tracing::debug!(%error, "cannot store the confirmed time");
        }
    }

    /// Brings the state up to date, and returns it with the wall clock's time.
    fn advance(&self) -> (ClockState, u64) {
        let mut guard = self.state.lock();
        let (state, advanced_to) = &mut *guard;
        let wall = (self.wall)().0;
        let monotonic = (self.monotonic)();

        state.advance(monotonic.saturating_sub(*advanced_to), wall);
        *advanced_to = monotonic;
        (*state, wall)
    }
}

/// The confirmed time that the hub stored last, for commands that work while it is stopped.
pub fn load_confirmed_time(store: &Store) -> Result<Option<UnixSeconds>, StoreError> {
    Ok(load_state(store)?.map(|state| UnixSeconds(state.expected)))
}

fn load_state(store: &Store) -> Result<Option<ClockState>, StoreError> {
    Table::ConfirmedClock.open(store).get_cbor_if_readable("")
}

/// Whether two clocks differ by no more than the skew that the protocol allows.
pub(crate) fn is_same_time(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= CLOCK_SKEW_SECONDS_MAX
}
