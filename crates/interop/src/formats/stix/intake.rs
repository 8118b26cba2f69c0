//! Prepares a submitted STIX file: validates objects, assigns UUID and version, and applies labels and review decisions.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use jiff::Timestamp;

use super::document::{
    DocumentHeader, ObjectEditor, OutsideObject, OutsideObjects, StixDocument, read_string_list, replace_member,
};
use super::marking_analysis::MarkingAnalysis;
use super::marking_definitions::{render_tlp_definition, tlp_marking_ref};
use super::object_analysis::ObjectAnalysis;
use super::object_markings::restricting_tlp;
use super::validate::{InvalidStixObject, TIMES, is_observable, read_timestamp, validate, validate_and_count_values};
use super::values::{TOO_MANY_VALUES, VALUES_MAX};
use crate::formats::format::{CorrectedDocument, Correction, CorrectionError, ParseError, Warning};
use crate::formats::intake::{Amendment, IntakeError, IntakeSummary, NormalisedDocument, StatedLabel};
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::json::{self, Kind, Value, quote_json_string};
use crate::values::labelling::escape_for_display;

const HINT: &str = "correct it at the source, and export a STIX 2.0 or 2.1 bundle again";
/// For documents that are normalised already, and so have their UUID.
pub(super) const NO_SECRET: &[u8; 32] = &[0; 32];

pub(super) fn normalise(file: &[u8], secret: &[u8; 32]) -> Result<NormalisedDocument, IntakeError> {
    let mut normalised = NormalisedDocument { document: Vec::with_capacity(file.len() + 128), ..Default::default() };
    let mut lines = LineCounter::new(file);
    for_each_document(file, |document| {
        // A submitted header is untrusted, so keep only the parts that restrict.
        let mut header = DocumentHeader { answers: BTreeMap::new(), ..document.read_header(secret) };
        header.other.retain(|(key, _)| key == MEMBER);
        normalised.lacks_timestamp |= header.version.is_none();
        let valid = repair_or_skip_invalid_objects(document, &mut header, &mut lines)
            .map_err(|(offset, cause)| IntakeError::new(cause, HINT).with_position(file, offset))?;
        header.append_document_with_header(&mut normalised.document, valid.as_deref().unwrap_or(document.content.raw));
        Ok(())
    })?;
    if normalised.document.is_empty() { Err(IntakeError::new("the file is empty", HINT)) } else { Ok(normalised) }
}

/// Normalises a bundle with a new UUID without parsing it. All its objects must have passed [`validate`](super::validate()).
/// `version` maps the summary's digest to a version number.
pub fn normalise_validated<E>(
    uuid: ObjectUuid,
    bundle: &str,
    version: impl FnOnce([u8; 32]) -> Result<u64, E>,
) -> Result<Vec<u8>, E> {
    let mut document = Vec::with_capacity(bundle.len() + 128);
    DocumentHeader::new(uuid, Some(version(NATIVE.digest(&[bundle.as_bytes(), b""]))?))
        .append_document_with_header(&mut document, bundle);
    Ok(document)
}

/// Returns the UUID, version, digest and label of each document in a normalised file.
pub(super) fn summarise(file: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
    let mut summaries = Vec::new();
    for_each_document(file, |document| {
        let analysis = analyse_for_labelling(document, &document.read_header(NO_SECRET)).map_err(to_intake_error)?;
        let skipped_objects = document.header_member(MEMBER).map_or("", |list| list.raw);

        summaries.push(IntakeSummary {
            uuid: Some(document.read_or_derive_uuid(NO_SECRET)),
            timestamp: document.read_or_derive_version(),
            digest: Some(NATIVE.digest(&[document.content.raw.as_bytes(), skipped_objects.as_bytes()])),
            label: summarise_label(&analysis),
            distribution: None,
        });
        Ok(())
    })?;
    Ok(summaries)
}

/// The label of a whole document. It counts as labelled only if none of its objects still needs a label.
fn summarise_label(analysis: &MarkingAnalysis<'_>) -> StatedLabel {
    let widest = &analysis.widest;
    match analysis.own_objects().iter().filter_map(lowest_allowed_label).min() {
        Some(Tlp::Clear) => StatedLabel::Absent,
        Some(minimum) => StatedLabel::InText(minimum),
        None if widest.held.is_some() => StatedLabel::Unreadable,
        None if widest.tlp_is_default => StatedLabel::Absent,
        None => StatedLabel::Tag(widest.tlp),
    }
}

