//! What hubs say to each other inside a session (`protocol-spec/07-transport.md`), as wire types.
//!
//! Packages, notes and envelopes ride inside as the bytes that their own chapters define; this module neither reads nor
//! verifies them.

use cresset_protocol::ids::{
    HeaderDigest, LeafIndex, LogId, NodeHash, ObjectUuid, PolicyDigest, RosterDigest, RosterVersion, TreeSize,
    UnixSeconds,
};
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::sync::comparison::{Comparison, Stretch, WantedNote};
use minicbor::{Decode, Encode};

/// Request of `/cresset/log/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LogRequest {
    /// What the peer holds of the logs in a range, compared with what the asker holds.
    #[n(0)]
    Heads(#[n(0)] Stretch),
    /// The newest note of one log.
    #[n(1)]
    Checkpoint(#[n(0)] LogId),
    /// Notes of several logs, each the newest or of a given size.
    #[n(2)]
    Notes(#[n(0)] Vec<WantedNote>),
    /// One leaf of a tree, with its inclusion proof.
    #[n(3)]
    Path(#[n(0)] PathRequest),
}

/// A leaf in a tree of a given size and root: a peer with another history of the log has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PathRequest {
    /// The log.
    #[n(0)]
    pub log: LogId,
    /// The leaf.
    #[n(1)]
    pub index: LeafIndex,
    /// Size of the tree.
    #[n(2)]
    pub size: TreeSize,
    /// Its root.
    #[n(3)]
    pub root: NodeHash,
}

/// Answer of `/cresset/log/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LogResponse {
    /// To [`LogRequest::Heads`].
    #[n(0)]
    Heads(#[n(0)] Comparison),
    /// To [`LogRequest::Checkpoint`].
    #[n(1)]
    Checkpoint(#[n(0)] Head),
    /// To [`LogRequest::Notes`]: those that the peer has.
    #[n(2)]
    Notes(#[n(0)] Vec<Head>),
    /// The request is refused.
    #[n(3)]
    Refused(#[n(0)] Refusal),
    /// To [`LogRequest::Path`].
    #[n(4)]
    Path(#[n(0)] LeafPath),
}

/// A signed note of a log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Head {
    /// The log.
    #[n(0)]
    pub log: LogId,
    /// Canonical note, C2SP form.
    #[n(1)]
    pub note: String,
}

/// Request of `/cresset/roster/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RosterRequest {
    /// The versions after this one, ascending.
    #[n(0)]
    After(#[n(0)] RosterVersion),
    /// Newer versions than the peer's, ascending.
    #[n(1)]
    Push(#[n(0)] Vec<SignedRoster>),
    /// Officers' suspensions.
    #[n(2)]
    Suspensions(#[n(0)] Vec<SignedSuspension>),
    /// The consortium's policy bundle with this digest.
    #[n(3)]
    Policy(#[n(0)] PolicyDigest),
}

/// Answer of `/cresset/roster/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RosterResponse {
    /// To [`RosterRequest::After`]; as many as fit, at least one if there is one.
    #[n(0)]
    Rosters(#[n(0)] Vec<SignedRoster>),
    /// To [`RosterRequest::Push`] and [`RosterRequest::Suspensions`]: where the roster stands now.
    #[n(1)]
    Standing(#[n(0)] RosterStanding),
    /// The request is refused.
    #[n(2)]
    Refused(#[n(0)] Refusal),
    /// To [`RosterRequest::Policy`]: its canonical bytes.
    #[n(3)]
    Policy(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
}

/// A hub's membership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterStanding {
    /// Version of the roster in force there.
    #[n(0)]
    pub version: RosterVersion,
    /// Its digest.
    #[n(1)]
    pub digest: RosterDigest,
    /// Digest of the current suspensions and roster conflicts; `None` if there are none.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub kept_out: Option<[u8; 32]>,
}

/// First frame of `/cresset/entries/1`: asks for packages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EntriesRequest {
    /// The log.
    #[n(0)]
    pub log: LogId,
    /// First index wanted.
    #[n(1)]
    pub from: LeafIndex,
    /// End, exclusive.
    #[n(2)]
    pub to: LeafIndex,
    /// Size of the tree that the packages' proofs lead to.
    #[n(3)]
    pub head: TreeSize,
}

/// First frame of `/cresset/envelopes/1`: asks for ranges of envelopes.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EnvelopesRequest {
    /// The ranges, answered in this order.
    #[n(0)]
    pub ranges: Vec<EnvelopeRange>,
}

/// A range of one envelope's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EnvelopeRange {
    /// Digest of its header.
    #[n(0)]
    pub header: HeaderDigest,
    /// First byte.
    #[n(1)]
    pub offset: u64,
    /// Bytes wanted at most.
    #[n(2)]
    pub length: u64,
}

/// Frame before the bytes of one range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RangeHead {
    /// Size of the whole envelope; absent if refused.
    #[n(0)]
    pub total: Option<u64>,
    /// Bytes that follow.
    #[n(1)]
    pub length: u64,
    /// Why there are none.
    #[n(2)]
    pub refusal: Option<Refusal>,
}

/// First frame of `/cresset/deliver/1`: a leaf for its recipient, with everything that proves it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DeliveryHead {
    /// The origin's log.
    #[n(0)]
    pub log: LogId,
    /// The leaf's index.
    #[n(1)]
    pub index: LeafIndex,
    /// The leaf.
    #[n(2)]
    pub leaf: Leaf,
    /// Envelope header in wire form.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub header: Vec<u8>,
    /// Note of a checkpoint that covers the leaf.
    #[n(4)]
    pub note: String,
    /// Inclusion proof of the leaf under that checkpoint.
    #[n(5)]
    pub proof: Vec<NodeHash>,
    /// Envelope bytes that follow. Zero: too large for a delivery, to be fetched in ranges.
    #[n(6)]
    pub envelope_bytes: u64,
}

/// A delivery as it arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Its first frame.
    pub head: DeliveryHead,
    /// The envelope; empty if it is to be fetched.
    pub envelope: Vec<u8>,
}

/// The response to a delivery. It only empties the sender's outbox; provable receipts are in slot leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DeliveryAck {
    /// Durable at the recipient.
    #[n(0)]
    Stored,
    /// Was there before.
    #[n(1)]
    Known,
    /// Durable, and the envelope is to be fetched.
    #[n(2)]
    WillFetch,
}

/// Views in one request of `/cresset/receipts/1`.
pub const RECEIPTS_PER_REQUEST_MAX: usize = 512;

/// Request of `/cresset/receipts/1`: what became of views that the asking hub has withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ReceiptsRequest {
    /// Their leaves, answered in this order.
    #[n(0)]
    pub views: Vec<(LogId, LeafIndex)>,
}

/// What a hub says of its copy of a withdrawn view, from the most to the least reassuring. The proof is in its slot leaves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(flat)]
pub enum Receipt {
    /// It never stored the object, and no longer relays its envelope.
    #[n(0)]
    NoCopy,
    /// Destroyed at this time.
    #[n(1)]
    Destroyed(#[n(0)] UnixSeconds),
    /// Kept and not served, because the class of the withdrawal asks no more.
    #[n(2)]
    Revoked,
    /// Not served, and to be destroyed at this time.
    #[n(3)]
    Scheduled(#[n(0)] UnixSeconds),
    /// Not served; a person decides whether it is destroyed.
    #[n(4)]
    AwaitsPerson,
    /// Not served, and kept on this legal ground.
    #[n(5)]
    Held(#[n(0)] String),
    /// The withdrawal has not arrived there.
    #[n(6)]
    Unaware,
}

/// Request of `/cresset/attachments/1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AttachmentRequest {
    /// The attachment's manifest.
    #[n(0)]
    pub object: ObjectUuid,
    /// The chunks; if absent, the digests of all chunks.
    #[n(1)]
    pub chunks: Option<ChunkRange>,
}

/// Consecutive chunks of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct ChunkRange {
    /// Number of the first, from 0.
    #[n(0)]
    pub first: u32,
    /// How many.
    #[n(1)]
    pub count: u32,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum Refusal {
    /// No such log, checkpoint, entries or envelope here.
    #[n(0)]
    #[error("the peer does not hold it")]
    NotFound,
    /// Beyond a limit, or contradictory.
    #[n(1)]
    #[error("the peer finds the request invalid")]
    Invalid,
    /// Over the peer's rate limit, or the peer is overloaded.
    #[n(2)]
    #[error("the peer is busy")]
    Busy,
    /// The header's relay rule or the recipient list forbids it.
    #[n(3)]
    #[error("the peer may not hand it to us")]
    NotAllowed,
    /// What was sent does not verify.
    #[n(4)]
    #[error("the peer found that it does not verify")]
    DoesNotVerify,
    /// The peer failed; worth another try.
    #[n(5)]
    #[error("the peer failed")]
    Failed,
}

#[cfg(test)]
#[path = "messages_tests.rs"]
mod tests;
