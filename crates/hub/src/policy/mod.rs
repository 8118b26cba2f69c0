//! The policy that this hub decides under, replaced as a whole while it runs.
//!
//! There are three layers: the built-in baseline, the consortium's bundle that the roster names, and a national bundle that
//! operators adopt. The last POLICY leaf of the local log records which are in force. Nothing is released under any others.
//!
//! Each decision uses one engine from start to finish, so that its decision table names exactly the policy that was applied.

mod change;
mod distribution;
mod error;
pub mod history;
#[cfg(test)]
mod hub_tests;
pub mod national;
mod outdated;
mod selection;

use std::sync::Arc;

use cresset_policy::{Engine, HubPrincipal};
use cresset_protocol::ids::{PolicyDigest, TreeSize};
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::Store;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::config::SecondPersonRule;
use crate::log::LocalLog;
use crate::log::two_person::TwoPersonRule;
use crate::membership::{Membership, MembershipSnapshot};

pub use crate::policy::error::PolicyError;
pub use change::{apply_required_policy, build_policy_share, keep_policy_current};
pub use distribution::{ImportError, import_bundle, is_bundle_stored, serve_bundle};
pub use history::load_stored_bundle;
pub use outdated::dequeue_outdated_publishes;
pub(crate) use outdated::reapply_policy_after_recovery;
pub(crate) use selection::restore_national_bundles;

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

#[cfg(test)]
mod tests;