pub(super) fn amend(file: &[u8], amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
    let mut amended = Vec::with_capacity(file.len() + 128);
    let mut amendments = amendments.iter();
    for_each_document(file, |document| {
        let Amendment { label, timestamp, .. } = amendments.next().copied().unwrap_or_default();
        let mut header = document.read_header(NO_SECRET);
        header.version = timestamp.or(header.version);
        let content = match label {
            Some(label) => label_and_record_eligible_objects(
                document,
                &analyse_for_labelling(document, &header).map_err(to_intake_error)?,
                label,
                &mut header,
            ),
            None => None,
        };
        header.append_document_with_header(&mut amended, content.as_deref().unwrap_or(document.content.raw));
        Ok(())
    })?;
    Ok(amended)
}

/// Applies a reviewer's correction. Returns the document's next version, and advice on making the same change at
/// the source.
pub(super) fn apply_correction(native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
    let value = json::parse_large(native)?;
    let document = StixDocument::from_json(&value).map_err(|_| CorrectionError::Unsupported)?;

    let mut header = document.read_header(NO_SECRET);
    header.version = Some(header.version.and_then(|version| version.checked_add(1)).ok_or(CorrectionError::NoVersion)?);

    let original = MarkingAnalysis::from_document(&document, &OutsideObjects::from_header(&document), &[])
        .map_err(|_| CorrectionError::Unsupported)?;
    let (content, at_the_source) = match correction {
        Correction::Label(label) => apply_reviewer_label(&document, &original, *label, &mut header)?,
        Correction::Role { elements, role } => {
            let tag = role.tag().ok_or(CorrectionError::NoRole)?;
            let content = tag_objects(&document, &original, elements, tag)?;
            (content, format!("add `{tag}` to the `labels` of these objects"))
        }
    };

    let mut native = Vec::new();
    header.append_document_with_header(&mut native, &content);
    Ok(CorrectedDocument { native, at_the_source })
}

/// Applies a reviewer's label. Returns the new content, and advice for the source.
fn apply_reviewer_label(
    document: &StixDocument<'_, '_>,
    original: &MarkingAnalysis<'_>,
    label: Tlp,
    header: &mut DocumentHeader,
) -> Result<(String, String), CorrectionError> {
    // The label stands in for unreadable marking definitions, and goes on the objects that have none.
    header.answers.extend(original.unreadable.iter().map(|id| (id.clone(), label)));
    let analysis = analyse_for_labelling(document, header).map_err(|_| CorrectionError::Unsupported)?;
    let content = label_and_record_eligible_objects(document, &analysis, label, header);

    let advice = if !original.unreadable.is_empty() {
        format!(
            "use the standard definition of {} in place of the unknown ones, and mark any PAP or Chatham House Rule separately",
            label.label()
        )
    } else if content.is_some() {
        format!("mark the objects that have no TLP as {}", label.label())
    } else {
        return Err(CorrectionError::Labelled);
    };
    Ok((content.unwrap_or_else(|| document.content.raw.to_owned()), advice))
}

/// Returns the document with `tag` added to the labels of the objects with these UUIDs. Fails if it has none of them.
fn tag_objects(
    document: &StixDocument<'_, '_>,
    analysis: &MarkingAnalysis<'_>,
    uuids: &BTreeSet<ObjectUuid>,
    tag: &str,
) -> Result<String, CorrectionError> {
    let objects = analysis.own_objects();
    if !objects.iter().any(|object| uuids.contains(&object.uuid)) {
        return Err(CorrectionError::NoElement);
    }

    let add_tag = |position: usize, object: &Value<'_>| {
        let uuid = objects.get(position)?.uuid;
        if uuids.contains(&uuid) { Some(append_to_list(object, "labels", tag)) } else { None }
    };
    Ok(document.rewrite_objects(add_tag, None))
}

/// Finds the objects that need a label. Missing marking definitions are ignored here, and handled during parsing.
fn analyse_for_labelling<'a>(
    document: &StixDocument<'_, 'a>,
    header: &DocumentHeader,
) -> Result<MarkingAnalysis<'a>, ParseError> {
    let answers = header.answers.clone();
    let outside = OutsideObjects { answers, ignores_missing: true, ..OutsideObjects::from_header(document) };
    MarkingAnalysis::from_document(document, &outside, &[])
}

