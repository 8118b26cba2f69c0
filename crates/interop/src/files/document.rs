//! The JSON document that a file is wrapped in.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::intake::IntakeError;
use crate::labels::Label;

/// Largest file. The largest public YARA collections have about 20 MiB.
pub const FILE_BYTES_MAX: usize = 32 << 20;
/// The member that tells a wrapped file from other JSON.
pub(super) const KIND_KEY: &str = "cresset_format";

/// What a file holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileKind {
    /// Sigma rules, correlations and filters.
    Sigma,
    /// YARA rules.
    Yara,
    /// Anything: it is not interpreted.
    File,
}

impl FileKind {
    /// The media type of its objects.
    pub const fn media_type(self) -> &'static str {
        match self {
            Self::Sigma => "application/vnd.cresset.sigma+json",
            Self::Yara => "application/vnd.cresset.yara+json",
            Self::File => "application/vnd.cresset.file+json",
        }
    }

    /// The name of its format, and the type of its units.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sigma => "sigma",
            Self::Yara => "yara",
            Self::File => "file",
        }
    }
}

/// One wrapped file. It is written on one line, and several follow each other as JSON Lines.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    #[serde(rename = "cresset_format")]
    pub(super) kind: FileKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) uuid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) title: Option<String>,
    /// The publisher's label for the whole file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tlp: Option<String>,
    /// A reviewer's `cresset:identifier` tags, by the UUID of the object or of a part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) answers: BTreeMap<String, String>,
    /// The file, if it is text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    /// The file, if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
}

impl Document {
    pub(super) fn empty(kind: FileKind) -> Self {
        Self {
            kind,
            uuid: None,
            version: None,
            title: None,
            tlp: None,
            answers: BTreeMap::new(),
            text: None,
            base64: None,
        }
    }

    /// Wraps a file.
    pub(super) fn of(kind: FileKind, title: &str, bytes: Vec<u8>) -> Result<Self, IntakeError> {
        let mut document = Self { title: Some(title.to_owned()), ..Self::empty(kind) };
        check_size(bytes.len())?;
        match (String::from_utf8(bytes), kind) {
            (Ok(text), FileKind::File) if text.contains('\0') => document.base64 = Some(BASE64.encode(text.as_bytes())),
            (Ok(text), _) => document.text = Some(text),
            (Err(error), FileKind::File) => document.base64 = Some(BASE64.encode(error.as_bytes())),
            (Err(error), _) => {
                let refusal = IntakeError::new("invalid UTF-8", "save the file as UTF-8");
                return Err(refusal.at(error.as_bytes(), error.utf8_error().valid_up_to()));
            }
        }
        Ok(document)
    }

    /// The documents of a sequence, each with its line.
    pub(super) fn each(kind: FileKind, native: &[u8]) -> impl Iterator<Item = Result<(Self, &[u8]), IntakeError>> {
        let mut stream = serde_json::Deserializer::from_slice(native).into_iter::<Self>();
        std::iter::from_fn(move || {
            let start = stream.byte_offset();
            let document = stream.next()?.map_err(|error| invalid(&error.to_string()));
            let line = native.get(start..stream.byte_offset()).unwrap_or_default().trim_ascii();
            Some(document.and_then(|document| document.check(kind).map(|()| (document, line))))
        })
    }

    fn check(&self, kind: FileKind) -> Result<(), IntakeError> {
        match (&self.text, &self.base64) {
            _ if self.kind != kind => Err(invalid("it is of another format")),
            (Some(text), None) => check_size(text.len()),
            (None, Some(encoded)) if kind == FileKind::File => {
                check_size(BASE64.decode(encoded.as_bytes()).map_err(|_| invalid("invalid Base64"))?.len())
            }
            _ => Err(invalid("it needs either `text` or `base64`")),
        }
    }

    /// The strictest TLP in its name, or in content that is not UTF-8 and not compressed.
    pub(super) fn colour_outside_text(&self) -> Option<Tlp> {
        let bytes = self.base64.as_ref().and_then(|encoded| BASE64.decode(encoded.as_bytes()).ok());
        let in_title = self.title.as_deref().and_then(Label::colour_in_prose);
        in_title.max(bytes.and_then(|bytes| Label::colour_in_bytes(&bytes)))
    }

    /// The file itself, unless it is withheld.
    pub(super) fn into_file(self) -> Option<Vec<u8>> {
        self.text.map(String::into_bytes).or_else(|| BASE64.decode(self.base64?.as_bytes()).ok())
    }

    /// Appends it to a sequence.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend((!out.is_empty()).then_some(b'\n'));
        // Strings and numbers always serialise, and a vector takes all that is written.
        let _ = serde_json::to_writer(out, self);
    }
}

fn check_size(bytes: usize) -> Result<(), IntakeError> {
    match bytes {
        0 => Err(IntakeError::new("the file is empty", "check that it was saved or copied whole")),
        1..=FILE_BYTES_MAX => Ok(()),
        _ => Err(IntakeError::new(format!("it has more than {} MiB", FILE_BYTES_MAX >> 20), "publish it in parts")),
    }
}

pub(super) fn invalid(cause: &str) -> IntakeError {
    IntakeError::new(format!("invalid wrapped file: {}", cause.escape_debug()), "publish the file itself")
}

/// A digest of some fields.
pub(super) fn digest(fields: &[&[u8]]) -> [u8; 32] {
    let add =
        |hasher: Sha256, field: &&[u8]| hasher.chain_update((field.len() as u64).to_be_bytes()).chain_update(field);
    fields.iter().fold(Sha256::new(), add).finalize().into()
}

/// A UUID that is the same for the same fields, and of version 4, which every tool takes.
pub(super) fn derived_uuid(fields: &[&[u8]]) -> ObjectUuid {
    let bytes = digest(fields).first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}
