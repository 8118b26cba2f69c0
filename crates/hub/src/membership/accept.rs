//! Accepting a roster, the signed list of a consortium's hubs, keys and officers. The entry is [`Membership::verify_and_apply_rosters`].
//!
//! See `protocol-spec/05-membership.md`, 5.3 to 5.5. It does not matter who brings a roster: only its signatures count.
//!
//! # Steps
//!
//! 1. Verify each roster with [`RosterChain::accept`], and add it to a copy of the chain. Stop at the first refusal.
//! 2. Drop the suspensions that the officers now in force have not signed.
//! 3. Derive the snapshots from which the hub and its transport learn who may connect and receive.
//! 4. Archive old versions, and store the chain.
//! 5. Put the new state in force, and notify its subscribers.
//!
//! # What is refused
//!
//! - A roster that is malformed, belongs to another consortium, does not follow a known version, or is dated before its
//!   predecessor or in the future.
//! - One with an invalid signature, or without a quorum of its predecessor's officers. The exception is a *rescue*, in
//!   which a majority of the hubs and the root key replace the officers. It is logged as an error, so that people notice.
//! - One that rewrites the past: it omits a hub, changes past keys of a log, brings back a removed hub, or replaces the
//!   root key without a handover.
//! - A valid chain that the transport cannot use, for example because it demands a wire version that this build lacks.
//!
//! # Invariants
//!
//! - A roster grants nothing before it is on disk. If step 3 or 4 fails, the old state stays in force.
//! - Valid rosters before a refused one are kept, because they may prove a conflict.
//! - Two valid rosters of the newest version (*twins*) are both kept. Until the officers resolve the conflict, the version
//!   before them is in force, and a hub that either does not list as active is suspended.
//! - A twin of a final version is kept beside the chain, as evidence (`conflicts.rs`). So is a successor of only one of two
//!   twins that are resolved.
//! - A known roster changes nothing, and causes no write.

use cresset_crypto::Verifier;
use cresset_network::transport;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterDigest, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::chain::{RosterAcceptance, RosterChain};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::{RosterBody, SignedRoster};
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::membership::verify::{RosterError, verify_next};

use super::conflicts::RosterConflict;
use super::{LATER, Membership, MembershipError};
use crate::state::data_dir::{DataDir, DataDirError};

impl Membership {
    /// Verifies new versions of the roster, the member list that the consortium's officers sign, and puts the valid
    /// ones in force. Returns whether any was new. They are checked in order: the first refusal is returned as the
    /// error, after the rosters before it have been accepted.
    pub fn verify_and_apply_rosters(
        &self,
        rosters: &[SignedRoster],
        now: UnixSeconds,
    ) -> Result<bool, MembershipError> {
        let mut state = self.state.lock();

        // 1. Verify the rosters on a copy, so that a failure below changes nothing.
        let mut next = state.clone();
        let extension = extend_chain(&mut next.chain, &state.chain, rosters, &self.data_dir, now)?;
        for rival in &extension.rivals {
            self.rivals.add(rival, &self.data_dir);
        }
        if !extension.has_changed {
            return extension.into_result();
        }

        // 2. Suspensions by an officer whose keys changed no longer count.
        next.suspensions.retain(|suspension| suspension.signed().verify(&next.chain, LATER, &Verifier).is_ok());

        // 3. Derive who may connect and receive. This fails if the transport cannot use the roster.
        let snapshots = self.build_snapshots(&next, now);

        // Remember whether the roster failed for its wire version, so that operators can be told to upgrade.
        *self.unsupported.lock() = match &snapshots {
            Err(MembershipError::Transport(transport::MembershipError::NoCommonVersion { min, .. })) => Some(*min),
            _ => None,
        };
        let snapshots = snapshots?;

        // 4. Store the chain before it grants any right.
        next.chain.abridge(&self.data_dir)?;
        self.data_dir.save_roster_chain(&next.chain)?;

        // 5. Put it in force.
        let version = next.chain.effective().version();
        self.install_state(&mut state, next, snapshots);
        tracing::info!(version = version.0, "roster accepted");

        extension.into_result()
    }

    /// The roster conflicts that need an operator's attention.
    pub fn list_roster_conflicts(&self) -> Vec<RosterConflict> {
        self.rivals.list_conflicts(&self.chain(), |digest| self.roster_by_digest(digest))
    }

