//! Tests of explanations on a full node whose policies change.

use cresset_api::caller::Caller;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;

use super::*;
use crate::ControlServices;
use crate::fixture::TestNode;
use crate::policy::{AdoptPolicyRequest, RollbackRequest};

const ALICE: Caller = Caller { uid: Some(1_001) };
const UUID: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";
const EVENT: &str = r#"{"Event":{"uuid":"5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e","info":"Beacon","timestamp":"1","Tag":[{"name":"tlp:green"}],
    "Attribute":[{"uuid":"5f1c2d8e-0d3c-4a3d-9f5e-000000000001","type":"domain","category":"Network activity","value":"beacon.example"}]}}"#;
const RULE: &str = r#"@id("not-to-lu") @words("nothing goes to LU")
forbid (principal, action == Action::"release", resource) when { principal.country == "LU" };"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_release_is_explained_by_the_policy_of_its_time() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let request =
        AdoptPolicyRequest { name: "law".into(), version: None, policies: RULE.into(), reason: "an exercise".into() };
    hub.policies.adopt_policy(ALICE, request).await.unwrap();
    assert_eq!(reached(&publish(hub, EVENT.into(), PublishQuery::default()).await), ["EE"]);
    hub.policies.roll_back_policy(ALICE, RollbackRequest { reason: "it is over".into() }).await.unwrap();

    let query = ExplainQuery { hub: "LU".into(), ..ExplainQuery::default() };
    let then = hub
        .explainer
        .explain_release_decisions(ExplainQuery { object: Some(UUID.into()), ..query.clone() }, None)
        .await
        .unwrap();
    assert_eq!(rules(&then), [(false, "not-to-lu", "national")]);
    assert_eq!(then.objects[0].answers[0].reasons[0].inputs["principal.country"], "LU");
    let now = hub.explainer.explain_release_decisions(query, Some(EVENT.into())).await.unwrap();
    assert_eq!(rules(&now), [(true, "tlp-green", "baseline")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_are_tried_and_not_put_in_force() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let query = PublishQuery { policy_bytes: Some(RULE.len() as u64), ..PublishQuery::default() };
    let tried = PublishQuery { dry_run: true, ..query.clone() };
    assert_eq!(reached(&publish(hub, [RULE, EVENT].concat(), tried.clone()).await), ["EE"]);
    assert_eq!(hub.policies.load_active_policy().unwrap().bundles.len(), 1);

    let refused =
        async |text: String, query| hub.publishing.publish(ALICE, text.into(), query).await.unwrap_err().message;
    assert!(refused([RULE, EVENT].concat(), query).await.contains("only be used in a dry run"));
    let widening = RULE.replace("forbid", "permit");
    assert!(refused([widening.as_str(), EVENT].concat(), tried.clone()).await.contains("may only forbid"));
    assert!(refused("short".into(), tried).await.contains("shorter"));
    assert_eq!(reached(&publish(hub, EVENT.into(), PublishQuery::default()).await), ["EE", "LU"]);
}

async fn publish(hub: &ControlServices, text: String, query: PublishQuery) -> PublishResponse {
    hub.publishing.publish(ALICE, text.into(), query).await.unwrap()
}

fn reached(answer: &PublishResponse) -> Vec<&str> {
    let hubs = answer.objects[0].hubs.iter().filter(|hub| !hub.released.is_empty());
    let mut countries: Vec<&str> = hubs.map(|hub| hub.country.as_str()).collect();
    countries.sort_unstable();
    countries
}

/// For each group of units: whether it is released, and the id and layer of the deciding rule.
fn rules(answer: &ExplainResponse) -> Vec<(bool, &str, &str)> {
    let answers = answer.objects[0].answers.iter();
    answers.map(|one| (one.released, one.reasons[0].id.as_str(), one.reasons[0].layer.as_str())).collect()
}
