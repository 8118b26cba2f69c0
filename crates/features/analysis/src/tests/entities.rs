//! Catalogues, copied text and the identity of actors and techniques, in searches, profiles and pages.

use cresset_ui::fixture::Browser;
use cresset_ui::{ConsoleSite, Layout, Pivot};

use super::*;
use crate::reference::ReferenceStore;
use crate::reference::samples::{
    OWL_CLUSTER, build_attack_objects, build_bundle, build_galaxy, build_stix_object, build_technique, entry_uuid,
};

fn load(hub: &TestGateway) {
    let store = ReferenceStore::new(&hub.context);
    store.import(build_bundle(1, &build_attack_objects()).as_bytes(), false).unwrap();
    store.import(build_galaxy(7).to_string().as_bytes(), false).unwrap();
}

/// Publishes a TLP:GREEN bundle. With a title, it is a report about its objects.
async fn publish_stix(hub: &TestGateway, number: u8, title: Option<&str>, mut objects: Vec<Value>) {
    let listed = Vec::from_iter(objects.iter().map(|object| object["id"].clone()));
    let report = json!({ "name": title, "published": "2021-05-06T00:00:00Z", "labels": ["threat-report"], "object_refs": listed });
    objects.extend(title.map(|_| build_stix_object("report", 200 + number, &report)));
    for object in &mut objects {
        object["object_marking_refs"] = json!(["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"]);
    }
    hub.hub.pass(2);
    hub.publish(STIX_MEDIA_TYPE, build_bundle(number, &objects)).await;
}

