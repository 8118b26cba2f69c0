//! Evidence that officers have signed two rosters of one version, and the alarm that follows from it
//! (`protocol-spec/05-membership.md`, 5.5).
//!
//! The chain itself keeps the twins of its newest version. A twin of a final version changes nothing in the chain, but hubs that
//! follow it are split from this one, so it is kept here.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use parking_lot::Mutex;

use crate::state::data_dir::{DataDir, RIVAL_ROSTERS_MAX};

/// Two valid rosters of one version that still need attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterConflict {
    /// The version of both.
    pub version: RosterVersion,
    /// The digest of the one in this hub's chain, and of its rival.
    pub digests: [RosterDigest; 2],
    /// The officers who signed both, and whose keys are still in force.
    pub officers: Vec<String>,
    /// The domains of the hubs that were last seen following a rival.
    pub split_hubs: Vec<String>,
}

impl fmt::Display for RosterConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [own, rival] = &self.digests;
        write!(f, "roster conflict: version {} was signed twice, as {own} and as {rival}", self.version)?;
        if !self.officers.is_empty() {
            write!(f, "; both were signed by {}", self.officers.join(", "))?;
        }
        if !self.split_hubs.is_empty() {
            write!(f, "; on another chain: {}", self.split_hubs.join(", "))?;
        }
        Ok(())
    }
}

/// The verified rivals of final versions, and the hubs that follow one.
pub(super) struct RivalRosters {
    rosters: Mutex<Vec<SignedRoster>>,
    followers: Mutex<BTreeSet<HubId>>,
}

impl RivalRosters {
    /// A damaged file must not stop the hub. Hubs that follow a rival show it again.
    pub(super) fn load(data_dir: &DataDir) -> Self {
        let rosters = data_dir.load_rival_rosters().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the evidence of roster conflicts");
            Vec::new()
        });
        Self { rosters: Mutex::new(rosters), followers: Mutex::default() }
    }

    /// Keeps a verified rival. Stolen keys can sign any number, so only the first and the newest ones stay.
    pub(super) fn add(&self, rival: &SignedRoster, data_dir: &DataDir) {
        let mut rosters = self.rosters.lock();
        if rosters.iter().any(|known| known.body == rival.body) {
            return;
        }

        if rosters.len() >= RIVAL_ROSTERS_MAX {
            rosters.remove(1);
        }
        rosters.push(rival.clone());

        // The alarm is raised even if the disk fails.
        if let Err(error) = data_dir.save_rival_rosters(&rosters) {
            tracing::error!(%error, "cannot store the evidence of a roster conflict");
        }
    }

    pub(super) fn list(&self) -> Vec<SignedRoster> {
        self.rosters.lock().clone()
    }

    /// Notes that `hub` follows a rival, if its rosters have one that `chain` lacks. Returns whether it does.
    pub(super) fn check_follower(&self, hub: HubId, its_rosters: &[SignedRoster], chain: &RosterChain) -> bool {
        let rivals = self.rosters.lock();
        let is_rival = |roster: &SignedRoster| {
            rivals.iter().any(|rival| rival.body == roster.body) && !chain.contains(&roster_digest(&roster.body))
        };

        let is_follower = its_rosters.iter().any(is_rival);
        if is_follower {
            self.followers.lock().insert(hub);
        }
        is_follower
    }

    pub(super) fn forget_follower(&self, hub: &HubId) {
        self.followers.lock().remove(hub);
    }

    pub(super) fn forget_followers(&self) {
        self.followers.lock().clear();
    }

    /// The conflicts that need attention: one in the newest version, and each other while a hub follows a rival or an officer who
    /// signed twice has the same keys. `load_roster` reads a roster of `chain`.
    pub(super) fn list_conflicts(
        &self,
        chain: &RosterChain,
        load_roster: impl Fn(&RosterDigest) -> Option<Arc<VerifiedRoster>>,
    ) -> Vec<RosterConflict> {
        let mut conflicts = Vec::new();
        if let [own, rival, ..] = chain.newest().as_slice() {
            conflicts.push(describe_conflict(chain, own, rival.signed()));
        }

        let in_force = chain.effective();
        let followers = self.followers.lock().clone();
        let split_hubs = in_force.active_hubs().filter(|hub| followers.contains(&hub.id));
        let split_hubs = Vec::from_iter(split_hubs.map(|hub| hub.domain.clone()));

        for rival in &self.list() {
            let Some(own) = find_counterpart(chain, rival).and_then(|digest| load_roster(&digest)) else { continue };
            let conflict = RosterConflict { split_hubs: split_hubs.clone(), ..describe_conflict(chain, &own, rival) };
            if !conflict.officers.is_empty() || !conflict.split_hubs.is_empty() {
                conflicts.push(conflict);
            }
        }
        conflicts
    }
}

/// The digest of the roster in `chain` that has the version of `rival`. `None` if the chain has the rival itself.
fn find_counterpart(chain: &RosterChain, rival: &SignedRoster) -> Option<RosterDigest> {
    if chain.contains(&roster_digest(&rival.body)) {
        return None;
    }

    let body: RosterBody = codec::decode(&rival.body, ROSTER_BYTES_MAX).ok()?;
    chain.list_summaries().iter().find(|summary| summary.version == body.version).map(|summary| summary.digest)
}

fn describe_conflict(chain: &RosterChain, own: &VerifiedRoster, rival: &SignedRoster) -> RosterConflict {
    let in_force = chain.effective();
    let has_signed =
        |roster: &SignedRoster, role: &str| roster.signatures.iter().any(|signature| signature.role == role);

    let mut officers = Vec::new();
    for officer in &chain.find_signers(own.version()).body().officers {
        let has_same_keys = in_force.body().officers.iter().any(|present| present.keys == officer.keys);
        if has_same_keys && has_signed(own.signed(), &officer.role) && has_signed(rival, &officer.role) {
            officers.push(officer.role.clone());
        }
    }

    let digests = [own.digest(), roster_digest(&rival.body)];
    RosterConflict { version: own.version(), digests, officers, split_hubs: Vec::new() }
}
