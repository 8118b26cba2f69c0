//! Console pages for private matching. Queried values and reasons are visible only to operators, and never appear in URLs.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use cresset_alerts::AlertAuthor;
use cresset_gateway::{NavEntry, NavGroup};
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::{
    Form, FormFields, Page, PageError, PageResult, Viewer, parse_object_id, redirect_to, render_with_status, text,
};

use crate::service::MatchingService;
use crate::views::{
    HolderState, HolderView, MatchQueryForm, MatchingOverview, QueryView, ReceivedQuery, ReceivedState, RevealForm,
    Verdict,
};

pub(crate) const MATCHING: NavEntry = NavEntry::new(NavGroup::Search, 60, "Matching", "/matching", "lock");

const ROWS_MAX: usize = 100;
/// How long the form waits for answers before it shows the results.
const WAIT_S: u64 = 3;

type Service = State<Arc<MatchingService>>;

#[derive(Template)]
#[template(path = "overview.html")]
struct OverviewPage {
    page: Page,
    overview: MatchingOverview,
    form: FormFields,
    hubs: Vec<(String, String)>,
}

#[derive(Template)]
#[template(path = "query.html")]
struct QueryPage {
    page: Page,
    query: QueryView,
    form: FormFields,
    /// One option per match: the form value (hub domain and value) and its label.
    choices: Vec<(String, String)>,
}

/// Provides the style and label for the template macro `ui::status`.
trait StatusBadge {
    fn status(&self) -> (&'static str, &'static str);
}

pub(crate) fn routes(matching: Arc<MatchingService>) -> Router {
    Router::new()
        .route("/matching", get(handle_overview).post(handle_submit_query))
        .route("/matching/{id}", get(handle_show_query).post(handle_reveal))
        .route("/matching/{id}/decision", post(approve_or_refuse_query))
        .with_state(matching)
}

async fn handle_overview(State(matching): Service, viewer: Viewer) -> PageResult {
    render_overview_page(matching, &viewer, FormFields::default()).await
}

async fn handle_submit_query(State(matching): Service, viewer: Viewer, Form { mut fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let values = fields.raw("values").lines().map(str::to_owned).collect();
    let form = MatchQueryForm { values, reason: fields.text("reason").to_owned(), to: fields.get_all("to") };
    match matching.submit_query(viewer.account.name.clone(), form).await {
        Ok(id) => {
            matching.wait_for_results(id, WAIT_S).await?;
            redirect_to(&format!("/matching/{}", id.hyphenated()))
        }
        Err(error) => {
            fields.add_service_error("", error)?;
            render_overview_page(matching, &viewer, fields).await
        }
    }
}

async fn handle_show_query(State(matching): Service, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    viewer.require_operator()?;
    let id = parse_object_id(&id)?;
    render_query_page(&matching, &viewer, id, FormFields::default()).await
}

/// Handles the form that reveals a matched value to a hub. Shows the form again if the user can correct the error.
///
/// The private query `id` has shown that another hub knows a value, without that hub learning which. An operator
/// now chooses to disclose the value, in order to ask about it.
async fn handle_reveal(
    State(matching): Service,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { mut fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let id = parse_object_id(&id)?;

    // The chosen option is the hub's domain, a space, and the value.
    let Some((to, value)) = fields.text("match").split_once(' ') else {
        fields.add_error("match", "Choose a value and a hub.");
        return render_query_page(&matching, &viewer, id, fields).await;
    };

    let form = RevealForm { value: value.to_owned(), to: to.to_owned(), text: fields.text_area("text") };
    match matching.reveal_value(&AlertAuthor::from_console_account(&viewer.account), id, form).await {
        // Redirect to the query's page, so that a reload does not send the form again.
        Ok(_) => redirect_to(&format!("/matching/{}", id.hyphenated())),
        Err(error) => {
            fields.add_service_error("", error)?;
            render_query_page(&matching, &viewer, id, fields).await
        }
    }
}

async fn approve_or_refuse_query(
    State(matching): Service,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let id = parse_object_id(&id)?;
    let approves = fields.has("decision", "approve");
    if !approves && !fields.has("decision", "refuse") {
        return Err(PageError::bad_request("Choose whether to approve or to refuse."));
    }
    matching.approve_or_refuse_pending_query(viewer.account.name.clone(), id, approves).await?;
    redirect_to("/matching")
}

async fn render_overview_page(matching: Arc<MatchingService>, viewer: &Viewer, form: FormFields) -> PageResult {
    let mut overview = viewer.read(move |reader| Ok(matching.build_overview(reader, ROWS_MAX)?)).await?;
    if !viewer.may_make_changes() {
        overview.queries.clear();
    }
    let hubs = overview.hubs.iter().map(|peer| (peer.hub.domain.clone(), peer.hub.country_name())).collect();
    let page = viewer.new_page(MATCHING, "Private matching");
    render_with_status(form.status(), &OverviewPage { page, overview, form, hubs })
}

async fn render_query_page(
    matching: &Arc<MatchingService>,
    viewer: &Viewer,
    id: ObjectUuid,
    form: FormFields,
) -> PageResult {
    let mut query = matching.wait_for_results(id, 0).await?;
    query.values.sort_by_key(|value| value.verdict != Verdict::Match);

    let mut choices = vec![(String::new(), "Choose a match".to_owned())];
    for value in &query.values {
        for hub in &value.hubs {
            let label = format!("{} to {}", text::defang(value.value.clone()), hub.country_name());
            choices.push((format!("{} {}", hub.domain, value.value), label));
        }
    }

    let page =
        viewer.new_page(MATCHING, format!("Query for {}", text::format_count_with_noun(query.values.len(), "value")));
    render_with_status(form.status(), &QueryPage { page, query, form, choices })
}

impl StatusBadge for Verdict {
    fn status(&self) -> (&'static str, &'static str) {
        match self {
            Self::Match => ("warn", "Match"),
            // Not green, because no match does not mean that a value is harmless.
            Self::NoMatch => ("info", "No match"),
            Self::Unknown => ("idle", "Unknown"),
        }
    }
}

impl StatusBadge for HolderView {
    fn status(&self) -> (&'static str, &'static str) {
        match self.state {
            HolderState::Match => Verdict::Match.status(),
            HolderState::NoMatch => Verdict::NoMatch.status(),
            HolderState::Waiting => ("idle", "Waiting"),
            HolderState::Refused => ("bad", "Refused"),
            HolderState::Unknown => Verdict::Unknown.status(),
        }
    }
}

impl StatusBadge for ReceivedQuery {
    fn status(&self) -> (&'static str, &'static str) {
        match self.state {
            ReceivedState::Waiting => ("warn", "Waiting for approval"),
            ReceivedState::Sending => ("info", "Being sent"),
            ReceivedState::Answered => ("ok", "Answered"),
            ReceivedState::Refused => ("bad", "Refused"),
            ReceivedState::Unanswered => ("idle", "Not answered"),
        }
    }
}

impl QueryPage {
    fn has_value_with_unknown_verdict(&self) -> bool {
        self.query.values.iter().any(|value| value.verdict == Verdict::Unknown)
    }
}

impl OverviewPage {
    fn may_decide(&self, query: &ReceivedQuery) -> bool {
        self.page.may_act && query.state == ReceivedState::Waiting
    }
}
