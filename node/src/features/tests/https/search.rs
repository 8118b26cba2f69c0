//! `restSearch`, block lists and rules: one normalisation, MISP's parameters and URLs, and PAP.

use super::*;

const EVENT: &str = "6b1c2d8e-0d3c-4a3d-9f5e-000000000001";
const OTHER: &str = "6b1c2d8e-0d3c-4a3d-9f5e-000000000002";

fn indicator(type_name: &str, value: impl Into<Value>) -> Value {
    json!({ "type": type_name, "category": "Network activity", "value": value.into(), "to_ids": true })
}

fn with(mut element: Value, key: &str, value: Value) -> Value {
    element[key] = value;
    element
}

fn tags(names: &[&str]) -> Value {
    names.iter().map(|name| json!({ "name": name })).collect()
}

/// An event that may go into block lists.
fn actionable(uuid: &str, attributes: Vec<Value>) -> Value {
    let event = with(event(uuid, "Indicators", "tlp:green"), "Tag", tags(&["tlp:green", "PAP:GREEN", "case:campaign"]));
    with(with(event, "timestamp", "1799000000".into()), "Attribute", attributes.into())
}

/// A hub with events, and the key of its own organisation.
struct Client {
    bench: Bench,
    key: String,
}

impl Client {
    async fn of(events: impl IntoIterator<Item = Value>) -> Self {
        let bench = Bench::open().await;
        for event in events {
            bench.publish(event).await;
        }
        Self { key: bench.account(AccountKind::Organisation, &["need to know"]), bench }
    }

    /// An account that writes gets the authors' timestamps, and not arrival times.
    fn with_authors_timestamps(self) -> Self {
        Self { key: self.bench.account(AccountKind::Organisation, &["need to know", "contributes"]), ..self }
    }

    async fn ask(&self, target: &str, body: &Value) -> (ResponseParts, String) {
        self.bench.ask(&self.key, if body.is_null() { "GET" } else { "POST" }, target, body).await
    }

    async fn text(&self, target: &str, body: Value) -> String {
        let (parts, text) = self.ask(target, &body).await;
        assert_eq!(parts.status, StatusCode::OK, "{target} {body}: {text}");
        text
    }

    async fn lines(&self, target: &str) -> Vec<String> {
        self.text(target, Value::Null).await.lines().map(str::to_owned).collect()
    }

    async fn json(&self, target: &str, body: Value) -> Value {
        serde_json::from_str(&self.text(target, body).await).unwrap()
    }

    /// The values of the attributes that a search finds.
    async fn values(&self, body: Value) -> Vec<String> {
        values_of(&self.json("/attributes/restSearch", body).await["response"])
    }
}

