//! Joining a consortium: the enrolment request to the officers, and the welcome bundle that they return.
//!
//! Making the request generates the hub's keys. It is idempotent: existing keys are reused.

pub mod finish;
#[cfg(test)]
mod finish_tests;
pub mod recovery;

use aws_lc_rs::digest;
use cresset_crypto::{EncryptionKeyPair, HpkeError, RandomnessError, Verifier, random_bytes};
use cresset_network::transport::MembershipError;
use cresset_protocol::codec::{Canonical, CodecError};
use cresset_protocol::ids::{ConsortiumId, Country, EncryptionKeyId, HubId, KeyPeriod, RosterVersion, UnixSeconds};
use cresset_protocol::log::checkpoint::{Origin, OriginError};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::chain::ChainError;
use cresset_protocol::membership::enrolment::{
    CheckedEnrolment, DESIGNATION, EnrolmentBody, EnrolmentError, EnrolmentRequest, VettingEvidence,
};
use cresset_protocol::membership::roster::{EncryptionKeyEntry, Endpoint};
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::signing::{EncryptionPublicKey, LogKeys};
use cresset_token::csr::{HubKeyNames, certificate_request, prove_possession};
use cresset_token::{KeyStore, KeyStoreError};
use thiserror::Error;

use self::recovery::RecoveryError;
use crate::lifecycle::key_periods::{AHEAD_S, plan_periods};
use crate::log::log_keys::{ensure_ml_dsa_key, ensure_p384_key};
use crate::state::data_dir::{DataDir, DataDirError, ensure_wrapping_key};

/// Why a hub cannot be enrolled.
#[derive(Debug, Error)]
pub enum EnrolError {
    /// An invalid argument.
    #[error("`{value}` is not a {what}")]
    Argument {
        /// What was given.
        value: String,
        /// What was expected.
        what: &'static str,
    },
    /// The data directory holds the log of another domain.
    #[error("this data directory belongs to `{held}`, not `{asked}`")]
    OtherDomain {
        /// Domain of the log in the data directory.
        held: String,
        /// Domain asked for.
        asked: String,
    },
    /// The HSM token lost or changed the log's keys since the manifest was made.
    #[error("the token does not hold the keys of log `{0}`")]
    OtherLogKeys(String),
    /// The welcome file is for another consortium.
    #[error("the welcome file is for consortium {found}, but this hub is joining {expected}")]
    OtherConsortium {
        /// The id given to `cresset hub init`.
        expected: ConsortiumId,
        /// The id in the welcome file.
        found: ConsortiumId,
    },
    /// The welcome file is for another hub.
    #[error("the welcome file is for hub {found}, but this is hub {expected}")]
    OtherHub {
        expected: HubId,
        /// The id in the welcome file.
        found: HubId,
    },
    /// The welcome file is encrypted to a key that this hub lacks.
    #[error("the welcome file is encrypted to key {0}, which this hub does not hold")]
    NoSuchKey(EncryptionKeyId),
    /// The packet has no welcome bundle for this hub.
    #[error("the packet has no certificate for this hub")]
    NotInPacket,
    /// The packet cannot be decoded.
    #[error("the packet is damaged or incomplete")]
    DamagedPacket,
    /// A recovery file has another key than the roster or the request.
    #[error("the file has the recovery key {found}, but this hub's is {expected}")]
    OtherRecoveryKey {
        /// The fingerprint of the hub's key.
        expected: String,
        /// The fingerprint of the file's key.
        found: String,
    },
    #[error("roster version {0} does not list this hub as active")]
    NotActive(RosterVersion),
    /// The roster is too old.
    #[error("roster version {0} has expired")]
    Expired(RosterVersion),
    /// The roster entry does not match this hub's keys or settings.
    #[error("the {0} in the roster does not match this hub's")]
    Mismatch(&'static str),
    #[error("the welcome file has {0} certificates; expected leaf, issuing CA and root")]
    CertificateCount(usize),
    #[error("peers would refuse the certificate: {0}")]
    Certificate(rustls::Error),
    /// The log's name is invalid.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// The request breaks a rule.
    #[error(transparent)]
    Request(#[from] EnrolmentError),
    /// Rosters do not verify.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// A roster breaks a rule.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// The roster and the certificates do not match.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// A file is not in canonical form.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The welcome cannot be decrypted.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
    /// The recovery file cannot be used.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
}

impl EnrolError {
    /// What to do next.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::OtherDomain { .. } => {
                Some("a data directory belongs to one hub; use another data_dir for another domain")
            }
            Self::OtherLogKeys(_) => {
                Some("check that this is the right token; the keys in a log's manifest cannot change")
            }
            Self::OtherConsortium { .. } => Some("compare the consortium id with the officers over a second channel"),
            Self::OtherHub { .. } | Self::NoSuchKey(_) => {
                Some("ask the officers for the welcome file that answers this hub's newest request")
            }
            Self::NotActive(_) | Self::Expired(_) => Some("ask the officers for a welcome file with the newest roster"),
            Self::DamagedPacket => Some("ask the sender for the file again"),
            Self::NotInPacket => Some("ask the issuing CA for the packet that its `cresset-pki continue` writes"),
            Self::OtherRecoveryKey { .. } => Some(
                "if this file is from `cresset hub renew --keys recovery`, keep it until the officers have signed; otherwise find the \
                 hub's newest recovery file",
            ),
            Self::Mismatch(_) => Some("the officers approved another request; send them the current one"),
            Self::Request(EnrolmentError::FromTheFuture) => Some("set the clock of this machine"),
            Self::Recovery(error) => Some(error.hint()),
            _ => None,
        }
    }
}

