//! The control API: HTTP and JSON over a Unix socket. The socket's directory is the access control.
//!
//! Routes translate; every answer and refusal is the [`Hub`]'s.

mod accounts;
pub(crate) mod brake;
pub(crate) mod consent;
pub(crate) mod contacts;
pub(crate) mod contributions;
pub(crate) mod disk;
pub(crate) mod explain;
pub(crate) mod holds;
pub(crate) mod impact;
pub(crate) mod leaving;
pub(crate) mod misp;
pub(crate) mod national;
pub(crate) mod plans;
pub(crate) mod policy;
pub(crate) mod renewal;
pub(crate) mod review;
pub(crate) mod search;
pub(crate) mod socket;
pub(crate) mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_gateway::accounts::{AccountAdmin, Accounts};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::MispGateway;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_policy::source::SOURCE_BYTES_MAX;
use cresset_protocol::limits::{OBJECT_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX};
use tokio::sync::Semaphore;

use self::socket::Caller;
use self::types::{
    ErrorAnswer, EvidenceAnswer, ExportAnswer, ExportRequest, GateAnswer, GateRequest, GenerationAnswer,
    GenerationRequest, LogAnswer, LogQuery, ObjectAnswer, ObjectQuery, PeersAnswer, RosterAnswer, StatusAnswer,
};
use crate::gateways::Gateways;
use crate::hub::Hub;
use cresset_hub::error::ErrorKind;

/// Documents taken in at a time: each may be as large as the object limit, and all of it is in memory.
const UPLOADS_CONCURRENT_MAX: usize = 4;
/// Largest body of a request that carries no document.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// What the routes share.
struct Api {
    hub: Arc<Hub>,
    accounts: Arc<Accounts>,
    admin: AccountAdmin,
    misp: Arc<MispGateway>,
    uploads: Semaphore,
}

type Answer<T> = Result<Json<T>, Refusal>;
type Asked<T> = Result<Query<T>, QueryRejection>;

/// All routes.
pub(crate) fn router(hub: Arc<Hub>, gateways: &Gateways) -> Router {
    let (accounts, misp) = (gateways.context.accounts.clone(), gateways.misp.clone());
    let admin = AccountAdmin::new(accounts.clone(), gateways.context.hub.clone());
    let api = Api { hub, accounts, admin, misp, uploads: Semaphore::new(UPLOADS_CONCURRENT_MAX) };
    Router::new()
        .route("/v1/publish", post(publish))
        .route("/v1/objects/{uuid}", get(object))
        .route("/v1/log", get(log))
        .route("/v1/peers", get(peers))
        .route("/v1/status", get(status))
        .route("/v1/evidence", get(evidence))
        .route("/v1/export", post(export))
        .route("/v1/gate", post(gate))
        .route("/v1/generation", post(generation))
        .route("/v1/roster", post(roster))
        .merge(national::routes())
        .merge(consent::routes())
        .merge(brake::routes())
        .merge(contacts::routes())
        .merge(contributions::routes())
        .merge(disk::routes())
        .merge(explain::routes())
        .merge(holds::routes())
        .merge(impact::routes())
        .merge(leaving::routes())
        .merge(misp::routes())
        .merge(plans::routes())
        .merge(policy::routes())
        .merge(renewal::routes())
        .merge(review::routes())
        .merge(search::routes())
        .fallback(|| async { Refusal::from(ServiceError::not_found("that route")) })
        .method_not_allowed_fallback(|| async { refuse("refused", 405, "that route does not take this method") })
        .with_state(Arc::new(api))
}

async fn publish(
    State(api): State<Arc<Api>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    query: Asked<PublishQuery>,
    body: Body,
) -> Answer<PublishAnswer> {
    let query = asked(query)?;
    let _permit = api.uploads.try_acquire().map_err(|_| ServiceError::busy())?;
    let document_bytes_max = usize::try_from(OBJECT_BYTES_MAX).unwrap_or(usize::MAX);
    let plan_bytes_max = if query.plan_bytes.is_some() { PLAN_FILE_BYTES_MAX } else { 0 };
    let policy_bytes_max = if query.policy_bytes.is_some() { SOURCE_BYTES_MAX } else { 0 };
    let body = read(body, document_bytes_max.saturating_add(plan_bytes_max + policy_bytes_max)).await?;
    Ok(Json(api.hub.publish(caller, body, query).await?))
}

