//! The envelope header, and what it addresses: stanzas (keys encrypted to one recipient with HPKE) and their key
//! derivation contexts.
//!
//! All keys of its CBOR map are optional, because the full, wire and prefix forms share one type.

use std::fmt;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::segments::{BodyDigester, BodyLayout, LayoutError, STANZA_BYTES, SegmentDigests, padme};
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::hash::sha256;
use crate::ids::{
    AudienceId, Binding, ConsortiumId, EncryptionKeyId, GrantSerial, HeaderDigest, HubId, KeyCommitment, KeyPeriod,
    LogId, RosterDigest, RosterVersion, SegmentRoot,
};
use crate::leaves::leaf::Leaf;
use crate::limits::{HEADER_BYTES_MAX, OBJECT_BYTES_MAX, SEGMENT_BYTES, STANZAS_MAX};
use crate::signing::{EncryptionPublicKey, WrongLength};
use crate::suite::Suite;

/// A complete envelope header. Its digest is the binding field (X) of the envelope's log leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvelopeHeader {
    params: HeaderParams,
    commitment: KeyCommitment,
    segment_root: SegmentRoot,
    extensions: HeaderExtensions,
}

/// The header fields that are known before encryption, called the *prefix*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderParams {
    /// The consortium id. Not transmitted, because the log implies it.
    pub consortium: ConsortiumId,
    /// The log that contains the leaf; implied on the wire.
    pub log: LogId,
    /// Suite code. Stored as a number, so that envelopes of unknown suites can still be replicated.
    pub suite: u16,
    /// Who may pass the envelope on.
    pub relay: RelayScope,
    /// The recipients, and how they obtain the key.
    pub addressing: Addressing,
    /// Salt of the key derivation.
    pub salt: [u8; 32],
    /// Length of the padded plaintext.
    pub padded_bytes: u64,
}

/// How recipients obtain the envelope's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addressing {
    /// Encrypted under an audience key from an earlier grant.
    Audience { audience: AudienceId },
    /// Delivers a new audience key to the audience's members. The grant's share is encrypted under that key.
    Grant {
        /// The id of the audience that shares the granted key.
        audience: AudienceId,
        /// Serial of the grant in its log.
        serial: GrantSerial,
        /// Describes the stanzas (per-recipient encrypted keys) at the start of the body.
        stanzas: StanzaParams,
    },
    /// Encrypted under a one-time key, which is delivered in stanzas.
    Direct {
        /// Describes the stanzas (per-recipient encrypted keys) at the start of the body.
        stanzas: StanzaParams,
    },
}

/// The number of an envelope's stanzas, and the roster and key period used to create them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StanzaParams {
    pub roster_version: RosterVersion,
    pub roster_digest: RosterDigest,
    /// Period of the encryption keys used.
    pub period: KeyPeriod,
    /// The number of stanzas (per-recipient encrypted keys).
    pub count: u16,
}

/// The three kinds of header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum EnvelopeKind {
    /// [`Addressing::Audience`].
    Audience = 1,
    /// [`Addressing::Grant`].
    Grant = 2,
    /// [`Addressing::Direct`].
    Direct = 3,
}

/// Who may pass an envelope on: set by the origin's policy, obeyed by every holder that inlines, fetches or serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(u8)]
pub enum RelayScope {
    /// Nobody but the origin.
    Nobody = 0,
    /// Hubs whose jurisdiction in the roster is in the EU or EEA.
    #[default]
    Europe = 1,
    Members = 2,
}

impl RelayScope {
    /// Parses the wire code.
    pub const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Nobody),
            1 => Some(Self::Europe),
            2 => Some(Self::Members),
            _ => None,
        }
    }
}

impl Addressing {
    pub const fn kind(&self) -> EnvelopeKind {
        match self {
            Self::Audience { .. } => EnvelopeKind::Audience,
            Self::Grant { .. } => EnvelopeKind::Grant,
            Self::Direct { .. } => EnvelopeKind::Direct,
        }
    }

    /// The audience, except for direct envelopes.
    pub const fn audience(&self) -> Option<&AudienceId> {
        match self {
            Self::Audience { audience } | Self::Grant { audience, .. } => Some(audience),
            Self::Direct { .. } => None,
        }
    }

