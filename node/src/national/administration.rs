//! Accounts over HTTPS: a constituent's administrator looks after those of its organisation, auditors see all under their pseudonyms.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use cresset_hub::error::ServiceError;
use cresset_policy::ClientKind;
use utoipa_axum::routes;

use super::Side;
use super::account::Account;
use super::authenticate::{Admitted, Caller};
use super::misp::Refusal;
use super::openapi::Routes;
use crate::api::national::{AccountsAnswer, ColleagueOrder, KeyOrder};

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!(list, add)).routes(routes!(key)).routes(routes!(disable))
}

/// The accounts of the caller's organisation; for auditors all accounts, without names of persons.
#[utoipa::path(
    get,
    path = "/accounts",
    tag = "Accounts",
    responses((status = 200, description = "Accounts.", body = AccountsAnswer))
)]
async fn list(State(side): State<Arc<Side>>, Caller(caller): Caller) -> Result<Json<AccountsAnswer>, Refusal> {
    if caller.kind == ClientKind::Auditor {
        return Ok(Json(side.hub.pseudonyms(&side.accounts)));
    }
    Ok(Json(side.hub.colleagues(&side.accounts, administrator(&caller)?)))
}

/// Adds an account to the caller's organisation, with a part of the caller's rights.
#[utoipa::path(
    post,
    path = "/accounts",
    tag = "Accounts",
    request_body = ColleagueOrder,
    responses((status = 200, description = "The account, and its key, once.", body = AccountsAnswer))
)]
async fn add(
    State(side): State<Arc<Side>>,
    Caller(caller): Caller,
    order: Result<Json<ColleagueOrder>, JsonRejection>,
) -> Result<Json<AccountsAnswer>, Refusal> {
    let order = told(order)?;
    change(side, caller, move |side, caller| side.hub.add_colleague(&side.accounts, caller, order)).await
}

/// Gives an account of the caller's organisation a new key.
#[utoipa::path(
    post,
    path = "/accounts/{account}/key",
    tag = "Accounts",
    params(("account" = String, Path, description = "Its pseudonym")),
    request_body = KeyOrder,
    responses((status = 200, description = "The account, and its new key, once.", body = AccountsAnswer))
)]
async fn key(
    State(side): State<Arc<Side>>,
    Caller(caller): Caller,
    Path(account): Path<String>,
    order: Result<Json<KeyOrder>, JsonRejection>,
) -> Result<Json<AccountsAnswer>, Refusal> {
    let order = told(order)?;
    change(side, caller, move |side, caller| side.hub.rekey_colleague(&side.accounts, caller, &account, &order)).await
}

/// Refuses the calls of an account of the caller's organisation from now on.
#[utoipa::path(
    post,
    path = "/accounts/{account}/disable",
    tag = "Accounts",
    params(("account" = String, Path, description = "Its pseudonym")),
    responses((status = 200, description = "The account.", body = AccountsAnswer))
)]
async fn disable(
    State(side): State<Arc<Side>>,
    Caller(caller): Caller,
    Path(account): Path<String>,
) -> Result<Json<AccountsAnswer>, Refusal> {
    change(side, caller, move |side, caller| side.hub.disable_colleague(&side.accounts, caller, &account)).await
}

/// Carries out what an administrator orders. It is written to disk, which no thread of the network waits for.
async fn change(
    side: Arc<Side>,
    caller: Admitted,
    order: impl FnOnce(&Side, &Account) -> Result<AccountsAnswer, ServiceError> + Send + 'static,
) -> Result<Json<AccountsAnswer>, Refusal> {
    administrator(&caller)?;
    if !side.account_changes.take(&caller.organisation.uuid) {
        let advice = "Your organisation changes accounts too often: try again in a minute.";
        return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, advice));
    }
    let stopped = |_| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "The change could not be finished.");
    let changed = tokio::task::spawn_blocking(move || order(&side, &caller)).await.map_err(stopped)?;
    Ok(Json(changed?))
}

fn administrator(caller: &Account) -> Result<&Account, Refusal> {
    let refused = || {
        let advice = "This account does not look after others. The hub's operators decide who does.";
        Refusal::new(StatusCode::FORBIDDEN, advice)
    };
    caller.administers.then_some(caller).ok_or_else(refused)
}

fn told<T>(body: Result<Json<T>, JsonRejection>) -> Result<T, Refusal> {
    let Json(body) = body.map_err(|rejection| Refusal::bad_request(rejection.body_text()))?;
    Ok(body)
}
