//! Rosters for tests, signed with keyed hashes in place of signatures.

use cresset_protocol::codec;
use cresset_protocol::ids::{
    Binding, ConsortiumId, Country, HubId, KeyPeriod, LeafIndex, LogId, NodeHash, RosterVersion, TreeSize, UnixSeconds,
};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin, SignedCheckpoint};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::leaf::{Leaf, LeafFlags};
use cresset_protocol::log::manifest::{EndReason, LogManifest, PreviousGeneration};
use cresset_protocol::log::merkle::{MemoryTree, prove_inclusion, root_of};
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::{consortium_id, p384_spki_digest, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::{
    DESIGNATION, EnrolmentBody, EnrolmentRequest, PossessionProofs, VettingEvidence, possession_bytes,
};
use cresset_protocol::membership::proven_leaf::ProvenLeaf;
use cresset_protocol::membership::renewal::{
    NextLogKeys, RenewalBody, RenewalPossession, RenewalRequest, SuccessionRequest,
};
use cresset_protocol::membership::roster::{
    EncryptionKeyEntry, Endpoint, HubEntry, HubStatus, LogEntry, Officer, PqCustody, RosterBody, RosterSignature,
    SignedRoster, VersionRange,
};
use cresset_protocol::membership::verify::verify_founding;
use cresset_protocol::signing::{
    LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, OfficerKeys,
    OfficerSignatures, P384PublicKey, P384Signature, SignatureVerifier,
};
use cresset_protocol::suite::Suite;
use sha2::{Digest, Sha256};

pub(crate) const NOW: UnixSeconds = UnixSeconds(1_790_000_000);
pub(super) const OFFICERS: [&str; 3] = ["officer-1", "officer-2", "officer-3"];

/// Accepts keyed hashes as signatures.
pub(crate) struct FakeVerifier;

impl SignatureVerifier for FakeVerifier {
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

pub(super) fn stretch<const N: usize>(key: &[u8], message: &[u8]) -> [u8; N] {
    let prefix = Sha256::new_with_prefix(key).chain_update(message);
    let mut out = [0; N];
    for (i, chunk) in out.chunks_mut(32).enumerate() {
        let block = prefix.clone().chain_update([i as u8]).finalize();
        chunk.copy_from_slice(&block[..chunk.len()]);
    }
    out
}

pub(crate) fn officer(role: &str) -> Officer {
    let keys = OfficerKeys {
        p384: stretch(b"p384", role.as_bytes()).into(),
        ml_dsa_87: stretch(b"mldsa87", role.as_bytes()).into(),
    };
    Officer { role: role.to_owned(), keys, encryption: stretch(b"hpke", role.as_bytes()).into() }
}

pub(super) fn officer_signatures(role: &str, message: &[u8]) -> OfficerSignatures {
    let keys = officer(role).keys;
    OfficerSignatures {
        p384: stretch(keys.p384.as_bytes(), message).into(),
        ml_dsa_87: stretch(keys.ml_dsa_87.as_bytes(), message).into(),
    }
}

pub(crate) fn founding_body() -> RosterBody {
    RosterBody {
        version: RosterVersion(0),
        name: "Test CBCH".to_owned(),
        nonce: [7; 32],
        consortium: None,
        predecessors: Vec::new(),
        issued: NOW,
        expires: UnixSeconds(NOW.0 + 86_400 * 365),
        officers: OFFICERS.map(officer).to_vec(),
        quorum: 2,
        suites: vec![Suite::Hybrid2026],
        root_certificate: [9; 32],
        hubs: Vec::new(),
        groups: Vec::new(),
        policy: None,
        versions: VersionRange { min: 1, max: 1 },
        exceptions: Vec::new(),
        associates: Vec::new(),
    }
}

pub(crate) fn sign(body: &RosterBody, roles: &[&str]) -> SignedRoster {
    let bytes = codec::encode(body);
    let consortium = body.consortium.unwrap_or_else(|| consortium_id(&bytes));
    let message = roster_signing_bytes(&consortium, body.version, &roster_digest(&bytes));
    let signature =
        |role: &&str| RosterSignature { role: (*role).to_owned(), signatures: officer_signatures(role, &message) };
    SignedRoster { body: bytes, signatures: roles.iter().map(signature).collect(), rescue: None }
}

pub(super) fn founding() -> VerifiedRoster {
    let signed = sign(&founding_body(), &OFFICERS);
    verify_founding(&consortium_id(&signed.body), &signed, &FakeVerifier).unwrap()
}

/// The successor of `prev`, unchanged but for version, lineage and what `change` does.
pub(super) fn next_body(prev: &VerifiedRoster, change: impl FnOnce(&mut RosterBody)) -> RosterBody {
    let mut body = prev.body().clone();
    body.version = RosterVersion(prev.version().0 + 1);
    body.consortium = Some(prev.consortium());
    body.predecessors = vec![prev.digest()];
    change(&mut body);
    body
}

pub(crate) fn hub(number: u8, country: &str) -> HubEntry {
    let name = format!("hub{number}");
    let domain = format!("{}.hub.example", country.to_lowercase());
    let key = |label: &str| stretch::<97>(label.as_bytes(), name.as_bytes()).into();
    let keys = LogKeys { p384: key("log"), ml_dsa_65: stretch(b"log65", name.as_bytes()).into() };
    let encryption = |label: &[u8]| stretch::<1665>(label, name.as_bytes()).into();
    HubEntry {
        id: HubId([number; 16]),
        country: Country::parse(country).unwrap(),
        jurisdiction: Country::parse(country).unwrap(),
        domain: domain.clone(),
        status: HubStatus::Active,
        roles: Default::default(),
        tls_keys: vec![p384_spki_digest(&key("tls"))],
        authentication_key: stretch(b"auth65", name.as_bytes()).into(),
        logs: vec![LogEntry {
            id: LogId([number; 32]),
            origin: format!("{domain}/prov/1"),
            keys: vec![LogKeyPeriod { from: NOW, until: None, keys }],
        }],
        encryption_keys: (0..2)
            .map(|period| EncryptionKeyEntry {
                period: KeyPeriod(period),
                active_from: UnixSeconds(NOW.0 + period * 86_400 * 30),
                key: encryption(&[period as u8]),
            })
            .collect(),
        recovery_key: encryption(b"recovery"),
        endpoints: vec![Endpoint { network: "internet".to_owned(), host: domain, port: 7443 }],
        pq: PqCustody::Token,
        vet_again: None,
    }
}

/// Three hubs in version 1.
pub(super) fn with_hubs(prev: &VerifiedRoster) -> RosterBody {
    next_body(prev, |body| body.hubs = vec![hub(1, "AT"), hub(2, "EE"), hub(3, "LU")])
}

pub(super) fn enrolment_body(consortium: ConsortiumId) -> EnrolmentBody {
    let entry = hub(9, "FI");
    EnrolmentBody {
        consortium,
        hub: entry.id,
        country: entry.country,
        jurisdiction: entry.jurisdiction,
        domain: entry.domain.clone(),
        endpoints: entry.endpoints.clone(),
        created: NOW,
        tls_key: stretch::<97>(b"tls", b"hub9").into(),
        csr: vec![0x30, 0],
        authentication_key: entry.authentication_key.clone(),
        log_manifest: manifest(consortium, &entry),
        encryption_keys: entry.encryption_keys.clone(),
        recovery_key: entry.recovery_key,
        pq: entry.pq,
        evidence: vec![VettingEvidence { kind: DESIGNATION.to_owned(), digest: [3; 32] }],
    }
}

fn manifest(consortium: ConsortiumId, entry: &HubEntry) -> Vec<u8> {
    codec::encode(&LogManifest {
        consortium,
        hub: entry.id,
        origin: Origin::parse(&entry.logs[0].origin).unwrap(),
        keys: entry.logs[0].keys[0].keys.clone(),
        prologue: None,
        created: NOW,
    })
}

pub(super) fn with_manifest(body: &mut EnrolmentBody, change: impl FnOnce(&mut LogManifest)) {
    let mut manifest = LogManifest::decode(&body.log_manifest).unwrap().into_value();
    change(&mut manifest);
    body.log_manifest = codec::encode(&manifest);
}

pub(super) fn possession(body: &EnrolmentBody) -> PossessionProofs {
    let message = possession_bytes(&body.digest());
    let log = LogManifest::decode(&body.log_manifest).unwrap().into_value().keys;
    PossessionProofs {
        tls: stretch(body.tls_key.as_bytes(), &message).into(),
        authentication: stretch(body.authentication_key.as_bytes(), &message).into(),
        log: LogSignatures {
            p384: stretch(log.p384.as_bytes(), &message).into(),
            ml_dsa_65: stretch(log.ml_dsa_65.as_bytes(), &message).into(),
        },
    }
}

pub(super) fn enrolment(body: &EnrolmentBody) -> EnrolmentRequest {
    body.with_possession(possession(body))
}

/// Manifest of the next generation of a hub's log, with keys of its own.
pub(super) fn next_manifest(consortium: ConsortiumId, hub: &HubEntry) -> LogManifest {
    let last = hub.logs.last().unwrap();
    let origin = Origin::parse(&last.origin).unwrap();
    let key = |label: &str| stretch::<97>(label.as_bytes(), hub.domain.as_bytes()).into();
    LogManifest {
        consortium,
        hub: hub.id,
        origin: origin.next_generation().unwrap(),
        keys: LogKeys { p384: key("next"), ml_dsa_65: stretch(b"next65", hub.domain.as_bytes()).into() },
        prologue: Some(PreviousGeneration {
            log: last.id,
            origin,
            size: TreeSize(9),
            root: NodeHash([5; 32]),
            reason: EndReason::Forked,
        }),
        created: UnixSeconds(NOW.0 + 60),
    }
}

/// A request with every proof that a hub can give for a manifest.
pub(super) fn succession(manifest: &LogManifest, hub: &HubEntry) -> SuccessionRequest {
    let bytes = codec::encode(manifest);
    let message = SuccessionRequest::signing_bytes(&bytes);
    SuccessionRequest {
        manifest: bytes,
        authentication: stretch(hub.authentication_key.as_bytes(), &message).into(),
        log: LogSignatures {
            p384: stretch(manifest.keys.p384.as_bytes(), &message).into(),
            ml_dsa_65: stretch(manifest.keys.ml_dsa_65.as_bytes(), &message).into(),
        },
    }
}

/// A renewal request of hub `number` with new log and encryption keys.
pub(super) fn renewal_body(consortium: ConsortiumId, number: u8, hub: &HubEntry) -> RenewalBody {
    let name = format!("hub{number}");
    let last = hub.encryption_keys.last().unwrap();
    let key = |label: &[u8]| stretch::<97>(label, name.as_bytes()).into();
    RenewalBody {
        consortium,
        hub: hub.id,
        created: UnixSeconds(NOW.0 + 60),
        tls_key: key(b"tls"),
        log: Some(NextLogKeys {
            log: hub.logs.last().unwrap().id,
            keys: LogKeys { p384: key(b"second"), ml_dsa_65: stretch(b"second65", name.as_bytes()).into() },
        }),
        encryption_keys: vec![EncryptionKeyEntry {
            period: KeyPeriod(last.period.0 + 1),
            active_from: UnixSeconds(last.active_from.0 + 86_400 * 30),
            key: stretch::<1665>(b"third", name.as_bytes()).into(),
        }],
        next_tls_key: None,
        next_authentication_key: None,
    }
}

/// A renewal with every proof that the hub can give.
pub(super) fn renewal(body: &RenewalBody, hub: &HubEntry) -> RenewalRequest {
    let message = body.signing_bytes();
    body.with_possession(RenewalPossession {
        tls: stretch(body.tls_key.as_bytes(), &message).into(),
        authentication: stretch(hub.authentication_key.as_bytes(), &message).into(),
        log: body.log.as_ref().map(|next| LogSignatures {
            p384: stretch(next.keys.p384.as_bytes(), &message).into(),
            ml_dsa_65: stretch(next.keys.ml_dsa_65.as_bytes(), &message).into(),
        }),
        next_tls: body.next_tls_key.as_ref().map(|key| stretch(key.as_bytes(), &message).into()),
        next_authentication: body.next_authentication_key.as_ref().map(|key| stretch(key.as_bytes(), &message).into()),
    })
}

/// Builds a proof for `share` as the third leaf in the log of the roster's `hub`-th hub, followed by `after` more leaves.
pub(super) fn proven_leaf(roster: &VerifiedRoster, hub: usize, share: &PublicShare, after: usize) -> ProvenLeaf {
    let log = &roster.hubs()[hub].logs[0];
    let opening = Opening { r: Blinding::new([1; 32]), share: share.to_bytes(), inner_mac: [2; 32] };
    let kind = share.leaf_kind();
    let flags = LeafFlags::default();
    let commitment = opening.commitment(&roster.consortium(), &log.id, kind, flags);
    let leaf = Leaf { kind, flags, time: NOW, commitment, binding: Binding([0; 32]) };
    let others = std::iter::repeat_n(NodeHash([9; 32]), after);
    let tree: MemoryTree = [NodeHash([7; 32]), NodeHash([8; 32]), leaf.hash()].into_iter().chain(others).collect();
    let index = LeafIndex(2);
    let size = tree.size();
    let origin = Origin::parse(&log.origin).unwrap();
    let checkpoint = Checkpoint { origin, size, root: root_of(&tree, size).unwrap() };
    let keys = &log.keys[0].keys;
    let message = checkpoint.bytes_to_sign(NOW);
    let signatures = LogSignatures {
        p384: stretch(keys.p384.as_bytes(), message.as_bytes()).into(),
        ml_dsa_65: stretch(keys.ml_dsa_65.as_bytes(), message.as_bytes()).into(),
    };
    let note = SignedCheckpoint { checkpoint, timestamp: NOW, signatures }.to_note(keys);
    let path = prove_inclusion(&tree, index, size).unwrap();
    ProvenLeaf { log: log.id, opening, proof: ProofFile { leaf, index, path, note }.to_text() }
}
