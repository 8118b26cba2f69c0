//! Tests the policy of a running node when its roster changes or its disk is restored.

use std::time::Duration;

use cresset_policy::{Engine, Layer, PolicyBundle};
use cresset_protocol::ids::{Binding, LeafIndex};
use cresset_protocol::log::public::PublicShare;
use cresset_provenance::StoreOptions;
use cresset_provenance::fsck::FsckOptions;

use super::*;
use crate::config::HubConfig;
use crate::error::ServiceError;
use crate::log::records::LeafMaker;
use crate::log::two_person::OperatorApproval;
use crate::order::PublishParameters;
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishResponse;
use crate::publish::{Publisher, execute_plans, parse_and_plan};
use crate::startup::fixture::TestHub;

const ALICE: Option<u32> = Some(1_001);
const NOT_TO_LU: &str = r#"@id("not-to-lu") @words("not to Luxembourg")
    forbid (principal, action == Action::"release", resource) when { principal.country == "LU" };"#;

fn event(number: u8) -> String {
    format!(
        r#"{{"Event":{{"uuid":"5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d{number:02x}","info":"Beacon","timestamp":"1",
        "Orgc":{{"name":"CSIRT Utopia"}},"Tag":[{{"name":"tlp:green"}}]}}}}"#
    )
}

async fn publish(hub: &Arc<Publisher>, number: u8) -> Result<PublishResponse, ServiceError> {
    hub.publish(ALICE, event(number).into_bytes(), PublishQuery::default()).await
}

/// Puts a release into the queue of a paused writer, where no publish would go, and returns its countries.
fn queue(hub: &Publisher, number: u8) -> Vec<String> {
    let parameters = PublishParameters::default();
    let plans = parse_and_plan(hub, event(number).as_bytes(), &parameters).unwrap();
    let receiving = plans[0].plan.hubs.iter().filter(|hub| hub.view.is_some());
    let mut countries = Vec::from_iter(receiving.map(|hub| hub.country.to_string()));
    countries.sort();

    cresset_tasks::block_in_place(|| execute_plans(hub, plans));
    countries
}

