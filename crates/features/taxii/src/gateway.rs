//! Assembles the gateway.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_gateway::{ErrorFormat, GatewayContext, HubFeature, TargetStatus, connector};
use futures::future::{BoxFuture, join};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::api::{self, Server};
use crate::client::{Poller, Scheduled, SourceConfig};
use crate::control;
use crate::read::Library;
use crate::write::Writer;

/// Pause between two looks at the change feed. Requests look themselves, so this only keeps their share of the work small.
const UPKEEP_PAUSE: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

/// The TAXII server and the pollers.
pub struct TaxiiGateway {
    server: Arc<Server>,
    pollers: Vec<Arc<Poller>>,
}

impl TaxiiGateway {
    /// Prepares a poller for each of `sources`. Nothing is sent yet.
    pub fn new(context: &GatewayContext, sources: &[SourceConfig]) -> Self {
        let library = Arc::new(Library::new(context));
        let writer = Arc::new(Writer::new(context, library.clone()));
        let pollers = sources.iter().map(|source| Arc::new(Poller::new(source.clone(), context, writer.clone())));
        Self { pollers: pollers.collect(), server: Arc::new(Server::new(context, library, writer)) }
    }

    /// The description of its routes, without a running hub.
    pub fn describe() -> OpenApi {
        api::routes().into_openapi()
    }

    /// One for each configured collection.
    pub fn pollers(&self) -> &[Arc<Poller>] {
        &self.pollers
    }

    async fn upkeep(&self) {
        let Server { library, statuses, .. } = &*self.server;
        loop {
            match block_in_place(|| statuses.expire().and_then(|()| library.timeline.advance())) {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => tokio::time::sleep(UPKEEP_PAUSE).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot update the TAXII collections");
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }
}

impl HubFeature for TaxiiGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        api::routes().with_state(self.server.clone())
    }

    fn error_format(&self) -> Option<ErrorFormat> {
        Some(api::ERROR_FORMAT)
    }

    fn targets(&self) -> Vec<TargetStatus> {
        self.pollers.iter().map(|poller| poller.handle.status()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let pollers: Vec<_> =
            self.pollers.iter().map(|poller| (poller.handle.clone(), Scheduled(poller.clone()))).collect();
        Box::pin(async move {
            join(stop.run_until_cancelled(self.upkeep()), connector::run(pollers, stop.clone())).await;
        })
    }
}
