//! Builds the services of a hub from its configuration, and starts and stops their background tasks.

mod background;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, reason = "test code")]
pub mod breach_fixture;
mod credentials;
mod error;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "test code")]
pub mod fixture;
#[cfg(test)]
mod format_tests;
mod lost_leaves;
mod replay;
mod services;
mod store;
#[cfg(test)]
mod wire_version_tests;
mod wiring;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::self_test;
use cresset_network::{NetworkEvent, NetworkHandle};
use cresset_protocol::log::manifest::LogManifest;
use cresset_token::KeyStore;
use tokio::sync::{mpsc, oneshot};

use crate::catalog::unreadable;
use crate::config::HubConfig;
use crate::jobs::Job;
use crate::lifecycle::renewal::recovery_key;
use crate::lifecycle::{current_log, pull, succession};
use crate::migrate::Migrator;
use crate::state::backend::StorageBackend;
use crate::state::clock::system_clock;
use crate::state::data_dir::{DataDir, ensure_wrapping_key};
use crate::state::shared_keys::StandbyKeySync;
use crate::supervisor::Supervisor;
use crate::sync::envelopes::FetchLanes;
use crate::sync::heartbeat::HeartbeatWriter;
use crate::sync::replicate::ReplicationTask;
use crate::sync::serve::StoreServer;
use crate::sync::{announce, withdrawals};
use crate::tables::Table;
use crate::{ingest, policy};
use credentials::HubCredentials;
use wiring::TaskChannels;

pub use error::StartError;
pub use services::{HubDependencies, HubServices};

/// How long the start waits for the data key check; in a large store it continues in the background.
const KEY_CHECK_WAIT: Duration = Duration::from_secs(2);
/// How long a stopping node waits for its database to close.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);
const CLOSE_LOOK_PERIOD: Duration = Duration::from_millis(20);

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
        let store = store::open_or_create(config, &dependencies.backend, &*keys, snapshot.consortium(), &manifest)?;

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
        lost_leaves::fetch_missing_own_log_leaves(&store, &peers, &credentials.membership, &dependencies.clock, log_id)
            .await?;
        let (services, channels) =
            wiring::build_services(config, dependencies, credentials, &manifest, store, peers.clone())?;
        services.build_migrator().run_at_start()?;
        let log = &services.log;
        log.state.set_sole_signer_since(log.now());
        log.confirmed_clock.save(&log.store);
        pull::stop_if_journal_was_lost(log);

        // Peers are answered, and leaves signed, only after everything withdrawn or erased is hidden again.
        let unapplied = replay::reapply_withdrawals_and_erasures(&services)?;
        ingest::requeue_deferred_envelopes(&services.ingest)?;
        replay::detect_and_handle_restores(&mut tasks, &services, config)?;
        server.attach_replicator(services.sync.clone());
        writer::start_or_request_recovery(&services.lifecycle, &manifest)?;

        // Even a backup in the first moment has the escrow.
        recovery_key::update_escrow(&services.lifecycle);
        log.activity.record_start(log.data_dir.fence_folder(), was_restored);

        // Start the background work.
        let key_check = services.spawn_essential_tasks(&mut tasks, config, channels, network.events)?;
        background::spawn_loops(&mut tasks, &services, config, peers);
        background::spawn_one_off_jobs(&mut tasks, &services, unapplied);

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
            announce::handle_writer_events(sync.clone(), writer_events, self.sign_us.clone()),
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
        let store = store::open_or_create(config, &dependencies.backend, &*dependencies.keys, consortium, &manifest)?;

        let (services, _) =
            wiring::build_services(config, dependencies, credentials, &manifest, store, NetworkHandle::stopped())?;
        Ok(services)
    }

    /// Stops every task and waits until the database is closed, so that another node can open it. What is durable stays;
    /// what is pending is signed after the next start.
    pub async fn stop(mut self) {
        let store = Arc::downgrade(&self.log.store);
        self.tasks.shutdown().await;
        if let Err(error) = cresset_tasks::block_in_place(|| self.log.activity.close(self.log.data_dir.fence_folder()))
        {
            tracing::error!(%error, "cannot write the last activity records; the next start records the gap");
        }
        cresset_tasks::block_in_place(|| self.log.spooled_events.save());
        cresset_tasks::block_in_place(|| self.log.confirmed_clock.save(&self.store));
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
