//! RFC 3161 time stamps over checkpoints: requests, responses, and the verification of a token's CMS signature (RFC
//! 5652 section 5) with the path from its signer to an authority (`protocol-spec/14-timestamps.md`).
//!
//! No I/O. This crate is internal to the node and to `cresset-audit`.
//!
//! DER is read without re-encoding it: signatures cover the original bytes, and time-stamp authorities do not sort
//! their SETs.

use std::cell::Cell;
use std::time::Duration;

use cresset_protocol::ids::{LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::Checkpoint;
use der::asn1::{AnyRef, GeneralizedTime, ObjectIdentifier};
use der::{Decode, Encode, Reader, SliceReader, Tag, TagNumber, Tagged};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, UnixTime};
use sha2::{Digest, Sha256, Sha384, Sha512};
use thiserror::Error;
use webpki::{
    ALL_VERIFICATION_ALGS, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, KeyUsage,
    anchor_from_trusted_cert,
};

/// Largest response. One with a chain of three RSA certificates has about 7 kB.
pub const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Longest quote of an authority's reason for a refusal.
const REASON_CHARS_MAX: usize = 200;
/// The directory in an audit bundle that holds the time-stamp responses.
pub const DIRECTORY: &str = "timestamps";

/// The path of a checkpoint's time-stamp response in an audit bundle.
pub fn response_path(log: &LogId, size: TreeSize) -> String {
    format!("{DIRECTORY}/{log}/{:015}.tsr", size.0)
}

/// Parses the path of a time-stamp response in an audit bundle.
pub fn parse_response_path(text: &str) -> Option<(LogId, TreeSize)> {
    let (log, size) = text.strip_prefix(DIRECTORY)?.strip_prefix('/')?.strip_suffix(".tsr")?.split_once('/')?;
    let log = LogId::from_hex(log).ok()?;
    let size = TreeSize(size.parse().ok()?);
    (response_path(&log, size) == text).then_some((log, size))
}

/// A `TimeStampReq` that also asks for the authority's certificate.
///
/// # Errors
/// None in practice: all lengths are small.
pub fn encode_request(checkpoint: &Checkpoint, nonce: u64) -> Result<Vec<u8>, TimestampError> {
    let hash = encode_sequence(&[SHA_256.to_der()?, AnyRef::NULL.to_der()?])?;
    let imprint = encode_sequence(&[hash, AnyRef::new(Tag::OctetString, &hash_checkpoint(checkpoint))?.to_der()?])?;
    Ok(encode_sequence(&[1u8.to_der()?, imprint, nonce.to_der()?, true.to_der()?])?)
}

fn hash_checkpoint(checkpoint: &Checkpoint) -> [u8; 32] {
    Sha256::digest(checkpoint.to_text()).into()
}

/// A time-stamp token verified against its embedded certificate. The caller must still check that the signer is
/// trusted.
#[derive(Clone, Debug)]
pub struct TimestampToken {
    /// The authority's time, without fractions of a second.
    pub time: UnixSeconds,
    /// The request's nonce, if it has at most 64 bits.
    pub nonce: Option<u64>,
    hash: ObjectIdentifier,
    imprint: Vec<u8>,
    signer: TimestampSigner,
}

impl TimestampToken {
    /// Reads a `TimeStampResp` and verifies its signature.
    pub fn from_response(response: &[u8]) -> Result<Self, TimestampError> {
        if response.len() > RESPONSE_BYTES_MAX {
            return Err(TimestampError::Malformed);
        }

        // A response is a status, followed by a token if the request was granted (RFC 3161 section 2.4.2).
        let response = parse_members(AnyRef::from_der(response)?, Tag::Sequence)?;
        let [status, token @ ..] = &response[..] else { return Err(TimestampError::Malformed) };
        require_granted_status(*status)?;
        let [token] = token else { return Err(TimestampError::Malformed) };
        let (info, signer) = parse_and_verify_token(*token)?;
        Self::from_signed_info(info, signer)
    }

    /// Parses a token's signed content, a `TSTInfo`. Its imprint is the hash of the data that was stamped.
    fn from_signed_info(info: &[u8], signer: TimestampSigner) -> Result<Self, TimestampError> {
        let info = parse_members(AnyRef::from_der(info)?, Tag::Sequence)?;
        let [version, _policy, imprint, _serial, time, optional @ ..] = &info[..] else {
            return Err(TimestampError::Malformed);
        };
        let [hash, imprint] = parse_members(*imprint, Tag::Sequence)?[..] else {
            return Err(TimestampError::Malformed);
        };
        if version.decode_as::<u8>()? != 1 {
            return Err(TimestampError::Malformed);
        }

        // The nonce is the only integer among the optional members.
        let nonce = optional.iter().find(|member| member.tag() == Tag::Integer).and_then(|n| n.decode_as().ok());
        let time = parse_time_truncated_to_seconds(*time)?;
        Ok(Self { time, nonce, hash: parse_algorithm(hash)?, imprint: imprint.value().to_vec(), signer })
    }

