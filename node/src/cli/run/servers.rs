//! The servers and background tasks that run beside the writer's node.

use std::future::IntoFuture;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cresset_api::caller::Caller;
use cresset_console::Console;
use cresset_control::status::{conditions, token};
use cresset_gateway::HubFeature;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::listener::Listener;
use cresset_gateway::oidc::TokenVerifier;
use cresset_hub::membership::MembershipSnapshot;
use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cli::error::NodeError;
use crate::config::Config;
use crate::features::Features;
use crate::monitoring::ProcessRole;
use crate::startup::Node;
use crate::timestamps::{AuthorityClient, Timestamper};
use crate::{storage, telemetry};

/// Starts everything around the hub's running core: the operators' control API, the HTTPS listener and all
/// background work. Features are the hub's integrations, such as MISP or block lists; `authority` is the optional
/// time-stamping service. Returns the tasks, which the caller must shut down, and the hub's domain.
pub(super) fn start_servers(
    node: &Node,
    frontends: WriterFrontends,
    control: UnixListener,
    authority: Option<AuthorityClient>,
    role: &watch::Sender<ProcessRole>,
) -> (ServerTasks, String) {
    let WriterFrontends { features, console, https } = frontends;

    // Features keep extracts of each object, such as its lines in a block list. Prepare the one job that keeps them
    // all current; it is spawned below.
    let extractors = features.all.iter().flat_map(|feature| feature.extractors()).collect();
    let extracting = features.context.access.clone().keep_extracts_updated(extractors);

    // Tell monitoring that this process is now the active one.
    role.send_replace(ProcessRole::Writer(Box::new(node.control.status.clone())));

    // Operators use the control socket. HTTPS, for all other clients, is optional.
    let mut tasks = ServerTasks::new();
    let control_api = crate::routes::build_control_router(node, &features, console.clone());
    let server = axum::serve(control, control_api.into_make_service_with_connect_info::<Caller>());
    tasks.running.spawn_boxed(server.with_graceful_shutdown(tasks.stop.clone().cancelled_owned()).into_future());
    if let Some((listener, tokens)) = https {
        tasks.running.spawn_boxed(listener.serve(features.build_router(tokens), tasks.https_handle.clone()));
    }

    tasks.spawn_housekeeping(node, &features, extracting.boxed());

    if let Some(console) = console {
        tasks.running.spawn_boxed(console.serve_until_stopped(tasks.stop.clone()).map(Ok));
    }
    for feature in &features.all {
        tasks.spawn_feature(node, feature.clone());
    }

    if let Some(authority) = authority {
        let log = node.services.log.clone();
        let status = node.control.status.timestamps.clone();
        tasks.spawn_feature(node, Arc::new(Timestamper::new(authority, log, node.services.store.clone(), status)));
    }

    // Keep the hub names that the service log shows in step with the member list.
    tasks.spawn_until_stopped(register_names_on_roster_change(node.services.log.membership.subscribe()).boxed());

    // The features are dropped here: they would keep the database open after the node has stopped.
    (tasks, domain_or_localhost(&features))
}

/// The servers and background tasks that run beside a node. None of them should end before [`Self::shut_down`].
pub(super) struct ServerTasks {
    pub(super) running: JoinSet<io::Result<()>>,
    stop: CancellationToken,
    https_handle: axum_server::Handle<std::net::SocketAddr>,
}

impl ServerTasks {
    fn new() -> Self {
        Self { running: JoinSet::new(), stop: CancellationToken::new(), https_handle: axum_server::Handle::new() }
    }

    /// Starts the tasks that maintain caches, extracts, the ballast, revocations and the service log.
    fn spawn_housekeeping(&mut self, node: &Node, features: &Features, extracting: BoxFuture<'static, ()>) {
        let context = &features.context;
        self.spawn_until_stopped(context.access.clone().run_eviction_loop().boxed());
        self.spawn_until_stopped(extracting);
        self.spawn_until_stopped(
            node.services.log.disk.clone().maintain_ballast(context.hub.create_job("ballast")).boxed(),
        );
        let job = context.hub.create_job("unsaved revocations");
        self.spawn_until_stopped(context.accounts.clone().retry_unsaved_revocations(job).boxed());
        self.spawn_until_stopped(token::probe_token_periodically(node.control.status.clone()).boxed());
        self.spawn_until_stopped(conditions::log_warnings_periodically(node.control.status.clone()).boxed());
    }

    fn spawn_feature(&mut self, node: &Node, feature: Arc<dyn HubFeature>) {
        node.control.status.targets.register(&feature);
        self.running.spawn_boxed(feature.run_background_work(self.stop.clone()).map(Ok));
    }

    fn spawn_until_stopped(&mut self, work: BoxFuture<'static, ()>) {
        self.running.spawn_boxed(self.stop.clone().run_until_cancelled_owned(work).map(|_| Ok(())));
    }

    /// Tells all tasks to stop, and aborts those that have not ended within `deadline`.
    pub(super) async fn shut_down(mut self, deadline: Duration) {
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
        telemetry::register_hub_names(changes.borrow_and_update().roster.body());
    }
}

fn domain_or_localhost(features: &Features) -> String {
    features.context.hub.domain().unwrap_or_else(|| "localhost".to_owned())
}

pub(super) struct WriterFrontends {
    features: Features,
    console: Option<Arc<Console>>,
    /// The HTTPS listener with the verifier of its bearer tokens.
    https: Option<(Listener, Option<TokenVerifier>)>,
}

/// Constructs the features, the console and the HTTPS listener, without serving anything yet.
pub(super) fn open_writer_frontends(config: &Config, node: &Node) -> Result<WriterFrontends, NodeError> {
    let folder = node.services.accounts_folder.clone();
    let accounts = Arc::new(Accounts::open_as_writer(folder.clone(), &config.hub.fence_dir())?);
    let features = Features::open(node, accounts, folder.clone(), config, config.collect_misp_connector_configs())?;

    let subjects = node.services.subjects.with_gateways(features.data.clone());
    debug_assert_eq!(subjects.list_tables_without_gateway(), [], "add their features to `Features::data`");
    // Not fatal, because a hub must start even on a full disk.
    if let Err(error) = cresset_tasks::block_in_place(|| subjects.erase_restored_items()) {
        tracing::error!(%error, "cannot erase the items that a restore brought back; the next start tries again");
    }

    let folder = folder.with_store(node.services.store.clone());
    let console = features.open_console(node, config, folder.clone())?;

    let listener =
        Listener::open(&config.national, folder, &domain_or_localhost(&features), features.context.hub.now())?;
    let certificates = &node.control.status.https_certificates;
    certificates.national.get_or_init(|| listener.as_ref().and_then(Listener::server_certificate));
    let announce = |listener| storage::announce_listener(&config.hub, &features.context, storage::NATIONAL, listener);
    let listener = listener.map(announce).transpose()?;

    let tokens = config.national.oidc.as_ref().map(TokenVerifier::open).transpose()?;
    Ok(WriterFrontends { features, console, https: listener.map(|listener| (listener, tokens)) })
}
