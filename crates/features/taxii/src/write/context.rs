//! Finds the already stored objects in a TAXII envelope that affect the markings of its new objects.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::envelope::PostedObject;

/// The new objects, plus the known objects that restrict them and everything these refer to. A marking depends on definitions,
/// relationship endpoints, containers and victims.
pub(super) fn select_new_with_context<'e>(objects: &[PostedObject<'e>], is_new: &[bool]) -> Vec<&'e str> {
    // Select the new objects. Index the known ones by their own id, and by the ids that they restrict.
    let mut known = HashMap::<&str, Vec<usize>>::new();
    let mut selected = BTreeSet::new();
    let mut restrictors = HashMap::<String, Vec<usize>>::new();
    for (position, (object, is_new)) in objects.iter().zip(is_new).enumerate() {
        if *is_new {
            selected.insert(position);
        } else {
            known.entry(&object.detail.id).or_default().push(position);
            for id in extract_restricted_ids(object.json) {
                restrictors.entry(id).or_default().push(position);
            }
        }
    }

    add_restricting_objects(objects, restrictors, &mut selected);
    add_referenced_objects(objects, known, &mut selected);
    selected.into_iter().filter_map(|position| Some(objects.get(position)?.json)).collect()
}

/// Adds the known objects that restrict a selected one, directly or through others.
fn add_restricting_objects(
    objects: &[PostedObject<'_>],
    mut restrictors: HashMap<String, Vec<usize>>,
    selected: &mut BTreeSet<usize>,
) {
    let mut to_visit: Vec<usize> = selected.iter().copied().collect();
    while let Some(position) = to_visit.pop()
        && let Some(object) = objects.get(position)
    {
        for restrictor in restrictors.remove(&object.detail.id).unwrap_or_default() {
            if selected.insert(restrictor) {
                to_visit.push(restrictor);
            }
        }
    }
}

/// Adds the known objects whose id occurs as a string in a selected one.
fn add_referenced_objects(
    objects: &[PostedObject<'_>],
    mut known: HashMap<&str, Vec<usize>>,
    selected: &mut BTreeSet<usize>,
) {
    let mut to_visit: Vec<usize> = selected.iter().copied().collect();
    while !known.is_empty()
        && let Some(position) = to_visit.pop()
        && let Some(object) = objects.get(position)
    {
        let json = normalise_json(object.json);
        for referenced in json.split('"').filter_map(|text| known.remove(text)).flatten() {
            if selected.insert(referenced) {
                to_visit.push(referenced);
            }
        }
    }
}

/// Writes the JSON anew, because an escape sequence could hide an id from a search of the text.
fn normalise_json(json: &str) -> String {
    match serde_json::from_str::<Value>(json) {
        Ok(value) => value.to_string(),
        Err(_) => json.to_owned(),
    }
}

/// The ids that an object contains, or names as a victim.
fn extract_restricted_ids(json: &str) -> Vec<String> {
    #[derive(serde::Deserialize)]
    struct References {
        #[serde(default)]
        object_refs: Vec<String>,
        relationship_type: Option<String>,
        target_ref: Option<String>,
    }

    let Ok(object) = serde_json::from_str::<References>(json) else { return Vec::new() };
    let is_attack = matches!(object.relationship_type.as_deref(), Some("targets" | "compromises"));
    let mut ids = object.object_refs;
    if is_attack {
        ids.extend(object.target_ref);
    }
    ids
}
