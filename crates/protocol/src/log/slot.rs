//! Time-slot leaves: a hub's receipts and other statements about peers' objects, logged at a fixed interval even if empty.
//!
//! The leaf commits to a Merkle root over salted statements. They are padded to a power of two and sorted by hash, to hide their
//! time, number and order. Each owner receives the statements about its own objects, with inclusion proofs.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::hash::HmacKey;
use crate::ids::{ConsortiumId, LeafIndex, LogId, NodeHash, TreeSize, UnixSeconds};
use crate::limits::{
    PROOF_HASHES_MAX, SHARE_BYTES_MAX, SLOT_AUDIT_BYTES_MAX, SLOT_RECEIPT_BYTES_MAX, SLOT_STATEMENTS_MAX,
};
use crate::log::kinds::{KindTag, RecordKind};
use crate::log::leaf::Leaf;
use crate::log::merkle::{MemoryTree, MerkleError, ProveError, leaf_hash, prove_inclusion, verify_inclusion};
use crate::log::public::{EraseCause, ErasedExtent};
use crate::log::record::{Blinding, Opening, OpeningError};
use crate::suite::Suite;

/// A leaf of another log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct LeafRef {
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub index: LeafIndex,
    /// The leaf hash, which keeps the reference unambiguous if the log forks.
    #[n(2)]
    pub leaf: NodeHash,
}

/// What the hub did with an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum ReceiptOutcome {
    /// Opened, checked, admitted, stored.
    #[n(0)]
    Admitted,
    /// Held for review.
    #[n(1)]
    Held,
    /// Refused by the hub's own policy.
    #[n(2)]
    RefusedByPolicy,
    /// Refused because it does not verify.
    #[n(3)]
    RefusedInvalid,
}

/// A hub's statement to an object's owner about how it handled the object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(flat)]
pub enum SlotStatement {
    /// An object was received.
    #[n(0)]
    Receive {
        /// The PUBLISH, or the PRIVATE leaf of a direct delivery.
        #[n(0)]
        target: LeafRef,
        /// Whether the object was admitted, held or rejected.
        #[n(1)]
        outcome: ReceiptOutcome,
        /// The time of receipt.
        #[n(2)]
        at: UnixSeconds,
        /// A short name of the rule or error, if the object was not admitted.
        #[n(3)]
        reason: Option<String>,
    },
    /// An object was destroyed, or is retained on a stated legal ground.
    #[n(1)]
    Erase {
        /// The leaf of the object.
        #[n(0)]
        target: LeafRef,
        /// What was destroyed.
        #[n(1)]
        extent: ErasedExtent,
        /// The reason for the erasure.
        #[n(2)]
        cause: EraseCause,
        /// The time of the erasure.
        #[n(3)]
        at: UnixSeconds,
        /// The legal ground, if a copy is retained.
        #[n(4)]
        kept_on: Option<String>,
    },
    /// A withdrawal or an alert was acknowledged.
    #[n(2)]
    Ack {
        /// The leaf that is acknowledged.
        #[n(0)]
        target: LeafRef,
        /// The time of the acknowledgement.
        #[n(1)]
        at: UnixSeconds,
    },
}

impl SlotStatement {
    /// The leaf that it is about.
    pub const fn target(&self) -> &LeafRef {
        match self {
            Self::Receive { target, .. } | Self::Erase { target, .. } | Self::Ack { target, .. } => target,
        }
    }
}

/// The record of one time slot. Its leaf binds the encrypted backup of the hub's private records for that slot.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SlotShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Slot.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// First second of the slot.
    #[n(2)]
    pub start: UnixSeconds,
    /// Root over the statements.
    #[n(3)]
    pub root: NodeHash,
    /// The number of statements, padded to a power of two.
    #[n(4)]
    pub padded_count: u64,
}

/// The statements and salt seed of a slot, from which an auditor recomputes the root in the [`SlotShare`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SlotAudit {
    /// Seed of the salts.
    #[n(0)]
    pub seed: Blinding,
    /// The statements, in the order in which they were given to [`Slot::build`].
    #[n(1)]
    pub statements: Vec<SlotStatement>,
}

