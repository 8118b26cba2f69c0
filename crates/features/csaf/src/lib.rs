//! The CSAF gateway: the hub as a trusted provider of the advisories that it holds, and a fetcher for other providers.
//!
//! The crate is internal to the node: its API may change in any release.

pub mod commands;
mod config;
mod control;
mod fetch;
mod openpgp;
mod provider;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus, connector};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

pub use config::{ProviderConfig, SourceConfig};
use fetch::CsafFetcher;
pub use provider::ProviderKey;
use provider::{CsafProvider, routes};

/// The provider's routes, and a fetcher for each configured source.
pub struct CsafGateway {
    provider: Arc<CsafProvider>,
    fetchers: Vec<CsafFetcher>,
}

impl CsafGateway {
    /// Creates the gateway without any network or storage access.
    pub fn new(context: &GatewayContext, provider: ProviderConfig, sources: Vec<SourceConfig>) -> Self {
        let fetchers = sources.into_iter().map(|source| CsafFetcher::new(context, source)).collect();
        Self { provider: Arc::new(CsafProvider::new(context, provider)), fetchers }
    }

    /// The key that signs the provider's advisories.
    pub fn provider_key(&self) -> &Arc<ProviderKey> {
        &self.provider.key
    }

    /// The OpenAPI description for the default configuration. Needs no running hub.
    pub fn describe() -> OpenApi {
        routes::build_authenticated_routes(false).into_openapi()
    }
}

impl HubFeature for CsafGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        routes::build_authenticated_routes(self.provider.config.public).with_state(self.provider.clone())
    }

    fn public_routes(self: Arc<Self>) -> OpenApiRouter {
        routes::build_public_routes(self.provider.config.public).with_state(self.provider.clone())
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self.provider.key.clone())
    }

    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.fetchers.iter().map(|fetcher| fetcher.handle.status()).collect()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let fetchers: Vec<_> = self.fetchers.iter().map(|fetcher| (fetcher.handle.clone(), fetcher.clone())).collect();
        // The future keeps the key alive, because the status service holds only a weak reference.
        Box::pin(async move {
            if let Err(error) = cresset_tasks::block_in_place(|| self.provider.key.load_start()) {
                tracing::warn!(%error, "the CSAF provider's key has no deadline until it is next used");
            }
            connector::run_connectors_until_stopped(fetchers, stop).await;
        })
    }
}
