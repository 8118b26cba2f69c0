//! The parser: one pass over a slice, borrowed tokens, recursion bounded by the depth limit.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cresset_protocol::limits::{ATTRIBUTES_MAX, NESTING_DEPTH_MAX, OBJECT_BYTES_MAX};

use crate::error::{JsonError, JsonFault, KEYS_MAX};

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
    /// A long array, out of [`parse_large`] only: see [`Value::members`].
    Long(LongArray<'a>),
    /// Members in order, keys decoded and distinct.
    Object(Vec<(Cow<'a, str>, Value<'a>)>),
}

impl<'a> Value<'a> {
    /// Member of an object by key.
    pub fn get(&self, key: &str) -> Option<&Value<'a>> {
        match &self.kind {
            Kind::Object(members) => members.iter().find(|(name, _)| name == key).map(|(_, value)| value),
            _ => None,
        }
    }

    /// The members of an array; of anything else none.
    pub fn members(&self) -> impl Iterator<Item = Cow<'_, Value<'a>>> {
        let (ready, mut parser) = match &self.kind {
            Kind::Array(members) => (members.as_slice(), Parser::new("", 0)),
            Kind::Long(array) => (&[][..], Parser::new(array.inside, array.long_levels)),
            _ => (&[][..], Parser::new("", 0)),
        };
        ready.iter().map(Cow::Borrowed).chain(std::iter::from_fn(move || parser.next_member().map(Cow::Owned)))
    }

    /// Decoded text of a string.
    pub fn text(&self) -> Option<Cow<'a, str>> {
        match self.kind {
            Kind::Scalar if self.raw.starts_with('"') => decode_string(self.raw),
            _ => None,
        }
    }

    /// Text of a string, or the token of a number: formats mix the two freely.
    pub fn text_or_number(&self) -> Option<Cow<'a, str>> {
        match (&self.kind, self.raw.as_bytes().first()) {
            (Kind::Scalar, Some(b'-' | b'0'..=b'9')) => Some(Cow::Borrowed(self.raw)),
            _ => self.text(),
        }
    }
}

/// An array whose members are read anew whenever they are needed: all together they would take many times the room of their text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongArray<'a> {
    /// What stands between the brackets. It was read before, so that it is known to be right.
    inside: &'a str,
    /// Levels of long arrays that may still stand in it.
    long_levels: u8,
}

/// Text of an array whose members are kept in any case.
const ARRAY_BYTES_KEPT: usize = 64 << 10;
/// Long arrays within each other: a list of events, and the attributes of one. Each level reads all that is in it once more.
const LONG_LEVELS_MAX: u8 = 2;
/// So many keys of an object are compared one by one with the next; most objects have no more.
const KEYS_SCANNED: usize = 24;

/// Parses one document.
///
/// # Errors
/// The first departure from strict JSON, with its byte offset.
pub fn parse(bytes: &[u8]) -> Result<Value<'_>, JsonError> {
    parse_with(bytes, 0)
}

/// Parses one document that may have millions of values: the members of long arrays are checked, and not kept.
///
/// # Errors
/// As [`parse`].
pub fn parse_large(bytes: &[u8]) -> Result<Value<'_>, JsonError> {
    parse_with(bytes, LONG_LEVELS_MAX)
}

/// Parses documents that follow each other, as in JSON Lines or concatenated files, each like [`parse_large`].
///
/// # Errors
/// As [`parse`]. The sequence ends with its first error.
pub fn parse_sequence(bytes: &[u8]) -> Result<impl Iterator<Item = Result<Value<'_>, JsonError>>, JsonError> {
    let mut parser = Parser::new(text_of(bytes)?, LONG_LEVELS_MAX);
    Ok(std::iter::from_fn(move || {
        parser.skip_space();
        // Each of several files that were concatenated may have brought its own.
        if parser.bytes.get(parser.at..)?.starts_with(BYTE_ORDER_MARK) {
            parser.at += BYTE_ORDER_MARK.len();
            parser.skip_space();
        }
        parser.peek()?;
        let value = parser.value(0);
        if value.is_err() {
            parser.at = parser.bytes.len();
        }
        Some(value)
    }))
}

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

