//! Plans, holds and the review queue with a whole node: real files, log and policy, and two people at the control socket.

use cresset_api::caller::Caller;
use cresset_api::orders::EmergencyStopRequest;
use cresset_api::plans::{PlanQuery, PlanResponse};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::Outcome;
use cresset_hub::publish::response::{PublishResponse, PublishedObject};
use cresset_hub::publish::waiting;
use cresset_hub::review::not_accepted::NotAcceptedReason;
use cresset_hub::review::{self, CASES_PER_LOG_MAX, ReceivedCase, ReviewQueueCase};
use cresset_hub::startup::fixture::stored_view_of;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::ids::{LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_provenance::ProcessedLeaf;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::QueueNumber;
use data_encoding::BASE64;

use crate::ControlServices;
use crate::fixture::TestNode;
use crate::policy::{AdoptPolicyRequest, RollbackRequest};
use crate::publish::CancelPublishRequest;
use crate::review::{ReviewAnswerRequest, ReviewDecisionRequest};

const ALICE: Caller = Caller { uid: Some(1_001) };
const BOB: Caller = Caller { uid: Some(1_002) };
const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

/// An event with one address attribute, whose role is unknown unless its category implies one.
fn event(version: u64, tags: &str, category: &str) -> Vec<u8> {
    format!(
        r#"{{"Event":{{"uuid":"{EVENT}","info":"Beacon","timestamp":"{version}","Orgc":{{"name":"CSIRT Utopia"}},"Tag":[{tags}],
        "Attribute":[{{"uuid":"5f1c2d8e-0d3c-4a3d-9f5e-000000000001","type":"ip-src","category":"{category}","value":"192.0.2.1"}}]}}}}"#
    )
    .into_bytes()
}

