//! The Transfer record: what a hub logs about a file before it writes it (18.2).
//!
//! The share holds a Merkle root over the salted items in the audit part, so one item can be proven without revealing others.
//!
//! The names of transfer files sort by file number; the importer does not trust them.

use aws_lc_rs::hmac;
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::{
    ConsortiumId, HubId, LeafIndex, NodeHash, ObjectRoot, ObjectUuid, ObjectVersion, TreeSize, UnixSeconds,
};
use cresset_protocol::limits::{AUDIT_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::kinds::{KindTag, RecordKind};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::merkle::{MemoryTree, leaf_hash, prove_inclusion, verify_inclusion};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::log::record::Blinding;
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use cresset_protocol::suite::Suite;
use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::limits::RECORD_ITEMS_MAX;
use crate::partners::PartnerLinkKind;

/// Every record's tree is padded to this size, so that an inclusion proof does not reveal the number of items.
const TREE_LEAVES: u64 = 128;

/// The hub that a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct ReceivingHub {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// Its id there.
    #[n(1)]
    pub hub: HubId,
}

/// The part of a Transfer record that may be disclosed. The records of one file differ only in `part` and `root`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TransferShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Transfer.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// The hub that the file is for.
    #[n(2)]
    pub receiver: ReceivingHub,
    /// The kind of link, according to the sender.
    #[n(3)]
    pub link: PartnerLinkKind,
    /// Number of the file among those from this sender to this receiver, from 1.
    #[n(4)]
    pub number: u64,
    /// When the file was closed.
    #[n(5)]
    pub time: UnixSeconds,
    /// Number of this record in the file, from 0.
    #[n(6)]
    pub part: u32,
    /// The total number of records in the file.
    #[n(7)]
    pub parts: u32,
    /// Digest of the file's manifest.
    #[cbor(n(8), with = "minicbor::bytes")]
    pub manifest: [u8; 32],
    /// Root over the items.
    #[n(9)]
    pub root: NodeHash,
}

impl TransferShare {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes canonical bytes.
    ///
    /// # Errors
    /// The encoding is not canonical, the file number is 0, or `part` is out of range.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let share: Self = codec::decode(bytes, SHARE_BYTES_MAX)?;
        if share.number > 0 && share.part < share.parts { Ok(share) } else { Err(RecordError::Numbers) }
    }
}

/// An entry of a Transfer record.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub enum TransferItem {
    /// A view of an object.
    #[n(0)]
    Object(#[n(0)] ObjectItem),
    #[n(1)]
    Withdrawal(#[n(0)] Withdrawal),
}

/// A transferred object.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ObjectItem {
    #[n(0)]
    pub uuid: ObjectUuid,
    #[n(1)]
    pub version: ObjectVersion,
    /// Root of its attribute tree.
    #[n(2)]
    pub object_root: ObjectRoot,
    /// The padded number of leaves in the attribute tree.
    #[n(3)]
    pub padded_count: u64,
    /// Media type of the native document.
    #[n(4)]
    pub media_type: String,
    /// Digest of the share and view as transferred.
    #[cbor(n(5), with = "minicbor::bytes")]
    pub view: [u8; 32],
    /// The origin's PUBLISH; absent where the sender is the origin.
    #[n(6)]
    pub origin: Option<ParentRef>,
}

impl ObjectItem {
    pub(crate) fn new(share: &PublishShare, view: [u8; 32], origin: Option<ParentRef>) -> Self {
        let PublishShare { uuid, version, object_root, padded_count, .. } = *share;
        Self { uuid, version, object_root, padded_count, media_type: share.media_type.clone(), view, origin }
    }

    /// Whether `share` names the same object version as this item: UUID, version, root, padded count and media type.
    pub fn describes(&self, share: &PublishShare) -> bool {
        *self == Self::new(share, self.view, self.origin)
    }
}

/// Withdraws an object, up to and including a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Withdrawal {
    #[n(0)]
    pub uuid: ObjectUuid,
    /// The highest version that is withdrawn.
    #[n(1)]
    pub version: ObjectVersion,
    /// The reason for the withdrawal.
    #[n(2)]
    pub class: WithdrawCode,
}

impl Withdrawal {
    /// A withdrawal of all versions up to this one.
    pub const fn new(uuid: ObjectUuid, version: ObjectVersion, class: WithdrawReason) -> Self {
        Self { uuid, version, class: WithdrawCode(class) }
    }
}

/// Audit part of a Transfer record.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TransferAudit {
    /// Seed of the salts.
    #[n(0)]
    pub seed: Blinding,
    /// The transferred objects and withdrawals. Empty if the file is only a sign of life.
    #[n(1)]
    pub items: Vec<TransferItem>,
}

