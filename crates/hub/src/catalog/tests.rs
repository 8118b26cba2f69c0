use std::path::Path;
use std::time::Duration;

use cresset_interop::observable::SearchValue;
use cresset_interop::topic::Topic;
use cresset_interop::words::Phrase;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::proven::VerifiedViewCache;
use cresset_provenance::objects::NewObject;
use cresset_provenance::{NewPayload, ProcessedLeaf};
use serde_json::{Value, json};

use super::*;
use crate::access::AccessService;
use crate::publish::request::PublishQuery;
use crate::startup::HubServices;
use crate::startup::fixture::{TestHub, replicate};

fn uuid(n: u8) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(&format!("{n:08x}-0d3c-4a3d-9f5e-1f0a2b3c4d5e")).unwrap()
}

fn attribute(type_name: &str, value: &str) -> Value {
    json!({ "type": type_name, "category": "Network activity", "value": value })
}

async fn publish(hub: &TestHub, n: u8, version: u64, attributes: Vec<Value>) {
    let event = json!({ "Event": {
        "uuid": uuid(n).hyphenated(), "info": "Beacons", "timestamp": version.to_string(), "Attribute": attributes,
        "Orgc": { "name": "Grid SOC", "uuid": uuid(99).hyphenated() }, "Tag": [{ "name": "tlp:green" }],
    } });
    hub.services.publisher.publish(Some(1_001), event.to_string().into_bytes(), PublishQuery::default()).await.unwrap();
}

fn scan(hub: &TestHub, query: &Query) -> Vec<u8> {
    hub.services.catalog.scan(query).map(|record| record.unwrap().object.uuid.0[3]).collect()
}

fn find(hub: &TestHub, term: SearchTerm) -> Vec<u8> {
    scan(hub, &Query { terms: vec![vec![term]], ..Query::default() })
}

fn value(text: &str) -> SearchTerm {
    SearchTerm::Value(SearchValue::read(text))
}