impl SlotAudit {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes canonical bytes.
    ///
    /// # Errors
    /// The encoding is not canonical or too large.
    pub fn decode(bytes: &[u8]) -> Result<Self, SlotError> {
        Ok(codec::decode(bytes, SLOT_AUDIT_BYTES_MAX)?)
    }

    /// The slot that begins at `start`.
    ///
    /// # Errors
    /// As [`Slot::build`].
    pub fn slot(&self, start: UnixSeconds) -> Result<Slot, SlotError> {
        Slot::build(start, &self.seed, self.statements.clone())
    }
}

/// The salted statements of one time slot, and the Merkle tree over them.
#[derive(Clone, Debug)]
pub struct Slot {
    start: UnixSeconds,
    tree: MemoryTree,
    statements: Vec<SaltedStatement>,
}

#[derive(Clone, Debug)]
struct SaltedStatement {
    index: LeafIndex,
    salt: [u8; 32],
    statement: SlotStatement,
}

impl Slot {
    /// Builds the tree. `seed` is 32 secret random bytes; it determines every salt, so it is kept with the audit part.
    ///
    /// # Errors
    /// [`SlotError::Count`] over the limit.
    pub fn build(start: UnixSeconds, seed: &Blinding, statements: Vec<SlotStatement>) -> Result<Self, SlotError> {
        ensure(statements.len() <= SLOT_STATEMENTS_MAX, SlotError::Count(statements.len()))?;

        let mut leaves = build_padded_salted_leaves(seed, statements);

        // Sorting by salted hash hides the order in which the statements were made.
        leaves.sort_unstable_by_key(|(hash, _, _)| *hash);

        let mut tree = MemoryTree::new();
        let mut salted = Vec::new();
        for (index, (hash, salt, statement)) in (0..).zip(leaves) {
            tree.append(hash);
            if let Some(statement) = statement {
                salted.push(SaltedStatement { index: LeafIndex(index), salt, statement });
            }
        }

        Ok(Self { start, tree, statements: salted })
    }

    /// Builds the log record for this time slot.
    pub fn share(&self, suite: Suite) -> SlotShare {
        SlotShare { kind: KindTag, suite, start: self.start, root: self.tree.root(), padded_count: self.tree.size().0 }
    }

    /// The statements about leaves of one log, for its owner. `None` if there are none.
    ///
    /// # Errors
    /// [`SlotError::Prove`], which cannot occur for a slot from [`Slot::build`].
    pub fn statements_about(&self, log: &LogId) -> Result<Option<Vec<ProvenStatement>>, SlotError> {
        let mut proven = Vec::new();
        for SaltedStatement { index, salt, statement } in &self.statements {
            if statement.target().log == *log {
                let path = prove_inclusion(&self.tree, *index, self.tree.size())?;
                proven.push(ProvenStatement { index: *index, salt: *salt, statement: statement.clone(), path });
            }
        }

        if proven.is_empty() { Ok(None) } else { Ok(Some(proven)) }
    }
}

/// Returns each statement with its hash and salt. Empty ones pad the list to a power of two, to hide their number.
fn build_padded_salted_leaves(
    seed: &Blinding,
    statements: Vec<SlotStatement>,
) -> Vec<(NodeHash, [u8; 32], Option<SlotStatement>)> {
    let padded_count = statements.len().next_power_of_two();
    let mut statements = statements.into_iter();
    let mut leaves = Vec::with_capacity(padded_count);
    for number in 0..padded_count as u64 {
        let salt = derive_salt(seed, number);
        let statement = statements.next();
        let hash = match &statement {
            Some(statement) => statement_hash(&salt, &codec::encode(statement)),
            None => statement_hash(&salt, &[]),
        };
        leaves.push((hash, salt, statement));
    }
    leaves
}

