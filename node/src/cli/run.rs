//! `cresset run`: open the token, start the node, serve the control API and metrics, drain with a deadline.

use std::future::{Future, IntoFuture};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::accounts::Accounts;
use cresset_gateway::listener::Listener;
use cresset_gateway::oidc::TokenVerifier;
use cresset_hub::access::prefetch;
use cresset_hub::lifecycle::{repair, succession};
use cresset_token::KeyStore;
use futures::FutureExt;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::exit_code::ExitCode;
use super::{CommandError, Outcome, signer};
use crate::config::Config;
use crate::control::socket::{self, Caller};
use crate::gateways::Gateways;
use crate::key_stores::KeyStores;
use crate::metrics;
use crate::startup::Node;

/// Answers under way at the end get this long; systemd kills after 30 s.
const DRAIN_DEADLINE: Duration = Duration::from_secs(15);
/// A database that gives up again this soon after it was opened was opened in vain.
const REOPENED_IN_VAIN: Duration = Duration::from_secs(600);
/// Pause before the next time, which doubles.
const REOPEN_PAUSE_MIN: Duration = Duration::from_secs(10);
const REOPEN_PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Blocking work (a signature under way) gets this long after that.
const THREADS_DEADLINE: Duration = Duration::from_secs(5);

pub(crate) fn run(config: &Config) -> Outcome {
    let keys = KeyStores::open(config, |keys| cresset_token::open_isolated(keys, signer::command))?.joined();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(CommandError::Runtime)?;
    let outcome = runtime.block_on(serve(config, keys));
    runtime.shutdown_timeout(THREADS_DEADLINE);
    outcome
}

async fn serve(config: &Config, keys: Arc<dyn KeyStore>) -> Outcome {
    let mut terminate = signal(SignalKind::terminate()).map_err(CommandError::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(CommandError::Runtime)?;
    let mut pause = Duration::ZERO;
    loop {
        let began = Instant::now();
        let asked = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        match live(config, keys.clone(), asked, pause).await? {
            End::Asked => return Ok(ExitCode::Ok),
            End::NextGeneration => tracing::info!("the roster lists the next generation of this log: starting with it"),
            End::DiskIsBack => {
                tracing::warn!("the disk works again after an error: opening the database anew");
                // A sector that cannot be read fails again soon: then the node serves what it has for longer and longer.
                let again = began.elapsed() < pause + REOPENED_IN_VAIN;
                pause = if again { (pause * 2).clamp(REOPEN_PAUSE_MIN, REOPEN_PAUSE_MAX) } else { Duration::ZERO };
            }
        }
    }
}

/// Why a node ended.
enum End {
    Asked,
    NextGeneration,
    DiskIsBack,
}

/// One node from start to end, with its control API and metrics.
async fn live(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    asked: impl Future<Output = ()>,
    reopen_pause: Duration,
) -> Result<End, CommandError> {
    let (control, _socket_file) = socket::claim(&config.api.socket)?;
    let address = config.metrics.listen;
    let scrapes = TcpListener::bind(address).await.map_err(|source| CommandError::Metrics { address, source })?;
    let accounts = Arc::new(Accounts::open(&config.national_dir())?);

    let mut node = Node::start(config, keys).await?;
    let (gateways, https) = match open_gateways(config, &node, accounts) {
        Ok(opened) => opened,
        Err(error) => {
            node.stop().await;
            return Err(error);
        }
    };
    tracing::info!(socket = %config.api.socket.display(), metrics = %address, "the hub runs");

    let stop = CancellationToken::new();
    let mut servers = JoinSet::new();

    let control_api = node.control.router(&gateways).into_make_service_with_connect_info::<Caller>();
    let control_api = axum::serve(control, control_api).with_graceful_shutdown(stop.clone().cancelled_owned());
    let metrics_page = axum::serve(scrapes, metrics::router(node.control.status.clone()));
    let metrics_page = metrics_page.with_graceful_shutdown(stop.clone().cancelled_owned());
    servers.spawn(control_api.into_future());
    servers.spawn(metrics_page.into_future());
    let https_handle = axum_server::Handle::new();
    if let Some((listener, tokens)) = https {
        servers.spawn(listener.serve(gateways.router(tokens), https_handle.clone()));
        let prefetching = prefetch(gateways.context.access.clone(), node.services.ingest.arrivals.subscribe());
        servers.spawn(stop.clone().run_until_cancelled_owned(prefetching).map(|_| Ok(())));
    }
    for gateway in gateways.all() {
        servers.spawn(gateway.run(stop.clone()).map(Ok));
    }
    // They would keep the database open.
    drop(gateways);
    let end = tokio::select! {
        () = asked => Ok(End::Asked),
        () = succession::listed(&node.services.lifecycle) => Ok(End::NextGeneration),
        () = repair::disk_is_back(&node.services.lifecycle, reopen_pause) => Ok(End::DiskIsBack),
        ended = node.services.tasks.failure() => Err(CommandError::Task(ended)),
        _ = servers.join_next() => Err(CommandError::Runtime(io::Error::other("a listener ended"))),
    };
    stop.cancel();
    https_handle.graceful_shutdown(Some(DRAIN_DEADLINE));
    let drained = tokio::time::timeout(DRAIN_DEADLINE, async { while servers.join_next().await.is_some() {} }).await;
    if drained.is_err() {
        tracing::warn!("some answers were still under way; what is durable stays");
    }
    drop(servers);
    node.stop().await;
    tracing::info!("the hub has stopped");
    end
}

/// The HTTPS listener with the verifier of its bearer tokens.
type Https = (Listener, Option<TokenVerifier>);

/// Builds the gateways, and binds the HTTPS address if there is one.
fn open_gateways(
    config: &Config,
    node: &Node,
    accounts: Arc<Accounts>,
) -> Result<(Gateways, Option<Https>), CommandError> {
    let directory = config.national_dir();
    let gateways = Gateways::open(
        &node.services,
        node.contributions.clone(),
        accounts,
        &directory,
        &config.national,
        config.connectors(),
    )?;
    let hub = &gateways.context.hub;
    let domain = hub.domain().unwrap_or_else(|| "localhost".to_owned());
    let listener = Listener::open(&config.national, &directory, &domain, hub.now())?;
    let tokens = config.national.oidc.as_ref().map(TokenVerifier::open).transpose()?;
    Ok((gateways, listener.map(|listener| (listener, tokens))))
}
