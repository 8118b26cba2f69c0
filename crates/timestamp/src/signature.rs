//! The CMS signature of a token (RFC 5652 section 5), and the path from its signer to an authority.
//!
//! DER is read without re-encoding it: signatures cover the original bytes, and time-stamp authorities do not sort their SETs.

use std::cell::Cell;
use std::time::Duration;

use cresset_protocol::ids::UnixSeconds;
use der::asn1::{AnyRef, ObjectIdentifier};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};
use sha2::{Digest, Sha256, Sha384, Sha512};
use webpki::{
    ALL_VERIFICATION_ALGS, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage,
    anchor_from_trusted_cert,
};

use crate::TimestampError;

pub(crate) const SHA_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SHA_384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const SHA_512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");
const SIGNED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.2");
const TST_INFO: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.1.4");
const CONTENT_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.3");
const MESSAGE_DIGEST: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.4");
/// `id-kp-timeStamping`, 1.3.6.1.5.5.7.3.8.
const TIME_STAMPING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 8];
/// Maximum number of certificates read from a token.
const CERTIFICATES_MAX: usize = 16;

/// Certificates that an auditor trusts: of time-stamp authorities, or of those who certify them.
#[derive(Clone, Debug)]
pub struct TimestampAuthorities(Vec<CertificateDer<'static>>);

impl TimestampAuthorities {
    /// Reads certificates in PEM, or one in DER. `None` if there is none, or one is invalid.
    pub fn parse(file: &[u8]) -> Option<Self> {
        let mut certificates = CertificateDer::pem_slice_iter(file).collect::<Result<Vec<_>, _>>().ok()?;
        if certificates.is_empty() {
            certificates.push(file.to_vec().into());
        }
        let are_valid = certificates.iter().all(|certificate| anchor_from_trusted_cert(certificate).is_ok());
        are_valid.then_some(Self(certificates))
    }
}

/// The certificate that a token verifies under, and the others that came with it.
#[derive(Clone, Debug)]
pub(crate) struct TimestampSigner {
    certificate: CertificateDer<'static>,
    others: Vec<CertificateDer<'static>>,
}

impl TimestampSigner {
    pub(crate) fn verify_chain(
        &self,
        authorities: &TimestampAuthorities,
        at: UnixSeconds,
    ) -> Result<(), TimestampError> {
        if authorities.0.contains(&self.certificate) {
            return Ok(());
        }

        let anchors: Vec<_> = authorities.0.iter().flat_map(anchor_from_trusted_cert).collect();
        let time = UnixTime::since_unix_epoch(Duration::from_secs(at.0));
        let usage = SignerUsage::default();

        let untrusted = |error: webpki::Error| TimestampError::Untrusted(error.to_string());
        let signer = EndEntityCert::try_from(&self.certificate).map_err(untrusted)?;
        signer
            .verify_for_usage(ALL_VERIFICATION_ALGS, &anchors, &self.others, time, usage, None, None)
            .map_err(untrusted)?;
        Ok(())
    }
}

/// Requires `timeStamping` of the signer and nothing of its issuers, as RFC 3161 section 2.3 and OpenSSL do.
#[derive(Default)]
struct SignerUsage {
    /// A path is built from the signer upwards, so the first certificate to be validated is the signer's.
    is_past_signer: Cell<bool>,
}

impl ExtendedKeyUsageValidator for SignerUsage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        if self.is_past_signer.replace(true) { Ok(()) } else { KeyUsage::required(TIME_STAMPING).validate(purposes) }
    }
}

/// Verifies a `TimeStampToken`. Returns its encoded `TSTInfo`, and who signed it.
pub(crate) fn parse_and_verify_token(token: AnyRef<'_>) -> Result<(&[u8], TimestampSigner), TimestampError> {
    let signed_data = parse_members(parse_content_of_expected_type(token, SIGNED_DATA)?, Tag::Sequence)?;
    let [_version, _digests, encapsulated, certificates, .., signers] = signed_data[..] else {
        return Err(TimestampError::Signature);
    };
    let info = parse_content_of_expected_type(encapsulated, TST_INFO)?.value();

    // A token has exactly one signer.
    let [signer] = parse_members(signers, Tag::Set)?[..] else { return Err(TimestampError::Malformed) };
    let [_version, _id, hash, attributes, _algorithm, signature, ..] = parse_members(signer, Tag::Sequence)?[..] else {
        return Err(TimestampError::Malformed);
    };
    check_signed_attributes(attributes, parse_algorithm(hash)?, info)?;

    // The signature is over the attributes with the tag of a SET.
    let message = AnyRef::new(Tag::Set, attributes.value())?.to_der()?;

    // The signer's id and algorithm are not signed, so they are no more than hints. Every certificate is tried.
    let mut candidates = parse_certificates(certificates)?;
    let position = candidates.iter().position(|candidate| is_signed_by(candidate, &message, signature.value()));
    let certificate = candidates.swap_remove(position.ok_or(TimestampError::Signature)?);

    Ok((info, TimestampSigner { certificate, others: candidates }))
}

