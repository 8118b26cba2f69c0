//! The parts of a hub that make and record policy decisions: engine, database, log writer and export.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};

use cresset_crypto::random_bytes;
use cresset_policy::engine::ENGINE_VERSION;
use cresset_policy::plan::{DeliveryMode, Recipient, ReleaseOrigin};
use cresset_policy::{Addressing, Engine, Lane, PolicyBundle, plan_release_in};
use cresset_protocol::codec::{self, Canonical};
use cresset_protocol::envelope::{self, EnvelopeHeader, HeaderParams, KeyGrantShare, RelayScope, StanzaParams};
use cresset_protocol::ids::{
    AudienceId, Binding, ConsortiumId, Country, GrantSerial, HubId, KeyCommitment, KeyPeriod, LogId, ObjectRoot,
    SegmentRoot, SpkiDigest, UnixSeconds,
};
use cresset_protocol::log::checkpoint::Origin as LogOrigin;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::log::public::{GenesisShare, PolicyShare, PublicShare};
use cresset_protocol::log::record::{AuditPart, Blinding, Opening};
use cresset_protocol::log::writer::WriterTiming;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::roster::{EncryptionKeyEntry, HubEntry, HubStatus, LogEntry, PqCustody};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::signing::{EncryptionPublicKey, LogKeys, MlDsa65PublicKey};
use cresset_protocol::suite::Suite;
use cresset_provenance::erasure::DataKeys;
use cresset_provenance::export::{BackupSelection, BundleScope};
use cresset_provenance::log_writer::{Lane as WriterLane, LogKeyNames, LogWriterConfig, SigningPeriod};
use cresset_provenance::store::StoreIdentity;
use cresset_provenance::{AppendResponse, LogWriter, NewLeaf, Store, StoreOptions};
use cresset_token::{FileKeyStore, KeyStore};
use sha2::{Digest, Sha256};

use crate::consortium::{Consortium, name};
use crate::traffic::{COUNTRIES, MONDAY};

const SUITE: Suite = Suite::Hybrid2026;

/// The clock of the whole consortium.
pub(crate) type Time = Arc<AtomicU64>;

pub(crate) struct Hub {
    pub(crate) entry: HubEntry,
    pub(crate) national: Option<PolicyBundle>,
    consortium: ConsortiumId,
    log: LogId,
    store: Arc<Store>,
    writer: LogWriter,
    engine: Engine,
    time: Time,
    /// Appends that the writer has not answered yet: nobody waits for them before the policy changes.
    under_way: RefCell<Vec<Receiver<AppendResponse>>>,
}

impl Hub {
    pub(crate) fn found(n: usize, directory: &Path, consortium: ConsortiumId, time: Time) -> Self {
        let directory = directory.join(format!("hub-{n}"));
        std::fs::create_dir(&directory).unwrap();
        let keys = FileKeyStore::open(directory.join("keys")).unwrap();
        let log_keys = LogKeys {
            p384: keys.generate_p384(&name("log-p384")).unwrap(),
            ml_dsa_65: keys.generate_ml_dsa_65(&name("log-ml-dsa")).unwrap(),
        };
        keys.generate_wrapping(&name("wrap")).unwrap();
        let id = HubId([n as u8 + 1; 16]);
        let origin = LogOrigin::new(&format!("hub-{n}.example"), 1).unwrap();
        let manifest = Canonical::new(LogManifest {
            consortium,
            hub: id,
            origin: origin.clone(),
            keys: log_keys.clone(),
            prologue: None,
            created: UnixSeconds(MONDAY),
        });
        let log = LogManifest::log_id(&manifest);
        let store = Store::create(&directory.join("db"), &StoreOptions::default()).unwrap();
        store.bind(&StoreIdentity { consortium, hub: id, log }).unwrap();
        store.logs.register_log(&log, origin.as_str(), manifest.bytes()).unwrap();
        store.attach_data_keys(DataKeys::open(&directory.join("erase"), &keys, &name("wrap")).unwrap());
        let store = Arc::new(store);
        let period = LogKeyPeriod::from_the_start(log_keys);
        let clock = time.clone();
        let config = LogWriterConfig {
            log,
            origin: origin.clone(),
            keys: vec![SigningPeriod {
                period: period.clone(),
                names: LogKeyNames { p384: name("log-p384"), ml_dsa_65: name("log-ml-dsa") },
            }],
            // A single hub signs without waiting for peers.
            active_hubs: 1,
            // Slow enough that decisions are still queued in both lanes when the policy changes.
            pace: WriterTiming {
                normal_interval_ms: 300,
                urgent_burst: 1,
                urgent_per_second: 5,
                ..WriterTiming::default()
            },
            fence_dir: directory.join("fence"),
            clock: Arc::new(move || UnixSeconds(clock.load(Ordering::Relaxed))),
        };
        let writer = LogWriter::start(store.clone(), Arc::new(keys), config, Box::new(|_| {})).unwrap();
        let entry = listing(n, id, LogEntry { id: log, origin: origin.to_string(), keys: vec![period] });
        let engine = Engine::baseline().unwrap();
        let hub =
            Self { entry, national: None, consortium, log, store, writer, engine, time, under_way: RefCell::default() };
        let genesis = |copy| GenesisShare { kind: KindTag, suite: SUITE, copy, manifest: manifest.bytes().to_vec() };
        hub.append((0..2).map(|copy| hub.public(&PublicShare::Genesis(genesis(copy)))).collect(), WriterLane::Urgent);
        hub
    }

