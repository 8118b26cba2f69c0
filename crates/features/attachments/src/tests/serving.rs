//! Tests which hubs the origin serves.

use cresset_hub::state::orders;
use cresset_network::{AttachmentPiece, AttachmentSource, RequestRejection};
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::fetch::FetchShare;

use super::*;
use crate::serve::AttachmentServer;

fn fetch_records(hub: &HubServices) -> Vec<(ObjectUuid, HubId)> {
    let logs = &hub.log.store().logs;
    let log = &hub.log.id;
    let openings = (0..logs.log_size(log).unwrap().0).filter_map(|index| logs.opening(log, LeafIndex(index)).unwrap());
    openings.filter_map(|opening| FetchShare::decode(&opening.share).ok()).map(|it| (it.object, it.hub)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_active_hubs_that_were_given_the_key_are_served_and_each_is_logged_once() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let services = &hub.services;
    let ee = hub_id(services, "EE");
    let lu = hub_id(services, "LU");
    let id = side.add(new_upload(5)).await;
    let server = Arc::new(AttachmentServer::new(side.context.clone()));
    let ask =
        async |hub, id, chunk| server.clone().piece(hub, id, AttachmentPiece::Chunk(chunk)).await.map(|it| it.len());

    assert_eq!(ask(lu, id, 0).await, Err(RequestRejection::NotFound));
    assert_eq!(ask(ee, ObjectUuid([1; 16]), 0).await, Err(RequestRejection::NotFound));
    assert_eq!(ask(ee, id, 1).await, Err(RequestRejection::Invalid));
    assert_eq!(fetch_records(services), []);
    assert_eq!(ask(ee, id, 0).await, Ok(33));
    let restarted = Arc::new(AttachmentServer::new(side.context.clone()));
    assert_eq!(restarted.piece(ee, id, AttachmentPiece::Digests).await.map(|it| it.len()), Ok(32));
    assert_eq!(fetch_records(services), [(id, ee)]);

    let membership = &services.log.membership;
    let now = services.log.now();
    let order = || orders::OperatorDecision { uid: 1_001, at: now, reason: "a test".into() };
    membership.update_restrictions(now, |brake| brake.releases = Some(order())).unwrap();
    assert_eq!(
        (ask(ee, id, 0).await, ask(lu, id, 0).await),
        (Err(RequestRejection::Busy), Err(RequestRejection::NotFound))
    );
    assert!(side.uploads().begin_or_resume(OPERATOR, new_upload(5)).await.is_err());
    membership.update_restrictions(now, |brake| brake.releases = None).unwrap();
    membership.update_restrictions(now, |brake| brake.block(ee, order())).unwrap();
    assert_eq!(ask(ee, id, 0).await, Err(RequestRejection::NotFound));
    membership.update_restrictions(now, |brake| brake.unblock(&ee)).unwrap();
    assert_eq!(ask(ee, id, 0).await, Ok(33));

    withdraw(services, id);
    assert_eq!(ask(ee, id, 0).await, Err(RequestRejection::NotFound));
    services.log.writer.pause();
    assert_eq!(ask(ee, id, 0).await, Err(RequestRejection::Busy), "while the gate is closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn content_on_hold_is_not_served_and_goes_some_time_after_the_hold_is_cancelled() {
    let hub = TestHub::start(|_| ()).await;
    let side = Side::of(&hub);
    let mut new = new_upload(5);
    let publisher = &hub.services.publisher;
    new.query.hold_s = Some(3_600);
    let id = side.add(new).await;
    let server = Arc::new(AttachmentServer::new(side.context.clone()));
    assert_eq!(
        server.piece(hub_id(&hub.services, "EE"), id, AttachmentPiece::Digests).await,
        Err(RequestRejection::NotFound)
    );
    side.upkeep.run_maintenance_round(true).unwrap();
    publisher.reject_waiting(&[publisher.review().list_unsent().unwrap()[0].0]).unwrap();
    side.upkeep.run_maintenance_round(true).unwrap();
    assert!(
        side.path(FileStage::Own, &id).exists(),
        "it cannot be told from content whose manifest a restore has lost"
    );
    hub.pass(7 * 86_400);
    side.upkeep.run_maintenance_round(true).unwrap();
    assert!(!side.path(FileStage::Own, &id).exists());
}
