//! Processes what mirrored logs report about other logs: fork evidence and conflicting heads.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::budget::UNJUDGED_MAX;
use super::freeze::EvidenceOutcome;
use super::mirror::PendingForkEvidence;
use super::{MirrorCommit, StepContext, SyncEngine, SyncEngineOutput};
use crate::ids::LogId;
use crate::log::evidence::EvidenceShare;
use crate::log::heads::LogHead;
use crate::log::public::PublicShare;
use crate::sync::comparison::{NOTES_PER_REQUEST_MAX, WantedNote};

impl SyncEngine {
    /// Processes a commit's EVIDENCE and HEADS leaves. Runs before they are stored, so that a crash cannot lose the evidence.
    pub(super) fn hear(&mut self, step: &mut StepContext<'_>, commit: &MirrorCommit) {
        let mut named = Vec::new();
        let Some(mirror) = self.mirrors.get_mut(&commit.log) else { return };
        for entry in &commit.entries {
            match entry.share() {
                Some(PublicShare::Evidence(share)) => {
                    mirror.note_evidence(share);
                    self.busy.insert(commit.log);
                }
                Some(PublicShare::Heads(share)) => named.push(share.heads.as_slice()),
                _ => {}
            }
        }
        self.judge_waiting(step, &commit.log);
        self.doubt(step, &commit.log, &newest(&named));
    }

    /// Verifies all pending evidence. After a roster change, also retries evidence about unknown logs or keys.
    pub(super) fn judge_all_waiting(&mut self, step: &mut StepContext<'_>, is_new_roster: bool) {
        for log in self.busy() {
            if let Some(mirror) = self.mirrors.get_mut(&log).filter(|mirror| !mirror.unjudged.is_empty()) {
                mirror.unjudged.values_mut().for_each(|waiting| waiting.awaits_roster &= !is_new_roster);
                self.judge_waiting(step, &log);
            }
        }
    }

    fn judge_waiting(&mut self, step: &mut StepContext<'_>, witness: &LogId) {
        let Some(mirror) = self.mirrors.get_mut(witness) else { return };
        let waiting = std::mem::take(&mut mirror.unjudged);
        let mut later = BTreeMap::new();
        for (accused, mut waiting) in waiting {
            if !self.is_news(&waiting.share) {
                continue;
            }
            // Charge the reporting log, so that a flood affects only its sender.
            let budget = self.mirrors.get_mut(witness).map(|mirror| &mut mirror.evidence);
            if !waiting.awaits_roster && budget.is_some_and(|budget| budget.take(step.now)) {
                match self.judge(step, &waiting.share) {
                    EvidenceOutcome::Final => continue,
                    EvidenceOutcome::AwaitsRoster => waiting.awaits_roster = true,
                }
            }
            later.insert(accused, waiting);
        }
        if let Some(mirror) = self.mirrors.get_mut(witness) {
            mirror.unjudged = later;
        }
        self.search_deeper(step);
    }

    /// Requests signed checkpoints for reported heads that contradict the local copies.
    fn doubt(&mut self, step: &mut StepContext<'_>, witness: &LogId, heads: &[LogHead]) {
        let mut doubtful = step.history.contradicted(heads);
        doubtful.retain(|head| self.directory.log(&head.log).is_some() && !self.is_closed(&head.log));
        if doubtful.is_empty() {
            return;
        }
        let wanted: Vec<_> = doubtful.iter().map(|head| WantedNote { log: head.log, size: Some(head.size) }).collect();
        let hub = self.directory.log(witness).map(|known| known.hub).filter(|hub| self.peers.contains_key(hub));
        // If the reporting hub is offline, rotate through the peers. All connected hubs compare heads anyway.
        let anybody = || {
            let turn = usize::try_from(step.now.0).unwrap_or_default().checked_rem(self.peers.len())?;
            self.peers.keys().nth(turn).copied()
        };
        let Some(peer) = hub.or_else(anybody) else { return };
        let Some(mirror) = self.mirrors.get_mut(witness) else { return };
        for wanted in wanted.chunks(NOTES_PER_REQUEST_MAX) {
            // Rate-limit, so that invented heads cannot exhaust this hub's request quota with its peers.
            if mirror.doubts.take(step.now) {
                step.out.push(SyncEngineOutput::AskNotes { peer, wanted: wanted.to_vec() });
            }
        }
    }
}

impl super::mirror::Mirror {
    /// Keeps only the latest evidence per accused log, because honest hubs report the earliest fork last.
    fn note_evidence(&mut self, share: &EvidenceShare) {
        if self.unjudged.len() < UNJUDGED_MAX || self.unjudged.contains_key(&share.log) {
            self.unjudged.insert(share.log, PendingForkEvidence { share: share.clone(), awaits_roster: false });
        }
    }
}

/// The most recently reported head of each log.
fn newest<'a>(named: &[&'a [LogHead]]) -> Cow<'a, [LogHead]> {
    match named {
        // A single HEADS leaf has no duplicates.
        [] => Cow::default(),
        [heads] => Cow::Borrowed(heads),
        _ => {
            let newest: BTreeMap<LogId, LogHead> =
                named.iter().copied().flatten().map(|head| (head.log, *head)).collect();
            Cow::Owned(newest.into_values().collect())
        }
    }
}
