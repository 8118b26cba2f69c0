//! Wire types of the messages exchanged within a session (`protocol-spec/07-transport.md`).
//!
//! Packages, notes and envelopes are carried as opaque bytes; this module neither parses nor verifies them.

use cresset_protocol::ids::{
    HeaderDigest, LeafIndex, LogId, NodeHash, ObjectUuid, PolicyDigest, RosterDigest, RosterVersion, TreeSize,
    UnixSeconds,
};
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::sync::comparison::{HeadRangeDigest, HeadsComparison, WantedNote};
use minicbor::{Decode, Encode};

/// Request of `/cresset/log/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LogRequest {
    /// Compares the peer's heads for a range of logs with the requester's.
    #[n(0)]
    Heads(#[n(0)] HeadRangeDigest),
    /// Requests the newest signed checkpoint of one log.
    #[n(1)]
    Checkpoint(#[n(0)] LogId),
    /// Requests signed checkpoints of several logs, each the newest or at a given tree size.
    #[n(2)]
    Notes(#[n(0)] Vec<WantedNote>),
    /// One leaf of a tree, with its inclusion proof.
    #[n(3)]
    Path(#[n(0)] PathRequest),
}

/// Requests a leaf of the tree with the given size and root. A peer with a different history of the log cannot serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PathRequest {
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub index: LeafIndex,
    #[n(2)]
    pub size: TreeSize,
    /// Root hash of the tree.
    #[n(3)]
    pub root: NodeHash,
}

/// Response of `/cresset/log/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum LogResponse {
    /// Response to [`LogRequest::Heads`].
    #[n(0)]
    Heads(#[n(0)] HeadsComparison),
    /// Response to [`LogRequest::Checkpoint`].
    #[n(1)]
    Checkpoint(#[n(0)] Head),
    /// Response to [`LogRequest::Notes`], omitting notes that the peer does not have.
    #[n(2)]
    Notes(#[n(0)] Vec<Head>),
    #[n(3)]
    Refused(#[n(0)] RequestRejection),
    /// Response to [`LogRequest::Path`].
    #[n(4)]
    Path(#[n(0)] LeafPath),
}

/// A log's checkpoint as a signed note.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Head {
    #[n(0)]
    pub log: LogId,
    /// The signed checkpoint, in canonical C2SP signed-note format.
    #[n(1)]
    pub note: String,
}

/// Request of `/cresset/roster/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RosterRequest {
    /// Requests the rosters after this version, in ascending order.
    #[n(0)]
    After(#[n(0)] RosterVersion),
    /// Pushes rosters newer than the peer's, in ascending order.
    #[n(1)]
    Push(#[n(0)] Vec<SignedRoster>),
    /// Pushes hub suspensions signed by officers.
    #[n(2)]
    Suspensions(#[n(0)] Vec<SignedSuspension>),
    /// The consortium's policy bundle with this digest.
    #[n(3)]
    Policy(#[n(0)] PolicyDigest),
}

/// Response of `/cresset/roster/1`.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum RosterResponse {
    /// Response to [`RosterRequest::After`]: as many rosters as fit, and at least one if any exists.
    #[n(0)]
    Rosters(#[n(0)] Vec<SignedRoster>),
    /// Response to [`RosterRequest::Push`] and [`RosterRequest::Suspensions`]: the resulting roster state.
    #[n(1)]
    Standing(#[n(0)] PeerRosterState),
    #[n(2)]
    Refused(#[n(0)] RequestRejection),
    /// Response to [`RosterRequest::Policy`]: the bundle's canonical bytes.
    #[n(3)]
    Policy(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
}

/// A hub's membership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PeerRosterState {
    /// Version of the hub's current roster.
    #[n(0)]
    pub version: RosterVersion,
    #[n(1)]
    pub digest: RosterDigest,
    /// Digest of the current suspensions and roster conflicts; `None` if there are none.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub kept_out: Option<[u8; 32]>,
}

/// First frame of `/cresset/entries/1`: requests a range of log entries, in batches with proofs (packages).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EntriesRequest {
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
    #[n(0)]
    pub header: HeaderDigest,
    /// First byte.
    #[n(1)]
    pub offset: u64,
    /// Maximum number of bytes to return.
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
    /// The reason, if the range was rejected.
    #[n(2)]
    pub refusal: Option<RequestRejection>,
}

/// First frame of `/cresset/deliver/1`: a leaf for its recipient, with everything that proves it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DeliveryHead {
    /// The origin's log.
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub index: LeafIndex,
    #[n(2)]
    pub leaf: Leaf,
    /// Envelope header in wire form.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub header: Vec<u8>,
    /// A signed checkpoint (C2SP note) that covers the leaf.
    #[n(4)]
    pub note: String,
    /// Inclusion proof of the leaf under that checkpoint.
    #[n(5)]
    pub proof: Vec<NodeHash>,
    /// Number of envelope bytes that follow. Zero if the envelope is too large to deliver and must be fetched in ranges.
    #[n(6)]
    pub envelope_bytes: u64,
}

/// A leaf and its envelope, sent directly to a recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The first frame: the leaf, the envelope header and the inclusion proof.
    pub head: DeliveryHead,
    /// The envelope; empty if it is to be fetched.
    pub envelope: Vec<u8>,
}

/// The response to a delivery, which lets the sender stop retrying. It proves nothing: signed receipts are in the recipient's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DeliveryAck {
    /// The recipient has stored the delivery durably.
    #[n(0)]
    Stored,
    /// The recipient already had it.
    #[n(1)]
    Known,
    /// The leaf is stored durably, and the recipient will fetch the envelope.
    #[n(2)]
    WillFetch,
}

/// Maximum number of withdrawn views (per-recipient copies of an object) in one `/cresset/receipts/1` request.
pub const RECEIPTS_PER_REQUEST_MAX: usize = 512;

/// Request of `/cresset/receipts/1`: asks what the peer did with its copies of objects that the requester has withdrawn.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ReceiptsRequest {
    /// The log leaves that published the withdrawn copies. Receipts are returned in the same order.
    #[n(0)]
    pub views: Vec<(LogId, LeafIndex)>,
}

/// What a hub did with its copy of a withdrawn object, from most to least complete removal. The signed proof is in its log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(flat)]
pub enum Receipt {
    /// The hub never stored the object, and no longer relays its envelope.
    #[n(0)]
    NoCopy,
    /// Destroyed at this time.
    #[n(1)]
    Destroyed(#[n(0)] UnixSeconds),
    /// Kept but not served, because the withdrawal class does not require destruction.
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
    /// The hub has not received the withdrawal.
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
    /// Zero-based index of the first chunk.
    #[n(0)]
    pub first: u32,
    /// Number of chunks.
    #[n(1)]
    pub count: u32,
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, thiserror::Error)]
#[cbor(index_only)]
pub enum RequestRejection {
    /// No such log, checkpoint, entries or envelope here.
    #[n(0)]
    #[error("the peer does not have the requested data")]
    NotFound,
    /// The request exceeds a limit or is inconsistent.
    #[n(1)]
    #[error("the peer rejected the request as invalid")]
    Invalid,
    /// Over the peer's rate limit, or the peer is overloaded.
    #[n(2)]
    #[error("the peer is busy")]
    Busy,
    /// The header's relay rule or the recipient list forbids it.
    #[n(3)]
    #[error("the peer is not allowed to send us this data")]
    NotAllowed,
    /// The submitted data failed verification.
    #[n(4)]
    #[error("the data failed verification at the peer")]
    DoesNotVerify,
    /// An internal error at the peer. The request may be retried.
    #[n(5)]
    #[error("the peer had an internal error")]
    Failed,
}

#[cfg(test)]
#[path = "messages_tests.rs"]
mod tests;
