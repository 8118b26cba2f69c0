//! The inbox: one queue for all work that waits for a person, with owners and notes for the next shift.

pub mod commands;
mod decide;
mod queue;
mod room;
mod store;
pub mod types;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::reading::{AccountScopedRequest, find_account_principal};
use cresset_api::{Call, Operation, Routes};
use cresset_gateway::work::WorkSource;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::access::Principal;
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_hub::log::two_person::{SignInMethod, derive_user_number};
use cresset_policy::ClientKind;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use self::queue::read_as;
use self::types::{Inbox, InboxChange, InboxDecision, InboxEntry, InboxQuery, Settlement};

pub use self::decide::{Decider, find_verdict, require_replaceable};
pub(crate) use self::queue::operator_principal;
pub use self::queue::{NOTE_CHARS_MAX, UnreadPage, WorkQueue, find_user_name, item_not_found_error};
pub use self::room::{OpenedItem, WaitingRoom};
pub use self::store::HandoverStore;

const SWEEP_PERIOD: Duration = Duration::from_secs(600);

/// Request: `account`, `cause`.
/// Response: how many are `waiting` and `overdue`; `groups`, each with `cause`, `count` and `up_to`; the open and owned
/// work `items`, and how many are `omitted`. Nothing of it is TLP:RED content.
const LIST: Operation<InboxQuery, Inbox> = Operation::get("/v1/inbox");

/// Request: `account`.
/// Response: one item: `id`, `kind`, `state` (`waiting`, `unread`, `in-hand`, `closed`), `causes`, `title`, `summary`,
/// `details`, `tlp`, `severity`, `exercise`, `since`, `due`, `overdue`, `path`, `command`, `owner`, `notes` and `closed_notes`.
const SHOW: Operation<InboxQuery, InboxEntry> = Operation::get("/v1/inbox/{id}");

/// Request: `account`; `request`: `take`, `give-back`, `read`, `done`, or an object with `note`.
/// Response: the changed item.
const CHANGE: Operation<AccountScopedRequest<InboxChange>, InboxEntry> = Operation::post("/v1/inbox/{id}");

/// Request: `account`; `request`: `verdict` (`approve`, `reject`, `answer`), `reason`, `items` (`id`, or `cause` and
/// `up_to`), `answer` (as for `POST /v1/review/answer`) and `recipients` (`to`, `group`).
/// Response: `items`, each with its `id`, `outcome` (as for a publish, `admitted` or `rejected`) and `reason`.
const DECIDE: Operation<AccountScopedRequest<InboxDecision>, Settlement> =
    Operation::post("/v1/inbox/decide").without_deadline();

impl HubFeature for WaitingRoom {
    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self).blocking(DECIDE, decide_items).finish()
    }

    fn work_sources(self: Arc<Self>) -> Vec<Arc<dyn WorkSource>> {
        vec![self]
    }
}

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
    queue.read_as(resolve_person(&queue.context, query.account.as_deref())?, |reader| {
        queue.list(reader, query.cause.as_deref())
    })
}

fn show_item(queue: &Arc<WorkQueue>, call: &Call, query: InboxQuery) -> Result<InboxEntry, ServiceError> {
    let principal = resolve_person(&queue.context, query.account.as_deref())?;
    queue.read_as(principal, |reader| queue.find(reader, call.id()))?.ok_or_else(item_not_found_error)
}

fn change_item(
    queue: &Arc<WorkQueue>,
    call: &Call,
    AccountScopedRequest { account, request }: AccountScopedRequest<InboxChange>,
) -> Result<InboxEntry, ServiceError> {
    let principal = resolve_person(&queue.context, account.as_deref())?;

    // An operator may give an item to an account, but never writes in its name.
    let uid = call.caller.require_uid()?;
    let is_assignment = account.is_some() && request == InboxChange::Take;
    let user = if is_assignment { derive_user_number(&principal.account) } else { uid };

    queue.read_as(principal, |reader| queue.change(reader, user, call.id(), request))
}

fn decide_items(
    room: &Arc<WaitingRoom>,
    call: &Call,
    AccountScopedRequest { account, request }: AccountScopedRequest<InboxDecision>,
) -> Result<Settlement, ServiceError> {
    let uid = call.caller.require_uid()?;
    let decider = Decider { user: uid, person: uid, method: SignInMethod::UnixUser };
    let principal = resolve_person(&room.context, account.as_deref())?;
    read_as(&room.context, principal, |reader| room.settle(reader, decider, &request))
}

fn resolve_person(context: &GatewayContext, account: Option<&str>) -> Result<Principal, ServiceError> {
    let Some(name) = account else { return Ok(operator_principal()) };
    let principal = find_account_principal(context, name)?;
    if principal.client.kind != ClientKind::Person {
        return Err(ServiceError::usage_error("only accounts of the kind `person` have an inbox")
            .with_hint("`cresset account list` shows the kinds"));
    }
    Ok(principal)
}
