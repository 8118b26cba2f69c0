//! Lets an operator run a query as an account, and see only what policy shows that account.

use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AccountId, OutputTarget, Principal, Reader};
use cresset_hub::error::ServiceError;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::error::ApiError;
use crate::routes::run_blocking;

/// A request of the HTTPS API, made by an operator.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountScopedRequest<T> {
    /// Name or id of the account to read as; by default a person of the hub's own organisation.
    pub account: Option<String>,
    /// The wrapped request.
    pub request: T,
}

/// Runs `work` on a blocking thread with a reader for the given account, or else for a person of the hub's own organisation.
///
/// The reader never shows TLP:RED: the operator may not be cleared, and the access log would name somebody else.
pub async fn read_as_account<Request: Send + 'static, T: Send + 'static>(
    context: GatewayContext,
    AccountScopedRequest { account, request }: AccountScopedRequest<Request>,
    output: OutputTarget,
    work: fn(&GatewayContext, &Reader<'_>, Request) -> Result<T, ServiceError>,
) -> Result<T, ApiError> {
    let principal = resolve_principal(&context, account.as_deref())?;
    let permit = context.access.acquire_permit(output.lane()).await.map_err(ServiceError::internal)?;
    let client = Arc::new(());
    let waiting = Arc::downgrade(&client);

    let reading = run_blocking(move || {
        let _permit = permit;
        output
            .lane()
            .run_at_lane_priority(|| work(&context, &context.access.reader(principal, output, waiting), request))
    });
    Ok(reading.await?)
}

/// Looks an account up by name or id. With `None`, returns the permissions of a person in the hub's own organisation.
pub fn resolve_principal(context: &GatewayContext, account: Option<&str>) -> Result<Principal, ServiceError> {
    match account {
        Some(name) => find_account_principal(context, name),
        None => Ok(internal_principal("the operator", Client::new(ClientKind::Person))),
    }
}

/// The identity under which a command or feature reads when it has no account. `name` determines its id in the access log.
pub fn internal_principal(name: &str, client: Client) -> Principal {
    Principal { account: AccountId::from_connector_name(name), organisation: ObjectUuid([0; 16]), client, assets: None }
}

/// The account with a name or id.
pub fn find_account_principal(context: &GatewayContext, name: &str) -> Result<Principal, ServiceError> {
    let accounts = context.accounts.snapshot();
    let mut named = accounts.all().filter(|account| account.name == name || account.id.to_string() == name);
    match (named.next(), named.next()) {
        (Some(account), None) => Ok(account.principal()),
        (Some(_), Some(_)) => {
            Err(ServiceError::usage_error("several accounts have this name").with_hint("give its id"))
        }
        (None, _) => Err(ServiceError::not_found("that account").with_hint("`cresset account list` shows them")),
    }
}
