//! The inbox of a hub to which Estonia sends alerts and cases.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Body;
use axum::http::{Request, StatusCode};
use cresset_alerts::cases::{CaseForm, NoteForm, PublishDraft};
use cresset_alerts::{AlertAuthor, AlertForm, AlertService};
use cresset_control::inbox::WorkQueue;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource};
use cresset_hub::access::{DefaultPap, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::replicate;
use cresset_hub::subject::{GatewayData, SubjectValueMatcher};
use cresset_interop::Formats;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::fixture::{Browser, account, read_redirected_id};
use futures::StreamExt;
use serde_json::{Value, json};

use crate::fixture::{self, console};
use crate::{Console, ConsoleConfig};

struct Bench {
    router: axum::Router,
    queue: Arc<WorkQueue>,
    theirs: Arc<AlertService>,
    estonia: HubServices,
    hub: TestGateway,
}

impl Bench {
    async fn start() -> Self {
        let hub = TestGateway::start().await;
        let estonia = hub.hub.start_peer("EE", Formats::default()).await;
        let context = GatewayContext::new(&estonia, hub.context.accounts.clone(), DefaultPap::default());
        let services = fixture::services(&hub.context);
        let queue = services.work.clone();
        let router = Console::new(&hub.context, &ConsoleConfig::default(), services).unwrap().build_router();
        Self { router, queue, theirs: Arc::new(AlertService::new(&context)), estonia, hub }
    }

    fn person(&self, rights: &[TestPermission]) -> Browser {
        Browser::signed_in(self.router.clone(), &self.hub.context, &account(&self.hub, AccountKind::Person, rights))
    }

    fn deliver(&self) {
        cresset_tasks::block_in_place(|| replicate(&self.estonia, &self.hub.hub.services));
    }

    async fn receive_alert(&self, title: &str, label: &str) -> String {
        let (title, label, to) = (title.to_owned(), label.to_owned(), vec!["AT".to_owned()]);
        let form = AlertForm { title, label, to, severity: "critical".into(), ..AlertForm::default() };
        let id = self.theirs.send(&AlertAuthor::operator(), form).await.unwrap().id;
        self.deliver();
        id
    }

    async fn receive(&self, PublishDraft { document, query }: PublishDraft) -> String {
        let query = PublishQuery { hold_s: Some(0), ..query };
        let published = self.estonia.publisher.publish(Some(1_000), document, query).await.unwrap().objects.remove(0);
        self.deliver();
        published.uuid
    }

    async fn receive_addition(&self, case: &str) {
        let note = NoteForm { about: case.into(), text: "Seen here too".into(), ..NoteForm::default() };
        let draft = self.theirs.draft_note(&self.theirs.reader(&AlertAuthor::operator()), &note).unwrap();
        self.receive(draft).await;
    }

    fn red_reads(&self) -> usize {
        let records = self.hub.context.access.read_access_log(0, 1_000).unwrap();
        records.into_iter().filter_map(|(_, record)| record).filter(|record| record.action == "read").count()
    }
}

/// The count that a page which is loaded now gets.
async fn count(browser: &Browser) -> u64 {
    find_count(browser, |_| true).await
}

/// The first count in the menu's stream that is `wanted`.
async fn find_count(browser: &Browser, wanted: impl Fn(u64) -> bool) -> u64 {
    let response = browser.open(Request::get("/events").body(Body::empty()).unwrap()).await;
    let mut events = response.into_body().into_data_stream();
    loop {
        let text = String::from_utf8_lossy(&events.next().await.unwrap().unwrap()).into_owned();
        let data = text.lines().find_map(|line| line.strip_prefix("data:")).unwrap();
        let count = serde_json::from_str::<Value>(data).unwrap()["new"].as_u64().unwrap();
        if wanted(count) {
            return count;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alert_counts_until_it_is_acknowledged_and_then_stays_with_its_owner() {
    let bench = Bench::start().await;
    let (first, next, analyst) = (bench.person(&[Publishes]), bench.person(&[Publishes]), bench.person(&[]));
    assert_eq!(count(&first).await, 0);
    let id = bench.receive_alert("Wiper", "green").await;
    let (page, item) = (format!("/alerts/{id}"), format!("/inbox/alert-{id}"));
    bench.hub.hub.pass(60);
    first.get(&page).await;
    assert_eq!(count(&first).await, 1);
    assert!(first.post(&item, &[("action", "done")]).await.text().contains("still waits"));

    let acknowledged = first.post(&format!("{page}/acknowledge"), &[("from", "inbox")]).await;
    assert!(acknowledged.header("location").starts_with("/inbox?"));
    assert!(first.get(acknowledged.header("location")).await.text().contains("<b>Acknowledged</b>"));
    let note = [("action", "note"), ("note", "Call <Anna> at anna@cert.example"), ("back", "item")];
    assert_eq!(analyst.post(&item, &note).await.status, StatusCode::FORBIDDEN);
    assert_eq!(first.post(&item, &note).await.header("location"), page);
    assert_eq!(count(&next).await, 0);
    let inbox = next.get("/inbox").await.text();
    assert!(["In hand", "Wiper", "Owner:", "Call &#60;Anna&#62;"].iter().all(|text| inbox.contains(text)), "{inbox}");
    let shown = next.get(&page).await.text();
    assert!(
        shown.contains("</time> by ") && shown.contains("Take over") && shown.contains("Call &#60;Anna"),
        "{shown}"
    );

    let long = "x".repeat(2_001);
    let refused = next.post(&item, &[("action", "note"), ("note", &long)]).await;
    assert!(refused.status == StatusCode::UNPROCESSABLE_ENTITY && refused.text().contains(&long));
    next.post(&item, &[("action", "done")]).await;
    assert!(next.get("/inbox").await.text().contains("Nothing is waiting"));

    let needle = SubjectValueMatcher::new("anna@cert.example").unwrap();
    bench.queue.store.search_and_erase_selected(&needle, &mut |_| Ok(true)).unwrap();
    assert!(!next.get(&page).await.text().contains("anna@"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_on_a_red_item_opens_on_request_and_is_absent_for_others() {
    let bench = Bench::start().await;
    let (cleared, other) = (bench.person(&[Publishes, Cleared]), bench.person(&[Publishes]));
    let form = [("title", "Named victim"), ("severity", "high"), ("label", "red"), ("to", "LU")];
    let id = &read_redirected_id(&cleared.post("/alerts/new", &form).await);
    let item = format!("/inbox/alert-{id}");
    let before = other.get("/inbox").await.text();
    assert!(cleared.post(&item, &[("action", "note"), ("note", "The plant")]).await.status.is_redirection());

    let reads = bench.red_reads();
    for path in ["/inbox", &item, &format!("{item}?open=yes"), &format!("/alerts/{id}")] {
        let page = cleared.get(path).await.text();
        assert!(page.contains("TLP:RED alert") && !page.contains("The plant") && !page.contains("Named"), "{path}");
    }
    assert_eq!(bench.red_reads(), reads);
    assert!(cleared.post(&item, &[("open", "yes")]).await.text().contains("The plant"));
    assert_eq!(bench.red_reads(), reads + 1);

    assert_eq!(other.get("/inbox").await.text(), before);
    for form in [("open", "yes"), ("action", "take")] {
        assert_eq!(other.post(&item, &[form]).await.status, StatusCode::NOT_FOUND);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hubs_case_is_listed_until_each_person_has_read_it() {
    let bench = Bench::start().await;
    let (first, second) = (bench.person(&[]), bench.person(&[]));
    assert_eq!(count(&first).await, 0);
    let form = CaseForm { title: "Heron".into(), label: "green".into(), to: vec!["AT".into()], ..CaseForm::default() };
    let case = bench.receive(bench.theirs.draft_case(&form).unwrap()).await;
    let inbox = first.get("/inbox").await.text();
    assert!(inbox.contains("Heron") && inbox.contains("Estonia has opened"), "{inbox}");

    assert_eq!(count(&first).await, 1);
    first.get(&format!("/cases/{case}")).await;
    assert_eq!((count(&first).await, count(&second).await), (0, 1));

    // The clock stands still, so this addition is as old as what was read.
    bench.receive_addition(&case).await;
    assert!(first.get("/inbox").await.text().contains("Estonia has added"));
    first.post(&format!("/inbox/case-{case}"), &[("action", "read")]).await;
    assert_eq!((count(&first).await, count(&second).await), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_on_a_report_of_a_case_is_news_of_that_case() {
    let bench = Bench::start().await;
    let person = bench.person(&[]);
    let form = CaseForm { title: "Heron".into(), label: "green".into(), to: vec!["AT".into()], ..CaseForm::default() };
    let case = bench.receive(bench.theirs.draft_case(&form).unwrap()).await;
    let event = serde_json::json!({ "Event": {
        "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Report", "timestamp": "1790000000", "distribution": "3",
        "Tag": [{ "name": "tlp:green" }],
    }});
    let report = bench.receive(PublishDraft { document: event.to_string().into(), query: Default::default() }).await;
    let addition = NoteForm { about: case.clone(), object: report.clone(), ..NoteForm::default() };
    bench.receive(bench.theirs.draft_note(&bench.theirs.reader(&AlertAuthor::operator()), &addition).unwrap()).await;
    person.get(&format!("/cases/{case}")).await;
    assert_eq!(count(&person).await, 0);

    bench.receive_addition(&report).await;
    assert_eq!(count(&person).await, 1);
    assert!(person.get("/inbox").await.text().contains("Estonia has added"));
}

/// One item while its version is 0. It counts how often it is listed.
#[derive(Default)]
struct Scripted {
    version: AtomicU64,
    lists: AtomicU64,
}

impl WorkSource for Scripted {
    fn prefixes(&self) -> &'static [&'static str] {
        &["test"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        self.lists.fetch_add(1, Ordering::SeqCst);
        let item = WorkItem::new(WorkKind::Review, "test-1".into(), Tlp::Green, 0);
        Ok(Vec::from_iter((self.version()? == 0).then_some(item)))
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(self.version.load(Ordering::SeqCst))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_lists_nothing_until_a_change_and_a_note_ends_a_day_after_its_item() {
    let hub = TestGateway::start().await;
    let source = Arc::new(Scripted::default());
    let mut services = fixture::services(&hub.context);
    services.work = Arc::new(WorkQueue::new(&hub.context, vec![source.clone()]));
    let queue = services.work.clone();
    let router = Console::new(&hub.context, &ConsoleConfig::default(), services).unwrap().build_router();
    let browser = Browser::signed_in(router, &hub.context, &account(&hub, AccountKind::Person, &[Publishes]));
    assert_eq!([count(&browser).await, count(&browser).await, source.lists.load(Ordering::SeqCst)], [1, 1, 1]);

    browser.post("/inbox/test-1", &[("action", "note"), ("note", "Ask anna@cert.example")]).await;
    let is_stored = || {
        let mut is_found = false;
        let needle = SubjectValueMatcher::new("anna@cert.example").unwrap();
        let mut visit = |_| {
            is_found = true;
            Ok(false)
        };
        queue.store.search_and_erase_selected(&needle, &mut visit).unwrap();
        is_found
    };
    source.version.store(1, Ordering::SeqCst);
    assert_eq!((count(&browser).await, browser.get("/inbox/test-1").await.status), (0, StatusCode::NOT_FOUND));
    queue.sweep().unwrap();
    assert!(is_stored());
    hub.hub.pass(86_400);
    queue.sweep().unwrap();
    assert!(!is_stored());
}

/// Its version is its newest item, and only that and the one before are open. It counts how often it is listed.
#[derive(Default)]
struct Rolling {
    newest: AtomicU64,
    lists: AtomicU64,
}

impl WorkSource for Rolling {
    fn prefixes(&self) -> &'static [&'static str] {
        &["test"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        self.lists.fetch_add(1, Ordering::SeqCst);
        Ok(vec![WorkItem::new(WorkKind::Review, "test-0".into(), Tlp::Green, 0)])
    }

    fn find_work(&self, _: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        let is_open = id["test-".len()..].parse::<u64>().unwrap() + 1 >= self.version()?;
        Ok(is_open.then(|| WorkItem::new(WorkKind::Review, id.into(), Tlp::Green, 0)))
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(self.newest.load(Ordering::SeqCst))
    }

    fn find_ids_changed_since(&self, version: u64) -> Result<Option<BTreeSet<String>>, ServiceError> {
        Ok(Some((version.saturating_sub(1)..=self.version()?).map(|number| format!("test-{number}")).collect()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_follows_named_changes_without_a_list() {
    let hub = TestGateway::start().await;
    let source = Arc::new(Rolling::default());
    let mut services = fixture::services(&hub.context);
    services.work = Arc::new(WorkQueue::new(&hub.context, vec![source.clone()]));
    let router = Console::new(&hub.context, &ConsoleConfig::default(), services).unwrap().build_router();
    let browser = Browser::signed_in(router, &hub.context, &account(&hub, AccountKind::Person, &[]));

    for (newest, open) in [(0, 1), (1, 2), (2, 2), (9, 2)] {
        source.newest.store(newest, Ordering::SeqCst);
        assert_eq!(count(&browser).await, open, "with item {newest}");
    }
    assert_eq!(source.lists.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_who_only_reads_watches_an_actor_and_gets_its_new_reports() {
    let hub = TestGateway::start().await;
    let person = account(&hub, AccountKind::Person, &[]);
    let browser = Browser::signed_in(console(&hub.context).build_router(), &hub.context, &person);
    assert!(browser.post("/search/saved", &[("topics", "actor:Velvet Heron")]).await.status.is_redirection());
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "<b>Second wave",
        "Tag": [{ "name": "tlp:green" }, { "name": r#"misp-galaxy:threat-actor="Velvet Heron""# }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let html = browser.get("/inbox").await.text();
    assert!(html.contains("Second wave") && !html.contains("<b>Second") && !html.contains("Nothing is waiting"));
    assert_eq!(find_count(&browser, |count| count > 0).await, 1);

    let after = |start: &str| html.split(start).nth(1).unwrap().split('"').next().unwrap();
    let read = format!("/search/saved/{}", after(r#"action="/search/saved/"#));
    browser.post(&read, &[("up_to", after(r#"name="up_to" value=""#))]).await;
    let emptied = browser.get("/inbox").await.text();
    assert!(!emptied.contains("Second wave") && emptied.contains("actor:Velvet Heron"));
    browser.post(&read.replace("/read", "/delete"), &[]).await;
    assert!(!browser.get("/inbox").await.text().contains("Velvet Heron"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_red_hit_is_announced_without_its_title() {
    let hub = TestGateway::start().await;
    let person = account(&hub, AccountKind::Person, &[TestPermission::Cleared]);
    let browser = Browser::signed_in(console(&hub.context).build_router(), &hub.context, &person);
    browser.post("/search/saved", &[("text", "heron"), ("red", "yes")]).await;
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "Heron at the plant", "Tag": [{ "name": "tlp:red" }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let html = browser.get("/inbox").await.text();
    assert!(html.contains("Opens on request") && !html.contains("the plant"));
}