    /// Puts the consortium's and the hub's own bundle in force, and says so in the log.
    pub(crate) fn decide_under(&mut self, consortium: Option<&PolicyBundle>) {
        let above = consortium.into_iter().chain(&self.national).cloned();
        let bundles: Vec<PolicyBundle> = std::iter::once(PolicyBundle::baseline()).chain(above).collect();
        self.engine = Engine::with_bundles(&bundles).unwrap();
        bundles.iter().for_each(|bundle| self.store.policies.put_policy(&bundle.digest(), &bundle.to_bytes()).unwrap());
        let share = PolicyShare {
            kind: KindTag,
            suite: SUITE,
            bundles: self.engine.bundles().to_vec(),
            engine: ENGINE_VERSION.to_owned(),
        };
        self.append(vec![self.public(&PublicShare::Policy(share))], WriterLane::Barrier);
    }

    /// Decides on an object, and logs the decisions and every view.
    pub(crate) fn publish(&self, object: &CtiObject, addressing: &Addressing, lane: Lane, roster: &VerifiedRoster) {
        let recipients: Vec<Recipient> = roster.hubs().iter().map(recipient).collect();
        let origin = ReleaseOrigin {
            source: None,
            sectors: Default::default(),
            hub: self.entry.id,
            country: self.entry.country,
            now: self.now(),
            lane,
        };
        let plan = plan_release_in(&MispSchema, &self.engine, object, &recipients, addressing, &origin).unwrap();
        let table = plan.audit.to_bytes().unwrap();
        let share = ReleaseShare {
            kind: KindTag,
            suite: SUITE,
            uuid: object.uuid,
            version: object.version,
            roster_version: roster.version(),
            roster_digest: roster.digest(),
            bundles: plan.audit.bundles.clone(),
            views: plan.views.len() as u32,
            audit_digest: Sha256::digest(&table).into(),
        };
        let release = self.private(LeafKind::Private, lane, share.to_bytes(), table, None);
        let strictest = object.strictest_marking();
        let audit = PublishAudit { release: release.entry.leaf.commitment, strictest }.to_bytes();
        let views = plan.views.iter().flat_map(|view| {
            let published = PublishedObject {
                uuid: object.uuid,
                version: object.version,
                object_root: ObjectRoot([5; 32]),
                padded_count: 8,
                media_type: object.media_type.clone(),
            };
            let share = PublishShare::new(SUITE, published, view.marking.clone());
            if view.carriage == DeliveryMode::Direct {
                return vec![self.private(LeafKind::Private, lane, share.to_bytes(), audit.clone(), None)];
            }
            let audience = AudienceId(random_bytes().unwrap());
            let header = self.header(envelope::Addressing::Audience { audience }, view.relay.into());
            let publish = self.private(LeafKind::Publish, lane, share.to_bytes(), audit.clone(), Some(header));
            vec![self.grant(audience, &view.hubs, lane, roster), publish]
        });
        let leaves = std::iter::once(release).chain(views).collect();
        self.append(leaves, if lane == Lane::Urgent { WriterLane::Urgent } else { WriterLane::Normal });
    }

    pub(crate) fn export(&self, directory: PathBuf, consortium: &Consortium) -> PathBuf {
        for answer in self.under_way.take() {
            let answer = answer.recv().unwrap();
            assert!(matches!(answer, AppendResponse::Signed { .. } | AppendResponse::Pending { .. }), "{answer:?}");
        }
        let scope = BundleScope {
            consortium: self.consortium,
            own: self.log,
            backups: BackupSelection::LeftOut,
            rosters: consortium.rosters(),
            suspensions: Vec::new(),
            created: self.now(),
        };
        self.store.export_bundle(&directory, &scope).unwrap();
        directory
    }

    fn now(&self) -> UnixSeconds {
        UnixSeconds(self.time.load(Ordering::Relaxed))
    }

