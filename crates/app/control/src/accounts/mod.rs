//! Accounts of the HTTPS gateways.

pub mod commands;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, read_body_within_limit, read_json, run_blocking};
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

pub(crate) fn build_router(admin: Arc<AccountAdmin>) -> Router {
    Router::new()
        .route("/v1/accounts", get(handle_list).post(handle_change_account))
        .route("/v1/accounts/assets", get(handle_get_assets).post(handle_change_assets))
        .route("/v1/accounts/import", post(handle_import))
        .route("/v1/accounts/export", get(handle_export))
        .with_state(admin)
}

async fn handle_list(State(admin): AccountAdminState, Params(query): Params<AccountQuery>) -> ApiResult<AccountList> {
    Ok(Json(run_blocking(move || Ok(admin.list_with_last_uses(&query))).await?))
}

async fn handle_change_account(State(admin): AccountAdminState, caller: Caller, body: Body) -> ApiResult<AccountList> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || Ok(admin.apply_and_log_account_change(caller.require_uid()?, request)?)).await?))
}

async fn handle_get_assets(
    State(admin): AccountAdminState,
    Params(query): Params<AssetsQuery>,
) -> ApiResult<OrganisationAssets> {
    Ok(Json(admin.describe_organisation_assets(&query.account)?))
}

async fn handle_change_assets(
    State(admin): AccountAdminState,
    caller: Caller,
    body: Body,
) -> ApiResult<OrganisationAssets> {
    let request: AssetRequest = read_json(body, ASSETS_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || Ok(admin.change_assets(caller.require_uid()?, &request)?)).await?))
}

async fn handle_import(
    State(admin): AccountAdminState,
    caller: Caller,
    Params(options): Params<ImportOptions>,
    body: Body,
) -> ApiResult<ImportReport> {
    let uid = caller.require_uid()?;
    let file = read_body_within_limit(body, IMPORT_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || Ok(admin.import_accounts_file(uid, file, &options)?)).await?))
}

async fn handle_export(State(admin): AccountAdminState, Params(query): Params<ExportQuery>) -> ApiResult<AccountTable> {
    Ok(Json(run_blocking(move || Ok(AccountTable { csv: admin.export_constituents_csv(query.search) })).await?))
}
