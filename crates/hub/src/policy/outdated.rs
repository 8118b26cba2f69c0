//! What waits for the writer was decided on before it was known how the log ends: a restored disk knows an older policy than the
//! log that comes back from peers.

use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::LogId;
use cresset_provenance::{Store, StoreError};

use super::history::{self, Change};
use super::{Policy, change};

/// Takes publishes out of the durable queue that would not stand behind the POLICY leaf of their decision: they are decided on anew.
/// No writer may run.
pub fn take_back(store: &Store, log: &LogId) -> Result<(), StoreError> {
    let mut in_force = history::logged(store, log)?.pop().map(|change| change.bundles);
    let taken = store.take_back_publishes(|entry, table| {
        if let Some(change) = Change::read(log, entry, None) {
            in_force = Some(change.bundles);
        }
        // What another version of this program decided cannot be read, and so not made again.
        let decided = table.and_then(|table| ReleaseAudit::from_bytes(&table.audit).ok());
        decided.is_none_or(|decided| in_force.as_ref() == Some(&decided.bundles))
    })?;
    if taken > 0 {
        tracing::warn!(publishes = taken, "decided under another policy than the log's: they are decided on anew");
    }
    Ok(())
}

/// The log has come back from peers. Before it is written again, its last policy is in force, and so for all that waits.
pub(crate) fn log_is_back(policy: &Policy) -> Result<(), StoreError> {
    let _changing = policy.changing();
    let alone = policy.alone();
    // What is wrong is kept as the fault: nothing is released meanwhile.
    let _ = change::settle_alone(policy, &alone);
    take_back(&policy.store, &policy.log.id)
}
