//! The HTTPS routes below `/alerts`, `/messages`, `/cases` and `/notes`.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use cresset_gateway::accounts::Account;
use cresset_gateway::body::read_body;
use cresset_gateway::limits::{pad_latency, search_with_padded_latency};
use cresset_gateway::work::WorkSource;
use cresset_gateway::{Caller, HttpError, HubFeature, read_as_caller};
use cresset_hub::access::{OutputTarget, Reader};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::author::AlertAuthor;
use crate::cases::{CaseFilter, CaseWork};
use crate::control;
use crate::error::{AlertError, alert_not_found_error, case_not_found_error, object_not_found_error};
use crate::forms::{AlertForm, ClearForm, EarlyWarningForm, FORM_BYTES_MAX, MessageForm, UpdateForm, parse_json_form};
use crate::service::{AlertService, FORMATS};
use crate::views::AlertFilter;
use crate::work::{AlertWork, MessageWork};

type Service = State<Arc<AlertService>>;
type Reply = Result<Response, HttpError>;
type FilterQuery = Result<Query<AlertFilter>, QueryRejection>;

impl AlertService {
    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn describe_api() -> OpenApi {
        build_router().into_openapi()
    }
}

impl HubFeature for AlertService {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        build_router().with_state(self)
    }

    /// Accounts may not withdraw alerts: a withdrawal goes further than an all-clear, so it is left to operators.
    fn may_withdraw(&self, _: &Account, object: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(self.publisher.list_known_versions(object)?.iter().all(|known| !FORMATS.contains(&known.media_type())))
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn work_sources(self: Arc<Self>) -> Vec<Arc<dyn WorkSource>> {
        vec![Arc::new(AlertWork(self.clone())), Arc::new(MessageWork(self.clone())), Arc::new(CaseWork(self))]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(stop.run_until_cancelled_owned(self.run_background_tasks()).map(drop))
    }
}

fn build_router() -> OpenApiRouter<Arc<AlertService>> {
    OpenApiRouter::new()
        .routes(routes!(list_alerts, send_alert))
        .routes(routes!(show_alert))
        .routes(routes!(update_alert))
        .routes(routes!(clear_alert))
        .routes(routes!(acknowledge_alert))
        .routes(routes!(prepare_early_warning, send_early_warning))
        .routes(routes!(list_messages, send_message))
        .routes(routes!(show_thread))
        .routes(routes!(list_cases))
        .routes(routes!(show_case))
        .routes(routes!(list_notes))
}

/// Lists alerts, newest first. The content of TLP:RED alerts is omitted.
#[utoipa::path(get, path = "/alerts", tag = "Alerts",
    params(
        ("open" = Option<bool>, Query, description = "Only alerts without an all-clear."),
        ("since" = Option<u64>, Query, description = "Only alerts stored since this time, in POSIX seconds."),
        ("limit" = Option<u64>, Query, description = "100 by default, at most 10,000.")
    ),
    responses((status = 200, description = "The alerts, each with its state and content.", body = Vec<Object>))
)]
async fn list_alerts(State(alerts): Service, caller: Caller, query: FilterQuery) -> Reply {
    let filter = extract_filter(query)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| alerts.list(reader, &filter)).await
}

/// Sends an alert or a sensor report.
///
/// A 400 response lists each invalid `field` with its `reason` in `fields`.
#[utoipa::path(post, path = "/alerts", tag = "Alerts", request_body = AlertForm,
    responses((status = 200, description = "`id`, `recipients`, in `queued` those that are not connected, `waiting` if it needs a second person, and in `warnings` what policy withheld.", body = Object))
)]
async fn send_alert(State(alerts): Service, caller: Caller, body: Body) -> Reply {
    let author = AlertAuthor::from_account(&caller);
    serve_form_submission(body, |form: AlertForm| alerts.send(&author, form)).await
}

/// One alert with its receipts, early warnings and messages.
#[utoipa::path(get, path = "/alerts/{id}", tag = "Alerts", params(("id" = String, Path, description = "The UUID of the alert.")),
    responses((status = 200, description = "The alert. Reading TLP:RED is logged.", body = Object))
)]
async fn show_alert(State(alerts): Service, caller: Caller, Path(id): Path<String>) -> Reply {
    let id = parse_uuid(&id)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| {
        alerts.read_detail(reader, &id)?.ok_or_else(alert_not_found_error)
    })
    .await
}

