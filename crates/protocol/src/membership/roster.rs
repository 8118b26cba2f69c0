//! The roster: who belongs, with which keys, since when (`protocol-spec/05-membership.md`).
//!
//! No personal data: officers and contacts are role ids.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};

use crate::ids::{
    ConsortiumId, Country, GroupId, HubId, KeyPeriod, LogId, PolicyDigest, RosterDigest, RosterVersion, SpkiDigest,
    UnixSeconds,
};
use crate::log::key_period::LogKeyPeriod;
use crate::log::record::Opening;
use crate::signing::{EncryptionPublicKey, MlDsa65PublicKey, OfficerKeys, OfficerSignatures, P384Signature};
use crate::suite::Suite;

/// Body of one roster version: what officers sign.
///
/// Version 0 founds the consortium and names no hub, log, group or policy; its digest is the consortium id.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterBody {
    /// The version number, one higher than its predecessor's.
    #[n(0)]
    pub version: RosterVersion,
    /// The display name of the consortium.
    #[n(1)]
    pub name: String,
    /// Version 0: 32 random bytes, so that two consortia never collide. Repeated in every version.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub nonce: [u8; 32],
    /// The consortium id; absent in version 0, whose digest it is.
    #[n(3)]
    pub consortium: Option<ConsortiumId>,
    /// The predecessor's digest, or the digests of two conflicting rosters that this one resolves. Empty in version 0.
    #[n(4)]
    pub predecessors: Vec<RosterDigest>,
    /// When it was issued.
    #[n(5)]
    pub issued: UnixSeconds,
    /// When it expires.
    #[n(6)]
    pub expires: UnixSeconds,
    /// Officers, by role id.
    #[n(7)]
    pub officers: Vec<Officer>,
    /// The number of officers who must sign the next version. Must be more than half.
    #[n(8)]
    pub quorum: u32,
    /// Suites accepted between members.
    #[n(9)]
    pub suites: Vec<Suite>,
    /// SHA-256 of the root certificate's DER.
    #[cbor(n(10), with = "minicbor::bytes")]
    pub root_certificate: [u8; 32],
    /// Hubs in ascending hub id.
    #[n(11)]
    pub hubs: Vec<HubEntry>,
    /// Groups in ascending group id.
    #[n(12)]
    pub groups: Vec<GroupEntry>,
    /// Digest of the consortium's policy bundle.
    #[n(13)]
    pub policy: Option<PolicyDigest>,
    /// Lowest and highest protocol version accepted. The lowest is the wire version in force: every hub must speak it.
    #[n(14)]
    pub versions: VersionRange,
    /// Countries that may have more than one active hub, each as `CC: reason`.
    #[n(15)]
    pub exceptions: Vec<String>,
    /// Members without a log, in ascending name.
    #[cbor(n(16), skip_if = "Vec::is_empty")]
    pub associates: Vec<Associate>,
}

impl RosterBody {
    /// Looks up a hub by id, regardless of its status.
    pub fn hub(&self, id: &HubId) -> Option<&HubEntry> {
        self.hubs.iter().find(|hub| hub.id == *id)
    }

    /// The hubs that are members, suspended or not.
    pub fn member_hubs(&self) -> impl Iterator<Item = &HubEntry> {
        self.hubs.iter().filter(|hub| hub.status.in_standing())
    }

    /// Looks up an officer by role.
    pub fn officer(&self, role: &str) -> Option<&Officer> {
        self.officers.iter().find(|officer| officer.role == role)
    }
}

/// The wire version of all that this build releases. It has seed trees, compressed views and patches.
pub const WIRE_VERSION: u16 = 3;

/// The wire versions that this build accepts in a roster or a handshake. Under an older one it reads and withdraws,
/// but releases nothing.
pub const WIRE_VERSIONS: VersionRange = VersionRange { min: 1, max: WIRE_VERSION };

