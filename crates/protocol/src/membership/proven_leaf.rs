//! Log leaves with a self-contained inclusion proof, such as the one which shows that a hub has left the consortium
//! (`protocol-spec/05-membership.md` section 18).
//!
//! Officers do not mirror logs, so hubs use it to prove what they logged.

use thiserror::Error;

use super::roster::{HubEntry, HubStatus, LogEntry};
use super::snapshot::VerifiedRoster;
use crate::ids::{ConsortiumId, HubId, UnixSeconds};
use crate::log::checkpoint::{NoteError, Origin, OriginError, SignedCheckpoint};
use crate::log::proof_file::{PROOF_FILE_BYTES_MAX, ProofFile, ProofFileError};
use crate::log::public::{DestructionStatus, PublicShare, ShareError};
use crate::log::record::OpeningError;
use crate::signing::{LogKeys, SignatureVerifier};

pub use super::roster::ProvenLeaf;

/// Largest encoding: a proof file, and an opening of a few short fields.
pub const PROVEN_LEAF_BYTES_MAX: usize = PROOF_FILE_BYTES_MAX + 1_024;

/// The verified content of a [`ProvenLeaf`].
pub(super) struct OpenedLeaf {
    pub(super) share: PublicShare,
    /// Whether it is the last leaf of the signed tree.
    is_last: bool,
}

impl ProvenLeaf {
    /// Verifies the proof, signatures and opening. `keys` returns the log keys that are valid at a given time.
    pub(super) fn verify_and_decode<'k>(
        &self,
        consortium: &ConsortiumId,
        log: &LogEntry,
        keys: impl FnOnce(UnixSeconds) -> Option<&'k LogKeys>,
        verifier: &dyn SignatureVerifier,
    ) -> Result<OpenedLeaf, ProvenLeafError> {
        let proof = ProofFile::parse(&self.proof)?;
        proof.verify()?;

        let (_, signed_at) = SignedCheckpoint::claims(&proof.note)?;
        let keys = keys(signed_at).ok_or(ProvenLeafError::Outdated)?;
        let signed = SignedCheckpoint::open(&proof.note, &Origin::parse(&log.origin)?, keys, verifier)?;

        self.opening.check(consortium, &self.log, &proof.leaf)?;
        let share = PublicShare::decode(&proof.leaf, &self.log, &self.opening.share)?;
        Ok(OpenedLeaf { share, is_last: proof.index.0.saturating_add(1) == signed.checkpoint.size.0 })
    }

    /// Verifies that this is the final CLOSE leaf with which a current member left the consortium.
    pub fn departs(
        &self,
        roster: &VerifiedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedDeparture, ProvenLeafError> {
        let (hub, log) = roster.log(&self.log).ok_or(ProvenLeafError::NotAnActiveLog)?;
        if !hub.status.in_standing() || hub.current_log() != Some(log) {
            return Err(ProvenLeafError::NotAnActiveLog);
        }

        let opened = self.verify_and_decode(&roster.consortium(), log, |time| log.keys_at(time), verifier)?;
        match opened.share {
            PublicShare::Close(close) if opened.is_last => {
                let destruction = close.destruction.ok_or(ProvenLeafError::NoDeparture)?;
                Ok(CheckedDeparture { hub: hub.id, destruction })
            }
            _ => Err(ProvenLeafError::NoDeparture),
        }
    }
}

/// Why a [`ProvenLeaf`] is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ProvenLeafError {
    /// The log is not the current log of an eligible hub.
    #[error("no active hub writes this log")]
    NotAnActiveLog,
    /// The proof does not lead from the leaf to a checkpoint.
    #[error(transparent)]
    Proof(#[from] ProofFileError),
    /// The checkpoint is malformed or not signed by the log.
    #[error(transparent)]
    Note(#[from] NoteError),
    /// The roster names no valid origin.
    #[error(transparent)]
    Origin(#[from] OriginError),
    #[error("the checkpoint predates the log's current keys or the previous roster version")]
    Outdated,
    /// The leaf does not commit to this opening.
    #[error(transparent)]
    Opening(#[from] OpeningError),
    /// The leaf does not contain a valid public record.
    #[error(transparent)]
    Share(#[from] ShareError),
    /// The leaf consents to a different roster, or to a successor of a different roster.
    #[error("the leaf consents to a different roster version")]
    OtherVersion,
    /// The leaf is not a departing hub's CLOSE leaf, or is not the last leaf.
    #[error("the leaf is not the final CLOSE leaf of a departing hub")]
    NoDeparture,
}

/// The CLOSE leaf with which a hub ended its log.
pub type Departure = ProvenLeaf;

/// A departure that the hub's log proves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedDeparture {
    /// Who has left.
    pub hub: HubId,
    /// The hub's declaration on whether it destroyed other hubs' data.
    pub destruction: DestructionStatus,
}

impl CheckedDeparture {
    /// Marks the hub as left and ends its log key period at `end`, so that the keys cannot sign after CLOSE. `end` is exclusive,
    /// and must be later than the log's last checkpoint.
    pub fn apply(&self, hub: &mut HubEntry, end: UnixSeconds) {
        hub.status = HubStatus::Left;
        hub.close_log_key_period(end);
    }
}
