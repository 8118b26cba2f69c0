//! What counts: reports and not catalogues, by their authors' dates, and sources and not their carriers.

use cresset_analysis::reference::ReferenceStore;
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_ui::text;
use serde_json::{Value, json};

use super::bench::*;
use crate::{ActivitySelection, ReportRequest};

const TLP_WHITE: &str = "marking-definition--613f2e26-407d-48c7-9eca-b8e91df99dc9";

async fn publish_dated(bench: &Bench, number: u8, title: &str, days_ago: u64) {
    let context = &bench.hub.context;
    let document = event(context, number, title, &["tlp:clear", ENERGY], vec![vulnerability("CVE-2020-1001")]);
    let mut document: Value = serde_json::from_slice(&document).unwrap();
    document["Event"]["date"] = text::format_day_number(context.hub.now().0 / SECONDS_PER_DAY - days_ago).into();
    publish(context, document.to_string().into_bytes(), to_luxembourg()).await;
}

/// `objects` get an id, a marking and today's date.
async fn publish_bundle(bench: &Bench, number: u8, objects: Vec<Value>) {
    let now = text::format_rfc3339(bench.hub.context.hub.now().0);
    let complete = |(mut object, offset): (Value, u8)| {
        object["id"] = format!("{}--{}", object["type"].as_str().unwrap(), uuid(number + offset).hyphenated()).into();
        object["spec_version"] = "2.1".into();
        object["object_marking_refs"] = json!([TLP_WHITE]);
        object["created"] = now.clone().into();
        object["modified"] = now.clone().into();
        object
    };
    let objects = Vec::from_iter(objects.into_iter().zip(1..).map(complete));
    let bundle =
        json!({ "type": "bundle", "id": format!("bundle--{}", uuid(number).hyphenated()), "objects": objects });
    bench.hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_of_old_reports_is_one_line_and_no_burst() {
    let bench = Bench::start().await;
    bench.exploit(&["CVE-2020-1001"]);
    for week in 0..8 {
        bench.publish(week, "Routine", &["tlp:clear"], vec![]).await;
        bench.hub.hub.pass(7 * SECONDS_PER_DAY);
    }
    for number in 10..16 {
        publish_dated(&bench, number, "Archive", 2_000).await;
    }
    publish_dated(&bench, 20, "Last week", 8).await;

    let report = bench.report(ReportRequest::default()).await;
    assert_eq!((report.objects.figure.count, report.objects.before, report.older.count), (0, Some(2), 7));
    assert!(report.bursts.judged_weeks == 1 && report.bursts.found.is_empty(), "{report:?}");
    assert!(report.sectors.is_empty() && report.vulnerabilities.as_ref().unwrap().entries.is_empty());
    assert!(report.summarise_in_sentences().contains(&"Added, but not counted: 7 older reports.".to_owned()));
    assert_eq!(bench.listed(&report.older).await.len(), 7);
    assert!(bench.listed(&report.objects.figure).await.is_empty());

    // A report that arrives late belongs to the week of its date.
    let until = Some(text::format_day_number(bench.hub.context.hub.now().0 / SECONDS_PER_DAY - 7));
    let earlier = bench.report(ReportRequest { until, ..ReportRequest::default() }).await;
    assert_eq!(bench.listed(&earlier.vulnerabilities.unwrap().entries[0].spread.objects).await, ["Last week"]);
    assert_eq!(earlier.older.count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_weeks_are_history_only_without_gaps() {
    let bench = Bench::start().await;
    for number in 20..26 {
        publish_dated(&bench, number, "Wave", 1).await;
    }
    publish_dated(&bench, 9, "Routine", 63).await;
    assert_eq!(bench.report(ReportRequest::default()).await.bursts.judged_weeks, 0);
    for week in 1..9 {
        publish_dated(&bench, week, "Routine", 7 * u64::from(week)).await;
    }
    let bursts = bench.report(ReportRequest::default()).await.bursts;
    assert_eq!(bench.listed(&bursts.found[0].objects).await, ["Wave"; 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn catalogues_and_copied_descriptions_name_no_vulnerability() {
    let bench = Bench::start().await;
    bench.exploit(&["CVE-2014-1001", "CVE-2022-1002"]);
    let attack = |id: &str| json!([{ "source_name": "mitre-attack", "external_id": id }]);
    let technique = json!({ "type": "attack-pattern", "name": "Exploit Ferry Gates", "description": "As with CVE-2014-1001.",
        "external_references": attack("T1190") });
    let tactic = json!({ "type": "x-mitre-tactic", "name": "Boarding" });
    let group = json!({ "type": "intrusion-set", "name": "Grey Heron", "description": "Has used CVE-2022-1002.",
        "external_references": attack("G0999") });
    publish_bundle(&bench, 10, vec![tactic, group, technique.clone()]).await;
    assert_eq!(bench.report(ReportRequest::default()).await.objects.figure.count, 0);

    let flaw = json!({ "type": "vulnerability", "name": "CVE-2022-1002" });
    publish_bundle(&bench, 20, vec![technique, flaw]).await;
    let report = bench.report(ReportRequest::default()).await;
    let exploited = report.vulnerabilities.unwrap().entries;
    assert_eq!(Vec::from_iter(exploited.iter().map(|it| (&*it.id, it.spread.objects.count))), [("CVE-2022-1002", 1)]);
    assert_eq!(report.objects.figure.count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_at_another_hub_is_one_source_and_an_own_report_is_another() {
    let bench = Bench::start().await;
    let values = || ["a", "b", "c", "d", "e", "f"].map(|name| domain(name, &[])).to_vec();
    let article =
        || json!({ "type": "url", "category": "External analysis", "value": "https://blog.ferry-labs.net/post" });
    bench.publish(1, "Original", &["tlp:clear", ACTOR], [values(), vec![article()]].concat()).await;
    let peer = bench.hub.peer("LU").await;
    let everybody = || PublishQuery { hold_s: Some(0), ..PublishQuery::default() };
    publish(&peer, event(&peer, 2, "Copy", &["tlp:clear", ACTOR], values()), everybody()).await;
    let reports = reports(&peer);
    let report = async || reports.build_report(bench.reader.clone(), &ReportRequest::default(), WAIT).await.unwrap();
    let copied = report().await;
    assert_eq!((copied.objects.figure.count, copied.campaigns.total, copied.overlaps.total), (2, 0, 0));

    publish(&peer, event(&peer, 3, "Own", &["tlp:clear"], vec![domain("a", &[]), article()]), everybody()).await;
    let overlaps = report().await.overlaps;
    assert_eq!(overlaps.total, 1, "{overlaps:?}");
    let overlap = &overlaps.entries[0];
    assert_eq!(overlap.values.entries, ["a.ferry-login.net"]);
    assert_eq!((overlap.spread.objects.count, overlap.spread.independent_sources), (3, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_actor_crosses_borders_under_two_names() {
    let bench = Bench::start().await;
    bench.publish(1, "Here", &["tlp:clear", "actor:Marsh Stalker"], vec![domain("a", &[])]).await;
    let peer = bench.hub.peer("LU").await;
    let there = event(&peer, 2, "There", &["tlp:clear", ACTOR], vec![domain("b", &[])]);
    publish(&peer, there, PublishQuery { hold_s: Some(0), ..PublishQuery::default() }).await;
    let reports = reports(&peer);
    let campaigns =
        async || reports.build_report(bench.reader.clone(), &ReportRequest::default(), WAIT).await.unwrap().campaigns;
    assert_eq!(campaigns().await.total, 0);

    let cluster =
        json!({ "value": "Grey Heron", "uuid": uuid(90).hyphenated(), "meta": { "synonyms": ["Marsh Stalker"] } });
    let galaxy = json!({ "name": "Threat Actor", "type": "threat-actor", "uuid": uuid(91).hyphenated(), "version": 1, "values": [cluster] });
    cresset_tasks::block_in_place(|| ReferenceStore::new(&peer).import(galaxy.to_string().as_bytes(), false)).unwrap();
    let campaign = campaigns().await.entries.remove(0);
    assert_eq!((&*campaign.name, campaign.spread.independent_sources), ("Grey Heron", 2));
    let selection = ActivitySelection::parse(&campaign.spread.objects.query).unwrap();
    assert_eq!(reports.list_objects(bench.reader.clone(), selection, 1, WAIT).await.unwrap().total, 2);
}
