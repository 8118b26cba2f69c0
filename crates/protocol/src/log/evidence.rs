//! Evidence of a fork: two signed checkpoints of one log that contradict each other.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::diagnostic::ensure;
use crate::ids::{LeafIndex, LogId, NodeHash, TreeSize};
use crate::limits::{PROOF_HASHES_MAX, TREE_SIZE_MAX};
use crate::log::checkpoint::{Checkpoint, NoteError, Origin, SignedCheckpoint};
use crate::log::kinds::{KindTag, RecordKind};
use crate::log::merkle::{
    Frontier, MerkleError, NodeSource, ProveError, explicit_consistency_roots, frontier_before, prove_inclusion,
    root_from_inclusion,
};
use crate::signing::{LogKeys, SignatureVerifier};
use crate::suite::Suite;

/// An EVIDENCE record: proof of a fork that anyone with the log's public keys can verify.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EvidenceShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Evidence.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// The log that forked.
    #[n(2)]
    pub log: LogId,
    /// The signed checkpoint with fewer leaves (either one, if the sizes are equal).
    #[n(3)]
    pub older: String,
    /// The signed checkpoint with more leaves.
    #[n(4)]
    pub newer: String,
    /// Consistency proof with explicit seed from the older size to the newer root. Empty if the sizes are equal or `fork` is set.
    #[n(5)]
    pub transcript: Vec<NodeHash>,
    /// Where the histories diverge, if known.
    #[n(6)]
    pub fork: Option<ForkPoint>,
}

/// The first leaf in which two histories differ.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ForkPoint {
    /// Its index; all leaves before it are in both.
    #[n(0)]
    pub index: LeafIndex,
    /// The leaf under the older checkpoint.
    #[n(1)]
    pub older: LeafPath,
    /// The leaf under the newer checkpoint.
    #[n(2)]
    pub newer: LeafPath,
}

/// A leaf hash with its inclusion proof.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub struct LeafPath {
    #[n(0)]
    pub leaf: NodeHash,
    /// The proof, as RFC 9162 section 2.1.3 has it.
    #[n(1)]
    pub proof: Vec<NodeHash>,
}

/// The two checkpoints that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenFork {
    /// The checkpoint with fewer leaves.
    pub older: SignedCheckpoint,
    /// The checkpoint with more leaves.
    pub newer: SignedCheckpoint,
    /// The frontier of the common prefix, if the evidence has a fork point.
    pub common: Option<Frontier>,
}

impl EvidenceShare {
    /// The size at which the log is frozen: the fork point if known, else the size in `newer` (`TREE_SIZE_MAX` if malformed).
    pub fn freezes_at(&self) -> TreeSize {
        match &self.fork {
            Some(fork) => TreeSize(fork.index.0),
            None => SignedCheckpoint::claims(&self.newer).map_or(TreeSize(TREE_SIZE_MAX), |(newer, _)| newer.size),
        }
    }

    /// Verifies evidence that the owner of an append-only log has signed two different histories.
    ///
    /// The evidence holds two checkpoints (a tree size with its root hash). Both must be signed by `keys`, and they
    /// must contradict each other.
    pub fn verify(
        &self,
        origin: &Origin,
        keys: &LogKeys,
        verifier: &dyn SignatureVerifier,
    ) -> Result<ProvenFork, EvidenceError> {
        // The transcript is a Merkle consistency proof. Refuse an oversized one before any costly work.
        if self.transcript.len() > PROOF_HASHES_MAX {
            return Err(MerkleError::ProofLength.into());
        }

        // Parse both checkpoints, and verify that they are signed and belong to the log named `origin`.
        let older = SignedCheckpoint::open(&self.older, origin, keys, verifier)?;
        let newer = SignedCheckpoint::open(&self.newer, origin, keys, verifier)?;

        // The contradiction is shown by a fork point or by a consistency proof, never by both.
        let common = match &self.fork {
            // A fork point is the first entry at which the histories differ, so it also gives their common part.
            Some(fork) if self.transcript.is_empty() => {
                Some(fork.verify_first_divergence(&older.checkpoint, &newer.checkpoint)?)
            }
            Some(_) => return Err(MerkleError::ProofLength.into()),

            // The proof shows that the newer tree does not extend the older one, but not where they diverge.
            None => {
                self.verify_roots_conflict(&older.checkpoint, &newer.checkpoint)?;
                None
            }
        };

        Ok(ProvenFork { older, newer, common })
    }

    /// Derives the prefix root that `new` commits to. A fork is proven if it differs from the root of `old`.
    fn verify_roots_conflict(&self, old: &Checkpoint, new: &Checkpoint) -> Result<(), EvidenceError> {
        let contradiction = if old.size == new.size {
            if !self.transcript.is_empty() {
                return Err(MerkleError::ProofLength.into());
            }
            old.root != new.root
        } else {
            let (prefix, whole) = explicit_consistency_roots(old.size, new.size, &self.transcript)?;
            if whole != new.root {
                return Err(MerkleError::Root.into());
            }
            prefix != old.root
        };

        ensure(contradiction, EvidenceError::Consistent)
    }
}

impl ForkPoint {
    /// Verifies that this is the first leaf in which the histories differ, and returns the frontier of their common prefix.
    fn verify_first_divergence(&self, old: &Checkpoint, new: &Checkpoint) -> Result<Frontier, EvidenceError> {
        if old.size > new.size {
            return Err(MerkleError::SizeOrder { from: old.size.0, to: new.size.0 }.into());
        }

        let common = self.older.frontier_before(self.index, old)?;
        if self.newer.frontier_before(self.index, new)? != common {
            return Err(EvidenceError::PartEarlier);
        }

        if self.older.leaf == self.newer.leaf { Err(EvidenceError::Consistent) } else { Ok(common) }
    }
}

impl LeafPath {
    /// The path of a leaf in a tree.
    ///
    /// # Errors
    /// A missing node.
    pub fn of(nodes: &dyn NodeSource, index: LeafIndex, size: TreeSize) -> Result<Self, ProveError> {
        let proof = prove_inclusion(nodes, index, size)?;
        let leaf = nodes.node(0, index.0).ok_or(ProveError::Missing { level: 0, index: index.0 })?;
        Ok(Self { leaf, proof })
    }

    /// Verifies the leaf's inclusion at `index`, and returns the frontier of the preceding leaves.
    pub fn frontier_before(&self, index: LeafIndex, checkpoint: &Checkpoint) -> Result<Frontier, MerkleError> {
        if root_from_inclusion(&self.leaf, index, checkpoint.size, &self.proof)? != checkpoint.root {
            return Err(MerkleError::Root);
        }
        frontier_before(index, checkpoint.size, &self.proof)
    }
}

/// Why evidence does not prove a fork.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EvidenceError {
    /// A note is malformed or not signed by the log.
    #[error("the evidence contains an invalid signed checkpoint")]
    Note(#[from] NoteError),
    /// The consistency proof does not lead to the newer root.
    #[error("consistency proof does not lead to the newer checkpoint")]
    Merkle(#[from] MerkleError),
    #[error("the two checkpoints do not contradict each other")]
    Consistent,
    /// No one key period of the roster covers both notes.
    #[error("the roster lists no log keys that are valid for both checkpoints")]
    Keys,
    /// The histories differ before the fork point that the evidence names.
    #[error("the two histories diverge before the claimed fork point")]
    PartEarlier,
}

#[cfg(test)]
#[path = "evidence_tests.rs"]
mod tests;
