//! The indicator table of objects, actors and cases, and its actions.

use axum::http::StatusCode;
use cresset_alerts::cases::{CaseForm, NoteForm};
use cresset_alerts::{AlertAuthor, AlertService};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_gateway::fixture::TestPermission::{self, Cleared, Publishes};
use cresset_hub::publish::request::PublishQuery;
use cresset_ui::fixture::{Browser, account};
use cresset_ui::{ConsoleSite, Layout, Pivot};
use serde_json::json;

use crate::fixture;

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000001";
const ACT: &str = "/values/act";

fn browser(hub: &TestGateway, rights: &[TestPermission]) -> Browser {
    Browser::signed_in(
        fixture::console(&hub.context).build_router(),
        &hub.context,
        &account(hub, AccountKind::Person, rights),
    )
}

async fn start_with_report() -> TestGateway {
    let hub = TestGateway::start().await;
    let attribute = |kind: &str, value: &str, tlp: &str| json!({ "type": kind, "value": value, "to_ids": kind != "link", "comment": format!("=the {kind}"), "Tag": [{ "name": tlp }] });
    let attributes = [
        attribute("domain", "lure.bad.example", "tlp:green"),
        attribute("ip-dst", "198.51.100.0/24", "tlp:green"),
        attribute("hostname", "relay.bad.example", "tlp:amber"),
        attribute("domain", "secret.bad.example", "tlp:red"),
        attribute("target-machine", "staff.victim.example", "tlp:green"),
        attribute("link", "https://blog.vendor.example/heron", "tlp:green"),
    ];
    let tags = ["tlp:green", r#"misp-galaxy:threat-actor="Heron""#].map(|name| json!({ "name": name }));
    let event = json!({ "Event": { "uuid": EVENT, "info": "First wave", "distribution": "3", "Tag": tags, "Attribute": attributes } });
    let query = PublishQuery { to: Some("LU".into()), hold_s: Some(0), ..PublishQuery::default() };
    hub.publish_with(event.to_string().into_bytes(), query).await.unwrap();
    hub
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_has_an_address_without_its_text_and_an_article_is_no_indicator() {
    let hub = start_with_report().await;
    let analyst = browser(&hub, &[]);
    let table = format!("/objects/{EVENT}/indicators");
    assert!(analyst.get(&format!("/objects/{EVENT}")).await.text().contains("<dt>References</dt>"));
    let all = analyst.get(&table).await.text();
    assert!(all.contains("relay[.]bad") && !all.contains("vendor") && !all.contains(r#"value="seen""#), "{all}");

    assert!(all.contains("staff[.]victim") && !all.contains(r#"value="staff.victim"#), "{all}");

    let reply = analyst.post("/values/filter", &[("back", &table), ("find", "LURE[.]bad")]).await;
    assert!(!reply.header("location").to_lowercase().contains("lure"));
    let filtered = analyst.get(reply.header("location")).await.text();
    assert!(filtered.contains("lure[.]bad") && !filtered.contains("relay"), "{filtered}");

    let token = reply.header("location").split_once("filter=").unwrap().1;
    let csv = analyst.post(ACT, &[("action", "csv"), ("objects", EVENT), ("filter", token)]).await;
    assert_eq!(csv.text().lines().count(), 2);
    assert_eq!(analyst.get(&format!("/objects/{EVENT}/other")).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn csv_is_marked_and_has_only_what_policy_lets_out() {
    let hub = start_with_report().await;
    let cleared = browser(&hub, &[Cleared]);
    let all = [("action", "csv"), ("objects", EVENT), ("open", "yes")];
    let picked =
        [("action", "csv"), ("values", "relay[.]bad.example\r\nsecret.bad.example"), ("values", "lure.bad.example")];
    for form in [&all, &picked] {
        let reply = cleared.post(ACT, form).await;
        assert_eq!(reply.header("content-disposition"), r#"attachment; filename="TLP-AMBER_indicators.csv""#);
        let csv = reply.text();
        assert!(csv.contains("relay.bad.example,hostname,yes,,TLP:AMBER") && csv.contains("First wave"), "{csv}");
        assert!(!csv.contains("secret") && !csv.contains("vendor") && !csv.contains(",=the"), "{csv}");
    }

    hub.adopt_policy(
        r#"@id("no-csv") @except("stricter") @words("TLP:AMBER stays out of spreadsheets") forbid (principal, action == Action::"export", resource)
        when { context.surface == "csv" && resource.tlp == "AMBER" };"#,
    );
    for form in [&all, &picked] {
        let csv = cleared.post(ACT, form).await.text();
        assert!(csv.contains("lure.bad.example") && !csv.contains("relay"), "{csv}");
    }
    assert_eq!(
        cleared.post(ACT, &[("action", "csv"), ("values", "relay.bad.example")]).await.status,
        StatusCode::BAD_REQUEST
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn seen_reports_only_the_values_themselves_and_says_what_it_left_out() {
    let hub = start_with_report().await;
    let operator = browser(&hub, &[Publishes, Cleared]);
    let table = format!("/objects/{EVENT}/indicators");
    let values = "lure[.]bad[.]example\nlure.bad.example:443\n198.51.100.7\nsecret.bad.example\nabsent.example";
    let form = [("action", "seen"), ("values", values), ("back", &table)];
    assert_eq!(browser(&hub, &[]).post(ACT, &form).await.status, StatusCode::FORBIDDEN);
    assert_eq!(operator.post(ACT, &form[..1]).await.status, StatusCode::BAD_REQUEST);
    assert!(!operator.get(&table).await.text().contains("1 sighting"));

    let reply = operator.post(ACT, &form).await;
    assert!(reply.header("location").starts_with(&format!("{table}?notice=")));
    let page = operator.get(reply.header("location")).await.text();
    assert!(page.contains("<b>Recorded 1 sighting</b>") && page.contains("For 3 values, no indicator"), "{page}");
    let colleague = browser(&hub, &[]).get(reply.header("location")).await.text();
    assert!(!colleague.contains("Recorded") && colleague.matches(">1 sighting<").count() == 1, "{colleague}");

    // A second press is the same sighting, but a colleague's is another.
    let again = operator.get(operator.post(ACT, &form).await.header("location")).await.text();
    assert!(again.contains("You had just reported 1 value already") && again.contains(">1 sighting<"), "{again}");
    browser(&hub, &[Publishes]).post(ACT, &form).await;
    assert!(operator.get(&table).await.text().contains(">2 sightings<"));

    // One that was stored while the clock was ahead holds back nothing.
    let analyst = browser(&hub, &[Publishes]);
    for shift in [300, -300] {
        hub.hub.shift_wall_clock(shift);
        let page = analyst.get(analyst.post(ACT, &form).await.header("location")).await.text();
        assert!(page.contains("<b>Recorded 1 sighting</b>"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_and_a_case_list_their_indicators() {
    let hub = start_with_report().await;
    let alerts = AlertService::new(&hub.context);
    let form = CaseForm { title: "Heron".into(), label: "green".into(), to: vec!["LU".into()], ..CaseForm::default() };
    let draft = alerts.draft_case(&form).unwrap();
    let case = hub.publish_with(draft.document, draft.query).await.unwrap().objects.remove(0).uuid;
    let text = "Also hxxps://stage.bad[.]example/a".into();
    let note =
        NoteForm { about: case.clone(), object: EVENT.into(), text, label: "amber".into(), ..NoteForm::default() };
    let draft = alerts.draft_note(&alerts.reader(&AlertAuthor::operator()).without_red_or_authorship(), &note).unwrap();
    hub.publish_with(draft.document, draft.query).await.unwrap();

    let cleared = browser(&hub, &[Cleared]);
    let actor =
        ConsoleSite::new(&hub.context, None, Layout::default()).pivots.encode_url(&Pivot::Topic("actor:Heron".into()));
    let case = format!("/cases/{case}");
    for path in [&actor, &case] {
        let page = cleared.get(&format!("{path}/indicators")).await.text();
        assert!(page.contains(r#"value="relay.bad.example""#) && page.contains("<bdi>First wave</bdi>"), "{page}");
        assert!(!page.contains("secret") && !page.contains("vendor"), "{page}");
    }

    let table = cleared.get(&format!("{case}/indicators")).await.text();
    assert!(
        table.contains(r#"value="https://stage.bad.example/a""#) && !table.contains(r#"value="stage.bad.example""#)
    );
    assert!(cleared.get(&case).await.text().contains("<b>Austria, Luxembourg</b>"));
    let overview = cleared.get(&actor).await.text();
    assert!(overview.contains("First wave") && !overview.contains("lure[.]bad"));

    assert!(overview.contains(">Watch<"));
    cleared.post("/search/saved", &[("topics", "actor:Heron")]).await;
    let watched = cleared.get(&actor).await.text();
    assert!(watched.contains("Watched in your inbox") && !watched.contains(">Watch<"), "{watched}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_takes_the_address_of_a_report() {
    let hub = start_with_report().await;
    let operator = browser(&hub, &[Publishes]);
    assert!(operator.get(&format!("/objects/{EVENT}")).await.text().contains(&format!("/alerts/new?related={EVENT}")));

    let address = format!("https://hub.example/objects/{EVENT}/indicators?page=2#items");
    let form = [("title", "Wiper"), ("severity", "high"), ("label", "green"), ("related", &address)];
    let reply = operator.post("/alerts/new", &form).await;
    assert!(operator.get(reply.header("location")).await.text().contains(&format!(r#"href="/objects/{EVENT}""#)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_exported_for_detection_if_any_report_marks_it() {
    let hub = start_with_report().await;
    let newer = "5f1c2d8e-0d3c-4a3d-9f5e-000000000002";
    let attributes = ["lure.bad.example", "other.bad.example"]
        .map(|value| json!({ "type": "domain", "value": value, "to_ids": false }));
    let event = json!({ "Event": { "uuid": newer, "info": "Recap", "Tag": [{ "name": "tlp:green" }], "Attribute": attributes } });
    hub.publish(cresset_interop::misp::MISP_MEDIA_TYPE, event.to_string()).await;

    for objects in [format!("{newer}\n{EVENT}"), newer.to_owned()] {
        let csv = browser(&hub, &[]).post(ACT, &[("action", "csv"), ("objects", &objects)]).await.text();
        assert!(csv.contains("lure.bad.example,domain,yes") && csv.contains("other.bad.example,domain,no"), "{csv}");
        assert_eq!(csv.matches("lure.bad.example").count(), 1);
    }
}
