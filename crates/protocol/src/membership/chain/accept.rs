//! Accepting a roster: the signed list of a consortium's officers, hubs and keys (`protocol-spec/05-membership.md`
//! sections 5.3 to 5.5).
//!
//! Rosters form a chain of versions, each signed by a quorum of the previous version's officers. Two valid rosters with
//! the same version are *twins*, and prove misused keys or a mistake. A *rescue* stands in for a lost quorum: the root
//! key, most of at least three active hubs and all of its own officers authorise it.
//!
//! # Steps
//! [`RosterChain::accept`] is the entry for every version after the first.
//! 1. Recognise a roster that the chain already holds. It changes nothing, unless it adds a valid rescue proof to a
//!    version that is not final. That proof is verified as in steps 2 and 3, and discards all later versions unless
//!    each direct successor is a rescue too.
//! 2. Decode the roster, and find its position in the chain from the predecessors that it lists.
//! 3. Verify it for that position: its content, its changes, its signatures, and any change of the root certificate.
//! 4. Check that the chain has room for it.
//! 5. Report it as a twin if its version is taken. Otherwise append it as the newest version. A twin that is a rescue
//!    discards later versions as in step 1, unless its version is final.
//!
//! # Invariants
//! - Every roster in the chain was verified, back to version 0. A refusal leaves the chain unchanged.
//! - While the newest version has twins, neither is in force. The version before them applies, without the hubs that
//!   either twin deactivates, until a roster lists two of the twins as its predecessors. That roster is checked against
//!   the version before the twins.
//! - A version is final once any successor names it as its only predecessor. A twin of it is reported, but never stored.
//! - The old quorum cannot resolve a conflict in which one twin is a rescue.
//! - Expiry is not checked here, so that a chain still verifies years later.
//!
//! # What is refused
//! - An encoding that is not canonical or too large, or a body that breaks a rule, such as a key that is used twice.
//! - The wrong version or consortium, an unknown predecessor, or only one of two twins as the predecessor.
//! - A time of issue more than five minutes ahead, or before that of the predecessor.
//! - Rewritten history: a missing hub, a hub that returns after its end, a changed country, nonce or past log key, or a
//!   sharing group that changes without a higher group version.
//! - Too few signatures, any signature that is invalid, repeated, out of order or not by an officer, or an invalid rescue proof.
//! - A new root certificate that the old root has not signed, or whose handover had expired.
//! - A rescue or handover that a hybrid root has signed with only its classical key.
//! - A twin, resolution or rescue proof that would take the versions that are not final over their size limit. Final
//!   versions have no limit.
//! - In an abridged chain, an unknown roster of an archived version. The caller verifies it with an excerpt of the archive.

use std::sync::Arc;

use super::{RosterAcceptance, RosterChain};
use crate::codec;
use crate::diagnostic::ensure;
use crate::ids::{RosterDigest, RosterVersion, UnixSeconds};
use crate::limits::{ROSTER_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX, ROSTER_CHAIN_MAX};
use crate::membership::digest::roster_digest;
use crate::membership::proven_leaf::PROVEN_LEAF_BYTES_MAX;
use crate::membership::roster::{RosterBody, SignedRoster};
use crate::membership::snapshot::VerifiedRoster;
use crate::membership::verify::{RosterConflictEvidence, RosterError, SameVersionRosters, verify_at_position};
use crate::signing::SignatureVerifier;

/// Upper bound on the encoded size of an officer's signature or a root endorsement.
const SIGNATURE_BYTES: usize = 8 << 10;

