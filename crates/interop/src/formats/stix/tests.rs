//! Labels of STIX on small documents of our own.

use cresset_protocol::object::marking::{HandlingRules, HeldReason, Marking, Pap, Tlp};
use serde_json::json;

use super::marking_definitions::ACS_EXTENSION;
use super::*;
use crate::formats::format::Warning;

const RED: &str = "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed";
const GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
const AMBER_2: &str = "marking-definition--55d920b0-5e8b-4f79-9ee9-91f868d9b421";
const OWN: &str = "marking-definition--11111111-1111-4111-8111-111111111111";

fn indicator(fields: serde_json::Value) -> serde_json::Value {
    let mut indicator = json!({
        "type": "indicator", "id": "indicator--22222222-2222-4222-8222-222222222222",
        "name": "x", "pattern": "[ipv4-addr:value = '192.0.2.1']", "indicator_types": ["a", "b"],
    });
    indicator.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    indicator
}

fn read(document: &serde_json::Value) -> MarkedDocument {
    read_labels(document.to_string().as_bytes()).unwrap()
}

fn stated(handling: HandlingRules) -> Marking {
    Marking::stated(handling).unwrap()
}

/// Marking and warnings of an indicator beside one marking definition that it refers to.
fn under(definition: serde_json::Value) -> (Marking, Vec<Warning>) {
    let mut full = json!({ "type": "marking-definition", "id": OWN });
    full.as_object_mut().unwrap().extend(definition.as_object().unwrap().clone());
    let id = full["id"].clone();
    let marked =
        read(&json!({ "type": "bundle", "objects": [full, indicator(json!({ "object_marking_refs": [id] }))] }));
    (marked.elements[1].marking.clone(), marked.warnings)
}

#[test]
fn references_to_tlp_need_no_definition_and_the_strictest_counts() {
    let marked = read(&indicator(json!({ "object_marking_refs": [GREEN] })));
    assert_eq!((marked.marking, marked.warnings.len()), (Some(Marking::new(Tlp::Green)), 0));
    let marked = read(&indicator(json!({ "object_marking_refs": [GREEN, AMBER_2] })));
    assert_eq!(marked.marking, Some(Marking::new(Tlp::Amber)));
    assert!(matches!(&marked.warnings[..], [Warning::SeveralLabels { scheme: "TLP", .. }]));
}

#[test]
fn a_granular_marking_is_stricter_than_its_object_and_never_wider() {
    let granular = json!([
        { "marking_ref": RED, "selectors": ["pattern"] },
        { "marking_ref": GREEN, "selectors": ["name", "indicator_types.[1]"] },
        { "lang": "fr", "selectors": ["name"] },
    ]);
    let marked = read(&indicator(json!({ "object_marking_refs": [AMBER_2], "granular_markings": granular })));
    let elements: Vec<_> = marked.elements.iter().map(|element| (element.name.as_str(), element.marking.tlp)).collect();
    let name = |part: &str| format!("indicator--22222222-2222-4222-8222-222222222222 {part}");
    assert_eq!(
        elements,
        [
            (name("indicator_types.[1]").as_str(), Tlp::Amber),
            (name("name").as_str(), Tlp::Amber),
            (name("pattern").as_str(), Tlp::Red)
        ]
    );
    assert_eq!((marked.marking, marked.warnings.len()), (Some(Marking::new(Tlp::Amber)), 0));
}

#[test]
fn what_stands_inside_a_marked_property_has_its_marking() {
    let granular = json!([
        { "marking_ref": RED, "selectors": ["indicator_types"] },
        { "marking_ref": GREEN, "selectors": ["indicator_types.[0]"] },
    ]);
    let marked = read(&indicator(json!({ "granular_markings": granular })));
    assert!(marked.elements.iter().all(|element| element.marking.tlp == Tlp::Red));
    assert_eq!(marked.marking, Some(Marking::unlabelled()));
}

#[test]
fn a_selector_that_points_at_nothing_counts_for_the_whole_object() {
    for selector in ["patern", "indicator_types.[7]", "indicator_types.[x]", ""] {
        let granular = json!([{ "marking_ref": RED, "selectors": [selector] }]);
        let marked = read(&indicator(json!({ "object_marking_refs": [GREEN], "granular_markings": granular })));
        assert_eq!(marked.marking, Some(Marking::new(Tlp::Red)), "{selector}");
        assert!(matches!(&marked.warnings[..], [Warning::SelectorWithoutTarget { .. }]), "{selector}");
    }
}