fn green(version: u64) -> Vec<u8> {
    event(version, r#"{"name":"tlp:green"}"#, "Network activity")
}

/// The versions of the event that went to another hub.
fn released(hub: &ControlServices) -> Vec<u64> {
    let publisher = &hub.status.publisher;
    let versions = publisher.list_known_versions(&ObjectUuid::parse_hyphenated(EVENT).unwrap()).unwrap();
    let shared = versions.iter().filter(|version| !publisher.was_kept_local(version).unwrap());
    shared.map(|version| version.version().0).collect()
}

fn reached(object: &PublishedObject) -> Vec<&str> {
    let hubs = object.hubs.iter().filter(|hub| !hub.released.is_empty());
    hubs.map(|hub| hub.country.as_str()).collect()
}

async fn publish(hub: &ControlServices, native: Vec<u8>) -> PublishResponse {
    hub.publishing.publish(ALICE, native, PublishQuery::default()).await.unwrap()
}

/// A plan of the first version for Luxembourg alone, and the digest that people see.
async fn plan_for_lu(hub: &ControlServices) -> (Vec<u8>, String) {
    let query =
        PublishQuery { dry_run: true, plan_out: true, to: Some("LU".into()), only: true, ..PublishQuery::default() };
    let out = hub.publishing.publish(ALICE, green(1), query).await.unwrap().plan.unwrap();
    (BASE64.decode(out.file.as_bytes()).unwrap(), out.digest)
}

fn approve(hub: &ControlServices, caller: Caller, plan: &[u8], native: &[u8]) -> Result<PlanResponse, ServiceError> {
    let query = PlanQuery { plan_bytes: Some(plan.len() as u64), reason: "read it".into() };
    hub.plans.approve_plan(caller, query, &[plan, native].concat())
}

async fn execute(hub: &ControlServices, plan: &[u8], native: Vec<u8>) -> Result<PublishResponse, ServiceError> {
    let by_plan = PublishQuery { plan_bytes: Some(plan.len() as u64), ..PublishQuery::default() };
    hub.publishing.publish(ALICE, [plan.to_vec(), native].concat(), by_plan).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_is_executed_exactly_or_not_at_all() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let (plan, digest) = plan_for_lu(hub).await;
    let shown = hub.plans.report_plan_status(&PlanQuery::default(), &plan).unwrap();
    assert_eq!((shown.digest, shown.approved_by.len(), shown.fits, shown.outdated), (digest, 0, false, None));
    assert_eq!(reached(&shown.objects[0]), ["LU"]);

    let refused = execute(hub, &plan, green(2)).await.unwrap_err();
    assert!(refused.message.contains("the document is not the one"), "{refused}");
    assert!(released(hub).is_empty());
    let done = execute(hub, &plan, green(1)).await.unwrap();
    assert_eq!((reached(&done.objects[0]), released(hub)), (vec!["LU"], vec![1]));
    alone.pass(7 * 86_400);
    assert!(hub.plans.report_plan_status(&PlanQuery::default(), &plan).unwrap_err().message.contains("last 7 days"));
}

/// Plan files are unsigned, so anybody can change their date.
#[tokio::test(flavor = "multi_thread")]
async fn a_plan_from_the_future_never_counts() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let (plan, _) = plan_for_lu(hub).await;
    let mut file = PlanFile::from_bytes(&plan).unwrap();
    file.made = UnixSeconds(file.made.0 + 1);
    let later = file.to_bytes().unwrap();
    assert!(approve(hub, BOB, &later, &green(1)).is_err() && execute(hub, &later, green(1)).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn who_approved_stands_in_the_record() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let (plan, _) = plan_for_lu(hub).await;
    assert!(approve(hub, BOB, &plan, &green(2)).unwrap_err().message.contains("the document is not the one"));
    assert!(
        hub.plans.approve_plan(BOB, PlanQuery::default(), &plan).is_err(),
        "nobody approves what they have not seen"
    );
    for _ in 0..2 {
        assert!(approve(hub, BOB, &plan, &green(1)).unwrap().fits);
    }
    assert_eq!(
        hub.plans.report_plan_status(&PlanQuery::default(), &plan).unwrap().approved_by.len(),
        1,
        "one person is one word"
    );
    let orders = hub.action_log.list_actions().unwrap().orders;
    assert!(orders.iter().any(|order| order.by.uid == 1_002 && order.order.starts_with("approve plan")));

    let published = execute(hub, &plan, green(1)).await.unwrap();
    let index = published.objects[0].release.as_ref().and_then(|leaf| leaf.index).unwrap();
    let audit = hub.status.log.store().logs.audit_part(&hub.status.log.id, LeafIndex(index)).unwrap().unwrap();
    let record = cresset_policy::ReleaseAudit::from_bytes(&audit.audit).unwrap();
    assert_eq!(record.check_approval(), Ok(()));
    let approval = record.approval.unwrap();
    assert_eq!((approval.publisher, approval.approvers[0].user, approval.approvers.len()), (1_001, 1_002, 1));
}

/// Puts a national policy in force.
async fn adopt(hub: &ControlServices, policies: &str) {
    let name = "national".into();
    let policies = policies.into();
    let reason = "the act".into();
    hub.policies.adopt_policy(BOB, AdoptPolicyRequest { name, version: None, policies, reason }).await.unwrap();
}

const FOUR_EYES: &str = r#"@id("four-eyes") @words("Releases take a second person") @obligation("second-person")
    permit (principal is Hub, action == Action::"oblige", resource);"#;

fn approve_waiting(hub: &ControlServices, user: u32, object: &PublishedObject) -> PublishedObject {
    let numbers = [QueueNumber(object.waiting.unwrap())];
    cresset_tasks::block_in_place(|| hub.status.publisher.approve_waiting(user, &numbers)).unwrap().objects.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_national_rule_wants_a_second_person_for_this_release_and_no_other() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    adopt(hub, FOUR_EYES).await;
    let waits = |answer: PublishResponse| answer.objects[0].causes.contains(&"second-person:four-eyes".to_owned());
    assert!(waits(publish(hub, green(1)).await));
    let on_hold = PublishQuery { hold_s: Some(60), ..PublishQuery::default() };
    assert!(waits(hub.publishing.publish(ALICE, green(1), on_hold).await.unwrap()), "a hold is no second person");

    let (plan, _) = plan_for_lu(hub).await;
    assert!(waits(execute(hub, &plan, green(1)).await.unwrap()));
    approve(hub, ALICE, &plan, &green(1)).unwrap();
    assert!(waits(execute(hub, &plan, green(1)).await.unwrap()));
    approve(hub, BOB, &plan, &green(1)).unwrap();
    let (other, _) = plan_for_lu(hub).await;
    assert!(waits(execute(hub, &other, green(1)).await.unwrap()), "an approval is for one plan");
    assert!(released(hub).is_empty());
    execute(hub, &plan, green(1)).await.unwrap();
    assert_eq!((released(hub), hub.status.review.list_waiting().unwrap()), (vec![1], vec![]));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_needs_a_second_person_is_stored_and_waits_through_a_restart() {
    let alone = TestNode::start(|_| ()).await;
    adopt(&alone.control, FOUR_EYES).await;
    let dry_run = PublishQuery { dry_run: true, ..PublishQuery::default() };
    let foreseen = alone.control.publishing.publish(ALICE, green(1), dry_run).await.unwrap().objects.remove(0);
    let waiting = publish(&alone.control, green(1)).await.objects.remove(0);
    assert_eq!(
        (foreseen.outcome, waiting.outcome, &foreseen.causes),
        (Outcome::Waiting, Outcome::Waiting, &waiting.causes)
    );
    assert_eq!(publish(&alone.control, green(1)).await.objects[0].waiting, waiting.waiting);

    let alone = alone.restart().await;
    let hub = &alone.control;
    let stored = hub.status.publisher.list_known_versions(&ObjectUuid::parse_hyphenated(EVENT).unwrap()).unwrap();
    assert_eq!((stored.len(), released(hub)), (1, vec![]));
    assert_eq!(approve_waiting(hub, 1_001, &waiting).outcome, Outcome::Waiting);
    assert_eq!(approve_waiting(hub, 1_002, &waiting).outcome, Outcome::Shared);
    assert_eq!((released(hub), hub.status.review.list_waiting().unwrap()), (vec![1], vec![]));
    assert_eq!(publish(hub, green(1)).await.objects[0].outcome, Outcome::Unchanged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_is_no_first_person_and_cannot_repeat_what_was_rejected() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    adopt(hub, FOUR_EYES).await;
    let send = async |version| hub.status.publisher.publish(None, green(version), PublishQuery::default()).await;

    let waiting = send(1).await.unwrap().objects.remove(0);
    for (user, outcome) in [(1_001, Outcome::Waiting), (1_001, Outcome::Waiting), (1_002, Outcome::Shared)] {
        assert_eq!(approve_waiting(hub, user, &waiting).outcome, outcome);
        send(1).await.unwrap();
    }

    let next = send(5).await.unwrap().objects.remove(0);
    hub.status.publisher.reject_waiting(&[QueueNumber(next.waiting.unwrap())]).unwrap();
    assert!(send(5).await.unwrap_err().message.contains("an operator has rejected"));
    assert_eq!(released(hub), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_applies_while_its_version_waits() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let held = |to: Option<&str>| PublishQuery { hold_s: Some(600), to: to.map(Into::into), ..PublishQuery::default() };
    publish(hub, green(1)).await;

    let alike = hub.publishing.publish(ALICE, green(10), held(None)).await.unwrap().objects.remove(0);
    assert!(alike.superseded_at.is_empty());

    let amber = event(20, r#"{"name":"tlp:amber"}"#, "Network activity");
    let stricter = hub.publishing.publish(ALICE, amber, held(Some("LU"))).await.unwrap().objects.remove(0);
    assert_eq!((stricter.outcome, stricter.superseded_at.len()), (Outcome::Waiting, 2));
    assert_eq!(hub.status.review.list_waiting().unwrap().len(), 1);

    let uuid = ObjectUuid::parse_hyphenated(EVENT).unwrap();
    let hidden = async {
        while hub.status.publisher.find_live_local_version(&uuid).unwrap().is_some() {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), hidden).await.unwrap();
    assert_eq!(reached(&approve_waiting(hub, 1_001, &stricter)), ["LU"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_approved_ends_with_its_policy_and_its_roster() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let (under_other_rules, _) = plan_for_lu(hub).await;
    approve(hub, BOB, &under_other_rules, &green(1)).unwrap();
    adopt(
        hub,
        r#"@id("x") @words("x") forbid (principal, action == Action::"release", resource) when { resource.expired };"#,
    )
    .await;
    let refused = execute(hub, &under_other_rules, green(1)).await.unwrap_err();
    assert!(refused.message.contains("the policy in force changed"), "{refused}");

    let [(approved, _), (only_planned, _)] = [plan_for_lu(hub).await, plan_for_lu(hub).await];
    approve(hub, BOB, &approved, &green(1)).unwrap();
    let body = hub.status.log.membership.snapshot().roster.body().clone();
    hub.rosters.import_roster_suspension_or_policy(alone.roster_after(&body)).await.unwrap();
    let refused = execute(hub, &approved, green(1)).await.unwrap_err();
    assert!(refused.message.contains("the roster changed"), "{refused}");
    assert!(released(hub).is_empty());
    // This plan has no approval, and the new roster does not change its result.
    execute(hub, &only_planned, green(1)).await.unwrap();
    assert_eq!(released(hub), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_is_kept_out_since_ends_a_plan() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let (plan, _) = plan_for_lu(hub).await;
    let block = EmergencyStopRequest::Block { hub: "EE".into(), reason: "odd requests".into() };
    hub.action_log.apply_emergency_request(BOB, block).unwrap();
    let refused = execute(hub, &plan, green(1)).await.unwrap_err();
    assert!(refused.message.contains("EE") && released(hub).is_empty(), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_on_hold_is_taken_back_or_goes_out_after_a_restart() {
    let alone = TestNode::start(|config| config.publish.hold = 300).await;
    let hub = &alone.control;
    let first = hub.publishing.publish(ALICE, green(1), PublishQuery::default()).await.unwrap().hold.unwrap();
    assert_eq!((first.due - first.since, first.by, released(hub)), (300, Some(1_001), vec![]));
    hub.holds.cancel_publish(BOB, CancelPublishRequest { id: first.id, reason: "wrong file".into() }).unwrap();
    assert!(hub.holds.cancel_publish(BOB, CancelPublishRequest { id: first.id, reason: String::new() }).is_err());
    assert!(
        hub.action_log
            .list_actions()
            .unwrap()
            .orders
            .iter()
            .any(|order| order.by.uid == 1_002 && order.order.contains(EVENT))
    );

    let second = hub.publishing.publish(ALICE, green(2), PublishQuery::default()).await.unwrap().hold.unwrap();
    assert_ne!(first.id, second.id);
    let alone = alone.restart().await;
    let hub = &alone.control;
    cresset_tasks::block_in_place(|| waiting::release_due(&hub.status.publisher)).unwrap();
    assert_eq!((released(hub), hub.holds.list_holds().unwrap().holds.len()), (vec![], 1));
    alone.pass(300);
    cresset_tasks::block_in_place(|| waiting::release_due(&hub.status.publisher)).unwrap();
    assert_eq!((released(hub), hub.holds.list_holds().unwrap().holds.len()), (vec![2], 0));
    // An alert does not wait.
    let urgent = PublishQuery { lane: Lane::Urgent, ..PublishQuery::default() };
    hub.publishing.publish(ALICE, green(3), urgent).await.unwrap();
    assert_eq!(released(hub), [2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_leaves_a_hold_may_reach_fewer_hubs_but_never_more() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let held = || PublishQuery { hold_s: Some(60), ..PublishQuery::default() };
    let release_due = || {
        alone.pass(60);
        cresset_tasks::block_in_place(|| waiting::release_due(&hub.status.publisher)).unwrap();
    };

    hub.publishing.publish(ALICE, green(1), held()).await.unwrap();
    let block = EmergencyStopRequest::Block { hub: "EE".into(), reason: "odd requests".into() };
    hub.action_log.apply_emergency_request(BOB, block).unwrap();
    release_due();
    assert_eq!(released(hub), [1]);

    let next = hub.publishing.publish(ALICE, green(2), held()).await.unwrap().objects.remove(0);
    let unblock = EmergencyStopRequest::Unblock { hub: "EE".into(), reason: "cleared up".into() };
    hub.action_log.apply_emergency_request(BOB, unblock).unwrap();
    release_due();
    let reason = hub.holds.list_holds().unwrap().holds.remove(0).refused.unwrap();
    assert!(reason.contains("more hubs") && !released(hub).contains(&2), "{reason}");
    assert!(hub.holds.describe_unsent_publishes().is_some_and(|warning| warning.contains("did not go out")));
    assert_eq!(reached(&approve_waiting(hub, 1_001, &next)).len(), 2);
}

/// The hub was down at the due time, or releases were stopped.
#[tokio::test(flavor = "multi_thread")]
async fn a_publish_on_hold_does_not_go_out_hours_late() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let held = PublishQuery { hold_s: Some(60), ..PublishQuery::default() };
    hub.publishing.publish(ALICE, green(1), held).await.unwrap();
    alone.pass(60 + 3_601);
    cresset_tasks::block_in_place(|| waiting::release_due(&hub.status.publisher)).unwrap();
    let held = hub.holds.list_holds().unwrap().holds.remove(0);
    assert!(held.refused.unwrap().contains("more than an hour ago") && released(hub).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unlabelled_object_waits_until_somebody_labels_it() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let native = event(1, "", "Network activity");
    let answer = publish(hub, native.clone()).await;
    assert!(!answer.objects[0].unclear.is_empty() && released(hub).is_empty());
    let case = hub.reviews.list_cases().unwrap().cases.remove(0);
    assert_eq!((case.kind.as_str(), case.source.as_str(), case.overdue), ("own", "CSIRT Utopia", false));
    let held = hub.reviews.summarise_held_content().unwrap().sources.remove(0);
    assert!(held.request.contains(EVENT) && held.rules[0].rule == "unlabelled-not-addressed", "{held:?}");

    // Publishing the same event again does not reset the review deadline.
    alone.pass(86_400);
    publish(hub, native.clone()).await;
    let again = hub.reviews.list_cases().unwrap().cases;
    assert_eq!((again.len(), again[0].since, again[0].overdue), (1, case.since, true));
    assert!(hub.reviews.describe_overdue_reviews().unwrap().contains("are overdue"));

    let ask = |label: &str, document| ReviewAnswerRequest {
        id: case.id,
        reason: "asked them".into(),
        label: Some(label.into()),
        distribution: None,
        role: None,
        false_alarm: false,
        units: vec![],
        document,
    };
    assert!(hub.reviews.answer_case(BOB, ask("purple", false)).await.is_err());
    let corrected = hub.reviews.answer_case(BOB, ask("green", true)).await.unwrap();
    assert!(corrected.document.unwrap().contains("tlp:green") && released(hub).is_empty());
    let answered = hub.reviews.answer_case(BOB, ask("green", false)).await.unwrap();
    assert_eq!(answered.at_the_source, "add the tag `tlp:green` to the event");
    assert_eq!((released(hub), hub.reviews.list_cases().unwrap().cases.len()), (vec![2], 0));
    // The source resends the unlabelled version: it is neither released nor held again.
    publish(hub, native).await;
    assert_eq!((released(hub), hub.reviews.list_cases().unwrap().cases.len()), (vec![2], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identifier_of_an_unknown_role_waits_until_somebody_says_whose_it_is() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let answer = publish(hub, event(1, r#"{"name":"tlp:green"}"#, "Other")).await;
    assert!(answer.objects[0].hubs.iter().all(|hub| !hub.released.is_empty() && !hub.held.is_empty()));
    let id = hub.reviews.list_cases().unwrap().cases[0].id;
    let shown = hub.reviews.load_case(id).unwrap();
    assert!(
        shown.units.iter().any(|unit| unit.value == "192.0.2.1") && shown.advice[0].contains("--role"),
        "{shown:?}"
    );
    let answer = ReviewAnswerRequest {
        id,
        reason: "scanner".into(),
        label: None,
        distribution: None,
        role: Some("attacker".into()),
        false_alarm: false,
        units: vec![],
        document: false,
    };
    let published = hub.reviews.answer_case(ALICE, answer).await.unwrap().published.unwrap();
    assert!(published.objects[0].hubs.iter().all(|hub| hub.held.is_empty()), "{published:?}");
    assert_eq!((released(hub), hub.reviews.list_cases().unwrap().cases.len()), (vec![1, 2], 0));
}

/// One person alone could otherwise lift the rule, publish, and put it back.
#[tokio::test(flavor = "multi_thread")]
async fn it_takes_two_people_to_lift_four_eyes() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let four_eyes = r#"@id("four-eyes") @except("stricter") @words("x") @obligation("second-person")
        permit (principal, action == Action::"oblige", resource) when { resource.tlp == "GREEN" };"#;
    let more = r#"@id("not-to-ee") @words("x") forbid (principal, action == Action::"release", resource) when { principal.country == "EE" };"#;
    adopt(hub, four_eyes).await;
    let adopt_by = async |caller, policies: &str| {
        let name = "national".into();
        let policies = policies.into();
        let reason = "the act".into();
        hub.policies.adopt_policy(caller, AdoptPolicyRequest { name, version: None, policies, reason }).await.unwrap()
    };
    let back_by = async |caller| {
        hub.policies.roll_back_policy(caller, RollbackRequest { reason: "too slow".into() }).await.unwrap()
    };

    // One person can change other rules, as long as the four-eyes rule remains.
    assert!(adopt_by(ALICE, &format!("{four_eyes}\n{more}")).await.second_word_until.is_none());
    for _ in 0..2 {
        assert!(adopt_by(ALICE, more).await.second_word_until.is_some(), "twice the same person is one person");
    }
    assert_eq!(publish(hub, green(1)).await.objects[0].causes, ["second-person:four-eyes"], "nothing changed yet");
    assert!(adopt_by(BOB, four_eyes).await.second_word_until.is_none());
    // Approvals of different changes do not add up.
    assert!(adopt_by(ALICE, more).await.second_word_until.is_some());
    assert!(adopt_by(BOB, &more.replace("EE", "LU")).await.second_word_until.is_some());
    alone.pass(601);
    assert!(back_by(ALICE).await.second_word_until.is_none(), "what was before has the rule too");
    assert!(adopt_by(ALICE, more).await.second_word_until.is_some());
    assert!(adopt_by(BOB, more).await.second_word_until.is_none());
    let object = publish(hub, green(1)).await.objects.remove(0);
    assert_eq!((reached(&object), object.causes.len()), (vec!["LU"], 0));
}

/// Queues a received object for review, as admission does. It is from Luxembourg if `n` is 2, otherwise from Estonia.
fn hold_received(hub: &ControlServices, n: u8, reason: NotAcceptedReason) -> u64 {
    hold_same(hub, n, n, reason)
}

/// Like `hold_received`, but `uuid` may collide with another hub's object.
fn hold_same(hub: &ControlServices, n: u8, uuid: u8, reason: NotAcceptedReason) -> u64 {
    let log = LogId([n; 32]);
    let origin = if n == 2 { "LU" } else { "EE" };
    hub.status.log.store().logs.register_log(&log, &format!("ee{n}.example/prov/1"), b"manifest").unwrap();
    let leaf = Leaf {
        kind: LeafKind::Private,
        flags: LeafFlags::default(),
        time: UnixSeconds(1),
        commitment: cresset_protocol::ids::Commitment([n; 32]),
        binding: cresset_protocol::ids::Binding([n; 32]),
    };
    hub.status.log.store().logs.commit_mirror(&log, LeafIndex(0), &[Entry::bare(leaf)], None, &[]).unwrap();
    let object = ObjectRef { uuid: ObjectUuid([uuid; 16]), version: ObjectVersion(1), log, index: LeafIndex(0) };
    let record = ObjectRecord {
        object,
        origin: hub.status.log.membership.snapshot().roster.find(origin).unwrap().id,
        standing: ObjectStatus::Held,
        stored: hub.status.log.now(),
        object_root: ObjectRoot([n; 32]),
        header: None,
        format: "misp".into(),
        title: "theirs".into(),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let case = ReceivedCase { object, reason, words: "as told".into(), since: hub.status.log.now() };
    let reception = ProcessedLeaf {
        object: Some(NewObject { record, payload: stored_view_of(&green(1)).into(), observables: Vec::new() }),
        review: Some(ReviewQueueCase::Received(case).to_bytes()),
        ..ProcessedLeaf::nothing(log, LeafIndex(0))
    };
    hub.status.log.store().receive(vec![reception]).unwrap();
    hub.reviews.list_cases().unwrap().cases.last().unwrap().id
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_releases_what_is_a_matter_of_judgement_and_drops_the_rest() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let standing = |n: u8| hub.status.log.store().objects.object_versions(&ObjectUuid([n; 16])).unwrap()[0].standing;
    let before = hub.status.log.store().queues.statements(99).unwrap().len();
    let size = hold_received(hub, 1, NotAcceptedReason::Size);
    let owner = hold_received(hub, 2, NotAcceptedReason::OtherOwner);
    let release = |id| ReviewDecisionRequest::Release { id, reason: "read it".into() };
    hub.reviews.decide_case(ALICE, release(size)).unwrap();
    assert_eq!(standing(1), ObjectStatus::Admitted);
    let refused = hub.reviews.decide_case(ALICE, release(owner)).unwrap_err();
    assert!(refused.hint.unwrap().contains("UUID of its own"));
    assert!(
        hub.reviews.decide_case(ALICE, ReviewDecisionRequest::Drop { id: owner, reason: "  ".into() }).is_err(),
        "why is recorded"
    );
    hub.reviews.decide_case(BOB, ReviewDecisionRequest::Drop { id: owner, reason: "not theirs".into() }).unwrap();
    assert_eq!((standing(2), hub.reviews.list_cases().unwrap().cases.len()), (ObjectStatus::Dropped, 0));
    assert_eq!(hub.status.log.store().queues.statements(99).unwrap().len(), before + 2, "both owners are told");
    let orders = hub.action_log.list_actions().unwrap().orders;
    assert!(orders.iter().any(|order| order.by.reason == "not theirs" && order.order.starts_with("review: drop")));
}

/// Another hub publishes the same UUID while the object is held.
#[tokio::test(flavor = "multi_thread")]
async fn what_has_an_owner_by_now_is_not_released_to_a_second_one() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let first = hold_received(hub, 1, NotAcceptedReason::Size);
    let second = hold_same(hub, 2, 1, NotAcceptedReason::Size);
    let release = |id| ReviewDecisionRequest::Release { id, reason: "read it".into() };
    hub.reviews.decide_case(ALICE, release(first)).unwrap();
    let refused = hub.reviews.decide_case(ALICE, release(second)).unwrap_err();
    assert!(refused.message.contains("another hub owns this uuid"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_hub_fills_the_review_queue_of_another() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    hold_received(hub, 1, NotAcceptedReason::Size);
    let log = LogId([1; 32]);
    let case = |index| {
        let object = ObjectRef { uuid: ObjectUuid([9; 16]), version: ObjectVersion(1), log, index: LeafIndex(index) };
        let case =
            ReceivedCase { object, reason: NotAcceptedReason::Size, words: String::new(), since: hub.status.log.now() };
        ProcessedLeaf {
            review: Some(ReviewQueueCase::Received(case).to_bytes()),
            ..ProcessedLeaf::nothing(log, LeafIndex(0))
        }
    };
    hub.status.log.store().receive((2..CASES_PER_LOG_MAX as u64).map(case).collect()).unwrap();
    assert_eq!(review::count_held_by_log(&hub.status.review).unwrap()[&log], CASES_PER_LOG_MAX - 1);
    let mut intake = cresset_hub::ingest::IngestBatch::new(&hub.status.ingest).unwrap();
    assert!(intake.try_reserve_review_slot(&log).unwrap() && !intake.try_reserve_review_slot(&log).unwrap());
    assert!(intake.try_reserve_review_slot(&LogId([2; 32])).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_answer_settles_a_stix_marking_for_every_document() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let publish = async |number: u8| {
        let indicator = serde_json::json!({
            "type": "indicator", "spec_version": "2.1", "id": format!("indicator--5f1c2d8e-0d3c-4a3d-9f5e-{number:012}"),
            "created": "2026-03-01T12:00:00.000Z", "modified": "2026-03-01T12:00:00.000Z", "valid_from": "2026-03-01T12:00:00Z",
            "pattern_type": "stix", "pattern": format!("[domain-name:value = 'host{number}.example.org']"),
            "object_marking_refs": [format!("marking-definition--{EVENT}")],
        });
        let query = PublishQuery { media_type: Some("application/stix+json".into()), ..PublishQuery::default() };
        hub.publishing.publish(ALICE, indicator.to_string().into_bytes(), query).await.unwrap().objects.remove(0)
    };
    for number in [1, 2] {
        assert!(reached(&publish(number).await).is_empty());
    }
    let answer = ReviewAnswerRequest {
        id: hub.reviews.list_cases().unwrap().cases[0].id,
        reason: "asked them".into(),
        label: Some("green".into()),
        distribution: None,
        role: None,
        false_alarm: false,
        units: vec![],
        document: false,
    };
    let answered = hub.reviews.answer_case(BOB, answer).await.unwrap().published.unwrap();
    assert_eq!((reached(&answered.objects[0]).len(), hub.reviews.list_cases().unwrap().cases.len()), (2, 0));
    assert_eq!(reached(&publish(3).await).len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_releases_what_refers_to_a_misnamed_stix_marking() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let (time, marking) = ("2026-03-01T12:00:00.000Z", format!("marking-definition--{EVENT}"));
    let bundle = serde_json::json!({ "type": "bundle", "id": "bundle--5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "objects": [
        {
            "type": "marking-definition", "spec_version": "2.1", "id": marking, "created": time, "name": "TLP:AMBRE",
            "definition_type": "tlp", "definition": { "tlp": "ambre" },
        },
        {
            "type": "indicator", "spec_version": "2.1", "id": "indicator--5f1c2d8e-0d3c-4a3d-9f5e-000000000002",
            "created": time, "modified": time, "valid_from": time, "object_marking_refs": [marking],
            "pattern_type": "stix", "pattern": "[domain-name:value = 'host.example.org']",
        },
    ]});
    let query = PublishQuery { media_type: Some("application/stix+json".into()), ..PublishQuery::default() };
    hub.publishing.publish(ALICE, bundle.to_string().into_bytes(), query).await.unwrap();

    let id = hub.reviews.list_cases().unwrap().cases[0].id;
    let answer = serde_json::from_value(serde_json::json!({ "id": id, "reason": "asked them", "label": "green" }));
    let answered = hub.reviews.answer_case(BOB, answer.unwrap()).await.unwrap().published.unwrap();
    assert_eq!((reached(&answered.objects[0]).len(), hub.reviews.list_cases().unwrap().cases.len()), (2, 0));
}

/// Sends an edition of a feed, and returns how many of its values other hubs can block.
async fn send_edition(node: &TestNode, list: &str, label: &str) -> usize {
    node.pass(5);
    let query = PublishQuery { feed: Some("phishing".into()), label: Some(label.into()), ..PublishQuery::default() };
    let mut response = node.control.publishing.publish(BOB, list.into(), query).await.unwrap();
    response.objects.remove(0).feed.unwrap().counts.blockable
}

async fn answer_about_edition(hub: &ControlServices, question: &str, answer: &str) {
    let id = hub.reviews.list_cases().unwrap().cases[0].id;
    let request = serde_json::from_value(serde_json::json!({ "id": id, "reason": "checked", question: answer }));
    assert_eq!(hub.reviews.answer_case(BOB, request.unwrap()).await.unwrap().at_the_source, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_holds_while_the_feed_lists_the_value() {
    let node = TestNode::start(|_| ()).await;
    let others = "url,comment\nhttps://a.example/1,\nhttps://b.example/2,\n";
    let list = |comment: &str| format!("{others}https://c.example/login?u=jane.doe@mail.example,{comment}\n");
    assert_eq!(send_edition(&node, &list("kit"), "green").await, 2);
    answer_about_edition(&node.control, "role", "attacker").await;

    for (edition, blockable, cases) in [
        (list("kit"), 3, 0),
        (list("new kit"), 3, 0),
        (list("sent to john.roe@mail.example"), 2, 1),
        (others.to_owned(), 2, 0),
        (list("kit"), 2, 1),
    ] {
        assert_eq!(send_edition(&node, &edition, "green").await, blockable, "{edition}");
        assert_eq!(node.control.reviews.list_cases().unwrap().cases.len(), cases, "{edition}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_label_holds_while_the_feed_has_the_same_unclear_text() {
    let node = TestNode::start(|_| ()).await;
    let list =
        |day: u8, more: &str| format!("# Do not share\n# Made 2026-03-0{day}\n{more}a.example\nday-{day}.example\n");
    assert_eq!(send_edition(&node, &list(1, ""), "green").await, 0);
    answer_about_edition(&node.control, "label", "green").await;

    for (more, label, blockable) in
        [("", "green", 2), ("", "red", 0), ("# Confidential\n", "green", 0), ("# TLP:RED\n", "green", 0)]
    {
        assert_eq!(send_edition(&node, &list(2, more), label).await, blockable, "{more}{label}");
    }
}
