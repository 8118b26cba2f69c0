//! `cresset run --gateway`: a read-only process that serves HTTPS from PostgreSQL alongside the hub, without a log signing key.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use cresset_gateway::RouteScopes;
use cresset_gateway::forwarding::{self, ActivityForwarder, WriterClient};
use cresset_gateway::listener::Listener;
use cresset_gateway::oidc::TokenVerifier;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::postgres::Postgres;
use cresset_tasks::JoinSetExt;
use cresset_token::KeyStore;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tower::ServiceExt;

use super::signals::Signals;
use crate::cli::error::NodeError;
use crate::config::Config;
use crate::features::Features;
use crate::monitoring::ProcessRole;
use crate::replica::ReplicaView;
use crate::service::notify_systemd;
use crate::storage::{self, CONSOLE, NATIONAL, StorageError};

const RETRY_PERIOD: Duration = Duration::from_secs(1);
const DRAIN_DEADLINE: Duration = Duration::from_secs(15);

/// Runs an additional process that serves the hub's HTTPS API from a read-only view of its PostgreSQL database.
/// Only the main process, the writer, may change data. `role` tells monitoring what this process is doing.
///
/// Runs until a signal arrives. Returns the configuration to start with again, or `None` to exit.
pub(super) async fn serve_replica_until_signal(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    role: &watch::Sender<ProcessRole>,
    signals: &mut Signals,
) -> Result<Option<Config>, NodeError> {
    // Such a process is pointless without a shared database and an address to listen on.
    let postgres = storage::configure_postgres_if_selected(&config.hub)?.ok_or(StorageError::NoGateway)?;
    if config.national.listen.is_none() {
        return Err(StorageError::NoGateway.into());
    }

    // Opening waits for the database, so a signal must be able to interrupt it.
    let factory = ReplicaViewFactory { config: config.clone(), postgres, keys, forwarder: Arc::default() };
    let (view, routes) = tokio::select! {
        opened = factory.open_with_retry() => opened?,
        next = signals.wait_for_stop_or_reload(config, "localhost") => return Ok(next),
    };

    // The routes are replaced whenever the view is reopened, so each request takes them from a channel.
    let (routes, current) = watch::channel(routes);
    let domain = view.features.context.hub.domain().unwrap_or_default();
    let handle = axum_server::Handle::new();
    let mut servers = start_https_servers(config, &view, &domain, current, &handle)?;

    // A start without a stop shows that the last records of a process may be missing.
    let activity = view.features.context.hub.activity().clone();
    let process = std::process::id();
    activity.record_process_action(ActionKind::OtherChange, format!("start gateway process {process}"));

    // Serve until a signal arrives or a server fails. Meanwhile the refresh loop, which never returns,
    // keeps the view up to date.
    notify_systemd("READY=1");
    let next = tokio::select! {
        next = signals.wait_for_stop_or_reload(config, &domain) => Ok(next),
        never = factory.run_view_refresh_loop(view, &routes, role) => match never {},
        never = factory.forwarder.send_periodically() => match never {},
        _ = servers.join_next() => Err(NodeError::Runtime(std::io::Error::other("a server task stopped unexpectedly"))),
    };

    // Let open requests finish.
    role.send_replace(ProcessRole::Changing);
    handle.graceful_shutdown(Some(DRAIN_DEADLINE));
    while servers.join_next().await.is_some() {}

    // The stop is recorded last, and only if nothing is lost.
    if factory.forwarder.send_pending().await {
        activity.record_process_action(ActionKind::OtherChange, format!("stop gateway process {process}"));
        factory.forwarder.send_pending().await;
    } else {
        tracing::error!("the writer is unavailable, so the last activity records of this process are lost");
    }
    next
}

