//! A server that fetched events after the hub's backup. The hub has no peer, so what a restore loses stays lost.

use super::*;

/// A hub with its publisher's key, a server that pulls, and one that reads the feed.
async fn start() -> (Bench, String, [Peer; 2]) {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    let peers = [false, true].map(|reads_feed| Peer::new(&bench, AccountKind::Organisation, reads_feed));
    (bench, key, peers)
}

async fn restore(bench: Bench) -> Bench {
    let Bench { alone, accounts, router, folder } = bench;
    drop(router);
    let mut bench = Bench { alone: alone.restore().await, accounts, router: Router::new(), folder };
    bench.reopen();
    bench
}

async fn assert_servers_have(bench: &Bench, peers: &mut [Peer], expected: &[usize]) {
    for peer in peers {
        assert_eq!(values_in(&peer.sync(bench).await), expected, "feed: {}", peer.reads_feed);
    }
}

fn with_attributes(numbers: &[usize]) -> Value {
    let mut event = authored();
    event["Attribute"] = numbers.iter().copied().map(attribute).collect();
    event["Object"] = json!([]);
    event
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_event_is_emptied_until_it_is_back() {
    let (bench, key, mut peers) = start().await;
    bench.alone.back_up();
    bench.push_version(&key, &authored(), 0).await;
    assert_servers_have(&bench, &mut peers, &[0, 1, 2, 3]).await;

    let bench = restore(bench).await;
    assert_servers_have(&bench, &mut peers, &[]).await;

    bench.push_version(&key, &authored(), 0).await;
    assert_servers_have(&bench, &mut peers, &[0, 1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_under_another_uuid_than_the_hubs_is_emptied_too() {
    let (bench, _, mut peers) = start().await;
    bench.alone.back_up();
    let mut event = authored();
    event["uuid"] = json!("5f1c2d8e-0d3c-8a3d-1f5e-0000000000e1");
    bench.publish(event).await;
    assert_servers_have(&bench, &mut peers, &[0, 1, 2, 3]).await;

    let bench = restore(bench).await;
    assert_servers_have(&bench, &mut peers, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_values_of_a_lost_version_end_whatever_follows_it() {
    for (tag, expected) in [(None, &[0][..]), (Some("tlp:green"), &[0, 2]), (Some("tlp:red"), &[])] {
        let (bench, _, mut peers) = start().await;
        let version = |numbers: &[usize], seconds: u64| {
            let mut event = with_attributes(numbers);
            event["timestamp"] = json!((FIRST + seconds).to_string());
            event
        };
        bench.publish(version(&[0], 0)).await;
        bench.alone.back_up();
        bench.publish(version(&[0, 1], 10)).await;
        assert_servers_have(&bench, &mut peers, &[0, 1]).await;

        let bench = restore(bench).await;
        if let Some(tag) = tag {
            let mut next = version(&[0, 2], 20);
            next["Tag"] = json!([{ "name": tag }]);
            bench.publish(next).await;
        }
        assert_servers_have(&bench, &mut peers, expected).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_reaches_a_server_that_first_fetched_after_the_backup() {
    let (bench, key, mut peers) = start().await;
    bench.push_version(&key, &authored(), 0).await;
    bench.alone.back_up();
    assert_servers_have(&bench, &mut peers, &[0, 1, 2, 3]).await;

    let bench = restore(bench).await;
    assert_servers_have(&bench, &mut peers, &[0, 1, 2, 3]).await;
    bench.withdraw(EVENT);
    assert_servers_have(&bench, &mut peers, &[]).await;
}
