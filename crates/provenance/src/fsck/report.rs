//! The options, progress and results of a store check.

use std::fmt;
use std::ops::Range;

use cresset_protocol::ids::{ConsortiumId, LogId, TreeSize};

use crate::error::StoreError;
use crate::logs::StoredHead;

/// The problems found by a store check, and the number of items checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FsckReport {
    /// What is wrong, by log and range.
    pub findings: Vec<StoreFinding>,
    /// Leaves hashed.
    pub leaves: u64,
    /// Heads compared with the tree.
    pub heads: u64,
    /// Number of commitment openings checked against their leaves.
    pub openings: u64,
    /// Envelopes compared with their headers.
    pub envelopes: u64,
    /// Objects checked.
    pub objects: u64,
}

/// One problem found in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFinding {
    /// The affected log, if any.
    pub log: Option<LogId>,
    /// The affected part of the store.
    pub part: StorePart,
    /// The affected leaves.
    pub range: Option<Range<u64>>,
    pub fault: DamageKind,
    /// How the data can be recovered.
    pub remedy: RepairAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorePart {
    /// Leaves and headers.
    Leaves,
    /// Commitment openings: the records that the leaves commit to.
    Openings,
    /// Auditor-only data of leaves, such as policy decision tables.
    AuditParts,
    /// Tiles and the tree's right edge.
    Tiles,
    /// Signed heads.
    Heads,
    /// Indexes of leaves and headers.
    Indexes,
    /// Encrypted envelopes.
    Envelopes,
    /// Objects and their payloads.
    Objects,
    /// Any other family of rows, by name.
    Rows(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamageKind {
    /// The data cannot be read back as it was written.
    Unreadable,
    /// The data is missing.
    Missing,
    /// The data is inconsistent with related data.
    Wrong,
}

/// How damaged data can be recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairAction {
    /// Recompute it from other stored data.
    Compute,
    /// Fetch it from peers and verify it against the stored tree.
    Fetch,
    /// Truncate the log to this size, and fetch the rest from peers.
    CutBack(TreeSize),
    /// Fetch and decrypt its envelope again.
    Receive,
    /// Restore it from a backup.
    Backup,
}

impl FsckReport {
    /// Adds a finding, or widens the last one if this one continues it.
    pub(super) fn add_or_extend_finding(&mut self, finding: StoreFinding) {
        if let Some(last) = self.findings.last_mut()
            && (last.log, last.part, last.fault, last.remedy)
                == (finding.log, finding.part, finding.fault, finding.remedy)
            && let (Some(range), Some(next)) = (&mut last.range, &finding.range)
            && range.end == next.start
        {
            range.end = next.end;
            return;
        }
        self.findings.push(finding);
    }
}

impl StoreFinding {
    /// A finding that concerns no particular log.
    pub(super) const fn new(part: StorePart, fault: DamageKind, remedy: RepairAction) -> Self {
        Self { log: None, part, range: None, fault, remedy }
    }

    /// Rows that were dropped and that nothing here can replace.
    pub(super) const fn for_lost_rows(family: &'static str) -> Self {
        Self::new(StorePart::Rows(family), DamageKind::Unreadable, RepairAction::Backup)
    }

    /// Leaves of this hub's log that were acknowledged, never signed, and cannot be read: no hub has them.
    pub(super) const fn for_lost_unsigned_leaves(own: LogId, range: Range<u64>) -> Self {
        let missing = Self::new(StorePart::Leaves, DamageKind::Missing, RepairAction::Backup);
        Self { log: Some(own), range: Some(range), ..missing }
    }

    pub(super) fn from_read_error(family: &'static str, fault: &StoreError) -> Self {
        Self { fault: DamageKind::from_error(fault), ..Self::for_lost_rows(family) }
    }
}

impl DamageKind {
    pub(super) const fn from_error(fault: &StoreError) -> Self {
        match fault {
            StoreError::Gap { .. } => Self::Missing,
            StoreError::Inconsistent { .. } => Self::Wrong,
            _ => Self::Unreadable,
        }
    }
}

impl fmt::Display for StorePart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leaves => "leaves",
            Self::Openings => "openings",
            Self::AuditParts => "audit parts",
            Self::Tiles => "tiles",
            Self::Heads => "signed heads",
            Self::Indexes => "indexes",
            Self::Envelopes => "envelopes",
            Self::Objects => "objects",
            Self::Rows(family) => family,
        })
    }
}

impl fmt::Display for DamageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreadable => "unreadable",
            Self::Missing => "missing",
            Self::Wrong => "wrong",
        })
    }
}

impl fmt::Display for RepairAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compute => f.write_str("computed from the leaves"),
            Self::Fetch => f.write_str("fetched from peers and compared with the signed tree"),
            Self::CutBack(size) => write!(f, "log cut back to {size} leaves; peers have the rest"),
            Self::Receive => f.write_str("received again from its envelope"),
            Self::Backup => f.write_str("only a backup has it"),
        }
    }
}

/// Parameters of a store check.
pub struct FsckOptions<'a> {
    pub consortium: ConsortiumId,
    /// The log that this hub writes.
    pub own: LogId,
    /// Returns whether a checkpoint is signed by the keys that the roster lists for its log.
    pub is_signed: &'a (dyn Fn(&LogId, &StoredHead) -> bool + Sync),
    /// Called with progress updates.
    pub progress: &'a (dyn Fn(FsckProgress<'_>) + Sync),
}

/// The progress of a store check.
#[derive(Clone, Copy, Debug)]
pub struct FsckProgress<'a> {
    /// The part being checked: a log's origin, `envelopes`, `objects` or `indexes`.
    pub part: &'a str,
    /// Leaves, envelopes or objects seen.
    pub done: u64,
    /// The total, if known in advance.
    pub total: Option<u64>,
}
