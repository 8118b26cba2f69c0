//! Rate limits for announcements and fork handling.

use crate::ids::{SECONDS_PER_DAY, UnixSeconds};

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
    pub(super) fn is_odd_attempt(&self) -> bool {
        self.attempts % 2 == 1
    }
}
