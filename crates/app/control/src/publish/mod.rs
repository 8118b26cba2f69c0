//! Publishing a document.

mod arguments;
pub mod commands;
pub mod holds;
mod suggestion;
pub(crate) mod text;
pub mod types;
pub(crate) mod unread;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, UploadLimiter, read_body_within_limit, read_json};
use cresset_api::orders::OperatorActionLog;
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::INPUT_LIST_BYTES_MAX;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{PublishResponse, Reassessment};
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::feed::FeedOptions;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_policy::source::SOURCE_BYTES_MAX;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;

use self::types::{ConfirmWithdrawalsRequest, ConfirmWithdrawalsResponse, FeedColumnsQuery, ReassessRequest};
use crate::documents::FeedColumns;
use crate::withdrawals::parse_uuid;

/// Publishes documents for callers of the control API.
#[derive(Clone)]
pub struct PublishService {
    pub(super) publisher: Arc<Publisher>,
    pub(super) uploads: UploadLimiter,
    pub(super) withdrawals: Arc<Withdrawals>,
    pub(super) action_log: OperatorActionLog,
}

type RouteState = State<PublishService>;

pub(crate) fn build_router(publishing: PublishService) -> Router {
    Router::new()
        .route("/v1/publish", post(handle_publish))
        .route("/v1/publish/columns", get(handle_feed_columns))
        .route("/v1/publish/confirm", post(handle_confirm_withdrawals))
        .route("/v1/publish/reassess", post(handle_reassess))
        .with_state(publishing)
}

async fn handle_publish(
    State(control): RouteState,
    caller: Caller,
    Params(query): Params<PublishQuery>,
    body: Body,
) -> ApiResult<PublishResponse> {
    let _permit = control.uploads.try_acquire()?;
    let plan_bytes_max = if query.plan_bytes.is_some() { PLAN_FILE_BYTES_MAX } else { 0 };
    let policy_bytes_max = if query.policy_bytes.is_some() { SOURCE_BYTES_MAX } else { 0 };
    let list_bytes_max = if query.derived_from_bytes.is_some() { INPUT_LIST_BYTES_MAX } else { 0 };
    let body =
        read_body_within_limit(body, DOCUMENT_BYTES_MAX + plan_bytes_max + policy_bytes_max + list_bytes_max).await?;
    Ok(Json(control.publish(caller, body, query).await?))
}

/// The command line reads a list itself, and needs the columns of its earlier editions for that.
async fn handle_feed_columns(
    State(control): RouteState,
    Params(query): Params<FeedColumnsQuery>,
) -> ApiResult<FeedColumns> {
    let feed = FeedOptions::parse(&query.feed, None).map_err(|error| ServiceError::usage_error(error.cause))?;
    Ok(Json(FeedColumns { columns: block_in_place(|| control.publisher.load_feed_columns(&feed, None))? }))
}

/// Confirms the withdrawals that are pending because a single publish caused many of them.
async fn handle_confirm_withdrawals(
    State(control): RouteState,
    caller: Caller,
    body: Body,
) -> ApiResult<ConfirmWithdrawalsResponse> {
    let ConfirmWithdrawalsRequest { dry_run } = read_json(body, REQUEST_BYTES_MAX).await?;
    let uid = caller.require_uid()?;
    let withdrawals = &control.withdrawals;
    let objects = block_in_place(|| {
        if dry_run { withdrawals.list_unconfirmed() } else { withdrawals.confirm_overshare_withdrawals() }
    })?;
    if !dry_run && !objects.is_empty() {
        let action = format!("confirm the withdrawal of earlier versions of {} objects", objects.len());
        block_in_place(|| control.action_log.record_action(uid, action, String::new()));
    }
    Ok(Json(ConfirmWithdrawalsResponse { dry_run, objects: objects.iter().map(ObjectUuid::hyphenated).collect() }))
}

/// Republishes STIX documents that were restricted because of another stored object, if that restriction no longer applies.
async fn handle_reassess(State(control): RouteState, caller: Caller, body: Body) -> ApiResult<Reassessment> {
    let ReassessRequest { objects, all, dry_run } = read_json(body, REQUEST_BYTES_MAX).await?;
    let uid = caller.require_uid()?;
    if all != objects.is_empty() {
        return Err(ServiceError::usage_error("give either `objects` or `all`").into());
    }
    let uuids = objects.iter().map(|text| parse_uuid(text)).collect::<Result<Vec<_>, _>>()?;
    let result = block_in_place(|| {
        if !dry_run {
            let named = if all { "all STIX objects".to_owned() } else { format!("{} STIX objects", uuids.len()) };
            control.action_log.record_action(uid, format!("reassess {named}"), String::new());
        }
        control.publisher.reassess_markings_and_republish(uid, (!all).then_some(uuids), dry_run)
    });
    Ok(Json(result?))
}

impl PublishService {
    /// Publishes a document for a caller of the control API.
    pub async fn publish(
        &self,
        caller: Caller,
        body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        self.publisher.publish_file(caller.uid, body, query).await
    }
}
