//! The control routes behind `cresset object concerns`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, read_json, run_blocking};
use cresset_gateway::connector::AccountPin;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::audience::ConcernedAccount;
use crate::feed::{ConcernList, ConcernSelection};
use crate::item::ObjectHead;
use crate::preview::{PREVIEWED_MAX, ProductPreview};
use crate::service::ConcernService;

/// `GET /v1/objects/{uuid}/constituents?offset=&limit=`.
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

/// `GET /v1/concerns?account=&since=&cursor=&limit=`.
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

/// `POST /v1/concerns/products`.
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

pub(crate) fn build_router(concerns: Arc<ConcernService>) -> Router {
    Router::new()
        .route("/v1/objects/{uuid}/constituents", get(handle_list_concerned_accounts))
        .route("/v1/concerns", get(handle_list_account_concerns))
        .route("/v1/concerns/products", post(handle_preview_products))
        .with_state(concerns)
}

async fn handle_preview_products(
    State(concerns): State<Arc<ConcernService>>,
    body: Body,
) -> ApiResult<PreviewResponse> {
    let PreviewRequest { products } = read_json(body, REQUEST_BYTES_MAX).await?;
    let response = run_blocking(move || {
        if products.len() > PREVIEWED_MAX {
            return Err(ServiceError::usage_error(format!("give at most {PREVIEWED_MAX} products at a time")));
        }
        Ok(PreviewResponse { matches: concerns.preview_product_matches(&concerns.operator_reader(), &products)? })
    });
    Ok(Json(response.await?))
}

async fn handle_list_concerned_accounts(
    State(concerns): State<Arc<ConcernService>>,
    Path(uuid): Path<String>,
    Params(ConcernedAccountsQuery { offset, limit }): Params<ConcernedAccountsQuery>,
) -> ApiResult<ConcernedAccountsResponse> {
    let uuid = ObjectUuid::parse_hyphenated(&uuid.to_lowercase()).map_err(|_| {
        ServiceError::usage_error("invalid object id: expected a UUID")
            .with_hint("`cresset list` and `cresset search` show the UUIDs")
    })?;
    let response = run_blocking(move || {
        let audience = concerns.find_concerned_accounts(&concerns.operator_reader(), &uuid)?.ok_or_else(|| {
            ServiceError::not_found("that object")
                .with_hint("withdrawn objects and TLP:RED are not compared with assets")
        })?;
        let first = offset.unwrap_or(0);
        let constituents = audience.iter_accounts(first..first.saturating_add(limit.unwrap_or(usize::MAX))).collect();
        let total = audience.count();
        let excluded = audience.count_without_read_access();
        Ok(ConcernedAccountsResponse { object: audience.object, total, excluded, constituents })
    });
    Ok(Json(response.await?))
}

async fn handle_list_account_concerns(
    State(concerns): State<Arc<ConcernService>>,
    Params(ConcernsQuery { account, since, cursor, limit }): Params<ConcernsQuery>,
) -> ApiResult<ConcernsResponse> {
    let selection = ConcernSelection { since: since.unwrap_or(0), cursor, limit: limit.unwrap_or(OBJECTS) };
    let response = run_blocking(move || {
        let account = AccountPin::default().resolve_and_pin(&concerns.accounts(), &account);
        let account = account.map_err(|error| ServiceError::from_diagnostic(ErrorKind::NotFound, &error))?;
        Ok(ConcernsResponse {
            account: account.id.to_string(),
            organisation: account.organisation.name.clone(),
            assets: account.assets.as_ref().map_or(0, |assets| assets.entries().len()),
            found: concerns.list_newest_first(&concerns.operator_reader(), &account, &selection)?,
        })
    });
    Ok(Json(response.await?))
}
