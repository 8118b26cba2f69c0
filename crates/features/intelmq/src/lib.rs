//! The IntelMQ gateway: accepts events from IntelMQ's REST API output, and serves events to its HTTP collector.
//!
//! An event is acknowledged once it is in the encrypted spool, and published later in a batch with others of its account and feed. The
//! IntelMQ code that needs no I/O is in `cresset_interop::intelmq`.
//!
//! The crate is internal to the node: its API may change in any release.

mod collect;
mod intake;
mod page;
mod release;
mod spool;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::intake::EventIntake;
use crate::release::SpoolPublisher;
use crate::spool::Spool;

/// `POST` and `GET /intelmq/events`, and the task that publishes what was posted.
pub struct IntelMqGateway {
    intake: Arc<EventIntake>,
    context: GatewayContext,
    releaser: SpoolPublisher,
}

impl IntelMqGateway {
    /// Creates the gateway. The spool is loaded on first use.
    pub fn new(context: &GatewayContext) -> Self {
        let spool = Arc::new(Spool::new(context.storage.queue(Table::IntelMqSpool)));
        Self {
            intake: Arc::new(EventIntake::new(context, spool.clone())),
            context: context.clone(),
            releaser: SpoolPublisher::new(context.clone(), spool),
        }
    }

    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn describe() -> OpenApi {
        build_intake_routes().into_openapi().merge_from(build_collector_routes().into_openapi())
    }
}

fn build_intake_routes() -> OpenApiRouter<Arc<EventIntake>> {
    OpenApiRouter::new().routes(routes!(intake::accept_posted_events))
}

fn build_collector_routes() -> OpenApiRouter<GatewayContext> {
    OpenApiRouter::new().routes(routes!(collect::serve_events_page))
}

impl GatewayData for IntelMqGateway {
    fn tables(&self) -> &'static [Table] {
        &[Table::IntelMqSpool]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        self.releaser.search_or_erase_events(needle, visit)
    }
}

impl HubFeature for IntelMqGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        build_intake_routes()
            .with_state(self.intake.clone())
            .merge(build_collector_routes().with_state(self.context.clone()))
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.releaser.publish_until_stopped(stop).await })
    }
}