    /// Checks that the token is over this checkpoint.
    ///
    /// # Errors
    /// [`TimestampError::OtherData`].
    pub fn check_covers_checkpoint(&self, checkpoint: &Checkpoint) -> Result<(), TimestampError> {
        let matches = self.hash == SHA_256 && self.imprint == hash_checkpoint(checkpoint);
        if matches { Ok(()) } else { Err(TimestampError::OtherData) }
    }

    /// Checks that the signer is one of these authorities, or was certified by one for time stamping at the token's time.
    ///
    /// # Errors
    /// [`TimestampError::Untrusted`].
    pub fn check_signer(&self, authorities: &TimestampAuthorities) -> Result<(), TimestampError> {
        self.signer.verify_chain(authorities, self.time)
    }
}

/// Status 0 is "granted", 1 "granted with modifications".
fn require_granted_status(info: AnyRef<'_>) -> Result<(), TimestampError> {
    let info = parse_members(info, Tag::Sequence)?;
    let [status, details @ ..] = &info[..] else { return Err(TimestampError::Malformed) };
    let status: u8 = status.decode_as()?;
    if status <= 1 {
        return Ok(());
    }

    let texts = details.first().and_then(|texts| parse_members(*texts, Tag::Sequence).ok()).unwrap_or_default();
    let text = String::from_utf8_lossy(texts.first().map_or(&b"no reason given"[..], |text| text.value()));
    let reason = text.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect();
    Err(TimestampError::Refused { status, reason })
}

/// Parses a time and drops fractions of a second, which RFC 3161 allows but the `der` crate rejects.
fn parse_time_truncated_to_seconds(time: AnyRef<'_>) -> Result<UnixSeconds, TimestampError> {
    let digits = time.value().strip_suffix(b"Z").and_then(|text| text.split(|byte| *byte == b'.').next());
    let text = [digits.ok_or(TimestampError::Malformed)?, b"Z"].concat();
    let time: GeneralizedTime = AnyRef::new(time.tag(), &text)?.decode_as()?;
    Ok(UnixSeconds(time.to_unix_duration().as_secs()))
}

const SHA_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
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
struct TimestampSigner {
    certificate: CertificateDer<'static>,
    others: Vec<CertificateDer<'static>>,
}

impl TimestampSigner {
    fn verify_chain(&self, authorities: &TimestampAuthorities, at: UnixSeconds) -> Result<(), TimestampError> {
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
fn parse_and_verify_token(token: AnyRef<'_>) -> Result<(&[u8], TimestampSigner), TimestampError> {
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
fn parse_members(value: AnyRef<'_>, tag: Tag) -> Result<Vec<AnyRef<'_>>, TimestampError> {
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
fn parse_algorithm(value: AnyRef<'_>) -> Result<ObjectIdentifier, TimestampError> {
    Ok(parse_members(value, Tag::Sequence)?.first().ok_or(TimestampError::Malformed)?.decode_as()?)
}

/// A `SEQUENCE` of encoded members.
fn encode_sequence(members: &[Vec<u8>]) -> der::Result<Vec<u8>> {
    AnyRef::new(Tag::Sequence, &members.concat())?.to_der()
}

/// An error from verifying a time-stamp response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum TimestampError {
    /// The response is not DER with the expected structure.
    #[error("not an RFC 3161 response")]
    Malformed,
    /// The authority issued no token.
    #[error("the authority refused with status {status}: {reason}")]
    Refused {
        /// `PKIStatus`.
        status: u8,
        /// The authority's status text.
        reason: String,
    },
    /// Altered, or signed with an algorithm that is not accepted.
    #[error("its signature does not verify (RSA or ECDSA with SHA-256, SHA-384 or SHA-512) under a certificate in it")]
    Signature,
    #[error("its message imprint does not match this checkpoint")]
    OtherData,
    /// No certificate chain leads from the signer to a trusted authority.
    #[error("its signer is not certified for time stamps by the given authority ({0})")]
    Untrusted(String),
}

impl From<der::Error> for TimestampError {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}

#[cfg(test)]
mod tests;
