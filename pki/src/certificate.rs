//! Reading certificates and requests that came from outside, and our own checks on top of X.509.

use cresset_crypto::Verifier;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CERTIFICATE_BYTES_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::p384_spki;
use cresset_protocol::signing::{P384PublicKey, P384Signature, SignatureVerifier};
use sha2::{Digest, Sha256};
use thiserror::Error;
use x509_cert::crl::CertificateList;
use x509_cert::der::asn1::Uint;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::pem::LineEnding;
use x509_cert::der::{Decode, DecodePem, Encode, EncodePem};
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::request::CertReq;
use x509_cert::{AlgorithmIdentifier, Certificate, SubjectPublicKeyInfo};

const ECDSA_WITH_SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.4.3.3");
const HALF_BYTES: usize = P384Signature::LEN / 2;

/// Checks that a PKCS#10 request is for `key`, is signed by it, and has no attributes. The subject is ignored, and requested
/// extensions are never granted.
pub(crate) fn check_request(der: &[u8], key: &P384PublicKey) -> Result<(), CertificateError> {
    if der.len() > CERTIFICATE_BYTES_MAX {
        return Err(CertificateError::TooLarge(der.len()));
    }
    let request = CertReq::from_der(der)?;
    if parse_spki_key(&request.info.public_key)? != *key {
        return Err(CertificateError::OtherKey);
    }
    if !request.info.attributes.is_empty() {
        return Err(CertificateError::Attributes);
    }
    let signed = request.info.to_der()?;
    check_signature(&request.algorithm, request.signature.raw_bytes(), &signed, key)
}

/// The key of a PKCS#10 request, which [`check_request`] must still verify.
pub(crate) fn parse_requested_key(der: &[u8]) -> Result<P384PublicKey, CertificateError> {
    parse_spki_key(&CertReq::from_der(der)?.info.public_key)
}

pub(crate) fn parse(der: &[u8]) -> Result<Certificate, CertificateError> {
    if der.len() > CERTIFICATE_BYTES_MAX {
        return Err(CertificateError::TooLarge(der.len()));
    }
    Ok(Certificate::from_der(der)?)
}

/// The first certificate of a PEM file.
pub(crate) fn parse_pem(pem: &[u8]) -> Result<Certificate, CertificateError> {
    Certificate::load_pem_chain(pem)?.into_iter().next().ok_or(CertificateError::Empty)
}

pub(crate) fn to_pem(certificates: &[&[u8]]) -> Result<String, CertificateError> {
    certificates.iter().map(|der| Ok(parse(der)?.to_pem(LineEnding::LF)?)).collect()
}

pub(crate) fn public_key(certificate: &Certificate) -> Result<P384PublicKey, CertificateError> {
    parse_spki_key(certificate.tbs_certificate().subject_public_key_info())
}

pub(crate) fn not_after(certificate: &Certificate) -> UnixSeconds {
    UnixSeconds(certificate.tbs_certificate().validity().not_after.to_unix_duration().as_secs())
}

pub(crate) fn not_before(certificate: &Certificate) -> UnixSeconds {
    UnixSeconds(certificate.tbs_certificate().validity().not_before.to_unix_duration().as_secs())
}

/// Whether this is the root certificate that `roster` names.
pub(crate) fn is_roster_root(certificate: &Certificate, roster: &VerifiedRoster) -> bool {
    certificate.to_der().is_ok_and(|der| <[u8; 32]>::from(Sha256::digest(der)) == roster.body().root_certificate)
}

/// A revocation list from PEM, if `issuer` signed it.
pub(crate) fn parse_and_verify_crl(pem: &[u8], issuer: &Certificate) -> Result<CertificateList, CertificateError> {
    let list = CertificateList::from_pem(pem)?;
    if list.tbs_cert_list.issuer != *issuer.tbs_certificate().subject() {
        return Err(CertificateError::Issuer);
    }
    let signed = list.tbs_cert_list.to_der()?;
    check_signature(&list.signature_algorithm, list.signature.raw_bytes(), &signed, &public_key(issuer)?)?;
    Ok(list)
}

