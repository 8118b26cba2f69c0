//! Data that a server shows only to its own users: local tags, correlations, and who works on an event.

use serde_json::Value;

use super::event::ServedEvent;
use super::fields::{Fields, is_true, json_objects_mut};
use crate::formats::misp::schema::is_server_local_field;

/// Lists whose members have their own `local` flag.
const LABELS: [&str; 6] = ["Tag", "EventTag", "AttributeTag", "GalaxyClusterRelationTag", "Galaxy", "GalaxyCluster"];

impl ServedEvent {
    /// Recursively removes data meant only for this server's organisation, as MISP does before it synchronises an event. The other
    /// server would show it to everyone who can see the event.
    pub fn leave_out_own_notes(&mut self) {
        remove_local_data(&mut self.fields);
    }
}

fn remove_local_data(fields: &mut Fields) {
    // Keep the lists, because clients expect some of them even if empty.
    fields.retain(|key, value| !is_server_local_field(key) || value.is_array());
    for (key, value) in fields.iter_mut() {
        match value {
            Value::Array(members) if is_server_local_field(key) => members.clear(),
            Value::Array(members) if LABELS.contains(&key.as_str()) => members.retain(|label| !is_unexported(label)),
            _ => {}
        }
        json_objects_mut(value).for_each(remove_local_data);
    }
}

/// Whether a tag or cluster is local. Some MISP responses nest the tag in a link record.
pub fn is_local(label: &Value) -> bool {
    is_true(label.get("local")) || label.get("Tag").is_some_and(|tag| is_true(tag.get("local")))
}

/// Whether MISP omits a tag, galaxy or cluster from exports.
pub fn is_unexported(label: &Value) -> bool {
    let tag = label.get("Tag").filter(|tag| tag.is_object()).unwrap_or(label);
    let exportable = tag.get("exportable").filter(|flag| !flag.is_null());
    is_local(label) || is_true(tag.get("local_only")) || exportable.is_some() && !is_true(exportable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::formats::misp::served::tests::serve;

    #[test]
    fn notes_of_the_house_stay_in_the_house() {
        let tags = json!([{ "name": "tlp:green" }, { "name": "case:4711-insider", "local": true }, { "name": "case:4712", "local": "1" }, { "name": "case:4713", "exportable": false }]);
        let mut event = serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x", "Tag": tags,
            "event_creator_email": "somebody@cert.example",
            "RelatedEvent": [{ "Event": { "uuid": "0b1c2d3e-0000-4000-8000-000000000002", "info": "secret title" } }],
            "Object": [{ "name": "file", "Attribute": [{
                "type": "domain", "value": "a.example", "Tag": tags, "Feed": [{ "name": "secret feed" }],
                "Sighting": [{ "source": "secret sensor" }],
            }]}],
        }}));
        event.leave_out_own_notes();
        let text = event.into_document().to_string();
        assert!(["tlp:green", "a.example", "\"RelatedEvent\":[]"].iter().all(|kept| text.contains(kept)), "{text}");
        assert!(["case:", "secret", "somebody"].iter().all(|note| !text.contains(note)), "{text}");
    }
}
