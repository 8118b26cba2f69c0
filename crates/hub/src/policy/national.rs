//! Changes the policy in force, as when the national bundle is adopted or rolled back. A change is logged first, then
//! applied.
//!
//! After a restore, the disk may have decided queued publishes under an older policy than the log that comes back from peers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_crypto::RandomnessError;
use cresset_network::NetworkHandle;
use cresset_policy::bundle::BUNDLE_BYTES_MAX;
use cresset_policy::check::{Severity, check};
use cresset_policy::engine::ENGINE_VERSION;
use cresset_policy::{Engine, EngineError, Layer, PolicyBundle, PolicySourceText, ReleaseAudit};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{Binding, LeafIndex, LogId, PolicyDigest, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{PolicyShare, PublicShare};
use cresset_protocol::suite::Suite;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::{AppendResponse, Store, StoreError};
use cresset_tasks::block_in_place;
use thiserror::Error;

use super::bundles::{self, PolicyBundleSelection};
use super::history::{self, LogGenerations, LoggedPolicyChange, load_stored_bundle};
use super::{ActivePolicy, PolicyError, PolicyService, PolicyWriteGuard};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next, Wake};
use crate::log::is_durable;
use crate::log::records::LeafMaker;
use crate::log::two_person::{OperatorApproval, SignInMethod, TwoPersonOutcome};
use crate::tables::Table;

/// How often to check for a missing policy bundle or a changed log.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// How often peers are asked for a policy bundle. Roster requests share the same rate limit.
const FETCH_PERIOD: Duration = Duration::from_secs(5);
/// How often the cached history is updated, so that a start reads little of the log.
const HISTORY_PERIOD: Duration = Duration::from_secs(60);

/// Policies that an operator wants in force.
pub struct NationalPolicyProposal {
    /// Name of the policy bundle.
    pub name: String,
    /// Its version; the next one if absent.
    pub version: Option<u64>,
    /// Cedar text.
    pub policies: String,
}

/// The result of a policy change that may need two operators.
pub enum PolicyChangeOutcome<T> {
    /// The change was applied.
    Done(T),
    /// A second operator must request the same change before this time.
    SecondWord(UnixSeconds),
}

/// Puts an operator's proposal in force as this hub's national policy, the rules that a country adds to the
/// consortium's. Returns the new bundle (a versioned set of rules), or `SecondWord` with a deadline if another
/// operator must confirm it first. After an error the new policy is not in force. If it may have been logged
/// anyway, releases are blocked.
pub fn adopt_bundle(
    policy: &PolicyService,
    proposal: &NationalPolicyProposal,
    approval: &OperatorApproval,
) -> Result<PolicyChangeOutcome<PolicyBundle>, AdoptionError> {
    let _changing = policy.change_lock.lock();

    // Turn the proposal into a bundle, which must be new and within the size limit.
    let bundle = build_next_bundle(policy, proposal)?;
    let bytes = bundle.to_bytes();
    if bytes.len() > BUNDLE_BYTES_MAX {
        return Err(AdoptionError::TooLarge(bytes.len()));
    }

    // Check that the rules compile together with the consortium's.
    let selection = PolicyBundleSelection::with_national(policy, Some(bundle.clone()))?;
    let engine = selection.build_engine()?;
    refuse_leaks(&selection, &proposal.policies)?;

    // One operator alone must not remove a rule that requires a second person's approval.
    if let Some(until) = record_approval_if_required(policy, &engine, approval)? {
        return Ok(PolicyChangeOutcome::SecondWord(until));
    }

    // Store the policy bundle before the log refers to it.
    bundles::store_national_bundle(&policy.store, &bundle.digest(), &bytes)?;
    apply_and_journal(policy, &selection, engine.into(), approval.at)?;
    Ok(PolicyChangeOutcome::Done(bundle))
}

/// Puts the operators' choice in force, so that it survives a restore.
fn apply_and_journal(
    policy: &PolicyService,
    selection: &PolicyBundleSelection,
    engine: Arc<Engine>,
    at: UnixSeconds,
) -> Result<(), AdoptionError> {
    let write_guard = policy.decision_lock.write();

    // Its leaf comes at this index or later.
    let index = Some(LeafIndex(policy.log.size()?.0));
    let change =
        LoggedPolicyChange { index, at, bundles: engine.bundles().to_vec(), engine: ENGINE_VERSION.to_owned() };

    log_and_activate_policy(policy, &write_guard, selection, engine, at)?;
    Ok(Table::PolicyAdopted.open(&policy.store).commit_cbor("", &(policy.log.id, change))?)
}

/// Fails if new national policies leak. Those that were in force before still load, and can be rolled back to.
fn refuse_leaks(selection: &PolicyBundleSelection, policies: &str) -> Result<(), AdoptionError> {
    let below = Vec::from_iter(std::iter::once(PolicyBundle::baseline()).chain(selection.consortium.clone()));
    let report = check(&PolicySourceText::from_text(policies), Layer::National, &below)?;
    match report.findings.into_iter().find(|finding| finding.severity == Severity::Error) {
        Some(finding) => Err(AdoptionError::Leak { message: finding.message, hint: finding.hint }),
        None => Ok(()),
    }
}

