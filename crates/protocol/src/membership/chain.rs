//! The chain of accepted rosters, from version 0, and what happens when a version has a twin.

use std::sync::Arc;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::digest::roster_digest;
use super::proven_leaf::PROVEN_LEAF_BYTES_MAX;
use super::roster::{RosterBody, SignedRoster};
use super::snapshot::{Validity, VerifiedRoster};
use super::twins::{Siblings, TwinEvidence};
use super::verify::{Place, RosterError, verify_founding, verify_in};
use crate::codec::{self, CodecError};
use crate::ids::{ConsortiumId, HubId, RosterDigest, RosterVersion, UnixSeconds};
use crate::limits::{ROSTER_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX, ROSTER_CHAIN_MAX};
use crate::signing::SignatureVerifier;

/// More than an officer's signature takes with its role, and than a root's endorsement does.
const SIGNATURE_BYTES: usize = 8 << 10;

/// Verified rosters from version 0 on, with the twins that a reader needs to follow them.
#[derive(Clone, Debug)]
pub struct RosterChain {
    founding: Arc<VerifiedRoster>,
    /// What followed, by version from 1 on.
    later: Vec<Siblings>,
}

/// What accepting a roster did.
#[derive(Clone, Debug)]
pub enum Accepted {
    /// It is the newest version now.
    Newer(Arc<VerifiedRoster>),
    /// It was known.
    Known,
    /// The newest version was known as signed by the old quorum; hubs and root key stand behind it too.
    Rescued(Arc<VerifiedRoster>),
    /// It is a twin: alarm, and pass it on. A twin of the newest version leaves only what was in force before it, and what either takes
    /// from a hub; one that a quorum has followed since changes nothing.
    Twin(TwinEvidence),
}

/// A chain as a file or a message: signed rosters in ascending version, from 0 or from wherever the reader stands. Twins
/// stand in the order in which they were accepted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RosterFile {
    /// The rosters.
    #[n(0)]
    pub rosters: Vec<SignedRoster>,
}

