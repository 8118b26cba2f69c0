//! The alert role, who counts as a second person, and what an approver is told.

use cresset_api::plans::PlanQuery;
use cresset_control::policy::RollbackRequest;
use cresset_gateway::accounts::{AccountAdmin, AccountRequest};
use cresset_hub::config::SecondPersonRule;
use cresset_hub::publish::response::EncodedPlanFile;
use data_encoding::BASE64;

use super::browser::Browser;
use super::*;

const UNCOUNTED: &str = "only people who signed in by OIDC or certificate";

/// Releases a file that then waits, and returns the page of its item.
async fn upload(bench: &Bench, person: &Browser) -> String {
    let plan = person.submit("/release", &[("text", &event(1, "green", &[""]))]).await;
    person.submit(&plan, &[("action", "release")]).await;
    bench.waiting().remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_grants_and_revokes_the_alert_role() {
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let analyst = bench.person(&[]).await;
    let sensor = bench.account(AccountKind::Organisation, &[Publishes]).id;
    let id = sensor.to_string();
    let path = &format!("/accounts/{id}");
    let saved = format!("/accounts/{id}?notice=");
    let has_role = || bench.context.accounts.snapshot().get(&sensor).unwrap().handles_alerts();
    let [grant, revoke] = ["grant", "revoke"].map(|action| [("action", action)]);
    assert_eq!((analyst.post(path, &grant).await.status, has_role()), (StatusCode::FORBIDDEN, false));
    assert!(operator.get(path).await.text().contains("Grant alert role"));
    assert_eq!((operator.submit(path, &grant).await.starts_with(&saved), has_role()), (true, true));
    assert_eq!((operator.submit(path, &revoke).await.starts_with(&saved), has_role()), (true, false));

    operator.submit(&format!("/accounts/{}", operator.account), &revoke).await;
    assert_eq!((operator.post(path, &grant).await.status, has_role()), (StatusCode::FORBIDDEN, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn links_and_unix_users_can_be_kept_from_counting_as_a_second_person() {
    let bench = Bench::configured(|config| config.policy.second_person = SecondPersonRule::OidcOrCertificate).await;
    bench.require_second_person().await;
    let linked = bench.person(&[Publishes]).await;
    let first = bench.certified().await;
    let second = bench.certified().await;
    let item = upload(&bench, &linked).await;
    assert!(bench.person(&[Publishes]).await.post(&item, &APPROVE).await.text().contains(UNCOUNTED));

    // The uploader does not count, so two more people are needed.
    assert!(first.follow(&item, &APPROVE).await.contains("1 waiting"));
    let item = bench.waiting().remove(0);
    let admin = AccountAdmin::new(bench.context.accounts.clone(), bench.context.hub.clone());
    admin.apply_and_log_account_change(1_001, AccountRequest::Disable { account: first.account.to_string() }).unwrap();
    assert!(second.post(&item, &APPROVE).await.text().contains("disabled or removed"));
    admin.apply_and_log_account_change(1_001, AccountRequest::Enable { account: first.account.to_string() }).unwrap();
    assert!(!bench.is_shared(1));
    assert!(second.follow(&item, &APPROVE).await.contains("1 shared"));

    // Unix users neither approve a plan nor lift the rule.
    let control = &bench.hub.node.control;
    let document = event(2, "green", &[""]).into_bytes();
    let query = PublishQuery { dry_run: true, plan_out: true, ..PublishQuery::default() };
    let EncodedPlanFile { file, .. } =
        control.publishing.publish(OPERATOR, document.clone(), query).await.unwrap().plan.unwrap();
    let file = BASE64.decode(file.as_bytes()).unwrap();
    let query = PlanQuery { plan_bytes: Some(file.len() as u64), ..PlanQuery::default() };
    let refusal = control.plans.approve_plan(OPERATOR, query, &[file, document].concat()).unwrap_err();
    assert!(refusal.message.contains(UNCOUNTED));
    let refusal = control.policies.roll_back_policy(OPERATOR, RollbackRequest { reason: "quicker".into() }).await;
    assert!(refusal.unwrap_err().message.contains("Unix users do not count"));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_people_who_signed_in_by_oidc_count_as_two() {
    let (_provider, console) = provider::start();
    let bench =
        Bench::with_console(&console, |config| config.policy.second_person = SecondPersonRule::OidcOrCertificate).await;
    bench.require_second_person().await;
    let first = bench.by_oidc("analyst-1").await;
    let second = bench.by_oidc("analyst-2").await;
    let item = upload(&bench, &first).await;
    assert!(first.post(&item, &APPROVE).await.text().contains("cannot approve your own publish"));
    assert!(bench.person(&[Publishes]).await.post(&item, &APPROVE).await.text().contains(UNCOUNTED));

    assert!(second.follow(&item, &APPROVE).await.contains("1 shared"));
    let approval = bench.record(1).unwrap().approval.unwrap();
    assert_eq!((approval.publisher, approval.approvers[0].user), (first.user, second.user));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approver_sees_what_a_submission_would_replace() {
    const ID: &str = "indicator--8e2e2d2b-17d4-4cbf-938f-000000000001";
    let bundle = |number: u8, modified: &str| {
        let indicator = json!({
            "type": "indicator", "spec_version": "2.1", "id": ID, "created": "2026-03-01T12:00:00.000Z", "modified": modified,
            "pattern": "[domain-name:value = 'beacon.example.org']", "pattern_type": "stix", "valid_from": modified,
            "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
        });
        json!({ "type": "bundle", "id": format!("bundle--{}", uuid(number)), "objects": [indicator] }).to_string()
    };
    let bench = Bench::start().await;
    let operator = bench.person(&[Publishes]).await;
    let node = &bench.hub.node;
    let object = ObjectUuid::parse_hyphenated(&uuid(2)).unwrap();
    let version = ObjectVersion(1);
    let by = bench.account(AccountKind::Constituent, &[]);
    let new = by.describe_contribution(cresset_interop::stix::STIX_MEDIA_TYPE, (object, version), "STIX".into());
    let document = bundle(2, "2026-03-09T12:00:00.000Z");
    let number = node.services.publisher.submit_contribution(new, document.as_bytes()).unwrap();
    let page = async || operator.get(&format!("/release/contributions/{number}")).await.text();
    assert!(!page().await.contains("would replace"));

    bench.publish(bundle(1, "2026-03-01T12:00:00.000Z"), 0).await;
    let text = page().await;
    assert!(text.contains("would replace") && text.contains(ID) && text.contains("It cannot be approved"));
    let shown = node.control.submissions.load_contribution(&bench.context.accounts, number).unwrap();
    let replaced = json!([{ "id": ID, "object": uuid(1), "owner": "this hub's operators", "foreign": true }]);
    assert_eq!((shown.summary.taken, json!(shown.replaces)), (true, replaced));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_that_the_id_token_lacks_comes_from_user_info() {
    let (_provider, mut console) = provider::start();
    console.oidc.as_mut().unwrap().claim = "preferred_username".to_owned();
    let bench = Bench::with_console(&console, |_| {}).await;
    let browser = bench.by_oidc("analyst-1").await;
    assert!(browser.get("/release").await.status.is_success());
}

#[tokio::test(flavor = "multi_thread")]
async fn two_links_of_one_operator_are_one_person() {
    let bench = Bench::start().await;
    bench.require_second_person().await;
    let first = bench.person(&[Publishes]).await;
    let second = bench.person(&[Publishes]).await;
    let item = upload(&bench, &first).await;

    assert!(second.post(&item, &APPROVE).await.text().contains("count as one person"));
    assert!(!bench.is_shared(1));
    assert!(bench.certified().await.follow(&item, &APPROVE).await.contains("1 shared"));
}
