//! A whole node for tests: real files, keys in files, a roster of three hubs of which no other runs, and a clock that tests move.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_network::transport::fixture::{Consortium, NOW, hub_params, name};
use cresset_protocol::codec;
use cresset_protocol::ids::{Country, PolicyDigest, RosterVersion, UnixSeconds};
use cresset_protocol::membership::chain::{RosterChain, RosterFile};
use cresset_protocol::membership::digest::{consortium_id, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::roster::{HubEntry, Officer, RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_protocol::suite::Suite;
use cresset_token::{FileConfig, FileKeyStore, KeyStore, KeyStoreConfig};
use zeroize::Zeroizing;

use super::Node;
use crate::config::{
    Api, Certificate, Config, Log, Metrics, National, Network as NetworkConfig, Policy, Publish, Review, Storage,
};
use crate::enrol::request::{Order, designation, make};
use crate::home::Home;
use crate::stored_view;

/// A running hub, AT, in a consortium with EE and LU.
pub(crate) struct TestNode {
    pub(crate) node: Node,
    config: Config,
    now: Arc<AtomicU64>,
    officer: FileKeyStore,
    founding: RosterBody,
    _directory: tempfile::TempDir,
}

impl TestNode {
    pub(crate) async fn start(configure: impl FnOnce(&mut Config)) -> Self {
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
        Home::new(&config).set_chain(&chain).unwrap();
        let now = Arc::new(AtomicU64::new(NOW.0));
        let node = run(&config, &now).await;
        Self { node, config, now, officer, founding, _directory: directory }
    }

    /// Moves the clock.
    pub(crate) fn pass(&self, seconds: u64) {
        self.now.fetch_add(seconds, Ordering::SeqCst);
    }

    /// Stops and starts the node; its files stay.
    pub(crate) async fn restart(self) -> Self {
        self.node.stop().await;
        Self { node: run(&self.config, &self.now).await, ..self }
    }

    /// The file of the roster that officers make after this one, otherwise equal to it.
    pub(crate) fn roster_after(&self, body: &RosterBody) -> Vec<u8> {
        self.roster_with_policy(body, body.policy)
    }

    /// The same, with another policy bundle of the consortium.
    pub(crate) fn roster_with_policy(&self, body: &RosterBody, policy: Option<PolicyDigest>) -> Vec<u8> {
        let next = RosterBody {
            version: RosterVersion(body.version.0 + 1),
            predecessors: vec![roster_digest(&codec::encode(body))],
            policy,
            ..body.clone()
        };
        self.signed_roster(&next)
    }

    /// The file of a roster version, signed by the officer.
    pub(crate) fn signed_roster(&self, body: &RosterBody) -> Vec<u8> {
        RosterFile { rosters: vec![sign(&self.officer, &self.founding, body)] }.to_bytes()
    }
}

async fn run(config: &Config, now: &Arc<AtomicU64>) -> Node {
    let now = now.clone();
    let keys: Arc<dyn KeyStore> = cresset_token::open(&config.keys).unwrap();
    let node = Node::start_at(config, keys, Arc::new(move || UnixSeconds(now.load(Ordering::SeqCst)))).await.unwrap();
    // A moment later; until then nothing may be released that a new roster or policy concerns.
    let begins = async {
        while !node.parts.writer.status().gate_open || node.parts.writer.status().signed.is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), begins).await.expect("its log does not begin");
    node
}

fn config(directory: &std::path::Path, country: &str) -> Config {
    Config {
        data_dir: directory.join(country),
        keys: KeyStoreConfig::File(FileConfig { directory: directory.join(format!("{country}-keys")) }),
        former_keys: None,
        network: NetworkConfig { listen: Vec::new(), ..NetworkConfig::default() },
        certificate: Certificate::default(),
        api: Api::default(),
        metrics: Metrics::default(),
        // Nobody else is there to ask.
        log: Log { gate_wait_s: 0, ..Log::default() },
        storage: Storage::default(),
        publish: Publish::default(),
        review: Review::default(),
        policy: Policy::default(),
        national: National::default(),
        misp: Vec::new(),
        feed: Vec::new(),
    }
}

/// Makes a hub's files, and its certificate for the one that will run.
fn enrol(
    own: &Config,
    directory: &std::path::Path,
    country: &str,
    founding: &RosterBody,
    authority: &Consortium,
) -> HubEntry {
    let config = if country == "AT" { own.clone() } else { config(directory, country) };
    let home = Home::new(&config);
    home.create().unwrap();
    home.set_consortium(&consortium_id(&codec::encode(founding))).unwrap();
    let domain = format!("{}.hub.example", country.to_lowercase());
    let order = Order {
        country: Country::parse(country).unwrap(),
        jurisdiction: Country::parse(country).unwrap(),
        // The discard port: nobody answers there.
        endpoints: vec!["127.0.0.1:9".parse().unwrap()],
        domain: domain.clone(),
        designation: designation(b"the act"),
        recovery_key: EncryptionKeyPair::generate().unwrap().public().clone(),
    };
    let keys = FileKeyStore::open(directory.join(format!("{country}-keys"))).unwrap();
    let (_, request) = make(&home, &keys, order, NOW).unwrap();
    let leaf = authority.issue(&hub_params(&domain), request.body().tls_key.as_bytes());
    let chain = [&leaf, &authority.issuing, &authority.root].map(|der| CertificateDer(der.to_vec()));
    home.set_certificates(&chain).unwrap();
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
    let bytes = codec::encode(body);
    let consortium = consortium_id(&codec::encode(founding));
    let message = roster_signing_bytes(&consortium, body.version, &roster_digest(&bytes));
    let signatures = OfficerSignatures {
        p384: officer.sign_p384(&name("officer-p384"), &message).unwrap(),
        ml_dsa_87: officer.sign_ml_dsa_87(&name("officer-ml-dsa"), &message).unwrap(),
    };
    SignedRoster::new(bytes, vec![RosterSignature { role: "officer-1".into(), signatures }])
}

/// An event as its owner sees it, whole: share and payload.
pub(crate) fn view_of(event: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let object = MispFormat.parse(event).unwrap();
    let tree = AttributeTree::build(&object, AttributeSeed::new([7; 32])).unwrap();
    let of_object = PublishedObject::new(&object, &tree);
    let strictest = object.strictest_marking();
    let share = PublishShare::new(Suite::Hybrid2026, of_object, strictest).to_bytes();
    (share, tree.full_view().to_bytes())
}

/// The same as the store keeps it.
pub(crate) fn stored_view_of(event: &[u8]) -> Zeroizing<Vec<u8>> {
    let ((share, payload), mut stored) = (view_of(event), Vec::new());
    stored_view::write_front(&share, payload.len() as u64, &mut stored).unwrap();
    stored.extend(payload);
    Zeroizing::new(stored)
}
