//! Builds the services of a hub from its configuration, and starts and stops their background tasks.

mod credentials;
mod error;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "test code")]
pub mod fixture;
#[cfg(test)]
mod format_tests;
mod lost_leaves;
mod store;
#[cfg(test)]
mod wire_version_tests;
mod writer;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use cresset_crypto::self_test;
use cresset_interop::Formats;
use cresset_network::NetworkHandle;
use cresset_network::transport::Clock;
use cresset_policy::detectors::{Detectors, PseudonymKey};
use cresset_protocol::codec::Canonical;
use cresset_protocol::log::manifest::LogManifest;
use cresset_provenance::{Store, WriterEvent};
use cresset_token::KeyStore;
use tokio::sync::{Notify, mpsc, oneshot, watch};

use crate::benign::BenignValueService;
use crate::catalog::{Catalog, unreadable};
use crate::cleanup;
use crate::config::HubConfig;
use crate::history::HistoryService;
use crate::imports::ImportService;
use crate::ingest::{self, IngestService};
use crate::lifecycle::{
    LifecycleService, current_log, leaving, own_envelopes, pull, rebuild, renewal, repair, republish, succession,
};
use crate::log::audiences::{self, AudienceKeyManager};
use crate::log::departure::DepartureState;
use crate::log::status::LogState;
use crate::log::urgency::UrgentWorkTracker;
use crate::log::{LocalLog, erasures};
use crate::membership::first_contact::FirstContactCheck;
use crate::missed::MissedUpdateService;
use crate::policy::{self, PolicyService};
use crate::publish::secrets::PublishSecrets;
use crate::publish::{Publisher, embargo, hold};
use crate::retention::RetentionService;
use crate::review::quality::QualityChecks;
use crate::review::{GatewayDrafts, ReviewQueue};
use crate::sightings::{self, SightingService};
use crate::sites::SiteDeclarationService;
use crate::state::backend::StorageBackend;
use crate::state::clock::system_clock;
use crate::state::data_dir::{DataDir, ensure_wrapping_key, wrapping_key};
use crate::state::folder::StateDirectory;
use crate::state::journal::Journal;
use crate::state::shared_keys::StandbyKeySync;
use crate::state::stamp::RestoreDetector;
use crate::subject::{DataSubjectService, ErasureLedger};
use crate::supervisor::Supervisor;
use crate::suppression::{SuppressionKey, SuppressionService};
use crate::sync::heartbeat::HeartbeatWriter;
use crate::sync::lanes::FetchLanes;
use crate::sync::replicate::ReplicationTask;
use crate::sync::serve::StoreServer;
use crate::sync::{
    ReplicationStatus, Replicator, SeenCheckpoint, announce, catch_up, contacts, deliver, gate, patches, whole_views,
    withdrawals,
};
use crate::withdrawal::{self, Withdrawals};
use credentials::HubCredentials;
pub use error::StartError;

const DAY_S: u64 = 86_400;
/// Capacity of the channel to the announcer; the writer thread blocks when it is full.
const WRITER_EVENTS_MAX: usize = 1_024;
/// Capacity of the channel for checkpoints that arrive with direct deliveries. Excess ones are dropped; regular sync covers them.
const SEEN_NOTES_MAX: usize = 64;
/// How long the start waits for the data key check; in a large store it continues in the background.
const KEY_CHECK_WAIT: Duration = Duration::from_secs(2);
const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(60);
const EXPIRED_PER_ROUND: usize = 4_096;
/// How long a stopping node waits for its database to close.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);
const CLOSE_LOOK_PERIOD: Duration = Duration::from_millis(20);

/// The dependencies that the node passes to the hub, besides its configuration.
pub struct HubDependencies {
    /// The storage back end.
    pub backend: StorageBackend,
    /// The keys of the hub.
    pub keys: Arc<dyn KeyStore>,
    /// The wall clock.
    pub clock: Clock,
    /// The formats that the hub reads and writes.
    pub formats: Formats,
    /// The detectors that scan objects before policy decides.
    pub detectors: Detectors,
    /// Quality checks before a release.
    pub checks: QualityChecks,
    /// The unpublished drafts of gateway accounts.
    pub drafts: Arc<dyn GatewayDrafts>,
}