/// Builds the bundle for a proposal. Fails if its policies are in force already, or its version is not new.
fn build_next_bundle(policy: &PolicyService, proposal: &NationalPolicyProposal) -> Result<PolicyBundle, AdoptionError> {
    let adopted = load_adoption_history(policy)?.bundles;

    // The highest version that was ever in force, including those that were rolled back.
    let mut newest = 0_u64;
    for digest in adopted.iter().flatten() {
        if let Some(earlier) = load_stored_bundle(&policy.store, digest)? {
            newest = newest.max(earlier.version);
        }
    }

    let version = proposal.version.unwrap_or(newest.saturating_add(1));
    let bundle = PolicyBundle::overlay(&proposal.name, version, Layer::National, &proposal.policies);

    if let Some(Some(in_force)) = adopted.last()
        && load_stored_bundle(&policy.store, in_force)?.is_some_and(|in_force| in_force.policies == bundle.policies)
    {
        return Err(AdoptionError::Same);
    }
    if version <= newest {
        return Err(AdoptionError::Old { version, newest });
    }
    Ok(bundle)
}

/// Records an operator's approval if the change lifts a second-person rule, and returns the deadline if another is
/// still needed. Otherwise one operator could lift the rule, publish, and restore it.
fn record_approval_if_required(
    policy: &PolicyService,
    engine: &Engine,
    approval: &OperatorApproval,
) -> Result<Option<UnixSeconds>, AdoptionError> {
    if engine.keeps_second_person(&policy.current_engine()) {
        return Ok(None);
    }
    if !policy.second_person.accepts_method(SignInMethod::UnixUser) {
        return Err(AdoptionError::UnixUsersDoNotCount);
    }

    let about = engine.bundles().iter().map(PolicyDigest::to_string).collect();
    match policy.operators.record_approval(OperatorApproval { about, ..approval.clone() }) {
        TwoPersonOutcome::First { until } => Ok(Some(until)),
        TwoPersonOutcome::Both { .. } => Ok(None),
    }
}

/// An engine with these national policies, for dry runs only.
pub fn build_dry_run_engine(policy: &PolicyService, policies: &str) -> Result<Engine, AdoptionError> {
    let national = Some(PolicyBundle::overlay("tried", 1, Layer::National, policies));
    Ok(PolicyBundleSelection::with_national(policy, national)?.build_engine()?)
}

/// Restores the previous national policy bundle, or none if the current one was the first.
pub fn roll_back(
    policy: &PolicyService,
    approval: &OperatorApproval,
) -> Result<PolicyChangeOutcome<Option<PolicyBundle>>, AdoptionError> {
    let _changing = policy.change_lock.lock();
    let previous = load_previous_bundle(policy)?;

    // Like an adoption, a rollback needs two operators if it lifts a second-person rule.
    let selection = PolicyBundleSelection::with_national(policy, previous.clone())?;
    let engine = selection.build_engine()?;
    if let Some(until) = record_approval_if_required(policy, &engine, approval)? {
        return Ok(PolicyChangeOutcome::SecondWord(until));
    }

    apply_and_journal(policy, &selection, engine.into(), approval.at)?;
    Ok(PolicyChangeOutcome::Done(previous))
}

/// The national bundle from before the current one's first adoption, so that repeated rollbacks keep going back.
fn load_previous_bundle(policy: &PolicyService) -> Result<Option<PolicyBundle>, AdoptionError> {
    let AdoptionHistory { bundles, missing_log } = load_adoption_history(policy)?;
    let current = bundles.last().copied().flatten().ok_or(AdoptionError::NothingToTakeBack)?;

    let preceding_change = bundles.iter().take_while(|digest| **digest != Some(current)).last();
    if preceding_change.is_none()
        && let Some(log) = missing_log
    {
        return Err(PolicyError::HistoryMissing(log).into());
    }

    let Some(digest) = preceding_change.copied().flatten() else { return Ok(None) };
    Ok(Some(load_stored_bundle(&policy.store, &digest)?.ok_or(PolicyError::NationalMissing(digest))?))
}

/// The national policies that were in force, in all log generations.
struct AdoptionHistory {
    /// The national bundle after each policy change, if there was one, oldest first.
    bundles: Vec<Option<PolicyDigest>>,
    /// The earlier log generation that this disk lacks, if any.
    missing_log: Option<String>,
}

fn load_adoption_history(policy: &PolicyService) -> Result<AdoptionHistory, StoreError> {
    let LogGenerations { logs, missing } = LogGenerations::load_up_to(&policy.store, &policy.log.id)?;
    let mut all_changes = Vec::new();
    for earlier_log in logs.iter().skip(1).rev() {
        all_changes.extend(history::load_and_cache_logged_changes(&policy.store, earlier_log)?);
    }
    all_changes.extend(history::load_logged_and_queued_changes(&policy.store, &policy.log.id)?);

    let bundles = all_changes.iter().map(|change| change.find_national_bundle(policy)).collect::<Result<_, _>>()?;
    Ok(AdoptionHistory { bundles, missing_log: missing })
}

