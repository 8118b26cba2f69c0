//! Connects transfers to the node.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{HubFeature, NavEntry, TargetStatus, connector};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::import::{ImportConnector, ImportJob};
use crate::service::TransferService;
use crate::{control, pages};

impl HubFeature for TransferService {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.imports.iter().map(|job| job.handle.status()).chain(self.exports.connector_statuses()).collect()
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self)
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::TRANSFERS]
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let polls =
            |job: &Arc<ImportJob>| (job.handle.clone(), ImportConnector { job: job.clone(), stop: stop.clone() });
        let imports = connector::run_connectors_until_stopped(self.imports.iter().map(polls).collect(), stop.clone());
        // The future keeps `self` alive, because the status service holds only a weak reference.
        Box::pin(async move {
            if let Err(error) = cresset_tasks::block_in_place(|| self.load_key_start()) {
                tracing::warn!(%error, "the key for transfers has no deadline until the next start");
            }
            tokio::join!(imports, self.exports.clone().run_background_work(stop));
        })
    }
}
