//! The authenticated account behind a request, and how a handler reads objects for it.

use std::ops::Deref;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use cresset_hub::access::{AccessService, AccountId, OutputTarget, Principal, Reader};
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::OwnedSemaphorePermit;

use crate::accounts::Account;
use crate::error::HttpError;

/// An extractor for handlers. It holds one of the account's concurrency permits: keep it for as long as the work lasts, so that a client
/// cannot free the permit by disconnecting.
#[derive(Clone, Debug)]
pub struct Caller {
    account: Arc<Account>,
    _permit: Option<Arc<OwnedSemaphorePermit>>,
}

impl Caller {
    pub fn new(account: Arc<Account>, permit: Option<OwnedSemaphorePermit>) -> Self {
        Self { account, _permit: permit.map(Arc::new) }
    }
}

impl Deref for Caller {
    type Target = Account;

    fn deref(&self) -> &Account {
        &self.account
    }
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, HttpError> {
        // A route that was mounted outside authentication must serve nobody.
        parts.extensions.get::<Self>().cloned().ok_or_else(HttpError::unauthenticated)
    }
}

/// Reads on a blocking thread, as this caller and for this output. Scans stop when the request is dropped.
/// A public route has `None` as its caller: policy then decides what anybody may see.
pub async fn read_as_caller<T: Send + 'static>(
    access: &Arc<AccessService>,
    caller: impl Into<Option<Caller>>,
    output: OutputTarget,
    work: impl FnOnce(&Reader<'_>) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let caller: Option<Caller> = caller.into();
    let permit = access.acquire_permit(output.lane()).await.map_err(|error| HttpError::internal(&error))?;

    let request = Arc::new(());
    let access = access.clone();
    let waiting = Arc::downgrade(&request);
    let work = move || {
        let _permit = permit;
        let principal = caller.as_ref().map_or_else(anonymous_principal, |caller| caller.principal());
        work(&access.reader(principal, output, waiting))
    };
    cresset_tasks::spawn_blocking(move || output.lane().run_at_lane_priority(work))
        .await
        .map_err(|error| HttpError::internal(&error))?
}

fn anonymous_principal() -> Principal {
    let account = AccountId::from_connector_name("the public");
    Principal { account, organisation: ObjectUuid([0; 16]), client: Client::new(ClientKind::Anyone), assets: None }
}
