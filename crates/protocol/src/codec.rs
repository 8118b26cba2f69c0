//! Deterministic CBOR (RFC 8949 section 4.2.1), as narrow as the protocol needs it.
//!
//! The profile: shortest heads, definite lengths, maps with strictly ascending unsigned-integer keys, UTF-8 text, `true`,
//! `false` and `null`. No floats, tags, `undefined`, other simple values or indefinite lengths. There is exactly one
//! encoding of a value, so a digest of the bytes is a digest of the value.
//!
//! Map keys from [`EXTENSION_KEY_MIN`] on are extensions: kept in the bytes (and so covered by every digest and
//! signature), ignored by decoding. Any other key that the type does not know is refused.
//!
//! [`EXTENSION_KEY_MIN`]: crate::limits::EXTENSION_KEY_MIN

mod error;
mod validator;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

pub use self::error::{CanonicalViolation, CodecError};
use self::validator::check_and_strip_extensions;
pub use self::validator::check_canonical;
pub(crate) use self::validator::{cbor_head_len, find_item_end};

/// A decoded value together with the only bytes that encode it.
///
/// Digests and signatures cover [`Canonical::bytes`], never a re-encoding, so that extension keys stay covered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canonical<T> {
    value: T,
    bytes: Vec<u8>,
}

impl<T> Canonical<T> {
    /// The decoded value.
    pub fn value(&self) -> &T {
        &self.value
    }

    /// The canonical bytes, extensions included.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the value and drops the bytes.
    pub fn into_value(self) -> T {
        self.value
    }
}

impl<T: Encode<()>> Canonical<T> {
    /// Encodes a locally created value.
    pub fn new(value: T) -> Self {
        let bytes = encode(&value);
        Self { value, bytes }
    }
}

impl<T: Encode<()> + for<'b> Decode<'b, ()>> Canonical<T> {
    /// Decodes untrusted input of at most `bytes_max` bytes.
    ///
    /// # Errors
    /// The input is not the canonical encoding of a `T`.
    pub fn decode(bytes: &[u8], bytes_max: usize) -> Result<Self, CodecError> {
        let value = decode(bytes, bytes_max)?;
        Ok(Self { value, bytes: bytes.to_vec() })
    }
}

/// Encodes a value. Types of this crate encode deterministically by construction (derived maps ascend by key).
pub fn encode<T: Encode<()>>(value: &T) -> Vec<u8> {
    // Most rows and records fit; growing from nothing would reallocate five times on the way.
    let mut out = Vec::with_capacity(128);
    minicbor::encode(value, VecWriter(&mut out)).expect("writing to a Vec cannot fail");
    out
}

/// Decodes one value from bytes that must be canonical and hold nothing else. See [`Canonical::decode`].
pub fn decode<T: Encode<()> + for<'b> Decode<'b, ()>>(bytes: &[u8], bytes_max: usize) -> Result<T, CodecError> {
    if bytes.len() > bytes_max {
        return Err(CodecError::TooLarge { len: bytes.len(), max: bytes_max });
    }

    let stripped = check_and_strip_extensions(bytes)?;
    let value: T = minicbor::decode(bytes).map_err(|e| CodecError::Shape(e.to_string()))?;

    // Whatever the type skipped (unknown keys, over-long arrays) is missing from the re-encoding.
    let mut expected = ComparingWriter(&stripped);
    match minicbor::encode(&value, &mut expected) {
        Ok(()) if expected.0.is_empty() => Ok(value),
        // A type that knows an extension re-encodes it, so compare both sides without extensions.
        _ if stripped.len() < bytes.len() && check_and_strip_extensions(&encode(&value))? == stripped => Ok(value),
        _ => Err(CodecError::UnknownContent),
    }
}

/// Fast path: decodes a prefix of `bytes` and returns the value with its length, if [`encode`] reproduces that prefix exactly,
/// which proves it canonical. On `None`, fall back to [`decode`].
pub(crate) fn decode_prefix<T: Encode<()> + for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Option<(T, usize)> {
    let value = minicbor::decode(bytes).ok()?;
    let mut expected = ComparingWriter(bytes);
    minicbor::encode(&value, &mut expected).ok()?;
    Some((value, bytes.len() - expected.0.len()))
}

/// Appends to a buffer. Unlike minicbor's writer it is inlined, because most writes for a large object are a single byte.
pub(crate) struct VecWriter<'a>(pub(crate) &'a mut Vec<u8>);

impl minicbor::encode::Write for VecWriter<'_> {
    type Error = std::convert::Infallible;

    #[inline]
    fn write_all(&mut self, written: &[u8]) -> Result<(), Self::Error> {
        self.0.extend_from_slice(written);
        Ok(())
    }
}

/// A writer that compares its input with the expected bytes, to avoid copying a large object.
struct ComparingWriter<'a>(&'a [u8]);

impl minicbor::encode::Write for ComparingWriter<'_> {
    type Error = ();

    #[inline]
    fn write_all(&mut self, written: &[u8]) -> Result<(), ()> {
        self.0 = self.0.strip_prefix(written).ok_or(())?;
        Ok(())
    }
}

/// Parses only the CBOR head of a byte string. Returns the lengths of the string and of the head, or `None` if invalid.
pub fn bytes_head(bytes: &[u8]) -> Option<(u64, usize)> {
    // A byte string's head differs from an integer's only in the major type bits.
    const BYTE_STRING: u8 = 0x40;
    let mut head = [0; 9];
    head.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
    head[0] ^= BYTE_STRING;

    let mut number = minicbor::Decoder::new(&head);
    let length = number.u64().ok()?;
    Some((length, number.position())).filter(|(_, size)| *size <= bytes.len())
}

/// Splits a map into its encoded values by key, extensions included.
///
/// # Errors
/// `map` is not a canonical CBOR map.
pub fn map_entries(map: &[u8]) -> Result<BTreeMap<u64, &[u8]>, CodecError> {
    check_canonical(map)?;

    let shape = |error: minicbor::decode::Error| CodecError::Shape(error.to_string());
    let mut decoder = minicbor::Decoder::new(map);
    let mut entries = BTreeMap::new();
    for _ in 0..decoder.map().map_err(shape)?.unwrap_or_default() {
        let key = decoder.u64().map_err(shape)?;
        let start = decoder.position();
        decoder.skip().map_err(shape)?;
        entries.insert(key, map.get(start..decoder.position()).unwrap_or_default());
    }
    Ok(entries)
}

/// Encodes a type that is a map, with `extension` under the extension key `key`.
pub(crate) fn encode_with_extension<T: Encode<()>, E: Encode<()>>(map: &T, key: u64, extension: &E) -> Vec<u8> {
    let map = encode(map);
    let extension = encode(extension);
    let mut entries = map_entries(&map).expect("the type encodes as a canonical map");
    entries.insert(key, extension.as_slice());
    encode_map_entries(&entries)
}

/// Decodes the extension `key` of an encoded map. A malformed one reads as absent, as it does to earlier releases.
pub(crate) fn decode_extension<E: Encode<()> + for<'b> Decode<'b, ()>>(map: &[u8], key: u64) -> Option<E> {
    decode(map_entries(map).ok()?.remove(&key)?, map.len()).ok()
}

/// The inverse of [`map_entries`].
pub fn encode_map_entries(entries: &BTreeMap<u64, &[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    minicbor::Encoder::new(VecWriter(&mut out)).map(entries.len() as u64).expect("writing to a Vec cannot fail");
    for (key, value) in entries {
        out.extend_from_slice(&encode(key));
        out.extend_from_slice(value);
    }
    out
}

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;
