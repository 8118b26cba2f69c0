//! When a connector takes its next step, and how its last one ended or failed. Its runner, operator commands and status
//! reports share this.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use cresset_hub::publish::response::FeedCounts;
use cresset_network::transport::Clock;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use parking_lot::Mutex;
use reqwest::header::{DATE, HeaderMap, HeaderName, RETRY_AFTER};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard, Notify};
use tokio::time::Instant;

use crate::feature::{ConnectorDirection, TargetStatus};
use crate::hub_info::HubInfo;

/// The first pause after a failure. A wake-up does not shorten it.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest pause after a failure, unless the schedule sets another.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Longer pauses are cut to this, so that adding one to an instant cannot overflow.
const PAUSE_MAX: Duration = Duration::from_secs(366 * 86_400);

/// The longest `Retry-After` that is obeyed, so that one wrong header cannot stop a connector for good.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The health and the controls of one connector. Clones share them.
#[derive(Clone)]
pub struct ConnectorHandle(Arc<ConnectorHandleInner>);

struct ConnectorHandleInner {
    clock: Clock,
    /// `None` in tests of the schedule.
    hub: Option<HubInfo>,
    is_manual: bool,
    state: Mutex<ConnectorRunState>,
    /// Held during a step or a command.
    step_lock: AsyncMutex<()>,
    /// Notified when the next step may have become due earlier.
    rescheduled: Notify,
}

struct ConnectorRunState {
    timer: ConnectorTimer,
    /// `status.error` is the error of the last step or command.
    status: TargetStatus,
    problem: Option<Problem>,
}

impl ConnectorHandle {
    /// `kind` is the connector's section of the configuration, and `name` its name there.
    pub fn new(
        hub: &HubInfo,
        kind: &str,
        name: &str,
        direction: ConnectorDirection,
        schedule: ConnectorSchedule,
    ) -> Self {
        let status =
            TargetStatus { kind: kind.to_owned(), name: name.to_owned(), direction, ..TargetStatus::default() };
        Self::with_clock(hub.clock.clone(), Some(hub.clone()), status, schedule)
    }

    pub(super) fn with_clock(
        clock: Clock,
        hub: Option<HubInfo>,
        status: TargetStatus,
        schedule: ConnectorSchedule,
    ) -> Self {
        let timer = ConnectorTimer::new(schedule, Instant::now());
        Self(Arc::new(ConnectorHandleInner {
            clock,
            hub,
            is_manual: schedule.is_manual(),
            state: Mutex::new(ConnectorRunState { timer, status, problem: None }),
            step_lock: AsyncMutex::new(()),
            rescheduled: Notify::new(),
        }))
    }

    /// A restore may have revived the connector's account, or values that were in quarantine.
    pub(super) fn must_wait_after_restore(&self) -> bool {
        self.0.hub.as_ref().is_some_and(HubInfo::is_restore_unconfirmed)
    }

    /// The connector's status, with the last attempt's error or else the one from [`Self::set_item_problem`].
    pub fn status(&self) -> TargetStatus {
        let state = self.0.state.lock();
        TargetStatus { error: state.status.error.clone().or_else(|| state.problem.clone()), ..state.status.clone() }
    }

    /// Why the last step or command failed.
    pub fn last_failure(&self) -> Option<Problem> {
        self.0.state.lock().status.error.clone()
    }

    /// Sets the number of queued items.
    pub fn set_backlog(&self, backlog: u64) {
        self.0.state.lock().status.backlog = backlog;
    }

    /// Sets what became of the rows of a list.
    pub fn set_feed_counts(&self, counts: FeedCounts) {
        self.0.state.lock().status.feed = Some(counts);
    }

    /// Sets or clears an error that affects only individual items. It is reported like a failure, but causes no back-off, and a
    /// successful step does not clear it.
    pub fn set_item_problem(&self, problem: Option<Problem>) {
        self.0.state.lock().problem = problem;
    }

    /// Sets the time of the last success, in POSIX seconds, for a connector that stores it across restarts.
    pub fn set_last_success(&self, time: Option<u64>) {
        self.0.state.lock().status.last_success = time;
    }

    /// Requests a step as soon as possible. This cuts a back-off short, but still honours the peer's `Retry-After`.
    pub fn wake(&self) {
        self.0.state.lock().timer.wake();
        self.0.rescheduled.notify_one();
    }

    /// Runs an operator's command between two steps, whatever the schedule says, and records its outcome in the health. It also works
    /// without [`run`](super::run_connectors_until_stopped). A step must not call it.
    pub async fn run_operator_command<T>(
        &self,
        work: impl Future<Output = Result<T, ConnectorFailure>>,
    ) -> Result<T, ConnectorFailure> {
        let _turn = self.lock_step().await;
        let outcome = work.await;

        let mut state = self.0.state.lock();
        match &outcome {
            Ok(_) => state.timer.clear_backoff(Instant::now()),
            Err(failure) => state.timer.schedule_early_retry(failure.retry_after, Instant::now()),
        }
        state.record_outcome(outcome.as_ref().err(), (self.0.clock)().0);
        self.0.rescheduled.notify_one();
        outcome
    }