/// The services of a running hub. Only the code that wires them holds this value; everything else gets the services that it needs.
pub struct HubServices {
    /// The storage back end.
    pub backend: StorageBackend,
    /// Direct database access that bypasses policy. For the node and the control API, never for a feature.
    pub store: Arc<Store>,
    /// The directory of the accounts. The journal sees only what is written through this value.
    pub accounts_folder: StateDirectory,
    /// The local log.
    pub log: Arc<LocalLog>,
    /// The policy in force.
    pub policy: Arc<PolicyService>,
    /// The stored objects.
    pub catalog: Arc<Catalog>,
    /// The review queue.
    pub review: Arc<ReviewQueue>,
    /// Publishing.
    pub publisher: Arc<Publisher>,
    /// Withdrawals, destruction and legal holds.
    pub withdrawals: Arc<Withdrawals>,
    /// Imports from partner consortia.
    pub imports: Arc<ImportService>,
    /// Requests of data subjects.
    pub subjects: Arc<DataSubjectService>,
    /// Sightings.
    pub sightings: Arc<SightingService>,
    /// This country's declared sites.
    pub sites: Arc<SiteDeclarationService>,
    /// History for new members.
    pub history: Arc<HistoryService>,
    /// Updates that other hubs missed.
    pub missed: Arc<MissedUpdateService>,
    /// Receiving.
    pub ingest: Arc<IngestService>,
    /// Replication.
    pub sync: Arc<Replicator>,
    /// Key rotation, recovery and leaving.
    pub lifecycle: Arc<LifecycleService>,
    /// The progress of replication.
    pub replication: watch::Receiver<ReplicationStatus>,
    /// Microseconds that the last signature pair took.
    pub sign_us: Arc<AtomicU64>,
    /// The background tasks. The caller watches [`Supervisor::failure`], and may add its own.
    pub tasks: Supervisor,
}

struct TaskChannels {
    writer_events: mpsc::Receiver<WriterEvent>,
    seen_notes: mpsc::Receiver<SeenCheckpoint>,
    status: watch::Sender<ReplicationStatus>,
}

