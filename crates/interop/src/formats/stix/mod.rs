//! STIX 2.1 and 2.0: the format, the labels of objects and of their properties, and MISP events as bundles.
//!
//! An object's markings come from `object_marking_refs` and the TLP tags in `labels`. A granular marking can only tighten them, for
//! one property and its contents. A bundle is only a transport container and has no marking.

mod document;
mod event;
mod format;
pub mod graph;
mod inheritance;
mod intake;
mod links;
mod marking_analysis;
mod marking_definitions;
mod object_analysis;
mod object_markings;
mod rebuild;
mod references;
mod units;
mod validate;
mod values;

pub use self::marking_definitions::{SAYABLE, StixLabels, TlpVersion, is_well_known, write_labels};
pub(crate) use self::marking_definitions::{render_tlp_definition, tlp_for_definition_id};
use super::format::ParseError;
use crate::values::json::{self, Kind, Value};
use crate::values::labelling::{MarkedDocument, MarkedElement, escape_for_display};
use document::not_stix_error;
pub use document::{StoredDependencies, StoredObject, answers_in, contains_object};
pub use event::{
    BUNDLE_BEGINNING, BundleWriter, ConvertedResults, EventConverter, SharedStixObjects, convert_attributes,
    convert_objects,
};
pub use format::{STIX_MEDIA_TYPE, StixFormat};
pub use intake::normalise_validated;
pub use marking_analysis::markings_may_state_pap_amber;
use marking_definitions::MarkingDefinitions;
use object_markings::ObjectMarkings;
pub(crate) use rebuild::{DefaultTlpMode, rebuild_and_visit_valid_objects};
pub(crate) use validate::is_observable;
pub use validate::{InvalidStixObject, PatternLimit, validate};

/// Reads the labels of a bundle, a TAXII envelope, a list of objects or one object.
///
/// # Errors
/// The input is not strict JSON, or not STIX.
pub fn read_labels(native: &[u8]) -> Result<MarkedDocument, ParseError> {
    read_document_markings(&json::parse(native)?)
}

pub(crate) fn is_stix(document: &Value<'_>) -> bool {
    let first = document.as_slice().and_then(<[_]>::first).unwrap_or(document);
    let text = |key: &str| first.text_at(key).unwrap_or_default();
    text("type") == "bundle"
        || text("id").contains("--")
        || text("type").is_empty() && read_envelope_objects(first).is_some()
}

/// Lists the markings (handling rules, such as a TLP level) that a STIX document states: one for each object, and
/// one for each property that a granular marking singles out. The document is a bundle or a single object. What
/// objects would inherit from each other is not included.
pub(crate) fn read_document_markings(document: &Value<'_>) -> Result<MarkedDocument, ParseError> {
    let objects = extract_stix_objects(document)?;
    let mut warnings = Vec::new();

    // Read all definitions first, because an object may refer to one that comes after it.
    let mut definitions = MarkingDefinitions::default();
    for object in objects {
        definitions.add_if_marking_definition(object, &mut warnings);
    }

    // A single object's marking is that of its document. A bundle has none of its own.
    let is_single_object = matches!(objects, [object] if std::ptr::eq(object, document));
    let name = if is_single_object { escaped_id_or_type(document) } else { format!("bundle of {}", objects.len()) };
    let mut marking = None;
    let mut elements = Vec::new();

    for object in objects {
        let name = escaped_id_or_type(object);
        let markings = ObjectMarkings::from_object(object, &name, &mut definitions, &mut warnings);

        // The empty path selects the object as a whole.
        let whole = markings.marking_at(&[])?;
        if is_single_object {
            marking = Some(whole);
        } else {
            elements.push(MarkedElement { name: name.clone(), marking: whole });
        }

        // Each property with a granular marking is an element too.
        for selector in markings.parts.keys().filter(|selector| !selector.is_empty()) {
            let name = format!("{name} {}", escape_for_display(&object_markings::format_selector(selector)));
            elements.push(MarkedElement { name, marking: markings.marking_at(selector)? });
        }
    }

    Ok(MarkedDocument { format: "STIX", name, marking, elements, warnings })
}

fn extract_stix_objects<'d, 'a>(document: &'d Value<'a>) -> Result<&'d [Value<'a>], ParseError> {
    let objects: &[Value<'a>] = match &document.kind {
        Kind::Array(members) => members,
        Kind::Object(_) => match document.text_at("type").as_deref() {
            // `objects` is optional in a bundle.
            Some("bundle") => return Ok(read_envelope_objects(document).unwrap_or_default()),
            Some(_) => std::slice::from_ref(document),
            None => read_envelope_objects(document).ok_or(not_stix_error("an object without `type`"))?,
        },
        // `parse` never produces `Kind::Long`.
        Kind::Scalar | Kind::Long(_) => return Err(not_stix_error("it is a single value")),
    };
    let has_types = objects.iter().all(|object| object.get("type").is_some());
    has_types.then_some(objects).ok_or(not_stix_error("an object without `type`"))
}

fn read_envelope_objects<'d, 'a>(document: &'d Value<'a>) -> Option<&'d [Value<'a>]> {
    document.get("objects")?.as_slice()
}

fn escaped_id_or_type(object: &Value<'_>) -> String {
    escape_for_display(&object.text_at("id").or_else(|| object.text_at("type")).unwrap_or_default())
}

#[cfg(test)]
mod tests;
