//! What the watcher remembers between runs, apart from rosters and Merkle trees.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LogId, PolicyDigest};
use cresset_protocol::log::heads::LogHead;
use minicbor::{Decode, Encode};

use crate::finding::FINDINGS_MAX;
use crate::quorum::RosterSpans;
use crate::silence::LogTimeline;

#[derive(Default, Encode, Decode)]
pub(super) struct WatchState {
    #[n(0)]
    pub(super) logs: BTreeMap<LogId, WatchedLog>,
    /// The time of each hub's newest signed bundle with its own current log, by domain.
    #[n(1)]
    pub(super) exports: BTreeMap<String, u64>,
    /// The files in the watched directories, by path.
    #[n(2)]
    pub(super) files: BTreeMap<String, SeenFile>,
    #[n(3)]
    pub(super) findings: Vec<WatchFinding>,
}

#[derive(Clone, Default, Encode, Decode)]
pub(super) struct WatchedLog {
    /// The checkpoint up to which the leaves are verified.
    #[n(0)]
    pub(super) verified: SizeAt,
    /// The largest size that the log has signed, with a time by which its hub had reached it.
    #[n(1)]
    pub(super) largest: SizeAt,
    /// The size in the newest bundle of the log's own hub.
    #[n(2)]
    pub(super) exported: SizeAt,
    /// The time of the checkpoint with the largest size.
    #[n(3)]
    pub(super) newest: u64,
    /// The newest head of each other log that this log has recorded.
    #[n(4)]
    pub(super) heads: BTreeMap<LogId, LogHead>,
    /// The sizes of other logs that this log has confirmed with the right root.
    #[n(5)]
    pub(super) confirms: BTreeMap<LogId, u64>,
    #[n(6)]
    pub(super) timeline: LogTimeline,
    #[n(7)]
    pub(super) is_closed: bool,
    #[n(8)]
    pub(super) private: PrivateProgress,
    /// Absent in the state of releases up to 0.5.0.
    #[n(9)]
    pub(super) roster_spans: Option<RosterSpans>,
}

/// Private records come only from the log's own hub, so they can lag behind the leaves.
#[derive(Clone, Default, Encode, Decode)]
pub(super) struct PrivateProgress {
    #[n(0)]
    pub(super) size: u64,
    #[n(1)]
    pub(super) policy: Option<Vec<PolicyDigest>>,
    #[n(2)]
    pub(super) releases: u64,
    /// Leaves without an opening. Reported once the watcher has caught up, because a later ERASE leaf may excuse them.
    #[n(3)]
    pub(super) unopened: BTreeSet<u64>,
}

#[derive(Clone, Copy, Default, Encode, Decode)]
pub(super) struct SizeAt {
    #[n(0)]
    pub(super) size: u64,
    #[n(1)]
    pub(super) time: u64,
}

#[derive(Encode, Decode)]
pub(super) struct SeenFile {
    /// Length and change time (seconds, nanoseconds). The file is read again when they differ.
    #[n(0)]
    pub(super) stamp: (u64, i64, i64),
    /// Why the file is not completely verified.
    #[n(1)]
    pub(super) problem: Option<String>,
    /// The file is also read again when one of these is met.
    #[n(2)]
    pub(super) waits_for: Vec<Prerequisite>,
}

/// What the watcher must have before it can use a part of a bundle.
#[derive(Clone, Copy, Encode, Decode)]
pub(super) enum Prerequisite {
    #[n(0)]
    Leaves(#[n(0)] LogId, #[n(1)] u64),
    #[n(1)]
    PrivateRecords(#[n(0)] LogId, #[n(1)] u64),
    #[n(2)]
    Roster(#[n(0)] u64),
    #[n(3)]
    Time(#[n(0)] u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(super) enum FindingKind {
    #[n(0)]
    Invalid,
    #[n(1)]
    Fork,
    #[n(2)]
    Rollback,
    #[n(3)]
    NotReplayed,
    #[n(4)]
    PastSilence,
    #[n(9)]
    ClockJump,
    // The remaining kinds describe the present. They are never stored, and end with their cause.
    #[n(5)]
    Waiting,
    #[n(6)]
    Silent,
    #[n(7)]
    Overdue,
    #[n(8)]
    ExpiredRoster,
}

#[derive(Clone, Encode, Decode)]
pub(super) struct WatchFinding {
    #[n(0)]
    pub(super) kind: FindingKind,
    /// A log's origin, a hub's domain, a file or `roster`.
    #[n(1)]
    pub(super) subject: String,
    #[n(2)]
    pub(super) what: String,
    /// When the watcher found it.
    #[n(3)]
    pub(super) time: u64,
}

impl WatchState {
    /// Stores a finding unless it is known. Each kind has its own limit, so that no flood can displace a fork.
    pub(super) fn add_finding(&mut self, new: WatchFinding) {
        // A new invalid file can have the name of one that the auditor has dismissed, so it gets the new time.
        if new.kind == FindingKind::Invalid {
            self.findings.retain(|old| old.kind != new.kind || old.subject != new.subject || old.what != new.what);
        }

        let alike = || self.findings.iter().enumerate().filter(|(_, old)| old.kind == new.kind);
        if alike().any(|(_, old)| old.subject == new.subject && old.what == new.what) {
            return;
        }

        let oldest = alike().nth_back(FINDINGS_MAX - 1).map(|(position, _)| position);
        if let Some(position) = oldest {
            self.findings.remove(position);
        }
        self.findings.push(new);
    }
}
