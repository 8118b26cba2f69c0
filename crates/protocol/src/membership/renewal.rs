//! Renewal: an enrolled hub asks for its next keys and for a new certificate (`protocol-spec/05-membership.md` section 13).
//!
//! The request shows that the hub holds what it asks to be listed; what makes keys valid is the roster that lists them.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::chain::RosterChain;
use super::digest::p384_spki_digest;
use super::enrolment::possession_bytes;
use super::proof::{check_age, check_possession};
use super::roster::{EncryptionKeyEntry, HubEntry};
use super::snapshot::VerifiedRoster;
use crate::codec::{self, CodecError};
use crate::domain;
use crate::ids::{ConsortiumId, HubId, LogId, SpkiDigest, UnixSeconds};
use crate::limits::{ENROLMENT_BYTES_MAX, KEYS_PER_HUB_MAX};
use crate::log::key_period::LogKeyPeriod;
use crate::signing::{
    LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, P384PublicKey, P384Signature, SignatureVerifier,
};

/// What a hub asks for. Without new keys it asks for a new certificate only.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RenewalBody {
    /// The consortium.
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The hub.
    #[n(1)]
    pub hub: HubId,
    /// When it was made; the request lives 14 days.
    #[n(2)]
    pub created: UnixSeconds,
    /// The TLS key in use, which the roster lists. Of this hub's it goes on listing this one and the next one, no other.
    #[n(3)]
    pub tls_key: P384PublicKey,
    /// The log whose keys are to change, and the keys that follow.
    #[n(4)]
    pub log: Option<NextLogKeys>,
    /// Encryption keys of further periods, a year's worth if the hub likes.
    #[n(5)]
    pub encryption_keys: Vec<EncryptionKeyEntry>,
    /// The TLS key that is to follow. Both are good for connections until a later request names it as the one in use.
    #[n(6)]
    pub next_tls_key: Option<P384PublicKey>,
    /// The authentication key that takes the place of the current one.
    #[n(7)]
    pub next_authentication_key: Option<MlDsa65PublicKey>,
}

/// Keys that are to sign a log after its current ones.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct NextLogKeys {
    /// The log that the hub writes.
    #[n(0)]
    pub log: LogId,
    /// The pair.
    #[n(1)]
    pub keys: LogKeys,
}

/// Proofs of possession: each key over the digest of the request.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RenewalPossession {
    /// TLS key.
    #[n(0)]
    pub tls: P384Signature,
    /// Authentication key; it names the encryption keys by signing the body.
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

/// A request that fits a roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedRenewal {
    body: RenewalBody,
}

impl RenewalBody {
    /// What every key signs to show possession.
    pub fn signing_bytes(&self) -> Vec<u8> {
        signing_bytes(&codec::encode(self))
    }

    /// Puts the request together.
    pub fn with_possession(&self, possession: RenewalPossession) -> RenewalRequest {
        RenewalRequest { body: codec::encode(self), possession }
    }

    /// The key that a certificate is asked for: the next one as soon as the roster lists it.
    pub fn certificate_key(&self, hub: &HubEntry) -> &P384PublicKey {
        let next = self.next_tls_key.as_ref().filter(|next| hub.tls_keys.contains(&p384_spki_digest(next)));
        next.unwrap_or(&self.tls_key)
    }
}

fn signing_bytes(body: &[u8]) -> Vec<u8> {
    possession_bytes(&domain::RENEWAL.digest(&[body]))
}