async fn reached(hub: &Arc<Publisher>, number: u8) -> Vec<String> {
    let hubs = publish(hub, number).await.unwrap().objects.remove(0).hubs;
    let mut countries: Vec<_> =
        hubs.into_iter().filter(|hub| !hub.released.is_empty()).map(|hub| hub.country).collect();
    countries.sort();
    countries
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_that_leaks_is_refused_and_the_policy_in_force_stays() {
    let alone = TestHub::start(|_| ()).await;
    let adopt = |policies: &str| {
        let proposal =
            national::NationalPolicyProposal { name: "law".into(), version: None, policies: policies.into() };
        let by = OperatorApproval {
            uid: 1_001,
            about: String::new(),
            reason: "the act".into(),
            at: alone.services.log.now(),
        };
        cresset_tasks::block_in_place(|| national::adopt_bundle(&alone.services.policy, &proposal, &by)).map(drop)
    };
    adopt(NOT_TO_LU).unwrap();

    let leaky = r#"@id("near") @words("AMBER only to our neighbour") forbid (principal, action == Action::"release", resource)
        when { resource.tlp == "AMBER" && principal.country != "LU" };"#;
    let refusal = adopt(leaky).unwrap_err().to_string();
    assert!(refusal.contains("TLP:AMBER+STRICT goes to other hubs"), "{refusal}");
    assert_eq!(reached(&alone.services.publisher, 1).await, ["EE"]);

    adopt(&format!(r#"@except("stricter, exits") {leaky}"#)).unwrap();
    assert_eq!(reached(&alone.services.publisher, 2).await, ["EE", "LU"]);
}

/// Officers name a state's own bundle in one roster, and leave it out of the next.
#[tokio::test(flavor = "multi_thread")]
async fn no_roster_lifts_a_national_policy() {
    let alone = TestHub::start(|_| ()).await;
    let hub = &alone.services.publisher;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: NOT_TO_LU.into() };
    let by =
        OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: alone.services.log.now() };
    let adopted =
        cresset_tasks::block_in_place(|| national::adopt_bundle(&alone.services.policy, &proposal, &by)).unwrap();
    assert!(matches!(adopted, national::PolicyChangeOutcome::Done(_)));
    assert_eq!(reached(hub, 1).await, ["EE"]);

    let ours = alone.services.policy.current_engine().bundles()[1];
    for (named, number) in [(Some(ours), 2), (None, 3)] {
        let body = alone.services.policy.membership.snapshot().roster.body().clone();
        alone.adopt_roster(&alone.roster_with_policy(&body, named)).unwrap();
        // The error is stored, and a publish reports it.
        let _ = apply_required_policy(&alone.services.policy);
        match named {
            Some(_) => assert!(publish(hub, number).await.unwrap_err().message.contains("not a consortium's")),
            None => assert_eq!(reached(hub, number).await, ["EE"]),
        }
    }
}

/// A restored hub accepts a publish before it recovers the part of its log that has a national policy.
#[tokio::test(flavor = "multi_thread")]
async fn what_an_old_disk_decided_is_decided_anew_when_the_log_is_back() {
    let alone = TestHub::start(|_| ()).await;
    let policy = &alone.services.policy;
    policy.log.writer.pause();
    assert_eq!(queue(&alone.services.publisher, 1), ["EE", "LU"]);

    let adopted = PolicyBundle::overlay("law", 1, Layer::National, NOT_TO_LU);
    policy.store.policies.put_policy(&adopted.digest(), &adopted.to_bytes()).unwrap();
    let engine = Engine::with_bundles(&[PolicyBundle::baseline(), adopted]).unwrap();
    let maker =
        LeafMaker { consortium: &policy.log.consortium, log: &policy.log.id, time: policy.log.now(), urgent: false };
    let leaf = maker.build_public_leaf(&PublicShare::Policy(build_policy_share(&engine)), Binding([0; 32])).unwrap();
    let size = policy.store.logs.log_size(&policy.log.id).unwrap();
    policy.store.logs.commit_mirror(&policy.log.id, LeafIndex(size.0), &[leaf.entry], None, &[]).unwrap();

    reapply_policy_after_recovery(policy).unwrap();
    assert_eq!(policy.store.closed_publishes().unwrap().len(), 1, "the decision of the old disk stands");
    assert_eq!(policy.current_engine().bundles(), engine.bundles());
    assert_eq!(queue(&alone.services.publisher, 2), ["EE"]);
    reapply_policy_after_recovery(policy).unwrap();
    assert_eq!(policy.store.closed_publishes().unwrap().len(), 1, "a decision under the policy of the log falls");
}

/// The disk loses the leaf that put the national policy in force, and the cached history. Meanwhile the roster changes.
#[tokio::test(flavor = "multi_thread")]
async fn repaired_hub_starts_under_the_policy_in_its_lost_leaves() {
    let address =
        std::net::SocketAddr::from(([127, 0, 0, 1], cresset_test_support::ports::reserve_free_port().unwrap()));
    let at = TestHub::start(|config| config.network.listen = vec![address]).await;
    let ee = at.start_peer("EE", Default::default()).await;
    let own = ee.log.id;
    let consortium = ee.log.consortium;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: NOT_TO_LU.into() };
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: ee.log.now() };
    cresset_tasks::block_in_place(|| national::adopt_bundle(&ee.policy, &proposal, &by)).unwrap();
    let adopted = ee.policy.current_engine().bundles().to_vec();
    assert_eq!(adopted.len(), 2);
    let mirrored = async {
        loop {
            let change = history::load_logged_and_queued_changes(&ee.store, &own).unwrap().pop().unwrap();
            if let Some(index) = change.index
                && at.services.store.logs.entry(&own, index).is_ok()
            {
                break index;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let index = tokio::time::timeout(Duration::from_secs(120), mirrored).await.unwrap();
    ee.stop().await;
    let roster = at.services.log.membership.snapshot().roster.clone();
    assert!(at.adopt_roster(&at.roster_after(roster.body())).unwrap());

    let database = HubConfig::new(at.config.data_dir.with_file_name("EE"), at.config.keys.clone()).database_dir();
    let store = Store::open(&database, &StoreOptions::default()).unwrap();
    store.logs.erase_opening(&own, index).unwrap();
    store.cursors.set_cursor(&format!("policy/history/{own}"), &[0]).unwrap();
    drop(store);
    let options = FsckOptions { consortium, own, is_signed: &|_, _| true, progress: &|_| {} };
    let (store, _) = Store::repair(&database, &StoreOptions::default(), &options).unwrap();
    assert!(matches!(
        history::load_and_cache_logged_changes(&store, &own),
        Err(cresset_provenance::StoreError::Gap { .. })
    ));
    drop(store);

    let ee = at.start_peer("EE", Default::default()).await;
    assert_eq!(ee.policy.current_engine().bundles(), adopted);
    assert!(ee.store.logs.gaps().unwrap().is_empty());
}
