//! MISP events from parser to plan: a unit that repeats a restricted value is held with it, and ordinary content is not.

use std::collections::BTreeSet;

use cresset_interop::Format;
use cresset_interop::misp::{Correction, MispFormat, correct};
use cresset_policy::detectors::{Detectors, RepeatedValueReport, answering_element};
use cresset_policy::plan::{Addressing, Recipient, ReleaseOrigin, ReleasePlan, plan_release_in};
use cresset_policy::replay::{BundleSet, ReplayResult, replay};
use cresset_policy::{Engine, Lane};
use cresset_protocol::ids::{Country, GroupId, HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{CtiObject, PathStep};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::MispSchema;
use serde_json::{Value, json};

const LU: HubId = HubId([2; 16]);
/// A sharing group that LU is in.
const GROUP: &str = "11111111-1111-1111-1111-111111111111";

fn uuid(number: u32) -> String {
    format!("0b1c2d3e-0000-4000-8000-{number:012}")
}

fn with(mut element: Value, fields: Value) -> Value {
    element.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    element
}

fn tagged(name: &str) -> Value {
    json!({ "Tag": [{ "name": name }] })
}

fn attribute(number: u32, type_name: &str, value: &str, fields: Value) -> Value {
    with(json!({ "uuid": uuid(number), "type": type_name, "category": "Network activity", "value": value }), fields)
}

fn event(fields: Value) -> Value {
    let event = json!({ "uuid": uuid(0), "info": "Loader", "timestamp": "1", "Tag": [{ "name": "tlp:green" }] });
    json!({ "Event": with(event, fields) })
}

/// An event, planned for one other hub.
struct PlannedEvent {
    object: CtiObject,
    repeats: RepeatedValueReport,
    plan: ReleasePlan,
}

impl PlannedEvent {
    fn of(document: &Value) -> Self {
        Self::addressed(document.to_string().as_bytes(), &[])
    }

    fn addressed(native: &[u8], to: &[HubId]) -> Self {
        static ENGINE: std::sync::LazyLock<Engine> = std::sync::LazyLock::new(|| Engine::baseline().unwrap());
        let mut object = MispFormat.parse(native).unwrap();
        let repeats = Detectors::default().examine_in(&MispSchema, &mut object).unwrap();
        let country = |code| Country::parse(code).unwrap();
        let recipient = Recipient {
            hub: LU,
            country: country("LU"),
            jurisdiction: country("LU"),
            domain: "hub.lu.example".into(),
            status: HubStatus::Active,
            roles: BTreeSet::new(),
            groups: [GroupId([0x11; 16])].into(),
            pq: PqCustody::Token,
            refused_by: BTreeSet::new(),
        };
        let origin = ReleaseOrigin {
            source: None,
            sectors: Default::default(),
            hub: HubId([1; 16]),
            country: country("AT"),
            now: UnixSeconds(9),
            lane: Lane::Normal,
        };
        let addressing = Addressing { to: to.iter().copied().collect(), ..Addressing::default() };
        let plan = plan_release_in(&MispSchema, &ENGINE, &object, &[recipient], &addressing, &origin).unwrap();
        Self { object, repeats, plan }
    }

    /// Paths and values of all that the hub gets, in lower case.
    fn sent(&self) -> String {
        let Some(view) = self.plan.views.first() else { return String::new() };
        let is_sent = view.payload_filter_in(&MispSchema, &self.object);
        let mut sent = String::new();
        for (number, unit) in self.object.units.iter().enumerate() {
            for field in unit.attributes.iter().filter(|field| is_sent(number, &unit, Some(field))) {
                sent.push_str(&format!("{:?} {}\n", field.path, field.value));
            }
        }
        sent.to_lowercase()
    }

    /// Types of the units that the hub does not get.
    fn held(&self) -> Vec<&str> {
        self.plan.hubs[0].held.iter().map(|held| self.plan.units[held.unit as usize].type_name.as_str()).collect()
    }
}

#[test]
fn a_repetition_is_held_by_the_same_rule_and_the_decision_replays() {
    let document = event(json!({
        "attribute_count": "3",
        "Attribute": [
            attribute(1, "domain", "hidden.example.org", tagged("tlp:red")),
            attribute(2, "domain", "open.example.org", json!({ "comment": "redirects to HIDDEN[.]example[.]org" })),
            attribute(3, "url", "https://hidden.example.org/gate", tagged("kill-chain:C2")),
        ],
        "EventReport": [{ "uuid": uuid(4), "name": "Report", "content": "Second stage at hidden.example.org" }],
    }));
    let planned = PlannedEvent::of(&document);
    assert_eq!(planned.held(), ["domain", "tag", "comment", "url", "tag", "EventReport"]);
    assert!(planned.plan.hubs[0].held.iter().all(|held| held.rules[0].id == "red-not-named"));
    let sent = planned.sent();
    assert!(
        sent.contains("open.example.org") && !sent.contains("hidden") && !sent.contains("attribute_count"),
        "{sent}"
    );
    let reasons = planned.repeats.listed.iter().map(|it| (it.type_name.as_str(), it.source, it.restriction.as_str()));
    assert!(reasons.eq(["comment", "url", "EventReport"].map(|name| (name, 2, "TLP:RED"))), "{:?}", planned.repeats);
    assert!(matches!(replay(&planned.plan.audit, &BundleSet::with_baseline()), ReplayResult::Confirmed { .. }));

    let named = PlannedEvent::addressed(document.to_string().as_bytes(), &[LU]);
    assert!(named.held().is_empty() && named.sent().contains("attribute_count"));
}

#[test]
fn a_value_is_found_in_its_other_forms() {
    for (type_name, value, title) in [
        ("ip-dst", "2001:db8::7", "from [2001:0DB8:0:0:0:0:0:7]:443"),
        ("ip-dst|port", "192.0.2.7|443", "from 192.0.2[.]7"),
        ("domain|ip", "a.example|192.0.2.7", "see A.example"),
        ("domain", "gate[.]example", "http%3A%2F%2Fgate%2Eexample"),
        ("domain", "bücher.example", "xn--bcher-kva.example"),
        ("url", "https://gate.example/a?b", "hxxp://gate[.]example/a?b"),
        ("url", "https://gate.example/a?b", "gate.example is down"),
        ("email-src", "jo@evil.example", "https://x.example/#am9AZXZpbC5leGFtcGxl"),
        ("target-org", "Klinik Süd GmbH", "Ransomware at KLINIK SUD"),
        ("target-org", "KLN", "Attack on KLN"),
        ("comment", "Our source runs gate.example.", "gate.example"),
    ] {
        let hidden = attribute(1, type_name, value, tagged("tlp:amber"));
        let planned = PlannedEvent::of(&event(json!({ "info": title, "Attribute": [hidden] })));
        assert_eq!(planned.held(), ["info", type_name, "tag"], "{value} in {title}");
    }
}

#[test]
fn short_and_common_values_hold_nothing_else() {
    for (type_name, value, title) in [
        ("port", "8443", "Beacons to port 8443"),
        ("ip-dst|port", "192.0.2.7|8443", "Beacons to 192.0.2.70:8443"),
        ("ip-dst", "2001:db8::7", "2001:db8::7:1 and 2001:db8:7::"),
        ("text", "domain", "Loader"),
        ("text", "Unknown", "Unknown loader"),
        ("filename", "a.b", "Plan a b"),
        ("link", "https://blog.example/post", "As blog.example reports"),
        ("comment", "Runs powershell.exe for CVE-2026-123456", "powershell.exe and CVE-2026-123456"),
    ] {
        let attributes =
            [attribute(1, type_name, value, tagged("tlp:red")), attribute(2, "domain", "o.example", json!({}))];
        let planned = PlannedEvent::of(&event(json!({ "info": title, "Attribute": attributes })));
        assert_eq!(planned.held(), [type_name, "tag"], "{value} in {title}");
    }
}

#[test]
fn a_restricted_report_may_discuss_open_indicators() {
    let report = with(
        json!({ "uuid": uuid(4), "name": "Full", "content": "open.example calls inner.example." }),
        tagged("tlp:amber"),
    );
    let attributes = [attribute(1, "domain", "open.example", json!({ "comment": "calls inner.example" }))];
    let planned =
        PlannedEvent::of(&event(json!({ "info": "open.example", "Attribute": attributes, "EventReport": [report] })));
    assert_eq!(planned.held(), ["comment", "EventReport", "tag"]);
}

#[test]
fn an_attribute_that_is_held_as_a_repetition_releases_nothing_else() {
    let url = |number, fields| attribute(number, "url", "https://gate.example/path", fields);
    let document =
        event(json!({ "info": "gate.example", "Attribute": [url(1, tagged("tlp:red")), url(2, json!({}))] }));
    assert_eq!(PlannedEvent::of(&document).held(), ["info", "url", "tag", "url"]);
}

#[test]
fn a_field_that_stays_at_home_holds_nothing_beside_it() {
    let reply = json!({ "uuid": uuid(2), "comment": "agreed" });
    let note = json!({ "uuid": uuid(1), "note": "confirmed", "authors": "jo@cert.example", "replies": 1 });
    // The opinion has to follow `authors`, however the keys are sorted.
    let native =
        event(json!({ "Note": [note] })).to_string().replace(r#""replies":1"#, &format!(r#""Opinion":[{reply}]"#));
    assert_eq!(PlannedEvent::addressed(native.as_bytes(), &[]).held(), ["authors"]);
}

#[test]
fn an_attachment_is_read_like_any_other_text() {
    let data = data_encoding::BASE64.encode(b"\xff\xfeGET /?to=https%3A%2F%2Fgate%2Eexample");
    let attachment = attribute(2, "attachment", "proxy.log", json!({ "data": data }));
    let attributes = [attribute(1, "domain", "gate.example", tagged("tlp:red")), attachment];
    assert_eq!(PlannedEvent::of(&event(json!({ "Attribute": attributes }))).held(), ["domain", "tag", "attachment"]);
}

/// Merged naively, the two markings would be TLP:AMBER for the group, which its members get.
#[test]
fn a_sharing_group_does_not_address_the_amber_of_another_unit() {
    let for_group = json!({ "distribution": "4", "sharing_group_uuid": GROUP });
    for (of_domain, of_url) in [(tagged("tlp:amber"), for_group.clone()), (for_group, tagged("tlp:amber"))] {
        let attributes = [
            attribute(1, "domain", "gate.example", of_domain),
            attribute(2, "url", "https://gate.example/path", of_url),
        ];
        assert!(!PlannedEvent::of(&event(json!({ "Attribute": attributes }))).sent().contains("/path"));
    }
}

#[test]
fn a_victim_is_looked_for_in_every_text() {
    let text =
        |number, relation: &str, value: &str| attribute(number, "text", value, json!({ "object_relation": relation }));
    let planned = PlannedEvent::of(&event(json!({
        "info": "Ransomware at Elmwood Clinic",
        "Orgc": { "name": "Elmwood Clinic", "uuid": uuid(9) },
        "Object": [{ "uuid": uuid(1), "name": "organization", "Attribute": [text(2, "name", "Elmwood Clinic"), text(3, "role", "Victim")] }],
        "Attribute": [
            attribute(4, "hostname", "ward-pc17.care.example", tagged("cresset:identifier=\"Victim\"")),
            attribute(5, "domain", "one.example", json!({ "comment": "called by WARD-PC17" })),
            attribute(6, "domain", "two.example", json!({ "comment": "the victim role is known" })),
        ],
        "Galaxy": [{ "name": "Targets", "GalaxyCluster": [{ "value": "x", "meta": { "synonyms": ["elmwood-clinic"] } }] }],
    })));
    let sent = planned.sent();
    assert!(!sent.contains("elmwood") && !sent.contains("pc17") && !sent.contains(&uuid(9)), "{sent}");
    assert!(sent.contains("one.example") && sent.contains("the victim role"), "{sent}");
    assert!(planned.plan.hubs[0].held.iter().all(|held| held.rules[0].id == "victim-stays-national"));
}

#[test]
fn a_restricted_cluster_restricts_its_name_and_not_its_elements() {
    let cluster = |number: u32, name: &str, distribution: &str| {
        let elements = json!([{ "key": "country", "value": "Ruritania" }]);
        json!({ "uuid": uuid(number), "value": name, "default": false, "distribution": distribution, "GalaxyElement": elements })
    };
    let clusters = [cluster(1, "Quiet Otter", "0"), cluster(2, "Loud Heron", "3")];
    let planned = PlannedEvent::of(&event(json!({
        "Attribute": [attribute(3, "domain", "one.example", json!({ "comment": "used by Quiet Otter" }))],
        "Galaxy": [{ "name": "Actors", "GalaxyCluster": clusters }],
    })));
    let sent = planned.sent();
    assert!(!sent.contains("otter") && sent.contains("one.example"), "{sent}");
    assert!(sent.contains("loud heron") && sent.contains("ruritania"), "{sent}");
}

#[test]
fn the_chatham_house_rule_hides_the_source_everywhere() {
    let source = json!({ "name": "Quiet Source", "uuid": uuid(77) });
    let planned = PlannedEvent::of(&event(json!({
        "Tag": [{ "name": "tlp:green" }, { "name": "tlp:ex:chr" }], "Orgc": source, "orgc": "Quiet Source",
        "Attribute": [attribute(1, "domain", "one.example", json!({ "comment": "seen by Quiet Source" }))],
        "Note": [{ "uuid": uuid(2), "note": "confirmed", "org_uuid": uuid(77), "orgc_uuid": uuid(77), "authors": "Quiet", "Orgc": source }],
        "ShadowAttribute": [attribute(3, "domain", "two.example", json!({ "org_uuid": uuid(77), "Org": source }))],
    })));
    let sent = planned.sent();
    assert!(!sent.contains("quiet") && !sent.contains(&uuid(77)), "{sent}");
    assert!(["one.example", "two.example", "confirmed"].iter().all(|kept| sent.contains(kept)), "{sent}");
}

#[test]
fn ordinary_indicators_are_nobodys_personal_data() {
    let flagged = |category: &str| json!({ "category": category, "to_ids": true });
    let attributes = [
        attribute(1, "btc", "1ExampleWalletExampleWalletExamp1e", flagged("Financial fraud")),
        attribute(2, "filename", "icon@3x.webp", json!({})),
        attribute(3, "text", "10.4.0.12", json!({ "comment": "Product version" })),
        attribute(4, "yara", "rule r { meta: contact = \"author@example.com\" condition: true }", json!({})),
        attribute(
            5,
            "sigma",
            "filter:\n  ip|cidr:\n    - 192.168.0.0/16\n    - 172.16.0.0/12\n    - fc00::/7",
            json!({}),
        ),
        attribute(6, "user-agent", "Updater/10.3.1.7 (Windows)", json!({})),
        attribute(7, "github-username", "loader-dev", flagged("Social network")),
        attribute(8, "url", "https://cdn.example/logo@2x.png", json!({ "comment": "FileVersion: 10.0.2.15" })),
    ];
    assert_eq!(PlannedEvent::of(&event(json!({ "Attribute": attributes }))).held(), [""; 0]);
}

#[test]
fn whatever_a_detector_suspects_can_be_answered() {
    const TEXT: &str = "joe@firm.example saw it on 10.1.2.3";
    let copy = attribute(1, "ip-dst", "10.1.2.3", json!({}));
    let reference = json!({ "uuid": uuid(6), "referenced_uuid": uuid(1), "comment": TEXT, "Attribute": copy });
    let document = event(json!({
        "info": TEXT,
        "Attribute": [copy, attribute(2, "domain", "a.example", with(json!({ "comment": TEXT }), tagged(TEXT)))],
        "EventReport": [{ "uuid": uuid(3), "name": "r", "content": TEXT }],
        "Note": [{ "uuid": uuid(4), "note": TEXT }],
        "Object": [{ "uuid": uuid(5), "name": "file", "comment": TEXT, "ObjectReference": [reference] }],
    }));
    let planned = PlannedEvent::of(&document);
    let [question] = &planned.plan.unclear()[..] else { panic!("{:?}", planned.plan.unclear()) };
    assert_eq!((question.units.len(), planned.held().len()), (8, 8), "{:?}", planned.held());
    let elements =
        planned.object.units.numbered(&question.units).map(|(_, unit)| match answering_element(&unit).last() {
            Some(PathStep::Uuid(uuid)) => ObjectUuid(*uuid),
            _ => planned.object.uuid,
        });
    let answer = Correction::Role { elements: elements.collect(), role: IdentifierRole::Attacker };
    let corrected = correct(document.to_string().as_bytes(), &answer).unwrap();
    assert_eq!(PlannedEvent::addressed(&corrected.native, &[]).held(), [""; 0]);
}

#[test]
fn an_unreadable_label_waits_for_review_and_can_be_answered() {
    for (label, rule) in [("tl\u{440}:green", "look-alike-label"), ("TLP:PURPLE", "unknown-label")] {
        let inner = json!({ "Attribute": [attribute(1, "domain", "a.example", tagged(label))] });
        for document in [event(tagged(label)), event(inner)] {
            let questions = PlannedEvent::of(&document).plan.unclear();
            assert!(questions.iter().map(|question| question.rule.id.as_str()).eq([rule]), "{questions:?}");
            let corrected = correct(document.to_string().as_bytes(), &Correction::Label(Tlp::Green)).unwrap();
            assert_eq!(PlannedEvent::addressed(&corrected.native, &[]).held(), [""; 0]);
        }
    }
}

/// Compared pair by pair, these would be 25 million searches.
#[test]
fn many_restricted_values_are_found_in_many_texts() {
    const PAIRS: u32 = 5_000;
    let pair = |number: u32| {
        let hidden =
            attribute(2 * number + 1, "domain", &format!("h{number}.example.org"), json!({ "distribution": "0" }));
        let comment = json!({ "comment": format!("see h{}.example.org", 2 * number) });
        [hidden, attribute(2 * number + 2, "domain", &format!("o{number}.example.org"), comment)]
    };
    let planned = PlannedEvent::of(&event(json!({ "Attribute": (0..PAIRS).flat_map(pair).collect::<Vec<_>>() })));
    assert_eq!((planned.repeats.listed.len(), planned.repeats.further), (20, PAIRS as usize / 2 - 20));
}
