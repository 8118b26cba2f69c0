//! The control routes behind `cresset alert`, `cresset case` and `cresset object note`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiError, Params, read_body_within_limit};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_protocol::ids::ObjectUuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::author::AlertAuthor;
use crate::cases::{CaseDetail, CaseFilter, CaseList, NoteForm, NoteList, PublishDraft};
use crate::error::{AlertError, case_not_found_error, object_not_found_error};
use crate::forms::{ClearForm, FORM_BYTES_MAX, parse_json_form};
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

type Service = State<Arc<AlertService>>;

type Reply<T> = Result<Json<T>, AlertApiError>;

/// An error response. For an invalid form it also lists the invalid fields.
pub(crate) enum AlertApiError {
    Form(cresset_interop::alert::FieldErrors),
    Other(ApiError),
}

pub(crate) fn build_router(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/v1/alerts", get(handle_list_alerts).post(handle_send_alert))
        .route("/v1/alerts/{id}", get(handle_show_alert))
        .route("/v1/alerts/{id}/update", post(handle_update_alert))
        .route("/v1/alerts/{id}/clear", post(handle_send_all_clear))
        .route("/v1/alerts/{id}/acknowledge", post(handle_acknowledge))
        .route("/v1/alerts/{id}/early-warning", post(handle_send_early_warning))
        .route("/v1/alerts/{id}/early-warning/draft", post(handle_draft_early_warning))
        .route("/v1/messages", get(handle_list_messages).post(handle_send_message))
        .route("/v1/messages/{id}", get(handle_show_thread))
        .route("/v1/cases", get(handle_list_cases).post(handle_create_case))
        .route("/v1/cases/{id}", get(handle_show_case))
        .route("/v1/notes", post(handle_publish_note))
        .route("/v1/notes/{id}", get(handle_list_notes))
        .with_state(alerts)
}

async fn handle_list_alerts(State(alerts): Service, Params(filter): Params<AlertFilter>) -> Reply<AlertList> {
    read_as_operator(alerts, move |alerts, reader| {
        Ok(AlertList { alerts: alerts.list(reader, &filter)?, escalations: alerts.list_escalations(reader)? })
    })
    .await
}

async fn handle_show_alert(State(alerts): Service, Path(id): Path<String>) -> Reply<AlertDetail> {
    let id = parse_uuid(&id)?;
    let absent = || ServiceError::not_found_with_message("there is no such alert").with_hint(LISTS);
    read_as_operator(alerts, move |alerts, reader| alerts.read_detail(reader, &id)?.ok_or_else(absent)).await
}

async fn handle_send_alert(State(alerts): Service, body: Body) -> Reply<AlertSendResult> {
    Ok(Json(alerts.send(&AlertAuthor::operator(), read_form(body).await?).await?))
}

async fn handle_update_alert(State(alerts): Service, Path(id): Path<String>, body: Body) -> Reply<AlertSendResult> {
    let id = parse_uuid(&id)?;
    Ok(Json(alerts.send_update(&AlertAuthor::operator(), id, read_form(body).await?).await?))
}

async fn handle_send_all_clear(State(alerts): Service, Path(id): Path<String>, body: Body) -> Reply<AlertSendResult> {
    let id = parse_uuid(&id)?;
    Ok(Json(alerts.send_all_clear(&AlertAuthor::operator(), id, read_form::<ClearForm>(body).await?.note).await?))
}

async fn handle_acknowledge(State(alerts): Service, Path(id): Path<String>) -> Reply<AlertEntry> {
    Ok(Json(alerts.acknowledge(&AlertAuthor::operator(), parse_uuid(&id)?).await?))
}

async fn handle_send_early_warning(
    State(alerts): Service,
    Path(id): Path<String>,
    body: Body,
) -> Reply<AlertSendResult> {
    let id = parse_uuid(&id)?;
    Ok(Json(alerts.send_early_warning(&AlertAuthor::operator(), id, read_form(body).await?).await?))
}

async fn handle_draft_early_warning(
    State(alerts): Service,
    Path(id): Path<String>,
    body: Body,
) -> Reply<EarlyWarningDraft> {
    let id = parse_uuid(&id)?;
    Ok(Json(alerts.prepare_early_warning(&AlertAuthor::operator(), id, read_form(body).await?).await?))
}

async fn handle_list_messages(State(alerts): Service, Params(filter): Params<AlertFilter>) -> Reply<MessageList> {
    read_as_operator(alerts, move |alerts, reader| Ok(MessageList { messages: alerts.list_messages(reader, &filter)? }))
        .await
}

