//! Selects the checkpoints of a log for an audit bundle, which has no room for one file per checkpoint.
//!
//! The last valid checkpoint covers all leaves before it. Whether a checkpoint is valid depends on its keys, on the key period
//! of its time stamp, and on the period of the last valid one before it. Consecutive checkpoints with the same keys and period
//! are therefore all valid or all not, and the first and last of such a run give the same verdict as the whole run.

use std::collections::{BTreeSet, VecDeque};

use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::log::note::{KeyHint, Note};
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};

use crate::logs::StoredHead;

/// This many of the newest checkpoints are always selected.
const NEWEST: usize = 1_024;
/// The log is divided into this many equal parts, and the first checkpoint of each is selected.
const PARTS: u64 = 256;

/// The times at which a key period of `log` begins or ends in any roster. Malformed rosters are left for the verifier to report.
pub(super) fn collect_key_period_bounds(rosters: &[(RosterVersion, Vec<u8>)], log: &LogId) -> BTreeSet<UnixSeconds> {
    rosters
        .iter()
        .filter_map(|(_, bytes)| codec::decode::<SignedRoster>(bytes, ROSTER_FRAME_BYTES_MAX).ok())
        .filter_map(|signed| codec::decode::<RosterBody>(&signed.body, ROSTER_BYTES_MAX).ok())
        .flat_map(|body| body.hubs)
        .flat_map(|hub| hub.logs)
        .filter(|entry| entry.id == *log)
        .flat_map(|entry| entry.keys)
        .flat_map(|period| std::iter::once(period.from).chain(period.until))
        .collect()
}

/// What the checkpoints of one run have in common.
#[derive(PartialEq, Eq)]
struct Run {
    keys: Vec<KeyHint>,
    period_start: Option<UnixSeconds>,
}

/// Takes a log's checkpoints in ascending order, and holds only the selected ones in memory.
pub(super) struct CheckpointSelector {
    period_bounds: BTreeSet<UnixSeconds>,
    leaves_per_part: u64,
    run: Option<Run>,
    older: Vec<StoredHead>,
    /// The newest checkpoints so far, each with whether it stays selected when newer ones displace it.
    newest: VecDeque<(StoredHead, bool)>,
}

impl CheckpointSelector {
    pub(super) fn new(log_size: TreeSize, period_bounds: BTreeSet<UnixSeconds>) -> Self {
        let leaves_per_part = log_size.0 / PARTS + 1;
        Self { period_bounds, leaves_per_part, run: None, older: Vec::new(), newest: VecDeque::new() }
    }

    pub(super) fn offer_checkpoint(&mut self, checkpoint: StoredHead) {
        let run = Some(self.identify_signers_and_key_period(&checkpoint));
        let starts_run = self.run != run;
        self.run = run;

        let mut keep = starts_run;
        if let Some((previous, keep_previous)) = self.newest.back_mut() {
            *keep_previous |= starts_run;
            keep |= previous.head.size.0 / self.leaves_per_part != checkpoint.head.size.0 / self.leaves_per_part;
        }

        self.newest.push_back((checkpoint, keep));
        if self.newest.len() > NEWEST
            && let Some((displaced, true)) = self.newest.pop_front()
        {
            self.older.push(displaced);
        }
    }

    /// Returns the keys that signed a checkpoint, and the key period of its time stamp.
    fn identify_signers_and_key_period(&self, checkpoint: &StoredHead) -> Run {
        let lines = Note::parse(&checkpoint.note).map(|note| note.lines).unwrap_or_default();
        Run {
            keys: lines.into_iter().map(|line| line.hint).collect(),
            period_start: self.period_bounds.range(..=checkpoint.timestamp).next_back().copied(),
        }
    }

    /// The selected checkpoints, ascending.
    pub(super) fn finish(self) -> Vec<StoredHead> {
        self.older.into_iter().chain(self.newest.into_iter().map(|(checkpoint, _)| checkpoint)).collect()
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::NodeHash;
    use cresset_protocol::log::note::SignatureLine;
    use cresset_protocol::log::writer::Head;

    use super::*;

    /// The selected sizes of a log with one checkpoint per leaf and second, whose keys change at `new_keys_from`.
    fn select(log_size: u64, period_bounds: &[u64], new_keys_from: u64) -> Vec<u64> {
        let bounds = period_bounds.iter().copied().map(UnixSeconds).collect();
        let mut selector = CheckpointSelector::new(TreeSize(log_size), bounds);
        for size in 1..=log_size {
            let hint = KeyHint::of("log", "test", &[u8::from(size >= new_keys_from)]);
            let line = SignatureLine { name: "log", hint, payload: vec![0; 8] };
            selector.offer_checkpoint(StoredHead {
                head: Head { size: TreeSize(size), root: NodeHash([0; 32]) },
                timestamp: UnixSeconds(size),
                note: format!("text\n\n{}", line.to_text()),
            });
        }
        selector.finish().iter().map(|checkpoint| checkpoint.head.size.0).collect()
    }

    #[test]
    fn a_small_log_keeps_every_checkpoint() {
        assert!(select(0, &[], 0).is_empty());
        assert_eq!(select(1_024, &[], 0), (1..=1_024).collect::<Vec<u64>>());
    }

    #[test]
    fn a_large_log_keeps_the_newest_and_an_even_spread() {
        let expected: Vec<u64> = std::iter::once(1).chain((100..24_576).step_by(100)).chain(24_576..=25_599).collect();
        assert_eq!(select(25_599, &[], 0), expected);
    }

    #[test]
    fn both_sides_of_a_period_bound_and_of_a_late_key_change_are_kept() {
        assert_eq!(select(25_599, &[130], 170)[..7], [1, 100, 129, 130, 169, 170, 200]);
    }
}
