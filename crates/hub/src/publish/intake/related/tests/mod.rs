//! STIX objects in several requests to one hub, and what another hub serves of them.

mod cases;
mod copies;
mod effects;
mod quotes;
mod splits;

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::Formats;
use cresset_interop::convert::to_stix;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::objects::ObjectRecord;
use cresset_tasks::block_in_place;
use serde_json::{Value, json};

use crate::catalog::Query;
use crate::config::HubConfig;
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishResponse;
use crate::startup::HubServices;
use crate::startup::fixture::{TestHub, replicate_since};

const CLEAR: &str = "marking-definition--94868c89-83c2-464b-929b-a1a8aa3c8487";
const GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
const AMBER: &str = "marking-definition--f88d31f6-486f-44da-b317-01333bde0b82";
const STRICT: &str = "marking-definition--939a9414-2ddd-4d32-a0cd-375ea402b003";
const RED: &str = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed";
const CREATED: &str = "2026-03-01T12:00:00.000Z";
const LATER: &str = "2026-03-02T12:00:00.000Z";

/// Makes objects whose ids no other set has.
#[derive(Clone, Copy)]
struct Set(u32);

impl Set {
    fn prefix(self) -> String {
        format!("--{:08x}-5a1e", self.0)
    }

    fn id(self, type_name: &str, number: u32) -> String {
        format!("{type_name}{}-4cbf-938f-{number:012}", self.prefix())
    }

    /// `marking` is empty for none.
    fn object(self, type_name: &str, number: u32, marking: &str, mut properties: Value) -> Value {
        let common = json!({ "type": type_name, "spec_version": "2.1", "id": self.id(type_name, number), "created": CREATED, "modified": CREATED });
        for (key, value) in common.as_object().unwrap() {
            properties[key] = value.clone();
        }
        if !marking.is_empty() {
            properties["object_marking_refs"] = json!([marking]);
        }
        properties
    }

    fn indicator(self, number: u32, marking: &str, host: &str) -> Value {
        let pattern = format!("[domain-name:value = '{host}']");
        self.object(
            "indicator",
            number,
            marking,
            json!({ "pattern": pattern, "pattern_type": "stix", "valid_from": CREATED }),
        )
    }

    fn organisation(self, number: u32, marking: &str, name: &str) -> Value {
        self.object("identity", number, marking, json!({ "name": name, "identity_class": "organization" }))
    }

    fn sighting(self, number: u32, marking: &str, of: &Value, at: &Value) -> Value {
        let properties = json!({ "sighting_of_ref": of["id"], "where_sighted_refs": [at["id"]], "x_opencti_description": at["name"] });
        self.object("sighting", number, marking, properties)
    }

    fn note(self, number: u32, marking: &str, about: &Value, content: &str) -> Value {
        self.object("note", number, marking, json!({ "object_refs": [about["id"]], "content": content }))
    }

    fn relationship(self, number: u32, marking: &str, source: &Value, kind: &str, target: &Value) -> Value {
        let properties = json!({ "source_ref": source["id"], "relationship_type": kind, "target_ref": target["id"] });
        self.object("relationship", number, marking, properties)
    }

    fn report(self, number: u32, marking: &str, members: &[&Value]) -> Value {
        let members = Vec::from_iter(members.iter().map(|member| &member["id"]));
        self.object("report", number, marking, json!({ "name": "Ferry", "published": CREATED, "object_refs": members }))
    }

    /// A producer's own definition, of a colour or of terms of use.
    fn definition(self, number: u32, kind: &str, content: &str) -> Value {
        json!({
            "type": "marking-definition", "spec_version": "2.1", "id": self.id("marking-definition", number), "created": CREATED,
            "definition_type": kind, "definition": { kind: content },
        })
    }
}

fn uuid_of(answer: &PublishResponse) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&answer.objects[0].uuid).unwrap()
}

