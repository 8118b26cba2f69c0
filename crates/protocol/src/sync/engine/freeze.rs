//! Frozen logs: what evidence does to a mirror.
//!
//! A log that signed two histories is held up to one size, by every honest hub alike: up to the leaf in which its histories
//! part, or, while nobody can show that leaf, up to the larger of the two notes. Up to there it is mirrored like any other.

use std::sync::Arc;

use super::budget::Pause;
use super::mirror::{Fetch, Mirror};
use super::{Engine, Output, Step};
use crate::ids::{HubId, LogId, NodeHash, TreeSize};
use crate::limits::TREE_SIZE_MAX;
use crate::log::checkpoint::{Checkpoint, SignedCheckpoint};
use crate::log::evidence::{EvidenceError, EvidenceShare, ProvenFork};

/// A log that signed two histories.
pub(super) struct Frozen {
    /// It counts up to here.
    at: TreeSize,
    /// What both histories have; unknown while nobody has shown where they part.
    common: Option<Checkpoint>,
    older: Arc<SignedCheckpoint>,
    newer: Arc<SignedCheckpoint>,
    /// Fetches begun, so that each goes to another peer.
    fetches: usize,
    /// Between two rounds of asking all peers.
    rounds: Pause,
    /// Between two searches for the place where the histories part.
    searches: Pause,
    /// What this hub's log does not say yet.
    untold: Option<Box<EvidenceShare>>,
    telling: Pause,
}

/// What became of a piece of evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    /// It convicts, or never will.
    Final,
    /// This roster does not know the log or its keys; the next one may.
    AwaitsRoster,
}

impl Engine {
    /// Freezes a log again after a start: evidence from one's own disk is not judged anew.
    pub fn resume_frozen(&mut self, share: &EvidenceShare) {
        let directory = self.directory.clone();
        let fork = directory.log(&share.log).map(|known| known.verify_evidence(share, self.verifier.as_ref()));
        if let Some(Ok((fork, _))) = fork.filter(|_| self.is_news(share)) {
            self.freeze(share.clone(), fork);
        }
    }

    /// Up to which size a frozen log counts; `None` if it is not frozen.
    pub fn frozen_at(&self, log: &LogId) -> Option<TreeSize> {
        self.frozen.get(log).map(|frozen| frozen.at)
    }

    /// Up to which size a log is mirrored.
    pub(super) fn end_of(&self, log: &LogId) -> TreeSize {
        self.frozen_at(log).unwrap_or(TreeSize(TREE_SIZE_MAX))
    }

    /// Whether a head of this size can say nothing new: the log counts no further, and up to there it is here.
    pub(super) fn is_beyond_end(&self, log: &LogId, size: TreeSize) -> bool {
        let end = self.end_of(log);
        self.mirrors.get(log).is_some_and(|mirror| mirror.refused || (size > end && mirror.frontier.size() >= end))
    }

    /// Verifies evidence, and freezes the log that it convicts.
    pub(super) fn judge(&mut self, step: &mut Step<'_>, share: &EvidenceShare) -> Judgement {
        let directory = self.directory.clone();
        let Some(known) = directory.log(&share.log) else { return Judgement::AwaitsRoster };
        let (fork, period) = match known.verify_evidence(share, self.verifier.as_ref()) {
            Ok(proven) => proven,
            Err(EvidenceError::Keys) => return Judgement::AwaitsRoster,
            Err(_) => return Judgement::Final,
        };
        // Keys that are no longer in force convict nobody but themselves: whoever finds an old key could forge with it.
        if period.until.is_some_and(|until| until <= step.wall) {
            return Judgement::Final;
        }
        // As everybody writes them: lines of strangers in a note would make many pieces out of one.
        let [older, newer] = [&fork.older, &fork.newer].map(|note| note.to_note(&period.keys));
        let share = EvidenceShare { older, newer, ..share.clone() };
        self.freeze(share.clone(), fork);
        step.out.push(Output::Convicted { at: share.freezes_at(), evidence: Box::new(share) });
        self.testify(step);
        Judgement::Final
    }

    /// Has the own log say what it does not say yet about others.
    pub(super) fn testify(&mut self, step: &mut Step<'_>) {
        for frozen in self.frozen.values_mut() {
            if let Some(share) = frozen.untold.take_if(|_| frozen.telling.take(step.now)) {
                step.out.push(Output::Testify(share));
            }
        }
    }

    /// Whether evidence would freeze a log that is not frozen, or further down.
    pub(super) fn is_news(&self, share: &EvidenceShare) -> bool {
        self.frozen_at(&share.log).is_none_or(|frozen| share.freezes_at() < frozen)
    }

