use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::text::time;
use cresset_hub::withdrawal::{Class, Order};
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::json;

use crate::FeedsGateway;

const SAMPLE: &str = include_str!("../../../../testnet/samples/intelmq.ndjson");
const TEXT: &str = "/feeds/blocklist/text";

async fn start() -> (TestGateway, String) {
    let mut hub = TestGateway::start().await;
    hub.mount(Arc::new(FeedsGateway::new(&hub.context)));
    let key = hub.account(AccountKind::Organisation, &[]);
    (hub, key)
}

/// A MISP event with one domain.
fn event(number: u8, version: u64, domain: &str, tags: &[&str]) -> String {
    let tags = Vec::from_iter(tags.iter().map(|name| json!({ "name": name })));
    let attribute = json!({ "type": "domain", "category": "Network activity", "value": domain, "to_ids": true });
    let uuid = format!("0b1c2d3e-0000-4000-8000-{number:012}");
    json!({ "Event": { "uuid": uuid, "timestamp": version.to_string(), "info": "x", "Tag": tags, "Attribute": [attribute] } }).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_hold_what_tlp_pap_and_roles_allow_of_all_formats() {
    let (hub, key) = start().await;
    hub.publish(INTELMQ_MEDIA_TYPE, SAMPLE).await;
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "amber.example", &["tlp:amber", "PAP:GREEN"])).await;
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "passive.example", &["tlp:green"])).await;
    hub.publish(MISP_MEDIA_TYPE, event(3, 1, "Panel.badhost[.]example", &["tlp:clear", "PAP:CLEAR"])).await;
    let all = hub.get(&key, TEXT).await;
    assert_eq!(
        (all.text().as_str(), all.header("x-tlp")),
        ("203.0.113.41\namber.example\npanel.badhost.example\n", "TLP:AMBER")
    );
    let constituent = hub.account_of("Grid", AccountKind::Constituent, &[]);
    for (key, query) in [(&constituent, "?type=domain"), (&key, "?type=domain,url&tlp=green")] {
        let list = hub.get(key, &format!("{TEXT}{query}")).await;
        assert_eq!((list.text().as_str(), list.header("x-tlp")), ("panel.badhost.example\n", "TLP:GREEN"));
    }
    let zone = hub.get(&constituent, "/feeds/blocklist/rpz").await.text();
    let records = "@ NS localhost.\n32.41.113.0.203.rpz-ip CNAME .\npanel.badhost.example CNAME .\n*.panel.badhost.example CNAME .\n";
    assert!(zone.starts_with("; TLP:GREEN\n") && zone.ends_with(records), "{zone}");
    let rules = hub.get(&constituent, "/feeds/blocklist/suricata").await.text();
    assert_eq!(rules.lines().filter(|line| line.starts_with("alert ")).count(), 4, "{rules}");
    for query in ["?type=colour", "?last=soon", "?tlp=blue", "?limit=1"] {
        assert_eq!(hub.get(&key, &format!("{TEXT}{query}")).await.status, StatusCode::BAD_REQUEST, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_etag_changes_with_the_visible_list_only() {
    let (hub, key) = start().await;
    hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", &["tlp:green", "PAP:GREEN"])).await;
    let etag = hub.get(&key, "/feeds/blocklist/rpz").await.header("etag").to_owned();
    let again = async || {
        let request = Request::get("/feeds/blocklist/rpz").header("authorization", &key).header("if-none-match", &etag);
        hub.send(request.body(Body::empty()).unwrap()).await
    };
    hub.hub.pass(3_600);
    hub.publish(MISP_MEDIA_TYPE, event(2, 1, "hidden.example", &["tlp:red", "PAP:GREEN"])).await;
    assert_eq!(again().await.status, StatusCode::NOT_MODIFIED);
    let recent = hub.get(&key, &format!("{TEXT}?last=10m")).await;
    assert!(recent.text().is_empty() && !recent.headers.contains_key("x-withheld-by"), "{recent:?}");
    hub.publish(MISP_MEDIA_TYPE, event(1, 3, "a.example", &["tlp:green"])).await;
    let emptied = again().await;
    assert!(!emptied.text().contains("example") && emptied.header("x-withheld-by") == "PAP", "{emptied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_and_expired_indicators_leave_a_cached_list() {
    let (hub, key) = start().await;
    let published = hub.publish(MISP_MEDIA_TYPE, event(1, 1, "a.example", &["tlp:green", "PAP:GREEN"])).await;
    let (created, now) = ("2020-01-01T00:00:00.000Z", hub.context.hub.now().0);
    let indicator = json!({
        "type": "indicator", "spec_version": "2.1", "id": "indicator--0b1c2d3e-0000-4000-8000-000000000002",
        "created": created, "modified": created, "valid_from": created, "valid_until": time(now + 3_600),
        "pattern_type": "stix", "pattern": "[domain-name:value = 'b.example']", "labels": ["tlp:green", "PAP:GREEN"],
    });
    hub.publish(STIX_MEDIA_TYPE, indicator.to_string()).await;
    assert_eq!(hub.get(&key, TEXT).await.text(), "a.example\nb.example\n");
    let uuid = ObjectUuid::parse_hyphenated(&published.objects[0].uuid).unwrap();
    let order = Order { uuid, class: Class::Error, reason: "a mistake".into(), by: "an operator".into() };
    tokio::task::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
    assert_eq!(hub.get(&key, TEXT).await.text(), "b.example\n");
    hub.hub.pass(3_600);
    assert_eq!(hub.get(&key, TEXT).await.text(), "");
}
