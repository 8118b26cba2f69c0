//! Console tests on a full node: permissions, and that nothing reveals hidden objects.

mod activity;
mod browser;
mod connections;
mod inbox;
mod lists;
mod objects;
mod provider;
mod roles;
mod subjects;
mod warnings;
mod writing;

use axum::http::StatusCode;
use cresset_control::policy::AdoptPolicyRequest;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestPermission::{Cleared, Publishes};
use cresset_hub::publish::request::PublishQuery;
use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use serde_json::json;

use self::browser::{Bench, OPERATOR};

const FOUR_EYES: &str = r#"@id("four-eyes") @except("stricter") @words("TLP:GREEN leaves with a second person only") @obligation("second-person")
    permit (principal is Hub, action == Action::"oblige", resource) when { resource.tlp == "GREEN" };"#;

const APPROVE: [(&str, &str); 2] = [("action", "approve"), ("reason", "checked")];

fn uuid(number: u8) -> String {
    format!("5f1c2d8e-0d3c-4a3d-9f5e-0000000000{number:02x}")
}

/// An event with one domain for each further label.
fn event(number: u8, tlp: &str, attributes: &[&str]) -> String {
    let tags = |tlp: &str| if tlp.is_empty() { json!([]) } else { json!([{ "name": format!("tlp:{tlp}") }]) };
    let attribute = |(at, tlp): (usize, &&str)| {
        json!({
            "uuid": format!("5f1c2d8e-0d3c-4a3d-9f5e-00000001{number:02x}{at:02x}"), "type": "domain",
            "category": "Network activity", "value": format!("host{number}-{at}.example.org"), "Tag": tags(tlp),
        })
    };
    json!({ "Event": {
        "uuid": uuid(number), "info": format!("Campaign <{number}>"), "timestamp": "1790000000", "distribution": "3",
        "Tag": tags(tlp), "Attribute": attributes.iter().enumerate().map(attribute).collect::<Vec<_>>(),
    }})
    .to_string()
}

