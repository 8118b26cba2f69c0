//! Starts a hub from its configuration: opens its store, builds its services, and runs their background jobs, which are
//! restarted after a panic.

#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, reason = "test code")]
pub mod breach_fixture;
mod error;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "test code")]
pub mod fixture;
#[cfg(test)]
mod format_tests;
mod replay;
#[cfg(test)]
mod wire_version_tests;
mod wiring;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::self_test;
use cresset_network::{NetworkEvent, NetworkHandle};
use cresset_policy::PolicyBundle;
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::log::manifest::LogManifest;
use cresset_provenance::store::StoreIdentity;
use cresset_provenance::{Store, StoreError, StoreOptions};
use cresset_tasks::block_in_place;
use cresset_token::KeyStore;
use tokio::sync::{mpsc, oneshot};

use crate::activity::ActivityLog;
use crate::catalog::{Catalog, unreadable};
use crate::config::HubConfig;
use crate::error::ServiceError;
use crate::history::HistoryService;
use crate::jobs::{Job, JobFailures, Next};
use crate::lifecycle::renewal::{self, recovery_key};
use crate::lifecycle::{current_log, leaving, own_envelopes, pull, rebuild, repair, succession};
use crate::log::{LocalLog, audiences};
use crate::migrate::Migrator;
use crate::missed::MissedUpdateService;
use crate::publish::waiting;
use crate::retention::RetentionService;
use crate::sites::SiteDeclarationService;
use crate::state::backend::StorageBackend;
use crate::state::clock::system_clock;
use crate::state::data_dir::{DataDir, ensure_wrapping_key, wrapping_key_name};
use crate::state::disk_reserve::DATABASE_FLOOR_BYTES;
use crate::state::shared_keys::StandbyKeySync;
use crate::subject::DataSubjectService;
use crate::supervisor::Supervisor;
use crate::sync::envelopes::FetchLanes;
use crate::sync::heartbeat::HeartbeatWriter;
use crate::sync::replicate::ReplicationTask;
use crate::sync::serve::StoreServer;
use crate::sync::{contacts, deliver, gate, heads, patches, time_check, waiting_versions, withdrawals};
use crate::tables::Table;
use crate::{cleanup, ingest, policy, quarantine, sightings, withdrawal};
use wiring::{HubCredentials, TaskChannels};

pub use error::StartError;
pub use wiring::{HubDependencies, HubServices};

/// How long the start waits for the data key check; in a large store it continues in the background.
const KEY_CHECK_WAIT: Duration = Duration::from_secs(2);
/// How long a stopping node waits for its database to close.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);
const CLOSE_LOOK_PERIOD: Duration = Duration::from_millis(20);

const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(60);
const EXPIRED_PER_ROUND: usize = 4_096;

