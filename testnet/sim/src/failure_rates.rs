//! Failure rates and delays of the simulated networks, disks and tokens.

use super::event::Millis;
use super::random::SeededRandom;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FailureRates {
    /// Gossip messages lost, in 1,000.
    pub(super) loss_per_mille: u64,
    /// Gossip messages that arrive twice, in 1,000.
    pub(super) duplicates_per_mille: u64,
    /// Messages that are overtaken by later ones, in 1,000.
    pub(super) late_per_mille: u64,
    /// Writes and signatures that fail, in 1,000.
    pub(super) disk_errors_per_mille: u64,
    /// Writes and signatures that take seconds, in 1,000.
    pub(super) hangs_per_mille: u64,
}

/// Longest additional delay of a message that is late.
const LATE_MS: Millis = 3_000;
/// Longest time that a hanging disk or token takes.
const HANG_MS: Millis = 25_000;

impl FailureRates {
    /// Everything works.
    pub(super) const FAIR: Self = Self {
        loss_per_mille: 0,
        duplicates_per_mille: 0,
        late_per_mille: 0,
        disk_errors_per_mille: 0,
        hangs_per_mille: 0,
    };

    /// Additional delay of one message.
    pub(super) fn sample_jitter_ms(&self, random: &mut SeededRandom) -> Millis {
        if random.next_bool_per_mille(self.late_per_mille) { random.next_below(LATE_MS) } else { random.next_below(5) }
    }

    /// How long one synced write takes.
    pub(super) fn sample_disk_write_ms(&self, random: &mut SeededRandom) -> Millis {
        if random.next_bool_per_mille(self.hangs_per_mille) {
            random.next_below(HANG_MS)
        } else {
            random.next_in_range(1..6)
        }
    }

    /// How long both signatures take.
    pub(super) fn sample_signing_ms(&self, random: &mut SeededRandom) -> Millis {
        if random.next_bool_per_mille(self.hangs_per_mille) {
            random.next_below(HANG_MS)
        } else {
            random.next_in_range(2..40)
        }
    }
}