/// Adds the TLP `label` that the publisher has chosen to each object of a STIX document that can take it. Their ids
/// are recorded in `header`, so that this label can later be told from one that the author wrote. Returns the
/// document's new JSON, or `None` if nothing changed.
fn label_and_record_eligible_objects(
    document: &StixDocument<'_, '_>,
    analysis: &MarkingAnalysis<'_>,
    label: Tlp,
    header: &mut DocumentHeader,
) -> Option<String> {
    // In STIX, an object is labelled by referring to the id of a marking definition.
    let is_2_1 = document.objects().any(|object| is_stix_2_1(&object));
    let id = tlp_marking_ref(label, is_2_1);

    // Add that definition if it is missing. It is well known, so it can be omitted in STIX 2.0 and outside bundles.
    let missing_definition = if is_2_1 && !analysis.by_id.contains_key(id) { render_tlp_definition(id) } else { None };

    let mut is_changed = false;

    // Called for each object. Returns its new JSON, or `None` to keep it.
    let add_label = |position, object: &Value<'_>| {
        // Leave an object as it is if it needs no label, or a stricter one.
        let facts = analysis.own_objects().get(position)?;
        if lowest_allowed_label(facts)? > label {
            return None;
        }

        header.labelled.insert(facts.id.to_string());
        is_changed = true;
        Some(append_to_list(object, "object_marking_refs", id))
    };

    let content = document.rewrite_objects(add_label, missing_definition.as_deref());
    if is_changed { Some(content) } else { None }
}

/// Only STIX 2.1 has observables as objects of their own, and they need not state their version.
fn is_stix_2_1(object: &Value<'_>) -> bool {
    object.has_text("spec_version", "2.1") || object.text_at("type").is_some_and(|name| is_observable(&name))
}

/// The least restrictive label that an object may get; `None` if it is already labelled or is a definition.
fn lowest_allowed_label(facts: &ObjectAnalysis<'_>) -> Option<Tlp> {
    (!facts.is_labelled && !facts.is_marking_or_extension_definition()).then(|| facts.floor.unwrap_or(Tlp::Clear))
}

/// The object's JSON with `added` appended to the list under `key`.
fn append_to_list(object: &Value<'_>, key: &str, added: &str) -> String {
    let known = read_string_list(object, key);
    let others = known.iter().map(|known| &**known).filter(|known| *known != added);

    replace_member(object, key, serde_json::Value::from_iter(others.chain([added])).to_string())
}

fn for_each_document(
    file: &[u8],
    mut visit: impl FnMut(&StixDocument<'_, '_>) -> Result<(), IntakeError>,
) -> Result<(), IntakeError> {
    let invalid = |error| IntakeError::from_json_error(file, error);
    for value in json::parse_sequence(file).map_err(invalid)? {
        let value = value.map_err(invalid)?;
        let offset = json::find_token_offset(file, value.raw);
        visit(&StixDocument::from_json(&value).map_err(|error| to_intake_error(error).with_position(file, offset))?)?;
    }
    Ok(())
}

fn to_intake_error(error: ParseError) -> IntakeError {
    IntakeError::new(error.to_string(), HINT)
}

/// The header key that lists skipped objects, each with its `cause` and `object`.
pub(super) const MEMBER: &str = "skipped";
/// Maximum number of invalid objects reported individually.
const LISTED_MAX: usize = 20;
/// Maximum number of invalid objects in a document. A file with more is rejected.
const SKIPPED_MAX: usize = 10_000;

/// Computes line numbers for values visited in file order.
struct LineCounter<'f> {
    file: &'f [u8],
    offset: usize,
    line: usize,
}

impl<'f> LineCounter<'f> {
    fn new(file: &'f [u8]) -> Self {
        Self { file, offset: 0, line: 1 }
    }

    fn advance_to_value(&mut self, value: &Value<'_>) -> (usize, usize) {
        let offset = json::find_token_offset(self.file, value.raw);
        self.line += self.file.get(self.offset..offset).unwrap_or_default().iter().filter(|c| **c == b'\n').count();
        self.offset = offset;
        (offset, self.line)
    }
}

/// The offset of an object that causes its file to be rejected, and the reason.
type InvalidObjectAt = (usize, String);

/// The result of validating each object of a document.
#[derive(Default)]
struct ValidationResults {
    faults: Vec<InvalidObjectAt>,
    /// For each fault, its entry in the header, as JSON.
    header_entries: Vec<String>,
    /// The new text of objects by position: a repaired object, or an empty text for an invalid one.
    edits: BTreeMap<usize, String>,
    /// Whether there is a valid object other than a definition.
    has_content: bool,
}

