//! Pads not-found latency against timing attacks: the time of a lookup would tell a hidden object from an absent one.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const STEP: Duration = Duration::from_millis(250);
/// Padding step for searches: much longer than checking a hidden object, yet short enough for one-by-one lookups.
const SEARCH_STEP: Duration = Duration::from_millis(3);

/// Sleeps until the next multiple of 250 ms after `started`.
pub async fn pad_latency(started: Instant) {
    sleep_until(started + round_up_to_step(started.elapsed(), STEP)).await;
}

/// Sleeps until the next multiple of 3 ms after `started`.
pub async fn pad_search_latency(started: Instant) {
    sleep_until(started + round_up_to_step(started.elapsed(), SEARCH_STEP)).await;
}

/// Runs a search, then pads its duration with [`pad_search_latency`], whether it succeeded or failed.
pub async fn search_with_padded_latency<T>(search: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let result = search.await;
    pad_search_latency(started).await;
    result
}

fn round_up_to_step(elapsed: Duration, step: Duration) -> Duration {
    let steps = elapsed.as_millis() / step.as_millis() + 1;
    step * u32::try_from(steps).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_rounded_up_to_a_step() {
        for (elapsed, expected) in [(0, 250), (249, 250), (250, 500), (300, 500)] {
            assert_eq!(round_up_to_step(Duration::from_millis(elapsed), STEP).as_millis(), expected, "{elapsed}");
        }
    }
}
