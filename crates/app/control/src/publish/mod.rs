//! Publishing a document, and cancelling it while it is on hold.

pub mod commands;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::output::publish::format_totals;
use cresset_api::publish::PUBLISH;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::INPUT_LIST_BYTES_MAX;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_hub::publish::report::describe_held_publish;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{HoldResponse, Outcome, PublishResponse, Reassessment};
use cresset_hub::review::Numbered;
use cresset_hub::withdrawal::Withdrawals;
use cresset_interop::feed::FeedOptions;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_policy::source::SOURCE_BYTES_MAX;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::events::ActionKind;
use serde::{Deserialize, Serialize};

use crate::documents::{FEED_COLUMNS, FeedColumns, FeedColumnsQuery};
use crate::withdrawals::parse_uuid;

/// Request: `{"dry_run": false}`.
/// Response: carries out the deferred withdrawals; `objects`.
const CONFIRM: Operation<ConfirmWithdrawalsRequest, ConfirmWithdrawalsResponse> =
    Operation::post("/v1/publish/confirm");

/// Request: `{"objects": ["UUID"], "dry_run": false}`, or `"all": true`.
/// Response: publishes own STIX documents again without restrictions that no stored object explains; `examined`,
/// `affected`, `failed`.
const REASSESS: Operation<ReassessRequest, Reassessment> = Operation::post("/v1/publish/reassess");

/// Response: publishes in their hold window.
pub(crate) const LIST: Operation<(), HeldPublishList> = Operation::get("/v1/holds");

/// Request: `{"id": 7, "reason": "..."}`.
/// Response: cancels a publish in its hold window.
const UNDO: Operation<CancelPublishRequest, HoldResponse> = Operation::post("/v1/holds/undo");

/// Maximum number of objects listed in the record of an operator action.
const OBJECTS_NAMED: usize = 3;

/// Publishes documents for callers of the control API.
#[derive(Clone)]
pub struct PublishService {
    pub(super) publisher: Arc<Publisher>,

    pub(super) withdrawals: Arc<Withdrawals>,
}

pub(crate) fn routes(publishing: PublishService) -> Router {
    Routes::new(publishing)
        .awaiting(PUBLISH, publish_upload)
        .blocking(FEED_COLUMNS, load_feed_columns)
        .blocking(CONFIRM, confirm_withdrawals)
        .blocking(REASSESS, reassess)
        .finish()
}

async fn publish_upload(
    control: PublishService,
    mut call: Call,
    query: PublishQuery,
) -> Result<PublishResponse, ApiError> {
    let plan_bytes_max = if query.plan_bytes.is_some() { PLAN_FILE_BYTES_MAX } else { 0 };
    let policy_bytes_max = if query.policy_bytes.is_some() { SOURCE_BYTES_MAX } else { 0 };
    let list_bytes_max = if query.derived_from_bytes.is_some() { INPUT_LIST_BYTES_MAX } else { 0 };
    let body = call.read_upload(DOCUMENT_BYTES_MAX + plan_bytes_max + policy_bytes_max + list_bytes_max).await?;
    let query = PublishQuery { saves_plan: query.plan_out, ..query };
    let is_dry_run = query.dry_run;
    let response = control.publish(call.caller, body, query).await?;

    // The usual record names the first object, which would read as its release.
    let summary = match &response.objects[..] {
        [object] if object.outcome == Outcome::Shared => None,
        [object] => Some(format!("{} ({})", object.uuid, object.outcome.name())),
        objects => Some(format_totals(objects, 0)),
    };
    if let (Some(summary), Some(uid), false) = (summary, call.caller.uid, is_dry_run) {
        control.publisher.log().activity.record_order(ActionKind::OtherChange, uid, format!("publish {summary}"));
    }
    Ok(response)
}

/// The command line reads a list itself, and needs the columns of its earlier editions for that.
fn load_feed_columns(control: &PublishService, _: &Call, query: FeedColumnsQuery) -> Result<FeedColumns, ServiceError> {
    let feed = FeedOptions::parse(&query.feed, None).map_err(|error| ServiceError::usage_error(error.cause))?;
    Ok(FeedColumns { columns: control.publisher.load_feed_columns(&feed, None)? })
}

/// Confirms the withdrawals that are pending because a single publish caused many of them.
fn confirm_withdrawals(
    control: &PublishService,
    call: &Call,
    ConfirmWithdrawalsRequest { dry_run }: ConfirmWithdrawalsRequest,
) -> Result<ConfirmWithdrawalsResponse, ServiceError> {
    let uid = call.caller.require_uid()?;
    let withdrawals = &control.withdrawals;
    let objects =
        if dry_run { withdrawals.list_unconfirmed()? } else { withdrawals.confirm_overshare_withdrawals()? };
    if !dry_run && !objects.is_empty() {
        let action = format!("confirm the withdrawal of earlier versions of {} objects", objects.len());
        call.context.action_log.record_action(uid, action, String::new());
    }
    Ok(ConfirmWithdrawalsResponse { dry_run, objects: objects.iter().map(ObjectUuid::hyphenated).collect() })
}

