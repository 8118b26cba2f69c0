//! Attachments over HTTP: the routes below `/attachments`, and what the console and the control API share with them.

mod download;
mod headers;
mod metadata;
mod routes;
mod summary;
#[cfg(test)]
mod tests;
mod tus;

use std::sync::Arc;

use cresset_gateway::accounts::Accounts;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::access::Access;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

pub use self::download::Download;
pub use self::summary::{ContentState, Summary};
use crate::service::Attachments;

/// The HTTPS routes for attachments.
pub struct AttachmentRoutes {
    attachments: Arc<Attachments>,
    access: Arc<Access>,
    accounts: Arc<Accounts>,
}

impl AttachmentRoutes {
    /// In front of the hub's service.
    pub fn new(context: &GatewayContext, attachments: Arc<Attachments>) -> Self {
        Self { attachments, access: context.access.clone(), accounts: context.accounts.clone() }
    }

    /// Their description, without a running hub.
    pub fn describe() -> OpenApi {
        routes::router().merge(tus::router()).into_openapi()
    }
}

impl HubFeature for AttachmentRoutes {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        routes::router().merge(tus::router()).with_state(self)
    }

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        stop.cancelled_owned().boxed()
    }
}
