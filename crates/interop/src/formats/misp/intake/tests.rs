use std::io::Write;

use cresset_protocol::object::marking::Tlp;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use super::*;
use crate::Format;
use crate::formats::misp::MispFormat;

const SECRET: [u8; 32] = [7; 32];
const UUID: &str = "7b0e51c2-93a4-4d6f-8a11-000000000001";

fn event(fields: Value) -> Value {
    let mut event = json!({ "uuid": UUID, "timestamp": "1790000000", "info": "Köder 🎣" });
    event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "Event": event })
}

fn take(bytes: impl Into<Vec<u8>>) -> Result<Vec<u8>, IntakeError> {
    Ok(normalise(decode(bytes.into(), 1 << 20)?, Some(&SECRET))?.document)
}

fn normalised(document: &Value) -> Value {
    serde_json::from_slice::<Value>(&take(document.to_string()).unwrap()).unwrap()["Event"].take()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn however_it_was_saved_a_clean_event_comes_out_byte_for_byte() {
    let text = format!("{:#}", event(json!({ "Tag": [{ "name": "tlp:green" }] })));
    let marked = format!("\u{feff}{text}\r\n");
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for saved in [
        text.clone().into_bytes(),
        marked.clone().into_bytes(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
        gzip(&utf16(&marked, u16::to_le_bytes)),
        format!("[{text}]").into_bytes(),
        format!(r#"{{"response": [{text}]}}"#).into_bytes(),
        text.replace("tlp:green", "TLP: Green").into_bytes(),
    ] {
        assert_eq!(String::from_utf8(take(saved).unwrap()).unwrap(), text);
    }
}

#[test]
fn json_lines_lists_and_concatenated_files_become_one_list() {
    let [a, b, c] = ["a", "b", "c"].map(|title| event(json!({ "info": title })));
    let file = format!("{a}\r\n\r\n\u{feff}{{\"response\":[]}}\n[{b}, {c}]\n");
    assert_eq!(check(file.as_bytes()), Ok(3));
    assert_eq!(serde_json::from_slice::<Value>(&take(file).unwrap()).unwrap(), json!([a, b, c]));
}

#[test]
fn gzip_is_bounded() {
    let error = decode(gzip(&vec![b' '; 4_097]), 4_096).unwrap_err();
    assert_eq!(error.to_string(), "it expands to more than 4096 bytes");
    assert_eq!(decode(gzip(&vec![b' '; 4_096]), 4_096).unwrap().len(), 4_096);
}

#[test]
fn a_refusal_names_cause_line_column_and_remedy() {
    let index = format!(r#"[{{"id":"4","uuid":"{UUID}","info":"x","timestamp":"1","attribute_count":"1"}}]"#);
    let minimal = format!(r#"[{{"id":"4","uuid":"{UUID}","orgc_uuid":"{UUID}","timestamp":"1"}}]"#);
    let manifest = format!(r#"{{"{UUID}":{{"info":"x"}}}}"#);
    let cases: [(&[u8], &str, &str); 16] = [
        (b"{\r\n \"info\": \"\xc3\xa4\",}", "unexpected `}` (line 2, column 14)", "comma"),
        (b"{\"info\":\"a\"}\n{\"info\":\"b", "unexpected end (line 2, column 11)", "cut off"),
        (b"{'info': 'a'}", "(line 1, column 2)", "double quotes"),
        (b"{\"info\":\"K\xf6der\"}", "invalid UTF-8 (line 1, column 11)", "UTF-8"),
        (b"{\"info\":\"a\",\"uuid\":\"12\"}", "invalid `uuid` (line 1, column 20)", "remove it"),
        (b"{\"info\":\"a\",\"timestamp\":\"soon\"}", "invalid `timestamp`", "seconds"),
        (b"[{\"info\":\"a\"},\n{\"type\":\"bundle\"}]", "STIX bundle (line 2, column 1)", "MISP JSON"),
        (b" \n", "the file is empty", "export"),
        (b"PK\x03\x04", "ZIP archive", "unpack"),
        (b"\x1f\x8b\x08\x00", "invalid gzip", "again"),
        (b"\xff\xfe{\x00\x00\xd8", "invalid UTF-16", "save"),
        (b"{\x00}\x00", "UTF-16 without a byte order mark", "UTF-8"),
        (b"\x00{\x00}", "UTF-16 without a byte order mark", "UTF-8"),
        (index.as_bytes(), "event index entry", "/events/view"),
        (minimal.as_bytes(), "event index entry", "/events/view"),
        (manifest.as_bytes(), "manifest of a MISP feed", "folder"),
    ];
    for (file, cause, hint) in cases {
        let error = take(file).unwrap_err();
        assert!(error.to_string().contains(cause) && error.hint.contains(hint), "{error} / {}", error.hint);
    }
}

#[test]
fn every_spelling_of_a_time_gives_whole_seconds() {
    for time in [
        json!("1790000000.250000"),
        json!(1_790_000_000.9),
        json!(1_790_000_000),
        json!("1.79e9"),
        json!(1_790_000_000_123_u64),
        json!(" 1790000000 "),
        json!("2026-09-21T14:13:20Z"),
        json!("2026-09-21T16:13:20.5+02:00"),
        json!("2026-09-21 14:13:20"),
    ] {
        let event = normalised(&event(json!({ "timestamp": time, "Attribute": [{ "timestamp": time }] })));
        assert_eq!([&event["timestamp"], &event["Attribute"][0]["timestamp"]], ["1790000000"; 2], "{time}");
    }
}

#[test]
fn numbers_and_nulls_get_the_types_that_misp_writes() {
    let event = normalised(&event(json!({
        "published": 1, "distribution": 3, "analysis": 2.0, "Object": null,
        "Attribute": [
            { "uuid": UUID, "type": "port", "value": 8443.0, "to_ids": "0", "comment": null, "Tag": null, "first_seen": null },
            { "uuid": UUID, "type": "float", "value": 1.5, "to_ids": "True", "category": null },
            { "uuid": UUID, "type": "target-org", "value": "007", "category": "" },
            { "uuid": UUID, "type": "ip-dst", "value": "192.0.2.9", "category": "Payload delivery" },
        ],
    })));
    let expected = json!({
        "uuid": UUID, "timestamp": "1790000000", "info": "Köder 🎣",
        "published": true, "distribution": "3", "analysis": "2", "Object": [],
        "Attribute": [
            { "uuid": UUID, "type": "port", "value": "8443", "to_ids": false, "comment": "", "Tag": [], "first_seen": null,
              "category": "Network activity" },
            { "uuid": UUID, "type": "float", "value": "1.5", "to_ids": true, "category": "Other" },
            { "uuid": UUID, "type": "target-org", "value": "007", "category": "Targeting data" },
            { "uuid": UUID, "type": "ip-dst", "value": "192.0.2.9", "category": "Payload delivery" },
        ],
    });
    assert_eq!(event, expected);
}

#[test]
fn a_change_is_not_completed() {
    let change = r#"{"Event":{"timestamp":7.5,"Tag":null,"Attribute":[{"type":"port","value":25}]}}"#;
    let expected = r#"{"Event":{"timestamp":"7","Tag":null,"Attribute":[{"type":"port","value":"25"}]}}"#;
    assert_eq!(normalise_change(change.into()).unwrap(), expected.as_bytes());
}

#[test]
fn missing_uuids_are_stable_distinct_and_valid_for_misp() {
    let domain = |name: &str| json!({ "type": "domain", "value": name });
    let script = json!({ "Event": { "info": "Daily", "Attribute": [domain("a.example"), domain("a.example")] } });
    let first = normalised(&script);
    let uuids = [&first["uuid"], &first["Attribute"][0]["uuid"], &first["Attribute"][1]["uuid"]];
    let uuids = uuids.map(|text| uuid::Uuid::parse_str(text.as_str().unwrap()).unwrap());
    assert!(uuids.iter().all(|uuid| uuid.get_version_num() == 4 && uuid.get_variant() == uuid::Variant::RFC4122));
    assert_ne!(uuids[1], uuids[2]);

    let indented = take(format!("{script:#}").replace('\n', "\r\n")).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&indented).unwrap()["Event"], first);
    let other_hub = normalise(script.to_string().into(), Some(&[8; 32])).unwrap();
    assert!(
        other_hub.lacks_timestamp && !String::from_utf8(other_hub.document).unwrap().contains(&uuids[0].to_string())
    );
    let tomorrow = json!({ "Event": { "info": "Daily", "Attribute": [domain("b.example")] } });
    assert_ne!(normalised(&tomorrow)["uuid"], first["uuid"]);

    let before = normalised(&event(json!({ "Attribute": [domain("a.example")] })));
    let after = normalised(&event(json!({ "Attribute": [domain("new.example"), domain("a.example")] })));
    assert_eq!(before["Attribute"][0]["uuid"], after["Attribute"][1]["uuid"]);
}

#[test]
fn long_lists_are_normalised_to_their_end() {
    let attributes: Vec<Value> = (0..3_000).map(|port| json!({ "type": "port", "value": port })).collect();
    let document = take(event(json!({ "Attribute": attributes })).to_string()).unwrap();
    assert_eq!(MispFormat.parse(&document).unwrap().units.iter().filter(|unit| unit.uuid.is_some()).count(), 3_001);
    assert_eq!(take(document.clone()).unwrap(), document);
    assert_eq!(serde_json::from_slice::<Value>(&document).unwrap()["Event"]["Attribute"][2_999]["value"], "2999");
}

fn amended(fields: Value) -> Value {
    let amendment = Amendment { uuid: None, label: Some(Tlp::Green), distribution: Some(3), timestamp: None };
    let document = amend(take(event(fields).to_string()).unwrap(), &[amendment]).unwrap();
    serde_json::from_slice::<Value>(&document).unwrap()["Event"].take()
}

#[test]
fn a_label_goes_only_where_there_is_none() {
    let green = json!({ "name": "tlp:green" });
    let other = json!({ "name": "osint" });
    for fields in [json!({}), json!({ "Tag": [] }), json!({ "Tag": null }), json!({ "info": "TLP:CLEAR report" })] {
        assert_eq!(amended(fields)["Tag"], json!([green]));
    }
    assert_eq!(amended(json!({ "Tag": [other] }))["Tag"], json!([green, other]));
    for name in ["tlp:clear", "tlp:red", "tlp:purple"] {
        assert_eq!(amended(json!({ "Tag": [{ "name": name }] }))["Tag"], json!([{ "name": name }]));
    }
    for fields in [
        json!({ "info": "[TLP: Amber] report" }),
        json!({ "EventReport": [{ "name": "Analysis", "content": "**TLP:RED**" }] }),
        json!({ "Object": [{ "Attribute": [{ "type": "domain", "comment": "tlp-amber, from a partner" }] }] }),
    ] {
        assert_eq!(amended(fields)["Tag"], Value::Null);
    }
    assert_eq!(amended(json!({ "info": "How TLP reduces risk" }))["Tag"], json!([green]));
}

#[test]
fn a_wider_distribution_leaves_deliberate_limits() {
    let levels = |event: &str| {
        let attributes = ["0", "1", "2", "4"].map(|level| json!({ "distribution": level }));
        let event = amended(json!({ "distribution": event, "Object": [{ "Attribute": attributes }] }));
        let attributes = event["Object"][0]["Attribute"].as_array().unwrap().iter();
        [&event]
            .into_iter()
            .chain(attributes)
            .map(|element| element["distribution"].as_str().unwrap())
            .collect::<String>()
    };
    assert_eq!(["0", "1", "3", "4"].map(levels), ["30124", "30524", "30124", "40124"]);
}
