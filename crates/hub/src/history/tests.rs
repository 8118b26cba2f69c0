//! AT shares with EE in a group, which LU joins later. The scenario `history` covers a hub that joins the consortium.

use cresset_crypto::group::encrypt_group_document;
use cresset_interop::Formats;
use cresset_network::transport::fixture::NOW;
use cresset_protocol::codec;
use cresset_protocol::ids::{GroupId, RosterVersion, UnixSeconds};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::roster::{GroupDocument, RosterBody};
use cresset_tasks::block_in_place;
use serde_json::json;

use super::HistoryState::{self, Done, NeedsApproval, Waiting};
use crate::publish::erasure::UnitEdit;
use crate::publish::revise::revision::prepare_revision;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::withdrawal::Class;
use crate::withdrawal::tests::{event, id, replicate, withdraw};

const GROUP: GroupId = GroupId([7; 16]);
const ALL: [&str; 3] = ["AT", "EE", "LU"];

struct Group {
    origin: TestHub,
    newcomer: HubServices,
}

impl Group {
    async fn start() -> Self {
        let origin = TestHub::start(|_| ()).await;
        let newcomer = origin.start_peer("LU", Formats::default()).await;
        let group = Self { origin, newcomer };
        group.change_roster(&["AT", "EE"], None);
        group
    }

    /// Without `granted_since`, the roster is as release 0.3.0 wrote it.
    fn change_roster(&self, members: &[&str], granted_since: Option<UnixSeconds>) {
        let roster = self.origin.services.log.membership.snapshot().roster.clone();
        let version = RosterVersion(roster.version().0 + 1);
        let mut body = RosterBody { version, predecessors: vec![roster.digest()], ..roster.body().clone() };
        let document = GroupDocument {
            id: GROUP,
            version: version.0,
            name: "energy".to_owned(),
            members: members.iter().map(|country| roster.find(country).unwrap().id).collect(),
            history_from: granted_since.unwrap_or(NOW),
            salt: [1; 32],
            demand: None,
        };
        body.groups = vec![encrypt_group_document(&body, &roster.consortium(), &document, NOW).unwrap()];
        let mut extensions = RosterExtensions::default();
        extensions.history_groups.extend(granted_since.map(|_| GROUP));
        let file = self.origin.signed_encoded_roster(version, extensions.append_to(&codec::encode(&body)).unwrap());
        self.origin.adopt_roster(&file).unwrap();
        let log = &self.newcomer.log;
        log.membership.verify_and_apply_rosters(&RosterFile::from_bytes(&file).unwrap().rosters, log.now()).unwrap();
    }

    async fn publish(&self, number: u8, version: u64, labels: [&str; 2]) {
        let [first, second] = labels.map(|label| format!("tlp:{label}"));
        let query = serde_json::from_value(json!({ "group": "energy", "only": true, "lane": "urgent" })).unwrap();
        let document = event(number, version, &first, &second);
        self.origin.services.publisher.publish(Some(1_001), document, query).await.unwrap();
    }

    /// Finishes the jobs. Returns LU's state, and the objects that are sent, withheld and waiting for approval.
    fn settle(&self) -> Option<(HistoryState, [u64; 3])> {
        let origin = &self.origin.services;
        block_in_place(|| while origin.history.advance_jobs().unwrap() {});
        replicate(origin, &self.newcomer);
        let outgoing = origin.history.progress().unwrap().outgoing.pop()?;
        Some((outgoing.state, [outgoing.sent, outgoing.withheld, outgoing.awaiting_approval]))
    }

    /// How many of an event's two attributes LU serves.
    fn served(&self, number: u8) -> usize {
        let catalog = &self.newcomer.catalog;
        let Some(record) = catalog.current_version(&id(number)).unwrap().live() else { return 0 };
        let view = catalog.open(&record.object).unwrap().unwrap();
        view.units().iter().filter(|unit| unit.attributes.iter().any(|field| field.value.contains(".evil-"))).count()
    }

