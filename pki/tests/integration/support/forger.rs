//! Signs directly with officers' keys, bypassing the checks of `cresset-pki`.

use cresset_crypto::random_bytes;
use cresset_protocol::codec;
use cresset_protocol::ids::{Binding, HubId, LeafIndex, SECONDS_PER_DAY, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin, SignedCheckpoint};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::public::RosterShare;
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::digest::{roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::EnrolmentBody;
use cresset_protocol::membership::rescue::Consent;
use cresset_protocol::membership::roster::{RosterBody, RosterSignature, SignedRoster};
use cresset_protocol::signing::{LogSignatures, OfficerSignatures};
use cresset_protocol::suite::Suite;
use cresset_token::csr::{HubKeyNames, p384_signature_der};
use cresset_token::{FileKeyStore, KeyName, KeyStore};
use x509_cert::der::asn1::BitString;
use x509_cert::der::{Decode, Encode};
use x509_cert::request::{CertReq, CertReqInfo};

use super::{Consortium, Hub, now, with_manifest};

impl Consortium {
    /// An officer's hybrid signature over an arbitrary message.
    pub(crate) fn officer_signatures(&self, role: &str, message: &[u8]) -> OfficerSignatures {
        let store = FileKeyStore::open(self.path(&format!("{role}/keys"))).unwrap();
        OfficerSignatures {
            p384: store.sign_p384(&KeyName::new("officer-p384").unwrap(), message).unwrap(),
            ml_dsa_87: store.sign_ml_dsa_87(&KeyName::new("officer-ml-dsa").unwrap(), message).unwrap(),
        }
    }

    /// A roster version signed by these officers, whatever it says.
    pub(crate) fn signed(&self, body: &RosterBody, roles: &[&str]) -> SignedRoster {
        let bytes = codec::encode(body);
        let message = roster_signing_bytes(&self.id(), body.version, &roster_digest(&bytes));
        let signature = |role: &&str| RosterSignature {
            role: (*role).to_owned(),
            signatures: self.officer_signatures(role, &message),
        };
        SignedRoster::new(bytes, roles.iter().map(signature).collect())
    }

    /// A decision about a request, after a change, signed with the keys of `role`.
    pub(crate) fn approval(
        &self,
        request: &EnrolmentBody,
        role: &str,
        change: impl FnOnce(&mut ApprovalBody),
    ) -> Approval {
        let mut body = ApprovalBody {
            consortium: self.id(),
            request: request.digest(),
            verdict: ApprovalVerdict::Approve,
            reason: None,
            issued: now(),
            role: role.to_owned(),
            vet_again: Some(UnixSeconds(now().0 + 365 * SECONDS_PER_DAY)),
            evidence: Vec::new(),
        };
        change(&mut body);
        let signatures = self.officer_signatures(role, &body.signing_bytes());
        body.sign_with(signatures)
    }
}

impl Hub {
    /// What `cresset roster consent` writes for a hub whose log has this one leaf.
    pub(crate) fn consent(&self, before: &VerifiedRoster, body: &[u8]) -> Consent {
        let share = RosterShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            version: before.version(),
            digest: before.digest(),
            successor: Some(roster_digest(body)),
        };
        let manifest = LogManifest::decode(&self.body.log_manifest).unwrap();
        let log = LogManifest::log_id(&manifest);
        let keys = manifest.value().keys.clone();
        let opening = Opening { r: Blinding::new([1; 32]), share: codec::encode(&share), inner_mac: [2; 32] };
        let kind = LeafKind::Roster;
        let flags = LeafFlags::default();
        let commitment = opening.commitment(&before.consortium(), &log, kind, flags);
        let leaf = Leaf { kind, flags, time: now(), commitment, binding: Binding([0; 32]) };
        let checkpoint = Checkpoint { origin: manifest.value().origin.clone(), size: TreeSize(1), root: leaf.hash() };
        let timestamp = now();
        let names = HubKeyNames::standard().unwrap();
        let message = checkpoint.bytes_to_sign(timestamp);
        let signatures = LogSignatures {
            p384: self.store.sign_p384(&names.log_p384, message.as_bytes()).unwrap(),
            ml_dsa_65: self.store.sign_ml_dsa_65(&names.log_ml_dsa, message.as_bytes()).unwrap(),
        };
        let note = SignedCheckpoint { checkpoint, timestamp, signatures }.to_note(&keys);
        Consent { log, opening, proof: ProofFile { leaf, index: LeafIndex(0), path: Vec::new(), note }.to_text() }
    }

    /// The hub's PKCS#10 request after a change, signed again with its TLS key.
    pub(crate) fn csr(&self, change: impl FnOnce(&mut CertReqInfo)) -> Vec<u8> {
        let mut request = CertReq::from_der(&self.body.csr).unwrap();
        change(&mut request.info);
        let signature = self.store.sign_p384(&KeyName::new("tls").unwrap(), &request.info.to_der().unwrap()).unwrap();
        request.signature = BitString::from_bytes(&p384_signature_der(&signature)).unwrap();
        request.to_der().unwrap()
    }
}

/// A copy of the request with a new hub id and domain but the same keys.
pub(crate) fn renamed(request: &EnrolmentBody, domain: &str) -> EnrolmentBody {
    let mut body = EnrolmentBody { hub: HubId(random_bytes().unwrap()), domain: domain.to_owned(), ..request.clone() };
    with_manifest(&mut body, |log| log.origin = Origin::new(domain, 1).unwrap());
    body
}