impl RosterChain {
    /// Starts from version 0 and the consortium id.
    ///
    /// # Errors
    /// As [`verify_founding`].
    pub fn found(
        consortium: &ConsortiumId,
        founding: &SignedRoster,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, RosterError> {
        Ok(Self { founding: Arc::new(verify_founding(consortium, founding, verifier)?), later: Vec::new() })
    }

    /// Verifies a whole file from version 0 on. If its newest version has a twin in it, so has the chain.
    ///
    /// # Errors
    /// [`ChainError::Empty`], or the first roster that is refused.
    pub fn verify_file(
        consortium: &ConsortiumId,
        file: &RosterFile,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, ChainError> {
        let (founding, later) = file.rosters.split_first().ok_or(ChainError::Empty)?;
        let mut chain = Self::found(consortium, founding, verifier)
            .map_err(|source| ChainError::Refused { position: 0, source })?;
        for (position, signed) in later.iter().enumerate() {
            let refused = |source| ChainError::Refused { position: position + 1, source };
            chain.accept(signed, now, verifier).map_err(refused)?;
        }
        Ok(chain)
    }

    /// Verifies and takes in one roster: the next version, one already held, a twin of any version, or a version that
    /// resolves twins, both of which must be held.
    ///
    /// # Errors
    /// Anything else, with the rule that it breaks, or [`RosterError::ChainFull`]; the chain is then unchanged.
    pub fn accept(
        &mut self,
        signed: &SignedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Accepted, RosterError> {
        if let Some(held) = self.by_digest(&roster_digest(&signed.body)).cloned() {
            return self.accept_proof(&held, signed, now, verifier);
        }
        let roster = Arc::new(self.verify_in_place(signed, now, verifier)?);
        if !self.has_room_for(signed) {
            return Err(RosterError::ChainFull);
        }
        if roster.version() <= self.current().version() {
            return Ok(Accepted::Twin(self.accept_twin(roster)));
        }
        self.later.push(Siblings::only(Arc::clone(&roster)));
        if roster.body().predecessors.len() == 1 {
            self.settle();
        }
        Ok(Accepted::Newer(roster))
    }

    /// Verifies a roster where its predecessors put it, and changes nothing.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub(super) fn verify_in_place(
        &self,
        signed: &SignedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedRoster, RosterError> {
        let body: RosterBody = codec::decode(&signed.body, ROSTER_BYTES_MAX)?;
        verify_in(&self.place(&body)?, body, signed, now, verifier)
    }

    /// Where a body wants to stand, by the predecessors that it names.
    ///
    /// # Errors
    /// [`RosterError::UnresolvedTwin`] for the successor of one twin alone: it would let whoever made the twins carry on.
    /// [`RosterError::Predecessor`] if it names twins that are not both held: the succession from a twin unseen cannot be judged, and a
    /// made-up digest must not stand in for a successor signed by the newest officers.
    pub(super) fn place(&self, body: &RosterBody) -> Result<Place<'_>, RosterError> {
        if let [a, b] = body.predecessors.as_slice() {
            let twins = self.later.iter().find(|siblings| a < b && siblings.hold(a) && siblings.hold(b));
            let twins = twins.ok_or(RosterError::Predecessor)?;
            let is_rescue = |roster: &Arc<VerifiedRoster>| roster.signed().rescue.is_some();
            let before = self.before(twins.first()).ok_or(RosterError::Predecessor)?;
            let version = twins.first().version();
            return Ok(Place::after_twins(before, version, [*a, *b], twins.iter().any(is_rescue)));
        }
        let parent = body.predecessors.first().and_then(|digest| self.by_digest(digest));
        let has_twins = |parent: &Arc<VerifiedRoster>| {
            self.later.iter().any(|siblings| siblings.are_twins() && siblings.hold(&parent.digest()))
        };
        match parent {
            Some(parent) if has_twins(parent) => Err(RosterError::UnresolvedTwin(parent.version())),
            // With an unknown predecessor it is no successor of the newest version either, which says best what is wrong.
            parent => Ok(Place::after(parent.unwrap_or(self.newest_accepted()))),
        }
    }

    /// The newest accepted version. With twins about, callers honour [`RosterChain::taken_out_by_twins`] too, and
    /// give no rights that the version before them did not give.
    pub fn current(&self) -> Arc<VerifiedRoster> {
        Arc::clone(self.newest_accepted())
    }

    /// Version 0.
    pub fn founding(&self) -> &Arc<VerifiedRoster> {
        &self.founding
    }

    /// Whether the newest version has a twin: then it is not in force, and has to be resolved.
    pub fn is_disputed(&self) -> bool {
        self.later.last().is_some_and(Siblings::are_twins)
    }

    /// The newest version, for whoever grants something under it.
    ///
    /// # Errors
    /// [`RosterError::UnresolvedTwin`]: no twin gives any right.
    pub fn settled(&self) -> Result<Arc<VerifiedRoster>, RosterError> {
        let current = self.current();
        if self.is_disputed() { Err(RosterError::UnresolvedTwin(current.version())) } else { Ok(current) }
    }

    /// The newest version, or all of its twins that are held.
    pub fn newest(&self) -> Vec<Arc<VerifiedRoster>> {
        self.later.last().map_or_else(|| vec![self.current()], |newest| newest.iter().cloned().collect())
    }

    /// The roster whose membership counts: the newest, or the one in force before while twins are unresolved.
    pub fn effective(&self) -> Arc<VerifiedRoster> {
        let current = self.newest_accepted();
        let before = self.is_disputed().then(|| self.before(current)).flatten();
        Arc::clone(before.unwrap_or(current))
    }

    /// A version by number; of twins the one accepted first.
    pub fn version(&self, version: RosterVersion) -> Option<&Arc<VerifiedRoster>> {
        self.iter().find(|roster| roster.version() == version)
    }

    /// A version by digest.
    pub fn by_digest(&self, digest: &RosterDigest) -> Option<&Arc<VerifiedRoster>> {
        self.iter().find(|roster| roster.digest() == *digest)
    }

    /// All rosters, ascending by version, twins in the order in which they were accepted, but those last that the next version names: what
    /// a reader needs to verify the chain, however many other twins it has.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<VerifiedRoster>> {
        let in_order = self.later.iter().enumerate().flat_map(|(level, siblings)| {
            let next = self.later.get(level.saturating_add(1));
            let is_named = move |roster: &&Arc<VerifiedRoster>| next.is_some_and(|next| next.name(&roster.digest()));
            siblings.iter().filter(move |roster| !is_named(roster)).chain(siblings.iter().filter(is_named))
        });
        std::iter::once(&self.founding).chain(in_order)
    }

    /// The versions that were in force one after the other, ascending: without twins, be they unresolved or set aside.
    pub fn in_force(&self) -> Vec<&Arc<VerifiedRoster>> {
        let mut all = Vec::with_capacity(self.later.len().saturating_add(1));
        let mut wanted = self.newest_accepted().digest();
        let mut counts = !self.is_disputed();
        for siblings in self.later.iter().rev() {
            let Some(roster) = siblings.iter().find(|roster| roster.digest() == wanted) else { break };
            if counts {
                all.push(roster);
            }
            // What resolves twins continues the version before them.
            match roster.body().predecessors.as_slice() {
                [twin, _] => (wanted, counts) = (*twin, false),
                before => (wanted, counts) = (before.first().copied().unwrap_or(wanted), true),
            }
        }
        all.push(&self.founding);
        all.reverse();
        all
    }

    /// Hubs active in the effective roster that one of several unresolved twins does not list as active.
    pub fn taken_out_by_twins(&self) -> Vec<HubId> {
        if !self.is_disputed() {
            return Vec::new();
        }
        let effective = self.effective();
        let twins = self.newest();
        let ids = effective.active_hubs().map(|hub| hub.id);
        ids.filter(|id| !twins.iter().all(|twin| twin.is_active(id))).collect()
    }

    /// First contact: the chain is unexpired, and a majority of its own hubs names the same newest digest.
    ///
    /// # Errors
    /// [`ChainError::Expired`] or [`ChainError::NoMajority`].
    pub fn check_first_contact(&self, named_by: &[(HubId, RosterDigest)], now: UnixSeconds) -> Result<(), ChainError> {
        let current = self.current();
        if current.validity(now) != Validity::Current {
            return Err(ChainError::Expired(current.version()));
        }
        let active = current.active_hubs().count();
        let agreeing = current
            .active_hubs()
            .filter(|hub| named_by.iter().any(|(id, digest)| *id == hub.id && *digest == current.digest()))
            .count();
        if agreeing * 2 > active { Ok(()) } else { Err(ChainError::NoMajority { agreeing, active }) }
    }

    /// The chain as a file.
    pub fn to_file(&self) -> RosterFile {
        RosterFile { rosters: self.iter().map(|roster| roster.signed().clone()).collect() }
    }

    /// The version that a roster of this chain continues and whose officers signed it: its predecessor, or what was in force before the
    /// twins that it names. None for version 0.
    pub fn before(&self, roster: &VerifiedRoster) -> Option<&Arc<VerifiedRoster>> {
        match roster.body().predecessors.as_slice() {
            [twin, _] => self.before(self.by_digest(twin)?),
            named => self.by_digest(named.first()?),
        }
    }

    fn newest_accepted(&self) -> &Arc<VerifiedRoster> {
        self.later.last().map_or(&self.founding, Siblings::first)
    }

    /// A rescue's proof replaces that of the old quorum: else thieves of the quorum would sign a rescue's own body, and then resolve
    /// it against a twin of theirs. What has a successor stays: the successor was judged by the proof that was there.
    fn accept_proof(
        &mut self,
        held: &VerifiedRoster,
        signed: &SignedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Accepted, RosterError> {
        let is_stronger = signed.rescue.is_some() && held.signed().rescue.is_none();
        let Some(level) = self.unsettled_level(held.version()).filter(|_| is_stronger) else {
            return Ok(Accepted::Known);
        };
        let rescued = Arc::new(self.verify_in_place(signed, now, verifier)?);
        self.make_way_for_rescue(level);
        self.later.get_mut(level).into_iter().for_each(|siblings| siblings.replace(&rescued));
        Ok(Accepted::Rescued(rescued))
    }

    /// Whether the chain can still be read from a file with another roster in it. Thieves of a quorum can sign twins without an end.
    fn has_room_for(&self, signed: &SignedRoster) -> bool {
        let (count, bytes) = self
            .iter()
            .fold((1, file_bytes(signed)), |(count, bytes), roster| (count + 1, bytes + file_bytes(roster.signed())));
        count <= ROSTER_CHAIN_MAX && bytes <= ROSTER_CHAIN_BYTES_MAX
    }

    /// Where a version stands that no quorum has followed yet.
    fn unsettled_level(&self, version: RosterVersion) -> Option<usize> {
        if Some(version) <= self.before(self.newest_accepted()).map(|roster| roster.version()) {
            return None;
        }
        self.later.iter().position(|siblings| siblings.first().version() == version)
    }

    /// The old quorum cannot set a rescue aside, so it has not: whoever reads a chain with the rescue in it refuses what resolved its twins.
    fn make_way_for_rescue(&mut self, level: usize) {
        let next = level.saturating_add(1);
        let is_rescue = |roster: &Arc<VerifiedRoster>| roster.signed().rescue.is_some();
        if self.later.get(next).is_some_and(|resolved| !resolved.iter().all(is_rescue)) {
            self.later.truncate(next);
        }
    }

    /// A quorum has followed what was the newest version. Of the twins below it a reader needs those that are named, and no other.
    fn settle(&mut self) {
        let named_by = |siblings: &Siblings| siblings.iter().flat_map(|one| one.body().predecessors.clone()).collect();
        let mut named: Vec<RosterDigest> = self.later.last().map_or_else(Vec::new, named_by);
        for siblings in self.later.iter_mut().rev().skip(1) {
            siblings.keep(&named);
            if siblings.iter().all(|roster| roster.body().predecessors.len() == 1) {
                return;
            }
            named = named_by(siblings);
        }
    }

    /// Two valid rosters of one version prove misuse whenever they show up. Those are kept that whoever resolves them may name: what a
    /// quorum has followed since is settled, and a key that leaks years later changes nothing.
    fn accept_twin(&mut self, twin: Arc<VerifiedRoster>) -> TwinEvidence {
        let held = self.version(twin.version()).unwrap_or(&self.founding);
        let evidence = TwinEvidence::new(held.signed().clone(), twin.signed().clone());
        let Some(level) = self.unsettled_level(twin.version()) else { return evidence };
        if twin.signed().rescue.is_some() {
            self.make_way_for_rescue(level);
        }
        let named: Vec<RosterDigest> = self.iter().flat_map(|roster| roster.body().predecessors.clone()).collect();
        let siblings = self.later.get_mut(level);
        siblings.into_iter().for_each(|siblings| siblings.add(Arc::clone(&twin), |digest| named.contains(digest)));
        evidence
    }
}

/// What a signed roster takes of a file, at most.
fn file_bytes(signed: &SignedRoster) -> usize {
    let consents = signed.rescue.as_ref().map_or(0, |rescue| rescue.consents.len());
    signed.body.len() + signed.signatures.len() * SIGNATURE_BYTES + consents * PROVEN_LEAF_BYTES_MAX + SIGNATURE_BYTES
}

impl RosterFile {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a file. Nothing in it is verified yet.
    ///
    /// # Errors
    /// Not canonical, too large, or too many versions.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ChainError> {
        let file: Self = codec::decode(bytes, ROSTER_CHAIN_BYTES_MAX)?;
        if file.rosters.len() > ROSTER_CHAIN_MAX {
            return Err(ChainError::TooLong(file.rosters.len()));
        }
        Ok(file)
    }
}

/// Why a chain is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ChainError {
    /// Not canonical.
    #[error("roster file: {0}")]
    Codec(#[from] CodecError),
    /// No roster at all.
    #[error("roster file is empty")]
    Empty,
    /// More versions than a chain may have.
    #[error("roster file has {0} versions where at most {ROSTER_CHAIN_MAX} are allowed")]
    TooLong(usize),
    /// One roster is refused.
    #[error("roster at position {position}: {source}")]
    Refused {
        /// Position in the file.
        position: usize,
        /// Why.
        source: RosterError,
    },
    /// Expired at first contact.
    #[error("roster version {0} has expired")]
    Expired(RosterVersion),
    /// Too few of its own hubs name it.
    #[error("only {agreeing} of {active} active hubs name this roster")]
    NoMajority {
        /// Hubs that name it.
        agreeing: usize,
        /// Active hubs.
        active: usize,
    },
}

impl TwinEvidence {
    /// Checks evidence from anywhere: two different rosters of one version, each valid in this chain.
    ///
    /// # Errors
    /// [`RosterError`] of the half that has no place in the chain, or [`RosterError::Predecessor`] if they are no twins.
    pub fn verify(
        &self,
        chain: &RosterChain,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RosterError> {
        let first = chain.verify_in_place(&self.first, now, verifier)?;
        let second = chain.verify_in_place(&self.second, now, verifier)?;
        let are_twins = first.version() == second.version() && first.digest() < second.digest();
        if are_twins { Ok(()) } else { Err(RosterError::Predecessor) }
    }
}
