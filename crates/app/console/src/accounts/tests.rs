//! The pages about accounts, without a browser.

use std::sync::Arc;

use axum::http::{Request, StatusCode, header};
use cresset_gateway::accounts::{Account, AccountKind, AssetLists};
use cresset_gateway::fixture::{TestGateway, TestPermission, TestResponse};
use cresset_ui::fixture::{Browser, account};

use crate::fixture;

fn browser(hub: &TestGateway, rights: &[TestPermission]) -> Browser {
    let console = fixture::console(&hub.context);
    Browser::signed_in(console.build_router(), &hub.context, &account(hub, AccountKind::Person, rights))
}

fn named(hub: &TestGateway, name: &str) -> Option<Arc<Account>> {
    hub.context.accounts.snapshot().all().find(|account| account.name == name).cloned()
}

fn between(reply: &TestResponse, start: &str, end: char) -> String {
    reply.text().split_once(start).unwrap().1.split(end).next().unwrap().to_owned()
}

async fn upload(browser: &Browser, table: &str) -> TestResponse {
    let part = |rest: String| format!("--x\r\nContent-Disposition: form-data; name={rest}\r\n");
    let token = part(format!("\"token\"\r\n\r\n{}", browser.token));
    let body = token + &part(format!("\"file\"; filename=\"a.csv\"\r\n\r\n{table}")) + "--x--\r\n";
    let request = Request::post("/accounts/import").header(header::ORIGIN, "https://hub.example");
    browser
        .send(request.header(header::CONTENT_TYPE, "multipart/form-data; boundary=x").body(body.into()).unwrap())
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constituent_is_added_with_its_assets_and_then_changed() {
    let hub = TestGateway::start().await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    let form = |networks| {
        let name = ("name", "<grid>");
        let email = ("email", "soc@grid.example");
        [name, ("organisation", "Grid"), ("rights", "need-to-know"), email, ("networks", networks)]
    };
    let refused = operator.post("/accounts/new", &form("198.51.100.0/24\r\nnonsense")).await;
    assert_eq!(refused.status, StatusCode::UNPROCESSABLE_ENTITY);
    assert!(refused.text().contains("line 2: ") && named(&hub, "<grid>").is_none());

    let key = between(&operator.post("/accounts/new", &form("198.51.100.0/24")).await, r#"<pre id="key">"#, '<');
    let again = operator.post("/accounts/new", &form("198.51.100.0/24")).await;
    assert!(again.text().contains("of this name already"));
    let grid = || named(&hub, "<grid>").unwrap();
    assert_eq!(AssetLists::from_assets(grid().assets.as_deref()).networks, ["198.51.100.0/24"]);
    assert_eq!((grid().need_to_know, grid().email.as_deref()), (true, Some("soc@grid.example")));
    let path = format!("/accounts/{}", grid().id);
    let page = operator.get(&path).await.text();
    assert!(page.contains("198.51.100.0/24") && !page.contains(&key) && !page.contains("<grid>"));
    assert!(operator.post("/accounts", &[("search", "198.51.100.7")]).await.text().contains(&path));
    assert!(!operator.post("/accounts", &[("search", "203.0.113.7")]).await.text().contains(&path));

    operator.post(&path, &[("action", "assets")]).await;
    assert!(
        grid().needs_assets()
            && operator.get(&path).await.text().contains("Without assets, this account sees no victims")
    );
    operator.post(&path, &[("action", "assets"), ("domains", "grid.example")]).await;
    let domains = vec!["grid.example".to_owned()];
    assert_eq!(AssetLists::from_assets(grid().assets.as_deref()), AssetLists { domains, ..AssetLists::default() });
    operator.post(&path, &[("action", "rights"), ("rights", "contributes")]).await;
    assert_eq!((grid().need_to_know, grid().contributes), (false, true));
    let sector = || grid().organisation.sector.map(|sector| sector.name());
    operator.post(&path, &[("action", "sector"), ("sector", "energy")]).await;
    let unknown = operator.post(&path, &[("action", "sector"), ("sector", "piracy")]).await;
    assert_eq!((unknown.status, sector()), (StatusCode::BAD_REQUEST, Some("energy")));
    operator.post(&path, &[("action", "sector"), ("sector", "")]).await;
    assert_eq!(sector(), None);
    assert_ne!(between(&operator.post(&path, &[("action", "key")]).await, r#"<pre id="key">"#, '<'), key);
    operator.post(&path, &[("action", "disable")]).await;
    assert_eq!((grid().keys.len(), grid().is_enabled()), (2, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_gets_a_language_and_a_time_zone_that_exist() {
    let hub = TestGateway::start().await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    operator.post("/accounts/new", &[("name", "grid"), ("organisation", "Grid"), ("language", "de-AT")]).await;
    let chosen = || named(&hub, "grid").map(|grid| (grid.language.clone(), grid.time_zone.clone())).unwrap();
    assert_eq!(chosen(), (Some("de".to_owned()), None));

    let path = format!("/accounts/{}", named(&hub, "grid").unwrap().id);
    let form = |language, zone| [("action", "locale"), ("language", language), ("time_zone", zone)];
    assert!(operator.post(&path, &form("xx", "")).await.text().contains("this hub has de, en, fr"));
    assert!(operator.post(&path, &form("fr", "Paris")).await.text().contains("Unknown time zone"));
    assert_eq!(chosen(), (Some("de".to_owned()), None));
    operator.post(&path, &form("", "europe/paris")).await;
    assert_eq!(chosen(), (None, Some("Europe/Paris".to_owned())));
}

#[tokio::test(flavor = "multi_thread")]
async fn registering_a_product_shows_what_it_matches() {
    let hub = TestGateway::start().await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    hub.publish(cresset_interop::csaf::CSAF_MEDIA_TYPE, include_str!("../../../../../testnet/samples/advisory.json"))
        .await;
    let dry_run = upload(&operator, "organisation,products\nGrid,Example Pump Controler\n").await.text();
    assert!(dry_run.contains("Near names: Example Controls Pump Controller."), "{dry_run}");
    let path = format!("/accounts/{}", account(&hub, AccountKind::Constituent, &[]));
    let saved = operator.post(&path, &[("action", "assets"), ("products", "Pump Controller 4.1")]).await;
    assert!(operator.get(saved.header("location")).await.text().contains("Matches 1 advisory (1 as affected)"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_gains_a_right_or_a_second_person() {
    let hub = TestGateway::start().await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    let analyst = browser(&hub, &[]);
    let path = |kind, rights: &[TestPermission]| format!("/accounts/{}", account(&hub, kind, rights));
    let beyond = [
        path(AccountKind::Person, &[TestPermission::Publishes]),
        path(AccountKind::Organisation, &[TestPermission::Publishes]),
        path(AccountKind::Person, &[TestPermission::Cleared]),
        path(AccountKind::Auditor, &[]),
    ];
    let colleague = path(AccountKind::Person, &[]);
    let served = path(AccountKind::Constituent, &[]);
    let all = || Vec::from_iter(hub.context.accounts.snapshot().all().cloned());
    let before = all();
    let mut replies = Vec::new();
    for path in &beyond {
        for action in ["key", "enable", "rights", "email"] {
            replies.push(operator.post(path, &[("action", action)]).await);
        }
    }
    let new = |kind, right| [("name", "twin"), ("organisation", "CERT"), ("kind", kind), ("rights", right)];
    for form in [new("person", "cleared"), new("person", "publishes"), new("auditor", "contributes")] {
        replies.push(operator.post("/accounts/new", &form).await);
    }
    replies.push(operator.post(&colleague, &[("action", "key")]).await);
    replies.push(operator.post(&colleague, &[("action", "rights"), ("rights", "cleared")]).await);
    replies.push(operator.post(&beyond[3], &[("action", "disable")]).await);
    replies.push(analyst.post("/accounts/new", &new("constituent", "contributes")).await);
    replies.push(analyst.post(&served, &[("action", "disable")]).await);
    replies.push(analyst.post("/accounts/export", &[]).await);
    replies.push(analyst.get(&served).await);
    replies.push(upload(&analyst, "organisation\nGrid\n").await);
    for (number, reply) in replies.iter().enumerate() {
        assert_eq!(reply.status, StatusCode::FORBIDDEN, "request {number}");
    }
    assert_eq!(all(), before);
    assert!(!analyst.get("/accounts").await.text().contains(&served));
    assert!(operator.get(&beyond[0]).await.text().contains("managed only on the command line"));

    browser(&hub, &[TestPermission::Publishes, TestPermission::Cleared])
        .post("/accounts/new", &new("person", "cleared"))
        .await;
    assert!(named(&hub, "twin").is_some_and(|twin| twin.cleared && !twin.publishes));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_has_a_dry_run_and_gives_its_keys_once() {
    let hub = TestGateway::start().await;
    let operator = browser(&hub, &[TestPermission::Publishes]);
    let refused = upload(&operator, "organisation,networks\nGrid,198.51.100.0/24\nPort,nonsense\n").await;
    assert!(refused.status == StatusCode::UNPROCESSABLE_ENTITY && refused.text().contains("Line 3, column 2"));

    let rows = Vec::from_iter((0..60).map(|number| format!("Plant {number:02},plant{number}.example")));
    let dry_run = upload(&operator, &format!("organisation,domains\n{}\n", rows.join("\n"))).await;
    assert!(dry_run.text().contains("Plant 59") && named(&hub, "Plant 00").is_none());
    let ticket = |reply: &TestResponse| between(reply, r#"name="ticket" value=""#, '"');
    let done = operator.post("/accounts/import", &[("action", "import"), ("ticket", &ticket(&dry_run))]).await;
    let done = operator.get(done.header("location")).await;
    assert!(done.text().contains("Imported: 60 new, 0 updated"));

    let download = [("action", "keys")];
    for _double_click in 0..2 {
        assert_eq!(operator.press(&done.text(), "/accounts/import", &download).await.text().lines().count(), 61);
    }
    assert_eq!(operator.post("/accounts/import", &download).await.status, StatusCode::BAD_REQUEST);

    let second = operator.post("/accounts", &[("filter", "constituent"), ("offset", "50")]).await.text();
    assert!(second.contains("51 to 60 of 60") && second.contains("Plant 50") && !second.contains("Plant 49"));
    let exported = operator.post("/accounts/export", &[("search", "plant 07")]).await.text();
    assert!(exported.lines().count() == 2 && exported.contains("plant7.example"), "{exported}");
}
