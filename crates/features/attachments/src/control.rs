//! The control routes behind `cresset object attachment`. Content is streamed.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Method};
use axum::middleware::from_fn;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use clap::Args;
use cresset_alerts::AlertAuthor;
use cresset_api::caller::Caller;
use cresset_api::http::{ApiError, ApiResult, Params, read_body_within_limit, read_json, run_blocking};
use cresset_api::plans::{PlanApprovalService, PlanQuery, PlanResponse};
use cresset_gateway::body::drain_unread_request_body;
use cresset_hub::access::{AccessService, OutputTarget, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::inputs::INPUT_LIST_BYTES_MAX;
use cresset_hub::publish::response::PublishResponse;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};

use crate::https::{AttachmentDownload, AttachmentSummary};
use crate::service::AttachmentService;
use crate::status::AttachmentSelection;
use crate::upload::{FinishUploadOptions, NewUpload, UploadStatus, Uploader};

/// `GET /v1/attachments?about=&offset=&limit=`
#[derive(Clone, Debug, Args, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttachmentQuery {
    /// Only attachments about this object, such as an alert.
    #[arg(long, value_name = "UUID")]
    pub(crate) about: Option<String>,
    /// Continue at a cursor that an earlier call printed.
    #[arg(long = "cursor", value_name = "CURSOR")]
    pub(crate) offset: Option<usize>,
    /// Maximum number of attachments to list [default: 100].
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<usize>,
}

/// A page of attachments, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AttachmentList {
    pub(crate) attachments: Vec<AttachmentSummary>,
    /// The `offset` of the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) next: Option<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UploadProgress {
    /// The upload's UUID, which the attachment keeps.
    pub(crate) id: String,
    pub(crate) size: u64,
    /// The number of bytes stored durably.
    pub(crate) offset: u64,
    /// When the upload expires, in POSIX seconds.
    pub(crate) expires: u64,
}

impl From<UploadStatus> for UploadProgress {
    fn from(upload: UploadStatus) -> Self {
        Self { id: upload.id.hyphenated(), size: upload.size, offset: upload.offset, expires: upload.expires.0 }
    }
}

/// `POST /v1/attachment-uploads/{id}/content?offset=`
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AppendQuery {
    /// The position of the request body in the file.
    pub(crate) offset: u64,
}

/// `POST /v1/attachment-uploads/approve?sha256=&reason=`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ApprovalQuery {
    /// The digest of the file that the approver reviewed.
    pub(crate) sha256: String,
    /// Recorded with the approver's user id.
    #[serde(default)]
    pub(crate) reason: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DropContentResponse {
    pub(crate) id: String,
    /// Whether any content was deleted.
    pub(crate) dropped: bool,
}

const LISTED: usize = 100;
/// Maximum size of a `NewUpload` request, including its geometry and inputs.
const NEW_UPLOAD_BYTES_MAX: usize = INPUT_LIST_BYTES_MAX + (1 << 20);
const LISTS: &str = "`cresset object attachment list` shows the attachments";

#[derive(Clone)]
struct AttachmentControlState {
    attachments: Arc<AttachmentService>,
    access: Arc<AccessService>,
}

type Service = State<AttachmentControlState>;

pub(crate) fn routes(attachments: Arc<AttachmentService>, access: Arc<AccessService>) -> Router {
    Router::new()
        .route("/v1/attachments", get(handle_list))
        .route("/v1/attachments/{id}", get(handle_show))
        .route("/v1/attachments/{id}/fetch", post(handle_fetch))
        .route("/v1/attachments/{id}/content", get(handle_download))
        .route("/v1/attachments/{id}/drop", post(handle_drop_copy))
        .route("/v1/attachment-uploads", post(handle_begin_upload))
        .route("/v1/attachment-uploads/dry-run", post(handle_dry_run))
        .route("/v1/attachment-uploads/approve", post(handle_approve))
        .route(
            "/v1/attachment-uploads/{id}/content",
            post(handle_append).route_layer(from_fn(drain_unread_request_body)),
        )
        .route("/v1/attachment-uploads/{id}/plan", post(handle_plan))
        .route("/v1/attachment-uploads/{id}/finish", post(handle_finish_upload))
        .route("/v1/attachment-uploads/{id}/cancel", post(handle_cancel_upload))
        .with_state(AttachmentControlState { attachments, access })
}

async fn handle_list(State(service): Service, Params(query): Params<AttachmentQuery>) -> ApiResult<AttachmentList> {
    let skip = query.offset.unwrap_or(0);
    let limit = query.limit.unwrap_or(LISTED);
    let about = query.about.as_deref().map(parse_uuid).transpose()?;
    let selection = AttachmentSelection { about, skip, limit: limit.saturating_add(1) };
    let listed = service.run_as_operator(move |attachments, reader| {
        let all = attachments.list(reader, selection)?;
        let next = (all.len() > limit).then(|| skip.saturating_add(limit));
        let attachments = all.into_iter().take(limit).map(|status| attachments.summarise(status)).collect();
        Ok(AttachmentList { attachments, next })
    });
    Ok(Json(listed.await?))
}

async fn handle_show(State(service): Service, Path(id): Path<String>) -> ApiResult<AttachmentSummary> {
    let id = parse_uuid(&id)?;
    Ok(Json(
        service
            .run_as_operator(
                move |attachments, reader| Ok(attachments.summarise(attachments.load_status(reader, &id)?)),
            )
            .await?,
    ))
}