/// Updates an alert that this hub sent. Updating another account's alert requires the alert role.
#[utoipa::path(post, path = "/alerts/{id}/update", tag = "Alerts", request_body = UpdateForm,
    params(("id" = String, Path, description = "The UUID of the alert.")),
    responses((status = 200, description = "The `id`, `version` and `recipients` of the update.", body = Object))
)]
async fn update_alert(State(alerts): Service, caller: Caller, Path(id): Path<String>, body: Body) -> Reply {
    let id = parse_uuid(&id)?;
    let author = AlertAuthor::from_account(&caller);
    serve_form_submission(body, |form: UpdateForm| alerts.send_update(&author, id, form)).await
}

/// Gives the all-clear for an alert that this hub sent. Requires the alert role.
#[utoipa::path(post, path = "/alerts/{id}/clear", tag = "Alerts", request_body = ClearForm,
    params(("id" = String, Path, description = "The UUID of the alert.")),
    responses((status = 200, description = "The `id`, `version` and `recipients` of the all-clear.", body = Object))
)]
async fn clear_alert(State(alerts): Service, caller: Caller, Path(id): Path<String>, body: Body) -> Reply {
    let id = parse_uuid(&id)?;
    let author = AlertAuthor::from_account(&caller);
    serve_form_submission(body, |form: ClearForm| alerts.send_all_clear(&author, id, form.note)).await
}

/// Acknowledges another hub's alert. Requires the alert role.
#[utoipa::path(post, path = "/alerts/{id}/acknowledge", tag = "Alerts",
    params(("id" = String, Path, description = "The UUID of the alert.")),
    responses((status = 200, description = "The alert's list entry.", body = Object))
)]
async fn acknowledge_alert(State(alerts): Service, caller: Caller, Path(id): Path<String>) -> Reply {
    let started = Instant::now();
    respond_with_padded_error_latency(
        started,
        alerts.acknowledge(&AlertAuthor::from_account(&caller), parse_uuid(&id)?).await,
    )
    .await
}

/// The early warning that would be sent for an alert.
#[utoipa::path(get, path = "/alerts/{id}/early-warning", tag = "Alerts",
    params(("id" = String, Path, description = "The UUID of the alert.")),
    responses((status = 200, description = "The draft, its recipients, and any `obstacle`.", body = Object))
)]
async fn prepare_early_warning(State(alerts): Service, caller: Caller, Path(id): Path<String>) -> Reply {
    let started = Instant::now();
    let form = EarlyWarningForm::default();
    respond_with_padded_error_latency(
        started,
        alerts.prepare_early_warning(&AlertAuthor::from_account(&caller), parse_uuid(&id)?, form).await,
    )
    .await
}

/// Sends the early warning to the CSIRTs network and EU-CyCLONe.
#[utoipa::path(post, path = "/alerts/{id}/early-warning", tag = "Alerts", request_body = EarlyWarningForm,
    params(("id" = String, Path, description = "The UUID of the alert.")),
    responses((status = 200, description = "The `id` and `recipients` of the early warning.", body = Object))
)]
async fn send_early_warning(State(alerts): Service, caller: Caller, Path(id): Path<String>, body: Body) -> Reply {
    let id = parse_uuid(&id)?;
    let author = AlertAuthor::from_account(&caller);
    serve_form_submission(body, |form: EarlyWarningForm| alerts.send_early_warning(&author, id, form)).await
}

/// Requests, answers and false-positive reports, newest first.
#[utoipa::path(get, path = "/messages", tag = "Alerts",
    params(
        ("open" = Option<bool>, Query, description = "Only other hubs' requests that this hub has not answered."),
        ("since" = Option<u64>, Query, description = "Only messages stored since this time, in POSIX seconds."),
        ("limit" = Option<u64>, Query, description = "100 by default, at most 10,000.")
    ),
    responses((status = 200, description = "The messages. Empty for callers outside the hub's own organisation.", body = Vec<Object>))
)]
async fn list_messages(State(alerts): Service, caller: Caller, query: FilterQuery) -> Reply {
    let filter = extract_filter(query)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| alerts.list_messages(reader, &filter)).await
}

/// Sends a request, an answer or a false-positive report.
#[utoipa::path(post, path = "/messages", tag = "Alerts", request_body = MessageForm,
    responses((status = 200, description = "The `id` and `recipients` of the message.", body = Object))
)]
async fn send_message(State(alerts): Service, caller: Caller, body: Body) -> Reply {
    let author = AlertAuthor::from_account(&caller);
    serve_form_submission(body, |form: MessageForm| alerts.send_message(&author, form)).await
}

