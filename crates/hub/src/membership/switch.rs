//! Leaving a chain of rosters that has split from the one that most hubs follow (`protocol-spec/05-membership.md`, 5.5).
//!
//! Both chains are validly signed, so no rule can choose between them. Operators choose, and the other hubs must then confirm the
//! choice before this hub releases anything.

use std::sync::atomic::Ordering;

use cresset_crypto::Verifier;
use cresset_protocol::ids::{RosterDigest, UnixSeconds};
use cresset_protocol::membership::chain::{ChainError, RosterArchive, RosterChain, RosterFile};
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::snapshot::RosterValidity;
use thiserror::Error;

use super::{LATER, Membership, MembershipError};
use crate::state::data_dir::DataDirError;

/// Why a hub cannot switch to a chain.
#[derive(Debug, Error)]
pub enum SwitchError {
    /// The file does not verify, or its newest version has expired.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The operator has heard another digest.
    #[error("the newest version in the file has the digest {0}, not the one given")]
    Digest(RosterDigest),
    /// The chain would not let this hub work.
    #[error("the newest version in the file is in conflict, or does not list this hub as active")]
    NotActive,
    /// The file has nothing that the hub lacks.
    #[error("this hub already has the newest version in the file")]
    NotNewer,
    /// No switch is needed.
    #[error("the file continues this hub's chain; use `cresset roster import`")]
    NoSplit,
}

impl Membership {
    /// Verifies a whole chain, whose newest version must have `digest`, and checks that it has split from this hub's.
    pub fn verify_other_chain(
        &self,
        file: &RosterFile,
        digest: &str,
        now: UnixSeconds,
    ) -> Result<RosterChain, SwitchError> {
        let other = RosterChain::verify_file(&self.snapshot().consortium(), file, now, &Verifier)?;
        let newest = other.current();
        if newest.digest().to_string() != digest {
            return Err(SwitchError::Digest(newest.digest()));
        }
        if other.is_disputed() || !newest.is_active(&self.me) {
            return Err(SwitchError::NotActive);
        }
        if newest.validity(now) != RosterValidity::Current {
            return Err(ChainError::Expired(newest.version()).into());
        }

        // An older part of the own chain would undo removals.
        let own = self.chain();
        if own.contains(&newest.digest()) {
            return Err(SwitchError::NotNewer);
        }
        if own.newest().iter().all(|roster| other.contains(&roster.digest())) {
            return Err(SwitchError::NoSplit);
        }
        Ok(other)
    }

    /// Puts a chain from [`Self::verify_other_chain`] in force. Releases wait until most of its hubs have confirmed it.
    pub fn switch_to_chain(&self, other: RosterChain, now: UnixSeconds) -> Result<(), MembershipError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        next.chain = other;
        next.suspensions.retain(|suspension| suspension.signed().verify(&next.chain, LATER, &Verifier).is_ok());
        let snapshots = self.build_snapshots(&next, now)?;

        self.keep_abandoned_rosters(&state.chain, &next.chain)?;
        next.chain.abridge(&self.data_dir)?;
        self.data_dir.mark_switch_unconfirmed()?;
        self.data_dir.save_roster_chain(&next.chain)?;

        // What other hubs have confirmed or followed concerns the abandoned chain. The lock keeps a late confirmation of that
        // from being counted before the new chain is in force.
        let mut agreeing = self.agreeing.lock();
        agreeing.clear();
        self.rivals.forget_followers();
        self.is_switch_unconfirmed.store(true, Ordering::SeqCst);

        let version = next.chain.effective().version();
        self.install_state(&mut state, next, snapshots);
        tracing::error!(version = version.0, "operators have moved this hub to another chain of rosters");
        Ok(())
    }

    /// Whether this hub has switched to a chain that most hubs have yet to confirm. Nothing may leave it meanwhile.
    pub(crate) fn is_switch_unconfirmed(&self) -> bool {
        self.is_switch_unconfirmed.load(Ordering::SeqCst)
    }

    /// Ends the wait after a switch once more than half of the active hubs, this one among them, have shown the same roster.
    /// Open sessions would not do, because those of the abandoned chain may last.
    pub(super) fn confirm_switch_if_most_agree(&self) {
        if !self.is_switch_unconfirmed() {
            return;
        }

        let agreeing = self.agreeing.lock();
        let roster = self.snapshot().roster.clone();
        let agrees = |hub: &&HubEntry| hub.id == self.me || agreeing.get(&hub.id) == Some(&roster.version());
        if roster.active_hubs().filter(agrees).count() * 2 <= roster.active_hubs().count() {
            return;
        }

        // If the mark stays, the hub only waits again after a restart.
        if let Err(error) = cresset_tasks::block_in_place(|| self.data_dir.mark_switch_confirmed()) {
            tracing::error!(%error, "cannot store that the switch to another chain is confirmed");
        }
        self.is_switch_unconfirmed.store(false, Ordering::SeqCst);
        tracing::info!("a majority of the hubs has confirmed the chain of rosters to which this hub was switched");
    }

    /// Archives the rosters of `own` that `other` lacks, since this hub's log may name them. The first is the evidence of the split.
    fn keep_abandoned_rosters(&self, own: &RosterChain, other: &RosterChain) -> Result<(), DataDirError> {
        for roster in own.iter().filter(|roster| !other.contains(&roster.digest())) {
            self.data_dir.store(roster)?;
        }

        let first = own.list_summaries().into_iter().find(|summary| !other.contains(&summary.digest));
        if let Some(first) = first
            && let Some(roster) = own.load_roster(&first.digest, &self.data_dir, &Verifier)?
        {
            self.rivals.add(roster.signed(), &self.data_dir);
        }
        Ok(())
    }
}
