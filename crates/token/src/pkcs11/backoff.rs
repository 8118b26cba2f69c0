//! When a failed store may try again.

use std::time::{Duration, Instant};

/// First pause after recovery failed.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Longest pause, so that signing resumes within 5 s of the token's return. Retries send no PIN while the token is absent.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Exponential back-off after a failed recovery. During a pause, calls fail immediately.
#[derive(Default)]
pub(crate) struct Backoff {
    /// The end of the last pause, and the length that the next one doubles.
    last_pause: Option<(Instant, Duration)>,
}

impl Backoff {
    /// The time left in the current pause, if there is one at `now`.
    pub(crate) fn remaining(&self, now: Instant) -> Option<Duration> {
        let (until, _) = self.last_pause?;
        until.checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Starts a pause in which calls fail immediately, and returns the time left. Further failures during a pause do not extend it.
    pub(crate) fn start_pause(&mut self, now: Instant) -> Duration {
        if let Some(left) = self.remaining(now) {
            return left;
        }
        let pause = self.last_pause.map_or(PAUSE_MIN, |(_, last)| (last * 2).min(PAUSE_MAX));
        self.last_pause = Some((now + pause, pause));
        pause
    }

    /// Whether the last attempt failed. Used to avoid repeating log messages.
    pub(crate) fn last_attempt_failed(&self) -> bool {
        self.last_pause.is_some()
    }

    pub(crate) fn reset(&mut self) {
        self.last_pause = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum_and_success_resets_them() {
        let mut now = Instant::now();
        let mut backoff = Backoff::default();
        for expected in [1, 2, 3, 3] {
            assert_eq!(backoff.remaining(now), None);
            assert_eq!(backoff.start_pause(now), Duration::from_secs(expected));
            now += Duration::from_secs(expected);
        }
        backoff.reset();
        assert_eq!(backoff.start_pause(now), PAUSE_MIN);
    }

    #[test]
    fn failures_of_one_moment_count_once() {
        let now = Instant::now();
        let mut backoff = Backoff::default();
        backoff.start_pause(now);
        assert_eq!(backoff.start_pause(now + PAUSE_MIN / 2), PAUSE_MIN / 2);
        assert_eq!(backoff.remaining(now + PAUSE_MIN / 2), Some(PAUSE_MIN / 2));
    }
}
