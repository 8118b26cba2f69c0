//! What the publisher is told about hubs that are sent no withdrawal.

use cresset_api::caller::Caller;
use cresset_api::orders::EmergencyStopRequest;
use cresset_control::withdrawals::commands::{render_details, render_list, render_withdrawal};
use cresset_control::withdrawals::types::WithdrawRequest;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::withdrawal::UndeliveredReason;
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::roster::HubStatus;
use serde_json::json;

use crate::startup::fixture::TestNode;

const OPERATOR: Caller = Caller { uid: Some(1_001) };
const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

#[tokio::test(flavor = "multi_thread")]
async fn the_publisher_learns_which_recipients_are_sent_no_withdrawal() {
    let hub = TestNode::start(|_| ()).await;
    let control = &hub.node.control;
    let log = &hub.node.services.log;
    let event =
        json!({ "Event": { "uuid": EVENT, "info": "Beacon", "timestamp": "1", "Tag": [{ "name": "tlp:green" }] }});
    control.publishing.publish(OPERATOR, event.to_string().into_bytes(), PublishQuery::default()).await.unwrap();
    control
        .action_log
        .apply_emergency_request(
            OPERATOR,
            EmergencyStopRequest::Block { hub: "EE".into(), reason: "a stolen key".into() },
        )
        .unwrap();

    let request = WithdrawRequest {
        object: EVENT.into(),
        class: "error".into(),
        reason: "wrong".into(),
        now: false,
        dry_run: false,
    };
    let answer = cresset_tasks::block_in_place(|| control.withdrawals.withdraw(OPERATOR, request)).unwrap();
    assert_eq!(
        json!(answer.undelivered),
        json!([{ "country": "EE", "domain": "ee.hub.example", "reason": "blocked" }])
    );
    assert!(render_withdrawal(&answer).contains("EE ee.hub.example: blocked here"));

    let mut roster = log.membership.snapshot().roster.body().clone();
    roster.version.0 += 1;
    roster.predecessors = vec![log.membership.snapshot().roster.digest()];
    roster.hubs.iter_mut().find(|hub| hub.country.as_str() == "LU").unwrap().status = HubStatus::Suspended;
    log.membership
        .verify_and_apply_rosters(&RosterFile::from_bytes(&hub.signed_roster(&roster)).unwrap().rosters, log.now())
        .unwrap();
    let listed = control.withdrawals.refresh_receipts_and_list(None, 10).await.unwrap();
    let reasons: Vec<_> = listed.own[0].hubs.iter().map(|hub| hub.undelivered).collect();
    assert_eq!(reasons, [Some(UndeliveredReason::Blocked), Some(UndeliveredReason::Suspended)]);
    assert!(
        render_list(&listed).contains("2 undelivered")
            && !render_details(&listed).contains("complies when it reconnects")
    );

    let recall = hub.node.services.withdrawals.list_records().unwrap().remove(0);
    let snapshot = log.membership.snapshot();
    let mut departed = snapshot.roster.find("LU").unwrap().clone();
    for (status, reason) in
        [(HubStatus::Removed, UndeliveredReason::Removed), (HubStatus::Left, UndeliveredReason::Left)]
    {
        departed.status = status;
        assert_eq!(recall.undelivered_reason(&snapshot, &log.me, &departed), Some(reason));
    }

    // A suspended hub reaches nobody, whatever the recipient's standing.
    let active = snapshot.roster.hub(&log.me).unwrap();
    assert_eq!(recall.undelivered_reason(&snapshot, &departed.id, active), Some(UndeliveredReason::SenderSuspended));

    control
        .action_log
        .apply_emergency_request(
            OPERATOR,
            EmergencyStopRequest::Unblock { hub: "EE".into(), reason: "resolved".into() },
        )
        .unwrap();
    assert_eq!(control.withdrawals.refresh_receipts_and_list(None, 10).await.unwrap().own[0].hubs[0].undelivered, None);
}
