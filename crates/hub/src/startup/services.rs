//! What a hub is built from, and the services that it consists of.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_interop::Formats;
use cresset_network::transport::Clock;
use cresset_policy::detectors::Detectors;
use cresset_provenance::Store;
use cresset_token::KeyStore;
use tokio::sync::watch;

use crate::catalog::Catalog;
use crate::history::HistoryService;
use crate::imports::ImportService;
use crate::ingest::IngestService;
use crate::lifecycle::LifecycleService;
use crate::log::LocalLog;
use crate::missed::MissedUpdateService;
use crate::policy::PolicyService;
use crate::publish::{AssetSource, Publisher};
use crate::review::quality::QualityChecks;
use crate::review::{GatewayDrafts, ReviewQueue};
use crate::sightings::SightingService;
use crate::sites::SiteDeclarationService;
use crate::state::backend::StorageBackend;
use crate::state::clock::MonotonicClock;
use crate::state::folder::StateDirectory;
use crate::subject::DataSubjectService;
use crate::supervisor::Supervisor;
use crate::sync::{ReplicationStatus, Replicator};
use crate::withdrawal::Withdrawals;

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
