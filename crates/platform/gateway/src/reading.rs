//! How a handler reads objects.

use std::sync::Arc;

use cresset_hub::access::{AccessService, AccountId, OutputTarget, Principal, Reader};
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;

use crate::caller::Caller;
use crate::error::HttpError;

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
