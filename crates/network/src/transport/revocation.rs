//! Certificate revocation between hubs.
//!
//! A revoked certificate gets no full session until a newer roster lists the hub's key again. So the officers have the
//! last word, and a stolen CA key cannot revoke anybody for long (`protocol-spec/05-membership.md` section 10). That
//! roster travels over limited sessions.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, RosterVersion, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use x509_cert::Certificate;
use x509_cert::crl::{CertificateList, RevokedCert};
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, CrlNumber, KeyUsage, SubjectKeyIdentifier};

/// Serial number of a certificate, big-endian without leading zeros.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Serial(Vec<u8>);

impl Serial {
    /// Reads the bytes of a DER INTEGER, dropping leading zeros.
    pub fn new(bytes: &[u8]) -> Self {
        let first = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len());
        Self(bytes.get(first..).unwrap_or_default().to_vec())
    }

    /// The big-endian bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Revoked certificates, each with the last roster version under which the revocation applies.
#[derive(Debug, Default)]
pub struct Revocations {
    entries: BTreeMap<Serial, RosterVersion>,
    /// Hubs seen with a revoked certificate. A serial number alone does not identify the hub.
    refused: Mutex<BTreeSet<(HubId, Serial)>>,
}

impl Revocations {
    /// Takes each revoked serial number with the last roster version under which it counts as revoked.
    pub fn new(entries: impl IntoIterator<Item = (Serial, RosterVersion)>) -> Self {
        Self { entries: entries.into_iter().collect(), refused: Mutex::default() }
    }

    /// The last roster version under which this certificate counts as revoked.
    pub fn counts_until(&self, serial: &Serial) -> Option<RosterVersion> {
        self.entries.get(serial).copied()
    }

    /// Every serial number that has appeared on a CRL.
    pub fn serials(&self) -> impl Iterator<Item = &Serial> {
        self.entries.keys()
    }

    /// Whether a certificate is refused full sessions under a roster version.
    pub fn refuses(&self, serial: &Serial, version: RosterVersion) -> bool {
        self.counts_until(serial).is_some_and(|last| version <= last)
    }

    /// Records that a hub presented a revoked certificate. Returns `true` the first time.
    pub fn note(&self, hub: HubId, serial: Serial) -> bool {
        self.refused.lock().insert((hub, serial))
    }

    /// The hubs that have presented a certificate which is still revoked under this roster version.
    pub fn refused(&self, version: RosterVersion) -> BTreeSet<HubId> {
        let refused = self.refused.lock();
        refused.iter().filter(|(_, serial)| self.refuses(serial, version)).map(|(hub, _)| *hub).collect()
    }
}

/// A CRL that the issuing CA signed and that conforms to our profile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevocationList {
    /// CRLNumber, big-endian.
    pub number: Serial,
    /// When the next CRL is due.
    pub next_update: UnixSeconds,
    /// Serial numbers with the time of their revocation.
    pub entries: Vec<(Serial, UnixSeconds)>,
}

impl RevocationList {
    /// Parses and verifies a certificate revocation list (CRL) in DER, as in RFC 5280 section 5, and returns the
    /// revoked serial numbers with their dates. `issuer` must have signed it, be allowed to sign CRLs, and match
    /// its authority key identifier. The CRL needs a number and a next update, and no critical extension, which
    /// would mark it as partial.
    pub fn read(
        der: &[u8],
        issuer: &CertificateDer<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        now: UnixSeconds,
    ) -> Result<Self, ListError> {
        let list = CertificateList::from_der(der).map_err(|_| ListError::Encoding)?;
        let issuer = Certificate::from_der(issuer).map_err(|_| ListError::Issuer)?;
        check_issuer_and_signature(&list, &issuer, algorithms)?;

        // `tbs` ("to be signed") is the list's content. A partial list is of no use, since it may omit revoked
        // certificates.
        let tbs = list.tbs_cert_list;
        let extensions = tbs.crl_extensions.unwrap_or_default();
        if extensions.iter().any(|extension| extension.critical) {
            return Err(ListError::Partial);
        }
        let number = find_extension::<CrlNumber>(&extensions).ok_or(ListError::Number)?;

        // Two authorities can share a name, so the list must identify the issuer's key too.
        check_authority_key(&extensions, &issuer)?;

        // Refuse a list from the future, allowing for clock skew. An overdue one is not refused here.
        if tbs.this_update.to_unix_duration().as_secs() > now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX) {
            return Err(ListError::FromTheFuture);
        }
        let next_update = tbs.next_update.ok_or(ListError::NextUpdate)?.to_unix_duration().as_secs();

