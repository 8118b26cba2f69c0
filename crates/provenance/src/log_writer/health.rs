//! Whether the writer's checkpoints get signed.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A signature that takes longer counts as failed, because a token that hangs reports no error.
const SIGNING_TIME_MAX: Duration = Duration::from_secs(10);

/// Why the newest checkpoint is not signed and stored. The writer keeps trying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SigningFault {
    /// The token returned an error or a wrong signature, or has not answered.
    Token,
    /// The token has none of the log keys that the roster lists for this time.
    NoKeys,
    /// The anti-rollback fence or the signed checkpoint could not be written.
    Storage,
}

/// Shared by the writer's thread and its handle.
#[derive(Default)]
pub(crate) struct SigningHealth(Mutex<UnsignedCheckpoint>);

/// What has happened since the last checkpoint was signed and stored.
#[derive(Default)]
struct UnsignedCheckpoint {
    first_attempt: Option<Instant>,
    fault: Option<SigningFault>,
}

impl SigningHealth {
    pub(super) fn record_attempt(&self, now: Instant) {
        self.lock().first_attempt.get_or_insert(now);
    }

    pub(super) fn record_fault(&self, fault: SigningFault) {
        self.lock().fault = Some(fault);
    }

    pub(super) fn record_signed_checkpoint(&self) {
        *self.lock() = UnsignedCheckpoint::default();
    }

    pub(super) fn fault_at(&self, now: Instant) -> Option<SigningFault> {
        let unsigned = self.lock();
        let is_overdue = unsigned.first_attempt.is_some_and(|start| now.duration_since(start) > SIGNING_TIME_MAX);
        unsigned.fault.or(is_overdue.then_some(SigningFault::Token))
    }

    fn lock(&self) -> MutexGuard<'_, UnsignedCheckpoint> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hang_or_a_fault_lasts_until_a_checkpoint_is_signed() {
        let health = SigningHealth::default();
        let start = Instant::now();
        let later = start + 2 * SIGNING_TIME_MAX;
        health.record_attempt(start);
        assert_eq!((health.fault_at(start), health.fault_at(later)), (None, Some(SigningFault::Token)));

        health.record_fault(SigningFault::Storage);
        health.record_attempt(later);
        assert_eq!(health.fault_at(later), Some(SigningFault::Storage));

        health.record_signed_checkpoint();
        assert_eq!(health.fault_at(later), None);
    }
}
