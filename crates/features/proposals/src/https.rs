//! The officers' route. Its tag opens it to officers' accounts, and closes it to all others.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use cresset_api::routes::run_blocking;
use cresset_gateway::body::read_body;
use cresset_gateway::{Caller, HttpError};
use cresset_hub::error::ServiceError;
use cresset_protocol::membership::proposals::{MESSAGE_BYTES_MAX, ProposalMessage};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::service::ProposalService;

impl ProposalService {
    /// Returns the OpenAPI description of the route. Needs no running hub.
    pub fn describe() -> OpenApi {
        router().into_openapi()
    }
}

pub(crate) fn router() -> OpenApiRouter<Arc<ProposalService>> {
    OpenApiRouter::new().routes(routes!(exchange_proposals_with_officer))
}

/// Exchanges rosters, requests and signatures with an officer.
///
/// `cresset-pki` calls this route. The hub keeps only what a listed officer or an active hub has signed.
#[utoipa::path(post, path = "/proposals/exchange", tag = "Officers",
    request_body(content = String, content_type = "application/cbor"),
    responses((status = 200, description = "What the officer lacks, and why parts were refused.", content_type = "application/cbor", body = String))
)]
async fn exchange_proposals_with_officer(
    State(service): State<Arc<ProposalService>>,
    caller: Caller,
    body: Body,
) -> Result<Response, HttpError> {
    let bytes = read_body(body, MESSAGE_BYTES_MAX).await?;
    let reply = run_blocking(move || {
        let _permit = caller;
        let message = ProposalMessage::from_bytes(&bytes).map_err(ServiceError::usage_error)?;
        Ok(service
            .merge_and_reply_to_officer(&message)?
            .to_bytes_with_checkpoint_times(&service.load_checkpoint_times()?))
    });
    Ok(([(CONTENT_TYPE, "application/cbor")], reply.await?).into_response())
}