fn id_of(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

/// The next version of an object, with another marking.
fn later(object: &Value, marking: &str) -> Value {
    let mut object = object.clone();
    (object["modified"], object["object_marking_refs"]) = (json!(LATER), json!([marking]));
    object
}

/// A hub that publishes, and one that gets each of its views as soon as it is logged.
struct Hubs {
    origin: TestHub,
    peer: HubServices,
    replicated: u64,
    bundles: u32,
}

impl Hubs {
    async fn start() -> Self {
        Self::configured(|_| ()).await
    }

    async fn configured(configure: impl FnOnce(&mut HubConfig)) -> Self {
        let origin = TestHub::start(configure).await;
        let peer = origin.start_peer("EE", Formats::default()).await;
        Self { origin, peer, replicated: 0, bundles: 0 }
    }

    async fn restart(self) -> Self {
        Self { origin: self.origin.restart().await, ..self }
    }

    /// The TLPs in the origin's current version of a document.
    fn labels(&self, uuid: &ObjectUuid) -> Vec<Tlp> {
        let view = self.origin.services.publisher.open_served_view(uuid).unwrap().unwrap();
        Vec::from_iter(BTreeSet::from_iter(view.units().iter().map(|unit| unit.marking.tlp)))
    }

    fn bundle(&mut self, objects: &[Value]) -> Value {
        self.bundles += 1;
        json!({ "type": "bundle", "id": Set(0).id("bundle", self.bundles), "objects": objects })
    }

    async fn send(&mut self, file: String, query: PublishQuery) -> PublishResponse {
        let query = PublishQuery { media_type: Some(STIX_MEDIA_TYPE.to_owned()), ..query };
        let answer = self.origin.services.publisher.publish(Some(1_001), file.into_bytes(), query).await.unwrap();
        self.replicate();
        answer
    }

    /// Publishes objects as a new bundle.
    async fn publish(&mut self, objects: &[Value], label: Option<&str>) -> PublishResponse {
        let bundle = self.bundle(objects);
        let label = label.map(str::to_owned);
        self.send(bundle.to_string(), PublishQuery { label, ..PublishQuery::default() }).await
    }

    fn replicate(&mut self) {
        let log = &self.origin.services.log;
        let size = log.store.logs.log_size(&log.id).unwrap().0;
        block_in_place(|| replicate_since(&self.origin.services, &self.peer, self.replicated));
        self.replicated = size;
    }

    fn documents(&self) -> Vec<ObjectRecord> {
        self.peer.catalog.scan(&Query::default()).map(Result::unwrap).collect()
    }

    fn objects_in(&self, records: &[ObjectRecord], set: Set) -> Vec<Value> {
        let catalog = &self.peer.catalog;
        let views = records.iter().map(|record| catalog.open(&record.object).unwrap().unwrap());
        let objects = views.flat_map(|view| to_stix(&catalog.formats, &view).unwrap().objects);
        let objects = objects.filter(|it| it.id.contains(&set.prefix()) && !it.id.starts_with("marking-definition"));
        objects.map(|object| serde_json::from_str(&object.json).unwrap()).collect()
    }

    /// The objects of a set that the other hub serves, by id and version.
    fn served(&self, set: Set) -> BTreeMap<(String, String), Value> {
        let key = |object: &Value| (id_of(object).to_owned(), object["modified"].to_string());
        self.objects_in(&self.documents(), set).into_iter().map(|object| (key(&object), object)).collect()
    }

    /// Asserts that the peer serves exactly the expected objects.
    #[track_caller]
    fn assert_serves(&self, set: Set, expected: &[&Value]) {
        let mut expected = Vec::from_iter(expected.iter().map(|object| id_of(object)));
        expected.sort_unstable();
        assert_eq!(Vec::from_iter(self.served(set).into_keys().map(|(id, _)| id)), expected);
    }

    /// Whether any document that the peer serves contains `text`. With `ever`, searches all versions that it has received.
    fn has_text(&self, text: &str, ever: bool) -> bool {
        let catalog = &self.peer.catalog;
        let versions = |record: ObjectRecord| {
            if ever { catalog.load_version_history(&record.object.uuid).unwrap() } else { vec![record] }
        };
        self.documents().into_iter().flat_map(versions).any(|record| {
            let view = catalog.open(&record.object).unwrap().unwrap();
            view.units().iter().any(|unit| unit.attributes.iter().any(|field| field.value.contains(text)))
        })
    }
}
