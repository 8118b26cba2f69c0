//! The control routes behind `cresset roster proposals` and `cresset hub renew`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::{ApiResult, read_body_within_limit, run_blocking};
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;

use crate::overview::ProposalOverview;
use crate::service::ProposalService;

pub(crate) fn routes(service: Arc<ProposalService>) -> Router {
    Router::new()
        .route("/v1/proposals", get(handle_overview))
        .route("/v1/proposals/renewal", post(submit_key_renewal))
        .with_state(service)
}

async fn handle_overview(State(service): State<Arc<ProposalService>>) -> ApiResult<ProposalOverview> {
    Ok(Json(run_blocking(move || service.refresh_and_build_overview()).await?))
}

async fn submit_key_renewal(State(service): State<Arc<ProposalService>>, body: Body) -> ApiResult<ProposalOverview> {
    let request = read_body_within_limit(body, ENROLMENT_BYTES_MAX).await?;
    Ok(Json(
        run_blocking(move || service.submit_renewal(request).and_then(|()| service.refresh_and_build_overview()))
            .await?,
    ))
}