    /// The stanza parameters, if this kind of envelope has stanzas.
    pub const fn stanzas(&self) -> Option<&StanzaParams> {
        match self {
            Self::Grant { stanzas, .. } | Self::Direct { stanzas } => Some(stanzas),
            Self::Audience { .. } => None,
        }
    }
}

impl HeaderParams {
    /// The prefix: the header's map without key commitment and segment root. AAD of every segment and part of the key
    /// derivation.
    pub fn prefix(&self) -> Vec<u8> {
        encode_map(&self.to_map(HeaderForm::Prefix), &HeaderExtensions::default())
    }

    /// Completes the header with the values that result from encryption.
    ///
    /// # Errors
    /// [`HeaderError::Padded`] or [`HeaderError::Stanzas`] if a receiver would reject the header.
    pub fn complete(self, commitment: KeyCommitment, segment_root: SegmentRoot) -> Result<EnvelopeHeader, HeaderError> {
        self.check_length_and_stanza_count()?;
        Ok(EnvelopeHeader { params: self, commitment, segment_root, extensions: HeaderExtensions::default() })
    }

    /// The sizes of the body's parts.
    pub fn layout(&self) -> BodyLayout {
        let stanzas = self.addressing.stanzas().map_or(0, |stanzas| stanzas.count);
        BodyLayout::new(usize::from(stanzas), self.padded_bytes)
    }

    fn check_length_and_stanza_count(&self) -> Result<(), HeaderError> {
        if self.padded_bytes > OBJECT_BYTES_MAX || padme(self.padded_bytes) != Some(self.padded_bytes) {
            return Err(HeaderError::Padded(self.padded_bytes));
        }
        match self.addressing.stanzas().map(|stanzas| stanzas.count) {
            Some(count) if count == 0 || usize::from(count) > STANZAS_MAX => Err(HeaderError::Stanzas(count)),
            _ => Ok(()),
        }
    }

    /// Builds the CBOR map for the header of an encrypted message, in one of three forms.
    ///
    /// `Full` has every field. `Wire` is the shorter form that is sent to other hubs. `Prefix` has only what is
    /// known before encrypting, and goes into the key derivation.
    fn to_map(&self, form: HeaderForm<'_>) -> HeaderMap {
        // The wire form omits these ids, because the log that carries the header implies them.
        let (consortium, log) = match form {
            HeaderForm::Full(_) | HeaderForm::Prefix => (Some(self.consortium), Some(self.log)),
            HeaderForm::Wire(_) => (None, None),
        };

        // The prefix is an input of the encryption, so it cannot hold its results.
        let (commitment, segment_root) = match form {
            HeaderForm::Full(header) | HeaderForm::Wire(header) => (Some(header.commitment), Some(header.segment_root)),
            HeaderForm::Prefix => (None, None),
        };

        // Stanzas are copies of a key, each encrypted for one recipient. A message under a key that the recipients
        // already share has none, and leaves out the four fields that describe them.
        let stanzas = self.addressing.stanzas();
        HeaderMap {
            consortium,
            log,
            kind: self.addressing.kind() as u8,
            suite: self.suite,
            relay: self.relay as u8,
            audience: self.addressing.audience().copied(),

            // Only a grant, the message that hands out a new shared key, has a serial number.
            serial: match self.addressing {
                Addressing::Grant { serial, .. } => Some(serial),
                _ => None,
            },
            roster_version: stanzas.map(|stanzas| stanzas.roster_version),
            roster_digest: stanzas.map(|stanzas| stanzas.roster_digest),
            period: stanzas.map(|stanzas| stanzas.period),
            stanzas: stanzas.map(|stanzas| stanzas.count),
            salt: self.salt,
            padded_bytes: self.padded_bytes,
            segment_bytes: SEGMENT_BYTES,
            commitment,
            segment_root,
        }
    }
}

impl EnvelopeHeader {
    /// The fields that are known before encryption.
    pub fn terms(&self) -> &HeaderParams {
        &self.params
    }

    pub fn kind(&self) -> EnvelopeKind {
        self.params.addressing.kind()
    }

    /// The suite.
    ///
    /// # Errors
    /// [`HeaderError::UnknownSuite`]: such an envelope is kept and passed on, not opened.
    pub fn suite(&self) -> Result<Suite, HeaderError> {
        Suite::from_code(self.params.suite).ok_or(HeaderError::UnknownSuite(self.params.suite))
    }

