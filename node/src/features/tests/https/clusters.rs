//! Custom clusters, pushed and pulled with the requests of MISP 2.5.1.

use super::*;

const GALAXY: &str = "6a1c2d8e-0d3c-4a3d-9f5e-000000000001";

fn cluster_uuid(number: usize) -> String {
    format!("6a1c2d8e-0d3c-4a3d-9f5e-0000000001{number:02}")
}

fn tag(number: usize) -> Value {
    json!({ "name": format!("misp-galaxy:threat-actor=\"{}\"", cluster_uuid(number)) })
}

/// As a server pushes it: "connected communities" is lowered to 1.
fn cluster(number: usize, version: u64, distribution: u8) -> Value {
    json!([{ "GalaxyCluster": {
        "uuid": cluster_uuid(number), "type": "threat-actor", "value": format!("Actor {number}"), "default": false,
        "description": format!("version {version}"), "version": version.to_string(), "published": true,
        "distribution": distribution.to_string(), "authors": ["Team Blue", "ann@cert.example"],
        "Galaxy": { "id": "9", "uuid": GALAXY, "name": "Threat Actor", "type": "threat-actor", "version": "3" },
        "Org": { "name": "The source's owner" }, "Orgc": { "name": "CERT Alpha", "uuid": GALAXY, "contacts": "private" },
        "GalaxyElement": [{ "key": "synonyms", "value": "Otter" }],
        "GalaxyClusterRelation": [{
            "referenced_galaxy_cluster_uuid": GALAXY, "referenced_galaxy_cluster_type": "uses", "distribution": "1",
        }],
    }}])
}