fn text_of(bytes: &[u8]) -> Result<&str, JsonError> {
    if bytes.len() as u64 > OBJECT_BYTES_MAX {
        return Err(JsonError { offset: bytes.len(), fault: JsonFault::TooLarge });
    }
    if bytes.starts_with(BYTE_ORDER_MARK) {
        return Err(JsonError { offset: 0, fault: JsonFault::ByteOrderMark });
    }
    std::str::from_utf8(bytes).map_err(|error| JsonError { offset: error.valid_up_to(), fault: JsonFault::Utf8 })
}

fn parse_with(bytes: &[u8], long_levels: u8) -> Result<Value<'_>, JsonError> {
    let mut parser = Parser::new(text_of(bytes)?, long_levels);
    let value = parser.value(0)?;
    parser.skip_space();
    match parser.peek() {
        None => Ok(value),
        Some(_) => Err(parser.fault(JsonFault::Trailing)),
    }
}

struct Parser<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    values: usize,
    /// Levels of long arrays whose members are not kept.
    long_levels: u8,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, long_levels: u8) -> Self {
        Self { text, bytes: text.as_bytes(), at: 0, values: 0, long_levels }
    }

    /// The next member of an array whose text was read before.
    fn next_member(&mut self) -> Option<Value<'a>> {
        self.skip_space();
        self.take_if(b',');
        self.skip_space();
        self.peek()?;
        self.values = 0;
        Some(self.value(0).expect("an array is read again as it was read first"))
    }

    fn value(&mut self, depth: usize) -> Result<Value<'a>, JsonError> {
        self.skip_space();
        self.values += 1;
        if self.values > ATTRIBUTES_MAX {
            return Err(self.fault(JsonFault::Count));
        }
        let start = self.at;
        let kind = match self.peek() {
            None => return Err(self.fault(JsonFault::End)),
            Some(b'{') => Kind::Object(self.object(depth)?),
            Some(b'[') => self.array(depth)?,
            Some(b'"') => {
                self.string()?;
                Kind::Scalar
            }
            Some(b'-' | b'0'..=b'9') => {
                self.number()?;
                Kind::Scalar
            }
            Some(_) => {
                self.word()?;
                Kind::Scalar
            }
        };
        Ok(Value { raw: self.since(start), kind })
    }

    fn object(&mut self, depth: usize) -> Result<Vec<(Cow<'a, str>, Value<'a>)>, JsonError> {
        self.open(depth)?;
        let mut members = Vec::new();
        let mut seen = BTreeSet::new();
        self.skip_space();
        if self.take_if(b'}') {
            return Ok(members);
        }
        loop {
            self.skip_space();
            if members.len() == KEYS_MAX {
                return Err(self.fault(JsonFault::Keys));
            }
            if self.peek() != Some(b'"') {
                return Err(self.unexpected());
            }
            let start = self.at;
            self.string()?;
            let key = decode_string(self.since(start)).ok_or(JsonError { offset: start, fault: JsonFault::Escape })?;
            let is_among_first = members.iter().take(KEYS_SCANNED).any(|(known, _)| *known == key);
            if is_among_first || (members.len() >= KEYS_SCANNED && !seen.insert(key.clone())) {
                return Err(JsonError { offset: start, fault: JsonFault::DuplicateKey });
            }
            self.skip_space();
            self.expect(b':')?;
            members.push((key, self.value(depth + 1)?));
            self.skip_space();
            if self.take_if(b'}') {
                return Ok(members);
            }
            self.expect(b',')?;
        }
    }

    fn array(&mut self, depth: usize) -> Result<Kind<'a>, JsonError> {
        self.open(depth)?;
        let (start, mut members) = (self.at, Vec::new());
        self.skip_space();
        if self.take_if(b']') {
            return Ok(Kind::Array(members));
        }
        loop {
            let member = self.value(depth + 1)?;
            let is_long = self.long_levels > 0 && self.at - start > ARRAY_BYTES_KEPT;
            if is_long {
                members = Vec::new();
            } else {
                members.push(member);
            }
            let inside = self.since(start);
            self.skip_space();
            if self.take_if(b']') {
                return Ok(if is_long {
                    Kind::Long(LongArray { inside, long_levels: self.long_levels - 1 })
                } else {
                    Kind::Array(members)
                });
            }
            self.expect(b',')?;
        }
    }

    fn open(&mut self, depth: usize) -> Result<(), JsonError> {
        if depth >= NESTING_DEPTH_MAX {
            return Err(self.fault(JsonFault::Depth));
        }
        self.at += 1;
        Ok(())
    }

    /// Passes over a string that starts here.
    fn string(&mut self) -> Result<(), JsonError> {
        self.at += 1;
        loop {
            match self.peek() {
                None => return Err(self.fault(JsonFault::End)),
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => self.escape()?,
                Some(0..=0x1f) => return Err(self.fault(JsonFault::Control)),
                Some(_) => {
                    let rest = self.bytes.get(self.at..).unwrap_or_default();
                    self.at +=
                        rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..=0x1f)).unwrap_or(rest.len());
                }
            }
        }
    }

    fn escape(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        self.at += 1;
        match self.peek() {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.at += 1;
                Ok(())
            }
            Some(b'u') => match self.code_unit()? {
                0xdc00..=0xdfff => Err(JsonError { offset: start, fault: JsonFault::Surrogate }),
                0xd800..=0xdbff => self.low_surrogate(start),
                _ => Ok(()),
            },
            Some(_) => Err(JsonError { offset: start, fault: JsonFault::Escape }),
            None => Err(self.fault(JsonFault::End)),
        }
    }

    fn low_surrogate(&mut self, start: usize) -> Result<(), JsonError> {
        let lone = JsonError { offset: start, fault: JsonFault::Surrogate };
        if !(self.take_if(b'\\') && self.peek() == Some(b'u')) {
            return Err(lone);
        }
        match self.code_unit()? {
            0xdc00..=0xdfff => Ok(()),
            _ => Err(lone),
        }
    }

    /// The four digits after `u`, which stands here.
    fn code_unit(&mut self) -> Result<u16, JsonError> {
        self.at += 1;
        let mut unit = 0;
        for _ in 0..4 {
            let digit = self.peek().and_then(|byte| char::from(byte).to_digit(16));
            unit = unit << 4 | digit.ok_or_else(|| self.fault(JsonFault::Escape))? as u16;
            self.at += 1;
        }
        Ok(unit)
    }

    fn number(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        let malformed = JsonError { offset: start, fault: JsonFault::Number };
        self.take_if(b'-');
        if !self.take_if(b'0') && self.digits() == 0 {
            return Err(malformed);
        }
        if self.take_if(b'.') && self.digits() == 0 {
            return Err(malformed);
        }
        if self.take_if(b'e') || self.take_if(b'E') {
            if !self.take_if(b'+') {
                self.take_if(b'-');
            }
            if self.digits() == 0 {
                return Err(malformed);
            }
        }
        match self.peek() {
            Some(b'0'..=b'9' | b'.' | b'+' | b'-' | b'e' | b'E') => Err(malformed),
            _ => Ok(()),
        }
    }

    fn digits(&mut self) -> usize {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        self.at - start
    }

    fn word(&mut self) -> Result<(), JsonError> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        match [b"true".as_slice(), b"false", b"null"].into_iter().find(|word| rest.starts_with(word)) {
            Some(word) => {
                self.at += word.len();
                Ok(())
            }
            None => Err(self.unexpected()),
        }
    }

    fn skip_space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    fn take_if(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn expect(&mut self, byte: u8) -> Result<(), JsonError> {
        if self.take_if(byte) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Tokens start and end at ASCII characters, so the range is always on character boundaries.
    fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.at).unwrap_or_default()
    }

    fn unexpected(&self) -> JsonError {
        self.fault(if self.peek().is_none() { JsonFault::End } else { JsonFault::Unexpected })
    }

    fn fault(&self, fault: JsonFault) -> JsonError {
        JsonError { offset: self.at, fault }
    }
}

/// Decodes a string token that the parser has already accepted.
fn decode_string(raw: &str) -> Option<Cow<'_, str>> {
    let inner = raw.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') { serde_json::from_str(raw).ok().map(Cow::Owned) } else { Some(Cow::Borrowed(inner)) }
}
