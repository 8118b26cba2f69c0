//! The consortium `north` with a bridge in LU and a member in FI, and a receiver in the south.

use std::collections::BTreeSet;
use std::io::Read;

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::codec;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::ids::*;
use cresset_protocol::log::checkpoint::{Checkpoint, Origin as LogName, SignedCheckpoint};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind, WithdrawReason};
use cresset_protocol::log::merkle::MemoryTree;
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::{consortium_id, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::roster::*;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::signing::*;
use cresset_protocol::suite::Suite;

use crate::{
    BRIDGE_ROLE, DecryptingReader, FileError, ImportContext, LogState, LoggedLeaf, Partner, PartnerLinkKind,
    PartnerLogHeads, Partners, ReceiverKeyPair, ReceivingHub, Transfer, TransferDraft, TransferHeader, Withdrawal,
    verify, verify_plaintext,
};

pub(super) const NOW: UnixSeconds = UnixSeconds(1_790_000_000);
pub(super) const YEAR: u64 = 365 * SECONDS_PER_DAY;
pub(super) const SOUTH: ReceivingHub = ReceivingHub { consortium: ConsortiumId([0x50; 32]), hub: HubId([0x51; 16]) };

pub(super) struct KeyedHashes;

impl SignatureVerifier for KeyedHashes {
    fn verify_p384(&self, key: &P384PublicKey, message: &[u8], signature: &P384Signature) -> bool {
        signature.as_bytes() == stretch::<96>(key.as_bytes(), message)
    }
    fn verify_ml_dsa_65(&self, key: &MlDsa65PublicKey, message: &[u8], signature: &MlDsa65Signature) -> bool {
        signature.as_bytes() == stretch::<3309>(key.as_bytes(), message)
    }
    fn verify_ml_dsa_87(&self, key: &MlDsa87PublicKey, message: &[u8], signature: &MlDsa87Signature) -> bool {
        signature.as_bytes() == stretch::<4627>(key.as_bytes(), message)
    }
}

fn stretch<const N: usize>(key: &[u8], message: &[u8]) -> [u8; N] {
    let hash = sha256(&[key, message]);
    std::array::from_fn(|at| hash[at % 32])
}

pub(super) fn log_keys(name: &str) -> LogKeys {
    LogKeys { p384: stretch(b"log", name.as_bytes()).into(), ml_dsa_65: stretch(b"log", name.as_bytes()).into() }
}

fn officer_keys() -> OfficerKeys {
    OfficerKeys { p384: [1; 97].into(), ml_dsa_87: [1; 2592].into() }
}

fn sign(body: &RosterBody, bytes: Vec<u8>) -> SignedRoster {
    let consortium = body.consortium.unwrap_or_else(|| consortium_id(&bytes));
    let keys = officer_keys();
    let message = roster_signing_bytes(&consortium, body.version, &roster_digest(&bytes));
    let signatures = OfficerSignatures {
        p384: stretch(keys.p384.as_bytes(), &message).into(),
        ml_dsa_87: stretch(keys.ml_dsa_87.as_bytes(), &message).into(),
    };
    SignedRoster::new(bytes, vec![RosterSignature { role: "officer-1".into(), signatures }])
}

#[derive(Clone)]
pub(super) struct Hub {
    pub(super) entry: HubEntry,
    pub(super) keys: LogKeys,
    pub(super) tree: MemoryTree,
    /// The time of its checkpoints.
    pub(super) clock: UnixSeconds,
    sent: Vec<TreeSize>,
}

impl Hub {
    pub(super) fn new(number: u8, country: &str, roles: &[&str]) -> Self {
        let domain = format!("hub{number}.example");
        let keys = log_keys(country);
        let key = |label: &[u8]| EncryptionPublicKey::from(stretch::<1665>(label, &[number]));
        let log = LogEntry {
            id: LogId([number; 32]),
            origin: format!("{domain}/prov/1"),
            keys: vec![LogKeyPeriod::from_the_start(keys.clone())],
        };
        let entry = HubEntry {
            id: HubId([number; 16]),
            country: Country::parse(country).unwrap(),
            jurisdiction: Country::parse(country).unwrap(),
            domain,
            status: HubStatus::Active,
            roles: roles.iter().map(|role| (*role).to_owned()).collect::<BTreeSet<_>>(),
            tls_keys: vec![SpkiDigest([number; 32])],
            authentication_key: [number; 1952].into(),
            logs: vec![log],
            encryption_keys: vec![EncryptionKeyEntry { period: KeyPeriod(0), active_from: NOW, key: key(b"hub") }],
            recovery_key: key(b"recovery"),
            endpoints: Vec::new(),
            pq: PqCustody::Token,
            vet_again: None,
        };
        Self { entry, keys, tree: [NodeHash([7; 32]); 2].into_iter().collect(), clock: NOW, sent: Vec::new() }
    }

    pub(super) fn log(&self) -> LogId {
        self.entry.logs[0].id
    }

    pub(super) fn append(&mut self, consortium: ConsortiumId, kind: LeafKind, share: Vec<u8>) -> LoggedLeaf {
        let opening = Opening { r: Blinding::new([3; 32]), share, inner_mac: [4; 32] };
        let flags = LeafFlags { header_follows: kind.has_header(), ..LeafFlags::default() };
        let commitment = opening.commitment(&consortium, &self.log(), kind, flags);
        let leaf = Leaf { kind, flags, time: NOW, commitment, binding: Binding([5; 32]) };
        let index = LeafIndex(self.tree.size().0);
        self.tree.append(leaf.hash());
        LoggedLeaf { log: self.log(), index, leaf, opening }
    }

    fn state(&self) -> LogState<'_> {
        let origin = LogName::parse(&self.entry.logs[0].origin).unwrap();
        let checkpoint = Checkpoint { origin, size: self.tree.size(), root: self.tree.root() };
        let message = checkpoint.bytes_to_sign(self.clock);
        let signatures = LogSignatures {
            p384: stretch(self.keys.p384.as_bytes(), message.as_bytes()).into(),
            ml_dsa_65: stretch(self.keys.ml_dsa_65.as_bytes(), message.as_bytes()).into(),
        };
        let note = SignedCheckpoint { checkpoint, timestamp: self.clock, signatures }.to_note(&self.keys);
        LogState { log: self.log(), note, nodes: &self.tree, earlier: &self.sent }
    }
}

