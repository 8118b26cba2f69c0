//! Tests of account assets, imports and storage against a running hub.

mod extracts;
mod importing;
mod reading;
mod storing;

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::observable::Observable;
use serde_json::json;

use super::*;
use crate::fixture::{TestGateway, TestPermission};

fn admin(hub: &TestGateway) -> AccountAdmin {
    AccountAdmin::new(hub.context.accounts.clone(), hub.context.hub.clone())
}

/// Any account of an organisation.
fn account(hub: &TestGateway, organisation: &str) -> Arc<Account> {
    let accounts = hub.context.accounts.snapshot();
    accounts.all().find(|account| account.organisation.name == organisation).unwrap().clone()
}

fn import(hub: &TestGateway, file: impl Into<Vec<u8>>) -> Result<ImportReport, String> {
    admin(hub).import_accounts_file(1_001, file.into(), &ImportOptions::default()).map_err(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn assets_are_added_and_removed_and_a_bad_request_changes_nothing() {
    let hub = TestGateway::start().await;
    hub.account_of("Grid", AccountKind::Constituent, &[]);
    hub.account_of("CERT", AccountKind::Person, &[]);
    let change = |organisation: &str, order: AssetChange, networks: &[&str]| {
        let assets =
            AssetLists { networks: networks.iter().map(|it| (*it).to_owned()).collect(), ..AssetLists::default() };
        let request = AssetRequest { order, account: account(&hub, organisation).id.to_string(), assets };
        let answer = admin(&hub).change_assets(1_001, &request).map_err(|error| error.to_string());
        answer.map(|answer| answer.assets.networks)
    };
    change("Grid", AssetChange::Add, &["203.0.113.0/24"]).unwrap();
    assert_eq!(change("Grid", AssetChange::Add, &["198.51.100.*"]).unwrap(), ["198.51.100.0/24", "203.0.113.0/24"]);
    assert_eq!(change("Grid", AssetChange::Remove, &["203.0.113.0/24"]).unwrap(), ["198.51.100.0/24"]);
    let before = account(&hub, "Grid");
    for (refused, reason) in [
        (change("Grid", AssetChange::Add, &["192.0.2.0/24", "10.0.0.0/8"]), "network 2: `10.0.0.0/8` has private"),
        (change("Grid", AssetChange::Remove, &["198.51.100.7"]), "is not registered"),
        (change("Grid", AssetChange::Replace, &[]), "no network, domain or product"),
        (change("CERT", AssetChange::Add, &["192.0.2.0/24"]), "only constituents"),
    ] {
        let error = refused.unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(account(&hub, "Grid"), before);
    assert!(change("Grid", AssetChange::Clear, &[]).unwrap().is_empty());
    assert_eq!(account(&hub, "Grid").assets, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_colleague_has_the_assets_from_the_start_and_an_auditor_gets_no_address() {
    let hub = TestGateway::start().await;
    let table = "organisation,administers,need_to_know,email,networks\nGrid,yes,yes,soc@grid.example,198.51.100.0/24";
    let key = import(&hub, table).unwrap().accounts.remove(0).key.unwrap();
    let colleague = json!({ "name": "analyst", "need_to_know": true }).to_string();
    let added = hub.post(&key, "/accounts", "application/json", colleague).await.json();
    let assets = hub.get(added["key"].as_str().unwrap(), "/accounts/assets").await.json();
    assert_eq!(assets, json!({ "networks": ["198.51.100.0/24"], "domains": [], "products": [] }));
    assert!(hub.post(&key, "/accounts/assets", "application/json", "{}").await.status.is_client_error());

    let stranger = hub.account_of("Bank", AccountKind::Constituent, &[TestPermission::ReadOnly]);
    assert_eq!(hub.get(&stranger, "/accounts/assets").await.json()["networks"], json!([]));
    let audited = hub.get(&hub.account(AccountKind::Auditor, &[]), "/accounts").await;
    assert_eq!(audited.status, StatusCode::OK);
    assert!(!audited.text().contains("soc@"));
}

#[tokio::test(flavor = "multi_thread")]
async fn registered_domains_are_guarded_and_networks_are_not() {
    let hub = TestGateway::start().await;
    hub.account_of("Grid", AccountKind::Constituent, &[]);
    let is_guarded =
        |value: &str| hub.context.publisher.benign().get_or_rebuild_guard().check(&Observable::read(value)).is_some();
    assert!(!is_guarded("www.grid.example"));
    hub.set_assets("Grid", &["grid.example", "198.51.100.0/24"]);
    assert_eq!((is_guarded("www.grid.example"), is_guarded("198.51.100.7")), (true, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_is_about_the_sectors_of_the_assets_in_it_and_of_its_inputs() {
    let hub = TestGateway::start().await;
    hub.adopt_policy(
        r#"@id("energy") @words("energy stays here") @except("exits") forbid (principal, action == Action::"release", resource)
        when { resource.victimSectors.contains("energy") };"#,
    );
    let uuid = |number: u8| format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}");
    let is_shared = async |number: u8, host: &str, input: Option<u8>| {
        let event = json!({ "Event": {
            "uuid": uuid(number), "timestamp": "1", "info": "Heron", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "type": "domain", "value": host, "to_ids": false }],
        }});
        let derived_from = input.map(|input| uuid(input).parse().unwrap());
        let query = PublishQuery { derived_from, hold_s: Some(0), ..PublishQuery::default() };
        let answer = hub.publish_with(event.to_string(), query).await.unwrap();
        answer.objects[0].hubs.iter().any(|hub| !hub.released.is_empty())
    };
    assert!(is_shared(1, "vpn.grid.example", None).await);

    import(&hub, "organisation,sector,domains\nGrid,energy,grid.example").unwrap();
    assert!(!is_shared(2, "vpn.grid.example", None).await);
    assert!(!is_shared(3, "other.example", Some(2)).await);
    assert!(is_shared(4, "other.example", Some(1)).await);

    hub.context.accounts.update_account(&account(&hub, "Grid").id, |grid| grid.organisation.sector = None).unwrap();
    assert!(is_shared(5, "vpn.grid.example", None).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_are_found_by_name_or_asset_and_come_in_pages() {
    let hub = TestGateway::start().await;
    import(&hub, "organisation,networks,products\nGrid B,,nginx\nGrid A,198.51.100.0/24,\nBank,,").unwrap();
    let find = |search: Option<&str>, offset: usize, limit: Option<usize>| {
        let list = admin(&hub).list_matching_accounts(&AccountQuery {
            search: search.map(str::to_owned),
            offset,
            limit,
            ..AccountQuery::default()
        });
        (Vec::from_iter(list.accounts.into_iter().map(|account| account.name)).join(", "), list.total)
    };
    assert_eq!(find(Some("GRID"), 0, None), ("Grid A, Grid B".to_owned(), None));
    assert_eq!(find(Some("198.51.100.7"), 0, None).0, "Grid A");
    assert_eq!(find(Some("nginx"), 0, None).0, "Grid B");
    assert_eq!(find(None, 1, Some(1)), ("Grid A".to_owned(), Some(3)));
    let expiring = |days| {
        admin(&hub).list_matching_accounts(&AccountQuery { expiring_days: Some(days), ..AccountQuery::default() })
    };
    assert_eq!((expiring(300).accounts.len(), expiring(366).accounts.len()), (0, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_gets_the_accounts_in_pages_that_add_up_to_the_whole_list() {
    let hub = TestGateway::start().await;
    import(&hub, "organisation\nGrid\nBank\nPort\nTown").unwrap();
    let key = hub.account(AccountKind::Auditor, &[]);
    let whole = hub.get(&key, "/accounts").await.json();
    assert_eq!(whole.get("total"), None);
    let mut paged = Vec::new();
    for offset in [0, 2, 4, 6] {
        let page = hub.get(&key, &format!("/accounts?limit=2&offset={offset}")).await.json();
        assert_eq!(page["total"], 5);
        paged.extend(page["accounts"].as_array().unwrap().clone());
    }
    assert_eq!(json!(paged), whole["accounts"]);
    assert_eq!(hub.get(&key, "/accounts?limit=-1").await.status, StatusCode::BAD_REQUEST);
}
