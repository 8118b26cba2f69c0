//! The inbox, with its groups and the new hits of saved searches. Server-sent events tell an open page how much waits, and contain
//! counts only.

#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use cresset_alerts::{AlertService, Severity};
use cresset_analysis::pages::SavedSearchCards;
use cresset_analysis::saved::SavedSearches;
use cresset_control::inbox::types::{InboxEntry, InboxGroup, Selection, WorkCount};
use cresset_control::inbox::{WaitingRoom, WorkQueue};
use cresset_gateway::work::{WorkItem, WorkKind, WorkState};
use cresset_tasks::block_in_place;
use cresset_ui::text::{format_count_with_noun, humanise_identifier};
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, render_with_status};
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::handover::{Queue, change_item, show_item};
use crate::navigation;
use crate::release::{DecisionCard, submit_decision};

/// The items of a group that the inbox shows. The group's own page has more.
const GROUP_ITEMS_MAX: usize = 5;

/// How often a stream checks its session and the count. An alert wakes it at once.
const CHECK_PERIOD: Duration = Duration::from_secs(3);
/// How often a stream runs the viewer's saved searches, which costs more than the count.
const SEARCH_PERIOD: Duration = Duration::from_secs(60);
/// Debounce delay, so that a burst of acknowledgements causes only one recount.
const GATHER_PAUSE: Duration = Duration::from_millis(25);
const RETRY: Duration = Duration::from_secs(2);

/// Cancelling `closing` ends the event streams.
pub(crate) fn routes(queue: Arc<WorkQueue>, alerts: Arc<AlertService>, closing: CancellationToken) -> Router {
    Router::new()
        .route("/inbox", get(show_inbox).post(decide_group))
        .route("/inbox/{id}", get(show_item).post(change_item))
        .route("/events", get(stream_counts))
        .with_state((queue, alerts, closing))
}

#[derive(Template)]
#[template(path = "inbox.html")]
struct InboxPage {
    page: Page,
    form: FormFields,
    /// Only those that have entries.
    cards: Vec<Card>,
    omitted: usize,
    /// On the page of a group, the form that settles it.
    decision: Option<DecisionCard>,
    saved: SavedSearchCards,
}

/// A section, or a group of items that wait for one cause.
struct Card {
    heading: String,
    count: usize,
    entries: Vec<InboxEntry>,
    /// The address of the group's page, unless this is that page.
    link: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    Calls,
    Warnings,
    Decisions,
    News,
    AbsentHubs,
    Connections,
    InHand,
}

impl Section {
    const ALL: [Self; 7] =
        [Self::Calls, Self::Warnings, Self::Decisions, Self::News, Self::AbsentHubs, Self::Connections, Self::InHand];

    fn of(item: &WorkItem) -> Self {
        match (item.state, item.kind) {
            (WorkState::InHand | WorkState::Closed, _) => Self::InHand,
            (WorkState::Unread, _) => Self::News,
            (WorkState::Waiting, WorkKind::Escalation) => Self::Calls,
            (WorkState::Waiting, WorkKind::Alert) => Self::Warnings,
            (WorkState::Waiting, WorkKind::AbsentHub) => Self::AbsentHubs,
            (WorkState::Waiting, WorkKind::Connection) => Self::Connections,
            (WorkState::Waiting, _) => Self::Decisions,
        }
    }

    fn heading(&self) -> &'static str {
        match self {
            Self::Calls => "Hubs to call",
            Self::Warnings => "Warnings to acknowledge",
            Self::Decisions => "Requests and decisions",
            Self::News => "To read",
            Self::AbsentHubs => "Absent hubs",
            Self::Connections => "Failing connections",
            Self::InHand => "In hand",
        }
    }
}

/// Shows the inbox, or with `cause` the page of one group.
async fn show_inbox(Extension(queue): Queue, viewer: Viewer, query: FormFields) -> PageResult {
    render_inbox(queue, &viewer, query.optional_text("cause"), FormFields::default()).await
}

