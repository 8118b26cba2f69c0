//! The settings and states of the writer model.

use std::collections::{BTreeSet, VecDeque};

use super::runs::{Command, Fence, Leaf, Log, Promise, RunId};

#[derive(Clone, Copy)]
pub(super) struct Setting {
    pub(super) budget: Budget,
    pub(super) fence_at_restore: FenceAtRestore,
    pub(super) defects: &'static [Defect],
}

/// How often each thing can still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) appends: u8,
    pub(super) timeouts: u8,
    pub(super) failures: u8,
    pub(super) crashes: u8,
    pub(super) restores: u8,
    pub(super) failovers: u8,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FenceAtRestore {
    Kept,
    Lost,
    /// The fence goes back with the database, as when PostgreSQL loses confirmed commits.
    Restored,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    /// Reports a write to the durable queue before it is synced.
    UnsyncedQueue,
    /// Reports a flush before it is synced. The note's batch syncs both.
    UnsyncedFlush,
    UnsyncedFence,
    /// The database accepts commits of a writer that has been replaced.
    NoEpoch,
    /// The fence is overwritten whatever it holds.
    NoFenceComparison,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Database {
    /// Leaves beyond `signed` are the pending head.
    pub(super) stored: Log,
    pub(super) signed: Log,
    pub(super) queue: BTreeSet<Leaf>,
}

impl Database {
    pub(super) fn keeps(&self, leaf: Leaf, promise: Promise) -> bool {
        match promise {
            Promise::Queued => self.queue.contains(&leaf) || self.stored.leaves().contains(&leaf),
            Promise::Pending { index } => self.stored.leaves().get(usize::from(index)) == Some(&leaf),
            Promise::Signed { index } => self.signed.leaves().get(usize::from(index)) == Some(&leaf),
        }
    }

    /// Takes over a peer's longer log. The pending head is never signed, so its leaves are queued again.
    pub(super) fn recover(&mut self, log: Log) {
        self.queue.extend(self.stored.leaves());
        self.queue.retain(|leaf| !log.leaves().contains(leaf));
        self.stored = log;
        self.signed = log;
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backup {
    pub(super) database: Database,
    /// Recorded only if the setting restores it.
    pub(super) fence: Option<Fence>,
}

/// A writer with its executor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Process {
    pub(super) run: RunId,
    pub(super) commands: VecDeque<Command>,
    /// The token works while the executor goes on.
    pub(super) signing: Option<Log>,
    pub(super) is_gate_open: bool,
    pub(super) has_timer: bool,
    pub(super) has_asked_peers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Current,
    /// A writer that has not noticed that a standby took over.
    Replaced,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct State {
    pub(super) budget: Budget,
    pub(super) boots: u8,
    pub(super) database: Database,
    pub(super) fence: Option<Fence>,
    pub(super) backup: Option<Backup>,
    pub(super) current: Option<Process>,
    pub(super) replaced: Option<Process>,
    /// The copies at the two other hubs. Sorted, because they are interchangeable.
    pub(super) peers: [Log; 2],
    /// Every head that the token has signed, even if nobody received the signature.
    pub(super) signatures: BTreeSet<Log>,
    /// By leaf.
    pub(super) promises: [Option<Promise>; 5],
    pub(super) has_recovered: bool,
    /// A recovery has failed, so no writer starts any more.
    pub(super) is_stopped: bool,
}

impl State {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            boots: 0,
            database: Database { stored: Log::INITIAL, signed: Log::INITIAL, queue: BTreeSet::new() },
            fence: Some(INITIAL_FENCE),
            backup: None,
            current: None,
            replaced: None,
            peers: [Log::INITIAL; 2],
            signatures: BTreeSet::from([Log::INITIAL]),
            promises: [None; _],
            has_recovered: false,
            is_stopped: false,
        }
    }

    pub(super) fn process_mut(&mut self, role: Role) -> &mut Process {
        let process = if role == Role::Current { &mut self.current } else { &mut self.replaced };
        process.as_mut().unwrap()
    }

    pub(super) fn iter_promises(&self) -> impl Iterator<Item = (Leaf, Promise)> {
        (0..).zip(self.promises).filter_map(|(leaf, promise)| Some((leaf, promise?)))
    }
}

pub(super) const INITIAL_FENCE: Fence = Fence { log: Log::INITIAL, boot: 0 };