async fn handle_fetch(State(service): Service, Path(id): Path<String>) -> ApiResult<AttachmentSummary> {
    let id = parse_uuid(&id)?;
    Ok(Json(
        service
            .run_as_operator(move |attachments, reader| {
                Ok(attachments.summarise(attachments.start_or_resume_fetch(reader, &id)?))
            })
            .await?,
    ))
}

async fn handle_download(
    State(service): Service,
    Path(id): Path<String>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let id = parse_uuid(&id)?;
    let download = service.run_as_operator(move |attachments, reader| {
        AttachmentDownload::open_and_log_access(attachments, reader, &id, &method, &headers)
    });
    Ok(download.await?.into_response().await?)
}

async fn handle_drop_copy(State(service): Service, Path(id): Path<String>) -> ApiResult<DropContentResponse> {
    let id = parse_uuid(&id)?;
    let dropped = service.run_as_operator(move |attachments, reader| attachments.drop_copy(reader, &id)).await?;
    Ok(Json(DropContentResponse { id: id.hyphenated(), dropped }))
}

async fn handle_begin_upload(State(service): Service, caller: Caller, body: Body) -> ApiResult<UploadProgress> {
    let new: NewUpload = read_json(body, NEW_UPLOAD_BYTES_MAX).await?;
    Ok(Json(service.attachments.uploads().begin_or_resume(Uploader::Operator(caller.uid), new).await?.into()))
}

async fn handle_dry_run(State(service): Service, caller: Caller, body: Body) -> ApiResult<PublishResponse> {
    let new: NewUpload = read_json(body, NEW_UPLOAD_BYTES_MAX).await?;
    Ok(Json(service.attachments.uploads().preview_release(Uploader::Operator(caller.uid), &new).await?))
}

async fn handle_append(
    State(service): Service,
    caller: Caller,
    Path(id): Path<String>,
    Params(AppendQuery { offset }): Params<AppendQuery>,
    body: Body,
) -> ApiResult<UploadProgress> {
    let uploader = Uploader::Operator(caller.uid);
    let id = parse_uuid(&id)?;
    Ok(Json(service.attachments.uploads().append(uploader, &id, offset, body.into_data_stream()).await?.into()))
}

async fn handle_plan(State(service): Service, caller: Caller, Path(id): Path<String>) -> ApiResult<PublishResponse> {
    let id = parse_uuid(&id)?;
    Ok(Json(service.attachments.uploads().plan_release(Uploader::Operator(caller.uid), &id).await?))
}

/// Approves the plan file in the request body.
async fn handle_approve(
    State(service): Service,
    Extension(plans): Extension<PlanApprovalService>,
    caller: Caller,
    Params(ApprovalQuery { sha256, reason }): Params<ApprovalQuery>,
    body: Body,
) -> ApiResult<PlanResponse> {
    let file = read_body_within_limit(body, PLAN_FILE_BYTES_MAX).await?;
    let planned = block_in_place(|| plans.report_plan_status(&PlanQuery::default(), &file))?;
    let id = parse_uuid(planned.objects.first().map_or("", |object| object.uuid.as_str()))?;
    let manifest = service.attachments.uploads().build_manifest_for_approval(&id, &sha256).await?;
    Ok(Json(block_in_place(|| plans.approve_manifest(caller, reason, &file, &manifest))?))
}

/// Finishes an upload. The request body is an approved plan file, or empty.
async fn handle_finish_upload(
    State(service): Service,
    caller: Caller,
    Path(id): Path<String>,
    body: Body,
) -> ApiResult<PublishResponse> {
    let id = parse_uuid(&id)?;
    let plan = Some(read_body_within_limit(body, PLAN_FILE_BYTES_MAX).await?).filter(|plan| !plan.is_empty());
    let finish = FinishUploadOptions { plan, ..FinishUploadOptions::default() };
    Ok(Json(
        service.attachments.uploads().publish_or_queue_manifest(Uploader::Operator(caller.uid), &id, finish).await?,
    ))
}

async fn handle_cancel_upload(
    State(service): Service,
    caller: Caller,
    Path(id): Path<String>,
) -> ApiResult<DropContentResponse> {
    let id = parse_uuid(&id)?;
    service.attachments.uploads().cancel(Uploader::Operator(caller.uid), &id).await?;
    Ok(Json(DropContentResponse { id: id.hyphenated(), dropped: true }))
}

impl AttachmentControlState {
    /// Runs `work` as the operator, who may read TLP:RED. Such reads are recorded in the access log.
    async fn run_as_operator<T: Send + 'static>(
        self,
        work: impl FnOnce(&AttachmentService, &Reader<'_>) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let request = Arc::new(());
        let waiting = Arc::downgrade(&request);
        let reading = run_blocking(move || {
            let reader = self.access.reader(AlertAuthor::operator().principal(), OutputTarget::INTERACTIVE, waiting);
            work(&self.attachments, &reader.with_red())
        });
        reading.await.map_err(|error| match error.kind {
            ErrorKind::NotFound => {
                error.with_hint(format!("it may not have arrived yet, or may have been withdrawn; {LISTS}"))
            }
            _ => error,
        })
    }
}

fn parse_uuid(text: &str) -> Result<ObjectUuid, ServiceError> {
    let invalid = |_| ServiceError::usage_error("invalid id: expected a UUID").with_hint(LISTS);
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(invalid)
}