impl RosterChain {
    /// Verifies and adds a roster: the next version, a known one, a conflicting one, or one that resolves a known conflict.
    ///
    /// # Errors
    /// The violated rule, [`RosterError::ChainFull`] or [`RosterError::Archived`]. The chain is then unchanged.
    pub fn accept(
        &mut self,
        signed: &SignedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<RosterAcceptance, RosterError> {
        // The digest covers only the body, so a known roster may arrive again with a stronger proof.
        let digest = roster_digest(&signed.body);
        if let Some(known) = self.by_digest(&digest).cloned() {
            return self.accept_known_roster(&known, signed, now, verifier);
        }
        if self.find_archived(&digest).is_some() {
            return Ok(RosterAcceptance::Known);
        }

        let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
        if self.last_archived_version().is_some_and(|last| body.version <= last) {
            return Err(RosterError::Archived(body.version));
        }

        // The position determines which version the roster must have, and whose signatures it needs.
        let position = self.find_position(&body)?;
        let roster = Arc::new(verify_at_position(&position, body, digest, signed, now, verifier)?);

        ensure(self.has_room_for(signed), RosterError::ChainFull)?;

        // A second valid roster for one version is not an error, but evidence that the caller must pass on.
        let is_twin = roster.version() <= self.current().version();
        if is_twin {
            let evidence = self.handle_conflicting_roster(roster);
            return Ok(RosterAcceptance::Twin(evidence));
        }

        self.append_version(&roster);
        Ok(RosterAcceptance::Newer(roster))
    }

    /// Handles a second copy of a roster (the consortium's signed member list) that we already hold as `known`.
    ///
    /// Officers normally sign a roster. If their keys are lost or stolen, the root key and most hubs authorise it
    /// with a rescue proof, which outranks them. We adopt such a proof if our copy lacks it. Otherwise thieves of
    /// the officers' keys could sign the same text first, and then discard it by signing a conflicting roster.
    fn accept_known_roster(
        &mut self,
        known: &VerifiedRoster,
        signed: &SignedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<RosterAcceptance, RosterError> {
        // The usual case: a plain duplicate, which changes nothing.
        let adds_rescue_proof = signed.rescue.is_some() && !known.is_rescue();
        if !adds_rescue_proof {
            return Ok(RosterAcceptance::Known);
        }

        // A version is final once a later roster relies on it as it is. It then keeps the proof that it has.
        let Some(index) = self.find_non_final_version(known.version()) else {
            return Ok(RosterAcceptance::Known);
        };

        // Verify the proof before anything changes.
        let rescued = Arc::new(self.verify_candidate(signed, now, verifier)?);

        // Discard later rosters that only the old officers have signed. Then put the new copy in place of ours,
        // among the rosters of that version.
        let mut updated = self.clone();
        updated.drop_quorum_signed_successors(index);
        if let Some(siblings) = updated.later.get_mut(index) {
            siblings.replace_with_stronger_proof(&rescued);
        }

        // The proof takes room, and a chain over the limit could not be read again.
        ensure(updated.max_non_final_len() <= ROSTER_CHAIN_BYTES_MAX, RosterError::ChainFull)?;

        *self = updated;
        Ok(RosterAcceptance::Rescued(rescued))
    }

    /// Whether adding `signed` keeps the rosters that are not final within their limits. They cannot be archived, and stolen
    /// keys can sign any number of conflicting ones.
    fn has_room_for(&self, signed: &SignedRoster) -> bool {
        let total_bytes = self.max_non_final_len() + max_encoded_len(signed);
        self.iter_non_final().count() < ROSTER_CHAIN_MAX && total_bytes <= ROSTER_CHAIN_BYTES_MAX
    }

    /// Upper bound on the encoded size of the rosters that are not final.
    fn max_non_final_len(&self) -> usize {
        self.iter_non_final().map(|roster| max_encoded_len(roster.signed())).sum()
    }

    fn iter_non_final(&self) -> impl Iterator<Item = &Arc<VerifiedRoster>> {
        let last_final = self.before(self.newest_accepted()).map(|roster| roster.version());
        let versions =
            self.later.iter().rev().take_while(move |siblings| Some(siblings.first().version()) > last_final);
        versions.flat_map(SameVersionRosters::iter)
    }

    /// Returns evidence of the conflict. Stores the roster only if its version is not yet final, so that a key that leaks years
    /// later cannot change the chain.
    fn handle_conflicting_roster(&mut self, twin: Arc<VerifiedRoster>) -> RosterConflictEvidence {
        let known = self.version(twin.version()).unwrap_or(&self.founding);
        let evidence = RosterConflictEvidence::new(known.signed().clone(), twin.signed().clone());

        let Some(index) = self.find_non_final_version(twin.version()) else { return evidence };
        if twin.is_rescue() {
            self.drop_quorum_signed_successors(index);
        }

        // The twin may evict another one, but none that is needed to verify a later version.
        let predecessors: Vec<RosterDigest> =
            self.iter().flat_map(|roster| roster.body().predecessors.clone()).collect();
        if let Some(siblings) = self.later.get_mut(index) {
            siblings.add_with_eviction(twin, &predecessors);
        }

        evidence
    }

    /// Makes `roster` the newest version.
    fn append_version(&mut self, roster: &Arc<VerifiedRoster>) {
        self.later.push(SameVersionRosters::new(Arc::clone(roster)));

        // Only an ordinary successor makes the versions before it final. One that resolves a conflict does not.
        if roster.body().predecessors.len() == 1 {
            self.prune_unreferenced_conflicting_rosters();
        }
    }

    /// Drops the twins of the latest conflicts that no roster lists as a predecessor.
    fn prune_unreferenced_conflicting_rosters(&mut self) {
        let Some((newest, earlier)) = self.later.split_last_mut() else { return };

        let mut referenced = newest.collect_predecessors();
        for siblings in earlier.iter_mut().rev() {
            siblings.retain_digests(&referenced);

            // Everything before an ordinary successor was pruned when that was accepted.
            if siblings.iter().all(|roster| roster.body().predecessors.len() == 1) {
                return;
            }
            referenced = siblings.collect_predecessors();
        }
    }

    /// The index of `version` in `later`, unless a successor has already made that version final.
    fn find_non_final_version(&self, version: RosterVersion) -> Option<usize> {
        if let Some(last_final) = self.before(self.newest_accepted())
            && version <= last_final.version()
        {
            return None;
        }

        self.later.iter().position(|siblings| siblings.first().version() == version)
    }

    /// Drops the versions after `index` if the old officers signed them: possibly stolen keys must not override a rescue roster.
    fn drop_quorum_signed_successors(&mut self, index: usize) {
        let next_index = index.saturating_add(1);
        let Some(successors) = self.later.get(next_index) else { return };

        if !successors.iter().all(|roster| roster.is_rescue()) {
            self.later.truncate(next_index);
        }
    }
}

/// Upper bound on the encoded size of a signed roster.
fn max_encoded_len(signed: &SignedRoster) -> usize {
    let consents = signed.rescue.as_ref().map_or(0, |rescue| rescue.consents.len());
    signed.body.len() + signed.signatures.len() * SIGNATURE_BYTES + consents * PROVEN_LEAF_BYTES_MAX + SIGNATURE_BYTES
}
