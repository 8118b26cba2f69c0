//! The parser: one pass over a slice, borrowed tokens, recursion bounded by the depth limit.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_protocol::limits::{ATTRIBUTES_MAX, NESTING_DEPTH_MAX, OBJECT_BYTES_MAX};

use crate::values::error::{JsonError, JsonErrorKind, KEYS_MAX};

/// A JSON value with the exact text that it was written as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value<'a> {
    /// Its text, without surrounding white space.
    pub raw: &'a str,
    /// Its structure.
    pub kind: Kind<'a>,
}

/// The structure of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// Null, a boolean, a number or a string: `raw` says which.
    Scalar,
    /// Members in order.
    Array(Vec<Value<'a>>),
    /// A lazily parsed array, produced only by [`parse_large`]. See [`Value::members`].
    Long(LongArray<'a>),
    /// Members in order, keys decoded and distinct.
    Object(Vec<(Cow<'a, str>, Value<'a>)>),
}

impl<'a> Value<'a> {
    /// Member of an object by key.
    pub fn get(&self, key: &str) -> Option<&Value<'a>> {
        let Kind::Object(members) = &self.kind else { return None };
        members.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The members of an array; empty for other values.
    pub fn members(&self) -> impl Iterator<Item = Cow<'_, Value<'a>>> {
        let (ready, mut parser) = match &self.kind {
            Kind::Array(members) => (members.as_slice(), Parser::new("", 0)),
            // The number of keys was checked when the array was first parsed.
            Kind::Long(array) => (
                &[][..],
                Parser { values_kept: 0, keys_max: usize::MAX, ..Parser::new(array.inside, array.long_levels) },
            ),
            _ => (&[][..], Parser::new("", 0)),
        };
        ready.iter().map(Cow::Borrowed).chain(std::iter::from_fn(move || parser.next_member().map(Cow::Owned)))
    }

    pub fn fields(&self) -> impl Iterator<Item = (&str, &Value<'a>)> {
        let fields = if let Kind::Object(fields) = &self.kind { fields.as_slice() } else { &[] };
        fields.iter().map(|(key, value)| (key.as_ref(), value))
    }

    /// All keys and decoded strings inside the value, in order and separated by spaces.
    pub(crate) fn join_keys_and_texts(&self) -> String {
        let fields = self.fields().map(|(key, value)| format!("{key} {}", value.join_keys_and_texts()));
        let members = self.members().map(|member| member.join_keys_and_texts());
        Vec::from_iter(self.text().map(Cow::into_owned).into_iter().chain(fields).chain(members)).join(" ")
    }

    /// The members of an array that is not [long](Kind::Long).
    pub fn as_slice(&self) -> Option<&[Value<'a>]> {
        if let Kind::Array(members) = &self.kind { Some(members) } else { None }
    }

    /// The decoded string under a key.
    pub fn text_at(&self, key: &str) -> Option<Cow<'a, str>> {
        self.get(key)?.text()
    }

    /// Whether the string under a key is `text`.
    pub fn has_text(&self, key: &str, text: &str) -> bool {
        self.text_at(key).is_some_and(|stated| stated == text)
    }

    /// The members of the array under a key; none if there is no such array.
    pub fn members_at<'v>(&'v self, key: &str) -> impl Iterator<Item = Cow<'v, Value<'a>>> + use<'v, 'a> {
        self.get(key).into_iter().flat_map(Value::members)
    }

    pub fn is_object(&self) -> bool {
        matches!(self.kind, Kind::Object(_))
    }

    pub fn is_array(&self) -> bool {
        matches!(self.kind, Kind::Array(_) | Kind::Long(_))
    }

    /// Decoded text of a string.
    pub fn text(&self) -> Option<Cow<'a, str>> {
        if matches!(self.kind, Kind::Scalar) { decode_string(self.raw) } else { None }
    }

    /// Text of a string, or the token of a number: formats mix the two freely.
    pub fn text_or_number(&self) -> Option<Cow<'a, str>> {
        match (&self.kind, self.raw.as_bytes().first()) {
            (Kind::Scalar, Some(b'-' | b'0'..=b'9')) => Some(Cow::Borrowed(self.raw)),
            _ => self.text(),
        }
    }
}

