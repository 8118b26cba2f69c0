//! Notes and proposals, on own events and on those of others, with the requests of MISP 2.5.1 and PyMISP.

use super::writing::values;
use super::*;

fn note_uuid(number: usize) -> String {
    format!("6b1c2d8e-0d3c-4a3d-9f5e-0000000001{number:02}")
}

/// As a server pushes it: "connected communities" is lowered to 1.
fn note(number: usize, (kind, subject): (&str, &str), modified: &str) -> Value {
    json!({ "Note": {
        "uuid": note_uuid(number), "object_type": kind, "object_uuid": subject, "note": format!("remark {number} of {modified}"),
        "authors": "ann@cert.example", "created": "2026-09-21 10:00:00", "modified": modified, "distribution": 1,
        "Orgc": { "id": "4", "name": "CERT Alpha", "uuid": SECRET }, "_canEdit": true,
    }})
}

const MONDAY: &str = "2026-09-21 10:00:00";
const TUESDAY: &str = "2026-09-22 10:00:00";
const PUSH: &str = "/analyst_data/pushAnalystData";

/// The notes that a server pulls.
async fn pulled_notes(bench: &Bench, key: &str) -> Vec<Value> {
    let versions = bench.pushed(key, "/analyst_data/indexMinimal", json!({ "orgc_name": [] })).await;
    let Some(versions) = versions["Note"].as_object() else { return Vec::new() };
    let uuids: String = versions.keys().map(|uuid| format!("/uuid[]:{uuid}")).collect();
    let notes = bench.get(key, &format!("/analyst_data/index/Note{uuids}.json")).await.unwrap();
    let mut notes: Vec<Value> = notes.as_array().unwrap().iter().map(|line| line["Note"].clone()).collect();
    notes.sort_by_key(|note| note["uuid"].to_string());
    assert_eq!(notes.len(), versions.len());
    notes
}

async fn pulled_proposals(bench: &Bench, key: &str) -> Vec<Value> {
    let target = "/shadow_attributes/index/all:1/timestamp:1/limit:1000/page:1/deleted[]:0/deleted[]:1.json";
    let lines = bench.get(key, target).await.unwrap();
    lines.as_array().unwrap().iter().map(|line| line["ShadowAttribute"].clone()).collect()
}