impl HubServices {
    /// Opens the store and the network, builds the services, and starts every task. Returns once the hub may serve.
    ///
    /// The order matters: the disk may have been restored from a backup, so whatever was withdrawn, erased or revoked
    /// since then is applied again before anything is served or signed.
    pub async fn start(config: &HubConfig, dependencies: HubDependencies) -> Result<Self, StartError> {
        // Check the cryptographic primitives, and get access to the keys.
        self_test()?;
        let keys = dependencies.keys.clone();
        let data_dir = DataDir::from_backend(&dependencies.backend, config);
        if data_dir.is_token_recovery_pending()? {
            return Err(StartError::TokenRecoveryPending);
        }
        let shared_keys = StandbyKeySync::restore(&dependencies.backend, config)?;
        if config.former_keys.is_some() {
            // The hub is moving to another HSM token. Encrypt (wrap) its stored secrets under the new one. Signing
            // keys change separately, through the roster.
            ensure_wrapping_key(&*keys)?;
            data_dir.rewrap_all_files(&*keys)?;
        }

        // Open the store. If the roster (the signed member list) names a newer log for this hub, switch to that
        // first.
        let mut credentials = HubCredentials::read(data_dir.clone(), &*keys, &dependencies.clock)?;
        let snapshot = credentials.membership.snapshot();
        succession::adopt_listed_generation(&credentials.data_dir, &snapshot.roster, &credentials.me)?;
        let manifest = credentials.data_dir.load_manifest()?;
        let store = open_or_create_store(config, &dependencies.backend, &*keys, snapshot.consortium(), &manifest)?;

        // Replay the journal, a separate record of withdrawals and operator actions that survives a restore.
        let accounts_folder = dependencies.backend.gateway_state_directory(config);
        let was_restored = replay::replay_and_attach_journal(
            config,
            &data_dir,
            &accounts_folder,
            &store,
            &*keys,
            &dependencies.clock,
        )?;
        if was_restored {
            replay::end_holds_and_sessions(&store)?;
            // The restored database may hold values that were erased since.
            Table::RestoredValues.open(&store).set("", &[1])?;
            // The journal may have restored blocks and revocations.
            credentials = HubCredentials::read(data_dir, &*keys, &dependencies.clock)?;
        }
        policy::restore_national_bundles(&store)?;

        // Connect to the peers. `server` refuses their requests until it is attached below.
        let server = Arc::new(StoreServer::default());
        let network = credentials.start_network(config, &keys, &dependencies.clock, server.clone())?;
        // From here on, an error must free the ports for the next attempt.
        let mut tasks = Supervisor::default();
        tasks.adopt_essential("network", network.task);
        let peers = network.handle;

        // The services read the policy and the erasures from the log, so its gaps are filled first.
        let log_id = LogManifest::log_id(&manifest);
        replay::fetch_missing_own_log_leaves(&store, &peers, &credentials.membership, &dependencies.clock, log_id)
            .await?;
        let (services, channels) =
            wiring::build_services(config, dependencies, credentials, &manifest, store, peers.clone())?;
        replay::replay_facts(&services)?;
        services.build_migrator().run_at_start()?;
        let log = &services.log;
        log.state.set_sole_signer_since(log.now());
        log.confirmed_clock.save(&log.store);
        pull::stop_if_journal_was_lost(log);

        // Peers are answered, and leaves signed, only after everything withdrawn or erased is hidden again.
        replay::reapply_erasures(&services)?;
        ingest::requeue_deferred_envelopes(&services.ingest)?;
        replay::detect_and_handle_restores(&mut tasks, &services, config)?;
        server.attach_replicator(services.sync.clone());
        writer::start_or_request_recovery(&services.lifecycle, &manifest)?;

        // Even a backup in the first moment has the escrow.
        recovery_key::update_escrow(&services.lifecycle);
        log.activity.record_start(log.data_dir.fence_folder(), was_restored);

        // Start the background work.
        let key_check = services.spawn_essential_tasks(&mut tasks, config, channels, network.events)?;
        spawn_loops(&mut tasks, &services, config, peers);
        spawn_one_off_jobs(&mut tasks, &services);

        // Keep a copy of the software keys for a standby process that may have to take over.
        if let Some(shared_keys) = shared_keys {
            shared_keys.store_snapshot_if_changed(log.now())?;
            let job = Job::new(&log.jobs, "software keys");
            tasks.spawn_essential("software keys", shared_keys.store_snapshots_periodically(log.clock.clone(), job));
        }

        // Wait briefly, so that even the first response can report unreadable objects.
        let _ = tokio::time::timeout(KEY_CHECK_WAIT, key_check).await;

        // Give peers a limited time to report what was withdrawn while this hub was down.
        withdrawals::await_and_apply_missed_withdrawals(
            &services.sync,
            Duration::from_secs(config.withdrawal.start_wait),
        )
        .await;
        Ok(Self { accounts_folder, tasks, ..services })
    }

    fn build_migrator(&self) -> Migrator {
        Migrator {
            store: self.store.clone(),
            publisher: self.publisher.clone(),
            withdrawals: self.withdrawals.clone(),
            sightings: self.sightings.clone(),
            ingest: self.ingest.clone(),
        }
    }

