//! The stored draft: what it changes in a report, and what it must neither keep nor reveal.

use cresset_gateway::accounts::AccountKind;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::subject::{GatewayData, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_hub::withdrawal::Class;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::fixture::Browser;
use cresset_ui::text;
use serde_json::{Value, json};

use super::bench::*;
use crate::{DraftView, ReportRequest};

const CVE: &str = "CVE-2024-1001";

fn drafted(request: ReportRequest) -> ReportRequest {
    ReportRequest { draft: true, ..request }
}

fn id(number: u8) -> String {
    uuid(number).hyphenated()
}

async fn edit(bench: &Bench, change: Value) -> Result<DraftView, ServiceError> {
    bench.reports.change_and_view_draft(bench.reader.clone(), &serde_json::from_value(change).unwrap()).await
}

async fn decide(bench: &Bench, entry: Value) -> DraftView {
    edit(bench, json!({ "entry": entry })).await.unwrap()
}

async fn key_points(bench: &Bench) -> Vec<String> {
    bench.report(drafted(ReportRequest::default())).await.key_points.into_iter().map(|point| point.text).collect()
}

fn stored(bench: &Bench) -> String {
    let row = bench.hub.context.storage.open(Table::ReportDraft).get("draft").unwrap();
    String::from_utf8(row.unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_analyst_pins_orders_drops_and_comments() {
    let mut bench = Bench::start().await;
    bench.exploit(&[CVE]);
    bench.publish(1, "Grid", &["tlp:green"], vec![vulnerability(CVE)]).await;
    bench.publish(2, "Ports", &["tlp:green"], vec![]).await;
    bench.publish(3, "Noise", &["tlp:green"], vec![]).await;
    let plain = bench.bytes(ReportRequest::default()).await;

    edit(&bench, json!({ "texts": { "key_points": "- A calm week.\n", "actions": "Patch <b>gates</b>." } }))
        .await
        .unwrap();
    decide(&bench, json!({ "id": id(1), "state": "pinned" })).await;
    decide(&bench, json!({ "id": id(2), "position": 1, "comment": "Two ports confirm it." })).await;
    decide(&bench, json!({ "id": id(3), "state": "dropped" })).await;
    decide(&bench, json!({ "id": CVE.to_lowercase(), "state": "dropped" })).await;
    bench.reports = reports(&bench.hub.context);

    assert_eq!(key_points(&bench).await, ["A calm week.", "Ports", "Grid"]);
    for request in [ReportRequest::default(), shared()] {
        let all = bench.bytes(drafted(request)).await;
        assert!(all.contains("Two ports confirm it.") && all.contains("Patch &#60;b&#62;gates"), "{all}");
        assert!(!all.contains("Noise") && !all.contains("Ferrytec"), "{all}");
    }
    assert_eq!(bench.bytes(ReportRequest::default()).await, plain, "a report uses the draft only on request");
    assert!(!stored(&bench).contains("Grid") && bench.hub.files_containing("Two ports").is_empty());

    decide(&bench, json!({ "id": id(2), "position": 9 })).await;
    decide(&bench, json!({ "id": CVE, "state": "listed" })).await;
    assert_eq!(key_points(&bench).await, ["A calm week.", "Grid", "Ports"]);
    assert_eq!(bench.report(drafted(ReportRequest::default())).await.vulnerabilities.unwrap().total, 1);
    edit(&bench, json!({ "clear": true })).await.unwrap();
    assert_eq!(bench.bytes(drafted(ReportRequest::default())).await, plain);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_reveals_nothing_above_the_audience_or_the_reader() {
    let bench = Bench::start().await;
    bench.exploit(&[CVE]);
    bench.publish(1, "Public", &["tlp:clear"], vec![vulnerability(CVE)]).await;
    bench.hub.hub.pass(60);
    let clear = bench.bytes(drafted(up_to("clear"))).await;
    let green = bench.bytes(drafted(up_to("green"))).await;
    let for_hubs = bench.bytes(drafted(shared())).await;

    // The vulnerability is public, but the analyst comments on it with a restricted report in view.
    bench.publish(2, "Narrow", &["tlp:amber"], vec![vulnerability(CVE)]).await;
    decide(&bench, json!({ "id": CVE, "comment": "It hit the narrow case." })).await;
    decide(&bench, json!({ "id": id(2), "state": "pinned", "comment": "Ask the victim." })).await;
    assert!(bench.bytes(drafted(ReportRequest::default())).await.contains("It hit the narrow case."));
    assert_eq!(bench.bytes(drafted(up_to("green"))).await, green);
    assert_eq!(bench.bytes(drafted(shared())).await, for_hubs);
    let warnings = edit(&bench, json!({ "report": { "max_tlp": "green" } })).await.unwrap().warnings.join(" ");
    assert!(warnings.contains("1 comment") && warnings.contains("1 pin"), "{warnings}");

    edit(&bench, json!({ "texts": { "key_points": "For the community." } })).await.unwrap();
    assert_eq!(bench.bytes(drafted(up_to("clear"))).await, clear);
    assert_eq!(bench.report(drafted(up_to("green"))).await.tlp, Tlp::Green);

    let rule = r#"@id("no-amber") @except("stricter") @words("nobody reads TLP:AMBER")
        forbid (principal, action == Action::"serve", resource) when { resource.tlp == "AMBER" };"#;
    bench.hub.adopt_policy(rule);
    let seen = edit(&bench, json!({})).await.unwrap();
    assert!(seen.warnings.is_empty() && !json!(seen).to_string().to_lowercase().contains("narrow"), "{seen:?}");

    let constituent = bench.hub.account_of("Port", AccountKind::Constituent, &[]);
    for target in ["/report?draft=true", "/report.html?draft=true", "/report/draft"] {
        assert_eq!(bench.hub.get(&constituent, target).await.status, 403, "{target}");
        assert!(bench.hub.get(&bench.key, target).await.text().contains("For the community."), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comment_follows_a_value_that_is_raised_and_ignores_one_that_is_added() {
    let bench = Bench::start().await;
    let publish = async |attributes| {
        bench.hub.hub.pass(60);
        bench.publish(1, "Grid", &["tlp:green"], attributes).await;
    };
    let shows = async |tlp| bench.bytes(drafted(up_to(tlp))).await.contains("second host");
    publish(vec![domain("a", &[]), domain("b", &[])]).await;
    decide(&bench, json!({ "id": id(1), "state": "pinned", "comment": "It names a second host." })).await;

    publish(vec![domain("a", &[]), domain("b", &[]), domain("c", &["tlp:amber"])]).await;
    assert!(shows("green").await);

    publish(vec![domain("a", &[]), domain("b", &["tlp:amber"])]).await;
    assert!(shows("amber").await && !shows("green").await);

    publish(vec![domain("a", &[])]).await;
    assert!(!shows("green").await, "removing the value does not lift its restriction");

    cresset_tasks::block_in_place(|| bench.reports.draft.purge_withdrawn_and_inherit_markings()).unwrap();
    for _ in 0..32 {
        publish(vec![domain("a", &[])]).await;
    }
    assert!(!shows("green").await, "the restriction outlasts the versions that are compared");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comment_keeps_its_label_and_waits_for_an_embargo() {
    let bench = Bench::start().await;
    let embargo = format!(
        "cresset:not-before=\"{}\"",
        text::format_day_number(bench.hub.context.hub.now().0 / SECONDS_PER_DAY + 2)
    );
    bench.publish(1, "Grid", &["tlp:clear"], vec![domain("a", &[]), domain("soon", &[&embargo])]).await;
    decide(&bench, json!({ "id": id(1), "comment": "It names a second host." })).await;
    let shows = async |request| bench.bytes(drafted(request)).await.contains("second host");
    assert!(shows(ReportRequest::default()).await && !shows(up_to("green")).await);

    bench.hub.hub.pass(3 * SECONDS_PER_DAY);
    edit(&bench, json!({ "texts": { "label": "clear" } })).await.unwrap();
    assert!(shows(up_to("green")).await && !shows(up_to("clear")).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draft_keeps_nothing_that_was_withdrawn_or_erased() {
    let bench = Bench::start().await;
    bench.publish(1, "Mistake", &["tlp:green", ENERGY], vec![domain("a", &[])]).await;
    bench.publish(2, "Grid", &["tlp:green"], vec![]).await;
    decide(&bench, json!({ "id": id(1), "state": "pinned", "comment": "The quoted operator." })).await;
    decide(&bench, json!({ "id": "sector:energy", "comment": "The quoted plant." })).await;
    decide(&bench, json!({ "id": id(2), "comment": "Stays.\nAsk jo@port.example." })).await;
    edit(&bench, json!({ "texts": { "actions": "Write to jo@port.example.\nPatch." } })).await.unwrap();

    bench.withdraw(1, Class::SourceProtection);
    assert!(!bench.bytes(drafted(ReportRequest::default())).await.contains("quoted"));
    cresset_tasks::block_in_place(|| bench.reports.draft.purge_withdrawn_and_inherit_markings()).unwrap();
    assert!(!stored(&bench).contains("quoted") && !stored(&bench).contains(&id(1)), "{}", stored(&bench));

    let needle = SubjectValueMatcher::new("jo@port.example").unwrap();
    bench.reports.search_and_erase_selected(&needle, &mut |_| Ok(false)).unwrap();
    let revision = edit(&bench, json!({})).await.unwrap().revision;
    assert!(stored(&bench).contains("jo@"));
    bench.reports.search_and_erase_selected(&needle, &mut |_| Ok(true)).unwrap();
    let left = stored(&bench);
    assert!(!left.contains("jo@") && left.contains("Stays.") && left.contains("Patch."), "{left}");
    let from_an_open_page = json!({ "texts": { "actions": "Write to jo@port.example.", "revision": revision } });
    assert!(edit(&bench, from_an_open_page).await.unwrap_err().message.contains("have changed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_change_changes_nothing() {
    let bench = Bench::start().await;
    bench.publish(1, "Secret", &["tlp:red"], vec![]).await;
    edit(&bench, json!({ "texts": { "key_points": "Kept." } })).await.unwrap();
    let before = stored(&bench);
    for (change, cause) in [
        (json!({ "texts": { "actions": "Lost." }, "entry": { "id": id(1), "state": "pinned" } }), "no such entry"),
        (json!({ "entry": { "id": id(2), "state": "pinned" } }), "no such entry"),
        (json!({ "entry": { "id": "a b", "state": "dropped" } }), "not the id"),
        (json!({ "entry": { "id": CVE, "position": 0 } }), "start at 1"),
        (json!({ "texts": { "key_points": "TLP:RED The grid." } }), "TLP:RED"),
        (json!({ "texts": { "actions": "a".repeat(9_000) } }), "longer than"),
        (json!({ "texts": { "label": "red" } }), "invalid TLP"),
        (json!({ "clear": true, "report": { "days": 0 } }), "1 to 90 days"),
    ] {
        let error = edit(&bench, change).await.unwrap_err();
        assert!(error.message.contains(cause), "{error}");
    }
    assert_eq!(stored(&bench), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_edits_the_same_draft() {
    let bench = Bench::start().await;
    bench.publish(1, "Grid", &["tlp:green"], vec![]).await;
    bench.publish(2, "Ports", &["tlp:amber"], vec![]).await;
    let browser = Browser::for_feature(&bench.hub, bench.reports.clone(), &[]);
    let comment = format!("comment:{}", id(1));
    let older_page = browser.get("/report").await.text();
    for fields in [
        &[("pin", &*id(1)), ("key_points", "Typed before the click.")][..],
        &[("object", &id(2))],
        &[("move", &format!("1 {}", id(2)))],
        &[("action", "save"), (&comment, "</textarea>Seen here.")],
    ] {
        assert_eq!(browser.post("/report", fields).await.status, 303, "{fields:?}");
    }
    assert_eq!(key_points(&bench).await, ["Typed before the click.", "Ports", "Grid"]);
    let page = browser.get("/report").await.text();
    assert!(
        page.contains("&#60;/textarea&#62;Seen here.") && page.contains(r#"name="leave_out" value="green""#),
        "{page}"
    );
    let wider = browser.post("/report", &[("leave_out", "green"), ("audience", "")]).await;
    assert!(!browser.get(wider.header("location")).await.text().contains("Ports"));

    let typed = [("key_points", "From an older page."), (&comment, "Not saved yet.")];
    let stale = browser.press(&older_page, "/report", &typed).await;
    assert_eq!(stale.status, 422);
    for expected in ["From an older page.</textarea>", "Not saved yet.</textarea>", "“Typed before the click.”"] {
        assert!(stale.text().contains(expected), "{expected}");
    }
    browser.post("/report", &[("drop", &id(2))]).await;
    assert!(browser.get("/report").await.text().contains("Restore"));
    assert_eq!(key_points(&bench).await, ["Typed before the click.", "Grid"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_that_stays_open_after_a_download_does_not_conflict_with_itself() {
    let bench = Bench::start().await;
    let browser = Browser::for_feature(&bench.hub, bench.reports.clone(), &[]);
    let page = browser.get("/report").await.text();
    let download = async |text: &str| {
        browser.press(&page, "/report", &[("action", "download"), ("assessment", text), ("label", "green")]).await
    };
    for text in ["First thoughts.", "Second thoughts."] {
        let file = download(text).await;
        assert!(file.status == 200 && file.text().contains(text), "{text}");
    }

    browser.post("/report", &[("assessment", "From a colleague.")]).await;
    assert_eq!(download("Third thoughts.").await.status, 422);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pinned_feed_outlives_its_editions_until_it_is_dropped() {
    let bench = Bench::start().await;
    let context = &bench.hub.context;
    let edition = async |number: u8| {
        bench.hub.hub.pass(60);
        let query = PublishQuery {
            format: Some("list".into()),
            feed: Some("c2".into()),
            label: Some("green".into()),
            hold_s: Some(0),
            ..PublishQuery::default()
        };
        let list = format!("a.example\nb.example\nc2-{number}.example\n");
        context.publisher.publish_file(None, list.into(), query).await.unwrap().objects.remove(0).uuid
    };
    let feed = edition(0).await;
    decide(&bench, json!({ "id": feed, "state": "pinned", "comment": "Worth following." })).await;

    for number in 1..=8 {
        edition(number).await;
    }
    let uuid = ObjectUuid::parse_hyphenated(&feed).unwrap();
    cresset_tasks::block_in_place(|| context.withdrawals.prune_editions(&uuid, |_| Vec::new())).unwrap();
    assert!(bench.bytes(drafted(ReportRequest::default())).await.contains("Worth following."));

    // Now only its pin keeps it in the report.
    bench.hub.hub.pass(10 * SECONDS_PER_DAY);
    decide(&bench, json!({ "id": feed, "state": "dropped" })).await;
    assert!(!bench.bytes(drafted(ReportRequest::default())).await.contains("Worth following."));
}
