//! A canary in a restricted unit, repeated anywhere else in its event, reaches no other hub and no export.
//!
//! Tests each restriction with each location. The seed (`CRESSET_SEED`) picks the canary's unit and spelling.

use cresset_hub::order::PublishParameters;
use cresset_hub::publish;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::schema::MispSchema;
use data_encoding::BASE64;

use super::*;

/// The prefix of every canary, which appears nowhere else in an event.
const CANARY: &str = "canary";
const TAXII_OBJECTS: &str = "/taxii2/cti/collections/all/objects/";

/// `SplitMix64`.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }
}

fn seed() -> u64 {
    std::env::var("CRESSET_SEED").map_or(13, |seed| seed.parse().unwrap())
}

/// Fields that restrict an element.
fn restrictions() -> Vec<Value> {
    let tagged = |name: &str| json!({ "Tag": [{ "name": name }] });
    vec![
        tagged("tlp:red"),
        tagged("TLP: Amber"),
        tagged("tlp:amber+strict"),
        tagged("source tlp:red"),
        tagged("tl\u{440}:green"),
        json!({ "distribution": "0" }),
        json!({ "distribution": "1" }),
        json!({ "distribution": "4", "sharing_group_uuid": "5f1c2d8e-0d3c-4a3d-9f5e-00000000aaaa" }),
        json!({ "event_id": "19" }),
        json!({ "category": "Targeting data" }),
    ]
}

const PLACES: usize = 20;

/// One generated event.
struct Case {
    number: usize,
    event: Value,
    elements: usize,
}

impl Case {
    fn new(number: usize, restriction: &Value, place: usize, random: &mut Random) -> Self {
        let mut case = Self { number, event: Value::Null, elements: 0 };
        case.event = event(&case.uuid(), "Loader", "tlp:green");
        case.event["id"] = json!("18");
        case.event["Orgc"] = json!({ "name": "CERT Example", "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-00000000bbbb" });
        case.add("Tag", json!({ "name": "PAP:GREEN" }));
        let control = case.attribute("domain", &case.control(), json!({}));
        case.add("Attribute", control);
        let canary = format!("{CANARY}{}.example.org", random.below(1 << 20));
        case.plant(&canary, restriction, random);
        let text = match random.below(7) {
            0 => canary,
            1 => format!("Seen at {}.", canary.to_uppercase()),
            2 => format!("hxxps://{}/gate", canary.replace('.', "[.]")),
            3 => format!("https://r.example/?to=https%3A%2F%2F{}", canary.replace('.', "%2E")),
            4 => format!("/^www\\.{}$/", canary.replace('.', "\\.")),
            5 => canary.replace('.', " dot "),
            _ => format!("**{}**", canary.replacen('.', "\u{200b}.", 1)),
        };
        case.repeat(&text, place);
        case
    }

    /// A value that nothing restricts.
    fn control(&self) -> String {
        format!("control{}.example.org", self.number)
    }

    fn uuid(&mut self) -> String {
        self.elements += 1;
        format!("{:08x}-0d3c-4a3d-9f5e-{:012x}", 0x6000_0000 + self.number * 64 + self.elements, self.number)
    }

    fn element(&mut self, mut element: Value, fields: Value) -> Value {
        element["uuid"] = self.uuid().into();
        element.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        element
    }

    fn attribute(&mut self, type_name: &str, value: &str, fields: Value) -> Value {
        self.element(
            json!({ "type": type_name, "category": "Network activity", "value": value, "to_ids": true }),
            fields,
        )
    }

    fn add(&mut self, list: &str, member: Value) {
        self.event.as_object_mut().unwrap().entry(list).or_insert(json!([])).as_array_mut().unwrap().push(member);
    }

    fn plant(&mut self, canary: &str, restriction: &Value, random: &mut Random) {
        // Only attributes have a category.
        let kinds = if restriction.get("category").is_some() { 3 } else { 4 };
        let (list, member) = match random.below(kinds) {
            0 => ("Attribute", self.attribute("domain", canary, restriction.clone())),
            1 => ("Attribute", self.attribute("domain|ip", &format!("{canary}|192.0.2.7"), restriction.clone())),
            2 => (
                "Attribute",
                self.attribute("hostname|port", &format!("{}|443", canary.replace('.', "[.]")), restriction.clone()),
            ),
            _ => {
                let inner = self.attribute("domain", canary, json!({}));
                ("Object", self.element(json!({ "name": "domain-ip", "Attribute": [inner] }), restriction.clone()))
            }
        };
        self.add(list, member);
    }

