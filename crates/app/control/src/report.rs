//! The situation report, and the objects behind its figures.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{Answer, REQUEST_BYTES_MAX, read_json};
use cresset_api::reading::principal_of;
use cresset_api::report::{OBJECTS_ROUTE, ObjectsOrder, REPORT_ROUTE, ReportOrder};
use cresset_gateway::GatewayContext;
use cresset_report::{COUNT_WAIT, Listing, REQUEST_BYTES_MAX as REPORT_BYTES_MAX, Report, Reports, Selection};

type Service = State<(GatewayContext, Arc<Reports>)>;

pub fn routes(context: GatewayContext, reports: Arc<Reports>) -> Router {
    Router::new().route(REPORT_ROUTE, post(report)).route(OBJECTS_ROUTE, post(objects)).with_state((context, reports))
}

async fn report(State((context, reports)): Service, body: Body) -> Answer<Report> {
    let order: ReportOrder = read_json(body, REPORT_BYTES_MAX).await?;
    let principal = principal_of(&context, order.account.as_deref())?;
    Ok(Json(reports.report(principal, &order.report, COUNT_WAIT).await?))
}

async fn objects(State((context, reports)): Service, body: Body) -> Answer<Listing> {
    let order: ObjectsOrder = read_json(body, REQUEST_BYTES_MAX).await?;
    let principal = principal_of(&context, order.account.as_deref())?;
    let selection = Selection::parse(&order.query)?;
    Ok(Json(reports.objects(principal, selection, order.page, COUNT_WAIT).await?))
}