/// The messages about an object or request, oldest first.
#[utoipa::path(get, path = "/messages/{id}", tag = "Alerts", params(("id" = String, Path, description = "The UUID of the object or request.")),
    responses((status = 200, description = "The messages. Reading TLP:RED is logged.", body = Vec<Object>))
)]
async fn show_thread(State(alerts): Service, caller: Caller, Path(id): Path<String>) -> Reply {
    let id = parse_uuid(&id)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| alerts.read_thread(reader, &id)).await
}

/// Lists joint cases, the most recently changed first. The titles of TLP:RED cases are omitted.
#[utoipa::path(get, path = "/cases", tag = "Alerts",
    params(
        ("open" = Option<bool>, Query, description = "Only cases that are not closed."),
        ("limit" = Option<u64>, Query, description = "100 by default, at most 1,000.")
    ),
    responses((status = 200, description = "The `cases`, and whether there are `more`.", body = Object))
)]
async fn list_cases(State(alerts): Service, caller: Caller, query: Result<Query<CaseFilter>, QueryRejection>) -> Reply {
    let filter = extract_filter(query)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| alerts.list_cases(reader, &filter)).await
}

/// One joint case with its objects, notes, requests and answers, oldest first.
#[utoipa::path(get, path = "/cases/{id}", tag = "Alerts", params(("id" = String, Path, description = "The UUID of the case.")),
    responses((status = 200, description = "The `case`, its `description` and its `timeline`. Reading TLP:RED is logged.", body = Object))
)]
async fn show_case(State(alerts): Service, caller: Caller, Path(id): Path<String>) -> Reply {
    let id = parse_uuid(&id)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| {
        alerts.read_case(reader, &id)?.ok_or_else(case_not_found_error)
    })
    .await
}

/// The notes on an object, oldest first.
#[utoipa::path(get, path = "/notes/{id}", tag = "Alerts", params(("id" = String, Path, description = "The UUID of the object.")),
    responses((status = 200, description = "The `notes`. Reading TLP:RED is logged.", body = Object))
)]
async fn list_notes(State(alerts): Service, caller: Caller, Path(id): Path<String>) -> Reply {
    let id = parse_uuid(&id)?;
    serve_read_as_json(alerts, caller, move |alerts, reader| {
        alerts.list_notes(reader, &id)?.ok_or_else(object_not_found_error)
    })
    .await
}

async fn serve_read_as_json<T: Serialize + Send + 'static>(
    alerts: Arc<AlertService>,
    caller: Caller,
    work: impl FnOnce(&AlertService, &Reader<'_>) -> Result<T, ServiceError> + Send + 'static,
) -> Reply {
    let access = alerts.access.clone();
    let found = read_as_caller(&access, caller, OutputTarget::INTERACTIVE, move |reader| {
        Ok(work(&alerts, &reader.with_red())?)
    });
    Ok(Json(search_with_padded_latency(found).await?).into_response())
}

async fn serve_form_submission<F, T, W>(body: Body, work: impl FnOnce(F) -> W) -> Reply
where
    F: DeserializeOwned + Default,
    T: Serialize,
    W: Future<Output = Result<T, AlertError>>,
{
    let form = parse_json_form(&read_body(body, FORM_BYTES_MAX).await?);
    let started = Instant::now();
    match form {
        Ok(form) => respond_with_padded_error_latency(started, work(form).await).await,
        Err(faults) => respond_with_padded_error_latency::<T>(started, Err(faults.into())).await,
    }
}

async fn respond_with_padded_error_latency<T: Serialize>(started: Instant, result: Result<T, AlertError>) -> Reply {
    let error = match result {
        Ok(done) => return Ok(Json(done).into_response()),
        Err(error) => error,
    };
    // The response time must not distinguish a hidden object from an absent one.
    pad_latency(started).await;
    let AlertError::Invalid(faults) = error else { return Err(error.into()) };
    Err(HttpError::bad_request(faults.to_string()).with_fields(json!(faults.0)))
}

fn extract_filter<T>(query: Result<Query<T>, QueryRejection>) -> Result<T, HttpError> {
    query.map(|Query(filter)| filter).map_err(|rejection| HttpError::bad_request(rejection.body_text()))
}

fn parse_uuid(text: &str) -> Result<ObjectUuid, HttpError> {
    ObjectUuid::parse_hyphenated(text).map_err(|_| HttpError::bad_request("The id in the path is not a UUID."))
}