const FIRST_GENERATION: u32 = 1;
const FIRST_PERIOD: KeyPeriod = KeyPeriod(0);

/// The operator's parameters for an enrolment request.
#[derive(Clone, Debug)]
pub struct EnrolmentParams {
    /// The state that designated the hub.
    pub country: Country,
    /// The state whose law applies to it.
    pub jurisdiction: Country,
    /// Its DNS name.
    pub domain: String,
    /// Where other hubs reach it.
    pub endpoints: Vec<Endpoint>,
    /// The digests of the act that designates it, and of its invitation if it has one.
    pub evidence: Vec<VettingEvidence>,
    /// The public half of its offline recovery key.
    pub recovery_key: EncryptionPublicKey,
}

/// Builds this hub's request to join the consortium, generating any keys that are missing. Returns the signed
/// request, and the result of validating it as the consortium's officers will.
///
/// The consortium is the group of hubs that share with each other, and its officers decide who joins. Running this
/// again reuses the keys, so an interrupted attempt can simply be repeated.
pub fn ensure_keys_and_build_request(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    params: EnrolmentParams,
    now: UnixSeconds,
) -> Result<(EnrolmentRequest, CheckedEnrolment), EnrolError> {
    build_request_with_key_supply(data_dir, keys, params, now, AHEAD_S)
}

/// [`ensure_keys_and_build_request`] with the encryption keys that begin in the first `supply_s` seconds.
pub(crate) fn build_request_with_key_supply(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    params: EnrolmentParams,
    now: UnixSeconds,
    supply_s: u64,
) -> Result<(EnrolmentRequest, CheckedEnrolment), EnrolError> {
    let consortium = data_dir.load_consortium_id()?;

    // The origin is the name of the hub's log, and `names` are the labels of its keys in the key store.
    let origin = Origin::new(&params.domain, FIRST_GENERATION)?;
    let names = HubKeyNames::standard()?;

    // The manifest fixes the hub's id and its log keys, so a repeated request reuses the stored one.
    let manifest = match data_dir.load_manifest() {
        Ok(manifest) => manifest,
        Err(DataDirError::Missing { .. }) => create_keys_and_manifest(data_dir, keys, &names, consortium, origin, now)?,
        Err(error) => return Err(error.into()),
    };

    // A stored manifest must still fit the key store and these parameters.
    check_manifest(&manifest, keys, &names, &params)?;

    // The body states who the hub is, and lists its public keys.
    let log = manifest.value();
    let tls_key = ensure_p384_key(keys, &names.tls)?;
    let authentication_key = ensure_ml_dsa_key(keys, &names.authentication)?;
    let periods = plan_periods(FIRST_PERIOD, log.created, UnixSeconds(log.created.0.saturating_add(supply_s)));
    let body = EnrolmentBody {
        consortium,
        hub: log.hub,
        country: params.country,
        jurisdiction: params.jurisdiction,
        csr: certificate_request(keys, &names.tls, &params.domain)?,
        domain: params.domain,
        endpoints: params.endpoints,
        created: now,
        tls_key,
        authentication_key,
        log_manifest: manifest.bytes().to_vec(),
        encryption_keys: ensure_encryption_keys(data_dir, keys, &periods)?,
        recovery_key: params.recovery_key,

        // How the post-quantum keys are protected, and the evidence that the state has designated this hub.
        pq: keys.pq_custody(),
        evidence: params.evidence,
    };

    // Each key signs the body, which proves to the officers that this hub holds it.
    let request = prove_possession(keys, &names, &body)?;
    let checked = request.check(&consortium, now, &Verifier)?;
    Ok((request, checked))
}

