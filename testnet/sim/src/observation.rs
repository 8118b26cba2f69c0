//! Observations that hubs report, for the invariant checks and the failure trace.

use std::fmt;

use cresset_protocol::ids::{NodeHash, TreeSize};
use cresset_protocol::log::writer::{AppendOutcome, GateOpenReason, Head};
use cresset_protocol::sync::engine::ProtocolViolation;
use cresset_protocol::sync::heartbeat::DueLeaf;

use super::crash::CrashPoint;
use super::founding::HubNo;

/// One thing that happened at a hub.
#[derive(Clone, Debug)]
pub(super) enum HubObservation {
    Started,
    Stopped,
    /// Power failed around a command of the writer.
    Crashed(CrashPoint),
    /// The writer may sign.
    GateOpened(GateOpenReason),
    /// A note is on disk, and from now on others may see it.
    Released {
        size: u64,
        leaves: usize,
        forks: bool,
    },
    /// These leaves were acknowledged to a publisher.
    Promised {
        leaves: Vec<NodeHash>,
        answer: AppendOutcome,
    },
    /// An acknowledgement gave the wrong leaf index.
    Misplaced {
        first: u64,
    },
    /// A heartbeat leaf is in the log.
    Beat(DueLeaf),
    /// A peer holds more of this hub's log than its disk.
    Behind {
        peer: HubNo,
        head: Head,
    },
    /// The log was pulled back from a peer.
    PulledBack {
        from: u64,
        to: u64,
    },
    /// A peer holds a history of this hub's log that contradicts its disk.
    Contradicted {
        peer: HubNo,
        head: Head,
    },
    /// The neighbours' responses did not complete the start-up check, so the hub asks all hubs.
    Waits,
    /// The fence names a head that neither the disk nor the peers hold.
    Unaccounted(Head),
    /// The fence was moved by another process.
    Halted,
    /// A neighbour is said to have broken the protocol.
    Accused {
        peer: HubNo,
        what: ProtocolViolation,
    },
    /// A fork is proven, and the log is trusted only up to size `at`.
    Convicted {
        log: HubNo,
        at: TreeSize,
    },
    /// Verified leaves that their log never released.
    Invented(HubNo),
    /// Verified leaves do not start where the stored mirror ends.
    Disjoint {
        log: HubNo,
        held: u64,
        first: u64,
    },
    /// The wall clock was set.
    ClockSet(i64),
    /// The database was replaced by an old copy.
    Restored {
        size: u64,
        with_fence: bool,
    },
    /// A second process began to write the same log.
    TwinStarted,
    TwinStopped,
    /// The hub became malicious.
    Lies(&'static str),
}

impl fmt::Display for HubObservation {
    /// Describes what a simulated hub did, as the rest of a trace line that begins with the hub's name. Developers
    /// read the trace when a run fails. In its words, a leaf is a log entry, a head is a signed state of a log, and
    /// the fence records each head before it is signed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started => f.write_str("starts"),
            Self::Stopped => f.write_str("stops"),
            Self::Crashed(point) => write!(f, "loses power {point}"),

            // Writing its own log.
            Self::GateOpened(opening) => write!(f, "may sign ({opening:?})"),
            Self::Released { size, leaves, forks } => {
                let how = if *forks { ", which CONTRADICTS an earlier head" } else { "" };
                write!(f, "releases head {size} over {leaves} new leaves{how}")
            }
            Self::Promised { leaves, answer } => write!(f, "answers {answer:?} for {} leaves", leaves.len()),
            Self::Misplaced { first } => write!(f, "promised index {first} to leaves that are elsewhere"),
            Self::Beat(due) => write!(f, "logged its {due:?}"),

            // Checking and recovering its own log.
            Self::Behind { peer, head } => write!(f, "learns from {peer} that its own log has reached {}", head.size),
            Self::PulledBack { from, to } => write!(f, "recovered its log from {from} to {to} leaves"),
            Self::Contradicted { peer, head } => write!(f, "is CONTRADICTED by {peer} at {}", head.size),
            Self::Waits => f.write_str("is not allowed to sign yet and asks everybody"),
            Self::Unaccounted(head) => write!(f, "misses head {} that its fence names", head.size),
            Self::Halted => f.write_str("finds its fence moved and halts"),

            // Copying other hubs' logs.
            Self::Accused { peer, what } => write!(f, "accuses {peer}: {what:?}"),
            Self::Convicted { log, at } => write!(f, "proves a fork in the log of {log} and freezes it at {at}"),
            Self::Invented(log) => write!(f, "took leaves that {log} never released"),
            Self::Disjoint { log, held, first } => write!(f, "extends {held} leaves of {log} from {first}"),

            // Faults that the simulation has injected.
            Self::ClockSet(seconds) => write!(f, "has its clock set by {seconds} s"),
            Self::Restored { size, with_fence } => {
                write!(f, "gets an old database of {size} leaves, fence {}", if *with_fence { "too" } else { "kept" })
            }
            Self::TwinStarted => f.write_str("has a second process with its key"),
            Self::TwinStopped => f.write_str("stops its second process"),
            Self::Lies(how) => write!(f, "lies: {how}"),
        }
    }
}
