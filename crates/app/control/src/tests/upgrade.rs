//! What `status` says about upgrades.

use cresset_protocol::codec;
use cresset_protocol::ids::LeafIndex;
use cresset_provenance::queues::deferred::DeferredRetry;

use crate::fixture::TestNode;

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_says_when_the_roster_demands_a_wire_version_that_it_does_not_speak() {
    use cresset_protocol::membership::roster::{RosterBody, VersionRange};

    let hub = TestNode::start(|_| ()).await;
    let body = hub.services.log.membership.snapshot().roster.body().clone();
    let roster = |version| {
        let mut file = RosterBody { versions: VersionRange { min: version, max: version }, ..body.clone() };
        file.version.0 += 1;
        file.predecessors = vec![cresset_protocol::membership::digest::roster_digest(&codec::encode(&body))];
        hub.signed_roster(&file)
    };
    assert!(
        hub.control
            .rosters
            .import_roster_suspension_or_policy(roster(4))
            .await
            .unwrap_err()
            .message
            .contains("upgrade Cresset")
    );
    let status = hub.control.status.collect_status().await.unwrap();
    assert!(status.warnings.iter().any(|warning| warning.contains("raises the wire version to 4")));
    assert_eq!((status.wire_version.in_force, status.wire_version.not_ready.len()), (3, 2));

    hub.control.rosters.import_roster_suspension_or_policy(roster(3)).await.unwrap();
    let status = hub.control.status.collect_status().await.unwrap();
    assert!(!status.warnings.iter().any(|warning| warning.contains("wire version")));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_upgrade_step_while_the_roster_states_an_old_wire_version() {
    let hub = TestNode::start(|_| ()).await;
    for (version, is_named) in [(1, true), (2, true), (3, false)] {
        hub.set_wire_version(version, &[]);
        let status = hub.control.status.collect_status().await.unwrap();
        let has_step = status.warnings.iter().any(|warning| warning.contains("roster next --wire-version 3"));
        assert_eq!((status.wire_version.in_force, has_step), (version, is_named));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_counts_the_objects_that_wait_for_an_upgrade() {
    let hub = TestNode::start(|_| ()).await;
    let log = &hub.services.log;
    (0..2).for_each(|index| log.store().queues.defer(&log.id, LeafIndex(index), DeferredRetry::Inbox).unwrap());
    let status = hub.control.status.collect_status().await.unwrap();
    assert!(status.deferred == 2 && status.warnings.iter().any(|warning| warning.contains("cannot read: 2")));
}
