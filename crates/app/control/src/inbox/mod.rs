//! The inbox: one queue for all work that waits for a person, with owners and notes for the next shift.

pub mod commands;
mod queue;
mod store;
mod tally;
pub mod types;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::reading::{AccountScopedRequest, find_account_principal};
use cresset_api::{Call, Operation, Routes};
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
use self::types::{Inbox, InboxChange, InboxEntry, InboxQuery};

pub(crate) use self::queue::operator_principal;
pub use self::queue::{NOTE_CHARS_MAX, WorkQueue, find_user_name};
pub use self::store::HandoverStore;
pub use self::tally::UnreadPage;

const SWEEP_PERIOD: Duration = Duration::from_secs(600);

/// Request: `account`.
/// Response: the open and owned work `items`, and how many are `omitted`. Nothing of it is TLP:RED content.
const LIST: Operation<InboxQuery, Inbox> = Operation::get("/v1/inbox");

/// Request: `account`.
/// Response: one item: `id`, `kind`, `state` (`waiting`, `unread`, `in-hand`, `closed`), `title`, `summary`, `details`,
/// `tlp`, `severity`, `exercise`, `since`, `due`, `overdue`, `path`, `command`, `owner`, `notes` and `closed_notes`.
const SHOW: Operation<InboxQuery, InboxEntry> = Operation::get("/v1/inbox/{id}");

/// Request: `account`; `request`: `take`, `give-back`, `read`, `done`, or an object with `note`.
/// Response: the changed item.
const CHANGE: Operation<AccountScopedRequest<InboxChange>, InboxEntry> = Operation::post("/v1/inbox/{id}");

impl HubFeature for WorkQueue {
    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self).blocking(LIST, list_items).blocking(SHOW, show_item).blocking(CHANGE, change_item).finish()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.run_until_cancelled_owned(sweep_periodically(self)).map(drop))
    }
}

async fn sweep_periodically(queue: Arc<WorkQueue>) {
    queue.context.hub.create_job("notes of finished work").repeat(Next::After(SWEEP_PERIOD), || queue.sweep()).await;
}

fn list_items(queue: &Arc<WorkQueue>, _: &Call, query: InboxQuery) -> Result<Inbox, ServiceError> {
    queue.read_as(resolve_person(queue, query.account.as_deref())?, |reader| queue.list(reader))
}

fn show_item(queue: &Arc<WorkQueue>, call: &Call, query: InboxQuery) -> Result<InboxEntry, ServiceError> {
    let principal = resolve_person(queue, query.account.as_deref())?;
    queue.read_as(principal, |reader| queue.find(reader, call.id()))?.ok_or_else(item_not_found_error)
}

fn change_item(
    queue: &Arc<WorkQueue>,
    call: &Call,
    AccountScopedRequest { account, request }: AccountScopedRequest<InboxChange>,
) -> Result<InboxEntry, ServiceError> {
    let principal = resolve_person(queue, account.as_deref())?;

    // An operator may give an item to an account, but never writes in its name.
    let uid = call.caller.require_uid()?;
    let is_assignment = account.is_some() && request == InboxChange::Take;
    let user = if is_assignment { derive_user_number(&principal.account) } else { uid };

    queue.read_as(principal, |reader| queue.change(reader, user, call.id(), request))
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