/// Generates the hub's id and log keys, and stores the manifest of its first log.
fn create_keys_and_manifest(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    names: &HubKeyNames,
    consortium: ConsortiumId,
    origin: Origin,
    created: UnixSeconds,
) -> Result<Canonical<LogManifest>, EnrolError> {
    let log_keys = LogKeys {
        p384: ensure_p384_key(keys, &names.log_p384)?,
        ml_dsa_65: ensure_ml_dsa_key(keys, &names.log_ml_dsa)?,
    };
    let hub = HubId(random_bytes()?);
    let manifest = Canonical::new(LogManifest { consortium, hub, origin, keys: log_keys, prologue: None, created });
    data_dir.set_manifest(&manifest)?;
    Ok(manifest)
}

/// Builds the evidence for a designation act from the document's digest.
pub fn build_designation_evidence(document: &[u8]) -> VettingEvidence {
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(digest::digest(&digest::SHA256, document).as_ref());
    VettingEvidence { kind: DESIGNATION.to_owned(), digest: sha256 }
}

/// Parses a two-letter country code, ignoring case.
pub fn parse_country(text: &str) -> Result<Country, EnrolError> {
    let wrong = |_| EnrolError::Argument { value: text.to_owned(), what: "two-letter country code" };
    Country::parse(&text.to_ascii_uppercase()).map_err(wrong)
}

fn check_manifest(
    manifest: &Canonical<LogManifest>,
    keys: &dyn KeyStore,
    names: &HubKeyNames,
    params: &EnrolmentParams,
) -> Result<(), EnrolError> {
    let log = manifest.value();
    if log.origin.domain() != params.domain {
        return Err(EnrolError::OtherDomain { held: log.origin.domain().to_owned(), asked: params.domain.clone() });
    }

    let has_log_keys =
        keys.p384(&names.log_p384)? == log.keys.p384 && keys.ml_dsa_65(&names.log_ml_dsa)? == log.keys.ml_dsa_65;
    if has_log_keys { Ok(()) } else { Err(EnrolError::OtherLogKeys(log.origin.as_str().to_owned())) }
}

/// Lists an encryption key for each of `periods`, or as many as an earlier request has made.
fn ensure_encryption_keys(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    periods: &[(KeyPeriod, UnixSeconds)],
) -> Result<Vec<EncryptionKeyEntry>, EnrolError> {
    ensure_wrapping_key(keys)?;

    // A repeated request adds none, because the recovery file that must hold them may be offline by now.
    let mut held = data_dir.unwrap_encryption_keys(keys)?;
    if held.is_empty() {
        for (period, _) in periods {
            let pair = EncryptionKeyPair::generate()?;
            data_dir.add_encryption_key(keys, *period, &pair)?;
            held.push((*period, pair));
        }
    }

    let mut entries = Vec::new();
    for ((period, pair), (_, active_from)) in held.into_iter().zip(periods) {
        entries.push(EncryptionKeyEntry { period, active_from: *active_from, key: pair.public().clone() });
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn countries_are_two_letters() {
        assert_eq!(parse_country("at").unwrap().as_str(), "AT");
        assert!(matches!(parse_country("AUT"), Err(EnrolError::Argument { .. })));
        assert!(matches!(parse_country(""), Err(EnrolError::Argument { .. })));
    }
}
