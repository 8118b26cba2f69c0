//! Server-sent events that tell an open page how much has arrived since it was drawn. They carry counts only.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use cresset_alerts::{AlertEntry, Alerts, Author, Filter};
use cresset_ui::{Fields, PageError, Viewer};
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often a quiet stream checks that its session still lasts.
const SESSION_CHECK: Duration = Duration::from_secs(5);
/// Lets a burst of acknowledgements cause one count.
const GATHER_PAUSE: Duration = Duration::from_millis(25);
/// How soon a browser reconnects.
const RETRY: Duration = Duration::from_secs(2);
/// Alerts, and messages, that are counted.
const COUNTED_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Notice {
    /// Alerts, updates and messages of other hubs.
    new: usize,
    /// Alerts whose deadline has passed.
    overdue: usize,
    /// Both, for people; empty if there are none.
    text: String,
}

struct Watcher {
    alerts: Arc<Alerts>,
    viewer: Viewer,
    since: u64,
    changes: watch::Receiver<()>,
    told: Option<Notice>,
}

pub(super) async fn stream(
    State((alerts, closing)): State<(Arc<Alerts>, CancellationToken)>,
    viewer: Viewer,
    query: Fields,
) -> impl IntoResponse {
    let since = query.text("since").parse().unwrap_or_else(|_| viewer.context().hub.now().0);
    let mut changes = alerts.subscribe();
    changes.mark_changed();
    let watcher = Watcher { alerts, viewer, since, changes, told: None };
    let events = futures::stream::unfold((watcher, closing), |(mut watcher, closing)| async move {
        let notice = closing.run_until_cancelled(watcher.next()).await??;
        let event = Event::default().event("alerts").retry(RETRY).json_data(notice).ok()?;
        Some((Ok::<_, Infallible>(event), (watcher, closing)))
    });
    // The header keeps nginx from holding events back.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::default()))
}

impl Watcher {
    /// The next notice that differs from the last, so that a hidden alert causes none. `None` ends the stream.
    async fn next(&mut self) -> Option<Notice> {
        loop {
            let changed = tokio::time::timeout(SESSION_CHECK, self.changes.changed()).await;
            self.viewer = self.viewer.refreshed().await.ok()??;
            let Ok(changed) = changed else { continue };
            changed.ok()?;
            let notice = self.count().await.ok()?;
            if self.told.replace(notice.clone()).as_ref() != Some(&notice) {
                return Some(notice);
            }
            tokio::time::sleep(GATHER_PAUSE).await;
        }
    }

    async fn count(&self) -> Result<Notice, PageError> {
        let author = Author::in_console(&self.viewer.account);
        let since = self.since;
        // Without a read permit: a warning must not queue behind exports.
        let counting = self.alerts.blocking(move |alerts| {
            let reader = &alerts.reader(&author);
            let recent = Filter { open: false, since: Some(since), limit: COUNTED_MAX };
            // What was acknowledged after it came has been seen.
            let is_new = |entry: &&AlertEntry| !entry.own && entry.acknowledged.is_none_or(|at| at < entry.stored);
            let new_alerts = alerts.list(reader, &recent)?.iter().filter(is_new).count();
            let new_messages = alerts.messages(reader, &recent)?.iter().filter(|message| !message.own).count();
            let escalations = alerts.escalations(reader)?;
            let overdue = escalations.iter().filter(|late| late.entry.acknowledge_by >= Some(since)).count();
            Ok::<_, PageError>((new_alerts + new_messages, overdue))
        });
        let (new, overdue) = counting.await?;
        let parts = [(new, "new"), (overdue, "overdue")].into_iter().filter(|(count, _)| *count > 0);
        let text = parts.map(|(count, what)| format!("{count} {what}")).collect::<Vec<_>>().join(", ");
        Ok(Notice { new, overdue, text })
    }
}
