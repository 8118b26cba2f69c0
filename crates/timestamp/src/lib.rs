//! RFC 3161 time stamps over checkpoints (`protocol-spec/14-timestamps.md`): requests, responses and their verification.
//!
//! No I/O. This crate is internal to the node and to `cresset-audit`.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod error;
mod signature;

use cresset_protocol::ids::{LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::Checkpoint;
use der::asn1::{AnyRef, GeneralizedTime, ObjectIdentifier};
use der::{Decode, Encode, Tag, Tagged};
use sha2::{Digest, Sha256};

use self::signature::{encode_sequence, parse_algorithm, parse_members};
use crate::signature::{SHA_256, TimestampSigner};

pub use error::TimestampError;
pub use signature::TimestampAuthorities;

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
        let (info, signer) = signature::parse_and_verify_token(*token)?;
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

#[cfg(test)]
mod tests;
