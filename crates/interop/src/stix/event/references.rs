//! References between the objects of a result, and to marking definitions.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::Marking;
use serde_json::{Value, json};

use super::Writer;
use super::element::text;
use crate::misp::server::Fields;
use crate::stix::SELECTORS_MAX;
use crate::stix::definition::{TlpVersion, under_all, write_labels};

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

    /// Refers to everything written since, or to the creator if there is nothing: STIX knows no empty lists.
    pub(super) fn refer(&self, holder: &mut Fields, since: usize) {
        let own: Vec<String> = definitions(holder).map(str::to_owned).collect();
        let (mut refs, mut stricter) = (Vec::new(), BTreeMap::<&str, Vec<String>>::new());
        for object in self.objects.iter().skip(since).filter_map(Value::as_object) {
            for definition in definitions(object).filter(|definition| !own.iter().any(|own| own == definition)) {
                stricter.entry(definition).or_default().push(format!("object_refs.[{}]", refs.len()));
            }
            refs.push(text(object, "id"));
        }
        if refs.is_empty() {
            refs.push(self.creator.clone());
        }
        holder.insert("object_refs".into(), refs.into());
        if stricter.values().map(Vec::len).sum::<usize>() > SELECTORS_MAX {
            // More than readers look at: then all of it is as strict as its strictest reference.
            let all = under_all(own.iter().map(String::as_str).chain(stricter.into_keys()));
            holder.insert("object_marking_refs".into(), all.into());
        } else if !stricter.is_empty() {
            let marking = |(definition, selectors)| json!({ "marking_ref": definition, "selectors": selectors });
            holder.insert("granular_markings".into(), stricter.into_iter().map(marking).collect());
        }
    }
}
