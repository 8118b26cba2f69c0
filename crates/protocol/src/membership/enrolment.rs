//! Enrolment: a hub's request, and the checks of its lifetime of 14 days and its proofs of possession, which all other
//! membership requests share (`protocol-spec/05-membership.md` section 6).

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::digest::p384_spki_digest;
use super::roster::{EncryptionKeyEntry, Endpoint, HubEntry, HubStatus, LogEntry, PqCustody};
use super::rules::{RosterBodyError, check_new_keys, check_newcomer};
use super::snapshot::VerifiedRoster;
use super::syntax::{is_domain, is_name};
use crate::codec::{self, Canonical, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, Country, HubId, LogId, UnixSeconds};
use crate::limits::{
    CERTIFICATE_BYTES_MAX, CLOCK_SKEW_SECONDS_MAX, ENDPOINTS_PER_HUB_MAX, ENROLMENT_BYTES_MAX, ENROLMENT_SECONDS_MAX,
    EVIDENCE_MAX, KEYS_PER_HUB_MAX,
};
use crate::log::key_period::LogKeyPeriod;
use crate::log::manifest::LogManifest;
use crate::signing::{
    EncryptionPublicKey, LogKeys, LogSignatures, MlDsa65PublicKey, MlDsa65Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};

/// Evidence that every request needs: the act by which the Member State designated the hub.
pub const DESIGNATION: &str = "designation-act";

/// The content of a hub's request to join.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EnrolmentBody {
    /// The consortium to join.
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The id that the hub generated: 16 random bytes.
    #[n(1)]
    pub hub: HubId,
    /// Member State.
    #[n(2)]
    pub country: Country,
    /// Jurisdiction for relay decisions.
    #[n(3)]
    pub jurisdiction: Country,
    /// DNS name.
    #[n(4)]
    pub domain: String,
    /// How to reach it.
    #[n(5)]
    pub endpoints: Vec<Endpoint>,
    /// The creation time. The request is valid for 14 days.
    #[n(6)]
    pub created: UnixSeconds,
    #[n(7)]
    pub tls_key: P384PublicKey,
    /// PKCS#10 request over the same key, DER. Only its key and its signature count.
    #[cbor(n(8), with = "minicbor::bytes")]
    pub csr: Vec<u8>,
    /// The key that authenticates the hub in the hello handshake.
    #[n(9)]
    pub authentication_key: MlDsa65PublicKey,
    /// Canonical bytes of the hub's [`LogManifest`].
    #[cbor(n(10), with = "minicbor::bytes")]
    pub log_manifest: Vec<u8>,
    /// Encryption keys for the current period and, optionally, later ones.
    #[n(11)]
    pub encryption_keys: Vec<EncryptionKeyEntry>,
    /// Offline recovery key.
    #[n(12)]
    pub recovery_key: EncryptionPublicKey,
    /// Where the post-quantum signing keys are stored.
    #[n(13)]
    pub pq: PqCustody,
    /// Digests of the vetting documents.
    #[n(14)]
    pub evidence: Vec<VettingEvidence>,
}

/// A document that was checked outside the protocol, by digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct VettingEvidence {
    /// What it is, for example `designation-act`.
    #[n(0)]
    pub kind: String,
    /// SHA-256 of the document.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub digest: [u8; 32],
}

/// Proofs of possession: a signature over the request digest by each signing key.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PossessionProofs {
    /// TLS key.
    #[n(0)]
    pub tls: P384Signature,
    /// Signature by the authentication key, which also vouches for the encryption keys.
    #[n(1)]
    pub authentication: MlDsa65Signature,
    /// Log keys.
    #[n(2)]
    pub log: LogSignatures,
}

impl PossessionProofs {
    /// The error names the first key that has not signed `message`.
    pub(super) fn verify(
        &self,
        tls: &P384PublicKey,
        authentication: &MlDsa65PublicKey,
        log: &LogKeys,
        message: &[u8],
        verifier: &dyn SignatureVerifier,
    ) -> Result<(), &'static str> {
        require_all_keys_proven(&[
            ("tls", verifier.verify_p384(tls, message, &self.tls)),
            ("authentication", verifier.verify_ml_dsa_65(authentication, message, &self.authentication)),
            ("log", log.verify(verifier, message, &self.log)),
        ])
    }
}

/// The request file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct EnrolmentRequest {
    /// Canonical bytes of an [`EnrolmentBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    #[n(1)]
    pub possession: PossessionProofs,
}

/// An enrolment request with valid format, proofs and age. [`CheckedEnrolment::check_against`] checks it against a roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedEnrolment {
    body: EnrolmentBody,
    manifest: Canonical<LogManifest>,
    digest: [u8; 32],
}

impl EnrolmentBody {
    /// Digest of the request: what is signed for possession and approved by officers.
    pub fn digest(&self) -> [u8; 32] {
        request_digest(&codec::encode(self))
    }

    /// Builds the request from this body and its proofs of possession.
    pub fn with_possession(&self, possession: PossessionProofs) -> EnrolmentRequest {
        EnrolmentRequest { body: codec::encode(self), possession }
    }
}

