//! Restores what a reverse proxy hides: the address that the client called, and the client's own.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;

use crate::base_url::BaseUrl;
use crate::config::GatewayConfig;
use crate::error::HttpError;
use crate::limits::{ConnectionLimit, TrustedProxies};

pub(super) struct ReverseProxy {
    base_url: BaseUrl,
    proxies: TrustedProxies,
    connections: ConnectionLimit,
}

impl ReverseProxy {
    /// `None` if the configuration says nothing of a proxy.
    pub(super) fn from_config(config: &GatewayConfig, connections: &ConnectionLimit) -> Option<Self> {
        if config.url.is_none() && config.trusted_proxies.is_empty() {
            return None;
        }

        Some(Self {
            base_url: BaseUrl(config.url.as_deref().map(Arc::from)),
            proxies: TrustedProxies::new(&config.trusted_proxies),
            connections: connections.clone(),
        })
    }

    pub(super) fn add_middleware(self, routes: Router) -> Router {
        routes.layer(from_fn_with_state(Arc::new(self), restore_addresses_and_limit_requests))
    }
}

async fn restore_addresses_and_limit_requests(
    State(proxy): State<Arc<ReverseProxy>>,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert(proxy.base_url.clone());
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>().map(|ConnectInfo(address)| address.ip());
    let Some(peer) = peer.filter(|peer| proxy.proxies.contains(*peer)) else { return next.run(request).await };

    let client = proxy.proxies.find_client_address(peer, request.headers());
    // Each open request takes one of the proxy's connections, so it counts as a connection of the client.
    let Ok(_permit) = proxy.connections.try_acquire_address(client) else {
        let message = "Too many requests from this address are open: wait for their responses.";
        return HttpError::new(StatusCode::TOO_MANY_REQUESTS, message).render(request.uri().path());
    };
    request.extensions_mut().insert(ConnectInfo(SocketAddr::new(client, 0)));
    next.run(request).await
}