    /// Starts the tasks whose end stops the node. Returns a receiver that completes when the data keys are checked.
    ///
    /// Unlike other background loops, these are not restarted after a failure.
    fn spawn_essential_tasks(
        &self,
        tasks: &mut Supervisor,
        config: &HubConfig,
        channels: TaskChannels,
        network_events: mpsc::Receiver<NetworkEvent>,
    ) -> Result<oneshot::Receiver<()>, StartError> {
        let TaskChannels { writer_events, seen_notes, status } = channels;
        let sync = &self.sync;

        // Copy the other hubs' logs, while the lanes fetch the content of their entries. `noteworthy` tells the
        // heartbeat below that one of those logs has news.
        let (noteworthy, changes) = mpsc::channel(1);
        let lanes = FetchLanes::start(sync, status.clone(), tasks);
        let replicating = ReplicationTask::resume(sync.clone(), lanes, noteworthy, status)?;
        tasks.spawn_essential("replication", replicating.run(network_events, seen_notes));

        // Tell the peers whenever our own log has been signed.
        tasks.spawn_essential(
            "announcements",
            heads::handle_writer_events(sync.clone(), writer_events, self.sign_us.clone()),
        );

        // Write the periodic log entries that confirm the other logs and record our receipts.
        tasks.spawn_essential("heartbeat", HeartbeatWriter::new(sync.clone()).run(changes));

        // Watch for stored objects whose encryption key (data key) has been lost.
        let (keys_checked, key_check) = oneshot::channel();
        let job = Job::new(&self.log.jobs, "data key check");
        tasks.spawn_essential(
            "data key check",
            unreadable::watch_for_lost_data(self.store.clone(), config.data_keys_dir(), keys_checked, job),
        );
        Ok(key_check)
    }

    /// The services over a [`StorageBackend::Replica`], for a process that only serves reads. It starts no task, connects to no hub and has no
    /// log key; whatever would write fails. It does not follow changes of the roster: build it again then.
    pub fn open_read_only(config: &HubConfig, dependencies: HubDependencies) -> Result<Self, StartError> {
        self_test()?;
        let credentials = HubCredentials::read(
            DataDir::from_backend(&dependencies.backend, config),
            &*dependencies.keys,
            &dependencies.clock,
        )?;
        let consortium = credentials.membership.snapshot().consortium();
        let manifest = credentials.data_dir.load_manifest()?;
        let store = open_or_create_store(config, &dependencies.backend, &*dependencies.keys, consortium, &manifest)?;

        let (services, _) =
            wiring::build_services(config, dependencies, credentials, &manifest, store, NetworkHandle::stopped())?;
        Ok(services)
    }

    /// Stops every task and waits until the database is closed, so that another node can open it. What is durable stays;
    /// what is pending is signed after the next start.
    pub async fn stop(mut self) {
        let store = Arc::downgrade(&self.log.store);
        self.tasks.shutdown().await;
        if let Err(error) = block_in_place(|| self.log.activity.close(self.log.data_dir.fence_folder())) {
            tracing::error!(%error, "cannot write the last activity records; the next start records the gap");
        }
        block_in_place(|| self.log.spooled_events.save());
        block_in_place(|| self.log.confirmed_clock.save(&self.store));
        drop(self);

        // Blocking work under way holds the store a little longer.
        let closed = async {
            while store.strong_count() > 0 {
                tokio::time::sleep(CLOSE_LOOK_PERIOD).await;
            }
        };
        if tokio::time::timeout(CLOSE_DEADLINE, closed).await.is_err() {
            tracing::warn!("the database is still in use while the node stops");
        }
    }
}

/// Learns from peers which log this hub writes now, before anything of it is opened.
pub async fn discover_and_record_current_log(
    config: &HubConfig,
    backend: &StorageBackend,
    keys: Arc<dyn KeyStore>,
) -> Result<(), StartError> {
    let clock = system_clock();
    let credentials = HubCredentials::read(DataDir::from_backend(backend, config), &*keys, &clock)?;

    // Peers that ask are told that this hub is busy.
    let network = credentials.start_network(config, &keys, &clock, Arc::new(StoreServer::default()))?;
    let found = current_log::discover_and_store_manifest(
        &credentials.data_dir,
        &credentials.membership,
        &network.handle,
        &clock,
    )
    .await;

    network.task.abort();
    // Wait for the task to end, which frees its port.
    let _ = network.task.await;
    Ok(found?)
}

