//! Objects of separate requests restrict each other.

use cresset_hub::access::{CarriedMarkings, OutputTarget, Reader};
use cresset_policy::ExportSurface;

use super::*;

const VICTIM: &str = "identity--8e2e2d2b-17d4-4cbf-938f-000000000005";

fn victim() -> Value {
    json!({
        "type": "identity", "spec_version": "2.1", "id": VICTIM, "created": day(1), "modified": day(1),
        "name": "Hospital Zq1", "identity_class": "organization", "object_marking_refs": [RED],
    })
}

fn sighting(number: usize, at: &str) -> Value {
    json!({
        "type": "sighting", "spec_version": "2.1", "id": format!("sighting--8e2e2d2b-17d4-4cbf-938f-{number:012}"),
        "created": day(1), "modified": day(1), "sighting_of_ref": id(1), "where_sighted_refs": [at],
        "x_opencti_description": "Hospital Zq1", "object_marking_refs": [GREEN],
    })
}

async fn assert_only_the_indicator_is_served(bench: &Bench) {
    let served = bench.get(&bench.reader, "objects/?match[version]=all").await.to_string();
    assert!(served.contains(&id(1)) && !served.contains("Zq1") && !served.contains(VICTIM), "{served}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_victim_restricts_its_sighting_in_either_order() {
    for requests in
        [[victim(), indicator(1, GREEN), sighting(6, VICTIM)], [sighting(6, VICTIM), indicator(1, GREEN), victim()]]
    {
        let bench = Bench::start().await;
        for object in requests {
            bench.add(&[object]).await;
        }
        assert_only_the_indicator_is_served(&bench).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approved_contribution_is_marked_among_the_stored_objects() {
    let bench = Bench::start().await;
    let key = &bench.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes]);
    bench.add_as(key, &[indicator(1, GREEN), sighting(6, VICTIM)]).await;
    bench.publish(1, &[victim()]).await;
    bench.approve().await;
    assert_only_the_indicator_is_served(&bench).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_status_does_not_tell_that_a_hidden_object_exists() {
    let bench = Bench::start().await;
    bench.publish(1, &[victim(), indicator(1, GREEN)]).await;
    let status = bench.add(&[sighting(6, VICTIM)]).await;
    assert_eq!(status["successes"][0].get("message"), None, "{status}");
    assert_only_the_indicator_is_served(&bench).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_takes_the_value_out_and_serves_nothing_else_again() {
    let bench = Bench::start().await;
    let status = bench.add(&green(1..5)).await;
    let since = format!("added_after={}", bench.latest(&bench.reader).await);
    let request = Arc::new(());
    let context = &bench.hub.context;
    let principal = context.accounts.snapshot().all().find(|account| account.publishes).unwrap().principal();
    let reader: Reader<'_> = context.access.reader(
        principal,
        OutputTarget::for_machine(ExportSurface::Taxii, CarriedMarkings::Exercise),
        Arc::downgrade(&request),
    );
    let stream =
        |cursor: Option<&str>| Vec::from_iter(reader.list_stored_after(cursor).unwrap().unwrap().map(Result::unwrap));
    let (cursor, _) = stream(None).pop().unwrap();

    let mut revoked = version(1, 2, GREEN);
    revoked["revoked"] = true.into();
    bench.add(&[revoked]).await;
    assert_eq!(bench.indicators(&bench.reader, &since).await, ids([1]));
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([2, 3, 4, 1]));
    assert_eq!((stream(Some(&cursor)).len(), stream(None).len()), (1, 2));

    let batch =
        cresset_protocol::ids::ObjectUuid::parse_hyphenated(status["x_cresset_object"].as_str().unwrap()).unwrap();
    let view = context.publisher.open_local_version(&batch).unwrap().unwrap().1.unwrap();
    assert_eq!(view.units().iter().filter(|unit| unit.type_name == "domain").count(), 3);
}

fn green_report(contained: usize) -> Value {
    let mut report = red_report(contained);
    report["id"] = "report--8e2e2d2b-17d4-4cbf-938f-000000000009".into();
    report["object_marking_refs"] = json!([GREEN]);
    report
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_in_a_stricter_report_does_not_hide_the_released_one() {
    let bench = Bench::start().await;
    bench.publish(1, &[green_report(1), unmarked(1)]).await;
    let mut report = red_report(1);
    report["object_marking_refs"] = json!([AMBER]);
    let mut copy = unmarked(1);
    for modified in [1, 2] {
        copy["modified"] = day(modified).into();
        bench.publish(1 + usize::from(modified), &[report.clone(), copy.clone()]).await;
        for (key, collection, latest) in
            [(&bench.reader, "all", 1), (&bench.writer, "tlp-green", 1), (&bench.writer, "all", modified)]
        {
            for target in ["?match[type]=indicator".to_owned(), format!("{}/", id(1))] {
                let url = format!("/taxii2/cti/collections/{collection}/objects/{target}");
                let served = bench.hub.get(key, &url).await.json();
                assert_eq!(column(&served["objects"], "modified"), [day(latest)], "{url}");
            }
        }
        let as_green = bench.get(&bench.reader, &format!("objects/{}/", id(1))).await;
        let first = bench.get(&bench.writer, &format!("objects/{}/?match[version]=first", id(1))).await;
        assert_eq!(first["objects"], as_green["objects"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_report_withdraws_no_copy_from_another_report() {
    let bench = Bench::start().await;
    let key = &bench.hub.account_of("Grid", AccountKind::Constituent, &[TestPermission::Contributes]);
    bench.add_as(key, &[green_report(1), unmarked(1)]).await;
    bench.approve().await;
    let status = bench.add_as(key, &[red_report(1), unmarked(1)]).await;
    assert_eq!(status["pending_count"], 2, "{status}");
    assert_eq!(bench.indicators(&bench.reader, "").await, ids([1]));
}
