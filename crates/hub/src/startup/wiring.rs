//! Builds the services of a hub from its identity and dependencies, and connects them with each other. Nothing runs
//! yet.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_crypto::Verifier;
use cresset_crypto::at_rest::DataKey;
use cresset_interop::Formats;
use cresset_network::transport::Clock;
use cresset_network::{Network, NetworkHandle, NetworkParts, Serve};
use cresset_policy::detectors::{Detectors, PseudonymKey};
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY};
use cresset_protocol::log::manifest::LogManifest;
use cresset_provenance::{Store, WriterEvent};
use cresset_token::KeyStore;
use rustls::pki_types::CertificateDer;
use tokio::sync::{Notify, mpsc, watch};

use super::{StartError, writer};
use crate::activity::ActivityLog;
use crate::benign::BenignValueService;
use crate::catalog::Catalog;
use crate::config::HubConfig;
use crate::history::HistoryService;
use crate::imports::ImportService;
use crate::ingest::{IngestService, Periods};
use crate::jobs::JobFailures;
use crate::lifecycle::renewal::connection_keys;
use crate::lifecycle::{DeskSettings, LifecycleService};
use crate::log::audiences::AudienceKeyManager;
use crate::log::event_spool::EventSpool;
use crate::log::status::LogState;
use crate::log::urgency::UrgentWorkTracker;
use crate::log::{DepartureState, LocalLog};
use crate::membership::{FirstContactCheck, Membership};
use crate::missed::MissedUpdateService;
use crate::policy::PolicyService;
use crate::publish::{AssetSource, PublishSecrets, Publisher, PublisherParts};
use crate::quarantine::QuarantineFilter;
use crate::review::ReviewQueue;
use crate::review::quality::QualityChecks;
use crate::sightings::SightingService;
use crate::sites::SiteDeclarationService;
use crate::state::backend::StorageBackend;
use crate::state::clock::{ConfirmedClock, MonotonicClock};
use crate::state::data_dir::DataDir;
use crate::state::disk_reserve::DiskReserve;
use crate::state::folder::StateDirectory;
use crate::subject::{DataSubjectService, ErasureLedger};
use crate::supervisor::Supervisor;
use crate::suppression::{SuppressionKey, SuppressionService};
use crate::sync::{ReplicationStatus, Replicator, SeenCheckpoint};
use crate::withdrawal::Withdrawals;

/// Capacity of the channel to the announcer; the writer thread blocks when it is full.
const WRITER_EVENTS_MAX: usize = 1_024;
/// Capacity of the channel for checkpoints that arrive with direct deliveries. Excess ones are dropped; regular sync covers them.
const SEEN_NOTES_MAX: usize = 64;

/// The ends of the services' channels that belong to background tasks.
pub(super) struct TaskChannels {
    pub(super) writer_events: mpsc::Receiver<WriterEvent>,
    pub(super) seen_notes: mpsc::Receiver<SeenCheckpoint>,
    pub(super) status: watch::Sender<ReplicationStatus>,
}

