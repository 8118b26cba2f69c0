//! Why a file is refused or a document cannot be parsed or rebuilt, and what a format cannot carry.

use std::collections::BTreeSet;
use std::fmt;
use std::str::Utf8Error;
use std::sync::{Mutex, PoisonError};

use cresset_protocol::limits::{ATTRIBUTES_MAX, NESTING_DEPTH_MAX, OBJECT_BYTES_MAX};
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use thiserror::Error;

/// Maximum keys in a JSON object. Key lookup is linear.
pub(crate) const KEYS_MAX: usize = 1_024;

/// Something that a rebuilt document lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// A description of the missing content, without any values.
    pub what: String,
}

/// An error in parsing a document.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ParseError {
    /// The input is not strict JSON, or exceeds a limit.
    #[error("invalid JSON")]
    Json(#[from] JsonError),
    /// The input is not a document of this format.
    #[error("invalid {format} document: {reason}")]
    NotThisFormat {
        format: &'static str,
        /// What is missing or different.
        reason: &'static str,
    },
    /// Not exactly one object.
    #[error("document holds {0} objects where one is expected")]
    Several(usize),
    /// An object has no valid UUID.
    #[error("{0} has no usable `uuid`")]
    NoUuid(&'static str),
    /// An element, or the whole document, exceeds the memory limits.
    #[error("an element is too large, or its keys are too long")]
    Overfull,
    /// A STIX document exceeds a count limit.
    #[error("more than {max} {what} in one document: divide it into several")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// A label exceeds the length limit.
    #[error("label of {0} bytes is too long")]
    LabelTooLong(usize),
    /// More sharing groups than a marking can hold.
    #[error("the object's marking exceeds a limit")]
    Marking(#[from] cresset_protocol::object::marking::MarkingError),
}

/// An error in rebuilding a document from a view.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RebuildError {
    /// A view of another format.
    #[error("cannot rebuild a view of media type `{0}`")]
    MediaType(String),
    /// A value is neither a JSON scalar nor an empty array or object.
    #[error("value of an attribute is not a JSON scalar")]
    Value(#[from] JsonError),
    #[error("value of an attribute is a non-empty array or object")]
    Container,
    #[error("paths of two attributes contradict each other")]
    Conflict,
    /// A unit with parts of several elements.
    #[error("a unit spans several elements")]
    Astride,
    /// An element has too many units.
    #[error("an element is too large")]
    Overfull,
    /// A number that most readers of JSON cannot hold.
    #[error("a number is out of range")]
    Number,
    #[error("a batch of sightings is too large or has other content")]
    NoSighting,
    #[error("invalid private matching message: {0}")]
    Match(&'static str),
}

/// A JSON parse error and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{fault} at byte {offset}")]
pub struct JsonError {
    /// Byte offset in the document.
    pub offset: usize,
    pub fault: JsonErrorKind,
}

/// The kind of a JSON parse error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum JsonErrorKind {
    /// The document exceeds the object size limit.
    #[error("document exceeds {OBJECT_BYTES_MAX} bytes")]
    TooLarge,
    #[error("byte order mark")]
    ByteOrderMark,
    /// Not UTF-8.
    #[error("invalid UTF-8")]
    Utf8,
    /// The document ends inside a value.
    #[error("unexpected end")]
    End,
    /// An unexpected byte.
    #[error("unexpected character")]
    Unexpected,
    #[error("content after the document")]
    Trailing,
    #[error("malformed number")]
    Number,
    /// A raw control character in a string.
    #[error("control character in a string")]
    Control,
    /// An unknown escape.
    #[error("malformed escape")]
    Escape,
    /// Half a surrogate pair.
    #[error("lone surrogate")]
    Surrogate,
    /// A key that the object already has.
    #[error("duplicate key")]
    DuplicateKey,
    /// Nested too deeply.
    #[error("nested deeper than {NESTING_DEPTH_MAX}")]
    Depth,
    /// Too many values.
    #[error("more than {ATTRIBUTES_MAX} values")]
    Count,
    /// Too many members in one object.
    #[error("more than {KEYS_MAX} keys in one object")]
    Keys,
}

/// Why a file, or a part of it, could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Encode, Decode)]
#[cbor(index_only)]
pub enum ExtractionError {
    /// It needs a password or a key.
    #[error("it is encrypted")]
    #[n(0)]
    Encrypted,
    /// A picture or a scan.
    #[error("it is an image, or has a page without text")]
    #[n(1)]
    Image,
    /// A PDF whose glyphs cannot be mapped to characters.
    #[error("it has a font that does not map to text")]
    #[n(2)]
    Font,
    /// 7z, RAR and the like.
    #[error("it is an archive of a kind that is not opened")]
    #[n(3)]
    Archive,
    /// An attachment, a macro or an embedded object.
    #[error("it has an embedded file that cannot be read")]
    #[n(4)]
    Embedded,
    /// Anything else that is not text.
    #[error("its format cannot be read")]
    #[n(5)]
    Binary,
    /// The file is malformed.
    #[error("it is damaged")]
    #[n(6)]
    Damaged,
    /// It exceeds a limit on size, count or depth.
    #[error("it is too large or nested too deeply to read")]
    #[n(7)]
    TooLarge,
    /// A ZIP archive with a compression method other than Deflate.
    #[error("its compression method is not supported")]
    #[n(8)]
    Compression,
    /// The parser process reached its limit on time or memory, or crashed.
    #[error("parsing it takes too much time or memory")]
    #[n(9)]
    ParserFailed,
    /// The parser process did not start. The file itself may be sound.
    #[error("the process that parses documents does not start")]
    #[n(10)]
    ParserUnavailable,
    /// Text in a code page that nothing names.
    #[error("it is not UTF-8 and names no encoding")]
    #[n(11)]
    Encoding,
}

impl ExtractionError {
    /// Whether the parser process gave no result, so that nothing is known about the file's content.
    pub const fn is_parser_fault(self) -> bool {
        matches!(self, Self::ParserFailed | Self::ParserUnavailable)
    }

    /// What to do with a list that cannot be read for this reason.
    pub(crate) const fn hint(self) -> &'static str {
        match self {
            Self::Encrypted => "decrypt it, and publish the result",
            Self::Encoding => "save it as UTF-8",
            Self::TooLarge => "publish it in parts",
            Self::Compression => "unpack it and publish the files",
            Self::ParserFailed => "if you trust the file, save it as text or CSV; otherwise do not open it",
            Self::ParserUnavailable => "run `cresset doctor`, and try again",
            _ => "check that it was saved or copied whole; `--format file --not-inspected` shares it unchanged",
        }
    }
}

/// Limits on the hints that are kept for good. The crate has far fewer and shorter ones.
const HINTS_MAX: usize = 256;
const HINT_BYTES_MAX: usize = 512;

/// A place in a text, as an editor shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The line number, starting at 1.
    pub line: usize,
    /// The column in characters, starting at 1.
    pub column: usize,
}

