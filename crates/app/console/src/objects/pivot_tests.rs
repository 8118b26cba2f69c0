//! The links between an object's page and the pages of its values.

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_ui::fixture::{Browser, account};
use cresset_ui::{ConsoleSite, Layout, Pivot};
use serde_json::json;

use crate::fixture;

fn uuid(number: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-{number:012}")
}

async fn publish(hub: &TestGateway, number: u8, title: &str, label: &str) {
    let timestamp = hub.context.hub.now().0.to_string();
    let attribute = |offset: u8, value: &str| {
        json!({ "uuid": uuid(number + offset), "type": "domain", "category": "Network activity", "value": value,
                "to_ids": true, "timestamp": timestamp })
    };
    let event = json!({ "Event": {
        "uuid": uuid(number), "timestamp": timestamp, "info": title, "Orgc": { "name": "Grid SOC", "uuid": uuid(99) },
        "Tag": [{ "name": label }, { "name": r#"misp-galaxy:threat-actor="<b>Heron""# }],
        "Attribute": [attribute(10, "lure.example"), attribute(20, &format!("host{number}.example"))],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

fn sign_in(hub: &TestGateway, rights: &[TestPermission]) -> Browser {
    let console = fixture::console(&hub.context);
    Browser::signed_in(console.build_router(), &hub.context, &account(hub, AccountKind::Person, rights))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_has_a_page_that_hidden_objects_do_not_change_and_takes_a_sighting() {
    let hub = TestGateway::start().await;
    let operator = sign_in(&hub, &[TestPermission::Publishes, TestPermission::Cleared]);
    let analyst = sign_in(&hub, &[]);
    publish(&hub, 1, "<i>First wave", "tlp:green").await;
    publish(&hub, 2, "Second wave", "tlp:green").await;
    // Another process of the hub makes the same links.
    let pivots = ConsoleSite::new(&hub.context, None, Layout::default()).pivots;
    let path = pivots.encode_url(&Pivot::Value("lure[.]example".into()));
    let page = operator.get(&path).await.text();
    let actor = pivots.encode_url(&Pivot::Topic("actor:<b>Heron".into()));
    for part in ["Active indicator", "Grid SOC", "First wave", "host1[.]example", "Report a sighting", actor.as_str()] {
        assert!(page.contains(part), "no {part} in {page}");
    }
    assert!(!page.contains("<i>First") && !page.contains("<b>Heron") && !page.contains("lure.example"), "{page}");
    assert!(operator.get(&actor).await.text().contains("Second wave"));
    assert_eq!(operator.get("/about/lure.example").await.status, StatusCode::NOT_FOUND);

    let object = format!("/objects/{}/related", uuid(1));
    let related = operator.get(&object).await.text();
    assert!(related.contains("Second wave") && related.contains("shares 1 value"), "{related}");
    publish(&hub, 3, "Secret wave", "tlp:red").await;
    // Skip the page header, which contains the time of the request, and the forms' random tokens.
    let content = |page: &str| {
        let parts = page.split_once("<h1>").unwrap().1.split(r#"name="once" value=""#);
        String::from_iter(
            parts.enumerate().map(|(at, part)| if at == 0 { part } else { part.split_once('"').unwrap().1 }),
        )
    };
    assert_eq!(content(&operator.get(&path).await.text()), content(&page));
    assert_eq!(content(&operator.get(&object).await.text()), content(&related));

    let sighting = format!("{path}/sighting");
    assert_eq!(analyst.post(&sighting, &[]).await.status, StatusCode::FORBIDDEN);
    assert!(analyst.get(&path).await.text().contains("No sightings have been reported"));
    assert_eq!(operator.post(&sighting, &[]).await.status, StatusCode::SEE_OTHER);
    assert!(analyst.get(&path).await.text().contains("This hub"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_has_the_authors_date_and_neither_converters_tags_nor_edges_by_technique() {
    let hub = TestGateway::start().await;
    let analyst = sign_in(&hub, &[]);
    for number in [1, 2] {
        let object = |kind: &str, offset: u8, more: serde_json::Value| {
            let mut object = json!({
                "type": kind, "spec_version": "2.1", "id": format!("{kind}--{}", uuid(number + offset)),
                "created": "2019-05-01T12:00:00.000Z", "modified": "2019-05-01T12:00:00.000Z",
                "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
            });
            object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            object
        };
        let report = json!({
            "name": format!("Wave {number}"), "published": "2019-05-23T08:00:00Z",
            "object_refs": [format!("indicator--{}", uuid(number + 20))],
            "labels": ["Threat-Report", r#"misp:tool="MISP-STIX-Converter""#, "espionage"],
        });
        let indicator = json!({
            "pattern": "[domain-name:value = 'lure.example']", "pattern_type": "stix", "valid_from": "2019-05-01T12:00:00Z",
            "labels": [r#"misp:to_ids="True""#],
        });
        let objects = [
            object("report", 10, report),
            object("indicator", 20, indicator),
            object("attack-pattern", 30, json!({ "name": "Phishing - T1566" })),
            object("campaign", 40, json!({ "name": format!("Ebb {number}"), "first_seen": "2019-02-03T00:00:00Z" })),
        ];
        let bundle = json!({ "type": "bundle", "id": format!("bundle--{}", uuid(number)), "objects": objects });
        hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    }
    let page = analyst.get(&format!("/objects/{}", uuid(1))).await.text();
    for part in ["<dt>Reported</dt><dd>2019-05-23</dd>", "<dt>Observed</dt><dd>2019-02-03</dd>", "espionage", "T1566"] {
        assert!(page.contains(part), "no {part} in {page}");
    }
    assert!(!page.contains("MISP-STIX-Converter") && !page.contains("misp:to_ids"), "{page}");
    let page = analyst.get(&format!("/objects/{}/related", uuid(1))).await.text();
    let graph = page.split_once(r#"<figure class="graph">"#).unwrap().1.split_once("</figure>").unwrap().0;
    assert!(graph.contains("Wave 2") && !graph.contains("T1566"), "{graph}");
}

/// The value of the first attribute after `marker` that begins with `start`.
fn find_attribute<'p>(page: &'p str, marker: &str, start: &str) -> &'p str {
    let rest = page.split_once(marker).unwrap_or_else(|| panic!("no {marker} in {page}")).1;
    rest[rest.find(start).unwrap()..].split('"').next().unwrap()
}

async fn search(browser: &Browser, fields: &[(&str, &str)]) -> String {
    browser.get(browser.post("/search", fields).await.header("location")).await.text()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_from_red_reveals_nothing_to_a_colleague_and_works_for_its_reader() {
    let hub = TestGateway::start().await;
    let cleared = sign_in(&hub, &[TestPermission::Publishes, TestPermission::Cleared]);
    let colleague = sign_in(&hub, &[]);
    publish(&hub, 1, "Secret wave", "tlp:red").await;

    let object = cleared.post(&format!("/objects/{}/indicators", uuid(1)), &[("open", "yes")]).await.text();
    let found = search(&cleared, &[("text", "lure.example"), ("red", "yes")]).await;
    for link in [find_attribute(&object, "class=\"pivot\"", "/about/"), find_attribute(&found, "verdict", "/about/")] {
        let page = cleared.get(link).await.text();
        assert!(page.contains("Active indicator") && page.contains("Secret wave"), "{page}");
        assert_eq!(colleague.get(link).await.status, StatusCode::NOT_FOUND);
        assert_eq!(
            colleague.get(find_attribute(&page, "class=\"mono\"", "/about/")).await.status,
            StatusCode::NOT_FOUND
        );
    }

    // A link that every colleague can open names only what they may see.
    let pivots = ConsoleSite::new(&hub.context, None, Layout::default()).pivots;
    let actor = Pivot::Topic("actor:<b>Heron".into());
    for pivot in
        [Pivot::Value("lure.example".into()), actor, Pivot::Name("Secret wave".into()), Pivot::Tag("lure".into())]
    {
        for tab in ["", "/indicators", "/layer"] {
            let page = colleague.get(&(pivots.encode_url(&pivot) + tab)).await.text();
            assert!(!["lure", "Heron", "Secret"].iter().any(|word| page.contains(word)), "{page}");
        }
    }

    // Only a sighting takes the values of a ticked TLP:RED report.
    let list = search(&cleared, &[("values", "lure.example"), ("red", "yes")]).await;
    let ticked = ("red_values", find_attribute(&list, "name=\"red_values\"", "lure"));
    let back = ("back", find_attribute(&list, "name=\"back\"", "/search"));
    assert_eq!(cleared.post("/values/act", &[("action", "event"), ticked]).await.status, StatusCode::BAD_REQUEST);
    let reply = cleared.post("/values/act", &[("action", "seen"), ticked, back]).await;
    let page = cleared.get(reply.header("location")).await.text();
    assert!(page.contains("Recorded 1 sighting") && page.contains("Secret wave"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_ticked_report_gets_the_sighting_and_it_counts_once() {
    let hub = TestGateway::start().await;
    let operator = sign_in(&hub, &[TestPermission::Publishes]);
    for number in 1..=3 {
        publish(&hub, number, "Wave", "tlp:green").await;
        hub.hub.pass(2);
    }
    let list = search(&operator, &[("values", "lure.example")]).await;
    let boxes = [1, 2].map(|number| format!("lure.example\nreport#{}", uuid(number)));
    assert!(boxes.iter().all(|value| list.contains(value)), "{list}");

    let sighted =
        || Vec::from_iter(hub.context.sightings.list_sighted_objects().unwrap().iter().map(|id| id.hyphenated()));
    let reply = operator.post("/values/act", &[("action", "seen"), ("values", &boxes[0]), ("values", &boxes[1])]).await;
    assert!(operator.get(reply.header("location")).await.text().contains("Recorded 1 sighting<"));
    assert_eq!(sighted(), [uuid(1), uuid(2)]);

    let key = hub.account(AccountKind::Person, &[]);
    let mut hub = hub;
    hub.mount(std::sync::Arc::new(cresset_analysis::AnalysisGateway::new(&hub.context)));
    let path = format!("{}/sighting", find_attribute(&list, "class=\"pivot\"", "/about/"));
    for (later_s, count) in [(60, 1), (700, 2)] {
        hub.hub.pass(later_s);
        operator.post(&path, &[]).await;
        assert_eq!(hub.context.sightings.list_sighted_objects().unwrap().len(), 3);
        for subject in [json!({ "value": "lure.example" }), json!({ "topic": "actor:<b>Heron" })] {
            let profile = hub.post(&key, "/search/profile", "application/json", subject.to_string()).await.json();
            assert_eq!(profile["sightings"][0]["seen"], count, "{subject}");
        }
    }
}
