//! Events that are deleted on the server.

use super::*;

impl Bench {
    /// The newest version of an event that this hub published, as text.
    fn out(&self, number: u8) -> String {
        let event = ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
        String::from_utf8(self.alone.node.contributions.load_published(&event).unwrap().unwrap().native.unwrap())
            .unwrap()
    }

    /// Deletes an event on the server, or makes it a draft again.
    fn unlist(&self, number: u8, is_deleted: bool) {
        let mut content = self.content();
        content.list.retain(|(listed, _, _)| *listed != uuid(number));
        if is_deleted {
            content.events.remove(&uuid(number));
        }
    }
}

fn with_attribute(number: u8) -> Value {
    let mut event = event(number, "tlp:green");
    event["Event"]["Attribute"] = json!([{
        "uuid": uuid(0x50), "type": "domain", "category": "Network activity", "value": "secret.example.org", "timestamp": "1790000000",
    }]);
    event
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attribute_that_was_deleted_there_says_nothing_in_the_next_version() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut event = with_attribute(1);
    bench.list(1, 1_790_000_000, &event.to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    assert!(bench.out(1).contains("secret"));
    event["Event"]["Attribute"][0]["deleted"] = json!(true);
    bench.list(1, 1_790_000_009, &event.to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    let out = bench.out(1);
    assert!(!out.contains("secret") && out.contains(&uuid(0x50)) && out.contains(r#""deleted":true"#), "{out}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_was_deleted_there_is_named_with_the_command_that_takes_it_back() {
    let mut bench = Bench::open(MispSourceKind::Server).await;
    bench.connector = bench.reopen(ConnectorConfig { withdraw: false, ..bench.config.clone() });
    for number in [1, 2] {
        bench.list(number, 1_790_000_000, &with_attribute(number).to_string());
    }
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 2);
    // The second event is only unpublished for editing.
    bench.unlist(1, true);
    bench.unlist(2, false);
    let expected = [(uuid(1), "deleted".to_owned()), (uuid(2), "unlisted".to_owned())].into();
    assert_eq!(bench.exchange(SyncDirection::Pull).await, expected);
    let status = bench.connector.load_status().unwrap();
    let command = format!("`cresset connector misp withdraw national {}`", uuid(1));
    assert!(status.events.len() == 1 && status.events[0].detail.contains(&command), "{:?}", status.events);
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty());

    assert!(
        bench.connector.empty_and_withdraw_event(&uuid(2)).await.is_err()
            && bench.connector.empty_and_withdraw_event("../x").await.is_err()
    );
    bench.alone.pass(5);
    bench.connector.empty_and_withdraw_event(&uuid(1)).await.unwrap();
    assert!(!bench.out(1).contains("secret") && bench.out(2).contains("secret"));
    assert!(bench.connector.empty_and_withdraw_event(&uuid(1)).await.is_err());
    assert!(
        bench.exchange(SyncDirection::Pull).await.is_empty()
            && bench.connector.load_status().unwrap().events.is_empty()
    );

    // Republishing the same version on the server changes nothing.
    bench.list(2, 1_790_000_000, &with_attribute(2).to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(2), "unchanged".to_owned())].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_deleted_or_unpublished_there_is_withdrawn_but_not_what_is_being_edited() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let is_live = |number| {
        let event = ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
        bench.alone.node.contributions.load_published(&event).unwrap().is_some()
    };
    (1..=4).for_each(|number| bench.list(number, 1_790_000_000, &with_attribute(number).to_string()));
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 4);
    bench.unlist(1, true);
    // MISP advances the timestamp with an edit, and not when somebody unpublishes.
    for (number, saved) in [(2, 1_790_000_000), (3, 1_790_000_009)] {
        bench.list(number, saved, &with_attribute(number).to_string().replace("true", "false"));
        bench.unlist(number, false);
    }
    let expected = [(1, "withdrawn"), (2, "withdrawn"), (3, "unlisted")];
    assert_eq!(
        bench.exchange(SyncDirection::Pull).await,
        expected.map(|(at, outcome)| (uuid(at), outcome.into())).into()
    );
    assert_eq!([1, 2, 3, 4].map(is_live), [false, false, true, true]);
    bench.content().viewed.clear();
    assert!(bench.exchange(SyncDirection::Pull).await.is_empty() && bench.content().viewed.is_empty());

    bench.list(2, 1_790_000_000, &with_attribute(2).to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(2), "published".to_owned())].into());
    assert!(bench.out(2).contains("secret"));

    // A key that has lost its access sees nothing any more.
    [2, 3, 4].into_iter().for_each(|number| bench.unlist(number, true));
    assert!(bench.exchange(SyncDirection::Pull).await.values().eq(["deleted"; 3]));
    assert_eq!([2, 3, 4].map(is_live), [true; 3]);
    assert!(bench.connector.load_status().unwrap().events[0].detail.contains("check the API key"));
}

/// An event that was shared by mistake is relabelled TLP:RED.
#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_nobody_may_have_says_who_has_the_one_before() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.list(1, 1_790_000_000, &with_attribute(1).to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    bench.list(1, 1_790_000_009, &with_attribute(1).to_string().replace("tlp:green", "tlp:red"));
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "refused".to_owned())].into());
    assert!(
        bench.connector.load_status().unwrap().events[0].detail.contains("told to stop serving the previous version")
    );
    bench.alone.pass(5);
    let answer = bench.connector.empty_and_withdraw_event(&uuid(1)).await.unwrap();
    assert!(answer.objects[0].earlier.iter().all(|version| version.notified), "{answer:?}");
    assert!(!bench.out(1).contains("secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connector_normalises_like_the_command_line() {
    let bench = Bench::open(MispSourceKind::Server).await;
    let mut event = event(1, "tlp:green");
    event["Event"]["Attribute"] = json!([{ "type": "port", "value": 4444, "timestamp": "1790000000.5" }]);
    bench.list(1, 1_790_000_000, &event.to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await, [(uuid(1), "published".to_owned())].into());
    let attribute = &serde_json::from_str::<Value>(&bench.out(1)).unwrap()["Event"]["Attribute"][0];
    assert_eq!(
        [&attribute["value"], &attribute["category"], &attribute["timestamp"]],
        ["4444", "Network activity", "1790000000"]
    );
}
