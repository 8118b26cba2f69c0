//! Events of one server, and MISP's rules for who may change them.

use std::collections::BTreeMap;

use cresset_test_support::misp::{self, Role, parse_saved_timestamp};
use serde_json::{Value, json};

use crate::fixture::uuid_of;

/// The events and sightings of a mock MISP server.
pub(super) struct MockMispStore {
    organisation: Value,
    events: BTreeMap<String, Value>,
    /// Keyed by sighting UUID.
    sightings: BTreeMap<String, Value>,
}

impl MockMispStore {
    pub(super) fn new(name: &str) -> Self {
        let organisation = json!({ "id": "1", "name": format!("CERT-{name}"), "uuid": uuid_of(name), "local": true });
        Self { organisation, events: BTreeMap::new(), sightings: BTreeMap::new() }
    }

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
    pub(super) fn save_own_event(&mut self, mut document: Value) -> Option<()> {
        let mut event = document.get_mut("Event")?.take();
        event["Orgc"] = self.organisation.clone();
        event["published"] = json!(true);
        event["locked"] = json!(false);
        self.store_under_own_organisation(event)
    }

    /// Saves an event received from another server.
    pub(super) fn save_foreign_event(&mut self, mut event: Value) -> Result<(), &'static str> {
        let uuid = event["uuid"].as_str().unwrap_or_default().to_owned();
        event["locked"] = json!(true);
        event["Orgc"]["local"] = json!(event["Orgc"]["uuid"] == self.organisation["uuid"]);
        let event = match self.events.get(&uuid).cloned() {
            Some(known) if !may_sync_replace_event(&known, parse_saved_timestamp(&event)) => {
                return Err("It is not newer, or was created here.");
            }
            Some(mut known) => {
                misp::apply_edit(&mut known, &event, Role::Sync);
                known
            }
            None => misp::validate_and_sanitise_event(event, Role::Sync)?,
        };
        self.store_under_own_organisation(event).ok_or("It has no UUID.")
    }

    pub(super) fn delete_event(&mut self, uuid: &str) -> Option<Value> {
        self.events.remove(uuid)
    }

    /// Deletes an event that came from a server.
    pub(super) fn delete_foreign_event(&mut self, uuid: &str) -> bool {
        let is_foreign = self.events.get(uuid).is_some_and(|event| event["locked"] == json!(true));
        is_foreign && self.events.remove(uuid).is_some()
    }

    pub(super) fn sightings(&self, event: &str) -> impl Iterator<Item = &Value> {
        self.sightings.values().filter(move |sighting| sighting["event_uuid"] == event)
    }

    /// Adds a sighting, unless it is known; sightings never change.
    pub(super) fn add_sighting(&mut self, event: &str, mut sighting: Value) -> bool {
        let Some(uuid) = sighting["uuid"].as_str().map(str::to_owned) else { return false };
        let is_new = self.events.contains_key(event) && !self.sightings.contains_key(&uuid);
        if is_new {
            if !misp::is_valid_uuid(&sighting["Organisation"]["uuid"]) {
                // MISP cannot create that organisation, and books the sighting as its own.
                sighting["Organisation"] = self.organisation.clone();
            }
            sighting["event_uuid"] = json!(event);
            self.sightings.insert(uuid, sighting);
        }
        is_new
    }

    /// Adds a sighting by the local organisation.
    pub(super) fn add_own_sighting(&mut self, event: &str, mut sighting: Value) -> bool {
        sighting["Organisation"] = self.organisation.clone();
        self.add_sighting(event, sighting)
    }

    /// Whether another server's version is wanted.
    pub(super) fn accepts_version(&self, uuid: &str, version: u64) -> bool {
        self.events.get(uuid).is_none_or(|known| may_sync_replace_event(known, version))
    }

    fn store_under_own_organisation(&mut self, mut event: Value) -> Option<()> {
        let uuid = event["uuid"].as_str()?.to_owned();
        event["Org"] = self.organisation.clone();
        self.events.insert(uuid, event);
        Some(())
    }
}

/// Synchronisation may replace only a locked (received) event, and only with a newer version.
fn may_sync_replace_event(known: &Value, version: u64) -> bool {
    known["locked"] == json!(true) && parse_saved_timestamp(known) < version
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(timestamp: &str) -> Value {
        json!({ "uuid": uuid_of("u"), "timestamp": timestamp, "Orgc": { "name": "x", "uuid": uuid_of("y") } })
    }

    #[test]
    fn what_a_version_does_not_name_stays() {
        let element =
            |name: &str, time: u64, value: &str| json!({ "uuid": uuid_of(name), "timestamp": time, "value": value });
        let mut shelf = MockMispStore::new("AT");
        let mut first = event("5");
        let mut next = event("6");
        first["Tag"] = json!([{ "name": "x" }]);
        first["Attribute"] = json!([element("1", 5, "a"), element("2", 5, "b"), element("3", 5, "c")]);
        next["Tag"] = json!([{ "name": "x", "deleted": true }, { "name": "y" }]);
        let invalid = json!({ "uuid": "0b1c2d3e-0000-8000-8000-000000000001" });
        next["Attribute"] = json!([element("1", 5, "z"), element("2", 6, "z"), invalid]);
        [first, next].into_iter().for_each(|version| shelf.save_foreign_event(version).unwrap());
        let held = shelf.get(&uuid_of("u")).unwrap();
        assert_eq!(held["Tag"], json!([{ "name": "y" }]));
        assert_eq!(held["Attribute"], json!([element("1", 5, "a"), element("2", 6, "z"), element("3", 5, "c")]));
    }

    #[test]
    fn servers_change_only_what_came_from_servers() {
        let mut shelf = MockMispStore::new("AT");
        let uuid = uuid_of("u");
        assert_eq!(["5", "5", "6"].map(|time| shelf.save_foreign_event(event(time)).is_ok()), [true, false, true]);
        assert!(
            shelf.accepts_version(&uuid, 7) && !shelf.accepts_version(&uuid, 6) && shelf.accepts_version("other", 1)
        );
        shelf.save_own_event(json!({ "Event": event("7") })).unwrap();
        assert!(shelf.save_foreign_event(event("8")).is_err() && !shelf.accepts_version(&uuid, 9));
    }
}
