//! Connects the TAXII server and pollers to the node.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{ErrorFormat, HubFeature, TargetStatus, connector};
use futures::future::{BoxFuture, join};
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::client::ScheduledPoller;
use crate::gateway::TaxiiGateway;
use crate::{api, control};

impl HubFeature for TaxiiGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        api::routes().with_state(self.server.clone())
    }

    fn error_format(&self) -> Option<ErrorFormat> {
        Some(api::ERROR_FORMAT)
    }

    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.pollers.iter().map(|poller| poller.handle.status()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let pollers: Vec<_> =
            self.pollers.iter().map(|poller| (poller.handle.clone(), ScheduledPoller(poller.clone()))).collect();
        Box::pin(async move {
            join(
                stop.run_until_cancelled(join(self.run_maintenance(), self.forget_idle_clients())),
                connector::run_connectors_until_stopped(pollers, stop.clone()),
            )
            .await;
        })
    }
}
