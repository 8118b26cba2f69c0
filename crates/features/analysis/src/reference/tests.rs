//! Imports, aliases and the connector.

use axum::Router;
use axum::routing::get;
use cresset_gateway::connector::{Connector, StepTrigger};
use cresset_gateway::fixture::TestGateway;
use cresset_gateway::outbound::fixture::TestServer;
use cresset_interop::topic::Topic;
use serde_json::{Value, json};

use super::samples::{build_attack_objects, build_bundle, build_galaxy, build_stix_object, build_technique};
use super::source::summarise_description;
use super::*;

fn loaded(hub: &TestGateway) -> ReferenceStore {
    let store = ReferenceStore::new(&hub.context);
    store.import(build_galaxy(7).to_string().as_bytes(), false).unwrap();
    store.import(build_bundle(1, &build_attack_objects()).as_bytes(), false).unwrap();
    store
}

fn meant(store: &ReferenceStore, topic: &str) -> Vec<String> {
    let catalogue = store.load_catalogue().unwrap();
    catalogue
        .find_matching_entities(&Topic::parse(topic).unwrap())
        .iter()
        .map(|entity| entity.topic.name.clone())
        .collect()
}

fn decide(store: &ReferenceStore, action: AliasAction, topic: &str, alias: &str) -> Result<usize, String> {
    let decided =
        store.record_alias_decision(&AliasRequest { topic: topic.to_owned(), alias: alias.to_owned(), action });
    decided.map(|status| status.aliases.len()).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_resolves_by_id_then_preferred_name_then_alias_also_after_a_restart() {
    let hub = TestGateway::start().await;
    drop(loaded(&hub));
    let hub = hub.restart().await;
    let store = ReferenceStore::new(&hub.context);
    let cases: [(&str, &[&str]); 11] = [
        ("actor:g9001", &["APT91"]),
        ("actor:wading-ursa", &["APT91"]),
        ("actor:Marsh Owl Group", &["Marsh Owl"]),
        ("actor:Wet Steppe", &["APT91", "Marsh Owl"]),
        ("actor:Heron Finance", &["Heron Finance"]),
        ("actor:Operation Minor", &["Glass Tribe"]),
        ("actor:APT93", &["Glass Tribe"]),
        ("actor:Crane Panda", &["Lone Crane"]),
        ("technique:T1686", &["T1601.001 Shell"]),
        ("malware:Sedge", &[]),
        ("actor:Group", &[]),
    ];
    for (topic, expected) in cases {
        assert_eq!(meant(&store, topic), expected, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_file_leaves_the_old_catalogue_and_a_partial_bundle_adds_to_it() {
    let hub = TestGateway::start().await;
    let store = loaded(&hub);
    let before = store.load_catalogue().unwrap().status();
    let whole = build_bundle(1, &build_attack_objects());
    let mut excerpt = build_galaxy(8);
    excerpt["values"].as_array_mut().unwrap().truncate(1);
    let report = [build_technique(10, "T1601", "Renamed", "execution"), build_stix_object("report", 9, &json!({}))];
    for (file, reason) in [
        (String::new(), "empty or cut short"),
        (whole[..whole.len() / 2].to_owned(), "empty or cut short"),
        ("<html>".to_owned(), "cannot be read"),
        (r#"{"Event": {}}"#.to_owned(), "neither"),
        (build_bundle(1, &[]), "describes no actor"),
        (build_bundle(1, &report), "it is a report"),
        (json!({ "type": "country", "values": [{ "value": "x" }] }).to_string(), "has no actors"),
        (build_galaxy(6).to_string(), "older than the loaded version 7"),
        (excerpt.to_string(), "lacks 3 of the 4"),
    ] {
        let error = store.import(file.as_bytes(), false).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        assert_eq!(store.load_catalogue().unwrap().status(), before);
    }

    let part = format!("\u{feff}{}", build_bundle(2, &[build_technique(40, "T1640", "New", "execution")]));
    let merged = store.import(part.as_bytes(), false).unwrap();
    assert_eq!((merged.catalogue.name.as_str(), merged.added, merged.removed), ("enterprise-attack", 1, 0));
    assert_eq!([meant(&store, "technique:T1640"), meant(&store, "actor:G9002")], [["T1640 New"], ["Marsh Owl"]]);
    assert_eq!(store.import(excerpt.to_string().as_bytes(), true).unwrap().removed, 3);
    assert!(meant(&store, "actor:Lone Crane").is_empty());
    assert_eq!(store.remove("enterprise-attack").unwrap().catalogues.len(), 1);
    assert!(store.remove("enterprise-attack").is_err() && meant(&store, "actor:G9002").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_add_and_reject_aliases_and_imports_keep_that() {
    let hub = TestGateway::start().await;
    let store = loaded(&hub);
    assert!(decide(&store, AliasAction::Add, "actor:Wet Steppe", "X").unwrap_err().contains("alias of several"));
    assert!(decide(&store, AliasAction::Reject, "actor:Sedge", "APT 91").unwrap_err().contains("preferred name"));
    assert!(decide(&store, AliasAction::Reject, "actor:APT91", "Nobody").unwrap_err().contains("no catalogue gives"));
    assert!(decide(&store, AliasAction::Add, "technique:T1601", "X").unwrap_err().contains("is not an actor"));

    assert_eq!(decide(&store, AliasAction::Add, "actor:Sedge", "UAC-9999"), Ok(1));
    assert_eq!(decide(&store, AliasAction::Reject, "actor:Marsh Owl", "wet steppe"), Ok(2));
    assert_eq!(decide(&store, AliasAction::Add, "actor:Own Name", "Other Name"), Ok(3));
    assert_eq!(decide(&store, AliasAction::Reject, "actor:Glass Tribe", "Operation Minor"), Ok(4));
    store.import(build_galaxy(8).to_string().as_bytes(), false).unwrap();
    let names = ["actor:uac9999", "actor:Wet Steppe", "actor:Other Name", "actor:Operation Minor"];
    assert_eq!(names.map(|name| meant(&store, name)), [["APT91"], ["APT91"], ["Own Name"], ["Operation Minor"]]);

    assert_eq!(decide(&store, AliasAction::Reset, "actor:G9002", "Wet Steppe"), Ok(3));
    assert_eq!(meant(&store, "actor:Wet Steppe").len(), 2);
    assert!(decide(&store, AliasAction::Reset, "actor:G9002", "Wet Steppe").is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_follows_a_file_or_a_url() {
    let hub = TestGateway::start().await;
    let store = ReferenceStore::new(&hub.context);
    let section = |settings: Value| serde_json::from_value::<SourceSection>(settings).unwrap();
    let puller = |settings| ReferenceGateway::new(&hub.context, &[section(settings)]).connectors.remove(0);
    let path = hub.data_dir().join("galaxy.json");
    let mut of_file = puller(json!({ "name": "galaxy", "file": path }));
    assert!(of_file.run_sync_step(StepTrigger::Schedule).await.is_err());
    for (content, is_loaded) in [(build_galaxy(7).to_string(), true), ("{".to_owned(), false)] {
        std::fs::write(&path, content).unwrap();
        assert_eq!(of_file.run_sync_step(StepTrigger::Schedule).await.is_ok(), is_loaded);
        assert_eq!(meant(&store, "actor:Sedge"), ["APT91"]);
    }

    let server = TestServer::start(
        Router::new().route("/attack.json", get(|| async { build_bundle(1, &build_attack_objects()) })),
    );
    for (path, is_loaded) in [("/attack.json", true), ("/gone.json", false)] {
        let url = format!("{}{path}", server.url());
        let mut of_url =
            puller(json!({ "name": "attack", "url": url, "ca": server.egress().ca, "networks": ["127.0.0.0/8"] }));
        assert_eq!(of_url.run_sync_step(StepTrigger::Schedule).await.is_ok(), is_loaded);
        assert_eq!(meant(&store, "technique:T1686"), ["T1601.001 Shell"]);
    }
    let plain = section(json!({ "name": "attack", "url": "http://mirror.example/attack.json" }));
    assert!(check_sources(&[plain]).unwrap_err().contains("expected https://"));
}

#[test]
fn a_description_becomes_one_paragraph_of_plain_text() {
    let text = "[Owl](https://attack.example/G1) runs <code>sh</code> [1].(Citation: A)(Citation: B) Often.\n\nMore.";
    assert_eq!(summarise_description(text), "Owl runs sh [1]. Often.");
    assert!(summarise_description(&"é ".repeat(900)).ends_with("é …"));
}
