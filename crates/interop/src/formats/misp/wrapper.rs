//! An event inside its JSON document, with or without the `Event` wrapper.

use cresset_protocol::object::cti::{Attribute, PathStep, UnitKind};
use cresset_protocol::object::units::{UnitRef, Units};
use cresset_protocol::object::view::VerifiedView;

use super::generalised::GeneralisedValues;
use crate::formats::format::{ParseError, RebuildError};
use crate::values::json::{DocumentBuilder, Kind, Value};

pub const WRAPPER: &str = "Event";

/// Every event has at least one of these fields, and no other MISP or STIX document has any at the top level.
pub(super) const EVENT_FIELDS: [&str; 3] = ["info", "threat_level_id", "analysis"];

/// Elements that MISP also exports separately. They have no marking without their event.
const ELEMENTS: [&str; 8] =
    ["Attribute", "Object", "ShadowAttribute", "Note", "Opinion", "Relationship", "GalaxyCluster", "EventReport"];

/// The rejection reason for a JSON object without any MISP field.
pub(crate) const FOREIGN_JSON: &str = "neither an `Event` nor the fields of one";

pub fn require_single_event<'d, 'a>(value: &'d Value<'a>) -> Result<&'d Value<'a>, ParseError> {
    match (&value.kind, value.get(WRAPPER)) {
        (Kind::Object(_), Some(Value { kind: Kind::Object(_), .. })) => Ok(value),
        (_, Some(_)) => Err(not_misp_error("`Event` is not an object")),
        (Kind::Object(_), None) if EVENT_FIELDS.iter().any(|field| value.get(field).is_some()) => Ok(value),
        (Kind::Object(_), None) if value.has_text("type", "bundle") => Err(not_misp_error("it is a STIX bundle")),
        (Kind::Object(_), None) if ELEMENTS.iter().any(|element| value.get(element).is_some()) => {
            Err(not_misp_error("it holds elements without their event"))
        }
        (Kind::Object(_), None) => Err(not_misp_error(FOREIGN_JSON)),
        _ => Err(not_misp_error("a member of the list is not an object")),
    }
}

pub fn not_misp_error(reason: &'static str) -> ParseError {
    ParseError::NotThisFormat { format: "MISP", reason }
}

/// Reassembles the JSON of a MISP event from `units`, the separately shared pieces into which it was cut. `view` is
/// the reader's copy of the event. If pieces were withheld from it, the fields that MISP cannot do without are
/// filled in. With `is_wrapped`, the event stands inside `{"Event": ...}`.
pub(super) fn build_event_document<'u>(
    view: &VerifiedView,
    is_wrapped: bool,
    units: impl Iterator<Item = UnitRef<'u>>,
) -> Result<DocumentBuilder, RebuildError> {
    let path_of = |field: &str| {
        let key = PathStep::Key(field.into());
        if is_wrapped { vec![PathStep::Key(WRAPPER.into()), key] } else { vec![key] }
    };

    let mut document = DocumentBuilder::default();
    let share = view.share();
    if !view.is_full() {
        // Readers need the UUID and version to store the event, and every copy's metadata (`share`) has them anyway.
        document.insert(&path_of("uuid"), &format!("\"{}\"", share.uuid.hyphenated()))?;
        document.insert(&path_of("timestamp"), &format!("\"{}\"", share.version))?;
    }

    // Insert each unit's fields. A withheld value may be replaced by a vaguer form, such as an address's network.
    let mut has_container = false;
    for unit in units {
        has_container |= unit.kind == UnitKind::Container;
        GeneralisedValues::from_unit(&unit).insert_fields(&unit, &mut document)?;
    }

    // The container is the unit with the event's own fields, of which `info` is the title.
    let title_path = path_of("info");
    if !view.is_full() && has_container && !document.contains(&title_path) {
        // MISP rejects an event without a title.
        document.insert(&title_path, &format!("\"{TITLE_WITHHELD}\""))?;
    }
    Ok(document)
}

pub const TITLE_WITHHELD: &str = "(title withheld)";

pub(super) fn has_event_wrapper(units: &Units) -> bool {
    let is_inside = |attribute: &Attribute| {
        matches!(attribute.path.first(), Some(PathStep::Key(key)) if key == WRAPPER) && attribute.path.len() > 1
    };
    units.iter().any(|unit| unit.attributes.iter().any(is_inside))
}

/// The event of a document, with or without its wrapper.
pub fn strip_event_wrapper<'d, 'a>(document: &'d Value<'a>) -> &'d Value<'a> {
    document.get(WRAPPER).unwrap_or(document)
}

/// A field's path without the wrapper around the event.
pub fn path_without_wrapper(field: &Attribute) -> &[PathStep] {
    match field.path.as_slice() {
        [PathStep::Key(wrapper), inside @ ..] if wrapper == WRAPPER => inside,
        path => path,
    }
}