#[derive(Clone)]
pub(super) struct North {
    pub(super) chain: RosterChain,
    pub(super) sender: Hub,
    pub(super) member: Hub,
    /// The kind of link that the sender's files declare.
    pub(super) link: PartnerLinkKind,
    number: u64,
}

impl North {
    pub(super) fn new(link: PartnerLinkKind) -> Self {
        let body = RosterBody {
            version: RosterVersion(0),
            name: "North".into(),
            nonce: [7; 32],
            consortium: None,
            predecessors: Vec::new(),
            issued: NOW,
            expires: UnixSeconds(NOW.0 + YEAR),
            officers: vec![Officer { role: "officer-1".into(), keys: officer_keys(), encryption: [1; 1665].into() }],
            quorum: 1,
            suites: vec![Suite::Hybrid2026],
            root_certificate: [9; 32],
            hubs: Vec::new(),
            groups: Vec::new(),
            policy: None,
            versions: VersionRange { min: 1, max: 1 },
            exceptions: Vec::new(),
            associates: Vec::new(),
        };
        let founding = sign(&body, codec::encode(&body));
        let chain = RosterChain::found(&consortium_id(&founding.body), &founding, &KeyedHashes).unwrap();
        let roles: &[&str] = if link == PartnerLinkKind::Bridge { &[BRIDGE_ROLE] } else { &[] };
        let sender = Hub::new(1, "LU", roles);
        let member = Hub::new(2, "FI", &[]);
        let hubs = vec![sender.entry.clone(), member.entry.clone()];
        let mut north = Self { chain, sender, member, link, number: 0 };
        north.next(|body| body.hubs = hubs);
        north
    }

    pub(super) fn id(&self) -> ConsortiumId {
        self.chain.founding().consortium()
    }

    pub(super) fn next(&mut self, change: impl FnOnce(&mut RosterBody)) {
        let mut body = self.chain.draft();
        change(&mut body);
        self.accept(&body, codec::encode(&body));
    }

    pub(super) fn accept(&mut self, body: &RosterBody, bytes: Vec<u8>) {
        self.chain.accept(&sign(body, bytes), NOW, &KeyedHashes).unwrap();
    }

    pub(super) fn accept_partners(&mut self, body: &RosterBody, partners: Vec<Partner>) {
        self.accept(body, Partners::new(partners).unwrap().replace_in_roster_body(&codec::encode(body)).unwrap());
    }

    /// A draft with the roster versions from this one on.
    pub(super) fn draft(&self, first_version: usize) -> TransferDraft {
        let mut draft = TransferDraft::default();
        draft.add_rosters(self.chain.iter().skip(first_version).cloned()).unwrap();
        draft
    }