/// Opens the store on `backend` and attaches its data keys. Unless the store is a read-only replica, what is
/// missing is created.
///
/// Data keys encrypt the stored content, and are themselves encrypted (wrapped) by a key on the HSM token `keys`.
/// `manifest` identifies this hub and its log.
fn open_or_create_store(
    config: &HubConfig,
    backend: &StorageBackend,
    keys: &dyn KeyStore,
    consortium: ConsortiumId,
    manifest: &Canonical<LogManifest>,
) -> Result<Arc<Store>, StoreError> {
    let path = config.database_dir();
    let key_dir = config.data_keys_dir();
    let wrapping = wrapping_key_name()?;

    let store = match backend {
        // A single node has its own database. With PostgreSQL, the process that holds the lease writes.
        StorageBackend::Embedded => {
            Store::create(&path, &StoreOptions { reserve_bytes: DATABASE_FLOOR_BYTES, ..StoreOptions::default() })?
        }
        StorageBackend::Writer(lease) => Store::create_postgres(lease, &path)?,

        // A replica cannot write, so it skips the set-up below.
        StorageBackend::Replica(replica) => {
            let store = Store::open_replica(replica, &path)?;
            store.attach_data_keys(store.open_data_keys(&key_dir, keys, &wrapping)?);
            return Ok(Arc::new(store));
        }
    };

    // Record whose database this is, which fails if it belongs to another hub, and register our log in it.
    let log = LogManifest::log_id(manifest);
    store.bind(&StoreIdentity { consortium, hub: manifest.value().hub, log })?;
    store.logs.register_log(&log, manifest.value().origin.as_str(), manifest.bytes())?;

    // While the hub moves to another token, the data keys may still be wrapped by the former one.
    if config.former_keys.is_some() {
        store.rewrap_data_keys(&key_dir, keys, &wrapping)?;
    }
    store.attach_data_keys(store.open_data_keys(&key_dir, keys, &wrapping)?);

    // The built-in policy is always available in the store.
    let baseline = PolicyBundle::baseline();
    store.policies.put_policy(&baseline.digest(), &baseline.to_bytes())?;
    Ok(Arc::new(store))
}

/// Starts the loops that run for as long as the node does.
fn spawn_loops(tasks: &mut Supervisor, services: &HubServices, config: &HubConfig, peers: NetworkHandle) {
    let HubServices { log, policy, publisher, withdrawals, subjects, sightings, sync, lifecycle, .. } = services;
    let mut jobs = Spawner { tasks, failures: &log.jobs };

    // Routine work: deleting expired data, keeping the sharing policy current, and sending delayed publishes.
    let relay_bytes = config.storage.relay_bytes;
    jobs.spawn("housekeeping", log, move |log, job| prune_keys_and_envelopes_periodically(log, relay_bytes, job));
    jobs.spawn("policy", policy, move |policy, job| policy::keep_policy_current(policy, peers.clone(), job));
    jobs.spawn("holds", publisher, waiting::run_timed_releases);

    // The activity record.
    jobs.spawn("activity record", &log.activity, ActivityLog::flush_periodically);
    jobs.spawn("activity expiry", log, expire_activity_periodically);

    // Taking objects back, and destroying them.
    jobs.spawn("withdrawals", sync, withdrawals::run_withdrawal_loop);
    jobs.spawn("receipts", sync, withdrawals::run_receipt_polling_loop);
    jobs.spawn("destruction", withdrawals, withdrawal::destroy_when_due);
    jobs.spawn("clean-up", publisher, cleanup::run_erasure_cleanup);
    let retention = Arc::new(RetentionService::new(publisher.clone(), withdrawals.clone()));
    jobs.spawn("retention", &retention, RetentionService::run_expiry_loop);
    jobs.spawn("erasures", subjects, DataSubjectService::enforce_erasures);
    jobs.spawn("stricter versions", withdrawals, withdrawal::run_overshare_withdrawal_loop);
    jobs.spawn("superseded versions", withdrawals, withdrawal::run_supersession_logging_loop);
    jobs.spawn("derived objects", withdrawals, withdrawal::run_cascade_loop);
    jobs.spawn("quarantine notices", publisher, quarantine::retry_notices_periodically);

    // Publishing without a request.
    jobs.spawn("related objects", publisher, crate::publish::revise::republish::run_marking_propagation);
    jobs.spawn("sightings", sightings, sightings::run_forwarding_loop);
    jobs.spawn("declared sites", &services.sites, SiteDeclarationService::reload_on_changes);
    jobs.spawn("own sites", &services.sites, SiteDeclarationService::resend_on_changes);

    // Exchanges with peers.
    jobs.spawn("time check", sync, time_check::run_time_checks);
    jobs.spawn("start-up check", sync, gate::poll_peers_about_own_log);
    jobs.spawn("direct deliveries", sync, deliver::run_outbox_loop);
    jobs.spawn("patches", sync, patches::run_patch_expansion);
    jobs.spawn("waiting versions", sync, waiting_versions::run_restriction_checks);
    jobs.spawn_procedure("whole views", publisher, patches::serve_whole_views);
    jobs.spawn("contacts", sync, contacts::distribute_and_prune_cards);

    // Making up for what this hub or another one has lost or missed.
    jobs.spawn("own envelopes", lifecycle, own_envelopes::run_envelope_recovery);
    jobs.spawn("rebuilding", lifecycle, rebuild::run_rebuild_loop);
    jobs.spawn("republishing", lifecycle, succession::run_republish_loop);
    jobs.spawn("history", &services.history, HistoryService::run_job_loop);
    jobs.spawn("missed updates", &services.missed, MissedUpdateService::run_resend_loop);
    jobs.spawn("repair", lifecycle, repair::run_repair_loop);

    // Keys and certificates.
    jobs.spawn("key renewal", lifecycle, renewal::run_key_rotation);
    jobs.spawn("issuing service", lifecycle, renewal::issuing_service::poll_issuing_service);
    jobs.spawn("certificate", lifecycle, renewal::certificate::watch_certificate);
}

