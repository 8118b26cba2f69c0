//! The CBOR map of an envelope header. All keys are optional, because the full, wire and prefix forms share this type.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::ids::{
    AudienceId, ConsortiumId, GrantSerial, KeyCommitment, KeyPeriod, LogId, RosterDigest, RosterVersion, SegmentRoot,
};
use crate::limits::HEADER_BYTES_MAX;

/// The header's CBOR map. The wire form omits keys 0 and 1 (consortium, log); the prefix omits 14 and 15 (commitment, root).
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct HeaderMap {
    #[n(0)]
    pub(super) consortium: Option<ConsortiumId>,
    #[n(1)]
    pub(super) log: Option<LogId>,
    #[n(2)]
    pub(super) kind: u8,
    #[n(3)]
    pub(super) suite: u16,
    #[n(4)]
    pub(super) relay: u8,
    #[n(5)]
    pub(super) audience: Option<AudienceId>,
    #[n(6)]
    pub(super) serial: Option<GrantSerial>,
    #[n(7)]
    pub(super) roster_version: Option<RosterVersion>,
    #[n(8)]
    pub(super) roster_digest: Option<RosterDigest>,
    #[n(9)]
    pub(super) period: Option<KeyPeriod>,
    #[n(10)]
    pub(super) stanzas: Option<u16>,
    #[cbor(n(11), with = "minicbor::bytes")]
    pub(super) salt: [u8; 32],
    #[n(12)]
    pub(super) padded_bytes: u64,
    #[n(13)]
    pub(super) segment_bytes: u32,
    #[n(14)]
    pub(super) commitment: Option<KeyCommitment>,
    #[n(15)]
    pub(super) segment_root: Option<SegmentRoot>,
}

/// Raw extension entries. Their keys sort after all known keys, so they form the tail of the map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HeaderExtensions {
    count: u64,
    entries: Vec<u8>,
}

pub(super) fn decode_map(bytes: &[u8]) -> Result<(HeaderMap, HeaderExtensions), HeaderError> {
    let map: HeaderMap = codec::decode(bytes, HEADER_BYTES_MAX)?;
    let known = codec::encode(&map);
    let (count_known, known_entries) = split_off_map_head(&known)?;
    let (count_all, all_entries) = split_off_map_head(bytes)?;
    let entries = all_entries.get(known_entries.len()..).unwrap_or_default().to_vec();
    Ok((map, HeaderExtensions { count: count_all.saturating_sub(count_known), entries }))
}

/// Encodes a header map followed by its extensions.
pub(super) fn encode_map(map: &HeaderMap, extensions: &HeaderExtensions) -> Vec<u8> {
    let known = codec::encode(map);
    match split_off_map_head(&known) {
        Ok((count, entries)) if extensions.count > 0 => {
            encode_map_from_parts(count + extensions.count, &[entries, &extensions.entries])
        }
        _ => known,
    }
}

/// Converts a wire-form header to the full form by prepending keys 0 and 1, without interpreting the other entries.
pub(super) fn wire_to_full_form(wire: &[u8], consortium: &ConsortiumId, log: &LogId) -> Result<Vec<u8>, HeaderError> {
    if wire.len() > HEADER_BYTES_MAX {
        return Err(codec::CodecError::TooLarge { len: wire.len(), max: HEADER_BYTES_MAX }.into());
    }
    codec::check_canonical(wire)?;

    let (count, entries) = split_off_map_head(wire)?;
    // Keys are sorted, so a forbidden key 0 (consortium) or 1 (log) would be the first byte.
    if matches!(entries.first(), Some(0 | 1)) {
        return Err(HeaderError::ImpliedKey);
    }

    // Each key is followed by 0x58 0x20, the CBOR head of a 32-byte string.
    let implied = [&[0x00, 0x58, 0x20], consortium.as_bytes().as_slice(), &[0x01, 0x58, 0x20], log.as_bytes()].concat();
    Ok(encode_map_from_parts(count + 2, &[&implied, entries]))
}

fn split_off_map_head(bytes: &[u8]) -> Result<(u64, &[u8]), HeaderError> {
    let mut decoder = minicbor::Decoder::new(bytes);
    let count = decoder.map().ok().flatten().ok_or(HeaderError::NotAMap)?;
    Ok((count, bytes.get(decoder.position()..).unwrap_or_default()))
}

fn encode_map_from_parts(count: u64, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::with_capacity(9 + parts.iter().map(|part| part.len()).sum::<usize>());
    // Writing to a Vec cannot fail.
    let _ = minicbor::Encoder::new(&mut out).map(count);
    for part in parts {
        out.extend_from_slice(part);
    }
    out
}

/// Why a header is malformed or does not match its leaf.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HeaderError {
    #[error("header is not canonical")]
    Codec(#[from] CodecError),
    #[error("header is not a map")]
    NotAMap,
    /// A header on the wire states its consortium or log itself.
    #[error("a transmitted envelope header must omit the consortium and log id")]
    ImpliedKey,
    /// A map key is missing, or not allowed for this envelope kind.
    #[error("envelope header has missing or extra fields for its kind")]
    Keys,
    /// A kind that this version does not know.
    #[error("unknown envelope kind {0}")]
    UnknownKind(u8),
    /// A suite that this version does not know.
    #[error("unknown suite {0}")]
    UnknownSuite(u16),
    /// A relay rule that this version does not know.
    #[error("unknown relay rule {0}")]
    Relay(u8),
    /// Not a padded length, or beyond the limit.
    #[error("invalid padded length {0}")]
    Padded(u64),
    /// The segment size differs from the suite's.
    #[error("unsupported segment size of {0} bytes")]
    SegmentBytes(u32),
    /// No stanza, or too many.
    #[error("invalid number of per-recipient encrypted keys: {0}")]
    Stanzas(u16),
    /// The log leaf stores the digest of a different header.
    #[error("envelope header does not match the digest in its log leaf")]
    NotBound,
}
