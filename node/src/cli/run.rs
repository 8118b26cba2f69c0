//! `cresset run`: open the token, start the node, serve the control API and metrics, drain with a deadline.

mod gateway;
pub(super) mod preflight;
mod signals;
mod standby;

use std::future::IntoFuture;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use cresset_api::ExitCode;
use cresset_api::caller::Caller;
use cresset_console::Console;
use cresset_control::socket;
use cresset_control::status::service_log;
use cresset_crypto::Verifier;
use cresset_gateway::HubFeature;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::listener::Listener;
use cresset_gateway::oidc::TokenVerifier;
use cresset_hub::config::BackendKind;
use cresset_hub::lifecycle::{repair, succession};
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_tasks::JoinSetExt;
use cresset_token::KeyStore;
use futures::FutureExt;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::signals::Signals;
use self::standby::StandbyCause;
use super::signer;
use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::features::Features;
use crate::key_stores::KeyStores;
use crate::monitoring::{self, ProcessRole};
use crate::service::notify::notify;
use crate::startup::Node;
use crate::storage;
use crate::telemetry::names;
use crate::timestamps::Timestamper;

/// How long in-flight requests may take at shutdown; systemd kills the process after 30 s.
const DRAIN_DEADLINE: Duration = Duration::from_secs(15);
/// If the database fails again within this time after reopening, the next reopening is delayed.
const REOPENED_IN_VAIN: Duration = Duration::from_secs(600);
/// The initial delay before reopening; it doubles with each failure.
const REOPEN_PAUSE_MIN: Duration = Duration::from_secs(10);
const REOPEN_PAUSE_MAX: Duration = Duration::from_secs(3_600);
const MONITORING_DEADLINE: Duration = Duration::from_secs(1);
/// How long blocking work, such as signing, may take after the requests have drained.
const THREADS_DEADLINE: Duration = Duration::from_secs(5);
/// How long to wait after an error to see whether the PostgreSQL writer lease was lost, which is detected slightly later.
const LEASE_VERDICT_WAIT: Duration = Duration::from_secs(5);
/// The drain time after losing the lease. Short, because peers ignore the next writer until this node has disconnected.
const LOST_DRAIN_DEADLINE: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct RunArguments {
    /// Only serve HTTPS from PostgreSQL, without a log key, and pass writes to the writer.
    #[arg(long)]
    gateway: bool,
}

