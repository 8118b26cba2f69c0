//! A whole node for tests, with real files, a file key store, a roster of three hubs, and a manual clock.

use std::fs;
use std::ops::Deref;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_federation::Partners;
use cresset_interop::misp::MispFormat;
use cresset_interop::{Format, Formats};
use cresset_network::transport::Clock;
use cresset_network::transport::fixture::{Consortium, NOW, hub_params, name};
use cresset_policy::detectors::Detectors;
use cresset_protocol::codec;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{Country, HeaderDigest, HubId, LeafIndex, PolicyDigest, RosterVersion, UnixSeconds};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::membership::chain::{RosterChain, RosterFile};
use cresset_protocol::membership::digest::{consortium_id, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::roster::{HubEntry, Officer, RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_protocol::suite::Suite;
use cresset_token::{FileConfig, FileKeyStore, KeyStore, KeyStoreConfig};
use zeroize::Zeroizing;

use super::{HubDependencies, HubServices};
use crate::catalog::stored_view;
use crate::config::HubConfig;
use crate::ingest::{ArrivalRoute, IngestOutcome, ReceivedEnvelope, receive_envelope};
use crate::lifecycle::enrol::{EnrolmentParams, build_designation_evidence, build_request_with_key_supply};
use crate::log::LocalLog;
use crate::membership::MembershipError;
use crate::review::quality::QualityChecks;
use crate::state::clock::MonotonicClock;
use crate::state::data_dir::DataDir;

/// The files of hub AT, enrolled in a roster of three hubs, with a clock that tests move.
pub struct TestConsortium {
    /// The configuration of AT.
    pub config: HubConfig,
    now: Arc<AtomicU64>,
    wall_offset: Arc<AtomicI64>,
    officer: FileKeyStore,
    founding: RosterBody,
    chain: RosterChain,
    directory: tempfile::TempDir,
}

impl TestConsortium {
    /// Founds the consortium and enrols AT, EE and LU.
    pub fn found(configure: impl FnOnce(&mut HubConfig)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let authority = Consortium::found(0);
        let founding =
            RosterBody { version: RosterVersion(0), consortium: None, quorum: 1, ..authority.roster.clone() };
        let officer = FileKeyStore::open(directory.path().join("officer")).unwrap();
        let founding = RosterBody { officers: vec![officer_of(&officer)], ..founding };
        let mut config = config(directory.path(), "AT");
        configure(&mut config);
        let hubs: Vec<HubEntry> = ["AT", "EE", "LU"]
            .iter()
            .map(|country| enrol(&config, directory.path(), country, &founding, &authority))
            .collect();
        let listed = RosterBody {
            version: RosterVersion(1),
            consortium: Some(consortium_id(&codec::encode(&founding))),
            predecessors: vec![roster_digest(&codec::encode(&founding))],
            hubs: {
                let mut hubs = hubs;
                hubs.sort_by_key(|hub| hub.id);
                hubs
            },
            ..founding.clone()
        };
        let rosters = [&founding, &listed].map(|body| sign(&officer, &founding, body)).to_vec();
        let consortium = consortium_id(&codec::encode(&founding));
        let chain = RosterChain::verify_file(&consortium, &RosterFile { rosters }, NOW, &Verifier).unwrap();
        DataDir::new(&config).save_roster_chain(&chain).unwrap();
        Self {
            config,
            now: Arc::new(AtomicU64::new(NOW.0)),
            wall_offset: Arc::default(),
            officer,
            founding,
            chain,
            directory,
        }
    }

    /// The clock that [`Self::pass`] moves.
    pub fn clock(&self) -> Clock {
        let now = self.now.clone();
        let offset = self.wall_offset.clone();
        Arc::new(move || UnixSeconds(now.load(Ordering::SeqCst).saturating_add_signed(offset.load(Ordering::SeqCst))))
    }

    /// The monotonic clock, which [`Self::pass`] moves too.
    pub fn monotonic_clock(&self) -> MonotonicClock {
        let now = self.now.clone();
        Arc::new(move || now.load(Ordering::SeqCst))
    }

    /// Lets the wall clock jump, while no time passes.
    pub fn shift_wall_clock(&self, seconds: i64) {
        self.wall_offset.fetch_add(seconds, Ordering::SeqCst);
    }

    /// Starts EE or LU beside AT, on the same clock. They connect to AT only if that is configured to listen.
    pub async fn start_peer(&self, country: &str, formats: Formats) -> HubServices {
        let config = config(self.directory.path(), country);
        DataDir::new(&config).save_roster_chain(&self.chain).unwrap();
        start_services(&config, self, formats).await
    }

    /// Starts a hub from existing files, on the same clock. Does not wait for its log.
    pub async fn start_with_config(&self, config: &HubConfig) -> HubServices {
        start_unsigned(config, self, Formats::default()).await
    }

    /// The keys of AT.
    pub fn keys(&self) -> Arc<dyn KeyStore> {
        cresset_token::open(&self.config.keys).unwrap()
    }

    /// Moves the clock.
    pub fn pass(&self, seconds: u64) {
        self.now.fetch_add(seconds, Ordering::SeqCst);
    }

    /// The signed file of an otherwise identical roster with the next version number.
    pub fn roster_after(&self, body: &RosterBody) -> Vec<u8> {
        self.roster_with_policy(body, body.policy)
    }

    /// Like [`Self::roster_after`], with another consortium policy bundle.
    pub(crate) fn roster_with_policy(&self, body: &RosterBody, policy: Option<PolicyDigest>) -> Vec<u8> {
        let next = RosterBody {
            version: RosterVersion(body.version.0 + 1),
            predecessors: vec![roster_digest(&codec::encode(body))],
            policy,
            ..body.clone()
        };
        self.signed_roster(&next)
    }

    /// The officer's suspension of a hub, for some seconds from the founding. A shorter one lifts a longer one.
    pub fn suspension(&self, hub: HubId, seconds: u64) -> SignedSuspension {
        let roster = self.chain.effective();
        let body = SuspensionBody {
            consortium: roster.consortium(),
            roster: roster.digest(),
            hub,
            issued: NOW,
            until: UnixSeconds(NOW.0 + seconds),
            reason: "token reported lost".into(),
            role: "officer-1".into(),
        };
        let signatures = signatures(&self.officer, &body.signing_bytes());
        body.sign_with(signatures)
    }

    /// The file of a roster version, signed by the officer.
    pub fn signed_roster(&self, body: &RosterBody) -> Vec<u8> {
        RosterFile { rosters: vec![sign(&self.officer, &self.founding, body)] }.to_bytes()
    }

    /// Like [`Self::signed_roster`], for a body that is encoded with its extensions.
    pub fn signed_encoded_roster(&self, version: RosterVersion, body: Vec<u8>) -> Vec<u8> {
        RosterFile { rosters: vec![sign_bytes(&self.officer, &self.founding, version, body)] }.to_bytes()
    }

    /// Like [`Self::signed_roster`], with these partners.
    pub fn signed_roster_with_partners(&self, body: &RosterBody, partners: &Partners) -> Vec<u8> {
        let bytes = partners.replace_in_roster_body(&codec::encode(body)).unwrap();
        RosterFile { rosters: vec![sign_bytes(&self.officer, &self.founding, body.version, bytes)] }.to_bytes()
    }
}

/// The running services of AT. No other hub runs.
pub struct TestHub {
    pub services: HubServices,
    consortium: TestConsortium,
}

impl TestHub {
    /// Starts the hub and waits until its log is signed.
    pub async fn start(configure: impl FnOnce(&mut HubConfig)) -> Self {
        Self::run(TestConsortium::found(configure), Formats::default()).await
    }

    /// Like [`Self::start`], with these formats.
    pub async fn start_with(formats: Formats) -> Self {
        Self::run(TestConsortium::found(|_| ()), formats).await
    }

    /// Stops the hub and starts it again on the same files.
    pub async fn restart(self) -> Self {
        let hub = self.restart_after(|| ()).await;
        until_signed(&hub.services.log).await;
        hub
    }

    /// Restarts the hub, calling `change` while it is stopped. Does not wait for the log, which may then need peers.
    pub async fn restart_after(self, change: impl FnOnce()) -> Self {
        let formats = self.services.catalog.formats.clone();
        self.services.stop().await;
        change();
        let consortium = self.consortium;
        Self { services: start_unsigned(&consortium.config, &consortium, formats).await, consortium }
    }

    pub fn back_up(&self) {
        back_up_database(&self.services.log, &self.config);
    }

    /// Restarts the hub on that backup. `damage` gets the fence directory.
    pub async fn restore(self, damage: impl FnOnce(&Path)) -> Self {
        let config = self.config.clone();
        self.restart_after(|| {
            restore_database(&config);
            damage(&config.fence_dir());
        })
        .await
    }

    /// Accepts a roster file, as if a peer had sent it.
    pub fn adopt_roster(&self, file: &[u8]) -> Result<bool, MembershipError> {
        let log = &self.services.log;
        log.membership.verify_and_apply_rosters(&RosterFile::from_bytes(file).unwrap().rosters, log.now())
    }

    /// Adopts a roster with this wire version, here and at `peers`.
    pub fn set_wire_version(&self, version: u16, peers: &[&HubServices]) {
        let roster = self.services.log.membership.snapshot().roster.clone();
        let mut body = RosterBody { predecessors: vec![roster.digest()], ..roster.body().clone() };
        body.version.0 += 1;
        body.versions.min = version;
        body.versions.max = version;
        let file = RosterFile::from_bytes(&self.signed_roster(&body)).unwrap();
        for log in peers.iter().map(|peer| &peer.log).chain([&self.services.log]) {
            assert!(log.membership.verify_and_apply_rosters(&file.rosters, log.now()).unwrap());
        }
    }

    async fn run(consortium: TestConsortium, formats: Formats) -> Self {
        Self { services: start_services(&consortium.config, &consortium, formats).await, consortium }
    }
}

async fn start_services(config: &HubConfig, consortium: &TestConsortium, formats: Formats) -> HubServices {
    let services = start_unsigned(config, consortium, formats).await;
    until_signed(&services.log).await;
    services
}

/// The future is boxed so that the start of a hub is compiled here, and not again in the tests of every feature.
fn start_unsigned<'a>(
    config: &'a HubConfig,
    consortium: &TestConsortium,
    formats: Formats,
) -> Pin<Box<dyn Future<Output = HubServices> + 'a>> {
    let setup = HubDependencies {
        backend: crate::state::backend::StorageBackend::Embedded,
        keys: cresset_token::open(&config.keys).unwrap(),
        clock: consortium.clock(),
        monotonic: consortium.monotonic_clock(),
        formats,
        detectors: Detectors::default(),
        asset_source: Box::new(Arc::clone),
        checks: QualityChecks::load(&config.publish).unwrap(),
    };
    Box::pin(async move { HubServices::start(config, setup).await.unwrap() })
}