    fn published_views(&self) -> usize {
        let log = &self.origin.services.log;
        let entries = log.store.logs.entries(&log.id, 0..u64::MAX).unwrap();
        entries.iter().filter(|entry| entry.leaf.kind == LeafKind::Publish).count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn green_needs_a_grant_and_amber_an_approval_too() {
    let group = Group::start().await;
    let origin = &group.origin.services;
    group.publish(1, 10, ["green", "green"]).await;
    group.origin.pass(10);
    group.publish(2, 10, ["green", "amber"]).await;
    group.publish(3, 10, ["amber", "red"]).await;
    group.publish(4, 10, ["green", "amber+strict"]).await;
    group.publish(5, 10, ["green", "green"]).await;
    withdraw(origin, 5, Class::Error);
    let feed_head = origin.catalog.feed_head().unwrap();
    let served = || [1, 2, 3, 4, 5].map(|number| group.served(number));

    group.change_roster(&ALL, None);
    assert_eq!((group.settle(), served()), (None, [0; 5]));
    let refusal = origin.history.approve_amber_history("energy", 7).unwrap_err();
    assert_eq!(refusal.message, "no roster grants the history of `energy`");

    group.change_roster(&ALL, Some(UnixSeconds(NOW.0 + 5)));
    assert_eq!((group.settle(), served()), (Some((NeedsApproval, [2, 0, 2])), [0, 1, 0, 1, 0]));
    let leaf = |number| group.newcomer.catalog.current_version(&id(number)).unwrap().live().unwrap().object.index;
    assert!(leaf(4) < leaf(2), "the newest object comes first");

    block_in_place(|| origin.history.approve_amber_history("energy", 7)).unwrap();
    assert_eq!((group.settle(), served()), (Some((Done, [3, 0, 0])), [0, 2, 1, 1, 0]));
    let incoming = group.newcomer.history.progress().unwrap().incoming;
    assert_eq!((incoming[0].received, incoming[0].oldest), (3, Some(NOW.0 + 10)));
    assert_eq!(origin.catalog.feed_head().unwrap(), feed_head, "the origin's readers see no change");
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_ups_go_to_those_who_had_it_and_are_still_in_the_group() {
    let group = Group::start().await;
    let publisher = &group.origin.services.publisher;
    group.publish(1, 10, ["amber", "amber"]).await;

    let revise = || {
        let revised =
            block_in_place(|| prepare_revision(publisher, &id(1), |_, _| UnitEdit::Keep)?.publish(publisher, None));
        let recipients = revised.unwrap().hubs.into_iter().filter(|hub| !hub.released.is_empty());
        Vec::from_iter(recipients.map(|hub| hub.country))
    };
    let count_followers = || publisher.find_unit_recipients(&id(1), None).unwrap().len();

    group.change_roster(&ALL, None);
    assert_eq!((count_followers(), revise()), (1, vec!["EE".to_owned()]));
    assert_eq!((group.settle(), group.served(1)), (None, 0));

    // That revision had to name EE, which still counts as a member of the group.
    group.change_roster(&["AT", "LU"], None);
    assert_eq!((count_followers(), revise()), (0, vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stix_file_that_is_marked_again_does_not_reach_a_new_member() {
    let group = Group::start().await;
    let publisher = &group.origin.services.publisher;
    let indicator = |number: u8, modified: &str, marking: &str| {
        json!({
            "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", id(number).hyphenated()),
            "created": "2026-03-01T12:00:00.000Z", "modified": modified, "valid_from": "2026-03-01T12:00:00.000Z",
            "pattern": format!("[domain-name:value = 'host{number}.example.org']"), "pattern_type": "stix",
            "object_marking_refs": [format!("marking-definition--{marking}")],
        })
    };
    let publish = async |number: u8, objects: serde_json::Value, to_group: Option<&str>| {
        let bundle =
            json!({ "type": "bundle", "id": format!("bundle--{}", id(number).hyphenated()), "objects": objects });
        let query = json!({ "group": to_group, "media_type": cresset_interop::stix::STIX_MEDIA_TYPE });
        let query = serde_json::from_value(query).unwrap();
        publisher.publish(Some(1_001), bundle.to_string().into_bytes(), query).await.unwrap().objects.remove(0)
    };

    let amber =
        [1, 2].map(|number| indicator(number, "2026-03-01T12:00:00.000Z", "f88d31f6-486f-44da-b317-01333bde0b82"));
    let first = publish(8, json!(amber), Some("energy")).await;
    group.change_roster(&ALL, None);
    let red = indicator(1, "2026-03-02T12:00:00.000Z", "5e57c739-391a-4eb3-b6be-7d15ca92d5ed");
    publish(9, json!([red]), None).await;

    let uuid = cresset_protocol::ids::ObjectUuid::parse_hyphenated(&first.uuid).unwrap();
    assert!(publisher.find_live_local_version(&uuid).unwrap().unwrap().version().0 > first.version);
    let recipients = publisher.find_unit_recipients(&uuid, None).unwrap();
    assert!(recipients.len() == 1 && !recipients.contains_key(&group.newcomer.log.me), "{recipients:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_does_not_cover_a_later_grant() {
    let group = Group::start().await;
    group.publish(1, 10, ["amber", "amber"]).await;
    group.change_roster(&ALL, Some(UnixSeconds(NOW.0 + 5)));
    block_in_place(|| group.origin.services.history.approve_amber_history("energy", 7)).unwrap();
    group.change_roster(&ALL, Some(NOW));
    assert_eq!((group.settle(), group.served(1)), (Some((NeedsApproval, [0, 0, 1])), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn later_versions_and_withdrawals_reach_the_new_holder() {
    let group = Group::start().await;
    let origin = &group.origin.services;
    for number in 1..=3 {
        group.publish(number, 10, ["green", "green"]).await;
    }
    group.change_roster(&ALL, Some(NOW));
    assert_eq!(group.settle(), Some((Done, [3, 0, 0])));
    let newcomer = group.newcomer.log.me;
    assert!(origin.publisher.find_unit_recipients(&id(1), None).unwrap().contains_key(&newcomer));

    assert!(withdraw(origin, 1, Class::PersonalData).hubs.contains(&newcomer));
    group.publish(2, 20, ["green", "red"]).await;
    group.publish(3, 20, ["red", "red"]).await;
    block_in_place(|| while origin.withdrawals.withdraw_overshared_in_next_page().unwrap() {});
    group.settle();
    assert_eq!([1, 2, 3].map(|number| group.served(number)), [0, 1, 0]);
    for number in 1..=3 {
        assert_eq!(group.newcomer.withdrawals.list_cases_of_object(&id(number)).unwrap().len(), 1, "event {number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_outlasts_a_suspension_and_a_restart_and_is_sent_once() {
    let Group { origin, newcomer } = Group::start().await;
    let suspension = origin.suspension(newcomer.log.me, 30);
    origin.services.log.membership.accept_suspensions(&[suspension], NOW).unwrap();
    let mut group = Group { origin, newcomer };
    group.publish(1, 10, ["green", "green"]).await;
    group.change_roster(&ALL, Some(NOW));
    assert_eq!((group.settle(), group.served(1)), (Some((Waiting, [0, 1, 0])), 0));

    group.origin.pass(31);
    group.origin = group.origin.restart().await;
    assert_eq!((group.settle(), group.served(1)), (Some((Done, [1, 0, 0])), 2));
    block_in_place(|| group.origin.services.history.restart_all_history_jobs()).unwrap();
    assert_eq!((group.settle(), group.published_views()), (Some((Done, [1, 0, 0])), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queued_red_version_is_noticed() {
    let group = Group::start().await;
    let origin = &group.origin.services;
    assert!(!crate::lifecycle::rebuild::may_have_queued_version(&origin.history.lifecycle).unwrap());
    block_in_place(|| origin.log.writer.pause());

    // A publish would wait in the inbox, unless the writer was paused just after it was decided.
    let mut parameters = crate::order::PublishParameters { urgent: true, ..Default::default() };
    parameters.addressing.to.insert(origin.publisher.membership().snapshot().roster.find("EE").unwrap().id);
    let plans = crate::publish::parse_and_plan(&origin.publisher, &event(1, 20, "tlp:red", "tlp:red"), &parameters);
    block_in_place(|| crate::publish::execute_plans(&origin.publisher, plans.unwrap()));
    assert!(crate::lifecycle::rebuild::may_have_queued_version(&origin.history.lifecycle).unwrap());
}
