//! Connects carried proposals to the node.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{HubFeature, NavEntry};
use futures::future::{BoxFuture, join};
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::service::ProposalService;
use crate::{control, https, pages, peers};

impl HubFeature for ProposalService {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        https::router().with_state(self)
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self)
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::PROPOSALS]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let work = join(self.network.serve_proposals(self.clone()), peers::run_peer_exchanges(self.clone()));
            stop.run_until_cancelled(work).await;
        })
    }
}