/// Verifies one link of an X.509 chain: that `issuer` is a CA that issued `certificate`, and that both are valid at
/// `now`. It checks neither revocation nor whether `issuer` itself is trusted.
pub(crate) fn verify_issuer_and_validity(
    certificate: &Certificate,
    issuer: &Certificate,
    now: UnixSeconds,
) -> Result<(), CertificateError> {
    // The "to be signed" (TBS) part holds a certificate's content. It must name this issuer.
    let tbs = certificate.tbs_certificate();
    let issuer_tbs = issuer.tbs_certificate();
    if tbs.issuer() != issuer_tbs.subject() {
        return Err(CertificateError::Issuer);
    }

    // Only a CA may issue, and RFC 5280 requires it to mark that extension as critical.
    let constraints = issuer_tbs.get_extension::<BasicConstraints>().map_err(|_| CertificateError::NotAnAuthority)?;
    if !constraints.is_some_and(|(critical, constraints)| critical && constraints.ca) {
        return Err(CertificateError::NotAnAuthority);
    }

    for certificate in [certificate, issuer] {
        if !(not_before(certificate)..=not_after(certificate)).contains(&now) {
            return Err(CertificateError::Validity);
        }
    }

    // Finally, the issuer's key must have signed exactly this content.
    let key = public_key(issuer)?;
    check_signature(certificate.signature_algorithm(), certificate.signature().raw_bytes(), &tbs.to_der()?, &key)
}

fn parse_spki_key(spki: &SubjectPublicKeyInfo) -> Result<P384PublicKey, CertificateError> {
    let point = spki.subject_public_key.raw_bytes();
    let key = P384PublicKey::try_from(point).map_err(|_| CertificateError::KeyType)?;
    // Re-encode to check that the algorithm identifier is P-384 too.
    if spki.to_der()? == p384_spki(&key) { Ok(key) } else { Err(CertificateError::KeyType) }
}

fn check_signature(
    algorithm: &AlgorithmIdentifier,
    signature: &[u8],
    message: &[u8],
    key: &P384PublicKey,
) -> Result<(), CertificateError> {
    if algorithm.oid != ECDSA_WITH_SHA384 || algorithm.parameters.is_some() {
        return Err(CertificateError::Algorithm);
    }
    let signature = signature_from_der(signature)?;
    if Verifier.verify_p384(key, message, &signature) { Ok(()) } else { Err(CertificateError::Signature) }
}

fn signature_from_der(der: &[u8]) -> Result<P384Signature, CertificateError> {
    let parts = Vec::<Uint>::from_der(der)?;
    let [r, s] = parts.as_slice() else { return Err(CertificateError::Signature) };
    let mut raw = Vec::with_capacity(P384Signature::LEN);
    for part in [r, s] {
        let digits = part.as_bytes();
        let padding = HALF_BYTES.checked_sub(digits.len()).ok_or(CertificateError::Signature)?;
        raw.resize(raw.len() + padding, 0);
        raw.extend_from_slice(digits);
    }
    P384Signature::try_from(raw.as_slice()).map_err(|_| CertificateError::Signature)
}

#[derive(Debug, Error)]
pub(crate) enum CertificateError {
    #[error("not a certificate or request: {0}")]
    Der(#[from] x509_cert::der::Error),
    #[error("no certificate in the file")]
    Empty,
    #[error("certificate or request of {0} bytes is over the limit of {CERTIFICATE_BYTES_MAX}")]
    TooLarge(usize),
    #[error("the certificate request and the enrolment request have different keys")]
    OtherKey,
    #[error("certificate request has attributes, which are not supported")]
    Attributes,
    #[error("key is not on curve P-384")]
    KeyType,
    #[error("signature algorithm is not ecdsa-with-SHA384")]
    Algorithm,
    #[error("signature of the certificate or request does not verify")]
    Signature,
    #[error("issuer and subject names do not chain")]
    Issuer,
    #[error("issuer is not a certification authority")]
    NotAnAuthority,
    #[error("certificate is expired or not yet valid")]
    Validity,
}