/// Republishes STIX documents that were restricted because of another stored object, if that restriction no longer applies.
fn reassess(
    control: &PublishService,
    call: &Call,
    ReassessRequest { objects, all, dry_run }: ReassessRequest,
) -> Result<Reassessment, ServiceError> {
    let uid = call.caller.require_uid()?;
    if all != objects.is_empty() {
        return Err(ServiceError::usage_error("give either `objects` or `all`"));
    }
    let uuids = objects.iter().map(|text| parse_uuid(text)).collect::<Result<Vec<_>, _>>()?;

    if !dry_run {
        let named = if all { "all STIX objects".to_owned() } else { format!("{} STIX objects", uuids.len()) };
        call.context.action_log.record_action(uid, format!("reassess {named}"), String::new());
    }
    control.publisher.reassess_markings_and_republish(uid, (!all).then_some(uuids), dry_run)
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

#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct ConfirmWithdrawalsRequest {
    /// List the objects, and withdraw nothing.
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfirmWithdrawalsResponse {
    pub dry_run: bool,
    /// Hyphenated UUIDs of the objects whose earlier versions are withdrawn.
    pub objects: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
pub struct ReassessRequest {
    /// UUIDs of STIX files that this hub has published.
    #[arg(value_name = "UUID", required_unless_present = "all", conflicts_with = "all")]
    pub objects: Vec<String>,
    /// Every STIX file that this hub has published.
    #[arg(long)]
    pub all: bool,
    /// Show what would be released, and send nothing.
    #[arg(long)]
    pub dry_run: bool,
}

/// Delayed publishes that can still be cancelled.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldPublishList {
    /// Oldest first.
    pub holds: Vec<HoldResponse>,
}

#[derive(Clone, Debug, Serialize, Deserialize, clap::Args)]
#[serde(deny_unknown_fields)]
pub struct CancelPublishRequest {
    /// Its number in `cresset review waiting`.
    pub id: u64,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT", default_value = "")]
    #[serde(default)]
    pub reason: String,
}

/// Lists and cancels held publishes.
#[derive(Clone)]
pub struct HeldPublishService {
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) action_log: OperatorActionLog,
}

pub(crate) fn hold_routes(holds: HeldPublishService) -> Router {
    Routes::new(holds)
        .blocking(LIST, |holds, _, ()| holds.list_holds())
        .blocking(UNDO, |holds, call, request| holds.cancel_publish(call.caller, request))
        .finish()
}

impl HeldPublishService {
    /// Lists the delayed publishes.
    pub fn list_holds(&self) -> Result<HeldPublishList, ServiceError> {
        let publishes = self.group_by_publish()?;
        let holds = publishes.values().filter_map(|entries| describe_held_publish(&self.publisher, entries));
        Ok(HeldPublishList { holds: holds.collect() })
    }

    fn group_by_publish(&self) -> Result<BTreeMap<u64, Vec<Numbered>>, ServiceError> {
        let mut publishes: BTreeMap<u64, Vec<Numbered>> = BTreeMap::new();
        for (number, waiting) in self.publisher.review().list_unsent()? {
            if waiting.held_until().is_some() || waiting.stop_reason().is_some() {
                publishes.entry(waiting.publish_id(number)).or_default().push((number, waiting));
            }
        }
        Ok(publishes)
    }

    pub fn cancel_publish(&self, caller: Caller, request: CancelPublishRequest) -> Result<HoldResponse, ServiceError> {
        let uid = caller.require_uid()?;
        let reason =
            if request.reason.trim().is_empty() { String::new() } else { validate_operator_reason(request.reason)? };
        let entries = self.group_by_publish()?.remove(&request.id).unwrap_or_default();
        let cancelled = self.publisher.reject_waiting(&Vec::from_iter(entries.iter().map(|(number, _)| *number)))?;
        let answer = describe_held_publish(&self.publisher, &cancelled).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("no publish {} is on hold", request.id))
                .with_hint("`cresset review waiting` lists held publishes; a completed release cannot be cancelled")
        })?;

        let objects: Vec<&str> = answer.objects.iter().map(|object| object.uuid.as_str()).take(OBJECTS_NAMED).collect();
        let action = format!("take back publish {} ({})", request.id, objects.join(", "));
        self.action_log.record_action(uid, action, reason);
        Ok(answer)
    }

    pub(crate) fn describe_unsent_publishes(&self) -> Option<String> {
        match self.list_holds() {
            Ok(HeldPublishList { holds }) => {
                let refused = holds.iter().filter(|hold| hold.refused.is_some()).count();
                (refused > 0)
                    .then(|| format!("{refused} publishes on hold did not go out; `cresset review waiting` says why"))
            }
            Err(error) => Some(error.to_string()),
        }
    }
}