/// Starts the tasks that end when their work is done.
fn spawn_one_off_jobs(tasks: &mut Supervisor, services: &HubServices) {
    let HubServices { catalog, withdrawals, lifecycle, log, .. } = services;
    let mut jobs = Spawner { tasks, failures: &log.jobs };

    jobs.spawn("search index", catalog, Catalog::backfill_search_indexes);
    jobs.spawn_procedure("migrations", &Arc::new(services.build_migrator()), Migrator::run_in_background);
    jobs.spawn("journaled withdrawals", withdrawals, withdrawal::log_lost_withdrawals);
    jobs.spawn_procedure("log recovery", lifecycle, pull::run_log_recovery);
    jobs.spawn_procedure("restored journal", log, pull::trust_once_log_is_complete);
    jobs.spawn("leaving", lifecycle, leaving::await_request_and_leave);
}

struct Spawner<'a> {
    tasks: &'a mut Supervisor,
    failures: &'a JobFailures,
}

impl Spawner<'_> {
    fn spawn<S: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        &mut self,
        name: &str,
        service: &Arc<S>,
        start: impl Fn(Arc<S>, Job<'static>) -> F + Send + 'static,
    ) {
        let service = service.clone();
        self.tasks.spawn_job(Job::new(self.failures, name), move |job| start(service.clone(), job));
    }

    /// Starts work that has no steps. It counts as failing only from a panic to its restart.
    fn spawn_procedure<S: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        &mut self,
        name: &str,
        service: &Arc<S>,
        start: impl Fn(Arc<S>) -> F + Send + 'static,
    ) {
        self.spawn(name, service, move |service, job| {
            job.record_success();
            start(service)
        });
    }
}

/// Periodically destroys expired audience keys and deletes old relayed envelopes.
async fn prune_keys_and_envelopes_periodically(local: Arc<LocalLog>, relay_bytes: u64, job: Job<'_>) {
    job.repeat(Next::After(HOUSEKEEPING_PERIOD), || -> Result<(), ServiceError> {
        audiences::expiry::destroy_expired_keys(&local);

        let count = local.store.envelopes.expire_envelopes(local.confirmed_now(), relay_bytes, EXPIRED_PER_ROUND)?;
        if count > 0 {
            tracing::info!(count, "deleted expired relayed envelopes");
        }
        Ok(())
    })
    .await;
}

async fn expire_activity_periodically(local: Arc<LocalLog>, job: Job<'_>) {
    local.activity.clone().expire_periodically(Arc::new(move || local.confirmed_now()), job).await;
}
