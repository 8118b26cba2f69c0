//! SIGTERM and SIGINT stop the hub; SIGHUP reloads its configuration.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use cresset_gateway::config::GatewayConfig;
use cresset_gateway::listener::Listener;
use cresset_hub::state::clock::system_clock;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::preflight;
use crate::cli::error::NodeError;
use crate::config::Config;
use crate::storage;

pub(super) struct Signals {
    config_file: PathBuf,
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    pub(super) fn install(config_file: &Path) -> io::Result<Self> {
        Ok(Self {
            config_file: config_file.to_owned(),
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for a reason to stop the node. Returns the configuration to start it with again, or `None` to exit.
    pub(super) async fn wait_for_stop_or_reload(&mut self, current: &Config, domain: &str) -> Option<Config> {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return None,
                _ = self.interrupt.recv() => return None,
                _ = self.hangup.recv() => {}
            }
            match load_and_validate_config(&self.config_file, current, domain) {
                Ok(config) => return Some(config),
                Err(error) => tracing::error!(error = error.format_with_causes(), "the configuration was not reloaded"),
            }
        }
    }
}

/// Validates the new configuration and its files before stopping the node. Falling back to the previous configuration would not
/// help if both use a broken file, such as a half-renewed certificate.
fn load_and_validate_config(file: &Path, current: &Config, domain: &str) -> Result<Config, NodeError> {
    let config = Config::load(file)?;
    if needs_restart(current, &config) {
        return Err(NodeError::NeedsRestart);
    }
    preflight::validate_startup_files(&config)?;

    // A self-signed certificate stored in PostgreSQL needs no check, because nobody edits it.
    if storage::configure_postgres_if_selected(&config.hub)?.is_none() && uses_self_signed_certificate(&config) {
        // Test on another address, because the running node is still bound to the configured one.
        let probe =
            GatewayConfig { listen: Some(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))), ..GatewayConfig::default() };
        Listener::open(&probe, &config.gateway_state_dir(), domain, system_clock()())?;
    }
    Ok(config)
}

/// Whether a setting has changed that a reload cannot apply.
fn needs_restart(current: &Config, next: &Config) -> bool {
    next.hub.data_dir != current.hub.data_dir
        || next.hub.fence_dir() != current.hub.fence_dir()
        || next.hub.storage.backend != current.hub.storage.backend
        || next.tls != current.tls
        || next.hub.keys != current.hub.keys
        || next.hub.former_keys != current.hub.former_keys
}

/// Whether the API or the console serves HTTPS without a configured certificate.
fn uses_self_signed_certificate(config: &Config) -> bool {
    let Config { national, console, .. } = config;
    let is_api_self_signed = national.listen.is_some() && national.certificate.is_none();
    let is_console_self_signed = console.listen.is_some() && !console.is_plain_http() && console.certificate.is_none();
    is_api_self_signed || is_console_self_signed
}
