//! Serves [operations](Operation): reads and limits each request, and attributes it to its Unix user.
//!
//! A call that changes something is recorded as an order, unless its handler has recorded a better text.

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Query, Request as HttpRequest};
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response as HttpResponse};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::activity::{ActivityLog, Requester, Subject, UNKNOWN_USER};
use cresset_hub::error::ServiceError;
use cresset_hub::startup::HubServices;
use cresset_protocol::log::events::ActionKind;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::caller::Caller;
use crate::error::{ApiError, ErrorCode};
use crate::operation::{Operation, Route, Shape};
use crate::orders::OperatorActionLog;
use crate::plans::PlanApprovalService;

/// Maximum number of concurrent uploads. Each is held in memory, and may be as large as the object limit.
const UPLOADS_CONCURRENT_MAX: usize = 4;

/// Operations with the handlers that carry them out on one service.
pub struct Routes<Service> {
    service: Service,
    router: Router,
}

/// What every handler can use. The router needs it as an [`Extension`].
#[derive(Clone)]
pub struct RouteContext {
    pub action_log: OperatorActionLog,
    pub plans: PlanApprovalService,
    pub storage: GatewayStorage,
    activity: Arc<ActivityLog>,
    uploads: Arc<Semaphore>,
}

/// All of a request but its parameters.
pub struct Call {
    pub caller: Caller,
    pub context: RouteContext,
    pub head: Parts,
    /// Unread, unless it is the JSON request.
    pub body: Body,
    placeholders: Vec<String>,
    upload_permit: Option<OwnedSemaphorePermit>,
}

type Answer = BoxFuture<'static, Result<HttpResponse, ApiError>>;

/// Takes a call and its JSON body. It hides the operation's types, so that the code below it is compiled once.
type Handler = Arc<dyn Fn(Call, &[u8]) -> Result<Answer, ApiError> + Send + Sync>;

impl<Service: Clone + Send + Sync + 'static> Routes<Service> {
    pub fn new(service: Service) -> Self {
        Self { service, router: Router::new() }
    }

    /// Adds an operation whose handler may block. It runs to its end, even if the client disconnects.
    pub fn blocking<Request: DeserializeOwned + Send + 'static, Response: Serialize + 'static>(
        self,
        operation: Operation<Request, Response>,
        handler: fn(&Service, &Call, Request) -> Result<Response, ServiceError>,
    ) -> Self {
        self.add(operation, move |service, call, request| {
            Box::pin(async move { respond(cresset_tasks::block_in_place(|| handler(&service, &call, request))?) })
        })
    }

    /// Adds an operation whose handler awaits. It is dropped if the client disconnects.
    pub fn awaiting<Request: DeserializeOwned + 'static, Response: Serialize + 'static, Work>(
        self,
        operation: Operation<Request, Response>,
        handler: impl Fn(Service, Call, Request) -> Work + Send + Sync + 'static,
    ) -> Self
    where
        Work: Future<Output = Result<Response, ApiError>> + Send + 'static,
    {
        self.add(operation, move |service, call, request| {
            let work = handler(service, call, request);
            Box::pin(async move { respond(work.await?) })
        })
    }

    /// Adds an operation whose response is a file.
    pub fn sending_file<Work>(self, operation: Operation<(), Body>, handler: fn(Service, Call) -> Work) -> Self
    where
        Work: Future<Output = Result<HttpResponse, ApiError>> + Send + 'static,
    {
        self.add(operation, move |service, call, ()| Box::pin(handler(service, call)))
    }

    pub fn finish(self) -> Router {
        self.router
    }

    fn add<Request: DeserializeOwned + 'static, Response>(
        self,
        Operation { route, parse_body, .. }: Operation<Request, Response>,
        handler: impl Fn(Service, Call, Request) -> Answer + Send + Sync + 'static,
    ) -> Self {
        let service = self.service.clone();
        let is_json = matches!(route.shape, Shape::PostJson { .. });
        let handler = move |call: Call, json: &[u8]| {
            let request = if is_json { parse_body(json)? } else { call.parse_query()? };
            Ok(handler(service.clone(), call, request))
        };
        Self { router: mount(self.router, route, Arc::new(handler)), ..self }
    }
}

fn respond(response: impl Serialize) -> Result<HttpResponse, ApiError> {
    Ok(Json(response).into_response())
}

fn mount(router: Router, route: Route, handler: Handler) -> Router {
    let path = route.path.clone();
    let shape = route.shape;
    let serve = move |Extension(context), caller, Path(placeholders), request: HttpRequest| {
        let (head, body) = request.into_parts();
        serve(route, handler, Call { caller, context, head, body, placeholders, upload_permit: None })
    };
    router.route(&path, if shape == Shape::Get { get(serve) } else { post(serve) })
}

