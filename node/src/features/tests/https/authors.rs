//! Authors can read their own content regardless of its labels, and this exposes nothing to others.

use super::writing::values;
use super::*;

const SECOND: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000777";

/// A draft with one TLP:GREEN attribute.
fn draft() -> Value {
    let mut draft = layered();
    (draft["published"], draft["Attribute"]) = (json!(false), json!([draft["Attribute"][0]]));
    draft
}

async fn seen(bench: &Bench, key: &str) -> Vec<String> {
    let event = bench.get(key, &format!("/events/view/{LAYERED}")).await.unwrap();
    values(&event["Event"]).into_iter().map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_author_sees_untags_and_deletes_what_they_labelled_beyond_their_clearance() {
    let bench = Bench::open().await;
    let [author, colleague] = [0; 2].map(|_| bench.account(AccountKind::Person, &["publishes"]));
    bench.done(&author, "/events/add", draft()).await;
    let view = format!("/attributes/view/{}", uuid(0));
    for (label, title) in [("tlp:red", "First edit"), ("tlp:purple", "Second edit")] {
        let tagging = json!({ "uuid": uuid(0), "tag": label });
        bench.done(&author, "/tags/attachTagToObject", tagging.clone()).await;
        bench.done(&colleague, &format!("/events/edit/{LAYERED}"), json!({ "info": title })).await;
        assert!(seen(&bench, &colleague).await.is_empty() && bench.get(&colleague, &view).await.is_none());
        let refused = bench.call(&colleague, "POST", "/tags/removeTagFromObject", tagging.clone()).await;
        assert_eq!(refused.0, StatusCode::NOT_FOUND);
        assert_eq!(bench.get(&author, &view).await.unwrap()["Attribute"]["value"], value(0));
        bench.done(&author, "/tags/removeTagFromObject", tagging).await;
        assert_eq!(seen(&bench, &colleague).await, [value(0)]);
    }
    // This also holds after publishing, and in a draft of the next version.
    bench.done(&author, "/tags/attachTagToObject", json!({ "uuid": uuid(0), "tag": "tlp:red" })).await;
    for act in ["publish", "edit"] {
        bench.done(&author, &format!("/events/{act}/{LAYERED}"), json!({})).await;
        assert_eq!(seen(&bench, &author).await, [value(0)], "{act}");
        // The TLP:RED value is still hidden from exports, and from a server that pulls with the author's key.
        let pulled = bench.get(&author, &format!("/events/view/{LAYERED}/excludeLocalTags:1")).await.unwrap();
        let (_, table) = bench.ask(&author, "POST", "/attributes/restSearch", &json!({ "returnFormat": "csv" })).await;
        assert!(!format!("{pulled}{table}").contains(&value(0)), "{act}");
    }
    bench.done(&author, &format!("/attributes/delete/{}", uuid(0)), Value::Null).await;
    assert!(seen(&bench, &author).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_author_does_not_see_what_others_add_under_a_strict_label() {
    let bench = Bench::open().await;
    let author = bench.account(AccountKind::Person, &["publishes"]);
    let cleared = bench.account(AccountKind::Person, &["publishes", "cleared"]);
    bench.done(&author, "/events/add", draft()).await;
    bench.done(&cleared, &format!("/attributes/add/{LAYERED}"), layered()["Attribute"][3].take()).await;
    bench.done(&author, &format!("/events/edit/{LAYERED}"), json!({ "info": "Mine again" })).await;
    assert_eq!(seen(&bench, &author).await, [value(0)]);

    // The author's access does not extend to a version that an operator publishes.
    let mut event = event(SECOND, "First", "tlp:green");
    bench.done(&author, "/events/add", event.clone()).await;
    (event["timestamp"], event["Attribute"]) = (json!("1790000100"), json!([layered()["Attribute"][3]]));
    bench.publish(event).await;
    for editor in [&cleared, &author] {
        assert!(values(&bench.get(&author, &format!("/events/{SECOND}")).await.unwrap()["Event"]).is_empty());
        bench.done(editor, &format!("/events/edit/{SECOND}"), json!({ "info": "Second" })).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_and_sightings_include_the_drafts_of_the_own_organisation() {
    let bench = Bench::open().await;
    let author = bench.account(AccountKind::Person, &["publishes"]);
    let stranger = bench.stranger(&["contributes"]);
    let mut draft = draft();
    (draft["Attribute"][0]["to_ids"], draft["Tag"]) =
        (json!(true), json!([{ "name": "tlp:green" }, { "name": "PAP:GREEN" }]));
    bench.done(&author, "/events/add", draft).await;
    let finds = async |key: &str, scope: &str, asked: Value| {
        bench.ask(key, "POST", &format!("/{scope}/restSearch"), &asked).await.1.matches(&value(0)).count()
    };
    assert_eq!(finds(&author, "events", json!({ "value": value(0) })).await, 1);
    assert_eq!(finds(&author, "attributes", json!({ "returnFormat": "csv" })).await, 1);
    assert_eq!(finds(&stranger, "attributes", json!({})).await, 0);
    // Drafts never appear in block lists.
    for asked in [
        json!({ "published": 1 }),
        json!({ "returnFormat": "text", "min_score": 0 }),
        json!({ "returnFormat": "suricata" }),
    ] {
        assert_eq!(finds(&author, "attributes", asked).await, 0);
    }

    assert_eq!(
        bench.call(&stranger, "POST", "/sightings/add", json!({ "value": value(0) })).await.0,
        StatusCode::NOT_FOUND
    );
    bench.done(&author, "/sightings/add", json!({ "value": value(0) })).await;
    bench.done(&author, &format!("/sightings/add/{}", uuid(0)), json!({})).await;
    let count = |list: &Value| list.as_array().map_or(0, Vec::len);
    let of_event = json!({ "context": "event", "id": LAYERED });
    assert_eq!(count(&bench.done(&author, "/sightings/listSightings", of_event.clone()).await), 2);
    assert_eq!(count(&bench.done(&author, "/sightings/restSearch", json!({})).await["response"]), 2);
    assert_eq!(count(&bench.done(&stranger, "/sightings/listSightings", of_event).await), 0);
    for (parameter, expected) in [("deleted:0", 2), ("noSightings:1", 0)] {
        let event = bench.get(&author, &format!("/events/view/{LAYERED}/{parameter}")).await.unwrap();
        assert_eq!(count(&event["Event"]["Attribute"][0]["Sighting"]), expected);
    }

    // A draft of the next version hides the published version, unless the search asks for published events.
    bench.done(&author, &format!("/events/publish/{LAYERED}"), Value::Null).await;
    bench.done(&author, &format!("/events/edit/{LAYERED}"), json!({})).await;
    for asked in [
        json!({}),
        json!({ "published": 1 }),
        json!({ "published": 0 }),
        json!({ "returnFormat": "text", "min_score": 0 }),
    ] {
        assert_eq!(finds(&author, "attributes", asked.clone()).await, 1, "{asked}");
    }
}
