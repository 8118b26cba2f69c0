//! Server-sent events that notify an open page of new and overdue alerts. They contain counts only.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use cresset_alerts::{AlertAuthor, AlertEntry, AlertFilter, AlertService};
use cresset_hub::access::Reader;
use cresset_ui::{FormFields, PageError, Viewer};
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often an idle stream checks that its session is still valid.
const SESSION_CHECK: Duration = Duration::from_secs(5);
/// Debounce delay, so that a burst of acknowledgements causes only one recount.
const GATHER_PAUSE: Duration = Duration::from_millis(25);
const RETRY: Duration = Duration::from_secs(2);
const COUNTED_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct AlertCountEvent {
    /// Number of new alerts, updates and messages from other hubs.
    new: usize,
    /// Alerts whose deadline has passed.
    overdue: usize,
    /// Both counts as display text; empty if both are zero.
    text: String,
}

struct AlertCountWatcher {
    alerts: Arc<AlertService>,
    viewer: Viewer,
    since: u64,
    changes: watch::Receiver<()>,
    last_sent: Option<AlertCountEvent>,
}

pub(super) async fn stream_alert_counts(
    State((alerts, closing)): State<(Arc<AlertService>, CancellationToken)>,
    viewer: Viewer,
    query: FormFields,
) -> impl IntoResponse {
    let since = query.text("since").parse().unwrap_or_else(|_| viewer.context().hub.now().0);
    let mut changes = alerts.subscribe();
    changes.mark_changed();
    let watcher = AlertCountWatcher { alerts, viewer, since, changes, last_sent: None };
    let events = futures::stream::unfold((watcher, closing), |(mut watcher, closing)| async move {
        let notice = closing.run_until_cancelled(watcher.wait_for_changed_counts()).await??;
        let event = Event::default().event("alerts").retry(RETRY).json_data(notice).ok()?;
        Some((Ok::<_, Infallible>(event), (watcher, closing)))
    });
    // The header disables nginx's response buffering.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::default()))
}

impl AlertCountWatcher {
    /// Waits until the counts change, so that an alert hidden from the viewer sends no event. `None` ends the stream.
    async fn wait_for_changed_counts(&mut self) -> Option<AlertCountEvent> {
        loop {
            let changed = tokio::time::timeout(SESSION_CHECK, self.changes.changed()).await;

            // The stream ends with the session.
            self.viewer = self.viewer.reload().await.ok()??;
            let Ok(changed) = changed else { continue };
            changed.ok()?;

            let notice = self.count_new_and_overdue().await.ok()?;
            if self.last_sent.replace(notice.clone()).as_ref() != Some(&notice) {
                return Some(notice);
            }
            tokio::time::sleep(GATHER_PAUSE).await;
        }
    }

    async fn count_new_and_overdue(&self) -> Result<AlertCountEvent, PageError> {
        let author = AlertAuthor::from_console_account(&self.viewer.account);
        let since = self.since;
        // Skip the semaphore that limits concurrent reads, so that an alert does not wait behind exports.
        let counting = self.alerts.run_blocking_with_service(move |alerts| {
            let reader = &alerts.reader(&author);
            let new = count_new_alerts_and_messages(alerts, reader, since)?;
            let overdue = count_overdue_alerts(alerts, reader, since)?;
            Ok::<_, PageError>(AlertCountEvent::new(new, overdue))
        });
        counting.await
    }
}

impl AlertCountEvent {
    fn new(new: usize, overdue: usize) -> Self {
        let parts = [(new, "new"), (overdue, "overdue")].into_iter().filter(|(count, _)| *count > 0);
        let text = parts.map(|(count, what)| format!("{count} {what}")).collect::<Vec<_>>().join(", ");
        Self { new, overdue, text }
    }
}

/// Counts the alerts and messages that other hubs have sent since a time.
fn count_new_alerts_and_messages(alerts: &AlertService, reader: &Reader<'_>, since: u64) -> Result<usize, PageError> {
    let recent = AlertFilter { open: false, since: Some(since), limit: COUNTED_MAX };

    // An alert is no longer new if it was acknowledged after its latest version arrived.
    let is_new = |entry: &&AlertEntry| !entry.own && entry.acknowledged.is_none_or(|at| at < entry.stored);
    let new_alerts = alerts.list(reader, &recent)?.iter().filter(is_new).count();
    let new_messages = alerts.list_messages(reader, &recent)?.iter().filter(|message| !message.own).count();
    Ok(new_alerts + new_messages)
}

/// Counts the alerts that have become overdue since a time.
fn count_overdue_alerts(alerts: &AlertService, reader: &Reader<'_>, since: u64) -> Result<usize, PageError> {
    let escalations = alerts.list_escalations(reader)?;
    Ok(escalations.iter().filter(|late| late.entry.acknowledge_by >= Some(since)).count())
}
