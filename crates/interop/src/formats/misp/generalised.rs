//! Writes generalised values, such as a network instead of an address, into MISP events.
//!
//! They get the type `anonymised`, which every category allows and IDS exports ignore. The tag `generalised:<field>="<form>"` on
//! the element records which field was generalised, and how.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};

use crate::formats::format::{Loss, RebuildError};
use crate::values::json::DocumentBuilder;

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
    pub(super) fn insert_fields(&self, unit: &Unit, document: &mut DocumentBuilder) -> Result<(), RebuildError> {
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
