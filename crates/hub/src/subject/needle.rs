//! A data subject's identifier, and where a text has it.

use std::borrow::Cow;
use std::ops::Range;

use cresset_interop::fields::text;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use data_encoding::BASE64;
use regex::{Regex, RegexBuilder};

use crate::error::ServiceError;

/// Shorter values match too much to erase by.
const CHARS_MIN: usize = 3;
const CHARS_MAX: usize = 512;
/// Shortest text that may be an attachment in Base64.
const ATTACHMENT_CHARS_MIN: usize = 16;
/// From here on come scripts that are written without spaces.
const UNSPACED_SCRIPTS: char = '\u{2e80}';

/// Matches a value as a whole word, in any letter case, with any spacing, and defanged. It has no `Debug`, so that it cannot be logged.
pub struct Needle {
    pattern: Regex,
    is_mailbox: bool,
}

impl Needle {
    /// Errors do not repeat the value.
    pub fn new(value: &str) -> Result<Self, ServiceError> {
        let invalid = || ServiceError::usage(format!("the value must have {CHARS_MIN} to {CHARS_MAX} characters"));
        let value = value.trim();
        if !(CHARS_MIN..=CHARS_MAX).contains(&value.chars().count()) {
            return Err(invalid());
        }
        let symbol = |symbol: char| match symbol {
            '.' => r"(?:\.|\[\.\]|\(\.\)|\[dot\])".to_owned(),
            '@' => r"(?:@|\[@\]|\[at\]|\(at\)|%40)".to_owned(),
            other => regex::escape(other.encode_utf8(&mut [0; 4])),
        };
        let words: Vec<String> = value.split_whitespace().map(|word| word.chars().map(symbol).collect()).collect();
        let pattern = RegexBuilder::new(&words.join(r"(?:\s|%20)+")).case_insensitive(true).build();
        Ok(Self { pattern: pattern.map_err(|_| invalid())?, is_mailbox: value.contains('@') })
    }

    /// Whether a text has it.
    pub fn is_in(&self, text: &str) -> bool {
        self.next_match(text, 0).is_some()
    }

    /// Whether a document has it: as it is, or in a JSON string with escapes, or in an attachment.
    pub fn is_in_document(&self, document: &[u8]) -> bool {
        let document = String::from_utf8_lossy(document);
        self.is_in(&document)
            || json_strings(&document).any(|token| match token.contains('\\') {
                true => serde_json::from_str(token).is_ok_and(|text: String| self.is_in_content(&text)),
                false => self.is_in_attachment(token.trim_matches('"')),
            })
    }

    /// Whether any field of a unit has it.
    pub(super) fn is_in_unit(&self, unit: &Unit) -> bool {
        let has = |field: &Attribute| self.is_in_path(field) || text(field).is_some_and(|it| self.is_in_content(&it));
        unit.attributes.iter().any(has)
    }

    /// Whether a key or the name of a tag has it.
    pub(super) fn is_in_path(&self, field: &Attribute) -> bool {
        field.path.iter().any(|step| matches!(step, PathStep::Key(name) | PathStep::Tag(name) if self.is_in(name)))
    }

    pub(super) fn is_in_attachment(&self, text: &str) -> bool {
        let decoded = (text.len() >= ATTACHMENT_CHARS_MIN).then(|| BASE64.decode(text.as_bytes()).ok()).flatten();
        decoded.is_some_and(|bytes| self.is_in(&String::from_utf8_lossy(&bytes)))
    }

    fn is_in_content(&self, text: &str) -> bool {
        self.is_in(text) || self.is_in_attachment(text)
    }

    /// A text with every occurrence replaced.
    pub(super) fn replace<'t>(&self, text: &'t str, with: &str) -> Cow<'t, str> {
        let (mut replaced, mut done) = (String::new(), 0);
        while let Some(found) = self.next_match(text, done) {
            replaced.extend([text.get(done..found.start).unwrap_or_default(), with]);
            done = found.end;
        }
        if done == 0 { text.into() } else { (replaced + text.get(done..).unwrap_or_default()).into() }
    }

    fn next_match(&self, text: &str, mut from: usize) -> Option<Range<usize>> {
        loop {
            let found = self.pattern.find_at(text, from)?;
            let (before, after) = (text.get(..found.start())?, text.get(found.end()..)?);
            let (first, last) = (found.as_str().chars().next()?, found.as_str().chars().next_back()?);
            if !self.continues(first, before.chars().rev()) && !self.continues(last, after.chars()) {
                return Some(found.range());
            }
            from = found.start() + first.len_utf8();
        }
    }

    /// Whether the text beyond the `edge` of a match makes it part of somebody else's identifier.
    fn continues(&self, edge: char, mut beyond: impl Iterator<Item = char>) -> bool {
        let is_word = |symbol: char| symbol.is_alphanumeric() && symbol < UNSPACED_SCRIPTS;
        let is_joined = match beyond.next() {
            Some('.' | '-' | '_' | '+') if self.is_mailbox => beyond.next().is_some_and(is_word),
            next => next.is_some_and(is_word),
        };
        is_word(edge) && is_joined
    }
}

/// Everything between two quotes, with them. That includes what lies between the strings of a JSON text, which may follow binary data.
fn json_strings(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = rest.get(rest.find('"')?..)?;
        let mut is_escaped = false;
        let length = rest.bytes().skip(1).position(|byte| {
            let ends = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            ends
        })?;
        let token = rest.get(..length + 2)?;
        rest = rest.get(length + 1..)?;
        Some(token)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_matches_the_subject_and_nobody_else() {
        let cases = [
            ("ann@x.example", "Write to ANN@X.example.", true),
            ("ann@x.example", "ann[at]x[.]example", true),
            ("ann@x.example", "https://h.example/?to=ann%40x.example&y", true),
            ("ann@x.example", "joann@x.example, jo.ann@x.example, ann@x.example.org", false),
            ("ann@x.example", "jo.ann@x.example, ann@x.example", true),
            ("192.0.2.4", "192.0.2.4:443", true),
            ("192.0.2.4", "192.0.2.45 and 192x0x2x4", false),
            ("Zoë  Müller", "by ZOË\nMÜLLER's account", true),
            ("+43 1 234", "tel:+43 1 234", true),
            ("山田太郎", "被害者は山田太郎です", true),
        ];
        for (value, text, expected) in cases {
            assert_eq!(Needle::new(value).unwrap().is_in(text), expected, "{value} in {text}");
        }
        assert!(Needle::new(" ab ").is_err() && Needle::new(&"a".repeat(CHARS_MAX + 1)).is_err());
        assert!(Needle::new(&"ſ.".repeat(CHARS_MAX / 2)).is_ok());
    }

    #[test]
    fn it_sees_through_escapes_and_attachments() {
        let needle = Needle::new("Zoë Müller").unwrap();
        let attachment = format!(r#"{{"a":"\\","data":"{}"}}"#, BASE64.encode("From: Zoë Müller".as_bytes()));
        assert!(needle.is_in_document(br#"plan"{"x":"\"","comment":"a\nZo\u00eb M\u00fcller"}"#));
        assert!(needle.is_in_document(attachment.as_bytes()));
        assert!(!needle.is_in_document(b"{\"comment\":\"Zo\xff\\"));
        assert_eq!(needle.replace("Zoë Müller, zoë müller; Zoë Müllers", "X"), "X, X; Zoë Müllers");
    }
}
