//! The inbox: everything that needs a person's action, sorted by deadline, and the new hits of their saved searches.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_alerts::{AlertEntry, AlertFilter, AlertService, Escalation, MessageEntry};
use cresset_analysis::pages::SavedSearchCards;
use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_matching::{MatchingService, ReceivedQuery};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Page, PageError, PageResult, Viewer, render};

use crate::alerts::present::{self, ShowAlert, ShowMessage};
use crate::navigation;
use crate::operations::{DecisionQueues, PendingSummary};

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
    tasks: Vec<InboxTask>,
    is_cut: bool,
    saved: SavedSearchCards,
}

/// An inbox row: a request to answer, or a pending decision.
struct InboxTask {
    kind: &'static str,
    path: String,
    title: String,
    summary: String,
    tlp: Tlp,
    since: u64,
    due: Option<u64>,
}

pub(crate) fn routes(sources: InboxSources) -> Router {
    Router::new().route("/inbox", get(show_inbox)).with_state(sources)
}

#[derive(Clone)]
pub(crate) struct InboxSources {
    pub(crate) alerts: Arc<AlertService>,
    pub(crate) matching: Arc<MatchingService>,
    /// If `None`, the inbox omits items that await a release decision.
    pub(crate) queue: Option<Arc<DecisionQueues>>,
}

async fn show_inbox(State(sources): State<InboxSources>, viewer: Viewer) -> PageResult {
    let page = viewer.new_page(navigation::INBOX, "Inbox");
    let context = viewer.context().clone();
    let inbox = viewer.read(move |reader| sources.load_inbox(&context, reader, page)).await?;
    render(&inbox)
}

fn build_open_items_filter(limit: usize) -> AlertFilter {
    AlertFilter { open: true, since: None, limit }
}

impl InboxSources {
    /// Collects everything that waits for the reader, with at most [`ROWS_MAX`] rows in each list.
    fn load_inbox(&self, context: &GatewayContext, reader: &Reader<'_>, page: Page) -> Result<InboxPage, PageError> {
        let mut escalations = self.alerts.list_escalations(&reader.with_red())?;
        escalations.retain(|escalation| escalation.entry.own);

        let mut warnings = self.alerts.list(&reader.with_red(), &build_open_items_filter(OPEN_ALERTS_MAX))?;
        warnings.retain(ShowAlert::awaits_acknowledgement);
        warnings.sort_by_key(|entry| (entry.acknowledge_by.unwrap_or(u64::MAX), std::cmp::Reverse(entry.severity())));

        let mut tasks = self.load_tasks(context, reader)?;

        let is_cut = escalations.len().max(warnings.len()).max(tasks.len()) > ROWS_MAX;
        escalations.truncate(ROWS_MAX);
        warnings.truncate(ROWS_MAX);
        tasks.truncate(ROWS_MAX);

        let saved = SavedSearchCards::new(context, reader, &page)?;
        Ok(InboxPage { page, escalations, warnings, tasks, is_cut, saved })
    }

    /// Lists pending decisions, unanswered requests and private matching queries, the earliest deadline first.
    fn load_tasks(&self, context: &GatewayContext, reader: &Reader<'_>) -> Result<Vec<InboxTask>, PageError> {
        // One row more than the page shows tells the caller that the list is cut.
        let limit = ROWS_MAX + 1;
        let mut tasks = Vec::new();
        if let Some(queue) = &self.queue {
            tasks.extend(queue.list_pending(reader, limit)?.into_iter().map(InboxTask::from));
        }

        for request in self.alerts.list_messages(&reader.with_red(), &build_open_items_filter(limit))? {
            tasks.push(InboxTask::from_request(context, reader, request)?);
        }

        for (query, due) in self.matching.list_pending_approvals()? {
            tasks.push(InboxTask::from_query(&query, due));
        }

        tasks.sort_by_key(|task| (task.due.unwrap_or(u64::MAX), task.since));
        Ok(tasks)
    }
}

impl InboxTask {
    /// Builds the task of answering another hub's request for information.
    fn from_request(context: &GatewayContext, reader: &Reader<'_>, request: MessageEntry) -> Result<Self, PageError> {
        // A request that follows private matching can disclose the matched value.
        let local_matches = present::find_objects_with_disclosed_value(context, reader, &request)?;
        let mut task = Self::from(request);
        if let Some(local_matches) = local_matches {
            let objects = cresset_ui::text::format_count_with_noun(local_matches.objects.len(), "object");
            task.summary += &format!(" · It reveals a value that is in {objects} of yours");
        }
        Ok(task)
    }

    fn from_query(query: &ReceivedQuery, due: u64) -> Self {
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

impl From<PendingSummary> for InboxTask {
    fn from(item: PendingSummary) -> Self {
        let parts = [item.source.clone(), cresset_ui::text::capitalise_first_letter(&item.reason)];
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

impl From<MessageEntry> for InboxTask {
    fn from(request: MessageEntry) -> Self {
        Self {
            kind: request.kind_name(),
            path: request.path(),
            title: request.format_excerpt(),
            summary: format!("{} · Waiting for your answer", request.from.country_name()),
            tlp: request.tlp,
            since: request.stored,
            due: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use cresset_gateway::accounts::AccountKind;
    use cresset_gateway::fixture::{TestGateway, TestPermission};
    use cresset_interop::misp::MISP_MEDIA_TYPE;
    use cresset_ui::fixture::{Browser, account};
    use serde_json::json;

    use crate::fixture::console;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_person_who_only_reads_watches_an_actor_and_gets_its_new_reports() {
        let hub = TestGateway::start().await;
        let person = account(&hub, AccountKind::Person, &[]);
        let browser = Browser::signed_in(console(&hub.context).build_router(), &hub.context, &person);
        assert!(browser.post("/search/saved", &[("topics", "actor:Velvet Heron")]).await.status.is_redirection());
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "<b>Second wave",
            "Tag": [{ "name": "tlp:green" }, { "name": r#"misp-galaxy:threat-actor="Velvet Heron""# }],
        }});
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
        let html = browser.get("/inbox").await.text();
        assert!(html.contains("Second wave") && !html.contains("<b>Second") && !html.contains("Nothing is waiting"));

        let after = |start: &str| html.split(start).nth(1).unwrap().split('"').next().unwrap();
        let read = format!("/search/saved/{}", after(r#"action="/search/saved/"#));
        browser.post(&read, &[("up_to", after(r#"name="up_to" value=""#))]).await;
        let emptied = browser.get("/inbox").await.text();
        assert!(!emptied.contains("Second wave") && emptied.contains("actor:Velvet Heron"));
        browser.post(&read.replace("/read", "/delete"), &[]).await;
        assert!(!browser.get("/inbox").await.text().contains("Velvet Heron"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_red_hit_is_announced_without_its_title() {
        let hub = TestGateway::start().await;
        let person = account(&hub, AccountKind::Person, &[TestPermission::Cleared]);
        let browser = Browser::signed_in(console(&hub.context).build_router(), &hub.context, &person);
        browser.post("/search/saved", &[("text", "heron"), ("red", "yes")]).await;
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "Heron at the plant", "Tag": [{ "name": "tlp:red" }],
        }});
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
        let html = browser.get("/inbox").await.text();
        assert!(html.contains("Opens on request") && !html.contains("the plant"));
    }
}