#[test]
fn definitions_of_every_kind_are_read() {
    let extension = |id: &str, content: serde_json::Value| json!({ "extensions": { id: content } });
    let tlp_2 = "extension-definition--60a3c5c5-0d10-413e-aab3-9e08dde9e88d";
    let iep = "extension-definition--762e2e97-ee51-43e5-a9ea-165fbb862c4a";
    let check = |definition: serde_json::Value, expected: Marking| {
        assert_eq!(under(definition.clone()), (expected, vec![]), "{definition}");
    };
    check(json!({ "definition_type": "tlp", "definition": { "tlp": "green" } }), Marking::new(Tlp::Green));
    check(extension(tlp_2, json!({ "tlp_2_0": "amber+strict" })), Marking::new(Tlp::AmberStrict));
    let passive = json!({ "iep_version": 2.0, "tlp": "white", "permitted_actions": "none" });
    check(extension(iep, passive), stated(HandlingRules { pap: Pap::Red, ..HandlingRules::new(Tlp::Clear) }));
    let statement = |text: &str| json!({ "definition_type": "statement", "definition": { "statement": text } });
    check(statement("PAP:GREEN"), stated(HandlingRules { pap: Pap::Green, ..HandlingRules::unlabelled() }));
    check(statement("TLP:AMBER+STRICT"), Marking::new(Tlp::AmberStrict));
    let licences = ["Copyright 2026, Example".to_owned()].into();
    check(statement("Copyright 2026, Example"), stated(HandlingRules { licences, ..HandlingRules::unlabelled() }));
}

#[test]
fn signs_in_a_statement_count_and_a_disclaimer_is_terms_of_use() {
    let read = |text: &str| under(json!({ "definition_type": "statement", "definition": { "statement": text } })).0;
    for asks in ["Internal use only", "Copyright Example. Do not share.", "Nicht weitergeben"] {
        assert!(read(asks).held.is_some(), "{asks}");
    }
    assert_eq!(read("Copyright Example. This document is TLP:RED.").tlp, Tlp::Red);
    for terms in ["This document is marked TLP:CLEAR. Disclosure is not limited.", "do not notify affected parties"] {
        assert_eq!(
            read(terms),
            stated(HandlingRules { licences: [terms.to_owned()].into(), ..HandlingRules::unlabelled() })
        );
    }
}

/// OpenCTI's connectors write a placeholder statement, with the real label in a custom property.
#[test]
fn labels_of_opencti_are_read() {
    let custom = |label: &str| {
        under(json!({
            "definition_type": "statement", "definition": { "statement": "custom" },
            "x_opencti_definition_type": "TLP", "x_opencti_definition": label,
        }))
    };
    assert_eq!(custom("TLP:AMBER+STRICT"), (Marking::new(Tlp::AmberStrict), vec![]));
    for unclear in ["TLP:AMBER STRICT", "tIp:red", "TLP R\u{415}D", "TLP:PURPLE"] {
        let (marking, warnings) = custom(unclear);
        assert_eq!((marking.tlp, marking.held.is_some(), warnings.len()), (Tlp::Red, true, 1), "{unclear}");
    }
    let by_id = read(&indicator(
        json!({ "object_marking_refs": ["marking-definition--826578e1-40ad-459f-bc73-ede076f81f37"] }),
    ));
    assert_eq!((by_id.marking, by_id.warnings.len()), (Some(Marking::new(Tlp::AmberStrict)), 0));
    let pap = under(json!({ "name": "PAP:GREEN", "definition_type": "pap", "definition": { "pap": "pap:green" } }));
    assert_eq!(pap, (stated(HandlingRules { pap: Pap::Green, ..HandlingRules::unlabelled() }), vec![]));
}

#[test]
fn well_known_ids_need_no_definition() {
    let under_id = |uuid: &str| {
        let marked = read(&indicator(json!({ "object_marking_refs": [GREEN, format!("marking-definition--{uuid}")] })));
        assert_eq!(marked.warnings, [], "{uuid}");
        marked.marking.unwrap()
    };
    let with_pap = |pap| stated(HandlingRules { pap, ..HandlingRules::new(Tlp::Green) });
    assert_eq!(under_id("740d36e5-7714-4c30-961a-3ae632ceee0e"), with_pap(Pap::Red));
    assert_eq!(under_id("89484dde-e3d2-547f-a6c6-d14824429eb1"), with_pap(Pap::Green));
    let licences = ["Copyright The MITRE Corporation".to_owned()].into();
    let attack = under_id("fa42a846-8d90-4e51-bc29-71d5b4802168");
    assert_eq!(attack, stated(HandlingRules { licences, ..HandlingRules::new(Tlp::Green) }));
}

