//! Handles queued publishes after a restore: the disk may have decided them under an older policy than the log that
//! comes back from peers.

use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::LogId;
use cresset_provenance::{Store, StoreError};

use super::history::{self, LoggedPolicyChange};
use super::{PolicyService, change};

/// Dequeues publishes that were decided under another policy than the log's, to decide them again. The writer must be paused.
pub fn dequeue_outdated_publishes(store: &Store, log: &LogId) -> Result<(), StoreError> {
    let mut in_force = history::load_and_cache_logged_changes(store, log)?.pop().map(|change| change.bundles);
    let taken = store.take_back_publishes(|entry, table| {
        if let Some(change) = LoggedPolicyChange::read(log, entry, None) {
            in_force = Some(change.bundles);
        }
        // A decision of another program version cannot be read, so it cannot be repeated.
        let decided = table.and_then(|table| ReleaseAudit::from_bytes(&table.audit).ok());
        decided.is_none_or(|decided| in_force.as_ref() == Some(&decided.bundles))
    })?;

    if taken > 0 {
        tracing::warn!(
            publishes = taken,
            "some queued publishes were decided under an outdated policy; deciding them again"
        );
    }
    Ok(())
}

/// After the log is pulled back: applies its last policy, also to queued publishes, before anything is written.
pub(crate) fn reapply_policy_after_recovery(policy: &PolicyService) -> Result<(), StoreError> {
    let _changing = policy.change_lock.lock();
    let write_guard = policy.decision_lock.write();
    // An error is kept, and blocks releases.
    let _ = change::apply_required_policy_locked(policy, &write_guard);
    dequeue_outdated_publishes(&policy.store, &policy.log.id)
}