/// Starts the server of the API, and the one that forwards to the writer's console. `handle` stops both.
fn start_https_servers(
    config: &Config,
    view: &ReplicaView,
    domain: &str,
    routes: watch::Receiver<Router>,
    handle: &axum_server::Handle<std::net::SocketAddr>,
) -> Result<JoinSet<std::io::Result<()>>, NodeError> {
    // Bind both listeners before either serves a request.
    let hub = &view.features.context.hub;
    let folder = view.https_certificate_directory(config);
    let listener =
        Listener::open(&config.national, folder.clone(), domain, hub.now())?.ok_or(StorageError::NoGateway)?;
    let console = cresset_console::server::bind_listener(&config.console, folder, domain, hub.now())?;

    let mut servers = JoinSet::new();
    tracing::info!(address = %listener.address(), "the gateway process runs");
    let api = Router::new().fallback(dispatch_to_current_router).with_state(routes);
    servers.spawn_boxed(listener.serve(api, handle.clone()));

    // Only the writer handles sessions and operator actions, so forward all console requests to it.
    // A plain-HTTP console is local, and is not forwarded.
    if let Some(console) = console
        && !config.console.is_plain_http()
    {
        let writer = WriterClient::new(&view.features.context.storage, CONSOLE);
        servers.spawn_boxed(console.serve(forwarding::build_forwarding_router(writer), handle.clone()));
    }
    Ok(servers)
}

async fn dispatch_to_current_router(
    State(current): State<watch::Receiver<Router>>,
    request: Request,
) -> Result<Response, Infallible> {
    let routes = current.borrow().clone();
    routes.oneshot(request).await
}

#[derive(Clone)]
struct ReplicaViewFactory {
    config: Config,
    postgres: Postgres,
    keys: Arc<dyn KeyStore>,
    forwarder: Arc<ActivityForwarder>,
}

impl ReplicaViewFactory {
    /// Retries while the database is unavailable or no writer has run yet. Other errors are returned.
    async fn open_with_retry(&self) -> Result<(Arc<ReplicaView>, Router), NodeError> {
        loop {
            match self.open().await {
                Err(NodeError::Replica(error)) if error.is_transient() => {
                    tracing::warn!(%error, "waiting for the hub's database")
                }
                opened => return opened,
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    /// Keeps the view current, and reopens it after a roster change. The old view is served meanwhile, up to the lag limit.
    async fn run_view_refresh_loop(
        &self,
        mut view: Arc<ReplicaView>,
        routes: &watch::Sender<Router>,
        role: &watch::Sender<ProcessRole>,
    ) -> Infallible {
        loop {
            role.send_replace(ProcessRole::Gateway(view.clone()));
            view.refresh_until_outdated().await;

            // The roster or the keys have changed.
            let (next, next_routes) = self.reopen_with_retry().await;
            drop(routes.send_replace(next_routes));
            view = next;
        }
    }

    /// Opens a new view, and retries after any error.
    async fn reopen_with_retry(&self) -> (Arc<ReplicaView>, Router) {
        loop {
            match self.open().await {
                Ok(opened) => return opened,
                Err(error) => {
                    tracing::error!(error = error.format_with_causes(), "cannot load the changed roster or keys")
                }
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    async fn open(&self) -> Result<(Arc<ReplicaView>, Router), NodeError> {
        let Self { config, postgres, keys, forwarder } = self.clone();
        let open = move || {
            let view = Arc::new(ReplicaView::open(&config, &postgres, keys)?);
            let features = &view.features;
            let routes = features.build_routes(config.national.oidc.as_ref().map(TokenVerifier::open).transpose()?);
            let scopes = RouteScopes::from_openapi(&Features::describe_api());
            let writer = WriterClient::new(&features.context.storage, NATIONAL);
            let routes = forwarding::add_write_forwarding_layer(routes, scopes, &features.all, view.clone(), writer);
            let routes = cresset_gateway::add_path_normalisation(routes, &features.all);

            let context = &features.context;
            forwarder.attach(context.hub.activity().clone(), WriterClient::new(&context.storage, NATIONAL));
            Ok((view, routes))
        };
        cresset_tasks::spawn_blocking(open).await.map_err(|error| NodeError::Runtime(error.into()))?
    }
}
