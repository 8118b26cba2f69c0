//! What the engine keeps in memory about another hub's log: its verified copy, rate limits, and any fork.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::{MirrorCommit, MirrorState, StoredLogTrees, SyncEngineOutput};
use crate::ids::{HubId, LeafIndex, LogId, NodeHash, SECONDS_PER_DAY, TreeSize, UnixSeconds};
use crate::limits::ENTRIES_REQUEST_LEAVES_MAX;
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::evidence::{EvidenceShare, ForkPoint, LeafPath};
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
    complete: Option<Arc<SignedCheckpoint>>,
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

/// Time limit of a fork search, in seconds.
pub const INQUIRY_S: u64 = 60;

pub(super) struct ForkSearch {
    /// A checkpoint whose leaves are all stored locally.
    pub(super) local: Arc<SignedCheckpoint>,
    /// The conflicting checkpoint.
    pub(super) other: Arc<SignedCheckpoint>,
    /// Lower bound on the length of the common prefix.
    pub(super) common: u64,
    /// A size at which the histories are known to differ. `None` while the other may simply be longer.
    pub(super) differing: Option<u64>,
    /// The inclusion proof of leaf `common` in the other history.
    pub(super) path: Option<LeafPath>,
    /// The peer that sent an invalid package. It is blamed if there is no fork.
    pub(super) accused: Option<HubId>,
    pub(super) request: PendingProofRequest,
    pub(super) started_at: UnixSeconds,
    /// Peers that lack the other history or did not respond.
    pub(super) failed_peers: BTreeSet<HubId>,
}

#[derive(Clone, Copy)]
pub(super) struct PendingProofRequest {
    pub(super) to: HubId,
    pub(super) at: UnixSeconds,
    pub(super) index: LeafIndex,
}

pub(super) enum ForkSearchStep {
    Ask(LeafIndex),
    /// The first differing leaf, with its inclusion proof in the other history.
    Found(LeafIndex, LeafPath),
    NoFork,
}

impl ForkSearch {
    pub(super) fn is_timed_out(&self, now: UnixSeconds) -> bool {
        now.0.saturating_sub(self.started_at.0) >= INQUIRY_S
    }

    pub(super) fn next_step(&self) -> ForkSearchStep {
        let Some(differing) = self.differing else {
            // The proof of the first leaf after the shorter history shows whether it is a prefix of the longer one.
            return ForkSearchStep::Ask(LeafIndex(self.local.checkpoint.size.0));
        };

        let range = differing.saturating_sub(self.common);
        let index = LeafIndex(self.common + range / 2);
        match (range, &self.path) {
            (0, _) => ForkSearchStep::NoFork,
            (1, Some(path)) => ForkSearchStep::Found(index, path.clone()),
            _ => ForkSearchStep::Ask(index),
        }
    }

    /// Narrows the search with an inclusion proof. Returns false if the proof is invalid.
    pub(super) fn narrow_with_proof(
        &mut self,
        history: &dyn StoredLogTrees,
        log: &LogId,
        index: LeafIndex,
        path: LeafPath,
    ) -> bool {
        let Ok(before) = path.frontier_before(index, &self.other.checkpoint) else { return false };
        if history.root(log, before.size()) == Some(before.root()) {
            // If the whole local copy matches, the other history only extends it, and the search range becomes empty.
            self.differing.get_or_insert(index.0);
            self.common = index.0;
            self.path = Some(path);
        } else {
            self.differing = Some(index.0);
        }
        true
    }

    pub(super) fn build_fork_point(
        &self,
        history: &dyn StoredLogTrees,
        log: &LogId,
        index: LeafIndex,
        other: LeafPath,
    ) -> Option<ForkPoint> {
        let local_path = LeafPath::of(&*history.tree(log)?, index, self.local.checkpoint.size).ok()?;
        let (older, newer) = if self.is_local_shorter() { (local_path, other) } else { (other, local_path) };
        Some(ForkPoint { index, older, newer })
    }

    pub(super) fn is_local_shorter(&self) -> bool {
        self.local.checkpoint.size < self.other.checkpoint.size
    }
}

/// The state of a log that is frozen because it forked.
pub(super) struct FrozenLogState {
    /// The size up to which the log remains valid.
    pub(super) at: TreeSize,
    /// The common prefix of both histories, if the fork point is known.
    pub(super) common: Option<Checkpoint>,
    pub(super) older: Arc<SignedCheckpoint>,
    pub(super) newer: Arc<SignedCheckpoint>,
    /// The number of fetches started, for round-robin peer selection.
    pub(super) fetches: usize,
    /// Back-off between rounds of asking all peers.
    pub(super) fetch_backoff: ForkBackoff,
    /// Back-off between searches for the fork point.
    pub(super) search_backoff: ForkBackoff,
    /// Evidence that has not yet been written to this hub's log.
    pub(super) unlogged_evidence: Option<Box<EvidenceShare>>,
    pub(super) logging_backoff: ForkBackoff,
}

