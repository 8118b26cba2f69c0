//! Tests that quotas, approvals and failures are never reported as "no match".

use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_interop::matching::answer_ids;
use cresset_protocol::ids::SECONDS_PER_DAY;

use super::*;
use crate::oprf::Blind;
use crate::records::ReceivedQueryRecord;
use crate::values::blind_value;

const REFUSED_FOR_QUOTA: (Verdict, HolderState, Option<&str>) = (Verdict::Unknown, HolderState::Refused, Some("quota"));

#[tokio::test(flavor = "multi_thread")]
async fn a_person_approves_or_declines_within_the_quota() {
    let net = Net::start(MatchingConfig { answer: ApprovalMode::Ask, per_day: 32, ..MatchingConfig::default() }).await;
    net.hold(&["held.example"]).await;
    let approved = net.send(&["held.example"]).await;
    let declined = net.send(&["held.example"]).await;
    assert_eq!(summary(&net.result(approved).await), (Verdict::Unknown, HolderState::Waiting, None));
    assert_eq!(summary(&net.ask(&["held.example"]).await), REFUSED_FOR_QUOTA);
    assert_eq!(net.at.list_pending_approvals().unwrap().len(), 2);
    let reader = net.at.alerts.reader(&cresset_alerts::AlertAuthor::operator());
    let work = cresset_gateway::work::WorkSource::list_work(&*net.at.matching, &reader).unwrap();
    assert!(work.len() == 2 && work.iter().all(|item| item.due.is_some() && item.id.starts_with("query-")));
    assert_eq!(
        net.at.approve_or_refuse_pending_query("bert".into(), approved, true).await.unwrap().state,
        ReceivedState::Answered
    );
    assert_eq!(
        net.at.approve_or_refuse_pending_query("bert".into(), declined, false).await.unwrap().state,
        ReceivedState::Refused
    );
    assert!(net.at.approve_or_refuse_pending_query("bert".into(), declined, true).await.is_err());
    assert_eq!(net.result(approved).await.verdict, Verdict::Match);
    assert_eq!(summary(&net.result(declined).await), (Verdict::Unknown, HolderState::Refused, Some("declined")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_without_an_offer_refuses_and_leaves_the_verdict_open() {
    let net = Net::holding(&["held.example"]).await;
    net.give_role(&["LU"]);
    net.at.replace_key_and_offer().await.unwrap();
    let view = net.ask(&["held.example", "other.example"]).await;
    assert_eq!([view.values[0].verdict, view.values[1].verdict], [Verdict::Match, Verdict::Unknown]);
    assert_eq!((view.hubs[1].state, view.hubs[1].cause.as_deref()), (HolderState::Refused, Some("no-offer")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_waits_for_the_first_offer() {
    let net = Net::start(MatchingConfig::default()).await;
    let id = net.send(&["held.example"]).await;
    assert_eq!(net.result(id).await.hubs[0].state, HolderState::Waiting);
    net.hold(&["held.example"]).await;
    assert_eq!(net.result(id).await.verdict, Verdict::Match);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_query_is_refused_and_one_from_a_hub_without_the_role_ignored() {
    let net = Net::holding(&["held.example"]).await;
    for asker in [&net.ee, &net.lu] {
        asker.send_to(&net.at, new_id(), MatchBody::Query { elements: vec![[0; 32]; 16] });
    }
    net.settle();
    let received = net.at.listed().received;
    let seen = Vec::from_iter(received.iter().map(|query| (query.from.country.as_str(), query.detail.as_deref())));
    assert_eq!(seen, [("EE", Some("invalid"))]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_faulty_answer_or_a_missing_offer_is_no_result() {
    let net = Net::holding(&["held.example"]).await;
    let offer = ObjectUuid::parse_hyphenated(&net.at.listed().offer.unwrap().id).unwrap();
    let valid = blind_value(&Blind::from_seed(&[1; 32], 0), "");
    let with_identity_at =
        |position: usize| Vec::from_iter((0..16).map(|at| if at == position { [0; 32] } else { valid }));
    for (offer, elements, state) in [
        (offer, with_identity_at(0), HolderState::Unknown),
        (offer, with_identity_at(15), HolderState::Unknown),
        (offer, vec![valid; 128], HolderState::Unknown),
        (new_id(), vec![valid; 16], HolderState::Waiting),
    ] {
        let query = net.send(&["other.example"]).await;
        net.at.send_to(&net.ee, *answer_ids(&query).end(), MatchBody::Answer { query, offer, elements });
        net.sync();
        net.ee.work();
        assert_eq!(summary(&net.ee.wait_for_results(query, 0).await.unwrap()), (Verdict::Unknown, state, None));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn national_policy_can_forbid_answers() {
    let net = Net::holding(&["held.example"]).await;
    let policies = r#"@id("no-answers") @except("exits") @words("we answer nobody")
        forbid (principal, action == Action::"release", resource) when { resource.purposes.contains("match-answer") };"#;
    let hub = &net.gateway.hub.services;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: hub.log.now() };
    block_in_place(|| national::adopt_bundle(&hub.policy, &proposal, &by)).unwrap();
    net.at.replace_key_and_offer().await.unwrap();
    assert_eq!(net.ask(&["held.example"]).await.verdict, Verdict::Unknown);
    let query = net.at.listed().received.remove(0);
    assert!(query.state == ReceivedState::Unanswered && query.detail.unwrap().contains("we answer nobody"));
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_restart_neither_resets_nor_doubles_the_quota() {
        let per_day_for = [("ee".to_owned(), 32)].into();
        let mut net = Net::start(MatchingConfig { per_day: 0, per_day_for, ..MatchingConfig::default() }).await;
        net.hold(&["held.example"]).await;
        for _ in 0..2 {
            assert_eq!(net.ask(&["held.example"]).await.verdict, Verdict::Match);
            // Simulate a crash after the answer was sent but before that was recorded.
            for query in net.at.records.load_with_prefix::<ReceivedQueryRecord>("").unwrap() {
                net.at.records.put(&ReceivedQueryRecord { is_closed: false, ..query }).unwrap();
            }
            net = net.restart_holder().await;
        }
        assert_eq!(summary(&net.ask(&["held.example"]).await), REFUSED_FOR_QUOTA);
        net.gateway.hub.pass(SECONDS_PER_DAY);
        net.at.replace_key_and_offer().await.unwrap();
        assert_eq!(net.ask(&["held.example"]).await.verdict, Verdict::Match);
    }
}
