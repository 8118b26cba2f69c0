//! Stored extracts give every account what it would get from the objects.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_hub::access::{Extract, ExtractKind, Extractor, OutputTarget, Query, Reader, RowWriter};
use cresset_hub::startup::fixture::settled_counters;
use cresset_interop::Formats;
use cresset_interop::indicator::{indicators, located_indicators};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::catalog::ExtractId;
use cresset_tasks::block_in_place;
use serde_json::{Value, json};

use crate::accounts::AccountKind;
use crate::fixture::{TestGateway, TestPermission};

type ValueRow = (String, Option<u64>, Option<String>);

struct Values;

impl Extract for Values {
    const KIND: ExtractKind = ExtractKind::Activity;
    const REVISION: u8 = 0;
    const IS_SCANNED: bool = true;
    type Row = ValueRow;

    fn extract(formats: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, ValueRow>) {
        for (unit, enclosing, it) in located_indicators(formats.schema(&view.share().media_type), view) {
            rows.declare_dependencies(unit, enclosing);
            rows.push(unit, &(it.value, it.last_seen, it.comment));
        }
    }
}

fn update(hub: &TestGateway) {
    block_in_place(|| hub.context.access.store_missing_extracts(&[Extractor::new::<Values>()])).unwrap();
}

fn readers<'h>(hub: &'h TestGateway, request: &Arc<()>) -> Vec<Reader<'h>> {
    let accounts = hub.context.accounts.snapshot();
    let principals = Vec::from_iter(accounts.all().map(|account| account.principal()));
    let reader =
        |principal| hub.context.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(request)).with_red();
    principals.into_iter().map(reader).collect()
}

/// Checks that single reads, batches and the scan agree with the objects. Returns the number of rows.
fn compare(reader: &Reader<'_>) -> usize {
    let formats = Formats::default();
    let handles = Vec::from_iter(reader.scan_candidates(&Query::default()).map(Result::unwrap));
    for (handle, batched) in handles.iter().zip(reader.decide_grants(&handles).unwrap()) {
        let single = reader.decide_grant_uncached(handle).unwrap();
        assert_eq!(batched.unwrap().map(|grant| grant.digest()), single.map(|grant| grant.digest()));
    }

    let mut expected = BTreeMap::new();
    for (handle, batched) in handles.iter().zip(reader.read_extracts::<Values>(&handles).unwrap()) {
        let rows = reader.open(handle).unwrap().map(|shown| {
            let found = indicators(formats.schema(&shown.view().share().media_type), shown.view());
            Vec::from_iter(found.map(|it| (it.value, it.last_seen, it.comment)))
        });
        assert_eq!(batched.unwrap().map(|it| it.rows), rows);
        assert_eq!(reader.read_extract::<Values>(handle).unwrap().map(|it| it.rows), rows);
        if let Some(rows) = rows {
            expected.insert(handle.object.uuid, rows);
        }
    }
    let count = expected.values().map(Vec::len).sum();
    let rest = reader.scan_extracts::<Values>(UnixSeconds(0), |object, rows| {
        assert_eq!(expected.remove(&object.uuid), Some(rows));
    });
    let rest = rest.unwrap();
    assert!(expected.keys().all(|uuid| rest.contains(uuid)));
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn extracts_equal_objects_under_mixed_markings_obligations_and_new_policies() {
    let hub = TestGateway::start().await;
    hub.account_of("Staff", AccountKind::Person, &[]);
    hub.account_of("Cleared", AccountKind::Person, &[TestPermission::Cleared]);
    hub.account_of("Town", AccountKind::Constituent, &[]);
    hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::NeedToKnow]);
    hub.set_assets("Grid", &["198.51.100.0/24"]);
    hub.publish_mixed_markings().await;
    let request = Arc::new(());
    let counts = || block_in_place(|| Vec::from_iter(readers(&hub, &request).iter().map(compare)));
    let without_extracts = counts();
    assert!(without_extracts.iter().min() < without_extracts.iter().max(), "{without_extracts:?}");
    update(&hub);
    assert_eq!(counts(), without_extracts);
    for policy in TestGateway::READ_POLICIES {
        hub.adopt_policy(policy);
        assert!(counts().iter().sum::<usize>() > 0);
    }
    assert_ne!(counts(), without_extracts);
}

