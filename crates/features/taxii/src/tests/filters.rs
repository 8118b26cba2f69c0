//! The match fields of the interoperability document.

use super::*;

const MALWARE: &str = "malware--8e2e2d2b-17d4-4cbf-938f-000000000011";
const RELATIONSHIP: &str = "relationship--8e2e2d2b-17d4-4cbf-938f-000000000012";
const FILE: &str = "file--8e2e2d2b-17d4-4cbf-938f-000000000013";
const MD5: &str = "6f5902ac237024bdd0c176cb93063dc4";

fn with(mut object: Value, properties: Value) -> Value {
    object.as_object_mut().unwrap().extend(properties.as_object().unwrap().clone());
    object
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_match_field_selects_its_objects() {
    let bench = Bench::start().await;
    let common =
        json!({ "spec_version": "2.1", "created": day(1), "modified": day(1), "object_marking_refs": [GREEN] });
    let references = json!([{ "source_name": "capec", "external_id": "CAPEC-163" }]);
    let malware = json!({ "type": "malware", "id": MALWARE, "name": "Loader, stage 2", "is_family": true, "external_references": references });
    let relationship = json!({
        "type": "relationship", "id": RELATIONSHIP, "relationship_type": "indicates", "source_ref": id(1), "target_ref": MALWARE,
    });
    let objects = [
        with(
            indicator(1, GREEN),
            json!({ "confidence": 90, "labels": ["phishing", "campaign"], "valid_until": day(9) }),
        ),
        with(version(2, 5, AMBER), json!({ "confidence": 40 })),
        with(indicator(3, GREEN), json!({ "revoked": true })),
        with(common.clone(), malware),
        with(common, relationship),
        json!({ "type": "file", "spec_version": "2.1", "id": FILE, "hashes": { "MD5": MD5 }, "object_marking_refs": [GREEN] }),
    ];
    bench.add(&objects).await;
    let only = |id: &str| vec![id.to_owned()];
    for (query, expected) in [
        ("match[tlp]=amber".to_owned(), ids([2])),
        ("match[tlp]=white,green&match[type]=indicator".to_owned(), ids([1, 3])),
        ("match[tlp]=white,amber+strict".to_owned(), ids([])),
        ("match[confidence]=40,41".to_owned(), ids([2])),
        ("match[confidence-gte]=90,95".to_owned(), ids([1])),
        ("match[confidence-gte]=10&match[confidence-lte]=89".to_owned(), ids([2])),
        ("match[revoked]=true".to_owned(), ids([3])),
        ("match[revoked]=false&match[type]=indicator".to_owned(), ids([1, 2])),
        ("match[labels]=Phishing".to_owned(), ids([1])),
        ("match[name]=Loader%2C%20stage%202".to_owned(), only(MALWARE)),
        ("match[external_id]=CAPEC-163".to_owned(), only(MALWARE)),
        (format!("match[MD5]={}", MD5.to_uppercase()), only(FILE)),
        (format!("match[relationships-all]={MALWARE}"), only(RELATIONSHIP)),
        (format!("match[modified-gte]={}", day(5)), ids([2])),
        (format!("match[valid_until-gte]={}", day(10)), ids([2, 3])),
        (format!("match[valid_from-lte]={}&match[revoked]=false", day(1)), ids([1, 2])),
    ] {
        for resource in ["objects", "manifest"] {
            let mut found = column(&bench.get(&bench.writer, &format!("{resource}/?{query}")).await["objects"], "id");
            found.sort();
            assert_eq!(found, expected, "{resource}: {query}");
        }
    }
    assert_eq!(bench.indicators(&bench.reader, "match[confidence]=40").await, ids([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_does_not_bring_back_a_superseded_version() {
    let bench = Bench::start().await;
    bench.add(&[with(indicator(1, GREEN), json!({ "confidence": 90 }))]).await;
    bench.add(&[with(version(1, 2, GREEN), json!({ "confidence": 10 }))]).await;
    assert_eq!(bench.indicators(&bench.reader, "match[confidence-gte]=50").await, ids([]));
    assert_eq!(bench.indicators(&bench.reader, "match[confidence-gte]=50&match[version]=all").await, ids([1]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_value_is_refused_and_an_unknown_field_is_ignored() {
    let bench = Bench::start().await;
    for field in ["colour", "name-gte"] {
        let reply = bench.hub.get(&bench.reader, &format!("{ALL}/objects/?match[{field}]=a")).await;
        assert_eq!(reply.status, 200, "{field}");
    }
    for (field, value) in [("tlp", "purple"), ("confidence", "high"), ("revoked", "1")] {
        let reply = bench.hub.get(&bench.reader, &format!("{ALL}/objects/?match[{field}]={value}")).await;
        assert_eq!(reply.status, 400, "{field}");
        assert!(reply.text().contains(&format!("`match[{field}]`")), "{}", reply.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_rules_out_no_object_that_matches_a_type_or_value() {
    let bench = Bench::start().await;
    let values = [
        ("AS", "64500"),
        ("domain", "Evil.example"),
        ("email-src", "boss@evil.example"),
        ("md5", MD5),
        ("ip-dst", "203.0.113.9"),
        ("ip-dst", "2001:DB8::0:9"),
        ("mutex", "lock"),
        ("url", "https://evil.example/Login"),
        ("regkey", "HKEY_USERS\\x"),
        ("text", "x"),
    ];
    let mut attributes =
        Vec::from_iter(values.map(
            |(kind, value)| json!({ "type": kind, "category": "Network activity", "value": value, "to_ids": false }),
        ));
    attributes.push(json!({ "type": "domain", "value": "worse.example", "to_ids": true }));
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x",
        "Tag": [{ "name": "tlp:green" }], "Attribute": attributes,
    } });
    bench.hub.publish(cresset_interop::misp::MISP_MEDIA_TYPE, event.to_string()).await;
    let observable = |kind: &str, value: &str| {
        json!({
            "type": kind, "spec_version": "2.1", "id": FILE.replace("file", kind), "value": value, "object_marking_refs": [GREEN],
        })
    };
    bench.add(&[observable("domain-name", "evil.example")]).await;
    bench.add(&[observable("x-ticket", "a17")]).await;

    let all = bench.get(&bench.writer, "objects/").await;
    let all = all["objects"].as_array().unwrap();
    assert!(all.len() > values.len());
    for object in all {
        let kind = format!("match[type]={}", object["type"].as_str().unwrap());
        let value = object["value"].as_str().map(|value| format!("match[value]={value}"));
        let both = value.as_ref().map(|value| format!("{kind}&{value}"));
        for query in [Some(kind), value, both].into_iter().flatten() {
            let found = bench.get(&bench.writer, &format!("objects/?{query}")).await;
            assert!(column(&found["objects"], "id").iter().any(|id| object["id"] == *id), "{query}");
        }
    }
    for query in ["match[type]=malware", "match[value]=absent.example"] {
        assert_eq!(bench.get(&bench.writer, &format!("objects/?{query}")).await, json!({ "more": false }));
    }
}
