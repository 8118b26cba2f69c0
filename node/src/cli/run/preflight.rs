//! What a start would refuse in a configuration, for `cresset hub config check` and for a reload.

use std::net::SocketAddr;

use cresset_gateway::listener::Listener;
use cresset_gateway::oidc::TokenVerifier;
use cresset_messages::Catalogues;
use cresset_misp::MispGateway;

use crate::cli::error::NodeError;
use crate::config::{Config, ConfigError};

/// Reads the files that a start reads. It opens no token, binds no address and writes nothing, so it can run beside the hub.
pub(in crate::cli) fn validate_startup_files(config: &Config) -> Result<(), NodeError> {
    crate::key_stores::check_secrets_outside(config)?;
    config.load_detectors()?;
    config.load_quality_checks()?;
    config.build_timestamp_client()?;
    config.hub.network.build_routing().map_err(ConfigError::from)?;
    check_port_conflicts(config)?;
    config.check_same_oidc_provider()?;
    config.national.oidc.as_ref().map(TokenVerifier::open).transpose()?;
    config.national.taxonomies.as_deref().map(MispGateway::check_taxonomies).transpose()?;
    config.national.languages.as_deref().map(Catalogues::load).transpose()?;
    cresset_console::server::check_config(&config.console)?;
    Ok(Listener::check_config(&config.national)?)
}

fn check_port_conflicts(config: &Config) -> Result<(), ConfigError> {
    let mut taken: Vec<(&'static str, SocketAddr)> =
        config.hub.network.listen.iter().map(|address| ("network", *address)).collect();
    let listeners = [
        ("metrics", Some(config.metrics.listen)),
        ("national", config.national.listen),
        ("console", config.console.listen),
    ];
    for (section, address) in listeners {
        let Some(address) = address else { continue };
        if let Some(&(other, _)) = taken.iter().find(|(_, other)| addresses_conflict(address, *other)) {
            return Err(ConfigError::SamePort { first: other, second: section, port: address.port() });
        }
        taken.push((section, address));
    }
    Ok(())
}

/// Port 0 stands for any free port.
fn addresses_conflict(one: SocketAddr, other: SocketAddr) -> bool {
    let has_wildcard = one.ip().is_unspecified() || other.ip().is_unspecified();
    let is_same_host = one.ip() == other.ip() || (has_wildcard && one.is_ipv4() == other.is_ipv4());
    is_same_host && one.port() == other.port() && one.port() != 0
}