/// Inclusive range of protocol versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct VersionRange {
    /// Lowest.
    #[n(0)]
    pub min: u16,
    /// Highest.
    #[n(1)]
    pub max: u16,
}

/// An officer of the consortium.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Officer {
    /// Role id, for example `officer-1`; never a name.
    #[n(0)]
    pub role: String,
    /// Signature keys.
    #[n(1)]
    pub keys: OfficerKeys,
    /// HPKE key: officers read group documents.
    #[n(2)]
    pub encryption: EncryptionPublicKey,
}

/// The membership status of a hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum HubStatus {
    /// Full member.
    #[n(0)]
    Active,
    /// Temporarily without rights.
    #[n(1)]
    Suspended,
    /// Removed; its logs stay verifiable.
    #[n(2)]
    Removed,
    /// Left voluntarily.
    #[n(3)]
    Left,
}

/// Where post-quantum signing keys are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum PqCustody {
    #[n(0)]
    Token,
    /// In software, wrapped by a token key.
    #[n(1)]
    Software,
}

/// A hub's entry in the roster.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HubEntry {
    /// Identity.
    #[n(0)]
    pub id: HubId,
    /// Member State.
    #[n(1)]
    pub country: Country,
    /// Jurisdiction for relay decisions (EU or EEA member state, else another code).
    #[n(2)]
    pub jurisdiction: Country,
    /// DNS name; first part of its logs' origins and SAN of its certificate.
    #[n(3)]
    pub domain: String,
    /// The membership status.
    #[n(4)]
    pub status: HubStatus,
    /// Roster roles (`coordinator`, `auditor`...).
    #[n(5)]
    pub roles: BTreeSet<String>,
    /// Accepted TLS keys; more than one during a rotation.
    #[n(6)]
    pub tls_keys: Vec<SpkiDigest>,
    /// The key that authenticates the hub in the hello handshake.
    #[n(7)]
    pub authentication_key: MlDsa65PublicKey,
    /// Logs in ascending generation. The last is the current log.
    #[n(8)]
    pub logs: Vec<LogEntry>,
    /// Encryption keys in ascending period.
    #[n(9)]
    pub encryption_keys: Vec<EncryptionKeyEntry>,
    /// Offline recovery key.
    #[n(10)]
    pub recovery_key: EncryptionPublicKey,
    /// How to reach it.
    #[n(11)]
    pub endpoints: Vec<Endpoint>,
    /// Where its post-quantum signing keys are stored.
    #[n(12)]
    pub pq: PqCustody,
    /// When the officers want to vet it again.
    #[n(13)]
    pub vet_again: Option<UnixSeconds>,
}

/// One log generation of a hub.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LogEntry {
    #[n(0)]
    pub id: LogId,
    /// `<domain>/prov/<generation>`.
    #[n(1)]
    pub origin: String,
    /// Keys, in ascending key period.
    #[n(2)]
    pub keys: Vec<LogKeyPeriod>,
}

/// An encryption key with its activation date; a year's worth may be pre-approved.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EncryptionKeyEntry {
    /// Number of the period.
    #[n(0)]
    pub period: KeyPeriod,
    /// First moment of use.
    #[n(1)]
    pub active_from: UnixSeconds,
    /// HPKE public key.
    #[n(2)]
    pub key: EncryptionPublicKey,
}

/// An address of a hub on one network.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Endpoint {
    /// Network label, for example `internet` or `testa`.
    #[n(0)]
    pub network: String,
    /// IP literal or DNS name.
    #[n(1)]
    pub host: String,
    /// TCP port.
    #[n(2)]
    pub port: u16,
}

/// A sharing group: opaque to everyone but its members and the officers.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct GroupEntry {
    /// Identity.
    #[n(0)]
    pub id: GroupId,
    /// Ascends with each change.
    #[n(1)]
    pub version: u64,
    /// Salted commitment to the plaintext document.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub commitment: [u8; 32],
    /// The encrypted document. It has an equal-sized key slot for every hub and officer, which hides who is a member.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub document: Vec<u8>,
}