impl Deref for TestHub {
    type Target = TestConsortium;

    fn deref(&self) -> &TestConsortium {
        &self.consortium
    }
}

/// Delivers one hub's grants and views to another, as replication does. Returns the outcome for each view.
pub fn replicate(from: &HubServices, to: &HubServices) -> Vec<IngestOutcome> {
    replicate_since(from, to, 0)
}

/// Like [`replicate`], starting at leaf `first`.
pub fn replicate_since(from: &HubServices, to: &HubServices, first: u64) -> Vec<IngestOutcome> {
    let log = from.log.id;
    let store = &from.log.store;
    to.log.store.logs.register_log(&log, from.log.origin.as_str(), b"manifest").unwrap();
    let mut dispositions = Vec::new();
    for (index, entry) in (first..).map(LeafIndex).zip(store.logs.entries(&log, first..u64::MAX).unwrap()) {
        let (Some(wire), LeafKind::Publish | LeafKind::KeyGrant) = (entry.header, entry.leaf.kind) else { continue };
        let leaf = entry.leaf;
        let header = EnvelopeHeader::from_wire(&wire, &from.log.consortium, &log).unwrap();
        let Some(body) = store.envelopes.envelope(&HeaderDigest(leaf.binding.0)).unwrap() else { continue };
        let is_object = leaf.kind == LeafKind::Publish;
        let received = ReceivedEnvelope { log, index, leaf, header, body: body.into(), arrival: ArrivalRoute::Fetched };
        let outcome = receive_envelope(&to.ingest, received).unwrap();
        if is_object {
            dispositions.push(outcome);
        }
    }
    dispositions
}

