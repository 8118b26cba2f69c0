//! Ranks, `OR`, parts of names, aliases and reported dates in the search.

use super::*;
use crate::reference::ReferenceStore;
use crate::reference::samples::{
    OWL_CLUSTER, build_attack_objects, build_bundle, build_galaxy, build_stix_object, entry_uuid,
};

const GREEN: &str = "tlp:green";

fn comment(text: &str) -> [Value; 1] {
    [attribute("host.example", text, &[])]
}

fn actor(name: &str) -> String {
    format!(r#"misp-galaxy:threat-actor="{name}""#)
}

fn dated(number: u8, title: &str, text: &str, date: &str) -> Value {
    json!({ "Event": {
        "uuid": uuid(number), "timestamp": "1790000000", "date": date, "info": title, "Tag": tags(&[GREEN]), "Attribute": comment(text),
    }})
}

async fn found(hub: &TestGateway, key: &str, request: Value) -> Vec<u8> {
    numbers(&page(hub, key, &request).await)
}

/// Publishes a STIX bundle as TLP:CLEAR, in a later second than the object before.
async fn publish_bundle(hub: &TestGateway, number: u8, objects: &[Value]) {
    let clear = |object: &Value| {
        let mut object = object.clone();
        object["object_marking_refs"] = json!(["marking-definition--613f2e26-407d-48c7-9eca-b8e91df99dc9"]);
        object
    };
    hub.hub.pass(2);
    hub.publish(STIX_MEDIA_TYPE, build_bundle(number, &Vec::from_iter(objects.iter().map(clear)))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn titles_and_actors_rank_before_descriptions_and_catalogues_are_the_last_resort() {
    let (hub, key) = start().await;
    publish(&hub, 1, "The Owl returns", &[GREEN], &comment("")).await;
    publish(&hub, 2, "New lures", &[GREEN, &actor("Marsh Owl")], &comment("")).await;
    publish(&hub, 3, "TinyOwl loader", &[GREEN], &comment("")).await;
    publish(&hub, 4, "Tagged", &[GREEN, "owl"], &comment("")).await;
    publish(&hub, 5, "Weekly notes", &[GREEN], &comment("Owl, owl and owl again")).await;
    publish_bundle(&hub, 6, &build_attack_objects()).await;

    let ranked = page(&hub, &key, &json!({ "text": "owl", "sort": "relevance" })).await;
    assert_eq!(numbers(&ranked), [1, 2, 3, 4, 5]);
    assert_eq!((&ranked["total"], &ranked["ranked_in_groups_of"]), (&json!(5), &Value::Null));
    assert_eq!(
        (&ranked["hits"][2]["snippet"]["before"], &ranked["hits"][2]["snippet"]["text"]),
        (&json!("Tiny"), &json!("Owl"))
    );
    assert_eq!(found(&hub, &key, json!({ "text": "owl" })).await, [5, 4, 3, 2, 1]);
    let catalogues = page(&hub, &key, &json!({ "text": "interpreter", "sort": "relevance" })).await;
    assert_eq!((numbers(&catalogues), &catalogues["only_catalogues"]), (vec![6], &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn or_finds_either_and_parts_of_names_match() {
    let (hub, key) = start().await;
    publish(&hub, 1, "DarkEgret and Stork", &[GREEN], &comment("")).await;
    publish(&hub, 2, "Notes", &[GREEN], &comment("An egret in the grey reeds")).await;
    publish(&hub, 3, "Loader", &[GREEN, r#"misp-galaxy:tool="NOTPLOVER""#], &comment("No regret about FastStork"))
        .await;
    let cases: [(&str, &[u8]); 8] = [
        ("egret", &[1, 2]),
        ("\"egret\"", &[2]),
        ("plover", &[3]),
        ("stork", &[1]),
        ("stork OR loader", &[3, 1]),
        ("egret OR stork OR loader", &[1, 3, 2]),
        ("egret (\"grey reeds\" OR loader)", &[2]),
        ("\"reeds grey\" OR nothing", &[]),
    ];
    for (text, expected) in cases {
        assert_eq!(found(&hub, &key, json!({ "text": text, "sort": "relevance" })).await, expected, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ranked_pages_reach_every_hit_once_and_hidden_objects_change_no_byte() {
    let (hub, _) = start().await;
    let key = hub.account_of("Grid", AccountKind::Constituent, &[]);
    // The oldest objects match best, and there are more of each kind than are ranked together.
    let titled = (0..110).map(|number| dated(number, "Heron", "", "2020-01-01"));
    hub.publish(MISP_MEDIA_TYPE, Value::from_iter(titled).to_string()).await;
    hub.hub.pass(2);
    let mentioning = (110..230).map(|number| dated(number, "Notes", "A heron", "2024-01-01"));
    hub.publish(MISP_MEDIA_TYPE, Value::from_iter(mentioning).to_string()).await;
    let pages = async |limit: usize| {
        let mut request = json!({ "text": "heron", "sort": "relevance", "limit": limit });
        let mut pages = Vec::new();
        while pages.is_empty() || !request["cursor"].is_null() {
            let page = page(&hub, &key, &request).await;
            request["cursor"] = page["next"].clone();
            pages.push(page);
        }
        pages
    };
    let before = pages(70).await;
    assert_eq!((&before[0]["total"], &before[0]["ranked_in_groups_of"]), (&Value::Null, &json!(100)));
    let expected = Vec::from_iter((0..110).rev().chain((110..230).rev()));
    for listed in [&before, &pages(50).await, &pages(1_000).await] {
        assert_eq!(Vec::from_iter(listed.iter().flat_map(numbers)), expected);
    }
    publish(&hub, 240, "Heron", &["tlp:amber"], &comment("")).await;
    assert_eq!(pages(70).await, before);
    let other_order = ask(&hub, &key, OBJECTS, &json!({ "text": "heron", "cursor": before[0]["next"] })).await;
    assert_eq!(other_order.status, StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_unit_raises_no_rank() {
    let (hub, _) = start().await;
    let key = hub.account_of("Grid", AccountKind::Constituent, &[]);
    let hidden = json!({ "type": "threat-actor", "category": "Attribution", "value": "Velvet Heron", "Tag": tags(&["tlp:amber"]) });
    publish(&hub, 1, "First", &[GREEN], &[attribute("host.example", "A heron", &[]), hidden]).await;
    publish(&hub, 2, "Second", &[GREEN], &comment("A heron")).await;
    let request = json!({ "text": "heron", "sort": "relevance" });
    assert_eq!(found(&hub, &key, request.clone()).await, [2, 1]);
    assert_eq!(found(&hub, &hub.account(AccountKind::Person, &[]), request).await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_found_under_every_alias_and_with_its_sub_techniques() {
    let (hub, key) = start().await;
    let technique = |name: &str| format!(r#"misp-galaxy:mitre-attack-pattern="{name}""#);
    publish(&hub, 1, "First", &[GREEN, &actor("Sedge"), &technique("Shell - T1686")], &comment("")).await;
    publish(&hub, 2, "Second", &[GREEN, &actor("Wading Ursa"), &technique("Shell - T1601.001")], &comment("")).await;
    publish(&hub, 3, "Third", &[GREEN, &actor("Marsh Owl Group"), &technique("Interpreter - T1601")], &comment(""))
        .await;
    let renamed = json!({ "Event": {
        "uuid": uuid(4), "timestamp": "1790000000", "info": "Fourth", "Tag": tags(&[GREEN]),
        "Galaxy": [{ "type": "threat-actor", "GalaxyCluster": [{ "uuid": entry_uuid(OWL_CLUSTER), "type": "threat-actor", "value": "Bog Bird" }] }],
    }});
    hub.hub.pass(2);
    hub.publish(MISP_MEDIA_TYPE, renamed.to_string()).await;
    let converted = json!({ "x_misp_type": "threat-actor", "x_misp_value": "UAT9001" });
    publish_bundle(&hub, 5, &[build_stix_object("x-misp-attribute", 200, &converted)]).await;
    publish_bundle(&hub, 6, &build_attack_objects()).await;
    // The catalogues come last, because they must need no new index.
    let store = ReferenceStore::new(&hub.context);
    store.import(build_galaxy(1).to_string().as_bytes(), false).unwrap();
    store.import(build_bundle(1, &build_attack_objects()).as_bytes(), false).unwrap();

    let cases: [(&str, &[u8]); 9] = [
        ("actor:APT91", &[2, 1]),
        ("actor:Grey Heron", &[2, 1]),
        ("actor:G9001", &[2, 1]),
        ("actor:Marsh Owl", &[4, 3]),
        ("actor:Wet Steppe", &[]),
        ("actor:UAT9001", &[5]),
        ("technique:T1601", &[3, 2, 1]),
        ("technique:T1601.001", &[2, 1]),
        ("technique:T1686", &[2, 1]),
    ];
    for (topic, expected) in cases {
        assert_eq!(found(&hub, &key, json!({ "topics": [topic] })).await, expected, "{topic}");
    }
    let by_word = page(&hub, &key, &json!({ "text": "APT91", "sort": "relevance" })).await;
    assert_eq!((numbers(&by_word), &by_word["hits"][1]["snippet"]["text"]), (vec![2, 1], &json!("Sedge")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authors_date_selects_and_breaks_ties() {
    let (hub, key) = start().await;
    for (number, date) in [(1, "2019-01-01"), (2, "2018-12-31"), (3, "2017-04-18")] {
        hub.hub.pass(2);
        hub.publish(MISP_MEDIA_TYPE, dated(number, "Heron", "", date).to_string()).await;
    }
    let named = build_stix_object("campaign", 202, &json!({ "name": "Stork" }));
    let fields = json!({ "name": "Stork", "published": "2018-06-01T00:00:00Z", "labels": ["threat-report"], "object_refs": [named["id"]] });
    publish_bundle(&hub, 4, &[build_stix_object("report", 201, &fields), named]).await;
    let in_2018 = page(&hub, &key, &json!({ "reported_since": "2018", "reported_until": "2018" })).await;
    let dates =
        Vec::from_iter(in_2018["hits"].as_array().unwrap().iter().map(|hit| hit["object"]["reported_at"].clone()));
    assert_eq!(dates, [1_527_811_200, 1_546_214_400]);
    assert_eq!(found(&hub, &key, json!({ "text": "heron", "reported_until": "2018-12-30" })).await, [3]);
    assert_eq!(found(&hub, &key, json!({ "text": "heron", "sort": "relevance" })).await, [1, 2, 3]);
    assert!(found(&hub, &key, json!({ "since": "2018", "until": "2018" })).await.is_empty());
    let swapped = ask(&hub, &key, OBJECTS, &json!({ "reported_since": "2019", "reported_until": "2018" })).await;
    assert!(swapped.text().contains("before `reported_since`"), "{}", swapped.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn words_are_found_anywhere_in_a_large_event() {
    let (hub, key) = start().await;
    let attributes = Vec::from_iter((0..2_000).map(|number| {
        let comment = match number {
            700 => "Heron loader",
            1_999 => "Kestrel relay",
            _ => "Landing page",
        };
        attribute(&format!("host{number}.example"), comment, &[])
    }));
    publish(&hub, 1, "Weekly phishing", &[GREEN, "osprey"], &attributes).await;
    for sort in ["newest", "relevance"] {
        for (text, field, spelling) in [
            ("phishing", "title", "phishing"),
            ("osprey", "tag", "osprey"),
            ("landing", "description", "Landing"),
            ("heron", "description", "Heron"),
            ("kestrel", "description", "Kestrel"),
        ] {
            let hit = &page(&hub, &key, &json!({ "text": text, "sort": sort })).await["hits"][0];
            assert_eq!((&hit["snippet"]["field"], &hit["snippet"]["text"]), (&json!(field), &json!(spelling)));
            assert_eq!(hit["object"]["title"], "Weekly phishing");
            assert_eq!(hit["object"]["organisation"], "Grid SOC");
        }
        assert_eq!(found(&hub, &key, json!({ "text": "landing heron kestrel", "sort": sort })).await, [1]);
        assert!(found(&hub, &key, json!({ "text": "\"landing relay\"", "sort": sort })).await.is_empty());
    }
}