    pub(super) fn publish(&mut self, share: &PublishShare) -> LoggedLeaf {
        let id = self.id();
        self.member.append(id, LeafKind::Publish, share.to_bytes())
    }

    pub(super) fn send(&mut self, draft: TransferDraft, to: &ReceiverKeyPair) -> Vec<u8> {
        self.number += 1;
        let id = self.id();
        let roster = self.chain.effective();
        let key = to.public_key();
        let header =
            TransferHeader { to: &key, link: self.link, roster: &roster, number: self.number, time: NOW, fills: None };
        let closed = draft.finalise_with_log_records(&header).unwrap();
        let mut records = Vec::new();
        let mut file = Vec::new();
        for record in closed.records() {
            let share = crate::TransferShare::decode(&record.share).unwrap();
            crate::TransferAudit::decode_and_verify(&record.audit, &share).unwrap();
            records.push(self.sender.append(id, LeafKind::Private, record.share.clone()));
        }
        closed.write_encrypted(&records, &[self.sender.state(), self.member.state()], &mut file).unwrap();
        for hub in [&mut self.sender, &mut self.member] {
            hub.sent.push(hub.tree.size());
        }
        file
    }
}

pub(super) struct South {
    pub(super) key: ReceiverKeyPair,
    pub(super) partner: Partner,
    pub(super) chain: Option<RosterChain>,
    pub(super) heads: PartnerLogHeads,
    pub(super) now: UnixSeconds,
}

impl South {
    pub(super) fn of(north: &North) -> Self {
        let key = ReceiverKeyPair { receiver: SOUTH, pair: EncryptionKeyPair::from_secret_bytes(&[6; 32]).unwrap() };
        let partner = Partner { link: north.link, ..partner("north", north.id(), SOUTH.hub) };
        Self { key, partner, chain: None, heads: PartnerLogHeads::default(), now: NOW }
    }

    fn known(&self) -> ImportContext<'_> {
        let Self { partner, chain, heads, now, .. } = self;
        ImportContext { partner, chain: chain.as_ref(), heads, now: *now, verifier: &KeyedHashes }
    }

    pub(super) fn import(&mut self, file: &[u8]) -> Result<Transfer, FileError> {
        let transfer = verify(file, &self.key, &self.known())?;
        self.chain = Some(transfer.chain.clone());
        self.heads = PartnerLogHeads::from_bytes(&transfer.heads.to_bytes()).unwrap();
        Ok(transfer)
    }

    pub(super) fn decrypt(&self, file: &[u8]) -> Vec<u8> {
        let mut plaintext = Vec::new();
        DecryptingReader::open(file, &self.key).unwrap().read_to_end(&mut plaintext).unwrap();
        plaintext
    }

    pub(super) fn read(&self, plaintext: &[u8]) -> Result<Transfer, FileError> {
        verify_plaintext(plaintext, &self.key.receiver, &self.known())
    }
}

/// A sender and a receiver that has already imported the whole roster chain.
pub(super) fn linked(link: PartnerLinkKind) -> (North, South) {
    let mut north = North::new(link);
    let mut south = South::of(&north);
    let file = north.send(north.draft(0), &south.key);
    south.import(&file).unwrap();
    (north, south)
}

pub(super) fn partner(name: &str, consortium: ConsortiumId, hub: HubId) -> Partner {
    let name = name.to_owned();
    let until = UnixSeconds(NOW.0 + 2 * YEAR);
    Partner {
        name,
        consortium,
        hub,
        link: PartnerLinkKind::Bridge,
        agreement: [8; 32],
        ceiling: Tlp::Amber,
        until,
        sender: None,
    }
}

pub(super) fn uuid(number: u32) -> ObjectUuid {
    ObjectUuid(stretch(b"uuid", &number.to_be_bytes()))
}

pub(super) fn share(number: u32, tlp: Tlp) -> PublishShare {
    let object = PublishedObject {
        uuid: uuid(number),
        version: ObjectVersion(NOW.0),
        object_root: ObjectRoot(stretch(b"root", &number.to_be_bytes())),
        padded_count: 64,
        media_type: "application/vnd.misp.event+json".into(),
    };
    PublishShare::new(Suite::Hybrid2026, object, Marking::new(tlp))
}

pub(super) fn withdrawal(number: u32) -> Withdrawal {
    Withdrawal::new(uuid(number), ObjectVersion(3), WithdrawReason::PersonalData)
}

pub(super) fn holds(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
