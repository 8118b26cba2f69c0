//! Why a file is refused: the cause, where it is, and what to do.

use std::fmt;

use thiserror::Error;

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

    pub(crate) fn with_position(self, text: &[u8], offset: usize) -> Self {
        Self { position: Some(Position::from_offset(text, offset)), ..self }
    }
}
