//! The certification authority: root, issuing CA and hub certificates, with our own profile.
//!
//! Only the public key is taken from a hub's request. Names and key identifiers are set explicitly. The root signs only the issuing
//! CA, which signs only hubs' TLS certificates.

use std::cell::RefCell;
use std::time::Duration;

use cresset_crypto::random_bytes;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::root_key::{ALT_PUBLIC_KEY_EXTENSION, ml_dsa_87_spki};
use cresset_protocol::signing::{MlDsa87PublicKey, P384PublicKey};
use cresset_token::csr::p384_signature_der;
use cresset_token::{KeyName, KeyStore, KeyStoreError};
use minicbor::{Decode, Encode};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyUsagePurpose, PKCS_ECDSA_P384_SHA384, PublicKeyData,
    RevocationReason, RevokedCertParams, SanType, SerialNumber, SignatureAlgorithm, SigningKey, date_time_ymd,
};

use crate::error::{PkiError, Result};

pub(crate) const ROOT_KEY: &str = "root";
pub(crate) const ISSUING_KEY: &str = "issuing";
/// Validity of a hub certificate in days. It is renewed after 60 with the same key.
pub(crate) const HUB_DAYS: u64 = 90;

const ROOT_DAYS: u64 = 20 * 365;
const ISSUING_DAYS: u64 = 5 * 365;
/// Certificates start a little in the past, for hubs whose clock is behind.
const BACKDATE: u64 = 300;
const SERIAL_BYTES: usize = 20;

pub(crate) struct AuthorityKey<'a> {
    store: &'a dyn KeyStore,
    name: KeyName,
    public: P384PublicKey,
    /// The key store's last signing error, which rcgen's error type cannot carry.
    last_error: RefCell<Option<KeyStoreError>>,
}

impl<'a> AuthorityKey<'a> {
    /// Creates the key unless the store has it, for example from an interrupted ceremony.
    pub(crate) fn open_or_create(store: &'a dyn KeyStore, name: &str) -> Result<Self> {
        let name = KeyName::new(name)?;
        let public = crate::keyholder::generate_if_missing(store.p384(&name), || store.generate_p384(&name))?;
        Ok(Self { store, name, public, last_error: RefCell::new(None) })
    }

    pub(crate) fn open(store: &'a dyn KeyStore, name: &str) -> Result<Self> {
        let name = KeyName::new(name)?;
        let public = store.p384(&name)?;
        Ok(Self { store, name, public, last_error: RefCell::new(None) })
    }

    pub(crate) fn public_key(&self) -> &P384PublicKey {
        &self.public
    }

    fn take_signing_error(&self, error: rcgen::Error) -> PkiError {
        self.last_error.borrow_mut().take().map_or(PkiError::Issue(error), PkiError::Token)
    }
}

/// Self-signed root certificate, DER. That of a hybrid root also has its `ml_dsa` key, in an extension that TLS ignores.
pub(crate) fn sign_root_certificate(
    key: &AuthorityKey<'_>,
    ml_dsa: Option<&MlDsa87PublicKey>,
    consortium: &str,
    now: UnixSeconds,
) -> Result<Vec<u8>> {
    let mut params = build_ca_params(consortium, "root", 1);
    let extension = ml_dsa.map(|key| CustomExtension::from_oid_content(&ALT_PUBLIC_KEY_EXTENSION, ml_dsa_87_spki(key)));
    params.custom_extensions.extend(extension);
    set_validity_and_random_serial(&mut params, now, ROOT_DAYS)?;
    let certificate = params.self_signed(key).map_err(|error| key.take_signing_error(error))?;
    Ok(certificate.der().to_vec())
}

/// Certificate of the issuing CA, signed by the root, DER.
pub(crate) fn sign_issuing_certificate(
    root: &AuthorityKey<'_>,
    issuing: &P384PublicKey,
    consortium: &str,
    now: UnixSeconds,
) -> Result<Vec<u8>> {
    let mut params = build_ca_params(consortium, "issuing CA", 0);
    params.use_authority_key_identifier_extension = true;
    set_validity_and_random_serial(&mut params, now, ISSUING_DAYS)?;
    sign_certificate(&params, issuing, root, &build_ca_params(consortium, "root", 1))
}

/// TLS certificate of a hub, signed by the issuing CA, DER.
pub(crate) fn sign_hub_certificate(
    issuing: &AuthorityKey<'_>,
    hub: &P384PublicKey,
    domain: &str,
    consortium: &str,
    now: UnixSeconds,
) -> Result<Vec<u8>> {
    let mut params = CertificateParams::default();
    params.distinguished_name = build_distinguished_name(consortium, domain);
    let san = domain.try_into().map_err(PkiError::Issue)?;
    params.subject_alt_names = vec![SanType::DnsName(san)];
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    set_validity_and_random_serial(&mut params, now, HUB_DAYS)?;
    sign_certificate(&params, hub, issuing, &build_ca_params(consortium, "issuing CA", 0))
}