    fn repeat(&mut self, text: &str, place: usize) {
        let galaxy = |cluster: Value| json!({ "name": "Tools", "type": "tool", "GalaxyCluster": [cluster] });
        let none = json!({});
        let (list, member) = match place {
            0 => return self.event["info"] = text.into(),
            1 => return self.event["x_ticket"] = text.into(),
            2 => return self.event["Orgc"]["name"] = text.into(),
            3 => ("Tag", json!({ "name": format!("case:host=\"{text}\"") })),
            4 => ("Attribute", self.attribute("url", text, none)),
            5 => (
                "Attribute",
                self.attribute("snort", &format!("alert tcp any any -> any any (msg:\"{text}\"; sid:1;)"), none),
            ),
            6 => ("Attribute", self.attribute("domain|ip", &format!("{text}|192.0.2.8"), none)),
            7 => ("Attribute", self.attribute("domain", "other.example", json!({ "comment": text }))),
            8 => ("Attribute", self.attribute("domain", "other.example", json!({ "Tag": [{ "name": text }] }))),
            9 => (
                "Attribute",
                self.attribute("attachment", "log.txt", json!({ "data": BASE64.encode(text.as_bytes()) })),
            ),
            10 => ("EventReport", self.element(json!({ "name": "Report", "content": text }), none)),
            11 => ("EventReport", self.element(json!({ "name": text, "content": "Nothing" }), none)),
            12 => ("Note", self.element(json!({ "note": text }), none)),
            13 => ("Opinion", self.element(json!({ "opinion": "80", "comment": text }), none)),
            14 => ("ShadowAttribute", self.attribute("url", text, none)),
            15 => ("Galaxy", galaxy(self.element(json!({ "value": "Tool", "description": text }), none))),
            16 => ("Galaxy", galaxy(self.element(json!({ "value": "Tool", "meta": { "refs": [text] } }), none))),
            _ => {
                let inner = self.attribute("text", if place == 17 { text } else { "plain" }, json!({}));
                let comment = |at: usize| json!({ "comment": if place == at { text } else { "" } });
                let reference = self.element(json!({ "referenced_uuid": inner["uuid"] }), comment(18));
                let object = json!({ "name": "annotation", "Attribute": [inner], "ObjectReference": [reference] });
                ("Object", self.element(object, comment(19)))
            }
        };
        self.add(list, member);
    }

    fn native(&self) -> Vec<u8> {
        json!({ "Event": self.event }).to_string().into_bytes()
    }
}

