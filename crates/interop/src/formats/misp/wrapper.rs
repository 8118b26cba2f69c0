//! An event inside its JSON document, with or without the `Event` wrapper.
//!
//! Generalised values, such as a network instead of an address, get the type `anonymised`, which every category allows
//! and IDS exports ignore. The tag `generalised:<field>="<form>"` on the element records which field was generalised,
//! and how.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::units::{UnitRef, Units};
use cresset_protocol::object::view::VerifiedView;

use crate::formats::format::{Loss, ParseError, RebuildError};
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

/// The withheld values of a unit, each with the most precise generalised form that the view discloses.
pub(super) struct GeneralisedValues<'u> {
    by_path: BTreeMap<&'u [PathStep], CoarserForm>,
    /// Elements whose `value` is generalised.
    elements: BTreeSet<&'u [PathStep]>,
    /// Elements with any generalised field, which get a `generalised:` tag.
    marked: BTreeSet<&'u [PathStep]>,
}

impl<'u> GeneralisedValues<'u> {
    pub(super) fn from_unit(unit: &'u Unit) -> Self {
        let by_path = find_most_precise_forms(unit);

        let of_value = |path: &&'u [PathStep]| match path.split_last() {
            Some((PathStep::Key(field), element)) if field == "value" => Some(element),
            _ => None,
        };
        let elements = by_path.keys().filter_map(of_value).collect();
        let marked = by_path.keys().copied().filter_map(<[PathStep]>::split_last).map(|(_, element)| element).collect();
        Self { by_path, elements, marked }
    }

    /// Inserts the unit's fields, replacing each withheld value with its most precise generalised form.
    fn insert_fields(&self, unit: &Unit, document: &mut DocumentBuilder) -> Result<(), RebuildError> {
        for attribute in &unit.attributes {
            match attribute.coarser_of() {
                // The UUID and version were already taken from the share.
                None if unit.kind == UnitKind::Container && document.contains(&attribute.path) => {}
                // An ordinary field.
                None => {
                    if let Some(token) = self.override_or_drop_field(&attribute.path, &attribute.value) {
                        document.insert(&attribute.path, token)?;
                    }
                }
                // A generalised form of the value at `path`. Only the chosen form takes its place.
                Some((path, form)) => {
                    if self.by_path.get(path) == Some(&form) {
                        document.insert(path, &attribute.value)?;
                    }
                }
            }
        }

        // Tell readers which fields are generalised, and how.
        for (path, form) in &self.by_path {
            add_generalised_tag(document, path, *form)?;
        }

        // A generalised value needs the type `anonymised`, which IDS exports ignore, even if its own type is
        // absent.
        for element in &self.elements {
            let type_path = [*element, &[PathStep::Key("type".into())]].concat();
            if !document.contains(&type_path) {
                document.insert(&type_path, ANONYMISED)?;
            }
        }
        Ok(())
    }

    pub(super) fn list_losses(&self, unit: &'u Unit) -> impl Iterator<Item = Loss> {
        let type_name = &unit.type_name;
        self.by_path.iter().map(move |(path, form)| Loss {
            what: format!("`{}` of `{type_name}`: only its {}", field_name_from_path(path), form.name()),
        })
    }

    /// Adjusts a field next to a generalised value. Returns `None` for an empty `Tag` list, which the new tag replaces.
    fn override_or_drop_field<'t>(&self, path: &[PathStep], token: &'t str) -> Option<&'t str> {
        let Some((PathStep::Key(field), element)) = path.split_last() else { return Some(token) };
        match field.as_str() {
            "type" if self.elements.contains(element) => Some(ANONYMISED),
            "to_ids" if self.elements.contains(element) => Some("false"),
            "Tag" if self.marked.contains(element) => None,
            _ => Some(token),
        }
    }
}

const ANONYMISED: &str = "\"anonymised\"";

/// Maps the path of each withheld value to the most precise generalised form that the unit has of it.
fn find_most_precise_forms(unit: &Unit) -> BTreeMap<&[PathStep], CoarserForm> {
    let mut by_path = BTreeMap::new();
    let mut last_disclosed: &[PathStep] = &[];
    for attribute in &unit.attributes {
        match attribute.coarser_of() {
            None => last_disclosed = &attribute.path,
            // The most precise form comes first.
            Some((path, form)) if path != last_disclosed => drop(by_path.entry(path).or_insert(form)),
            Some(_) => {}
        }
    }
    by_path
}

fn add_generalised_tag(
    document: &mut DocumentBuilder,
    path: &[PathStep],
    form: CoarserForm,
) -> Result<(), RebuildError> {
    let name = format!("generalised:{}=\"{}\"", field_name_from_path(path), form.name());
    let token = crate::values::json::quote_json_string(&name);
    let element = path.split_last().map_or(path, |(_, element)| element);
    let tag = [PathStep::Key("Tag".into()), PathStep::Tag(name.into()), PathStep::Key("name".into())];
    document.insert(&[element, &tag].concat(), &token)
}

fn field_name_from_path(path: &[PathStep]) -> &str {
    if let Some(PathStep::Key(field)) = path.last() { field.as_str() } else { "value" }
}