/// The message signed as proof of possession: label, request digest. The only secondary use of log and authentication keys.
pub fn possession_bytes(request_digest: &[u8; 32]) -> Vec<u8> {
    domain::POSSESSION.message(&[request_digest])
}

impl EnrolmentRequest {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a request file. Nothing is checked yet.
    ///
    /// # Errors
    /// Not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EnrolmentError> {
        Ok(codec::decode(bytes, ENROLMENT_BYTES_MAX)?)
    }

    /// Checks a hub's request to join: its form, its age, and that the hub holds each signing key that it lists.
    ///
    /// The embedded PKCS#10 request is checked by `cresset-pki`, not here.
    pub fn check(
        &self,
        consortium: &ConsortiumId,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<CheckedEnrolment, EnrolmentError> {
        let body: EnrolmentBody = codec::decode(&self.body, ENROLMENT_BYTES_MAX)?;
        if body.consortium != *consortium {
            return Err(EnrolmentError::Consortium { expected: *consortium, found: body.consortium });
        }
        check_request_limits_and_rules(&body)?;
        check_age(body.created, now)?;

        // The roster entry that would result must be valid too.
        let manifest = decode_and_check_manifest(&body)?;
        check_newcomer(&build_hub_entry(&body, &manifest))?;

        // Each key signs the whole request, so that nobody can enrol another party's key.
        let digest = request_digest(&self.body);
        let message = possession_bytes(&digest);
        self.possession
            .verify(&body.tls_key, &body.authentication_key, &manifest.value().keys, &message, verifier)
            .map_err(EnrolmentError::Possession)?;

        Ok(CheckedEnrolment { body, manifest, digest })
    }
}

impl CheckedEnrolment {
    /// The request.
    pub fn body(&self) -> &EnrolmentBody {
        &self.body
    }

    /// The manifest of the hub's log.
    pub fn manifest(&self) -> &LogManifest {
        self.manifest.value()
    }

    pub fn log_id(&self) -> LogId {
        LogManifest::log_id(&self.manifest)
    }

    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Checks that the request has not expired.
    ///
    /// # Errors
    /// [`EnrolmentError::Expired`] after 14 days.
    pub fn check_age(&self, now: UnixSeconds) -> Result<(), EnrolmentError> {
        check_age(self.body.created, now)
    }

    /// Checks that the hub's id, domain, log and keys are not already in the roster.
    ///
    /// # Errors
    /// [`EnrolmentError::Taken`], or [`EnrolmentError::Entry`] for a key that is in use for another purpose.
    pub fn check_against(&self, roster: &VerifiedRoster) -> Result<(), EnrolmentError> {
        let body = &self.body;
        let log = self.manifest();

        ensure(roster.hub(&body.hub).is_none(), EnrolmentError::Taken("hub id"))?;

        // Only the domain becomes free again when a hub leaves or is removed.
        let is_domain_taken = roster.hub_by_domain(&body.domain).is_some_and(|hub| hub.status.in_standing());
        ensure(!is_domain_taken, EnrolmentError::Taken("domain"))?;

        let is_log_taken = roster.log(&self.log_id()).is_some() || roster.log_by_origin(log.origin.as_str()).is_some();
        ensure(!is_log_taken, EnrolmentError::Taken("log"))?;

        let is_tls_key_taken = roster.hub_by_spki(&p384_spki_digest(&body.tls_key)).is_some();
        ensure(!is_tls_key_taken, EnrolmentError::Taken("tls key"))?;

        for hub in roster.hubs() {
            self.check_keys_differ_from(hub)?;
        }

        // Also reject keys that the roster uses for any other purpose.
        Ok(check_new_keys(roster.body(), &self.to_hub_entry())?)
    }

    /// Checks that the request repeats none of the authentication, encryption and log keys of `hub`.
    fn check_keys_differ_from(&self, hub: &HubEntry) -> Result<(), EnrolmentError> {
        let body = &self.body;
        ensure(hub.authentication_key != body.authentication_key, EnrolmentError::Taken("authentication key"))?;

        for key in hub.encryption_keys.iter().map(|entry| &entry.key).chain([&hub.recovery_key]) {
            let is_repeated = *key == body.recovery_key || body.encryption_keys.iter().any(|entry| entry.key == *key);
            ensure(!is_repeated, EnrolmentError::Taken("encryption key"))?;
        }

        let log_keys = &self.manifest().keys;
        for period in hub.logs.iter().flat_map(|log| &log.keys) {
            let is_repeated = period.keys.p384 == log_keys.p384 || period.keys.ml_dsa_65 == log_keys.ml_dsa_65;
            ensure(!is_repeated, EnrolmentError::Taken("log key"))?;
        }

        Ok(())
    }

    /// The roster entry that the request asks for.
    pub fn to_hub_entry(&self) -> HubEntry {
        build_hub_entry(&self.body, &self.manifest)
    }
}

