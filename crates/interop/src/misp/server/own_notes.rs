//! What a server tells its own people and no other server: their tags, what it correlates, who works on an event.

use serde_json::Value;

use super::{Fields, ServedEvent, is_true};
use crate::misp::schema::is_for_own_people;

/// Lists whose members say themselves whether they are local.
const LABELS: [&str; 5] = ["Tag", "EventTag", "AttributeTag", "Galaxy", "GalaxyCluster"];

impl ServedEvent {
    /// Leaves out, at every depth, what is for this server's own organisation alone. MISP's servers do so before they hand an event to
    /// another one: it would show such notes to everybody there who sees the event.
    pub fn leave_out_own_notes(&mut self) {
        leave_out(&mut self.fields);
    }
}

fn leave_out(fields: &mut Fields) {
    // Clients expect some of these lists, if only empty.
    fields.retain(|key, value| !is_for_own_people(key) || value.is_array());
    for (key, value) in fields.iter_mut() {
        match value {
            Value::Array(members) if is_for_own_people(key) => members.clear(),
            Value::Array(members) => {
                if LABELS.contains(&key.as_str()) {
                    members.retain(|label| !is_unexported(label));
                }
                members.iter_mut().filter_map(Value::as_object_mut).for_each(leave_out);
            }
            Value::Object(member) => leave_out(member),
            _ => {}
        }
    }
}

/// Whether a tag or cluster is local. Some answers of MISP have the tag within its place on the event.
pub fn is_local(label: &Value) -> bool {
    is_true(label.get("local")) || label.get("Tag").is_some_and(|tag| is_true(tag.get("local")))
}

/// Whether MISP leaves a tag, galaxy or cluster out of what it gives to others.
pub fn is_unexported(label: &Value) -> bool {
    let tag = label.get("Tag").filter(|tag| tag.is_object()).unwrap_or(label);
    let exportable = tag.get("exportable").filter(|flag| !flag.is_null());
    is_local(label) || is_true(tag.get("local_only")) || exportable.is_some() && !is_true(exportable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::serve;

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
