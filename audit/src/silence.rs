//! Finds the periods in which a hub logged nothing, and the jumps of its clock.

use cresset_protocol::log::leaf::{Leaf, LeafKind};
use minicbor::{Decode, Encode};

/// A log is stale if its newest checkpoint is more than this many seconds older than the bundle.
pub const STALE_SECONDS: u64 = 30 * 60;

/// Follows the times of a log's leaves.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct SilenceDetector {
    #[n(0)]
    latest: Option<u64>,
}

impl SilenceDetector {
    /// Takes the next leaf, and returns the start and end of the silence before it, if there is one.
    pub(crate) fn record_leaf_and_detect_inactivity(&mut self, leaf: &Leaf) -> Option<(u64, u64)> {
        let time = leaf.time.0;
        let before = self.latest.unwrap_or(time);
        // Queued leaves may be out of order. The periodic HEADS leaves are not, so they also undo a date in the future.
        self.latest = Some(if leaf.kind == LeafKind::Heads { time } else { time.max(before) });
        (time.saturating_sub(before) > STALE_SECONDS).then_some((before, time))
    }
}

/// The silences of a whole log, without those that only a wrong clock made.
#[derive(Default)]
pub(crate) struct LogTimeline {
    detector: SilenceDetector,
    /// The start and end of each silence.
    pub(crate) silences: Vec<(u64, u64)>,
    /// Each time to which the log went back, with the time that it had reached.
    pub(crate) clock_jumps: Vec<(u64, u64)>,
    /// The last jump, if it undid no jump ahead. The clock may then be behind, and its correction is no silence.
    open_jump: Option<(u64, u64)>,
}

impl LogTimeline {
    pub(crate) fn record_leaf(&mut self, leaf: &Leaf) {
        if leaf.kind == LeafKind::Heads {
            self.record_clock_reading(leaf.time.0);
        }
        if let Some((from, until)) = self.detector.record_leaf_and_detect_inactivity(leaf) {
            self.record_gap(from, until);
        }
    }

    /// Takes the time of a leaf that has not waited in a queue. If that is long before the latest, the clock has gone back.
    pub(crate) fn record_clock_reading(&mut self, time: u64) {
        let Some(reached) = self.detector.latest.filter(|latest| latest.saturating_sub(time) > STALE_SECONDS) else {
            return;
        };
        self.detector.latest = Some(time);
        self.clock_jumps.push((time, reached));

        // Going back into the last silence shows that it was shorter by as much.
        let is_undone = |(from, until): &mut (u64, u64)| from.saturating_sub(STALE_SECONDS) <= time && time < *until;
        match self.silences.pop_if(is_undone) {
            Some((from, until)) => self.record_silence_if_long(from, until.saturating_sub(reached - time)),
            None => self.open_jump = Some((time, reached)),
        }
    }

    fn record_gap(&mut self, from: u64, until: u64) {
        let lag = match self.open_jump.take() {
            Some((back_to, reached)) if from < reached && reached <= until => reached - back_to,
            _ => 0,
        };
        self.record_silence_if_long(from.saturating_add(lag), until);
    }

    fn record_silence_if_long(&mut self, from: u64, until: u64) {
        if until.saturating_sub(from) > STALE_SECONDS {
            self.silences.push((from, until));
        }
    }
}