impl HubServices {
    /// Opens everything and starts every task.
    pub async fn start(config: &HubConfig, setup: HubDependencies) -> Result<Self, StartError> {
        self_test()?;
        let keys = setup.keys.clone();
        let data_dir = DataDir::on(&setup.backend, config);
        let shared_keys = StandbyKeySync::restore(&setup.backend, config)?;
        if config.former_keys.is_some() {
            // What the former token wrapped is rewrapped under the new one. Signing keys change through the roster.
            ensure_wrapping_key(&*keys, &wrapping_key()?)?;
            data_dir.rewrap(&*keys)?;
        }
        let mut credentials = HubCredentials::read(data_dir.clone(), &*keys, &setup.clock)?;
        let snapshot = credentials.membership.snapshot();
        succession::adopt(&credentials.data_dir, &snapshot.roster, &credentials.me)?;
        let manifest = credentials.data_dir.manifest()?;
        let store = store::open(config, &setup.backend, &*keys, snapshot.consortium(), &manifest)?;
        let accounts_folder = setup.backend.national(config);
        let folders = [("national", accounts_folder.clone()), ("roster", data_dir.roster_folder().clone())];
        let secret = data_dir.pseudonym_key(&*keys)?;
        if Journal::new(&config.fence_dir(), &secret, folders.into(), setup.clock.clone())?.attach(&store)? {
            hold::stop_restored(&store)?;
            // The journal may have restored blocks and revocations.
            credentials = HubCredentials::read(data_dir, &*keys, &setup.clock)?;
        }
        policy::reinstate_bundles(&store)?;
        let server = Arc::new(StoreServer::default());
        let network = credentials.connect(config, &keys, &setup.clock, server.clone())?;
        // From here on, an error must free the ports for the next attempt.
        let mut tasks = Supervisor::default();
        tasks.adopt("network", network.task);
        let peers = network.handle;
        lost_leaves::fetch(&store, &peers, &credentials.membership, &setup.clock, LogManifest::log_id(&manifest))
            .await?;
        let (services, channels) = Self::build(config, setup, credentials, &manifest, store.clone(), peers.clone())?;
        let Self { log, policy, catalog, publisher, subjects, sightings, ingest, sync, lifecycle, .. } = &services;
        let recalls = &services.withdrawals;
        let TaskChannels { writer_events, seen_notes, status } = channels;

        log.state.begin(log.now());
        publisher.suppressions.load()?;
        erasures::apply(log)?;
        rebuild::at_start(lifecycle);
        let unapplied = recalls.hide_unapplied()?;
        recalls.hide_superseded();
        subjects.apply_ledger();
        ingest::resume_deferred(ingest)?;
        store.after_restore(&config.erase_dir(), || hold::stop_restored(&store))?;
        if let Some(stamp) = RestoreDetector::of(&services.backend, config) {
            if stamp.is_restored()? {
                tracing::warn!("PostgreSQL was restored from a backup; publishes on hold are stopped");
                hold::stop_restored(&store)?;
            }
            stamp.raise(log.now())?;
            let clock = log.clock.clone();
            tasks.essential("restore detection", async move { stamp.run(clock).await });
        }
        server.attach(sync.clone());
        writer::start(lifecycle, &manifest)?;

        let (noteworthy, changes) = mpsc::channel(1);
        let lanes = FetchLanes::start(sync, status.clone(), &mut tasks);
        let replicating = ReplicationTask::resume(sync.clone(), lanes, noteworthy, status)?;
        let (keys_checked, key_check) = oneshot::channel();
        tasks.essential("replication", replicating.run(network.events, seen_notes));
        tasks.essential("announcements", announce::run(sync.clone(), writer_events, services.sign_us.clone()));
        tasks.essential("heartbeat", HeartbeatWriter::resume(sync.clone()).run(changes));
        tasks.essential("data key check", unreadable::watch(store, config.erase_dir(), keys_checked));
        let relay_bytes = config.storage.relay_bytes;
        let desk = renewal::issuing_service::DeskSettings::of(config);
        tasks.restarting("housekeeping", on(log, move |log| housekeeping(log, relay_bytes)));
        tasks.restarting("policy", on(policy, move |policy| policy::run(policy, peers.clone())));
        tasks.restarting("holds", on(publisher, hold::run));
        tasks.restarting("withdrawals", on(sync, withdrawals::follow));
        tasks.restarting("receipts", on(sync, withdrawals::collect_receipts));
        tasks.restarting("destruction", on(recalls, withdrawal::destroy_when_due));
        tasks.restarting("clean-up", on(publisher, cleanup::run));
        let retention = Arc::new(RetentionService::new(publisher.clone(), recalls.clone()));
        tasks.restarting("retention", on(&retention, RetentionService::run));
        tasks.restarting("erasures", on(subjects, DataSubjectService::enforce));
        tasks.restarting("stricter versions", on(recalls, withdrawal::withdraw_too_wide));
        tasks.restarting("superseded versions", on(recalls, withdrawal::finish_supersessions));
        tasks.restarting("derived objects", on(recalls, withdrawal::withdraw_derived));
        tasks.restarting("related objects", on(publisher, crate::publish::republish::run));
        tasks.restarting("embargoes", on(publisher, embargo::run));
        tasks.restarting("sightings", on(sightings, sightings::run));
        tasks.restarting("declared sites", on(&services.sites, SiteDeclarationService::follow));
        tasks.restarting("own sites", on(&services.sites, SiteDeclarationService::distribute));
        tasks.restarting("start-up check", on(sync, gate::watch));
        tasks.restarting("direct deliveries", on(sync, deliver::run));
        tasks.restarting("patches", on(sync, patches::run));
        tasks.restarting("whole views", on(publisher, whole_views::serve));
        tasks.restarting("contacts", on(sync, contacts::run));
        tasks.restarting("own envelopes", on(lifecycle, own_envelopes::run));
        tasks.restarting("rebuilding", on(lifecycle, rebuild::run));
        tasks.restarting("republishing", on(lifecycle, republish::run));
        tasks.restarting("history", on(&services.history, HistoryService::run));
        tasks.restarting("missed updates", on(&services.missed, MissedUpdateService::run));
        tasks.restarting("repair", on(lifecycle, repair::run));
        tasks.restarting("key renewal", on(lifecycle, renewal::run));
        let renew_certificate = move |service| renewal::issuing_service::run(service, desk.clone());
        tasks.restarting("issuing service", on(lifecycle, renew_certificate));
        tasks.restarting("certificate", on(lifecycle, renewal::certificate::run));
        tasks.job("search index", on(catalog, Catalog::index_remaining));
        tasks.job("earlier refusals", on(ingest, ingest::revisit_refusals));
        let finish_unapplied = move |service| withdrawal::finish_unapplied(service, unapplied.clone());
        tasks.job("journaled withdrawals", on(recalls, finish_unapplied));
        tasks.job("log recovery", on(lifecycle, pull::run));
        tasks.job("leaving", on(lifecycle, leaving::run));
        if let Some(shared_keys) = shared_keys {
            shared_keys.store(log.now())?;
            let clock = log.clock.clone();
            tasks.essential("software keys", async move { shared_keys.run(clock).await });
        }
        // Wait briefly, so that even the first response can report unreadable objects.
        let _ = tokio::time::timeout(KEY_CHECK_WAIT, key_check).await;
        catch_up::before_serving(sync, Duration::from_secs(config.withdrawal.start_wait)).await;
        Ok(Self { accounts_folder, tasks, ..services })
    }

