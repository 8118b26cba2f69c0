//! The JSON document that a file is wrapped in, and its parts, which are marked and released separately.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use cresset_protocol::ids::ObjectUuid;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::formats::dependencies::index_dependents;
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, FieldKind, RestrictionSigns};
use crate::values::labelling::escape_for_display;
use crate::values::uuids::{chain_parts, uuid_from_digest};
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) uuid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) title: Option<String>,
    /// The name of a file whose publisher gave no title. It identifies and may restrict the file, and is never shared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) file_name: Option<String>,
    /// The publisher's label for the whole file.
    #[serde(skip_serializing_if = "Option::is_none")]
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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    /// The file, if it is binary.
    #[serde(skip_serializing_if = "Option::is_none")]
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
        _ => Err(IntakeError::limit_error(FILE_BYTES_MAX >> 20, "MiB")),
    }
}

pub(super) fn invalid_wrapper_error(cause: &str) -> IntakeError {
    IntakeError::new(format!("invalid wrapped file: {}", cause.escape_debug()), "publish the file itself")
}

pub(super) fn hash_length_prefixed_fields(fields: &[&[u8]]) -> [u8; 32] {
    chain_parts(Sha256::new(), fields).finalize().into()
}

/// Derives a deterministic UUID from `fields`. It is marked as version 4, which all tools accept.
pub(super) fn derive_uuid(fields: &[&[u8]]) -> ObjectUuid {
    uuid_from_digest(&hash_length_prefixed_fields(fields))
}

/// Maximum rules per file. The largest public collections have about 12,000.
pub(super) const PARTS_MAX: usize = 100_000;
/// Maximum size of a rule. Its parse tree can be fifty times as large.
const RULE_BYTES_MAX: usize = 2 << 20;
/// Maximum references between the rules of a file, after expanding wildcards.
pub(super) const REFERENCES_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PartKind {
    /// Comments at the top of the file: its licence, and its label.
    Header,
    /// A YARA `import`.
    Import,
    /// A Sigma document with `action: global` or `action: reset`.
    Template,
    /// A rule with the comments above it, or all of a file that is not interpreted.
    #[default]
    Content,
}

/// An unmet requirement that keeps a rule out of rule sets.
#[derive(Clone, Debug)]
pub(super) enum UnmetRequirement {
    /// A variable or module that a plain YARA scanner does not have.
    Name(String),
    /// The rules that a Sigma filter applies to.
    Rules,
    /// A converter for the aggregations of Sigma 1. pySigma loads such a rule, and then fails to convert the set.
    Aggregation,
    /// At least one supported tool rejects the rule. It is still shared, since its author's tool may accept it.
    Unloadable(RuleError),
}

/// A section of a file. The parts cover the file without gaps.
#[derive(Clone, Debug, Default)]
pub(super) struct FilePart {
    pub(super) kind: PartKind,
    pub(super) range: Range<usize>,
    /// The range without leading comments and without the file's trailing comments.
    pub(super) body: Range<usize>,
    pub(super) name: String,
    /// What identifies a rule across versions of its file.
    pub(super) identity: String,
    /// What its fields and tags say about handling.
    pub(super) signs: RestrictionSigns,
    /// The value of a TLP field that is not a valid level.
    pub(super) unreadable_label: Option<String>,
    /// Indices of the parts that this part depends on.
    pub(super) needs: Vec<usize>,
    /// The rule's search strings and ids, one per line.
    pub(super) values: String,
    pub(super) unmet_requirement: Option<UnmetRequirement>,
    /// Why the rule is invalid, if it is.
    pub(super) fault: Option<RuleError>,
    /// Whether the rule is invalid only because a dependency is.
    pub(super) has_inherited_fault: bool,
}

impl FilePart {
    pub(super) fn new_header(range: Range<usize>) -> Self {
        Self { kind: PartKind::Header, body: range.clone(), range, ..Self::default() }
    }

    /// Reads a field of its metadata, if the field's name is about handling.
    pub(super) fn record_handling_field(&mut self, name: &str, value: &str) {
        let Some(kind) = signs::field_kind(name) else { return };
        let found = signs::in_field(name, value);
        if kind == FieldKind::Tlp && found.tlp.is_none() && found.suspected.is_some() {
            self.unreadable_label = Some(escape_for_display(value));
        }
        self.signs = self.signs.and(found);
    }

    pub(super) fn set_unloadable(&mut self, fault: RuleError) {
        self.unmet_requirement = Some(UnmetRequirement::Unloadable(fault));
    }

    pub(super) fn add_value(&mut self, value: &str) {
        self.values.extend([value, "\n"]);
    }
}

/// An error in a rule file. The line number is computed only for display, since that requires scanning the file.
#[derive(Clone, Debug)]
pub(super) struct RuleError {
    at: usize,
    pub(super) cause: String,
    hint: &'static str,
    /// If set, the rule is still shared with other hubs, but is left out of exported rule sets.
    pub(super) is_minor: bool,
}

impl RuleError {
    pub(super) fn new(at: usize, cause: impl Into<String>, hint: &'static str) -> Self {
        Self { at, cause: cause.into(), hint, is_minor: false }
    }

    pub(super) fn into_minor(self) -> Self {
        Self { is_minor: true, ..self }
    }