#[test]
fn definitions_in_the_streams_of_opencti_and_of_oasis_pap_are_read() {
    let streamed = |kind: &str, name: &str| {
        let extensions = json!({ "extension-definition--ea279b3e-5c71-4632-ac08-831c66a786ba": { "order": 2 } });
        under(json!({ "definition_type": kind, "name": name, "extensions": extensions }))
    };
    let with_pap = |pap| (stated(HandlingRules { pap, ..HandlingRules::unlabelled() }), vec![]);
    assert_eq!(streamed("TLP", "TLP:GREEN"), (Marking::new(Tlp::Green), vec![]));
    assert_eq!(streamed("TLP", "TLP:AMBER+STRICT"), (Marking::new(Tlp::AmberStrict), vec![]));
    assert_eq!(streamed("PAP", "PAP:RED"), with_pap(Pap::Red));
    assert_eq!(Vec::from_iter(&streamed("statement", "Copyright Example").0.licences), ["Copyright Example"]);
    assert!(streamed("AUDIENCE", "Board").0.held.is_some() && streamed("TLP", "TLP:PURPLE").0.held.is_some());
    let extensions = json!({ "extension-definition--f8d78575-edfd-406e-8e84-6162a8450f5b": { "pap": "white" } });
    assert_eq!(under(json!({ "name": "PAP:WHITE", "extensions": extensions })), with_pap(Pap::Clear));
}

#[test]
fn an_acs_marking_passes_only_if_it_limits_nobody() {
    let is_held =
        |marking: serde_json::Value| under(json!({ "extensions": { ACS_EXTENSION: marking } })).0.held.is_some();
    let public = json!({ "classification": "U", "formal_determination": ["AIS", "PUBREL"] });
    assert!(!is_held(json!({ "control_set": public })));
    let open = "urn:isa:policy:acs:ns:v3.0?privdefault=permit&sharedefault=permit";
    assert!(!is_held(json!({ "control_set": { "classification": "U" }, "policy_reference": open })));
    for limited in [
        json!({ "control_set": { "classification": "U" } }),
        json!({ "control_set": { "classification": "S", "formal_determination": ["PUBREL"] } }),
        json!({ "control_set": { "classification": "U", "formal_determination": ["FOUO"] }, "policy_reference": open }),
        json!({ "control_set": { "classification": "U", "formal_determination": "FOUO" }, "policy_reference": open }),
        json!({ "control_set": { "classification": "U", "formal_determination": ["PUBREL"], "entity": ["GOV"] } }),
        json!({ "control_set": public, "further_sharing": [{ "sharing_scope": ["FOREIGNGOV"], "rule_effect": "deny" }] }),
    ] {
        assert!(is_held(limited.clone()), "{limited}");
    }
}

#[test]
fn a_definition_that_nobody_can_read_holds_what_refers_to_it() {
    for unclear in [
        json!({}),
        json!({ "definition_type": "tlp", "definition": { "tlp": "gr\u{435}en" } }),
        json!({ "definition_type": "tlp", "definition": {} }),
        json!({ "definition_type": "tlp" }),
        json!({ "definition_type": "house-rules", "definition": { "house-rules": "none" } }),
        json!({ "extensions": { "extension-definition--3a65884d-005a-4290-8335-cb2d778a83ce": { "x": "y" } } }),
        json!({ "extensions": {} , "definition_type": "tlp", "definition": { "tlp": "purple" } }),
    ] {
        let (marking, warnings) = under(unclear.clone());
        assert_eq!((marking.tlp, marking.held.is_some(), warnings.len()), (Tlp::Red, true, 1), "{unclear}");
    }
    let marked = read(&indicator(json!({ "object_marking_refs": [OWN, GREEN] })));
    assert_eq!(marked.marking, Some(Marking::held(HeldReason::UnknownLabel)));
    assert_eq!(marked.warnings, [Warning::MissingDefinition { id: OWN.to_owned() }]);
}

#[test]
fn nobody_redefines_a_colour() {
    let white = json!({ "id": RED, "definition_type": "tlp", "definition": { "tlp": "white" } });
    let (marking, warnings) = under(white);
    assert_eq!((marking.tlp, warnings.len()), (Tlp::Red, 1));
    let named = json!({ "name": "TLP:RED", "definition_type": "tlp", "definition": { "tlp": "white" } });
    assert_eq!(under(named).0.tlp, Tlp::Red);
}