impl TransferAudit {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes an audit part, and checks that it has the items that the share commits to.
    ///
    /// # Errors
    /// The encoding is not canonical, or the items do not match the share's root.
    pub fn decode_and_verify(bytes: &[u8], share: &TransferShare) -> Result<Self, RecordError> {
        let audit: Self = codec::decode(bytes, AUDIT_BYTES_MAX)?;
        if audit.compute_merkle_root()? == share.root { Ok(audit) } else { Err(RecordError::Root) }
    }

    /// Computes the Merkle root over the salted items.
    ///
    /// # Errors
    /// [`RecordError::Items`].
    pub fn compute_merkle_root(&self) -> Result<NodeHash, RecordError> {
        self.build_tree().map(|tree| tree.root())
    }

    pub(crate) fn build_tree(&self) -> Result<ItemTree, RecordError> {
        if self.items.len() > RECORD_ITEMS_MAX {
            return Err(RecordError::Items(self.items.len()));
        }

        let key = hmac::Key::new(hmac::HMAC_SHA256, self.seed.as_bytes());
        let mut salted = Vec::with_capacity(TREE_LEAVES as usize);
        for number in 0..TREE_LEAVES {
            let mac = hmac::sign(&key, &domain::TRANSFER_ITEM.message(&[&number.to_be_bytes()]));
            let salt: [u8; 32] = mac.as_ref().try_into().expect("SHA-256 has 32 bytes of output");
            salted.push((salt, item_hash(&salt, self.items.get(number as usize))));
        }

        // Sorted by hash, a leaf's index does not reveal how many items precede it.
        let mut sorted: Vec<NodeHash> = salted.iter().map(|(_, hash)| *hash).collect();
        sorted.sort_unstable();

        let place = |hash: NodeHash| LeafIndex(sorted.partition_point(|other| *other < hash) as u64);
        let places = salted.into_iter().take(self.items.len()).map(|(salt, hash)| (salt, place(hash))).collect();
        Ok(ItemTree { tree: sorted.into_iter().collect(), places })
    }
}

/// The Merkle tree over one record's items, sorted by hash.
pub(crate) struct ItemTree {
    tree: MemoryTree,
    /// The salt and leaf index of each item.
    places: Vec<([u8; 32], LeafIndex)>,
}

impl ItemTree {
    pub(crate) fn root(&self) -> NodeHash {
        self.tree.root()
    }

    pub(crate) fn attach_inclusion_proofs(&self, items: Vec<TransferItem>) -> impl Iterator<Item = ProvenItem> {
        self.places.iter().zip(items).map(|(&(salt, index), item)| {
            let path = prove_inclusion(&self.tree, index, TreeSize(TREE_LEAVES)).expect("the tree has all its leaves");
            ProvenItem { index, salt, item, path }
        })
    }
}

/// An item with its inclusion proof in the record's tree.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ProvenItem {
    #[n(0)]
    index: LeafIndex,
    #[cbor(n(1), with = "minicbor::bytes")]
    salt: [u8; 32],
    #[n(2)]
    pub(crate) item: TransferItem,
    #[n(3)]
    path: Vec<NodeHash>,
}

impl ProvenItem {
    pub(crate) fn verify(&self, share: &TransferShare) -> Result<&TransferItem, RecordError> {
        let hash = item_hash(&self.salt, Some(&self.item));
        verify_inclusion(&hash, self.index, TreeSize(TREE_LEAVES), &self.path, &share.root)
            .map_err(|_| RecordError::Root)?;
        Ok(&self.item)
    }
}

/// `item` is `None` for a padding leaf.
fn item_hash(salt: &[u8; 32], item: Option<&TransferItem>) -> NodeHash {
    leaf_hash(&domain::TRANSFER_ITEM.message(&[salt, &item.map_or_default(codec::encode)]))
}

/// An invalid Transfer record.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The encoding is malformed or not canonical.
    #[error("the Transfer record cannot be read: {0}")]
    Codec(#[from] CodecError),
    /// File number 0, or a part beyond the last.
    #[error("the Transfer record has an invalid file or part number")]
    Numbers,
    /// Over the limit.
    #[error("a Transfer record has {0} items, but the limit is {RECORD_ITEMS_MAX}")]
    Items(usize),
    /// The items do not match the share's root.
    #[error("the items do not match the Transfer record")]
    Root,
}

const ENDING: &str = ".transfer";

/// `<sender>-<receiver>-<number>.transfer`, with the first eight digits of each hub id.
pub fn file_name(sender: &HubId, receiver: &ReceivingHub, number: u64) -> String {
    format!("{:.8}-{:.8}-{number:012}{ENDING}", sender.to_string(), receiver.hub.to_string())
}

/// The temporary name of a file that is being written. Importers skip it.
pub fn partial_file_name(sender: &HubId, receiver: &ReceivingHub, number: u64) -> String {
    format!(".{}.part", file_name(sender, receiver, number))
}

/// Whether an importer reads a file of this name. Transfer tools may add a prefix, and hide a file until it is complete.
pub fn is_importable_file_name(name: &str) -> bool {
    name.ends_with(ENDING) && !name.starts_with('.')
}
