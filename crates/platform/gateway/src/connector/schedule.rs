//! When a connector takes its next step. Nothing here reads a clock.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use tokio::time::Instant;

use super::failure::RETRY_AFTER_MAX;

/// The first pause after a failure. A wake-up does not shorten it.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest pause after a failure, unless the schedule sets another.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Longer pauses are cut to this, so that adding one to an instant cannot overflow.
const PAUSE_MAX: Duration = Duration::from_secs(366 * 86_400);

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
    pub(super) fn schedule_early_retry(&mut self, retry_after: Option<Duration>, now: Instant) {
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
