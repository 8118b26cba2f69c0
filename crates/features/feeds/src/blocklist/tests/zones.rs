//! A zone has no entry below a blocked domain, because it would unblock other names.

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::sightings::{Sighting, SightingKind};
use serde_json::json;

use super::{GREEN, attribute, event_of, start, uuid};

async fn list_owners(hub: &TestGateway, key: &str, query: &str) -> Vec<String> {
    let zone = hub.get(key, &format!("/feeds/blocklist/rpz{query}")).await.text();
    zone.lines().filter_map(|line| line.strip_suffix(".example CNAME .")).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_zone_leaves_out_what_a_domain_or_wildcard_covers() {
    let (hub, key) = start().await;
    let mut attributes = vec![
        attribute("domain", "toll.example"),
        attribute("domain", "*.toll.example"),
        attribute("domain", "pay.app.toll.example"),
        attribute("domain", "*.wild.example"),
        attribute("domain", "*.a.wild.example"),
        attribute("hostname", "wild.example"),
        attribute("hostname", "mail.wild.example"),
        attribute("hostname", "host.example"),
        attribute("hostname", "a.host.example"),
    ];
    // Enough for the zone to be streamed.
    attributes.extend((0..9_000).map(|number| attribute("hostname", &format!("cdn{number}.login.toll.example"))));
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &attributes, GREEN)).await;
    assert_eq!(list_owners(&hub, &key, "").await, ["*.wild", "a.host", "host", "toll", "*.toll", "wild"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_returns_when_its_domain_is_filtered_cut_off_or_disputed() {
    let (hub, key) = start().await;
    let bank = hub.account_of("Bank", AccountKind::Constituent, &[]);
    let mut domain = attribute("domain", "toll.example");
    domain["uuid"] = json!(uuid(100).hyphenated());
    hub.publish(MISP_MEDIA_TYPE, event_of(1, 1, &[domain], GREEN)).await;
    let host = attribute("hostname", "mail.toll.example");
    hub.publish(MISP_MEDIA_TYPE, event_of(2, 1, &[host], &["tlp:clear", "PAP:GREEN"])).await;
    for query in ["?tlp=clear", "?limit=1"] {
        assert_eq!(list_owners(&hub, &key, query).await, ["mail.toll"], "{query}");
    }

    let accounts = hub.context.accounts.snapshot();
    let reporter = accounts.all().find(|account| account.organisation.name == "Bank").unwrap().principal();
    let seen = hub.context.hub.now();
    let sighting =
        Sighting { uuid: uuid(101), event: uuid(1), attribute: uuid(100), seen, kind: SightingKind::FalsePositive };
    hub.context.sightings.store_reported(&reporter, vec![(sighting, String::new())]).unwrap();
    let grid = hub.account_of("Grid", AccountKind::Constituent, &[]);
    assert_eq!(list_owners(&hub, &grid, "").await, ["toll", "*.toll"]);
    assert_eq!(list_owners(&hub, &bank, "").await, ["mail.toll"]);
}
