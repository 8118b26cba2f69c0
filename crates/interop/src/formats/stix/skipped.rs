//! Moves invalid objects from a document into its header, where they are not published but still restrict other objects.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use jiff::Timestamp;

use super::document::{DocumentHeader, ObjectEditor, StixDocument};
use super::lattice::restricting_tlp;
use super::marking_analysis::MarkingAnalysis;
use super::object_analysis::ObjectAnalysis;
use super::stored::{OutsideObject, OutsideObjects};
use super::validate::{InvalidStixObject, TIMES, read_timestamp, validate, validate_and_count_values};
use super::values::{TOO_MANY_VALUES, VALUES_MAX};
use crate::formats::format::Warning;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::json::{self, Kind, Value, quote_json_string};
use crate::values::labelling::escape_for_display;

/// The header key that lists skipped objects, each with its `cause` and `object`.
pub(super) const MEMBER: &str = "skipped";
/// Maximum number of invalid objects reported individually.
const LISTED_MAX: usize = 20;
/// Maximum number of invalid objects in a document. A file with more is rejected.
const SKIPPED_MAX: usize = 10_000;

/// Computes line numbers for values visited in file order.
pub(super) struct LineCounter<'f> {
    file: &'f [u8],
    offset: usize,
    line: usize,
}

impl<'f> LineCounter<'f> {
    pub(super) fn new(file: &'f [u8]) -> Self {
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

/// Whether the invalid objects of a document can be left out.
enum SkipVerdict {
    Safe,
    /// The skipped object with this index could restrict others.
    CouldRestrict(usize),
}

/// Lets a STIX document be published although some of its objects are invalid. An object whose only fault is how
/// its times are written is repaired. Other invalid ones move to `header`, the hub's own notes on the document,
/// where they are not published. Returns the JSON that remains, or `None` if all objects were valid.
pub(super) fn repair_or_skip_invalid_objects(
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
    let verdict = assess_whether_skipping_is_safe(header, &valid).ok_or(first_fault)?;
    if let SkipVerdict::CouldRestrict(index) = verdict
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
        let id = object.text_at("id").map(|id| format!(" ({})", escape_for_display(&id))).unwrap_or_default();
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
/// detectors from finding its values elsewhere. `None` if the document is unreadable.
fn assess_whether_skipping_is_safe(header: &DocumentHeader, valid: &str) -> Option<SkipVerdict> {
    let mut native = Vec::new();
    header.append_document_with_header(&mut native, valid);
    let value = json::parse_large(&native).ok()?;
    let document = StixDocument::from_json(&value).ok()?;
    let outside = OutsideObjects::from_header(&document);
    let analysis = MarkingAnalysis::from_document(&document, &outside, &[]).ok()?;

    let content = analysis.own_objects().iter().filter(|facts| !facts.is_marking_or_extension_definition());
    let widest = content.map(|facts| restricting_tlp(&facts.marking)).min()?;
    let mut skipped = analysis.outside_objects().iter().zip(&outside.objects);

    match skipped.position(|(facts, object)| could_restrict_others(facts, &object.value, widest)) {
        Some(index) => Some(SkipVerdict::CouldRestrict(index)),
        None => Some(SkipVerdict::Safe),
    }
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
    let own = value.text().map(|text| signs::in_field(key, &text)).unwrap_or_default();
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
