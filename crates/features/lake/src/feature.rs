//! Connects the lakes to the node.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{HubFeature, TargetStatus, connector};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::control;
use crate::job::{LakeConnector, LakeJob};
use crate::service::LakeService;

impl HubFeature for LakeService {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.status().into_iter().map(|status| status.target).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let updates = |job: &Arc<LakeJob>| (job.handle.clone(), LakeConnector { job: job.clone(), stop: stop.clone() });
        let jobs = connector::run_connectors_until_stopped(self.jobs.iter().map(updates).collect(), stop.clone());
        Box::pin(async move {
            let end_exports = async {
                stop.cancelled().await;
                self.stop.cancel();
            };
            tokio::join!(jobs, end_exports);
        })
    }
}