async fn handle_show_thread(State(alerts): Service, Path(id): Path<String>) -> Reply<MessageList> {
    let id = parse_uuid(&id)?;
    read_as_operator(alerts, move |alerts, reader| Ok(MessageList { messages: alerts.read_thread(reader, &id)? })).await
}

async fn handle_send_message(State(alerts): Service, body: Body) -> Reply<AlertSendResult> {
    Ok(Json(alerts.send_message(&AlertAuthor::operator(), read_form(body).await?).await?))
}

async fn handle_list_cases(State(alerts): Service, Params(filter): Params<CaseFilter>) -> Reply<CaseList> {
    read_as_operator(alerts, move |alerts, reader| alerts.list_cases(reader, &filter)).await
}

async fn handle_show_case(State(alerts): Service, Path(id): Path<String>) -> Reply<CaseDetail> {
    let id = ObjectUuid::parse_hyphenated(&id).map_err(|_| ApiError::from(case_not_found_error()))?;
    read_as_operator(alerts, move |alerts, reader| alerts.read_case(reader, &id)?.ok_or_else(case_not_found_error))
        .await
}

async fn handle_list_notes(State(alerts): Service, Path(id): Path<String>) -> Reply<NoteList> {
    let id = ObjectUuid::parse_hyphenated(&id).map_err(|_| ApiError::from(object_not_found_error()))?;
    read_as_operator(alerts, move |alerts, reader| alerts.list_notes(reader, &id)?.ok_or_else(object_not_found_error))
        .await
}

async fn handle_create_case(
    State(alerts): Service,
    caller: Caller,
    Params(mode): Params<DraftMode>,
    body: Body,
) -> Reply<PublishResponse> {
    let draft = alerts.draft_case(&read_form(body).await?)?;
    publish_draft(&alerts, caller, draft, mode).await
}

async fn handle_publish_note(
    State(alerts): Service,
    caller: Caller,
    Params(mode): Params<DraftMode>,
    body: Body,
) -> Reply<PublishResponse> {
    let note: NoteForm = read_form(body).await?;
    let draft = alerts
        .run_blocking_with_service(move |alerts| alerts.draft_note(&alerts.reader(&AlertAuthor::operator()), &note));
    publish_draft(&alerts, caller, draft.await?, mode).await
}

async fn publish_draft(
    alerts: &AlertService,
    caller: Caller,
    draft: PublishDraft,
    mode: DraftMode,
) -> Reply<PublishResponse> {
    let query = PublishQuery { dry_run: mode.dry_run, ..draft.query };
    Ok(Json(alerts.publisher.publish(caller.uid, draft.document, query).await.map_err(ApiError::from)?))
}

async fn read_as_operator<T: Send + 'static>(
    alerts: Arc<AlertService>,
    work: impl FnOnce(&AlertService, &Reader<'_>) -> Result<T, ServiceError> + Send + 'static,
) -> Reply<T> {
    let found =
        alerts.run_blocking_with_service(move |alerts| work(alerts, &alerts.reader(&AlertAuthor::operator()))).await;
    Ok(Json(found.map_err(ApiError::from)?))
}

async fn read_form<T: DeserializeOwned + Default>(body: Body) -> Result<T, AlertApiError> {
    parse_json_form(&read_body_within_limit(body, FORM_BYTES_MAX).await?).map_err(AlertApiError::Form)
}

const LISTS: &str = "`cresset alert list` and `cresset alert messages` show the ids";

fn parse_uuid(text: &str) -> Result<ObjectUuid, ApiError> {
    ObjectUuid::parse_hyphenated(text)
        .map_err(|_| ServiceError::usage_error("invalid id: expected a UUID").with_hint(LISTS).into())
}

impl From<ApiError> for AlertApiError {
    fn from(refusal: ApiError) -> Self {
        Self::Other(refusal)
    }
}

impl From<AlertError> for AlertApiError {
    fn from(error: AlertError) -> Self {
        match error {
            AlertError::Invalid(faults) => Self::Form(faults),
            error => Self::Other(ServiceError::from(error).into()),
        }
    }
}

impl IntoResponse for AlertApiError {
    fn into_response(self) -> Response {
        match self {
            Self::Other(refusal) => refusal.into_response(),
            Self::Form(faults) => {
                let body = json!({ "code": "refused", "error": faults.to_string(), "fields": faults.0 });
                (StatusCode::BAD_REQUEST, Json(body)).into_response()
            }
        }
    }
}
