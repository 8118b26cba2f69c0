//! Reports which parts of an event were lost in the conversion to STIX.

use serde_json::{Value, json};

use super::element::build_object;
use super::{SPEC_VERSION, StixObjectWriter};
use crate::formats::misp::served::Fields;

/// The MISP keys that have no STIX equivalent here, with their descriptions.
const WITHOUT_PLACE: [(&str, &str); 9] = [
    ("EventReport", "event reports"),
    ("Galaxy", "galaxy clusters (only their tags are kept)"),
    ("ObjectReference", "references between objects"),
    ("ShadowAttribute", "proposals"),
    ("Note", "notes"),
    ("Opinion", "opinions"),
    ("Relationship", "relationships"),
    ("CryptographicKey", "signatures"),
    ("data", "attachments"),
];

impl StixObjectWriter<'_> {
    pub(super) fn record_unconvertible_fields(&mut self, element: &Fields) {
        let is_there = |key: &str| match element.get(key) {
            Some(Value::Array(members)) => !members.is_empty(),
            Some(Value::String(text)) => !text.is_empty(),
            _ => false,
        };
        let lost = WITHOUT_PLACE.into_iter().filter(|(key, _)| is_there(key));
        self.losses.extend(lost.map(|(_, words)| words.to_owned()));
    }

    /// Adds a note that lists the losses. It can mention any part of the event, so it gets the strictest marking.
    pub(super) fn write_loss_note(&mut self, report: &str) {
        if self.losses.is_empty() {
            return;
        }

        let marking = self.add_marking_definitions(&self.event.merge_element_markings());
        let lost: Vec<&str> = self.losses.iter().map(String::as_str).collect();
        let changed = self.objects.last().and_then(|report| report.get("modified")).cloned().unwrap_or_default();

        let note = build_object([
            ("type", "note".into()),
            ("spec_version", SPEC_VERSION.into()),
            ("id", report.replacen("report", "note", 1).into()),
            ("created_by_ref", self.creator.as_str().into()),
            ("created", changed.clone()),
            ("modified", changed),
            ("object_marking_refs", marking.into()),
            ("abstract", "Parts of the MISP event that this STIX bundle omits".into()),
            ("content", format!("STIX cannot express: {}.", lost.join("; ")).into()),
            ("object_refs", json!([report])),
        ]);
        self.objects.push(note.into());
    }
}
