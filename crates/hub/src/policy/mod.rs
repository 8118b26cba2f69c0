//! The policy that this hub decides under, replaced as a whole while it runs.
//!
//! There are three layers: the built-in baseline, the consortium's bundle that the roster names, and a national bundle that
//! operators adopt. The last POLICY leaf of the local log records which are in force. Nothing is released under any others.
//!
//! Each decision uses one engine from start to finish, so that its decision table names exactly the policy that was applied.

mod bundles;
pub mod history;
#[cfg(test)]
mod hub_tests;
pub mod national;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_policy::{Engine, EngineError, HubPrincipal};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{PolicyDigest, TreeSize};
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::{Store, StoreError};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use thiserror::Error;

use crate::config::SecondPersonRule;
use crate::error::{ErrorKind, ServiceError};
use crate::log::LocalLog;
use crate::log::two_person::TwoPersonRule;
use crate::membership::{Membership, MembershipSnapshot};

pub(crate) use self::national::reapply_policy_after_recovery;
pub use self::national::{apply_required_policy, build_policy_share, dequeue_outdated_publishes, keep_policy_current};
pub(crate) use bundles::restore_national_bundles;
pub use bundles::{ImportError, import_bundle, is_bundle_stored, serve_bundle};
pub use history::load_stored_bundle;

/// The policy in force.
pub struct PolicyService {
    /// Who counts where a rule requires a second person.
    pub second_person: SecondPersonRule,
    log: Arc<LocalLog>,
    store: Arc<Store>,
    membership: Arc<Membership>,
    in_force: RwLock<ActivePolicy>,
    /// Shared while decisions are appended, exclusive while the policy changes. So every decision lies between the
    /// POLICY leaf that it was made under and the next one.
    decision_lock: RwLock<()>,
    /// Serialises attempts to change the policy.
    change_lock: Mutex<()>,
    /// A pending approval of a change that needs two operators.
    operators: TwoPersonRule,
    /// The size of the log at the last successful [`PolicyService::reload`].
    reloaded: Mutex<Option<TreeSize>>,
}

struct ActivePolicy {
    engine: Arc<Engine>,
    consortium: Option<PolicyDigest>,
    /// Why nothing may be released under it, if so.
    fault: Option<PolicyError>,
}

impl PolicyService {
    /// The engine in force, for everything but a release.
    pub fn current_engine(&self) -> Arc<Engine> {
        self.in_force.read().engine.clone()
    }

    /// The engine in force, if it is the one that log and roster call for. Nothing is released under any other.
    pub fn engine_for_release(&self, snapshot: &MembershipSnapshot) -> Result<Arc<Engine>, PolicyError> {
        let in_force = self.in_force.read();
        match &in_force.fault {
            Some(fault) => Err(fault.clone()),
            None if in_force.consortium != snapshot.roster.body().policy => Err(PolicyError::Changing),
            None => Ok(in_force.engine.clone()),
        }
    }

    /// Why nothing is released, if the policy is the reason.
    pub fn fault(&self) -> Option<PolicyError> {
        self.in_force.read().fault.clone()
    }

    /// The engine for the first POLICY leaf of a new log; `None` if the required policy is unavailable.
    pub(crate) fn initial_engine(&self) -> Option<Arc<Engine>> {
        let in_force = self.in_force.read();
        matches!(in_force.fault, None | Some(PolicyError::NotLogged)).then(|| in_force.engine.clone())
    }

    /// Records that the first leaves of a new log, which name the policy, are queued.
    pub(crate) fn mark_policy_logged(&self) {
        let fault = &mut self.in_force.write().fault;
        if matches!(fault, Some(PolicyError::NotLogged)) {
            *fault = None;
        }
    }

    /// Keeps the policy from changing until the guard is dropped.
    pub fn lock_for_decision(&self) -> PolicyReadGuard<'_> {
        PolicyReadGuard { policy: self, _held: self.decision_lock.read() }
    }
}

/// A hub as the `admit` policy sees it, without its sharing groups.
pub(crate) fn to_hub_principal(entry: &HubEntry) -> HubPrincipal {
    HubPrincipal {
        hub: entry.id,
        country: entry.country,
        jurisdiction: entry.jurisdiction,
        status: entry.status,
        roles: entry.roles.clone(),
        groups: Default::default(),
        named: false,
        pq: entry.pq,
        refused_by: Default::default(),
    }
}