#[test]
fn labels_that_are_not_shaped_as_labels_hold_their_object() {
    for broken in [
        json!({ "object_marking_refs": GREEN }),
        json!({ "labels": "tlp:red" }),
        json!({ "labels": [5] }),
        json!({ "object_marking_refs": [GREEN, 5] }),
        json!({ "object_marking_refs": [GREEN], "granular_markings": {} }),
        json!({ "object_marking_refs": [GREEN], "granular_markings": [{ "selectors": ["name"] }] }),
        json!({ "object_marking_refs": [GREEN], "granular_markings": [{ "marking_ref": RED, "selectors": [] }] }),
        json!({ "granular_markings": [{ "marking_ref": GREEN, "selectors": vec!["name"; 1025] }] }),
        json!({ "object_marking_refs": [GREEN], "granular_markings": [{ "marking_ref": RED, "selectors": "name" }] }),
    ] {
        let marked = read(&indicator(broken.clone()));
        assert_eq!(marked.marking, Some(Marking::held(HeldReason::UnknownLabel)), "{broken}");
        assert_eq!(marked.warnings.len(), 1, "{broken}");
    }
}

#[test]
fn a_tag_among_the_labels_of_an_object_counts() {
    let marked =
        read(&indicator(json!({ "object_marking_refs": [GREEN], "labels": ["malicious-activity", "tlp:red"] })));
    assert_eq!(marked.marking, Some(Marking::new(Tlp::Red)));
}

#[test]
fn a_written_marking_is_read_back_with_the_definitions_that_travel_with_it() {
    let marking = |tlp| {
        stated(HandlingRules {
            pap: Pap::Red,
            strip_attribution: true,
            exercise: true,
            licences: ["Copyright 2026, Example".to_owned(), "No resale".to_owned()].into(),
            ..HandlingRules::new(tlp)
        })
    };
    for (version, tlp) in [(TlpVersion::Two, Tlp::AmberStrict), (TlpVersion::One, Tlp::Red)] {
        let StixLabels { object_marking_refs, mut definitions } =
            write_labels(&marking(Tlp::AmberStrict), version).labels;
        definitions.insert(0, indicator(json!({ "object_marking_refs": object_marking_refs })));
        let marked = read(&json!({ "type": "bundle", "objects": definitions }));
        assert_eq!((&marked.elements[0].marking, marked.warnings.len()), (&marking(tlp), 0));
    }
}

#[test]
fn other_documents_are_refused_with_the_reason() {
    for (text, reason) in
        [("5", "it is a single value"), ("[{}]", "an object without `type`"), ("{}", "an object without `type`")]
    {
        let error = read_labels(text.as_bytes()).unwrap_err();
        assert_eq!(error, ParseError::NotThisFormat { format: "STIX", reason }, "{text}");
    }
}

/// Hundreds of statements on hundreds of properties all apply, without exhausting memory.
#[test]
fn many_statements_are_kept_in_part_and_said_to_be() {
    let ids: Vec<_> = (0..300).map(|number| format!("marking-definition--{number}")).collect();
    let statement = |id: &String| json!({ "type": "marking-definition", "id": id, "definition_type": "statement", "definition": { "statement": id } });
    let mut objects: Vec<_> = ids.iter().map(statement).collect();
    objects.push(indicator(json!({ "object_marking_refs": ids })));
    let marked = read(&json!({ "type": "bundle", "objects": objects }));
    let licences = &marked.elements.last().unwrap().marking.licences;
    assert_eq!((licences.len(), licences.contains("further terms in the document")), (9, true));
}

#[test]
fn pap_red_in_a_tag_is_served_as_a_marking() {
    let time = "2026-03-01T12:00:00.000Z";
    let bundle = serde_json::json!({
        "type": "bundle", "id": "bundle--0b5c1d2e-17d4-4cbf-938f-000000000001",
        "objects": [{
            "type": "indicator", "spec_version": "2.1", "id": "indicator--8e2e2d2b-17d4-4cbf-938f-000000000002",
            "created": time, "modified": time, "valid_from": time, "labels": ["tlp:green", "PAP:RED"],
            "pattern_type": "stix", "pattern": "[domain-name:value = 'a.example']",
        }],
    });
    let parsed = crate::Format::parse_one(&super::StixFormat, bundle.to_string().as_bytes()).unwrap();
    let view = crate::formats::misp::served::tests::view_of(&parsed, &|_| true);

    let served = crate::formats::convert::to_stix(&crate::Formats::default(), &view).unwrap().objects;
    let definition = served.iter().find(|it| it.json.contains(r#""statement":"PAP:RED""#)).unwrap();
    assert!(served[0].id.starts_with("indicator") && served[0].json.contains(&definition.id));
}