    fn freeze(&mut self, share: EvidenceShare, fork: ProvenFork) {
        let log = share.log;
        let at = share.freezes_at();
        let origin = fork.older.checkpoint.origin.clone();
        let common = fork.common.map(|common| Checkpoint { origin, size: common.size(), root: common.root() });
        let before = self.frozen.get(&log);
        let (telling, searches) = before.map(|frozen| (frozen.telling, frozen.searches)).unwrap_or_default();
        // A hub's own convicted log signs nothing more.
        let own = self.directory.log(&log).is_some_and(|known| known.hub == self.me);
        let untold = (!own).then(|| Box::new(share));
        let [older, newer] = [fork.older, fork.newer].map(Arc::new);
        let rounds = Pause::default();
        self.frozen.insert(log, Frozen { at, common, older, newer, fetches: 0, rounds, searches, untold, telling });
        if let Some(mirror) = self.mirrors.get_mut(&log) {
            mirror.end_at(at);
        }
    }

    /// Whether it may be looked into now where a log's histories part. One that is not frozen is always looked into.
    pub(super) fn may_search(&mut self, step: &Step<'_>, log: &LogId) -> bool {
        self.frozen.get_mut(log).is_none_or(|frozen| frozen.searches.take(step.now))
    }

    /// Looks into frozen logs of which the disk has another history than the evidence shows, or of which nobody has shown
    /// yet where they part: the fork may be deeper, and then everybody has to stop there.
    pub(super) fn search_deeper(&mut self, step: &mut Step<'_>) {
        let mut strangers = Vec::new();
        for (log, frozen) in &self.frozen {
            let mirror = self.mirrors.get(log).filter(|mirror| mirror.inquiry.is_none() && !mirror.refused);
            if mirror.is_some() && frozen.searches.is_due(step.now) {
                let stranger = frozen.stranger(|size| step.history.root(log, size));
                strangers.extend(stranger.map(|note| (*log, note.clone())));
            }
        }
        for (log, stranger) in strangers {
            self.inquire(step, log, stranger, self.me, None);
        }
    }

    /// Fetches what is missing of frozen logs up to where they end, of one peer after another.
    pub(super) fn fetch_frozen(&mut self, step: &mut Step<'_>) {
        let peers: Vec<HubId> = self.peers.keys().copied().collect();
        for (log, frozen) in &mut self.frozen {
            if self.directory.log(log).is_none_or(|known| known.hub == self.me) {
                continue;
            }
            let mirror = self.mirrors.entry(*log).or_insert_with(Mirror::empty);
            let from = mirror.frontier.size();
            if mirror.fetch.is_some() || mirror.inquiry.is_some() || mirror.refused || from >= frozen.at {
                continue;
            }
            let Some(turn) = frozen.fetches.checked_rem(peers.len()) else { return };
            let Some(peer) = peers.get(turn).copied() else { return };
            // Whoever has it may not be here yet.
            if turn == 0 && !frozen.rounds.take(step.now) {
                continue;
            }
            frozen.fetches = frozen.fetches.wrapping_add(1);
            let (note, under) = frozen.reachable();
            let fetch = Fetch::under(peer, note, under, step.now);
            step.out.push(fetch.request(*log, from, frozen.at));
            mirror.fetch = Some(fetch);
            self.busy.insert(*log);
        }
    }

    /// A frozen log grew: whoever gave that may have more.
    pub(super) fn fetched_frozen(&mut self, log: &LogId) {
        if let Some(frozen) = self.frozen.get_mut(log) {
            frozen.rounds = Pause::default();
        }
    }
}

impl Frozen {
    /// A note over more leaves, and what is to be fetched under it.
    fn reachable(&self) -> (Arc<SignedCheckpoint>, Checkpoint) {
        if let Some(common) = &self.common {
            return (self.older.clone(), common.clone());
        }
        // Of two notes over as many leaves, either may be the one that hubs hold.
        let same_size = self.older.checkpoint.size == self.newer.checkpoint.size;
        let note = if same_size && !self.rounds.is_odd_turn() { &self.older } else { &self.newer };
        (note.clone(), note.checkpoint.clone())
    }

    /// A note of another history than the disk's, if it is open where the two part.
    fn stranger(&self, on_disk: impl Fn(TreeSize) -> Option<NodeHash>) -> Option<&Arc<SignedCheckpoint>> {
        if let Some(common) = &self.common
            && on_disk(common.size)? == common.root
        {
            return None;
        }
        // Whoever made the evidence holds the newer one, if only one.
        let mut notes = [&self.newer, &self.older];
        if self.searches.is_odd_turn() {
            notes.reverse();
        }
        notes.into_iter().find(|note| match on_disk(note.checkpoint.size) {
            Some(root) => root != note.checkpoint.root,
            // The disk is known to have neither history.
            None => self.common.is_some(),
        })
    }
}
