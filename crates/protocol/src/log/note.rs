//! Signed notes (C2SP signed-note) as far as checkpoints need them: text, blank line, signature lines.

use thiserror::Error;

use crate::diagnostic::ensure;
use crate::hash::sha256;
use crate::limits::{NOTE_BYTES_MAX, NOTE_SIGNATURES_MAX};

/// Signature type of signed-note for algorithms without an assigned number; a long identifier follows it in key ids.
const TYPE_UNASSIGNED: u8 = 0xff;
const LINE_START: &str = "\u{2014} ";

/// First four bytes of the digest that names a key in a signature line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHint(pub [u8; 4]);

impl KeyHint {
    /// SHA-256(name || 0x0A || 0xff || long id || public key), cut to four bytes.
    pub fn of(name: &str, long_id: &str, public_key: &[u8]) -> Self {
        let [a, b, c, d, ..] = sha256(&[name.as_bytes(), &[b'\n', TYPE_UNASSIGNED], long_id.as_bytes(), public_key]);
        Self([a, b, c, d])
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignatureLine<'a> {
    /// Key name.
    pub name: &'a str,
    /// Identifies the key among those with this name.
    pub hint: KeyHint,
    /// What follows the hint; for checkpoints a time stamp and the signature.
    pub payload: Vec<u8>,
}

impl SignatureLine<'_> {
    /// The line, line feed included.
    pub fn to_text(&self) -> String {
        let blob = [&self.hint.0[..], &self.payload].concat();
        format!("{LINE_START}{} {}\n", self.name, data_encoding::BASE64.encode(&blob))
    }
}

/// A parsed but unverified signed note.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note<'a> {
    /// The signed text, with its last line feed.
    pub text: &'a str,
    /// Signature lines in order.
    pub lines: Vec<SignatureLine<'a>>,
}

impl<'a> Note<'a> {
    /// Splits a note into its text and signature lines.
    pub fn parse(note: &'a str) -> Result<Self, NoteSyntaxError> {
        ensure(note.len() <= NOTE_BYTES_MAX, NoteSyntaxError::TooLarge(note.len()))?;
        ensure(!note.bytes().any(|b| b < b' ' && b != b'\n'), NoteSyntaxError::ControlCharacter)?;

        // Find the last blank line. Signature lines are long and few, so this is cheaper than a substring search.
        let is_blank = |at: &usize| note.get(..*at).is_some_and(|before| before.ends_with('\n'));
        let split = note.rmatch_indices('\n').map(|(at, _)| at).find(is_blank).ok_or(NoteSyntaxError::NoSignatures)?;
        let (text, rest) = note.split_at_checked(split).ok_or(NoteSyntaxError::NoSignatures)?;

        let lines = rest.strip_prefix('\n').ok_or(NoteSyntaxError::NoSignatures)?;
        let lines = lines.strip_suffix('\n').ok_or(NoteSyntaxError::SignatureLine)?;
        let lines: Vec<_> = lines.split('\n').map(parse_line).collect::<Result<_, _>>()?;
        ensure(lines.len() <= NOTE_SIGNATURES_MAX, NoteSyntaxError::TooManySignatures(lines.len()))?;
        Ok(Self { text, lines })
    }
}

fn parse_line(line: &str) -> Result<SignatureLine<'_>, NoteSyntaxError> {
    let (name, blob) =
        line.strip_prefix(LINE_START).and_then(|rest| rest.split_once(' ')).ok_or(NoteSyntaxError::SignatureLine)?;
    if name.is_empty() || name.contains('+') || name.chars().any(char::is_whitespace) {
        return Err(NoteSyntaxError::SignatureLine);
    }

    let blob = decode_base64(blob).ok_or(NoteSyntaxError::Base64)?;
    let (hint, payload) = blob.split_first_chunk::<4>().ok_or(NoteSyntaxError::SignatureLine)?;
    Ok(SignatureLine { name, hint: KeyHint(*hint), payload: payload.to_vec() })
}

/// Decodes standard padded base64 and rejects non-canonical encodings.
pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    data_encoding::BASE64.decode(text.as_bytes()).ok()
}

/// Why a signed note cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NoteSyntaxError {
    #[error("note of {0} bytes is over the limit")]
    TooLarge(usize),
    /// A control character other than line feed.
    #[error("control character in the note")]
    ControlCharacter,
    /// No blank line before signatures.
    #[error("no signatures")]
    NoSignatures,
    #[error("malformed signature line")]
    SignatureLine,
    #[error("signature is not canonical base64")]
    Base64,
    /// More lines than allowed.
    #[error("too many signature lines: {0}")]
    TooManySignatures(usize),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_comes_apart_and_back() {
        let note = "text\n\nmore\n\n\u{2014} a.example AAAAAAE=\n\u{2014} b.example AAAAAAI=\n";
        let parsed = Note::parse(note).unwrap();
        assert_eq!(parsed.text, "text\n\nmore\n");
        let lines: String = parsed.lines.iter().map(SignatureLine::to_text).collect();
        assert_eq!(format!("{}\n{lines}", parsed.text), note);
    }

    #[test]
    fn every_fault_has_its_name() {
        let check = |note: &str, expected| assert_eq!(Note::parse(note), Err(expected), "{note:?}");
        check("text\n", NoteSyntaxError::NoSignatures);
        check("text\n\n", NoteSyntaxError::SignatureLine);
        check("te\txt\n\n\u{2014} a AAAAAAE=\n", NoteSyntaxError::ControlCharacter);
        check("text\n\n\u{2014} a AAAAAAE=", NoteSyntaxError::SignatureLine);
        check("text\n\n- a AAAAAAE=\n", NoteSyntaxError::SignatureLine);
        check("text\n\n\u{2014} a+b AAAAAAE=\n", NoteSyntaxError::SignatureLine);
        check("text\n\n\u{2014} a AAA=\n", NoteSyntaxError::SignatureLine);
        check("text\n\n\u{2014} a AAAAAAF=\n", NoteSyntaxError::Base64);
        check("text\n\n\u{2014} a AAAAAAE\n", NoteSyntaxError::Base64);
        check(&" ".repeat(NOTE_BYTES_MAX + 1), NoteSyntaxError::TooLarge(NOTE_BYTES_MAX + 1));
        let many = "\u{2014} a AAAAAAE=\n".repeat(NOTE_SIGNATURES_MAX + 1);
        check(&format!("text\n\n{many}"), NoteSyntaxError::TooManySignatures(NOTE_SIGNATURES_MAX + 1));
    }
}
