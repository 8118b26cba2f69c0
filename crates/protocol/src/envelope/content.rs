//! The plaintexts of envelopes.
//!
//! Payloads reach 256 MiB, so this module handles only the bytes before the payload, which fit in the first segment.

use std::collections::BTreeSet;
use std::ops::Range;

use minicbor::{Decode, Decoder, Encode, Encoder};
use thiserror::Error;
use zeroize::Zeroizing;

use super::segments::padme;
use crate::diagnostic::ensure;
use crate::ids::{AudienceId, GrantSerial, HubId, RosterVersion, UnixSeconds};
use crate::leaves::kinds::{KindTag, RecordKind};
use crate::leaves::record::{Blinding, Opening};
use crate::limits::{OBJECT_BYTES_MAX, SHARE_BYTES_MAX};

const LENGTH_BYTES: usize = 8;

/// The part of an envelope's plaintext that precedes the payload.
pub struct PlaintextPrefix {
    /// Length of the content.
    pub length: [u8; LENGTH_BYTES],
    /// The encoded content up to the start of the payload bytes.
    pub content: Zeroizing<Vec<u8>>,
    /// Length of the whole plaintext, including zero padding.
    pub padded_bytes: u64,
}

impl PlaintextPrefix {
    /// Encodes the framing for `opening` and a payload of `payload_bytes` bytes.
    ///
    /// # Errors
    /// [`ContentError::TooLarge`].
    pub fn new(opening: &Opening, payload_bytes: u64) -> Result<Self, ContentError> {
        let Opening { r, share, inner_mac } = opening;
        ensure(share.len() <= SHARE_BYTES_MAX, ContentError::TooLarge(share.len() as u64))?;

        let payload = payload_bytes.min(OBJECT_BYTES_MAX) as usize;
        let len = plaintext_bytes(share.len(), payload);
        let padded_bytes = padme(len as u64).filter(|padded| *padded <= OBJECT_BYTES_MAX);
        let padded_bytes = padded_bytes.ok_or(ContentError::TooLarge(payload_bytes))?;

        // Allocated once: growing would leave copies of a secret behind.
        let mut content = Zeroizing::new(Vec::with_capacity(len - LENGTH_BYTES - payload));
        let mut encoder = Encoder::new(&mut *content);
        // Writing to a Vec cannot fail.
        let _ = encoder
            .array(4)
            .and_then(|parts| parts.bytes(share)?.bytes(r.as_bytes())?.bytes(inner_mac)?.bytes_len(payload_bytes));
        Ok(Self { length: ((len - LENGTH_BYTES) as u64).to_be_bytes(), content, padded_bytes })
    }
}

/// Length of a plaintext before padding, including the length prefix and CBOR framing.
pub const fn plaintext_bytes(share: usize, payload: usize) -> usize {
    const SECRET: usize = 32;
    LENGTH_BYTES + 1 + encoded_string_len(share) + 2 * encoded_string_len(SECRET) + encoded_string_len(payload)
}

/// Parses the first segment of a plaintext of `padded_bytes` bytes, and returns the opening and the payload's range. The caller
/// must check that only zeros follow the payload.
///
/// # Errors
/// A [`ContentError`] if the origin built a malformed envelope, which justifies a complaint.
pub fn parse_front(segment: &[u8], padded_bytes: u64) -> Result<(Opening, Range<u64>), ContentError> {
    let (length, content) = segment.split_first_chunk::<LENGTH_BYTES>().ok_or(ContentError::Length)?;
    let end = u64::from_be_bytes(*length).checked_add(LENGTH_BYTES as u64).filter(|end| *end <= padded_bytes);
    let end = end.ok_or(ContentError::Length)?;

    // Allow only one padded length for a given content, so that padding is not a covert channel.
    ensure(padme(end) == Some(padded_bytes), ContentError::Padding)?;

    let (opening, head_end, payload_bytes) = parse_opening_and_payload_head(content).ok_or(ContentError::Shape)?;
    let payload = (LENGTH_BYTES + head_end) as u64..end;
    // The total length is minimal only if every CBOR head uses its shortest form.
    if payload.start.checked_add(payload_bytes) != Some(end)
        || plaintext_bytes(opening.share.len(), payload_bytes as usize) as u64 != end
    {
        return Err(ContentError::Shape);
    }

    ensure(opening.share.len() <= SHARE_BYTES_MAX, ContentError::TooLarge(opening.share.len() as u64))?;
    Ok((opening, payload))
}