pub fn back_up_database(log: &LocalLog, config: &HubConfig) {
    log.store.snapshot_to(&config.data_dir.join("backup")).unwrap();
}

/// Also resets the fence, as if nothing had been signed since the backup, so that the hub starts without a peer.
pub fn restore_database(config: &HubConfig) {
    fs::remove_dir_all(config.database_dir()).unwrap();
    fs::rename(config.data_dir.join("backup"), config.database_dir()).unwrap();

    let paths = fs::read_dir(config.fence_dir()).unwrap().map(|entry| entry.unwrap().path());
    for fence in paths.filter(|path| path.extension().is_some_and(|extension| extension == "fence")) {
        fs::remove_file(fence).unwrap();
    }
}

/// Waits until the log has its first signature and accepts leaves.
pub async fn until_signed(log: &LocalLog) {
    let begins = async {
        while !log.writer.status().gate_open || log.writer.status().signed.is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), begins).await.expect("the log was not signed in time");
}

fn config(directory: &Path, country: &str) -> HubConfig {
    let keys = KeyStoreConfig::File(FileConfig { directory: directory.join(format!("{country}-keys")) });
    let mut config = HubConfig::new(directory.join(country), keys);
    config.network.listen.clear();
    config.log.gate_wait_s = 0;
    config.withdrawal.start_wait = 0;
    config
}

