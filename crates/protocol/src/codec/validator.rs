//! Checks bytes against the deterministic CBOR profile, and strips their extension entries.

use std::borrow::Cow;

use super::error::{CanonicalViolation, CodecError};
use crate::limits::{CBOR_ITEMS_MAX, EXTENSION_KEY_MIN, NESTING_DEPTH_MAX};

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
pub(super) fn check_and_strip_extensions(bytes: &[u8]) -> Result<Cow<'_, [u8]>, CodecError> {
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
            minicbor::Encoder::new(&mut *out).map(copied_count).expect("writing to a Vec cannot fail");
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
    fn read_head(&mut self) -> Result<(u8, u64), CodecError> {
        let first =
            *self.input.get(self.offset).ok_or_else(|| self.not_canonical_error(CanonicalViolation::Truncated))?;
        let major = first >> 5;
        let info = first & 0x1f;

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
    fn read_argument(&mut self, info: u8) -> Result<u64, CodecError> {
        // An `info` of up to 23 is the number itself. 24, 25, 26 and 27 mean that it follows in 1, 2, 4 or 8 bytes.
        let width = match info {
            0..=23 => 0,
            24..=27 => 1usize << (info - 24),
            INFO_INDEFINITE => return Err(self.not_canonical_error(CanonicalViolation::Indefinite)),
            _ => return Err(self.not_canonical_error(CanonicalViolation::Reserved)),
        };

        // Skip the first byte, and read the following ones in big-endian order.
        let start = self.offset + 1;
        let Some(argument_bytes) = self.input.get(start..start + width) else {
            return Err(CodecError::NotCanonical { offset: start, fault: CanonicalViolation::Truncated });
        };
        let argument = match width {
            0 => u64::from(info),
            _ => argument_bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)),
        };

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
