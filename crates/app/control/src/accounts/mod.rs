//! Accounts of the HTTPS gateways.

pub mod commands;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, blocking, read, read_json};
use cresset_gateway::accounts::{
    AccountAdmin, AccountList, AccountQuery, AssetRequest, IMPORT_BYTES_MAX, ImportOptions, ImportReport,
    OrganisationAssets,
};
use serde::Deserialize;

use self::types::AccountTable;

/// Maximum request size; enough for all assets of a large organisation.
const ASSETS_BYTES_MAX: usize = 8 << 20;

type AccountAdminState = State<Arc<AccountAdmin>>;

/// The query of `GET /v1/accounts/assets`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AssetsQuery {
    account: String,
}

/// The query of `GET /v1/accounts/export`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportQuery {
    search: Option<String>,
}

pub(crate) fn routes(admin: Arc<AccountAdmin>) -> Router {
    Router::new()
        .route("/v1/accounts", get(list).post(order))
        .route("/v1/accounts/assets", get(assets).post(change_assets))
        .route("/v1/accounts/import", post(import))
        .route("/v1/accounts/export", get(export))
        .with_state(admin)
}

async fn list(State(admin): AccountAdminState, Params(query): Params<AccountQuery>) -> ApiResult<AccountList> {
    Ok(Json(blocking(move || Ok(admin.find(&query))).await?))
}

async fn order(State(admin): AccountAdminState, caller: Caller, body: Body) -> ApiResult<AccountList> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(blocking(move || Ok(admin.apply(caller.person()?, request)?)).await?))
}

async fn assets(State(admin): AccountAdminState, Params(query): Params<AssetsQuery>) -> ApiResult<OrganisationAssets> {
    Ok(Json(admin.assets(&query.account)?))
}

async fn change_assets(State(admin): AccountAdminState, caller: Caller, body: Body) -> ApiResult<OrganisationAssets> {
    let request: AssetRequest = read_json(body, ASSETS_BYTES_MAX).await?;
    Ok(Json(blocking(move || Ok(admin.change_assets(caller.person()?, &request)?)).await?))
}

async fn import(
    State(admin): AccountAdminState,
    caller: Caller,
    Params(options): Params<ImportOptions>,
    body: Body,
) -> ApiResult<ImportReport> {
    let uid = caller.person()?;
    let file = read(body, IMPORT_BYTES_MAX).await?;
    Ok(Json(blocking(move || Ok(admin.import(uid, file, &options)?)).await?))
}

async fn export(State(admin): AccountAdminState, Params(query): Params<ExportQuery>) -> ApiResult<AccountTable> {
    Ok(Json(blocking(move || Ok(AccountTable { csv: admin.export(query.search) })).await?))
}
