//! The access log for auditors: who read and published what, under pseudonyms. Objects appear as digests, which only somebody who knows the
//! object can match.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use cresset_hub::access::AccessRecord;
use cresset_policy::ClientKind;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::RouteState;
use crate::caller::Caller;
use crate::error::HttpError;

const ENTRIES_MAX: usize = 1_000;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct AccessLogParams {
    /// Number of the first entry; `next` of the previous response.
    #[serde(default)]
    #[param(required = false)]
    from: u64,
}

/// A page of the access log.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct AccessLog {
    /// Entries, the oldest first.
    entries: Vec<AccessEntry>,
    /// The `from` of the next page.
    next: u64,
}

/// What one account did.
#[derive(Debug, Serialize, ToSchema)]
struct AccessEntry {
    /// Its position in the log.
    number: u64,
    /// POSIX seconds.
    at: u64,
    /// The account's pseudonym.
    account: String,
    /// The action: `read` (recorded for TLP:RED only), `published` or `downloaded`.
    act: String,
    /// A truncated digest of the object's UUID.
    object: String,
}

/// Who read TLP:RED, who submitted what was published, and who downloaded attachments.
#[utoipa::path(
    get,
    path = "/access-log",
    tag = "Records",
    params(AccessLogParams),
    responses((status = 200, description = "A thousand entries at most.", body = AccessLog))
)]
pub(super) async fn list(
    State(state): RouteState,
    caller: Caller,
    since: Result<Query<AccessLogParams>, QueryRejection>,
) -> Result<Json<AccessLog>, HttpError> {
    if caller.kind != ClientKind::Auditor {
        return Err(HttpError::new(StatusCode::FORBIDDEN, "The access log is for auditors."));
    }

    let Query(AccessLogParams { from }) = since.map_err(|rejection| HttpError::bad_request(rejection.body_text()))?;
    let rows = state.context.access.read_access_log(from, ENTRIES_MAX)?;
    let next = rows.last().map_or(from, |(number, _)| number.saturating_add(1));

    let entry = |(number, record): (u64, Option<AccessRecord>)| {
        let record = record?;
        let object = record.object_digest();
        Some(AccessEntry { number, at: record.at, account: record.account, act: record.action, object })
    };
    Ok(Json(AccessLog { entries: rows.into_iter().filter_map(entry).collect(), next }))
}
