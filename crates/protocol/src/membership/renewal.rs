//! An enrolled hub's requests: for its next keys and a new certificate (renewal), or for the next generation of its log
//! (succession) (`protocol-spec/05-membership.md` sections 12 and 13).
//!
//! A request only proves possession of the keys. New keys or a new log become valid when a roster lists them.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::chain::RosterChain;
use super::digest::p384_spki_digest;
use super::enrolment::{build_log_entry, check_age, possession_bytes, require_all_keys_proven};
use super::roster::{EncryptionKeyEntry, HubEntry};
use super::snapshot::VerifiedRoster;
use crate::codec::{self, Canonical, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::envelope::encryption_key_id;
use crate::ids::{ConsortiumId, HubId, LogId, SpkiDigest, UnixSeconds};
use crate::limits::{ENROLMENT_BYTES_MAX, KEYS_PER_HUB_MAX, STATEMENT_BYTES_MAX};
use crate::log::manifest::{LogManifest, PreviousGeneration, log_id_of};
use crate::signing::{
    EncryptionPublicKey, LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};

/// The extension key under which a request's body has the next recovery key.
const NEXT_RECOVERY_KEY: u64 = 1000;

/// The content of a renewal request. Without new keys, it requests only a new certificate.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RenewalBody {
    #[n(0)]
    pub consortium: ConsortiumId,
    #[n(1)]
    pub hub: HubId,
    /// The creation time. The request is valid for 14 days.
    #[n(2)]
    pub created: UnixSeconds,
    /// The TLS key in use. After the renewal, the roster lists only this key and `next_tls_key` for the hub.
    #[n(3)]
    pub tls_key: P384PublicKey,
    /// New log keys, if they change.
    #[n(4)]
    pub log: Option<NextLogKeys>,
    /// Encryption keys for later periods.
    #[n(5)]
    pub encryption_keys: Vec<EncryptionKeyEntry>,
    /// The next TLS key. Both keys are accepted until a later request declares this one to be in use.
    #[n(6)]
    pub next_tls_key: Option<P384PublicKey>,
    /// The authentication key that takes the place of the current one.
    #[n(7)]
    pub next_authentication_key: Option<MlDsa65PublicKey>,
}

/// The new signing keys that will replace a log's current keys.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct NextLogKeys {
    /// The hub's current log.
    #[n(0)]
    pub log: LogId,
    /// The new ECDSA and ML-DSA public keys.
    #[n(1)]
    pub keys: LogKeys,
}

/// Proofs of possession: a signature over the request digest by each key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RenewalPossession {
    /// TLS key.
    #[n(0)]
    pub tls: P384Signature,
    /// Signature by the authentication key, which also vouches for the encryption keys.
    #[n(1)]
    pub authentication: MlDsa65Signature,
    /// The next log keys, if there are any.
    #[n(2)]
    pub log: Option<LogSignatures>,
    /// The next TLS key, if there is one.
    #[n(3)]
    pub next_tls: Option<P384Signature>,
    /// The next authentication key, if there is one.
    #[n(4)]
    pub next_authentication: Option<MlDsa65Signature>,
}

/// The request file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RenewalRequest {
    /// Canonical bytes of a [`RenewalBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// Proofs of possession.
    #[n(1)]
    pub possession: RenewalPossession,
}

/// A renewal request that has been verified against a roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRenewal {
    body: RenewalBody,
    next_recovery_key: Option<EncryptionPublicKey>,
}

impl RenewalBody {
    /// What every key signs to show possession.
    pub fn signing_bytes(&self) -> Vec<u8> {
        RenewalRequest::signing_bytes(&codec::encode(self))
    }

    /// Encodes the body for [`RenewalRequest::body`], with the key that is to replace the hub's recovery key, if any.
    pub fn to_bytes_with_recovery_key(&self, next: Option<&EncryptionPublicKey>) -> Vec<u8> {
        match next {
            Some(key) => codec::encode_with_extension(self, NEXT_RECOVERY_KEY, key),
            None => codec::encode(self),
        }
    }

    /// Builds the request from this body and its proofs of possession.
    pub fn with_possession(&self, possession: RenewalPossession) -> RenewalRequest {
        RenewalRequest { body: codec::encode(self), possession }
    }

