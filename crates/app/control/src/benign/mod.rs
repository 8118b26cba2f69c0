//! Routes for the allowlist that keeps benign values out of block lists.

pub mod commands;

use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, validate_operator_reason};
use cresset_api::output::join_abridged;
use cresset_api::{Call, Operation, Routes};
use cresset_hub::benign::{BenignEntry, BenignEntryOptions, BenignValueService};
use cresset_hub::error::ServiceError;
use cresset_interop::warninglist::LIST_BYTES_MAX;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};

/// Maximum request size; enough for ten thousand values of typical length.
pub(crate) const ORDER_BYTES_MAX: usize = 4 << 20;
/// Maximum number of values that the record of an operator action names.
pub(crate) const RECORDED_VALUES_MAX: usize = 20;

/// The query of `POST /v1/benign/lists`, whose body is a MISP warning list.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportQuery {
    pub reason: String,
    pub expires_in_s: Option<u64>,
}

/// Manages the allowlist of benign values.
#[derive(Clone)]
pub struct BenignValues {
    pub(super) benign: Arc<BenignValueService>,

    pub(super) action_log: OperatorActionLog,
}

/// Response: the operators' `entries` that are in force, and the names of the `configured_lists`.
const LIST: Operation<(), BenignResponse> = Operation::get("/v1/benign");

/// Request: `{"order": "add", "values": ["..."], "reason": "...", "expires_in_s": null}`; the other orders are `allow`
/// and `remove`.
/// Response: the `entries` that were added or removed; all or none.
const CHANGE: Operation<BenignRequest, BenignResponse> = Operation::post("/v1/benign").up_to(ORDER_BYTES_MAX);

/// Request: a MISP warning list; `reason`, `expires_in_s`.
/// Response: imports it in place of a list with its name; its entry, and `warnings`.
const IMPORT: Operation<ImportQuery, BenignResponse> = Operation::post_query("/v1/benign/lists");

pub(crate) fn routes(benign: BenignValues) -> Router {
    Routes::new(benign)
        .blocking(LIST, list_entries)
        .blocking(CHANGE, |benign, call, request| benign.apply_and_record_change(call.caller, request))
        .awaiting(IMPORT, async |benign, mut call, query| {
            let json = call.read_upload(LIST_BYTES_MAX).await?;
            Ok(block_in_place(|| benign.import_list(call.caller, json, query))?)
        })
        .finish()
}

fn list_entries(control: &BenignValues, _: &Call, (): ()) -> Result<BenignResponse, ServiceError> {
    let configured_lists = control.benign.configured_lists().iter().map(|list| list.name.clone()).collect();
    Ok(BenignResponse { entries: control.benign.entries_in_force(), configured_lists, warnings: Vec::new() })
}

impl BenignValues {
    /// Applies a change and records the operator who made it. Blocks the thread.
    pub fn apply_and_record_change(
        &self,
        caller: Caller,
        request: BenignRequest,
    ) -> Result<BenignResponse, ServiceError> {
        if request.values.is_empty() {
            return Err(ServiceError::usage_error("the request contains no values"));
        }
        let (uid, options) = resolve_uid_and_entry_options(caller, request.reason, request.expires_in_s)?;
        let (verb, entries) = match request.order {
            BenignChange::Add => {
                ("mark as benign", self.benign.mark_benign_or_allowed(&request.values, false, &options)?)
            }
            BenignChange::Allow => {
                ("allow in block lists", self.benign.mark_benign_or_allowed(&request.values, true, &options)?)
            }
            BenignChange::Remove => ("remove from the guard", self.benign.remove(&request.values)?),
        };
        self.record_action(verb, &entries, uid, options);
        Ok(BenignResponse { entries, ..BenignResponse::default() })
    }

    /// Imports a warning list and records the operator who did so. Blocks the thread.
    pub fn import_list(
        &self,
        caller: Caller,
        json: Vec<u8>,
        query: ImportQuery,
    ) -> Result<BenignResponse, ServiceError> {
        let (uid, options) = resolve_uid_and_entry_options(caller, query.reason, query.expires_in_s)?;
        let (entry, list) = self.benign.import_warning_list(json, &options)?;
        let mut answer = BenignResponse { entries: vec![entry], ..BenignResponse::default() };
        if list.unusable > 0 {
            answer.warnings.push(format!("`{}`: {} of {} entries cannot be used", list.name, list.unusable, list.len));
        }
        if self
            .benign
            .configured_lists()
            .iter()
            .any(|configured| configured.name == list.name && configured.version > list.version)
        {
            answer.warnings.push(format!("`{}`: the newer version in [publish] warninglists applies", list.name));
        }
        self.record_action("import a warning list", &answer.entries, uid, options);
        Ok(answer)
    }

    fn record_action(&self, verb: &str, entries: &[BenignEntry], uid: u32, options: BenignEntryOptions) {
        let values = join_abridged(entries.iter().map(|entry| &entry.value), RECORDED_VALUES_MAX);
        self.action_log.record_action(uid, format!("{verb}: {values}"), options.reason);
    }
}

pub(crate) fn resolve_uid_and_entry_options(
    caller: Caller,
    reason: String,
    lifetime_s: Option<u64>,
) -> Result<(u32, BenignEntryOptions), ServiceError> {
    let uid = caller.require_uid()?;
    Ok((uid, BenignEntryOptions { by: format!("user {uid}"), reason: validate_operator_reason(reason)?, lifetime_s }))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BenignRequest {
    pub order: BenignChange,
    /// The values, in any notation, or the names of lists to remove.
    pub values: Vec<String>,
    /// The reason, which is recorded.
    pub reason: String,
    /// Seconds until the entries expire.
    pub expires_in_s: Option<u64>,
}

/// The change to make to the allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenignChange {
    /// Keeps the values out of block lists.
    Add,
    /// Allows the values in block lists even though they are known to be benign.
    Allow,
    /// Removes the entries for the values.
    Remove,
}

/// The active entries, or the entries that a request changed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BenignResponse {
    pub entries: Vec<BenignEntry>,
    /// Names of the lists in `[publish] warninglists`; only in the response to `GET`.
    #[serde(default)]
    pub configured_lists: Vec<String>,
    /// What the operator should know about the change.
    #[serde(default)]
    pub warnings: Vec<String>,
}