    fn append(&self, leaves: Vec<NewLeaf>, lane: WriterLane) {
        let (sender, answer) = sync_channel(1);
        self.writer.append(leaves, lane, Box::new(move |answer| drop(sender.send(answer))));
        self.under_way.borrow_mut().push(answer);
    }

    fn public(&self, share: &PublicShare) -> NewLeaf {
        let (leaf, opening, audit) =
            self.leaf(share.leaf_kind(), LeafFlags::default(), share.to_bytes(), Vec::new(), share.binding().unwrap());
        NewLeaf { audit: Some(audit), ..NewLeaf::bare(Entry { leaf, header: None, opening: Some(opening) }) }
    }

    fn grant(&self, audience: AudienceId, hubs: &[HubId], lane: Lane, roster: &VerifiedRoster) -> NewLeaf {
        let serial = GrantSerial(self.now().0);
        let roster_version = roster.version();
        let share = KeyGrantShare {
            kind: KindTag,
            suite: SUITE.code(),
            audience,
            serial,
            roster_version,
            members: hubs.iter().copied().chain([self.entry.id]).collect(),
            use_until: UnixSeconds(self.now().0 + 86_400),
            replaces: None,
        };
        let count = COUNTRIES.len() as u16;
        let stanzas = StanzaParams { roster_version, roster_digest: roster.digest(), period: KeyPeriod(1), count };
        let header = self.header(envelope::Addressing::Grant { audience, serial, stanzas }, RelayScope::Members);
        self.private(LeafKind::KeyGrant, lane, codec::encode(&share), Vec::new(), Some(header))
    }

    /// Nobody opens the envelopes of this week, so their headers have no bodies.
    fn header(&self, addressing: envelope::Addressing, relay: RelayScope) -> EnvelopeHeader {
        let consortium = self.consortium;
        let log = self.log;
        let salt = random_bytes().unwrap();
        let terms = HeaderParams { consortium, log, suite: SUITE.code(), relay, addressing, salt, padded_bytes: 4_096 };
        terms.complete(KeyCommitment([4; 32]), SegmentRoot([5; 32])).unwrap()
    }

    fn private(
        &self,
        kind: LeafKind,
        lane: Lane,
        share: Vec<u8>,
        audit: Vec<u8>,
        header: Option<EnvelopeHeader>,
    ) -> NewLeaf {
        let binding = Binding(header.as_ref().map_or_else(|| random_bytes().unwrap(), |header| header.digest().0));
        let header = header.map(|header| header.to_wire());
        let flags =
            LeafFlags { header_follows: header.is_some(), urgent: lane == Lane::Urgent, ..LeafFlags::default() };
        let (leaf, opening, audit) = self.leaf(kind, flags, share, audit, binding);
        let entry = Entry { leaf, header, opening: None };
        NewLeaf { opening: Some(opening), audit: Some(audit), ..NewLeaf::bare(entry) }
    }

    fn leaf(
        &self,
        kind: LeafKind,
        flags: LeafFlags,
        share: Vec<u8>,
        audit: Vec<u8>,
        binding: Binding,
    ) -> (Leaf, Opening, AuditPart) {
        let audit = AuditPart { r2: Blinding::new(random_bytes().unwrap()), audit };
        let opening = Opening { r: Blinding::new(random_bytes().unwrap()), share, inner_mac: audit.inner_mac() };
        let commitment = opening.commitment(&self.consortium, &self.log, kind, flags);
        (Leaf { kind, flags, time: self.now(), commitment, binding }, opening, audit)
    }
}

fn recipient(hub: &HubEntry) -> Recipient {
    Recipient {
        hub: hub.id,
        country: hub.country,
        jurisdiction: hub.jurisdiction,
        domain: hub.domain.clone(),
        status: hub.status,
        roles: hub.roles.clone(),
        groups: BTreeSet::new(),
        pq: hub.pq,
        refused_by: BTreeSet::new(),
    }
}

fn listing(n: usize, id: HubId, log: LogEntry) -> HubEntry {
    let country = Country::parse(COUNTRIES[n]).unwrap();
    let byte = n as u8 + 1;
    HubEntry {
        id,
        country,
        jurisdiction: country,
        domain: format!("hub-{n}.example"),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        tls_keys: vec![SpkiDigest([byte; 32])],
        authentication_key: MlDsa65PublicKey::from([byte; 1952]),
        logs: vec![log],
        encryption_keys: vec![EncryptionKeyEntry {
            period: KeyPeriod(1),
            active_from: UnixSeconds(MONDAY),
            key: EncryptionPublicKey::from([100 + byte; 1665]),
        }],
        recovery_key: EncryptionPublicKey::from([50 + byte; 1665]),
        endpoints: Vec::new(),
        pq: PqCustody::Software,
        vet_again: None,
    }
}
