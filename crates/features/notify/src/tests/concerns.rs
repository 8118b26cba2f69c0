//! Digests for constituents.

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission;
use cresset_hub::state::orders::OperatorDecision;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_test_support::smtp::{NEEDS, SmtpServer};
use cresset_ui::fixture::Browser;
use serde_json::json;

use super::*;

/// Creates a constituent and returns its account id.
fn constituent(hub: &TestGateway, name: &str, rights: &[TestPermission]) -> String {
    hub.account_of(name, AccountKind::Constituent, rights);
    hub.set_assets(name, &[&format!("{name}.example")]);
    let id = hub.context.accounts.snapshot().all().find(|account| account.organisation.name == name).unwrap().id;
    hub.context.accounts.update_account(&id, |account| account.email = Some(format!("soc@{name}.example"))).unwrap();
    id.to_string()
}

async fn publish(hub: &TestGateway, (number, version): (u8, u64), label: &str, domains: &[&str]) {
    // Without the tag, a constituent's name would wait for a role.
    let role = json!([{ "name": "cresset:identifier=\"attacker\"" }]);
    let attributes =
        Vec::from_iter(domains.iter().map(|domain| json!({ "type": "domain", "value": domain, "Tag": role })));
    let event = json!({ "Event": {
        "uuid": format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}"), "info": format!("Report {number}"),
        "timestamp": (1_790_000_000 + version).to_string(), "distribution": "3",
        "Tag": [{ "name": format!("tlp:{label}") }], "Attribute": attributes,
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_constituent_is_mailed_its_own_news_once() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = SmtpServer::start(&directory.path().join("smtp"), "tls") else {
        return cresset_test_support::report_skip_or_panic("smtp", NEEDS);
    };
    let hub = TestGateway::start().await;
    constituent(&hub, "grid", &[TestPermission::NeedToKnow]);
    constituent(&hub, "rail", &[]);
    let settings = format!(
        "[[notify]]\nname = 'all'\nsubscribe = ['concerns']\nto = ['duty@cert.example']\n{}",
        server.format_notification_config()
    );
    let mails = async |count: usize| {
        let mut mails = eventually(|| Some(server.read_received_messages()).filter(|mails| mails.len() >= count)).await;
        mails.sort_by_key(|mail| mail["to"][0].to_string());
        mails
    };
    let running = Running::start(&hub.context, &settings);
    publish(&hub, (1, 0), "green", &["vpn.grid.example", "www.rail.example"]).await;
    let first = mails(2).await;
    assert_eq!(first[0]["headers"]["subject"], "[TLP:GREEN] A report concerns your organisation: grid");
    assert_eq!(
        (&first[0]["to"], &first[0]["headers"]["to"]),
        (&json!(["soc@grid.example"]), &json!("soc@grid.example"))
    );
    let body = first[0]["body"].as_str().unwrap();
    assert!(body.contains("vpn[.]grid[.]example is listed") && !body.contains("rail"), "{body}");
    running.until(|target| target.backlog == 0).await;
    running.stop().await;

    publish(&hub, (1, 1), "green", &["vpn.grid.example", "www.rail.example", "other.example"]).await;
    publish(&hub, (2, 0), "amber", &["secret.grid.example", "secret.rail.example"]).await;
    publish(&hub, (3, 0), "red", &["red.grid.example"]).await;
    publish(&hub, (4, 0), "green", &["mail.grid.example"]).await;
    let running = Running::start(&hub.context, &settings);
    hub.hub.pass(3_600);
    mails(3).await;
    running.until(|target| target.backlog == 0).await;
    running.stop().await;
    let all = mails(3).await;
    let body = all[1]["body"].as_str().unwrap();
    assert!(all.len() == 3 && body.contains("2 reports concern") && body.contains("mail[.]grid"), "{all:?}");
    assert!(body.contains("(TLP:AMBER): this channel does not carry") && !body.contains("secret"), "{body}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_newly_listed_vulnerability_of_a_product_is_news() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let grid = constituent(&hub, "grid", &[]);
    hub.set_assets("grid", &["grid.example", "Acme WallOS"]);
    let settings = receiver.channel("grid", &format!("subscribe = ['concerns']\naccount = '{grid}'"));
    let running = Running::start(&hub.context, &settings);
    publish(&hub, (1, 0), "green", &["vpn.grid.example"]).await;
    receiver.accepted(1).await;
    let today = cresset_analysis::exploited::Day::from_unix_seconds(hub.context.hub.now()).to_string();
    let entry =
        |cve: &str, day: &str| json!({ "cveID": cve, "vendorProject": "Acme", "product": "WallOS", "dateAdded": day });
    let entries = [entry("CVE-2020-1000", "2021-11-03"), entry("CVE-2026-1001", &today)];
    let list = json!({ "catalogVersion": "1", "count": 2, "vulnerabilities": entries }).to_string();
    cresset_analysis::exploited::ExploitedListStore::new(&hub.context).import(list.as_bytes(), false).unwrap();
    hub.hub.pass(3_600);
    let body = receiver.accepted(2).await.remove(1);
    let named = &body["cresset"]["content"]["exploited"][0]["reason"]["vulnerabilities"];
    assert_eq!(named, &json!([{ "id": "CVE-2026-1001", "exploited": true }]));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contact_address_with_an_accent_holds_up_no_other_digest() {
    let directory = tempfile::tempdir().unwrap();
    let Some(server) = SmtpServer::start(&directory.path().join("smtp"), "tls") else {
        return cresset_test_support::report_skip_or_panic("smtp", NEEDS);
    };
    let hub = TestGateway::start().await;
    let town = cresset_hub::access::AccountId::parse(&constituent(&hub, "town", &[])).unwrap();
    hub.context.accounts.update_account(&town, |account| account.email = Some("sécurité@town.example".into())).unwrap();
    constituent(&hub, "rail", &[]);
    let settings = format!(
        "[[notify]]\nname = 'all'\nsubscribe = ['concerns']\nto = ['duty@cert.example']\n{}",
        server.format_notification_config()
    );
    let running = Running::start(&hub.context, &settings);
    publish(&hub, (1, 0), "green", &["www.town.example"]).await;
    let error = running.until(|target| target.error.is_some()).await.error.unwrap().to_string();
    assert!(error.contains("sécurité@town.example"), "{error}");

    publish(&hub, (2, 0), "green", &["www.rail.example"]).await;
    hub.hub.pass(3_600);
    assert_eq!(eventually(|| server.read_received_messages().pop()).await["to"], json!(["soc@rail.example"]));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_gets_the_digests_of_one_account() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let grid = constituent(&hub, "grid", &[]);
    let _ = constituent(&hub, "rail", &[]);
    let channel = |keys: &str| receiver.channel("grid", keys);
    let running = Running::start(&hub.context, &channel(&format!("subscribe = ['concerns']\naccount = '{grid}'")));
    publish(&hub, (1, 0), "green", &["www.rail.example"]).await;
    publish(&hub, (2, 0), "green", &["vpn.grid.example", "www.rail.example"]).await;
    let body = receiver.accepted(1).await.remove(0);
    let items = &body["cresset"]["content"]["items"];
    assert_eq!((items.as_array().unwrap().len(), &items[0]["reasons"][0]["value"]), (1, &json!("vpn.grid.example")));
    assert!(!body.to_string().contains("rail"), "{body}");
    running.stop().await;

    for (keys, reason) in [
        ("subscribe = ['concerns']".to_owned(), "a webhook is for one constituent"),
        ("subscribe = ['concerns']\naccount = 'grid'".to_owned(), "use the id"),
        (format!("subscribe = ['concerns', 'alerts']\naccount = '{grid}'"), "a channel of its own"),
        (format!("account = '{grid}'"), "applies to `concerns` only"),
        (format!("subscribe = ['concerns']\naccount = '{grid}'\ndigest = 'often'"), "`digest`"),
    ] {
        let error = parse(&channel(&keys)).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_wait_during_an_emergency_stop() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let grid = constituent(&hub, "grid", &[]);
    let settings = receiver.channel("grid", &format!("subscribe = ['concerns']\naccount = '{grid}'"));
    let membership = &hub.hub.services.log.membership;
    let at = hub.context.hub.now();
    let set_stop = |order: Option<OperatorDecision>| {
        cresset_tasks::block_in_place(|| membership.update_restrictions(at, |brake| brake.releases = order)).unwrap();
    };
    receiver.respond(503);
    let running = Running::start(&hub.context, &settings);
    publish(&hub, (1, 0), "green", &["vpn.grid.example"]).await;
    running.until(|target| target.backlog == 1 && target.error.is_some()).await;
    running.stop().await;

    set_stop(Some(OperatorDecision { uid: 1_000, at, reason: "wrong marking".into() }));
    receiver.respond(200);
    let running = Running::start(&hub.context, &settings);
    let is_stopped = |target: &TargetStatus| target.error.as_ref().is_some_and(|it| it.to_string().contains("stopped"));
    assert_eq!(running.until(is_stopped).await.backlog, 1);
    running.stop().await;
    assert!(receiver.accepted(0).await.is_empty());

    set_stop(None);
    let running = Running::start(&hub.context, &settings);
    assert!(receiver.accepted(1).await[0].to_string().contains("vpn.grid.example"));
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warning_is_passed_on_once_and_counts_as_sent_only_when_a_server_has_it() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let grid = constituent(&hub, "grid", &[TestPermission::NeedToKnow]);
    let rail = constituent(&hub, "rail", &[]);
    let id = cresset_hub::access::AccountId::parse(&grid).unwrap();
    hub.context.accounts.update_account(&id, |account| account.language = Some("fr".to_owned())).unwrap();
    publish(&hub, (1, 0), "amber", &["secret.grid.example", "secret.rail.example"]).await;

    let channel = |name: &str, id: &str| receiver.channel(name, &format!("subscribe = ['concerns']\naccount = '{id}'"));
    let settings = channel("grid", &grid) + &channel("rail", &rail);
    receiver.respond(503);
    let running = Running::start(&hub.context, &settings);
    let related = vec!["0b1c2d3e-0000-4000-8000-000000000001".to_owned()];
    let warning = running.send(AlertForm { related, ..alert("Wiper", "green") }).await;
    let path = format!("/alerts/{}/pass-on", warning.hyphenated());

    let analyst = Browser::for_feature(&hub, running.notifier.clone(), &[]);
    assert_eq!(analyst.post(&path, &[]).await.status, StatusCode::FORBIDDEN);
    let operator = Browser::for_feature(&hub, running.notifier.clone(), &[TestPermission::Publishes]);
    let page = operator.get(&path).await.text();
    assert!(["Not sent", "May not read it", "Pass on to 1 account"].iter().all(|text| page.contains(text)), "{page}");

    operator.post(&path, &[]).await;
    operator.post(&path, &[]).await;
    assert_eq!(running.until(|target| target.error.is_some()).await.backlog, 1);
    let page = operator.get(&path).await.text();
    assert!(page.contains("Queued") && !page.contains("The server accepted it"), "{page}");
    assert!(page.contains("grid</a> cannot send.") && page.contains("503"), "{page}");
    running.stop().await;

    receiver.respond(200);
    let running = Running::start(&hub.context, &settings);
    running.until(|target| target.backlog == 0).await;
    let bodies = receiver.accepted(1).await;
    assert!(bodies.len() == 1 && !bodies[0].to_string().contains("secret"), "{bodies:?}");
    let expected = ["Une alerte concerne votre organisation", "Wiper", "ce canal ne transmet pas", "modèle de langue"];
    assert!(expected.iter().all(|part| text(&bodies[0]).contains(part)), "{bodies:?}");
    assert!(text(&bodies[0]).contains("https://hub.example/feeds/mine/page?object="), "{bodies:?}");
    running.until(|target| target.error.is_none()).await;
    let operator = Browser::for_feature(&hub, running.notifier.clone(), &[TestPermission::Publishes]);
    let page = operator.get(&path).await.text();
    assert!(page.contains("The server accepted it") && !page.contains("cannot send."), "{page}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_all_clear_goes_to_those_who_were_told_and_the_list_stays() {
    let hub = TestGateway::start().await;
    let receiver = Receiver::start();
    let [grid, rail] = ["grid", "rail"].map(|name| constituent(&hub, name, &[]));
    let join_sector = |id: &str| {
        let id = cresset_hub::access::AccountId::parse(id).unwrap();
        let sector = cresset_policy::input::Sector::from_name("energy");
        hub.context.accounts.update_account(&id, |account| account.organisation.sector = sector).unwrap();
    };
    let channel = |name: &str, id: &str| receiver.channel(name, &format!("subscribe = ['concerns']\naccount = '{id}'"));
    let running = Running::start(&hub.context, &(channel("grid", &grid) + &channel("rail", &rail)));
    let operator = Browser::for_feature(&hub, running.notifier.clone(), &[TestPermission::Publishes]);

    join_sector(&grid);
    let warning = running.send(AlertForm { sectors: vec!["energy".into()], ..alert("Wiper", "green") }).await;
    let path = format!("/alerts/{}/pass-on", warning.hyphenated());
    operator.post(&path, &[]).await;
    receiver.accepted(1).await;

    join_sector(&rail);
    let author = cresset_alerts::AlertAuthor::operator();
    running.notifier.alerts.send_all_clear(&author, warning, "It was a drill".into()).await.unwrap();
    let bodies = receiver.accepted(2).await;
    let all_clear = text(&bodies[1]);
    assert!(all_clear.contains("All clear") && all_clear.contains("It was a drill"), "{all_clear}");
    assert!(!all_clear.contains("What to do"), "{all_clear}");

    running.until(|target| target.backlog == 0).await;
    let page = operator.get(&path).await.text();
    assert!(page.contains("The server accepted it") && page.contains("Not sent"), "{page}");
    assert!(!page.contains("Pass on to 1"), "{page}");
    running.stop().await;
}