    /// How long it is until the next step.
    #[cfg(any(test, feature = "test-util"))]
    pub fn time_until_next_step(&self) -> Duration {
        self.0.state.lock().timer.next_step_time().saturating_duration_since(Instant::now())
    }

    pub(super) fn pause_within_interval(&self, pause: Duration) {
        self.0.state.lock().timer.pause_within_interval(pause, Instant::now());
    }

    pub(super) fn is_manual(&self) -> bool {
        self.0.is_manual
    }

    pub(super) async fn lock_step(&self) -> MutexGuard<'_, ()> {
        self.0.step_lock.lock().await
    }

    pub(super) fn take_trigger(&self) -> Option<StepTrigger> {
        self.0.state.lock().timer.take_trigger(Instant::now())
    }

    /// Returns when a step may be due.
    pub(super) async fn wait_for_next_step(&self) {
        let next = self.0.state.lock().timer.next_step_time();
        let _ = tokio::time::timeout_at(next, self.0.rescheduled.notified()).await;
    }

    pub(super) fn record_step(&self, trigger: StepTrigger, outcome: Result<StepProgress, ConnectorFailure>) {
        let mut state = self.0.state.lock();
        match &outcome {
            Ok(progress) => state.timer.reschedule_after_step(trigger, *progress, Instant::now()),
            Err(failure) => state.timer.schedule_retry_with_backoff(trigger, failure.retry_after, Instant::now()),
        }
        if !matches!(outcome, Ok(StepProgress::Postponed(_))) {
            state.record_outcome(outcome.as_ref().err(), (self.0.clock)().0);
        }
    }
}

impl ConnectorRunState {
    /// Updates the status. Logs only changes, so that an outage produces one log line.
    fn record_outcome(&mut self, failure: Option<&ConnectorFailure>, now: u64) {
        let status = &mut self.status;
        let error = failure.map(|failure| failure.problem.clone());
        if error != status.error {
            let kind = status.kind.as_str();
            let connector = status.name.as_str();
            match &error {
                Some(error) => tracing::warn!(kind, connector, error = error.to_string(), "a connector fails"),
                None => tracing::info!(kind, connector, "a connector works again"),
            }
        }

        if error.is_some() {
            status.failing_since = status.failing_since.or(Some(now));
        } else {
            status.last_success = Some(now);
            status.failing_since = None;
        }
        status.error = error;
    }
}

/// How often a connector runs.
#[derive(Clone, Copy, Debug)]
pub struct ConnectorSchedule {
    every: Duration,
    retry_max: Duration,
}

/// Why a step is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepTrigger {
    /// The hub has started, or the interval or a back-off is over.
    Schedule,
    /// [`ConnectorHandle::wake`](super::ConnectorHandle::wake) was called. The step does not postpone the next scheduled one.
    Wake,
}

/// What a step achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepProgress {
    /// The step succeeded and more work remains, so the next step runs immediately.
    More,
    /// The step succeeded and no work remains.
    Idle,
    /// The step was deferred, and the health status is unchanged. The next step runs within this time.
    Postponed(Duration),
}

impl ConnectorSchedule {
    /// Runs at start-up and then this many seconds after each run; 0 means only on command. After a failure, the delay doubles from
    /// one second up to a minute, or up to the interval if that is shorter.
    pub fn from_interval_s(seconds: u64) -> Self {
        let every = Duration::from_secs(seconds).min(PAUSE_MAX);
        Self { every, retry_max: every.clamp(RETRY_MIN, RETRY_MAX) }
    }

    /// Sets the maximum back-off delay.
    #[must_use]
    pub fn with_retry_max(self, seconds: u64) -> Self {
        Self { retry_max: Duration::from_secs(seconds).clamp(RETRY_MIN, PAUSE_MAX), ..self }
    }

    pub(super) fn is_manual(&self) -> bool {
        self.every.is_zero()
    }
}

pub(super) struct ConnectorTimer {
    schedule: ConnectorSchedule,
    due: Instant,
    /// No step begins earlier, whatever triggers it.
    not_before: Instant,
    is_woken: bool,
    /// The remaining back-off delays; `Some` while steps keep failing.
    backoff: Option<ExponentialBackoff>,
}

impl ConnectorTimer {
    pub(super) fn new(schedule: ConnectorSchedule, now: Instant) -> Self {
        Self { schedule, due: now, not_before: now, is_woken: false, backoff: None }
    }

    pub(super) fn wake(&mut self) {
        self.is_woken = true;
    }