/// The cluster versions by UUID, as a server requests them before pulling.
async fn offered(bench: &Bench, key: &str) -> Vec<(String, String)> {
    let listed =
        bench.pushed(key, "/galaxy_clusters/restSearch", json!({ "published": 1, "minimal": 1, "custom": 1 })).await;
    let line = |line: &Value| {
        let text = |key: &str| line["GalaxyCluster"][key].as_str().unwrap().to_owned();
        (text("uuid"), text("version"))
    };
    listed["response"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_goes_as_far_as_its_own_distribution_and_its_place_in_the_event_allow() {
    let bench = Bench::open().await;
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    let puller = bench.stranger(&[]);
    assert_eq!(bench.get(&server, "/servers/getVersion").await.unwrap()["perm_galaxy_editor"], true);
    for (number, distribution) in [(0, 1), (1, 0), (2, 3), (3, 3)] {
        bench.pushed(&server, "/galaxies/pushCluster", cluster(number, 7, distribution)).await;
    }
    assert_eq!((offered(&bench, &server).await.len(), offered(&bench, &puller).await.len()), (4, 0));
    let mut event = layered();
    event["Tag"] = json!([{ "name": "tlp:green" }, tag(0), tag(1)]);
    event["Attribute"][3]["Tag"] = json!([{ "name": "tlp:red" }, tag(2)]);
    bench.pushed(&server, "/events/add/metadata:1", json!({ "Event": event })).await;

    // Hidden are the organisation-only cluster, the cluster on a TLP:RED attribute, and the unused cluster.
    assert_eq!(offered(&bench, &puller).await, [(cluster_uuid(0), "7".to_owned())]);
    for hidden in 1..4 {
        assert!(bench.get(&puller, &format!("/galaxy_clusters/view/{}", cluster_uuid(hidden))).await.is_none());
    }
    let pulled =
        &bench.get(&puller, &format!("/galaxy_clusters/view/{}", cluster_uuid(0))).await.unwrap()["GalaxyCluster"];
    for (place, expected) in [
        ("/value", json!("Actor 0")),
        ("/tag_name", tag(0)["name"].clone()),
        ("/default", json!(false)),
        ("/distribution", json!("2")),
        ("/authors", json!(["Team Blue"])),
        ("/Orgc", json!({ "name": "CERT Alpha", "uuid": GALAXY })),
        ("/Galaxy/uuid", json!(GALAXY)),
        ("/GalaxyElement/0/value", json!("Otter")),
        ("/GalaxyClusterRelation/0/distribution", json!("2")),
    ] {
        assert_eq!(pulled.pointer(place), Some(&expected), "{place}: {pulled}");
    }
    let by_server = bench.get(&server, &format!("/galaxy_clusters/view/{}", cluster_uuid(0))).await.unwrap();
    assert!(pulled["galaxy_id"].is_string() && by_server["GalaxyCluster"]["galaxy_id"].is_null(), "{by_server}");
    let rules = bench.get(&puller, "/servers/getAvailableSyncFilteringRules").await.unwrap();
    let tags = rules["tags"].as_array().unwrap();
    assert!(tags.contains(&tag(0)["name"]) && !tags.contains(&tag(2)["name"]), "{rules}");
    assert_eq!(rules["organisations"], json!(["CERT Example"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_follows_its_own_versions_and_those_of_its_event() {
    let mut bench = Bench::open().await;
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    let puller = bench.partner();
    let mut event = event(LAYERED, "Otters", "tlp:green");
    (event["Tag"], event["Galaxy"]) = (json!([{ "name": "tlp:green" }, tag(0)]), json!([]));
    bench.pushed(&server, "/events/add/metadata:1", json!({ "Event": event })).await;
    for version in [7, 8] {
        bench.pushed(&server, "/galaxies/pushCluster", cluster(0, version, 3)).await;
        assert_eq!(offered(&bench, &puller).await, [(cluster_uuid(0), version.to_string())]);
    }
    // Another organisation's cluster of the same UUID stays out of this one's events.
    let reader = bench.stranger(&[]);
    bench.pushed(&puller, "/galaxies/pushCluster", cluster(0, 99, 3)).await;
    assert_eq!(offered(&bench, &reader).await, [(cluster_uuid(0), "8".to_owned())]);

    // After a restart the server is asked for the cluster again, and the event keeps it meanwhile.
    bench.reopen();
    let before_push = json!({ "published": 1, "minimal": 1, "custom": 1, "uuid": [cluster_uuid(0)] });
    let known = bench.pushed(&server, "/galaxy_clusters/restSearch", before_push).await;
    assert_eq!(known["response"][0]["GalaxyCluster"]["version"], "0");
    // Cluster updates created two versions at the hub. The server's edit only has to be newer than its own last version.
    let edit = format!("/events/edit/{LAYERED}/metadata:1");
    event["timestamp"] = json!("1790000001");
    let offer = json!([{ "Event": { "uuid": LAYERED, "timestamp": "1790000001" } }]);
    assert_eq!(bench.pushed(&server, "/events/filterEventIdsForPush", offer.clone()).await, json!([LAYERED]));
    bench.pushed(&server, &edit, json!({ "Event": event })).await;
    assert_eq!(bench.pushed(&server, "/events/filterEventIdsForPush", offer).await, json!([]));
    assert_eq!(offered(&bench, &reader).await.len(), 1);
    (event["timestamp"], event["Tag"]) = (json!("1790000002"), json!([{ "name": "tlp:green" }]));
    bench.pushed(&server, &edit, json!({ "Event": event })).await;
    assert!(offered(&bench, &reader).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_no_custom_cluster_is_refused() {
    let bench = Bench::open().await;
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    let long = "x".repeat(1 << 20);
    for (key, value, reason) in [
        ("default", json!(true), "non-default"),
        ("Galaxy", json!(null), "needs"),
        ("description", json!(long), "must not exceed"),
    ] {
        let mut pushed = cluster(0, 1, 3);
        pushed[0]["GalaxyCluster"][key] = value;
        let (status, refused) = bench.push(&server, "/galaxies/pushCluster", pushed).await;
        assert!(status == StatusCode::FORBIDDEN && refused["message"].as_str().unwrap().contains(reason), "{refused}");
    }
    let (status, _) = bench.push(&server, "/galaxy_clusters/restSearch", json!({ "elements": { "a": "b" } })).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
}

#[tokio::test(flavor = "multi_thread")]
async fn related_clusters_and_notes_on_a_cluster_travel_with_it() {
    let bench = Bench::open().await;
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    let puller = bench.stranger(&[]);
    let relating = |version| {
        let relation =
            |number, level| json!({ "referenced_galaxy_cluster_uuid": cluster_uuid(number), "distribution": level });
        let mut tagged = cluster(0, version, 3);
        tagged[0]["GalaxyCluster"]["GalaxyClusterRelation"] = json!([relation(1, "1"), relation(2, "0")]);
        tagged
    };
    let mut event = event(LAYERED, "Otters", "tlp:green");
    event["Tag"] = json!([{ "name": "tlp:green" }, tag(0)]);
    bench.pushed(&server, "/galaxies/pushCluster", relating(7)).await;
    bench.pushed(&server, "/events/add/metadata:1", json!({ "Event": event })).await;
    for number in [1, 2] {
        bench.pushed(&server, "/galaxies/pushCluster", cluster(number, 7, 3)).await;
    }
    let note = json!({ "uuid": uuid(70), "note": "words", "object_type": "GalaxyCluster", "object_uuid": cluster_uuid(0), "distribution": "1" });
    bench.pushed(&server, "/analyst_data/pushAnalystData", json!({ "Note": note })).await;

    // Both outlast the next version of the cluster and of the event.
    bench.pushed(&server, "/galaxies/pushCluster", relating(8)).await;
    let edit = format!("/events/edit/{LAYERED}/metadata:1");
    event["timestamp"] = json!("1790000100");
    bench.pushed(&server, &edit, json!({ "Event": event })).await;
    assert_eq!(offered(&bench, &puller).await, [(cluster_uuid(0), "8".to_owned()), (cluster_uuid(1), "7".to_owned())]);
    let notes = bench.get(&puller, "/analyst_data/index/Note").await.unwrap();
    assert_eq!(
        (&notes[0]["Note"]["object_uuid"], &notes[0]["Note"]["note"]),
        (&json!(cluster_uuid(0)), &json!("words"))
    );

    (event["timestamp"], event["Tag"]) = (json!("1790000200"), json!([{ "name": "tlp:green" }]));
    bench.pushed(&server, &edit, json!({ "Event": event })).await;
    assert!(offered(&bench, &puller).await.is_empty());
}
