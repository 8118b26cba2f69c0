//! `cresset run`: open the token, start the node, serve the control API and metrics, drain with a deadline.

mod gateway;
pub(super) mod preflight;
mod servers;
mod signals;

use std::future::IntoFuture;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Json, Router};
use clap::Args;
use cresset_api::ExitCode;
use cresset_api::error::{ApiErrorBody, ErrorCode};
use cresset_control::socket;
use cresset_hub::config::{BackendKind, HubConfig};
use cresset_hub::lifecycle::{repair, succession};
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::state::disk_reserve::DiskReserve;
use cresset_hub::tables;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::postgres::{Lease, Postgres};
use cresset_token::KeyStore;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use self::servers::{open_writer_frontends, start_servers};
use self::signals::Signals;
use super::error::{NodeCommandResult, NodeError};
use super::signer;
use crate::config::Config;
use crate::key_stores::KeyStores;
use crate::monitoring::{self, ProcessRole, STANDBY_WITHOUT_FAULT};
use crate::service::notify_systemd;
use crate::startup::Node;
use crate::storage::{self, StorageError};
use crate::telemetry;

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

pub(crate) fn run_hub_daemon(config_file: &Path, config: Config, arguments: &RunArguments) -> NodeCommandResult {
    if config.hub.storage.backend == BackendKind::Postgres {
        // A standby's disk may be new, and the key store makes its own directory but not the parents.
        DataDir::new(&config.hub).create_directories()?;
    }

    // A software token may be on the same disk, and writes when it is opened.
    DiskReserve::new(&config.hub).refill_for_start();
    let keys =
        KeyStores::open(&config, |keys| cresset_token::open_isolated(keys, signer::build_signer_process_command))?
            .to_combined_store();

    // Load hub names for log lines now, because peers connect during start-up. Start-up reports an unreadable roster.
    if let Some(roster) = DataDir::new(&config.hub).peek_newest_roster() {
        telemetry::register_hub_names(&roster);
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

    // The configuration to fall back on, right after a reload.
    let mut fallback_config = None;
    // How long to wait before reopening the database after a disk error.
    let mut reopen_pause = Duration::ZERO;
    let mut standby_cause = StandbyCause::Start;

    loop {
        // Run until something stops the hub. A gateway process only reads the database; the writer owns it.
        let started = Instant::now();
        let result = if arguments.gateway {
            run_with_monitoring(&config, async |role| {
                gateway::serve_replica_until_signal(&config, keys.clone(), role, &mut signals)
                    .await
                    .map(StopReason::from_signal)
            })
            .await
        } else {
            run_as_writer(&config, keys.clone(), &mut signals, reopen_pause, standby_cause).await
        };

        // Both apply to one run only.
        let previous_config = fallback_config.take();
        standby_cause = StandbyCause::Start;

        match result {
            Ok(StopReason::Asked) => return Ok(ExitCode::Ok),
            Ok(StopReason::Failed(error)) => return Err(error),
            Ok(StopReason::Reload(next)) => {
                tracing::info!("reloading the configuration");
                fallback_config = Some(std::mem::replace(&mut config, *next));
            }
            Ok(StopReason::LeaseLost(reason)) => {
                tracing::warn!(reason, "this process is no longer the writer, and becomes a standby");
                // The database settings are known to work, so the next run retries on database errors.
                standby_cause = StandbyCause::LostLease;
            }
            Ok(StopReason::DiskIsBack) => {
                tracing::warn!("the disk works again after an error: reopening the database");
                reopen_pause = next_database_reopen_delay(reopen_pause, started.elapsed());
            }
            Ok(StopReason::NextGeneration) => {
                tracing::info!("the roster lists the next generation of this log: starting with it")
            }
            Err(error) => {
                let Some(previous) = previous_config else { return Err(error) };
                let error = error.format_with_causes();
                tracing::error!(error, "the hub cannot start: going back to the previous configuration");
                config = previous;
            }
        }
    }
}

/// Returns the pause before the database is next reopened. A bad sector soon fails again, so back off and serve the
/// stored data in between.
fn next_database_reopen_delay(pause: Duration, uptime: Duration) -> Duration {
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
    DiskReserve::new(&config.hub).refill_for_start();

    // Bind the operators' socket first, so that their commands get an answer even while we wait.
    let (control, _socket_file) = socket::bind_socket(&config.api.socket)?;

    // Metrics are served throughout. `role` tells them whether this process is waiting or writing.
    run_with_monitoring(config, async |role| {
        // Wait as a standby until the lease is ours, unless a signal comes first.
        let backend = tokio::select! {
            biased;
            backend = wait_for_lease(&config.hub, &control, role, standby_cause) => backend?,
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

    *node.control.status.listening.lock() = [config.hub.network.listen.as_slice(), &[config.metrics.listen]].concat();
    let (mut tasks, domain) = start_servers(&node, frontends, control, authority, role);
    notify_systemd("READY=1");

    // Run until there is a reason to stop.
    let lifecycle = &node.services.lifecycle;
    let is_embedded = backend.lease().is_none();
    let stop_reason = tokio::select! {
        next = signals.wait_for_stop_or_reload(config, &domain) => StopReason::from_signal(next),

        // This process has lost its exclusive right to write to the shared database.
        reason = wait_for_lease_loss(backend) => StopReason::LeaseLost(reason),

        // The member list now gives this hub a new log to write.
        () = succession::wait_for_next_generation_listing(lifecycle) => StopReason::NextGeneration,

        // A local database must be reopened once its disk works again after an error.
        () = repair::wait_for_disk_recovery(lifecycle, reopen_pause), if is_embedded => StopReason::DiskIsBack,

        // Neither the core's essential tasks nor the servers should ever end by themselves.
        ended = node.services.tasks.wait_for_failure() => StopReason::Failed(NodeError::Task(ended)),
        _ = tasks.running.join_next() => {
            StopReason::Failed(NodeError::Runtime(io::Error::other("a server task stopped unexpectedly")))
        }
    };

    // Let open requests finish before the node stops.
    let will_exit = matches!(stop_reason, StopReason::Asked | StopReason::Failed(_));
    notify_systemd(if will_exit { "STOPPING=1" } else { "RELOADING=1" });
    role.send_replace(ProcessRole::Changing);
    tasks.shut_down(stop_reason.drain_deadline()).await;
    node.stop().await;
    tracing::info!("the hub has stopped");
    Ok(stop_reason)
}

const RETRY_PERIOD: Duration = Duration::from_secs(1);
const LEASE_POLL_PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum StandbyCause {
    /// The process has started or reloaded. A wrong password, or a database that could lose writes, is fatal.
    Start,
    /// The process was the writer. Database errors are retried, because a failover causes them briefly.
    LostLease,
}

/// Waits until this process may write to the database, and returns the opened storage. For failover, several
/// processes can share one PostgreSQL database: the one that holds the lease is the writer, and the others are
/// standbys that try for it every second. `role` tells monitoring which we are. Fails on errors that waiting will
/// not cure.
async fn wait_for_lease(
    config: &HubConfig,
    control: &UnixListener,
    role: &watch::Sender<ProcessRole>,
    cause: StandbyCause,
) -> Result<StorageBackend, NodeError> {
    // An embedded database is not shared, and needs no lease.
    let Some(postgres) = storage::configure_postgres_if_selected(config)? else { return Ok(StorageBackend::Embedded) };

    // Prepare a server that answers operators' commands with a "standby" error. It is started only if we have
    // to wait, and the guard stops it when this function returns.
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let mut refusal_server = Some(build_standby_control_server(control, role.subscribe(), stop)?);

    // Whether the database settings are known to work. Any database error may then be a failover, and is retried.
    let mut is_verified = cause == StandbyCause::LostLease;
    let mut last_logged = None;
    loop {
        let attempt = {
            // The database client blocks, so make each attempt on another thread.
            let postgres = postgres.clone();
            let config = config.clone();
            cresset_tasks::spawn_blocking(move || try_become_writer(&postgres, &config, is_verified))
        };

        // Without a fault, another process holds the lease.
        let fault = match attempt.await.map_err(|error| NodeError::Runtime(error.into()))? {
            Ok(Some(backend)) => {
                tracing::info!(epoch = backend.lease().map(|lease| lease.epoch()), "this process is the writer");
                role.send_replace(ProcessRole::Changing);
                return Ok(backend);
            }
            Ok(None) => None,
            Err(error @ StorageError::Postgres(_)) if is_verified => Some(error.problem()),
            Err(error) if error.is_transient() => Some(error.problem()),
            Err(error) => return Err(error.into()),
        };

        // Finding the lease taken proves that we can reach the database.
        is_verified |= fault.is_none();

        // Log only changes of state, not every attempt.
        if last_logged.as_ref() != Some(&fault) {
            log_standby_and_invalidate_journal(config, fault.as_ref());
            last_logged = Some(fault.clone());
        }
        role.send_replace(ProcessRole::Standby { fault });

        // After the first attempt without the lease, start-up is complete as far as systemd is concerned.
        if let Some(refusal_server) = refusal_server.take() {
            cresset_tasks::spawn(refusal_server);
            notify_systemd("READY=1");
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}

/// Logs why this process is a standby. If another is the writer, also marks this machine's journal as outdated.
fn log_standby_and_invalidate_journal(config: &HubConfig, fault: Option<&Problem>) {
    if let Some(error) = fault {
        tracing::warn!(error = error.to_string(), "standby: the database cannot be used");
        return;
    }

    tracing::info!("standby: another process is the writer");
    if let Err(error) = cresset_hub::state::journal::mark_outdated(&config.fence_dir()) {
        tracing::warn!(%error, "cannot mark this machine's journal as outdated");
    }
    for note in tables::standby_notes() {
        tracing::info!(note, "some data is not in the database");
    }
}

/// Waits until the lease is lost, and returns why. The embedded back end has none to lose.
async fn wait_for_lease_loss(backend: &StorageBackend) -> String {
    let Some(lease) = backend.lease() else { return std::future::pending().await };
    loop {
        if let Some(reason) = lease.lost() {
            return reason;
        }
        tokio::time::sleep(LEASE_POLL_PERIOD).await;
    }
}

fn try_become_writer(
    postgres: &Postgres,
    config: &HubConfig,
    is_verified: bool,
) -> Result<Option<StorageBackend>, StorageError> {
    match storage::try_acquire_lease_and_initialise(postgres, config)? {
        Some(backend) if !storage::has_hub_manifest(config, &backend)? => Err(StorageError::NoHub),
        // Verify the standby's setup now, rather than failing during a failover.
        None if !is_verified => {
            let database = storage::open_for_reading(config)?;
            storage::require_same_hub(config, &database)?;
            if database.postgres_files().is_some() {
                storage::write_migration_marker(config)?;
            }
            Ok(None)
        }
        acquired => Ok(acquired),
    }
}

/// Rejects control requests with a "standby" error until `stop`. The socket stays open for use after a takeover.
fn build_standby_control_server(
    control: &UnixListener,
    role: watch::Receiver<ProcessRole>,
    stop: CancellationToken,
) -> Result<impl Future<Output = io::Result<()>> + Send + use<>, NodeError> {
    let socket = control.as_fd().try_clone_to_owned().and_then(|socket| UnixListener::from_std(socket.into()));
    let routes = Router::new().fallback(reject_request_on_standby).with_state(role);
    let server = axum::serve(socket.map_err(NodeError::Runtime)?, routes);
    Ok(server.with_graceful_shutdown(stop.cancelled_owned()).into_future())
}

async fn reject_request_on_standby(
    State(role): State<watch::Receiver<ProcessRole>>,
) -> (StatusCode, Json<ApiErrorBody>) {
    let current = role.borrow().clone();
    let (reason, hint) = match &current {
        ProcessRole::Standby { fault: Some(fault) } => {
            (&*fault.message, fault.hint.as_deref().unwrap_or("see this process's log"))
        }
        _ => (STANDBY_WITHOUT_FAULT, "run the command on the machine whose /readyz says ok"),
    };
    let error = format!("this process is a standby: {reason}");
    (StatusCode::SERVICE_UNAVAILABLE, Json(ApiErrorBody { code: ErrorCode::Standby, error, hint: Some(hint.into()) }))
}
