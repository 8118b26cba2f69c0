//! The control routes behind `cresset object concerns`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Call, Operation, Routes};
use cresset_gateway::connector::AccountPin;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::audience::ConcernedAccount;
use crate::feed::{ConcernList, ConcernSelection};
use crate::item::ObjectHead;
use crate::preview::{PREVIEWED_MAX, ProductPreview};
use crate::service::ConcernService;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConcernedAccountsQuery {
    pub(crate) offset: Option<usize>,
    pub(crate) limit: Option<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConcernedAccountsResponse {
    pub(crate) object: ObjectHead,
    pub(crate) total: usize,
    /// The number of concerned accounts from which policy hides all of their asset matches.
    pub(crate) excluded: usize,
    /// The requested page, most severe first.
    pub(crate) constituents: Vec<ConcernedAccount>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConcernsQuery {
    /// The id or unique name of an account.
    pub(crate) account: String,
    /// Earliest storage time, in POSIX seconds.
    pub(crate) since: Option<u64>,
    /// The cursor from the previous response.
    pub(crate) cursor: Option<String>,
    pub(crate) limit: Option<usize>,
}

/// The objects that concern an account, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConcernsResponse {
    pub(crate) account: String,
    pub(crate) organisation: String,
    /// The number of the organisation's registered assets.
    pub(crate) assets: usize,
    #[serde(flatten)]
    pub(crate) found: ConcernList,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PreviewRequest {
    pub(crate) products: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PreviewResponse {
    pub(crate) matches: Vec<ProductPreview>,
}

const OBJECTS: usize = 20;

/// Request: `offset`, `limit`.
/// Response: the accounts whose assets an object names, each with its reasons and whether it may read them.
pub(crate) const CONCERNED_ACCOUNTS: Operation<ConcernedAccountsQuery, ConcernedAccountsResponse> =
    Operation::get("/v1/objects/{uuid}/constituents");

/// Request: `account`, `since`, `cursor`, `limit`.
/// Response: the objects that match an account's assets, newest first; on the first page also the `exploited`
/// vulnerabilities of its products.
pub(crate) const ACCOUNT_CONCERNS: Operation<ConcernsQuery, ConcernsResponse> = Operation::get("/v1/concerns");

/// Request: `products`, at most 50.
/// Response: `matches`: for each product, the numbers of advisories and exploited vulnerabilities that it matches, or
/// `suggestions`.
pub(crate) const PREVIEW: Operation<PreviewRequest, PreviewResponse> =
    Operation::post("/v1/concerns/products").reading();

pub(crate) fn routes(concerns: Arc<ConcernService>) -> Router {
    Routes::new(concerns)
        .blocking(CONCERNED_ACCOUNTS, list_concerned_accounts)
        .blocking(ACCOUNT_CONCERNS, list_account_concerns)
        .blocking(PREVIEW, preview_products)
        .finish()
}

fn preview_products(
    concerns: &Arc<ConcernService>,
    _: &Call,
    PreviewRequest { products }: PreviewRequest,
) -> Result<PreviewResponse, ServiceError> {
    if products.len() > PREVIEWED_MAX {
        return Err(ServiceError::usage_error(format!("give at most {PREVIEWED_MAX} products at a time")));
    }
    Ok(PreviewResponse { matches: concerns.preview_product_matches(&concerns.operator_reader(), &products)? })
}

fn list_concerned_accounts(
    concerns: &Arc<ConcernService>,
    call: &Call,
    ConcernedAccountsQuery { offset, limit }: ConcernedAccountsQuery,
) -> Result<ConcernedAccountsResponse, ServiceError> {
    let uuid = ObjectUuid::parse_hyphenated(&call.id().to_lowercase()).map_err(|_| {
        ServiceError::usage_error("invalid object id: expected a UUID")
            .with_hint("`cresset list` and `cresset search` show the UUIDs")
    })?;

    let audience = concerns.find_concerned_accounts(&concerns.operator_reader(), &uuid)?.ok_or_else(|| {
        ServiceError::not_found("that object").with_hint("withdrawn objects and TLP:RED are not compared with assets")
    })?;
    let first = offset.unwrap_or(0);
    let constituents = audience.iter_accounts(first..first.saturating_add(limit.unwrap_or(usize::MAX))).collect();
    let total = audience.count();
    let excluded = audience.count_without_read_access();
    Ok(ConcernedAccountsResponse { object: audience.object, total, excluded, constituents })
}

fn list_account_concerns(
    concerns: &Arc<ConcernService>,
    _: &Call,
    ConcernsQuery { account, since, cursor, limit }: ConcernsQuery,
) -> Result<ConcernsResponse, ServiceError> {
    let selection = ConcernSelection { since: since.unwrap_or(0), cursor, limit: limit.unwrap_or(OBJECTS) };

    let account = AccountPin::default().resolve_and_pin(&concerns.accounts(), &account);
    let account = account.map_err(|error| ServiceError::from_diagnostic(ErrorKind::NotFound, &error))?;
    Ok(ConcernsResponse {
        account: account.id.to_string(),
        organisation: account.organisation.name.clone(),
        assets: account.assets.as_ref().map_or(0, |assets| assets.entries().len()),
        found: concerns.list_newest_first(&concerns.operator_reader(), &account, &selection)?,
    })
}
