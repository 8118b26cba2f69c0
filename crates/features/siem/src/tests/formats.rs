use cresset_interop::Format;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::misp::MispFormat;
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;

use super::*;
use crate::record::{DeliveryStamp, SiemIndicator, SiemRecord, build_ecs_document, format_cef_line};

const STAMP: DeliveryStamp = DeliveryStamp { time: 1_790_000_000, revision: 7 };

fn records(type_name: &str, value: &str, comment: Option<&str>) -> Vec<SiemRecord> {
    let object = ObjectUuid::parse_hyphenated(&uuid(1)).unwrap();
    let mut event = event(1, 1, &[], &OPEN);
    event["Event"]["Attribute"] = json!([{ "type": type_name, "value": value }]);
    let parsed = MispFormat.parse(event.to_string().as_bytes()).unwrap();
    let view = VerifiedView::of_own(parsed, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
    let indicator = Indicator {
        modified: u64::MAX,
        first_seen: Some(1_780_000_000),
        comment: comment.map(str::to_owned),
        ..indicators(&MispSchema, &view).next().unwrap()
    };
    let provider = "AT hub.at.example".into();
    let contents = SiemIndicator::from_indicator(&indicator, Tlp::AmberStrict, Some(&provider));
    contents.zip(0..).map(|(content, slot)| SiemRecord { object, slot, content: Some(content) }).collect()
}

#[test]
fn a_document_has_the_fields_of_ecs() {
    let record = records("ip-dst|port", "203.0.113.7|443", Some("a server")).remove(0);
    let expected = json!({
        "@timestamp": "2026-09-21T14:13:20Z",
        "ecs": { "version": "8.9.0" },
        "event": {
            "id": format!("{}_0", uuid(1)), "sequence": 7, "action": "indicator", "dataset": "cresset.indicator",
            "module": "ti_cresset",
            "kind": "enrichment", "category": ["threat"], "type": ["indicator"],
        },
        "cresset": { "object": uuid(1), "type": "ip-dst|port" },
        "threat": { "feed": { "name": "Cresset" }, "indicator": {
            "name": "203.0.113.7:443", "type": "ipv4-addr", "ip": "203.0.113.7", "port": 443, "description": "a server",
            "marking": { "tlp": "AMBER+STRICT", "tlp_version": "2.0" }, "provider": "AT hub.at.example",
            "first_seen": "2026-05-28T20:26:40Z",
        }},
    });
    assert_eq!(build_ecs_document(&record, STAMP), expected);
}

#[test]
fn each_kind_of_value_is_in_its_field() {
    let md5 = "0123456789abcdef0123456789abcdef";
    let named = format!("svchost.exe|{md5}");
    for (type_name, value, field, expected) in [
        ("domain", "Evil[.]example", "/threat/indicator/url/domain", json!("evil.example")),
        ("url", "hxxp://evil.example/a", "/threat/indicator/url/full", json!("http://evil.example/a")),
        ("url", "http://shared.example/a", "/threat/indicator/url/domain", Value::Null),
        ("ip-src", "203.0.113.0/24", "/cresset/network", json!("203.0.113.0/24")),
        ("ip-src", "203.0.113.0/24", "/threat/indicator/ip", Value::Null),
        ("ip-src", "2001:db8::1", "/threat/indicator/type", json!("ipv6-addr")),
        ("email-src", "a@evil.example", "/threat/indicator/email/address", json!("a@evil.example")),
        ("filename|md5", &named, "/threat/indicator/file/hash/md5", json!(md5)),
        ("ja3-fingerprint-md5", md5, "/threat/indicator/file", Value::Null),
        ("imphash", md5, "/threat/indicator/file/pe/imphash", json!(md5)),
        ("AS", "AS64500", "/threat/indicator/as/number", json!(64500)),
    ] {
        let records = records(type_name, value, None);
        let document = build_ecs_document(&records[0], STAMP);
        assert_eq!((records.len(), document.pointer(field).unwrap_or(&Value::Null)), (1, &expected), "{value}");
    }
}

#[test]
fn text_cannot_become_cef_syntax() {
    let record = records("url", "http://evil.example/?a=b", Some("x|y\\ act=withdrawal\r\nCEF:0|\0")).remove(0);
    let header = format!("CEF:0|Cresset|Hub|{}", env!("CARGO_PKG_VERSION"));
    let id = uuid(1);
    let common = format!("cs1Label=id cs1={id}_0 cn1Label=revision cn1=7");
    let expected = format!(
        "{header}|indicator|Threat indicator|5|rt=1790000000000 act=indicator {common} cs2Label=value cs2=http://evil.example/?a\\=b \
         cs3Label=type cs3=url cs4Label=tlp cs4=TLP:AMBER+STRICT cs5Label=provider cs5=AT hub.at.example \
         request=http://evil.example/?a\\=b start=1780000000000 msg=x|y\\\\ act\\=withdrawal\\r\\nCEF:0| "
    );
    assert_eq!(format_cef_line(&record, STAMP, 8_096).unwrap(), expected);
    let withdrawal = format!("{header}|withdrawal|Indicator withdrawn|1|rt=1790000000000 act=withdrawal {common}");
    assert_eq!(format_cef_line(&record.to_withdrawal(), STAMP, 8_096).unwrap(), withdrawal);
}
