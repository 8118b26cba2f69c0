//! The inbox: everything that needs a person's action, sorted by deadline.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_alerts::{AlertEntry, Alerts, Escalation, Filter, MessageEntry};
use cresset_matching::{Matching, ReceivedQuery};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Page, PageResult, Viewer, render};

use crate::alerts::present::{self, ShowAlert, ShowMessage};
use crate::navigation;
use crate::operations::{Queues, Waiting};

const ROWS_MAX: usize = 100;
/// Maximum number of open alerts to scan for missing acknowledgements.
const OPEN_ALERTS_MAX: usize = 2_000;

#[derive(Template)]
#[template(path = "inbox.html")]
struct InboxPage {
    page: Page,
    /// This hub's alerts that other hubs have not acknowledged in time.
    escalations: Vec<Escalation>,
    warnings: Vec<AlertEntry>,
    tasks: Vec<Task>,
    is_cut: bool,
}

/// A request to answer, or something to decide.
struct Task {
    kind: &'static str,
    path: String,
    title: String,
    summary: String,
    tlp: Tlp,
    since: u64,
    due: Option<u64>,
}

/// If `queue` is `None`, the inbox omits items that await a release decision.
pub(crate) fn routes(alerts: Arc<Alerts>, matching: Arc<Matching>, queue: Option<Arc<Queues>>) -> Router {
    Router::new().route("/inbox", get(show)).with_state(Sources { alerts, matching, queue })
}

#[derive(Clone)]
struct Sources {
    alerts: Arc<Alerts>,
    matching: Arc<Matching>,
    queue: Option<Arc<Queues>>,
}

async fn show(State(Sources { alerts, matching, queue }): State<Sources>, viewer: Viewer) -> PageResult {
    let page = viewer.page(navigation::INBOX, "Inbox");
    let context = viewer.context().clone();
    let reading = viewer.read(move |reader| {
        let open = |limit| Filter { open: true, since: None, limit };
        let mut escalations = alerts.escalations(reader)?;
        let mut warnings = alerts.list(reader, &open(OPEN_ALERTS_MAX))?;
        escalations.retain(|escalation| escalation.entry.own);
        warnings.retain(ShowAlert::awaits_acknowledgement);
        warnings.sort_by_key(|entry| (entry.acknowledge_by.unwrap_or(u64::MAX), std::cmp::Reverse(entry.severity())));
        let waiting = queue.map(|queue| queue.waiting(reader, ROWS_MAX + 1)).transpose()?.unwrap_or_default();
        let requests = alerts.messages(reader, &open(ROWS_MAX + 1))?;
        let mut tasks: Vec<Task> = waiting.into_iter().map(Task::from).collect();
        for request in requests {
            let holding =
                request.about.as_deref().map(|about| present::holding(&context, reader, about)).transpose()?;
            let mut task = Task::from(request);
            if let Some(holding) = holding.flatten() {
                let objects = cresset_ui::text::counted(holding.objects.len(), "object");
                task.summary += &format!(" · It reveals a value that is in {objects} of yours");
            }
            tasks.push(task);
        }
        tasks.extend(matching.waiting()?.into_iter().map(|(query, due)| Task::of_query(&query, due)));
        tasks.sort_by_key(|task| (task.due.unwrap_or(u64::MAX), task.since));
        let is_cut = escalations.len().max(warnings.len()).max(tasks.len()) > ROWS_MAX;
        escalations.truncate(ROWS_MAX);
        warnings.truncate(ROWS_MAX);
        tasks.truncate(ROWS_MAX);
        Ok(InboxPage { page, escalations, warnings, tasks, is_cut })
    });
    render(&reading.await?)
}

impl Task {
    fn of_query(query: &ReceivedQuery, due: u64) -> Self {
        Self {
            kind: "Query",
            path: "/matching".to_owned(),
            title: format!("Private matching of up to {} values", query.size),
            summary: format!("{} · Waiting for your approval", query.from.country_name()),
            tlp: Tlp::AmberStrict,
            since: query.at,
            due: Some(due),
        }
    }
}

impl From<Waiting> for Task {
    fn from(item: Waiting) -> Self {
        let parts = [item.source.clone(), cresset_ui::text::sentence(&item.reason)];
        Self {
            kind: item.kind.label(),
            path: item.path(),
            summary: parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" · "),
            title: item.title,
            tlp: item.tlp,
            since: item.since.0,
            due: item.due.map(|due| due.0),
        }
    }
}

impl From<MessageEntry> for Task {
    fn from(request: MessageEntry) -> Self {
        Self {
            kind: request.kind_name(),
            path: request.path(),
            title: request.excerpt(),
            summary: format!("{} · Waiting for your answer", request.from.country_name()),
            tlp: request.tlp,
            since: request.stored,
            due: None,
        }
    }
}
