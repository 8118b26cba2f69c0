//! Servers that skip versions, or fetch one and fail to store it.

use cresset_tasks::block_in_place;

use super::*;

const EDITIONS: usize = 16;

impl Peer {
    async fn lose_pull(&mut self, bench: &Bench) {
        let held = self.events.clone();
        self.sync(bench).await;
        self.events = held;
    }
}

fn attributes(event: &Value, deleted: bool) -> impl Iterator<Item = &Value> {
    event["Attribute"].as_array().into_iter().flatten().filter(move |one| (one["deleted"] == true) == deleted)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_removes_what_a_lost_pull_left() {
    let bench = Bench::open().await;
    let key = bench.account(AccountKind::Organisation, &["publishes"]);
    let mut server = Peer::new(&bench, AccountKind::Organisation, false);
    let mut event = authored();
    bench.push_version(&key, &event, 0).await;
    assert_eq!(values_in(&server.sync(&bench).await), [0, 1, 2, 3]);
    event["Attribute"] = json!([attribute(0)]);
    bench.push_version(&key, &event, 10).await;
    server.lose_pull(&bench).await;
    bench.alone.pass(5);
    server.tag_all(&bench);
    bench.alone.pass(5);

    let uuid = ObjectUuid::parse_hyphenated(EVENT).unwrap();
    let order =
        LocalWithdrawalRequest { uuid, class: Class::PersonalData, reason: "a test".into(), by: "user 1".into() };
    block_in_place(|| bench.alone.node.services.withdrawals.withdraw(&order)).unwrap();
    assert_eq!(values_in(&server.sync(&bench).await), [0; 0]);
}

/// Publishes a feed while the editions at the positions in `spared` survive pruning, as those do that a block list compares with.
async fn follow_feed(spared: &[usize]) {
    let bench = Bench::open().await;
    let services = &bench.alone.node.services;
    // What each server does with the editions, repeatedly: pull, skip or lose.
    let mut servers = ["p", "pl", "ppppl", "ppppsl", "pllll", "pssssss", "psl"]
        .map(|habit| (habit, Peer::new(&bench, AccountKind::Organisation, false)));
    for edition in 0..EDITIONS {
        let values = BTreeSet::from_iter((edition..edition + 5).map(value));
        let list: String = values.iter().flat_map(|value| [value, "\n"]).collect();
        let query = PublishQuery { feed: Some("c2".into()), label: Some("green".into()), ..PublishQuery::default() };
        bench.alone.pass(5);
        let response = services.publisher.publish_file(OPERATOR.uid, list.into_bytes(), query).await.unwrap();
        let feed = ObjectUuid::parse_hyphenated(&response.objects[0].uuid).unwrap();
        block_in_place(|| services.withdrawals.prune_editions(&feed, |_| spared.to_vec())).unwrap();
        bench.alone.pass(5);
        for (habit, server) in &mut servers {
            match habit.as_bytes()[edition % habit.len()] {
                b's' => {}
                b'l' => server.lose_pull(&bench).await,
                _ => {
                    let before = server.events.values().next().cloned().unwrap_or_default();
                    let after = server.sync(&bench).await;
                    let live = attributes(&after, false).map(|one| one["value"].as_str().unwrap().to_owned());
                    assert_eq!(BTreeSet::from_iter(live), values, "{habit} at {edition}");
                    // MISP would lower its count of attributes again.
                    let repeated =
                        attributes(&before, true).find(|old| attributes(&after, true).all(|new| new != *old));
                    assert_eq!(repeated, None, "{habit} at {edition}");
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_dropped_value_of_a_feed_is_deleted_once() {
    follow_feed(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spared_edition_repeats_no_deletion() {
    follow_feed(&[0]).await;
}
