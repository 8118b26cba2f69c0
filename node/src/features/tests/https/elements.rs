//! Single objects, references and reports, and attributes out of a text.

use super::writing::values;
use super::*;

/// A draft, and the key of its author.
async fn drafted(bench: &Bench) -> String {
    let writer = bench.account(AccountKind::Person, &["publishes"]);
    bench.done(&writer, "/events/add", json!({ "uuid": LAYERED, "info": "x", "Tag": [{ "name": "tlp:green" }] })).await;
    writer
}

fn file(names: &[&str]) -> Value {
    let attribute = |name| json!({ "type": "filename", "category": "Payload delivery", "object_relation": "filename", "value": name });
    json!({ "name": "file", "Attribute": names.iter().map(attribute).collect::<Vec<_>>() })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_read_changed_referred_to_and_deleted() {
    let bench = Bench::open().await;
    let writer = drafted(&bench).await;
    let stranger = bench.stranger(&["contributes"]);
    let add = format!("/objects/add/{LAYERED}/breakOnDuplicate:1");
    let mut object = bench.done(&writer, &add, file(&["a.exe", "b.exe"])).await["Object"].take();
    assert_eq!(bench.call(&writer, "POST", &add, file(&["b.exe", "a.exe"])).await.0, StatusCode::FORBIDDEN);
    let other = bench.done(&writer, &add, file(&["c.exe"])).await["Object"].take();
    let at = |act: &str, object: &Value| format!("/objects/{act}/{}", object["id"].as_str().unwrap());
    assert!(bench.get(&stranger, &at("view", &object)).await.is_none());

    let left_out = object["Attribute"][1]["uuid"].as_str().unwrap().to_owned();
    (object["comment"], object["Attribute"][1]) = (json!("changed"), file(&["d.exe"])["Attribute"][0].take());
    let changed = bench.done(&writer, &at("edit", &object), json!({ "Object": object })).await["Object"].take();
    assert_eq!((values(&changed), &changed["comment"]), (vec!["a.exe", "d.exe"], &json!("changed")));
    bench.done(&writer, &format!("/attributes/restore/{left_out}"), Value::Null).await;
    assert_eq!(values(&bench.get(&writer, &at("view", &object)).await.unwrap()["Object"]).len(), 3);

    let reference =
        json!({ "object_uuid": object["uuid"], "referenced_uuid": other["uuid"], "relationship_type": "drops" });
    let reference = bench.done(&writer, "/objectReferences/add", reference).await["ObjectReference"].take();
    let references =
        async || bench.get(&writer, &at("view", &object)).await.unwrap()["Object"]["ObjectReference"].take();
    assert_eq!(references().await[0]["relationship_type"], "drops");
    bench.done(&writer, &format!("/objectReferences/delete/{}", reference["id"].as_str().unwrap()), Value::Null).await;
    assert_eq!(references().await, json!([]));

    // The first was never published, so it is removed. The second was published, so it is only marked as deleted.
    bench.done(&writer, &at("delete", &other), json!({ "hard": 1 })).await;
    assert!(bench.get(&writer, &at("view", &other)).await.is_none());
    bench.done(&writer, &format!("/events/alert/{LAYERED}"), Value::Null).await;
    assert_eq!(bench.call(&stranger, "POST", &at("delete", &object), Value::Null).await.0, StatusCode::FORBIDDEN);
    bench.done(&writer, &at("delete", &object), json!({ "hard": 1 })).await;
    let deleted =
        bench.get(&writer, &format!("/events/view/{LAYERED}/deleted:1")).await.unwrap()["Event"]["Object"][0].take();
    assert_eq!((&deleted["deleted"], &deleted["Attribute"][0]["deleted"]), (&json!(true), &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_is_added_changed_and_deleted() {
    let bench = Bench::open().await;
    let writer = drafted(&bench).await;
    let mut report =
        bench.done(&writer, &format!("/eventReports/add/{LAYERED}"), json!({ "name": "a", "content": "b" })).await;
    let id = report["EventReport"]["id"].as_str().unwrap().to_owned();
    report["EventReport"]["content"] = json!("c");
    bench.done(&writer, &format!("/eventReports/edit/{id}"), report).await;
    assert_eq!(bench.get(&writer, &format!("/eventReports/view/{id}")).await.unwrap()["EventReport"]["content"], "c");
    let index = format!("/eventReports/index/event_id:{LAYERED}");
    assert_eq!(bench.get(&writer, &index).await.unwrap()[0]["EventReport"]["id"], id);
    bench.done(&writer, &format!("/eventReports/delete/{id}"), Value::Null).await;
    assert_eq!(bench.get(&writer, &index).await.unwrap(), json!([]));
    assert_eq!(bench.get(&writer, &format!("/events/{LAYERED}")).await.unwrap()["Event"]["EventReport"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn indicators_in_a_text_become_attributes_once() {
    let folder = tempfile::tempdir().unwrap();
    let list =
        json!({ "name": "Resolvers", "type": "cidr", "list": ["8.8.8.0/24"], "matching_attributes": ["ip-dst"] });
    std::fs::write(folder.path().join("resolvers.json"), list.to_string()).unwrap();
    let bench = Bench::configured(|config| config.publish.warninglists = Some(folder.path().to_owned())).await;
    let writer = drafted(&bench).await;
    let target = format!("/events/freeTextImport/{LAYERED}");
    let import = async |more: Value| {
        let mut asked = json!({ "value": "It calls bad[.]example and 8.8.8.8." });
        asked.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        bench.done(&writer, &target, asked).await.as_array().unwrap().clone()
    };
    assert_eq!(import(json!({ "returnMetaAttributes": true })).await[1]["types"]["ip-src"], "ip-src");
    let [domain] = &import(json!({ "adhereToWarninglists": true })).await[..] else { panic!() };
    assert_eq!((&domain["value"], &domain["to_ids"]), (&json!("bad.example"), &json!(true)));
    let [listed] = &import(json!({ "adhereToWarninglists": "soft" })).await[..] else { panic!() };
    assert_eq!((&listed["value"], &listed["to_ids"]), (&json!("8.8.8.8"), &json!(false)));
    assert!(import(json!({})).await.is_empty());

    for (heading, value, tag) in [
        ("TLP:RED", "red.example", "tlp:red"),
        ("TLP:AMBER+STRICT", "strict.example", "tlp:amber+strict"),
        ("PAP:RED", "passive.example", "PAP:RED"),
        ("Do not share this.", "prose.example", "tlp:amber+strict"),
    ] {
        let added = import(json!({ "value": format!("{heading}\n\nDomains:\n{value}") })).await;
        assert!(added[0]["Tag"].as_array().unwrap().iter().any(|found| found["name"] == tag), "{added:?}");
    }
    let victims = json!({ "value": "Victims:\nnurse@clinic.example" });
    assert_eq!(bench.call(&writer, "POST", &target, victims).await.0, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_is_read_changed_and_deleted_at_its_own_address() {
    let bench = Bench::open().await;
    let writer = drafted(&bench).await;
    let address = format!("/events/{LAYERED}");
    for method in ["PUT", "POST"] {
        assert_eq!(bench.call(&writer, method, &address, json!({ "info": method })).await.1["Event"]["info"], method);
    }
    // A local tag does not change the event's timestamp.
    let before = bench.get(&writer, &format!("{address}.json")).await.unwrap()["Event"]["timestamp"].take();
    bench.alone.pass(60);
    bench.done(&writer, "/tags/attachTagToObject", json!({ "uuid": LAYERED, "tag": "todo", "local": true })).await;
    assert_eq!(bench.get(&writer, &address).await.unwrap()["Event"]["timestamp"], before);
    assert_eq!(bench.call(&writer, "DELETE", &address, Value::Null).await.0, StatusCode::OK);
    assert!(bench.get(&writer, &address).await.is_none());
}