fn texts<'v>(lines: &'v [Value], key: &str) -> Vec<&'v str> {
    lines.iter().map(|line| line[key].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_notes_go_as_far_as_what_they_are_about() {
    let bench = Bench::open().await;
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    let puller = bench.stranger(&[]);
    let mut event = layered();
    bench.pushed(&server, "/events/add/metadata:1", json!({ "Event": event })).await;
    bench.pushed(&server, PUSH, note(0, ("Event", LAYERED), MONDAY)).await;
    bench.pushed(&server, PUSH, note(1, ("Attribute", &uuid(0)), MONDAY)).await;
    bench.pushed(&server, PUSH, note(2, ("Attribute", &uuid(3)), MONDAY)).await;
    bench.pushed(&server, PUSH, note(3, ("Note", &note_uuid(2)), MONDAY)).await;
    assert_eq!(bench.push(&server, PUSH, note(4, ("Event", SECRET), MONDAY)).await.0, StatusCode::NOT_FOUND);

    let notes = pulled_notes(&bench, &puller).await;
    assert_eq!(texts(&notes, "object_uuid"), [LAYERED, &uuid(0)]);
    for (key, expected) in
        [("distribution", "2"), ("authors", "CERT Alpha"), ("orgc_uuid", SECRET), ("modified", MONDAY)]
    {
        assert_eq!(notes[0][key], expected, "{}", notes[0]);
    }
    assert!(bench.get(&puller, &format!("/analyst_data/view/all/{}", note_uuid(2))).await.is_none());
    let pull = format!("/events/view/{LAYERED}/deleted[]:0/deleted[]:1/excludeLocalTags:1");
    assert_eq!(bench.get(&puller, &pull).await.unwrap()["Event"]["Note"][0]["distribution"], "1");
    let refusing = json!({ "orgc_name": ["!CERT Alpha"] });
    assert_eq!(bench.pushed(&puller, "/analyst_data/indexMinimal", refusing).await, json!({}));

    let offer = json!({ "Note": { note_uuid(0): MONDAY, note_uuid(1): TUESDAY, note_uuid(9): MONDAY } });
    let wanted = bench.pushed(&server, "/analyst_data/filterAnalystDataForPush", offer).await;
    assert_eq!(wanted, json!({ "Note": { note_uuid(1): TUESDAY, note_uuid(9): MONDAY } }));
    bench.pushed(&server, PUSH, note(1, ("Attribute", &uuid(0)), TUESDAY)).await;
    // The next version of the event comes without its notes.
    event["timestamp"] = json!("1790000001");
    bench.pushed(&server, &format!("/events/edit/{LAYERED}/metadata:1"), json!({ "Event": event })).await;
    assert_eq!(texts(&pulled_notes(&bench, &puller).await, "modified"), [MONDAY, TUESDAY]);
}

#[tokio::test(flavor = "multi_thread")]
async fn notes_on_an_event_of_others_travel_apart_from_it_under_its_labels() {
    let bench = Bench::open().await;
    let owner = bench.account(AccountKind::Person, &["publishes"]);
    let other = bench.partner();
    let reader = bench.stranger(&["contributes"]);
    let version = bench.done(&owner, "/events/add", layered()).await["Event"]["timestamp"].take();
    bench.pushed(&other, PUSH, note(0, ("Attribute", &uuid(0)), MONDAY)).await;
    bench.pushed(&other, PUSH, note(1, ("Attribute", &uuid(1)), MONDAY)).await;
    assert_eq!(bench.push(&other, PUSH, note(2, ("Attribute", &uuid(3)), MONDAY)).await.0, StatusCode::NOT_FOUND);
    let reply = format!("/analyst_data/add/Opinion/{}/Note", note_uuid(0));
    assert_eq!(bench.done(&other, &reply, json!({ "opinion": 90 })).await["Opinion"]["Orgc"]["name"], "CERT Beta");

    assert_eq!(texts(&pulled_notes(&bench, &reader).await, "uuid"), [note_uuid(0)]);
    assert_eq!(texts(&pulled_notes(&bench, &owner).await, "distribution"), ["2", "0"]);
    let event = &bench.get(&owner, &format!("/events/{LAYERED}")).await.unwrap()["Event"];
    assert_eq!(
        (&event["timestamp"], &event["Attribute"][0]["Note"][0]["Opinion"][0]["opinion"]),
        (&version, &json!(90))
    );
    // The notes are released like events, but not listed as events.
    let stored =
        bench.alone.node.services.store.objects.objects_since(cresset_protocol::ids::UnixSeconds(0), 10).unwrap();
    assert_eq!(stored.iter().map(|record| record.object.uuid).collect::<BTreeSet<_>>().len(), 2);
    assert_eq!(bench.get(&other, "/events").await.unwrap().as_array().unwrap().len(), 1);
    for target in ["edit", "delete"].map(|act| format!("/analyst_data/{act}/all/{}", note_uuid(0))) {
        assert_eq!(bench.call(&reader, "POST", &target, json!({ "note": "mine" })).await.0, StatusCode::FORBIDDEN);
    }
    assert_eq!(bench.push(&reader, PUSH, note(0, ("Attribute", &uuid(0)), TUESDAY)).await.0, StatusCode::FORBIDDEN);

    // Notes inherit a stricter label from their subject.
    bench.done(&owner, "/tags/attachTagToObject", json!({ "uuid": uuid(0), "tag": "tlp:red" })).await;
    bench.done(&owner, &format!("/events/publish/{LAYERED}"), Value::Null).await;
    assert!(pulled_notes(&bench, &reader).await.is_empty());
    assert_eq!(bench.pushed(&reader, "/analyst_data/indexMinimal", json!({})).await, json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_writes_changes_and_deletes_its_notes() {
    let bench = Bench::open().await;
    let writer = bench.account(AccountKind::Person, &["contributes"]);
    bench.done(&writer, "/events/add", json!({ "uuid": LAYERED, "info": "x" })).await;
    let added =
        bench.done(&writer, &format!("/analyst_data/add/Note/{LAYERED}/Event"), json!({ "note": "first" })).await;
    let id = added["Note"]["id"].as_str().unwrap();
    let change = json!({ "note": "second", "Opinion": [{ "opinion": 42 }] });
    let changed = &bench.done(&writer, &format!("/analyst_data/edit/Note/{id}"), change).await["Note"];
    assert_eq!((&changed["note"], &changed["Opinion"][0]["opinion"]), (&json!("second"), &json!(42)));
    let in_event = json!({ "Note": [changed, { "uuid": note_uuid(0), "note": "third" }] });
    bench.done(&writer, &format!("/events/edit/{LAYERED}"), in_event).await;
    assert!(pulled_notes(&bench, &writer).await.is_empty(), "a draft is pulled");
    bench.done(&writer, &format!("/analyst_data/delete/Note/{id}"), Value::Null).await;
    let event = bench.get(&writer, &format!("/events/{LAYERED}")).await.unwrap();
    assert_eq!(texts(event["Event"]["Note"].as_array().unwrap(), "note"), ["third"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_reaches_the_owner_and_its_answer_reaches_everybody() {
    let bench = Bench::open().await;
    let owner = bench.account(AccountKind::Person, &["publishes"]);
    let server = bench.partner();
    bench.done(&owner, "/events/add", layered()).await;
    let proposal = |uuid: String, old_id: &str, value: &str| {
        json!({
            "uuid": uuid, "old_id": old_id, "event_uuid": LAYERED, "type": "domain", "category": "Network activity", "value": value,
            "to_ids": true, "timestamp": "1790000100", "deleted": false, "email": "bob@grid.example", "data": "",
        })
    };
    let push = format!("/events/pushProposals/{LAYERED}");
    let pushed = json!([proposal(note_uuid(0), "0", "new.example.org"), proposal(uuid(0), "17", "right.example.org")]);
    assert_eq!(bench.pushed(&server, &push, pushed.clone()).await["counter"], 2);
    assert_eq!(bench.pushed(&server, &push, pushed.clone()).await["message"], "Nothing to update.");
    let hidden = bench.pushed(&server, &push, json!([proposal(uuid(3), "18", "other.example.org")])).await;
    assert_eq!((&hidden["success"], &hidden["counter"]), (&json!(false), &json!(0)));

    let proposals = pulled_proposals(&bench, &owner).await;
    assert_eq!(texts(&proposals, "value"), ["new.example.org", "right.example.org"]);
    let [new, change] = &proposals[..] else { panic!() };
    assert_eq!(
        (&new["event_uuid"], &new["old_id"], &new["Org"]["name"]),
        (&json!(LAYERED), &json!("0"), &json!("CERT Beta"))
    );
    assert!(change["old_id"] != "0" && change["uuid"] == uuid(0) && change["email"].is_null(), "{change}");
    let accept = |proposal: &Value| format!("/shadowAttributes/accept/{}", proposal["id"].as_str().unwrap());
    assert_eq!(bench.call(&server, "POST", &accept(new), Value::Null).await.0, StatusCode::FORBIDDEN);
    bench.done(&owner, &accept(new), Value::Null).await;
    bench.done(&owner, &accept(change), Value::Null).await;
    bench.done(&owner, &format!("/events/publish/{LAYERED}"), Value::Null).await;
    let event = &bench.get(&server, &format!("/events/{LAYERED}")).await.unwrap()["Event"];
    assert_eq!(
        (values(event), &event["ShadowAttribute"]),
        (vec!["right.example.org", &value(1), &value(2), "new.example.org"], &json!([]))
    );
    assert_eq!(bench.pushed(&server, &push, pushed).await["counter"], 0);
    let closed = pulled_proposals(&bench, &server).await;
    assert!(closed.len() == 2 && closed.iter().all(|proposal| proposal["deleted"] == true), "{closed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_may_not_change_an_attribute_proposes_the_change() {
    let bench = Bench::open().await;
    let owner = bench.account(AccountKind::Person, &["publishes"]);
    let other = bench.partner();
    bench.done(&owner, "/events/add", layered()).await;
    let (_, refused) =
        bench.call(&other, "POST", &format!("/attributes/edit/{}", uuid(0)), json!({ "comment": "x" })).await;
    assert!(refused["message"].as_str().unwrap().contains("propose"), "{refused}");
    let proposed = bench.done(&other, &format!("/shadowAttributes/edit/{}", uuid(0)), json!({ "comment": "x" })).await;
    assert_eq!(proposed["ShadowAttribute"]["value"], value(0));
    bench.done(&other, &format!("/shadowAttributes/delete/{}", uuid(0)), Value::Null).await;
    let discard = format!("/shadowAttributes/discard/{}", proposed["ShadowAttribute"]["id"].as_str().unwrap());
    bench.done(&owner, &discard, Value::Null).await;
    let event = bench.get(&owner, &format!("/events/{LAYERED}")).await.unwrap();
    let attribute = &event["Event"]["Attribute"][0];
    let [open] = &attribute["ShadowAttribute"].as_array().unwrap()[..] else { panic!("{attribute}") };
    assert_eq!((&attribute["comment"], &open["proposal_to_delete"]), (&json!(""), &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_with_a_restriction_of_its_own_is_refused() {
    let bench = Bench::open().await;
    let owner = bench.account(AccountKind::Person, &["publishes"]);
    let other = bench.partner();
    bench.done(&owner, "/events/add", layered()).await;
    for (key, restriction) in [("Tag", json!([{ "name": "tlp:red" }])), ("distribution", json!("0"))] {
        let proposal = json!({ "type": "domain", "value": "secret.example.org", key: restriction });
        let (status, refused) = bench.call(&other, "POST", &format!("/shadowAttributes/add/{LAYERED}"), proposal).await;
        assert!(status.is_client_error() && refused.to_string().contains("cannot restrict"), "{refused}");
    }
    assert!(pulled_proposals(&bench, &owner).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pushed_note_does_not_release_an_event_that_waits_for_an_operator() {
    let bench = Bench::open().await;
    let contributor = bench.account(AccountKind::Person, &["contributes"]);
    let server = bench.account(AccountKind::Organisation, &["publishes"]);
    bench.done(&contributor, "/events/add", layered()).await;
    bench.pushed(&server, PUSH, note(0, ("Event", LAYERED), MONDAY)).await;
    let stored =
        bench.alone.node.services.store.objects.objects_since(cresset_protocol::ids::UnixSeconds(0), 10).unwrap();
    assert_eq!(stored.len(), 0, "the event went out");
}
