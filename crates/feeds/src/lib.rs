//! What firewalls, resolvers and detection systems download from a hub, whatever format it came in.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod blocklist;
mod files;
mod rules;

use std::sync::Arc;

use cresset_gateway::{Gateway, GatewayContext};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The routes below `/feeds/`. It keeps no state of its own.
pub struct FeedsGateway(GatewayContext);

impl FeedsGateway {
    /// For a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self(context.clone())
    }

    /// The description of its routes, without a running hub.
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

impl Gateway for FeedsGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        routes().with_state(self.0.clone())
    }

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.cancelled_owned())
    }
}
