//! Mistakes that other sharing systems have made with labels, each as a test.

use cresset_interop::labels::{MarkedDocument, read_labels};
use cresset_interop::misp::MispFormat;
use cresset_interop::{Format, Warning, labels::MarkedElement};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use serde_json::{Value, json};

fn read(document: &Value) -> MarkedDocument {
    read_labels(document.to_string().as_bytes()).unwrap().remove(0)
}

/// A MISP event with one attribute, tags and distribution of each.
fn event(outer: (&[&str], u8), inner: (&[&str], u8)) -> Value {
    let tags = |names: &[&str]| names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
    let attribute = json!({
        "uuid": "0b1c2d3e-0000-4000-8000-000000000002", "type": "domain", "category": "Network activity", "value": "x.example.org",
        "Tag": tags(inner.0), "distribution": inner.1,
    });
    json!({
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "info": "x", "timestamp": "1", "Tag": tags(outer.0), "distribution": outer.1,
        "Attribute": [attribute],
    })
}

fn indicator(refs: &[&str], granular: &Value) -> Value {
    json!({ "type": "indicator", "id": "indicator--x", "name": "x", "object_marking_refs": refs, "granular_markings": granular })
}

const RED: &str = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed";
const GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";

fn only_element(document: &MarkedDocument) -> &Marking {
    let [MarkedElement { marking, .. }] = &document.elements[..] else { panic!("{document:?}") };
    marking
}

/// The mistake: checking only the event's label when an attribute is stricter.
#[test]
fn a_stricter_element_keeps_its_own_label() {
    let misp = read(&event((&["tlp:green"], 3), (&["tlp:red"], 5)));
    let stix = read(&indicator(&[GREEN], &json!([{ "marking_ref": RED, "selectors": ["name"] }])));
    for document in [misp, stix] {
        assert_eq!(document.marking.as_ref().unwrap().tlp, Tlp::Green);
        assert_eq!(only_element(&document).tlp, Tlp::Red);
    }
}

/// Somebody adds a colour and forgets the old one, in either order.
#[test]
fn of_two_colours_after_a_change_the_strictest_counts() {
    for tags in [["tlp:green", "tlp:amber"], ["tlp:amber", "tlp:green"]] {
        let document = read(&event((&tags, 3), (&[], 5)));
        assert_eq!(document.marking.as_ref().unwrap().tlp, Tlp::Amber);
        assert_eq!(only_element(&document).tlp, Tlp::Amber);
        assert_eq!(document.warnings, [Warning::SeveralLabels { scheme: "TLP", place: "event".into() }]);
    }
}

/// An attribute that says "everybody" inside an event that says "nobody", "this community" or AMBER.
#[test]
fn an_inner_value_never_widens_the_outer() {
    let inner = |outer| only_element(&read(&event(outer, (&["tlp:clear"], 3)))).clone();
    assert_eq!(inner((&["tlp:amber"], 3)).tlp, Tlp::Amber);
    assert_eq!(inner((&["tlp:clear"], 1)).tlp, Tlp::AmberStrict);
    assert_eq!(inner((&["tlp:clear"], 0)).groups, Some([].into()));
    let stix = read(&indicator(&[RED], &json!([{ "marking_ref": GREEN, "selectors": ["name"] }])));
    assert_eq!(only_element(&stix).tlp, Tlp::Red);
}

/// With nested sharing groups, neither author chose the intersection of their members as the audience.
#[test]
fn a_group_inside_another_group_is_nobody() {
    let group = |digit: &str| json!({ "uuid": "11111111-1111-4111-8111-111111111111".replace('1', digit) });
    let mut event = event((&["tlp:green"], 4), (&[], 4));
    event["SharingGroup"] = group("1");
    event["Attribute"][0]["SharingGroup"] = group("2");
    let document = read(&event);
    assert_eq!(document.marking.as_ref().unwrap().groups.as_ref().unwrap().len(), 1);
    assert!(
        document
            .elements
            .iter()
            .any(|element| element.name.starts_with("attribute") && element.marking.groups == Some([].into()))
    );
}

/// MISP copies what an element refers to beside the reference, with its value and without its tags.
#[test]
fn a_reference_is_as_strict_as_what_it_refers_to() {
    let here = "0b1c2d3e-0000-4000-8000-000000000002";
    let elsewhere = "0b1c2d3e-0000-4000-8000-00000000000f";
    let copy = |uuid: &str| json!({ "uuid": uuid, "value": "x.example.org", "type": "domain", "distribution": "5" });
    let reference = |uuid: &str| json!({ "uuid": "0b1c2d3e-0000-4000-8000-000000000004", "referenced_uuid": uuid, "Attribute": copy(uuid) });
    let object = |reference: Value| json!({ "uuid": "0b1c2d3e-0000-4000-8000-000000000003", "name": "file", "ObjectReference": [reference] });
    let marking = |element: &str, event: &Value| {
        let document = read(event);
        let found = document.elements.iter().find(|found| found.name.starts_with(element));
        found.unwrap_or_else(|| panic!("{document:?}")).marking.clone()
    };
    let mut event = event((&["tlp:green"], 3), (&["tlp:red"], 5));
    event["Object"] = json!([object(reference(here))]);
    assert_eq!((marking("object", &event).tlp, marking("ObjectReference", &event).tlp), (Tlp::Green, Tlp::Red));
    event["Object"] = json!([object(reference(elsewhere))]);
    assert_eq!(marking("ObjectReference", &event).groups, Some([].into()));
    event["Attribute"][0]["Relationship"] =
        json!([{ "related_object_uuid": elsewhere, "related_object": { "Attribute": copy(elsewhere) } }]);
    assert_eq!(marking("Relationship", &event).groups, Some([].into()));
}

