//! From configuration to a running node, and back: open, self-test, bind, run, drain.

mod announce;
mod credentials;
#[cfg(test)]
pub(crate) mod fixture;
mod writer;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cresset_crypto::{RandomnessError, SelfTestError};
use cresset_crypto_test;
use cresset_network::NetworkError;
use cresset_network::transport::Clock;
use cresset_policy::detectors::Detectors;
use cresset_policy::{EngineError, PolicyBundle};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::object::proven::Proven;
use cresset_provenance::erasure::DataKeys;
use cresset_provenance::store::Identity as StoreIdentity;
use cresset_provenance::{Store, StoreError, StoreOptions};
use cresset_token::{KeyStore, KeyStoreError};
use thiserror::Error;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::audiences::{self, Audiences};
use crate::clock::system_clock;
use crate::config::{Config, ConfigError};
use crate::home::{Home, HomeError, wrapping_key};
use crate::hub::Hub;
use crate::leaving::{self, Leaving};
use crate::membership::{Membership, MembershipError};
use crate::national::contributions::Contributions;
use crate::own_log::standing::OwnLog;
use crate::own_log::{current, envelopes, erasures, gate, pull, republish, succession};
use crate::parts::Parts;
use crate::policy::{self, Policy};
use crate::publish::UnderWay;
use crate::publish::hold::{self, Holds};
use crate::pulse::Pulse;
use crate::receive::{self, NotTakenCounts};
use crate::renewal::{self, Renewals};
use crate::replicate::{Replication, ReplicationStatus};
use crate::review::ReviewTerms;
use crate::serve::StoreServer;
use crate::{contacts, deliver, mend, observables, sightings, unreadable};
use credentials::Credentials;

const DAY_S: u64 = 86_400;
/// Writer events that wait for the announcer; the writer thread waits beyond it.
const WRITER_EVENTS_MAX: usize = 1_024;
/// Notes of deliveries that wait to be compared; beyond it they are dropped, since heads are compared anyway.
const SEEN_NOTES_MAX: usize = 64;
/// How long the start waits for the check of the data keys; in a large store it goes on beside everything else.
const KEY_CHECK_WAIT: Duration = Duration::from_secs(5);
/// How often envelopes past their retention and expired audience keys are looked for.
const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(60);
const EXPIRED_PER_ROUND: usize = 4_096;
/// How long a stopping node waits for its database to close, and how often it looks.
const CLOSE_DEADLINE: Duration = Duration::from_secs(10);
const CLOSE_LOOK_PERIOD: Duration = Duration::from_millis(20);

/// A running node.
pub(crate) struct Node {
    /// What the API calls.
    pub(crate) hub: Arc<Hub>,
    /// What its tasks share.
    pub(crate) parts: Arc<Parts>,
    tasks: Vec<JoinHandle<()>>,
}

impl Node {
    /// Opens everything and starts every task.
    pub(crate) async fn start(config: &Config, keys: Arc<dyn KeyStore>) -> Result<Self, StartError> {
        Self::start_at(config, keys, system_clock()).await
    }

    /// The same by another clock.
    pub(crate) async fn start_at(config: &Config, keys: Arc<dyn KeyStore>, clock: Clock) -> Result<Self, StartError> {
        self_test()?;
        if config.former_keys.is_some() {
            take_over_wrapping(config, &*keys)?;
        }
        let credentials = Credentials::read(config, &*keys, &clock)?;
        succession::adopt(&credentials.home, &credentials.membership.snapshot().roster, &credentials.me)?;
        let manifest = credentials.home.manifest()?;
        let log = LogManifest::log_id(&manifest);
        let store = open_store(config, &*keys, &credentials.membership, &manifest)?;
        let server = Arc::new(StoreServer::default());
        let network = credentials.connect(config, &keys, &clock, server.clone())?;
        let Credentials { me, home, membership, .. } = credentials;
        let checks = config.checks()?;
        let detectors = Detectors { pseudonyms: Some(home.pseudonym_key(&*keys)?), ..config.detectors()? };

        let (events, writer_events) = mpsc::channel(WRITER_EVENTS_MAX);
        let writer = writer::prepare(config, &store, keys.clone(), &membership, log, clock.clone(), events)?;
        let policy = Policy::open(&store, &log, &membership)?;
        let (notes, seen_notes) = mpsc::channel(SEEN_NOTES_MAX);
        let leaving = Leaving::resume(home.leaving()?);
        let parts = Arc::new(Parts {
            me,
            consortium: membership.snapshot().consortium(),
            log,
            origin: manifest.value().origin.clone(),
            clock,
            store,
            keys,
            home,
            writer,
            policy,
            detectors,
            membership,
            audiences: Audiences::default(),
            network: network.handle.clone(),
            relay_retention_s: u64::from(config.storage.relay_retention_days) * DAY_S,
            notes,
            outbox: Notify::new(),
            contacts: Notify::new(),
            intake: Mutex::new(()),
            arrivals: watch::Sender::new(0),
            not_taken: NotTakenCounts::default(),
            review: ReviewTerms { due_s: config.review.due, units_max: config.review.units_max },
            hold_s: config.publish.hold,
            checks,
            proven: Proven::default(),
            holds: Holds::default(),
            under_way: UnderWay::default(),
            contributions: Contributions::default(),
            renewal: Renewals::default(),
            leaving,
            own_log: OwnLog::default(),
        });
        parts.own_log.begin(parts.now());
        erasures::apply(&parts)?;
        receive::resume_deferred(&parts)?;
        DataKeys::after_restore(&config.erase_dir(), || hold::stop_restored(&parts.store))?;
        server.attach(parts.clone());
        writer::start(&parts, &manifest)?;

        let (noteworthy, changes) = mpsc::channel(1);
        let (status, replication_status) = watch::channel(ReplicationStatus::default());
        let replication = Replication::resume(parts.clone(), noteworthy, status)?;
        let sign_us = Arc::new(std::sync::atomic::AtomicU64::new(0));
        let (keys_checked, key_check) = oneshot::channel();
        let tasks = vec![
            network.task,
            tokio::spawn(unreadable::watch(parts.store.clone(), config.erase_dir(), keys_checked)),
            tokio::spawn(replication.run(network.events, seen_notes)),
            tokio::spawn(announce::run(parts.clone(), writer_events, sign_us.clone())),
            tokio::spawn(pull::run(parts.clone())),
            tokio::spawn(envelopes::run(parts.clone())),
            tokio::spawn(gate::watch(parts.clone())),
            tokio::spawn(policy::run(parts.clone())),
            tokio::spawn(republish::run(parts.clone())),
            tokio::spawn(hold::run(parts.clone())),
            tokio::spawn(deliver::run(parts.clone())),
            tokio::spawn(receive::revisit_refusals(parts.clone())),
            tokio::spawn(contacts::run(parts.clone())),
            tokio::spawn(sightings::run(parts.clone())),
            tokio::spawn(observables::keep_current(parts.clone())),
            tokio::spawn(Pulse::resume(parts.clone()).run(changes)),
            tokio::spawn(housekeeping(parts.clone(), config.storage.relay_bytes)),
            tokio::spawn(mend::run(parts.clone())),
            tokio::spawn(renewal::run(parts.clone())),
            tokio::spawn(leaving::run(parts.clone())),
            tokio::spawn(renewal::certificate::run(parts.clone(), config.certificate.desk.clone())),
        ];
        // The first answer should already know what is unreadable.
        let _ = tokio::time::timeout(KEY_CHECK_WAIT, key_check).await;
        let hub = Arc::new(Hub::new(parts.clone(), replication_status, sign_us));
        Ok(Self { hub, parts, tasks })
    }

