//! Accounts over HTTPS: a constituent's administrator manages those of its organisation; auditors see all, under pseudonyms.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use cresset_hub::error::ServiceError;
use cresset_policy::ClientKind;
use governor::Quota;

use super::{BuiltInRouteState, RouteState};
use crate::accounts::{
    Account, AccountAdmin, AccountError, AccountList, AccountPage, AssetLists, DelegatedAccountRequest, KeyRequest,
};
use crate::caller::Caller;
use crate::error::HttpError;
use crate::limits::build_rate_quota;

/// Burst size for account changes per organisation. The sustained rate is one per second.
pub const ACCOUNT_CHANGES_BURST: u32 = 60;
pub(super) const CHANGES: Quota = build_rate_quota(1, ACCOUNT_CHANGES_BURST);

/// The accounts of the caller's organisation; for auditors all accounts, without names of persons.
#[utoipa::path(
    get, path = "/accounts", tag = "Accounts", params(AccountPage),
    responses((status = 200, description = "Accounts by id; with `offset` or `limit` also their `total`.", body = AccountList))
)]
pub(super) async fn list(
    State(state): RouteState,
    caller: Caller,
    page: Result<Query<AccountPage>, QueryRejection>,
) -> Result<Json<AccountList>, HttpError> {
    let Query(page) = page.map_err(|rejection| HttpError::bad_request(rejection.body_text()))?;
    if caller.kind == ClientKind::Auditor {
        return Ok(Json(state.admin.list_pseudonymised_accounts(page)));
    }
    check_administrator(&caller)?;
    Ok(Json(state.admin.list_colleagues(&caller, page)))
}

/// The networks, domains and products that the hub's operators have registered for the caller's organisation.
#[utoipa::path(
    get, path = "/accounts/assets", tag = "Accounts",
    responses((status = 200, description = "The assets. If there are any, the caller sees only victims within them.", body = AssetLists))
)]
pub(super) async fn list_own_assets(caller: Caller) -> Json<AssetLists> {
    Json(AssetLists::from_assets(caller.assets.as_deref()))
}

/// Adds an account to the caller's organisation, with a subset of the caller's rights.
#[utoipa::path(
    post, path = "/accounts", tag = "Accounts", request_body = DelegatedAccountRequest,
    responses((status = 200, description = "The account and its key, which is shown only once.", body = AccountList))
)]
pub(super) async fn add(
    State(state): RouteState,
    caller: Caller,
    request: Result<Json<DelegatedAccountRequest>, JsonRejection>,
) -> Result<Json<AccountList>, HttpError> {
    let request = json_body_or_bad_request(request)?;
    apply_account_change(state, caller, move |admin, caller| admin.add_colleague(caller, request)).await
}

/// Gives an account of the caller's organisation a new key.
#[utoipa::path(
    post, path = "/accounts/{account}/key", tag = "Accounts",
    params(("account" = String, Path, description = "The account id")), request_body = KeyRequest,
    responses((status = 200, description = "The account and its new key, which is shown only once.", body = AccountList))
)]
pub(super) async fn rotate_key(
    State(state): RouteState,
    caller: Caller,
    Path(account): Path<String>,
    request: Result<Json<KeyRequest>, JsonRejection>,
) -> Result<Json<AccountList>, HttpError> {
    let request = json_body_or_bad_request(request)?;
    apply_account_change(state, caller, move |admin, caller| admin.rotate_colleague_api_key(caller, &account, &request))
        .await
}

/// Disables an account of the caller's organisation.
#[utoipa::path(
    post, path = "/accounts/{account}/disable", tag = "Accounts",
    params(("account" = String, Path, description = "The account id")),
    responses((status = 200, description = "The account.", body = AccountList))
)]
pub(super) async fn disable(
    State(state): RouteState,
    caller: Caller,
    Path(account): Path<String>,
) -> Result<Json<AccountList>, HttpError> {
    apply_account_change(state, caller, move |admin, caller| admin.disable_colleague(caller, &account)).await
}

/// Runs a change on a blocking thread, because it is written to disk.
async fn apply_account_change(
    state: Arc<BuiltInRouteState>,
    caller: Caller,
    apply: impl FnOnce(&AccountAdmin, &Account) -> Result<AccountList, AccountError> + Send + 'static,
) -> Result<Json<AccountList>, HttpError> {
    check_administrator(&caller)?;
    if !state.account_changes.try_acquire(&caller.organisation.uuid) {
        let message = "Your organisation changes accounts too often: try again in a minute.";
        return Err(HttpError::new(StatusCode::TOO_MANY_REQUESTS, message));
    }

    let interrupted = |_| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "The change could not be finished.");
    let changed = cresset_tasks::spawn_blocking(move || apply(&state.admin, &caller)).await.map_err(interrupted)?;
    Ok(Json(changed.map_err(ServiceError::from)?))
}

fn check_administrator(caller: &Account) -> Result<(), HttpError> {
    let message = "This account is not an administrator. The hub's operators can grant that permission.";
    if caller.administers { Ok(()) } else { Err(HttpError::forbidden(message)) }
}

fn json_body_or_bad_request<T>(body: Result<Json<T>, JsonRejection>) -> Result<T, HttpError> {
    body.map(|Json(body)| body).map_err(|rejection| HttpError::bad_request(rejection.body_text()))
}
