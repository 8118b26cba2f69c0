//! Errors for files that are invalid JSON, with hints for people who export from MISP.

use crate::formats::intake::IntakeError;
use crate::values::json::{JsonError, JsonErrorKind};

pub(super) const EXPORT_HINT: &str = "export the whole event from MISP (Download as > MISP JSON) and publish that";

impl IntakeError {
    /// Turns a syntax error in `text` into a message with its position, and a hint on how to correct the file.
    pub(crate) fn from_json_error(text: &[u8], error: JsonError) -> Self {
        // The offending character and the text before it tell the usual mistakes apart.
        let rest = text.get(error.offset..).unwrap_or_default();
        let before = text.get(..error.offset).unwrap_or_default().trim_ascii_end();
        let character = rest.utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());

        let cause = match (error.fault, character) {
            (JsonErrorKind::Unexpected, Some(character)) => {
                format!("invalid JSON: unexpected `{}`", character.escape_debug())
            }
            (fault, _) => format!("invalid JSON: {fault}"),
        };
        Self::new(cause, choose_syntax_error_hint(error.fault, character, before)).with_position(text, error.offset)
    }
}

/// Says how to correct a syntax error at `character`, which follows the text `before`.
fn choose_syntax_error_hint(fault: JsonErrorKind, character: Option<char>, before: &[u8]) -> &'static str {
    match (fault, character) {
        (JsonErrorKind::End, _) => "the file is cut off; export or copy it again",
        (JsonErrorKind::Utf8, _) => {
            "save the file as UTF-8; `iconv -f windows-1252 -t utf-8` converts the usual Windows encoding"
        }
        (JsonErrorKind::Unexpected, Some('}' | ']')) if before.ends_with(b",") => "remove the comma before it",
        (JsonErrorKind::Unexpected, Some('/' | '#')) => "JSON has no comments; remove it",
        (JsonErrorKind::Unexpected, Some('\'' | '\u{201c}' | '\u{201d}')) => "JSON allows only straight double quotes",
        (JsonErrorKind::Unexpected, _) if before.is_empty() => EXPORT_HINT,
        (JsonErrorKind::Control, _) => "close the string, or write a line break in it as \\n and a tab as \\t",
        (JsonErrorKind::Escape, _) => "write a backslash in a string as \\\\",
        (JsonErrorKind::DuplicateKey, _) => "keep one of the two; they could carry different labels",
        (JsonErrorKind::TooLarge | JsonErrorKind::Count | JsonErrorKind::Keys, _) => "publish it in parts",
        _ => "correct the file there, or export it again",
    }
}
