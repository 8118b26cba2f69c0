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

#[cfg(test)]
#[path = "codec_tests.rs"]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;

use minicbor::{Decode, Decoder, Encode, Encoder};
use thiserror::Error;

use crate::limits::{CBOR_ITEMS_MAX, EXTENSION_KEY_MIN, NESTING_DEPTH_MAX};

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

    let mut number = Decoder::new(&head);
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
    let mut decoder = Decoder::new(map);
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

/// Adds an extension to an encoded map without reading it. The map must have fewer than 23 entries, so that its first
/// byte holds their number, and only lower keys.
pub fn append_extension(map: &mut Vec<u8>, key: u64, extension: &impl Encode<()>) {
    if let Some(head) = map.first_mut() {
        *head += 1;
        map.extend([encode(&key), encode(extension)].concat());
    }
}

/// Decodes the extension `key` of an encoded map. A malformed one reads as absent, as it does to earlier releases.
pub(crate) fn decode_extension<E: Encode<()> + for<'b> Decode<'b, ()>>(map: &[u8], key: u64) -> Option<E> {
    decode(map_entries(map).ok()?.remove(&key)?, map.len()).ok()
}

/// The inverse of [`map_entries`].
pub fn encode_map_entries(entries: &BTreeMap<u64, &[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    Encoder::new(VecWriter(&mut out)).map(entries.len() as u64).expect("writing to a Vec cannot fail");
    for (key, value) in entries {
        out.extend_from_slice(&encode(key));
        out.extend_from_slice(value);
    }
    out
}

/// Why bytes are not a canonical encoding.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CodecError {
    /// Larger than the named limit of this document.
    #[error("{len} bytes where at most {max} are allowed")]
    TooLarge {
        /// The input length.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// Not well-formed CBOR, or outside the deterministic profile.
    #[error("not deterministic CBOR at byte {offset}: {fault}")]
    NotCanonical {
        /// Offset of the offending item.
        offset: usize,
        /// What is wrong there.
        fault: CanonicalViolation,
    },
    /// Canonical, but not of the expected shape.
    #[error("unexpected CBOR shape: {0}")]
    Shape(String),
    /// Canonical and decodable, but with keys or members that this version does not know.
    #[error("unknown map key or surplus array member")]
    UnknownContent,
}

impl CodecError {
    /// Whether the bytes are canonical, but hold a key, variant or shape that this version does not know. A later version may read them.
    pub const fn is_unknown_content(&self) -> bool {
        matches!(self, Self::Shape(_) | Self::UnknownContent)
    }
}

/// A violation of the deterministic CBOR profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum CanonicalViolation {
    /// Input ends inside an item.
    #[error("truncated")]
    Truncated,
    /// Bytes follow the item.
    #[error("trailing bytes")]
    TrailingBytes,
    /// A head that is longer than needed.
    #[error("head is not the shortest form")]
    NotShortest,
    /// Indefinite length or a stray break.
    #[error("indefinite length")]
    Indefinite,
    /// A reserved additional-information value.
    #[error("reserved additional information")]
    Reserved,
    #[error("tag")]
    Tag,
    /// A float, `undefined` or another simple value.
    #[error("float or unsupported simple value")]
    Simple,
    #[error("text is not UTF-8")]
    Utf8,
    #[error("map key is not an unsigned integer")]
    KeyType,
    #[error("map keys do not strictly ascend")]
    KeyOrder,
    /// Nested deeper than the limit.
    #[error("nested too deeply")]
    Depth,
    /// More items than the limit.
    #[error("too many items")]
    Items,
}

/// Length of the shortest CBOR head for an integer or a length.
pub(crate) const fn cbor_head_len(argument: u64) -> usize {
    match argument {
        0..=23 => 1,
        24..=0xff => 2,
        0x100..=0xffff => 3,
        0x1_0000..=0xffff_ffff => 5,
        _ => 9,
    }
}

/// Checks that `bytes` is exactly one item of the deterministic profile.
///
/// # Errors
/// The first violation of the profile, with its offset.
pub fn check_canonical(bytes: &[u8]) -> Result<(), CodecError> {
    CborValidator::validate_and_detect_extensions(bytes).map(drop)
}