    /// The TLS key to certify: the next key if the roster already lists it, otherwise the current key.
    pub fn certificate_key(&self, hub: &HubEntry) -> &P384PublicKey {
        let next = self.next_tls_key.as_ref().filter(|next| hub.tls_keys.contains(&p384_spki_digest(next)));
        next.unwrap_or(&self.tls_key)
    }
}

impl RenewalRequest {
    /// What every key signs to show possession, for an encoded body.
    pub fn signing_bytes(body: &[u8]) -> Vec<u8> {
        possession_bytes(&domain::RENEWAL.digest(&[body]))
    }

    /// The key that is to replace the hub's recovery key, if the request has one.
    pub fn next_recovery_key(&self) -> Option<EncryptionPublicKey> {
        codec::decode_extension(&self.body, NEXT_RECOVERY_KEY)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a request file without verifying it. Also decodes the body, because an enrolment has the same outer structure.
    ///
    /// # Errors
    /// The input is not canonical, too large, or not a renewal request.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RenewalError> {
        let request: Self = codec::decode(bytes, ENROLMENT_BYTES_MAX)?;
        codec::decode::<RenewalBody>(&request.body, ENROLMENT_BYTES_MAX)?;
        Ok(request)
    }

    /// The digest that the hub and the officers compare over a second channel.
    pub fn digest(&self) -> [u8; 32] {
        domain::RENEWAL.digest(&[&self.body])
    }

