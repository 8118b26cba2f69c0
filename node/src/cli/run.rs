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
use cresset_hub::state::folder::StateDirectory;
use cresset_provenance::postgres::Lease;
use cresset_tasks::JoinSetExt;
use cresset_token::KeyStore;
use futures::FutureExt;
use futures::future::BoxFuture;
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
use crate::service::notify::notify_systemd;
use crate::startup::Node;
use crate::storage;
use crate::telemetry::names;
use crate::timestamps::{AuthorityClient, Timestamper};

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
        DataDir::new(&config.hub).create_directories()?;
    }
    let keys =
        KeyStores::open(&config, |keys| cresset_token::open_isolated(keys, signer::build_command))?.to_combined_store();

    // Load hub names for log lines now, because peers connect during start-up. Start-up reports an unreadable roster.
    if let Ok(chain) = DataDir::new(&config.hub).load_roster_chain(system_clock()(), &Verifier) {
        names::register_hub_names(&chain.effective());
    }

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(NodeError::Runtime)?;
    let outcome = runtime.block_on(run_hub_with_restarts(config_file, config, keys, arguments));
    runtime.shutdown_timeout(THREADS_DEADLINE);
    outcome
}

/// The main loop of `cresset run`: runs the hub until it is told to stop or fails. For any other [`StopReason`],
/// such as a new configuration, the hub is restarted within this process, and keeps its open `keys`. Several
/// processes may share one database; the one that holds the lease is the writer, and standbys wait to take over.
async fn run_hub_with_restarts(
    config_file: &Path,
    mut config: Config,
    keys: Arc<dyn KeyStore>,
    arguments: &RunArguments,
) -> NodeCommandResult {
    let mut signals = Signals::install(config_file).map_err(NodeError::Runtime)?;

    // Carried from one run to the next: how long to wait after a disk error, the configuration to fall back on, and
    // why this process has to wait for the lease.
    let mut reopen_pause = Duration::ZERO;
    let mut previous_config = None;
    let mut standby_cause = StandbyCause::Start;

    loop {
        // Run until something stops the hub. A gateway process only reads the database; the writer owns it.
        let started = Instant::now();
        let result = if arguments.gateway {
            run_as_gateway(&config, keys.clone(), &mut signals).await
        } else {
            run_as_writer(&config, keys.clone(), &mut signals, reopen_pause, standby_cause).await
        };

        // After a lost lease the database settings are known to work, so the next run retries on database errors.
        standby_cause = match result {
            Ok(StopReason::LeaseLost(_)) => StandbyCause::LostLease,
            _ => StandbyCause::Start,
        };

        // An error means that the hub did not start. Right after a reload, the previous configuration gets one try.
        let stop_reason = match (result, previous_config.take()) {
            (Ok(stop_reason), _) => stop_reason,
            (Err(error), None) => return Err(error),
            (Err(error), Some(previous)) => {
                let error = error.format_with_causes();
                tracing::error!(error, "the hub cannot start: going back to the previous configuration");
                config = previous;
                continue;
            }
        };

        // Exit, or prepare the next start.
        match stop_reason {
            StopReason::Asked => return Ok(ExitCode::Ok),
            StopReason::Failed(error) => return Err(error),
            StopReason::Reload(next) => {
                tracing::info!("reloading the configuration");
                previous_config = Some(std::mem::replace(&mut config, *next));
            }

            // The member list now gives this hub a new log, which the next start picks up.
            StopReason::NextGeneration => {
                tracing::info!("the roster lists the next generation of this log: starting with it")
            }
            StopReason::LeaseLost(reason) => {
                tracing::warn!(reason, "this process is no longer the writer, and becomes a standby")
            }
            StopReason::DiskIsBack => {
                tracing::warn!("the disk works again after an error: reopening the database");

                // Back off if the disk keeps failing soon after each restart.
                reopen_pause = next_reopen_pause(reopen_pause, started.elapsed());
            }
        }
    }
}

/// Returns the pause before the database is next reopened. A bad sector soon fails again, so back off and serve the
/// stored data in between.
fn next_reopen_pause(pause: Duration, uptime: Duration) -> Duration {
    let failed_again_soon = uptime < pause + REOPENED_IN_VAIN;
    if failed_again_soon { (pause * 2).clamp(REOPEN_PAUSE_MIN, REOPEN_PAUSE_MAX) } else { Duration::ZERO }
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
    /// How long open requests may take to finish.
    fn drain_deadline(&self) -> Duration {
        if matches!(self, Self::LeaseLost(_)) { LOST_DRAIN_DEADLINE } else { DRAIN_DEADLINE }
    }

    fn from_signal(next: Option<Config>) -> Self {
        next.map_or(Self::Asked, |next| Self::Reload(Box::new(next)))
    }
}

