//! Proofs about another consortium's log, by an inclusion proof and a signed checkpoint: that a record is in it, and
//! that a hub logged an object's Merkle root (spec 18.3).

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use cresset_crypto::Verifier;
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{ConsortiumId, Country, HubId, LeafIndex, LogId, NodeHash, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::checkpoint::{NoteError, Origin, SignedCheckpoint};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::merkle::{MerkleError, verify_inclusion};
use cresset_protocol::log::record::{Opening, OpeningError};
use cresset_protocol::membership::roster::{HubEntry, LogEntry};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::publish_share::{ParentRef, PublishShare, PublishShareError};
use cresset_protocol::signing::{
    LogKeys, MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::limits::ORIGIN_PROOF_BYTES_MAX;
use crate::record::{ObjectItem, ProvenItem, ReceivingHub, RecordError, TransferItem, TransferShare};

/// Unverified evidence of an object's origin: its PUBLISH record or Transfer item, with a signed checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OriginProof {
    #[n(0)]
    pub(crate) consortium: ConsortiumId,
    #[n(1)]
    pub(crate) included: LeafWithProof,
    #[n(2)]
    pub(crate) note: String,
    #[n(3)]
    pub(crate) item: Option<ProvenItem>,
}

/// The verified origin of an imported object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedOrigin {
    /// The hub's consortium.
    pub consortium: ConsortiumId,
    pub hub: HubId,
    pub country: Country,
    pub jurisdiction: Country,
    /// Its DNS name.
    pub domain: String,
    /// The log and hash of the origin's leaf, as listed in the `parents` of the importer's PUBLISH record.
    pub leaf: ParentRef,
    pub index: LeafIndex,
    /// Time of that leaf.
    pub time: UnixSeconds,
    /// The file's receiver, if the leaf is a Transfer record.
    pub sent_to: Option<ReceivingHub>,
    /// The consortium from which the origin hub claims to have imported the object, if any. Not verified.
    pub imported_from: Option<ConsortiumId>,
}

impl OriginProof {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a proof.
    ///
    /// # Errors
    /// Not canonical, or over the limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, OriginError> {
        Ok(codec::decode(bytes, ORIGIN_PROOF_BYTES_MAX)?)
    }

    /// Extracts the origin proof from a PUBLISH record, if it has one.
    ///
    /// # Errors
    /// As [`OriginProof::decode`].
    pub fn from_share(share: &PublishShare) -> Result<Option<Self>, OriginError> {
        share.origin_proof.as_ref().map(|bytes| Self::decode(bytes)).transpose()
    }

    /// The claimed consortium, used to look up the partner and its roster chain.
    pub const fn consortium(&self) -> ConsortiumId {
        self.consortium
    }

    /// The origin's log and leaf hash, as claimed by this unverified proof.
    pub fn claimed_leaf_ref(&self) -> ParentRef {
        self.included.logged.to_parent_ref()
    }

    /// Adds this proof to the importer's PUBLISH record, and makes the origin's leaf its only parent.
    ///
    /// # Errors
    /// [`OriginError::NoRoom`].
    pub fn attach(&self, mut share: PublishShare) -> Result<PublishShare, OriginError> {
        share.parents = Some(vec![self.claimed_leaf_ref()]);
        share.origin_proof = Some(self.to_bytes().into());
        match share.to_bytes().len() {
            len if len > SHARE_BYTES_MAX => Err(OriginError::NoRoom(len)),
            _ => Ok(share),
        }
    }

    /// Verifies that a hub of the partner's chain logged the object that `share` describes.
    ///
    /// # Errors
    /// The first failed check of section 18.3 of the specification.
    pub fn verify(
        &self,
        share: &PublishShare,
        chain: &RosterChain,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedOrigin, OriginError> {
        let roster = chain.effective();
        if self.consortium != roster.consortium() {
            return Err(OriginError::Consortium(self.consortium));
        }
        let signed = PartnerCheckpoint::verify(&self.included.logged.log, &self.note, &roster, verifier)?;
        verify_origin(share, &signed, &self.included, self.item.as_ref())
    }
}

/// Establishes which hub first published an object that we import from another consortium, without taking the
/// sender's word for it. Verifies that the entry `included` is in that hub's log, whose signed state is `signed`,
/// and that it names the object whose metadata is `share`. If the entry covers a whole transfer file, `item` is the
/// object's place in it. The caller has verified the signatures on `signed`.
pub(crate) fn verify_origin(
    share: &PublishShare,
    signed: &PartnerCheckpoint<'_>,
    included: &LeafWithProof,
    item: Option<&ProvenItem>,
) -> Result<VerifiedOrigin, OriginError> {
    // Verify the Merkle proof, which yields the record that the hub logged.
    let logged_share = signed.verify_and_open_leaf(included)?;
    let logged = &included.logged;

    let mut sent_to = None;
    let mut imported_from = None;
    match (item, logged.leaf.kind) {
        // The sender forwarded the object, and shows the record with which the original hub published it.
        (None, LeafKind::Publish | LeafKind::Private) => imported_from = verify_publish_record(logged_share, share)?,

        // The sender published the object itself, and shows its record of the transfer.
        (Some(item), LeafKind::Private) => sent_to = Some(verify_transfer_item(logged_share, item, share)?),
        _ => return Err(OriginError::NoOrigin),
    }

    // The proof holds, so the log's owner is the origin.
    Ok(VerifiedOrigin {
        consortium: signed.consortium,
        hub: signed.hub.id,
        country: signed.hub.country,
        jurisdiction: signed.hub.jurisdiction,
        domain: signed.hub.domain.clone(),
        leaf: logged.to_parent_ref(),
        index: logged.index,
        time: logged.leaf.time,
        sent_to,
        imported_from,
    })
}