/// Why a national policy bundle cannot be adopted or rolled back.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum AdoptionError {
    /// An older version than one that was in force.
    Old {
        /// The version offered.
        version: u64,
        /// The newest one so far.
        newest: u64,
    },
    /// `policy check` finds a leak.
    Leak { message: String, hint: String },
    #[error("these policies are already in force")]
    Same,
    #[error("the policy bundle has {0} bytes; the limit is {BUNDLE_BYTES_MAX}")]
    TooLarge(usize),
    /// It lifts a second-person rule, and the configuration does not let Unix users approve that.
    UnixUsersDoNotCount,
    /// There is no national policy bundle to roll back.
    #[error("no national policy is in force")]
    NothingToTakeBack,
    /// The lower layers or the log are unusable.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// The policy bundle does not load.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Diagnostic for AdoptionError {
    fn problem(&self) -> Problem {
        match self {
            Self::Old { version, newest } => Problem::hinted(
                format!("version {version} is not newer than {newest}, which was in force"),
                "`cresset policy rollback` restores the previous version",
            ),
            Self::UnixUsersDoNotCount => Problem::hinted(
                "this drops or changes a rule that requires a second person, and Unix users do not count as \
                 two people here",
                "set `second_person = \"any\"` in [policy] and reload the hub; two operators can then order \
                 the change",
            ),
            Self::Leak { message, hint } => {
                Problem::hinted(format!("the policy in force stays; {message}"), hint.clone())
            }
            Self::Policy(error) => error.problem(),
            Self::Engine(error) => error.problem(),
            Self::Store(error) => error.problem(),
            Self::Same | Self::TooLarge(..) | Self::NothingToTakeBack => Problem::new(self),
        }
    }
}

impl From<AdoptionError> for ServiceError {
    fn from(fault: AdoptionError) -> Self {
        match fault {
            AdoptionError::Store(fault) => fault.into(),
            AdoptionError::Policy(fault) => fault.into(),
            fault => Self::from_diagnostic(ErrorKind::Invalid, &fault),
        }
    }
}

/// Keeps the policy in force in line with the roster and the log, and fetches a missing consortium bundle. Runs
/// until dropped.
pub async fn keep_policy_current(policy: Arc<PolicyService>, network: NetworkHandle, job: Job<'_>) {
    let mut job = job.watching(policy.membership.subscribe());
    let mut gate_was_open = false;
    let mut last_fetch: Option<Instant> = None;
    let mut last_history_update = Instant::now();

    loop {
        let roster_is_new = job.wait(Next::NoticeOrAfter(CHECK_PERIOD)).await == Wake::Notice;
        let gate_is_open = policy.log.is_gate_open();

        // Also check when the log's write gate opens or closes: the start-up check may have recovered the log from peers.
        if roster_is_new || gate_is_open != gate_was_open || policy.fault().is_some() {
            // A new roster may name another bundle, which is fetched at once.
            let pause = if roster_is_new { Duration::ZERO } else { FETCH_PERIOD };
            let applied = block_in_place(|| apply_required_policy(&policy));
            if let Err(PolicyError::ConsortiumMissing(bundle)) = applied
                && last_fetch.is_none_or(|time| time.elapsed() >= pause)
            {
                last_fetch = Some(Instant::now());
                if bundles::fetch_and_store_bundle(&policy, &network, &bundle).await {
                    // A remaining error is kept and retried.
                    let _ = block_in_place(|| apply_required_policy(&policy));
                }
            }
        }
        gate_was_open = gate_is_open;

        if last_history_update.elapsed() >= HISTORY_PERIOD {
            last_history_update = Instant::now();
            let changes = block_in_place(|| history::load_and_cache_logged_changes(&policy.store, &policy.log.id));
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

    let selection = bundles::load_required_bundles(&policy.store, &policy.log.id, &policy.membership)?;
    let known = policy.current_engine();
    let engine = if selection.has_digests(known.bundles()) { known } else { Arc::new(selection.build_engine()?) };
    if !bundles::is_last_logged_policy(&policy.store, &policy.log.id, &engine)? {
        return log_and_activate_policy(policy, write_guard, &selection, engine, policy.log.now());
    }
    activate_policy(policy, &selection, engine);
    Ok(())
}

/// Switches the hub to a new sharing policy, compiled as `engine`. The change is logged first, so that an auditor
/// can tell under which policy each decision was made. `_write_guard` proves that the caller holds the lock that
/// keeps decisions out between the two steps.
fn log_and_activate_policy(
    policy: &PolicyService,
    _write_guard: &PolicyWriteGuard<'_>,
    selection: &PolicyBundleSelection,
    engine: Arc<Engine>,
    at: UnixSeconds,
) -> Result<(), PolicyError> {
    // The log must be open for signing, which it is not until the start-up check has passed.
    if !policy.log.is_gate_open() {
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
    let outcome = dequeue_outdated_publishes(&policy.store, &policy.log.id);
    policy.log.state.publishes_closed.notify_one();
    outcome
}
