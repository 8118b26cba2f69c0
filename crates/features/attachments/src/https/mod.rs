//! Attachments over HTTP: the routes below `/attachments`, and what the console and the control API share with them.

mod download;
mod headers;
mod routes;
mod summary;
#[cfg(test)]
mod tests;
mod tus;

use std::sync::Arc;

use cresset_gateway::GatewayContext;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::service::AttachmentService;

pub use self::download::AttachmentDownload;
pub use self::routes::AttachmentRoutes;
pub use self::summary::{AttachmentSummary, ContentState};

impl AttachmentRoutes {
    /// Creates the routes for the hub's attachment service.
    pub fn new(context: &GatewayContext, attachments: Arc<AttachmentService>) -> Self {
        Self { attachments, access: context.access.clone(), accounts: context.accounts.clone() }
    }

    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn build_openapi() -> OpenApi {
        Self::router().into_openapi()
    }

    pub(crate) fn router() -> OpenApiRouter<Arc<Self>> {
        routes::router().merge(tus::router())
    }
}