async fn publish_about(hub: &TestGateway, number: u8, galaxy: &str, name: &str) {
    publish(hub, number, "Wave", &["tlp:green", &format!(r#"misp-galaxy:{galaxy}="{name}""#)], &[]).await;
}

async fn found(hub: &TestGateway, key: &str, topic: &str) -> Vec<u8> {
    let mut found = numbers(&page(hub, key, &json!({ "topics": [topic] })).await);
    found.sort_unstable();
    found
}

async fn profile(hub: &TestGateway, key: &str, request: Value) -> Value {
    let reply = ask(hub, key, "/search/profile", &request).await;
    assert_eq!(reply.status, StatusCode::OK, "{request}: {}", reply.text());
    reply.json()
}

fn column<'v>(list: &'v Value, key: &str) -> Vec<&'v str> {
    list.as_array().unwrap().iter().map(|row| row[key].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_alias_finds_an_actors_reports_and_a_shared_alias_offers_both() {
    let (hub, key) = start().await;
    publish_about(&hub, 1, "threat-actor", "Sedge").await;
    publish_stix(
        &hub,
        2,
        Some("Playbook"),
        vec![build_stix_object("intrusion-set", 60, &json!({ "name": "Wading Ursa" }))],
    )
    .await;
    publish(&hub, 3, "Only tagged", &["tlp:green", "Grey Heron"], &[]).await;
    publish_about(&hub, 4, "threat-actor", "Wet Steppe").await;
    publish_about(&hub, 5, "threat-actor", "Marsh Owl Group").await;
    let renamed = build_stix_object("threat-actor", OWL_CLUSTER, &json!({ "name": "Old Owl", "labels": ["spy"] }));
    publish_stix(&hub, 6, Some("Renamed since"), vec![renamed]).await;
    publish_about(&hub, 7, "threat-actor", "Heron Finance").await;
    let claimed = build_stix_object("intrusion-set", 61, &json!({ "name": "Reed Cat", "aliases": ["Lone Crane"] }));
    publish_stix(&hub, 8, Some("Own alias"), vec![claimed]).await;
    publish_about(&hub, 9, "threat-actor", "Crane Panda").await;
    publish(&hub, 10, "Guess", &["tlp:green"], &[attribute("guess.example", "Is it APT91?", &[])]).await;
    publish(&hub, 12, "Operation Minor strikes again", &["tlp:green"], &[]).await;
    publish(&hub, 13, "Sedge grows by the river", &["tlp:green"], &[]).await;

    assert_eq!(found(&hub, &key, "actor:Marsh Owl").await, [5]);
    let unknown = profile(&hub, &key, json!({ "topic": "actor:APT91" })).await;
    assert!(unknown["entity"]["notice"].as_str().unwrap().contains("cresset reference import"));
    // Objects are not indexed again when a catalogue arrives.
    load(&hub);
    let cases: [(&str, &[u8]); 9] = [
        ("actor:APT93", &[12]),
        ("actor:APT91", &[1, 2, 3]),
        ("actor:sedge", &[1, 2, 3]),
        ("actor:G9001", &[1, 2, 3]),
        ("actor:Marsh Owl", &[5, 6]),
        ("actor:Wet Steppe", &[4]),
        ("actor:Heron Finance", &[7]),
        ("actor:Lone Crane", &[8, 9]),
        ("actor:Reed Cat", &[8]),
    ];
    for (topic, expected) in cases {
        assert_eq!(found(&hub, &key, topic).await, expected, "{topic}");
    }

    for text in ["wading ursa", "\"wading ursa\""] {
        let hits = numbers(&page(&hub, &key, &json!({ "text": text, "sort": "oldest" })).await);
        assert_eq!(hits, [1, 2, 3], "{text}");
    }
    assert_eq!(numbers(&page(&hub, &key, &json!({ "text": "only grey heron", "sort": "relevance" })).await), [3]);

    let request = json!({ "topic": "actor:Sedge" });
    let heron = profile(&hub, &key, request.clone()).await;
    assert_eq!((&heron["name"], &heron["entity"]["id"]), (&json!("APT91"), &json!("G9001")));
    let spellings = json!({ uuid(1): ["Sedge"], uuid(2): ["Wading Ursa"], uuid(3): ["Grey Heron"] });
    assert_eq!((&heron["entity"]["spellings"], &heron["seen_with_topics"]), (&spellings, &json!([])));
    assert_eq!(heron["reporters"][0]["first"], 1_620_259_200);
    assert_eq!(column(&heron["entity"]["mentioned_in"], "title"), ["Guess"]);
    let offer = page(&hub, &key, &json!({ "topics": ["actor:Wet Steppe"] })).await["ambiguous"][0].take();
    assert!(offer.as_str().unwrap().starts_with("Wet Steppe can mean APT91 or Marsh Owl."));
    let shared = profile(&hub, &key, json!({ "topic": "actor:Wet Steppe" })).await;
    assert_eq!(shared["entity"]["candidates"], json!(["actor:APT91", "actor:Marsh Owl"]));

    publish(&hub, 11, "APT91 again", &["tlp:red", r#"misp-galaxy:threat-actor="Sedge""#], &[]).await;
    assert_eq!(profile(&hub, &key, request).await, heron);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_is_found_in_titles_and_tags_however_they_spell_it_and_across_two_clusters() {
    let (hub, key) = start().await;
    let clusters = json!([
        { "value": "APT91" }, { "value": "Grey Heron", "meta": { "synonyms": ["Ardeola"] } },
        { "value": "Egretta Group" }, { "value": "Silence", "meta": { "synonyms": ["APT93"] } },
        { "value": "Glass Tribe" },
    ]);
    let galaxy = json!({ "type": "threat-actor", "uuid": entry_uuid(50), "version": 1, "values": clusters });
    let store = ReferenceStore::new(&hub.context);
    store.import(build_bundle(1, &build_attack_objects()).as_bytes(), false).unwrap();
    store.import(galaxy.to_string().as_bytes(), false).unwrap();
    for (number, title, tag) in [
        (1, "OSINT - Ardeola update", "osint"),
        (2, "Wave", "APT-91"),
        (3, "Wave", "vendor:threat-actor=Grey Heron"),
        (4, "Egretta's new loader", "osint"),
        (5, "Wave", "egretta"),
        (6, "Breaking the silence", "osint"),
        (7, "Silence group robs banks", "osint"),
        (8, "Wave", "actor:APT93"),
        (9, "A new stealer from GlassTribe", "osint"),
    ] {
        publish(&hub, number, title, &["tlp:green", tag], &[]).await;
    }
    let cases: [(&str, &[u8]); 4] = [
        ("actor:APT91", &[1, 2, 3]),
        ("actor:Egretta", &[4, 5]),
        ("actor:Silence", &[7]),
        ("actor:Glass Tribe", &[8, 9]),
    ];
    for (topic, expected) in cases {
        assert_eq!(found(&hub, &key, topic).await, expected, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_technique_includes_its_sub_techniques_and_former_ids() {
    let (hub, key) = start().await;
    for (number, name) in [(1, "Interpreter - T1601"), (2, "Shell - T1601.001"), (3, "Shell - T1686")] {
        publish_about(&hub, number, "mitre-attack-pattern", name).await;
    }
    assert_eq!(found(&hub, &key, "technique:T1601").await, [1, 2]);
    load(&hub);
    assert_eq!(found(&hub, &key, "technique:T1601").await, [1, 2, 3]);
    for id in ["technique:T1601.001", "technique:T1686"] {
        assert_eq!(found(&hub, &key, id).await, [2, 3]);
    }
    let entity = profile(&hub, &key, json!({ "value": "T1686" })).await["entity"].take();
    let facts = json!([entity["topic"], entity["former_ids"], entity["parent"], entity["used_by"]]);
    assert_eq!(
        facts,
        json!(["technique:T1601.001 Shell", ["T1686"], "technique:T1601 Interpreter", ["actor:Marsh Owl"]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_converted_attribute_names_an_actor_and_a_cve_does_not() {
    let (hub, key) = start().await;
    let converted =
        build_stix_object("x-misp-attribute", 60, &json!({ "x_misp_type": "threat-actor", "x_misp_value": "UAT9000" }));
    let flaw = build_stix_object("intrusion-set", 61, &json!({ "name": "CVE-2022-90002" }));
    publish_stix(&hub, 1, Some("Converted"), vec![converted, flaw]).await;
    assert_eq!(found(&hub, &key, "actor:UAT9000").await, [1]);
    assert!(found(&hub, &key, "actor:CVE-2022-90002").await.is_empty());
    assert_eq!(found(&hub, &key, "vulnerability:CVE-2022-90002").await, [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_published_catalogue_and_copied_descriptions_report_nothing() {
    let (hub, key) = start().await;
    let actor =
        build_stix_object("intrusion-set", 60, &json!({ "name": "APT91", "description": "Calls lure.example." }));
    publish_stix(&hub, 1, Some("Report"), vec![actor, build_technique(10, "T1601", "Interpreter", "execution")]).await;
    publish_stix(&hub, 2, None, build_attack_objects()).await;
    publish_stix(&hub, 3, None, vec![build_technique(40, "T1640", "Part", "execution")]).await;

    for request in [json!({ "topic": "actor:APT91" }), json!({ "name": "APT91" }), json!({ "value": "lure.example" })] {
        let answer = profile(&hub, &key, request).await;
        assert_eq!(column(&answer["objects"], "title"), ["Report"]);
        assert_eq!(column(&answer["seen_with_topics"], "name").last(), Some(&"T1601 Interpreter"));
        assert!(answer["seen_with_topics"].as_array().unwrap().len() <= 2, "{answer}");
    }
    for value in ["CVE-2014-90001", "docs.example", "T1690", "T1640"] {
        assert_eq!(profile(&hub, &key, json!({ "value": value })).await["verdict"], "unknown", "{value}");
    }
    assert_eq!(profile(&hub, &key, json!({ "name": "Relays" })).await["verdict"], "unknown");
    assert!(numbers(&page(&hub, &key, &json!({ "text": "relays" })).await).contains(&1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authors_own_entries_and_advice_are_not_taken_for_a_catalogue() {
    let (hub, key) = start().await;
    let tactic = build_stix_object("x-mitre-tactic", 5, &json!({ "name": "Execution" }));
    let advice =
        build_stix_object("course-of-action", 62, &json!({ "name": "Block", "description": "Block 203.0.113.7." }));
    publish_stix(
        &hub,
        1,
        None,
        vec![tactic, build_stix_object("intrusion-set", 60, &json!({ "name": "Reed Cat" })), advice],
    )
    .await;
    assert_eq!(found(&hub, &key, "actor:Reed Cat").await, [1]);
    assert_eq!(numbers(&page(&hub, &key, &json!({ "text": "203.0.113.7" })).await), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn inheriting_a_copyright_notice_is_not_called_a_restriction() {
    let (hub, _) = start().await;
    let green = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
    let copyright = "marking-definition--fa42a846-8d90-4e51-bc29-71d5b4802168";
    let amber = "marking-definition--f88d31f6-486f-44da-b317-01333bde0b82";
    for (number, markings, is_restricted) in [(1, json!([green, copyright]), false), (2, json!([amber]), true)] {
        let group = |offset: u8, name: &str, markings: &Value| {
            let description = format!("See docs{number}.example.");
            let fields = json!({ "name": name, "description": description, "object_marking_refs": markings });
            build_stix_object("intrusion-set", 10 * number + offset, &fields)
        };
        let document = build_bundle(number, &[group(1, "APT91", &markings), group(2, "Reed Cat", &json!([green]))]);
        let warnings = hub.publish(STIX_MEDIA_TYPE, document).await.objects.remove(0).warnings;
        assert_eq!(!warnings.is_empty(), is_restricted, "{warnings:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tags_of_a_clusters_relation_are_read_as_tags() {
    let (hub, key) = start().await;
    for (number, tag) in [(1, r#"estimative-language:likelihood-probability="likely""#), (2, "tlp:amber")] {
        let link =
            json!({ "id": "1", "galaxy_cluster_relation_id": "2", "tag_id": "3", "Tag": { "id": "3", "name": tag } });
        let relation = json!({ "referenced_galaxy_cluster_uuid": entry_uuid(1), "GalaxyClusterRelationTag": [link] });
        let cluster = json!({ "type": "threat-actor", "value": "Sedge", "GalaxyClusterRelation": [relation] });
        let event = json!({ "Event": {
            "uuid": uuid(number), "timestamp": "1790000000", "info": "Wave", "Tag": tags(&["tlp:clear"]), "distribution": "3",
            "Galaxy": [{ "name": "Threat Actor", "GalaxyCluster": [cluster] }],
        }});
        hub.hub.pass(2);
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    }
    let answer = profile(&hub, &key, json!({ "topic": "actor:Sedge" })).await;
    assert_eq!(column(&answer["objects"], "tlp"), ["TLP:AMBER", "TLP:CLEAR"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_has_one_page_with_a_matrix_that_exports_as_a_layer() {
    let (hub, key) = start().await;
    load(&hub);
    let labels = ["tlp:amber", "actor:Marsh Owl Group", "technique:T1686", "technique:T1601", "technique:T1699 Novel"];
    publish(&hub, 1, "Wave", &labels, &[]).await;
    let entity = profile(&hub, &key, json!({ "topic": "actor:G9002" })).await["entity"].take();
    assert_eq!(column(&entity["catalogue_techniques"], "id").len(), 15);
    assert_eq!(column(&entity["reported_techniques"], "id"), ["T1601", "T1601.001", "T1699"]);
    assert_eq!(column(&entity["tactics"], "name"), ["Initial Access", "Execution"]);

    let layer = ask(&hub, &key, "/search/layer", &json!({ "topic": "actor:G9002" })).await.json();
    assert_eq!(
        (&layer["domain"], column(&layer["techniques"], "techniqueID").len()),
        (&json!("enterprise-attack"), 17)
    );
    assert_eq!(
        (&layer["techniques"][0]["techniqueID"], &layer["techniques"][0]["score"]),
        (&json!("T1601.001"), &json!(1))
    );
    assert!(layer["description"].as_str().unwrap().starts_with("TLP:AMBER"));
    for wrong in [json!({ "topic": "technique:T1601" }), json!({ "topic": "actor:G9002", "domain": "ics-attack" })] {
        assert_eq!(ask(&hub, &key, "/search/layer", &wrong).await.status, StatusCode::BAD_REQUEST);
    }

    let browser = Browser::for_feature(&hub, Arc::new(AnalysisGateway::new(&hub.context)), &[]);
    let links = ConsoleSite::new(&hub.context, None, Layout::default()).pivots;
    let address = links.encode_url(&Pivot::Topic("actor:Marsh Owl".to_owned()));
    for old in [Pivot::Topic("actor:Marsh Owl Group".to_owned()), Pivot::Name("marsh owl".to_owned())] {
        assert_eq!(browser.get(&links.encode_url(&old)).await.header("location"), address);
    }
    let html = browser.get(&address).await.text() + &browser.get(&format!("{address}/related")).await.text();
    for text in ["G9002", "as Marsh Owl Group", "Initial Access", "Tactic unknown", "15 techniques in catalogues"] {
        assert!(html.contains(text), "{text}");
    }
    assert_eq!(browser.get(&format!("{address}/layer?domain=enterprise-attack")).await.json(), layer);
}