async fn publish(hub: &TestGateway, number: u8, values: std::ops::Range<u32>) -> ObjectUuid {
    let uuid = ObjectUuid([1, 2, 3, 4, 0, 0, 0x40, 0, 0x80, 0, 0, 0, 0, 0, 0, number]);
    let name = |n: u32| format!("h{:x}.evil.example", n.wrapping_mul(0x9e37_79b9));
    let mut attributes: Vec<Value> = values.map(|n| json!({ "type": "domain", "value": name(n) })).collect();
    attributes.push(json!({ "type": "domain", "value": "red.example", "Tag": [{ "name": "tlp:red" }] }));
    hub.hub.pass(1);
    let event = json!({ "Event": {
        "uuid": uuid.hyphenated(), "info": format!("Event {number}"), "distribution": "3", "Attribute": attributes,
        "timestamp": hub.context.hub.now().0.to_string(), "Tag": [{ "name": "tlp:green" }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    update(hub);
    uuid
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_opens_nothing_and_decides_once_for_equal_objects_and_red_is_logged() {
    let hub = TestGateway::start().await;
    hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    for number in 0..4 {
        publish(&hub, number, 0..2).await;
    }
    let request = Arc::new(());
    let cleared = readers(&hub, &request).remove(0);
    let catalog = &hub.hub.services.catalog;
    let before = settled_counters(catalog).await;
    let mut rows = 0;
    let rest = cleared
        .without_red_or_authorship()
        .scan_extracts::<Values>(UnixSeconds(0), |_, found| rows += found.len())
        .unwrap();
    assert_eq!((rows, rest.len(), catalog.counters().summaries_read - before.summaries_read), (8, 0, 1));

    let rest = cleared.scan_extracts::<Values>(UnixSeconds(0), |_, _| panic!("the read is not logged")).unwrap();
    let handle = cleared.current_handle(&rest[0]).unwrap().unwrap();
    assert_eq!(cleared.read_extract::<Values>(&handle).unwrap().unwrap().rows.len(), 3);
    assert_eq!(hub.context.access.read_access_log(0, 10).unwrap().len(), 1);
    assert_eq!(catalog.counters().objects_opened, before.objects_opened);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_over_all_objects_does_not_fill_the_cache() {
    let hub = TestGateway::start().await;
    hub.account(AccountKind::Person, &[]);
    let uuid = publish(&hub, 0, 0..2).await;
    let request = Arc::new(());
    let reader = readers(&hub, &request).remove(0);
    let handles = [reader.current_handle(&uuid).unwrap().unwrap()];
    assert!(reader.decide_grants(&handles).unwrap().next().unwrap().unwrap().is_some());

    let catalog = &hub.hub.services.catalog;
    let before = settled_counters(catalog).await;
    assert!(reader.resolve_visibility(&handles[0]).unwrap().grant().is_some());
    assert!(catalog.counters().summaries_read > before.summaries_read);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_version_stores_its_change_and_outlives_the_erasure_of_its_base() {
    let hub = TestGateway::start().await;
    hub.account(AccountKind::Person, &[]);
    let store = &hub.hub.services.store;
    let request = Arc::new(());
    let reader = readers(&hub, &request).remove(0);
    let uuid = publish(&hub, 1, 0..300).await;
    publish(&hub, 1, 1..301).await;
    publish(&hub, 1, 1..302).await;
    let records = store.catalog.object_records(&uuid).unwrap();
    let ids = Vec::from_iter(records.iter().map(|record| ExtractId::of(Values::KIND as u8, record).unwrap()));
    let sizes = Vec::from_iter(store.catalog.extracts(&ids).unwrap().into_iter().map(|it| it.unwrap().len()));
    assert!(sizes[0] > 2_000 && sizes[1] < 200 && sizes[2] < 200, "{sizes:?}");
    assert_eq!(compare(&reader), 301);

    store.objects.erase_object(&records[0].object).unwrap();
    assert_eq!(compare(&reader), 301);
    update(&hub);
    assert_eq!(store.catalog.existing_extracts(&ids).unwrap(), [ids[2]]);
    assert_eq!(compare(&reader), 301);

    publish(&hub, 1, 1..3).await;
    assert!(store.catalog.existing_extracts(&ids).unwrap().is_empty());
    assert_eq!((compare(&reader), hub.hub.services.catalog.count_changes_awaiting_extracts().unwrap()), (2, 0));
}

/// An extract that describes whole objects, like MISP's index.
struct Heading;

impl Extract for Heading {
    const KIND: ExtractKind = ExtractKind::MispIndex;
    const REVISION: u8 = 0;
    const USES_ALL_UNITS: bool = true;
    type Row = String;

    fn extract(_: &Formats, view: &VerifiedView, rows: &mut RowWriter<'_, String>) {
        rows.push(0, &view.share().uuid.hyphenated());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_title_of_a_green_bundle_is_logged_for_those_who_see_it() {
    let hub = TestGateway::start().await;
    hub.account(AccountKind::Person, &[TestPermission::Cleared]);
    let time = "2026-01-01T00:00:00.000Z";
    let bundle = json!({ "type": "bundle", "id": "bundle--01020304-0000-4000-8000-000000000001", "objects": [
        {
            "type": "indicator", "spec_version": "2.1", "id": "indicator--01020304-0000-4000-8000-000000000002",
            "created": time, "modified": time, "valid_from": time,
            "pattern_type": "stix", "pattern": "[domain-name:value = 'evil.example']",
            "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
        },
        {
            "type": "campaign", "spec_version": "2.1", "id": "campaign--01020304-0000-4000-8000-000000000003",
            "created": time, "modified": time, "name": "Operation Paper Lantern",
            "object_marking_refs": ["marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed"],
        },
    ]});
    hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    let request = Arc::new(());
    let cleared = readers(&hub, &request).remove(0);
    let handle = cleared.scan_candidates(&Query::default()).next().unwrap().unwrap();
    let logged = || hub.context.access.read_access_log(0, 10).unwrap().len();
    assert!(cleared.without_red_or_authorship().read_extract::<Heading>(&handle).unwrap().is_some());
    assert_eq!(logged(), 0);
    assert!(cleared.read_extract::<Heading>(&handle).unwrap().is_some());
    assert_eq!(logged(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_of_a_red_attribute_is_logged_but_its_label_alone_is_not() {
    for (tags, reads) in [(&["tlp:red"][..], 0), (&["tlp:red", "paper-lantern"][..], 1)] {
        let hub = TestGateway::start().await;
        hub.account(AccountKind::Person, &[TestPermission::Cleared]);
        let tags = Vec::from_iter(tags.iter().map(|name| json!({ "name": name })));
        let event = json!({ "Event": {
            "uuid": "01020304-0000-4000-8000-000000000001", "info": "Phishing", "date": "2026-01-01",
            "timestamp": "1767225600", "published": true, "distribution": "3", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{
                "uuid": "01020304-0000-4000-8000-000000000002", "type": "domain", "category": "Network activity",
                "value": "evil.example", "distribution": "5", "Tag": tags,
            }],
        }});
        hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
        let request = Arc::new(());
        let cleared = readers(&hub, &request).remove(0);
        let handle = cleared.scan_candidates(&Query::default()).next().unwrap().unwrap();
        assert!(cleared.without_red_or_authorship().read_extract::<Heading>(&handle).unwrap().is_some());
        assert!(cleared.read_extract::<Heading>(&handle).unwrap().is_some());
        assert_eq!(hub.context.access.read_access_log(0, 10).unwrap().len(), reads);
    }
}
