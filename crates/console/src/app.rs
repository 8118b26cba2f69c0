//! Mounts all pages behind sign-in and the security headers.

use std::sync::Arc;

use axum::Router;
use axum::middleware::{from_fn_with_state, map_response};
use cresset_gateway::GatewayContext;
use tower_http::catch_panic::CatchPanicLayer;

use crate::frame::{self, PageError, Site};

/// The console of one hub.
pub struct Console {
    site: Arc<Site>,
}

impl Console {
    /// For a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self { site: Arc::new(Site::new(context, None)) }
    }

    /// Everything that its listener serves.
    pub fn router(&self) -> Router {
        self.pages()
            .fallback(async || PageError::not_found())
            .method_not_allowed_fallback(async || PageError::not_found())
            .layer(from_fn_with_state(self.site.clone(), frame::require_session))
            .merge(frame::assets())
            .layer(CatchPanicLayer::new())
            .layer(map_response(frame::secure))
    }

    /// The pages for people who are signed in.
    fn pages(&self) -> Router {
        let pages = Router::new();
        // The situation, the inbox and alerts.

        // Objects and the operation of the hub.

        // Participation.

        pages
    }
}
