//! The control routes behind `cresset object attachment`, and how the service is connected to the node.
//!
//! Content is streamed.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::middleware::from_fn;
use axum::response::Response;
use clap::Args;
use cresset_alerts::AlertAuthor;
use cresset_api::plans::{PlanQuery, PlanResponse};
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_gateway::body::drain_unread_request_body;
use cresset_gateway::{HubFeature, NavEntry};
use cresset_hub::access::{AccessService, OutputTarget, Reader};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::inputs::INPUT_LIST_BYTES_MAX;
use cresset_hub::publish::response::PublishResponse;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};
use utoipa_axum::router::OpenApiRouter;

use crate::https::{AttachmentDownload, AttachmentRoutes, AttachmentSummary};
use crate::pages;
use crate::service::AttachmentService;
use crate::status::AttachmentSelection;
use crate::upload::{FinishUploadOptions, NewUpload, UploadStatus, Uploader};

#[derive(Clone, Debug, Args, Serialize, Deserialize)]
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
    #[serde(skip_serializing_if = "Option::is_none")]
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

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AppendQuery {
    /// The position of the request body in the file.
    pub(crate) offset: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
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

/// Request: `about`, `offset`, `limit`.
/// Response: `attachments`, newest first, and the `next` offset.
pub(crate) const LIST: Operation<AttachmentQuery, AttachmentList> = Operation::get("/v1/attachments");

/// Response: its manifest without the key, `origin`, `state` (`here`, `absent`, `fetching`, `failed`, `withheld`,
/// `missing`), `bytes_here`, and any `problem`.
pub(crate) const SHOW: Operation<(), AttachmentSummary> = Operation::get("/v1/attachments/{id}");

/// Response: starts the fetch; the attachment.
pub(crate) const FETCH: Operation<(), AttachmentSummary> = Operation::post_query("/v1/attachments/{id}/fetch");

/// Request: the header `Range`.
/// Response: the content, if it is here, as `application/octet-stream`.
pub(crate) const DOWNLOAD: Operation<(), Body> = Operation::get("/v1/attachments/{id}/content");

/// Response: deletes the copy, and says in `dropped` whether there was one.
pub(crate) const DROP_COPY: Operation<(), DropContentResponse> = Operation::post_query("/v1/attachments/{id}/drop");

/// Request: `description` (fields of the manifest), `size`, `query` (options of a publish), `fingerprint`.
/// Response: `id`, `size`, `offset` and `expires` of a new upload, or of the unfinished one with the same request.
pub(crate) const BEGIN_UPLOAD: Operation<NewUpload, UploadProgress> =
    Operation::post("/v1/attachment-uploads").up_to(NEW_UPLOAD_BYTES_MAX);

/// Request: as `POST /v1/attachment-uploads`.
/// Response: who would get it.
pub(crate) const DRY_RUN: Operation<NewUpload, PublishResponse> =
    Operation::post("/v1/attachment-uploads/dry-run").up_to(NEW_UPLOAD_BYTES_MAX).reading();

/// Request: `offset`; body: the next bytes, of any length.
/// Response: the upload, durable up to its `offset`.
pub(crate) const APPEND: Operation<AppendQuery, UploadProgress> =
    Operation::post_query("/v1/attachment-uploads/{id}/content").reading().without_deadline();

/// Response: as for a dry run, with its `plan`.
pub(crate) const PLAN: Operation<(), PublishResponse> =
    Operation::post_query("/v1/attachment-uploads/{id}/plan").reading().without_deadline();

/// Request: `sha256` of the file, `reason`; body: the plan.
/// Response: as the approval of any plan.
pub(crate) const APPROVE: Operation<ApprovalQuery, PlanResponse> =
    Operation::post_query("/v1/attachment-uploads/approve").without_deadline();

/// Request: body: nothing, or an approved plan.
/// Response: as for a publish.
pub(crate) const FINISH_UPLOAD: Operation<(), PublishResponse> =
    Operation::post_query("/v1/attachment-uploads/{id}/finish").without_deadline();

/// Response: deletes the upload.
pub(crate) const CANCEL_UPLOAD: Operation<(), DropContentResponse> =
    Operation::post_query("/v1/attachment-uploads/{id}/cancel");

pub(crate) fn routes(attachments: Arc<AttachmentService>, access: Arc<AccessService>) -> Router {
    Routes::new(AttachmentControlState { attachments: attachments.clone(), access })
        .awaiting(LIST, list_attachments)
        .awaiting(SHOW, |service, call, ()| {
            service.run_as_operator(move |attachments, reader| {
                Ok(attachments.summarise(attachments.load_status(reader, &parse_uuid(call.id())?)?))
            })
        })
        .awaiting(FETCH, |service, call, ()| {
            service.run_as_operator(move |attachments, reader| {
                Ok(attachments.summarise(attachments.start_or_resume_fetch(reader, &parse_uuid(call.id())?)?))
            })
        })
        .sending_file(DOWNLOAD, download)
        .awaiting(DROP_COPY, |service, call, ()| {
            service.run_as_operator(move |attachments, reader| {
                let id = parse_uuid(call.id())?;
                Ok(DropContentResponse { id: id.hyphenated(), dropped: attachments.drop_copy(reader, &id)? })
            })
        })
        .finish()
        .merge(upload_routes(attachments))
}

fn upload_routes(attachments: Arc<AttachmentService>) -> Router {
    let appending = Routes::new(attachments.clone()).awaiting(APPEND, async |attachments, call, query| {
        let (uploader, id) = identify_upload(&call)?;
        Ok(attachments.uploads().append(uploader, &id, query.offset, call.body.into_data_stream()).await?.into())
    });

    Routes::new(attachments)
        .awaiting(BEGIN_UPLOAD, async |attachments, call, new| {
            Ok(attachments.uploads().begin_or_resume(Uploader::Operator(call.caller.uid), new).await?.into())
        })
        .awaiting(DRY_RUN, async |attachments, call, new| {
            Ok(attachments.uploads().preview_release(Uploader::Operator(call.caller.uid), &new).await?)
        })
        .awaiting(PLAN, async |attachments, call, ()| {
            let (uploader, id) = identify_upload(&call)?;
            Ok(attachments.uploads().plan_release(uploader, &id).await?)
        })
        .awaiting(APPROVE, approve_plan)
        .awaiting(FINISH_UPLOAD, async |attachments, mut call, ()| {
            let (uploader, id) = identify_upload(&call)?;
            let plan = Some(call.read_body(PLAN_FILE_BYTES_MAX).await?).filter(|plan| !plan.is_empty());
            let finish = FinishUploadOptions { plan, ..FinishUploadOptions::default() };
            Ok(attachments.uploads().publish_or_queue_manifest(uploader, &id, finish).await?)
        })
        .awaiting(CANCEL_UPLOAD, async |attachments, call, ()| {
            let (uploader, id) = identify_upload(&call)?;
            attachments.uploads().cancel(uploader, &id).await?;
            Ok(DropContentResponse { id: id.hyphenated(), dropped: true })
        })
        .finish()
        .merge(appending.finish().route_layer(from_fn(drain_unread_request_body)))
}

fn identify_upload(call: &Call) -> Result<(Uploader, ObjectUuid), ServiceError> {
    Ok((Uploader::Operator(call.caller.uid), parse_uuid(call.id())?))
}

async fn list_attachments(
    service: AttachmentControlState,
    _: Call,
    query: AttachmentQuery,
) -> Result<AttachmentList, ApiError> {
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
    listed.await
}

async fn download(service: AttachmentControlState, call: Call) -> Result<Response, ApiError> {
    let id = parse_uuid(call.id())?;
    let download = service.run_as_operator(move |attachments, reader| {
        AttachmentDownload::open_and_log_access(attachments, reader, &id, &call.head.method, &call.head.headers)
    });
    Ok(download.await?.into_response().await?)
}

/// Approves the plan file in the request body.
async fn approve_plan(
    attachments: Arc<AttachmentService>,
    mut call: Call,
    ApprovalQuery { sha256, reason }: ApprovalQuery,
) -> Result<PlanResponse, ApiError> {
    let file = call.read_body(PLAN_FILE_BYTES_MAX).await?;
    let plans = &call.context.plans;
    let planned = block_in_place(|| plans.report_plan_status(&PlanQuery::default(), &file))?;
    let id = parse_uuid(planned.objects.first().map_or("", |object| object.uuid.as_str()))?;
    let manifest = attachments.uploads().build_manifest_for_approval(&id, &sha256).await?;
    Ok(block_in_place(|| plans.approve_manifest(call.caller, reason, &file, &manifest))?)
}

impl AttachmentControlState {
    /// Runs `work` as the operator, who may read TLP:RED. Such reads are recorded in the access log.
    async fn run_as_operator<T: Send + 'static>(
        self,
        work: impl FnOnce(&AttachmentService, &Reader<'_>) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let request = Arc::new(());
        let waiting = Arc::downgrade(&request);
        let reading = run_blocking(move || {
            let reader = self.access.reader(AlertAuthor::operator().principal(), OutputTarget::INTERACTIVE, waiting);
            work(&self.attachments, &reader.with_red())
        });
        let explain_absence = |error: ServiceError| match error.kind {
            ErrorKind::NotFound => {
                error.with_hint(format!("it may not have arrived yet, or may have been withdrawn; {LISTS}"))
            }
            _ => error,
        };
        Ok(reading.await.map_err(explain_absence)?)
    }
}

fn parse_uuid(text: &str) -> Result<ObjectUuid, ServiceError> {
    let invalid = |_| ServiceError::usage_error("invalid id: expected a UUID").with_hint(LISTS);
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(invalid)
}

impl HubFeature for AttachmentRoutes {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        Self::router().with_state(self)
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self.attachments.clone())
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::ATTACHMENTS]
    }

    fn control_routes(self: Arc<Self>) -> Router {
        routes(self.attachments.clone(), self.access.clone())
    }
}
