//! The in-memory state of the verified copy of another hub's log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::budget::{CHECKPOINT_BURST, CHECKPOINTS_PER_S, EVIDENCE_BURST, EVIDENCE_PER_S, SyncTokenBucket};
use super::fork_search::ForkSearch;
use super::{MirrorCommit, MirrorState, SyncEngineOutput};
use crate::ids::{HubId, LeafIndex, LogId, TreeSize, UnixSeconds};
use crate::limits::ENTRIES_REQUEST_LEAVES_MAX;
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::evidence::EvidenceShare;
use crate::log::merkle::Frontier;
use crate::log::package::VerifiedPackage;
use crate::sync::announcement::VerifiedAnnouncement;

/// A fetch that has made no progress for this long is given to another peer, in seconds.
pub const FETCH_STALL_S: u64 = 30;

/// Fork evidence from another hub's log that is not yet verified.
pub(super) struct PendingForkEvidence {
    pub(super) share: EvidenceShare,
    pub(super) awaits_roster: bool,
}

pub(super) struct Mirror {
    pub(super) frontier: Frontier,
    pub(super) head: Option<Arc<SignedCheckpoint>>,
    /// The newest checkpoint whose leaves are all stored.
    pub(super) complete: Option<Arc<SignedCheckpoint>>,
    /// The largest log size announced so far. Only announcements above it are forwarded, which suppresses duplicates.
    pub(super) announced: TreeSize,
    pub(super) bucket: SyncTokenBucket,
    pub(super) queued: VecDeque<(HubId, VerifiedAnnouncement)>,
    /// The head being fetched up to.
    pub(super) target: Option<Arc<SignedCheckpoint>>,
    pub(super) fetch: Option<ActiveLogFetch>,
    /// A possibly conflicting checkpoint and its sender, rechecked after the current fetch.
    pub(super) contender: Option<(Arc<SignedCheckpoint>, HubId)>,
    /// The running fork search. Boxed, because it is rare.
    pub(super) fork_search: Option<Box<ForkSearch>>,
    /// Rate limit for verifying the fork evidence in this log.
    pub(super) evidence_budget: SyncTokenBucket,
    /// Unverified fork evidence from this log, keyed by the accused log.
    pub(super) pending_evidence: BTreeMap<LogId, PendingForkEvidence>,
    /// Rate limit for checkpoint requests triggered by this log's HEADS leaves.
    pub(super) note_request_budget: SyncTokenBucket,
    /// The log does not match its id, so all its entries are rejected.
    pub(super) refused: bool,
}

pub(super) struct ActiveLogFetch {
    pub(super) peer: HubId,
    /// The signed checkpoint that covers the fetched leaves. The mirror's target may advance meanwhile.
    pub(super) head: Arc<SignedCheckpoint>,
    /// The head that packages are verified against: that of `head`, or the common prefix of a forked log.
    pub(super) target: Checkpoint,
    pub(super) last_progress: UnixSeconds,
    pub(super) delivered: bool,
}

impl ActiveLogFetch {
    pub(super) fn new(peer: HubId, head: Arc<SignedCheckpoint>, now: UnixSeconds) -> Self {
        let under = head.checkpoint.clone();
        Self::with_target(peer, head, under, now)
    }

    pub(super) fn with_target(peer: HubId, head: Arc<SignedCheckpoint>, under: Checkpoint, now: UnixSeconds) -> Self {
        Self { peer, head, target: under, last_progress: now, delivered: false }
    }

    /// Builds the largest allowed request, up to `end`.
    pub(super) fn build_request(&self, log: LogId, from: TreeSize, end: TreeSize) -> SyncEngineOutput {
        let head = self.target.size;
        let to = LeafIndex(head.min(end).0.min(from.0.saturating_add(ENTRIES_REQUEST_LEAVES_MAX)));
        SyncEngineOutput::Fetch { peer: self.peer, log, from: LeafIndex(from.0), to, head }
    }
}

pub(super) enum MirrorJoinOutcome {
    Commit(Box<MirrorCommit>),
    Gap(Box<VerifiedAnnouncement>),
    Known,
    /// The checkpoint is smaller than the mirror, and must be compared with the stored tree.
    Older(Arc<SignedCheckpoint>),
    Contradiction(Arc<SignedCheckpoint>),
}

impl Mirror {
    pub(super) fn empty() -> Self {
        Self::resume(MirrorState { frontier: Frontier::new(), head: None })
    }

    pub(super) fn resume(state: MirrorState) -> Self {
        let head = state.head.map(Arc::new);
        Self {
            complete: head.clone().filter(|head| head.checkpoint.size <= state.frontier.size()),
            frontier: state.frontier,
            head,
            announced: TreeSize(0),
            bucket: SyncTokenBucket::new(CHECKPOINT_BURST, CHECKPOINTS_PER_S),
            queued: VecDeque::new(),
            target: None,
            fetch: None,
            contender: None,
            fork_search: None,
            evidence_budget: SyncTokenBucket::new(EVIDENCE_BURST, EVIDENCE_PER_S),
            pending_evidence: BTreeMap::new(),
            note_request_budget: SyncTokenBucket::new(EVIDENCE_BURST, EVIDENCE_PER_S),
            refused: false,
        }
    }