impl RenewalRequest {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a request file. Nothing is checked yet. An enrolment request has the same outer form, so that the body decides.
    ///
    /// # Errors
    /// Not canonical, too large, or no renewal.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RenewalError> {
        let request: Self = codec::decode(bytes, ENROLMENT_BYTES_MAX)?;
        codec::decode::<RenewalBody>(&request.body, ENROLMENT_BYTES_MAX)?;
        Ok(request)
    }

    /// What the hub and the officers compare over a second channel.
    pub fn digest(&self) -> [u8; 32] {
        domain::RENEWAL.digest(&[&self.body])
    }

    /// Checks who asks: form, age, TLS key and every proof of possession. Enough for a certificate, before and after the keys
    /// are listed. Either of the two TLS keys may be the listed one: a hub that lost its files cannot tell which is in use.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn authenticate(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<RenewalBody, RenewalError> {
        let body: RenewalBody = codec::decode(&self.body, ENROLMENT_BYTES_MAX)?;
        if body.consortium != roster.consortium() {
            return Err(RenewalError::Consortium { expected: roster.consortium(), found: body.consortium });
        }
        let hub = in_standing(roster, &body.hub)?;
        check_age(body.created, now).map_err(|_| RenewalError::Age)?;
        let is_listed = |key: &P384PublicKey| hub.tls_keys.contains(&p384_spki_digest(key));
        if !is_listed(&body.tls_key) && !body.next_tls_key.as_ref().is_some_and(is_listed) {
            return Err(RenewalError::TlsKey);
        }
        self.check_possession(hub, &body, verifier)?;
        Ok(body)
    }

    /// Checks who asks, and that the new keys follow those which the roster lists.
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn check(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedRenewal, RenewalError> {
        let body = self.authenticate(roster, now, verifier)?;
        let hub = in_standing(roster, &body.hub)?;
        if !hub.tls_keys.contains(&p384_spki_digest(&body.tls_key)) {
            return Err(RenewalError::TlsKey);
        }
        check_identity(roster, hub, &body)?;
        check_log(hub, body.log.as_ref())?;
        check_encryption(hub, &body.encryption_keys)?;
        Ok(CheckedRenewal { body })
    }

    fn check_possession(
        &self,
        hub: &HubEntry,
        body: &RenewalBody,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), RenewalError> {
        let message = signing_bytes(&self.body);
        let possession = &self.possession;
        let log = |next: &NextLogKeys, proof: &LogSignatures| next.keys.verify(verifier, &message, proof);
        let next_tls = |key: &P384PublicKey, proof: &P384Signature| verifier.verify_p384(key, &message, proof);
        let next_authentication =
            |key: &MlDsa65PublicKey, proof: &MlDsa65Signature| verifier.verify_ml_dsa_65(key, &message, proof);
        // Once the next authentication key is listed, its own proof is the one that counts.
        let is_listed = body.next_authentication_key.as_ref() == Some(&hub.authentication_key);
        let proofs = [
            ("tls", verifier.verify_p384(&body.tls_key, &message, &possession.tls)),
            ("next tls", each_proven(&body.next_tls_key, &possession.next_tls, next_tls)),
            (
                "next authentication",
                each_proven(&body.next_authentication_key, &possession.next_authentication, next_authentication),
            ),
            (
                "authentication",
                is_listed || verifier.verify_ml_dsa_65(&hub.authentication_key, &message, &possession.authentication),
            ),
            ("log", each_proven(&body.log, &possession.log, log)),
        ];
        check_possession(&proofs).map_err(RenewalError::Possession)
    }
}

/// A key that is asked for has its proof, and there is no proof without a key.
fn each_proven<K, P>(key: &Option<K>, proof: &Option<P>, verify: impl FnOnce(&K, &P) -> bool) -> bool {
    match (key, proof) {
        (Some(key), Some(proof)) => verify(key, proof),
        (None, None) => true,
        _ => false,
    }
}

fn in_standing<'a>(roster: &'a VerifiedRoster, hub: &HubId) -> Result<&'a HubEntry, RenewalError> {
    roster.hub(hub).filter(|hub| hub.status.in_standing()).ok_or(RenewalError::UnknownHub(*hub))
}