async fn object(
    State(api): State<Arc<Api>>,
    Path(uuid): Path<String>,
    query: Asked<ObjectQuery>,
) -> Answer<ObjectAnswer> {
    Ok(Json(api.hub.object(&uuid, asked(query)?).await?))
}

async fn log(State(api): State<Arc<Api>>, query: Asked<LogQuery>) -> Answer<LogAnswer> {
    Ok(Json(api.hub.log(asked(query)?).await?))
}

async fn peers(State(api): State<Arc<Api>>) -> Answer<PeersAnswer> {
    Ok(Json(api.hub.peers().await?))
}

async fn status(State(api): State<Arc<Api>>) -> Answer<StatusAnswer> {
    Ok(Json(api.hub.status().await?))
}

async fn evidence(State(api): State<Arc<Api>>) -> Answer<EvidenceAnswer> {
    Ok(Json(api.hub.evidence()?))
}

async fn export(State(api): State<Arc<Api>>, body: Body) -> Answer<ExportAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request: ExportRequest =
        serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.export(request).await?))
}

async fn gate(State(api): State<Arc<Api>>, ConnectInfo(caller): ConnectInfo<Caller>, body: Body) -> Answer<GateAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request: GateRequest = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.open_gate(caller, request)?))
}

async fn generation(State(api): State<Arc<Api>>, body: Body) -> Answer<GenerationAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request: GenerationRequest =
        serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.next_generation(request).await?))
}

async fn roster(State(api): State<Arc<Api>>, body: Body) -> Answer<RosterAnswer> {
    let _permit = api.uploads.try_acquire().map_err(|_| ServiceError::busy())?;
    let bytes = read(body, ROSTER_CHAIN_BYTES_MAX).await?;
    Ok(Json(api.hub.adopt_roster(bytes).await?))
}

fn asked<T>(query: Asked<T>) -> Result<T, Refusal> {
    query.map(|Query(query)| query).map_err(|rejection| Refusal::from(ServiceError::usage(rejection.body_text())))
}

/// Reads a body, no further than its limit.
async fn read(body: Body, bytes_max: usize) -> Result<Vec<u8>, Refusal> {
    let too_large = || refuse("too-large", 413, format!("the body is longer than {bytes_max} bytes or broke off"));
    axum::body::to_bytes(body, bytes_max).await.map(Vec::from).map_err(|_| too_large())
}

/// An error as HTTP reports it.
#[derive(Debug, PartialEq, Eq)]
struct Refusal {
    code: &'static str,
    status: u16,
    message: String,
    hint: Option<String>,
}

fn refuse(code: &'static str, status: u16, message: impl Into<String>) -> Refusal {
    Refusal { code, status, message: message.into(), hint: None }
}

impl From<ServiceError> for Refusal {
    fn from(error: ServiceError) -> Self {
        let (code, status) = match error.kind {
            ErrorKind::Invalid => ("refused", 400),
            ErrorKind::NotFound => ("not-found", 404),
            ErrorKind::Integrity => ("integrity", 422),
            ErrorKind::Internal => ("failure", 500),
            ErrorKind::Busy => ("busy", 503),
            ErrorKind::DiskFull => ("disk-full", 507),
        };
        Self { code, status, message: error.message, hint: error.hint }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if status.is_server_error() {
            // The caller may be a script, so the operator has to find it in the log.
            tracing::error!(code = self.code, error = self.message, "a request failed");
        }
        let answer = ErrorAnswer { code: self.code.to_owned(), error: self.message, hint: self.hint };
        (status, Json(answer)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_is_read_to_its_limit_and_no_further() {
        assert_eq!(read(Body::from(vec![7; 10]), 10).await, Ok(vec![7; 10]));
        let refused = read(Body::from(vec![7; 11]), 10).await.map_err(|refusal| refusal.status);
        assert_eq!(refused, Err(413));
    }

    #[tokio::test]
    async fn a_refusal_carries_code_and_hint() {
        let response = Refusal::from(ServiceError::busy()).into_response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        let body = axum::body::to_bytes(response.into_body(), 1 << 16).await.unwrap();
        let answer: ErrorAnswer = serde_json::from_slice(&body).unwrap();
        assert_eq!((answer.code.as_str(), answer.hint.is_some()), ("busy", true));
    }
}