/// A statement with its salt and its path to the slot's root.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ProvenStatement {
    /// Place in the tree.
    #[n(0)]
    pub index: LeafIndex,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub salt: [u8; 32],
    #[n(2)]
    pub statement: SlotStatement,
    /// Inclusion proof in the slot's tree.
    #[n(3)]
    pub path: Vec<NodeHash>,
}

/// The receipt that an object's owner gets for one slot: the slot leaf's index and opening, and the statements about its objects.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SlotReceipt {
    /// The log with the slot leaf.
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub index: LeafIndex,
    /// Opening of the slot leaf. It reveals only the start time, root and padded count.
    #[n(2)]
    pub opening: Opening,
    #[n(3)]
    pub statements: Vec<ProvenStatement>,
}

impl SlotReceipt {
    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a receipt; nothing in it is verified yet.
    ///
    /// # Errors
    /// Not canonical or over the limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, SlotError> {
        Ok(codec::decode(bytes, SLOT_RECEIPT_BYTES_MAX)?)
    }

    /// Verifies the receipt against the slot leaf, which must come from a verified mirror, and returns the statements.
    ///
    /// # Errors
    /// A [`SlotError`] for the first failed check. All statements must then be discarded.
    pub fn verify(&self, consortium: &ConsortiumId, leaf: &Leaf) -> Result<Vec<&SlotStatement>, SlotError> {
        self.opening.check(consortium, &self.log, leaf)?;
        let share: SlotShare = codec::decode(&self.opening.share, SHARE_BYTES_MAX)?;
        share.check_padded_count()?;
        self.statements.iter().map(|proven| proven.verify(&share)).collect()
    }
}

impl ProvenStatement {
    /// Verifies the statement's inclusion proof against the root in the time slot's record.
    ///
    /// # Errors
    /// [`SlotError::Merkle`].
    pub fn verify(&self, share: &SlotShare) -> Result<&SlotStatement, SlotError> {
        if self.path.len() > PROOF_HASHES_MAX {
            return Err(MerkleError::ProofLength.into());
        }
        let hash = statement_hash(&self.salt, &codec::encode(&self.statement));
        verify_inclusion(&hash, self.index, TreeSize(share.padded_count), &self.path, &share.root)?;
        Ok(&self.statement)
    }
}

impl SlotShare {
    fn check_padded_count(&self) -> Result<(), SlotError> {
        let fits = self.padded_count.is_power_of_two() && self.padded_count <= SLOT_STATEMENTS_MAX as u64;
        ensure(fits, SlotError::PaddedCount(self.padded_count))
    }
}

/// Leaf of the slot's tree: SHA-256(0x00 || label || salt || statement); padding has no statement bytes.
fn statement_hash(salt: &[u8; 32], statement: &[u8]) -> NodeHash {
    leaf_hash(&domain::SLOT.message(&[salt, statement]))
}

fn derive_salt(seed: &Blinding, number: u64) -> [u8; 32] {
    HmacKey::new(seed.as_bytes()).mac(&[domain::SLOT.as_bytes(), &number.to_be_bytes()])
}

/// Why a slot cannot be built, or a receipt is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SlotError {
    /// Too many statements for one slot.
    #[error("{0} statements are over the limit of one time slot")]
    Count(usize),
    /// The tree lacks a node.
    #[error("cannot build an inclusion proof in the slot's tree")]
    Prove(#[from] ProveError),
    /// The encoding is not canonical or has the wrong structure.
    #[error("malformed time-slot record or receipt")]
    Codec(#[from] CodecError),
    /// The opening of another leaf.
    #[error("commitment opening does not match the time-slot leaf")]
    Opening(#[from] OpeningError),
    /// The count is not a power of two, or too large.
    #[error("invalid padded statement count {0}")]
    PaddedCount(u64),
    /// A statement is not under the root.
    #[error("invalid inclusion proof for a slot statement")]
    Merkle(#[from] MerkleError),
}

#[cfg(test)]
#[path = "slot_tests.rs"]
mod tests;
