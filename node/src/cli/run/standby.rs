//! Acquires the PostgreSQL lease that makes this process the hub's only writer, and detects its loss.

use std::future::IntoFuture;
use std::os::fd::AsFd;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Json, Router};
use cresset_api::error::{ApiErrorBody, ErrorCode};
use cresset_hub::config::HubConfig;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::tables;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::postgres::Postgres;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cli::error::NodeError;
use crate::monitoring::{ProcessRole, STANDBY_WITHOUT_FAULT};
use crate::service::notify_systemd;
use crate::storage::{self, StorageError, files};

const RETRY_PERIOD: Duration = Duration::from_secs(1);
const LEASE_POLL_PERIOD: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StandbyCause {
    /// The process has started or reloaded. A wrong password, or a database that could lose writes, is fatal.
    Start,
    /// The process was the writer. Database errors are retried, because a failover causes them briefly.
    LostLease,
}

/// Waits until this process may write to the database, and returns the opened storage. For failover, several
/// processes can share one PostgreSQL database: the one that holds the lease is the writer, and the others are
/// standbys that try for it every second. `role` tells monitoring which we are. Fails on errors that waiting will
/// not cure.
pub(super) async fn wait_for_lease(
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
pub(super) async fn wait_for_lease_loss(backend: &StorageBackend) -> String {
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
        Some(backend) if !files::has_hub_manifest(config, &backend)? => Err(StorageError::NoHub),
        // Verify the standby's setup now, rather than failing during a failover.
        None if !is_verified => {
            let database = storage::open_for_reading(config)?;
            files::require_same_hub(config, &database)?;
            if database.postgres_files().is_some() {
                files::write_migration_marker(config)?;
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
) -> Result<impl Future<Output = std::io::Result<()>> + Send + use<>, NodeError> {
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
