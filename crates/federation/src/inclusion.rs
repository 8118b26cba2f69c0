//! Verifies that a record is in another consortium's log, using an inclusion proof and a signed checkpoint.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use cresset_crypto::Verifier;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{ConsortiumId, LeafIndex, LogId, NodeHash};
use cresset_protocol::log::checkpoint::{NoteError, Origin, SignedCheckpoint};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::merkle::{MerkleError, verify_inclusion};
use cresset_protocol::log::record::{Opening, OpeningError};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::roster::{HubEntry, LogEntry};
use cresset_protocol::object::publish_share::ParentRef;
use cresset_protocol::signing::{
    LogKeys, MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};
use minicbor::{Decode, Encode};
use thiserror::Error;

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
