//! STIX documents and views for tests.

use cresset_interop::intake::{IntakeContext, IntakeError, NormalisedDocument};
use cresset_interop::stix::{StixFormat, TlpVersion, validate, write_labels};
use cresset_interop::{Format, json};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

pub(crate) const SAMPLE: &str = include_str!("../../../../../testnet/samples/stix-bundle.json");
pub(super) const TIME: &str = "2026-11-20T09:00:00.000Z";

pub(crate) fn id(type_name: &str, number: u8) -> String {
    format!("{type_name}--0b1c2d3e-0000-4000-8000-0000000000{number:02x}")
}

/// The id of a level's marking definition, in TLP 2.0 or else in TLP 1.0, which lacks AMBER+STRICT.
pub(super) fn id_of_colour(tlp: Tlp, is_tlp_2: bool) -> String {
    let version = if is_tlp_2 || tlp == Tlp::AmberStrict { TlpVersion::Two } else { TlpVersion::One };
    write_labels(&Marking::new(tlp), version).labels.object_marking_refs.remove(0)
}

pub(crate) fn object(type_name: &str, number: u8, tlp: Option<Tlp>, more: Value) -> Value {
    let mut object = json!({ "type": type_name, "spec_version": "2.1", "id": id(type_name, number), "created": TIME, "modified": TIME });
    let members = object.as_object_mut().unwrap();
    members.extend(tlp.map(|tlp| ("object_marking_refs".to_owned(), json!([id_of_colour(tlp, true)]))));
    members.extend(more.as_object().unwrap().clone());
    object
}

pub(crate) fn indicator(number: u8, tlp: Option<Tlp>, pattern: &str) -> Value {
    object("indicator", number, tlp, json!({ "pattern": pattern, "pattern_type": "stix", "valid_from": TIME }))
}

pub(super) fn tool(number: u8, tlp: Option<Tlp>) -> Value {
    object("tool", number, tlp, json!({ "name": format!("tool {number}") }))
}

pub(super) fn report(number: u8, tlp: Option<Tlp>, refs: &[String]) -> Value {
    object("report", number, tlp, json!({ "name": "A report", "published": TIME, "object_refs": refs }))
}

pub(super) fn relationship(number: u8, tlp: Option<Tlp>, kind: &str, source: String, target: String) -> Value {
    object(
        "relationship",
        number,
        tlp,
        json!({ "relationship_type": kind, "source_ref": source, "target_ref": target }),
    )
}

pub(crate) fn bundle(objects: &[Value]) -> Value {
    json!({ "type": "bundle", "id": id("bundle", 0), "objects": objects })
}

pub(super) fn normalised(text: &[u8]) -> Result<NormalisedDocument, IntakeError> {
    StixFormat.normalise(text.to_vec(), &IntakeContext { secret: &[7; 32], groups: &[] })
}

pub(crate) fn parsed(document: &Value) -> CtiObject {
    StixFormat.parse(&normalised(document.to_string().as_bytes()).unwrap().document).unwrap()
}

/// A recipient's view of an object.
pub(crate) fn view_of(object: &CtiObject, keep: impl Fn(&Unit) -> bool) -> VerifiedView {
    let tree = AttributeTree::build(object, AttributeSeed::new([1; 32])).unwrap();
    let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(object, &tree), object.strictest_marking());
    verify(&tree.view(&|_, unit| keep(unit)).unwrap().to_bytes(), &share).unwrap()
}

pub(crate) fn up_to(object: &CtiObject, tlp: Tlp) -> VerifiedView {
    view_of(object, |unit| unit.marking.tlp <= tlp)
}

pub(super) fn rebuilt(view: &VerifiedView) -> Value {
    let text = StixFormat.rebuild(view).unwrap();
    for object in json::parse(&text).unwrap().get("objects").into_iter().flat_map(json::Value::members) {
        assert_eq!(validate(&object), Ok(()), "{}", object.raw);
    }
    serde_json::from_slice(&text).unwrap()
}

pub(super) fn marking_of(object: &CtiObject, type_name: &str, number: u8) -> Marking {
    let uuid = ObjectUuid::parse_hyphenated(&id("", number)[2..]).ok();
    object.units.iter().find(|unit| unit.uuid == uuid && unit.type_name == type_name).unwrap().marking.clone()
}

pub(super) const GREEN: Option<Tlp> = Some(Tlp::Green);
pub(super) const AMBER: Option<Tlp> = Some(Tlp::Amber);
pub(super) const RED: Option<Tlp> = Some(Tlp::Red);