/// Returns the end offset of the first CBOR item, or `None` if the item is incomplete.
///
/// # Errors
/// As [`check_canonical`]. Fails at the first invalid byte, so the caller need not read the rest.
pub(crate) fn find_item_end(bytes: &[u8]) -> Result<Option<usize>, CodecError> {
    let mut walker = CborValidator::new(bytes, None);
    match walker.validate_and_copy_item(0, true) {
        Ok(()) => Ok(Some(walker.offset)),
        Err(CodecError::NotCanonical { fault: CanonicalViolation::Truncated, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Validates one item and returns it without extension entries. Copies only if there are any.
fn check_and_strip_extensions(bytes: &[u8]) -> Result<Cow<'_, [u8]>, CodecError> {
    if !CborValidator::validate_and_detect_extensions(bytes)? {
        return Ok(Cow::Borrowed(bytes));
    }
    let mut walker = CborValidator::new(bytes, Some(Vec::with_capacity(bytes.len())));
    walker.validate_and_copy_item(0, true)?;
    Ok(Cow::Owned(walker.out.unwrap_or_default()))
}

struct CborValidator<'a> {
    input: &'a [u8],
    offset: usize,
    items: usize,
    has_extensions: bool,
    /// The input without extension entries, if the caller requested a copy.
    out: Option<Vec<u8>>,
}

const MAJOR_UNSIGNED: u8 = 0;
const MAJOR_BYTES: u8 = 2;
const MAJOR_TEXT: u8 = 3;
const MAJOR_ARRAY: u8 = 4;
const MAJOR_MAP: u8 = 5;
const MAJOR_TAG: u8 = 6;
const MAJOR_SIMPLE: u8 = 7;
const INFO_INDEFINITE: u8 = 31;
const SIMPLE_FALSE_TRUE_NULL: std::ops::RangeInclusive<u8> = 20..=22;

impl<'a> CborValidator<'a> {
    fn new(input: &'a [u8], out: Option<Vec<u8>>) -> Self {
        Self { input, offset: 0, items: 0, has_extensions: false, out }
    }

    /// Validates that `bytes` is exactly one item, and returns whether it has extension entries.
    fn validate_and_detect_extensions(bytes: &'a [u8]) -> Result<bool, CodecError> {
        let mut walker = Self::new(bytes, None);
        walker.validate_and_copy_item(0, true)?;
        if walker.offset != bytes.len() {
            return Err(walker.not_canonical_error(CanonicalViolation::TrailingBytes));
        }
        Ok(walker.has_extensions)
    }

    /// Checks that the next CBOR item, with everything nested in it, is canonical and within the limits.
    ///
    /// Canonical means that each value has only one encoding, which hashes and signatures rely on. The validator
    /// can also copy its input without the optional extension fields. `keep` is false inside such a field, and
    /// otherwise the item is appended to that copy.
    fn validate_and_copy_item(&mut self, depth: usize, keep: bool) -> Result<(), CodecError> {
        // Bound the recursion and the work that hostile input can cause. The depth includes the outermost item and
        // the innermost scalar.
        if depth >= NESTING_DEPTH_MAX {
            return Err(self.not_canonical_error(CanonicalViolation::Depth));
        }
        self.items += 1;
        if self.items > CBOR_ITEMS_MAX {
            return Err(self.not_canonical_error(CanonicalViolation::Items));
        }

        // The head gives the item's type and a number: its value, its length in bytes, or its count of members.
        let start = self.offset;
        let (major, argument) = self.read_head()?;
        match major {
            MAJOR_BYTES | MAJOR_TEXT => {
                self.read_and_validate_string(major, argument)?;
                self.copy_input_if_kept(start, keep);
            }
            MAJOR_ARRAY => {
                // Copy only the array's head. Each member copies itself.
                self.copy_input_if_kept(start, keep);
                for _ in 0..argument {
                    self.validate_and_copy_item(depth + 1, keep)?;
                }
            }
            MAJOR_MAP => self.validate_and_copy_map(argument, depth, keep)?,

            // The protocol uses no CBOR tags.
            MAJOR_TAG => return Err(self.not_canonical_error(CanonicalViolation::Tag)),
            // Integers and simple values consist of their head.
            _ => self.copy_input_if_kept(start, keep),
        }

        Ok(())
    }

    /// Reads past the `len` bytes of a byte string or text string. Text must be UTF-8.
    fn read_and_validate_string(&mut self, major: u8, len: u64) -> Result<(), CodecError> {
        let body = self.read_bytes(len)?;
        if major == MAJOR_TEXT && std::str::from_utf8(body).is_err() {
            return Err(self.not_canonical_error(CanonicalViolation::Utf8));
        }
        Ok(())
    }

    /// Checks the entries of a CBOR map whose head was just read. Keys must be strictly ascending unsigned
    /// integers.
    ///
    /// If `keep` is set and the caller asked for a copy, the map is appended to the output without its extension
    /// entries.
    fn validate_and_copy_map(&mut self, entries: u64, depth: usize, keep: bool) -> Result<(), CodecError> {
        // The map's length must exclude stripped entries, so collect the entries before writing it.
        let earlier_output = self.out.as_mut().map(std::mem::take);
        let copied_count = self.validate_and_copy_map_entries(entries, depth, keep)?;

        let copied_entries = std::mem::replace(&mut self.out, earlier_output);
        if keep
            && let Some(out) = &mut self.out
            && let Some(copied_entries) = copied_entries
        {
            Encoder::new(&mut *out).map(copied_count).expect("writing to a Vec cannot fail");
            out.extend_from_slice(&copied_entries);
        }
        Ok(())
    }

    /// Checks each key and value of a map. Returns how many entries belong in the copy.
    fn validate_and_copy_map_entries(&mut self, entries: u64, depth: usize, keep: bool) -> Result<u64, CodecError> {
        let mut copied_count = 0;
        let mut last_key = None;
        for _ in 0..entries {
            let key_start = self.offset;
            let key = self.read_map_key(last_key)?;
            last_key = Some(key);

            // Extensions are validated like any other entry, but not copied.
            let keep_entry = keep && key < EXTENSION_KEY_MIN;
            self.has_extensions |= !keep_entry;
            self.copy_input_if_kept(key_start, keep_entry);
            self.validate_and_copy_item(depth + 1, keep_entry)?;
            copied_count += u64::from(keep_entry);
        }
        Ok(copied_count)
    }

    /// Reads a map key, which must be an unsigned integer above `last_key`.
    #[inline]
    fn read_map_key(&mut self, last_key: Option<u64>) -> Result<u64, CodecError> {
        let (major, key) = self.read_head()?;
        if major != MAJOR_UNSIGNED {
            return Err(self.not_canonical_error(CanonicalViolation::KeyType));
        }
        if last_key.is_some_and(|last| last >= key) {
            return Err(self.not_canonical_error(CanonicalViolation::KeyOrder));
        }
        Ok(key)
    }

    /// Reads the head of a CBOR item (RFC 8949 section 3), and returns its major type and argument. The argument of
    /// a simple value is that value.
    #[inline]
    fn read_head(&mut self) -> Result<(u8, u64), CodecError> {
        let first =
            *self.input.get(self.offset).ok_or_else(|| self.not_canonical_error(CanonicalViolation::Truncated))?;
        let major = first >> 5;
        let info = first & 0x1f;

        // Most heads are one byte that holds the number itself.
        if info < 24 && major != MAJOR_SIMPLE {
            self.offset += 1;
            return Ok((major, u64::from(info)));
        }

        let argument = if major == MAJOR_SIMPLE { self.read_simple_value(info)? } else { self.read_argument(info)? };
        Ok((major, argument))
    }

    /// Reads a simple value. Only `false`, `true` and `null` are allowed, and no floats.
    fn read_simple_value(&mut self, info: u8) -> Result<u64, CodecError> {
        if info == INFO_INDEFINITE {
            return Err(self.not_canonical_error(CanonicalViolation::Indefinite));
        }
        if !SIMPLE_FALSE_TRUE_NULL.contains(&info) {
            return Err(self.not_canonical_error(CanonicalViolation::Simple));
        }

        self.offset += 1;
        Ok(u64::from(info))
    }

    /// Reads the number (the "argument") in the head of a CBOR item, and advances past the head.
    ///
    /// The number is an integer's value, or the length of a string, array or map. `info` is the low five bits of
    /// the head's first byte, and says where to find it (RFC 8949 section 3).
    #[inline(never)]
    fn read_argument(&mut self, info: u8) -> Result<u64, CodecError> {
        // 24, 25, 26 and 27 mean that the number follows in 1, 2, 4 or 8 bytes.
        let width = match info {
            24..=27 => 1usize << (info - 24),
            INFO_INDEFINITE => return Err(self.not_canonical_error(CanonicalViolation::Indefinite)),
            _ => return Err(self.not_canonical_error(CanonicalViolation::Reserved)),
        };

        // Skip the first byte, and read the following ones in big-endian order.
        let start = self.offset + 1;
        let Some(argument_bytes) = self.input.get(start..start + width) else {
            return Err(CodecError::NotCanonical { offset: start, fault: CanonicalViolation::Truncated });
        };
        let argument = argument_bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));

        // Only the shortest form is accepted, so that each value has one encoding.
        if 1 + width != cbor_head_len(argument) {
            return Err(self.not_canonical_error(CanonicalViolation::NotShortest));
        }

        self.offset += 1 + width;
        Ok(argument)
    }

    fn read_bytes(&mut self, len: u64) -> Result<&[u8], CodecError> {
        let end = usize::try_from(len).ok().and_then(|len| self.offset.checked_add(len));
        let body = end.and_then(|end| self.input.get(self.offset..end));
        let body = body.ok_or_else(|| self.not_canonical_error(CanonicalViolation::Truncated))?;
        self.offset += body.len();
        Ok(body)
    }

    fn copy_input_if_kept(&mut self, start: usize, keep: bool) {
        if keep
            && let Some(out) = &mut self.out
            && let Some(bytes) = self.input.get(start..self.offset)
        {
            out.extend_from_slice(bytes);
        }
    }

    fn not_canonical_error(&self, fault: CanonicalViolation) -> CodecError {
        CodecError::NotCanonical { offset: self.offset, fault }
    }
}