    /// The services over a [`StorageBackend::Replica`], for a process that only serves reads. It starts no task, connects to no hub and has no
    /// log key; whatever would write fails. It does not follow changes of the roster: build it again then.
    pub fn read_only(config: &HubConfig, setup: HubDependencies) -> Result<Self, StartError> {
        self_test()?;
        let credentials = HubCredentials::read(DataDir::on(&setup.backend, config), &*setup.keys, &setup.clock)?;
        let consortium = credentials.membership.snapshot().consortium();
        let manifest = credentials.data_dir.manifest()?;
        let store = store::open(config, &setup.backend, &*setup.keys, consortium, &manifest)?;
        Ok(Self::build(config, setup, credentials, &manifest, store, NetworkHandle::stopped())?.0)
    }

    /// Connects the services with each other. Nothing runs yet.
    fn build(
        config: &HubConfig,
        setup: HubDependencies,
        credentials: HubCredentials,
        manifest: &Canonical<LogManifest>,
        store: Arc<Store>,
        peers: NetworkHandle,
    ) -> Result<(Self, TaskChannels), StartError> {
        let HubDependencies { backend, keys, clock, formats, detectors, checks, drafts } = setup;
        let id = LogManifest::log_id(manifest);
        let HubCredentials { me, data_dir, membership, .. } = credentials;
        let secret = data_dir.pseudonym_key(&*keys)?;
        let detectors = Detectors { pseudonyms: Some(PseudonymKey::new(secret.secret_bytes())), ..detectors };

        let (events, writer_events) = mpsc::channel(WRITER_EVENTS_MAX);
        let log = Arc::new(LocalLog {
            writer: writer::prepare(config, &store, keys.clone(), &membership, id, clock.clone(), events)?,
            me,
            consortium: membership.snapshot().consortium(),
            id,
            origin: manifest.value().origin.clone(),
            clock,
            store: store.clone(),
            membership: membership.clone(),
            audiences: AudienceKeyManager::default(),
            state: LogState::default(),
            leaving: DepartureState::resume(data_dir.leaving()?),
            data_dir,
            outbox: Notify::new(),
            urgency: UrgentWorkTracker::default(),
        });
        let first_contact = FirstContactCheck::new(membership.clone(), peers.clone());
        let policy = Arc::new(PolicyService::open(log.clone(), config.policy.second_person)?);
        let catalog = Arc::new(Catalog::new(me, store.clone(), formats));
        let review =
            Arc::new(ReviewQueue { me, store: store.clone(), log: log.clone(), config: config.review.clone(), drafts });
        let benign = BenignValueService::open(log.clone(), catalog.clone(), checks.lists().clone(), &config.policy)?;
        let key = SuppressionKey::derive(secret.secret_bytes());
        let publisher = Arc::new(Publisher {
            me,
            store: store.clone(),
            membership: membership.clone(),
            log: log.clone(),
            policy: policy.clone(),
            catalog: catalog.clone(),
            review: review.clone(),
            benign: Arc::new(benign),
            suppressions: Arc::new(SuppressionService::new(log.clone(), catalog.clone(), key, &config.fence_dir())),
            network: peers.clone(),
            first_contact: first_contact.clone(),
            detectors,
            checks,
            unread_text: config.publish.unread_text,
            retention_classes: config.publish.retention.clone(),
            secrets: PublishSecrets::new(secret.secret_bytes()),
            holds: Default::default(),
            outbox_indexes: Default::default(),
            under_way: Default::default(),
            superseding: Notify::new(),
            unjournaled: Default::default(),
            editions: Default::default(),
            related: Default::default(),
        });
        let ledger = Arc::new(ErasureLedger::open(backend.fence(config), backend.lease().is_some())?);
        let recalls = Arc::new(Withdrawals::new(publisher.clone(), review.clone(), config.withdrawal.destroy_after));
        let sites = Arc::new(SiteDeclarationService::new(publisher.clone()));
        let subjects = Arc::new(DataSubjectService::new(publisher.clone(), recalls.clone(), sites.clone(), ledger));
        let imports = Arc::new(ImportService::new(publisher.clone(), recalls.clone()));
        let sightings = Arc::new(SightingService::new(log.clone(), catalog.clone(), publisher.clone()));
        let ingest = Arc::new(IngestService {
            me,
            store: store.clone(),
            membership: membership.clone(),
            log: log.clone(),
            policy: policy.clone(),
            catalog: catalog.clone(),
            review: review.clone(),
            relay_retention_s: u64::from(config.storage.relay_retention_days) * DAY_S,
            suppressions: publisher.suppressions.clone(),
            withdrawals: recalls.clone(),
            intake: subjects.intake.clone(),
            received: Default::default(),
            not_taken: Default::default(),
            patch_arrived: Notify::new(),
        });
        let (notes, seen_notes) = mpsc::channel(SEEN_NOTES_MAX);
        let sync = Arc::new(Replicator {
            me,
            store: store.clone(),
            membership: membership.clone(),
            log: log.clone(),
            network: peers.clone(),
            first_contact,
            policy: policy.clone(),
            ingest: ingest.clone(),
            withdrawals: recalls.clone(),
            notes,
            contacts: Notify::new(),
        });
        let lifecycle = Arc::new(LifecycleService {
            me,
            store,
            membership,
            log: log.clone(),
            keys,
            network: peers,
            publisher: publisher.clone(),
            sync: sync.clone(),
            renewal: Default::default(),
        });
        let (status, replication) = watch::channel(ReplicationStatus::default());
        let services = Self {
            accounts_folder: backend.national(config),
            missed: Arc::new(MissedUpdateService::new(publisher.clone(), lifecycle.clone())),
            history: Arc::new(HistoryService::new(publisher.clone(), lifecycle.clone())),
            backend,
            store: log.store.clone(),
            log,
            policy,
            catalog,
            review,
            sites,
            publisher,
            withdrawals: recalls,
            imports,
            subjects,
            sightings,
            ingest,
            sync,
            lifecycle,
            replication,
            sign_us: Arc::default(),
            tasks: Supervisor::default(),
        };
        Ok((services, TaskChannels { writer_events, seen_notes, status }))
    }