fn live(hub: &TestHub, n: u8) -> ObjectRecord {
    hub.services.catalog.current_version(&uuid(n)).unwrap().live().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_found_and_summarised_without_being_opened() {
    let hub = TestHub::start(|_| ()).await;
    let catalog = &hub.services.catalog;
    let changed = catalog.subscribe();
    let mut tagged = attribute("ip-dst", "203.0.114.7");
    tagged["Tag"] = json!([{ "name": "Campaign:Heron" }, { "name": "tlp:red" }]);
    (tagged["uuid"], tagged["timestamp"]) = (uuid(50).hyphenated().into(), "900".into());
    let mut commented = attribute("url", "https://a.evil.example/Éa");
    commented["comment"] = "Redirects to 198.52.100[.]9, see CVE-2024-3094.".into();
    publish(&hub, 1, 100, vec![tagged]).await;
    publish(&hub, 2, 200, vec![commented, attribute("ip-dst", "203.0.112.0/22")]).await;
    assert!(changed.has_changed().unwrap());

    let opened = catalog.counters().objects_opened;
    for (term, expected) in [
        (value("203[.]0.114[.]7"), vec![1, 2]),
        (SearchTerm::Exact("203.0.114.7".into()), vec![1]),
        (SearchTerm::Exact("https://a.evil.example/éa".into()), vec![2]),
        (value("203.0.0.0/8"), vec![1, 2]),
        (value("203.1.0.0/16"), vec![]),
        (value("*.evil.example"), vec![2]),
        (value("198.52.100.9"), vec![2]),
        (value("cve-2024-3094"), vec![2]),
        (SearchTerm::Tag("campaign:heron".into()), vec![1]),
        (SearchTerm::Type("url".into()), vec![2]),
        (SearchTerm::Tlp(Tlp::Red), vec![1]),
        (SearchTerm::Element(uuid(50)), vec![1]),
    ] {
        assert_eq!(find(&hub, term.clone()), expected, "{term:?}");
    }
    assert_eq!(scan(&hub, &Query { modified_since: 800, ..Query::default() }), [1]);
    assert_eq!(scan(&hub, &Query { origins: vec![catalog.me], versions: 150..=250, ..Query::default() }), [2]);
    assert_eq!(scan(&hub, &Query { format: Some(live(&hub, 1).format), ..Query::default() }), [1, 2]);
    assert!(scan(&hub, &Query { origins: vec![HubId([9; 16])], ..Query::default() }).is_empty());

    let summary = catalog.load_summary(&live(&hub, 1)).unwrap().unwrap();
    assert_eq!(catalog.counters().objects_opened, opened);
    assert_eq!((summary.title.as_str(), summary.source_name.as_str()), ("Beacons", "Grid SOC"));
    let tags: Vec<_> =
        summary.tags.iter().map(|tag| (tag.name.as_str(), summary.classes[tag.class].tlp, tag.on_container)).collect();
    assert_eq!(tags[..2], [("tlp:green", Tlp::Green, true), ("Campaign:Heron", Tlp::Red, false)]);
    let view = catalog.open(&live(&hub, 1).object).unwrap().unwrap();
    assert_eq!(
        Some(summary),
        CatalogSummary::from_units(view.units(), catalog.formats.schema(&view.share().media_type))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_has_words_their_beginnings_topics_and_sectors_until_they_are_erased() {
    let hub = TestHub::start(|_| ()).await;
    let described = |comment: &str, tag: &str| {
        let mut attribute = attribute("ip-dst", "203.0.114.7");
        (attribute["comment"], attribute["Tag"]) = (comment.into(), json!([{ "name": tag }]));
        vec![attribute]
    };
    publish(&hub, 1, 1, described("Phishing at the Böhler plant", r#"misp-galaxy:threat-actor="APT 28""#)).await;
    publish(&hub, 2, 1, described("A physical attack on the plant", r#"misp-galaxy:sector="Energy""#)).await;
    let words = |text: &str| SearchTerm::Words(Phrase::of(text).unwrap());
    let prefix = |text: &str| SearchTerm::Words(Phrase::of(text).unwrap().to_prefix(usize::MAX));
    let cases = [
        (words("BEACONS"), vec![1, 2]),
        (words("bohler plant"), vec![1]),
        (words("phish"), vec![]),
        (prefix("phi"), vec![1]),
        (prefix("physica"), vec![2]),
        (prefix("apt2"), vec![1]),
        // Too short for the index.
        (prefix("zz"), vec![1, 2]),
        (SearchTerm::Topic(Topic::parse("actor:APT28").unwrap()), vec![1]),
        (SearchTerm::Sector("energy".into()), vec![2]),
    ];
    for (term, expected) in cases {
        assert_eq!(find(&hub, term.clone()), expected, "{term:?}");
    }
    let either = vec![vec![words("no such words"), value("203.0.114.7")]];
    assert_eq!(scan(&hub, &Query { terms: either, ..Query::default() }), [1, 2]);

    let catalog = &hub.services.catalog;
    catalog.store.objects.erase_object(&live(&hub, 1).object).unwrap();
    let left = catalog.find_candidates_per_term(&[words("bohler"), words("plant")]).unwrap();
    assert_eq!(left, [Some(BTreeSet::new()), Some([uuid(2)].into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_common_value_does_not_make_a_search_look_into_all_of_its_objects() {
    let hub = TestHub::start(|_| ()).await;
    for n in 1..=60 {
        let own = attribute("domain", &format!("host{n}.evil.example"));
        publish(&hub, n, 1, vec![attribute("ip-dst", "203.0.114.7"), own]).await;
    }
    let catalog = &hub.services.catalog;
    let values = ["203.0.114.0/24", "host59.evil.example", "absent.example"].map(|text| vec![value(text)]);
    for order in [CandidateOrder::Uuid, CandidateOrder::NewestFirst] {
        let mut looked = BTreeSet::new();
        let found = catalog.find_matches_per_value(&values, 2, order, |records, matcher| {
            let mut results = Vec::new();
            for record in records {
                assert!(looked.insert(record.object.uuid));
                let view = catalog.open(&record.object).unwrap().unwrap();
                let schema = catalog.formats.schema(&record.format);
                let numbers =
                    BTreeSet::from_iter(view.units().iter().flat_map(|unit| matcher.match_unit(schema, &unit)));
                results.extend(numbers.into_iter().map(|number| (number, record.object.uuid)));
            }
            Ok(Some(results))
        });
        let found = found.unwrap();
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| (it.results.len(), it.more))),
            [(2, true), (1, false), (0, false)]
        );
        assert!(found[1].results == [uuid(59)] && looked.len() < 40, "{}", looked.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_value_of_a_large_object_is_indexed() {
    let hub = TestHub::start(|_| ()).await;
    let address = |n: usize| format!("203.1.{}.{}", n / 250, n % 250 + 1);
    publish(&hub, 1, 1, (0..4_200).map(|n| attribute("ip-dst", &address(n))).collect()).await;
    assert_eq!([0, 4_199, 9_000].map(|n| find(&hub, value(&address(n))).len()), [1, 1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_verification_of_a_view_is_recorded_at_origin_and_recipient() {
    let hub = TestHub::start(|_| ()).await;
    let peer = hub.start_peer("EE", Formats::default()).await;
    publish(&hub, 1, 1, (1..200).map(|n| attribute("ip-dst", &format!("203.1.1.{n}"))).collect()).await;
    publish(&hub, 2, 1, vec![attribute("ip-dst", "203.1.2.1")]).await;
    replicate(&hub.services, &peer);
    let hub = hub.restart().await;
    for catalog in [&hub.services.catalog, &peer.catalog] {
        let object = catalog.current_version(&uuid(1)).unwrap().live().unwrap().object;
        let (share, payload) =
            stored_view::split_share_and_payload(catalog.store.objects.read_payload(&object).unwrap().unwrap())
                .unwrap();
        let (_, digest) = VerifiedViewCache::default().read_new_digested(payload, &share).unwrap();
        assert_eq!(
            stored_view::load_verification_record(catalog, &object),
            Some(summary::VerificationRecord::Digest(digest))
        );
        let small = catalog.current_version(&uuid(2)).unwrap().live().unwrap().object;
        assert_eq!(stored_view::load_verification_record(catalog, &small), Some(summary::VerificationRecord::Small));
        let stored = catalog.store.objects.payload(&small).unwrap().unwrap();
        assert_eq!(
            stored_view::read_small_view(&stored).unwrap(),
            stored_view::open_from_bytes(catalog, &stored).unwrap()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unindexed_object_is_never_missed_and_is_indexed_after_a_start() {
    let hub = TestHub::start(|_| ()).await;
    publish(&hub, 1, 1, vec![attribute("ip-dst", "203.0.114.7")]).await;
    let record = live(&hub, 1);
    let catalog = &hub.services.catalog;
    let summary = catalog.load_summary(&record).unwrap();
    let nothing = ProcessedLeaf::nothing(record.object.log, record.object.index);
    let payload = NewPayload::from(catalog.store.objects.payload(&record.object).unwrap().unwrap());
    let record = ObjectRecord { title: "Beacons".into(), ..record };
    let object = NewObject { record, payload, observables: Vec::new() };
    catalog.store.receive(vec![ProcessedLeaf { object: Some(object), ..nothing }]).unwrap();
    assert_eq!([find(&hub, value("203.0.114.7")), find(&hub, value("203.0.114.8"))], [[1], [1]]);
    assert_eq!(catalog.load_summary(&live(&hub, 1)).unwrap(), summary);

    let hub = hub.restart().await;
    let indexed = async {
        while hub.services.catalog.is_indexing() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), indexed).await.unwrap();
    assert_eq!([find(&hub, value("203.0.114.7")), find(&hub, value("203.0.114.8"))], [vec![1], vec![]]);
    assert_eq!(hub.services.catalog.load_summary(&live(&hub, 1)).unwrap(), summary);
}

fn holds_canary(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| holds_canary(&entry.path())),
        Err(_) => std::fs::read(path).is_ok_and(|bytes| bytes.windows(6).any(|window| window == b"canary")),
    }
}

/// The write-ahead log is not compressed, and has every row that was written until the backup flushes it.
#[tokio::test(flavor = "multi_thread")]
async fn neither_the_data_directory_nor_a_backup_holds_a_title_or_a_value() {
    let hub = TestHub::start(|_| ()).await;
    let mut value = attribute("domain", "canary.example");
    (value["comment"], value["Tag"]) = ("canary comment".into(), json!([{ "name": "canary-tag" }]));
    // With an unknown TLP the second one waits for review, and the third is on hold.
    for (n, tags, hold) in [
        (1, json!([{ "name": "tlp:green" }]), None),
        (2, json!([{ "name": "tlp:purple" }]), None),
        (3, json!([{ "name": "tlp:green" }]), Some(3_600)),
    ] {
        let event = json!({ "Event": {
            "uuid": uuid(n).hyphenated(), "info": "canary title", "timestamp": "1", "Attribute": [value], "Tag": tags,
            "Orgc": { "name": "canary source", "uuid": uuid(99).hyphenated() },
        } });
        let query = PublishQuery { hold_s: hold, ..PublishQuery::default() };
        hub.services.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
    }
    let store = &hub.services.catalog.store;
    assert_eq!(
        (
            crate::review::load_cases(&hub.services.review).unwrap().len(),
            find(&hub, SearchTerm::Tag("canary-tag".into()))[0]
        ),
        (2, 1)
    );
    assert!(!holds_canary(store.path().parent().unwrap()));
    let backups = tempfile::tempdir().unwrap();
    store.back_up(backups.path(), "1", &[], UnixSeconds(1)).unwrap();
    assert!(!holds_canary(backups.path()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feed_is_paged_in_both_directions_and_resumed_from_a_stored_position() {
    let hub = TestHub::start(|_| ()).await;
    let catalog = &hub.services.catalog;
    for n in 1..=3 {
        publish(&hub, n, 100, vec![attribute("domain", "evil.example")]).await;
    }
    let numbers = |changes: &[Change]| Vec::from_iter(changes.iter().map(|change| change.record.object.uuid.0[3]));
    let pages = |feed: Feed<'_>| Vec::from_iter(feed.map(|page| numbers(&page.unwrap().items)));
    let head = catalog.feed_head().unwrap();
    assert_eq!(pages(catalog.changes_after(Cursor::START, 2)), [vec![1, 2], vec![3]]);
    assert_eq!(pages(catalog.changes_after(head, 2).newest_first()), [vec![3, 2], vec![1]]);
    assert_eq!(pages(catalog.changes_after(Cursor::START, 3).only_removals()), [Vec::<u8>::new()]);
    assert_eq!(pages(catalog.changes_after(head, 2)), [Vec::<u8>::new()]);

    // Every release stores a position as this text.
    let position = catalog.encode_cursor(catalog.changes_after(Cursor::START, 2).next_page().unwrap().next).unwrap();
    let HubServices { log, policy, .. } = &hub.services;
    let access =
        AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), Default::default());
    let resumed = |text: &str| access.resume_feed(text, 3).unwrap().next_page().unwrap().objects();
    assert_eq!(resumed(&position), [uuid(3)]);
    assert_eq!(resumed("invalid"), [1, 2, 3].map(uuid));
    catalog.store.cursors.set_cursor("follower/test", position.as_bytes()).unwrap();
    let follower = Follower::new(catalog.clone(), "test");
    let busy = crate::error::ServiceError::busy;
    assert!(matches!(follower.process_next_page(|_| Err(busy())), Err(error) if error.kind == busy().kind));
    let mut seen = Vec::new();
    let has_more = follower.process_next_page(|changes| {
        seen = numbers(changes);
        Ok::<_, crate::error::ServiceError>(())
    });
    assert!(!has_more.unwrap());
    assert_eq!(seen, [3]);
    assert_eq!(follower.load_position().unwrap(), Some(head));
}
