use std::time::Duration;

use cresset_hub::benign::BenignEntryOptions;
use cresset_hub::error::ErrorKind;
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::withdrawal::Class;
use cresset_protocol::ids::{LeafIndex, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::bench::*;
use crate::{ActivitySelection, ReportRequest};

#[tokio::test(flavor = "multi_thread")]
async fn each_figure_leads_to_its_objects_and_titles_stay_text() {
    let bench = Bench::start().await;
    bench.publish(1, "Last week", &["tlp:clear", ENERGY], vec![domain("a", &[])]).await;
    bench.hub.hub.pass(7 * SECONDS_PER_DAY);
    bench.publish(2, "Grid", &["tlp:green", ENERGY], vec![domain("b", &[]), domain("c", &[])]).await;
    bench.publish(3, "Advice", &["tlp:amber"], vec![]).await;
    bench.publish(4, "<b>Wrong</b>", &["tlp:green"], vec![domain("d", &[])]).await;
    bench.withdraw(4, Class::Error);

    let report = bench.report(ReportRequest { assessment: "Calm.\n\n<script>".into(), ..Default::default() }).await;
    assert_eq!((report.tlp, report.objects.figure.count, report.objects.before), (Tlp::Amber, 2, Some(1)));
    assert_eq!(bench.listed(&report.objects.figure).await, ["Advice", "Grid"]);
    assert_eq!(report.indicators.figure.count, 2);
    assert_eq!(bench.listed(&report.indicators.figure).await, ["Grid"]);
    assert_eq!(bench.listed(&report.sectors[0].figure).await, ["Grid"]);
    assert_eq!(bench.listed(&report.sources[0].figure).await.len(), 2);
    assert_eq!(bench.listed(&report.daily[6].figure).await.len(), 2);
    assert_eq!(bench.listed(&report.withdrawn).await, ["<b>Wrong</b>"]);
    let html = report.render_html().unwrap();
    assert!(html.contains("&#60;b&#62;Wrong") && !html.contains("<script"), "{html}");
    assert!(html.contains("too little history") && html.contains("has no catalogue"), "{html}");

    let green = bench.hub.get(&bench.key, "/report?max_tlp=green").await.json();
    assert_eq!((&green["tlp"], &green["objects"]["figure"]["count"]), (&json!("TLP:GREEN"), &json!(1)));
    assert!(bench.hub.get(&bench.key, "/report.html").await.text().starts_with("<!doctype html>"));
    for bad in ["days=0", "days=91", "until=tomorrow", "until=2001-01-01", "max_tlp=red", "max_tlp=green&label=amber"] {
        assert_eq!(bench.hub.get(&bench.key, &format!("/report?{bad}")).await.status, 400, "{bad}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_audience_may_not_have_changes_no_byte() {
    let bench = Bench::start().await;
    let cve = vulnerability("CVE-2024-3094");
    bench.publish(1, "Grid", &["tlp:green", ENERGY], vec![domain("a", &[]), cve.clone()]).await;
    bench.exploit(&["CVE-2024-3094"]);
    let exploited = bench.report(shared()).await.vulnerabilities.unwrap().entries;
    assert_eq!(exploited[0].remark, "Ferrytec Gate, listed since 2024-04-01");
    assert_eq!(bench.listed(&exploited[0].spread.objects).await, ["Grid"]);
    let own = bench.bytes(ReportRequest::default()).await;
    let green = bench.bytes(up_to("green")).await;
    let for_hubs = bench.bytes(shared()).await;
    let hidden = || vec![domain("a", &[]), cve.clone()];

    bench.publish(2, "Secret", &["tlp:red", ENERGY], hidden()).await;
    bench.publish(3, "Drill", &["tlp:green", "exercise:generic=\"comcheck\""], hidden()).await;
    assert_eq!(bench.bytes(ReportRequest::default()).await, own);

    bench.publish(4, "Narrow", &["tlp:amber", ENERGY], hidden()).await;
    bench.publish(5, "Soon", &["tlp:green", "cresset:not-before=\"2099-01-01\""], hidden()).await;
    bench.publish(6, "National", &["tlp:green", "cresset:releasable-to=\"LU\""], hidden()).await;
    bench.publish(7, "Gone", &["tlp:amber"], vec![domain("g", &[])]).await;
    bench.withdraw(7, Class::Error);
    assert_eq!(bench.bytes(up_to("green")).await, green);
    assert_eq!(bench.report(ReportRequest::default()).await.tlp, Tlp::AmberStrict);

    let only = event(&bench.hub.context, 8, "Only", &["tlp:green", ENERGY], hidden());
    publish(&bench.hub.context, only, PublishQuery { only: true, ..to_luxembourg() }).await;
    bench.publish(9, "Nameless", &["tlp:green", "tlp:ex:chr"], hidden()).await;
    assert_eq!(bench.bytes(shared()).await, for_hubs);

    bench.hub.hub.pass(60);
    let stricter = [domain("b", &["tlp:amber", ACTOR]), domain("c", &["cresset:identifier=\"victim\""])];
    bench.publish(1, "Grid", &["tlp:green", ENERGY], [hidden(), stricter.to_vec()].concat()).await;
    let report = bench.report(shared()).await;
    assert_eq!((report.tlp, report.objects.figure.count, report.indicators.figure.count), (Tlp::Green, 1, 1));
    assert!(bench.hub.context.access.read_access_log(0, 10).unwrap().is_empty(), "no read of TLP:RED is logged");
}

#[tokio::test(flavor = "multi_thread")]
async fn campaigns_and_values_cross_borders_and_the_report_is_shared_as_derived_from_them() {
    let bench = Bench::start().await;
    let values = || ["a", "b", "benign"].map(|name| domain(name, &[])).to_vec();
    bench.publish(1, "Here", &["tlp:green", ACTOR, "malware:Lonely", "malware:Beak"], values()).await;
    bench.publish(2, "Here again", &["tlp:green", "malware:Lonely"], vec![domain("c", &[])]).await;
    let peer = bench.hub.peer("LU").await;
    let everybody = || PublishQuery { hold_s: Some(0), ..PublishQuery::default() };
    let tags = ["tlp:green", "malware:Beak", "actor:grey-heron", "cresset:purpose=\"defence\""];
    let there = event(&peer, 3, "There [x](y)", &tags, values());
    publish(&peer, there, everybody()).await;
    let terms = BenignEntryOptions { by: "test".into(), reason: "ours".into(), lifetime_s: None };
    let add = || peer.publisher.benign().mark_benign_or_allowed(&["benign.ferry-login.net".to_owned()], false, &terms);
    cresset_tasks::block_in_place(add).unwrap();

    let reports = reports(&peer);
    let request = ReportRequest { assessment: "Watch the grid.".into(), ..shared() };
    // The peer has the objects, but not yet the log that shows who else received them.
    assert_eq!(reports.build_report(bench.reader.clone(), &request, WAIT).await.unwrap().objects.figure.count, 1);
    cresset_tasks::block_in_place(|| {
        let origin = bench.hub.context.publisher.log();
        let entries = origin.store().logs.entries(&origin.id, 0..u64::MAX).unwrap();
        peer.publisher.log().store().logs.commit_mirror(&origin.id, LeafIndex(0), &entries, None, &[]).unwrap();
    });
    let report = reports.build_report(bench.reader.clone(), &request, WAIT).await.unwrap();
    assert_eq!((report.campaigns.total, report.overlaps.total), (1, 1), "{report:?}");
    assert_eq!(report.campaigns.entries[0].spread.countries, ["AT", "LU"]);
    let campaign = &report.campaigns.entries[0];
    assert_eq!((&*campaign.kind, campaign.other_names.join(",").to_lowercase()), ("actor", "beak".to_owned()));
    let overlap = &report.overlaps.entries[0];
    assert_eq!(overlap.values.entries, ["a.ferry-login.net", "b.ferry-login.net"]);
    let selection = ActivitySelection::parse(&overlap.spread.objects.query).unwrap();
    assert_eq!(reports.list_objects(bench.reader.clone(), selection, 1, WAIT).await.unwrap().total, 2);
    assert_eq!(report.inputs.0.iter().map(|input| input.uuid).collect::<Vec<_>>(), [uuid(1), uuid(3)]);

    let document = report.to_misp_event(peer.hub.now().0).unwrap();
    assert!(String::from_utf8_lossy(&document).contains(r"There \\[x\\](y)"));
    let query = PublishQuery { derived_from: Some(report.inputs.clone()), ..everybody() };
    let answer = peer.publisher.publish(Some(1_001), document, query).await.unwrap();
    let hubs = &answer.objects[0].hubs;
    assert!(hubs.len() == 2 && hubs.iter().all(|hub| !hub.released.is_empty() && hub.held.is_empty()), "{hubs:?}");
    let again = reports.build_report(bench.reader.clone(), &request, WAIT).await.unwrap();
    assert_eq!((again.campaigns.entries[0].spread.objects.count, again.inputs), (2, report.inputs));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_is_found_after_eight_weeks() {
    let bench = Bench::start().await;
    for week in 0..8 {
        bench.publish(week, "Routine", &["tlp:green"], vec![]).await;
        assert_eq!(bench.report(ReportRequest::default()).await.bursts.judged_weeks, 0);
        bench.hub.hub.pass(7 * SECONDS_PER_DAY);
    }
    for number in 10..15 {
        bench.publish(number, "Wave", &["tlp:green", ENERGY], vec![]).await;
    }
    let bursts = bench.report(ReportRequest::default()).await.bursts;
    let energy = bursts.found.iter().find(|burst| burst.name == "Energy").unwrap();
    assert_eq!((bursts.judged_weeks, energy.objects.count, energy.usual), (1, 5, 0.0));
    assert_eq!(bench.listed(&energy.objects).await, ["Wave"; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_under_way_is_no_empty_report() {
    let bench = Bench::start().await;
    let _counting = bench.reports.activity.pause(bench.reader.clone()).await;
    let error =
        bench.reports.build_report(bench.reader.clone(), &ReportRequest::default(), Duration::ZERO).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Busy);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_policy_kept_from_other_hubs_is_not_in_a_shared_report() {
    let bench = Bench::start().await;
    let rule = r#"@id("licence-hubs") @except("exits") @words("our licence covers our own organisation only")
        forbid (principal, action == Action::"release", resource) when { resource.licences.contains("internal-use") };"#;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: rule.into() };
    let at = bench.hub.context.hub.now();
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the licence".into(), at };
    cresset_tasks::block_in_place(|| national::adopt_bundle(&bench.hub.hub.services.policy, &proposal, &by)).unwrap();
    bench.publish(1, "Open", &["tlp:green"], vec![domain("a", &[])]).await;
    let licensed = domain("c", &["cresset:licence=\"internal-use\"", ENERGY]);
    bench.publish(2, "Partly licensed", &["tlp:green"], vec![domain("b", &[]), licensed]).await;

    assert_eq!(bench.report(ReportRequest::default()).await.indicators.figure.count, 3);
    let report = bench.report(shared()).await;
    assert_eq!((report.indicators.figure.count, report.sectors.len()), (1, 0));
    assert_eq!(bench.listed(&report.objects.figure).await, ["Open"]);
}
