//! Succession: an enrolled hub asks for the next generation of its log (`protocol-spec/05-membership.md` section 12).
//!
//! The request only proves possession of the keys. The new log becomes valid when a roster lists it.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::enrolment::possession_bytes;
use super::request_checks::{check_age, require_all_keys_proven};
use super::roster::{HubEntry, LogEntry};
use super::snapshot::VerifiedRoster;
use crate::codec::{self, Canonical, CodecError};
use crate::ids::{ConsortiumId, HubId, LogId, UnixSeconds};
use crate::limits::STATEMENT_BYTES_MAX;
use crate::log::key_period::LogKeyPeriod;
use crate::log::manifest::{LogManifest, PreviousGeneration, log_id_of};
use crate::signing::{LogSignatures, MlDsa65Signature, SignatureVerifier};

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
        let log = self.manifest();
        hub.close_log_key_period(end);
        let keys = vec![LogKeyPeriod { from: log.created, until: None, keys: log.keys.clone() }];
        hub.logs.push(LogEntry { id: self.log_id(), origin: log.origin.as_str().to_owned(), keys });
    }
}

/// Why a request for a next generation is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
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