impl Position {
    /// The position of a byte in UTF-8 text.
    fn from_offset(text: &[u8], offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        let is_continuation = |byte: &&u8| **byte & 0xc0 == 0x80;
        Self {
            line: before.split(|byte| *byte == b'\n').count(),
            column: 1 + line.len() - line.iter().filter(is_continuation).count(),
        }
    }
}

/// Why a file was rejected. Displays the cause and position.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct IntakeError {
    /// What is wrong.
    pub cause: String,
    /// The position of the error, unless it concerns the whole file.
    pub position: Option<Position>,
    /// How to fix the error.
    pub hint: &'static str,
}

impl fmt::Display for IntakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(Position { line, column }) => write!(f, "{} (line {line}, column {column})", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}

impl IntakeError {
    /// Creates an error without a position.
    pub fn new(cause: impl Into<String>, hint: &'static str) -> Self {
        Self { cause: cause.into(), position: None, hint }
    }

    /// The error for a file beyond a limit, such as `64 MiB`.
    pub(crate) fn limit_error(limit: usize, unit: &str) -> Self {
        Self::new(format!("it has more than {limit} {unit}"), "publish it in parts")
    }

    /// The error for a document, such as a `spreadsheet`, whose text cannot be extracted.
    pub(crate) fn unreadable_error(what: &str, reason: ExtractionError) -> Self {
        Self::new(format!("the {what} cannot be read: {reason}"), reason.hint())
    }

    /// The error for text in a code page that nothing names.
    pub(crate) fn encoding_error(text: &[u8], error: Utf8Error, hint: &'static str) -> Self {
        Self::new(ExtractionError::Encoding.to_string(), hint).with_position(text, error.valid_up_to())
    }

    pub(crate) fn with_position(self, text: &[u8], offset: usize) -> Self {
        Self { position: Some(Position::from_offset(text, offset)), ..self }
    }
}

/// Errors come back from the parser process in CBOR.
impl<C> Encode<C> for IntakeError {
    fn encode<W: encode::Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        let position = self.position.map(|position| (position.line, position.column));
        (&self.cause, position, self.hint).encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for IntakeError {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let (cause, position, hint): (String, Option<(usize, usize)>, &str) = decoder.decode_with(context)?;
        let position = position.map(|(line, column)| Position { line, column });
        Ok(Self { cause, position, hint: intern_hint(hint) })
    }
}

/// Gives a hint from another process the static lifetime that [`IntakeError::hint`] has. Each distinct hint is allocated once.
fn intern_hint(hint: &str) -> &'static str {
    static HINTS: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

    let mut hints = HINTS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = hints.get(hint) {
        return known;
    }
    if hints.len() >= HINTS_MAX || hint.len() > HINT_BYTES_MAX {
        return ExtractionError::Damaged.hint();
    }

    let hint: &'static str = hint.to_owned().leak();
    hints.insert(hint);
    hint
}
