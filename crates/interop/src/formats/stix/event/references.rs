//! References between the objects of a result, and to marking definitions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::element::field_as_text;
use crate::formats::misp::served::Fields;
use crate::formats::stix::definition::merge_marking_refs;
use crate::formats::stix::object_markings::SELECTORS_MAX;

pub(super) fn read_marking_refs(object: &Fields) -> impl Iterator<Item = &str> {
    object.get("object_marking_refs").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// The `object_refs` of a report or grouping.
#[derive(Debug, Default)]
pub(super) struct References {
    ids: Vec<Value>,
    /// For each marking definition that the container lacks, the indices in `ids` of the objects that have it.
    stricter: BTreeMap<String, Vec<usize>>,
}

impl References {
    /// Adds references to `objects`. `own` lists the container's marking definitions.
    pub(super) fn add(&mut self, objects: &[Value], own: &[String]) {
        for object in objects.iter().filter_map(Value::as_object) {
            for definition in read_marking_refs(object).filter(|definition| !own.iter().any(|own| own == definition)) {
                self.stricter.entry(definition.to_owned()).or_default().push(self.ids.len());
            }
            self.ids.push(field_as_text(object, "id").into());
        }
    }

    /// Writes the references into `holder`. Without any, refers to the creator, because STIX forbids empty lists.
    pub(super) fn write_references_or_creator(self, holder: &mut Fields, creator: &str) {
        let Self { ids, stricter } = self;
        holder.insert("object_refs".into(), if ids.is_empty() { json!([creator]) } else { ids.into() });
        if stricter.values().map(Vec::len).sum::<usize>() > SELECTORS_MAX {
            // Too many selectors for readers, so apply the strictest marking to the whole object.
            let all = merge_marking_refs(read_marking_refs(holder).chain(stricter.keys().map(String::as_str)));
            holder.insert("object_marking_refs".into(), all.into());
        } else if !stricter.is_empty() {
            let marking = |(definition, places): (String, Vec<usize>)| {
                let selectors: Vec<String> = places.iter().map(|place| format!("object_refs.[{place}]")).collect();
                json!({ "marking_ref": definition, "selectors": selectors })
            };
            holder.insert("granular_markings".into(), stricter.into_iter().map(marking).collect());
        }
    }
}
