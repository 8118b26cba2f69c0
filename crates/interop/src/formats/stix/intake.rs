//! Prepares a submitted STIX file: validates objects, assigns UUID and version, and applies labels and review decisions.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use super::definition::{render_tlp_definition, tlp_marking_ref};
use super::document::{DocumentHeader, ObjectEditor, StixDocument, read_string_list};
use super::marking_analysis::MarkingAnalysis;
use super::object_analysis::ObjectAnalysis;
use super::skipped::{self, LineCounter};
use super::stored::OutsideObjects;
use super::validate::is_observable;
use crate::formats::correction::{CorrectedDocument, Correction, CorrectionError};
use crate::formats::format::ParseError;
use crate::formats::intake::{Amendment, IntakeError, IntakeSummary, NormalisedDocument, StatedLabel};
use crate::values::json::{self, Value};

const HINT: &str = "correct it at the source, and export a STIX 2.0 or 2.1 bundle again";
/// For documents that are normalised already, and so have their UUID.
pub(super) const NO_SECRET: &[u8; 32] = &[0; 32];

pub(super) fn normalise(file: &[u8], secret: &[u8; 32]) -> Result<NormalisedDocument, IntakeError> {
    let mut normalised = NormalisedDocument { document: Vec::with_capacity(file.len() + 128), ..Default::default() };
    let mut lines = LineCounter::new(file);
    for_each_document(file, |document| {
        // A submitted header is untrusted, so keep only the parts that restrict.
        let mut header = DocumentHeader { answers: BTreeMap::new(), ..document.read_header(secret) };
        header.other.retain(|(key, _)| key == skipped::MEMBER);
        normalised.lacks_timestamp |= header.version.is_none();
        let valid = skipped::repair_or_skip_invalid_objects(document, &mut header, &mut lines)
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
        let skipped_objects = document.header_member(skipped::MEMBER).map_or("", |list| list.raw);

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

    let mut edited = ObjectEditor::from_object(object);
    edited.set(key, serde_json::Value::from_iter(others.chain([added])).to_string());
    edited.finish()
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
