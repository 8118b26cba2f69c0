//! Block lists, rule sets and files for firewalls, resolvers and detection systems, built from objects of any format.
//! Also the HTTPS route and the connector that publish editions of named feeds.
//!
//! The crate is internal to the node: its API may change in any release.

mod blocklist;
pub mod commands;
pub mod control;
mod editions;
mod files;

use std::sync::Arc;

use axum::{Extension, Router};
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus, connector};
use cresset_hub::access::Extractor;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use editions::ListConnector;

pub use self::blocklist::{BlockListStatus, BlockLists, GrowthAction, SourceStatus, WaitingObject};
pub use editions::ListSourceConfig;

/// A block list's pass over all objects records its progress after this many.
const PASS_STEP: usize = 4_096;

/// The routes below `/feeds/`.
pub struct FeedsGateway {
    context: GatewayContext,
    /// The block lists, for operators.
    pub block_lists: Arc<BlockLists>,
    connectors: Vec<ListConnector>,
}

impl FeedsGateway {
    /// Creates the feature for a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self::new_with_scan_batch_size(context, PASS_STEP)
    }

    fn new_with_scan_batch_size(context: &GatewayContext, pass_step: usize) -> Self {
        let block_lists = Arc::new(BlockLists::new(context, pass_step));
        context.access.register_growth_limit(Arc::<BlockLists>::downgrade(&block_lists));
        Self { context: context.clone(), block_lists, connectors: Vec::new() }
    }

    /// Adds a connector for each `[[list]]` section.
    #[must_use]
    pub fn with_sources(mut self, sources: &[ListSourceConfig]) -> Self {
        self.connectors = sources.iter().map(|source| ListConnector::new(&self.context, source.clone())).collect();
        self
    }

    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn openapi_description() -> OpenApi {
        routes().into_openapi()
    }
}

fn routes() -> OpenApiRouter<GatewayContext> {
    OpenApiRouter::new()
        .routes(routes!(blocklist::serve_text_list))
        .routes(routes!(blocklist::serve_rpz_list))
        .routes(routes!(blocklist::serve_suricata_list))
        .routes(routes!(editions::publish_edition))
        .routes(routes!(files::serve_sigma_rules))
        .routes(routes!(files::serve_yara_rules))
        .routes(routes!(files::list))
        .routes(routes!(files::download))
}

impl HubFeature for FeedsGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        routes().layer(Extension(self.block_lists.clone())).with_state(self.context.clone())
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self.block_lists.clone())
    }

    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.connectors.iter().map(|connector| connector.handle.status()).collect()
    }

    fn extractors(&self) -> Vec<Extractor> {
        vec![Extractor::new::<blocklist::BlockListExtract>()]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let connectors = Vec::from_iter(self.connectors.iter().map(|list| (list.handle.clone(), list.clone())));
        Box::pin(async move {
            let pruning = cresset_tasks::spawn(self.block_lists.clone().prune_feeds());
            tokio::join!(
                self.block_lists.clone().run_background_tasks(stop.clone()),
                connector::run_connectors_until_stopped(connectors, stop)
            );
            pruning.abort();
            let _ = pruning.await;
        })
    }
}
