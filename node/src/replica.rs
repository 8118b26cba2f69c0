//! A gateway process's view of the hub. Objects are read from the database for each request; what the writer keeps in memory (accounts,
//! policy, drafts, local tags, benign values) is loaded again here when it has changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cresset_gateway::accounts::{AccountError, Accounts};
use cresset_gateway::forwarding::ReadOnlyDatabaseView;
use cresset_hub::startup::StartError as HubStartError;
use cresset_hub::state::backend::StorageBackend;
use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::state::folder::StateDirectory;
use cresset_provenance::postgres::{Postgres, PostgresError, ReadFrom, Replica};
use cresset_tasks::JoinSetExt;
use cresset_token::KeyStore;
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Notify;

use crate::config::Config;
use crate::features::{FeatureError, Features};
use crate::startup::{Node, StartError};

/// A view that lags by more than this is not served: it could show a withdrawn object, or admit a disabled account.
const LAG_MAX: Duration = Duration::from_secs(5);
const REFRESH_PERIOD: Duration = Duration::from_millis(250);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const RESTRICTIONS_FILE: &str = "roster/brake.cbor";

/// The read-only services and features of a gateway process. They are rebuilt whenever the roster or the keys change.
pub(crate) struct ReplicaView {
    pub(crate) features: Features,
    node: Node,
    replica: Replica,
    /// The files that `node` was built from.
    membership: Vec<(String, Vec<u8>)>,
    is_outdated: AtomicBool,
    pending: Arc<PendingReloads>,
    /// Held during a refresh. It holds the error that was last logged.
    refreshing: Mutex<Option<String>>,
    /// The view includes every database commit made before this instant.
    complete_at: Mutex<Option<Instant>>,
}

/// What the writer has changed since the last refresh.
#[derive(Default)]
struct PendingReloads {
    anything: AtomicBool,
    files: AtomicBool,
    drafts: AtomicBool,
    changed: Notify,
}

impl ReplicaView {
    /// Opens a read-only view of the hub, for an additional process that serves requests while the main process
    /// writes to the same PostgreSQL database. Objects are read for each request, but accounts, rules and the like
    /// are loaded into memory here, and must be refreshed when they change. Blocks the thread.
    pub(crate) fn open(
        config: &Config,
        postgres: &Postgres,
        keys: Arc<dyn KeyStore>,
    ) -> Result<Self, ReplicaOpenError> {
        let replica = postgres.follow(ReadFrom::Standby)?;

        // Subscribe before loading, so that no change in between is missed.
        let pending = Arc::new(PendingReloads { anything: true.into(), ..PendingReloads::default() });
        let flags = pending.clone();
        replica.on_change(move |changes| {
            flags.files.fetch_or(changes.files, Ordering::SeqCst);
            flags.drafts.fetch_or(changes.drafts, Ordering::SeqCst);
            flags.anything.store(true, Ordering::SeqCst);
            flags.changed.notify_one();
        });

        // Remember the membership files as they are now, to notice later when the whole view is outdated.
        let membership = read_membership_files(&replica)?;

        // Build the same services as the main process has, on storage that refuses writes.
        let backend = StorageBackend::Replica(replica.clone());
        let accounts = Arc::new(Accounts::open(backend.gateway_state_directory(&config.hub))?);
        let node = Node::open_read_only(config, backend, keys)?;
        let view = Self {
            features: open_features_without_connectors(config, &node, accounts)?,
            node,
            replica,
            membership,
            is_outdated: false.into(),
            pending,
            refreshing: Mutex::default(),
            complete_at: Mutex::default(),
        };

        // The view is not served until a refresh has found it complete.
        view.refresh();
        Ok(view)
    }

    /// The folder with the HTTPS certificate and its key.
    pub(crate) fn https_certificate_directory(&self, config: &Config) -> StateDirectory {
        let services = &self.node.services;
        services.backend.gateway_state_directory(&config.hub).with_store(services.store.clone())
    }

    /// The age of the oldest commit that the view may lack; `None` if that is unknown.
    pub(crate) fn lag(&self) -> Option<Duration> {
        self.complete_at.lock().map(|at| at.elapsed())
    }