/// Runs the hub once, and returns why it stopped; `Err` means that it did not start. For failover, several
/// processes may share one database, but only the holder of its lease may write. So this first waits for the lease,
/// and gives it back at the end. `reopen_pause` delays reopening the database after a disk error.
async fn run_as_writer(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    signals: &mut Signals,
    reopen_pause: Duration,
    standby_cause: StandbyCause,
) -> Result<StopReason, NodeError> {
    // Bind the operators' socket first, so that their commands get an answer even while we wait.
    let (control, _socket_file) = socket::bind_socket(&config.api.socket)?;

    // Metrics are served throughout. `role` tells them whether this process is waiting or writing.
    run_with_monitoring(config, async |role| {
        // Wait as a standby until the lease is ours, unless a signal comes first.
        let backend = tokio::select! {
            biased;
            backend = standby::wait_for_lease(&config.hub, &control, role, standby_cause) => backend?,
            next = signals.wait_for_stop_or_reload(config, "localhost") => return Ok(StopReason::from_signal(next)),
        };

        let result = run_node(config, &backend, keys, control, role, signals, reopen_pause).await;

        // Only PostgreSQL has a lease to give back.
        let Some(lease) = backend.lease() else { return result };
        cresset_tasks::block_in_place(|| release_lease_and_classify_stop(lease, result))
    })
    .await
}

/// Releases the lease after a run. A failure may only be the first sign of a lost lease, after which this process
/// becomes a standby and does not exit.
fn release_lease_and_classify_stop(
    lease: &Lease,
    result: Result<StopReason, NodeError>,
) -> Result<StopReason, NodeError> {
    let has_failed = matches!(result, Err(_) | Ok(StopReason::Failed(_)));
    let lost = if has_failed { lease.wait_lost(LEASE_VERDICT_WAIT) } else { None };
    lease.release();

    match lost {
        Some(reason) => Ok(StopReason::LeaseLost(reason)),
        None => result,
    }
}

async fn run_as_gateway(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    signals: &mut Signals,
) -> Result<StopReason, NodeError> {
    run_with_monitoring(config, async |role| {
        gateway::serve_replica_until_signal(config, keys, role, signals).await.map(StopReason::from_signal)
    })
    .await
}

/// Serves the monitoring endpoints while `work` runs, including start-up and shutdown.
async fn run_with_monitoring(
    config: &Config,
    work: impl AsyncFnOnce(&watch::Sender<ProcessRole>) -> Result<StopReason, NodeError>,
) -> Result<StopReason, NodeError> {
    let address = config.metrics.listen;
    let listener = TcpListener::bind(address).await.map_err(|source| NodeError::Metrics { address, source })?;
    let (role, watched) = watch::channel(ProcessRole::Changing);
    let stop = CancellationToken::new();
    let server = axum::serve(listener, monitoring::build_monitoring_router(watched))
        .with_graceful_shutdown(stop.clone().cancelled_owned());
    let server = cresset_tasks::spawn(server.into_future());

    let result = work(&role).await;
    stop.cancel();
    // The address is free at once; only a stalled client makes this wait.
    let _ = tokio::time::timeout(MONITORING_DEADLINE, server).await;
    result
}

