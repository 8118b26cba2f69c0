//! Key points, who is affected, what to do, and why the report has its label.

use cresset_gateway::accounts::AccountKind;
use cresset_protocol::object::marking::Tlp;
use serde_json::Value;

use super::bench::*;
use crate::{KeyPoint, ReportRequest};

#[tokio::test(flavor = "multi_thread")]
async fn no_sector_leads_by_a_tie_or_with_one_object() {
    let bench = Bench::start().await;
    let leader = async || {
        bench
            .report(ReportRequest::default())
            .await
            .summarise_in_sentences()
            .into_iter()
            .find(|it| it.contains("most often"))
    };
    bench.publish(1, "Grid", &["tlp:clear", ENERGY], vec![]).await;
    assert_eq!(leader().await, None);
    bench.publish(2, "Grid", &["tlp:clear", ENERGY], vec![]).await;
    assert_eq!(leader().await.unwrap(), "The sector named most often is Energy, in 2 objects.");
    for number in 3..5 {
        bench.publish(number, "Bank", &["tlp:clear", "sector:banking"], vec![]).await;
    }
    assert_eq!(leader().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_page_counts_constituents_only_for_staff_and_by_what_the_audience_sees() {
    let bench = Bench::start().await;
    bench.exploit(&["CVE-2024-1001"]);
    let mut keys = Vec::new();
    for (name, asset) in
        [("Port", "Ferrytec Gate"), ("Ferry", "hidden.ferry-login.net"), ("Clinic", "clinic-north.net")]
    {
        keys.push(bench.hub.account_of(name, AccountKind::Constituent, &[]));
        bench.hub.set_assets(name, &[asset]);
    }
    let attributes = vec![vulnerability("CVE-2024-1001"), domain("hidden", &["tlp:amber"])];
    bench.publish(1, "Gates opened", &["tlp:green", ENERGY], attributes).await;
    bench.publish(2, "Routine", &["tlp:green"], vec![]).await;

    let report = bench.report(ReportRequest::default()).await;
    let counted = report.affected.constituents.as_ref().unwrap();
    assert_eq!((counted.concerned, counted.with_assets, &*report.affected.sectors[0].name), (2, 3, "Energy"));
    let points = Vec::from_iter(report.key_points.iter().map(|point| &*point.text));
    assert_eq!(points, ["CVE-2024-1001 in Ferrytec Gate is known to be exploited", "Gates opened", "Routine"]);
    assert!(report.suggests_key_points && report.actions[0].contains("CVE-2024-1001 in Ferrytec Gate"));
    assert_eq!(bench.report(up_to("green")).await.affected.constituents.unwrap().concerned, 1);

    assert!(bench.report(shared()).await.affected.constituents.is_none());
    let outside = bench.hub.get(&keys[2], "/report").await;
    assert_eq!((outside.json()["affected"]["constituents"].clone(), outside.status.as_u16()), (Value::Null, 200));
    assert!(!outside.text().contains("1 constituent"), "{}", outside.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_key_points_do_not_push_the_actions_off_the_first_page() {
    let mut report = Bench::start().await.report(ReportRequest::default()).await;
    let point = |number| KeyPoint {
        text: format!("Point {number}. {}", "word ".repeat(40)),
        entry: None,
        detail: None,
        comment: None,
    };
    report.key_points = (1..=20).map(point).collect();
    let html = report.render_html().unwrap();
    let places =
        ["Point 1.", "Who is affected", "What to do", "Point 20.", "In brief"].map(|text| html.find(text).unwrap());
    assert!(places.is_sorted(), "{places:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_names_what_raises_its_label_and_how_to_leave_it_out() {
    let bench = Bench::start().await;
    bench.publish(1, "Public", &["tlp:clear"], vec![domain("a", &[])]).await;
    assert!(bench.report(ReportRequest::default()).await.label_origin.is_none());
    bench.publish(2, "Partly national", &["tlp:clear"], vec![domain("b", &["cresset:releasable-to=\"LU\""])]).await;

    let report = bench.report(ReportRequest::default()).await;
    let origin = report.label_origin.as_ref().unwrap();
    let [part] = origin.parts.as_slice() else { panic!("{origin:?}") };
    assert_eq!((report.tlp, &*part.examples[0].title, part.is_limited), (Tlp::AmberStrict, "Partly national", true));
    assert_eq!(bench.listed(part.objects.as_ref().unwrap()).await, ["Partly national"]);
    assert!(report.render_html().unwrap().contains("comes from objects of the period (1)"));
    let wider = bench.report(up_to(origin.left_out_by.as_ref().unwrap())).await;
    assert_eq!((wider.tlp, wider.objects.figure.count), (Tlp::Clear, 2));

    // A lower ceiling would relabel this text, and not leave it out.
    let assessed = bench.report(ReportRequest { assessment: "Calm.".into(), ..up_to("green") }).await;
    assert_eq!(assessed.label_origin.unwrap().left_out_by, None);
}
