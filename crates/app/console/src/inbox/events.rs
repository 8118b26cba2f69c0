//! Server-sent events that tell an open page how much waits in the inbox. They contain counts only.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use cresset_alerts::AlertService;
use cresset_control::inbox::WorkQueue;
use cresset_control::inbox::types::WorkCount;
use cresset_ui::text::format_count_with_noun;
use cresset_ui::{PageError, Viewer};
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often a stream checks its session and the count. An alert wakes it at once.
const CHECK_PERIOD: Duration = Duration::from_secs(3);
/// Debounce delay, so that a burst of acknowledgements causes only one recount.
const GATHER_PAUSE: Duration = Duration::from_millis(25);
const RETRY: Duration = Duration::from_secs(2);

/// The names of the event and of `new` are those that pages opened before an upgrade listen for.
#[derive(Serialize)]
struct CountEvent {
    #[serde(rename = "new")]
    open: usize,
    overdue: usize,
    away: usize,
    /// The counts as display text; empty if nothing waits.
    text: String,
}

struct CountWatcher {
    queue: Arc<WorkQueue>,
    viewer: Viewer,
    alert_changes: watch::Receiver<()>,
    last_sent: Option<WorkCount>,
}

pub(super) async fn stream_counts(
    State((queue, alerts, closing)): State<(Arc<WorkQueue>, Arc<AlertService>, CancellationToken)>,
    viewer: Viewer,
) -> impl IntoResponse {
    let mut alert_changes = alerts.subscribe();
    alert_changes.mark_changed();
    let watcher = CountWatcher { queue, viewer, alert_changes, last_sent: None };
    let events = futures::stream::unfold((watcher, closing), |(mut watcher, closing)| async move {
        let count = closing.run_until_cancelled(watcher.wait_for_changed_count()).await??;
        let event = Event::default().event("alerts").retry(RETRY).json_data(CountEvent::from(count)).ok()?;
        Some((Ok::<_, Infallible>(event), (watcher, closing)))
    });
    // The header disables nginx's response buffering.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::default()))
}

impl CountWatcher {
    /// Waits until the count changes, so that an item hidden from the viewer sends no event. `None` ends the stream.
    async fn wait_for_changed_count(&mut self) -> Option<WorkCount> {
        loop {
            if let Ok(changed) = tokio::time::timeout(CHECK_PERIOD, self.alert_changes.changed()).await {
                changed.ok()?;
            }

            // The stream ends with the session.
            self.viewer = self.viewer.reload().await.ok()??;
            let count = self.count().await.ok()?;
            if self.last_sent.replace(count) != Some(count) {
                return Some(count);
            }
            tokio::time::sleep(GATHER_PAUSE).await;
        }
    }

    async fn count(&self) -> Result<WorkCount, PageError> {
        let queue = self.queue.clone();
        let principal = self.viewer.account.principal();
        self.viewer.run_blocking_for_page(move || Ok(queue.read_as(principal, |reader| queue.count(reader))?)).await
    }
}

impl From<WorkCount> for CountEvent {
    fn from(WorkCount { open, overdue, away }: WorkCount) -> Self {
        let parts = [
            (open, format!("{open} waiting")),
            (overdue, format!("{overdue} overdue")),
            (away, format!("{} away", format_count_with_noun(away, "hub"))),
        ];
        let text = Vec::from_iter(parts.into_iter().filter(|(count, _)| *count > 0).map(|(_, text)| text)).join(", ");
        Self { open, overdue, away, text }
    }
}