/// Where a token of a parsed text starts in that text.
pub(crate) fn find_token_offset(text: &[u8], token: &str) -> usize {
    token.as_ptr().addr().saturating_sub(text.as_ptr().addr())
}

/// An array whose members are parsed again on each use, because the parsed tree would be many times the size of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongArray<'a> {
    /// The already validated text between the brackets.
    inside: &'a str,
    /// Remaining levels of nested long arrays.
    long_levels: u8,
}

/// Arrays up to this size always keep their parsed members.
const ARRAY_BYTES_KEPT: usize = 64 << 10;
/// A document up to this size keeps all of its first [`VALUES_KEPT`] values, so that most documents are read once.
const DOCUMENT_BYTES_KEPT: usize = 8 << 20;
/// The number of parsed values kept in memory: about 30 MB as a tree.
const VALUES_KEPT: usize = 1 << 18;
/// Maximum nesting of long arrays, such as events and their attributes. Each level parses its contents once more.
const LONG_LEVELS_MAX: u8 = 2;
/// Up to this many keys, duplicates are found by linear search. Most objects have fewer.
const KEYS_SCANNED: usize = 24;

/// Minimum size of a text counted in `bytes_parsed`. Counting single tokens would only cause contention between threads.
const COUNTED_BYTES_MIN: usize = 256;

static BYTES_PARSED: AtomicU64 = AtomicU64::new(0);

/// Bytes of JSON documents that this process has parsed. A long array counts each time that it is read.
pub fn bytes_parsed() -> u64 {
    BYTES_PARSED.load(Ordering::Relaxed)
}

/// Parses one document.
///
/// # Errors
/// The first violation of strict JSON, with its byte offset.
pub fn parse(bytes: &[u8]) -> Result<Value<'_>, JsonError> {
    parse_document(bytes, 0)
}

/// Parses one document that may have millions of values: the members of long arrays are checked, and not kept.
///
/// # Errors
/// As [`parse`].
pub fn parse_large(bytes: &[u8]) -> Result<Value<'_>, JsonError> {
    parse_document(bytes, LONG_LEVELS_MAX)
}

/// Parses documents that follow each other, as in JSON Lines or concatenated files, each like [`parse_large`].
///
/// # Errors
/// As [`parse`]. The sequence ends with its first error.
pub fn parse_sequence(bytes: &[u8]) -> Result<impl Iterator<Item = Result<Value<'_>, JsonError>>, JsonError> {
    parse_sequence_with_key_limit(bytes, KEYS_MAX)
}

/// Like [`parse_sequence`], for feeds that have a key for each record. Only the number of values limits an object, so the
/// caller must walk its members rather than look each one up.
pub(crate) fn parse_record_sequence(
    bytes: &[u8],
) -> Result<impl Iterator<Item = Result<Value<'_>, JsonError>>, JsonError> {
    parse_sequence_with_key_limit(bytes, usize::MAX)
}

fn parse_sequence_with_key_limit(
    bytes: &[u8],
    keys_max: usize,
) -> Result<impl Iterator<Item = Result<Value<'_>, JsonError>>, JsonError> {
    let mut parser = Parser { keys_max, ..Parser::new(validate_size_and_encoding(bytes)?, LONG_LEVELS_MAX) };
    Ok(std::iter::from_fn(move || {
        parser.skip_space();
        // Each concatenated file may have its own byte order mark.
        if parser.bytes.get(parser.offset..)?.starts_with(BYTE_ORDER_MARK) {
            parser.offset += BYTE_ORDER_MARK.len();
            parser.skip_space();
        }
        parser.peek()?;
        let value = parser.parse_value(0);
        if value.is_err() {
            parser.offset = parser.bytes.len();
        }
        Some(value)
    }))
}

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

