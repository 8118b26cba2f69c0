//! Tests for conversions between formats.

use cresset_interop::convert::{MispEvent, StixObjects, is_converted_copy, to_misp, to_misp_for_server, to_stix};
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::served::{EventPortions, Organisation, ServedEvent, ServerContext};
use cresset_interop::stix::validate;
use cresset_interop::{Format, Formats, json};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use serde_json::{Value, json};

use crate::stix::fixtures::{SAMPLE, bundle, indicator, object, parsed, up_to};

fn served(view: &VerifiedView) -> Option<Value> {
    rendered(to_misp(&Formats::default(), view).unwrap()?)
}

fn rendered(event: MispEvent) -> Option<Value> {
    let host = Organisation { uuid: ObjectUuid([7; 16]), name: "hub".to_owned() };
    let portions =
        EventPortions::new(event.view, ServerContext { host: &host, creator: &host, published: UnixSeconds(1) })
            .unwrap();
    Some(ServedEvent::joined(portions.iter()).unwrap()?.into_document()["Event"].take())
}

fn tags(element: &Value) -> Vec<&str> {
    element["Tag"].as_array().into_iter().flatten().filter_map(|tag| tag["name"].as_str()).collect()
}

#[test]
fn a_bundle_is_an_event_with_its_visible_values_under_their_markings() {
    let sample = parsed(&serde_json::from_str(SAMPLE).unwrap());
    let event = served(&up_to(&sample, Tlp::Green)).unwrap();
    assert_eq!(
        (&event["info"], &event["Orgc"]["name"]),
        (&json!("Refund phishing against ferry operators"), &json!("Example CSIRT"))
    );
    assert!(tags(&event).contains(&"tlp:green") && !event.to_string().contains("red-canary"));
    let attributes = event["Attribute"].as_array().unwrap();
    let domain = attributes.iter().find(|it| it["type"] == "domain").unwrap();
    assert_eq!(
        (attributes.len(), &domain["to_ids"], &domain["comment"]),
        (3, &json!(true), &json!("Download servers"))
    );
    assert!(tags(domain).contains(&"phishing"));
    let losses = event["EventReport"][0]["content"].as_str().unwrap();
    assert!(losses.contains("`malware` (1), `relationship` (2), `report` (1)"), "{losses}");

    let whole = served(&up_to(&sample, Tlp::Red)).unwrap();
    let red = whole["Attribute"].as_array().unwrap().iter().find(|it| it["value"] == "red-canary.example").unwrap();
    assert!(tags(red).contains(&"tlp:red") && red["distribution"] == "0");
}

#[test]
fn a_server_gets_each_value_once_and_each_text_under_its_marking() {
    let tool = |number, tlp, text: &str| object("tool", number, Some(tlp), json!({ "name": "a", "description": text }));
    let document = bundle(&[
        object("domain-name", 1, Some(Tlp::Green), json!({ "value": "a.example" })),
        indicator(2, Some(Tlp::Green), "[domain-name:value = 'a.example']"),
        indicator(3, Some(Tlp::Green), "[domain-name:value = 'a.example']"),
        tool(4, Tlp::Green, "green words"),
        tool(5, Tlp::Amber, "amber words"),
    ]);
    let view = up_to(&parsed(&document), Tlp::Amber);
    let event = rendered(to_misp_for_server(&Formats::default(), &view).unwrap().unwrap()).unwrap();
    let [attribute] = event["Attribute"].as_array().unwrap().as_slice() else { panic!("{event}") };
    assert_eq!(attribute["to_ids"], true);
    let report =
        |text| event["EventReport"].as_array().unwrap().iter().find(|it| it.to_string().contains(text)).unwrap();
    assert_eq!(report("green words")["name"], "Texts (TLP:GREEN)");
    assert_eq!(
        (&report("amber words")["name"], &report("amber words")["distribution"]),
        (&json!("Texts (TLP:AMBER)"), &json!("0"))
    );

    let uuid = view.share().uuid;
    assert!(is_converted_copy(&uuid, attribute.to_string().as_bytes()));
    assert!(!is_converted_copy(&ObjectUuid([7; 16]), event.to_string().as_bytes()));
    // A hub that does not recognise converted copies treats the event as TLP:RED.
    let copy = MispFormat.parse(json!({ "Event": event }).to_string().as_bytes()).unwrap();
    assert_eq!(copy.marking.tlp, Tlp::Red);
}

#[test]
fn an_object_whose_indicators_are_all_hidden_is_no_event() {
    let tool = object("tool", 1, Some(Tlp::Green), json!({ "name": "a" }));
    let document = bundle(&[tool, indicator(2, Some(Tlp::Red), "[url:value = 'https://a.example/']")]);
    assert_eq!(served(&up_to(&parsed(&document), Tlp::Green)), None);
}

#[test]
fn stix_that_leaves_states_the_tlp_that_applies() {
    let view = up_to(&parsed(&bundle(&[indicator(1, None, "[a:b = 1]")])), Tlp::Red);
    let StixObjects { objects, losses } = to_stix(&Formats::default(), &view).unwrap();
    let [stated, definition] = objects.as_slice() else { panic!("{objects:?}") };
    let expected = indicator(1, Some(Tlp::AmberStrict), "[a:b = 1]");
    assert_eq!((serde_json::from_str::<Value>(&stated.json).unwrap(), losses), (expected, Vec::new()));
    assert!(stated.json.contains(&definition.id) && definition.json.contains("TLP:AMBER+STRICT"));
}

#[test]
fn an_event_becomes_valid_objects_with_their_markings_and_a_note_on_losses() {
    let attribute = |number: u8, value: &str, tlp: &str| {
        let uuid = format!("0b1c2d3e-0000-4000-8000-00000000000{number}");
        json!({ "uuid": uuid, "type": "domain", "value": value, "to_ids": true, "Tag": [{ "name": tlp }] })
    };
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "x", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute(2, "a.example", "tlp:green"), attribute(3, "b.example", "tlp:amber"), attribute(4, "red-canary.example", "tlp:red")],
        "EventReport": [{ "name": "n", "content": "c" }],
    }});
    let view = up_to(&MispFormat.parse(event.to_string().as_bytes()).unwrap(), Tlp::Amber);
    let StixObjects { objects, losses } = to_stix(&Formats::default(), &view).unwrap();
    for object in &objects {
        assert_eq!(validate(&json::parse(object.json.as_bytes()).unwrap()), Ok(()), "{object:?}");
        assert!(!object.json.contains("red-canary") && object.tlp < Tlp::Red, "{object:?}");
    }
    let tlps = |type_name: &str| Vec::from_iter(objects.iter().filter(|it| it.type_name == type_name).map(|it| it.tlp));
    assert_eq!((tlps("indicator"), tlps("report")), (vec![Tlp::Green, Tlp::Amber], vec![Tlp::Amber]));
    assert_eq!((losses[0].what.as_str(), tlps("note").len()), ("event reports", 1));
}
