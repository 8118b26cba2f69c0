//! Public log records, which every member can read.
//!
//! Each record is a CBOR map with its kind under key 0 and its cipher suite under key 1.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::ids::{
    Binding, KeyPeriod, LeafIndex, LogId, NodeHash, PolicyDigest, RosterDigest, RosterVersion, TreeSize, UnixSeconds,
};
use crate::limits::{HEADS_PER_LEAF_MAX, LOG_MANIFEST_BYTES_MAX, SHARE_BYTES_MAX};
use crate::log::checkpoint::Origin;
use crate::log::evidence::EvidenceShare;
use crate::log::heads::LogHead;
use crate::log::kinds::{KindTag, RecordKind};
use crate::log::leaf::{Leaf, LeafKind};
use crate::log::manifest::{EndReason, log_id_of};
use crate::signing::LogKeys;
use crate::suite::Suite;

/// GENESIS: the log's manifest. Leaves 0 and 1 differ in `copy` only.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct GenesisShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Genesis.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// 0 or 1, the index of the leaf.
    #[n(2)]
    pub copy: u8,
    /// Canonical bytes of the manifest; their digest is the log id.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub manifest: Vec<u8>,
}

/// KEY_EPOCH: the hub switches to another signing or encryption key that the roster lists.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct KeyEpochShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::KeyEpoch.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// Roster version that names the key.
    #[n(2)]
    pub roster_version: RosterVersion,
    #[n(3)]
    pub roster_digest: RosterDigest,
    /// The new log keys, if they change. They sign from the next checkpoint on.
    #[n(4)]
    pub log_keys: Option<LogKeys>,
    /// The new encryption key period, if it changes.
    #[n(5)]
    pub encryption_period: Option<KeyPeriod>,
}

/// POLICY: the hub activated a policy bundle.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PolicyShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Policy.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// The bundles in force from now on, in order of evaluation.
    #[n(2)]
    pub bundles: Vec<PolicyDigest>,
    /// Name and version of the engine that evaluates them.
    #[n(3)]
    pub engine: String,
}

/// ROSTER: the hub accepted a roster version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Roster.code() }>,
    #[n(1)]
    pub suite: Suite,
    #[n(2)]
    pub version: RosterVersion,
    #[n(3)]
    pub digest: RosterDigest,
    /// The digest of a rescue roster that this hub consents to, if the officers' quorum is lost.
    #[n(4)]
    pub successor: Option<RosterDigest>,
}

/// HEADS: confirms the other logs that grew since the last HEADS leaf. The leaf binds the root over *all* other logs' heads.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HeadsShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Heads.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// Changed heads in ascending log id; each was verified with both signatures and for consistency.
    #[n(2)]
    pub heads: Vec<LogHead>,
    /// Roster version in force here.
    #[n(3)]
    pub roster_version: RosterVersion,
    #[n(4)]
    pub roster_digest: RosterDigest,
}

/// CLOSE: the last leaf of a log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct CloseShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Close.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// Why the log ends.
    #[n(2)]
    pub reason: EndReason,
    /// The log that continues this one, if any.
    #[n(3)]
    pub successor: Option<LogId>,
    /// Set if the hub leaves the consortium: whether it destroyed other hubs' data. Earlier slots list the individual objects.
    #[n(4)]
    pub destruction: Option<DestructionStatus>,
}

/// A leaving hub's declaration that it destroyed the payloads, envelopes and keys of other hubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum DestructionStatus {
    /// Everything was destroyed.
    #[n(0)]
    Complete,
    /// Some data is retained on legal grounds.
    #[n(1)]
    SomeKept,
}

/// CONTINUES: the third leaf of a replacement log, which records where the hub's previous log ended.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ContinuesShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Continues.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// The generation before.
    #[n(2)]
    pub log: LogId,
    #[n(3)]
    pub origin: Origin,
    /// The last valid size of the previous log.
    #[n(4)]
    pub size: TreeSize,
    /// The root at that size.
    #[n(5)]
    pub root: NodeHash,
    /// Why it ended.
    #[n(6)]
    pub reason: EndReason,
    /// The roster version that lists this log: its quorum is what makes the succession valid.
    #[n(7)]
    pub roster_version: RosterVersion,
    #[n(8)]
    pub roster_digest: RosterDigest,
}

/// ERASE: the hub destroyed one of its own payloads or commitment openings. The leaf binds the erased leaf's hash.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EraseShare {
    #[n(0)]
    pub kind: KindTag<{ RecordKind::Erase.code() }>,
    #[n(1)]
    pub suite: Suite,
    /// Index of the target, in this log or in one that it continues.
    #[n(2)]
    pub target: LeafIndex,
    /// The log of the target, if it is not this one.
    #[n(3)]
    pub target_log: Option<LogId>,
    /// What was destroyed.
    #[n(4)]
    pub extent: ErasedExtent,
    /// The reason for the erasure.
    #[n(5)]
    pub cause: EraseCause,
    /// When it was destroyed.
    #[n(6)]
    pub erased: UnixSeconds,
}

/// What an erasure destroyed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum ErasedExtent {
    /// The payload: object and envelope.
    #[n(0)]
    Payload,
    /// The payload and the commitment opening, so the leaf's record can no longer be revealed.
    #[n(1)]
    PayloadAndOpening,
}

/// Why something was destroyed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum EraseCause {
    /// Its owner withdrew it.
    #[n(0)]
    Withdrawn,
    /// Its retention ended.
    #[n(1)]
    Retention,
    /// A data subject's right.
    #[n(2)]
    DataSubject,
    /// A court or authority ordered it.
    #[n(3)]
    LegalOrder,
    /// The hub leaves the consortium.
    #[n(4)]
    Leaving,
}

