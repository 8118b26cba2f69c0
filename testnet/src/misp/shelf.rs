//! Events of one server, and MISP's rules for who may change them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::fixture::uuid_of;

/// All events, by UUID, and what was seen of them.
pub(super) struct Shelf {
    organisation: Value,
    events: BTreeMap<String, Value>,
    /// By their own UUIDs, each with the event that it is about.
    sightings: BTreeMap<String, Value>,
}

/// Lists whose members keep their identity from version to version.
const ELEMENTS: [&str; 3] = ["Attribute", "Object", "EventReport"];

impl Shelf {
    pub(super) fn new(name: &str) -> Self {
        let organisation = json!({ "id": "1", "name": format!("CERT-{name}"), "uuid": uuid_of(name), "local": true });
        Self { organisation, events: BTreeMap::new(), sightings: BTreeMap::new() }
    }

    /// The organisation that is at home here.
    pub(super) fn organisation(&self) -> &Value {
        &self.organisation
    }

    pub(super) fn get(&self, uuid: &str) -> Option<&Value> {
        self.events.get(uuid)
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &Value> {
        self.events.values()
    }

    /// Saves an event of the own organisation.
    pub(super) fn save_own(&mut self, mut document: Value) -> Option<()> {
        let mut event = document.get_mut("Event")?.take();
        event["Orgc"] = self.organisation.clone();
        event["published"] = json!(true);
        event["locked"] = json!(false);
        self.put(event)
    }

    /// Saves what another server brings. `false` if this server has the version, or if the event is at home here.
    pub(super) fn save_foreign(&mut self, mut event: Value) -> bool {
        let Some(uuid) = event["uuid"].as_str().map(str::to_owned) else { return false };
        if self.events.get(&uuid).is_some_and(|known| !may_replace(known, saved(&event))) {
            return false;
        }
        event["locked"] = json!(true);
        event["Orgc"]["local"] = json!(event["Orgc"]["uuid"] == self.organisation["uuid"]);
        let event = match self.events.get(&uuid) {
            Some(known) => merged(known.clone(), event),
            None => event,
        };
        self.put(event).is_some()
    }

    /// Deletes an event that came from a server.
    pub(super) fn delete_foreign(&mut self, uuid: &str) -> bool {
        let is_foreign = self.events.get(uuid).is_some_and(|event| event["locked"] == json!(true));
        is_foreign && self.events.remove(uuid).is_some()
    }

    /// What was seen of an event.
    pub(super) fn sightings(&self, event: &str) -> impl Iterator<Item = &Value> {
        self.sightings.values().filter(move |sighting| sighting["event_uuid"] == event)
    }

    /// Adds a sighting, unless it is known; sightings never change.
    pub(super) fn see(&mut self, event: &str, mut sighting: Value) -> bool {
        let Some(uuid) = sighting["uuid"].as_str().map(str::to_owned) else { return false };
        let is_new = self.events.contains_key(event) && !self.sightings.contains_key(&uuid);
        if is_new {
            sighting["event_uuid"] = json!(event);
            self.sightings.insert(uuid, sighting);
        }
        is_new
    }

    /// Something that somebody of the own organisation saw.
    pub(super) fn see_own(&mut self, event: &str, mut sighting: Value) -> bool {
        sighting["Organisation"] = self.organisation.clone();
        self.see(event, sighting)
    }

    /// Whether another server's version is wanted.
    pub(super) fn wants(&self, uuid: &str, version: u64) -> bool {
        self.events.get(uuid).is_none_or(|known| may_replace(known, version))
    }

    fn put(&mut self, mut event: Value) -> Option<()> {
        let uuid = event["uuid"].as_str()?.to_owned();
        event["Org"] = self.organisation.clone();
        self.events.insert(uuid, event);
        Some(())
    }
}

/// What is kept of two versions: whatever the next one does not name stays, and so does each element that was saved at the same time or later.
fn merged(mut known: Value, next: Value) -> Value {
    let Value::Object(fields) = next else { return known };
    for (key, value) in fields {
        match value {
            Value::Array(members) if ELEMENTS.contains(&key.as_str()) => {
                let mut kept = known[&key].as_array().cloned().unwrap_or_default();
                for member in members {
                    match kept.iter_mut().find(|known| known["uuid"] == member["uuid"]) {
                        Some(known) if saved(known) < saved(&member) => *known = merged(known.take(), member),
                        Some(_) => {}
                        None => kept.push(member),
                    }
                }
                known[&key] = kept.into();
            }
            Value::Array(tags) if key == "Tag" => {
                let mut kept = known[&key].as_array().cloned().unwrap_or_default();
                for tag in tags {
                    kept.retain(|known| known["name"] != tag["name"]);
                    kept.extend(Some(tag).filter(|tag| tag["deleted"] != json!(true)));
                }
                known[&key] = kept.into();
            }
            value => known[&key] = value,
        }
    }
    known
}

/// When an event was saved last.
pub(super) fn saved(event: &Value) -> u64 {
    let timestamp = &event["timestamp"];
    timestamp.as_u64().or_else(|| timestamp.as_str()?.parse().ok()).unwrap_or_default()
}

/// Servers change only what came from servers, and only forwards.
fn may_replace(known: &Value, version: u64) -> bool {
    known["locked"] == json!(true) && saved(known) < version
}

/// What the next server stores: one community less, everywhere in the event, and nothing that is for the organisation of this one.
pub(super) fn after_hop(element: &mut Value) {
    match element {
        Value::Object(fields) => {
            for (key, value) in fields {
                match (key.as_str(), value.as_str()) {
                    ("distribution", Some("2")) => *value = json!("1"),
                    ("distribution", Some("1")) => *value = json!("0"),
                    _ => after_hop(value),
                }
            }
        }
        Value::Array(members) => {
            members.retain(|member| member["distribution"] != "0");
            members.iter_mut().for_each(after_hop);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(timestamp: &str) -> Value {
        json!({ "uuid": "u", "timestamp": timestamp, "Orgc": { "name": "x", "uuid": "y" } })
    }

    #[test]
    fn what_a_version_does_not_name_stays() {
        let element = |uuid: &str, time: u64, value: &str| json!({ "uuid": uuid, "timestamp": time, "value": value });
        let known = json!({ "Tag": [{ "name": "x" }], "Attribute": [element("1", 5, "a"), element("2", 5, "b"), element("3", 5, "c")] });
        let next = json!({ "Tag": [{ "name": "x", "deleted": true }, { "name": "y" }], "Attribute": [element("1", 5, "z"), element("2", 6, "z")] });
        let expected = json!({ "Tag": [{ "name": "y" }], "Attribute": [element("1", 5, "a"), element("2", 6, "z"), element("3", 5, "c")] });
        assert_eq!(merged(known, next), expected);
    }

    #[test]
    fn servers_change_only_what_came_from_servers() {
        let mut shelf = Shelf::new("AT");
        assert!(shelf.save_foreign(event("5")) && !shelf.save_foreign(event("5")) && shelf.save_foreign(event("6")));
        assert!(shelf.wants("u", 7) && !shelf.wants("u", 6) && shelf.wants("other", 1));
        shelf.save_own(json!({ "Event": event("7") })).unwrap();
        assert!(!shelf.save_foreign(event("8")) && !shelf.wants("u", 9));
    }
}
