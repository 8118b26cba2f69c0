//! The situation report, and the objects behind its figures.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_api::report::{ObjectsOrder, ReportOrder};
use cresset_gateway::GatewayContext;
use cresset_report::{COUNT_WAIT, Listing, Report, Reports, Selection};

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::reading::principal_of;

type Service = State<(GatewayContext, Arc<Reports>)>;

pub async fn report(State((context, reports)): Service, body: Body) -> Answer<Report> {
    let order: ReportOrder = read_json(body, cresset_report::REQUEST_BYTES_MAX).await?;
    let principal = principal_of(&context, order.account.as_deref())?;
    Ok(Json(reports.report(principal, &order.report, COUNT_WAIT).await?))
}

pub async fn objects(State((context, reports)): Service, body: Body) -> Answer<Listing> {
    let order: ObjectsOrder = read_json(body, REQUEST_BYTES_MAX).await?;
    let principal = principal_of(&context, order.account.as_deref())?;
    let selection = Selection::parse(&order.query)?;
    Ok(Json(reports.objects(principal, selection, order.page, COUNT_WAIT).await?))
}
