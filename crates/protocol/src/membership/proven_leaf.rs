//! A leaf of a hub's log with everything that proves it: officers have no mirrors, so a hub that tells them something shows that it
//! stands in its log for all to see.

use thiserror::Error;

use super::roster::LogEntry;
pub use super::roster::ProvenLeaf;
use crate::ids::{ConsortiumId, UnixSeconds};
use crate::log::checkpoint::{NoteError, Origin, OriginError, SignedCheckpoint};
use crate::log::proof_file::{PROOF_FILE_BYTES_MAX, ProofFile, ProofFileError};
use crate::log::public::{PublicShare, ShareError};
use crate::log::record::OpeningError;
use crate::signing::{LogKeys, SignatureVerifier};

/// Largest encoding: a proof file, and an opening of a few short fields.
pub const PROVEN_LEAF_BYTES_MAX: usize = PROOF_FILE_BYTES_MAX + 1_024;

/// What a proven leaf says, and where it stands.
pub(super) struct OpenedLeaf {
    pub(super) share: PublicShare,
    /// Whether it is the last leaf of the signed tree.
    pub(super) is_last: bool,
}

impl ProvenLeaf {
    /// Checks everything. `keys` are those that a checkpoint of a given time has to be signed with.
    pub(super) fn open<'k>(
        &self,
        consortium: &ConsortiumId,
        log: &LogEntry,
        keys: impl FnOnce(UnixSeconds) -> Option<&'k LogKeys>,
        verifier: &dyn SignatureVerifier,
    ) -> Result<OpenedLeaf, LeafFault> {
        let proof = ProofFile::parse(&self.proof)?;
        proof.verify()?;
        let (_, signed_at) = SignedCheckpoint::claims(&proof.note)?;
        let keys = keys(signed_at).ok_or(LeafFault::Outdated)?;
        let signed = SignedCheckpoint::open(&proof.note, &Origin::parse(&log.origin)?, keys, verifier)?;
        self.opening.check(consortium, &self.log, &proof.leaf)?;
        let share = PublicShare::decode(&proof.leaf, &self.log, &self.opening.share)?;
        Ok(OpenedLeaf { share, is_last: proof.index.0.saturating_add(1) == signed.checkpoint.size.0 })
    }
}

/// What is wrong with a leaf that a hub shows.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LeafFault {
    /// Not the log that a hub with a say writes.
    #[error("no active hub writes this log")]
    NotAnActiveLog,
    /// The proof does not lead from the leaf to a checkpoint.
    #[error(transparent)]
    Proof(#[from] ProofFileError),
    /// The checkpoint is not the log's.
    #[error(transparent)]
    Note(#[from] NoteError),
    /// The roster names no valid origin.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// Signed at a time of retired keys, or before the version that is to be followed.
    #[error("the checkpoint is not of the time of the log's newest keys and of the version before")]
    Outdated,
    /// The leaf does not commit to this opening.
    #[error(transparent)]
    Opening(#[from] OpeningError),
    /// The leaf is no public one.
    #[error(transparent)]
    Share(#[from] ShareError),
    /// It agrees to another version, or to what follows another one.
    #[error("the leaf agrees to another version")]
    OtherVersion,
    /// No CLOSE leaf with which a hub leaves, or something follows it.
    #[error("the leaf does not end the log of a hub that leaves")]
    NoDeparture,
}
