//! The inbox: one queue for all work that waits for a person, with owners and notes for the next shift.

pub mod commands;
mod queue;
mod store;
mod tally;
pub mod types;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, read_json, run_blocking};
use cresset_api::reading::{AccountScopedRequest, find_account_principal};
use cresset_gateway::HubFeature;
use cresset_hub::access::Principal;
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_hub::log::two_person::derive_user_number;
use cresset_policy::ClientKind;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use self::queue::item_not_found_error;
pub(crate) use self::queue::operator_principal;
pub use self::queue::{NOTE_CHARS_MAX, WorkQueue, find_user_name};
pub use self::store::HandoverStore;
pub use self::tally::UnreadPage;
use self::types::{Inbox, InboxChange, InboxEntry, InboxQuery};

const SWEEP_PERIOD: Duration = Duration::from_secs(600);

type Queue = State<Arc<WorkQueue>>;

impl HubFeature for WorkQueue {
    fn control_routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/v1/inbox", get(handle_list))
            .route("/v1/inbox/{id}", get(handle_show).post(handle_change))
            .with_state(self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.run_until_cancelled_owned(sweep_periodically(self)).map(drop))
    }
}

async fn sweep_periodically(queue: Arc<WorkQueue>) {
    queue.context.hub.create_job("notes of finished work").repeat(Next::After(SWEEP_PERIOD), || queue.sweep()).await;
}

async fn handle_list(State(queue): Queue, Params(query): Params<InboxQuery>) -> ApiResult<Inbox> {
    let principal = resolve_person(&queue, query.account.as_deref())?;
    Ok(Json(run_blocking(move || queue.read_as(principal, |reader| queue.list(reader))).await?))
}

async fn handle_show(
    State(queue): Queue,
    Path(id): Path<String>,
    Params(query): Params<InboxQuery>,
) -> ApiResult<InboxEntry> {
    let principal = resolve_person(&queue, query.account.as_deref())?;
    let found = run_blocking(move || queue.read_as(principal, |reader| queue.find(reader, &id))).await?;
    Ok(Json(found.ok_or_else(item_not_found_error)?))
}

async fn handle_change(
    State(queue): Queue,
    caller: Caller,
    Path(id): Path<String>,
    body: Body,
) -> ApiResult<InboxEntry> {
    let AccountScopedRequest::<InboxChange> { account, request } = read_json(body, REQUEST_BYTES_MAX).await?;
    let principal = resolve_person(&queue, account.as_deref())?;

    // An operator may give an item to an account, but never writes in its name.
    let uid = caller.require_uid()?;
    let is_assignment = account.is_some() && request == InboxChange::Take;
    let user = if is_assignment { derive_user_number(&principal.account) } else { uid };

    let change = move || queue.read_as(principal, |reader| queue.change(reader, user, &id, request));
    Ok(Json(run_blocking(change).await?))
}

fn resolve_person(queue: &WorkQueue, account: Option<&str>) -> Result<Principal, ServiceError> {
    let Some(name) = account else { return Ok(operator_principal()) };
    let principal = find_account_principal(&queue.context, name)?;
    if principal.client.kind != ClientKind::Person {
        return Err(ServiceError::usage_error("only accounts of the kind `person` have an inbox")
            .with_hint("`cresset account list` shows the kinds"));
    }
    Ok(principal)
}
