//! Block lists, rule sets and files for firewalls, resolvers and detection systems, built from objects of any format.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod blocklist;
pub mod commands;
pub mod control;
mod files;
mod rules;

use std::sync::Arc;

use axum::{Extension, Router};
use cresset_gateway::{GatewayContext, HubFeature};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub use self::blocklist::{BlockListStatus, BlockLists, GrowthAction, ListingStatus, SourceStatus, WaitingObject};

/// The routes below `/feeds/`.
pub struct FeedsGateway {
    context: GatewayContext,
    /// The block lists, for operators.
    pub block_lists: Arc<BlockLists>,
}

impl FeedsGateway {
    /// Creates the feature for a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), block_lists: Arc::new(BlockLists::new(context)) }
    }

    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn describe() -> OpenApi {
        routes().into_openapi()
    }
}

fn routes() -> OpenApiRouter<GatewayContext> {
    OpenApiRouter::new()
        .routes(routes!(blocklist::text))
        .routes(routes!(blocklist::rpz))
        .routes(routes!(blocklist::suricata))
        .routes(routes!(rules::sigma))
        .routes(routes!(rules::yara))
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

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.block_lists.clone().run(stop))
    }
}