/// Lets a STIX document be published although some of its objects are invalid. An object whose only fault is how
/// its times are written is repaired. Other invalid ones move to `header`, the hub's own notes on the document,
/// where they are not published. Returns the JSON that remains, or `None` if all objects were valid.
fn repair_or_skip_invalid_objects(
    document: &StixDocument<'_, '_>,
    header: &mut DocumentHeader,
    lines: &mut LineCounter<'_>,
) -> Result<Option<String>, InvalidObjectAt> {
    let ValidationResults { faults, header_entries, mut edits, has_content } =
        validate_and_repair_objects(document, lines)?;
    if edits.is_empty() {
        return Ok(None);
    }

    // Each edit replaces an object by its repaired text, or removes it.
    let valid = document.rewrite_objects(|position, _| edits.remove(&position), None);
    let Some(first_fault) = faults.first().cloned() else {
        // All edits were repairs, so nothing is skipped.
        return Ok(Some(valid));
    };

    // Refuse the file if nothing but definitions would be left.
    if !has_content {
        return Err(first_fault);
    }

    // Skipping an object, such as a TLP:RED report, must never let the others be shared more widely. Record the
    // skipped ones in the header, and refuse the file if that could happen.
    header.other = vec![(MEMBER.to_owned(), format!("[{}]", header_entries.join(",")))];
    if let Some(index) = find_restricting_skipped_object(header, &valid).map_err(|_| first_fault)?
        && let Some((offset, cause)) = faults.get(index)
    {
        return Err((*offset, format!("{cause}; it is not skipped, because it could restrict other objects")));
    }
    Ok(Some(valid))
}

/// Validates each object of a STIX document, and returns the edits that would repair or remove the invalid ones,
/// with their faults. The document itself is not changed. Fails, with the object's offset and a reason, if the
/// whole file must be rejected: it has too many values, or an invalid object that cannot be skipped.
fn validate_and_repair_objects(
    document: &StixDocument<'_, '_>,
    lines: &mut LineCounter<'_>,
) -> Result<ValidationResults, InvalidObjectAt> {
    let mut results = ValidationResults::default();
    let mut value_count = 0;

    for (position, object) in document.objects().enumerate() {
        match validate_and_count_values(&object) {
            Ok(count) => value_count += count,
            Err(error) => {
                // Badly written times are the only fault that is repaired. Any other gets the object skipped.
                let Some(repaired) = repair_timestamps(&object) else {
                    results.record_invalid_object(position, &object, &error, lines)?;
                    continue;
                };
                results.edits.insert(position, repaired);
            }
        }

        // Check the limit early, because parsing would detect it only after far more work.
        if value_count > VALUES_MAX {
            let (offset, _) = lines.advance_to_value(&object);
            return Err((offset, TOO_MANY_VALUES.to_string()));
        }

        // Note whether anything worth publishing remains. Definitions of markings and extensions do not count.
        results.has_content |= object.text_at("type").is_some_and(|name| !name.ends_with("-definition"));
    }
    Ok(results)
}

