//! The number of constituents concerned, against their own pages.

use std::sync::Arc;

use cresset_alerts::{AlertAuthor, AlertForm, AlertService};
use cresset_constituents::ConcernService;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text;
use serde_json::json;

use super::bench::*;
use crate::ReportRequest;

const ADVISORY: &str = include_str!("../../../../../testnet/samples/advisory.json");

#[tokio::test(flavor = "multi_thread")]
async fn the_report_counts_those_whose_own_page_has_a_warning_or_an_infection() {
    let mut bench = Bench::start().await;
    let concerns = Arc::new(ConcernService::new(&bench.hub.context));
    bench.hub.mount(concerns);
    let assets = ["Pump Controller 4.1", "cpe:2.3:o:example:pump_controller:4.1", "198.51.100.0/24", "rail.example"];
    let mut keys = Vec::new();
    for (name, asset) in ["Water", "Sewage", "Grid", "Rail"].into_iter().zip(assets) {
        keys.push(bench.hub.account_of(name, AccountKind::Constituent, &[TestPermission::NeedToKnow]));
        bench.hub.set_assets(name, &[asset]);
    }
    let counted = async |request| bench.report(request).await.affected.constituents.unwrap().concerned;

    // The advisory is older than the period, and its vulnerability is in no catalogue.
    bench.hub.publish(CSAF_MEDIA_TYPE, ADVISORY.replace("2026-09-14", "2024-02-05")).await;
    assert_eq!(counted(ReportRequest::default()).await, 0);
    let form = AlertForm {
        title: "Pumps attacked".to_owned(),
        severity: "critical".to_owned(),
        label: "green".to_owned(),
        related: vec!["e21db18b-332f-5164-9687-cd8ae1690fa4".to_owned()],
        ..AlertForm::default()
    };
    Arc::new(AlertService::new(&bench.hub.context)).send(&AlertAuthor::operator(), form).await.unwrap();
    let green = bench.bytes(up_to("green")).await;

    let now = bench.hub.context.hub.now();
    let infected = json!({
        "classification.type": "infected-system", "source.ip": "198.51.100.7", "time.source": text::format_rfc3339(now), "tlp": "AMBER",
    });
    let batch = json!({ "__type": "Batch", "uuid": uuid(1).hyphenated(), "timestamp": now.0, "events": [infected] });
    bench.hub.publish(INTELMQ_MEDIA_TYPE, batch.to_string()).await;

    let mut on_pages = Vec::new();
    for key in &keys {
        let page = bench.hub.get(key, "/feeds/mine/page").await.text();
        on_pages.push((page.contains("Pumps attacked"), page.contains("is reported as a victim")));
    }
    assert_eq!(on_pages, [(true, false), (true, false), (false, true), (false, false)]);

    let report = bench.report(ReportRequest::default()).await;
    let html = report.render_html().unwrap();
    assert!(html.contains("Constituents concerned: 3 of the 4") && !html.contains("198.51.100.7"), "{html}");
    assert_eq!((report.entries[0].constituents, report.tlp), (2, Tlp::Amber));
    assert_eq!(bench.bytes(up_to("green")).await, green);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_that_is_not_listed_counts_too() {
    let bench = Bench::start().await;
    bench.hub.account_of("Ferry", AccountKind::Constituent, &[]);
    bench.hub.set_assets("Ferry", &["own.ferry-login.net"]);
    bench.publish(0, "Routine", &["tlp:green"], vec![domain("own", &[])]).await;
    for number in 1..=100 {
        bench.publish(number, "Ranked higher", &["tlp:green", ACTOR], vec![]).await;
    }
    let counted = bench.report(ReportRequest::default()).await.affected.constituents.unwrap();
    assert_eq!((counted.concerned, counted.is_partial), (1, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_the_warnings_of_its_period_with_their_state() {
    let bench = Bench::start().await;
    let alerts = Arc::new(AlertService::new(&bench.hub.context));
    let send = async |title: &str| {
        let form = AlertForm {
            title: title.into(),
            severity: "critical".into(),
            label: "green".into(),
            ..AlertForm::default()
        };
        let sent = alerts.send(&AlertAuthor::operator(), form).await.unwrap();
        cresset_protocol::ids::ObjectUuid::parse_hyphenated(&sent.id).unwrap()
    };
    send("Still open").await;
    alerts.send_all_clear(&AlertAuthor::operator(), send("Over").await, String::new()).await.unwrap();

    let report = bench.report(ReportRequest::default()).await;
    let titles = [&report.warnings, &report.ended_warnings]
        .map(|list| Vec::from_iter(list.entries.iter().map(|one| &*one.object.title)));
    assert_eq!(titles, [["Still open"], ["Over"]]);
    assert!(report.render_html().unwrap().contains("All clear"));

    let yesterday = cresset_messages::Locale::default().to_local_day(bench.hub.context.hub.now().0 - 86_400);
    let past = bench.report(ReportRequest { until: Some(yesterday), ..ReportRequest::default() }).await;
    assert_eq!((past.warnings.total, past.ended_warnings.total), (0, 0));
}
