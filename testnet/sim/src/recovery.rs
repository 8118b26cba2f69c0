//! Pulls a hub's own log back after its disk turned out to be older than what peers hold.

use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, TreeSize};
use cresset_protocol::limits::ENTRIES_REQUEST_LEAVES_MAX;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::{CheckedEntry, Entry};
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::package::Package;

use super::event::{EntriesRequest, Millis};
use super::founding::{CONSORTIUM, HubNo};

/// Time without a package after which another peer is asked.
const PATIENCE_MS: Millis = 10_000;

pub(super) struct Recovery {
    /// The verified head to recover up to.
    pub(super) head: SignedCheckpoint,
    pub(super) frontier: Frontier,
    /// Leaves pulled so far.
    pub(super) entries: Vec<Arc<Entry>>,
    last_activity: Millis,
    /// Recovered size at the time of the last request.
    before: TreeSize,
}

impl Recovery {
    pub(super) const fn new(from: Frontier, head: SignedCheckpoint, now: Millis) -> Self {
        let before = from.size();
        Self { head, frontier: from, entries: Vec::new(), last_activity: now, before }
    }

    /// What to ask for next; `None` if everything is there.
    pub(super) fn begin_next_request(&mut self, log: HubNo, now: Millis) -> Option<EntriesRequest> {
        let from = self.frontier.size().0;
        let head = self.head.checkpoint.size;
        (self.last_activity, self.before) = (now, self.frontier.size());
        let to = LeafIndex(head.0.min(from + ENTRIES_REQUEST_LEAVES_MAX));
        (from < head.0).then_some(EntriesRequest { log, from: LeafIndex(from), to, head })
    }

    /// Whether the last request yielded any leaves.
    pub(super) fn has_progressed(&self) -> bool {
        self.frontier.size() > self.before
    }

    pub(super) const fn is_stalled(&self, now: Millis) -> bool {
        now >= self.last_activity + PATIENCE_MS
    }

    /// Applies a package, or ignores it if it does not verify.
    pub(super) fn append_package_if_valid(&mut self, log: HubNo, bytes: &[u8], now: Millis) {
        let package = Package::decode(bytes);
        let verified = package
            .and_then(|package| package.verify(&CONSORTIUM, &log.log_id(), &self.frontier, &self.head.checkpoint));
        if let Ok(verified) = verified {
            self.last_activity = now;
            self.frontier = verified.frontier;
            self.entries.extend(verified.entries.into_iter().map(CheckedEntry::into_entry).map(Arc::new));
        }
    }

    pub(super) const fn target_size(&self) -> TreeSize {
        self.head.checkpoint.size
    }
}