impl ValidationResults {
    /// Records that the invalid STIX object at `position` is to be skipped, so that the rest of its file can still be
    /// published. Fails, which rejects the whole file, if too many objects are invalid or this one is a JSON array.
    fn record_invalid_object(
        &mut self,
        position: usize,
        object: &Value<'_>,
        error: &InvalidStixObject,
        lines: &mut LineCounter<'_>,
    ) -> Result<(), InvalidObjectAt> {
        // Describe the fault for the user, counting objects from 1.
        let id = object.text_at("id").map_or_default(|id| format!(" ({})", escape_for_display(&id)));
        let cause = format!("invalid STIX object {}{id}: {error}", position + 1);
        let (offset, line) = lines.advance_to_value(object);

        if self.faults.len() == SKIPPED_MAX {
            return Err((offset, format!("{cause}; more than {SKIPPED_MAX} objects are invalid")));
        }

        // Reject a nested list, because the markings of objects inside it would never be read.
        if !matches!(object.kind, Kind::Object(_) | Kind::Scalar) {
            return Err((offset, cause));
        }

        // Keep the object in the document's unpublished header, where its labels can still restrict others.
        let cause_json = quote_json_string(&format!("{cause} (line {line})"));
        self.header_entries.push(format!(r#"{{"cause":{},"object":{}}}"#, cause_json, object.raw));
        self.faults.push((offset, cause));

        // An empty replacement removes it from the content.
        self.edits.insert(position, String::new());
        Ok(())
    }
}

/// An object with its times in STIX's form, if that makes it valid. Scripts write `+00:00` or a space, which is unambiguous.
fn repair_timestamps(object: &Value<'_>) -> Option<String> {
    let mut edited = ObjectEditor::from_object(object);
    for key in TIMES.into_iter().chain(["created", "modified"]).filter(|key| read_timestamp(object, key).is_none()) {
        if let Some(instant) = object.text_at(key).and_then(|text| text.parse::<Timestamp>().ok()) {
            let digits = if instant.subsec_nanosecond() % 1_000_000 == 0 { 3 } else { 9 };
            edited.set(key, format!("\"{instant:.digits$}\""));
        }
    }
    Some(edited.finish())
        .filter(|text| json::parse_large(text.as_bytes()).is_ok_and(|object| validate(&object).is_ok()))
}

/// Looks for a skipped object that is a marking definition, a victim, or stricter than a valid object. Skipping it would stop the
/// detectors from finding its values elsewhere.
fn find_restricting_skipped_object(header: &DocumentHeader, valid: &str) -> Result<Option<usize>, ParseError> {
    let mut native = Vec::new();
    header.append_document_with_header(&mut native, valid);
    let value = json::parse_large(&native)?;
    let document = StixDocument::from_json(&value)?;
    let outside = OutsideObjects::from_header(&document);
    let analysis = MarkingAnalysis::from_document(&document, &outside, &[])?;

    let content = analysis.own_objects().iter().filter(|facts| !facts.is_marking_or_extension_definition());
    let widest = content.map(|facts| restricting_tlp(&facts.marking)).min().flatten();
    let mut skipped = analysis.outside_objects().iter().zip(&outside.objects);

    Ok(skipped.position(|(facts, object)| could_restrict_others(facts, &object.value, widest)))
}

/// `widest` is the restriction of the least restricted valid object.
fn could_restrict_others(facts: &ObjectAnalysis<'_>, object: &Value<'_>, widest: Option<Tlp>) -> bool {
    let signs = find_restriction_signs("", object);
    facts.type_name() == "marking-definition"
        || facts.marking.identifier_role > Some(IdentifierRole::Unknown)
        || facts.parts.values().chain([&facts.marking]).any(|marking| restricting_tlp(marking) > widest)
        || signs.tlp.max(signs.suspected) > widest.max(Some(Tlp::Green))
}

/// The restriction hints in all strings of a value. The regular scan does not see skipped objects.
fn find_restriction_signs(key: &str, value: &Value<'_>) -> RestrictionSigns {
    let own = value.text().map_or_default(|text| signs::in_field(key, &text));
    let members = value.members().map(|member| find_restriction_signs(key, &member));
    value
        .fields()
        .map(|(key, value)| find_restriction_signs(key, value))
        .chain(members)
        .fold(own, RestrictionSigns::and)
}

/// Warnings that tell the publisher which objects were skipped.
pub(super) fn skipped_object_warnings(document: &StixDocument<'_, '_>) -> Vec<Warning> {
    let mut entries = document.header_member(MEMBER).into_iter().flat_map(Value::members);
    let causes = entries.by_ref().take(LISTED_MAX).filter_map(|entry| entry.text_at("cause"));
    // Sanitise the text, because the header may have been submitted with the document.
    let shown = causes.map(|cause| cause.chars().filter(|c| !c.is_control()).take(CAUSE_CHARS_MAX).collect());
    let mut warnings: Vec<_> = shown.map(Warning::InvalidObject).collect();
    warnings.extend(Some(entries.count()).filter(|more| *more > 0).map(Warning::MoreInvalidObjects));
    warnings
}

const CAUSE_CHARS_MAX: usize = 400;

impl<'a> OutsideObjects<'a> {
    pub(super) fn from_header(document: &StixDocument<'_, 'a>) -> Self {
        let object = |value| OutsideObject {
            value,
            floor: None,
            has_publisher_label: false,
            is_foreign: false,
            is_skipped: true,
        };
        let entries = document.header_member(MEMBER).into_iter().flat_map(Value::members);
        let objects = entries.filter_map(|entry| entry.get("object").cloned()).map(object).collect();
        Self { objects, answers: document.parse_reviewed_tlp_levels(), ignores_missing: false }
    }
}