        let entries = tbs.revoked_certificates.unwrap_or_default().iter().map(read_serial_and_date).collect();
        Ok(Self { number: Serial::new(number.0.as_bytes()), next_update: UnixSeconds(next_update), entries })
    }

    /// Whether this CRL has a higher CRLNumber than `other`.
    pub fn follows(&self, other: &Self) -> bool {
        (self.number.0.len(), &self.number) > (other.number.0.len(), &other.number)
    }
}

/// The serial number of a revoked certificate, and the time of its revocation.
fn read_serial_and_date(revoked: &RevokedCert) -> (Serial, UnixSeconds) {
    let revoked_at = UnixSeconds(revoked.revocation_date.to_unix_duration().as_secs());
    (Serial::new(revoked.serial_number.as_bytes()), revoked_at)
}

/// Checks that a list identifies the issuer's key, because CAs can share a name.
fn check_authority_key(extensions: &[Extension], issuer: &Certificate) -> Result<(), ListError> {
    let authority = find_extension::<AuthorityKeyIdentifier>(extensions).ok_or(ListError::Issuer)?;
    let Ok(Some((_, issuer_key_id))) = issuer.tbs_certificate().get_extension::<SubjectKeyIdentifier>() else {
        return Err(ListError::Issuer);
    };
    if authority.key_identifier == Some(issuer_key_id.0) { Ok(()) } else { Err(ListError::Issuer) }
}

/// Checks that a certificate revocation list really comes from the authority `issuer`. Fails with `Issuer` if the
/// list names another authority or this one may not sign such lists, and with `Signature` unless the signature
/// verifies with one of `algorithms`.
fn check_issuer_and_signature(
    list: &CertificateList,
    issuer: &Certificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<(), ListError> {
    // `tbs` ("to be signed") is X.509's name for the content without its signature.
    let tbs = &list.tbs_cert_list;
    let issuer = issuer.tbs_certificate();

    // An issuer without keyUsage may sign anything (RFC 5280 section 6.3.3 f).
    let may_sign = match issuer.get_extension::<KeyUsage>() {
        Ok(usage) => usage.is_none_or(|(_, usage)| usage.crl_sign()),
        Err(_) => false,
    };
    if tbs.issuer != *issuer.subject() || !may_sign {
        return Err(ListError::Issuer);
    }

    // The signature covers the DER encoding of that content.
    let message = tbs.to_der().map_err(|_| ListError::Encoding)?;
    let key = issuer.subject_public_key_info().subject_public_key.raw_bytes();
    let signature = list.signature.raw_bytes();

    // The list names its algorithm twice, inside and outside the signed part. Both must agree.
    let is_signed = tbs.signature == list.signature_algorithm
        && algorithms.iter().any(|algorithm| algorithm.verify_signature(key, &message, signature).is_ok());
    if is_signed { Ok(()) } else { Err(ListError::Signature) }
}

fn find_extension<T: for<'a> Decode<'a> + x509_cert::der::oid::AssociatedOid>(extensions: &[Extension]) -> Option<T> {
    let found = extensions.iter().find(|extension| extension.extn_id == T::OID)?;
    T::from_der(found.extn_value.as_bytes()).ok()
}

/// The rule that a revocation list breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// Not a DER revocation list.
    #[error("the revocation list cannot be parsed")]
    Encoding,
    /// Another issuer, or one that may not sign lists.
    #[error("the revocation list is not from the issuing CA")]
    Issuer,
    /// The signature fails.
    #[error("the signature of the revocation list does not verify")]
    Signature,
    /// Any critical extension.
    #[error("the revocation list covers only a part of the certificates")]
    Partial,
    /// No CRLNumber.
    #[error("the revocation list has no number")]
    Number,
    /// No nextUpdate field.
    #[error("the revocation list does not say when the next one is due")]
    NextUpdate,
    /// thisUpdate is in the future.
    #[error("the revocation list is dated in the future")]
    FromTheFuture,
}
