use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::ObjectUuid;

use super::*;
use crate::FeedsGateway;

const YARA: &str = include_str!("../../../../../testnet/samples/rules.yar");
const SIGMA: &str = include_str!("../../../../../testnet/samples/rules.yml");

async fn start() -> TestGateway {
    let mut hub = TestGateway::start().await;
    hub.mount(Arc::new(FeedsGateway::new(&hub.context)));
    hub
}

/// Publishes a file as the control API does, and gives its UUID.
async fn publish(hub: &TestGateway, file: &[u8], format: Option<&str>, label: &str) -> String {
    let format = format.map(str::to_owned);
    let label = Some(label.to_owned());
    let not_inspected = format.as_deref() == Some("file");
    let to = Some("LU".to_owned());
    let query = PublishQuery { format, not_inspected, label, to, hold_s: Some(0), ..PublishQuery::default() };
    hub.context.publisher.publish_file(None, file.to_vec(), query).await.unwrap().objects.remove(0).uuid
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_rule_and_the_rules_that_use_it_reach_only_who_may_have_them() {
    let hub = start().await;
    let cleared = hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    let constituent = hub.account(AccountKind::Constituent, &[]);
    let has_green_only = async |key: &str, target: &str| {
        let reply = hub.get(key, target).await;
        assert!(reply.text().contains("beacon.loader.example") && reply.text().contains("CC0-1.0"), "{}", reply.text());
        assert!(
            !["canary", "Second", "one source", "RED", "AMBER"].iter().any(|word| reply.text().contains(word)),
            "{target}"
        );
        assert_eq!(reply.headers["x-tlp"], "TLP:GREEN");
    };
    for (route, text) in [("/feeds/rules/yara", YARA), ("/feeds/rules/sigma", SIGMA)] {
        let file = format!("/feeds/files/{}", publish(&hub, text.as_bytes(), None, "green").await);
        // TLP:RED is never exported, not even for a person who may read it.
        has_green_only(&cleared, route).await;
        has_green_only(&cleared, &file).await;

        let amber = text.replace("\"red\"", "\"amber\"").replace("tlp.red", "tlp.amber");
        publish(&hub, amber.as_bytes(), None, "green").await;
        let whole = hub.get(&cleared, route).await;
        assert!(whole.text().contains("red-canary") && whole.headers["x-tlp"] == "TLP:AMBER", "{}", whole.text());
        assert_eq!(hub.get(&cleared, &file).await.text(), amber);
        has_green_only(&cleared, &format!("{route}?tlp=green")).await;
        has_green_only(&constituent, route).await;
        has_green_only(&constituent, &file).await;
    }
    assert_eq!(hub.get(&cleared, "/feeds/rules/yara?tlp=purple").await.status, StatusCode::BAD_REQUEST);
    assert!(hub.files_containing("red-canary").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hidden_or_withdrawn_file_is_absent() {
    let hub = start().await;
    let cleared = hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    let constituent = hub.account(AccountKind::Constituent, &[]);
    let bytes = b"\x1f\x8b\x00\xff not gzip";
    let file = publish(&hub, bytes, Some("file"), "amber").await;
    let rules = publish(&hub, b"rule a { condition: true }", None, "amber").await;
    assert_eq!(hub.get(&cleared, &format!("/feeds/files/{file}")).await.body, &bytes[..]);
    assert_eq!(hub.get(&cleared, "/feeds/files").await.json()[1]["uuid"], rules);
    let sees_nothing = async |key: &str| {
        assert_eq!(hub.get(key, &format!("/feeds/files/{file}")).await.status, StatusCode::NOT_FOUND);
        assert_eq!(hub.get(key, "/feeds/files").await.text(), "[]");
        assert_eq!(hub.get(key, "/feeds/rules/yara").await.text(), "");
    };
    sees_nothing(&constituent).await;
    for uuid in [&file, &rules] {
        let uuid = ObjectUuid::parse_hyphenated(uuid).unwrap();
        let order = LocalWithdrawalRequest {
            uuid,
            class: Class::Error,
            reason: "Sent by mistake".to_owned(),
            by: "test".to_owned(),
        };
        cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
    }
    sees_nothing(&cleared).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_has_only_rules_that_load_with_what_the_reader_defines() {
    let hub = start().await;
    let key = hub.account(AccountKind::Constituent, &[]);
    let rules = "rule typo { condition: filesize == \"1\" }\nrule named { condition: filename == \"a.exe\" }\n";
    publish(&hub, rules.as_bytes(), None, "green").await;
    // The later requests get the cached file.
    for (query, has_named) in [("", false), ("?define=filepath,filename", true), ("?externals=true", true), ("", false)]
    {
        let set = hub.get(&key, &format!("/feeds/rules/yara{query}")).await.text();
        assert!(set.contains("// Left out: typo does not load: ") && !set.contains("rule typo"), "{set}");
        assert_eq!(set.contains("rule named"), has_named, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_file_whose_wildcards_exceed_the_limit_is_left_out_and_named() {
    let hub = start().await;
    let key = hub.account(AccountKind::Constituent, &[]);
    // 560,000 references to names of 120 bytes.
    let condition = ["any of (r*)"; 20].join(" or ");
    let used = (0..700).map(|number| format!("rule r{number:_<119} {{ condition: true }}\n"));
    let users = (0..40).map(|number| format!("rule user{number} {{ condition: {condition} }}\n"));
    let large = publish(&hub, used.chain(users).collect::<String>().as_bytes(), None, "green").await;
    publish(&hub, b"rule later { condition: true }", None, "green").await;
    let reply = hub.get(&key, "/feeds/rules/yara").await;
    assert!(reply.status == StatusCode::OK && reply.body.len() < 1_000, "{}, {} bytes", reply.status, reply.body.len());
    let set = reply.text();
    assert!(set.contains(&format!("// Left out: object {large} from ")) && set.contains("rule later"), "{set}");
}

#[test]
fn the_largest_origin_loses_its_largest_files() {
    let kept = |files: &[(u8, u8, usize)]| {
        let files = files.iter().map(|(origin, file, bytes)| (HubId([*origin; 16]), [*file; 32], *bytes));
        select_fitting_files(files.collect(), 100).iter().map(|digest| digest[0]).collect::<Vec<u8>>()
    };
    assert_eq!(kept(&[(1, 1, 90), (2, 2, 10)]), [1, 2]);
    assert_eq!(kept(&[(1, 1, 80), (1, 2, 10), (2, 3, 30)]), [2, 3]);
    // Many small files do not displace the larger one of another hub.
    assert_eq!(kept(&[(1, 1, 25), (1, 2, 25), (1, 3, 25), (1, 4, 25), (2, 5, 45)]), [1, 2, 5]);
    // Identical files count once, and are kept if they fit into the share of any of their origins.
    assert_eq!(kept(&[(1, 1, 60), (2, 1, 60), (3, 2, 40)]), [1, 2]);
    assert_eq!(kept(&[(1, 1, 35), (1, 2, 35), (1, 3, 40), (2, 3, 40)]), [1, 3]);
}
