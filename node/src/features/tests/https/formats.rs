//! STIX searches and galaxies show each caller only what it may see.

use cresset_interop::misp::served::number_of;
use cresset_protocol::ids::ObjectUuid;

use super::*;

async fn ask_json(bench: &Bench, key: &str, method: &str, target: &str, body: Value) -> (ResponseParts, Value) {
    let (parts, text) = bench.ask(key, method, target, &body).await;
    (parts, serde_json::from_str(&text).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stix_bundle_has_what_the_caller_sees() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber+strict")).await;
    // They write, because a look-up of a value has the authors' timestamps, and so must the search that it is compared with.
    let callers = [
        (bench.account(AccountKind::Constituent, &["contributes"]), 1),
        (bench.account(AccountKind::Constituent, &["contributes", "need to know"]), 2),
        (bench.account(AccountKind::Organisation, &["contributes", "need to know"]), 3),
        // A cleared person may read TLP:RED, but it is never exported.
        (bench.account(AccountKind::Person, &["contributes", "need to know", "cleared"]), 3),
    ];
    for (key, sees) in &callers {
        for scope in ["events", "attributes"] {
            let target = format!("/{scope}/restSearch/returnFormat:stix2/uuid:{LAYERED}");
            let asked = json!({ "returnFormat": "stix2", "value": "layer%" });
            let (parts, bundle) = ask_json(&bench, key, "POST", &format!("/{scope}/restSearch"), asked).await;
            assert_eq!(header(&parts, "content-type"), "application/json; charset=UTF-8");
            let results = if scope == "events" { 1 } else { *sees };
            assert_eq!(header(&parts, "x-result-count"), results.to_string(), "{bundle}");
            let objects = bundle["objects"].as_array().unwrap();
            let names = objects.iter().filter(|object| object["type"] == "domain-name");
            let values: Vec<&str> = names.map(|object| object["value"].as_str().unwrap()).collect();
            assert_eq!(values, (0..*sees).map(value).collect::<Vec<_>>(), "{scope}");
            let reports = objects.iter().filter(|object| object["type"] == "report").count();
            assert_eq!(reports, usize::from(scope == "events"));
            let (_, again) = ask_json(&bench, key, "GET", &target, Value::Null).await;
            assert!(scope == "attributes" || again == bundle, "{again}");
        }
        let page = json!({ "returnFormat": "stix2", "value": "layer%", "limit": 1, "page": 9 });
        let (parts, empty) = ask_json(&bench, key, "POST", "/attributes/restSearch", page).await;
        assert_eq!(header(&parts, "x-result-count"), "0");
        assert_eq!((&empty["type"], empty["objects"].as_array().unwrap().len()), (&json!("bundle"), 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn galaxies_are_those_of_what_the_caller_sees() {
    let galaxy = |number: usize| format!("6a1c2d8e-0d3c-4a3d-9f5e-0000000000{number:02}");
    let mut event = layered();
    for (number, attribute) in event["Attribute"].as_array_mut().unwrap().iter_mut().enumerate() {
        let cluster = json!({ "uuid": uuid(number), "value": format!("cluster {number}") });
        // The first two layers share a galaxy.
        let name = format!("Galaxy {}", number / 2);
        attribute["Galaxy"] = json!([{ "uuid": galaxy(number / 2), "name": name, "GalaxyCluster": [cluster] }]);
        attribute["Tag"].as_array_mut().unwrap().push(json!({ "name": format!("misp-galaxy:tool=\"{number}\"") }));
    }
    let bench = Bench::open().await;
    bench.publish(event).await;
    let callers = [
        (bench.account(AccountKind::Constituent, &[]), 1),
        (bench.account(AccountKind::Constituent, &["need to know"]), 2),
        (bench.account(AccountKind::Organisation, &["need to know"]), 3),
    ];
    for (key, sees) in &callers {
        let (_, all) = ask_json(&bench, key, "GET", "/galaxies/index", Value::Null).await;
        let names = all.as_array().unwrap().iter().map(|line| line["Galaxy"]["name"].as_str().unwrap());
        assert_eq!(names.collect::<Vec<_>>(), &["Galaxy 0", "Galaxy 1"][..usize::div_ceil(*sees, 2)]);
        let (_, found) = ask_json(&bench, key, "POST", "/galaxies", json!({ "value": "galaxy 1" })).await;
        assert_eq!(found.as_array().unwrap().len(), usize::from(*sees == 3));
        let number = number_of(&ObjectUuid::parse_hyphenated(&galaxy(0)).unwrap());
        for name in [galaxy(0), number.to_string()] {
            let (_, one) = ask_json(&bench, key, "GET", &format!("/galaxies/view/{name}"), Value::Null).await;
            assert_eq!(one["GalaxyCluster"].as_array().unwrap().len(), *sees.min(&2), "{one}");
        }
        let status = bench.ask(key, "GET", &format!("/galaxies/view/{}", galaxy(1)), &Value::Null).await.0.status;
        assert_eq!(status == StatusCode::OK, *sees == 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_sees_itself_and_its_role() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    let _ = bench.account(AccountKind::Person, &[]);
    let (_, users) = ask_json(&bench, &writer, "GET", "/admin/users/index", Value::Null).await;
    let (_, me) = ask_json(&bench, &writer, "GET", "/users/view/me", Value::Null).await;
    assert_eq!(users, json!([me]));
    let (_, roles) = ask_json(&bench, &writer, "GET", "/roles/index", Value::Null).await;
    assert_eq!(roles, json!([{ "Role": me["Role"] }]));
    for nothing in ["/servers/index", "/feeds/index", "/objectTemplates/index"] {
        assert_eq!(ask_json(&bench, &writer, "GET", nothing, Value::Null).await.1, json!([]));
    }
}
