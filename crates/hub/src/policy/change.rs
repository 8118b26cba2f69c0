//! Changes the policy in force: the change is logged first, then applied.
//!
//! After a restore, the disk may have decided queued publishes under an older policy than the log that comes back from peers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_crypto::RandomnessError;
use cresset_network::NetworkHandle;
use cresset_policy::Engine;
use cresset_policy::engine::ENGINE_VERSION;
use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::{Binding, LogId, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{PolicyShare, PublicShare};
use cresset_protocol::suite::Suite;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::{AppendResponse, Store, StoreError};

use super::history::{self, LoggedPolicyChange};
use super::selection::{self, PolicyBundleSelection};
use super::{ActivePolicy, PolicyError, PolicyService, PolicyWriteGuard, distribution};
use crate::jobs::{Job, Next, Wake};
use crate::log::is_durable;
use crate::log::records::LeafMaker;

/// How often to check for a missing policy bundle or a changed log.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// How often peers are asked for a policy bundle. Roster requests share the same rate limit.
const FETCH_PERIOD: Duration = Duration::from_secs(5);
/// How often the cached history is updated, so that a start reads little of the log.
const HISTORY_PERIOD: Duration = Duration::from_secs(60);

/// Keeps the policy in force in line with the roster and the log, and fetches a missing consortium bundle. Runs
/// until dropped.
pub async fn keep_policy_current(policy: Arc<PolicyService>, network: NetworkHandle, job: Job<'_>) {
    let mut job = job.watching(policy.membership.subscribe());
    let mut gate_was_open = false;
    let mut last_fetch: Option<Instant> = None;
    let mut last_history_update = Instant::now();

    loop {
        let roster_is_new = job.wait(Next::NoticeOrAfter(CHECK_PERIOD)).await == Wake::Notice;
        let gate_is_open = policy.log.writer.status().gate_open;

        // Also check when the log's write gate opens or closes: the start-up check may have recovered the log from peers.
        if roster_is_new || gate_is_open != gate_was_open || policy.fault().is_some() {
            // A new roster may name another bundle, which is fetched at once.
            let pause = if roster_is_new { Duration::ZERO } else { FETCH_PERIOD };
            let applied = cresset_tasks::block_in_place(|| apply_required_policy(&policy));
            if let Err(PolicyError::ConsortiumMissing(bundle)) = applied
                && last_fetch.is_none_or(|time| time.elapsed() >= pause)
            {
                last_fetch = Some(Instant::now());
                if distribution::fetch_and_store_bundle(&policy, &network, &bundle).await {
                    // A remaining error is kept and retried.
                    let _ = cresset_tasks::block_in_place(|| apply_required_policy(&policy));
                }
            }
        }
        gate_was_open = gate_is_open;

        if last_history_update.elapsed() >= HISTORY_PERIOD {
            last_history_update = Instant::now();
            let changes =
                cresset_tasks::block_in_place(|| history::load_and_cache_logged_changes(&policy.store, &policy.log.id));
            job.record(changes.map(drop));
        }
    }
}

/// Applies the policy that the roster and the log call for. Until then nothing is released.
pub fn apply_required_policy(policy: &PolicyService) -> Result<(), PolicyError> {
    let _changing = policy.change_lock.lock();
    apply_required_policy_locked(policy, &policy.decision_lock.write())
}

fn apply_required_policy_locked(policy: &PolicyService, write_guard: &PolicyWriteGuard<'_>) -> Result<(), PolicyError> {
    let result = try_apply_required_policy(policy, write_guard);
    if let Err(fault) = &result {
        let known = policy.in_force.write().fault.replace(fault.clone());
        if known.is_none_or(|known| known.to_string() != fault.to_string()) {
            tracing::warn!(%fault, "cannot apply the required policy");
        }
    }
    result
}

fn try_apply_required_policy(policy: &PolicyService, write_guard: &PolicyWriteGuard<'_>) -> Result<(), PolicyError> {
    if matches!(policy.fault(), Some(PolicyError::Unsure)) && policy.log.writer.status().outstanding > 0 {
        return Err(PolicyError::Unsure);
    }

    let selection = selection::load_required_bundles(&policy.store, &policy.log.id, &policy.membership)?;
    let known = policy.current_engine();
    let engine = if selection.has_digests(known.bundles()) { known } else { Arc::new(selection.build_engine()?) };
    if !selection::is_last_logged_policy(&policy.store, &policy.log.id, &engine)? {
        return log_and_activate_policy(policy, write_guard, &selection, engine, policy.log.now());
    }
    activate_policy(policy, &selection, engine);
    Ok(())
}

/// Switches the hub to a new sharing policy, compiled as `engine`. The change is logged first, so that an auditor
/// can tell under which policy each decision was made. `_write_guard` proves that the caller holds the lock that
/// keeps decisions out between the two steps.
pub(super) fn log_and_activate_policy(
    policy: &PolicyService,
    _write_guard: &PolicyWriteGuard<'_>,
    selection: &PolicyBundleSelection,
    engine: Arc<Engine>,
    at: UnixSeconds,
) -> Result<(), PolicyError> {
    // The log must be open for signing, which it is not until the start-up check has passed.
    if !policy.log.writer.status().gate_open {
        return Err(PolicyError::NotLogged);
    }

    // The change takes effect only once its log entry is durable.
    let answer = append_policy_leaf(policy, &engine, at).map_err(|_| PolicyError::NotLogged)?;
    if !is_durable(&answer) {
        tracing::warn!(?answer, "cannot log a policy change");
        if !matches!(answer, AppendResponse::Unavailable) {
            return Err(PolicyError::NotLogged);
        }
        // `Unavailable` means that the entry may or may not have been written. Until that is known, neither policy
        // can be used, so set a fault that blocks all releases.
        policy.in_force.write().fault = Some(PolicyError::Unsure);
        return Err(PolicyError::Unsure);
    }

    tracing::info!(bundles = ?engine.bundles(), "applied a new policy");
    activate_policy(policy, selection, engine);
    Ok(())
}

fn activate_policy(policy: &PolicyService, selection: &PolicyBundleSelection, engine: Arc<Engine>) {
    *policy.in_force.write() = ActivePolicy { engine, consortium: selection.consortium_digest(), fault: None };
}

/// Appends the POLICY leaf as a barrier: after every earlier decision and before every later one, in any lane.
fn append_policy_leaf(
    policy: &PolicyService,
    engine: &Engine,
    at: UnixSeconds,
) -> Result<AppendResponse, RandomnessError> {
    let maker = LeafMaker { consortium: &policy.log.consortium, log: &policy.log.id, time: at, urgent: false };
    let leaf = maker.build_public_leaf(&PublicShare::Policy(build_policy_share(engine)), Binding([0; 32]))?;
    Ok(policy.log.writer.append_and_wait(vec![leaf], Lane::Barrier))
}

/// The public content of the POLICY log entry that records this engine's policy bundles.
pub fn build_policy_share(engine: &Engine) -> PolicyShare {
    let bundles = engine.bundles().to_vec();
    PolicyShare { kind: KindTag, suite: Suite::Hybrid2026, bundles, engine: ENGINE_VERSION.to_owned() }
}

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
    let _ = apply_required_policy_locked(policy, &write_guard);
    dequeue_outdated_publishes(&policy.store, &policy.log.id)
}
