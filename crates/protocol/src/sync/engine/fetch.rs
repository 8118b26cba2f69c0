//! Fetches missing log entries in packages of up to 256, from one peer at a time per log.

use super::mirror::ActiveLogFetch;
use super::{MirrorCommit, ProtocolViolation, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::{HubId, LeafIndex, LogId, TreeSize};
use crate::log::package::{Package, VerifiedPackage};

impl SyncEngine {
    pub(super) fn package(&mut self, step: &mut StepContext<'_>, from: HubId, log: LogId, bytes: &[u8]) {
        let directory = self.directory.clone();
        let end = self.end_of(&log);
        let Some(mirror) = self.mirrors.get_mut(&log) else {
            return step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Unsolicited });
        };
        let Some(fetch) = mirror.fetch.as_mut().filter(|fetch| fetch.peer == from) else {
            return step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Unsolicited });
        };
        let verified = Package::decode(bytes)
            .and_then(|package| package.verify(directory.consortium(), &log, &mirror.frontier, &fetch.under));
        match verified {
            // The log was frozen meanwhile; what is still missing is asked for again.
            Ok(verified) if verified.frontier.size() > end => mirror.fetch = None,
            Ok(verified) => {
                let first = LeafIndex(mirror.frontier.size().0);
                fetch.progress = step.now;
                fetch.delivered = true;
                mirror.frontier = verified.frontier.clone();
                mirror.head = Some(fetch.head.clone());
                if mirror.frontier.size() == fetch.head.checkpoint.size {
                    mirror.complete = mirror.head.clone();
                }
                let VerifiedPackage { entries, frontier } = verified;
                let checkpoint = fetch.head.clone();
                let commit = MirrorCommit { log, first, entries, frontier, checkpoint, inline: Vec::new() };
                self.fetched_frozen(&log);
                self.hear(step, &commit);
                step.out.push(SyncEngineOutput::Commit(Box::new(commit)));
            }
            Err(_) => {
                let head = fetch.head.clone();
                self.give_up_on(from, log);
                // Either the peer sent bad data or the log forked. Honest peers may disagree about a frozen log, so do not blame
                // them.
                if !self.inquire(step, log, head, from, Some(from)) && !self.is_closed(&log) {
                    step.out.push(SyncEngineOutput::Misbehaviour { peer: from, what: ProtocolViolation::Package });
                }
                self.start_fetch(step, log);
            }
        }
    }

    pub(super) fn fetch_ended(&mut self, step: &mut StepContext<'_>, from: HubId, log: LogId) {
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let Some(fetch) = mirror.fetch.take_if(|fetch| fetch.peer == from) else { return };
        if mirror.reached_target() {
            mirror.target = None;
            if let Some((other, informer)) = mirror.contender.take() {
                self.weigh(step, informer, log, other);
            }
            self.use_queued(step, log);
        } else {
            // Skip a peer that delivered nothing, until it reports a new head.
            if !fetch.delivered {
                self.give_up_on(from, log);
            }
            self.start_fetch(step, log);
        }
    }

    /// Requests the missing entries from a connected peer that has them, unless a fetch is already running.
    pub(super) fn start_fetch(&mut self, step: &mut StepContext<'_>, log: LogId) {
        let end = self.end_of(&log);
        let Some(mirror) = self.mirrors.get_mut(&log) else { return };
        let (None, None, Some(target)) = (&mirror.fetch, &mirror.inquiry, &mirror.target) else { return };
        let from = mirror.frontier.size();
        let head = target.checkpoint.size;
        if head.min(end) <= from {
            mirror.target = None;
            return;
        }
        let origin = self.directory.log(&log).map(|known| known.hub);
        let has_it = |hub: &HubId| {
            self.peers.get(hub).and_then(|peer| peer.told.get(&log)).is_some_and(|told| told.size >= head)
        };
        let complete = origin.filter(|hub| has_it(hub)).or_else(|| self.peers.keys().copied().find(|hub| has_it(hub)));
        // If no connected peer has the whole target, fetch up to the largest verified head that one has.
        let partial = || {
            let told = self.peers.iter().filter_map(|(hub, peer)| Some((*hub, peer.told.get(&log)?.head.as_ref()?)));
            let largest = told.max_by_key(|(_, told)| told.checkpoint.size);
            largest.filter(|(_, told)| told.checkpoint.size > from).map(|(hub, told)| (hub, told.clone()))
        };
        let chosen = complete.map(|hub| (hub, target.clone())).or_else(partial);
        let Some((peer, under)) = chosen else { return };
        let fetch = ActiveLogFetch::new(peer, under, step.now);
        step.out.push(fetch.request(log, from, end));
        mirror.fetch = Some(fetch);
        self.busy.insert(log);
    }

    pub(super) fn note_peer_size(&mut self, hub: HubId, log: LogId, size: TreeSize) {
        if let Some(told) = self.peer_log_report(hub, log) {
            told.size = told.size.max(size);
        }
    }

    pub(super) fn give_up_on(&mut self, hub: HubId, log: LogId) {
        if let Some(told) = self.peer_log_report(hub, log) {
            (told.size, told.head) = (TreeSize(0), None);
        }
        if let Some(mirror) = self.mirrors.get_mut(&log).filter(|mirror| mirror.fetches_from(hub)) {
            mirror.fetch = None;
        }
    }
}