/// Returns the opening, the payload's offset and its declared length.
fn parse_opening_and_payload_head(content: &[u8]) -> Option<(Opening, usize, u64)> {
    let mut decoder = Decoder::new(content);
    if decoder.array().ok()? != Some(4) {
        return None;
    }
    let share = decoder.bytes().ok()?;
    let r = Blinding::new(decoder.bytes().ok()?.try_into().ok()?);
    let inner_mac = decoder.bytes().ok()?.try_into().ok()?;

    // The payload may extend past this segment, so decode only its CBOR head: clear the major type and read an integer.
    const BYTE_STRING: u8 = 0x40;
    let mut head = [0; 9];
    head.iter_mut().zip(content.get(decoder.position()..)?).for_each(|(to, from)| *to = *from);
    head[0] ^= BYTE_STRING;
    let mut number = Decoder::new(&head);
    let payload_bytes = number.u64().ok()?;
    Some((Opening { r, share: share.to_vec(), inner_mac }, decoder.position() + number.position(), payload_bytes))
}

/// Length of a CBOR byte string with `len` bytes of content.
const fn encoded_string_len(len: usize) -> usize {
    crate::codec::cbor_head_len(len as u64) + len
}

/// Why a plaintext cannot be made or read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ContentError {
    /// Beyond the limit of an object or a share.
    #[error("{0} bytes are too many for one envelope")]
    TooLarge(u64),
    #[error("content length does not fit the plaintext")]
    Length,
    /// Not padded as the specification says.
    #[error("plaintext is not padded as specified")]
    Padding,
    #[error("content is not the canonical array of four byte strings")]
    Shape,
}

/// The record of a KEYGRANT leaf, which distributes an audience key. Only that audience can read it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct KeyGrantShare {
    /// The record kind, always KEYGRANT.
    #[n(0)]
    pub kind: KindTag<{ RecordKind::KeyGrant.code() }>,
    /// Suite code.
    #[n(1)]
    pub suite: u16,
    #[n(2)]
    pub audience: AudienceId,
    #[n(3)]
    pub serial: GrantSerial,
    /// Roster version against which the members were chosen.
    #[n(4)]
    pub roster_version: RosterVersion,
    /// The audience's members, including the origin. Complaints are sent to these hubs.
    #[n(5)]
    pub members: BTreeSet<HubId>,
    /// The origin encrypts nothing under the key from this time on.
    #[n(6)]
    pub use_until: UnixSeconds,
    /// Audience that this one replaces, if it is a rotation.
    #[n(7)]
    pub replaces: Option<AudienceId>,
}

impl KeyGrantShare {
    /// Largest encoding: 256 members of 17 bytes and the fixed fields.
    pub const BYTES_MAX: usize = 5 << 10;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opening(share: &[u8]) -> Opening {
        Opening { r: Blinding::new([1; 32]), share: share.to_vec(), inner_mac: [2; 32] }
    }

    fn plaintext(opening: &Opening, payload: &[u8]) -> Vec<u8> {
        let front = PlaintextPrefix::new(opening, payload.len() as u64).unwrap();
        let mut plaintext = [front.length.as_slice(), &front.content, payload].concat();
        plaintext.resize(front.padded_bytes as usize, 0);
        plaintext
    }