    /// Moves the error's offset by `start`.
    pub(super) fn shift_offset(self, start: usize) -> Self {
        Self { at: start + self.at, ..self }
    }

    pub(super) fn to_intake_error(&self, text: &str) -> IntakeError {
        IntakeError::new(self.cause.clone(), self.hint).with_position(text.as_bytes(), self.at)
    }
}

pub(super) fn check_rule_size(rule: &Range<usize>) -> Result<(), RuleError> {
    if rule.len() <= RULE_BYTES_MAX {
        return Ok(());
    }
    let cause = format!("the rule has more than {} MiB", RULE_BYTES_MAX >> 20);
    Err(RuleError::new(rule.start, cause, "split the rule"))
}

/// Marks rules that depend on an invalid rule as invalid. Fails if the file has no rules.
pub(super) fn require_rules_and_propagate_errors(
    mut parts: Vec<&mut FilePart>,
    no_rule_message: &str,
) -> Result<(), IntakeError> {
    if parts.iter().all(|part| part.kind != PartKind::Content) {
        return Err(IntakeError::new(no_rule_message, "publish a file that has one"));
    }

    for part in &mut parts {
        part.needs.sort_unstable();
        part.needs.dedup();
    }

    let causes = parts.iter().map(|part| Some(part.fault.as_ref()?.cause.clone())).collect();
    let borrowed = Vec::from_iter(parts.iter().map(|part| &**part));
    let causes = spread_to_dependents(&borrowed, causes, "it needs the invalid rule");
    for (part, cause) in parts.into_iter().zip(causes) {
        if let (None, Some(cause)) = (&part.fault, cause) {
            part.fault = Some(RuleError::new(part.body.start, cause, "correct that rule"));
            part.has_inherited_fault = true;
        }
    }
    Ok(())
}

/// Gives a reason to each part that depends on one with a reason, directly or not: `phrase`, and the name of what it needs.
pub(super) fn spread_to_dependents(
    parts: &[&FilePart],
    mut reasons: Vec<Option<String>>,
    phrase: &str,
) -> Vec<Option<String>> {
    let users = index_dependents(parts, |part| &part.needs);
    let mut open: Vec<usize> = (0..).zip(&reasons).filter(|(_, it)| it.is_some()).map(|(at, _)| at).collect();
    while let Some(position) = open.pop() {
        let name = parts.get(position).map_or_default(|part| escape_for_display(&part.name));
        for user in users.get(position).into_iter().flatten() {
            let Some(reason) = reasons.get_mut(*user).filter(|reason| reason.is_none()) else { continue };
            *reason = Some(format!("{phrase} `{name}`"));
            open.push(*user);
        }
    }
    reasons
}

/// Returns the first rule error if the file has no valid rule.
pub(super) fn require_valid_rule(text: &str, parts: &[FilePart]) -> Result<(), IntakeError> {
    let has_valid = parts.iter().any(|part| part.kind == PartKind::Content && part.fault.is_none());
    let first = parts.iter().filter(|part| !part.has_inherited_fault).find_map(|part| part.fault.as_ref());
    match first {
        Some(fault) if !has_valid => Err(fault.to_intake_error(text)),
        _ => Ok(()),
    }
}

/// Finds the end of the file header: the last blank line in the leading comments. Comments directly above a rule belong to it.
pub(super) fn find_header_comments_end(text: &str, gaps: impl Iterator<Item = Range<usize>>) -> usize {
    let blank_line = |gap: Range<usize>| {
        let space = text.get(gap.clone())?;
        let last = space.rfind('\n')?;
        (gap.start > 0 && space.find('\n')? < last).then_some(gap.start + last + 1)
    };
    gaps.filter_map(blank_line).last().unwrap_or(0)
}

/// Rejects text that is too large, or has characters that only some tools treat as the end of a comment.
pub(super) fn check_size_and_characters(text: &str, is_refused: fn(char) -> bool) -> Result<(), IntakeError> {
    // Check the size again: files from other hubs have not passed this hub's import limits.
    if text.len() > FILE_BYTES_MAX {
        return Err(IntakeError::limit_error(FILE_BYTES_MAX >> 20, "MiB"));
    }
    let is_lone_return = |at: usize, c: char| c == '\r' && text.as_bytes().get(at + 1) != Some(&b'\n');
    let refused = text.char_indices().find(|(at, c)| is_lone_return(*at, *c) || is_refused(*c));
    let Some((at, c)) = refused else { return Ok(()) };
    let cause = format!("invalid character U+{:04X}", u32::from(c));
    Err(RuleError::new(at, cause, "remove it, and save the file with Unix or Windows line ends").to_intake_error(text))
}

/// Appends the range `within` of `text` to `out`, applying `edits`, which must not overlap.
pub(super) fn append_with_edits(
    out: &mut String,
    text: &str,
    within: Range<usize>,
    mut edits: Vec<(Range<usize>, String)>,
) {
    edits.sort_by_key(|(range, _)| (range.start, range.end));
    // A YAML alias repeats its anchor's range.
    edits.dedup_by_key(|(range, _)| range.clone());
    let mut at = within.start;
    for (range, replacement) in edits {
        out.push_str(text.get(at..range.start).unwrap_or_default());
        out.push_str(&replacement);
        at = range.end;
    }
    out.push_str(text.get(at..within.end).unwrap_or_default());
}