    /// Keeps the view current. Returns when roster or keys have changed, so that it has to be opened again.
    pub(crate) async fn refresh_until_outdated(self: &Arc<Self>) {
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn_boxed(self.features.context.access.clone().run_eviction_loop());
        while !self.is_outdated.load(Ordering::SeqCst) {
            let _ = tokio::time::timeout(REFRESH_PERIOD, self.pending.changed.notified()).await;
            let view = self.clone();
            let _ = cresset_tasks::spawn_blocking(move || view.refresh()).await;
        }
    }

    fn refresh(&self) {
        let mut logged = self.refreshing.lock();
        let complete_at = Instant::now().checked_sub(self.replica.lag());
        let error = self.reload_changed_state().err().map(|error| error.to_string());
        if error != *logged
            && let Some(error) = &error
        {
            tracing::warn!(error, "cannot load the hub's latest changes from the database");
        }

        if error.is_some() {
            // Try again at the next refresh.
            self.pending.anything.store(true, Ordering::SeqCst);
            self.pending.files.store(true, Ordering::SeqCst);
        } else if !self.is_outdated.load(Ordering::SeqCst) {
            *self.complete_at.lock() = complete_at;
        }
        *logged = error;
    }

    fn reload_changed_state(&self) -> Result<(), Box<dyn std::error::Error>> {
        if self.pending.drafts.swap(false, Ordering::SeqCst) {
            self.node.contributions.queue.drop_cached_index();
        }
        if self.pending.files.swap(false, Ordering::SeqCst) {
            self.features.context.accounts.reload()?;
            self.features.misp.reload_local_tags()?;
            self.is_outdated.fetch_or(read_membership_files(&self.replica)? != self.membership, Ordering::SeqCst);
        }
        if self.pending.anything.swap(false, Ordering::SeqCst) {
            self.node.services.policy.reload()?;
            self.node.services.publisher.benign().reload_if_changed()?;
        }
        Ok(())
    }
}

impl ReadOnlyDatabaseView for ReplicaView {
    fn is_current(&self) -> bool {
        self.lag().is_some_and(|lag| lag <= LAG_MAX)
    }

    fn has_latest_restrictions(&self) -> bool {
        let loaded = self.membership.iter().find(|(name, _)| name == RESTRICTIONS_FILE).map(|(_, content)| content);
        self.replica.files().get(RESTRICTIONS_FILE).is_ok_and(|stored| stored.as_ref() == loaded)
    }

    fn refused_write_count(&self) -> u64 {
        self.replica.refused_writes()
    }

    fn catch_up(&self) {
        self.replica.catch_up(CATCH_UP_TIMEOUT);
        self.refresh();
    }
}

fn read_membership_files(replica: &Replica) -> Result<Vec<(String, Vec<u8>)>, PostgresError> {
    Ok([replica.files().list("roster/")?, replica.files().list("keys/")?].concat())
}

#[derive(Debug, Error)]
pub(crate) enum ReplicaOpenError {
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Accounts(#[from] AccountError),
    #[error(transparent)]
    Feature(#[from] FeatureError),
}

impl ReplicaOpenError {
    /// Whether a retry may succeed: the database is failing over or needs a repair, or no writer has run yet.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Postgres(
                PostgresError::Unavailable { .. } | PostgresError::Misconfigured { .. } | PostgresError::Empty { .. }
            ) | Self::Start(StartError::Hub(HubStartError::DataDir(
                DataDirError::Missing { .. } | DataDirError::Postgres(_)
            )))
        )
    }
}

/// Opens the features without their outbound connectors, which only the writer runs.
fn open_features_without_connectors(
    config: &Config,
    node: &Node,
    accounts: Arc<Accounts>,
) -> Result<Features, FeatureError> {
    let folder = node.services.backend.gateway_state_directory(&config.hub);
    let config = Config {
        csaf: Vec::new(),
        exploited: Vec::new(),
        reference: Vec::new(),
        list: Vec::new(),
        lake: Vec::new(),
        notify: Vec::new(),
        siem: Vec::new(),
        taxii: Vec::new(),
        transfer_in: Vec::new(),
        transfer_out: Vec::new(),
        matching: None,
        ..config.clone()
    };
    Features::open(node, accounts, folder, &config, Vec::new())
}