/// A server's correlations, such as titles of other events and feed names, are meant only for its own users.
#[test]
fn correlations_stay_at_home() {
    let mut event = event((&["tlp:clear"], 3), (&[], 5));
    for (key, list) in [
        ("RelatedAttribute", json!([{ "value": "x.example.org", "info": "a secret title" }])),
        ("RelatedAttribute", json!({ "7": [{ "info": "a secret title" }] })),
        ("Feed", json!([{ "name": "a secret title" }])),
        ("Server", json!([{ "name": "a secret title" }])),
    ] {
        event["Attribute"][0][key] = list;
        let units = MispFormat.parse(event.to_string().as_bytes()).unwrap().units;
        let holds = |unit: &Unit| unit.attributes.iter().any(|attribute| attribute.value.contains("secret"));
        let holding: Vec<_> = units.iter().filter(|unit| holds(unit)).map(|unit| unit.marking.groups.clone()).collect();
        assert_eq!(holding, [Some([].into())], "{key}");
        event["Attribute"][0].as_object_mut().unwrap().remove(key);
    }
}

/// A malformed element could have any label. PHP, for example, serialises a sparse list as an object.
#[test]
fn what_is_no_element_is_held() {
    let red = json!({ "uuid": "0b1c2d3e-0000-4000-8000-000000000005", "type": "text", "value": "secret", "Tag": [{ "name": "tlp:red" }] });
    for (key, odd) in [
        ("Attribute", json!(["secret"])),
        ("Attribute", json!([["secret"]])),
        ("Attribute", json!({ "3": red })),
        ("Attribute", json!("secret")),
        ("Object", json!([7, "secret"])),
        ("Galaxy", json!(["secret"])),
        ("x_own_list", json!([{ "more": red }])),
    ] {
        let mut event = event((&["tlp:clear"], 3), (&[], 5));
        event[key] = odd.clone();
        let units = MispFormat.parse(event.to_string().as_bytes()).unwrap().units;
        let holding =
            units.iter().find(|unit| unit.attributes.iter().any(|attribute| attribute.value.contains("secret")));
        assert_eq!(holding.unwrap().marking.tlp, Tlp::Red, "{key}: {odd}");
    }
}

/// MISP's own templates: the types in them are those of any indicator.
#[test]
fn victims_in_objects_are_victims() {
    let role = |object: &str, relation: &str, type_name: &str| {
        let attribute = json!({
            "uuid": "0b1c2d3e-0000-4000-8000-000000000005", "category": "Network activity", "type": type_name,
            "object_relation": relation, "value": "192.0.2.1",
        });
        let mut event = event((&["tlp:clear"], 3), (&[], 5));
        event["Object"] =
            json!([{ "uuid": "0b1c2d3e-0000-4000-8000-000000000006", "name": object, "Attribute": [attribute] }]);
        let units = MispFormat.parse(event.to_string().as_bytes()).unwrap().units;
        units.iter().filter(|unit| unit.kind == UnitKind::Attribute).last().unwrap().marking.identifier_role
    };
    assert_eq!(role("victim", "ip-address", "ip-dst"), Some(IdentifierRole::Victim));
    assert_eq!(role("victim", "domain", "domain"), Some(IdentifierRole::Victim));
    assert_eq!(role("ddos", "ip-dst", "ip-dst"), Some(IdentifierRole::Victim));
    assert_eq!(role("ddos", "ip-src", "ip-src"), Some(IdentifierRole::Attacker));
    assert_eq!(role("domain-ip", "ip", "ip-dst"), Some(IdentifierRole::Attacker));
}

mod slow {
    use super::*;

    /// Regression test: locating each element without a UUID once rescanned the list from the start.
    #[test]
    fn the_work_grows_with_the_document_alone() {
        let red = json!({ "type": "text", "value": "x", "Tag": [{ "name": "tlp:red" }] });
        cresset_test_support::growth::assert_linear("attributes", 100_000, |count| {
            let mut event = event((&["tlp:clear"], 3), (&[], 5));
            event["Attribute"] = json!(vec![&red; count]);
            MispFormat.parse(event.to_string().as_bytes()).unwrap();
        });
    }
}
