//! The verified copy of one foreign log, as far as it must be in memory.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::budget::{Bucket, CHECKPOINT_BURST, CHECKPOINTS_PER_S, EVIDENCE_BURST, EVIDENCE_PER_S};
use super::inquiry::Inquiry;
use super::{Commit, FETCH_STALL_S, MirrorState, Output};
use crate::ids::{HubId, LeafIndex, LogId, TreeSize, UnixSeconds};
use crate::limits::ENTRIES_REQUEST_LEAVES_MAX;
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::evidence::EvidenceShare;
use crate::log::merkle::Frontier;
use crate::sync::announcement::VerifiedAnnouncement;

/// Evidence out of a hub's log that waits to be judged.
pub(super) struct Unjudged {
    pub(super) share: EvidenceShare,
    pub(super) awaits_roster: bool,
}

pub(super) struct Mirror {
    pub(super) frontier: Frontier,
    pub(super) head: Option<Arc<SignedCheckpoint>>,
    /// The newest note whose leaves are all held.
    pub(super) complete: Option<Arc<SignedCheckpoint>>,
    /// Largest size seen in any valid announcement: one variant per size is forwarded.
    pub(super) announced: TreeSize,
    pub(super) bucket: Bucket,
    pub(super) queued: VecDeque<(HubId, VerifiedAnnouncement)>,
    /// The head being fetched up to.
    pub(super) target: Option<Arc<SignedCheckpoint>>,
    pub(super) fetch: Option<Fetch>,
    /// A note that cannot be part of the same history, as it seems, looked at again when the fetch is over.
    pub(super) contender: Option<(Arc<SignedCheckpoint>, HubId)>,
    /// Boxed, as hardly any mirror ever has one.
    pub(super) inquiry: Option<Box<Inquiry>>,
    /// Evidence that this log may still bring.
    pub(super) evidence: Bucket,
    /// What it brought and was not judged yet, by accused log.
    pub(super) unjudged: BTreeMap<LogId, Unjudged>,
    /// Questions that the heads in its HEADS leaves may still cause.
    pub(super) doubts: Bucket,
    /// The log is not what its id says: nothing of it is taken.
    pub(super) refused: bool,
}

pub(super) struct Fetch {
    pub(super) peer: HubId,
    /// The note that its leaves stand under; the target may grow meanwhile.
    pub(super) head: Arc<SignedCheckpoint>,
    /// What its packages must lead to: what the note says, or of a frozen log what both histories have.
    pub(super) under: Checkpoint,
    pub(super) progress: UnixSeconds,
    pub(super) delivered: bool,
}

impl Fetch {
    pub(super) fn new(peer: HubId, head: Arc<SignedCheckpoint>, now: UnixSeconds) -> Self {
        let under = head.checkpoint.clone();
        Self::under(peer, head, under, now)
    }

    pub(super) fn under(peer: HubId, head: Arc<SignedCheckpoint>, under: Checkpoint, now: UnixSeconds) -> Self {
        Self { peer, head, under, progress: now, delivered: false }
    }

    /// Asks for as much as one request may, and nothing behind the end of the log.
    pub(super) fn request(&self, log: LogId, from: TreeSize, end: TreeSize) -> Output {
        let head = self.under.size;
        let to = LeafIndex(head.min(end).0.min(from.0.saturating_add(ENTRIES_REQUEST_LEAVES_MAX)));
        Output::Fetch { peer: self.peer, log, from: LeafIndex(from.0), to, head }
    }
}

pub(super) enum Joined {
    Commit(Box<Commit>),
    Gap(Box<VerifiedAnnouncement>),
    Known,
    /// Smaller than the mirror: whether it is a prefix, the disk can tell.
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
            bucket: Bucket::new(CHECKPOINT_BURST, CHECKPOINTS_PER_S),
            queued: VecDeque::new(),
            target: None,
            fetch: None,
            contender: None,
            inquiry: None,
            evidence: Bucket::new(EVIDENCE_BURST, EVIDENCE_PER_S),
            unjudged: BTreeMap::new(),
            doubts: Bucket::new(EVIDENCE_BURST, EVIDENCE_PER_S),
            refused: false,
        }
    }

    /// Extends the mirror by an announcement if it joins the frontier.
    pub(super) fn join(&mut self, announcement: VerifiedAnnouncement) -> Joined {
        let size = self.frontier.size();
        let first = announcement.frontier.size();
        let end = announcement.checkpoint.checkpoint.size;
        if first > size {
            return Joined::Gap(Box::new(announcement));
        }
        if end < size {
            return Joined::Older(announcement.checkpoint);
        }
        // Leaves that both hold must lead to the same frontier, else the origin signed two histories.
        let overlap = usize::try_from(size.0 - first.0).unwrap_or(usize::MAX);
        let mut at = announcement.frontier.clone();
        for entry in announcement.entries.iter().take(overlap) {
            at.append(entry.leaf_hash());
        }
        if at != self.frontier {
            return Joined::Contradiction(announcement.checkpoint);
        }
        if end == size {
            return Joined::Known;
        }
        let mut entries = announcement.entries;
        entries.drain(..overlap);
        self.frontier = announcement.after;
        self.head = Some(announcement.checkpoint.clone());
        self.complete = self.head.clone();
        let inline = announcement.inline.into_iter().filter(|envelope| envelope.index.0 >= size.0).collect();
        let log = announcement.log;
        let checkpoint = announcement.checkpoint;
        let frontier = self.frontier.clone();
        Joined::Commit(Box::new(Commit { log, first: LeafIndex(size.0), entries, frontier, checkpoint, inline }))
    }

    /// Nothing more is taken for now.
    pub(super) fn stop(&mut self) {
        (self.fetch, self.target, self.inquiry, self.contender) = (None, None, None, None);
        self.queued.clear();
    }

    /// The log counts up to here only. What is under way up to there goes on, a search for the fork in any case.
    pub(super) fn end_at(&mut self, end: TreeSize) {
        self.queued.clear();
        if self.frontier.size() >= end {
            (self.fetch, self.target, self.contender) = (None, None, None);
        }
    }

    pub(super) fn aim_at(&mut self, checkpoint: &Arc<SignedCheckpoint>) {
        if self.target.as_ref().is_none_or(|target| target.checkpoint.size < checkpoint.checkpoint.size) {
            self.target = Some(checkpoint.clone());
        }
    }

    pub(super) fn reached_target(&self) -> bool {
        self.target.as_ref().is_none_or(|target| target.checkpoint.size <= self.frontier.size())
    }

    pub(super) fn is_busy(&self) -> bool {
        self.fetch.is_some() || self.inquiry.is_some() || !self.unjudged.is_empty()
    }

    pub(super) fn fetches_from(&self, hub: HubId) -> bool {
        self.fetch.as_ref().is_some_and(|fetch| fetch.peer == hub)
    }

    pub(super) fn stalled(&self, now: UnixSeconds) -> Option<HubId> {
        let fetch = self.fetch.as_ref()?;
        (now.0.saturating_sub(fetch.progress.0) >= FETCH_STALL_S).then_some(fetch.peer)
    }

    pub(super) fn lag(&self) -> u64 {
        let target = self.target.as_ref().map_or(0, |target| target.checkpoint.size.0);
        target.saturating_sub(self.frontier.size().0)
    }
}