/// Plaintext of a group document.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct GroupDocument {
    /// Identity, repeated so that a document cannot be swapped.
    #[n(0)]
    pub id: GroupId,
    /// The version, repeated from the roster entry to prevent a rollback.
    #[n(1)]
    pub version: u64,
    /// Name, for members.
    #[n(2)]
    pub name: String,
    /// Members in ascending hub id.
    #[n(3)]
    pub members: BTreeSet<HubId>,
    /// The earliest time for which members may request past objects.
    #[n(4)]
    pub history_from: UnixSeconds,
    /// Salt of the commitment.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub salt: [u8; 32],
    /// Where members must store their post-quantum signing keys, if restricted.
    #[n(6)]
    pub demand: Option<CustodyRequirement>,
}

/// A sharing group's requirement for storing post-quantum signing keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum CustodyRequirement {
    /// The keys must be on a token, so hubs with `pq: software` are excluded.
    #[n(0)]
    OnToken,
}

/// An officer's signature over a roster digest.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterSignature {
    /// Role id of the signer.
    #[n(0)]
    pub role: String,
    /// The ECDSA and ML-DSA signatures.
    #[n(1)]
    pub signatures: OfficerSignatures,
}

/// A roster's canonical bytes with its signatures, as sent and stored.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SignedRoster {
    /// Canonical bytes of a [`RosterBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// Signatures in ascending role id.
    #[n(1)]
    pub signatures: Vec<RosterSignature>,
    /// Replaces the previous officers' signatures if their quorum is lost.
    #[n(2)]
    pub rescue: Option<RescueProof>,
}

impl SignedRoster {
    /// A version with the signatures of its officers, in any order.
    pub fn new(body: Vec<u8>, mut signatures: Vec<RosterSignature>) -> Self {
        signatures.sort_by(|a, b| a.role.cmp(&b.role));
        Self { body, signatures, rescue: None }
    }
}

/// A member without a log, as the consortium knows it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Associate {
    /// The organisation's name in the roster, for example `court-of-auditors`. Never a person's name.
    #[n(0)]
    pub name: String,
    /// The role, which determines what the associate may read.
    #[n(1)]
    pub role: AssociateRole,
    /// Whose law governs it; `EU` for bodies of the Union.
    #[n(2)]
    pub jurisdiction: Country,
    /// HPKE key.
    #[n(3)]
    pub encryption: EncryptionPublicKey,
    /// When the officers want to vet it again.
    #[n(4)]
    pub vet_again: UnixSeconds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum AssociateRole {
    /// Runs the consortium's business.
    #[n(0)]
    Coordinator,
    /// A body of the Union.
    #[n(1)]
    EuBody,
    /// An organisation that the consortium works with.
    #[n(2)]
    Partner,
    /// Audits the hubs.
    #[n(3)]
    Auditor,
}

/// The proof that authorises a roster when the officers' quorum is lost.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RescueProof {
    /// The root key's agreement.
    #[n(0)]
    pub endorsement: RootEndorsement,
    /// The hubs' agreement, in ascending log id.
    #[n(1)]
    pub consents: Vec<Consent>,
}

/// The root key's signature, with the certificate that names the key: the roster pins its digest.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RootEndorsement {
    /// Root certificate, DER.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub root_certificate: Vec<u8>,
    /// Over [`rescue_signing_bytes`](super::rescue::rescue_signing_bytes).
    #[n(1)]
    pub signature: P384Signature,
}

/// A hub's consent to a rescue roster, recorded as a ROSTER leaf in the hub's log.
pub type Consent = ProvenLeaf;

/// A public leaf with its opening, inclusion proof and signed checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ProvenLeaf {
    /// The hub's current log.
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub opening: Opening,
    /// Text of a [`ProofFile`](crate::log::proof_file::ProofFile) for the leaf.
    #[n(2)]
    pub proof: String,
}