async fn decide_group(
    Extension(queue): Queue,
    Extension(room): Extension<Arc<WaitingRoom>>,
    viewer: Viewer,
    Form { fields: mut form, .. }: Form,
) -> PageResult {
    // Without `up_to`, the decision would also cover what the person has not been shown.
    let cause = form.optional_text("cause");
    let up_to = form.text("up_to").parse().map_err(|_| PageError::bad_request("Open the group again."))?;
    let items = Selection { id: None, cause: cause.clone(), up_to: Some(up_to) };
    match submit_decision(room, &viewer, items, &mut form).await? {
        Some(notice) => viewer.redirect_with_notice("/inbox", &notice),
        None => render_inbox(queue, &viewer, cause, form).await,
    }
}

async fn render_inbox(queue: Arc<WorkQueue>, viewer: &Viewer, cause: Option<String>, form: FormFields) -> PageResult {
    let rendering = viewer.look_up(move |viewer, reader| {
        let page = viewer.new_page(navigation::INBOX, "Inbox");
        let inbox = queue.list(reader, cause.as_deref())?;
        let saved = SavedSearchCards::new(viewer.context(), reader, &page)?;

        let mut cards = Vec::new();
        for section in Section::ALL {
            if section == Section::Decisions {
                cards.extend(inbox.groups.iter().map(|group| Card::of_group(group, &inbox.items, cause.is_some())));
            }
            let is_listed = |entry: &&InboxEntry| entry.item.causes.is_empty() && Section::of(&entry.item) == section;
            let entries = Vec::from_iter(inbox.items.iter().filter(is_listed).cloned());
            cards.push(Card { heading: section.heading().to_owned(), count: entries.len(), entries, link: None });
        }
        cards.retain(|card| card.count > 0);

        let group = inbox.groups.into_iter().find(|group| cause.as_ref() == Some(&group.cause));
        let decision = group.map(|group| DecisionCard::for_group(viewer, form.clone(), group));
        render_with_status(form.status(), &InboxPage { page, form, cards, omitted: inbox.omitted, decision, saved })
    });
    rendering.await
}

impl Card {
    fn of_group(group: &InboxGroup, all: &[InboxEntry], is_own_page: bool) -> Self {
        let mut entries = Vec::from_iter(all.iter().filter(|entry| entry.item.causes.contains(&group.cause)).cloned());
        if is_own_page {
            return Self { heading: name_cause(&group.cause), count: group.count, entries, link: None };
        }

        // What a colleague has taken or annotated is a message to the next shift, so it comes first.
        entries.sort_by_key(|entry| entry.owner.is_none() && entry.notes.is_empty());
        entries.truncate(GROUP_ITEMS_MAX);
        let query = url::form_urlencoded::Serializer::new(String::new()).append_pair("cause", &group.cause).finish();
        Self { heading: name_cause(&group.cause), count: group.count, entries, link: Some(format!("/inbox?{query}")) }
    }

    fn name_link(&self) -> String {
        format!("Decide on {}", format_count_with_noun(self.count, "item"))
    }
}

/// Turns `second-person:energy` into `Second person: energy`.
fn name_cause(cause: &str) -> String {
    match cause.split_once(':') {
        Some((kind, rule)) => format!("{}: {rule}", humanise_identifier(kind)),
        None => humanise_identifier(cause),
    }
}

impl InboxPage {
    /// The CSS classes and the text of a row's badge.
    fn badge(&self, entry: &InboxEntry) -> (&'static str, String) {
        let item = &entry.item;
        match (item.severity, item.kind) {
            (Some(Severity::Critical), _) => ("severity bad solid", "Critical".to_owned()),
            (Some(Severity::High), _) => ("severity bad", "High".to_owned()),
            (Some(Severity::Medium), _) => ("severity warn", "Medium".to_owned()),
            (Some(Severity::Low), _) => ("severity idle", "Low".to_owned()),
            (None, WorkKind::Alert | WorkKind::Escalation) => ("severity", "Sealed".to_owned()),
            (None, WorkKind::Hold) => ("", "On hold".to_owned()),
            (None, WorkKind::AbsentHub) => ("warn", "Away".to_owned()),
            (None, WorkKind::Connection) => ("warn", "Failing".to_owned()),
            (None, kind) => ("", humanise_identifier(kind)),
        }
    }

