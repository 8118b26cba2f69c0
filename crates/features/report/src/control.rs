//! The control routes behind `cresset report`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::reading::resolve_principal;
use cresset_gateway::GatewayContext;
use serde::{Deserialize, Serialize};

use crate::draft::{DraftChange, DraftView};
use crate::listing::ReportObjectPage;
use crate::model::Report;
use crate::request::{REQUEST_BYTES_MAX as REPORT_BYTES_MAX, ReportRequest};
use crate::selection::ActivitySelection;
use crate::service::{Author, COUNT_WAIT, ReportService};

pub(crate) const REPORT_ROUTE: &str = "/v1/report";
pub(crate) const DRAFT_ROUTE: &str = "/v1/report/draft";
pub(crate) const OBJECTS_ROUTE: &str = "/v1/report/objects";

/// `POST /v1/report`
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ControlReportRequest {
    /// Name or id of the account to read as. Defaults to a person in the hub's own organisation.
    pub(crate) account: Option<String>,
    pub(crate) report: ReportRequest,
}

/// `POST /v1/report/draft`
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ControlDraftRequest {
    /// Name or id of the account to read as.
    pub(crate) account: Option<String>,
    pub(crate) change: DraftChange,
}

/// `POST /v1/report/objects`
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ReportObjectsRequest {
    /// Name or id of the account to read as.
    pub(crate) account: Option<String>,
    /// The `query` of one of the report's counts.
    pub(crate) query: String,
    /// The page number, starting at 1.
    pub(crate) page: usize,
}

type Service = State<(GatewayContext, Arc<ReportService>)>;

pub(crate) fn routes(context: GatewayContext, reports: Arc<ReportService>) -> Router {
    Router::new()
        .route(REPORT_ROUTE, post(handle_report))
        .route(DRAFT_ROUTE, post(handle_draft_change))
        .route(OBJECTS_ROUTE, post(handle_list_objects))
        .with_state((context, reports))
}

async fn handle_report(State((context, reports)): Service, body: Body) -> ApiResult<Report> {
    let request: ControlReportRequest = read_json(body, REPORT_BYTES_MAX).await?;
    let principal = resolve_principal(&context, request.account.as_deref())?;
    let report = reports.compose_with_draft(Author::Staff, principal, &request.report, None, COUNT_WAIT).await?.report;

    // The command writes the report's text and file itself, and may not be able to read the operator's catalogues.
    let catalogue = report.locale.operator_source().map(str::to_owned);
    Ok(Json(Report { catalogue, ..report }))
}

async fn handle_draft_change(State((context, reports)): Service, body: Body) -> ApiResult<DraftView> {
    let request: ControlDraftRequest = read_json(body, REPORT_BYTES_MAX).await?;
    let principal = resolve_principal(&context, request.account.as_deref())?;
    Ok(Json(reports.change_and_view_draft(principal, &request.change).await?))
}

async fn handle_list_objects(State((context, reports)): Service, body: Body) -> ApiResult<ReportObjectPage> {
    let request: ReportObjectsRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let principal = resolve_principal(&context, request.account.as_deref())?;
    let selection = ActivitySelection::parse(&request.query)?;
    Ok(Json(reports.list_objects(principal, selection, request.page, COUNT_WAIT).await?))
}
