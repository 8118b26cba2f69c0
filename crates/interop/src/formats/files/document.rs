//! The JSON document that a file is wrapped in.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::formats::intake::IntakeError;
use crate::values::uuids::uuid_from_digest;
use crate::values::vocabulary::vocabulary;

/// Largest file. The largest public YARA collections have about 20 MiB.
pub const FILE_BYTES_MAX: usize = 32 << 20;
/// The JSON key that identifies a wrapped file.
pub(super) const KIND_KEY: &str = "cresset_format";

vocabulary! {
    /// What a file holds. Its name is that of its format, and the type of its units.
    #[derive(Default)]
    FileKind {
        /// Sigma rules, correlations and filters.
        Sigma = "sigma",
        /// YARA rules.
        Yara = "yara",
        /// Any other file. Its content is not interpreted.
        #[default]
        File = "file",
    }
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

    /// The title of a file whose publisher gave none.
    pub const fn generic_title(self) -> &'static str {
        match self {
            Self::Sigma => "Sigma rules",
            Self::Yara => "YARA rules",
            Self::File => "File",
        }
    }
}

/// One wrapped file. It is written on one line, and several follow each other as JSON Lines.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WrappedFile {
    #[serde(rename = "cresset_format")]
    pub(super) kind: FileKind,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) uuid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) title: Option<String>,
    /// The name of a file whose publisher gave no title. It identifies and may restrict the file, and is never shared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) file_name: Option<String>,
    /// The publisher's label for the whole file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tlp: Option<String>,
    /// A reviewer's `cresset:identifier` tags, by the UUID of the object or of a part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) answers: BTreeMap<String, String>,
    /// Whether the publisher accepts sharing the file although the hub cannot scan all of it for labels.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) not_inspected: bool,
    /// Whether a reviewer has read the file and assigned its label.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) reviewed: bool,
    /// The file, if it is text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    /// The file, if it is binary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
}

impl WrappedFile {
    pub(super) fn from_bytes(kind: FileKind, title: &str, bytes: Vec<u8>) -> Result<Self, IntakeError> {
        let mut document = Self { kind, title: Some(title.to_owned()), ..Self::default() };
        check_size(bytes.len())?;
        match String::from_utf8(bytes) {
            Ok(text) if kind == FileKind::File && text.contains('\0') => {
                document.base64 = Some(BASE64.encode(text.as_bytes()))
            }
            Ok(text) => document.text = Some(text),
            Err(error) => document.base64 = Some(BASE64.encode(error.as_bytes())),
        }
        Ok(document)
    }

    /// Iterates over the documents in JSON Lines input, each with its raw line.
    pub(super) fn parse_lines(
        kind: FileKind,
        native: &[u8],
    ) -> impl Iterator<Item = Result<(Self, &[u8]), IntakeError>> {
        let mut stream = serde_json::Deserializer::from_slice(native).into_iter::<Self>();
        std::iter::from_fn(move || {
            let start = stream.byte_offset();
            let document = stream.next()?.map_err(|error| invalid_wrapper_error(&error.to_string()));
            let line = native.get(start..stream.byte_offset()).unwrap_or_default().trim_ascii();
            Some(document.and_then(|document| document.validate_kind_and_content(kind).map(|()| (document, line))))
        })
    }

    fn validate_kind_and_content(&self, kind: FileKind) -> Result<(), IntakeError> {
        match (&self.text, &self.base64) {
            _ if self.kind != kind => Err(invalid_wrapper_error("it is of another format")),
            (Some(text), None) => check_size(text.len()),
            (None, Some(encoded)) if kind == FileKind::File => check_size(
                BASE64.decode(encoded.as_bytes()).map_err(|_| invalid_wrapper_error("invalid Base64"))?.len(),
            ),
            _ => Err(invalid_wrapper_error("it needs either `text` or `base64`")),
        }
    }

    /// The file itself, unless it is withheld.
    pub(super) fn decode_file_bytes(&self) -> Option<Cow<'_, [u8]>> {
        let text = self.text.as_ref().map(|text| text.as_bytes().into());
        text.or_else(|| Some(BASE64.decode(self.base64.as_ref()?.as_bytes()).ok()?.into()))
    }

    /// Appends the document to JSON Lines output.
    pub(super) fn append_json_line(&self, out: &mut Vec<u8>) {
        if !out.is_empty() {
            out.push(b'\n');
        }
        // Cannot fail: strings and numbers always serialise, and writing to a `Vec` succeeds.
        let _ = serde_json::to_writer(out, self);
    }

    pub(super) fn to_json_line(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

/// Records that the publisher accepts content which cannot be scanned for labels. Otherwise the file is held for review.
///
/// # Errors
/// Fails unless the document wraps an uninterpreted file (`--format file`).
pub fn accept_uninspected(native: &[u8]) -> Result<Vec<u8>, IntakeError> {
    let not_a_file = |_| {
        IntakeError::new("`--not-inspected` applies only to files that are shared unchanged", "add `--format file`")
    };
    let mut accepted = Vec::new();
    for document in WrappedFile::parse_lines(FileKind::File, native) {
        WrappedFile { not_inspected: true, ..document.map_err(not_a_file)?.0 }.append_json_line(&mut accepted);
    }
    Ok(accepted)
}

/// Keeps the title of a newly wrapped file at this hub, and gives other hubs one that says only what kind of file it is.
pub(crate) fn withhold_title(native: &[u8]) -> Result<Vec<u8>, IntakeError> {
    let mut document: WrappedFile =
        serde_json::from_slice(native).map_err(|error| invalid_wrapper_error(&error.to_string()))?;
    document.file_name = document.title.replace(document.kind.generic_title().to_owned());
    Ok(document.to_json_line())
}

fn check_size(bytes: usize) -> Result<(), IntakeError> {
    match bytes {
        0 => Err(IntakeError::new("the file is empty", "check that it was saved or copied whole")),
        1..=FILE_BYTES_MAX => Ok(()),
        _ => Err(IntakeError::new(format!("it has more than {} MiB", FILE_BYTES_MAX >> 20), "publish it in parts")),
    }
}

pub(super) fn invalid_wrapper_error(cause: &str) -> IntakeError {
    IntakeError::new(format!("invalid wrapped file: {}", cause.escape_debug()), "publish the file itself")
}

pub(super) fn hash_length_prefixed_fields(fields: &[&[u8]]) -> [u8; 32] {
    let add =
        |hasher: Sha256, field: &&[u8]| hasher.chain_update((field.len() as u64).to_be_bytes()).chain_update(field);
    fields.iter().fold(Sha256::new(), add).finalize().into()
}

/// Derives a deterministic UUID from `fields`. It is marked as version 4, which all tools accept.
pub(super) fn derive_uuid(fields: &[&[u8]]) -> ObjectUuid {
    uuid_from_digest(&hash_length_prefixed_fields(fields))
}
