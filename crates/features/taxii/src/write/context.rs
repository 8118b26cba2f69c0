//! Finds the already stored objects in a TAXII envelope that affect the markings of its new objects.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::envelope::PostedObject;

/// The new objects, plus the known objects that restrict them and everything these refer to. A marking depends on definitions,
/// relationship endpoints, containers and victims.
pub(super) fn with_context<'e>(objects: &[PostedObject<'e>], is_new: &[bool]) -> Vec<&'e str> {
    let mut known = HashMap::<&str, Vec<usize>>::new();
    let mut kept = BTreeSet::new();
    let mut restrictors = HashMap::<String, Vec<usize>>::new();
    for (position, (object, is_new)) in objects.iter().zip(is_new).enumerate() {
        if *is_new {
            kept.insert(position);
        } else {
            known.entry(&object.detail.id).or_default().push(position);
            restricted_by(object.json).into_iter().for_each(|id| restrictors.entry(id).or_default().push(position));
        }
    }
    let mut unread: Vec<usize> = kept.iter().copied().collect();
    while let Some(object) = unread.pop().and_then(|position| objects.get(position)) {
        unread.extend(restrictors.remove(&object.detail.id).into_iter().flatten().filter(|at| kept.insert(*at)));
    }
    unread.extend(&kept);
    while let Some(object) = unread.pop().filter(|_| !known.is_empty()).and_then(|position| objects.get(position)) {
        // Normalise the JSON, because an escape sequence could hide an id from this search.
        let json =
            serde_json::from_str::<Value>(object.json).map_or_else(|_| object.json.to_owned(), |json| json.to_string());
        unread.extend(json.split('"').filter_map(|text| known.remove(text)).flatten().filter(|at| kept.insert(*at)));
    }
    kept.into_iter().filter_map(|position| Some(objects.get(position)?.json)).collect()
}

/// The ids that an object contains, or names as a victim.
fn restricted_by(json: &str) -> Vec<String> {
    #[derive(serde::Deserialize)]
    struct References {
        #[serde(default)]
        object_refs: Vec<String>,
        relationship_type: Option<String>,
        target_ref: Option<String>,
    }
    let Ok(object) = serde_json::from_str::<References>(json) else { return Vec::new() };
    let is_attack = matches!(object.relationship_type.as_deref(), Some("targets" | "compromises"));
    object.object_refs.into_iter().chain(object.target_ref.filter(|_| is_attack)).collect()
}
