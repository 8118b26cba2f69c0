//! Tracks the policy in force along a log, and checks that each decision used it.

use cresset_policy::{BundleSet, Layer};
use cresset_protocol::ids::PolicyDigest;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::PolicyShare;
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::formatting::sanitise_for_terminal;

/// Maximum number of policy changes reported per log. Further ones are only counted.
pub const POLICIES_MAX: usize = 1_000;

/// A policy that came into force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PolicyInForce {
    /// The index of the POLICY leaf. Later decisions were made under this policy.
    pub from: u64,
    /// When the policy came into force, by the hub's clock.
    pub time: u64,
    /// The policy engine that evaluates it.
    pub engine: String,
    /// The policy bundles that make up the policy, starting with the built-in baseline.
    pub bundles: Vec<BundleInForce>,
}

/// One policy bundle (a versioned set of rules) of a policy in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BundleInForce {
    pub digest: String,
    /// Layer, name and version, if the policy bundle is available.
    pub name: Option<String>,
}

/// The policy changes recorded by a log's POLICY leaves.
#[derive(Default)]
pub(crate) struct PolicyTracker {
    pub(crate) in_force: Option<Vec<PolicyDigest>>,
    pub(crate) changes: Vec<PolicyInForce>,
    pub(crate) omitted: u64,
}

impl PolicyTracker {
    pub(crate) fn record_change(&mut self, from: u64, time: u64, share: PolicyShare, known: &BundleSet) {
        if self.changes.len() < POLICIES_MAX {
            let bundles = share.bundles.iter().map(|digest| BundleInForce::from_digest(digest, known)).collect();
            self.changes.push(PolicyInForce { from, time, engine: sanitise_for_terminal(&share.engine), bundles });
        } else {
            self.omitted += 1;
        }
        self.in_force = Some(share.bundles);
    }
}

/// Checks the policy bundles that a RELEASE refers to, and returns the problem, if any.
pub(crate) fn find_release_fault(
    in_force: Option<&[PolicyDigest]>,
    share: &ReleaseShare,
    rosters: Option<&RosterChain>,
    known: &BundleSet,
) -> Option<&'static str> {
    match in_force {
        Some(in_force) if in_force == share.bundles => {}
        Some(_) => return Some("decided under policy bundles that were not in force"),
        None => return Some("no POLICY leaf before it says which policy was in force"),
    }

    // A policy bundle counts as the consortium's only if the quorum-signed roster lists it.
    let agreed = rosters?.version(share.roster_version)?.body().policy;
    if agreed.is_some_and(|agreed| !share.bundles.contains(&agreed)) {
        return Some("decided without the policy bundle of its roster");
    }

    let is_consortium_layer = |digest: &&PolicyDigest| known.get(digest).is_some_and(|b| b.layer == Layer::Consortium);
    let has_unlisted_bundle = share.bundles.iter().filter(is_consortium_layer).any(|digest| Some(*digest) != agreed);
    has_unlisted_bundle.then_some("decided under a consortium's policy bundle that its roster does not name")
}

impl BundleInForce {
    fn from_digest(digest: &PolicyDigest, known: &BundleSet) -> Self {
        let name = known.get(digest).map(|bundle| {
            format!("{} {} version {}", bundle.layer.name(), sanitise_for_terminal(&bundle.name), bundle.version)
        });
        Self { digest: digest.to_string(), name }
    }
}

impl std::fmt::Display for PolicyInForce {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.bundles.iter().map(|bundle| bundle.name.as_deref().unwrap_or(&bundle.digest));
        f.write_str(&names.collect::<Vec<_>>().join(", "))
    }
}
