//! When the hub says that there is nothing: how long it looked would tell what is hidden from what is not there.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

const BEAT: Duration = Duration::from_millis(250);

/// Waits for the next whole beat since somebody asked. Whoever measures the answer learns no more than how many there were.
pub(super) async fn wait_for_beat(asked_at: Instant) {
    sleep_until(asked_at + told_after(asked_at.elapsed())).await;
}

fn told_after(looked: Duration) -> Duration {
    let beats = looked.as_millis() / BEAT.as_millis() + 1;
    BEAT * u32::try_from(beats).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_come_in_steps() {
        for (looked, told) in [(0, 250), (249, 250), (250, 500), (300, 500)] {
            assert_eq!(told_after(Duration::from_millis(looked)).as_millis(), told, "{looked}");
        }
    }
}
