//! Saved searches, through their HTTPS routes.

use axum::body::Body;
use axum::http::{Request, header};
use cresset_hub::subject::{GatewayData, SubjectValueMatcher};

use super::*;
use crate::reference::ReferenceStore;
use crate::reference::samples::build_galaxy;
use crate::saved::SavedSearches;

const SAVED: &str = "/search/saved";

async fn save(hub: &TestGateway, key: &str, request: Value) -> String {
    let reply = ask(hub, key, SAVED, &request).await;
    assert_eq!(reply.status, StatusCode::OK, "{}", reply.text());
    reply.json()["id"].as_str().unwrap().to_owned()
}

async fn searches(hub: &TestGateway, key: &str) -> Value {
    hub.get(key, SAVED).await.json()["searches"].take()
}

fn new_hits(saved: &Value) -> Vec<u8> {
    numbers(&json!({ "hits": saved["new_hits"] }))
}

async fn mark_read(hub: &TestGateway, key: &str, saved: &Value) -> TestResponse {
    let route = format!("{SAVED}/{}/read", saved["id"].as_str().unwrap());
    ask(hub, key, &route, &json!({ "up_to": saved["up_to"] })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_actor_gives_new_hits_to_its_owner_until_they_are_read_also_after_a_restart() {
    let (hub, _) = start().await;
    let key = hub.account(AccountKind::Person, &[]);
    let other = hub.account(AccountKind::Person, &[]);
    ReferenceStore::new(&hub.context).import(build_galaxy(1).to_string().as_bytes(), false).unwrap();
    let labels = ["tlp:green", r#"misp-galaxy:threat-actor="Sedge""#];
    publish(&hub, 1, "Before", &labels, &[]).await;
    let watch = json!({ "search": { "topics": ["actor:APT91"] } });
    let id = save(&hub, &key, watch.clone()).await;
    assert_eq!(save(&hub, &key, watch).await, id);
    publish(&hub, 2, "After", &labels, &[]).await;
    publish(&hub, 3, "Unrelated", &["tlp:green"], &[]).await;
    let shown = searches(&hub, &key).await[0].take();
    assert_eq!((new_hits(&shown), &shown["name"]), (vec![2], &json!("actor:APT91")));
    assert_eq!(searches(&hub, &other).await, json!([]));
    assert_eq!(mark_read(&hub, &other, &shown).await.status, StatusCode::NOT_FOUND);

    publish(&hub, 4, "While the page was open", &labels, &[]).await;
    assert_eq!(new_hits(&mark_read(&hub, &key, &shown).await.json()), [4]);
    let mut hub = hub.restart().await;
    hub.mount(Arc::new(AnalysisGateway::new(&hub.context)));
    assert_eq!(new_hits(&searches(&hub, &key).await[0]), [4]);

    for (caller, status) in [(&other, StatusCode::NOT_FOUND), (&key, StatusCode::NO_CONTENT)] {
        let request = Request::delete(format!("{SAVED}/{id}")).header(header::AUTHORIZATION, caller.as_str());
        assert_eq!(hub.send(request.body(Body::empty()).unwrap()).await.status, status);
    }
    assert_eq!(searches(&hub, &key).await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_hits_follow_the_rights_and_the_pool_at_reading_time() {
    let (hub, _) = start().await;
    let cleared = hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    let uncleared = hub.account(AccountKind::Person, &[]);
    for (key, include_red) in [(&cleared, false), (&cleared, true), (&uncleared, true)] {
        hub.hub.pass(2);
        save(&hub, key, json!({ "search": { "text": "heron" }, "include_red": include_red })).await;
    }
    publish(&hub, 1, "Heron", &["tlp:green"], &[]).await;
    let before = searches(&hub, &uncleared).await;
    publish(&hub, 2, "Heron", &["tlp:red"], &[]).await;
    assert_eq!(searches(&hub, &uncleared).await, before);
    let both = searches(&hub, &cleared).await;
    assert_eq!((new_hits(&both[0]), new_hits(&both[1])), (vec![1], vec![2, 1]));

    let uuid = ObjectUuid::parse_hyphenated(&uuid(1)).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::Error, reason: "a mistake".into(), by: "an operator".into() };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
    assert!(new_hits(&searches(&hub, &uncleared).await[0]).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_of_many_hits_is_marked_as_read_at_once() {
    let (hub, _) = start().await;
    let key = hub.account(AccountKind::Person, &[]);
    save(&hub, &key, json!({ "search": { "text": "heron" } })).await;
    let event = |number| json!({ "Event": { "uuid": uuid(number), "timestamp": "1", "info": "Heron", "Tag": tags(&["tlp:green"]) } });
    hub.publish(MISP_MEDIA_TYPE, Value::from_iter((0..130).map(event)).to_string()).await;
    let shown = searches(&hub, &key).await[0].take();
    assert_eq!((new_hits(&shown).len(), &shown["more"]), (10, &json!(true)));
    assert!(new_hits(&mark_read(&hub, &key, &shown).await.json()).is_empty());
    publish(&hub, 200, "Heron", &["tlp:green"], &[]).await;
    assert_eq!(new_hits(&searches(&hub, &key).await[0]), [200]);
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_are_checked_limited_encrypted_and_erased() {
    let (hub, _) = start().await;
    let key = hub.account(AccountKind::Person, &[]);
    save(&hub, &key, json!({ "search": { "text": "ann.egret@mail.example" } })).await;
    for number in 1..50 {
        save(&hub, &key, json!({ "search": { "text": format!("wave {number}") } })).await;
    }
    for (search, reason) in [
        (json!({ "since": "7d" }), "every object"),
        (json!({ "text": "heron OR" }), "on each side"),
        (json!({ "text": "heron" }), "delete one first"),
    ] {
        let reply = ask(&hub, &key, SAVED, &json!({ "search": search })).await;
        assert!(reply.status == StatusCode::BAD_REQUEST && reply.text().contains(reason), "{}", reply.text());
    }
    assert!(hub.files_containing("ann.egret").is_empty());
    let needle = SubjectValueMatcher::new("ann.egret@mail.example").unwrap();
    SavedSearches::new(&hub.context).search_and_erase_selected(&needle, &mut |_| Ok(true)).unwrap();
    let left = searches(&hub, &key).await;
    assert!(left.as_array().unwrap().len() == 49 && !left.to_string().contains("egret"));
}
