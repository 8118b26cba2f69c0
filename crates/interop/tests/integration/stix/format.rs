//! Tests for parsing and rebuilding STIX documents.

use cresset_interop::fields::of_object;
use cresset_interop::indicator::indicators;
use cresset_interop::intake::{Amendment, FileSample, StatedLabel};
use cresset_interop::stix::StixFormat;
use cresset_interop::{Correction, Format, ParsedObject, Warning};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{CtiObject, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::FieldRoles;
use serde_json::{Value, json};

use super::fixtures::*;

#[test]
fn every_shape_comes_out_as_it_went_in() {
    let extension = json!({ "x_vendor": { "deep": [1, 2.5, {}, []] }, "extensions": { "x-own-ext": { "a": null } } });
    let one = object("x-own-type", 1, RED, extension);
    let two = tool(2, GREEN);
    let mut custom = bundle(&[one.clone(), two.clone(), two.clone()]);
    custom["x_note"] = json!(["kept"]);
    for document in [serde_json::from_str(SAMPLE).unwrap(), custom, json!([one, two]), one.clone()] {
        assert_eq!(rebuilt(&up_to(&parsed(&document), Tlp::Red)), document);
    }
    let envelope = parsed(&json!({ "more": true, "next": "7", "objects": [two] }));
    let expected =
        json!({ "type": "bundle", "id": format!("bundle--{}", envelope.uuid.hyphenated()), "objects": [two] });
    assert_eq!(rebuilt(&up_to(&envelope, Tlp::Red)), expected);
}

#[test]
fn hidden_equals_absent_and_no_hidden_id_is_named() {
    let mut sample: Value = serde_json::from_str(SAMPLE).unwrap();
    let view = up_to(&parsed(&sample), Tlp::AmberStrict);
    let objects = sample["objects"].as_array_mut().unwrap();
    let hidden = [objects.remove(7), objects.remove(4)].map(|object| object["id"].as_str().unwrap().to_owned());
    objects[6]["object_refs"].as_array_mut().unwrap().retain(|id| !hidden.iter().any(|hidden| id == hidden));
    objects[1].as_object_mut().unwrap().retain(|key, _| key != "description" && key != "granular_markings");
    let by_id = |mut bundle: Value| {
        for object in bundle["objects"].as_array_mut().unwrap() {
            object
                .get_mut("object_refs")
                .into_iter()
                .for_each(|ids| ids.as_array_mut().unwrap().sort_by_key(Value::to_string));
            object
                .get_mut("labels")
                .into_iter()
                .for_each(|ids| ids.as_array_mut().unwrap().sort_by_key(Value::to_string));
        }
        bundle["objects"].as_array_mut().unwrap().sort_by_key(|object| object["id"].to_string());
        bundle
    };
    assert_eq!(by_id(rebuilt(&view)), by_id(sample));
    let units = format!("{:?}", Vec::from_iter(view.units().iter()));
    assert!(!units.contains("red-canary") && !hidden.iter().any(|id| units.contains(id)));
}

#[test]
fn whatever_names_an_object_is_as_strict_as_it() {
    let secret = id("tool", 1);
    let object = parsed(&bundle(&[
        object(
            "note",
            7,
            GREEN,
            json!({ "content": "Agreed.", "object_refs": [id("tool", 2), id("relationship", 3)] }),
        ),
        tool(1, RED),
        tool(2, GREEN),
        relationship(3, GREEN, "uses", id("tool", 2), secret.clone()),
        object("sighting", 4, GREEN, json!({ "sighting_of_ref": secret })),
        object("tool", 5, GREEN, json!({ "name": "a", "description": format!("See\n{}.", secret.to_uppercase()) })),
        object("x-own", 6, GREEN, json!({ "extensions": { "x-ext": { "items": [{ "any": secret }] } } })),
        report(8, GREEN, std::slice::from_ref(&secret)),
    ]));
    let shown = rebuilt(&up_to(&object, Tlp::AmberStrict));
    assert_eq!(shown, bundle(&[tool(2, GREEN), report(8, GREEN, &[id("report", 8)])]));
}

#[test]
fn what_the_detectors_restrict_later_is_passed_on() {
    let link = relationship(3, GREEN, "uses", id("tool", 1), id("tool", 2));
    let mut object = parsed(&bundle(&[tool(1, GREEN), tool(2, GREEN), link]));
    let mut is_first = true;
    object.units.change(|unit| {
        if unit.type_name == "tool" && std::mem::take(&mut is_first) {
            unit.marking = Marking::new(Tlp::Red);
        }
    });
    StixFormat.restrict_dependents(&mut object).unwrap();
    assert_eq!(rebuilt(&up_to(&object, Tlp::Green)), bundle(&[tool(2, GREEN)]));
}

#[test]
fn a_default_for_the_source_lifts_no_stated_label() {
    let mut own = tool(1, None);
    own["created_by_ref"] = id("identity", 9).into();
    let link = relationship(3, None, "uses", id("tool", 1), id("tool", 2));
    let mut object = parsed(&bundle(&[own, tool(2, AMBER), link, tool(4, None), report(5, RED, &[id("tool", 4)])]));
    assert_eq!(object.source.as_deref(), Some(&id("", 9)[2..]));
    object.default_tlp(Tlp::Green);
    assert_eq!(marking_of(&object, "relationship", 3).tlp, Tlp::AmberStrict);
    assert_eq!(marking_of(&object, "tool", 4).tlp, Tlp::Red);
}

#[test]
fn granular_markings_hide_their_part_and_stay_true() {
    let entry = |tlp, selector: &str| json!({ "marking_ref": id_of_colour(tlp, false), "selectors": [selector] });
    let name = entry(Tlp::Red, "name");
    let first = entry(Tlp::Red, "aliases.[0]");
    let second = entry(Tlp::Amber, "aliases.[1]");
    let more =
        json!({ "name": "secret", "aliases": ["red", "amber", "green"], "granular_markings": [name, first, second] });
    let mut pattern = indicator(2, GREEN, "[url:value = 'https://secret.example/']");
    pattern["granular_markings"] = json!([entry(Tlp::Red, "pattern")]);
    let parsed = parsed(&bundle(&[object("tool", 1, GREEN, more), pattern]));
    let green = object("tool", 1, GREEN, json!({ "name": "(withheld)", "aliases": ["green"] }));
    assert_eq!(rebuilt(&up_to(&parsed, Tlp::Green)), bundle(&[green]));
    let amber = rebuilt(&up_to(&parsed, Tlp::Amber));
    assert_eq!(amber["objects"][0]["granular_markings"], json!([entry(Tlp::Amber, "aliases")]));
    assert_eq!(amber["objects"][0]["aliases"].as_array().unwrap().len(), 2);
}

#[test]
fn a_definition_goes_where_its_users_go() {
    let statement = |number, text: &str| {
        let more = json!({ "definition_type": "statement", "definition": { "statement": text } });
        object("marking-definition", number, None, more)
    };
    let using = |mut object: Value, number| {
        object["object_marking_refs"].as_array_mut().unwrap().push(id("marking-definition", number).into());
        object
    };
    let shown = [statement(8, "Copyright A"), using(tool(1, GREEN), 8)];
    let object = parsed(&bundle(&[&shown[..], &[statement(9, "From an informant"), using(tool(2, RED), 9)]].concat()));
    assert_eq!(rebuilt(&up_to(&object, Tlp::Green)), bundle(&shown));
}

#[test]
fn values_are_indexed_and_only_sufficient_ones_are_for_detection() {
    let hash = "d41d8cd98f00b204e9800998ecf8427e";
    let old = json!({ "first_observed": TIME, "last_observed": TIME, "number_observed": 1,
                      "objects": { "0": { "type": "mutex", "name": "m" } } });
    let mut revoked = indicator(6, GREEN, "[url:value = 'https://old.example/']");
    let earlier = revoked.clone();
    (revoked["revoked"], revoked["modified"]) = (true.into(), "2026-12-01T00:00:00Z".into());
    let parsed = parsed(&bundle(&[
        indicator(1, GREEN, "[domain-name:value IN ('a.example', 'b.example')]"),
        indicator(2, GREEN, &format!("[file:name = 'a.exe' AND file:hashes.MD5 = '{hash}']")),
        indicator(3, GREEN, "[network-traffic:dst_ref.value = '192.0.2.1' AND network-traffic:dst_port = 443]"),
        json!({ "type": "ipv4-addr", "id": id("ipv4-addr", 4), "value": "192.0.2.2" }),
        object("observed-data", 5, GREEN, old),
        revoked,
        earlier,
    ]));
    let view = up_to(&parsed, Tlp::Red);
    let found = indicators(StixFormat.schema(), &view).map(|it| match it.type_name.as_str() {
        "stix2-pattern" => "pattern".to_owned(),
        type_name => format!("{type_name} {} {}", it.value, it.to_detect),
    });
    let expected = format!(
        "domain a.example true, domain b.example true, filename a.exe false, md5 {hash} true, pattern, \
         ip-dst|port 192.0.2.1|443 true, ip-dst 192.0.2.2 false, mutex m false"
    );
    assert_eq!(Vec::from_iter(found).join(", "), expected);
}

#[test]
fn names_of_processes_and_other_values_without_an_exact_type_are_found() {
    let parsed = parsed(&bundle(&[
        indicator(1, GREEN, "[process:name = 'spyd']"),
        indicator(2, GREEN, "[app:id = 'org.example.spy' AND app:size = 20000]"),
        indicator(3, GREEN, "[network-traffic:protocols[*] = 'http']"),
        json!({ "type": "process", "id": id("process", 4), "command_line": "spyd --quiet" }),
        json!({ "type": "hostname", "id": id("hostname", 5), "value": "relay.example" }),
    ]));
    let view = up_to(&parsed, Tlp::Red);
    let found = indicators(StixFormat.schema(), &view).filter(|it| it.type_name != "stix2-pattern");
    let found = Vec::from_iter(found.map(|it| format!("{} {} {}", it.type_name, it.value, it.to_detect)));
    let expected = "filename spyd false, mobile-application-id org.example.spy false, text spyd --quiet false, hostname relay.example false";
    assert_eq!(found.join(", "), expected);
}

#[test]
fn an_invalid_object_is_skipped_and_named_unless_it_could_restrict_others() {
    let broken = |tlp| object("report", 2, tlp, json!({ "name": "A report", "object_refs": [id("tool", 3)] }));
    let file = |broken: Value| format!("[{},\n{broken},\nnull,\n{}]", tool(1, GREEN), tool(3, None));
    let native = normalised(file(broken(GREEN)).as_bytes()).unwrap().document;
    assert_eq!(normalised(&native).unwrap().document, native);
    let ParsedObject { object: valid, warnings } = StixFormat.parse_one(&native).unwrap();
    let first =
        format!("invalid STIX object 2 ({}): required property `published` is missing (line 2)", id("report", 2));
    let second = "invalid STIX object 3: not a JSON object (line 3)".to_owned();
    assert_eq!(warnings, [first, second].map(Warning::InvalidObject));
    assert_eq!(rebuilt(&up_to(&valid, Tlp::Green)), json!([tool(1, GREEN), tool(3, None)]));

    let mut definition = object("marking-definition", 2, None, json!({}));
    definition["definition_type"] = "tlp".into();
    let mut without_id = broken(RED);
    without_id["id"] = "report-2".into();
    let mut signed = broken(GREEN);
    signed["description"] = "This document is TLP:RED.".into();
    for restricting in [signed, broken(RED), broken(AMBER), without_id, definition] {
        let error = normalised(file(restricting).as_bytes()).unwrap_err().to_string();
        assert!(error.ends_with("could restrict other objects (line 2, column 1)"), "{error}");
    }
}

#[test]
fn times_with_an_offset_are_written_in_utc() {
    for written in ["2026-11-20T09:00:00+00:00", "2026-11-20T14:30:00.000+0530", "2026-11-20 09:00:00Z"] {
        let mut sent = tool(1, GREEN);
        (sent["created"], sent["modified"]) = (written.into(), written.into());
        let object = parsed(&sent);
        assert_eq!((rebuilt(&up_to(&object, Tlp::Green)), object.version.0), (tool(1, GREEN), 1_795_165_200_000));
    }
}

#[test]
fn a_bundle_behind_a_comment_or_in_a_code_fence_is_not_read_as_a_list() {
    for file in [format!("// exported\n{SAMPLE}"), format!("```json\n{SAMPLE}```\n")] {
        let formats = cresset_interop::Formats::default();
        let error = formats
            .import(file.into_bytes(), cresset_interop::FileImportOptions::default(), usize::MAX)
            .map(drop)
            .unwrap_err();
        assert_eq!(error.to_string(), "unexpected text before a JSON document of the format `stix` (line 2, column 1)");
    }
}

#[test]
fn a_target_whose_name_is_a_placeholder_is_no_victim() {
    let is_victim = |mut target: Value| {
        (target["identity_class"], target["sectors"]) = (json!("organization"), json!(["energy"]));
        let document = bundle(&[
            object("campaign", 1, GREEN, json!({ "name": "Ferry" })),
            object("identity", 2, GREEN, target),
            relationship(3, GREEN, "targets", id("campaign", 1), id("identity", 2)),
        ]);
        marking_of(&parsed(&document), "identity", 2).identifier_role == Some(IdentifierRole::Victim)
    };
    for name in ["Targeting Information", "Energy sector", "Identity", "Identity (Ferry)"] {
        assert!(!is_victim(json!({ "name": name, "x_cta_country": ["EE"] })), "{name}");
        assert!(is_victim(json!({ "name": name, "description": "The plant at the river" })), "{name}");
    }
    for name in ["Alpine Energy", "Target", "Identity (Alpine Energy)"] {
        assert!(is_victim(json!({ "name": name })), "{name}");
    }
}

#[test]
fn targets_are_victims_and_a_reviewer_says_whose_a_mailbox_is() {
    let identity = |number, class| object("identity", number, GREEN, json!({ "name": "n", "identity_class": class }));
    let document = bundle(&[
        identity(1, "organization"),
        identity(2, "class"),
        relationship(3, GREEN, "targets", id("tool", 9), id("identity", 1)),
        relationship(4, GREEN, "targets", id("tool", 9), id("identity", 2)),
        json!({ "type": "email-addr", "id": id("email-addr", 5), "value": "a@mail.example" }),
    ]);
    let role = |object: &CtiObject, type_name, number| marking_of(object, type_name, number).identifier_role;
    let object = parsed(&document);
    assert_eq!(role(&object, "relationship", 3), Some(IdentifierRole::Victim));
    assert_eq!(role(&object, "relationship", 4), None);
    assert_eq!(role(&object, "email-addr", 5), Some(IdentifierRole::Unknown));

    let elements = [ObjectUuid::parse_hyphenated(&id("", 5)[2..]).unwrap()].into();
    let native = normalised(document.to_string().as_bytes()).unwrap().document;
    let native = StixFormat.amend(native, &[Amendment { timestamp: Some(10), ..Amendment::default() }]).unwrap();
    let answered = StixFormat.correct(&native, &Correction::Role { elements, role: IdentifierRole::Attacker }).unwrap();
    let answered = StixFormat.parse(&answered.native).unwrap();
    assert_eq!((role(&answered, "email-addr", 5), answered.version.0), (None, 11));
}

#[test]
fn a_label_goes_to_the_objects_that_have_none_and_are_not_said_to_be_stricter() {
    let named = object("tool", 5, None, json!({ "name": "a", "description": "[TLP:AMBER] Loader" }));
    let document = bundle(&[tool(1, None), tool(2, RED), tool(3, None), report(4, AMBER, &[id("tool", 3)]), named]);
    let native = normalised(document.to_string().as_bytes()).unwrap().document;
    assert_eq!(StixFormat.summarise(&native).unwrap()[0].label, StatedLabel::Absent);
    let labelled = |label| {
        let amendment = Amendment { uuid: None, label: Some(label), timestamp: Some(5), distribution: None };
        let object = StixFormat.parse(&StixFormat.amend(native.clone(), &[amendment]).unwrap()).unwrap();
        assert_eq!((object.version.0, object.marking.tlp), (5, label));
        [1, 2, 3, 5].map(|number| marking_of(&object, "tool", number).tlp)
    };
    assert_eq!(labelled(Tlp::Green), [Tlp::Green, Tlp::Red, Tlp::Amber, Tlp::AmberStrict]);
    assert_eq!(labelled(Tlp::Amber), [Tlp::Amber, Tlp::Red, Tlp::Amber, Tlp::Amber]);
}

#[test]
fn identity_and_version_are_stable() {
    let summary = |document: Value| {
        let native = normalised(document.to_string().as_bytes()).unwrap().document;
        assert_eq!(normalised(&native).unwrap().document, native);
        StixFormat.summarise(&native).unwrap().remove(0)
    };
    let before = summary(bundle(&[tool(1, GREEN)]));
    let after = summary(bundle(&[tool(1, RED)]));
    assert_eq!((before.uuid, before.timestamp), (after.uuid, None));
    assert_ne!(before.digest, after.digest);
    let envelope = |objects: &[Value]| summary(json!({ "objects": objects })).uuid;
    assert_eq!(envelope(&[tool(1, GREEN), tool(2, None)]), envelope(&[tool(2, RED), tool(1, GREEN)]));
    assert_ne!(envelope(&[tool(1, GREEN), tool(2, None)]), envelope(&[tool(1, GREEN)]));
    let alone = summary(tool(1, GREEN));
    assert_eq!(
        (alone.uuid.unwrap().hyphenated().as_str(), alone.timestamp),
        (&id("", 1)[2..], Some(1_795_165_200_000))
    );
}

#[test]
fn without_attribution_the_creator_is_gone_and_the_rest_is_valid() {
    let object = parsed(&serde_json::from_str(SAMPLE).unwrap());
    assert_eq!(of_object(StixFormat.schema(), &object.units, FieldRoles::CREATOR_NAME).unwrap(), "Example CSIRT");
    assert_eq!(
        of_object(StixFormat.schema(), &object.units, FieldRoles::TITLE).unwrap(),
        "Refund phishing against ferry operators"
    );
    let view = up_to(&object, Tlp::Green).only(|_, unit, field| {
        let roles = StixFormat.schema().roles(unit, field);
        assert!(!roles.is_empty(), "{field:?}");
        !roles.has(FieldRoles::ATTRIBUTION | FieldRoles::FREE_TEXT)
    });
    let shown = rebuilt(&view);
    assert_eq!(shown["objects"].as_array().unwrap().len(), 6);
    assert!(!shown.to_string().contains("identity") && !shown.to_string().contains("ferry operators"));
    assert_eq!(view.units().of_kind(UnitKind::Attribute).count(), 3);
}

#[test]
fn a_refusal_names_the_object_the_cause_and_the_place() {
    let refusal = |text: &str| normalised(text.as_bytes()).unwrap_err().to_string();
    let with = |key: &str, value: Value| {
        let mut object = indicator(1, None, "[a:b = 1]");
        object[key] = value;
        let terms = json!({ "type": "marking-definition", "id": id("marking-definition", 2), "name": "Terms" });
        refusal(&format!("[{terms},\n {object}]"))
    };
    let expected =
        format!("invalid STIX object 2 ({}): invalid `pattern`: syntax error at character 6", id("indicator", 1));
    assert_eq!(with("pattern", "[a:b ~ 1]".into()), format!("{expected} (line 2, column 2)"));
    for (key, value, cause) in [
        ("id", id("tool", 1).into(), "expected `indicator--UUID`"),
        ("valid_from", Value::Null, "`valid_from` is missing"),
        ("created", "2026-11-20".into(), "invalid `created`"),
        ("modified", "2020-01-01T00:00:00Z".into(), "earlier than `created`"),
        ("spec_version", "3.0".into(), "unsupported"),
    ] {
        assert!(with(key, value).contains(cause), "{cause}");
    }
    for (text, cause) in
        [("", "empty"), ("[]", "no objects"), ("7", "neither a bundle"), ("{\"type\":", "unexpected end")]
    {
        assert!(refusal(text).contains(cause), "{text}: {}", refusal(text));
    }
}

#[test]
fn each_valid_file_of_the_corpus_comes_out_equal_and_is_not_held_for_a_well_known_marking() {
    let Some(corpus) = cresset_test_support::find_test_data("corpus") else { return };
    let folders = ["stix", "stix21/examples/examples", "stix21/attack"];
    let mut refused = Vec::new();
    for path in folders.iter().flat_map(|folder| cresset_test_support::files_under(&corpus.join(folder))) {
        let text = std::fs::read(&path).unwrap();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let native = match normalised(&text) {
            Ok(normalised) => normalised.document,
            Err(error) => {
                println!("{name}: {error}");
                refused.push(name);
                continue;
            }
        };
        let [ParsedObject { object, warnings }] = &StixFormat.parse_all(&native).unwrap()[..] else { panic!("{name}") };
        // One example refers to a definition that does not exist: its id is that of TLP:RED with another last digit.
        let is_mistyped = String::from_utf8_lossy(&text).contains("7d15ca92d5ec");
        assert_eq!(object.units.markings().any(|it| it.held.is_some()), is_mistyped, "{name}: {warnings:?}");
        assert!(StixFormat.recognises(&FileSample::of(&text)), "{name}");
        // Hashing the large ones takes most of a minute without optimisation.
        if text.len() < 100_000 {
            let view = up_to(object, Tlp::Red);
            assert!(rebuilt(&view) == serde_json::from_slice::<Value>(&text).unwrap(), "{name}");
        }
    }
    refused.retain(|name| !name.starts_with("invalid_"));
    assert_eq!(refused, [""; 0]);
}
