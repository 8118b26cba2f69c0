//! The page with an account's activity.

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};
use cresset_hub::access::OutputTarget;
use cresset_protocol::ids::ObjectUuid;

use super::browser::Bench;
use super::{event, uuid};

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_those_reads_of_an_account_that_they_may_see_themselves() {
    let bench = Bench::start().await;
    let account = bench.account(AccountKind::Person, &[Cleared]);
    for (number, tlp) in [(1, "amber"), (2, "red")] {
        bench.publish(event(number, tlp, &[""]), 0).await;
        let reader = bench.context.access.reader(account.principal(), OutputTarget::INTERACTIVE, Default::default());
        assert!(reader.with_red().get(&ObjectUuid::parse_hyphenated(&uuid(number)).unwrap()).unwrap().is_some());
    }

    let path = format!("/accounts/{}/activity", account.id);
    assert_eq!(bench.person(&[]).await.get(&path).await.status, 403);
    for (rights, sees_red) in [(&[Publishes][..], false), (&[Publishes, Cleared][..], true)] {
        let page = bench.person(rights).await.get(&path).await.text();
        assert_eq!((page.contains(&uuid(1)), page.contains(&uuid(2))), (true, sees_red), "{page}");
    }
}
