//! Sightings are visible only with their attribute, and their source only to those who may know it.

use super::*;

const HIDDEN: &str = "5f1c2d8e-0d3c-4a3d-9f5e-0000000001f3";

async fn ask(bench: &Bench, key: &str, target: &str, body: Value) -> (StatusCode, Value) {
    let (parts, text) = bench.ask(key, "POST", target, &body).await;
    (parts.status, serde_json::from_str(&text).unwrap())
}

/// Sightings of the layered event, as a server that pulls asks for them.
async fn pulled(bench: &Bench, key: &str) -> Vec<Value> {
    let asked = json!({ "returnFormat": "json", "last": 0, "includeUuid": true, "uuid": [LAYERED] });
    let (status, found) = ask(bench, key, "/sightings/restSearch/event", asked).await;
    assert_eq!(status, StatusCode::OK, "{found}");
    found["response"].as_array().unwrap().iter().map(|line| line["Sighting"].clone()).collect()
}

async fn sighted_at(bench: &Bench, key: &str) -> String {
    let (_, list) = ask(bench, key, "/events/index", json!({ "minimal": 1 })).await;
    list[0]["sighting_timestamp"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sighting_is_seen_where_its_attribute_is() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let system = bench.account(AccountKind::Organisation, &["need to know"]);
    let grid = bench.add("Grid SOC", AccountKind::Constituent, &[], None).key.unwrap();
    let shop = bench.add("Shop", AccountKind::Constituent, &["need to know"], None).key.unwrap();
    assert_eq!(sighted_at(&bench, &grid).await, "0");

    // Reporting a hidden value gives the same response as reporting an unknown one.
    let (absent, refusal) = ask(&bench, &grid, "/sightings/add", json!({ "value": "layer9.example.org" })).await;
    assert_eq!(
        (absent, ask(&bench, &grid, "/sightings/add", json!({ "value": value(2) })).await),
        (StatusCode::NOT_FOUND, (absent, refusal))
    );
    let by_name = |uuid: &str| format!("/sightings/add/{uuid}");
    let absent = ask(&bench, &grid, &by_name(HIDDEN), json!({})).await;
    let hidden = ask(&bench, &grid, &by_name(&uuid(1)), json!({})).await;
    assert_eq!((absent.0, &absent.1["message"]), (hidden.0, &hidden.1["message"]));

    let (status, strict) =
        ask(&bench, &system, "/sightings/add", json!({ "value": value(2).to_uppercase(), "source": "sensor 1" })).await;
    assert_eq!((status, &strict["Sighting"]["source"]), (StatusCode::OK, &json!("sensor 1")), "{strict}");
    assert_eq!((pulled(&bench, &grid).await.len(), sighted_at(&bench, &grid).await.as_str()), (0, "0"));
    assert_ne!(sighted_at(&bench, &system).await, "0");

    let (status, green) = ask(&bench, &grid, &by_name(&uuid(0)), json!({ "type": "1", "source": "sensor 2" })).await;
    assert_eq!(status, StatusCode::OK, "{green}");
    let reported = |seen: &[Value]| -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let mut told: Vec<_> =
            seen.iter().map(|one| (text(&one["Organisation"]["name"]), text(&one["source"]))).collect();
        told.sort();
        told
    };
    let owned =
        |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect::<Vec<_>>();
    // The hub's organisation sees all sources. A constituent sees its own name, and the hub's name for all others.
    assert_eq!(
        reported(&pulled(&bench, &system).await),
        owned(&[("CERT Example", "sensor 1"), ("Grid SOC", "sensor 2")])
    );
    assert_eq!(reported(&pulled(&bench, &grid).await), owned(&[("Grid SOC", "sensor 2")]));
    assert_eq!(reported(&pulled(&bench, &shop).await), owned(&[("AT at.hub.example", "")]));

    // Sightings are included in events and lists on request.
    let (_, event) = ask(&bench, &grid, &format!("/events/view/{LAYERED}"), json!({ "includeSightings": 1 })).await;
    assert_eq!(event["Event"]["Attribute"][0]["Sighting"][0]["uuid"], green["Sighting"]["uuid"]);
    let (_, found) =
        ask(&bench, &grid, "/attributes/restSearch", json!({ "value": value(0), "includeSightings": 1 })).await;
    assert_eq!(found["response"]["Attribute"][0]["Sighting"][0]["type"], "1");
    for (target, body) in [
        ("/sightings/listSightings", json!({ "context": "event", "id": LAYERED })),
        ("/sightings/listSightings", json!({ "context": "attribute", "id": uuid(0) })),
        ("/sightings/index", json!({})),
    ] {
        let (_, list) = ask(&bench, &grid, target, body).await;
        assert_eq!(
            (list.as_array().unwrap().len(), &list[0]["Sighting"]["uuid"]),
            (1, &green["Sighting"]["uuid"]),
            "{target}"
        );
    }

    // Only the reporting organisation can delete a sighting.
    let delete = format!("/sightings/delete/{}", green["Sighting"]["id"].as_str().unwrap());
    assert_eq!(ask(&bench, &shop, &delete, json!({})).await.0, StatusCode::NOT_FOUND);
    assert_eq!(ask(&bench, &grid, &delete, json!({})).await.0, StatusCode::OK);
    assert_eq!(
        (pulled(&bench, &shop).await.len(), ask(&bench, &grid, &delete, json!({})).await.0),
        (0, StatusCode::NOT_FOUND)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_pushes_each_sighting_once() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let misp = bench.account(AccountKind::Organisation, &[]);
    let grid = bench.account(AccountKind::Constituent, &[]);
    let names: Vec<String> = (0..3).map(|n| format!("9f1c2d8e-0d3c-4a3d-9f5e-00000000020{n}")).collect();
    let pushed = |name: &String, attribute: String| json!({ "uuid": name, "attribute_uuid": attribute, "date_sighting": "1790000000", "type": "0" });
    let all = json!([pushed(&names[0], uuid(0)), pushed(&names[1], uuid(2)), pushed(&names[2], HIDDEN.to_owned())]);
    let save = format!("/sightings/bulkSaveSightings/{LAYERED}");
    let filter = format!("/sightings/filterSightingUuidsForPush/{LAYERED}");
    assert_eq!(ask(&bench, &grid, &save, all.clone()).await.1["success"], "1 sightings added.");
    assert_eq!(ask(&bench, &misp, &save, all.clone()).await.1["success"], "1 sightings added.");
    assert_eq!(ask(&bench, &misp, &save, json!({ "Sighting": all })).await.1["saved"], json!(false));
    assert_eq!(ask(&bench, &misp, &filter, json!(names)).await.1, json!(names[..2]));
    // Sightings of hidden attributes are treated as absent.
    assert_eq!(ask(&bench, &grid, &filter, json!(names)).await.1, json!(names[..1]));
    for (target, body, status) in [
        (format!("/sightings/bulkSaveSightings/{SECRET}"), all.clone(), StatusCode::NOT_FOUND),
        (save.clone(), json!({ "x": 1 }), StatusCode::BAD_REQUEST),
        (filter.clone(), json!({ "x": 1 }), StatusCode::BAD_REQUEST),
    ] {
        assert_eq!(ask(&bench, &misp, &target, body).await.0, status, "{target}");
    }
}

/// An event with `count` attributes of one value.
fn repeating(number: usize, value: &str, count: usize) -> Value {
    let attribute = |position| {
        let uuid = format!("5f1c2d8e-0d3c-4a3d-9f5e-{number:04}{position:08}");
        json!({ "uuid": uuid, "type": "domain", "category": "Network activity", "value": value, "comment": uuid })
    };
    let mut event = event(&format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000002{number:02}"), "Repeats", "tlp:green");
    event["Attribute"] = (0..count).map(attribute).collect();
    event
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_have_the_newest_sightings_of_all_events_in_order() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &[]);
    let now = bench.alone.node.services.log.now().0;
    for (number, ages) in [(1, [50, 10]), (2, [20, 30]), (3, [60, 40])] {
        bench.publish(repeating(number, &value(number), 1)).await;
        for age in ages {
            let report = json!({ "value": value(number), "timestamp": now - age });
            assert_eq!(ask(&bench, &key, "/sightings/add", report).await.0, StatusCode::OK);
        }
    }

    for (search, expected) in [
        (json!({}), vec![10, 20, 30, 40, 50, 60]),
        (json!({ "limit": 2, "page": 1 }), vec![10, 20]),
        (json!({ "limit": 2, "page": 2 }), vec![30, 40]),
        (json!({ "limit": 4, "page": 2 }), vec![50, 60]),
        (json!({ "from": now - 30 }), vec![10, 20, 30]),
    ] {
        let (_, found) = ask(&bench, &key, "/sightings/restSearch", search.clone()).await;
        let age = |line: &Value| now - line["Sighting"]["date_sighting"].as_str().unwrap().parse::<u64>().unwrap();
        assert_eq!(Vec::from_iter(found["response"].as_array().unwrap().iter().map(age)), expected, "{search}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_popular_value_does_not_end_the_search_for_the_others() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &[]);
    for (number, value, count) in [(1, value(1), 600), (2, value(1), 600), (3, value(1), 1), (4, value(2), 1)] {
        bench.publish(repeating(number, &value, count)).await;
    }
    assert_eq!(ask(&bench, &key, "/sightings/add", json!({ "values": [value(1), value(2)] })).await.0, StatusCode::OK);

    let (_, found) = ask(&bench, &key, "/sightings/restSearch", json!({})).await;
    let count = |value: String| {
        found["response"].as_array().unwrap().iter().filter(|line| line["Sighting"]["value"] == value).count()
    };
    assert_eq!((count(value(1)), count(value(2))), (1_000, 1));
}