/// Creates a hub's files and certificate.
fn enrol(own: &HubConfig, directory: &Path, country: &str, founding: &RosterBody, authority: &Consortium) -> HubEntry {
    let config = if country == "AT" { own.clone() } else { config(directory, country) };
    let data_dir = DataDir::new(&config);
    data_dir.create_directories().unwrap();
    data_dir.set_consortium(&consortium_id(&codec::encode(founding))).unwrap();
    let domain = format!("{}.hub.example", country.to_lowercase());
    // Nobody answers on the discard port.
    let endpoint = config.network.listen.first().map_or_else(|| "127.0.0.1:9".to_owned(), ToString::to_string);
    let order = EnrolmentParams {
        country: Country::parse(country).unwrap(),
        jurisdiction: Country::parse(country).unwrap(),
        endpoints: vec![endpoint.parse().unwrap()],
        domain: domain.clone(),
        evidence: vec![build_designation_evidence(b"the act")],
        recovery_key: EncryptionKeyPair::generate().unwrap().public().clone(),
    };
    let keys = FileKeyStore::open(directory.join(format!("{country}-keys"))).unwrap();
    // One key is quicker to make, and does not change when a test moves the clock.
    let (_, request) = build_request_with_key_supply(&data_dir, &keys, order, NOW, 1).unwrap();
    let leaf = authority.issue(&hub_params(&domain), request.body().tls_key.as_bytes());
    let chain = [&leaf, &authority.issuing, &authority.root].map(|der| CertificateDer(der.to_vec()));
    data_dir.set_certificates(&chain).unwrap();
    request.to_hub_entry()
}

fn officer_of(store: &FileKeyStore) -> Officer {
    let keys = OfficerKeys {
        p384: store.generate_p384(&name("officer-p384")).unwrap(),
        ml_dsa_87: store.generate_ml_dsa_87(&name("officer-ml-dsa")).unwrap(),
    };
    Officer { role: "officer-1".into(), keys, encryption: EncryptionKeyPair::generate().unwrap().public().clone() }
}

fn sign(officer: &FileKeyStore, founding: &RosterBody, body: &RosterBody) -> SignedRoster {
    sign_bytes(officer, founding, body.version, codec::encode(body))
}

fn signatures(officer: &FileKeyStore, message: &[u8]) -> OfficerSignatures {
    OfficerSignatures {
        p384: officer.sign_p384(&name("officer-p384"), message).unwrap(),
        ml_dsa_87: officer.sign_ml_dsa_87(&name("officer-ml-dsa"), message).unwrap(),
    }
}

fn sign_bytes(officer: &FileKeyStore, founding: &RosterBody, version: RosterVersion, bytes: Vec<u8>) -> SignedRoster {
    let consortium = consortium_id(&codec::encode(founding));
    let message = roster_signing_bytes(&consortium, version, &roster_digest(&bytes));
    let signatures = signatures(officer, &message);
    SignedRoster::new(bytes, vec![RosterSignature { role: "officer-1".into(), signatures }])
}

/// The share and payload of a complete MISP event.
pub fn view_of(event: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let object = MispFormat.parse(event).unwrap();
    let tree = AttributeTree::build(&object, AttributeSeed::new([7; 32])).unwrap();
    let of_object = PublishedObject::new(&object, &tree);
    let strictest = object.strictest_marking();
    let share = PublishShare::new(Suite::Hybrid2026, of_object, strictest).to_bytes();
    (share, tree.full_view().to_bytes())
}

/// A complete MISP event in its stored form.
pub fn stored_view_of(event: &[u8]) -> Zeroizing<Vec<u8>> {
    let (share, payload) = view_of(event);
    let mut stored = Vec::new();
    stored_view::write_front(&share, payload.len() as u64, &mut stored).unwrap();
    stored.extend(payload);
    Zeroizing::new(stored)
}

/// The catalog's counters once the background tasks have read what was stored, so that a difference is the caller's own work.
pub async fn settled_counters(catalog: &crate::catalog::Catalog) -> crate::catalog::CatalogCounters {
    /// Longer than any background task waits to batch changes.
    const QUIET: std::time::Duration = std::time::Duration::from_millis(2_500);
    loop {
        let before = catalog.counters();
        tokio::time::sleep(QUIET).await;
        if catalog.counters() == before {
            return before;
        }
    }
}