/// Verifies that an encoded PUBLISH record names the object of `share`. Returns the consortium from which it claims
/// to be imported, if any.
fn verify_publish_record(record: &[u8], share: &PublishShare) -> Result<Option<ConsortiumId>, OriginError> {
    let published = PublishShare::from_bytes(record)?;
    let imported_from = OriginProof::from_share(&published)?.map(|proof| proof.consortium);

    // The zeros stand in for the content digest, which `describes` does not compare.
    if !ObjectItem::new(&published, [0; 32], None).describes(share) {
        return Err(OriginError::OtherObject);
    }
    Ok(imported_from)
}

/// Verifies that `item` is in an encoded Transfer record, and names the object of `share` as the sender's own.
/// Returns the receiver of that transfer.
fn verify_transfer_item(record: &[u8], item: &ProvenItem, share: &PublishShare) -> Result<ReceivingHub, OriginError> {
    let record = TransferShare::decode(record)?;
    let object = match item.verify(&record)? {
        TransferItem::Object(object) if object.origin.is_none() => object,
        _ => return Err(OriginError::NoOrigin),
    };

    if !object.describes(share) {
        return Err(OriginError::OtherObject);
    }
    Ok(record.receiver)
}

/// An error from verifying an origin proof.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OriginError {
    /// The encoding is malformed, not canonical or too large.
    #[error("the origin proof cannot be read: {0}")]
    Codec(#[from] CodecError),
    /// The chain is another consortium's.
    #[error("the origin proof belongs to another consortium, {0}")]
    Consortium(ConsortiumId),
    /// The leaf is not in a log of the partner.
    #[error(transparent)]
    Proof(#[from] ProofError),
    /// The leaf's record is not a valid PUBLISH.
    #[error(transparent)]
    Share(#[from] PublishShareError),
    /// The leaf's record is not a Transfer record containing this item.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The leaf or item does not name its hub as the origin of an object.
    #[error("the leaf in the origin proof does not show that its hub published the object")]
    NoOrigin,
    /// UUID, version, root, padded count or media type differ.
    #[error("the origin proof is for a different object, version or Merkle root")]
    OtherObject,
    /// Marking and proof together are too large.
    #[error("the publication record is {0} bytes long with its origin proof, but the limit is {SHARE_BYTES_MAX}")]
    NoRoom(usize),
}

impl OriginError {
    /// Whether a later roster version of the partner could make the proof valid.
    pub const fn needs_newer_roster(&self) -> bool {
        matches!(self, Self::Proof(error) if error.needs_newer_roster())
    }
}

/// The CBOR map key under which a RELEASE decision table stores an imported object's metadata.
const EXTENSION_KEY: u64 = 1001;

#[derive(Decode)]
#[cbor(map)]
struct DecisionExtensions {
    #[n(1001)]
    share: Option<ByteVec>,
}

/// Appends an imported object's metadata, including its origin proof, to an encoded RELEASE decision table.
///
/// An import that is not forwarded has no PUBLISH record, so its RELEASE record stores the proof for audits (spec 18.10).
pub fn append_imported_share(table: &mut Vec<u8>, share: &PublishShare) {
    codec::append_extension(table, EXTENSION_KEY, &ByteVec::from(share.to_bytes()));
}

/// Returns the encoded share that [`append_imported_share`] added to a decision table, if any.
pub fn extract_imported_share(table: &[u8]) -> Option<Vec<u8>> {
    minicbor::decode::<DecisionExtensions>(table).ok()?.share.map(Vec::from)
}

/// A log leaf with its position and its commitment opening, which reveals the record.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LoggedLeaf {
    #[n(0)]
    pub log: LogId,
    /// The leaf's index in the log.
    #[n(1)]
    pub index: LeafIndex,
    #[n(2)]
    pub leaf: Leaf,
    /// The data that reveals the leaf's record.
    #[n(3)]
    pub opening: Opening,
}

impl LoggedLeaf {
    pub(crate) fn to_parent_ref(&self) -> ParentRef {
        ParentRef { log: self.log, leaf: self.leaf.hash() }
    }
}

/// An opened leaf with its inclusion proof. The checkpoint is sent separately.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct LeafWithProof {
    #[n(0)]
    pub(crate) logged: LoggedLeaf,
    #[n(1)]
    pub(crate) path: Vec<NodeHash>,
}