    pub fn commitment(&self) -> &KeyCommitment {
        &self.commitment
    }

    /// The hash over the digests of the body's encrypted keys and segments.
    pub fn segment_root(&self) -> &SegmentRoot {
        &self.segment_root
    }

    /// The prefix, extensions included. See [`HeaderParams::prefix`].
    pub fn prefix(&self) -> Vec<u8> {
        encode_map(&self.params.to_map(HeaderForm::Prefix), &self.extensions)
    }

    /// Encodes the header including the consortium and log id. This form is hashed for the log leaf.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_map(&self.params.to_map(HeaderForm::Full(self)), &self.extensions)
    }

    /// The wire form. It omits the consortium and log id, which the enclosing log implies.
    pub fn to_wire(&self) -> Vec<u8> {
        encode_map(&self.params.to_map(HeaderForm::Wire(self)), &self.extensions)
    }

    /// Parses the wire form of a header that arrived with a leaf of `log`.
    ///
    /// # Errors
    /// A [`HeaderError`] if the header is malformed. Unknown suites are accepted.
    pub fn from_wire(bytes: &[u8], consortium: &ConsortiumId, log: &LogId) -> Result<Self, HeaderError> {
        let (map, extensions) = decode_map(bytes)?;
        if map.consortium.is_some() || map.log.is_some() {
            return Err(HeaderError::ImpliedKey);
        }
        Self::from_map(&map, extensions, *consortium, *log)
    }

    /// The digest that the envelope's log leaf stores as its binding: SHA-256(label || full header).
    pub fn digest(&self) -> HeaderDigest {
        HeaderDigest(domain::ENVELOPE.digest(&[&self.to_bytes()]))
    }

    /// Checks that `leaf` binds this header.
    ///
    /// # Errors
    /// [`HeaderError::NotBound`].
    pub fn check_bound_by(&self, leaf: &Leaf) -> Result<(), HeaderError> {
        ensure(leaf.binding == Binding(self.digest().0), HeaderError::NotBound)
    }

    /// Checks a whole body against the header, without any key.
    ///
    /// # Errors
    /// A [`LayoutError`]: the body is not the one that the header names.
    pub fn check_body(&self, body: &[u8]) -> Result<(), LayoutError> {
        let mut digester = self.params.layout().digester();
        digester.update(body);
        self.check_digested(digester).map(drop)
    }

    /// Checks a body that was streamed through the digester of [`HeaderParams::layout`], for example with [`std::io::copy`].
    ///
    /// # Errors
    /// A [`LayoutError`]: the body is not the one that the header names.
    pub fn check_digested(&self, body: BodyDigester) -> Result<SegmentDigests, LayoutError> {
        let digests = body.finish()?;
        if digests.root() == self.segment_root { Ok(digests) } else { Err(LayoutError::Root) }
    }

    /// Validates a decoded header map, and builds the header of an envelope in `log`.
    fn from_map(
        map: &HeaderMap,
        extensions: HeaderExtensions,
        consortium: ConsortiumId,
        log: LogId,
    ) -> Result<Self, HeaderError> {
        let (Some(commitment), Some(segment_root)) = (map.commitment, map.segment_root) else {
            return Err(HeaderError::Keys);
        };
        ensure(map.segment_bytes == SEGMENT_BYTES, HeaderError::SegmentBytes(map.segment_bytes))?;

        let params = HeaderParams {
            consortium,
            log,
            suite: map.suite,
            relay: RelayScope::from_code(map.relay).ok_or(HeaderError::Relay(map.relay))?,
            addressing: parse_addressing(map)?,
            salt: map.salt,
            padded_bytes: map.padded_bytes,
        };
        params.check_length_and_stanza_count()?;

        Ok(Self { params, commitment, segment_root, extensions })
    }
}

/// Computes a leaf's binding X from a wire-form header. Also works for unknown header formats, so that they still replicate.
///
/// # Errors
/// [`HeaderError`] if the bytes are not a canonical map, or contain key 0 or 1.
pub fn header_digest_of_wire(wire: &[u8], consortium: &ConsortiumId, log: &LogId) -> Result<HeaderDigest, HeaderError> {
    wire_to_full_form(wire, consortium, log).map(|full| HeaderDigest(domain::ENVELOPE.digest(&[&full])))
}