async fn serve(route: Route, handler: Handler, mut call: Call) -> Result<HttpResponse, ApiError> {
    let json = match route.shape {
        Shape::PostJson { bytes_max } => call.read_body(bytes_max).await?,
        Shape::Get | Shape::PostQuery => Vec::new(),
    };

    let user = call.caller.uid.unwrap_or(UNKNOWN_USER);
    let requester = Requester::new(Subject::User(user).into(), format!("{} {}", call.head.method, route.path));
    let order = PendingOrder::begin(&call.context.activity, &requester, user, &route, &call.head.uri, &json);

    let response = requester.run(async move { handler(call, &json)?.await }).await.into_response();
    if let Some(order) = order {
        order.finish(response.status());
    }
    Ok(response)
}

impl RouteContext {
    pub fn new(hub: &HubServices) -> Self {
        Self {
            action_log: OperatorActionLog::new(hub),
            plans: PlanApprovalService::new(hub),
            storage: GatewayStorage::from_hub(hub),
            activity: hub.log.activity.clone(),
            uploads: Arc::new(Semaphore::new(UPLOADS_CONCURRENT_MAX)),
        }
    }
}

impl Call {
    /// The value of the path's first placeholder.
    pub fn id(&self) -> &str {
        self.placeholders.first().map_or("", String::as_str)
    }

    /// The value of the path's second placeholder.
    pub fn second_id(&self) -> &str {
        self.placeholders.get(1).map_or("", String::as_str)
    }

    /// The path's first placeholder, as the number of a list's entry.
    pub fn number(&self) -> Result<u64, ServiceError> {
        self.id().parse().map_err(|_| ServiceError::usage_error("invalid id: expected a number"))
    }

    pub fn parse_query<T: DeserializeOwned>(&self) -> Result<T, ServiceError> {
        Query::try_from_uri(&self.head.uri).map(|query| query.0).map_err(|error| match size_of::<T>() {
            0 => ServiceError::usage_error("this route takes no query parameters"),
            _ => ServiceError::usage_error(error.body_text()),
        })
    }

    pub async fn read_body(&mut self, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
        let body = axum::body::to_bytes(std::mem::take(&mut self.body), bytes_max).await;
        body.map(Vec::from).map_err(|_| {
            ApiError::new(ErrorCode::TooLarge, 413, format!("the body is longer than {bytes_max} bytes or incomplete"))
        })
    }

    /// Waits for a turn, and reads a large body. The turn lasts for as long as this call lives.
    pub async fn read_upload(&mut self, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
        self.upload_permit = self.context.uploads.clone().acquire_owned().await.ok();
        self.read_body(bytes_max).await
    }
}

/// Requires an output path to be absolute, because the hub's working directory differs from the caller's.
pub fn require_absolute_path(path: &str) -> Result<PathBuf, ServiceError> {
    let path = PathBuf::from(path);
    if path.is_absolute() { Ok(path) } else { Err(ServiceError::usage_error("the directory must be an absolute path")) }
}

/// Runs blocking work on the blocking thread pool.
pub async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ServiceError> + Send + 'static,
) -> Result<T, ServiceError> {
    cresset_tasks::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the task ended unexpectedly"))?
}

/// Records an order when it is dropped, so that a client cannot avoid the record by disconnecting.
struct PendingOrder {
    activity: Arc<ActivityLog>,
    requester: Arc<Requester>,
    user: u32,
    kind: ActionKind,
    text: String,
    /// `None` if the client has disconnected. The work may still go on.
    status: Option<StatusCode>,
}

impl PendingOrder {
    /// `None` if the call changes nothing.
    fn begin(
        activity: &Arc<ActivityLog>,
        requester: &Arc<Requester>,
        user: u32,
        route: &Route,
        uri: &Uri,
        json: &[u8],
    ) -> Option<Self> {
        let kind = route.recorded_as?;
        if route.obeys_dry_run && uri.query().unwrap_or_default().split('&').any(|pair| pair == "dry_run=true") {
            return None;
        }

        let mut text = uri.path().trim_start_matches("/v1/").replace('/', " ");
        if let Some(member) = route.target_member {
            let request: Value = serde_json::from_slice(json).unwrap_or_default();
            text = format!("{text} {}", request.get(member).and_then(Value::as_str).unwrap_or_default());
        }
        Some(Self { activity: activity.clone(), requester: requester.clone(), user, kind, text, status: None })
    }

    fn finish(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for PendingOrder {
    fn drop(&mut self) {
        if self.requester.has_order() {
            return;
        }

        // Auditors must not count a backup that was not made, but an unfinished export may have handed out data.
        let unfinished_kind = if self.kind == ActionKind::Export { self.kind } else { ActionKind::OtherChange };
        let written = self.requester.first_written();
        let (kind, note) = match self.status {
            Some(status) if status.is_success() => (self.kind, ""),
            Some(status) if status.is_client_error() && written.is_none() => return,
            Some(_) => (unfinished_kind, " (failed)"),
            None => (unfinished_kind, " (outcome unknown)"),
        };
        let object = written.map_or_default(|uuid| format!(" {}", uuid.hyphenated()));
        self.activity.record_order(kind, self.user, format!("{}{object}{note}", self.text));
    }
}