/// Each form has a random one.
fn remove_one_use_tokens(page: &str) -> String {
    let mut parts = page.split(r#"name="once" value=""#);
    parts.next().into_iter().chain(parts.map(|part| part.split_once('"').unwrap().1)).collect()
}

impl Bench {
    async fn publish(&self, event: String, hold_s: u64) {
        let query = PublishQuery { to: Some("LU".into()), hold_s: Some(hold_s), ..PublishQuery::default() };
        self.hub.node.control.publishing.publish(OPERATOR, event.into_bytes(), query).await.unwrap();
    }

    async fn require_second_person(&self) {
        let name = "national".into();
        let policies = FOUR_EYES.into();
        let reason = "the act".into();
        let request = AdoptPolicyRequest { name, version: None, policies, reason };
        self.hub.node.control.policies.adopt_policy(OPERATOR, request).await.unwrap();
    }

    /// Submits a contribution, and returns the path of its page.
    fn contribute(&self, number: u8, tlp: &str) -> String {
        let object = ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
        let version = ObjectVersion(1_790_000_000);
        let media_type = self.hub.node.services.publisher.find_format(None).media_type();
        let by = self.account(AccountKind::Constituent, &[]);
        let new = by.describe_contribution(media_type, (object, version), "Submitted".into());
        let id =
            self.hub.node.services.publisher.submit_contribution(new, event(number, tlp, &[""]).as_bytes()).unwrap();
        format!("/release/contributions/{id}")
    }

    /// The decision record of a stored object.
    fn record(&self, number: u8) -> Option<ReleaseAudit> {
        let services = &self.hub.node.services;
        let uuid = ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
        let object = services.catalog.current_version(&uuid).unwrap().live()?.object;
        let part = services.store.logs.audit_part(&object.log, object.index).unwrap()?;
        Some(ReleaseAudit::from_bytes(&part.audit).unwrap())
    }

    /// Whether another hub got the current version of an object.
    fn is_shared(&self, number: u8) -> bool {
        let uuid = ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
        self.context.withdrawals.preview_withdrawal(&uuid).is_ok_and(|outcome| !outcome.hubs.is_empty())
    }

    /// The pages of the items in the waiting room, oldest first.
    fn waiting(&self) -> Vec<String> {
        let entries = self.context.publisher.review().list_waiting().unwrap();
        entries.iter().map(|(number, _)| format!("/release/reviews/{}", number.0)).collect()
    }

    fn red_reads(&self) -> usize {
        let records = self.context.access.read_access_log(0, 1_000).unwrap();
        records.into_iter().filter_map(|(_, record)| record).filter(|record| record.action == "read").count()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hidden_objects_change_no_page() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let cleared = bench.person(&[Publishes, Cleared]).await;
    bench.publish(event(1, "green", &["", "red"]), 0).await;
    let contribution = bench.contribute(5, "red");
    // This one is kept, and so found. Its review has a TLP:RED part.
    bench.publish(event(6, "", &["", "red"]).replace(r#""distribution":"3""#, r#""distribution":"0""#), 0).await;
    let pages = async || {
        let mut pages =
            vec![operator.post("/search", &[("values", "*.example.org\nhost2-0.example.org"), ("red", "yes")]).await];
        let objects = [1, 2].map(|number| format!("/objects/{}", uuid(number)));
        let withdrawal = format!("/withdrawals/{}", uuid(3));
        for path in ["/search", "/release", "/inbox", "/withdrawals", &objects[0], &objects[1], &withdrawal] {
            pages.push(operator.get(path).await);
        }
        pages.into_iter().map(|page| (page.status, remove_one_use_tokens(&page.text()))).collect::<Vec<_>>()
    };
    let before = pages().await;
    assert!(before[5].1.contains("host1-0[.]example[.]org") && !before[5].1.contains("host1-1"));
    assert!(before[3].1.contains("Nothing is waiting"));

    for (number, hold_s) in [(2, 0), (3, 0), (4, 600)] {
        bench.publish(event(number, "red", &[""]), hold_s).await;
    }
    let order = [("object", &*uuid(3)), ("class", "error"), ("reason", "wrong host")];
    assert_eq!(cleared.post("/withdrawals", &order).await.status, StatusCode::SEE_OTHER);
    let plan = cleared.submit("/release", &[("text", &event(7, "red", &[""]))]).await;
    assert_eq!(pages().await, before);
    assert_eq!(cleared.get("/inbox").await.text().matches(r#"<a href="/release/"#).count(), 3);

    for path in [&plan, &contribution] {
        assert_eq!(operator.get(path).await.status, StatusCode::NOT_FOUND);
        let reject = [("action", "reject"), ("reason", "no"), ("open", "yes")];
        assert_eq!(operator.post(path, &reject).await.status, StatusCode::NOT_FOUND);
    }
    let order = [("object", &*uuid(2)), ("class", "error"), ("reason", "guessing")];
    assert!(operator.post("/withdrawals", &order).await.text().contains("no such object"));
    // A new version would drop the attribute that the operator cannot see.
    let replacement = event(1, "green", &[""]).replace("1790000000", "1790000009");
    assert!(operator.post("/release", &[("text", &replacement)]).await.text().contains("cannot release an object"));
    assert_eq!(bench.red_reads(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn red_opens_only_on_request_and_into_the_reading_log() {
    let bench = Bench::start().await;
    let person = bench.person(&[Cleared]).await;
    let auditor = bench.sign_in(AccountKind::Auditor, &[]).await;
    bench.publish(event(1, "red", &[""]), 0).await;
    let object = format!("/objects/{}", uuid(1));
    let contribution = bench.contribute(2, "red");
    for path in ["/search", "/inbox", &object, &format!("{object}?open=yes"), &format!("{contribution}?open=yes")] {
        let page = person.get(path).await.text();
        assert!(page.contains("Opens on request") && !page.contains("Campaign") && !page.contains("host"), "{path}");
    }
    let search = person.get(&person.submit("/search", &[("values", "host1-0[.]example.org")]).await).await.text();
    assert!(search.contains("0 of 1 value") && search.contains("except TLP:RED"));
    assert_eq!(bench.red_reads(), 0);

    assert!(person.post(&object, &[]).await.text().contains("host1-0[.]example[.]org"));
    assert!(person.post(&contribution, &[("open", "yes")]).await.text().contains("host2-0[.]example[.]org"));
    let search = person.follow("/search", &[("values", "host1-0[.]example.org"), ("red", "yes")]).await;
    assert!(search.contains("1 of 1 value"));
    assert_eq!(bench.red_reads(), 3);
    let log = auditor.get("/log/access").await.text();
    assert!(log.matches("<td>Read</td>").count() == 3 && !log.contains(&uuid(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_operators_act_and_auditors_see_the_log_alone() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let analyst = bench.person(&[]).await;
    bench.publish(event(1, "green", &[""]), 0).await;
    let plan = operator.submit("/release", &[("text", &event(2, "green", &[""]))]).await;
    let contribution = bench.contribute(3, "green");
    let forms: [(&str, &[(&str, &str)]); 6] = [
        ("/release", &[("text", "192.0.2.1")]),
        ("/withdrawals", &[("object", &uuid(1)), ("class", "error"), ("reason", "no")]),
        (&plan, &[("action", "release")]),
        (&plan, &[("action", "reject")]),
        (&contribution, &[("action", "approve"), ("reason", "yes")]),
        ("/inbox", &[("action", "approve"), ("cause", "contribution"), ("up_to", "99"), ("reason", "yes")]),
    ];
    let auditor = bench.sign_in(AccountKind::Auditor, &[]).await;
    for (path, form) in forms {
        assert_eq!(analyst.post(path, form).await.status, StatusCode::FORBIDDEN, "{path}");
        assert_eq!(auditor.post(path, form).await.status, StatusCode::FORBIDDEN, "{path}");
    }
    let object = format!("/objects/{}", uuid(1));
    for path in [
        "/search",
        &object,
        "/release",
        &contribution,
        "/withdrawals",
        "/consortium",
        "/health",
        "/connections",
        "/policy",
        "/sites",
        "/transfers",
    ] {
        assert_eq!(analyst.get(path).await.status, StatusCode::OK, "{path}");
        assert_eq!(auditor.get(path).await.status, StatusCode::FORBIDDEN, "{path}");
    }
    assert_eq!(operator.get("/log/access").await.status, StatusCode::FORBIDDEN);
    assert!(bench.record(1).is_some() && bench.record(2).is_none() && bench.record(3).is_none());

    let leaf = auditor.get("/log?leaf=0").await.text();
    assert!(leaf.contains("No leaf is confirmed yet.") && leaf.contains("2 of 2"), "{leaf}");
    let hash = leaf.split(r#"<dt>Hash</dt><dd class="mono">"#).nth(1).unwrap().split('<').next().unwrap();
    assert!(auditor.get(&format!("/log?leaf={hash}")).await.text().contains("<h2>Leaf 0</h2>"));
    assert!(auditor.get("/log/proof?leaf=0").await.text().contains("index 0"));
    for wrong in ["99999", "%3Cb%3E"] {
        assert_eq!(auditor.get(&format!("/log?leaf={wrong}")).await.status, StatusCode::UNPROCESSABLE_ENTITY);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_page_names_the_setting_if_pap_empties_the_block_lists() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    assert!(!operator.get("/health").await.text().contains("[national.default_pap]"));
    let mut without_pap: serde_json::Value = serde_json::from_str(&event(1, "green", &[""])).unwrap();
    without_pap["Event"]["Attribute"][0]["to_ids"] = json!(true);
    without_pap["Event"]["Attribute"][0]["value"] = json!("passive.example");
    bench.publish(without_pap.to_string(), 0).await;
    let page = operator.get("/health").await.text();
    assert!(page.contains("are in no block list") && page.contains("[national.default_pap]"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_person_is_somebody_else_and_stands_in_the_record() {
    let bench = Bench::start().await;
    bench.require_second_person().await;
    let first = bench.sign_in_by_link_of(1_001, AccountKind::Person, &[Publishes]).await;
    let second = bench.sign_in_by_link_of(1_002, AccountKind::Person, &[Publishes]).await;
    let contribution = bench.contribute(2, "green");
    let plan = first.submit("/release", &[("text", &event(1, "green", &[""]))]).await;
    assert!(first.get(&plan).await.text().contains("TLP:GREEN leaves with a second person only"));
    assert_eq!(second.get(&plan).await.status, StatusCode::NOT_FOUND);
    assert!(first.follow(&plan, &[("action", "release")]).await.contains("second-person:four-eyes"));
    assert!(first.follow(&contribution, &APPROVE).await.contains("1 waiting"));

    for (number, item) in [1, 2].into_iter().zip(bench.waiting()) {
        assert!(first.post(&item, &APPROVE).await.text().contains("cannot approve your own publish"));
        assert!(!bench.is_shared(number));

        assert!(second.follow(&item, &APPROVE).await.contains("1 shared"));
        let record = bench.record(number).unwrap();
        assert_eq!(record.check_approval(), Ok(()));
        let approval = record.approval.unwrap();
        assert_eq!((approval.publisher, approval.approvers[0].user), (1_001, 1_002));
        assert_eq!(second.post(&item, &APPROVE).await.status, StatusCode::NOT_FOUND);
    }
    assert!(bench.is_shared(1) && bench.is_shared(2));
    assert_eq!(first.get(&contribution).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_is_answered_held_undone_released_and_withdrawn() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let control = &bench.hub.node.control;
    control.publishing.publish(OPERATOR, event(1, "", &[""]).into_bytes(), PublishQuery::default()).await.unwrap();
    let case = format!("/release/reviews/{}", control.reviews.list_cases().unwrap().cases[0].id);
    assert!(operator.get(&case).await.text().contains("<h1>Campaign &#60;1&#62;</h1>"));
    let answer = [("action", "answer"), ("answer", "label:amber"), ("to", "LU"), ("reason", "asked")];
    assert!(operator.follow(&case, &answer).await.contains("1 shared"));
    assert!(bench.is_shared(1) && bench.waiting().is_empty());

    let plan = operator.submit("/release", &[("text", &event(2, "green", &[""])), ("hold", "300")]).await;
    operator.submit(&plan, &[("action", "release")]).await;
    let undo = [("action", "reject"), ("reason", "too early")];
    assert!(operator.follow(&bench.waiting()[0], &undo).await.contains("1 rejected"));
    assert!(control.holds.list_holds().unwrap().holds.is_empty() && !bench.is_shared(2));

    assert!(operator.post("/withdrawals", &[("object", "42")]).await.text().contains("Invalid UUID"));
    let incomplete = operator.post("/withdrawals", &[("object", &uuid(1)), ("reason", "wrong host")]).await;
    assert_eq!(incomplete.status, StatusCode::UNPROCESSABLE_ENTITY);
    assert!(
        ["Campaign &#60;1&#62;", r##"href="#class""##, r#"value="wrong host""#]
            .iter()
            .all(|it| incomplete.text().contains(it))
    );
    let receipts =
        operator.submit("/withdrawals", &[("object", &uuid(1)), ("class", "error"), ("reason", "wrong host")]).await;
    assert!(operator.get(&receipts).await.text().contains("0 of 1 hub"));
    assert_eq!(operator.get(&format!("/objects/{}", uuid(1))).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_for_nobody_is_kept_and_replaces_its_earlier_version() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let amber = event(1, "amber", &[""]).replace("1790000000", "1790000100");
    let idle = operator.submit("/release", &[("text", &event(2, "amber", &[""]))]).await;
    assert!(operator.get(&idle).await.text().contains("No hub would get anything"));
    assert!(operator.follow(&idle, &[("action", "release")]).await.contains("<b>Stored at this hub only</b>"));
    assert!(bench.record(2).is_some() && !bench.is_shared(2));

    let green = event(1, "green", &[""]).into_bytes();
    bench.hub.node.control.publishing.publish(OPERATOR, green, PublishQuery::default()).await.unwrap();
    let plan = operator.submit("/release", &[("text", &amber)]).await;
    assert!(operator.get(&plan).await.text().contains(r#"value="release""#));

    let result = operator.follow(&plan, &[("action", "release"), ("digest", &operator.digest(&plan).await)]).await;
    assert!(result.contains("<b>Stored at this hub only</b>"));
    assert!(result.contains(": told that it is superseded."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_is_forgotten_when_it_expires_or_a_data_subject_is_erased() {
    use cresset_hub::subject::{GatewayData, SubjectValueMatcher};

    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let erased = operator.submit("/release", &[("text", &event(1, "green", &[""]))]).await;
    let kept = operator.submit("/release", &[("text", &event(2, "green", &[""]))]).await;
    let needle = SubjectValueMatcher::new("host1-0.example.org").unwrap();
    bench.hub.node.pending.search_and_erase_selected(&needle, &mut |_| Ok(true)).unwrap();
    assert_eq!([operator.get(&erased).await.status, operator.get(&kept).await.status], [404, 200]);
    bench.hub.pass(8 * 3_600);
    assert_eq!(operator.get(&kept).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_of_a_list_shows_its_columns_and_lines() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let list = "# TLP:GREEN\nHost,Reason,Ticket,Victim\nlogin.bad.example,Phishing,4711,\n";
    let plan = operator.submit("/release", &[("text", list), ("columns", "Reason=comment")]).await;
    let page = operator.get(&plan).await.text();
    for expected in ["How the list was read", "comment (set by you)", "unknown, not shared", "header, not shared"] {
        assert!(page.contains(expected), "{expected}");
    }
    let refused = operator.post("/release", &[("text", list), ("columns", "Victim=indicator")]).await;
    assert!(refused.text().contains("names victims"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_names_the_stored_objects_that_it_withdraws() {
    let bundle = |number: u8, tlp: &str| {
        let time = format!("2026-03-0{number}T12:00:00.000Z");
        let tool = json!({
            "type": "tool", "spec_version": "2.1", "id": format!("tool--{}", uuid(9)), "name": "Ferry",
            "created": "2026-03-01T12:00:00.000Z", "modified": time, "labels": [tlp],
        });
        json!({ "type": "bundle", "id": format!("bundle--{}", uuid(number)), "objects": [tool] }).to_string()
    };
    let bench = Bench::start().await;
    bench.publish(bundle(1, "tlp:green"), 0).await;
    let person = bench.person(&[Publishes]).await;
    let plan = person.submit("/release", &[("text", &bundle(2, "tlp:amber"))]).await;
    let page = person.get(&plan).await.text();
    assert!(page.contains(&uuid(1)) && page.contains("earlier versions are withdrawn from"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sites_page_says_who_declared_and_who_refused() {
    let bench = Bench::start().await;
    let person = bench.person(&[]).await;
    assert!(person.get("/sites").await.text().contains("No hub has declared a site"));
    for request in [
        json!({ "order": "declare", "sites": ["bank.example"], "reason": "a bank" }),
        json!({ "order": "refuse", "hub": "EE", "reason": "too many" }),
    ] {
        bench
            .hub
            .node
            .control
            .sites
            .apply_and_record_change(OPERATOR, serde_json::from_value(request).unwrap())
            .unwrap();
    }
    let page = person.get("/sites").await.text();
    for expected in
        ["Declared by at.hub.example", "Protected: <code>bank.example", "Refused all sites (user ", "too many"]
    {
        assert!(page.contains(expected), "{expected}: {page}");
    }
}
