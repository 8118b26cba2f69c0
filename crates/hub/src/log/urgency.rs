//! Pauses large transfers for urgent objects. They compete for CPU, disk and connection, so a priority alone is not enough.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Roughly the time for an alert to travel from its sender to another hub's webhook.
const PAUSE: Duration = Duration::from_millis(100);

/// When this hub last handled urgent work.
#[derive(Default)]
pub struct UrgentWorkTracker(Mutex<Option<Instant>>);

impl UrgentWorkTracker {
    /// Notes that an urgent object is being published or received.
    pub(crate) fn record_urgent_work(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Waits for the urgent work that is under way. Later work does not prolong the wait, so the caller cannot starve.
    pub async fn wait_for_urgent_work(&self) {
        let end = self.0.lock().map(|noted| noted + PAUSE).filter(|end| *end > Instant::now());
        if let Some(end) = end {
            tokio::time::sleep_until(end).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_recent_urgent_work_is_waited_for() {
        let urgency = UrgentWorkTracker::default();
        assert!(urgency.wait_for_urgent_work().now_or_never().is_some());
        let began = Instant::now();
        urgency.record_urgent_work();
        urgency.wait_for_urgent_work().await;
        assert!(began.elapsed() >= PAUSE);
        assert!(urgency.wait_for_urgent_work().now_or_never().is_some());
    }
}