fn values_of(holder: &Value) -> Vec<String> {
    holder["Attribute"].as_array().unwrap().iter().map(|found| found["value"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_spelling_is_found_everywhere_and_exported_plain() {
    // Type, as stored, as searched, as exported.
    let rows = [
        ("ip-dst", json!("2001:0DB8:0000:0000:0000:0000:0000:00A1"), "2001:db8::a1", "2001:db8::a1"),
        ("ip-src", json!("2001:db8::a2"), "2001:DB8:0:0:0:0:0:A2", "2001:db8::a2"),
        ("ip-dst|port", json!("2001:db8:0::a3|8443"), "2001:0db8::a3", "2001:db8::a3|8443"),
        ("ip-dst", json!("198.51.100[.]4"), "198.51.100.4", "198.51.100.4"),
        ("domain", json!(" Padded.example.org "), "padded[.]example[.]org", "padded.example.org"),
        ("url", json!("hxxp://gate[.]example[.]org/In"), "http://gate.example.org/In", "http://gate.example.org/In"),
        (
            "domain|ip",
            json!("both[.]example.org|198.51.100.5"),
            "both.example.org|198.51.100[.]5",
            "both.example.org|198.51.100.5",
        ),
        ("port", json!(48_801), "48801", "48801"),
        ("AS", json!(64_501), "64501", "64501"),
    ];
    let mut attributes: Vec<Value> =
        rows.iter().map(|(type_name, stored, ..)| indicator(type_name, stored.clone())).collect();
    attributes.push(with(indicator("domain", "padded.example.org"), "Tag", tags(&["case:twice"])));
    let client = Client::of([actionable(EVENT, attributes)]).await;
    for (type_name, _, searched, _) in &rows {
        let found = client.values(json!({ "value": searched, "type": type_name, "tags": "!case:twice" })).await;
        assert_eq!(found.len(), 1, "restSearch {searched}");
        let order = cresset_control::search::ValueSearchRequest { values: vec![(*searched).to_owned()], limit: None };
        assert_eq!(
            client.bench.alone.node.control.search.search(order).unwrap().values[0].objects.len(),
            1,
            "search {searched}"
        );
        let found = client.json("/search", json!({ "value": searched })).await;
        assert_eq!(found["values"][0]["events"][0]["uuid"], EVENT, "/search {searched}");
    }
    let exported = rows.map(|(.., exported)| exported);
    assert_eq!(client.lines("/attributes/restSearch/text").await, exported, "each value once");
    let csv = client.lines("/attributes/restSearch/csv/requested_attributes:value/headerless:1/tags:!case:twice").await;
    assert_eq!(csv, exported);
    let rules = client.text("/attributes/restSearch/suricata", Value::Null).await;
    for plain in ["-> 2001:db8::a3 8443", "-> 198.51.100.4 any", "\".padded.example.org\"", "\"gate.example.org\""] {
        assert!(rules.contains(plain), "{plain}: {rules}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn block_lists_and_rules_hold_only_live_indicators() {
    let domain = |name: &str| indicator("domain", format!("{name}.example.org"));
    let attributes = vec![
        domain("live"),
        with(domain("context"), "to_ids", false.into()),
        with(domain("deleted"), "deleted", true.into()),
        indicator("ip-dst", "see the report"),
    ];
    let inside = with(domain("inside"), "object_relation", "domain".into());
    let object = json!([{ "name": "domain-ip", "deleted": true, "Attribute": [inside] }]);
    let client = Client::of([with(actionable(EVENT, attributes), "Object", object)]).await;
    for scope in ["events", "attributes"] {
        let (parts, list) = client.ask(&format!("/{scope}/restSearch/text"), &Value::Null).await;
        assert_eq!((list.as_str(), header(&parts, "x-skipped-elements-count")), ("live.example.org\n", "1"), "{scope}");
        let rules = client.lines(&format!("/{scope}/restSearch/suricata/headerless:1")).await;
        assert!(rules.len() == 3 && rules.iter().all(|rule| rule.contains("live.example.org")), "{rules:?}");
        let deleted = client.lines(&format!("/{scope}/restSearch/text/deleted:only")).await;
        assert_eq!(deleted, ["deleted.example.org", "inside.example.org"], "{scope}");
    }
    assert_eq!(client.values(json!({ "deleted": "only" })).await, ["deleted.example.org", "inside.example.org"]);
    assert!(client.values(json!({ "value": "inside.example.org" })).await.is_empty());
    assert_eq!(
        client.json("/search", json!({ "value": "inside.example.org" })).await["values"][0]["events"],
        json!([])
    );
    let event = &client.json("/events/restSearch", json!({ "deleted": "only" })).await["response"][0]["Event"];
    assert_eq!([values_of(event), values_of(&event["Object"][0])], [["deleted.example.org"], ["inside.example.org"]]);
    assert_eq!(client.lines("/attributes/restSearch/text/to_ids:0").await, ["context.example.org"]);
    for refused in ["to_ids:0", "deleted:only"] {
        let (parts, _) = client.ask(&format!("/attributes/restSearch/suricata/{refused}"), &Value::Null).await;
        assert_eq!(parts.status, StatusCode::BAD_REQUEST, "{refused}");
    }
}

fn tagged_events() -> [Value; 2] {
    let attributes = vec![
        with(indicator("domain", "a.example.org"), "Tag", tags(&["case:family=\"One/Two\""])),
        with(indicator("domain", "b.example.org"), "Tag", tags(&["case:score=9"])),
        with(indicator("ip-dst", "198.51.100.6"), "first_seen", "2026-09-01T00:00:00+00:00".into()),
        with(indicator("hostname", "c.example.org"), "to_ids", false.into()),
    ];
    let other = with(actionable(OTHER, vec![indicator("domain", "d.example.org")]), "timestamp", "1799000600".into());
    [actionable(EVENT, attributes), other]
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_work_as_in_misp() {
    let client = Client::of(tagged_events()).await;
    let [a, b, address, c, d] = ["a.example.org", "b.example.org", "198.51.100.6", "c.example.org", "d.example.org"];
    for (target, expected) in [
        ("/attributes/restSearch/returnFormat:text/tags:case:family=%22One%2FTwo%22".to_owned(), vec![a]),
        ("/attributes/restSearch/returnFormat:text/tags:case;score=9".to_owned(), vec![b]),
        ("/attributes/restSearch/text/a.example.org%7C%7Cd.example.org".to_owned(), vec![a, d]),
        ("/attributes/restSearch.json?returnFormat=text&type=ip-dst&type=hostname".to_owned(), vec![address]),
        ("/events/restSearch/text/null/ip-dst".to_owned(), vec![address]),
        ("/attributes/text/download/domain".to_owned(), vec![a, b, d]),
        ("/attributes/text/download/all/case;score=9".to_owned(), vec![b]),
        (format!("/attributes/text/download/all/false/{EVENT}/true"), vec![a, b, address, c]),
    ] {
        assert_eq!(client.lines(&target).await, expected, "{target}");
    }
    for (target, rows) in [("/events/restSearch/csv".to_owned(), 5), (format!("/events/csv/download/{EVENT}"), 3)] {
        let csv = client.lines(&target).await;
        assert!(csv[0].starts_with("uuid,event_id,") && csv.len() == rows + 1, "{target}: {csv:?}");
    }
    let rules = client.text(&format!("/events/nids/suricata/download/{OTHER}"), Value::Null).await;
    assert!(rules.contains(d) && !rules.contains(a), "{rules}");
    let bundle = client.text(&format!("/events/stix2/download/{OTHER}.json"), Value::Null).await;
    assert!(bundle.contains(d) && !bundle.contains(a), "{bundle}");
    let found = client.json("/events/restSearch/download/d.example.org", Value::Null).await;
    assert_eq!(found["response"][0]["Event"]["uuid"], OTHER);
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_are_honoured_or_refused() {
    let client = Client::of(tagged_events()).await.with_authors_timestamps();
    let [a, b, address, c, d] = ["a.example.org", "b.example.org", "198.51.100.6", "c.example.org", "d.example.org"];
    for (asked, expected) in [
        (json!({ "type": "ip-dst||hostname" }), vec![address, c]),
        (json!({ "uuid": OTHER }), vec![d]),
        (json!({ "first_seen": "2026-08-01" }), vec![address]),
        (json!({ "value": "score", "searchall": 1 }), vec![b]),
        (json!({ "order": "value desc", "limit": 2, "page": 2 }), vec![b, a]),
        (json!({ "order": "Event.timestamp desc", "limit": 2 }), vec![d, a]),
        (json!({ "page": 2 }), vec![]),
    ] {
        assert_eq!(client.values(asked.clone()).await, expected, "{asked}");
    }

    let asked = json!({ "value": b, "includeEventTags": 1, "includeEventUuid": 1, "includeContext": 1 });
    let found = &client.json("/attributes/restSearch", asked).await["response"]["Attribute"][0];
    let tag = |name: &str| found["Tag"].as_array().unwrap().iter().find(|tag| tag["name"] == name).unwrap();
    assert_eq!((&tag("case:campaign")["inherited"], tag("case:score=9").get("inherited")), (&json!(1), None));
    assert_eq!((&found["event_uuid"], &found["Event"]["Tag"][0]["name"]), (&json!(EVENT), &json!("tlp:green")));
    assert_eq!(client.values(json!({ "tags": tag("case:score=9")["id"] })).await, [b]);

    // These two filters remove attributes from the matching events.
    let asked = json!({ "eventid": EVENT, "to_ids": 1, "tags": { "NOT": ["case:score=9"] } });
    assert_eq!(values_of(&client.json("/events/restSearch", asked).await["response"][0]["Event"]), [a, address]);

    let index = client.json("/events/index", json!({ "sort": "timestamp", "direction": "desc", "desc": true })).await;
    assert_eq!([&index[0]["uuid"], &index[1]["uuid"]], [OTHER, EVENT]);
    let index = client.json("/events/index/searchattribute:d.exam", Value::Null).await;
    assert_eq!((index.as_array().unwrap().len(), &index[0]["uuid"]), (1, &json!(OTHER)));

    // What PyMISP sends with every search, and a MISP server with its pull rules.
    let defaults = json!({
        "returnFormat": "json", "withAttachments": 0, "metadata": 0, "enforceWarninglist": 0, "includeEventUuid": 0, "includeEventTags": 0,
        "sgReferenceOnly": 0, "includeContext": 0, "headerless": 0, "includeSightings": 0, "includeDecayScore": 0,
        "includeCorrelations": 0, "excludeDecayed": 0,
    });
    assert_eq!(client.values(defaults).await.len(), 5);
    let pull = json!({ "minimal": 1, "published": 1, "tag": ["case:campaign", "!x"], "org": "!a|!b", "type_attribute": ["!md5"] });
    assert_eq!(client.json("/events/index", pull).await.as_array().unwrap().len(), 2);

    for (target, asked, named) in [
        ("/attributes/restSearch", json!({ "tgas": "case:campaign" }), "`tgas`"),
        ("/attributes/restSearch", json!({ "attackGalaxy": 1 }), "`attackGalaxy`"),
        ("/attributes/restSearch", json!({ "to_ids": "perhaps" }), "`to_ids`"),
        ("/attributes/restSearch", json!({ "order": "colour" }), "`order`"),
        ("/attributes/restSearch", json!({ "tag": "a", "tags": "b" }), "`tag`"),
        ("/events/restSearch", json!({ "org.sector": "Energy" }), "`org.sector`"),
        ("/events/restSearch/csv", json!({ "requested_attributes": ["vaule"] }), "`requested_attributes`"),
        ("/events/index", json!({ "colour": "red" }), "`colour`"),
        ("/sightings/restSearch", json!({ "returnFormat": "csv" }), "`returnFormat`"),
    ] {
        let (parts, text) = client.ask(target, &asked).await;
        assert!(parts.status == StatusCode::BAD_REQUEST && text.contains(named), "{target} {asked}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_that_pap_empties_says_so_and_the_operator_can_set_a_default() {
    let from = |number: u8, creator: &str, labels: &[&str]| {
        let uuid = format!("6b1c2d8e-0d3c-4a3d-9f5e-0000000001{number:02}");
        let event = actionable(&uuid, vec![indicator("domain", format!("e{number}.example.org"))]);
        with(with(event, "Tag", tags(labels)), "Orgc", json!({ "name": creator }))
    };
    let mut client = Client::of([
        from(1, "CERT One", &["tlp:green"]),
        from(2, "CERT Two", &["tlp:green"]),
        from(3, "CERT One", &["tlp:green", "PAP:AMBER"]),
        from(4, "CERT One", &["tlp:green", "PAP:RED"]),
        from(5, "CERT Two", &["tlp:amber"]),
    ])
    .await;
    for format in ["text", "suricata"] {
        let (parts, text) = client.ask(&format!("/attributes/restSearch/{format}"), &Value::Null).await;
        assert_eq!((header(&parts, "x-withheld-by"), header(&parts, "x-result-count")), ("PAP", "0"));
        assert!(text.contains("default_pap") && text.lines().all(|line| line.starts_with('#')), "{text}");
    }
    // Nothing matches, or nothing that this account may read.
    let constituent = client.bench.account(AccountKind::Constituent, &[]);
    for (key, value) in [(&client.key, "e9"), (&constituent, "e5")] {
        let target = format!("/attributes/restSearch/text/{value}.example.org");
        let (parts, text) = client.bench.ask(key, "GET", &target, &Value::Null).await;
        assert!(text.is_empty() && !parts.headers.contains_key("x-withheld-by"), "{value}: {text}");
    }

    for (setting, expected) in [
        ("'cert one' = 'green'", vec!["e1.example.org"]),
        ("AT = 'green'\n'CERT One' = 'amber'", vec!["e2.example.org", "e5.example.org"]),
        ("'*' = 'clear'", vec!["e1.example.org", "e2.example.org", "e5.example.org"]),
    ] {
        let config = GatewayConfig { default_pap: toml::from_str(setting).unwrap(), ..GatewayConfig::default() };
        client.bench.router = client.bench.features(&config).build_router(None);
        assert_eq!(client.lines("/attributes/restSearch/text").await, expected, "{setting}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_event_is_exported_as_one_stix_report() {
    const ATTRIBUTES: usize = 5_000;
    let mut attributes: Vec<Value> =
        (0..ATTRIBUTES).map(|n| indicator("domain", format!("h{n}.example.org"))).collect();
    attributes[ATTRIBUTES - 1]["uuid"] = uuid(0).into();
    attributes[ATTRIBUTES - 1]["Tag"] = tags(&["tlp:amber"]);
    let client = Client::of([actionable(EVENT, attributes), actionable(OTHER, Vec::new())]).await;
    let bundle = client.json("/events/restSearch/stix2", Value::Null).await;
    let objects = bundle["objects"].as_array().unwrap();
    let of_type = |name: &str| objects.iter().filter(|object| object["type"] == name).collect::<Vec<_>>();
    let indicators = of_type("indicator");
    let reports = of_type("report");
    assert_eq!((indicators.len(), reports.len()), (ATTRIBUTES, 2));
    assert_eq!(reports[0]["object_refs"], indicators.iter().map(|object| object["id"].clone()).collect::<Value>());
    assert_eq!(reports[0]["granular_markings"][0]["selectors"], json!([format!("object_refs.[{}]", ATTRIBUTES - 1)]));
    let ids: BTreeSet<&str> = objects.iter().map(|object| object["id"].as_str().unwrap()).collect();
    assert_eq!(ids.len(), objects.len());
    let markings = indicators.iter().flat_map(|object| object["object_marking_refs"].as_array().unwrap());
    assert!(markings.into_iter().all(|marking| ids.contains(marking.as_str().unwrap())));
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_part_of_a_large_event_gives_the_results_of_reading_all() {
    let host = |n: u32| {
        let attribute = indicator("domain", format!("Host{n}[.]bad-actor.net"));
        let attribute = with(attribute, "uuid", format!("{n:08x}-0d3c-4a3d-9f5e-1f0a2b3c4d5e").into());
        match n % 10 {
            1 => with(attribute, "Tag", tags(&["tlp:red"])),
            2 => with(attribute, "Tag", tags(&["tlp:amber", "case:c2"])),
            3 => with(attribute, "to_ids", false.into()),
            4 => with(attribute, "deleted", true.into()),
            5 => with(attribute, "first_seen", "2099-01-01T00:00:00Z".into()),
            6 => with(attribute, "value", format!("host{n}.bad-actor.net").into()),
            _ => attribute,
        }
    };
    let object = |n: u32| json!({ "name": "domain-ip", "Attribute": [host(n), host(n + 2)] });
    let objects = json!([object(500), with(object(510), "deleted", true.into())]);
    let client = Client::of([with(actionable(EVENT, (0..300).map(host).collect()), "Object", objects)]).await;
    let client = client.with_authors_timestamps();
    for (n, count) in [(200, 1), (201, 0), (202, 1), (204, 0), (502, 1), (510, 0)] {
        let search =
            |value: String| client.json("/attributes/restSearch", json!({ "value": value, "includeContext": 1 }));
        let part = search(format!("host{n}.bad-actor.net")).await;
        assert_eq!(values_of(&part["response"]).len(), count, "{n}");
        for found in part["response"]["Attribute"].as_array().unwrap() {
            let id = found["id"].as_str().unwrap();
            let viewed = client.json(&format!("/attributes/view/{id}"), Value::Null).await;
            assert_eq!(viewed["Attribute"]["uuid"], found["uuid"]);
        }
        // A wildcard cannot use the index.
        assert_eq!(part, search(format!("host{n}.bad-actor.n%")).await);
    }
    assert_eq!(client.values(json!({ "uuid": EVENT })).await.len(), 242);

    // A filter by category makes the search render the event.
    let plain = json!({ "returnFormat": "text", "eventid": EVENT });
    let rendered =
        client.text("/attributes/restSearch", with(plain.clone(), "category", "Network activity".into())).await;
    assert_eq!(rendered.lines().count(), 182);
    assert_eq!(client.text("/attributes/restSearch", plain).await, rendered);
    let by_uuid = |uuid: &str| client.text("/attributes/restSearch", json!({ "returnFormat": "text", "uuid": uuid }));
    assert_eq!(by_uuid(EVENT).await, rendered);
    assert_eq!(by_uuid(host(7)["uuid"].as_str().unwrap()).await, "host7.bad-actor.net\n");
}
