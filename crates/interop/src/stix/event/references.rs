//! References between the objects of a result, and to marking definitions.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::Marking;
use serde_json::{Value, json};

use super::Writer;
use super::element::text;
use crate::misp::server::Fields;
use crate::stix::definition::{under_all, write_labels};
use crate::stix::object_markings::SELECTORS_MAX;
use crate::stix::well_known::TlpVersion;

/// The marking definitions that an object refers to.
pub(super) fn definitions(object: &Fields) -> impl Iterator<Item = &str> {
    object.get("object_marking_refs").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

impl Writer<'_> {
    /// References to the definitions of a marking, which go into the bundle.
    pub(super) fn definitions_of(&mut self, marking: &Marking) -> Vec<String> {
        if let Some(known) = self.definitions.get(marking) {
            return known.clone();
        }
        let written = write_labels(marking, TlpVersion::Two);
        self.losses.extend(written.losses.into_iter().map(|loss| loss.what));
        self.shared.extend(written.labels.definitions);
        self.definitions.insert(marking.clone(), written.labels.object_marking_refs.clone());
        written.labels.object_marking_refs
    }
}

/// What a report or grouping refers to.
#[derive(Debug, Default)]
pub(super) struct References {
    ids: Vec<Value>,
    /// Places in `ids` of objects under a marking definition that their holder lacks.
    stricter: BTreeMap<String, Vec<usize>>,
}

impl References {
    /// Adds objects; `own` are the marking definitions of their holder.
    pub(super) fn add(&mut self, objects: &[Value], own: &[String]) {
        for object in objects.iter().filter_map(Value::as_object) {
            for definition in definitions(object).filter(|definition| !own.iter().any(|own| own == definition)) {
                self.stricter.entry(definition.to_owned()).or_default().push(self.ids.len());
            }
            self.ids.push(text(object, "id").into());
        }
    }

    /// Writes them into their holder, or the creator if there are none: STIX knows no empty lists.
    pub(super) fn write(self, holder: &mut Fields, creator: &str) {
        let Self { ids, stricter } = self;
        holder.insert("object_refs".into(), if ids.is_empty() { json!([creator]) } else { ids.into() });
        if stricter.values().map(Vec::len).sum::<usize>() > SELECTORS_MAX {
            // More than readers look at: then all of it is as strict as its strictest reference.
            let all = under_all(definitions(holder).chain(stricter.keys().map(String::as_str)));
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
