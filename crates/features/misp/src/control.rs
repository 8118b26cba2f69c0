//! The control routes behind `cresset connector misp`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_hub::publish::response::PublishResponse;

use crate::connector::{
    ConnectionTest, ConnectorList, ConnectorStatus, PullPageQuery, PulledPage, SyncDirection, SyncReport,
};
use crate::gateway::MispGateway;

/// Response: MISP servers and feeds that this hub exchanges events with.
pub const LIST: Operation<(), ConnectorList> = Operation::get("/v1/misp");

/// Response: its events counted by outcome, those that may need attention, the last exchange.
pub(crate) const STATUS: Operation<(), ConnectorStatus> = Operation::get("/v1/misp/{name}");

/// Response: whether it answers, and whom it tells.
pub const TEST: Operation<(), ConnectionTest> = Operation::post_query("/v1/misp/{name}/test");

/// Response: one pull, with what became of each event.
pub(crate) const PULL: Operation<(), SyncReport> = Operation::post_query("/v1/misp/{name}/pull");

/// Request: `after`, the UUID of the last event of the page before.
/// Response: pulls the next 25 waiting events; `events`, each with its `title` and the `object` as a publish reports it;
/// `remaining`.
pub const PULL_PAGE: Operation<PullPageQuery, PulledPage> =
    Operation::post_query("/v1/misp/{name}/pull-page").without_deadline();

/// Response: one push, with what became of each event.
pub(crate) const PUSH: Operation<(), SyncReport> = Operation::post_query("/v1/misp/{name}/push");

/// Response: publishes a last, empty version of an event that was deleted, unpublished or restricted on that server,
/// and withdraws the earlier ones; the answer is that of `POST /v1/publish`.
pub(crate) const WITHDRAW: Operation<(), PublishResponse> = Operation::post_query("/v1/misp/{name}/withdraw/{event}");

pub(crate) fn routes(misp: Arc<MispGateway>) -> Router {
    Routes::new(misp)
        .blocking(LIST, |misp, _, ()| Ok(ConnectorList { servers: misp.connectors().list() }))
        .blocking(STATUS, |misp, call, ()| Ok(misp.connectors().find(call.id())?.load_status()?))
        .awaiting(TEST, async |misp, call, ()| Ok(misp.connectors().find(call.id())?.test_connection().await))
        .awaiting(PULL, async |misp, call, ()| {
            Ok(misp.connectors().find(call.id())?.sync_with_retries(SyncDirection::Pull).await)
        })
        .awaiting(PULL_PAGE, async |misp, call, query| Ok(misp.connectors().find(call.id())?.pull_page(query).await?))
        .awaiting(PUSH, async |misp, call, ()| {
            Ok(misp.connectors().find(call.id())?.sync_with_retries(SyncDirection::Push).await)
        })
        .awaiting(WITHDRAW, async |misp, call, ()| {
            Ok(misp.connectors().find(call.id())?.empty_and_withdraw_event(call.second_id()).await?)
        })
        .finish()
}