fn validate_size_and_encoding(bytes: &[u8]) -> Result<&str, JsonError> {
    if bytes.len() as u64 > OBJECT_BYTES_MAX {
        return Err(JsonError { offset: bytes.len(), fault: JsonErrorKind::TooLarge });
    }
    if bytes.starts_with(BYTE_ORDER_MARK) {
        return Err(JsonError { offset: 0, fault: JsonErrorKind::ByteOrderMark });
    }
    std::str::from_utf8(bytes).map_err(|error| JsonError { offset: error.valid_up_to(), fault: JsonErrorKind::Utf8 })
}

fn parse_document(bytes: &[u8], long_levels: u8) -> Result<Value<'_>, JsonError> {
    let mut parser = Parser::new(validate_size_and_encoding(bytes)?, long_levels);
    let value = parser.parse_value(0)?;
    parser.skip_space();
    if parser.peek().is_none() { Ok(value) } else { Err(parser.error_at_current_offset(JsonErrorKind::Trailing)) }
}

/// The decoded key of an object's member.
type Key<'a> = Cow<'a, str>;

struct Parser<'a> {
    text: &'a str,
    bytes: &'a [u8],
    offset: usize,
    values: usize,
    /// Levels of long arrays whose members are not kept.
    long_levels: u8,
    /// No array is treated as long until this many values have been parsed.
    values_kept: usize,
    keys_max: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, long_levels: u8) -> Self {
        if text.len() >= COUNTED_BYTES_MIN {
            BYTES_PARSED.fetch_add(text.len() as u64, Ordering::Relaxed);
        }
        let values_kept = if text.len() <= DOCUMENT_BYTES_KEPT { VALUES_KEPT } else { 0 };
        Self { text, bytes: text.as_bytes(), offset: 0, values: 0, long_levels, values_kept, keys_max: KEYS_MAX }
    }

    /// The next member of an array whose text was read before.
    fn next_member(&mut self) -> Option<Value<'a>> {
        self.skip_space();
        self.consume_byte_if_next(b',');
        self.skip_space();
        self.peek()?;
        self.values = 0;
        Some(self.parse_value(0).expect("the array was validated when it was first parsed"))
    }

    fn parse_value(&mut self, depth: usize) -> Result<Value<'a>, JsonError> {
        self.skip_space();
        self.values += 1;
        if self.values > ATTRIBUTES_MAX {
            return Err(self.error_at_current_offset(JsonErrorKind::Count));
        }
        let start = self.offset;
        let kind = match self.peek() {
            None => return Err(self.error_at_current_offset(JsonErrorKind::End)),
            Some(b'{') => Kind::Object(self.parse_object(depth)?),
            Some(b'[') => self.parse_array(depth)?,
            Some(b'"') => self.skip_string().map(|_| Kind::Scalar)?,
            Some(b'-' | b'0'..=b'9') => self.skip_number().map(|()| Kind::Scalar)?,
            Some(_) => self.skip_literal().map(|()| Kind::Scalar)?,
        };
        Ok(Value { raw: self.text_consumed_since_offset(start), kind })
    }

    /// Parses the JSON object at the current position, and returns its members in order. Refuses more than
    /// `keys_max` members, and duplicate keys, since parsers disagree on which of the two values counts.
    fn parse_object(&mut self, depth: usize) -> Result<Vec<(Cow<'a, str>, Value<'a>)>, JsonError> {
        // Check the nesting limit, and step over the `{`.
        self.enter_container(depth)?;
        let mut members = Vec::new();
        let mut later_keys = BTreeSet::new();

        self.skip_space();
        if self.consume_byte_if_next(b'}') {
            return Ok(members);
        }

        loop {
            self.skip_space();
            if members.len() == self.keys_max {
                return Err(self.error_at_current_offset(JsonErrorKind::Keys));
            }

            let start = self.offset;
            let key = self.parse_key()?;
            if !record_key_if_new(&key, &members, &mut later_keys) {
                return Err(JsonError { offset: start, fault: JsonErrorKind::DuplicateKey });
            }

            self.skip_space();
            self.expect_byte(b':')?;
            members.push((key, self.parse_value(depth + 1)?));

            if self.consume_end_or_comma(b'}')? {
                return Ok(members);
            }
        }
    }

    /// Consumes what follows a member: the `closing` bracket or a comma. Returns whether the container has ended.
    fn consume_end_or_comma(&mut self, closing: u8) -> Result<bool, JsonError> {
        self.skip_space();
        if self.consume_byte_if_next(closing) {
            return Ok(true);
        }
        self.expect_byte(b',')?;
        Ok(false)
    }

    /// Parses the key at the current position. It is copied only if it has escapes.
    fn parse_key(&mut self) -> Result<Cow<'a, str>, JsonError> {
        if self.peek() != Some(b'"') {
            return Err(self.unexpected_input_error());
        }

        let start = self.offset;
        let has_escape = self.skip_string()?;
        let key = if has_escape {
            decode_string(self.text_consumed_since_offset(start))
        } else {
            self.text.get(start + 1..self.offset - 1).map(Cow::Borrowed)
        };
        key.ok_or(JsonError { offset: start, fault: JsonErrorKind::Escape })
    }

    /// Parses the JSON array at the current position, and validates every member. A short array is returned with
    /// its parsed members. Of a long one, such as the attributes of a huge event, only the text is kept
    /// (`Kind::Long`), and its members are parsed again one by one when they are needed.
    fn parse_array(&mut self, depth: usize) -> Result<Kind<'a>, JsonError> {
        // Check the nesting limit, and step over the `[`.
        self.enter_container(depth)?;
        let start = self.offset;
        let mut members = Vec::new();

        self.skip_space();
        if self.consume_byte_if_next(b']') {
            return Ok(Kind::Array(members));
        }

        loop {
            let member = self.parse_value(depth + 1)?;

            // Parsed members take many times the memory of their text, so drop them once the array proves long.
            if self.is_long_array(start) {
                drop((member, members));
                return self.validate_rest_of_array(start, depth).map(Kind::Long);
            }

            members.push(member);
            if self.consume_end_or_comma(b']')? {
                return Ok(Kind::Array(members));
            }
        }
    }

    /// Whether the array that began at `start` is too long to keep its members. That needs a document with many
    /// values, and `long_levels` limits how deeply long arrays may nest.
    fn is_long_array(&self, start: usize) -> bool {
        self.long_levels > 0 && self.values > self.values_kept && self.offset - start > ARRAY_BYTES_KEPT
    }

    /// Validates the remaining members of the array that began at `start`, and keeps only its text.
    fn validate_rest_of_array(&mut self, start: usize, depth: usize) -> Result<LongArray<'a>, JsonError> {
        loop {
            let inside = self.text_consumed_since_offset(start);
            if self.consume_end_or_comma(b']')? {
                return Ok(LongArray { inside, long_levels: self.long_levels - 1 });
            }
            self.parse_value(depth + 1)?;
        }
    }

    fn enter_container(&mut self, depth: usize) -> Result<(), JsonError> {
        if depth >= NESTING_DEPTH_MAX {
            return Err(self.error_at_current_offset(JsonErrorKind::Depth));
        }
        self.offset += 1;
        Ok(())
    }

    /// Skips the string at the current position. Returns whether it contains an escape.
    fn skip_string(&mut self) -> Result<bool, JsonError> {
        self.offset += 1;
        let mut has_escape = false;
        loop {
            self.offset += count_leading_unescaped_string_bytes(self.bytes.get(self.offset..).unwrap_or_default());
            match self.peek() {
                None => return Err(self.error_at_current_offset(JsonErrorKind::End)),
                Some(b'"') => {
                    self.offset += 1;
                    return Ok(has_escape);
                }
                Some(b'\\') => {
                    self.skip_escape()?;
                    has_escape = true;
                }
                Some(_) => return Err(self.error_at_current_offset(JsonErrorKind::Control)),
            }
        }
    }

    fn skip_escape(&mut self) -> Result<(), JsonError> {
        let start = self.offset;
        self.offset += 1;
        match self.peek() {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.offset += 1;
                Ok(())
            }
            Some(b'u') => match self.parse_code_unit()? {
                0xdc00..=0xdfff => Err(JsonError { offset: start, fault: JsonErrorKind::Surrogate }),
                0xd800..=0xdbff => self.expect_low_surrogate(start),
                _ => Ok(()),
            },
            Some(_) => Err(JsonError { offset: start, fault: JsonErrorKind::Escape }),
            None => Err(self.error_at_current_offset(JsonErrorKind::End)),
        }
    }

    fn expect_low_surrogate(&mut self, start: usize) -> Result<(), JsonError> {
        let lone = JsonError { offset: start, fault: JsonErrorKind::Surrogate };
        let is_escape = self.consume_byte_if_next(b'\\') && self.peek() == Some(b'u');
        if is_escape && matches!(self.parse_code_unit()?, 0xdc00..=0xdfff) { Ok(()) } else { Err(lone) }
    }

    /// Reads the `u` at the current position and the four hex digits after it.
    fn parse_code_unit(&mut self) -> Result<u16, JsonError> {
        self.offset += 1;
        let mut unit = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            unit = unit << 4 | digit.ok_or_else(|| self.error_at_current_offset(JsonErrorKind::Escape))? as u16;
            self.offset += 1;
        }
        Ok(unit)
    }

    /// Steps over the JSON number at the current position, such as `-12.5e+3`, and checks it against the grammar of
    /// RFC 8259, section 6. The number is not converted, so it keeps its exact spelling and precision.
    fn skip_number(&mut self) -> Result<(), JsonError> {
        // Build the error first, so that it points at the start of the number.
        let malformed = self.error_at_current_offset(JsonErrorKind::Number);

        // The integer part is a single zero, or digits that do not begin with one.
        self.consume_byte_if_next(b'-');
        if !self.consume_byte_if_next(b'0') && self.skip_digits() == 0 {
            return Err(malformed);
        }

        // The fraction and the exponent are optional, but each needs a digit.
        if self.consume_byte_if_next(b'.') && self.skip_digits() == 0 {
            return Err(malformed);
        }
        if self.consume_byte_if_next(b'e') || self.consume_byte_if_next(b'E') {
            if !self.consume_byte_if_next(b'+') {
                self.consume_byte_if_next(b'-');
            }
            if self.skip_digits() == 0 {
                return Err(malformed);
            }
        }

        // Report `01` or `1.2.3` as a malformed number, not as a number with something after it.
        match self.peek() {
            Some(b'0'..=b'9' | b'.' | b'+' | b'-' | b'e' | b'E') => Err(malformed),
            _ => Ok(()),
        }
    }

    fn skip_digits(&mut self) -> usize {
        let start = self.offset;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.offset += 1;
        }
        self.offset - start
    }

    fn skip_literal(&mut self) -> Result<(), JsonError> {
        let rest = self.bytes.get(self.offset..).unwrap_or_default();
        let word = [b"true".as_slice(), b"false", b"null"].into_iter().find(|word| rest.starts_with(word));
        self.offset += word.ok_or_else(|| self.unexpected_input_error())?.len();
        Ok(())
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.offset += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.offset).copied()
    }

    fn consume_byte_if_next(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.offset += usize::from(found);
        found
    }

    fn expect_byte(&mut self, byte: u8) -> Result<(), JsonError> {
        if self.consume_byte_if_next(byte) { Ok(()) } else { Err(self.unexpected_input_error()) }
    }

    /// Tokens start and end at ASCII characters, so the range is always on character boundaries.
    fn text_consumed_since_offset(&self, start: usize) -> &'a str {
        self.text.get(start..self.offset).unwrap_or_default()
    }

    fn unexpected_input_error(&self) -> JsonError {
        self.error_at_current_offset(if self.peek().is_none() { JsonErrorKind::End } else { JsonErrorKind::Unexpected })
    }

    fn error_at_current_offset(&self, fault: JsonErrorKind) -> JsonError {
        JsonError { offset: self.offset, fault }
    }
}

