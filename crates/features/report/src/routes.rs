//! The HTTPS routes below `/report`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, RawQuery, State};
use axum::response::{Html, IntoResponse, Response};
use axum::{Json, Router};
use cresset_gateway::body::read_body;
use cresset_gateway::{Caller, HttpError, HubFeature, NavEntry};
use cresset_hub::access::Extractor;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_policy::ClientKind;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::activity::extract::ActivityExtract;
use crate::draft::DraftChange;
use crate::model::Report;
use crate::request::{REQUEST_BYTES_MAX, ReportRequest};
use crate::selection::ActivitySelection;
use crate::service::{COUNT_WAIT, ReportService};
use crate::{control, pages};

type Service = State<Arc<ReportService>>;
type ExtractedQuery<T> = Result<Query<T>, QueryRejection>;
type Reply = Result<Response, HttpError>;

#[derive(Deserialize)]
struct Paging {
    #[serde(default)]
    page: usize,
}

impl ReportService {
    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn build_openapi() -> OpenApi {
        router().into_openapi()
    }
}

impl HubFeature for ReportService {
    fn extractors(&self) -> Vec<Extractor> {
        vec![Extractor::new::<ActivityExtract>()]
    }

    fn routes(self: Arc<Self>) -> OpenApiRouter {
        router().with_state(self)
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self)
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::REPORT, pages::PARTICIPATION]
    }

    fn styles(&self) -> &'static str {
        concat!(include_str!("../assets/page.css"), include_str!("../assets/report.css"))
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self.context.clone(), self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(
            stop.run_until_cancelled_owned(async move {
                tokio::join!(self.activity.keep_tallies_updated(), self.run_draft_purge_loop())
            })
            .map(drop),
        )
    }
}

impl GatewayData for ReportService {
    fn tables(&self) -> &'static [Table] {
        &[Table::ReportDraft]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        self.draft.search_or_erase_lines(needle, visit)
    }
}

fn router() -> OpenApiRouter<Arc<ReportService>> {
    OpenApiRouter::new()
        .routes(routes!(serve_report_json))
        .routes(routes!(serve_report_html))
        .routes(routes!(list_report_objects))
        .routes(routes!(read_draft, change_draft))
}

/// The situation report, on what the account may see.
///
/// Returns 503 until the hub has finished its first count. Retry later.
#[utoipa::path(method(get, post), path = "/report", tag = "Report", request_body = ReportRequest,
    responses((status = 200, description = "Each figure has its `count`, and the `query` that lists its objects.", body = Object))
)]
async fn serve_report_json(
    State(reports): Service,
    caller: Caller,
    query: ExtractedQuery<ReportRequest>,
    body: Body,
) -> Reply {
    Ok(Json(build_requested_report(&reports, &caller, query, body).await?).into_response())
}

/// The situation report as one printable file.
#[utoipa::path(method(get, post), path = "/report.html", tag = "Report", request_body = ReportRequest,
    responses((status = 200, description = "A self-contained HTML file.", body = String, content_type = "text/html"))
)]
async fn serve_report_html(
    State(reports): Service,
    caller: Caller,
    query: ExtractedQuery<ReportRequest>,
    body: Body,
) -> Reply {
    Ok(Html(build_requested_report(&reports, &caller, query, body).await?.render_html()?).into_response())
}

/// The objects behind a figure of the report.
///
/// Send the figure's `query` as the query string.
#[utoipa::path(get, path = "/report/objects", tag = "Report",
    params(("page" = Option<u64>, Query, description = "The page number, starting at 1. A page has 50 objects, newest first.")),
    responses((status = 200, description = "`total`, `pages` and `objects`.", body = Object))
)]
async fn list_report_objects(
    State(reports): Service,
    caller: Caller,
    RawQuery(query): RawQuery,
    paging: ExtractedQuery<Paging>,
) -> Reply {
    let selection = ActivitySelection::parse(&query.unwrap_or_default())?;
    let page = require_valid_query(paging)?.page;
    Ok(Json(reports.list_objects(caller.principal(), selection, page, COUNT_WAIT).await?).into_response())
}

/// The draft of the situation report, with the entries that can be pinned, dropped or commented on.
///
/// Takes `days`, `until`, `max_tlp` and `shared`, as the report does. Only for the hub's own organisation.
#[utoipa::path(get, path = "/report/draft", tag = "Report",
    responses((status = 200, description = "The texts, their `revision`, the `entries` and `warnings`.", body = Object))
)]
async fn read_draft(State(reports): Service, caller: Caller, query: ExtractedQuery<ReportRequest>) -> Reply {
    require_own_organisation(&caller)?;
    let change = DraftChange { report: require_valid_query(query)?, ..DraftChange::default() };
    Ok(Json(reports.change_and_view_draft(caller.principal(), &change).await?).into_response())
}

/// Changes the draft of the situation report.
///
/// Only for people of the hub's own organisation, and for its systems that may publish. `clear` always needs that permission.
#[utoipa::path(post, path = "/report/draft", tag = "Report", request_body = DraftChange,
    responses((status = 200, description = "The draft after the change.", body = Object))
)]
async fn change_draft(State(reports): Service, caller: Caller, body: Body) -> Reply {
    require_own_organisation(&caller)?;
    if caller.kind != ClientKind::Person && !caller.publishes {
        return Err(HttpError::forbidden("A system needs the permission to publish to change the draft."));
    }
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let change: DraftChange = serde_json::from_slice(&body).map_err(invalid_json_error)?;
    if change.clear && !caller.publishes {
        return Err(HttpError::forbidden("Clearing the draft needs the permission to publish."));
    }
    Ok(Json(reports.change_and_view_draft(caller.principal(), &change).await?).into_response())
}

fn require_own_organisation(caller: &Caller) -> Result<(), HttpError> {
    if !caller.kind.is_own() {
        return Err(HttpError::forbidden("The draft is only for the hub's own organisation."));
    }
    Ok(())
}

fn invalid_json_error(error: serde_json::Error) -> HttpError {
    HttpError::bad_request(format!("The request is invalid: {error}."))
}

async fn build_requested_report(
    reports: &Arc<ReportService>,
    caller: &Caller,
    query: ExtractedQuery<ReportRequest>,
    body: Body,
) -> Result<Report, HttpError> {
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let request: ReportRequest = if body.is_empty() {
        require_valid_query(query)?
    } else {
        serde_json::from_slice(&body).map_err(invalid_json_error)?
    };
    if request.draft {
        require_own_organisation(caller)?;
    }
    let report = reports.build_report(caller.principal(), &request, COUNT_WAIT).await?;
    // Only staff can sign in to the console, so hide its address from other callers.
    Ok(if caller.kind.is_own() { report } else { Report { console: None, ..report } })
}

fn require_valid_query<T>(query: ExtractedQuery<T>) -> Result<T, HttpError> {
    query.map(|Query(query)| query).map_err(|rejection| HttpError::bad_request(rejection.body_text()))
}
