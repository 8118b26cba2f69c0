use std::time::Duration;

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::access::AccountId;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_report::OBJECTS_PATH;
use cresset_ui::fixture::{Browser, account};
use serde_json::json;

use crate::{Console, ConsoleConfig, fixture};

async fn publish(hub: &TestGateway, number: u8, title: &str, tags: &[&str]) {
    let event = json!({ "Event": {
        "uuid": format!("01020304-0000-4000-8000-{number:012}"), "info": title, "distribution": "3",
        "timestamp": hub.context.hub.now().0.to_string(),
        "Tag": tags.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>(),
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

/// Signs in at a new console whose statistics are already computed.
async fn sign_in(hub: &TestGateway, id: &AccountId) -> Browser {
    let services = fixture::services(&hub.context);
    let principal = hub.context.accounts.snapshot().get(id).unwrap().principal();
    while services.reports.activity.refresh_daily_snapshot(principal.clone()).await.unwrap().is_none() {}
    services.reports.activity.await_detailed_snapshot(principal, Duration::from_secs(600)).await.unwrap().unwrap();
    let console = Console::new(&hub.context, &ConsoleConfig::default(), services).unwrap();
    Browser::signed_in(console.build_router(), &hub.context, id)
}

/// The address of the link with this text.
fn link(page: &str, text: &str) -> String {
    let before = &page[..page.find(&format!(">{text}</")).unwrap_or_else(|| panic!("no {text} in {page}"))];
    let address = &before[before.rfind("href=\"").unwrap() + 6..];
    address[..address.find('"').unwrap()].replace("&#38;", "&")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_figures_of_the_situation_lead_to_their_objects() {
    let hub = TestGateway::start().await;
    let id = account(&hub, AccountKind::Person, &[]);
    publish(&hub, 1, "Grid <b>", &["tlp:green", "sector:energy"]).await;
    publish(&hub, 2, "Clinic", &["tlp:green", "sector:health"]).await;
    publish(&hub, 3, "Secret", &["tlp:red", "sector:energy"]).await;
    let browser = sign_in(&hub, &id).await;
    let page = browser.get("/").await.text();
    assert!(page.contains("too little history"), "{page}");
    for (figure, total) in [("Objects shared", "2 objects"), ("Energy", "1 object "), ("Austria", "2 objects")] {
        let list = browser.get(&link(&page, figure)).await.text();
        assert!(list.contains(total) && list.contains("Grid &#60;b&#62;") && !list.contains("Secret"), "{list}");
    }
    assert!(browser.get(&link(&page, "Indicators")).await.text().contains("No objects"));
    assert!(browser.get(&link(&page, "To acknowledge")).await.text().contains("0 warnings"));
    assert_eq!(browser.get(&format!("{OBJECTS_PATH}?from=yesterday")).await.status, 400);
    assert_eq!(browser.get(&format!("{OBJECTS_PATH}?page={}", usize::MAX)).await.status, 200);

    let file = browser.post("/report", &[("action", "download"), ("assessment", "All calm.")]).await;
    assert!(file.header("content-disposition").starts_with("attachment") && file.text().contains("All calm."));
    assert!(!browser.get("/report?assessment=Panic").await.text().contains("Panic"));
    assert_eq!(browser.post("/report", &[("action", "share")]).await.status, 403);
    let refused = browser.post("/report", &[("days", "1000"), ("assessment", "Kept")]).await;
    assert!(refused.status == 422 && refused.text().contains("Kept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_clears_the_draft() {
    let hub = TestGateway::start().await;
    let analyst = account(&hub, AccountKind::Person, &[]);
    let operator = account(&hub, AccountKind::Person, &[TestPermission::Publishes]);
    let browser = sign_in(&hub, &analyst).await;
    browser.post("/report", &[("action", "save"), ("assessment", "All calm.")]).await;
    assert_eq!(browser.post("/report", &[("action", "clear")]).await.status, 403);
    let page = browser.get("/report").await.text();
    assert!(page.contains("All calm.") && !page.contains("Clear the draft"), "{page}");

    let browser = sign_in(&hub, &operator).await;
    browser.post("/report", &[("action", "clear")]).await;
    let page = browser.get("/report").await.text();
    assert!(!page.contains("All calm.") && page.contains("Clear the draft"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_report_is_new_here_but_not_of_this_week() {
    let hub = TestGateway::start().await;
    let id = account(&hub, AccountKind::Person, &[]);
    let event = json!({ "Event": {
        "uuid": "01020304-0000-4000-8000-000000000001", "info": "From the archive", "distribution": "3", "date": "2017-04-18",
        "timestamp": "1500000000", "Tag": [{ "name": "tlp:green" }, { "name": "sector:energy" }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let browser = sign_in(&hub, &id).await;
    let page = browser.get("/").await.text();
    assert!(page.contains("Nothing was reported") && !page.contains("Energy") && page.contains("TLP:GREEN"), "{page}");
    for list in ["1 older report", "Last 24 hours"] {
        let list = browser.get(&link(&page, list)).await.text();
        assert!(list.contains("From the archive") && list.contains("Reported 2017-04-18"), "{list}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_visit_is_remembered_for_each_account_and_outlasts_the_console() {
    let hub = TestGateway::start().await;
    let id = account(&hub, AccountKind::Person, &[]);
    let colleague = account(&hub, AccountKind::Person, &[]);
    publish(&hub, 1, "Afternoon", &["tlp:green"]).await;
    hub.hub.pass(600);
    sign_in(&hub, &id).await.get("/").await;
    hub.hub.pass(3_600);
    publish(&hub, 2, "Overnight", &["tlp:green"]).await;
    hub.hub.pass(3_600);

    let browser = sign_in(&hub, &id).await;
    let target = link(&browser.get("/").await.text(), "Since my last visit");
    hub.hub.pass(120);
    let new = browser.get(&target).await.text();
    assert!(new.contains("Overnight") && !new.contains("Afternoon"), "{new}");
    assert!(browser.get(&link(&new, "Last 24 hours")).await.text().contains("Afternoon"));
    assert!(sign_in(&hub, &colleague).await.get(&target).await.text().contains("your first visit"));
}