pub(crate) fn run(config_file: &Path, config: Config, arguments: &RunArguments) -> NodeCommandResult {
    if config.hub.storage.backend == BackendKind::Postgres {
        // A standby's disk may be new, and the key store makes its own directory but not the parents.
        DataDir::new(&config.hub).create()?;
    }
    let keys = KeyStores::open(&config, |keys| cresset_token::open_isolated(keys, signer::command))?.joined();
    // Load hub names for log lines now, because peers connect during start-up. Start-up reports an unreadable roster.
    if let Ok(chain) = DataDir::new(&config.hub).chain(system_clock()(), &Verifier) {
        names::learn(&chain.effective());
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(NodeError::Runtime)?;
    let outcome = runtime.block_on(serve(config_file, config, keys, arguments));
    runtime.shutdown_timeout(THREADS_DEADLINE);
    outcome
}

async fn serve(
    config_file: &Path,
    mut config: Config,
    keys: Arc<dyn KeyStore>,
    arguments: &RunArguments,
) -> NodeCommandResult {
    let mut signals = Signals::install(config_file).map_err(NodeError::Runtime)?;
    let mut pause = Duration::ZERO;
    let mut before_reload = None;
    let mut occasion = StandbyCause::Start;
    loop {
        let began = Instant::now();
        let end = match arguments.gateway {
            true => as_gateway(&config, keys.clone(), &mut signals).await,
            false => as_writer(&config, keys.clone(), &mut signals, pause, occasion).await,
        };
        occasion =
            if matches!(end, Ok(StopReason::LeaseLost(_))) { StandbyCause::LostLease } else { StandbyCause::Start };
        let end = match (end, before_reload.take()) {
            (Ok(end), _) => end,
            (Err(error), None) => return Err(error),
            (Err(error), Some(previous)) => {
                let error = error.with_causes();
                tracing::error!(error, "the hub cannot start: going back to the previous configuration");
                config = previous;
                continue;
            }
        };
        match end {
            StopReason::Asked => return Ok(ExitCode::Ok),
            StopReason::Failed(error) => return Err(error),
            StopReason::Reload(next) => {
                tracing::info!("reloading the configuration");
                before_reload = Some(std::mem::replace(&mut config, *next));
            }
            StopReason::NextGeneration => {
                tracing::info!("the roster lists the next generation of this log: starting with it")
            }
            StopReason::LeaseLost(reason) => {
                tracing::warn!(reason, "this process is no longer the writer, and becomes a standby")
            }
            StopReason::DiskIsBack => {
                tracing::warn!("the disk works again after an error: reopening the database");
                // A bad sector soon fails again, so back off and serve the stored data in between.
                let again = began.elapsed() < pause + REOPENED_IN_VAIN;
                pause = if again { (pause * 2).clamp(REOPEN_PAUSE_MIN, REOPEN_PAUSE_MAX) } else { Duration::ZERO };
            }
        }
    }
}

enum StopReason {
    Asked,
    Reload(Box<Config>),
    Failed(NodeError),
    NextGeneration,
    DiskIsBack,
    LeaseLost(String),
}

impl StopReason {
    fn after_signal(next: Option<Config>) -> Self {
        next.map_or(Self::Asked, |next| Self::Reload(Box::new(next)))
    }
}

/// Waits to become the writer (the one process that may write to the store), then runs the node. `Err` means it did not start.
async fn as_writer(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    signals: &mut Signals,
    reopen_pause: Duration,
    occasion: StandbyCause,
) -> Result<StopReason, NodeError> {
    let (control, _socket_file) = socket::claim(&config.api.socket)?;
    monitored(config, async |role| {
        let backend = tokio::select! {
            biased;
            backend = standby::wait(&config.hub, &control, role, occasion) => backend?,
            next = signals.next(config, "localhost") => return Ok(StopReason::after_signal(next)),
        };
        let end = live(config, &backend, keys, control, role, signals, reopen_pause).await;
        let Some(lease) = backend.lease() else { return end };
        cresset_tasks::block_in_place(|| {
            let has_failed = matches!(end, Err(_) | Ok(StopReason::Failed(_)));
            let lost = if has_failed { lease.wait_lost(LEASE_VERDICT_WAIT) } else { None };
            lease.release();
            lost.map_or(end, |reason| Ok(StopReason::LeaseLost(reason)))
        })
    })
    .await
}

async fn as_gateway(config: &Config, keys: Arc<dyn KeyStore>, signals: &mut Signals) -> Result<StopReason, NodeError> {
    monitored(config, async |role| gateway::serve(config, keys, role, signals).await.map(StopReason::after_signal))
        .await
}

/// Serves the monitoring endpoints while `work` runs, including start-up and shutdown.
async fn monitored(
    config: &Config,
    work: impl AsyncFnOnce(&watch::Sender<ProcessRole>) -> Result<StopReason, NodeError>,
) -> Result<StopReason, NodeError> {
    let address = config.metrics.listen;
    let listener = TcpListener::bind(address).await.map_err(|source| NodeError::Metrics { address, source })?;
    let (role, watched) = watch::channel(ProcessRole::Changing);
    let stop = CancellationToken::new();
    let pages =
        axum::serve(listener, monitoring::router(watched)).with_graceful_shutdown(stop.clone().cancelled_owned());
    let pages = cresset_tasks::spawn(pages.into_future());
    let end = work(&role).await;
    stop.cancel();
    // The address is free at once; only a stalled client makes this wait.
    let _ = tokio::time::timeout(MONITORING_DEADLINE, pages).await;
    end
}

/// Runs the node with its control API and gateways until it stops.
async fn live(
    config: &Config,
    backend: &StorageBackend,
    keys: Arc<dyn KeyStore>,
    control: UnixListener,
    role: &watch::Sender<ProcessRole>,
    signals: &mut Signals,
    reopen_pause: Duration,
) -> Result<StopReason, NodeError> {
    let authority = config.timestamp_authority()?;
    let mut node = Node::start(config, backend.clone(), keys).await?;
    let WriterFrontends { features, console, https } = match open_features(config, &node) {
        Ok(opened) => opened,
        Err(error) => {
            node.stop().await;
            return Err(error);
        }
    };
    tracing::info!(socket = %config.api.socket.display(), metrics = %config.metrics.listen, "the hub runs");

    let extractors = features.all.iter().flat_map(|feature| feature.extracts()).collect();
    let extracting = features.context.access.clone().follow_extracts(extractors);
    role.send_replace(ProcessRole::Writer(Box::new(node.control.status.clone())));
    let stop = CancellationToken::new();
    let mut servers = JoinSet::new();

    let control_api =
        crate::routes::router(&node, &features, console.clone()).into_make_service_with_connect_info::<Caller>();
    let control_api = axum::serve(control, control_api).with_graceful_shutdown(stop.clone().cancelled_owned());
    servers.spawn_boxed(control_api.into_future());
    let https_handle = axum_server::Handle::new();
    if let Some((listener, tokens)) = https {
        servers.spawn_boxed(listener.serve(features.router(tokens), https_handle.clone()));
    }
    let evicting = features.context.access.clone().evict_removed();
    servers.spawn_boxed(stop.clone().run_until_cancelled_owned(evicting).map(|_| Ok(())));
    servers.spawn_boxed(stop.clone().run_until_cancelled_owned(extracting).map(|_| Ok(())));
    let discarding =
        features.context.submissions.clone().discard_erased(features.context.access.follower("submissions"));
    servers.spawn_boxed(stop.clone().run_until_cancelled_owned(discarding).map(|_| Ok(())));
    let warning = service_log::run(node.control.status.clone());
    servers.spawn_boxed(stop.clone().run_until_cancelled_owned(warning).map(|_| Ok(())));
    if let Some(console) = console {
        servers.spawn_boxed(console.run(stop.clone()).map(Ok));
    }
    for feature in &features.all {
        node.control.status.targets.register(feature);
        servers.spawn_boxed(feature.clone().run(stop.clone()).map(Ok));
    }
    if let Some(authority) = authority {
        let log = node.services.log.clone();
        let status = node.control.status.timestamps.clone();
        let timestamper: Arc<dyn HubFeature> =
            Arc::new(Timestamper::new(authority, log, node.services.store.clone(), status));
        node.control.status.targets.register(&timestamper);
        servers.spawn_boxed(timestamper.run(stop.clone()).map(Ok));
    }
    let domain = domain(&features);
    // The features would keep the database open.
    drop(features);
    let naming = follow_names(node.services.log.membership.changes());
    servers.spawn_boxed(stop.clone().run_until_cancelled_owned(naming).map(|_| Ok(())));
    notify("READY=1");
    let end = tokio::select! {
        next = signals.next(config, &domain) => StopReason::after_signal(next),
        reason = standby::lease_lost(backend) => StopReason::LeaseLost(reason),
        () = succession::listed(&node.services.lifecycle) => StopReason::NextGeneration,
        () = repair::wait_for_disk_recovery(&node.services.lifecycle, reopen_pause), if backend.lease().is_none() => StopReason::DiskIsBack,
        ended = node.services.tasks.failure() => StopReason::Failed(NodeError::Task(ended)),
        _ = servers.join_next() => StopReason::Failed(NodeError::Runtime(io::Error::other("a server task stopped unexpectedly"))),
    };
    notify(if matches!(end, StopReason::Asked | StopReason::Failed(_)) { "STOPPING=1" } else { "RELOADING=1" });
    role.send_replace(ProcessRole::Changing);
    stop.cancel();
    let deadline = if matches!(end, StopReason::LeaseLost(_)) { LOST_DRAIN_DEADLINE } else { DRAIN_DEADLINE };
    https_handle.graceful_shutdown(Some(deadline));
    let drained = tokio::time::timeout(deadline, async { while servers.join_next().await.is_some() {} }).await;
    if drained.is_err() {
        tracing::warn!("some requests were still in progress at shutdown; committed data is kept");
    }
    drop(servers);
    node.stop().await;
    tracing::info!("the hub has stopped");
    Ok(end)
}

async fn follow_names(mut changes: watch::Receiver<Arc<MembershipSnapshot>>) {
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        names::learn(&changes.borrow_and_update().roster);
    }
}