    /// A TLP:RED alert has no severity here, and must be opened before it is acknowledged.
    fn offers_acknowledgement(&self, entry: &InboxEntry) -> bool {
        self.page.handles_alerts && Section::of(&entry.item) == Section::Warnings && entry.item.severity.is_some()
    }

    fn offers_done(&self, entry: &InboxEntry) -> bool {
        self.page.may_act && Section::of(&entry.item) == Section::InHand
    }

    fn is_unread(&self, entry: &InboxEntry) -> bool {
        entry.item.state == WorkState::Unread
    }

    fn is_absent_hub(&self, entry: &InboxEntry) -> bool {
        entry.item.kind == WorkKind::AbsentHub
    }
}

/// Middleware that takes news out of a person's inbox once their page has been shown. A `POST` to such a page opens its TLP:RED.
///
/// A failure leaves the item in the inbox, and does not cost the page.
pub(crate) async fn mark_shown_news_as_read(
    State(queue): State<Arc<WorkQueue>>,
    viewer: Viewer,
    request: Request,
    next: Next,
) -> Response {
    // Looked up first, so that whatever arrives while the page is drawn stays unread.
    let path = request.uri().path();
    let opens_red = request.method() == Method::POST;
    let unread = block_in_place(|| {
        queue.read_as(viewer.account.principal(), |reader| queue.find_unread_on_page(reader, path, opens_red))
    })
    .unwrap_or_default();

    let response = next.run(request).await;
    let is_shown = response.status().is_success() || response.status().is_redirection();
    if is_shown
        && !unread.is_empty()
        && let Err(error) = block_in_place(|| queue.mark_read(&viewer.account.principal(), &unread))
    {
        tracing::warn!(error = error.message, "cannot mark an item of the inbox as read");
    }
    response
}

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
    /// How many saved searches had new hits when they last ran.
    searches_with_hits: watch::Receiver<usize>,
}

async fn stream_counts(
    State((queue, alerts, closing)): State<(Arc<WorkQueue>, Arc<AlertService>, CancellationToken)>,
    viewer: Viewer,
) -> impl IntoResponse {
    let mut alert_changes = alerts.subscribe();
    alert_changes.mark_changed();
    let (hits_sender, searches_with_hits) = watch::channel(0);
    tokio::spawn(run_saved_searches(viewer.clone(), hits_sender));

    let watcher = CountWatcher { queue, viewer, alert_changes, last_sent: None, searches_with_hits };
    let events = futures::stream::unfold((watcher, closing), |(mut watcher, closing)| async move {
        let count = closing.run_until_cancelled(watcher.wait_for_changed_count()).await??;
        let event = Event::default().event("alerts").retry(RETRY).json_data(CountEvent::from(count)).ok()?;
        Some((Ok::<_, Infallible>(event), (watcher, closing)))
    });
    // The header disables nginx's response buffering.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::default()))
}

/// Counts the saved searches with new hits until the stream ends. It has its own task, so that no alert waits for it.
async fn run_saved_searches(first_viewer: Viewer, count: watch::Sender<usize>) {
    while let Ok(Some(viewer)) = first_viewer.reload().await {
        let saved = SavedSearches::new(viewer.context());
        if let Ok(found) = viewer.read(move |reader| Ok(saved.count_with_new_hits(reader).unwrap_or_default())).await {
            count.send_replace(found);
        }

        if tokio::time::timeout(SEARCH_PERIOD, count.closed()).await.is_ok() {
            return;
        }
    }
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
            let count = block_in_place(|| self.count())?;
            if self.last_sent.replace(count) != Some(count) {
                return Some(count);
            }
            tokio::time::sleep(GATHER_PAUSE).await;
        }
    }

    /// Counts the viewer's work. A saved search with new hits counts as one item.
    fn count(&self) -> Option<WorkCount> {
        let work = self.queue.read_as(self.viewer.account.principal(), |reader| self.queue.count(reader)).ok()?;
        Some(WorkCount { open: work.open + *self.searches_with_hits.borrow(), ..work })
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