/// Starts the hub and its servers, waits for a reason to stop, shuts everything down in order, and returns that
/// reason. An error means that the hub did not start. `control` is the socket for operators' commands, and `role`
/// tells monitoring what this process is doing.
async fn run_node(
    config: &Config,
    backend: &StorageBackend,
    keys: Arc<dyn KeyStore>,
    control: UnixListener,
    role: &watch::Sender<ProcessRole>,
    signals: &mut Signals,
    reopen_pause: Duration,
) -> Result<StopReason, NodeError> {
    // Start the core, then prepare what clients talk to. If that fails, the running core must be stopped again.
    let authority = config.build_timestamp_client()?;
    let mut node = Node::start(config, backend.clone(), keys).await?;
    let frontends = match open_writer_frontends(config, &node) {
        Ok(opened) => opened,
        Err(error) => {
            node.stop().await;
            return Err(error);
        }
    };
    tracing::info!(socket = %config.api.socket.display(), metrics = %config.metrics.listen, "the hub runs");

    let (mut tasks, domain) = start_servers(&node, frontends, control, authority, role);
    notify_systemd("READY=1");

    // Run until there is a reason to stop.
    let lifecycle = &node.services.lifecycle;
    let is_embedded = backend.lease().is_none();
    let stop_reason = tokio::select! {
        next = signals.wait_for_stop_or_reload(config, &domain) => StopReason::from_signal(next),

        // This process has lost its exclusive right to write to the shared database.
        reason = standby::wait_for_lease_loss(backend) => StopReason::LeaseLost(reason),

        // The member list now gives this hub a new log to write.
        () = succession::wait_until_listed(lifecycle) => StopReason::NextGeneration,

        // A local database must be reopened once its disk works again after an error.
        () = repair::wait_for_disk_recovery(lifecycle, reopen_pause), if is_embedded => StopReason::DiskIsBack,

        // Neither the core's essential tasks nor the servers should ever end by themselves.
        ended = node.services.tasks.wait_for_failure() => StopReason::Failed(NodeError::Task(ended)),
        _ = tasks.running.join_next() => {
            StopReason::Failed(NodeError::Runtime(io::Error::other("a server task stopped unexpectedly")))
        }
    };

    // Let open requests finish before the node stops.
    announce_stop(&stop_reason, role);
    tasks.shut_down(stop_reason.drain_deadline()).await;
    node.stop().await;
    tracing::info!("the hub has stopped");
    Ok(stop_reason)
}

/// Tells systemd and the monitoring that the hub is about to exit or to start again.
fn announce_stop(reason: &StopReason, role: &watch::Sender<ProcessRole>) {
    let will_exit = matches!(reason, StopReason::Asked | StopReason::Failed(_));
    notify_systemd(if will_exit { "STOPPING=1" } else { "RELOADING=1" });
    role.send_replace(ProcessRole::Changing);
}

/// Starts everything around the hub's running core: the operators' control API, the HTTPS listener and all
/// background work. Features are the hub's integrations, such as MISP or block lists; `authority` is the optional
/// time-stamping service. Returns the tasks, which the caller must shut down, and the hub's domain.
fn start_servers(
    node: &Node,
    frontends: WriterFrontends,
    control: UnixListener,
    authority: Option<AuthorityClient>,
    role: &watch::Sender<ProcessRole>,
) -> (ServerTasks, String) {
    let WriterFrontends { features, console, https } = frontends;

    // Features keep extracts of each object, such as its lines in a block list. Prepare the one job that keeps them
    // all current; it is spawned below.
    let extractors = features.all.iter().flat_map(|feature| feature.extracts()).collect();
    let extracting = features.context.access.clone().keep_extracts_updated(extractors);

    // Tell monitoring that this process is now the active one.
    role.send_replace(ProcessRole::Writer(Box::new(node.control.status.clone())));

    // Operators use the control socket. HTTPS, for all other clients, is optional.
    let mut tasks = ServerTasks::new();
    let control_api = crate::routes::build_control_router(node, &features, console.clone());
    tasks.serve_control_api(control, control_api);
    if let Some((listener, tokens)) = https {
        tasks.running.spawn_boxed(listener.serve(features.build_router(tokens), tasks.https_handle.clone()));
    }

    tasks.spawn_housekeeping(node, &features, extracting.boxed());
    tasks.spawn_features(node, &features, console, authority);

    // Keep the hub names that the service log shows in step with the member list.
    tasks.spawn_until_stopped(register_names_on_roster_change(node.services.log.membership.subscribe()).boxed());

    // The features are dropped here: they would keep the database open after the node has stopped.
    (tasks, domain_or_localhost(&features))
}

/// The servers and background tasks that run beside a node. None of them should end before [`Self::shut_down`].
struct ServerTasks {
    running: JoinSet<io::Result<()>>,
    stop: CancellationToken,
    https_handle: axum_server::Handle<std::net::SocketAddr>,
}

impl ServerTasks {
    fn new() -> Self {
        Self { running: JoinSet::new(), stop: CancellationToken::new(), https_handle: axum_server::Handle::new() }
    }

    fn serve_control_api(&mut self, socket: UnixListener, routes: axum::Router) {
        let server = axum::serve(socket, routes.into_make_service_with_connect_info::<Caller>());
        self.running.spawn_boxed(server.with_graceful_shutdown(self.stop.clone().cancelled_owned()).into_future());
    }

