//! The report in other languages.

use cresset_ui::fixture::Browser;

use super::bench::*;
use crate::{Report, ReportRequest};

#[tokio::test(flavor = "multi_thread")]
async fn the_report_is_in_the_language_that_is_asked_for_or_that_of_the_account() {
    let bench = Bench::start().await;
    bench.exploit(&["CVE-2024-1001"]);
    bench.publish(1, "Gates opened", &["tlp:green", ENERGY], vec![vulnerability("CVE-2024-1001")]).await;
    let for_hubs = bench.bytes(shared()).await;
    assert!(bench.hub.get(&bench.key, "/report").await.json().get("language").is_none());
    assert_eq!(bench.hub.get(&bench.key, "/report?language=xx").await.status, 400);

    let german = bench.report(ReportRequest { language: Some("de".to_owned()), ..ReportRequest::default() }).await;
    let html = german.render_html().unwrap();
    for text in ["lang=\"de\"", "Lagebericht", "Österreich", "Energie", "gelistet seit 01.04.2024", "Sprachmodell"] {
        assert!(html.contains(text), "{text}: {html}");
    }
    let body = html.split_once("<body>").unwrap().1;
    assert!([" the ", " of ", " is ", "Austria"].iter().all(|english| !body.contains(english)), "{body}");

    // The command writes the same file from the JSON.
    let mut received: Report = serde_json::from_slice(&serde_json::to_vec(&german).unwrap()).unwrap();
    received.restore_locale();
    assert_eq!(received.render_html().unwrap(), html);

    let browser = Browser::for_feature(&bench.hub, bench.reports.clone(), &[]);
    assert!(browser.post("/report", &[("language", "fr")]).await.header("location").contains("language=fr"));
    assert!(
        browser.post("/report", &[("language", "fr"), ("action", "download")]).await.text().contains("Points clés")
    );

    let accounts = &bench.hub.context.accounts;
    accounts.update_account(&bench.reader.account, |account| account.language = Some("fr".to_owned())).unwrap();
    assert!(bench.hub.get(&bench.key, "/report.html").await.text().contains("Rapport de situation"));
    assert!(bench.hub.get(&bench.key, "/report.html?language=en").await.text().contains("Situation report"));
    assert_eq!(bench.bytes(shared()).await, for_hubs);
}