/// New keys of connections are nobody's yet; the next TLS key may be listed for this hub already.
fn check_identity(roster: &VerifiedRoster, hub: &HubEntry, body: &RenewalBody) -> Result<(), RenewalError> {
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

/// The log is the one that the hub writes, and it has not ended.
fn check_log(hub: &HubEntry, next: Option<&NextLogKeys>) -> Result<(), RenewalError> {
    let Some(next) = next else { return Ok(()) };
    let log = hub.current_log().filter(|log| log.id == next.log).ok_or(RenewalError::NotItsLog)?;
    let is_open = log.keys.last().is_some_and(|period| period.until.is_none());
    if is_open && log.keys.len() < KEYS_PER_HUB_MAX { Ok(()) } else { Err(RenewalError::NoFurtherPeriod("log key")) }
}

/// New periods have higher numbers than those that are listed, and begin one after the other.
fn check_encryption(hub: &HubEntry, keys: &[EncryptionKeyEntry]) -> Result<(), RenewalError> {
    if keys.len() > KEYS_PER_HUB_MAX {
        return Err(RenewalError::NoFurtherPeriod("encryption key"));
    }
    let last = hub.encryption_keys.last().map(|key| key.period);
    let is_new = keys.first().is_none_or(|first| Some(first.period) > last);
    let ascends = keys.is_sorted_by(|a, b| a.period < b.period && a.active_from < b.active_from);
    if is_new && ascends { Ok(()) } else { Err(RenewalError::Order) }
}

impl CheckedRenewal {
    /// What is asked for.
    pub fn body(&self) -> &RenewalBody {
        &self.body
    }

    /// Whether a TLS key would end that was listed only after the request was made: the hub may be using it by now.
    pub fn ends_newer_key(&self, chain: &RosterChain) -> bool {
        let roster = chain.effective();
        let stays = self.tls_keys();
        let lists = |roster: &VerifiedRoster, key: &SpkiDigest| {
            roster.hub(&self.body.hub).is_some_and(|hub| hub.tls_keys.contains(key))
        };
        let is_newer = |key: &SpkiDigest| {
            let first = chain.in_force().into_iter().find(|roster| lists(roster, key));
            first.is_some_and(|first| first.body().issued >= self.body.created)
        };
        let listed = roster.hub(&self.body.hub).map_or(&[][..], |hub| hub.tls_keys.as_slice());
        listed.iter().any(|key| !stays.contains(key) && is_newer(key))
    }

    fn tls_keys(&self) -> Vec<SpkiDigest> {
        let keys = [Some(&self.body.tls_key), self.body.next_tls_key.as_ref()];
        keys.into_iter().flatten().map(p384_spki_digest).collect()
    }

    /// Lists the new keys in the hub's entry. The log's keys change at `changeover`, which lies ahead: until then the roster
    /// reaches every hub. New encryption keys take the place of those that would begin after them; where the list is full, the
    /// oldest make room.
    pub fn apply(&self, hub: &mut HubEntry, changeover: UnixSeconds) {
        hub.tls_keys = self.tls_keys();
        hub.tls_keys.sort_unstable();
        if let Some(next) = &self.body.next_authentication_key {
            hub.authentication_key = next.clone();
        }
        if let Some((next, log)) = self.body.log.as_ref().zip(hub.logs.last_mut()) {
            if let Some(current) = log.keys.last_mut() {
                current.until = Some(changeover);
            }
            log.keys.push(LogKeyPeriod { from: changeover, until: None, keys: next.keys.clone() });
        }
        if let Some(first) = self.body.encryption_keys.first() {
            hub.encryption_keys.retain(|key| key.active_from < first.active_from);
        }
        hub.encryption_keys.extend(self.body.encryption_keys.iter().cloned());
        let surplus = hub.encryption_keys.len().saturating_sub(KEYS_PER_HUB_MAX);
        hub.encryption_keys.drain(..surplus);
    }
}

/// Why a renewal is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RenewalError {
    /// Not canonical.
    #[error("renewal request: {0}")]
    Codec(#[from] CodecError),
    /// Another consortium's.
    #[error("request of consortium {found}, not {expected}")]
    Consortium {
        /// Ours.
        expected: ConsortiumId,
        /// Theirs.
        found: ConsortiumId,
    },
    /// The roster does not list the hub, or only as removed.
    #[error("hub {0} is not in standing")]
    UnknownHub(HubId),
    /// Older than 14 days, or dated after our clock.
    #[error("the request is older than 14 days or dated after our clock")]
    Age,
    /// A certificate is asked for a key that the roster does not list for the hub.
    #[error("the request's TLS key is not in the roster")]
    TlsKey,
    /// The log is not the one that the hub writes.
    #[error("the new log keys are for another log than the hub writes")]
    NotItsLog,
    /// The log has ended, or no further period fits.
    #[error("no further {0} can be listed: the log has ended, or the list is full")]
    NoFurtherPeriod(&'static str),
    /// A key that should be new is a hub's already.
    #[error("the request's next {0} is in the roster already")]
    InUse(&'static str),
    /// Another request was listed since.
    #[error(
        "the roster has listed another TLS key for this hub since the request was made, which the request would end"
    )]
    Overtaken,
    /// Encryption periods do not follow those of the roster.
    #[error("the new encryption keys do not follow those in the roster")]
    Order,
    /// A signature over the request fails or is missing.
    #[error("possession of the {0} key is not proven")]
    Possession(&'static str),
}

#[cfg(test)]
#[path = "renewal_tests.rs"]
mod tests;