    #[test]
    fn contents_round_trip_at_every_head_width() {
        for len in [0, 23, 24, 255, 256, 400, 401, 402, 1000, 65_535, 65_536, 100_000] {
            let opening = opening(b"share");
            let payload = vec![7; len];
            let plaintext = plaintext(&opening, &payload);
            let first = &plaintext[..plaintext.len().min(65_536)];
            let (parsed, range) = parse_front(first, plaintext.len() as u64).unwrap();
            assert!(parsed == opening && plaintext[range.start as usize..range.end as usize] == payload, "{len}");
            assert!(plaintext[range.end as usize..].iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn every_departure_is_refused() {
        let good = plaintext(&opening(b"share"), b"payload");
        let check = |change: &dyn Fn(&mut Vec<u8>), expected: ContentError| {
            let mut bytes = good.clone();
            change(&mut bytes);
            assert_eq!(parse_front(&bytes, bytes.len() as u64), Err(expected));
        };
        check(&|b| b.truncate(7), ContentError::Length);
        check(&|b| b[0] = 1, ContentError::Length);
        check(&|b| b[..8].fill(0xff), ContentError::Length);
        check(&|b| b[6] = 2, ContentError::Length);
        check(&|b| b.push(0), ContentError::Padding);
        check(&|b| b.truncate(511), ContentError::Padding);
        check(&|b| b[7] += 1, ContentError::Shape);
        check(&|b| b[8] = 0x83, ContentError::Shape);
        check(&|b| b[8] = 0x9f, ContentError::Shape);
        check(&|b| b[9] = 0x65, ContentError::Shape);
        // Corrupt the payload's CBOR head: wrong length, wrong type, huge length.
        let head = good.windows(8).position(|bytes| bytes == b"\x47payload").unwrap();
        check(&|b| b[head] = 0x46, ContentError::Shape);
        check(&|b| b[head] = 0x67, ContentError::Shape);
        check(&|b| b[head..head + 9].fill(0xff), ContentError::Shape);
        check(
            &|b| b[head..head + 9].copy_from_slice(&[0x5b, 255, 255, 255, 255, 255, 255, 255, 255]),
            ContentError::Shape,
        );
    }

    #[test]
    fn a_longer_head_is_refused() {
        // `payload` with a two-byte head where one byte is enough.
        let mut content = vec![0x84, 0x41, 0];
        for filler in [1u8, 2] {
            content.extend_from_slice(&[0x58, 32]);
            content.extend_from_slice(&[filler; 32]);
        }
        content.extend_from_slice(&[0x58, 1, 9]);
        let mut plaintext = [(content.len() as u64).to_be_bytes().as_slice(), &content].concat();
        plaintext.resize(512, 0);
        assert_eq!(parse_front(&plaintext, 512), Err(ContentError::Shape));
    }

    #[test]
    fn too_much_is_refused() {
        let refused = |opening: &Opening, payload_bytes| {
            assert!(matches!(PlaintextPrefix::new(opening, payload_bytes), Err(ContentError::TooLarge(_))));
        };
        refused(&opening(&vec![0; SHARE_BYTES_MAX + 1]), 0);
        refused(&opening(b""), OBJECT_BYTES_MAX);
        refused(&opening(b""), u64::MAX);
        assert!(PlaintextPrefix::new(&opening(b""), OBJECT_BYTES_MAX - 100).is_ok());
        // An oversized share is also rejected when parsing.
        let share = vec![0; SHARE_BYTES_MAX + 1];
        let content = [
            &[0x84, 0x59],
            (share.len() as u16).to_be_bytes().as_slice(),
            &share,
            &[0x58, 32],
            &[1; 32],
            &[0x58, 32],
            &[2; 32],
            &[0x40],
        ]
        .concat();
        let mut plaintext = [(content.len() as u64).to_be_bytes().as_slice(), &content].concat();
        plaintext.resize(padme(plaintext.len() as u64).unwrap() as usize, 0);
        assert_eq!(parse_front(&plaintext, plaintext.len() as u64), Err(ContentError::TooLarge(share.len() as u64)));
    }
}