    /// The valid rosters that conflict with final versions of this hub's chain. Each is evidence for any hub with that chain.
    pub(crate) fn list_rival_rosters(&self) -> Vec<SignedRoster> {
        self.rivals.list()
    }

    /// Whether the rosters that `hub` has sent show that it follows another chain. If so, the alarm names it.
    pub(crate) fn check_peer_follows_rival(&self, hub: HubId, its_rosters: &[SignedRoster]) -> bool {
        self.rivals.check_follower(hub, its_rosters, &self.state.lock().chain)
    }
}

/// The result of adding rosters to a chain.
struct ChainExtension {
    has_changed: bool,
    /// Valid rosters that conflict with a version of the chain, and that the chain does not keep.
    rivals: Vec<SignedRoster>,
    /// Why a roster was refused. Those after it were not examined.
    refusal: Option<RosterError>,
}

impl ChainExtension {
    fn into_result(self) -> Result<bool, MembershipError> {
        match self.refusal {
            Some(error) => Err(error.into()),
            None => Ok(self.has_changed),
        }
    }
}

/// Verifies rosters (signed member lists) and adds them to `chain`, the history of their versions, which begins as
/// a copy of `original`. Stops at the first refusal, but keeps what was added before it. Returns whether the chain
/// has changed, and the refusal if there was one.
fn extend_chain(
    chain: &mut RosterChain,
    original: &RosterChain,
    rosters: &[SignedRoster],
    data_dir: &DataDir,
    now: UnixSeconds,
) -> Result<ChainExtension, DataDirError> {
    let mut has_changed = false;
    let mut rivals = Vec::new();

    for signed in rosters {
        match data_dir.accept_roster(chain, signed, now)? {
            Ok(RosterAcceptance::Known) => {}

            // A new version, or a known one that has gained a rescue proof from the hubs and the root key.
            Ok(RosterAcceptance::Newer(roster) | RosterAcceptance::Rescued(roster)) => {
                log_authority_changes(&roster);
                has_changed = true;
            }

            // Validly signed, but different from a known roster with the same version number.
            Ok(RosterAcceptance::Twin(_)) => {
                tracing::error!(
                    "two valid rosters of one version: if it is the newest, no newer rights are given until officers resolve it"
                );
                // A conflict in an older version changes nothing, however often it is sent.
                has_changed |= roster_digests(chain).ne(roster_digests(original));
                if !chain.contains(&roster_digest(&signed.body)) {
                    rivals.push(signed.clone());
                }
            }
            Err(error) => {
                if follows_resolved_twin(chain, signed, &error, data_dir, now)? {
                    rivals.push(signed.clone());
                }
                return Ok(ChainExtension { has_changed, rivals, refusal: Some(error) });
            }
        }
    }

    Ok(ChainExtension { has_changed, rivals, refusal: None })
}

/// Whether `signed` was refused only because it continues one of two twins that `chain` has resolved. A hub that saw it first
/// has made that twin final, and so is split from this one.
fn follows_resolved_twin(
    chain: &RosterChain,
    signed: &SignedRoster,
    refusal: &RosterError,
    data_dir: &DataDir,
    now: UnixSeconds,
) -> Result<bool, DataDirError> {
    let RosterError::UnresolvedTwin(version) = refusal else { return Ok(false) };
    if *version >= chain.current().version() {
        return Ok(false);
    }

    let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
    let Some(predecessor) = body.predecessors.first() else { return Ok(false) };
    let twin = chain.load_roster(predecessor, data_dir, &Verifier)?;
    Ok(twin.is_some_and(|twin| verify_next(&twin, signed, now, &Verifier).is_ok()))
}

fn roster_digests(chain: &RosterChain) -> impl Iterator<Item = RosterDigest> {
    chain.iter().map(|roster| roster.digest())
}

/// Alerts operators to a roster that replaces the officers without their quorum, or replaces the root key.
fn log_authority_changes(roster: &VerifiedRoster) {
    let version = roster.version();
    if roster.signed().rescue.is_some() {
        let digest = roster.digest();
        tracing::error!(%version, %digest, "the officers were replaced by hubs and the root key, without the officers' quorum; if you did not expect this, call other hubs");
    }
    if roster.extensions().root.is_some() {
        tracing::warn!(version = version.0, "the old root and the officers have replaced the root key");
    }
}
