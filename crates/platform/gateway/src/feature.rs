//! The interface between the node and its features.

use std::sync::Arc;

use axum::Router;
use cresset_hub::access::Extractor;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::accounts::Account;
use crate::error::ErrorFormat;
use crate::navigation::NavEntry;
use crate::targets::TargetStatus;
use crate::work::WorkSource;

/// A feature of the hub, with the routes and background work that it adds to the node.
pub trait HubFeature: Send + Sync {
    /// Its HTTPS routes with their description. They are mounted behind authentication and limits, and get the
    /// [`Caller`](crate::Caller) as an extractor. The description decides who may call a route: see [`RouteScopes`](crate::RouteScopes).
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    /// The path of one of its routes, if its protocol allows `path` as another spelling of that.
    fn normalise_path(&self, _path: &str) -> Option<String> {
        None
    }

    /// Routes for anybody, described with `security(())`. They get no [`Caller`](crate::Caller) and are limited by client address.
    fn public_routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    /// The feature's routes on the control socket, which its commands call. Only the hub's writer process serves them.
    fn control_routes(self: Arc<Self>) -> Router {
        Router::new()
    }

    /// Its console pages. The console mounts them behind its session guard, origin check and security headers.
    fn pages(self: Arc<Self>) -> Router {
        Router::new()
    }

    /// Its entries in the console's navigation.
    fn navigation(&self) -> &[NavEntry] {
        &[]
    }

    /// CSS for its pages, which the console appends to its stylesheet.
    fn styles(&self) -> &'static str {
        ""
    }

    /// How errors under its paths are written, if its protocol prescribes that.
    fn error_format(&self) -> Option<ErrorFormat> {
        None
    }

    /// Whether this gateway lets an account withdraw an object that its organisation owns. This call may block.
    fn may_withdraw(&self, _account: &Account, _object: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(true)
    }

    /// The status of the feature's [connectors](crate::connector). Must not block.
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        Vec::new()
    }

    /// What it adds to the inbox.
    fn work_sources(self: Arc<Self>) -> Vec<Arc<dyn WorkSource>> {
        Vec::new()
    }

    /// The extracts that the hub stores of every object for this feature.
    fn extractors(&self) -> Vec<Extractor> {
        Vec::new()
    }

    /// Its background work; ends when `stop` is cancelled. It also runs on a hub without an HTTPS listener.
    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.cancelled_owned())
    }
}