/// The decoded record of a public leaf, with one variant per leaf kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublicShare {
    Genesis(GenesisShare),
    KeyEpoch(KeyEpochShare),
    Policy(PolicyShare),
    Roster(RosterShare),
    Heads(HeadsShare),
    Evidence(Box<EvidenceShare>),
    Close(CloseShare),
    Continues(ContinuesShare),
    Erase(EraseShare),
}

impl PublicShare {
    /// Decodes the record of a public leaf and checks it against the leaf.
    ///
    /// # Errors
    /// A [`ShareError`] if the share is malformed or does not match the leaf.
    pub fn decode(leaf: &Leaf, log: &LogId, share: &[u8]) -> Result<Self, ShareError> {
        let decoded = match leaf.kind {
            LeafKind::Genesis => Self::Genesis(decode_share(leaf, share)?),
            LeafKind::KeyEpoch => Self::KeyEpoch(decode_share(leaf, share)?),
            LeafKind::Policy => Self::Policy(decode_share(leaf, share)?),
            LeafKind::Roster => Self::Roster(decode_share(leaf, share)?),
            LeafKind::Heads => Self::Heads(decode_share(leaf, share)?),
            LeafKind::Evidence => Self::Evidence(Box::new(decode_share(leaf, share)?)),
            LeafKind::Close => Self::Close(decode_share(leaf, share)?),
            LeafKind::Continues => Self::Continues(decode_share(leaf, share)?),
            LeafKind::Erase => Self::Erase(decode_share(leaf, share)?),
            other => return Err(ShareError::NotPublic(other)),
        };

        decoded.check_binding_and_fields(leaf, log)?;
        Ok(decoded)
    }

    /// The binding field that this record's leaf must have. `None` for HEADS and ERASE, where it depends on other leaves.
    pub fn binding(&self) -> Option<Binding> {
        match self {
            Self::Genesis(share) => Some(Binding(log_id_of(&share.manifest).0)),
            Self::Heads(_) | Self::Erase(_) => None,
            _ => Some(Binding([0; 32])),
        }
    }

    pub const fn leaf_kind(&self) -> LeafKind {
        match self {
            Self::Genesis(_) => LeafKind::Genesis,
            Self::KeyEpoch(_) => LeafKind::KeyEpoch,
            Self::Policy(_) => LeafKind::Policy,
            Self::Roster(_) => LeafKind::Roster,
            Self::Heads(_) => LeafKind::Heads,
            Self::Evidence(_) => LeafKind::Evidence,
            Self::Close(_) => LeafKind::Close,
            Self::Continues(_) => LeafKind::Continues,
            Self::Erase(_) => LeafKind::Erase,
        }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Genesis(share) => codec::encode(share),
            Self::KeyEpoch(share) => codec::encode(share),
            Self::Policy(share) => codec::encode(share),
            Self::Roster(share) => codec::encode(share),
            Self::Heads(share) => codec::encode(share),
            Self::Evidence(share) => codec::encode(share.as_ref()),
            Self::Close(share) => codec::encode(share),
            Self::Continues(share) => codec::encode(share),
            Self::Erase(share) => codec::encode(share),
        }
    }

    fn check_binding_and_fields(&self, leaf: &Leaf, log: &LogId) -> Result<(), ShareError> {
        if self.binding().is_some_and(|binding| binding != leaf.binding) {
            return Err(ShareError::Binding(leaf.kind));
        }

        match self {
            Self::Genesis(share) if share.copy > 1 || share.manifest.len() > LOG_MANIFEST_BYTES_MAX => {
                Err(ShareError::Genesis)
            }
            Self::Genesis(_) if leaf.binding.0 != log.0 => Err(ShareError::OtherLog),
            Self::KeyEpoch(share) if share.log_keys.is_none() && share.encryption_period.is_none() => {
                Err(ShareError::NothingChanges)
            }
            Self::Heads(share) => share.validate_heads(log),
            _ => Ok(()),
        }
    }
}

fn decode_share<T: Encode<()> + for<'b> Decode<'b, ()>>(leaf: &Leaf, share: &[u8]) -> Result<T, ShareError> {
    codec::decode(share, SHARE_BYTES_MAX).map_err(|error| ShareError::Codec(leaf.kind, error))
}

impl HeadsShare {
    fn validate_heads(&self, own: &LogId) -> Result<(), ShareError> {
        let ascending = self.heads.is_sorted_by(|a, b| a.log < b.log);
        let foreign = self.heads.iter().all(|head| head.log != *own);
        ensure(ascending && foreign && self.heads.len() <= HEADS_PER_LEAF_MAX, ShareError::Heads)
    }
}

/// Why the record of a public leaf is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ShareError {
    /// The share does not decode as the leaf's kind.
    #[error("malformed {0} record")]
    Codec(LeafKind, #[source] CodecError),
    /// A kind whose share is not public.
    #[error("a {0} leaf has no public record")]
    NotPublic(LeafKind),
    #[error("the binding field of the {0} leaf does not match its record")]
    Binding(LeafKind),
    /// Neither the first nor the second leaf of a log.
    #[error("GENESIS record has an invalid copy number or an oversized manifest")]
    Genesis,
    /// The manifest of another log.
    #[error("GENESIS record contains the manifest of a different log")]
    OtherLog,
    /// A KEY_EPOCH without a key.
    #[error("KEY_EPOCH record lists no new key")]
    NothingChanges,
    /// The heads are unsorted, duplicated or too many, or include the log itself.
    #[error("the logs in a HEADS record are unsorted or too many, or include the record's own log")]
    Heads,
}
