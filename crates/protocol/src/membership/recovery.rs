//! Recovery: a member that has lost its token asks for new keys (`protocol-spec/05-membership.md` section 19).
//!
//! No listed key signs the request, so anybody can write one. Only its digest, read out by the hub's operator, shows whose it is.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::chain::RosterChain;
use super::digest::p384_spki_digest;
use super::enrolment::{PossessionProofs, possession_bytes};
use super::renewal::{
    NextLogKeys, RenewalError, check_log_accepts_new_keys, check_new_encryption_periods, find_requesting_member,
};
use super::roster::{EncryptionKeyEntry, HubEntry, PqCustody};
use super::rules::{RosterBodyError, check_body};
use super::snapshot::VerifiedRoster;
use crate::codec::{self, Canonical, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, HubId, SpkiDigest, UnixSeconds};
use crate::limits::ENROLMENT_BYTES_MAX;
use crate::signing::{LogKeys, MlDsa65PublicKey, P384PublicKey, SignatureVerifier};

/// The content of a recovery request: the keys on the hub's new token.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RecoveryBody {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The member whose keys are replaced.
    #[n(1)]
    pub hub: HubId,
    /// The creation time. The request is valid for 14 days.
    #[n(2)]
    pub created: UnixSeconds,
    /// The TLS key that replaces all listed ones.
    #[n(3)]
    pub tls_key: P384PublicKey,
    #[n(4)]
    pub authentication_key: MlDsa65PublicKey,
    /// The keys that continue the hub's current log. The request does not name that log, which a backup may not know.
    #[n(5)]
    pub log: LogKeys,
    /// New encryption keys, of which the first is active at `created`.
    #[n(6)]
    pub encryption_keys: Vec<EncryptionKeyEntry>,
    /// Where the new token keeps the post-quantum signing keys.
    #[n(7)]
    pub pq: PqCustody,
}

/// A parsed recovery request. Nothing in it is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryRequest {
    body: Canonical<RecoveryBody>,
    possession: PossessionProofs,
}

/// The request file. Its map keys differ from those of other requests, so that no reader confuses them.
#[derive(Encode, Decode)]
#[cbor(map)]
struct RequestFile {
    #[cbor(n(3), with = "minicbor::bytes")]
    body: Vec<u8>,
    #[n(4)]
    possession: PossessionProofs,
}

/// A recovery request whose keys fit the roster. That says nothing about who wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRecovery {
    body: RecoveryBody,
}

/// What the digest covers. It follows from the request, and also from the change that the request makes to the roster.
#[derive(Encode)]
#[cbor(array)]
struct NewKeys {
    #[n(0)]
    tls: Vec<SpkiDigest>,
    #[n(1)]
    authentication: MlDsa65PublicKey,
    #[n(2)]
    log: Vec<LogKeys>,
    #[n(3)]
    encryption: Vec<EncryptionKeyEntry>,
    #[n(4)]
    pq: PqCustody,
}

impl NewKeys {
    fn digest(&self, consortium: &ConsortiumId, hub: &HubId) -> [u8; 32] {
        let keys = codec::encode(self);
        domain::RECOVERY_KEYS.digest(&[consortium.as_bytes(), hub.as_bytes(), keys.as_slice()])
    }
}

/// Whether a hub's entry keeps none of its TLS keys. A renewal always keeps the one that signed it.
pub fn is_takeover(old: &HubEntry, new: &HubEntry) -> bool {
    are_all_replaced(&old.tls_keys, &new.tls_keys)
}

fn are_all_replaced(old: &[SpkiDigest], new: &[SpkiDigest]) -> bool {
    !new.iter().any(|key| old.contains(key))
}

/// Computes [`RecoveryBody::digest`] from a hub's entries, so that a signer needs neither the request nor trust in the proposal's
/// author. Any further TLS, log or encryption key in `new` changes the result.
pub fn takeover_digest(consortium: &ConsortiumId, old: &HubEntry, new: &HubEntry) -> [u8; 32] {
    let mut log = Vec::new();
    for (generation, entry) in new.logs.iter().enumerate() {
        let known = old.logs.get(generation).map_or(0, |before| before.keys.len());
        log.extend(entry.keys.iter().skip(known).map(|period| period.keys.clone()));
    }

    let keys = NewKeys {
        tls: new.tls_keys.clone(),
        authentication: new.authentication_key.clone(),
        log,
        encryption: new.encryption_keys.iter().filter(|key| !old.encryption_keys.contains(key)).cloned().collect(),
        pq: new.pq,
    };
    keys.digest(consortium, &new.id)
}

impl RecoveryBody {
    /// Starts a request with the new signing keys. It is valid only [with encryption keys](Self::with_encryption_keys).
    pub fn new(
        consortium: ConsortiumId,
        hub: HubId,
        created: UnixSeconds,
        tls_key: P384PublicKey,
        authentication_key: MlDsa65PublicKey,
        log: LogKeys,
        pq: PqCustody,
    ) -> Self {
        Self { consortium, hub, created, tls_key, authentication_key, log, encryption_keys: Vec::new(), pq }
    }

    /// Sets the new encryption keys. Their periods must be higher than all that the roster lists for the hub.
    pub fn with_encryption_keys(self, encryption_keys: Vec<EncryptionKeyEntry>) -> Self {
        Self { encryption_keys, ..self }
    }

    /// The digest that the hub's operator reads to each officer.
    pub fn digest(&self) -> [u8; 32] {
        let keys = NewKeys {
            tls: vec![p384_spki_digest(&self.tls_key)],
            authentication: self.authentication_key.clone(),
            log: vec![self.log.clone()],
            encryption: self.encryption_keys.clone(),
            pq: self.pq,
        };
        keys.digest(&self.consortium, &self.hub)
    }