    /// Authenticates the request: format, age, TLS key and proofs of possession. This suffices to issue a certificate. The roster
    /// may list either of the two TLS keys, because a hub that lost its files cannot know which is in use.
    pub fn authenticate(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<RenewalBody, RenewalError> {
        let body: RenewalBody = codec::decode(&self.body, ENROLMENT_BYTES_MAX)?;
        let hub = find_requesting_member(roster, body.consortium, body.hub, body.created, now)?;

        let is_listed = |key: &P384PublicKey| hub.tls_keys.contains(&p384_spki_digest(key));
        if !is_listed(&body.tls_key) && !body.next_tls_key.as_ref().is_some_and(is_listed) {
            return Err(RenewalError::TlsKey);
        }

        self.verify_key_possession(hub, &body, verifier)?;
        Ok(body)
    }

    /// Authenticates the request, and checks that the new keys are valid successors of those in the roster.
    pub fn check(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedRenewal, RenewalError> {
        let body = self.authenticate(roster, now, verifier)?;
        let hub = roster.hub(&body.hub).ok_or(RenewalError::UnknownHub(body.hub))?;
        if !hub.tls_keys.contains(&p384_spki_digest(&body.tls_key)) {
            return Err(RenewalError::TlsKey);
        }

        check_next_keys_unused(roster, hub, &body)?;
        check_log_accepts_new_keys(hub, body.log.as_ref())?;
        check_new_encryption_periods(hub, &body.encryption_keys)?;
        Ok(CheckedRenewal { body, next_recovery_key: self.next_recovery_key() })
    }

    /// Checks that a hub's request to renew its keys is signed by its current TLS and authentication keys, and by
    /// each new signing key that it lists.
    ///
    /// The current keys prove who is asking. The new ones prove that the hub holds their private halves, so that it
    /// cannot register somebody else's key. `hub` is its present entry in the roster, the consortium's member list.
    fn verify_key_possession(
        &self,
        hub: &HubEntry,
        body: &RenewalBody,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RenewalError> {
        // Every key signs the same message, and `possession` holds the signatures.
        let message = Self::signing_bytes(&self.body);
        let possession = &self.possession;
        let p384 = |key: &P384PublicKey, proof: &P384Signature| verifier.verify_p384(key, &message, proof);
        let ml_dsa = |key: &MlDsa65PublicKey, proof: &MlDsa65Signature| verifier.verify_ml_dsa_65(key, &message, proof);
        let log = |next: &NextLogKeys, proof: &LogSignatures| next.keys.verify(verifier, &message, proof);

        // If the roster already lists the next authentication key, that key's proof suffices.
        let next_authentication = &body.next_authentication_key;
        let is_next_listed = next_authentication.as_ref() == Some(&hub.authentication_key);

        // The error names the first key whose proof failed.
        let proofs = [
            ("tls", p384(&body.tls_key, &possession.tls)),
            ("next tls", is_absent_or_proven(&body.next_tls_key, &possession.next_tls, p384)),
            ("next authentication", is_absent_or_proven(next_authentication, &possession.next_authentication, ml_dsa)),
            ("authentication", is_next_listed || ml_dsa(&hub.authentication_key, &possession.authentication)),
            ("log", is_absent_or_proven(&body.log, &possession.log, log)),
        ];
        require_all_keys_proven(&proofs).map_err(RenewalError::Possession)
    }
}

/// Whether key and proof are both absent, or both present and valid.
fn is_absent_or_proven<K, P>(key: &Option<K>, proof: &Option<P>, verify: impl FnOnce(&K, &P) -> bool) -> bool {
    match (key, proof) {
        (Some(key), Some(proof)) => verify(key, proof),
        (None, None) => true,
        _ => false,
    }
}

/// Returns the member that a request for new keys names, if the request is recent and for this consortium.
pub(super) fn find_requesting_member(
    roster: &VerifiedRoster,
    consortium: ConsortiumId,
    hub: HubId,
    created: UnixSeconds,
    now: UnixSeconds,
) -> Result<&HubEntry, RenewalError> {
    let expected = roster.consortium();
    ensure(consortium == expected, RenewalError::Consortium { expected, found: consortium })?;
    let member = roster.hub(&hub).filter(|hub| hub.status.in_standing()).ok_or(RenewalError::UnknownHub(hub))?;
    check_age(created, now).map_err(|_| RenewalError::Age)?;
    Ok(member)
}

/// Checks that the new TLS and authentication keys are unused. The next TLS key may already be listed for this hub.
fn check_next_keys_unused(roster: &VerifiedRoster, hub: &HubEntry, body: &RenewalBody) -> Result<(), RenewalError> {
    let holder = body.next_tls_key.as_ref().and_then(|next| roster.hub_by_spki(&p384_spki_digest(next)));
    if body.next_tls_key.as_ref() == Some(&body.tls_key) || holder.is_some_and(|holder| holder.id != hub.id) {
        return Err(RenewalError::InUse("TLS key"));
    }

    let next = body.next_authentication_key.as_ref();
    if roster.hubs().iter().any(|hub| next == Some(&hub.authentication_key)) {
        return Err(RenewalError::InUse("authentication key"));
    }
    Ok(())
}

/// Checks that new log keys are for the hub's current log, and that this log has not ended.
pub(super) fn check_log_accepts_new_keys(hub: &HubEntry, next: Option<&NextLogKeys>) -> Result<(), RenewalError> {
    let Some(next) = next else { return Ok(()) };
    let log = hub.current_log().filter(|log| log.id == next.log).ok_or(RenewalError::NotItsLog)?;
    let is_open = log.keys.last().is_some_and(|period| period.until.is_none());
    ensure(is_open && log.keys.len() < KEYS_PER_HUB_MAX, RenewalError::NoFurtherPeriod("log key"))
}

/// New periods have higher numbers than those that are listed, and begin one after the other.
pub(super) fn check_new_encryption_periods(hub: &HubEntry, keys: &[EncryptionKeyEntry]) -> Result<(), RenewalError> {
    ensure(keys.len() <= KEYS_PER_HUB_MAX, RenewalError::NoFurtherPeriod("encryption key"))?;
    let last = hub.encryption_keys.last().map(|key| key.period);
    let is_new = keys.first().is_none_or(|first| Some(first.period) > last);
    let ascends = keys.is_sorted_by(|a, b| a.period < b.period && a.active_from < b.active_from);
    ensure(is_new && ascends, RenewalError::Order)
}

impl CheckedRenewal {
    /// The request's content.
    pub fn body(&self) -> &RenewalBody {
        &self.body
    }

    /// Detects a stale request: applying it would remove a TLS or recovery key that the roster gained after the request was created.
    pub fn ends_newer_key(&self, chain: &RosterChain) -> bool {
        let roster = chain.effective();
        let Some(hub) = roster.hub(&self.body.hub) else { return false };

        let retained_keys = self.tls_key_digests();
        hub.tls_keys.iter().any(|key| !retained_keys.contains(key) && self.is_older_than_key(key, chain))
            || self.ends_newer_recovery_key(&hub.recovery_key, chain)
    }

    /// Whether the request would bring back a replaced recovery key, or is older than the listing of the `current` one.
    fn ends_newer_recovery_key(&self, current: &EncryptionPublicKey, chain: &RosterChain) -> bool {
        let Some(next) = self.next_recovery_key.as_ref().filter(|next| *next != current) else { return false };
        for listing in chain.list_hub_key_history(&self.body.hub) {
            if listing.keys.recovery_key == encryption_key_id(next) {
                return true;
            }
            if listing.keys.recovery_key == encryption_key_id(current) {
                return listing.issued > self.body.created;
            }
        }
        false
    }

    /// Whether this request already existed when a roster first listed the hub's TLS key `key`.
    fn is_older_than_key(&self, key: &SpkiDigest, chain: &RosterChain) -> bool {
        let listings = chain.list_hub_key_history(&self.body.hub);
        let first = listings.iter().find(|listing| listing.keys.tls_keys.contains(key));
        first.is_some_and(|listing| listing.issued >= self.body.created)
    }

    fn tls_key_digests(&self) -> Vec<SpkiDigest> {
        std::iter::once(&self.body.tls_key).chain(&self.body.next_tls_key).map(p384_spki_digest).collect()
    }

    /// Adds the new keys to the hub's entry. Log keys change at `changeover`, which must leave time to distribute the roster. New
    /// encryption keys replace any that start later; if the list is full, the oldest are dropped.
    pub fn apply(&self, hub: &mut HubEntry, changeover: UnixSeconds) {
        hub.tls_keys = self.tls_key_digests();
        hub.tls_keys.sort_unstable();
        if let Some(next) = &self.body.next_authentication_key {
            hub.authentication_key = next.clone();
        }

        if let Some(next) = &self.next_recovery_key {
            hub.recovery_key = next.clone();
        }

        if let Some(next) = &self.body.log {
            hub.change_log_keys(&next.keys, changeover);
        }
        hub.add_encryption_keys(&self.body.encryption_keys);
    }
}

/// Why a renewal is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RenewalError {
    /// Not canonical.
    #[error("renewal request: {0}")]
    Codec(#[from] CodecError),
    /// The request is for a different consortium.
    #[error("request of consortium {found}, not {expected}")]
    Consortium {
        /// The local consortium.
        expected: ConsortiumId,
        /// The consortium in the request.
        found: ConsortiumId,
    },
    /// The roster does not list the hub, or only as removed.
    #[error("hub {0} is not a current member")]
    UnknownHub(HubId),
    #[error("the request is older than 14 days or dated in the future")]
    Age,
    /// A certificate is asked for a key that the roster does not list for the hub.
    #[error("the request's TLS key is not in the roster")]
    TlsKey,
    #[error("the new log keys are not for the hub's current log")]
    NotItsLog,
    /// The log has ended, or no further period fits.
    #[error("no further {0} can be listed: the log has ended, or the list is full")]
    NoFurtherPeriod(&'static str),
    /// A new key is already in use.
    #[error("the request's next {0} is in the roster already")]
    InUse(&'static str),
    /// A later request has already been applied.
    #[error("the request is outdated: it would remove a key that was added to the roster after the request was made")]
    Overtaken,
    /// Encryption periods do not follow those of the roster.
    #[error("the periods of the new encryption keys must come after those in the roster")]
    Order,
    /// A signature over the request fails or is missing.
    #[error("possession of the {0} key is not proven")]
    Possession(&'static str),
}

/// The request file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SuccessionRequest {
    /// Canonical bytes of the new log's [`LogManifest`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub manifest: Vec<u8>,
    /// Signature by the hub's authentication key over [`SuccessionRequest::signing_bytes`].
    #[n(1)]
    pub authentication: MlDsa65Signature,
    /// Signatures by both new log keys over the same bytes.
    #[n(2)]
    pub log: LogSignatures,
}

/// A request for a new log generation that has been verified against a roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedSuccession {
    manifest: Canonical<LogManifest>,
    before: PreviousGeneration,
}

impl SuccessionRequest {
    /// What the keys sign: the label of possession proofs, then the id of the new log.
    pub fn signing_bytes(manifest: &[u8]) -> Vec<u8> {
        possession_bytes(&log_id_of(manifest).0)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a request file. Nothing is checked yet.
    ///
    /// # Errors
    /// Not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SuccessionError> {
        Ok(codec::decode(bytes, STATEMENT_BYTES_MAX)?)
    }

    /// Checks a member hub's request to replace its signed log with a new one: the manifest, its age and its
    /// signatures.
    ///
    /// A hub needs a new log when it has lost the old one, or has signed two conflicting histories in it. Passing
    /// this check activates nothing: the new log is valid once the roster, the consortium's member list, names it.
    pub fn check(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedSuccession, SuccessionError> {
        // The manifest describes the new log: its consortium, owner, keys and predecessor.
        let manifest = LogManifest::decode(&self.manifest)?;
        let log = manifest.value();
        if log.consortium != roster.consortium() {
            return Err(SuccessionError::Consortium { expected: roster.consortium(), found: log.consortium });
        }

        // Only a current member may ask, and only to continue the log that it uses now.
        let hub = match roster.hub(&log.hub) {
            Some(hub) if hub.status.in_standing() => hub,
            _ => return Err(SuccessionError::UnknownHub(log.hub)),
        };
        let before = check_continues_current_log(log, hub)?;

        // Refuse a request that is stale or dated in the future.
        check_age(log.created, now).map_err(|_| SuccessionError::Age)?;

        // The key from the roster proves who asks. The new log's keys prove that the hub holds them.
        let message = Self::signing_bytes(&self.manifest);
        let proofs = [
            ("authentication", verifier.verify_ml_dsa_65(&hub.authentication_key, &message, &self.authentication)),
            ("log", log.keys.verify(verifier, &message, &self.log)),
        ];
        require_all_keys_proven(&proofs).map_err(SuccessionError::Possession)?;

        Ok(CheckedSuccession { manifest, before })
    }
}

/// Checks that `manifest` describes the next generation of the hub's current log, and returns where that log ends.
fn check_continues_current_log(manifest: &LogManifest, hub: &HubEntry) -> Result<PreviousGeneration, SuccessionError> {
    let previous = manifest.prologue.as_ref().ok_or(SuccessionError::Generation)?;
    let current = hub.current_log().ok_or(SuccessionError::Generation)?;

    let names_current_log = current.id == previous.log && current.origin == previous.origin.as_str();
    if !manifest.is_coherent() || !names_current_log || manifest.origin.domain() != hub.domain {
        return Err(SuccessionError::Generation);
    }

    Ok(previous.clone())
}

impl CheckedSuccession {
    pub fn manifest(&self) -> &LogManifest {
        self.manifest.value()
    }

    pub fn log_id(&self) -> LogId {
        LogManifest::log_id(&self.manifest)
    }

    /// The final size and root of the hub's previous log.
    pub fn before(&self) -> &PreviousGeneration {
        &self.before
    }

    /// Lists the new log and ends the key period of the one before at `end`, which must be later than that log's last checkpoint.
    pub fn apply(&self, hub: &mut HubEntry, end: UnixSeconds) {
        hub.close_log_key_period(end);
        hub.logs.push(build_log_entry(&self.manifest));
    }
}

/// Why a request for a next generation is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SuccessionError {
    /// Not canonical.
    #[error("request for a next generation: {0}")]
    Codec(#[from] CodecError),
    /// The request is for a different consortium.
    #[error("request of consortium {found}, not {expected}")]
    Consortium {
        /// The local consortium.
        expected: ConsortiumId,
        /// The consortium in the request.
        found: ConsortiumId,
    },
    /// The roster does not list the hub, or only as removed.
    #[error("hub {0} is not a current member")]
    UnknownHub(HubId),
    /// It does not continue the log that the roster lists last for this hub.
    #[error("the new log does not continue the hub's current one")]
    Generation,
    #[error("the request is older than 14 days or dated in the future")]
    Age,
    /// A signature over the request fails.
    #[error("possession of the {0} key is not proven")]
    Possession(&'static str),
}
