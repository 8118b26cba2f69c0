//! Which of its items the alerts' part of the work queue reports as changed.

use std::collections::BTreeMap;

use cresset_gateway::work::{WorkItem, WorkSource};
use cresset_hub::startup::breach_fixture::impose_quarantine;
use serde_json::json;

use super::*;
use crate::work::AlertWork;

/// Keeps the open items of one hub current, as the count in the console's menu does.
struct Follower {
    source: AlertWork,
    version: u64,
    open: BTreeMap<String, WorkItem>,
}

impl Follower {
    fn new(hub: &Hub) -> Self {
        let source = AlertWork(hub.alerts.clone());
        Self { version: source.version().unwrap(), open: BTreeMap::new(), source }
    }

    /// Returns how many items it had to read, or `None` if it needed a list; and how many are open.
    #[track_caller]
    fn catch_up(&mut self) -> (Option<usize>, usize) {
        let reader = self.source.0.reader(&operator());
        let listed = self.source.list_work(&reader).unwrap().into_iter().map(|item| (item.id.clone(), item)).collect();
        let version = self.source.version().unwrap();
        assert_ne!(version, self.version);

        let changed = self.source.find_ids_changed_since(self.version).unwrap();
        for id in changed.iter().flatten() {
            let item = self.source.find_work(&reader, id).unwrap().filter(WorkItem::is_open);
            self.open.remove(id);
            self.open.extend(item.map(|item| (id.clone(), item)));
        }
        assert!(changed.is_none() || self.open == listed, "{:?} differs from {listed:?}", self.open);

        self.version = version;
        self.open = listed;
        (changed.map(|ids| ids.len()), self.open.len())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_names_its_alert_however_many_are_open() {
    let net = Net::start().await;
    let mut recipient = Follower::new(&net.at);
    let mut sender = Follower::new(&net.ee);
    let first = net.ee.alert(form("green", &["AT"])).await;
    for _ in 0..2 {
        net.ee.alert(form("green", &["AT"])).await;
    }
    net.sync();
    assert_eq!((recipient.catch_up(), sender.catch_up()), ((Some(3), 3), (Some(3), 0)));

    let last = net.ee.alert(form("green", &["AT"])).await;
    net.sync();
    assert_eq!(recipient.catch_up(), (Some(1), 4));
    net.at.acknowledge(&operator(), last).await.unwrap();
    assert_eq!(recipient.catch_up(), (Some(1), 3));

    // A deadline changes no row, but starts escalations.
    net.sync();
    assert_eq!(sender.catch_up(), (Some(1), 0));
    net.gateway.hub.pass(3_600);
    assert_eq!(sender.catch_up(), (None, 3));

    net.ee.send_all_clear(&operator(), first, "Contained".into()).await.unwrap();
    net.sync();
    assert_eq!((recipient.catch_up(), sender.catch_up()), ((Some(1), 2), (Some(1), 2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_report_and_a_quarantine_may_change_any_item() {
    let net = Net::start().await;
    let mut recipient = Follower::new(&net.at);
    let geometry = json!({ "type": "Point", "coordinates": [25.1, 59.9] });
    let sensor = Some(SensorForm { kind: "das".into(), geometry, ..SensorForm::default() });
    let report = net.ee.alert(AlertForm { sensor, severity: "low".into(), ..form("green", &[]) }).await;
    net.sync();
    assert_eq!(recipient.catch_up(), (None, 1));
    net.at.acknowledge(&operator(), report).await.unwrap();
    assert_eq!(recipient.catch_up(), (None, 0));

    net.gateway.hub.pass(60);
    net.ee.alert(form("green", &[])).await;
    net.sync();
    assert_eq!(recipient.catch_up(), (Some(1), 1));
    let [at, ee, _] = net.services();
    impose_quarantine(at, &ee.log.me, at.log.now());
    assert_eq!(recipient.catch_up(), (None, 0));
}