/// The roster's entry for a new log, with the keys of its manifest.
pub(super) fn build_log_entry(manifest: &Canonical<LogManifest>) -> LogEntry {
    let log = manifest.value();
    let keys = vec![LogKeyPeriod { from: log.created, until: None, keys: log.keys.clone() }];
    LogEntry { id: LogManifest::log_id(manifest), origin: log.origin.as_str().to_owned(), keys }
}

fn build_hub_entry(body: &EnrolmentBody, manifest: &Canonical<LogManifest>) -> HubEntry {
    HubEntry {
        id: body.hub,
        country: body.country,
        jurisdiction: body.jurisdiction,
        domain: body.domain.clone(),
        status: HubStatus::Active,
        roles: Default::default(),
        tls_keys: vec![p384_spki_digest(&body.tls_key)],
        authentication_key: body.authentication_key.clone(),
        logs: vec![build_log_entry(manifest)],
        encryption_keys: body.encryption_keys.clone(),
        recovery_key: body.recovery_key.clone(),
        endpoints: body.endpoints.clone(),
        pq: body.pq,
        vet_again: None,
    }
}

fn request_digest(body: &[u8]) -> [u8; 32] {
    domain::ENROLMENT.digest(&[body])
}

/// The log must be this hub's, under this domain, and not start later than the request.
fn decode_and_check_manifest(body: &EnrolmentBody) -> Result<Canonical<LogManifest>, EnrolmentError> {
    let manifest = LogManifest::decode(&body.log_manifest)?;
    let log = manifest.value();
    let own = log.consortium == body.consortium && log.hub == body.hub && log.origin.domain() == body.domain;
    if own && log.is_coherent() && log.created <= body.created { Ok(manifest) } else { Err(EnrolmentError::Manifest) }
}

/// Checks list limits and the rules that apply only to requests. Roster validation covers the rest.
fn check_request_limits_and_rules(body: &EnrolmentBody) -> Result<(), EnrolmentError> {
    let is_within_limits = !body.csr.is_empty()
        && body.csr.len() <= CERTIFICATE_BYTES_MAX
        && (1..=KEYS_PER_HUB_MAX).contains(&body.encryption_keys.len())
        && body.endpoints.len() <= ENDPOINTS_PER_HUB_MAX
        && body.evidence.len() <= EVIDENCE_MAX;
    ensure(is_within_limits, EnrolmentError::Limits)?;

    if !is_domain(&body.domain) {
        return Err(EnrolmentError::Domain(body.domain.clone()));
    }
    if body.encryption_keys.first().is_some_and(|key| key.active_from > body.created) {
        return Err(EnrolmentError::NoKeyInForce);
    }

    if body.evidence.iter().any(|evidence| !is_name(&evidence.kind)) {
        return Err(EnrolmentError::Limits);
    }
    ensure(body.evidence.iter().any(|evidence| evidence.kind == DESIGNATION), EnrolmentError::NoDesignation)?;
    Ok(())
}

/// Why a request is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EnrolmentError {
    /// Not canonical.
    #[error("enrolment request: {0}")]
    Codec(#[from] CodecError),
    /// The request is for a different consortium.
    #[error("request to join consortium {found}, not {expected}")]
    Consortium {
        /// The local consortium.
        expected: ConsortiumId,
        /// The consortium in the request.
        found: ConsortiumId,
    },
    /// A list or document outside its limit.
    #[error("a list or document of the request is empty or over its limit")]
    Limits,
    /// Not a DNS name.
    #[error("invalid domain `{0}`")]
    Domain(String),
    /// No designation act among the evidence.
    #[error("evidence `{DESIGNATION}` is missing")]
    NoDesignation,
    /// A manifest of another consortium, hub or domain, with the wrong generation, or from after the request.
    #[error("the log manifest does not belong to this request")]
    Manifest,
    /// The first encryption key becomes active later.
    #[error("no encryption key is active at the time of the request")]
    NoKeyInForce,
    #[error("request is older than 14 days")]
    Expired,
    #[error("request is dated in the future")]
    FromTheFuture,
    /// A signature over the request fails.
    #[error("possession of the {0} key is not proven")]
    Possession(&'static str),
    /// The entry that it asks for would break a rule of the roster.
    #[error(transparent)]
    Entry(#[from] RosterBodyError),
    /// An id, name or key in the request is already in the roster.
    #[error("the request's {0} is in the roster already")]
    Taken(&'static str),
}

pub(super) fn check_age(created: UnixSeconds, now: UnixSeconds) -> Result<(), EnrolmentError> {
    ensure(created.0 <= now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX), EnrolmentError::FromTheFuture)?;
    ensure(now.0.saturating_sub(created.0) < ENROLMENT_SECONDS_MAX, EnrolmentError::Expired)?;
    Ok(())
}

/// Fails with the name of the first key whose possession is not proven.
pub(super) fn require_all_keys_proven(proofs: &[(&'static str, bool)]) -> Result<(), &'static str> {
    for &(key_name, is_proven) in proofs {
        ensure(is_proven, key_name)?;
    }
    Ok(())
}
