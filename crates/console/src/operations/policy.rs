//! The policy in force and its history.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_policy::Rule;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;

use super::release::Outcome;

/// Reads the policy; changing it stays on the command line.
pub trait Policies: Send + Sync {
    /// What is in force, and what was.
    fn in_force(&self) -> Result<PolicyInForce, ServiceError>;

    /// What the hub with this domain would get of an indicator under each TLP.
    fn preview(&self, domain: &str) -> Result<Vec<Preview>, ServiceError>;
}

/// The policy in force.
#[derive(Clone, Debug)]
pub struct PolicyInForce {
    /// Its bundles, baseline first.
    pub bundles: Vec<Bundle>,
    /// Their rules.
    pub rules: Vec<Arc<Rule>>,
    /// Why nothing is released under it.
    pub fault: Option<String>,
    /// Every change, the newest first.
    pub history: Vec<PolicyChange>,
}

/// A set of rules.
#[derive(Clone, Debug)]
pub struct Bundle {
    /// `baseline`, `consortium` or `national`; empty if the bundle is not stored any more.
    pub layer: &'static str,
    /// Its name and version.
    pub name: String,
    /// Hexadecimal digest.
    pub digest: String,
}

/// A policy that came into force.
#[derive(Clone, Debug)]
pub struct PolicyChange {
    /// When.
    pub at: UnixSeconds,
    /// Its leaf in this hub's log; absent while that waits for the writer.
    pub index: Option<u64>,
    /// Its bundles.
    pub bundles: Vec<Bundle>,
}

/// The decisions on an indicator with one TLP.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The TLP.
    pub tlp: Tlp,
    /// If the publisher names no recipient.
    pub unaddressed: Outcome,
    /// If the publisher names the hub.
    pub addressed: Outcome,
}

impl Preview {
    /// Unaddressed, then addressed.
    pub fn outcomes(&self) -> [&Outcome; 2] {
        [&self.unaddressed, &self.addressed]
    }
}
