//! `cresset run`: open the token, start the node, serve the control API and metrics, drain with a deadline.

use std::future::{Future, IntoFuture};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_hub::lifecycle::{repair, succession};
use cresset_token::KeyStore;
use futures::future::OptionFuture;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::{CommandError, Outcome, signer};
use crate::api;
use crate::api::socket::{self, Caller};
use crate::config::Config;
use crate::exit_code::ExitCode;
use crate::key_stores::KeyStores;
use crate::metrics;
use crate::national::accounts::Accounts;
use crate::national::link::Links;
use crate::national::local_tags::LocalTags;
use crate::national::tokens::Tokens;
use crate::national::{self, Listener, NationalError, Side};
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
    let local_tags = LocalTags::open(&config.national_dir())?;
    let taxonomies =
        config.national.taxonomies.as_deref().map(national::taxonomies::read).transpose()?.unwrap_or_default();
    let node = Node::start(config, keys).await?;
    let national = match national_side(config, &node) {
        Ok(national) => national,
        Err(error) => {
            node.stop().await;
            return Err(error.into());
        }
    };
    tracing::info!(socket = %config.api.socket.display(), metrics = %address, "the hub runs");

    let (stop, stopped) = watch::channel(());
    let mut servers = JoinSet::new();
    let (listener, tokens) = national.unzip();
    let side =
        Side::new(node.parts.clone(), node.hub.clone(), accounts.clone(), local_tags).with_tokens(tokens.flatten());
    let side = side.with_taxonomies(taxonomies).with_default_pap(config.national.default_pap.clone());
    let side = Arc::new(side);
    let links = Arc::new(Links::new(&config.misp, &config.feed, &side));
    let control_api =
        api::router(node.hub.clone(), accounts, links.clone()).into_make_service_with_connect_info::<Caller>();
    let control_api = axum::serve(control, control_api).with_graceful_shutdown(until(stopped.clone()));
    let metrics_page = axum::serve(scrapes, metrics::router(node.hub.clone()));
    let metrics_page = metrics_page.with_graceful_shutdown(until(stopped.clone()));
    servers.spawn(control_api.into_future());
    servers.spawn(metrics_page.into_future());
    let national_handle = axum_server::Handle::new();
    let ahead: OptionFuture<_> = listener.is_some().then(|| national::look_ahead(side.clone())).into();
    match listener {
        Some(listener) => drop(servers.spawn(listener.serve(national::router(side), national_handle.clone()))),
        // Whoever holds it holds the store.
        None => drop(side),
    }
    servers.spawn(async move {
        tokio::select! {
            () = until(stopped) => {}
            () = links.run() => {}
            Some(()) = ahead => {}
        }
        Ok(())
    });
    let end = tokio::select! {
        () = asked => Some(End::Asked),
        () = succession::listed(&node.parts.lifecycle) => Some(End::NextGeneration),
        () = repair::disk_is_back(&node.parts.lifecycle, reopen_pause) => Some(End::DiskIsBack),
        _ = servers.join_next() => None,
    };
    drop(stop);
    national_handle.graceful_shutdown(Some(DRAIN_DEADLINE));
    let drained = tokio::time::timeout(DRAIN_DEADLINE, async { while servers.join_next().await.is_some() {} }).await;
    if drained.is_err() {
        tracing::warn!("some answers were still under way; what is durable stays");
    }
    drop(servers);
    node.stop().await;
    tracing::info!("the hub has stopped");
    end.ok_or_else(|| CommandError::Runtime(io::Error::other("a listener ended")))
}

/// Takes the address of the national side, if it has one, and reads who may vouch for its callers.
fn national_side(config: &Config, node: &Node) -> Result<Option<(Listener, Option<Tokens>)>, NationalError> {
    let own = node.parts.membership.snapshot().roster.hub(&node.parts.me).map(|own| own.domain.clone());
    let domain = own.unwrap_or_else(|| "localhost".to_owned());
    let listener = Listener::open(&config.national, &config.national_dir(), &domain, node.parts.log.now())?;
    let tokens = config.national.oidc.as_ref().map(Tokens::open).transpose()?;
    Ok(listener.map(|listener| (listener, tokens)))
}

/// Ends when the sender is dropped; answers under way still go out.
async fn until(mut stopped: watch::Receiver<()>) {
    // An error means that the sender is gone, which is the signal.
    while stopped.changed().await.is_ok() {}
}
