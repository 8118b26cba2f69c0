//! Accounts of the HTTPS gateways.

pub mod commands;

use std::sync::Arc;

use axum::Router;
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_gateway::accounts::{
    AccountAdmin, AccountList, AccountQuery, AccountRequest, AssetRequest, IMPORT_BYTES_MAX, ImportOptions,
    ImportReport, OrganisationAssets,
};
use cresset_protocol::log::events::ActionKind;
use serde::{Deserialize, Serialize};

/// Maximum request size; enough for all assets of a large organisation.
const ASSETS_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AssetsQuery {
    account: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportQuery {
    search: Option<String>,
}

/// Request: `search`, `kind`, `expiring_days`, `offset`, `limit`.
/// Response: accounts of the national side, without their keys; for a page, the `total`.
const LIST: Operation<AccountQuery, AccountList> = Operation::get("/v1/accounts");

/// Request: `{"order": "add", ...}`; `key`, `disable`, `enable`, `remove` with `account`; `grant`, `revoke` with
/// `account` and `"role": "alerts"`; `email` with `account` and `email`; `locale` with `account`, and any of
/// `language`, `time_zone` and `clear`.
/// Response: as `GET /v1/accounts`, and a new key once.
const CHANGE: Operation<AccountRequest, AccountList> = Operation::post("/v1/accounts");

/// Request: `account`.
/// Response: the `assets` of the account's `organisation`.
const SHOW_ASSETS: Operation<AssetsQuery, OrganisationAssets> = Operation::get("/v1/accounts/assets");

/// Request: `account`, `order` (`add`, `remove`, `replace`, `clear`) and `assets` with `networks`, `domains`,
/// `products`.
/// Response: as `GET /v1/accounts/assets`.
const CHANGE_ASSETS: Operation<AssetRequest, OrganisationAssets> =
    Operation::post("/v1/accounts/assets").up_to(ASSETS_BYTES_MAX);

/// Request: a table of constituents' accounts; `dry_run`, `days`, `read_only`, `new_keys`, `ignore_columns`.
/// Response: how many are `created`, `updated`, `unchanged`; the changed `accounts`, with new keys once.
const IMPORT: Operation<ImportOptions, ImportReport> = Operation::post_query("/v1/accounts/import").with_dry_run();

/// Request: `search`.
/// Response: the constituents' accounts as `csv`.
const EXPORT: Operation<ExportQuery, AccountTable> =
    Operation::get("/v1/accounts/export").recorded_as(ActionKind::Export);

pub(crate) fn routes(admin: Arc<AccountAdmin>) -> Router {
    Routes::new(admin)
        .blocking(LIST, |admin, _, query| Ok(admin.list_with_last_uses(&query)))
        .blocking(CHANGE, |admin, call, request| {
            Ok(admin.apply_and_log_account_change(call.caller.require_uid()?, request)?)
        })
        .blocking(SHOW_ASSETS, |admin, _, query| Ok(admin.describe_organisation_assets(&query.account)?))
        .blocking(CHANGE_ASSETS, |admin, call, request| Ok(admin.change_assets(call.caller.require_uid()?, &request)?))
        .awaiting(IMPORT, import_accounts)
        .blocking(EXPORT, |admin, _, query| Ok(AccountTable { csv: admin.export_constituents_csv(query.search) }))
        .finish()
}

async fn import_accounts(
    admin: Arc<AccountAdmin>,
    mut call: Call,
    options: ImportOptions,
) -> Result<ImportReport, ApiError> {
    let uid = call.caller.require_uid()?;
    let file = call.read_body(IMPORT_BYTES_MAX).await?;
    Ok(run_blocking(move || Ok(admin.import_accounts_file(uid, file, &options)?)).await?)
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AccountTable {
    /// The constituents' accounts as CSV.
    pub csv: String,
}