type PolicyWriteGuard<'a> = RwLockWriteGuard<'a, ()>;

/// Shared guard that keeps the policy unchanged.
pub struct PolicyReadGuard<'a> {
    policy: &'a PolicyService,
    _held: RwLockReadGuard<'a, ()>,
}

impl PolicyReadGuard<'_> {
    /// Whether a decision made under these policy bundles is still valid.
    pub fn is_in_force(&self, bundles: &[PolicyDigest]) -> bool {
        let in_force = self.policy.in_force.read();
        in_force.fault.is_none() && in_force.engine.bundles() == bundles
    }
}

/// Why the required policy is not in force.
#[derive(Clone, Debug, Error)]
#[error("{}", self.problem())]
pub enum PolicyError {
    /// The roster names a policy bundle that has not come yet.
    ConsortiumMissing(PolicyDigest),
    /// The log names a national policy bundle that this disk has lost.
    NationalMissing(PolicyDigest),
    /// The roster names a policy bundle of another layer.
    NotTheConsortiums(PolicyDigest),
    /// The previous log generation, which records the national policy, is missing, and no policy has been adopted since.
    HistoryMissing(String),
    /// A policy bundle does not load.
    Unusable(Arc<EngineError>),
    /// The roster has just changed.
    Changing,
    /// The policy is not logged yet.
    NotLogged,
    /// It is unknown whether a POLICY leaf was appended.
    Unsure,
    /// The log cannot be read.
    Unreadable(Arc<StoreError>),
}

impl Diagnostic for PolicyError {
    /// Tells the operator why nothing is released, and what to do about it.
    fn problem(&self) -> Problem {
        match self {
            Self::ConsortiumMissing(bundle) => Problem::hinted(
                format!("the roster puts policy bundle `{bundle}` in force, which this hub does not have yet"),
                "nothing is released without it; it is fetched from the other hubs, or import the officers' \
                 file with `cresset roster import`",
            ),
            Self::NationalMissing(bundle) => Problem::hinted(
                format!("national policy bundle `{bundle}` was in force, and this disk does not have it any more"),
                "nothing is released without it; adopt your national policy again with `cresset policy adopt`",
            ),
            Self::NotTheConsortiums(bundle) => Problem::hinted(
                format!("the roster puts policy bundle `{bundle}` in force, which is not a consortium's"),
                "nothing is released until the officers name another in the next roster",
            ),
            Self::HistoryMissing(log) => Problem::hinted(
                format!("this disk has lost log `{log}`, which says what national policy was in force"),
                "nothing is released without it; adopt your national policy again with `cresset policy \
                 adopt`, or an empty file if you had none",
            ),
            Self::Unusable(error) => Problem::hinted(
                format!("the policy that should be in force does not load: {error}"),
                "nothing is released without it; is this program up to date?",
            ),
            Self::Changing => {
                Problem::hinted("the policy is being changed", "nothing was released; try again in a second")
            }
            Self::NotLogged => Problem::hinted(
                "the policy in force must be logged first, and the log does not accept entries now",
                "nothing was released; `cresset status` says why",
            ),
            Self::Unsure => Problem::hinted(
                "timed out writing a policy change to disk",
                "nothing was released; the hub continues automatically when the disk responds",
            ),
            Self::Unreadable(error) => error.problem().context("cannot read the policy history from this hub's log"),
        }
    }
}

impl From<StoreError> for PolicyError {
    fn from(error: StoreError) -> Self {
        Self::Unreadable(Arc::new(error))
    }
}

impl From<EngineError> for PolicyError {
    fn from(error: EngineError) -> Self {
        Self::Unusable(Arc::new(error))
    }
}

impl From<PolicyError> for ServiceError {
    fn from(fault: PolicyError) -> Self {
        match fault {
            PolicyError::Unreadable(fault) => Self::from(&*fault),
            fault => Self::from_diagnostic(ErrorKind::Invalid, &fault),
        }
    }
}
