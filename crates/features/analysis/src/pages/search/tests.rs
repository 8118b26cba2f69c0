//! The search page, without a browser.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use cresset_gateway::fixture::{TestGateway, TestResponse};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_ui::fixture::Browser;
use serde_json::json;

use crate::AnalysisGateway;

/// A hub with 30 events of one campaign. Event `n` has the domain `hostN.heron-mail.org`.
async fn start() -> (TestGateway, Browser) {
    let hub = TestGateway::start().await;
    let event = |n: u8| {
        json!({ "Event": {
            "uuid": format!("0b1c2d3e-0000-4000-8000-{n:012}"), "timestamp": hub.context.hub.now().0.to_string(), "info": format!("=Héron, wave {n:02}"),
            "Tag": [{ "name": "tlp:green" }, { "name": r#"misp-galaxy:threat-actor="Velvet Heron""# }],
            "Attribute": [{ "type": "domain", "to_ids": true, "value": format!("host{n}.heron-mail.org") }],
        }})
    };
    hub.publish(MISP_MEDIA_TYPE, json!(Vec::from_iter((0..30).map(event))).to_string()).await;
    let browser = Browser::for_feature(&hub, Arc::new(AnalysisGateway::new(&hub.context)), &[]);
    (hub, browser)
}

async fn follow(browser: &Browser, reply: TestResponse) -> TestResponse {
    if !reply.status.is_redirection() {
        return reply;
    }
    browser.get(reply.header("location").split('#').next().unwrap()).await
}

async fn submit(browser: &Browser, fields: &[(&str, &str)]) -> TestResponse {
    follow(browser, browser.post("/search", fields).await).await
}

async fn upload(browser: &Browser, token: &str, log: &[u8]) -> TestResponse {
    let head = format!(
        "--x\r\nContent-Disposition: form-data; name=\"token\"\r\n\r\n{token}\r\n\
         --x\r\nContent-Disposition: form-data; name=\"log\"; filename=\"dns.log\"\r\n\r\n"
    );
    let request = Request::post("/search/log")
        .header(header::ORIGIN, "https://hub.example")
        .header(header::CONTENT_TYPE, "multipart/form-data; boundary=x");
    let body = Body::from([head.as_bytes(), log, b"\r\n--x--\r\n"].concat());
    follow(browser, browser.send(request.body(body).unwrap()).await).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_has_an_address_without_its_terms_which_is_private_if_it_may_show_red() {
    let (hub, browser) = start().await;
    let colleague = Browser::for_feature(&hub, Arc::new(AnalysisGateway::new(&hub.context)), &[]);
    for (field, colleagues_status) in [("text", StatusCode::OK), ("values", StatusCode::NOT_FOUND)] {
        let reply = browser.post("/search", &[(field, "dstip=host3.heron-mail.org:443")]).await;
        let address = reply.header("location");
        let html = browser.get(address).await.text();
        assert!(!address.contains("heron") && html.contains("its host is known") && html.contains("wave 03"), "{html}");
        assert_eq!(colleague.get(address).await.status, colleagues_status);

        let reply = browser.post("/search", &[(field, "heron"), ("red", "yes")]).await;
        assert_eq!(browser.get(reply.header("location")).await.status, StatusCode::OK);
        assert_eq!(colleague.get(reply.header("location")).await.status, StatusCode::NOT_FOUND);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_log_gives_its_hits_by_report() {
    let (_hub, browser) = start().await;
    let log = b"query: other.heron-mail.org\nquery: <b>a.host3.heron-mail.org\n\xff host3.heron-mail.org\n";
    let html = upload(&browser, &browser.token, log).await.text();
    for text in
        ["1 hit<", "wave 03", "Velvet Heron", "in 2 lines", "Line 2: <code>query: &#60;b&#62;a.", "invalid bytes"]
    {
        assert!(html.contains(text), "{text}: {html}");
    }

    let fields = [("values", "host3.heron-mail.org"), ("counts", "2 7"), ("extent", "Checked."), ("export", "csv")];
    let csv = submit(&browser, &fields).await.text();
    assert!(csv.contains(",blocked,lines,first_line,reports,report_ids\r\n"), "{csv}");
    assert!(csv.split_once(",2,7,").is_some_and(|(_, reports)| reports.contains("wave 03")), "{csv}");

    assert!(upload(&browser, &browser.token, b"other.heron-mail.org").await.text().contains("No hit<"));
    assert!(upload(&browser, &browser.token, b"PK\x03\x04....").await.text().contains("not checked to its end"));
    let database = upload(&browser, &browser.token, b"SQLite format 3\0\x10other.heron-mail.org").await.text();
    assert!(database.contains("Not fully searched") && !database.contains("No hit") && !database.contains("No report"));
    assert_eq!(upload(&browser, "other", log).await.status, StatusCode::FORBIDDEN);
}

#[tokio::test(flavor = "multi_thread")]
async fn words_give_pages_in_the_chosen_order_and_a_file_with_all_hits() {
    let (_hub, browser) = start().await;
    let first = submit(&browser, &[("text", "heron"), ("sort", "title")]).await.text();
    assert!(first.contains("30 objects") && first.contains("wave 24") && !first.contains("wave 25"));
    let cursor = first.split(r#"name="cursor" value=""#).nth(1).unwrap().split('"').next().unwrap();
    let second = submit(&browser, &[("text", "heron"), ("sort", "title"), ("cursor", cursor)]).await.text();
    assert!(second.contains("wave 25") && second.contains("wave 29") && !second.contains("wave 24"));

    let csv = submit(&browser, &[("text", "heron"), ("export", "csv")]).await.text();
    assert_eq!(csv.lines().count(), 31);
    assert!(!csv.contains(",=") && !csv.contains(",\"="), "{csv}");
    let filtered = submit(&browser, &[("text", "heron"), ("tlp", "TLP:AMBER")]).await.text();
    assert!(filtered.contains("No object matches"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_or_the_name_of_an_actor_leads_to_its_page() {
    let (_hub, browser) = start().await;
    for (text, link) in [
        ("host3.heron-mail[.]org", "Who saw it"),
        ("velvet heron", "Everything about this actor"),
        ("heron wave", "Everything about this name"),
    ] {
        assert!(submit(&browser, &[("text", text)]).await.text().contains(link), "{text}");
    }
    assert!(!submit(&browser, &[("text", "velvet heron")]).await.text().contains("about this name"));
    let unknown = submit(&browser, &[("text", "other.heron-mail.org")]).await.text();
    assert!(unknown.contains("Not known") && !unknown.contains("Who saw it"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_search_names_the_position_and_keeps_the_text() {
    let (_hub, browser) = start().await;
    let reply = submit(&browser, &[("text", "heron \"second wave")]).await;
    assert_eq!(reply.status, StatusCode::UNPROCESSABLE_ENTITY);
    assert!(reply.text().contains("at character 7") && reply.text().contains("second wave"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_list_is_paged_filtered_and_exported() {
    let (_hub, browser) = start().await;
    let list = Vec::from_iter((0..199).rev().map(|n| format!("host{n}.heron-mail.org"))).join("\n");
    for (show, rows, known) in [("", 50, 30), ("known", 30, 30), ("unknown-4", 19, 0), ("all-99", 49, 0)] {
        let html = submit(&browser, &[("values", &list), ("show", show)]).await.text();
        assert!(html.contains("30 of 199 values known"));
        assert_eq!((html.matches("<tr><td").count(), html.matches("In 1 object").count()), (rows, known), "{show}");
    }
    let csv = submit(&browser, &[("values", &list), ("export", "csv")]).await.text();
    assert_eq!(csv.lines().count(), 200);
}
