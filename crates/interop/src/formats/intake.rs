//! What a hub does to a submitted document before it is parsed: [`decode`], then the format's
//! [`normalise`](crate::Format::normalise), [`summarise`](crate::Format::summarise) and [`amend`](crate::Format::amend).

use std::borrow::Cow;
use std::io::Read;

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use encoding_rs::{Encoding, UTF_8};
use flate2::read::MultiGzDecoder;

use crate::values::json::{self, Kind, Value};

pub use crate::values::error::{IntakeError, Position};

/// A document that is ready for parsing. It may hold several objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NormalisedDocument {
    /// Its bytes.
    pub document: Vec<u8>,
    /// Whether an object has no version until it is [amended](crate::Format::amend).
    pub lacks_timestamp: bool,
    /// The UUIDs that were derived from content, and that an [`Amendment`] may replace.
    pub derived_uuids: Vec<ObjectUuid>,
}

/// The hub's data that a format needs to normalise a document.
#[derive(Clone, Copy)]
pub struct IntakeContext<'a> {
    /// A secret for deriving missing UUIDs, so that a UUID cannot be used to confirm a guess about the content.
    pub secret: &'a [u8; 32],
    /// The sharing groups that the hub knows.
    pub groups: &'a [GroupId],
}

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

/// The TLP that an object states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatedLabel {
    /// No label.
    Absent,
    /// No tag, but free text names a TLP level. This does not permit sharing, and no weaker label may be added.
    InText(Tlp),
    Tag(Tlp),
    /// An unreadable label, which holds the object for review.
    Unreadable,
}

/// The fields of an object that decide what may be added to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IntakeSummary {
    /// Its identity.
    pub uuid: Option<ObjectUuid>,
    /// Its version.
    pub timestamp: Option<u64>,
    /// A digest of the content, for an object without a version.
    pub digest: Option<[u8; 32]>,
    /// Its TLP.
    pub label: StatedLabel,
    /// MISP's distribution level; other formats have none.
    pub distribution: Option<u8>,
}

impl IntakeSummary {
    /// Whether this label can be added without weakening or contradicting one that the object has.
    pub fn takes_label(&self, label: Tlp) -> bool {
        match self.label {
            StatedLabel::Absent => true,
            StatedLabel::InText(stated) => label >= stated,
            StatedLabel::Tag(_) | StatedLabel::Unreadable => false,
        }
    }

    /// Whether this level widens the object's. A sharing group (level 4) is never widened.
    pub fn takes_distribution(&self, level: u8) -> bool {
        level <= 3 && self.distribution.is_some_and(|stated| stated < level)
    }
}

/// Changes to apply to an object before parsing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amendment {
    /// A TLP tag to add, if the object [accepts it](IntakeSummary::takes_label). Stricter labels on elements still apply.
    pub label: Option<Tlp>,
    /// A distribution level to set, if the object [accepts it](IntakeSummary::takes_distribution). Elements with the object's old level
    /// change too, unless that level is 0.
    pub distribution: Option<u8>,
    /// The version to set.
    pub timestamp: Option<u64>,
    /// The UUID to set in place of a [derived one](NormalisedDocument::derived_uuids).
    pub uuid: Option<ObjectUuid>,
}

const GZIP: &[u8] = b"\x1f\x8b";
const SAVE_AS_UTF8: &str = "save the file as UTF-8";
/// Signatures of containers that are not opened.
const ARCHIVES: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "ZIP"),
    (b"\xfd7zXZ\0", "xz"),
    (b"\x28\xb5\x2f\xfd", "Zstandard"),
    (b"BZh", "bzip2"),
    (b"7z\xbc\xaf", "7-Zip"),
];
const TAR_SIGNATURE: std::ops::Range<usize> = 257..263;

/// Unpacks gzip, converts UTF-16 and drops a byte order mark. Neither step produces more than `bytes_max`.
///
/// # Errors
/// Fails for damaged gzip, UTF-16 that is damaged or has no mark, another kind of archive, or text larger than `bytes_max`.
pub fn decode(mut bytes: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    if bytes.starts_with(GZIP) {
        bytes = gunzip(&bytes, bytes_max)?;
    }

    if let Some(name) = detect_archive(&bytes) {
        let hint = "unpack it and publish the files or their folder";
        return Err(IntakeError::new(format!("it is a {name} archive"), hint));
    }

    convert_to_utf8(bytes, bytes_max)
}

/// Takes decoded bytes as text.
///
/// # Errors
/// Fails if they are not UTF-8, with `hint` as the remedy.
pub fn into_text(bytes: Vec<u8>, hint: &'static str) -> Result<String, IntakeError> {
    String::from_utf8(bytes).map_err(|error| IntakeError::encoding_error(error.as_bytes(), error.utf8_error(), hint))
}

/// Converts UTF-16 to UTF-8, and drops a byte order mark.
fn convert_to_utf8(mut bytes: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    if matches!(bytes.as_slice(), [0xff, 0xfe, 0, 0, ..] | [0, ..] | [_, 0, ..]) {
        return Err(IntakeError::new("it is binary data, UTF-32, or UTF-16 without a byte order mark", SAVE_AS_UTF8));
    }

    let (encoding, mark) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
    bytes.drain(..mark);
    if encoding == UTF_8 {
        return Ok(bytes);
    }

    match encoding.decode_without_bom_handling_and_without_replacement(&bytes) {
        None => Err(IntakeError::new("invalid UTF-16", SAVE_AS_UTF8)),
        Some(text) if text.len() > bytes_max => Err(too_large_error(bytes_max)),
        Some(text) => Ok(text.into_owned().into_bytes()),
    }
}

fn detect_archive(bytes: &[u8]) -> Option<&'static str> {
    if let Some((_, name)) = ARCHIVES.iter().find(|(signature, _)| bytes.starts_with(signature)) {
        return Some(name);
    }
    is_tar(bytes).then_some("tar")
}

/// The first member's name ends in a zero byte, which tells an archive from a text that mentions the signature.
pub(crate) fn is_tar(bytes: &[u8]) -> bool {
    matches!(bytes.get(TAR_SIGNATURE), Some(b"ustar\0" | b"ustar ")) && bytes.get(99) == Some(&0)
}

pub(crate) fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(GZIP)
}

fn gunzip(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    let mut bytes = Vec::new();
    let read = MultiGzDecoder::new(packed).take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes);
    match read {
        Err(error) => Err(IntakeError::new(format!("invalid gzip: {error}"), "download or compress the file again")),
        Ok(length) if length > bytes_max => Err(too_large_error(bytes_max)),
        Ok(_) => Ok(bytes),
    }
}

fn too_large_error(bytes_max: usize) -> IntakeError {
    IntakeError::new(format!("it expands to more than {bytes_max} bytes"), "publish it in parts")
}