/// Builds all services, each from those that it depends on.
///
/// This only connects them at start-up; nothing runs yet. Also returns the channel ends that the background tasks
/// will need. `manifest` identifies this hub's log.
pub(super) fn build_services(
    config: &HubConfig,
    dependencies: HubDependencies,
    credentials: HubCredentials,
    manifest: &Canonical<LogManifest>,
    store: Arc<Store>,
    peers: NetworkHandle,
) -> Result<(HubServices, TaskChannels), StartError> {
    let backend = dependencies.backend.clone();
    let keys = dependencies.keys.clone();

    // A lasting secret, from which the publisher derives its keys for pseudonyms and digests.
    let secret = credentials.data_dir.load_or_create_pseudonym_key(&*keys)?;

    // The hub's own log, and the publisher that writes to it.
    let (events, writer_events) = mpsc::channel(WRITER_EVENTS_MAX);
    let log = build_local_log(config, credentials, manifest, &store, &dependencies, events)?;
    QuarantineFilter::install(&log);
    let publisher = build_publisher(config, &log, peers, &secret, dependencies)?;
    let catalog = publisher.catalog.clone();
    let review = publisher.review().clone();

    // The services that publish, withdraw or erase through the publisher. The ledger of erasures lives in the fence
    // directory, which a restore from backup does not touch.
    let ledger = Arc::new(ErasureLedger::open(log.data_dir.fence_folder().clone(), backend.lease().is_some())?);
    let withdrawals = Arc::new(Withdrawals::new(publisher.clone(), config.withdrawal.destroy_after));
    let sites = Arc::new(SiteDeclarationService::new(publisher.clone()));
    let subjects = Arc::new(DataSubjectService::new(publisher.clone(), withdrawals.clone(), sites.clone(), ledger));
    let imports = Arc::new(ImportService::new(publisher.clone(), withdrawals.clone()));
    let sightings = Arc::new(SightingService::new(publisher.clone(), withdrawals.clone()));

    // Receiving from other hubs, and the upkeep of this hub's keys and log.
    let (notes, seen_notes) = mpsc::channel(SEEN_NOTES_MAX);
    let ingest = build_ingest(config, &publisher, &withdrawals, &subjects)?;
    let sync = build_replicator(&publisher, &ingest, notes);
    let lifecycle = build_lifecycle(&publisher, &sync, keys, DeskSettings::from_config(config));

    let (status, replication) = watch::channel(ReplicationStatus::default());
    let services = HubServices {
        accounts_folder: backend.gateway_state_directory(config),
        missed: Arc::new(MissedUpdateService::new(publisher.clone(), lifecycle.clone())),
        history: Arc::new(HistoryService::new(publisher.clone(), lifecycle.clone())),
        backend,
        store,
        log,
        policy: publisher.policy().clone(),
        catalog,
        review,
        sites,
        publisher,
        withdrawals,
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

/// Builds this hub's own log. Its writer starts paused, and sends its events to `events`.
///
/// The log is the signed, append-only record of what the hub shares, and `manifest` identifies it. The result
/// bundles its writer with the state that the services share. Nothing is signed until start-up resumes the writer.
fn build_local_log(
    config: &HubConfig,
    credentials: HubCredentials,
    manifest: &Canonical<LogManifest>,
    store: &Arc<Store>,
    dependencies: &HubDependencies,
    events: mpsc::Sender<WriterEvent>,
) -> Result<Arc<LocalLog>, StartError> {
    let id = LogManifest::log_id(manifest);
    let HubDependencies { keys, clock, monotonic, .. } = dependencies;
    let HubCredentials { me, data_dir, membership, .. } = credentials;
    let secret = data_dir.load_or_create_pseudonym_key(keys.as_ref())?;
    let activity = Arc::new(ActivityLog::new(config, store, secret.secret_bytes(), clock.clone()));
    let writer = writer::build_paused_writer(config, store, keys.clone(), &membership, id, clock.clone(), events)?;

    Ok(Arc::new(LocalLog {
        writer,
        activity,
        spooled_events: EventSpool::new(config.fence_dir()),
        me,
        consortium: membership.snapshot().consortium(),
        id,
        origin: manifest.value().origin.clone(),
        confirmed_clock: Arc::new(ConfirmedClock::resume(store, &id, clock.clone(), monotonic.clone())),
        disk: Arc::new(DiskReserve::new(config)),
        clock: clock.clone(),
        store: store.clone(),
        membership,
        audiences: AudienceKeyManager::default(),
        state: LogState::default(),

        // If the hub had begun to leave the consortium, it carries on after a restart.
        leaving: DepartureState::resume(data_dir.load_leave_decision()?),
        data_dir,
        outbox: Notify::new(),
        urgency: UrgentWorkTracker::default(),
        jobs: JobFailures::default(),
    }))
}

/// Builds the publisher with the policy, the catalog and the review queue that it uses.
///
/// The publisher is the service that sends documents to other hubs. Policy decides who may get what, the catalog
/// indexes the stored objects, and the review queue holds what a person must decide.
fn build_publisher(
    config: &HubConfig,
    log: &Arc<LocalLog>,
    network: NetworkHandle,
    secret: &DataKey,
    dependencies: HubDependencies,
) -> Result<Arc<Publisher>, StartError> {
    let HubDependencies { formats, detectors, asset_source, checks, .. } = dependencies;
    let me = log.me;
    let store = &log.store;

    // This keeps a new hub from sharing until a majority of the hubs has confirmed its member list.
    let first_contact = FirstContactCheck::new(log.membership.clone(), network.clone());
    let policy = Arc::new(PolicyService::open(log.clone(), config.policy.second_person)?);
    let catalog = Arc::new(Catalog::new(me, store.clone(), formats, log.jobs.clone()));
    let review = Arc::new(ReviewQueue {
        me,
        store: store.clone(),
        log: log.clone(),
        config: config.review.clone(),
        index: Default::default(),
    });

    // Known harmless values, which are kept out of block lists.
    let benign = BenignValueService::open(log.clone(), catalog.clone(), checks.lists().clone(), &config.policy)?;

    // These keys derive from the hub's stored secret, so that pseudonyms and digests stay the same after a restart.
    let detectors = Detectors { pseudonyms: Some(PseudonymKey::new(secret.secret_bytes())), ..detectors };
    let key = SuppressionKey::derive(secret.secret_bytes());

    // Suppressions are keyed hashes of erased values, with which the hub refuses them if they come again.
    let suppressions = SuppressionService::new(log.clone(), catalog.clone(), key, &config.fence_dir());

    Ok(Arc::new(Publisher::new(PublisherParts {
        log: log.clone(),
        policy,
        catalog,
        review,
        benign: Arc::new(benign),
        signing_wait: std::time::Duration::from_secs(config.log.sign_wait_s),
        suppressions: Arc::new(suppressions),
        network,
        first_contact,
        detectors,
        asset_source,
        checks,
        retention_classes: config.publish.retention.clone(),
        secrets: PublishSecrets::new(secret.secret_bytes()),
    })))
}

/// Builds the service that receives other hubs' objects. It shares the publisher's store, policy and catalog.
fn build_ingest(
    config: &HubConfig,
    publisher: &Publisher,
    withdrawals: &Arc<Withdrawals>,
    subjects: &DataSubjectService,
) -> Result<Arc<IngestService>, StartError> {
    Ok(Arc::new(IngestService {
        me: publisher.me(),
        store: publisher.store.clone(),
        membership: publisher.membership().clone(),
        log: publisher.log().clone(),
        policy: publisher.policy().clone(),
        catalog: publisher.catalog.clone(),
        review: publisher.review().clone(),
        relay_retention_s: u64::from(config.storage.relay_retention_days) * SECONDS_PER_DAY,
        suppressions: publisher.suppressions().clone(),
        withdrawals: withdrawals.clone(),
        serving: publisher.serving.clone(),
        periods: Periods::load(publisher.log().clone(), publisher.policy().clone())?,
        ingest_lock: subjects.intake.clone(),
        received: Default::default(),
        not_accepted: Default::default(),
        patch_arrived: Notify::new(),
        with_documents: Default::default(),
    }))
}

fn build_replicator(
    publisher: &Publisher,
    ingest: &Arc<IngestService>,
    notes: mpsc::Sender<SeenCheckpoint>,
) -> Arc<Replicator> {
    Arc::new(Replicator {
        me: publisher.me(),
        store: publisher.store.clone(),
        membership: publisher.membership().clone(),
        log: publisher.log().clone(),
        network: publisher.network.clone(),
        first_contact: publisher.first_contact().clone(),
        policy: publisher.policy().clone(),
        ingest: ingest.clone(),
        withdrawals: ingest.withdrawals.clone(),
        seen_checkpoints: notes,
        contacts: Notify::new(),
    })
}

fn build_lifecycle(
    publisher: &Arc<Publisher>,
    sync: &Arc<Replicator>,
    keys: Arc<dyn KeyStore>,
    desk: DeskSettings,
) -> Arc<LifecycleService> {
    Arc::new(LifecycleService {
        me: publisher.me(),
        store: publisher.store.clone(),
        membership: publisher.membership().clone(),
        log: publisher.log().clone(),
        keys,
        network: publisher.network.clone(),
        publisher: publisher.clone(),
        sync: sync.clone(),
        renewal: Default::default(),
        desk,
    })
}

/// The dependencies that the node passes to the hub, besides its configuration.
pub struct HubDependencies {
    /// The storage back end.
    pub backend: StorageBackend,
    pub keys: Arc<dyn KeyStore>,
    /// The wall clock.
    pub clock: Clock,
    /// Measures running time, and so reveals jumps of the wall clock.
    pub monotonic: MonotonicClock,
    /// The formats that the hub reads and writes.
    pub formats: Formats,
    /// The detectors that scan objects before policy decides.
    pub detectors: Detectors,
    /// The constituents' assets, for what is released while the hub starts.
    pub asset_source: AssetSource,
    /// Quality checks before a release.
    pub checks: QualityChecks,
}

/// The services of a running hub. Only the code that wires them holds this value; everything else gets the services that it needs.
pub struct HubServices {
    /// The storage back end.
    pub backend: StorageBackend,
    /// Direct database access that bypasses policy. For the node and the control API, never for a feature.
    pub store: Arc<Store>,
    /// The directory of the accounts. The journal sees only what is written through this value.
    pub accounts_folder: StateDirectory,
    pub log: Arc<LocalLog>,
    /// The policy in force.
    pub policy: Arc<PolicyService>,
    /// The stored objects.
    pub catalog: Arc<Catalog>,
    pub review: Arc<ReviewQueue>,
    /// Publishing.
    pub publisher: Arc<Publisher>,
    /// Withdrawals, destruction and legal holds.
    pub withdrawals: Arc<Withdrawals>,
    /// Imports from partner consortia.
    pub imports: Arc<ImportService>,
    /// Requests of data subjects.
    pub subjects: Arc<DataSubjectService>,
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
    /// The background tasks. The caller watches [`Supervisor::wait_for_failure`], and may add its own.
    pub tasks: Supervisor,
}

pub(super) struct HubCredentials {
    pub(super) me: HubId,
    pub(super) data_dir: DataDir,
    pub(super) membership: Arc<Membership>,
    chain: Vec<CertificateDer<'static>>,
}

impl HubCredentials {
    pub(super) fn read(data_dir: DataDir, keys: &dyn KeyStore, clock: &Clock) -> Result<Self, StartError> {
        let me = data_dir.load_manifest()?.value().hub;
        let certificates = data_dir.load_certificates()?;
        let encryption_keys = data_dir.unwrap_encryption_keys(keys)?;
        let groups = data_dir.load_group_documents(keys)?;
        let membership = Membership::open(me, data_dir.clone(), certificates.root, encryption_keys, groups, clock())?;
        let chain = certificates.chain.into_iter().map(CertificateDer::from).collect();
        Ok(Self { me, data_dir, membership: Arc::new(membership), chain })
    }

    pub(super) fn start_network(
        &self,
        config: &HubConfig,
        keys: &Arc<dyn KeyStore>,
        clock: &Clock,
        serve: Arc<dyn Serve>,
    ) -> Result<Network, StartError> {
        let parts = NetworkParts {
            identity: connection_keys::build_identity(self.me, keys, self.chain.clone())?,
            membership: self.membership.subscribe_transport(),
            clock: clock.clone(),
            verifier: Arc::new(Verifier),
            serve,
            listen: config.network.listen.clone(),
            networks: config.network.networks.clone(),
        };
        Ok(Network::start_with(parts, config.network.build_routing()?)?)
    }
}
