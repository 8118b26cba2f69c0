//! Why a file is refused: the cause, where it is, and what to do.

use std::collections::BTreeSet;
use std::fmt;
use std::str::Utf8Error;
use std::sync::{Mutex, PoisonError};

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use thiserror::Error;

use super::extraction_error::ExtractionError;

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
#[non_exhaustive]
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