/// Returns whether `key` is new among an object's `members`. Most objects are small, so the first keys are compared
/// one by one, and only later ones are recorded in `later_keys`.
fn record_key_if_new<'a>(key: &Key<'a>, members: &[(Key<'a>, Value<'a>)], later_keys: &mut BTreeSet<Key<'a>>) -> bool {
    let is_among_first = members.iter().take(KEYS_SCANNED).any(|(known, _)| known == key);
    !is_among_first && (members.len() < KEYS_SCANNED || later_keys.insert(key.clone()))
}

/// The number of bytes before the first quote, backslash or control character. Tests eight at a time.
fn count_leading_unescaped_string_bytes(text: &[u8]) -> usize {
    const ONES: u64 = u64::from_le_bytes([1; 8]);
    // Sets the high bit of the first byte below `limit`. Later bytes may be flagged wrongly.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
    let (words, rest) = text.as_chunks::<8>();
    for (number, word) in words.iter().map(|word| u64::from_le_bytes(*word)).enumerate() {
        let found = equal(word, b'"') | equal(word, b'\\') | below(word, 0x20);
        if found != 0 {
            return number * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + rest.iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0..=0x1f)).count()
}

/// Whether the inside of a string token is its text: it has no quote, escape or control character.
pub(crate) fn is_unescaped(inside: &str) -> bool {
    count_leading_unescaped_string_bytes(inside.as_bytes()) == inside.len()
}