/// Checks that the signed attributes hold the digest and the type of the encoded `TSTInfo`.
fn check_signed_attributes(attributes: AnyRef<'_>, hash: ObjectIdentifier, info: &[u8]) -> Result<(), TimestampError> {
    let digest = match hash {
        SHA_256 => Sha256::digest(info).to_vec(),
        SHA_384 => Sha384::digest(info).to_vec(),
        SHA_512 => Sha512::digest(info).to_vec(),
        _ => return Err(TimestampError::Signature),
    };

    if find_attribute(attributes, MESSAGE_DIGEST)? != digest
        || find_attribute(attributes, CONTENT_TYPE)? != TST_INFO.as_bytes()
    {
        return Err(TimestampError::Signature);
    }
    Ok(())
}

/// Reads the X.509 certificates of a `CertificateSet`, and skips its other kinds of member.
fn parse_certificates(set: AnyRef<'_>) -> Result<Vec<CertificateDer<'static>>, TimestampError> {
    let choices = parse_members(set, CONTEXT_0)?;

    let mut certificates = Vec::new();
    for choice in choices.iter().filter(|choice| choice.tag() == Tag::Sequence).take(CERTIFICATES_MAX) {
        certificates.push(choice.to_der()?.into());
    }
    Ok(certificates)
}

/// Whether the certificate's key made `signature`, with any accepted algorithm.
fn is_signed_by(certificate: &CertificateDer<'_>, message: &[u8], signature: &[u8]) -> bool {
    let Ok(signer) = EndEntityCert::try_from(certificate) else { return false };
    ALL_VERIFICATION_ALGS.iter().any(|scheme| signer.verify_signature(*scheme, message, signature).is_ok())
}

/// The one value of a signed attribute.
fn find_attribute(attributes: AnyRef<'_>, wanted: ObjectIdentifier) -> Result<&[u8], TimestampError> {
    for attribute in parse_members(attributes, CONTEXT_0)? {
        if let [kind, values] = parse_members(attribute, Tag::Sequence)?[..]
            && kind.value() == wanted.as_bytes()
            && let [value] = parse_members(values, Tag::Set)?[..]
        {
            return Ok(value.value());
        }
    }
    Err(TimestampError::Malformed)
}

/// `[0]`, constructed.
const CONTEXT_0: Tag = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };

/// The members of a constructed value with this tag.
pub(crate) fn parse_members(value: AnyRef<'_>, tag: Tag) -> Result<Vec<AnyRef<'_>>, TimestampError> {
    if value.tag() != tag {
        return Err(TimestampError::Malformed);
    }
    let mut reader = SliceReader::new(value.value())?;
    let mut members = Vec::new();
    while !reader.is_finished() {
        members.push(AnyRef::decode(&mut reader)?);
    }
    Ok(members)
}

/// The content of `SEQUENCE { type OBJECT IDENTIFIER, content [0] EXPLICIT ANY }`, if it has this type.
fn parse_content_of_expected_type(value: AnyRef<'_>, expected: ObjectIdentifier) -> Result<AnyRef<'_>, TimestampError> {
    let [kind, wrapped] = parse_members(value, Tag::Sequence)?[..] else { return Err(TimestampError::Malformed) };
    match parse_members(wrapped, CONTEXT_0)?[..] {
        [content] if kind.decode_as::<ObjectIdentifier>()? == expected => Ok(content),
        _ => Err(TimestampError::Malformed),
    }
}

/// The identifier of an `AlgorithmIdentifier`.
pub(crate) fn parse_algorithm(value: AnyRef<'_>) -> Result<ObjectIdentifier, TimestampError> {
    Ok(parse_members(value, Tag::Sequence)?.first().ok_or(TimestampError::Malformed)?.decode_as()?)
}

/// A `SEQUENCE` of encoded members.
pub(crate) fn encode_sequence(members: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    AnyRef::new(Tag::Sequence, &members.concat())?.to_der()
}

#[cfg(test)]
mod tests {
    use cresset_test_support::timestamps::OpensslAuthority;

    use super::*;

    #[test]
    fn only_the_signer_needs_the_key_usage() {
        let directory = tempfile::tempdir().unwrap();
        let Some(authority) = OpensslAuthority::with_intermediate(directory.path(), "") else { return };
        let root = TimestampAuthorities::parse(&std::fs::read(authority.root_certificate_path()).unwrap()).unwrap();
        let read = |name: &str| CertificateDer::from_pem_file(directory.path().join(name)).unwrap();
        for (usage, is_accepted) in [
            ("-addext extendedKeyUsage=timeStamping", true),
            ("-addext extendedKeyUsage=serverAuth", false),
            ("", false),
        ] {
            authority.issue_certificate_and_key(
                "leaf",
                "intermediate",
                &format!("-addext basicConstraints=CA:FALSE {usage}"),
            );
            let signer = TimestampSigner { certificate: read("leaf.pem"), others: vec![read("intermediate.pem")] };
            let now = UnixSeconds(UnixTime::now().as_secs() + 60);
            assert_eq!(signer.verify_chain(&root, now).is_ok(), is_accepted, "{usage}");
        }
    }
}
