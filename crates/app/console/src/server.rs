//! The console's own listener.

use std::time::Duration;

use axum::Router;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::listener::Listener;
use cresset_hub::state::folder::StateDirectory;
use cresset_protocol::ids::UnixSeconds;
use tokio_util::sync::CancellationToken;

use crate::config::{ConsoleConfig, OpenError};
use crate::signin::OidcProvider;

/// Connection limit per IP address. A whole team may share one proxy, with up to six connections per browser.
const CONNECTIONS_PER_ADDRESS: usize = 256;
/// How long in-flight responses may take to finish at shutdown.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);

/// Binds the configured address; `None` if the console is off. `directory` holds the hub's self-signed certificate.
pub fn bind_listener(
    config: &ConsoleConfig,
    directory: impl Into<StateDirectory>,
    domain: &str,
    now: UnixSeconds,
) -> Result<Option<Listener>, OpenError> {
    let https = build_listener_config(config)?;
    if let Some(address) = config.listen
        && config.is_plain_http()
    {
        return Ok(Listener::bind_loopback(address, CONNECTIONS_PER_ADDRESS)?);
    }
    Ok(Listener::open(&https, directory, domain, now)?)
}

/// Validates every file in the `[console]` section. Binds no address and writes no file.
pub fn check_config(config: &ConsoleConfig) -> Result<(), OpenError> {
    // A console that is off does not open its provider.
    if let Some(oidc) = &config.oidc
        && config.listen.is_some()
    {
        OidcProvider::open(oidc)?;
    }
    Ok(Listener::check_config(&build_listener_config(config)?)?)
}

fn build_listener_config(config: &ConsoleConfig) -> Result<GatewayConfig, OpenError> {
    let ConsoleConfig { listen, certificate, key, client_ca, .. } = config.clone();
    if certificate.is_some() != key.is_some() {
        return Err(OpenError::IncompleteIdentity);
    }
    let connections_per_address = CONNECTIONS_PER_ADDRESS;
    Ok(GatewayConfig { listen, certificate, key, client_ca, connections_per_address, ..Default::default() })
}

pub(crate) async fn serve(listener: Listener, routes: Router, stop: CancellationToken) {
    let handle = axum_server::Handle::new();
    let stopping = async {
        stop.cancelled().await;
        handle.graceful_shutdown(Some(DRAIN_DEADLINE));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        served = listener.serve(routes, handle.clone()) => {
            if let Err(error) = served {
                tracing::error!(%error, "the console's listener failed");
            }
        }
        () = stopping => {}
    }
}