/// A checkpoint whose signatures have been verified against the roster.
pub(crate) struct PartnerCheckpoint<'r> {
    pub(crate) consortium: ConsortiumId,
    pub(crate) hub: &'r HubEntry,
    pub(crate) log: &'r LogEntry,
    pub(crate) checkpoint: SignedCheckpoint,
    keys: &'r LogKeys,
}

impl<'r> PartnerCheckpoint<'r> {
    pub(crate) fn verify(
        log: &LogId,
        note: &str,
        roster: &'r VerifiedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, ProofError> {
        let (hub, log) = roster.log(log).ok_or(ProofError::UnknownLog(*log))?;
        let (_, time) = SignedCheckpoint::claims(note)?;
        let keys = log.keys_at(time).ok_or(ProofError::UnknownKeys(log.id))?;

        let origin = Origin::parse(&log.origin).map_err(NoteError::from)?;
        let checkpoint = SignedCheckpoint::open(note, &origin, keys, verifier).map_err(|error| match error {
            NoteError::MissingLine => ProofError::UnknownKeys(log.id),
            other => other.into(),
        })?;
        Ok(Self { consortium: roster.consortium(), hub, log, checkpoint, keys })
    }

    /// The checkpoint as a signed note, with only the log's own signatures.
    pub(crate) fn to_signed_note(&self) -> String {
        self.checkpoint.to_note(self.keys)
    }

    /// Verifies the leaf's inclusion in this checkpoint and its opening, and returns the record's share.
    pub(crate) fn verify_and_open_leaf<'i>(&self, included: &'i LeafWithProof) -> Result<&'i [u8], ProofError> {
        let LeafWithProof { logged, path } = included;
        let tree = &self.checkpoint.checkpoint;
        if logged.log != self.log.id {
            return Err(ProofError::OtherLog(logged.log));
        }
        verify_inclusion(&logged.leaf.hash(), logged.index, tree.size, path, &tree.root)?;
        logged.opening.check(&self.consortium, &logged.log, &logged.leaf)?;
        Ok(&logged.opening.share)
    }
}

/// An error from verifying that a leaf is in a partner's log.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProofError {
    /// The roster has no such log.
    #[error("the partner's roster lists no log {0}")]
    UnknownLog(LogId),
    /// The roster has other keys for the time of the checkpoint.
    #[error("the checkpoint of log {0} is not signed with the keys that the partner's roster lists")]
    UnknownKeys(LogId),
    /// The checkpoint is malformed or forged.
    #[error(transparent)]
    Note(#[from] NoteError),
    /// No checkpoint was supplied for the leaf's log.
    #[error("there is no checkpoint of log {0}")]
    OtherLog(LogId),
    /// The inclusion proof does not lead to the checkpoint's root.
    #[error("the leaf is not included in the checkpoint: {0}")]
    Path(#[from] MerkleError),
    /// The opening does not match the leaf.
    #[error(transparent)]
    Opening(#[from] OpeningError),
}

impl ProofError {
    /// Whether a later roster version could make the proof valid.
    pub const fn needs_newer_roster(&self) -> bool {
        matches!(self, Self::UnknownLog(_) | Self::UnknownKeys(_))
    }
}

/// The cache is cleared when it reaches this size.
const REMEMBERED_MAX: usize = 4_096;

/// A signature verifier that caches valid log signatures.
///
/// Verifies each signature once: the thousands of objects of one file have the same checkpoint in their origin proofs.
#[derive(Debug, Default)]
pub struct CachingVerifier(Mutex<BTreeSet<[u8; 32]>>);

impl CachingVerifier {
    /// Keys and signatures have a fixed length per algorithm, so their concatenation is unambiguous.
    fn verify_cached(
        &self,
        algorithm: u8,
        [key, signature, message]: [&[u8]; 3],
        verify: impl FnOnce() -> bool,
    ) -> bool {
        let digest = sha256(&[&[algorithm], key, signature, message]);
        let cache = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cache().contains(&digest) {
            return true;
        }

        if !verify() {
            return false;
        }

        let mut cache = cache();
        if cache.len() >= REMEMBERED_MAX {
            cache.clear();
        }
        cache.insert(digest);
        true
    }
}

impl SignatureVerifier for CachingVerifier {
    fn verify_p384(&self, key: &P384PublicKey, message: &[u8], signature: &P384Signature) -> bool {
        self.verify_cached(0, [key.as_bytes(), signature.as_bytes(), message], || {
            Verifier.verify_p384(key, message, signature)
        })
    }

    fn verify_ml_dsa_65(&self, key: &MlDsa65PublicKey, message: &[u8], signature: &MlDsa65Signature) -> bool {
        let verify = || Verifier.verify_ml_dsa_65(key, message, signature);
        self.verify_cached(1, [key.as_bytes(), signature.as_bytes(), message], verify)
    }

    fn verify_ml_dsa_87(&self, key: &MlDsa87PublicKey, message: &[u8], signature: &MlDsa87Signature) -> bool {
        Verifier.verify_ml_dsa_87(key, message, signature)
    }
}
