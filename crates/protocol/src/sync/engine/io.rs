//! The inputs and outputs of the sync engine.

use std::sync::Arc;

use crate::ids::{HubId, LeafIndex, LogId, NodeHash, TreeSize};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::entry::CheckedEntry;
use crate::log::evidence::{EvidenceShare, LeafPath};
use crate::log::heads::LogHead;
use crate::log::merkle::{Frontier, NodeSource, root_of};
use crate::sync::announcement::{AnnouncementError, InlineEnvelope, VerifiedAnnouncement};
use crate::sync::comparison::WantedNote;
use crate::sync::directory::LogDirectory;

/// Identifies a gossip message, so that its validation result can be reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub [u8; 32]);

/// Read access to the stored Merkle trees of the hub's own log and its mirrors.
pub trait StoredLogTrees {
    /// Nodes over the stored leaves of a log; `None` if there are none.
    fn tree(&self, log: &LogId) -> Option<Box<dyn NodeSource + '_>>;

    /// The root over the first `size` leaves of a log, or `None` if fewer are stored.
    fn root(&self, log: &LogId, size: TreeSize) -> Option<NodeHash> {
        root_of(&*self.tree(log)?, size).ok()
    }

    /// The subset of `heads` that contradicts the stored logs.
    fn contradicted(&self, heads: &[LogHead]) -> Vec<LogHead> {
        let differs = |head: &&LogHead| self.root(&head.log, head.size).is_some_and(|root| root != head.root);
        heads.iter().filter(differs).copied().collect()
    }
}

/// An event for the sync engine.
#[derive(Clone, Debug)]
pub enum SyncEngineInput {
    /// A roster was accepted.
    Directory(Arc<LogDirectory>),
    /// A full session with a hub began.
    PeerUp(HubId),
    /// The session with a hub ended.
    PeerDown(HubId),
    /// A gossip message came in through `from`, which need not be its origin.
    Announcement {
        /// The neighbour.
        from: HubId,
        /// Its gossip id.
        id: MessageId,
        bytes: Vec<u8>,
    },
    /// An announcement that the caller has already verified on behalf of several engines.
    Examined {
        /// The neighbour.
        from: HubId,
        /// Its gossip id.
        id: MessageId,
        /// The verification result.
        examined: Box<AnnouncementCheck>,
    },
    /// A peer's unverified heads that differ from the local ones.
    Heads {
        /// The peer.
        from: HubId,
        /// Size and root per log.
        heads: Vec<LogHead>,
    },
    /// A peer's response to [`SyncEngineOutput::AskNotes`].
    Notes {
        /// The peer.
        from: HubId,
        /// The signed checkpoint of each log.
        notes: Vec<(LogId, String)>,
    },
    /// A peer's response to [`SyncEngineOutput::AskPath`].
    Path {
        /// The peer.
        from: HubId,
        log: LogId,
        index: LeafIndex,
        /// The inclusion proof, or `None` if the peer does not have that history.
        path: Option<LeafPath>,
    },
    /// A batch of log entries that arrived for a running fetch.
    Package {
        /// The peer.
        from: HubId,
        log: LogId,
        /// An encoded [`crate::log::package::Package`].
        bytes: Vec<u8>,
    },
    /// A fetch ended, completely or not.
    FetchEnded {
        /// The peer.
        from: HubId,
        log: LogId,
    },
    /// A timer tick. Send one at least every few seconds.
    Tick,
}

/// The result of [`Announcement::verify`](crate::sync::announcement::Announcement::verify). It depends only on the message and the
/// directory, so engines with the same directory can share it.
#[derive(Clone, Debug)]
pub struct AnnouncementCheck {
    /// The log id in the message.
    pub log: LogId,
    pub result: Result<VerifiedAnnouncement, AnnouncementError>,
}

/// A command from the sync engine to its caller.
#[derive(Clone, Debug)]
pub enum SyncEngineOutput {
    /// Tell gossip what to do with a message.
    Report {
        id: MessageId,
        /// The neighbour that it came through.
        from: HubId,
        verdict: GossipVerdict,
    },
    /// Compare heads with a peer (`sync::comparison`).
    AskHeads(HubId),
    /// Request signed checkpoints from a peer.
    AskNotes {
        peer: HubId,
        /// The checkpoints to request, at most `NOTES_PER_REQUEST_MAX`.
        wanted: Vec<WantedNote>,
    },
    /// Request a range of log entries from a peer, with proofs that they belong to the tree of size `head`.
    Fetch {
        peer: HubId,
        log: LogId,
        /// First index.
        from: LeafIndex,
        /// End, exclusive.
        to: LeafIndex,
        /// Size of the head that the packages must lead to.
        head: TreeSize,
    },
    /// Store a verified extension of a mirror, atomically.
    Commit(Box<MirrorCommit>),
    /// A peer reported a head of this hub's own log. Pass it to the writer's start-up check.
    OwnHead {
        /// The peer.
        from: HubId,
        log: LogId,
        /// The head, both signatures verified.
        head: Box<SignedCheckpoint>,
    },
    /// A peer broke the protocol.
    Misbehaviour {
        peer: HubId,
        /// The kind of violation, for logging and peer scoring.
        what: ProtocolViolation,
    },
    /// Request a leaf's inclusion proof in the tree with this size and root.
    AskPath {
        peer: HubId,
        log: LogId,
        index: LeafIndex,
        size: TreeSize,
        /// The tree's root, which identifies the history.
        root: NodeHash,
    },
    /// A log has forked. Store the evidence and alert the operators. If it is this hub's log, stop signing.
    Convicted {
        /// The size at which the log is frozen.
        at: TreeSize,
        /// The proof, which includes the log id.
        evidence: Box<EvidenceShare>,
    },
    /// Write an EVIDENCE leaf for the earliest known fork of a log, unless it is already logged.
    Testify(Box<EvidenceShare>),
}

/// What gossip does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GossipVerdict {
    /// Forward.
    Accept,
    /// Drop silently.
    Ignore,
    /// Drop and score the sender down.
    Reject,
}

/// Ways for a peer to break the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProtocolViolation {
    /// A gossip message that is invalid under any roster.
    Announcement,
    /// A head that does not verify.
    Head,
    /// A package that does not verify.
    Package,
    /// A package that nobody asked for.
    Unsolicited,
}

/// A verified extension of a mirror.
#[derive(Clone, Debug)]
pub struct MirrorCommit {
    pub log: LogId,
    /// Index of the first entry; the mirror's size before.
    pub first: LeafIndex,
    pub entries: Vec<CheckedEntry>,
    /// The mirror's frontier after them.
    pub frontier: Frontier,
    /// The checkpoint that covers the entries. If it is larger than the frontier, their consistency has been verified.
    pub checkpoint: Arc<SignedCheckpoint>,
    /// Inline envelopes, each checked against its header.
    pub inline: Vec<InlineEnvelope>,
}

/// The persisted state of a mirror.
#[derive(Clone, Debug)]
pub struct MirrorState {
    /// Frontier of the stored leaves.
    pub frontier: Frontier,
    /// The largest checkpoint that the stored leaves are known to be consistent with.
    pub head: Option<SignedCheckpoint>,
}
