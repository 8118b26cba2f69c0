//! The control routes behind `cresset report`.

use std::sync::Arc;

use axum::Router;
use cresset_api::reading::resolve_principal;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_gateway::GatewayContext;
use serde::{Deserialize, Serialize};

use crate::draft::{DraftChange, DraftView};
use crate::model::Report;
use crate::request::{REQUEST_BYTES_MAX, ReportRequest};
use crate::selection::{ActivitySelection, ReportObjectPage};
use crate::service::{Author, COUNT_WAIT, ReportService};

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ControlReportRequest {
    /// Name or id of the account to read as. Defaults to a person in the hub's own organisation.
    pub(crate) account: Option<String>,
    pub(crate) report: ReportRequest,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ControlDraftRequest {
    /// Name or id of the account to read as.
    pub(crate) account: Option<String>,
    pub(crate) change: DraftChange,
}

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

/// Request: `report` with `days`, `until`, `max_tlp`, `shared`, `assessment`, `label`, `draft` and `language`, and
/// `account`; all optional.
/// Response: the situation report, in which each figure has a `count` and a `query`; with `language` and `time_zone`
/// unless they are English and UTC, and with `catalogue` if the operator has a file for the language; `busy` while the
/// hub counts for the first time.
pub(crate) const COMPOSE: Operation<ControlReportRequest, Report> =
    Operation::post("/v1/report").up_to(REQUEST_BYTES_MAX).reading();

/// Request: `change` with `report` (as above), `clear`, `texts` (`key_points`, `actions`, `assessment`, `label`,
/// `revision`) and `entry` (`id`, `state`, `position`, `comment`), and `account`; all optional.
/// Response: makes the change whole or not at all; the draft's texts and `revision`, the report's `entries`, and
/// `warnings`.
pub(crate) const CHANGE_DRAFT: Operation<ControlDraftRequest, DraftView> =
    Operation::post("/v1/report/draft").up_to(REQUEST_BYTES_MAX);

/// Request: the `query` of a figure, and optionally `page` and `account`.
/// Response: its `total`, `pages`, and 50 `objects`, newest first.
pub(crate) const LIST_OBJECTS: Operation<ReportObjectsRequest, ReportObjectPage> =
    Operation::post("/v1/report/objects").reading();

pub(crate) fn routes(context: GatewayContext, reports: Arc<ReportService>) -> Router {
    Routes::new((context, reports))
        .awaiting(COMPOSE, compose_report)
        .awaiting(CHANGE_DRAFT, async |(context, reports), _, request| {
            let principal = resolve_principal(&context, request.account.as_deref())?;
            Ok(reports.change_and_view_draft(principal, &request.change).await?)
        })
        .awaiting(LIST_OBJECTS, async |(context, reports), _, request| {
            let principal = resolve_principal(&context, request.account.as_deref())?;
            let selection = ActivitySelection::parse(&request.query)?;
            Ok(reports.list_objects(principal, selection, request.page, COUNT_WAIT).await?)
        })
        .finish()
}

async fn compose_report(
    (context, reports): (GatewayContext, Arc<ReportService>),
    _: Call,
    request: ControlReportRequest,
) -> Result<Report, ApiError> {
    let principal = resolve_principal(&context, request.account.as_deref())?;
    let report = reports.compose_with_draft(Author::Staff, principal, &request.report, None, COUNT_WAIT).await?.report;

    // The command writes the report's text and file itself, and may not be able to read the operator's catalogues.
    let catalogue = report.locale.operator_source().map(str::to_owned);
    Ok(Report { catalogue, ..report })
}