    /// What every new signing key signs to show possession.
    pub fn signing_bytes(&self) -> Vec<u8> {
        signing_bytes(&codec::encode(self))
    }

    /// Builds the request from this body and its proofs of possession.
    pub fn with_possession(&self, possession: PossessionProofs) -> RecoveryRequest {
        RecoveryRequest { body: Canonical::new(self.clone()), possession }
    }

    /// Whether `hub` connects with the keys of this request, which means that the officers have accepted it.
    pub fn is_listed_in(&self, hub: &HubEntry) -> bool {
        hub.id == self.hub
            && hub.tls_keys.contains(&p384_spki_digest(&self.tls_key))
            && hub.authentication_key == self.authentication_key
    }
}

fn signing_bytes(body: &[u8]) -> Vec<u8> {
    possession_bytes(&domain::RECOVERY_REQUEST.digest(&[body]))
}

impl RecoveryRequest {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(&RequestFile { body: self.body.bytes().to_vec(), possession: self.possession.clone() })
    }

    /// Parses a request file without verifying it.
    ///
    /// # Errors
    /// The input is not canonical, too large, or not a recovery request.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RecoveryRequestError> {
        let file: RequestFile = codec::decode(bytes, ENROLMENT_BYTES_MAX)?;
        let body = Canonical::<RecoveryBody>::decode(&file.body, ENROLMENT_BYTES_MAX)?;
        Ok(Self { body, possession: file.possession })
    }

    /// The unverified content.
    pub fn body(&self) -> &RecoveryBody {
        self.body.value()
    }

    /// Checks consortium, age and proofs of possession, and returns the member that the request names.
    pub fn verify<'a>(
        &self,
        roster: &'a VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<&'a HubEntry, RecoveryRequestError> {
        let body = self.body();
        let hub = find_requesting_member(roster, body.consortium, body.hub, body.created, now)?;

        let message = signing_bytes(self.body.bytes());
        self.possession
            .verify(&body.tls_key, &body.authentication_key, &body.log, &message, verifier)
            .map_err(RenewalError::Possession)?;
        Ok(hub)
    }

    /// Verifies the request, and checks that all its keys are new and can follow those in the roster.
    pub fn check(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedRecovery, RecoveryRequestError> {
        let body = self.body();
        let hub = self.verify(roster, now, verifier)?;
        ensure(!body.is_listed_in(hub), RecoveryRequestError::AlreadyListed)?;
        ensure(!hub.tls_keys.contains(&p384_spki_digest(&body.tls_key)), RenewalError::InUse("TLS key"))?;
        ensure(hub.authentication_key != body.authentication_key, RenewalError::InUse("authentication key"))?;

        let next_log = hub.current_log().map(|log| NextLogKeys { log: log.id, keys: body.log.clone() });
        check_log_accepts_new_keys(hub, next_log.as_ref())?;
        check_new_encryption_periods(hub, &body.encryption_keys)?;
        let has_active_key = body.encryption_keys.first().is_some_and(|key| key.active_from <= body.created);
        ensure(has_active_key, RecoveryRequestError::NoKeyInForce)?;

        // The roster's own rules refuse a key that is in use anywhere else.
        let checked = CheckedRecovery { body: body.clone() };
        let mut changed = roster.body().clone();
        for entry in changed.hubs.iter_mut().filter(|entry| entry.id == hub.id) {
            checked.apply(entry, now);
        }
        check_body(&changed)?;
        Ok(checked)
    }
}

impl CheckedRecovery {
    /// The request's content.
    pub fn body(&self) -> &RecoveryBody {
        &self.body
    }

    /// Whether the hub was recovered with other keys after this request was made. Applying it would undo that.
    pub fn is_superseded(&self, chain: &RosterChain) -> bool {
        let listings = chain.list_hub_key_history(&self.body.hub);
        listings.iter().zip(listings.iter().skip(1)).any(|(old, new)| {
            new.issued > self.body.created && are_all_replaced(&old.keys.tls_keys, &new.keys.tls_keys)
        })
    }

    /// Replaces the keys in the hub's entry, for a roster that is issued at `issued`. The recovery key stays.
    pub fn apply(&self, hub: &mut HubEntry, issued: UnixSeconds) {
        let body = &self.body;
        hub.tls_keys = vec![p384_spki_digest(&body.tls_key)];
        hub.authentication_key = body.authentication_key.clone();
        hub.pq = body.pq;
        hub.add_encryption_keys(&body.encryption_keys);

        // The old keys must cover all that the hub signed by its own clock, and a listed period cannot be taken back.
        let last_period = hub.current_log().and_then(|log| log.keys.last());
        let last_covered = last_period.map_or(body.created, |period| period.from.max(body.created));
        let changeover = issued.max(UnixSeconds(last_covered.0.saturating_add(1)));
        hub.change_log_keys(&body.log, changeover);
    }
}

/// Why a recovery request is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RecoveryRequestError {
    /// Not canonical.
    #[error("recovery request: {0}")]
    Codec(#[from] CodecError),
    /// It breaks a rule that holds for every request for new keys.
    #[error(transparent)]
    Keys(#[from] RenewalError),
    /// The resulting entry would break a rule of the roster.
    #[error(transparent)]
    Entry(#[from] RosterBodyError),
    /// Senders would go on encrypting to a key of the lost token.
    #[error("no new encryption key is active at the time of the request")]
    NoKeyInForce,
    /// The officers have accepted this request before.
    #[error("the roster already lists the keys of this recovery request")]
    AlreadyListed,
    /// See [`CheckedRecovery::is_superseded`].
    #[error("the request is outdated: the hub was recovered with other keys after it was made")]
    Superseded,
}
