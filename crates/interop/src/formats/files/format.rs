//! The [`Format`] of wrapped files, and the meaning of its fields.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueType};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use serde::Deserialize;

use super::document::{
    FILE_BYTES_MAX, FileKind, KIND_KEY, PartKind, WrappedFile, derive_uuid, hash_length_prefixed_fields,
    invalid_wrapper_error,
};
use super::units::MarkedFile;
use super::{sigma, units, yara};
use crate::formats::format::{
    CorrectedDocument, Correction, CorrectionError, Format, Loss, ParseError, ParsedObject, RebuildError,
    TransferScope, new_intelligence_object,
};
use crate::formats::intake::{
    self, Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument, StatedLabel,
};
use crate::values::fields;

/// The format of Sigma files, of YARA files or of any file.
#[derive(Clone, Copy, Debug)]
pub struct FileFormat(pub FileKind);

impl Schema for FileFormat {
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles {
        let path = field.coarser_of().map_or(field.path.as_slice(), |(path, _)| path);
        let Some(PathStep::Key(key)) = path.last() else { return FieldRoles::NONE };
        // A file names its author and cannot be redacted, so a policy that removes free text or authors withholds the whole text.
        let content = FieldRoles::FREE_TEXT | FieldRoles::ATTRIBUTION;
        match key.as_str() {
            KIND_KEY | "needs" => FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC,
            "title" => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            "tag" => FieldRoles::LABEL | FieldRoles::VOCABULARY,
            "name" => content | FieldRoles::NAME | FieldRoles::DESCRIPTION,
            "mentions" => content | FieldRoles::PROSE,
            // For rules, only `mentions` counts as prose, because unrelated rules share references and licence texts.
            "text" => {
                content | FieldRoles::BODY | FieldRoles::DESCRIPTION | FieldRoles::PROSE.when(unit.type_name == "file")
            }
            // Base64 would cause false detector matches, such as telephone numbers.
            "base64" => content | FieldRoles::ATTACHMENT | FieldRoles::PUBLIC,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}

impl Format for FileFormat {
    fn media_type(&self) -> &'static str {
        self.0.media_type()
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn schema(&self) -> &dyn Schema {
        self
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        if sample.json().is_some() {
            return sample.text_of(KIND_KEY).is_some_and(|kind| kind == self.0.name());
        }
        let text = || String::from_utf8_lossy(sample.text);
        match self.0 {
            FileKind::Sigma => sigma::is_sigma(&text()),
            FileKind::Yara => yara::is_yara(strip_code_fence(&text())),
            FileKind::File => false,
        }
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn wrap(&self, file: Vec<u8>, title: &str) -> Result<(Vec<u8>, bool), IntakeError> {
        if self.0 != FileKind::File && file.trim_ascii_start().starts_with(b"{") {
            return Ok((file, false));
        }
        let is_rules = self.0 != FileKind::File && file.len() <= FILE_BYTES_MAX;
        let file = if is_rules {
            let hint = "save the rules as UTF-8; write the bytes that a YARA string must keep as `\\xNN`";
            repair_rule_text(self.0, intake::into_text(file, hint)?).into_bytes()
        } else {
            file
        };
        Ok((WrappedFile::from_bytes(self.0, title, file)?.to_json_line(), true))
    }

    fn file_in(&self, document: &serde_json::Value) -> Option<Vec<u8>> {
        Some(WrappedFile::deserialize(document).ok()?.decode_file_bytes().unwrap_or_default().into_owned())
    }

    fn normalise(&self, text: Vec<u8>, hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        let mut normalised = NormalisedDocument::default();
        for document in WrappedFile::parse_lines(self.0, &text) {
            let (mut document, _) = document?;
            let identity = compute_identity_digest(&document)?;
            if document.uuid.is_none() {
                let uuid = derive_uuid(&[hub.secret, &identity]);
                document.uuid = Some(uuid.hyphenated());
                normalised.derived_uuids.push(uuid);
            }

            normalised.lacks_timestamp |= document.version.is_none();
            document.append_json_line(&mut normalised.document);
        }
        if normalised.document.is_empty() { Err(invalid_wrapper_error("it is empty")) } else { Ok(normalised) }
    }

    fn summarise(&self, native: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        let summary = |(document, line): (WrappedFile, &[u8])| {
            Ok(IntakeSummary {
                uuid: parse_document_uuid(&document),
                timestamp: document.version,
                digest: Some(hash_length_prefixed_fields(&[line])),
                label: classify_stated_label(&MarkedFile::from_document(&document)?),
                distribution: None,
            })
        };
        WrappedFile::parse_lines(self.0, native).map(|document| summary(document?)).collect()
    }

    fn amend(&self, native: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        let mut amended = Vec::new();
        for (document, amendment) in WrappedFile::parse_lines(self.0, &native).zip(amendments) {
            let (mut document, _) = document?;
            document.tlp = amendment.label.map(|tlp| tlp.label().to_owned()).or(document.tlp);
            document.version = amendment.timestamp.or(document.version);
            document.uuid = amendment.uuid.map(|uuid| uuid.hyphenated()).or(document.uuid);
            document.append_json_line(&mut amended);
        }
        Ok(amended)
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        let mut objects = Vec::new();
        for entry in WrappedFile::parse_lines(self.0, native) {
            let (document, line) = entry.map_err(|_| self.not_normalised_error())?;
            objects.push(self.parse_wrapped_file(&document, line)?);
        }
        Ok(objects)
    }

    fn restrict_dependents(&self, object: &mut CtiObject) -> Result<(), ParseError> {
        restrict_dependent_rules(&mut object.units)
    }

    fn speaks_for_document(&self, unit: &Unit) -> bool {
        let mut texts = fields::texts(self, unit, FieldRoles::BODY);
        ["header", "file"].contains(&unit.type_name.as_str())
            || texts.any(|text| units::has_ambiguous_restriction_comment(self.0, &text))
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        let lines =
            WrappedFile::parse_lines(self.0, native).map(|document| document.map_err(|_| self.not_normalised_error()));
        lines.map(|document| document.map(|(_, line)| (NATIVE.digest(&[line]), line))).collect()
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let (mut document, _) = units::rebuild_wrapped_file(self.0, view.units())?;
        document.uuid = Some(view.share().uuid.hyphenated());
        document.version = Some(view.share().version.0);
        Ok(document.to_json_line())
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        let left_out = units::rebuild_wrapped_file(self.0, view.units()).map_or(0, |(_, left_out)| left_out);
        if left_out == 0 {
            return Vec::new();
        }
        vec![Loss { what: format!("{left_out} rules that need a withheld rule") }]
    }

    /// Applies a reviewer's correction to the wrapper as a new version. The file itself stays unchanged.
    fn correct(&self, native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        let (mut document, _) =
            WrappedFile::parse_lines(self.0, native).next().and_then(Result::ok).ok_or(CorrectionError::Unsupported)?;

        let at_the_source = match correction {
            Correction::Label(tlp) => {
                apply_reviewed_label(&mut document, *tlp)?;
                format!("publish it with `--label {tlp}`")
            }
            Correction::Role { elements, role } => {
                let tag = role.tag().ok_or(CorrectionError::NoRole)?;
                document.answers.extend(elements.iter().map(|element| (element.hyphenated(), tag.to_owned())));
                format!("write `{tag}` in a comment of each such rule or file")
            }
        };

        document.version = Some(document.version.ok_or(CorrectionError::NoVersion)?.saturating_add(1));
        Ok(CorrectedDocument { native: document.to_json_line(), at_the_source })
    }
}

impl FileFormat {
    /// Turns one wrapped file into an object. `line` is the JSON that it was read from.
    fn parse_wrapped_file(self, document: &WrappedFile, line: &[u8]) -> Result<ParsedObject, ParseError> {
        let marked = MarkedFile::from_document(document).map_err(|_| self.not_normalised_error())?;
        let uuid = parse_document_uuid(document).ok_or(ParseError::NoUuid("file"))?;

        let version = ObjectVersion(document.version.unwrap_or(0));
        let marking = marked.compute_part_marking(&marked.container)?;
        let units = units::build_units(document, &marked, uuid)?;
        let object = new_intelligence_object(self.media_type(), uuid, version, marking, units, line);
        Ok(ParsedObject { object, warnings: marked.warnings })
    }

    /// A generic error is enough here, because intake has already reported any details.
    const fn not_normalised_error(self) -> ParseError {
        ParseError::NotThisFormat { format: self.0.name(), reason: "it is not a wrapped file that passed intake" }
    }
}

/// Gives a file the label that a reviewer chose. A label that the file already has is never lowered.
fn apply_reviewed_label(document: &mut WrappedFile, tlp: Tlp) -> Result<(), CorrectionError> {
    let marked = MarkedFile::from_document(document).map_err(|_| CorrectionError::Unsupported)?;
    match classify_stated_label(&marked) {
        StatedLabel::Unreadable => return Err(CorrectionError::Unsupported),
        _ if marked.needs_review => document.reviewed = true,
        StatedLabel::Absent => {}
        StatedLabel::InText(stated) if tlp >= stated => {}
        StatedLabel::Tag(_) | StatedLabel::InText(_) => return Err(CorrectionError::Labelled),
    }

    let strictest = marked.container.tlp.unwrap_or(tlp).max(tlp);
    document.tlp = Some(strictest.label().to_owned());
    Ok(())
}

/// Identifies a rule file by its name and first rule, so that edits become new versions, and other files by name and content.
/// The name is the publisher's title, or else that of the file.
fn compute_identity_digest(document: &WrappedFile) -> Result<[u8; 32], IntakeError> {
    let parts = units::lint_and_split_file(document)?;
    let content = match (document.kind, &document.text, &document.base64) {
        (FileKind::File, Some(content), _) | (FileKind::File, _, Some(content)) => Some(content),
        _ => parts.iter().find(|part| part.kind == PartKind::Content).map(|first| &first.identity),
    };
    let name = document.file_name.as_ref().or(document.title.as_ref());
    let [name, content] = [name, content].map(|text| text.map_or(&[][..], |text| text.as_bytes()));
    Ok(hash_length_prefixed_fields(&[document.kind.name().as_bytes(), name, content]))
}

fn parse_document_uuid(document: &WrappedFile) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(document.uuid.as_deref()?).ok()
}

fn classify_stated_label(marked: &MarkedFile) -> StatedLabel {
    let stated = &marked.container;
    match (stated.held, stated.tlp, stated.floor) {
        (Some(_), ..) => StatedLabel::Unreadable,
        (None, Some(tlp), floor) => StatedLabel::Tag(floor.map_or(tlp, |floor| floor.max(tlp))),
        (None, None, Some(floor)) if floor > Tlp::Clear => StatedLabel::InText(floor),
        (None, None, _) => StatedLabel::Absent,
    }
}

/// Merges into each rule's marking the markings of its transitive dependencies.
fn restrict_dependent_rules(units: &mut Units) -> Result<(), ParseError> {
    let mut markings = BTreeMap::<ObjectUuid, Marking>::new();
    let mut dependents = BTreeMap::<ObjectUuid, Vec<ObjectUuid>>::new();
    for unit in units.iter() {
        let Some(uuid) = unit.uuid else { continue };
        markings.insert(uuid, unit.marking.clone());
        for needed in parse_dependencies(&unit) {
            dependents.entry(needed).or_default().push(uuid);
        }
    }
    if dependents.is_empty() {
        return Ok(());
    }

    let container = units.first().map(|container| container.marking.clone());
    propagate_markings(&mut markings, &dependents, container.as_ref())?;

    units.change(|unit| {
        if let Some(marking) = unit.uuid.and_then(|uuid| markings.get(&uuid)) {
            unit.marking = marking.clone();
        }
    });
    Ok(())
}

/// The UUIDs in a unit's `needs` field.
fn parse_dependencies(unit: &Unit) -> Vec<ObjectUuid> {
    let needs =
        unit.attributes.iter().find(|field| matches!(field.path.last(), Some(PathStep::Key(key)) if key == "needs"));
    let text = needs.and_then(fields::text).unwrap_or_default();
    text.split(' ').filter_map(|uuid| ObjectUuid::parse_hyphenated(uuid).ok()).collect()
}

/// Merges each part's marking into those of its dependents, until no marking changes.
fn propagate_markings(
    markings: &mut BTreeMap<ObjectUuid, Marking>,
    dependents: &BTreeMap<ObjectUuid, Vec<ObjectUuid>>,
    container: Option<&Marking>,
) -> Result<(), ParseError> {
    let mut pending: BTreeSet<ObjectUuid> = dependents.keys().copied().collect();
    while let Some(uuid) = pending.pop_first() {
        // Skip parts marked like the container, whose marking already limits every rule.
        let inherited = match markings.get(&uuid) {
            Some(marking) if Some(marking) != container => marking.clone(),
            _ => continue,
        };

        let Some(direct_dependents) = dependents.get(&uuid) else { continue };
        for dependent in direct_dependents {
            let Some(marking) = markings.get_mut(dependent) else { continue };
            let merged = marking.merge(&inherited);
            merged.check_limits()?;
            if merged != *marking {
                *marking = merged;
                pending.insert(*dependent);
            }
        }
    }
    Ok(())
}

const NO_BREAK_SPACE: &str = "\u{a0}";

/// Strips a Markdown code fence, and normalises line ends and spaces. A clean file is unchanged.
fn repair_rule_text(kind: FileKind, text: String) -> String {
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
    // DOS ends a file with Ctrl-Z.
    let text = match strip_code_fence(&text).trim_end_matches('\u{1a}') {
        inner if inner.len() < text.len() => inner.to_owned(),
        _ => text,
    };
    // Web pages and PDF files indent with no-break spaces.
    match kind {
        FileKind::Yara if text.contains(NO_BREAK_SPACE) => yara::replace_with_spaces(NO_BREAK_SPACE, &text),
        FileKind::Sigma if text.contains(NO_BREAK_SPACE) => repair_sigma_spaces(text),
        _ => text,
    }
}

/// Replaces no-break spaces in indentation and after keys, if that makes an invalid file valid. In values they may be intended.
fn repair_sigma_spaces(text: String) -> String {
    let is_valid =
        |text: &str| sigma::parse_items(text).is_ok_and(|items| items.iter().all(|it| it.part.fault.is_none()));
    if is_valid(&text) {
        return text;
    }
    let repair = |line: &str| {
        let rest = line.trim_start_matches([' ', '-', '\u{a0}']);
        let after_key = rest.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || "_|.-".contains(c));
        let value = after_key.strip_prefix(':').map_or(rest, |value| value.trim_start_matches([' ', '\u{a0}']));
        line.strip_suffix(value).unwrap_or_default().replace(NO_BREAK_SPACE, " ") + value
    };
    let repaired: String = text.split_inclusive('\n').map(repair).collect();
    if is_valid(&repaired) { repaired } else { text }
}

fn strip_code_fence(text: &str) -> &str {
    let fenced = text.trim().strip_prefix("```").and_then(|rest| rest.strip_suffix("```")?.split_once('\n'));
    // Any other word after the fence could be a label.
    let is_language = |word: &str| ["", "sigma", "yaml", "yml", "yar", "yara"].contains(&&*word.trim().to_lowercase());
    fenced.filter(|(language, _)| is_language(language)).map_or(text, |(_, inner)| inner)
}

/// The kind of rules that a text is probably meant to hold, although no format recognises it.
pub(crate) fn guess_rule_kind(text: &[u8], file_name: Option<&str>) -> Option<FileKind> {
    let text = String::from_utf8_lossy(text);
    let name = file_name.unwrap_or_default().to_lowercase();
    match name.rsplit('.').next() {
        _ if text.contains('\0') => None,
        Some("yar" | "yara") => Some(FileKind::Yara),
        Some("yml" | "yaml") => Some(FileKind::Sigma),
        _ if yara::has_rule(&text) => Some(FileKind::Yara),
        _ => sigma::has_rule_keys(&text).then_some(FileKind::Sigma),
    }
}
