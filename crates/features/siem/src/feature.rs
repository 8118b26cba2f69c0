//! Connects the streams to the node.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{HubFeature, TargetStatus, connector};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::control;
use crate::gateway::SiemGateway;

impl HubFeature for SiemGateway {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.entries.iter().map(|(_, status)| status.handle.status()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let indicators = connector::run_connectors_until_stopped(self.create_streams(), stop.clone());
            let activity = connector::run_connectors_until_stopped(self.create_activity_streams(), stop);
            futures::future::join(indicators, activity).await;
        })
    }
}
