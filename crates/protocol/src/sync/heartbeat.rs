//! Schedules the periodic HEADS and slot leaves (`protocol-spec/09-sync.md`, "Heartbeat").
//!
//! To avoid a feedback loop, other hubs' HEADS, slot and backup leaves do not trigger a HEADS leaf.

use crate::ids::UnixSeconds;
use crate::sync::steady::SteadyClock;

/// Maximum delay before this hub confirms another log's growth in a HEADS leaf, in seconds.
pub const HEADS_DUE_S: u64 = 60;
/// A HEADS leaf is written at least this often, in seconds.
pub const HEADS_INTERVAL_S: u64 = 600;
/// Length of a slot, in seconds. Slots are aligned to POSIX time.
pub const SLOT_S: u64 = 600;

/// A periodic leaf that must be written now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DueLeaf {
    /// A HEADS leaf over all other logs.
    Heads,
    /// The leaf with this hub's receipts and other statements for one time slot. Written even if there are none.
    Slot {
        /// First second of the slot.
        start: UnixSeconds,
    },
}

/// Tracks when periodic leaves are due. Restored at start-up from the log's last HEADS and slot leaves.
#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    clock: SteadyClock,
    last_heads: Option<UnixSeconds>,
    change_since: Option<UnixSeconds>,
    last_slot: Option<u64>,
}

impl Heartbeat {
    /// Resumes from the times of the last HEADS leaf and the start of the last slot written, where there are any.
    pub fn resume(last_heads: Option<UnixSeconds>, last_slot_start: Option<UnixSeconds>) -> Self {
        let clock = SteadyClock::default();
        Self { clock, last_heads, change_since: None, last_slot: last_slot_start.map(|start| start.0 / SLOT_S) }
    }

    /// Schedules a HEADS leaf, because another log gained a leaf other than a periodic one (HEADS, time slot or backup).
    pub fn noteworthy_change(&mut self, now: UnixSeconds) {
        let now = self.clock.read(now);
        self.change_since.get_or_insert(now);
    }

    /// Returns the due leaves and marks them as written. Setting the clock back does not delay HEADS. It repeats
    /// slots only if the last one written then lies in the future.
    pub fn tick(&mut self, now: UnixSeconds) -> Vec<DueLeaf> {
        let mut due = Vec::new();
        due.extend(self.take_due_heads(now));
        due.extend(self.take_due_slot(now));
        due
    }

    /// A HEADS leaf is due soon after a change, and at a longer interval without one.
    fn take_due_heads(&mut self, now: UnixSeconds) -> Option<DueLeaf> {
        let steady = self.clock.read(now);
        let changed = self.change_since.is_some_and(|since| steady.0.saturating_sub(since.0) >= HEADS_DUE_S);
        let silent = self.last_heads.is_none_or(|last| steady.0.saturating_sub(last.0) >= HEADS_INTERVAL_S);
        if !changed && !silent {
            return None;
        }

        self.last_heads = Some(steady);
        self.change_since = None;
        Some(DueLeaf::Heads)
    }

    /// A slot's leaf is due once that slot has ended.
    fn take_due_slot(&mut self, now: UnixSeconds) -> Option<DueLeaf> {
        let finished = (now.0 / SLOT_S).checked_sub(1)?;
        let last = self.last_slot.get_or_insert(finished);
        if *last > now.0 / SLOT_S {
            // The clock was ahead. Waiting for that slot would leave receipts unlogged, and openings without a backup.
            *last = finished;
        }
        if finished <= *last {
            return None;
        }

        *last = finished;
        Some(DueLeaf::Slot { start: UnixSeconds(finished * SLOT_S) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_network_costs_one_heads_and_one_slot_in_ten_minutes() {
        let mut heartbeat = Heartbeat::resume(None, None);
        let mut count = [0u32; 2];
        for now in 600_000..600_000 + 86_400 {
            for due in heartbeat.tick(UnixSeconds(now)) {
                count[usize::from(matches!(due, DueLeaf::Slot { .. }))] += 1;
            }
        }
        assert_eq!(count, [144, 143]);
    }

    #[test]
    fn a_change_is_named_within_a_minute() {
        let mut heartbeat = Heartbeat::resume(Some(UnixSeconds(600_000)), Some(UnixSeconds(599_400)));
        heartbeat.noteworthy_change(UnixSeconds(600_010));
        assert_eq!(heartbeat.tick(UnixSeconds(600_069)), []);
        assert_eq!(heartbeat.tick(UnixSeconds(600_070)), [DueLeaf::Heads]);
        assert_eq!(heartbeat.tick(UnixSeconds(600_200)), []);
    }

    #[test]
    fn slots_resume_after_a_slot_in_the_future() {
        let mut heartbeat = Heartbeat::resume(Some(UnixSeconds(600_001)), Some(UnixSeconds(4_056_000)));
        assert_eq!(heartbeat.tick(UnixSeconds(600_001)), []);
        assert_eq!(heartbeat.tick(UnixSeconds(600_600)), [DueLeaf::Slot { start: UnixSeconds(600_000) }]);
    }

    #[test]
    fn a_clock_that_jumps_back_repeats_no_slot() {
        let mut heartbeat = Heartbeat::resume(Some(UnixSeconds(600_000)), Some(UnixSeconds(599_400)));
        assert_eq!(
            heartbeat.tick(UnixSeconds(600_600)),
            [DueLeaf::Heads, DueLeaf::Slot { start: UnixSeconds(600_000) }]
        );
        assert_eq!(heartbeat.tick(UnixSeconds(600_001)), []);
        assert_eq!(heartbeat.tick(UnixSeconds(600_600)), []);
        assert_eq!(heartbeat.tick(UnixSeconds(600_601)), [DueLeaf::Heads]);
    }
}
