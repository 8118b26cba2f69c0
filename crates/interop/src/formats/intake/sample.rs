//! The input for [format detection](crate::Format::recognises).

use std::borrow::Cow;

use crate::values::json::{self, Kind, Value};

/// A decoded file, parsed once for all formats.
pub struct FileSample<'a> {
    /// The whole file.
    pub text: &'a [u8],
    json: Option<Value<'a>>,
    first_member: Option<Value<'a>>,
}

impl<'a> FileSample<'a> {
    /// Parses the start of a decoded file.
    pub fn of(text: &'a [u8]) -> Self {
        let json = json::parse_sequence(text).ok().and_then(|mut values| values.next()?.ok());
        let json = json.filter(|value| !matches!(value.kind, Kind::Scalar));
        let first_member = json.as_ref().and_then(|value| value.members().next().map(Cow::into_owned));
        Self { text, json, first_member }
    }

    /// The JSON object or array that the file begins with.
    pub fn json(&self) -> Option<&Value<'a>> {
        self.json.as_ref()
    }

    /// The JSON object that the file begins with, or that its array begins with.
    pub fn object(&self) -> Option<&Value<'a>> {
        self.first_member.as_ref().or(self.json()).filter(|value| value.is_object())
    }

    /// Whether the [first object](Self::object) has this key.
    pub fn has(&self, key: &str) -> bool {
        self.object().is_some_and(|object| object.get(key).is_some())
    }

    /// A string member of the [first object](Self::object).
    pub fn text_of(&self, key: &str) -> Option<Cow<'a, str>> {
        self.object()?.get(key)?.text()
    }
}

/// Whether a text is empty, or begins like JSON or XML and not like `[2001:db8::1]:443` or `[domains]`.
pub(crate) fn is_blank_or_json_or_xml(text: &[u8]) -> bool {
    match text.trim_ascii_start() {
        // Some feeds put this tag before plain lines, so that a browser shows them.
        start if start.get(..5).is_some_and(|tag| tag.eq_ignore_ascii_case(b"<pre>")) => false,
        [] | [b'{' | b'<', ..] => !text.starts_with(b"{\\rtf"),
        [b'[', rest @ ..] => matches!(rest.trim_ascii_start().first(), None | Some(b'{' | b'[' | b']' | b'"')),
        _ => false,
    }
}
