//! Why a file is refused: the cause, where it is, and what to do.

use std::fmt;

use thiserror::Error;

use crate::json::{JsonError, JsonFault};

/// A place in a text, as an editor shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// From 1.
    pub line: usize,
    /// In characters, from 1.
    pub column: usize,
}

impl Position {
    /// The position of a byte in UTF-8 text.
    pub(super) fn of(text: &[u8], offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        let is_continuation = |byte: &&u8| **byte & 0xc0 == 0x80;
        Self {
            line: before.split(|byte| *byte == b'\n').count(),
            column: 1 + line.len() - line.iter().filter(is_continuation).count(),
        }
    }
}

/// A refused file. Displays as one sentence with cause and position.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub struct IntakeError {
    /// What is wrong.
    pub cause: String,
    /// Where, unless it concerns the file as a whole.
    pub position: Option<Position>,
    /// What to do.
    pub hint: &'static str,
}

pub(super) const EXPORT_HINT: &str = "export the whole event from MISP (Download as > MISP JSON) and publish that";

impl fmt::Display for IntakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Some(Position { line, column }) => write!(f, "{} (line {line}, column {column})", self.cause),
            None => f.write_str(&self.cause),
        }
    }
}

impl IntakeError {
    /// A refusal of the file as a whole.
    pub fn new(cause: impl Into<String>, hint: &'static str) -> Self {
        Self { cause: cause.into(), position: None, hint }
    }

    pub(super) fn at(self, text: &[u8], offset: usize) -> Self {
        Self { position: Some(Position::of(text, offset)), ..self }
    }

    pub(super) fn of_json(text: &[u8], error: JsonError) -> Self {
        let rest = text.get(error.offset..).unwrap_or_default();
        let before = text.get(..error.offset).unwrap_or_default().trim_ascii_end();
        let found = rest.utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());
        let hint = match (error.fault, found) {
            (JsonFault::End, _) => "the file is cut off; export or copy it again",
            (JsonFault::Utf8, _) => {
                "save the file as UTF-8; `iconv -f windows-1252 -t utf-8` converts the usual Windows encoding"
            }
            (JsonFault::Unexpected, Some('}' | ']')) if before.ends_with(b",") => "remove the comma before it",
            (JsonFault::Unexpected, Some('/' | '#')) => "JSON has no comments; remove it",
            (JsonFault::Unexpected, Some('\'' | '\u{201c}' | '\u{201d}')) => "JSON takes straight double quotes only",
            (JsonFault::Unexpected, _) if before.is_empty() => EXPORT_HINT,
            (JsonFault::Control, _) => "close the string, or write a line break in it as \\n and a tab as \\t",
            (JsonFault::Escape, _) => "write a backslash in a string as \\\\",
            (JsonFault::DuplicateKey, _) => "keep one of the two; they could carry different labels",
            (JsonFault::TooLarge | JsonFault::Count | JsonFault::Keys, _) => "publish it in parts",
            _ => "correct the file there, or export it again",
        };
        let cause = match (error.fault, found) {
            (JsonFault::Unexpected, Some(found)) => format!("invalid JSON: unexpected `{}`", found.escape_debug()),
            (fault, _) => format!("invalid JSON: {fault}"),
        };
        Self::new(cause, hint).at(text, error.offset)
    }
}
