//! Connects carried proposals to the node: the control routes, the officers' route and the console page.
//!
//! The tag of the officers' route opens it to officers' accounts, and closes it to all others.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cresset_api::routes::run_blocking;
use cresset_api::{Operation, Routes};
use cresset_gateway::body::read_body;
use cresset_gateway::{Caller, HttpError, HubFeature, NavEntry, NavGroup};
use cresset_hub::error::ServiceError;
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::proposals::{MESSAGE_BYTES_MAX, ProposalMessage};
use cresset_tasks::block_in_place;
use cresset_ui::{Page, PageResult, Viewer, render};
use futures::future::{BoxFuture, join};
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::overview::ProposalOverview;
use crate::service;
use crate::service::ProposalService;

impl HubFeature for ProposalService {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        router().with_state(self)
    }

    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self)
            .blocking(OVERVIEW, |proposals, _, ()| proposals.refresh_and_build_overview())
            .awaiting(SUBMIT_RENEWAL, async |proposals, mut call, ()| {
                let request = call.read_body(ENROLMENT_BYTES_MAX).await?;
                block_in_place(|| proposals.submit_renewal(request))?;
                Ok(block_in_place(|| proposals.refresh_and_build_overview())?)
            })
            .finish()
    }

    fn pages(self: Arc<Self>) -> Router {
        build_page_routes(self)
    }

    fn navigation(&self) -> &[NavEntry] {
        &[PROPOSALS]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let work = join(self.network.serve_proposals(self.clone()), service::run_peer_exchanges(self.clone()));
            stop.run_until_cancelled(work).await;
        })
    }
}

/// Response: `roster_version`, `roster_expires`, `warnings`; `waiting`, each with `what`, `digest`, `state`, `who` and
/// `expires`; `certificates`, each with `hub` and `expires` (chapter 23).
pub(crate) const OVERVIEW: Operation<(), ProposalOverview> = Operation::get("/v1/proposals");

/// Request: the bytes of a request for new keys.
/// Response: as `GET /v1/proposals`, once the request is stored for the officers.
pub const SUBMIT_RENEWAL: Operation<(), ProposalOverview> = Operation::post_query("/v1/proposals/renewal");

impl ProposalService {
    /// Returns the OpenAPI description of the route. Needs no running hub.
    pub fn describe() -> OpenApi {
        router().into_openapi()
    }
}

fn router() -> OpenApiRouter<Arc<ProposalService>> {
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

const PROPOSALS: NavEntry = NavEntry::new(NavGroup::Hub, 55, "Proposals", "/proposals", "key-round");

#[derive(Template)]
#[template(path = "proposals.html")]
struct ProposalsPage {
    page: Page,
    overview: ProposalOverview,
}

fn build_page_routes(service: Arc<ProposalService>) -> Router {
    Router::new().route("/proposals", get(show_proposals_page)).with_state(service)
}

async fn show_proposals_page(State(service): State<Arc<ProposalService>>, viewer: Viewer) -> PageResult {
    let overview = viewer.run_blocking_for_page(move || Ok(service.refresh_and_build_overview()?)).await?;
    render(&ProposalsPage { page: viewer.new_page(PROPOSALS, "Proposals"), overview })
}
