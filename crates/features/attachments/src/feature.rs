//! Connects the routes and pages for attachments to the node.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{HubFeature, NavEntry};
use utoipa_axum::router::OpenApiRouter;

use crate::https::AttachmentRoutes;
use crate::{control, pages};

impl HubFeature for AttachmentRoutes {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        Self::router().with_state(self)
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self.attachments.clone())
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::ATTACHMENTS]
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self.attachments.clone(), self.access.clone())
    }
}