fn decode_string(raw: &str) -> Option<Cow<'_, str>> {
    let inner = raw.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') { serde_json::from_str(raw).ok().map(Cow::Owned) } else { Some(Cow::Borrowed(inner)) }
}

/// The brackets, commas and colons outside the strings of a JSON text. Does not validate the text.
///
/// Memory use can be estimated from them before parsing.
pub fn marks(json: &[u8]) -> impl Iterator<Item = u8> {
    let mut is_text = false;
    let mut is_escaped = false;
    json.iter().copied().filter(move |byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_text,
            b'"' => is_text = !is_text,
            _ => return !is_text && b"[]{},:".contains(byte),
        }
        false
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_is_scanned_up_to_its_first_special_byte() {
        for (at, byte) in (0..20).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut text = [b'a'; 20];
            text[at] = byte;
            let expected = if matches!(byte, b'"' | b'\\' | 0..=0x1f) { at } else { text.len() };
            assert_eq!(count_leading_unescaped_string_bytes(&text), expected, "{at}, {byte}");
        }
    }

    #[test]
    fn members_are_kept_within_both_limits_and_the_same_beyond_them() {
        for (count, padding, is_kept) in
            [(VALUES_KEPT - 1, 0, true), (VALUES_KEPT, 0, false), (ARRAY_BYTES_KEPT, DOCUMENT_BYTES_KEPT, false)]
        {
            let text = format!("[{}]{}", vec!["7"; count].join(","), " ".repeat(padding));
            let before = bytes_parsed();
            let value = parse_large(text.as_bytes()).unwrap();
            assert!(bytes_parsed() >= before + text.len() as u64);
            assert_eq!(matches!(value.kind, Kind::Array(_)), is_kept, "{count}");
            assert_eq!(value.members().filter(|member| member.raw == "7").count(), count);
        }
    }
}
