//! The control routes behind `cresset alert`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::http::{Params, Refusal, read};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::author::Author;
use crate::error::AlertError;
use crate::forms::{ClearForm, FORM_BYTES_MAX, form_from_json};
use crate::service::Alerts;
use crate::views::{AlertDetail, AlertEntry, EarlyWarningDraft, Escalation, Filter, MessageEntry, Sent};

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

type Service = State<Arc<Alerts>>;

type Reply<T> = Result<Json<T>, Failure>;

/// An error response. For an invalid form it also lists the invalid fields.
pub(crate) enum Failure {
    Form(cresset_interop::alert::Invalid),
    Other(Refusal),
}

pub(crate) fn routes(alerts: Arc<Alerts>) -> Router {
    Router::new()
        .route("/v1/alerts", get(list).post(send))
        .route("/v1/alerts/{id}", get(show))
        .route("/v1/alerts/{id}/update", post(update))
        .route("/v1/alerts/{id}/clear", post(clear))
        .route("/v1/alerts/{id}/acknowledge", post(acknowledge))
        .route("/v1/alerts/{id}/early-warning", post(early_warning))
        .route("/v1/alerts/{id}/early-warning/draft", post(draft))
        .route("/v1/messages", get(messages).post(send_message))
        .route("/v1/messages/{id}", get(thread))
        .with_state(alerts)
}

async fn list(State(alerts): Service, Params(filter): Params<Filter>) -> Reply<AlertList> {
    reading(alerts, move |alerts, reader| {
        Ok(AlertList { alerts: alerts.list(reader, &filter)?, escalations: alerts.escalations(reader)? })
    })
    .await
}

async fn show(State(alerts): Service, Path(id): Path<String>) -> Reply<AlertDetail> {
    let id = uuid(&id)?;
    let absent = || ServiceError::not_found_text("there is no such alert").hint(LISTS);
    reading(alerts, move |alerts, reader| alerts.show(reader, &id)?.ok_or_else(absent)).await
}

async fn send(State(alerts): Service, body: Body) -> Reply<Sent> {
    let form = form(body).await?;
    Ok(Json(alerts.send(&Author::operator(), form).await?))
}

async fn update(State(alerts): Service, Path(id): Path<String>, body: Body) -> Reply<Sent> {
    let id = uuid(&id)?;
    let form = form(body).await;
    Ok(Json(alerts.update(&Author::operator(), id, form?).await?))
}

async fn clear(State(alerts): Service, Path(id): Path<String>, body: Body) -> Reply<Sent> {
    let id = uuid(&id)?;
    let form = form::<ClearForm>(body).await;
    Ok(Json(alerts.clear(&Author::operator(), id, form?.note).await?))
}

async fn acknowledge(State(alerts): Service, Path(id): Path<String>) -> Reply<AlertEntry> {
    let id = uuid(&id)?;
    Ok(Json(alerts.acknowledge(&Author::operator(), id).await?))
}

async fn early_warning(State(alerts): Service, Path(id): Path<String>, body: Body) -> Reply<Sent> {
    let id = uuid(&id)?;
    let form = form(body).await;
    Ok(Json(alerts.send_early_warning(&Author::operator(), id, form?).await?))
}

async fn draft(State(alerts): Service, Path(id): Path<String>, body: Body) -> Reply<EarlyWarningDraft> {
    let id = uuid(&id)?;
    let form = form(body).await;
    Ok(Json(alerts.prepare_early_warning(&Author::operator(), id, form?).await?))
}

async fn messages(State(alerts): Service, Params(filter): Params<Filter>) -> Reply<MessageList> {
    reading(alerts, move |alerts, reader| Ok(MessageList { messages: alerts.messages(reader, &filter)? })).await
}

async fn thread(State(alerts): Service, Path(id): Path<String>) -> Reply<MessageList> {
    let id = uuid(&id)?;
    reading(alerts, move |alerts, reader| Ok(MessageList { messages: alerts.thread(reader, &id)? })).await
}

async fn send_message(State(alerts): Service, body: Body) -> Reply<Sent> {
    let form = form(body).await?;
    Ok(Json(alerts.send_message(&Author::operator(), form).await?))
}

async fn reading<T: Send + 'static>(
    alerts: Arc<Alerts>,
    work: impl FnOnce(&Alerts, &Reader<'_>) -> Result<T, ServiceError> + Send + 'static,
) -> Reply<T> {
    let found = alerts.blocking(move |alerts| work(alerts, &alerts.reader(&Author::operator()))).await;
    Ok(Json(found.map_err(Refusal::from)?))
}

async fn form<T: DeserializeOwned + Default>(body: Body) -> Result<T, Failure> {
    form_from_json(&read(body, FORM_BYTES_MAX).await?).map_err(Failure::Form)
}

const LISTS: &str = "`cresset alert list` and `cresset alert messages` show the ids";

fn uuid(text: &str) -> Result<ObjectUuid, Refusal> {
    ObjectUuid::parse_hyphenated(text)
        .map_err(|_| ServiceError::usage("invalid id: expected a UUID").hint(LISTS).into())
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Other(refusal)
    }
}

impl From<AlertError> for Failure {
    fn from(error: AlertError) -> Self {
        match error {
            AlertError::Invalid(faults) => Self::Form(faults),
            error => Self::Other(ServiceError::from(error).into()),
        }
    }
}

impl IntoResponse for Failure {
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