/// A revocation, as the issuing CA stores it.
#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct CrlEntry {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) serial: Vec<u8>,
    #[n(1)]
    pub(crate) at: UnixSeconds,
    /// The code of RFC 5280 section 5.3.1.
    #[n(2)]
    pub(crate) reason: u32,
}

/// The reason with this code, if it is one that this program writes.
pub(crate) fn reason_from_code(code: u32) -> RevocationReason {
    match code {
        1 => RevocationReason::KeyCompromise,
        3 => RevocationReason::AffiliationChanged,
        4 => RevocationReason::Superseded,
        5 => RevocationReason::CessationOfOperation,
        _ => RevocationReason::Unspecified,
    }
}

/// Signs a certificate revocation list (RFC 5280 section 5) with the key of the CA that issues hubs' certificates,
/// and returns it as DER. The list names the `revoked` certificates, and is valid from `now` for `days`. `number`
/// is its sequence number, by which a reader tells the newer of two lists.
pub(crate) fn sign_revocation_list(
    issuing: &AuthorityKey<'_>,
    consortium: &str,
    number: u64,
    revoked: &[CrlEntry],
    now: UnixSeconds,
    days: u64,
) -> Result<Vec<u8>> {
    // Convert our entries and Unix times into the types of the certificate library.
    let to_date_time = |unix_seconds: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_seconds);
    let revoked = revoked.iter().map(|entry| RevokedCertParams {
        serial_number: SerialNumber::from_slice(&entry.serial),
        revocation_time: to_date_time(entry.at.0),
        reason_code: Some(reason_from_code(entry.reason)),
        invalidity_date: None,
    });

    let params = CertificateRevocationListParams {
        this_update: to_date_time(now.0),
        next_update: to_date_time(now.0.saturating_add(days * SECONDS_PER_DAY)),
        crl_number: SerialNumber::from(number),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        // Same method as in the issuing CA's certificate, so that the authority key identifier matches.
        key_identifier_method: KeyIdMethod::Sha256,
    };

    // Rebuild the CA's name as its certificate has it. The 0 is its path length: it may not certify other CAs.
    let issuer = build_ca_params(consortium, "issuing CA", 0);

    // The library cannot carry the key device's own error, so on failure fetch that from the key.
    let list =
        params.signed_by(&Issuer::from_params(&issuer, issuing)).map_err(|error| issuing.take_signing_error(error))?;
    Ok(list.der().to_vec())
}

fn sign_certificate(
    params: &CertificateParams,
    subject: &P384PublicKey,
    key: &AuthorityKey<'_>,
    issuer: &CertificateParams,
) -> Result<Vec<u8>> {
    let issuer = Issuer::from_params(issuer, key);
    let certificate = params.signed_by(&SubjectKey(subject), &issuer).map_err(|error| key.take_signing_error(error))?;
    Ok(certificate.der().to_vec())
}

fn build_ca_params(consortium: &str, what: &str, path_length: u8) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = build_distinguished_name(consortium, &format!("{consortium} {what}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn build_distinguished_name(organisation: &str, common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, organisation);
    name.push(DnType::CommonName, common_name);
    name
}

fn set_validity_and_random_serial(params: &mut CertificateParams, now: UnixSeconds, days: u64) -> Result<()> {
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(now.0.saturating_sub(BACKDATE));
    params.not_after = epoch + Duration::from_secs(now.0.saturating_add(days * SECONDS_PER_DAY));
    let mut serial = random_bytes::<SERIAL_BYTES>()?;
    // Positive, and always 20 bytes long: RFC 5280 section 4.1.2.2.
    if let Some(first) = serial.first_mut() {
        *first = *first & 0x7f | 0x40;
    }
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(())
}

struct SubjectKey<'a>(&'a P384PublicKey);

impl PublicKeyData for SubjectKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P384_SHA384
    }
}

impl PublicKeyData for AuthorityKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.public.as_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P384_SHA384
    }
}

impl SigningKey for AuthorityKey<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        match self.store.sign_p384(&self.name, message) {
            Ok(signature) => Ok(p384_signature_der(&signature)),
            Err(refusal) => {
                *self.last_error.borrow_mut() = Some(refusal);
                Err(rcgen::Error::RemoteKeyError)
            }
        }
    }
}
