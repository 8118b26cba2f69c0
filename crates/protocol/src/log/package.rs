//! Packages: how logs replicate. Up to 256 entries with the proof that the log up to their end is a prefix of a
//! checkpoint, so that each package verifies and commits alone.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::ids::{ConsortiumId, LeafIndex, LogId, NodeHash, TreeSize};
use crate::limits::{FRAME_BYTES_MAX, PACKAGE_LEAVES, PROOF_HASHES_MAX};
use crate::log::checkpoint::Checkpoint;
use crate::log::entry::{CheckedEntry, Entry, EntryError};
use crate::log::merkle::{
    Frontier, MerkleError, NodeSource, ProveError, prove_consistency, verify_subtree_consistency,
};

/// Room left in a frame for the map, the proof and the array head.
const OVERHEAD_BYTES: usize = 64 + PROOF_HASHES_MAX * 34;

/// Consecutive entries of one log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Package {
    /// Index of the first entry.
    #[n(0)]
    pub start: LeafIndex,
    /// The entries: at least one, and none beyond the next multiple of 256.
    #[n(1)]
    pub entries: Vec<Entry>,
    /// Consistency proof from the tree that ends with the last entry to the checkpoint; empty if they are the same.
    #[n(2)]
    pub proof: Vec<NodeHash>,
}

/// The result of verifying a package, to be stored in one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedPackage {
    pub entries: Vec<CheckedEntry>,
    /// The frontier after the last entry.
    pub frontier: Frontier,
}

impl Package {
    /// Where a package that begins at `start` ends in a log of `size`: at the next multiple of 256, or at the size.
    pub fn end_after(start: LeafIndex, size: TreeSize) -> u64 {
        (start.0 / PACKAGE_LEAVES + 1).saturating_mul(PACKAGE_LEAVES).min(size.0)
    }

    /// How many of these entries fit one frame, at least one.
    fn fitting(entries: &[Entry]) -> usize {
        let mut remaining_bytes = FRAME_BYTES_MAX - OVERHEAD_BYTES;
        let mut count = 0;
        for entry in entries {
            let entry_bytes = codec::encode(entry).len();
            if entry_bytes > remaining_bytes {
                break;
            }
            remaining_bytes -= entry_bytes;
            count += 1;
        }
        count.max(1)
    }

    /// Packs as many entries as fit, with a consistency proof to the checkpoint of size `size`.
    ///
    /// # Errors
    /// No entries, entries beyond `size`, or a missing node.
    pub fn pack(
        start: LeafIndex,
        mut entries: Vec<Entry>,
        size: TreeSize,
        nodes: &dyn NodeSource,
    ) -> Result<Self, PackageError> {
        let room = Self::end_after(start, size).saturating_sub(start.0);
        entries.truncate(usize::try_from(room).unwrap_or(usize::MAX));
        entries.truncate(Self::fitting(&entries));
        let end = start.0 + entries.len() as u64;
        ensure(!entries.is_empty(), PackageError::Count(0))?;
        Ok(Self { start, entries, proof: prove_consistency(nodes, TreeSize(end), size)? })
    }

    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a package; nothing in it is verified yet.
    ///
    /// # Errors
    /// Not canonical, over a limit, or across a multiple of 256.
    pub fn decode(bytes: &[u8]) -> Result<Self, PackageError> {
        let package: Self = codec::decode(bytes, FRAME_BYTES_MAX)?;
        let count = package.entries.len();
        let room = PACKAGE_LEAVES - package.start.0 % PACKAGE_LEAVES;
        ensure(count != 0 && count as u64 <= room, PackageError::Count(count))?;
        ensure(package.proof.len() <= PROOF_HASHES_MAX, MerkleError::ProofLength)?;
        Ok(package)
    }

    /// Verifies a batch of entries from another hub's append-only log, before we add them to our copy of it.
    ///
    /// `frontier` summarises the Merkle tree of the entries that we already hold. With this batch added, the tree must
    /// be a prefix of the one in `checkpoint`, a size and root hash whose signature the caller has verified. Returns
    /// the entries and the new frontier.
    ///
    /// # Errors
    /// A [`PackageError`] for the first failed check. The whole package must then be discarded.
    pub fn verify(
        self,
        consortium: &ConsortiumId,
        log: &LogId,
        frontier: &Frontier,
        checkpoint: &Checkpoint,
    ) -> Result<VerifiedPackage, PackageError> {
        // The batch must begin where our copy ends, and stay within what was signed.
        if self.start.0 != frontier.size().0 {
            return Err(PackageError::Start { expected: frontier.size().0, found: self.start.0 });
        }
        let end = self.start.0.saturating_add(self.entries.len() as u64);
        ensure(end <= checkpoint.size.0, PackageError::BeyondCheckpoint { end, size: checkpoint.size.0 })?;

        // Add each entry's Merkle leaf to a copy of our tree, and prove the result against the signed root. This
        // comes first, so that content is only parsed for authentic leaves.
        let mut extended = frontier.clone();
        for entry in &self.entries {
            extended.append(entry.leaf.hash());
        }
        verify_subtree_consistency(0..end, &extended.root(), checkpoint.size, &checkpoint.root, &self.proof)?;

        // A leaf holds only hashes of its entry's content, so check that the content matches them.
        let mut entries = Vec::new();
        for (offset, entry) in (0..).zip(self.entries) {
            let index = LeafIndex(self.start.0 + offset);
            let checked = entry.check(consortium, log).map_err(|source| PackageError::Entry { index, source })?;
            entries.push(checked);
        }

        Ok(VerifiedPackage { entries, frontier: extended })
    }
}

/// Why a package is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PackageError {
    /// Not canonical, or not a package.
    #[error("malformed package")]
    Codec(#[from] CodecError),
    /// No entries, too many, or across a multiple of 256.
    #[error("invalid number of entries in a package: {0}")]
    Count(usize),
    /// The package does not start at the end of the verified log.
    #[error("package starts at {found}, not at {expected}")]
    Start {
        /// Size of the verified log.
        expected: u64,
        /// Start of the package.
        found: u64,
    },
    /// More entries than the checkpoint has.
    #[error("package ends at {end}, beyond the checkpoint's {size} leaves")]
    BeyondCheckpoint {
        end: u64,
        /// Size of the checkpoint.
        size: u64,
    },
    #[error("leaves are inconsistent with the checkpoint")]
    Merkle(#[from] MerkleError),
    #[error("entry {index} does not match its leaf")]
    Entry {
        /// The entry's index.
        index: LeafIndex,
        /// The cause.
        source: EntryError,
    },
    /// The proof cannot be made.
    #[error("cannot build a consistency proof")]
    Prove(#[from] ProveError),
}