    /// Stops every task and waits until the database is closed, so that another node can open it. What is durable stays;
    /// what is pending is signed after the next start.
    pub async fn stop(mut self) {
        let store = Arc::downgrade(&self.log.store);
        self.tasks.shutdown().await;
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

/// Binds a task to its service, so that it can be started again.
fn on<S, F, T: Fn(Arc<S>) -> F>(service: &Arc<S>, task: T) -> impl Fn() -> F + use<S, F, T> {
    let service = service.clone();
    move || task(service.clone())
}

/// Learns from peers which log this hub writes now, before anything of it is opened.
pub async fn find_log(config: &HubConfig, backend: &StorageBackend, keys: Arc<dyn KeyStore>) -> Result<(), StartError> {
    let clock = system_clock();
    let credentials = HubCredentials::read(DataDir::on(backend, config), &*keys, &clock)?;
    // Peers that ask are told that this hub is busy.
    let network = credentials.connect(config, &keys, &clock, Arc::new(StoreServer::default()))?;
    let found = current_log::find(&credentials.data_dir, &credentials.membership, &network.handle, &clock).await;
    network.task.abort();
    // Wait for the task to end, which frees its port.
    let _ = network.task.await;
    Ok(found?)
}

async fn housekeeping(local: Arc<LocalLog>, relay_bytes: u64) {
    let mut tick = tokio::time::interval(HOUSEKEEPING_PERIOD);
    loop {
        tick.tick().await;
        cresset_tasks::block_in_place(|| audiences::expiry::run(&local));
        let expired = cresset_tasks::block_in_place(|| {
            local.store.envelopes.expire_envelopes(local.now(), relay_bytes, EXPIRED_PER_ROUND)
        });
        match expired {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "deleted expired relayed envelopes"),
            Err(error) => tracing::error!(%error, "old envelopes cannot be dropped"),
        }
    }
}
