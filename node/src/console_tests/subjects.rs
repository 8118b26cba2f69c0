//! Whom the answer to a data subject names.

use cresset_control::subject::SubjectRequests;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission::Cleared;
use cresset_hub::subject::SubjectFindRequest;
use serde_json::json;

use super::browser::Bench;
use super::event;

#[tokio::test(flavor = "multi_thread")]
async fn accounts_that_may_read_the_value_are_named_without_a_recorded_read() {
    let bench = Bench::start().await;
    bench.publish(event(1, "green", &["", "red"]), 0).await;
    let subjects = SubjectRequests::new(&bench.context, Vec::new(), bench.hub.node.control.action_log.clone());
    let find_accounts = |value: &str| {
        let request: SubjectFindRequest = serde_json::from_value(json!({ "value": value })).unwrap();
        let found = cresset_tasks::block_in_place(|| subjects.run_search_step(&request)).unwrap();
        Vec::from_iter(found.objects[0].accounts.iter().map(|account| format!("{} {}", account.name, account.how)))
    };
    assert!(find_accounts("host1-0.example.org").is_empty());

    bench.account(AccountKind::Constituent, &[]);
    assert_eq!(find_accounts("host1-0.example.org"), ["somebody may read"]);
    assert!(find_accounts("host1-1.example.org").is_empty(), "the TLP:RED part of the same event");

    bench.account(AccountKind::Person, &[Cleared]);
    assert_eq!(find_accounts("host1-1.example.org"), ["somebody may read"]);
}