impl FrozenLogState {
    /// The signed checkpoint that covers the missing leaves, and the head to fetch up to.
    pub(super) fn choose_fetch_target(&self) -> (Arc<SignedCheckpoint>, Checkpoint) {
        if let Some(common) = &self.common {
            return (self.older.clone(), common.clone());
        }

        // If the sizes are equal, alternate, because peers may have either history.
        let same_size = self.older.checkpoint.size == self.newer.checkpoint.size;
        let note = if same_size && !self.fetch_backoff.is_odd_attempt() { &self.older } else { &self.newer };
        (note.clone(), note.checkpoint.clone())
    }

    /// A checkpoint that contradicts the local copy, if the point of divergence is still unknown.
    pub(super) fn find_conflicting_checkpoint(
        &self,
        on_disk: impl Fn(TreeSize) -> Option<NodeHash>,
    ) -> Option<&Arc<SignedCheckpoint>> {
        if let Some(common) = &self.common
            && on_disk(common.size)? == common.root
        {
            return None;
        }

        // Try the newer checkpoint first, because the author of the evidence has at least that history.
        let mut notes = [&self.newer, &self.older];
        if self.search_backoff.is_odd_attempt() {
            notes.reverse();
        }
        notes.into_iter().find(|note| match on_disk(note.checkpoint.size) {
            Some(root) => root != note.checkpoint.root,
            // With a known common prefix, reaching this point means that the local copy matches neither history.
            None => self.common.is_some(),
        })
    }
}

/// Checkpoints of one origin that are verified in a burst; refilled at [`CHECKPOINTS_PER_S`].
pub const CHECKPOINT_BURST: u32 = 100;
/// Checkpoints of one origin that are verified per second in the long run.
pub const CHECKPOINTS_PER_S: u32 = 60;
/// Burst limit for announcements per neighbour and log, valid or not. Refilled at [`CHECKPOINTS_PER_S`].
pub const NEIGHBOUR_BURST: u32 = 200;
/// Burst limit for verifying new fork evidence, per reporting log.
pub const EVIDENCE_BURST: u32 = 16;
/// Sustained rate limit for verifying fork evidence, per reporting log.
pub const EVIDENCE_PER_S: u32 = 1;
/// Initial back-off between repeated actions on a forked log, in seconds. It doubles each time.
pub const FORK_PAUSE_S: u64 = 10;
/// Maximum back-off for actions on a forked log, in seconds.
pub const FORK_PAUSE_S_MAX: u64 = SECONDS_PER_DAY;
/// Maximum number of accused logs with unverified evidence, per reporting log.
pub const UNJUDGED_MAX: usize = 32;

pub(super) struct SyncTokenBucket {
    tokens: u32,
    burst: u32,
    per_s: u32,
    refilled_at: UnixSeconds,
}

impl SyncTokenBucket {
    pub(super) fn new(burst: u32, per_s: u32) -> Self {
        Self { tokens: burst, burst, per_s, refilled_at: UnixSeconds(0) }
    }

    pub(super) fn try_take_token(&mut self, now: UnixSeconds) -> bool {
        let elapsed = u32::try_from(now.0.saturating_sub(self.refilled_at.0)).unwrap_or(u32::MAX);
        self.tokens = self.tokens.saturating_add(elapsed.saturating_mul(self.per_s)).min(self.burst);
        self.refilled_at = self.refilled_at.max(now);

        let granted = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        granted
    }
}

/// Exponential back-off, which bounds the work that repeated forks of a log can cause.
#[derive(Clone, Copy, Default)]
pub(super) struct ForkBackoff {
    attempts: u32,
    next: UnixSeconds,
}

impl ForkBackoff {
    pub(super) fn is_due(&self, now: UnixSeconds) -> bool {
        self.next <= now
    }

    pub(super) fn try_begin_attempt(&mut self, now: UnixSeconds) -> bool {
        if !self.is_due(now) {
            return false;
        }

        let doubled = FORK_PAUSE_S.saturating_mul(1 << self.attempts.min(32));
        self.next = UnixSeconds(now.0.saturating_add(doubled.min(FORK_PAUSE_S_MAX)));
        self.attempts = self.attempts.wrapping_add(1);
        true
    }

    /// Toggles with each granted attempt.
    fn is_odd_attempt(&self) -> bool {
        self.attempts % 2 == 1
    }
}