fn domain(features: &Features) -> String {
    features.context.hub.domain().unwrap_or_else(|| "localhost".to_owned())
}

struct WriterFrontends {
    features: Features,
    console: Option<Arc<Console>>,
    /// The HTTPS listener with the verifier of its bearer tokens.
    https: Option<(Listener, Option<TokenVerifier>)>,
}

fn open_features(config: &Config, node: &Node) -> Result<WriterFrontends, NodeError> {
    let folder = node.services.accounts_folder.clone();
    let accounts = Arc::new(Accounts::open_as_writer(folder.clone(), &config.hub.fence_dir())?);
    let features = Features::open(node, accounts, folder.clone(), config, config.connectors())?;
    let subjects = node.services.subjects.with_gateways(features.data.clone());
    debug_assert_eq!(subjects.unattached_datasets(), [], "add their features to `Features::data`");
    // Not fatal, because a hub must start even on a full disk.
    if let Err(error) = cresset_tasks::block_in_place(|| subjects.erase_restored_items()) {
        tracing::error!(%error, "cannot erase the items that a restore brought back; the next start tries again");
    }
    let folder = folder.with_store(node.services.store.clone());
    let console = features.open_console(node, config, folder.clone())?;
    let listener = Listener::open(&config.national, folder, &domain(&features), features.context.hub.now())?;
    node.control.status.https_certificates.national.get_or_init(|| listener.as_ref().and_then(Listener::presented));
    let announce = |listener| storage::announce(&config.hub, &features.context, storage::NATIONAL, listener);
    let listener = listener.map(announce).transpose()?;
    let tokens = config.national.oidc.as_ref().map(TokenVerifier::open).transpose()?;
    Ok(WriterFrontends { features, console, https: listener.map(|listener| (listener, tokens)) })
}