    pub(super) fn next_step_time(&self) -> Instant {
        if self.is_woken { self.not_before } else { self.due.max(self.not_before) }
    }

    /// Returns and consumes the trigger if a step is due.
    pub(super) fn take_trigger(&mut self, now: Instant) -> Option<StepTrigger> {
        if now < self.next_step_time() {
            return None;
        }
        self.is_woken = false;
        Some(if now < self.due { StepTrigger::Wake } else { StepTrigger::Schedule })
    }

    pub(super) fn reschedule_after_step(&mut self, trigger: StepTrigger, progress: StepProgress, now: Instant) {
        match (progress, trigger) {
            (StepProgress::More, StepTrigger::Schedule) => self.due = now,
            (StepProgress::More, StepTrigger::Wake) => self.is_woken = true,
            (StepProgress::Idle, StepTrigger::Schedule) => self.due = now + self.schedule.every,
            (StepProgress::Idle, StepTrigger::Wake) => {}
            (StepProgress::Postponed(pause), StepTrigger::Schedule) => self.due = now + pause.min(PAUSE_MAX),
            (StepProgress::Postponed(pause), StepTrigger::Wake) => self.due = self.due.min(now + pause.min(PAUSE_MAX)),
        }
        if !matches!(progress, StepProgress::Postponed(_)) {
            self.backoff = None;
        }
    }

    pub(super) fn schedule_retry_with_backoff(
        &mut self,
        trigger: StepTrigger,
        retry_after: Option<Duration>,
        now: Instant,
    ) {
        let retry_max = self.schedule.retry_max;
        let pauses = ExponentialBuilder::default().with_min_delay(RETRY_MIN).with_max_delay(retry_max);
        let backoff = self.backoff.get_or_insert_with(|| pauses.without_max_times().build());
        let retry = now + backoff.next().unwrap_or(retry_max);
        self.due = if trigger == StepTrigger::Wake { self.due.min(retry) } else { retry };
        self.delay_next_step(retry_after, now);
    }

    /// The peer is responding again, so clear the back-off and any `Retry-After`.
    pub(super) fn clear_backoff(&mut self, now: Instant) {
        self.backoff = None;
        self.not_before = now;
    }

    /// Schedules an early retry, so that the status does not show the failure for a whole interval.
    fn schedule_early_retry(&mut self, retry_after: Option<Duration>, now: Instant) {
        self.due = self.due.min(now + self.schedule.retry_max);
        self.delay_next_step(retry_after, now);
    }

    /// Lets no step begin within `pause`, or within the interval if that is shorter.
    pub(super) fn pause_within_interval(&mut self, pause: Duration, now: Instant) {
        self.not_before = self.not_before.max(now + pause.min(self.schedule.every));
    }

    fn delay_next_step(&mut self, retry_after: Option<Duration>, now: Instant) {
        let pause = retry_after.unwrap_or_default().clamp(RETRY_MIN, RETRY_AFTER_MAX);
        self.not_before = self.not_before.max(now + pause);
    }
}

/// Why a step failed. `?` converts any [`Diagnostic`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectorFailure {
    /// Shown to operators, so it must contain no shared content or secrets.
    pub problem: Problem,
    /// How long the peer asks not to be contacted.
    pub retry_after: Option<Duration>,
}

impl ConnectorFailure {
    /// A failure that is retried with the usual back-off.
    pub fn new(cause: &impl Diagnostic) -> Self {
        Self { problem: cause.problem(), retry_after: None }
    }

    /// Sets the delay that [`parse_retry_after`] parsed from the response.
    #[must_use]
    pub fn with_retry_after(self, retry_after: Option<Duration>) -> Self {
        Self { retry_after, ..self }
    }

    pub(super) fn panic_error() -> Self {
        Problem::hinted("internal error", "the hub's log has the details; please report them as a bug").into()
    }
}

impl Display for ConnectorFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem.fmt(formatter)
    }
}

impl<E: Diagnostic> From<E> for ConnectorFailure {
    fn from(error: E) -> Self {
        Self::new(&error)
    }
}

/// The `Retry-After` of a response, given in seconds or as a date (RFC 9110, section 10.2.3), up to [`RETRY_AFTER_MAX`].
pub fn parse_retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).map(str::trim);
    let date = |text: &str| DateTimeParser::new().parse_timestamp(text).ok();

    let value = text(RETRY_AFTER).filter(|value| !value.is_empty())?;
    let seconds = if value.bytes().all(|byte| byte.is_ascii_digit()) {
        value.parse().unwrap_or(u64::MAX)
    } else {
        // Prefer the server's `Date` header, because our clock may differ.
        let now = text(DATE).and_then(date).unwrap_or_else(Timestamp::now);
        u64::try_from(date(value)?.as_second() - now.as_second()).unwrap_or(0)
    };
    Some(Duration::from_secs(seconds).min(RETRY_AFTER_MAX))
}