    /// Appends the entries that another hub announced to this copy of its log, if they continue it. Otherwise
    /// changes nothing, and reports how the two differ.
    ///
    /// Histories are compared by their frontier: the few Merkle hashes that summarise all entries up to some size.
    pub(super) fn try_append_announcement(&mut self, announcement: VerifiedAnnouncement) -> MirrorJoinOutcome {
        // The announcement covers the entries `first..end`, which must touch the end of our copy.
        let local_size = self.frontier.size();
        let first = announcement.frontier.size();
        let end = announcement.checkpoint.checkpoint.size;
        if first > local_size {
            return MirrorJoinOutcome::Gap(Box::new(announcement));
        }
        if end < local_size {
            return MirrorJoinOutcome::Older(announcement.checkpoint);
        }

        // We may already hold the first few entries. Replaying those on the announcement's frontier must give exactly
        // ours. Otherwise the owner has signed two different histories.
        let overlap = usize::try_from(local_size.0 - first.0).unwrap_or(usize::MAX);
        let mut replayed = announcement.frontier.clone();
        for entry in announcement.entries.iter().take(overlap) {
            replayed.append(entry.leaf_hash());
        }
        if replayed != self.frontier {
            return MirrorJoinOutcome::Contradiction(announcement.checkpoint);
        }

        // The histories agree, but there is nothing new.
        if end == local_size {
            return MirrorJoinOutcome::Known;
        }

        // Advance in memory, and return the new entries for the caller to store.
        MirrorJoinOutcome::Commit(Box::new(self.append_new_entries(announcement, overlap)))
    }

    /// Advances to the announcement's checkpoint, and returns what to store. Its first `overlap` entries are known.
    fn append_new_entries(&mut self, announcement: VerifiedAnnouncement, overlap: usize) -> MirrorCommit {
        let local_size = self.frontier.size();
        let mut entries = announcement.entries;
        entries.drain(..overlap);
        self.frontier = announcement.after;
        self.head = Some(announcement.checkpoint.clone());
        self.complete = self.head.clone();

        let inline = announcement.inline.into_iter().filter(|envelope| envelope.index.0 >= local_size.0).collect();
        let VerifiedAnnouncement { log, checkpoint, .. } = announcement;
        let frontier = self.frontier.clone();
        MirrorCommit { log, first: LeafIndex(local_size.0), entries, frontier, checkpoint, inline }
    }

    /// Advances over a package that was verified to be consistent with `checkpoint`, and returns what to store.
    pub(super) fn append_package(
        &mut self,
        log: LogId,
        package: VerifiedPackage,
        checkpoint: Arc<SignedCheckpoint>,
    ) -> MirrorCommit {
        let VerifiedPackage { entries, frontier } = package;
        let first = LeafIndex(self.frontier.size().0);

        self.frontier = frontier.clone();
        self.head = Some(checkpoint.clone());
        if frontier.size() == checkpoint.checkpoint.size {
            self.complete = Some(checkpoint.clone());
        }
        MirrorCommit { log, first, entries, frontier, checkpoint, inline: Vec::new() }
    }

    /// The newest fully stored checkpoint, if it has at least `other_size` leaves or covers the whole mirror.
    pub(super) fn find_comparable_checkpoint(&self, other_size: TreeSize) -> Option<Arc<SignedCheckpoint>> {
        let complete = self.complete.as_ref()?;
        let size = complete.checkpoint.size;
        if other_size <= size || size == self.frontier.size() { Some(complete.clone()) } else { None }
    }

    /// Cancels all work in progress.
    pub(super) fn cancel_pending_work(&mut self) {
        self.fetch = None;
        self.target = None;
        self.fork_search = None;
        self.contender = None;
        self.queued.clear();
    }

    /// Cancels the work that a freeze at `end` makes pointless. Fetches below that size and any fork search
    /// continue.
    pub(super) fn cancel_work_for_freeze(&mut self, end: TreeSize) {
        self.queued.clear();
        if self.frontier.size() >= end {
            self.fetch = None;
            self.target = None;
            self.contender = None;
        }
    }

    pub(super) fn raise_fetch_target(&mut self, checkpoint: &Arc<SignedCheckpoint>) {
        if self.target.as_ref().is_none_or(|target| target.checkpoint.size < checkpoint.checkpoint.size) {
            self.target = Some(checkpoint.clone());
        }
    }

    pub(super) fn has_reached_target(&self) -> bool {
        self.target.as_ref().is_none_or(|target| target.checkpoint.size <= self.frontier.size())
    }

    /// Whether the mirror lacks entries below `end`, and is neither refused nor in a fetch or fork search.
    pub(super) fn can_start_fetch(&self, end: TreeSize) -> bool {
        self.fetch.is_none() && self.fork_search.is_none() && !self.refused && self.frontier.size() < end
    }

    pub(super) fn is_busy(&self) -> bool {
        self.fetch.is_some() || self.fork_search.is_some() || !self.pending_evidence.is_empty()
    }

    pub(super) fn is_fetching_from(&self, hub: HubId) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| fetch.peer == hub)
    }

    pub(super) fn find_stalled_peer(&self, now: UnixSeconds) -> Option<HubId> {
        let fetch = self.fetch.as_ref()?;
        (now.0.saturating_sub(fetch.last_progress.0) >= FETCH_STALL_S).then_some(fetch.peer)
    }

    pub(super) fn entries_behind_target(&self) -> u64 {
        let target = self.target.as_ref().map_or(0, |target| target.checkpoint.size.0);
        target.saturating_sub(self.frontier.size().0)
    }
}
