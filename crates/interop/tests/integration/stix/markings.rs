//! Markings that objects inherit, within a document and from stored objects.

use cresset_interop::intake::Amendment;
use cresset_interop::stix::{StixFormat, StoredDependencies, StoredObject, answers_in, markings_may_state_pap_amber};
use cresset_interop::{Correction, Format, ParsedObject, Warning};
use cresset_protocol::object::cti::{CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{HeldReason, Marking, Pap, Tlp};
use serde_json::{Value, json};

use super::fixtures::*;

fn identity(number: u8, tlp: Option<Tlp>) -> Value {
    object(
        "identity",
        number,
        tlp,
        json!({ "name": format!("Organisation {number}"), "identity_class": "organization" }),
    )
}

fn domain(number: u8, tlp: Option<Tlp>) -> Value {
    indicator(number, tlp, &format!("[domain-name:value = 'host{number}.example']"))
}

fn sighting(number: u8, tlp: Option<Tlp>, of: u8, at: u8) -> Value {
    let more = json!({ "sighting_of_ref": id("indicator", of), "where_sighted_refs": [id("identity", at)] });
    object("sighting", number, tlp, more)
}

fn having(mut object: Value, key: &str, value: Value) -> Value {
    object[key] = value;
    object
}

fn granular(tlp: Tlp, selector: &str) -> Value {
    json!([{ "marking_ref": id_of_colour(tlp, true), "selectors": [selector] }])
}

/// A bundle after the intake, with the publisher's label.
fn taken_in(objects: &[Value], label: Option<Tlp>) -> Vec<u8> {
    let native = normalised(bundle(objects).to_string().as_bytes()).unwrap().document;
    StixFormat.amend(native, &[Amendment { uuid: None, label, timestamp: Some(10), distribution: None }]).unwrap()
}

/// Whether this is the main unit of a STIX object.
fn has_own_id(unit: &Unit) -> bool {
    unit.attributes.iter().any(|field| matches!(field.path.as_slice(), [_, _, PathStep::Key(key)] if key == "id"))
}

/// The numbers of the objects that the community gets.
fn shared(object: &CtiObject) -> Vec<u8> {
    let is_shared = |marking: &Marking| marking.tlp <= Tlp::Green && marking.groups.is_none();
    let main = object.units.iter().filter(|unit| has_own_id(unit) && is_shared(&unit.marking));
    let mut numbers =
        Vec::from_iter(main.filter(|it| it.type_name != "marking-definition").map(|it| it.uuid.unwrap().0[15]));
    numbers.sort_unstable();
    numbers
}

/// Checks a bundle in both orders, and each of its objects alone with the others stored.
#[track_caller]
fn check(objects: &[Value], label: Option<Tlp>, expected: &[u8]) {
    let reversed = Vec::from_iter(objects.iter().rev().cloned());
    for objects in [objects, &reversed] {
        assert_eq!(shared(&StixFormat.parse(&taken_in(objects, label)).unwrap()), expected);
    }
    let natives = Vec::from_iter(objects.iter().map(|object| taken_in(std::slice::from_ref(object), label)));
    let as_stored = |native: &Vec<u8>| StoredObject {
        json: serde_json::from_slice::<Value>(native).unwrap()["stix"]["objects"][0].to_string(),
        floor: None,
        has_publisher_label: serde_json::from_slice::<Value>(native).unwrap()["x_cresset"]["labelled"].is_array(),
        is_foreign: false,
    };
    let alone = |native: &Vec<u8>| {
        let objects = natives.iter().filter(|other| *other != native).map(as_stored).collect();
        shared(
            &StixFormat.parse_with(native, &StoredDependencies { objects, ..StoredDependencies::default() }).unwrap()
                [0]
            .object,
        )
    };
    let mut found = Vec::from_iter(natives.iter().flat_map(alone));
    found.sort_unstable();
    assert_eq!(found, expected, "one object in each document");
}

#[test]
fn a_translation_has_the_marking_of_what_it_translates() {
    let original = having(domain(1, GREEN), "description", "secret".into());
    let original = having(original, "granular_markings", granular(Tlp::Red, "description"));
    let translation = |number, key: &str| {
        let more = json!({ "object_ref": id("indicator", 1), "contents": { "de": { key: "geheim" } } });
        object("language-content", number, GREEN, more)
    };
    check(&[original, translation(2, "description"), translation(3, "name")], None, &[1, 3]);
}

#[test]
fn a_label_does_not_lift_what_only_restricted_objects_name() {
    let seen = [domain(1, None), identity(2, None), sighting(3, RED, 1, 2)];
    check(&seen, GREEN, &[1]);
    let ParsedObject { object: parsed, warnings } = StixFormat.parse_one(&taken_in(&seen, GREEN)).unwrap();
    assert_eq!(warnings, [Warning::NamedByRestricted { place: id("identity", 2), floor: Tlp::Red }]);
    assert!(!format!("{:?}", Vec::from_iter(up_to(&parsed, Tlp::Amber).units().iter())).contains("Organisation"));

    // Neither a report that lists everything nor an unlabelled relationship vouches for the victim.
    let place = object("location", 4, None, json!({ "country": "AT" }));
    let located = relationship(5, None, "located-at", id("identity", 2), id("location", 4));
    let all = report(6, GREEN, &[id("indicator", 1), id("identity", 2), id("sighting", 3)]);
    check(&[&seen[..], &[place, located, all]].concat(), GREEN, &[1, 6]);
    check(&[&seen[..], &[sighting(4, GREEN, 1, 2)]].concat(), GREEN, &[1, 2, 4]);

    let hidden_place = having(sighting(3, GREEN, 1, 2), "granular_markings", granular(Tlp::Red, "where_sighted_refs"));
    check(&[domain(1, None), identity(2, None), hidden_place], GREEN, &[1, 3]);
}

#[test]
fn a_label_does_not_lift_the_contents_or_the_source_of_a_restricted_case() {
    let contents = json!({ "name": "A case", "object_refs": [id("indicator", 1), id("indicator", 2)] });
    let case = having(object("x-opencti-case-incident", 4, RED, contents), "created_by_ref", id("identity", 5).into());
    let objects = [domain(1, None), domain(2, GREEN), domain(3, None), case, identity(5, None)];
    check(&objects, GREEN, &[2, 3]);
    let by_the_same = having(domain(6, None), "created_by_ref", id("identity", 5).into());
    check(&[&objects[..], &[by_the_same]].concat(), GREEN, &[2, 3, 5, 6]);
    let titled = having(report(2, None, &[id("indicator", 1)]), "name", "[TLP:RED] Ferry".into());
    check(&[domain(1, None), titled], GREEN, &[]);
}

#[test]
fn a_threat_that_an_open_object_names_too_takes_the_label() {
    let uses = |number, tlp, by| relationship(number, tlp, "uses", id("tool", by), id("tool", 1));
    let objects = [tool(1, None), tool(2, None), tool(3, None), uses(4, RED, 2), uses(5, None, 3)];
    check(&objects, GREEN, &[1, 3, 5]);
}

#[test]
fn unlabelled_members_and_the_author_have_the_marking_of_their_report() {
    let address = json!({ "type": "ipv4-addr", "id": id("ipv4-addr", 3), "value": "192.0.2.1" });
    let seen =
        json!({ "first_observed": TIME, "last_observed": TIME, "number_observed": 1, "object_refs": [address["id"]] });
    let members = [id("indicator", 1), id("observed-data", 2), id("indicator", 4)];
    let green = having(report(5, GREEN, &members), "created_by_ref", id("identity", 6).into());
    let objects = [
        domain(1, None),
        object("observed-data", 2, None, seen),
        address,
        domain(4, RED),
        green,
        identity(6, None),
        domain(7, None),
    ];
    check(&objects, None, &[1, 2, 3, 5, 6]);
    let cleared = StixFormat.parse(&taken_in(&objects, Some(Tlp::Clear))).unwrap();
    assert_eq!([1, 7].map(|number| marking_of(&cleared, "indicator", number).tlp), [Tlp::Green, Tlp::Clear]);
    check(&[&objects[..], &[report(8, AMBER, &members[1..])]].concat(), None, &[1, 5, 6]);

    let partly = having(
        report(3, GREEN, &[id("tool", 1), id("tool", 2)]),
        "granular_markings",
        granular(Tlp::Red, "object_refs.[1]"),
    );
    check(&[tool(1, None), tool(2, None), partly], None, &[1, 3]);
}

#[test]
fn markings_in_nested_observables_and_custom_properties_only_restrict() {
    let refs = |tlp| json!([id_of_colour(tlp, false)]);
    let inside =
        json!({ "0": { "type": "domain-name", "value": "secret.example", "object_marking_refs": refs(Tlp::Red) } });
    let seen = json!({ "first_observed": TIME, "last_observed": TIME, "number_observed": 1, "objects": inside });
    let files = json!([{ "name": "open.pdf" }, { "name": "secret.pdf", "object_marking_refs": refs(Tlp::Red) }]);
    let objects = [
        object("observed-data", 1, GREEN, seen),
        having(tool(2, GREEN), "extensions", json!({ "x-ext": { "dataMarkings": refs(Tlp::Amber) } })),
        having(tool(3, None), "x_marking_refs", refs(Tlp::Clear)),
        having(tool(4, GREEN), "x_opencti_files", files),
    ];
    check(&objects, None, &[4]);
    let shown = rebuilt(&up_to(&parsed(&bundle(&objects)), Tlp::Green));
    assert_eq!(shown["objects"][0]["x_opencti_files"], json!([{ "name": "open.pdf" }]));
}

#[test]
fn what_opencti_limits_to_organisations_stays_at_home() {
    let granted = json!([id("identity", 9)]);
    let objects = [
        having(domain(1, GREEN), "x_opencti_granted_refs", granted.clone()),
        having(domain(2, GREEN), "extensions", json!({ "x-ext": { "granted_refs": granted } })),
        having(report(3, GREEN, &[id("indicator", 4)]), "x_opencti_authorized_members", json!([{ "id": "a" }])),
        domain(4, None),
        having(domain(5, GREEN), "x_opencti_granted_refs", json!([])),
    ];
    check(&objects, GREEN, &[5]);
    let warnings = StixFormat.parse_one(&taken_in(&objects[..1], None)).unwrap().warnings;
    assert_eq!(
        warnings,
        [Warning::LimitedAtSource { field: "x_opencti_granted_refs".into(), place: id("indicator", 1) }]
    );
}

#[test]
fn a_later_version_with_its_own_label_decides_and_an_earlier_one_is_never_wider() {
    let later = |tlp| having(tool(1, tlp), "modified", "2026-12-01T00:00:00Z".into());
    let link = relationship(2, GREEN, "uses", id("tool", 9), id("tool", 1));
    check(&[tool(1, AMBER), later(GREEN), link.clone()], None, &[1, 2]);
    check(&[tool(1, GREEN), later(RED), link.clone()], None, &[]);
    check(&[tool(1, AMBER), later(None), link.clone()], GREEN, &[]);
    check(&[tool(1, GREEN), tool(1, RED), link], None, &[]);
}

#[test]
fn a_stored_statement_does_not_keep_the_label_from_its_users() {
    let terms = json!({ "definition_type": "statement", "definition": { "statement": "Copyright Example" } });
    let user = having(tool(1, None), "object_marking_refs", json!([id("marking-definition", 2)]));
    check(&[user.clone(), object("marking-definition", 2, None, terms)], GREEN, &[1]);
    check(&[user], GREEN, &[]);
}

#[test]
fn an_answer_keeps_the_pap_that_an_unreadable_definition_names() {
    for (kind, text) in [("tlp", "AMBER PAP:RED"), ("statement", "TLP:AMBER\nPAP:RED"), ("x_pap", "red")] {
        let content = json!({ "definition_type": kind, "definition": { kind: text } });
        let user = having(tool(1, None), "object_marking_refs", json!([id("marking-definition", 9)]));
        let native = taken_in(&[user, object("marking-definition", 9, None, content)], None);

        let answered = StixFormat.correct(&native, &Correction::Label(Tlp::Amber)).unwrap().native;
        let marking = marking_of(&StixFormat.parse(&answered).unwrap(), "tool", 1);
        assert_eq!((marking.tlp, marking.pap, marking.held), (Tlp::Amber, Pap::Red, None), "{kind}");
    }
}

#[test]
fn a_pap_amber_in_a_marking_differs_from_the_default() {
    let is_stated = |reference: &str, definition: Option<(&str, &str)>| {
        let user = having(tool(1, None), "object_marking_refs", json!([id_of_colour(Tlp::Green, true), reference]));
        let definition = definition.map(|(kind, text)| {
            object("marking-definition", 9, None, json!({ "definition_type": kind, "definition": { kind: text } }))
        });
        markings_may_state_pap_amber(&parsed(&bundle(&Vec::from_iter([user].into_iter().chain(definition)))).units)
    };
    let own = id("marking-definition", 9);

    assert!(is_stated("marking-definition--60f8932b-e51e-4458-b265-a2e8be9a80ab", None));
    assert!(is_stated(&own, Some(("statement", "PAP:AMBER"))));
    assert!(is_stated(&own, Some(("pap", "amber"))));
    assert!(is_stated(&own, None), "a definition in another document could say anything");

    assert!(!is_stated(&id_of_colour(Tlp::Amber, true), None));
    assert!(!is_stated(&own, Some(("tlp", "amber"))));
    assert!(!is_stated(&own, Some(("statement", "Copyright Example"))));
}

#[test]
fn one_answer_settles_a_definition_that_is_missing_or_unknown() {
    let under = |number, definition| {
        let refs = json!([id_of_colour(Tlp::Green, true), id("marking-definition", definition)]);
        having(tool(number, None), "object_marking_refs", refs)
    };
    let unknown = object("marking-definition", 9, None, json!({ "definition_type": "x", "definition": { "x": "y" } }));
    let native = taken_in(&[under(1, 8), under(2, 9), unknown, tool(3, RED)], None);
    assert_eq!(marking_of(&StixFormat.parse(&native).unwrap(), "tool", 1).held, Some(HeldReason::UnknownLabel));
    let answered = StixFormat.correct(&native, &Correction::Label(Tlp::Clear)).unwrap().native;
    let ParsedObject { object: settled, warnings } = StixFormat.parse_one(&answered).unwrap();
    assert_eq!((shared(&settled), marking_of(&settled, "tool", 1).tlp), (vec![1, 2], Tlp::Green));
    assert!(
        !warnings.iter().any(|it| matches!(it, Warning::MissingDefinition { .. } | Warning::UnknownDefinition { .. }))
    );

    let stored = StoredDependencies { answers: answers_in(&answered), ..StoredDependencies::default() };
    assert_eq!(shared(&StixFormat.parse_with(&taken_in(&[under(4, 8)], None), &stored).unwrap()[0].object), [4]);
    // Review decisions in a submitted header are ignored.
    assert_eq!(answers_in(&normalised(&answered).unwrap().document).len(), 0);
}

#[test]
fn what_is_restricted_after_parsing_reaches_its_unlabelled_members() {
    let objects = [domain(1, None), domain(2, GREEN), report(3, GREEN, &[id("indicator", 1), id("indicator", 2)])];
    for label in [None, GREEN] {
        let native = taken_in(&objects, label);
        let mut parsed = StixFormat.parse_all(&native).unwrap();
        parsed[0].object.units.change(|unit| {
            if unit.type_name == "report" {
                unit.marking = Marking::held(HeldReason::UnknownLabel);
            }
        });
        StixFormat.restrict_with(&native, &StoredDependencies::default(), &mut parsed).unwrap();
        assert_eq!(shared(&parsed[0].object), [2]);
        assert!(!rebuilt(&up_to(&parsed[0].object, Tlp::Green)).to_string().contains("host1"));
    }
}

#[test]
fn the_floor_of_a_stored_object_restricts_a_whole_document() {
    let victim = StoredObject {
        json: identity(2, GREEN).to_string(),
        floor: Some(Marking::new(Tlp::Red)),
        has_publisher_label: false,
        is_foreign: false,
    };
    let stored = StoredDependencies { objects: vec![victim], ..StoredDependencies::default() };
    let object = StixFormat.parse_with(&taken_in(&[sighting(3, GREEN, 1, 2)], None), &stored).unwrap().remove(0).object;
    assert!(object.units.iter().map(|unit| unit.marking.tlp).chain([object.marking.tlp]).all(|tlp| tlp == Tlp::Red));
}

#[test]
fn an_object_of_somebody_else_only_restricts() {
    let beside = |own: &[Value], label, foreign: Value| {
        let foreign =
            StoredObject { json: foreign.to_string(), floor: None, has_publisher_label: false, is_foreign: true };
        let stored = StoredDependencies { objects: vec![foreign], ..StoredDependencies::default() };
        shared(&StixFormat.parse_with(&taken_in(own, label), &stored).unwrap()[0].object)
    };
    let listing = |tlp| report(9, tlp, &[id("indicator", 1)]);
    assert!(beside(&[domain(1, None)], None, listing(GREEN)).is_empty());
    assert!(beside(&[domain(1, None)], GREEN, listing(RED)).is_empty());
    assert_eq!(beside(&[domain(1, None)], GREEN, listing(GREEN)), [1]);
    let seen = [domain(1, None), identity(2, None), sighting(3, RED, 1, 2)];
    assert_eq!(beside(&seen, GREEN, sighting(9, GREEN, 1, 2)), [1]);
}
