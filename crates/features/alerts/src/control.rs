//! The control routes behind `cresset alert`, `cresset case` and `cresset object note`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::author::AlertAuthor;
use crate::cases::{CaseDetail, CaseFilter, CaseForm, CaseList, NoteForm, NoteList, PublishDraft};
use crate::error::{AlertError, case_not_found_error, object_not_found_error};
use crate::forms::{AlertForm, ClearForm, EarlyWarningForm, FORM_BYTES_MAX, MessageForm, UpdateForm, parse_json_form};
use crate::service::AlertService;
use crate::views::{
    AlertDetail, AlertEntry, AlertFilter, AlertSendResult, EarlyWarningDraft, Escalation, MessageEntry,
};

#[derive(Serialize, Deserialize)]
pub(crate) struct AlertList {
    pub(crate) alerts: Vec<AlertEntry>,
    /// All overdue alerts, regardless of the filter.
    pub(crate) escalations: Vec<Escalation>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MessageList {
    pub(crate) messages: Vec<MessageEntry>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct DraftMode {
    dry_run: bool,
}

/// Request: `open`, `since`, `limit`.
/// Response: `alerts` (17.1), newest first, and `escalations` with duty contacts.
pub(crate) const LIST_ALERTS: Operation<AlertFilter, AlertList> = Operation::get("/v1/alerts");

/// Response: one alert with its receipts.
pub(crate) const SHOW_ALERT: Operation<(), AlertDetail> = Operation::get("/v1/alerts/{id}");

/// Request: as on the HTTPS API.
/// Response: `id`, `recipients`, `queued` as for a publish or with the `reason` `unsigned`, `waiting` if it needs a second
/// person, and `warnings`; a refused form has `fields`, each with `field` and `reason`.
pub(crate) const SEND_ALERT: Operation<AlertForm, AlertSendResult> = post_form("/v1/alerts");

/// Request: as on the HTTPS API.
/// Response: as `POST /v1/alerts`.
pub(crate) const UPDATE_ALERT: Operation<UpdateForm, AlertSendResult> = post_form("/v1/alerts/{id}/update");

/// Request: as on the HTTPS API.
/// Response: as `POST /v1/alerts`.
pub(crate) const CLEAR_ALERT: Operation<ClearForm, AlertSendResult> = post_form("/v1/alerts/{id}/clear");

/// Response: the alert.
pub(crate) const ACKNOWLEDGE: Operation<(), AlertEntry> = Operation::post_query("/v1/alerts/{id}/acknowledge");

/// Request: `title`, `description`, `note`.
/// Response: the draft with its recipients and any `obstacle` (17.3).
pub(crate) const DRAFT_EARLY_WARNING: Operation<EarlyWarningForm, EarlyWarningDraft> =
    post_form("/v1/alerts/{id}/early-warning/draft").reading();

/// Request: `title`, `description`, `note`.
/// Response: sends it; as `POST /v1/alerts`.
pub(crate) const SEND_EARLY_WARNING: Operation<EarlyWarningForm, AlertSendResult> =
    post_form("/v1/alerts/{id}/early-warning");

/// Request: `open`, `since`, `limit`.
/// Response: requests, answers and false-positive reports (17.2).
pub(crate) const LIST_MESSAGES: Operation<AlertFilter, MessageList> = Operation::get("/v1/messages");

/// Response: the messages about one object.
pub(crate) const SHOW_THREAD: Operation<(), MessageList> = Operation::get("/v1/messages/{id}");

/// Request: as on the HTTPS API.
/// Response: as `POST /v1/alerts`.
pub(crate) const SEND_MESSAGE: Operation<MessageForm, AlertSendResult> = post_form("/v1/messages");

/// Request: `open`, `limit`.
/// Response: `cases` (17.5).
pub(crate) const LIST_CASES: Operation<CaseFilter, CaseList> = Operation::get("/v1/cases");

/// Response: one `case` with its `timeline`.
pub(crate) const SHOW_CASE: Operation<(), CaseDetail> = Operation::get("/v1/cases/{id}");

/// Request: `title`, `description`, `label`, `to`, `exercise`; in the query `dry_run`.
/// Response: as for a publish; a refused form has `fields`.
pub(crate) const OPEN_CASE: Operation<CaseForm, PublishResponse> = post_form("/v1/cases").with_dry_run();

/// Response: the `notes` on an object.
pub(crate) const LIST_NOTES: Operation<(), NoteList> = Operation::get("/v1/notes/{id}");

/// Request: `about`, `text`, `object`, `label`, `replaces`; in the query `dry_run`.
/// Response: as for a publish; a refused form has `fields`.
pub(crate) const ADD_NOTE: Operation<NoteForm, PublishResponse> = post_form("/v1/notes").with_dry_run();

const LISTS: &str = "`cresset alert list` and `cresset alert messages` show the ids";

const fn post_form<Form: DeserializeOwned + Default, Response>(path: &'static str) -> Operation<Form, Response> {
    Operation::post(path).up_to(FORM_BYTES_MAX).parsed_by(|body| parse_json_form(body).map_err(ApiError::invalid_form))
}

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    reading_routes(alerts.clone()).merge(sending_routes(alerts))
}

fn reading_routes(alerts: Arc<AlertService>) -> Router {
    Routes::new(alerts)
        .blocking(LIST_ALERTS, |alerts, _, filter| {
            let reader = operator_reader(alerts);
            Ok(AlertList { alerts: alerts.list(&reader, &filter)?, escalations: alerts.list_escalations(&reader)? })
        })
        .blocking(SHOW_ALERT, |alerts, call, ()| {
            let absent = || ServiceError::not_found_with_message("there is no such alert").with_hint(LISTS);
            alerts.read_detail(&operator_reader(alerts), &parse_id(call)?)?.ok_or_else(absent)
        })
        .blocking(LIST_MESSAGES, |alerts, _, filter| {
            Ok(MessageList { messages: alerts.list_messages(&operator_reader(alerts), &filter)? })
        })
        .blocking(SHOW_THREAD, |alerts, call, ()| {
            Ok(MessageList { messages: alerts.read_thread(&operator_reader(alerts), &parse_id(call)?)? })
        })
        .blocking(LIST_CASES, |alerts, _, filter| alerts.list_cases(&operator_reader(alerts), &filter))
        .blocking(SHOW_CASE, |alerts, call, ()| {
            let id = parse_id(call).map_err(|_| case_not_found_error())?;
            alerts.read_case(&operator_reader(alerts), &id)?.ok_or_else(case_not_found_error)
        })
        .blocking(LIST_NOTES, |alerts, call, ()| {
            let id = parse_id(call).map_err(|_| object_not_found_error())?;
            alerts.list_notes(&operator_reader(alerts), &id)?.ok_or_else(object_not_found_error)
        })
        .finish()
}

fn sending_routes(alerts: Arc<AlertService>) -> Router {
    Routes::new(alerts)
        .awaiting(SEND_ALERT, async |alerts, call, form| {
            alerts.send(&identify_author(&call), form).await.map_err(refuse)
        })
        .awaiting(UPDATE_ALERT, async |alerts, call, form| {
            alerts.send_update(&identify_author(&call), parse_id(&call)?, form).await.map_err(refuse)
        })
        .awaiting(CLEAR_ALERT, async |alerts, call, form| {
            alerts.send_all_clear(&identify_author(&call), parse_id(&call)?, form.note).await.map_err(refuse)
        })
        .awaiting(ACKNOWLEDGE, async |alerts, call, ()| {
            alerts.acknowledge(&AlertAuthor::operator(), parse_id(&call)?).await.map_err(refuse)
        })
        .awaiting(DRAFT_EARLY_WARNING, async |alerts, call, form| {
            alerts.prepare_early_warning(&AlertAuthor::operator(), parse_id(&call)?, form).await.map_err(refuse)
        })
        .awaiting(SEND_EARLY_WARNING, async |alerts, call, form| {
            alerts.send_early_warning(&AlertAuthor::operator(), parse_id(&call)?, form).await.map_err(refuse)
        })
        .awaiting(SEND_MESSAGE, async |alerts, call, form| {
            alerts.send_message(&identify_author(&call), form).await.map_err(refuse)
        })
        .awaiting(OPEN_CASE, async |alerts, call, form| {
            publish_draft(&alerts, call, alerts.draft_case(&form).map_err(refuse)?).await
        })
        .awaiting(ADD_NOTE, async |alerts, call, form| {
            let draft = block_in_place(|| alerts.draft_note(&operator_reader(&alerts), &form));
            publish_draft(&alerts, call, draft.map_err(refuse)?).await
        })
        .finish()
}

async fn publish_draft(alerts: &AlertService, call: Call, draft: PublishDraft) -> Result<PublishResponse, ApiError> {
    let DraftMode { dry_run } = call.parse_query()?;
    Ok(alerts.publisher.publish(call.caller.uid, draft.document, PublishQuery { dry_run, ..draft.query }).await?)
}

fn identify_author(call: &Call) -> AlertAuthor {
    AlertAuthor::operator().with_user(call.caller.uid)
}

fn operator_reader(alerts: &AlertService) -> Reader<'_> {
    alerts.reader(&AlertAuthor::operator())
}

fn parse_id(call: &Call) -> Result<ObjectUuid, ServiceError> {
    ObjectUuid::parse_hyphenated(call.id())
        .map_err(|_| ServiceError::usage_error("invalid id: expected a UUID").with_hint(LISTS))
}

/// Keeps the list of a form's invalid fields, which the usual conversion drops.
fn refuse(error: AlertError) -> ApiError {
    match error {
        AlertError::Invalid(faults) => ApiError::invalid_form(faults),
        error => error.into(),
    }
}
