use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_alerts::AlertService;
use cresset_gateway::fixture::TestGateway;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_ui::fixture::Browser;
use serde_json::json;

use crate::service::ReportService;

#[tokio::test(flavor = "multi_thread")]
async fn a_name_stays_text_in_the_page_and_in_the_spreadsheet() {
    let hub = TestGateway::start().await;
    let event = json!({ "Event": {
        "uuid": "01020304-0000-4000-8000-000000000001", "info": "An event", "distribution": "3",
        "timestamp": hub.context.hub.now().0.to_string(), "Tag": [{ "name": "tlp:green" }],
        "Orgc": { "name": "=1+1,<b>", "uuid": "01020304-0000-4000-8000-000000000002" },
        "Attribute": [{ "type": "domain", "value": "one.evil.example", "to_ids": true }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let reports = Arc::new(ReportService::new(&hub.context, Arc::new(AlertService::new(&hub.context))));
    let browser = Browser::for_feature(&hub, reports, &[]);
    let began = Instant::now();
    let csv = loop {
        let reply = browser.get("/participation.csv").await;
        if reply.status.is_success() || began.elapsed() > Duration::from_secs(60) {
            break reply.text();
        }
    };
    let lines: Vec<&str> = csv.lines().collect();
    assert_eq!(lines.len(), 5, "a header, three hubs and a contributor: {csv}");
    assert_eq!(lines[0].split(',').count(), lines[1].split(',').count());
    assert!(lines[4].contains(",\"'=1+1,<b>\","), "{csv}");
    let page = browser.get("/participation").await.text();
    assert!(page.contains("=1+1,&#60;b&#62;") && !page.contains(",<b>"), "{page}");
}
