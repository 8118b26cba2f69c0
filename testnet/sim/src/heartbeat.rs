//! Builds the leaves that the real `Heartbeat` state machine requests, as the node does.

use std::collections::VecDeque;

use cresset_protocol::ids::{Binding, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::HEADS_PER_LEAF_MAX;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::public::{HeadsShare, PublicShare};
use cresset_protocol::log::record::{Blinding, Opening};
use cresset_protocol::suite::Suite;
use cresset_protocol::sync::heartbeat::{DueLeaf, Heartbeat};

use super::founding::{CONSORTIUM, HubNo};
use super::random::SeededRandom;

/// A heartbeat leaf on its way into the log.
pub(super) enum HeartbeatLeaf {
    /// HEADS, and the table after it.
    Heads(HeadsTable),
    /// A slot leaf, with the slot's start time.
    Slot(UnixSeconds),
}

impl HeartbeatLeaf {
    pub(super) const fn to_due_leaf(&self) -> DueLeaf {
        match self {
            Self::Heads(_) => DueLeaf::Heads,
            Self::Slot(start) => DueLeaf::Slot { start: *start },
        }
    }
}

/// The heartbeat's pending leaves, and the heads that it has confirmed so far.
pub(super) struct SimHeartbeat {
    heartbeat: Heartbeat,
    table: HeadsTable,
    overdue: VecDeque<DueLeaf>,
    writing: bool,
}

impl SimHeartbeat {
    /// Resumes from the own log's leaves.
    pub(super) fn resume<'e>(
        hub: HubNo,
        entries: impl Iterator<Item = &'e Entry>,
        last_slot: Option<UnixSeconds>,
    ) -> Self {
        let mut table = HeadsTable::new();
        entries.for_each(|entry| apply_heads_leaf(&mut table, hub, entry));
        Self { heartbeat: Heartbeat::resume(None, last_slot), table, overdue: VecDeque::new(), writing: false }
    }

    /// Records that another log grew by a leaf that needs confirming.
    pub(super) fn record_peer_log_growth(&mut self, now: UnixSeconds) {
        self.heartbeat.noteworthy_change(now);
    }

    pub(super) fn queue_due_leaves(&mut self, now: UnixSeconds) {
        for due in self.heartbeat.tick(now) {
            if !self.overdue.contains(&due) {
                self.overdue.push_back(due);
            }
        }
    }

    /// The next leaf to write, if none is on its way.
    pub(super) fn begin_next_due_leaf(
        &mut self,
        hub: HubNo,
        now: UnixSeconds,
        heads: impl Iterator<Item = LogHead>,
        random: &mut SeededRandom,
    ) -> Option<(Entry, HeartbeatLeaf)> {
        if self.writing {
            return None;
        }
        let due = self.overdue.front()?;
        self.writing = true;

        Some(match due {
            DueLeaf::Heads => self.build_heads_leaf(hub, now, heads, random),
            DueLeaf::Slot { start } => (random_private_entry(now, random), HeartbeatLeaf::Slot(*start)),
        })
    }

    /// Builds the leaf that confirms those of `heads` that have moved since the last such leaf.
    fn build_heads_leaf(
        &self,
        hub: HubNo,
        now: UnixSeconds,
        heads: impl Iterator<Item = LogHead>,
        random: &mut SeededRandom,
    ) -> (Entry, HeartbeatLeaf) {
        // Work on a copy: the table changes only once the leaf has been written.
        let mut table = self.table.clone();
        let heads = table.name_moved(heads, HEADS_PER_LEAF_MAX);
        let share = PublicShare::Heads(HeadsShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            heads,
            roster_version: RosterVersion(1),
            roster_digest: RosterDigest([1; 32]),
        });
        (build_public_entry(hub, now, &share, table.root(), random), HeartbeatLeaf::Heads(table))
    }

    /// Completes the pending append. If it failed, the leaf remains due.
    pub(super) fn complete_append(&mut self, beat: HeartbeatLeaf, written: bool) {
        self.writing = false;
        if written {
            self.overdue.pop_front();
            if let HeartbeatLeaf::Heads(table) = beat {
                self.table = table;
            }
        }
    }
}

/// Adds the heads in a HEADS leaf to `table`. Ignores other leaves.
pub(super) fn apply_heads_leaf(table: &mut HeadsTable, hub: HubNo, entry: &Entry) {
    if entry.leaf.kind != LeafKind::Heads {
        return;
    }
    let Some(opening) = &entry.opening else { return };

    if let Ok(PublicShare::Heads(share)) = PublicShare::decode(&entry.leaf, &hub.log_id(), &opening.share) {
        for head in share.heads {
            table.advance(head);
        }
    }
}

/// A random private leaf, which is how peers see publishes and slots.
pub(super) fn random_private_entry(time: UnixSeconds, random: &mut SeededRandom) -> Entry {
    let commitment = cresset_protocol::ids::Commitment(random.next_32_bytes());
    let binding = Binding(random.next_32_bytes());
    Entry::bare(Leaf { kind: LeafKind::Private, flags: LeafFlags::default(), time, commitment, binding })
}

pub(super) fn build_public_entry(
    hub: HubNo,
    time: UnixSeconds,
    share: &PublicShare,
    binding: Binding,
    random: &mut SeededRandom,
) -> Entry {
    let opening = Opening {
        r: Blinding::new(random.next_32_bytes()),
        share: share.to_bytes(),
        inner_mac: random.next_32_bytes(),
    };
    let kind = share.leaf_kind();
    let flags = LeafFlags::default();
    let commitment = opening.commitment(&CONSORTIUM, &hub.log_id(), kind, flags);
    Entry { leaf: Leaf { kind, flags, time, commitment, binding }, header: None, opening: Some(opening) }
}