    /// Stops every task and waits until the database is closed, so that another node can open it. What is durable stays;
    /// what is pending is signed after the next start.
    pub(crate) async fn stop(self) {
        let store = Arc::downgrade(&self.parts.store);
        self.tasks.iter().for_each(JoinHandle::abort);
        for task in self.tasks {
            // Aborted, or ended before.
            let _ = task.await;
        }
        drop((self.hub, self.parts));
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
pub(crate) async fn find_log(config: &Config, keys: Arc<dyn KeyStore>) -> Result<(), StartError> {
    let clock = system_clock();
    let credentials = Credentials::read(config, &*keys, &clock)?;
    // Peers that ask are told that this hub is busy.
    let network = credentials.connect(config, &keys, &clock, Arc::new(StoreServer::default()))?;
    let found = current::find(&credentials.home, &credentials.membership, &network.handle, &clock).await;
    network.task.abort();
    // Its port is free again when it has ended.
    let _ = network.task.await;
    Ok(found?)
}

/// What the former token has wrapped is wrapped by the new one. Its signing keys change through the roster.
fn take_over_wrapping(config: &Config, keys: &dyn KeyStore) -> Result<(), StartError> {
    let wrapping = wrapping_key()?;
    match keys.generate_wrapping(&wrapping) {
        Ok(()) | Err(KeyStoreError::AlreadyExists { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    Home::new(config).rewrap(keys)?;
    Ok(DataKeys::rewrap(&config.erase_dir(), keys, &wrapping)?)
}

fn open_store(
    config: &Config,
    keys: &dyn KeyStore,
    membership: &Membership,
    manifest: &cresset_protocol::codec::Canonical<LogManifest>,
) -> Result<Arc<Store>, StartError> {
    let store = Store::create(&config.database_dir(), &StoreOptions::default())?;
    let snapshot = membership.snapshot();
    let log = LogManifest::log_id(manifest);
    store.bind(&StoreIdentity { consortium: snapshot.consortium(), hub: manifest.value().hub, log })?;
    store.register_log(&log, manifest.value().origin.as_str(), manifest.bytes())?;
    store.attach_data_keys(DataKeys::open(&config.erase_dir(), keys, &wrapping_key()?)?);
    let baseline = PolicyBundle::baseline();
    store.put_policy(&baseline.digest(), &baseline.to_bytes())?;
    Ok(Arc::new(store))
}

async fn housekeeping(parts: Arc<Parts>, relay_bytes: u64) {
    let mut tick = tokio::time::interval(HOUSEKEEPING_PERIOD);
    loop {
        tick.tick().await;
        tokio::task::block_in_place(|| audiences::expiry::run(&parts));
        let expired =
            tokio::task::block_in_place(|| parts.store.expire_envelopes(parts.now(), relay_bytes, EXPIRED_PER_ROUND));
        match expired {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "envelopes of others are past their retention"),
            Err(error) => tracing::error!(%error, "old envelopes cannot be dropped"),
        }
    }
}

/// Why a node does not start.
#[derive(Debug, Error)]
pub(crate) enum StartError {
    /// A primitive gives a wrong answer.
    #[error(transparent)]
    SelfTest(#[from] SelfTestError),
    /// The hub's files.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// The token.
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// Membership.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The database.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The network.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// Policy.
    #[error(transparent)]
    Policy(#[from] EngineError),
    /// What is internal to this hub.
    #[error(transparent)]
    Detectors(#[from] ConfigError),
    /// No randomness.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// The roster does not name this log's keys.
    #[error("the roster names no keys for this hub's log now\nhint: import the roster that enrols it")]
    LogNotListed,
}