/// Whether a text has a canary, in any case, or a field that may encode one.
pub(super) fn has_canary(text: &str) -> bool {
    text.to_lowercase().contains(CANARY) || text.contains("log.txt")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_reaches_no_other_hub() {
    let bench = Bench::open().await;
    let mut random = Random(seed());
    for (row, restriction) in restrictions().iter().enumerate() {
        for place in 0..PLACES {
            let case = Case::new(row * PLACES + place, restriction, place, &mut random);
            let planned = publish::parse_and_plan(
                &bench.alone.node.services.publisher,
                &case.native(),
                &PublishParameters::default(),
            )
            .unwrap();
            let object = &planned[0].parsed.object;
            let views = &planned[0].plan.views;
            let tree = AttributeTree::build(object, AttributeSeed::new([7; 32])).unwrap();
            assert_eq!(views.iter().map(|view| view.hubs.len()).sum::<usize>(), 2, "{}", case.event);
            for view in views {
                let payload = tree.view_attributes(&view.payload_filter_in(&MispSchema, object)).unwrap().to_bytes();
                let payload = String::from_utf8_lossy(&payload);
                assert!(!has_canary(&payload) && payload.contains(&case.control()), "seed {}: {}", seed(), case.event);
            }
            assert!(!planned[0].parsed.warnings.is_empty(), "the publisher is not told: {}", case.event);
        }
    }
}

/// Whether a MISP that stores this may pass a canary on.
fn passes_on_canary(value: &Value) -> bool {
    match value {
        Value::Object(fields) if fields.get("distribution").is_some_and(|level| level == "0") => false,
        // MISP stores no unknown field and takes proposals by another route; clusters without a level stay in its organisation.
        Value::Object(fields) => {
            let is_stored = |key: &str| !["x_ticket", "ShadowAttribute", "Galaxy"].contains(&key);
            fields.iter().any(|(key, field)| is_stored(key) && passes_on_canary(field))
        }
        Value::Array(members) => members.iter().any(passes_on_canary),
        other => other.as_str().is_some_and(has_canary),
    }
}

/// Publishes one event for each place, and returns their UUIDs and control values.
async fn publish_cases(bench: &Bench, restrictions: &[Value]) -> Vec<(String, String)> {
    let mut random = Random(seed());
    let mut published = Vec::new();
    let first = random.below(restrictions.len());
    for (place, restriction) in (0..PLACES).zip(restrictions.iter().cycle().skip(first)) {
        let case = Case::new(place, restriction, place, &mut random);
        bench.alone.node.control.publishing.publish(OPERATOR, case.native(), PublishQuery::default()).await.unwrap();
        published.push((case.event["uuid"].as_str().unwrap().to_owned(), case.control()));
    }
    published
}

/// Asks for everything in every format, and expects all control values and no canary.
pub(super) async fn assert_exports_are_clean(bench: &Bench, key: &str, published: &[(String, String)]) {
    let mut requests = Vec::new();
    for target in ["/events/index", "/feed/manifest.json", "/feed/hashes.csv", "/tags/index", "/galaxies/index"] {
        requests.push(("GET", target.to_owned(), Value::Null));
    }
    let complete = [
        "/intelmq/events?min_score=0",
        "/feeds/blocklist/text?min_score=0",
        "/feeds/blocklist/rpz?min_score=0",
        "/feeds/blocklist/suricata",
    ];
    requests.extend(complete.map(|target| ("GET", target.to_owned(), Value::Null)));
    requests.push(("GET", TAXII_OBJECTS.to_owned(), Value::Null));
    for (uuid, _) in published {
        requests.push(("GET", format!("{TAXII_OBJECTS}report--{uuid}/"), Value::Null));
        requests
            .extend([format!("/events/view/{uuid}"), format!("/feed/{uuid}.json")].map(|it| ("GET", it, Value::Null)));
    }
    for scope in ["events", "attributes", "objects"] {
        for format in ["json", "csv", "text", "suricata", "stix2"] {
            requests.push(("POST", format!("/{scope}/restSearch"), json!({ "returnFormat": format, "min_score": 0 })));
        }
    }
    for (method, target, body) in requests {
        let (parts, text) = bench.ask(key, method, &target, &body).await;
        assert!(!parts.status.is_server_error() && !has_canary(&text), "seed {}: {target} {body}: {text}", seed());
        if target == TAXII_OBJECTS || target == "/attributes/restSearch" || complete.contains(&target.as_str()) {
            assert!(published.iter().all(|(_, control)| text.contains(control)), "{body}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canary_is_in_no_export_and_the_own_misp_may_not_pass_it_on() {
    let bench = Bench::open().await;
    let published = publish_cases(&bench, &restrictions()).await;
    assert_exports_are_clean(&bench, &bench.account(AccountKind::Constituent, &[]), &published).await;
    let own = bench.account(AccountKind::Organisation, &[]);
    let mut seen = 0;
    for (uuid, _) in &published {
        let (_, text) = bench.ask(&own, "GET", &format!("/events/view/{uuid}"), &Value::Null).await;
        assert!(!passes_on_canary(&serde_json::from_str(&text).unwrap()), "seed {}: {text}", seed());
        seen += usize::from(has_canary(&text));
    }
    assert!(seen >= PLACES / 2, "the own organisation reads what is not TLP:RED");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_canary_is_in_no_export_for_the_own_organisation() {
    let bench = Bench::open().await;
    let published = publish_cases(&bench, &restrictions()[..1]).await;
    assert_exports_are_clean(&bench, &bench.account(AccountKind::Organisation, &["need to know"]), &published).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_note_of_an_advisory_is_in_no_export() {
    let bench = Bench::open().await;
    let advisory = include_bytes!("../../../../../testnet/samples/advisory.json").to_vec();
    let query = PublishQuery { media_type: Some("application/csaf+json".to_owned()), ..PublishQuery::default() };
    bench.alone.node.control.publishing.publish(OPERATOR, advisory, query).await.unwrap();
    let key = bench.account(AccountKind::Organisation, &[]);
    assert_exports_are_clean(&bench, &key, &[]).await;
    let files = ["/csaf/green/2026/excert-2026-0042.json", "/.well-known/csaf/green/csaf-feed-tlp-green.json"];
    for target in files.into_iter().chain(["/csaf/advisories?cve=CVE-2026-990042"]) {
        let (_, text) = bench.ask(&key, "GET", target, &Value::Null).await;
        assert!(text.contains("EXCERT-2026-0042") && !has_canary(&text), "{target}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_rule_is_in_no_rule_set_and_no_other_format() {
    let bench = Bench::open().await;
    let own = bench.account(AccountKind::Organisation, &["need to know"]);
    let samples = [
        ("yara", include_str!("../../../../../testnet/samples/rules.yar")),
        ("sigma", include_str!("../../../../../testnet/samples/rules.yml")),
    ];
    for (format, text) in samples {
        let published =
            bench.alone.node.control.publishing.publish(OPERATOR, text.into(), PublishQuery::default()).await;
        let uuid = published.unwrap().objects.remove(0).uuid;
        for target in [format!("/feeds/rules/{format}"), format!("/feeds/files/{uuid}"), format!("/events/view/{uuid}")]
        {
            let (_, answer) = bench.ask(&own, "GET", &target, &Value::Null).await;
            let has_green_rule = answer.contains("beacon.loader.example") || target.starts_with("/events/");
            assert!(has_green_rule && !has_canary(&answer), "{target}: {answer}");
        }
    }
}