    /// Starts the tasks that keep caches, extracts and submissions in step with the store, and the service log.
    fn spawn_housekeeping(&mut self, node: &Node, features: &Features, extracting: BoxFuture<'static, ()>) {
        let context = &features.context;
        self.spawn_until_stopped(context.access.clone().run_eviction_loop().boxed());
        self.spawn_until_stopped(extracting);
        let changes = context.access.follower("submissions");
        self.spawn_until_stopped(context.submissions.clone().run_erased_copy_cleanup(changes).boxed());
        self.spawn_until_stopped(service_log::log_warnings_periodically(node.control.status.clone()).boxed());
    }

    /// Starts the console, the background work of each feature, and time stamping if an authority is configured.
    fn spawn_features(
        &mut self,
        node: &Node,
        features: &Features,
        console: Option<Arc<Console>>,
        authority: Option<AuthorityClient>,
    ) {
        if let Some(console) = console {
            self.running.spawn_boxed(console.run(self.stop.clone()).map(Ok));
        }
        for feature in &features.all {
            self.spawn_feature(node, feature.clone());
        }

        if let Some(authority) = authority {
            let log = node.services.log.clone();
            let status = node.control.status.timestamps.clone();
            self.spawn_feature(node, Arc::new(Timestamper::new(authority, log, node.services.store.clone(), status)));
        }
    }

    fn spawn_feature(&mut self, node: &Node, feature: Arc<dyn HubFeature>) {
        node.control.status.targets.register(&feature);
        self.running.spawn_boxed(feature.run(self.stop.clone()).map(Ok));
    }

    fn spawn_until_stopped(&mut self, work: BoxFuture<'static, ()>) {
        self.running.spawn_boxed(self.stop.clone().run_until_cancelled_owned(work).map(|_| Ok(())));
    }

    /// Tells all tasks to stop, and aborts those that have not ended within `deadline`.
    async fn shut_down(mut self, deadline: Duration) {
        self.stop.cancel();
        self.https_handle.graceful_shutdown(Some(deadline));

        let draining = async { while self.running.join_next().await.is_some() {} };
        if tokio::time::timeout(deadline, draining).await.is_err() {
            tracing::warn!("some requests were still in progress at shutdown; committed data is kept");
        }
    }
}

async fn register_names_on_roster_change(mut changes: watch::Receiver<Arc<MembershipSnapshot>>) {
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        names::register_hub_names(&changes.borrow_and_update().roster);
    }
}

fn domain_or_localhost(features: &Features) -> String {
    features.context.hub.domain().unwrap_or_else(|| "localhost".to_owned())
}

struct WriterFrontends {
    features: Features,
    console: Option<Arc<Console>>,
    /// The HTTPS listener with the verifier of its bearer tokens.
    https: Option<(Listener, Option<TokenVerifier>)>,
}

/// Constructs the features, the console and the HTTPS listener, without serving anything yet.
fn open_writer_frontends(config: &Config, node: &Node) -> Result<WriterFrontends, NodeError> {
    let folder = node.services.accounts_folder.clone();
    let accounts = Arc::new(Accounts::open_as_writer(folder.clone(), &config.hub.fence_dir())?);
    let features = Features::open(node, accounts, folder.clone(), config, config.misp_and_feed_connector_configs())?;

    let subjects = node.services.subjects.with_gateways(features.data.clone());
    debug_assert_eq!(subjects.unattached_datasets(), [], "add their features to `Features::data`");
    // Not fatal, because a hub must start even on a full disk.
    if let Err(error) = cresset_tasks::block_in_place(|| subjects.erase_restored_items()) {
        tracing::error!(%error, "cannot erase the items that a restore brought back; the next start tries again");
    }

    let folder = folder.with_store(node.services.store.clone());
    let console = features.open_console(node, config, folder.clone())?;
    let listener = open_and_announce_https_listener(config, node, &features, folder)?;
    let tokens = config.national.oidc.as_ref().map(TokenVerifier::open).transpose()?;
    Ok(WriterFrontends { features, console, https: listener.map(|listener| (listener, tokens)) })
}

/// Opens and announces the HTTPS listener, if one is configured, and adds its certificate to the hub's status.
fn open_and_announce_https_listener(
    config: &Config,
    node: &Node,
    features: &Features,
    folder: StateDirectory,
) -> Result<Option<Listener>, NodeError> {
    let domain = domain_or_localhost(features);
    let listener = Listener::open(&config.national, folder, &domain, features.context.hub.now())?;

    let certificates = &node.control.status.https_certificates;
    certificates.national.get_or_init(|| listener.as_ref().and_then(Listener::server_certificate));

    let Some(listener) = listener else { return Ok(None) };
    Ok(Some(storage::announce_listener(&config.hub, &features.context, storage::NATIONAL, listener)?))
}