enum HeaderForm<'a> {
    Full(&'a EnvelopeHeader),
    Wire(&'a EnvelopeHeader),
    Prefix,
}

/// Parses the addressing fields. The map must have exactly the keys of its envelope kind.
fn parse_addressing(map: &HeaderMap) -> Result<Addressing, HeaderError> {
    let stanzas = match (map.roster_version, map.roster_digest, map.period, map.stanzas) {
        (Some(roster_version), Some(roster_digest), Some(period), Some(count)) => {
            Some(StanzaParams { roster_version, roster_digest, period, count })
        }
        (None, None, None, None) => None,
        _ => return Err(HeaderError::Keys),
    };

    match (map.kind, map.audience, map.serial, stanzas) {
        (1, Some(audience), None, None) => Ok(Addressing::Audience { audience }),
        (2, Some(audience), Some(serial), Some(stanzas)) => Ok(Addressing::Grant { audience, serial, stanzas }),
        (3, None, None, Some(stanzas)) => Ok(Addressing::Direct { stanzas }),
        (1..=3, ..) => Err(HeaderError::Keys),
        (kind, ..) => Err(HeaderError::UnknownKind(kind)),
    }
}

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
fn wire_to_full_form(wire: &[u8], consortium: &ConsortiumId, log: &LogId) -> Result<Vec<u8>, HeaderError> {
    if wire.len() > HEADER_BYTES_MAX {
        return Err(CodecError::TooLarge { len: wire.len(), max: HEADER_BYTES_MAX }.into());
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

/// A key encrypted for one recipient, or 32 zero bytes for a hub outside the audience: all stanzas look alike.
#[derive(Clone, PartialEq, Eq)]
pub struct Stanza(Box<[u8; STANZA_BYTES]>);

impl Stanza {
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_slice()
    }
}

impl TryFrom<&[u8]> for Stanza {
    type Error = WrongLength;

    fn try_from(bytes: &[u8]) -> Result<Self, WrongLength> {
        let wrong = WrongLength { what: "Stanza", len: bytes.len(), expected: STANZA_BYTES };
        bytes.try_into().map(|bytes| Self(Box::new(bytes))).map_err(|_| wrong)
    }
}

impl fmt::Debug for Stanza {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Stanza(..)")
    }
}

/// Position of a hub's stanza. In grants and padded direct envelopes, stanzas are sorted by hub id.
pub fn stanza_position(hubs: &[HubId], hub: &HubId) -> Option<usize> {
    hubs.binary_search(hub).ok()
}

/// Identifier of an encryption key: SHA-256 of the public key.
pub fn encryption_key_id(key: &EncryptionPublicKey) -> EncryptionKeyId {
    EncryptionKeyId(sha256(&[key.as_bytes()]))
}

/// HPKE info of a grant's stanza: label || suite || consortium || log || roster digest || serial || recipient.
pub fn grant_context(terms: &HeaderParams, stanzas: &StanzaParams, serial: GrantSerial, recipient: &HubId) -> Vec<u8> {
    domain::GRANT.message(&[
        &terms.suite.to_be_bytes(),
        terms.consortium.as_bytes(),
        terms.log.as_bytes(),
        stanzas.roster_digest.as_bytes(),
        &serial.0.to_be_bytes(),
        recipient.as_bytes(),
    ])
}

/// HPKE info of a direct envelope's stanza: label || suite || consortium || log || roster digest || recipient key id.
///
/// The recipient is named by key, not by hub: recovery and auditor keys belong to no active hub.
pub fn direct_context(terms: &HeaderParams, stanzas: &StanzaParams, recipient: &EncryptionPublicKey) -> Vec<u8> {
    domain::DIRECT.message(&[
        &terms.suite.to_be_bytes(),
        terms.consortium.as_bytes(),
        terms.log.as_bytes(),
        stanzas.roster_digest.as_bytes(),
        encryption_key_id(recipient).as_bytes(),
    ])
}

/// HKDF info of an audience id: label || consortium || log || serial of the grant.
pub fn audience_context(consortium: &ConsortiumId, log: &LogId, serial: GrantSerial) -> Vec<u8> {
    domain::AUDIENCE.message(&[consortium.as_bytes(), log.as_bytes(), &serial.0.to_be_bytes()])
}

#[cfg(test)]
#[path = "header_tests.rs"]
mod tests;
