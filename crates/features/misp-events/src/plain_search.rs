//! Runs simple searches on the units of a MISP event. Rendering the event as JSON first would be most of the cost of a list of values.

use std::collections::HashMap;

use cresset_interop::fields::text;
use cresset_interop::indicator::{Indicator, extract_observables};
use cresset_interop::misp::default_category;
use cresset_interop::misp::served::is_true;
use cresset_interop::timestamps::{in_seconds, parse_event_time};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::object::view::VerifiedView;
use serde_json::Value;

use crate::criteria::SearchCriteria;

/// The fields of an attribute or object that a list of values depends on.
#[derive(Default)]
struct ListedFields {
    type_name: Option<String>,
    value: Option<String>,
    to_ids: bool,
    is_deleted: bool,
    modified: Option<u64>,
    first_seen: Option<u64>,
    last_seen: Option<u64>,
    valid_until: Option<u64>,
}

/// Runs a [plain](SearchCriteria::is_plain_for) search directly on the stored parts (units) of a MISP event, which
/// is much cheaper than rendering the event as JSON first. Returns the matching attributes in the order in which
/// they are served, without comments and markings. Returns `None` if serving would rewrite one of them; the caller
/// then has to take the slow way and render the event.
pub fn plain_matches(criteria: &SearchCriteria, view: &VerifiedView) -> Option<Vec<Indicator>> {
    // A MISP object is a group of attributes. Each gets a rank, which is its position counted from 1.
    let mut objects = HashMap::<PathStep, (usize, ListedFields)>::new();
    let no_object = (0, ListedFields::default());
    let marking = Marking::unlabelled();
    let mut matches = Vec::new();

    for unit in view.units().iter() {
        // Skip all but attributes and objects. Each `?` below gives up on the shortcut.
        let Some((object, depth)) = locate_element(&unit) else { continue };
        let fields = ListedFields::from_unit(&unit, depth)?;

        // Remember each MISP object, because its attributes inherit its times and its deletion.
        if unit.kind == UnitKind::Object {
            let rank = objects.len() + 1;
            objects.insert(object?.clone(), (rank, fields));
            continue;
        }

        // This is an attribute. Test it together with the object that it belongs to, if any.
        let (rank, object_fields) = match object {
            Some(step) => objects.get(step)?,
            None => &no_object,
        };
        if fields.matches_criteria(criteria, object_fields)? {
            matches.push((*rank, fields.into_indicator(&unit, object_fields, view, &marking)?));
        }
    }

    // The event's own attributes (rank 0) are served first, then those of each object in turn.
    matches.sort_by_key(|(rank, _)| *rank);
    Some(matches.into_iter().map(|(_, indicator)| indicator).collect())
}

/// For a unit with fields of a served attribute or object: the object that it is or is in, and the path length of that element.
fn locate_element(unit: &Unit) -> Option<(Option<&PathStep>, usize)> {
    use PathStep::Key;
    let path = unit.attributes.first()?.path.as_slice();
    let wrapper = usize::from(matches!(path.first(), Some(Key(key)) if key == "Event"));
    let (object, depth) = match path.get(wrapper..)? {
        [Key(list), _, _, ..] if list == "Attribute" => (None, 2),
        [Key(outer), object, Key(list), _, _, ..] if outer == "Object" && list == "Attribute" => (Some(object), 4),
        [Key(list), object, _, ..] if list == "Object" => (Some(object), 2),
        _ => return None,
    };
    // Tags, notes and restricted comments do not matter. Any other field with a unit of its own might.
    let is_field = matches!(path.get(wrapper + depth..), Some([Key(key)]) if key != "comment");
    (is_field || matches!(unit.kind, UnitKind::Attribute | UnitKind::Object)).then_some((object, wrapper + depth))
}

impl ListedFields {
    /// Reads the fields of the element whose path has `depth` steps.
    /// Returns `None` if a field is shown only in a generalised form, or if the type or value is not a string.
    fn from_unit(unit: &Unit, depth: usize) -> Option<Self> {
        let mut fields = Self::default();
        let mut last_exact_path: &[PathStep] = &[];

        for field in &unit.attributes {
            // Generalised forms follow their exact value. If that is missing, it was withheld.
            match field.coarser_of() {
                Some((path, _)) if path != last_exact_path => return None,
                Some(_) => continue,
                None => last_exact_path = &field.path,
            }

            if let Some([PathStep::Key(key)]) = field.path.get(depth..) {
                fields.store_field_if_listed(key, field)?;
            }
        }
        Some(fields)
    }

    /// Stores a field if its key is a listed one. Returns `None` if the type or value is not a string.
    fn store_field_if_listed(&mut self, key: &str, field: &Attribute) -> Option<()> {
        let json = || serde_json::from_str::<Value>(&field.value).unwrap_or_default();
        let string = || if field.value.starts_with('"') { text(field) } else { None };
        match key {
            "type" => self.type_name = Some(string()?.into_owned()),
            "value" => self.value = Some(string()?.into_owned()),
            "to_ids" => self.to_ids = is_true(Some(&json())),
            "deleted" => self.is_deleted = is_true(Some(&json())),
            "timestamp" => self.modified = parse_event_time(&json()),
            "first_seen" => self.first_seen = parse_event_time(&json()),
            "last_seen" => self.last_seen = parse_event_time(&json()),
            "valid_until" => self.valid_until = parse_event_time(&json()),
            _ => {}
        }
        Some(())
    }

    /// Whether the attribute matches. `None` if it lacks a value, or serving would rewrite it because of its type.
    fn matches_criteria(&self, criteria: &SearchCriteria, object: &Self) -> Option<bool> {
        let type_name = self.type_name.as_deref()?;
        if self.value.is_none() || default_category(type_name).is_none() || type_name == "datetime" {
            return None;
        }
        Some(criteria.matches_plain_attribute(type_name, self.to_ids, self.is_deleted || object.is_deleted))
    }

    /// Builds the attribute's indicator. Its MISP object supplies the times that it lacks.
    fn into_indicator(self, unit: &Unit, object: &Self, view: &VerifiedView, marking: &Marking) -> Option<Indicator> {
        let type_name = self.type_name?;
        let value = self.value?;
        Some(Indicator {
            uuid: unit.uuid?,
            observables: extract_observables(&type_name, MispSchema::type_named(&type_name), &value),
            type_name,
            value,
            marking: marking.clone(),
            to_detect: self.to_ids,
            modified: self.modified.unwrap_or_else(|| in_seconds(view.share().version.0)),
            first_seen: self.first_seen.or(object.first_seen),
            last_seen: self.last_seen.or(object.last_seen),
            valid_until: self.valid_until.or(object.valid_until),
            comment: None,
        })
    }
}
