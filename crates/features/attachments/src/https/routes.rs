//! Listing, describing and downloading attachments.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::limits::{pad_latency, search_with_padded_latency};
use cresset_gateway::{Caller, HttpError};
use cresset_hub::access::{AccessService, OutputTarget, Reader};
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::download::AttachmentDownload;
use super::summary::{AttachmentSummary, ContentState};
use crate::service::AttachmentService;
use crate::status::{AttachmentSelection, ContentAvailability};

const LISTED: usize = 100;
const LISTED_MAX: usize = 1_000;
/// The fetch rate assumed for estimating `Retry-After`, which is capped at `RETRY_S_MAX`.
const EXPECTED_BYTES_PER_S: u64 = 50 << 20;
const RETRY_S_MAX: u64 = 60;

type Service = State<Arc<AttachmentRoutes>>;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct AttachmentListParams {
    /// Only attachments about the object with this UUID, such as an alert.
    about: Option<String>,
    /// Number of attachments to skip.
    offset: Option<usize>,
    /// 100 by default, at most 1,000.
    limit: Option<usize>,
}

pub(super) fn router() -> OpenApiRouter<Arc<AttachmentRoutes>> {
    OpenApiRouter::new()
        .routes(routes!(list_attachments))
        .routes(routes!(show_attachment))
        .routes(routes!(download_or_start_fetch))
}

/// The attachments, newest first.
#[utoipa::path(get, path = "/attachments", tag = "Attachments", params(AttachmentListParams),
    responses((status = 200, description = "The attachments, each with its manifest and state. Reading TLP:RED is logged.", body = Vec<Object>))
)]
async fn list_attachments(
    State(routes): Service,
    caller: Caller,
    page: Result<Query<AttachmentListParams>, QueryRejection>,
) -> Result<Json<Vec<AttachmentSummary>>, HttpError> {
    let Query(page) = page.map_err(|rejection| HttpError::bad_request(rejection.body_text()))?;
    let about = page.about.as_deref().map(parse_uuid).transpose()?;
    let limit = page.limit.unwrap_or(LISTED).min(LISTED_MAX);
    let selection = AttachmentSelection { about, skip: page.offset.unwrap_or(0), limit };
    let listed = read_as_caller(&routes, caller, move |attachments, reader| {
        Ok(attachments
            .list_summaries(reader, selection)?
            .into_iter()
            .map(|summary| hide_problem(reader, summary))
            .collect())
    });
    search_with_padded_latency(listed).await.map(Json)
}

/// One attachment, with the progress of its fetch.
#[utoipa::path(get, path = "/attachments/{id}", tag = "Attachments", params(("id" = String, Path, description = "The UUID of the attachment.")),
    responses((status = 200, description = "Its manifest, `origin`, `bytes_here`, and `state`: here, absent, fetching, failed, withheld or missing.", body = Object))
)]
async fn show_attachment(
    State(routes): Service,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<AttachmentSummary>, HttpError> {
    let id = parse_uuid(&id)?;
    let shown = read_as_caller(&routes, caller, move |attachments, reader| {
        Ok(hide_problem(reader, attachments.summarise(attachments.load_status(reader, &id)?)))
    });
    shown.await.map(Json)
}

/// The content of an attachment, as a download.
///
/// Supports `HEAD`, a single `Range` and `If-Range`. The `ETag` is the content's SHA-256. Each download is logged.
#[utoipa::path(get, path = "/attachments/{id}/content", tag = "Attachments", params(("id" = String, Path, description = "The UUID of the attachment.")),
    responses(
        (status = 200, description = "The complete content.", content_type = "application/octet-stream", body = String),
        (status = 206, description = "The requested range.", content_type = "application/octet-stream", body = String),
        (status = 416, description = "The range begins beyond the end."),
        (status = 422, description = "The file at this hub is damaged or lost."),
        (status = 503, description = "The hub is fetching the content from its origin. Retry after `Retry-After` seconds."),
        (status = 507, description = "The hub has too little disk space to fetch the content.")
    )
)]
async fn download_or_start_fetch(
    State(routes): Service,
    caller: Caller,
    Path(id): Path<String>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response, HttpError> {
    let id = parse_uuid(&id)?;

    // An attachment's content stays at the hub that published it until somebody asks for it. Find out, with the
    // caller's rights, whether it is here yet.
    let download = read_as_caller(&routes, caller, move |attachments, reader| {
        require_content_or_start_fetch(attachments, reader, &id)?;

        // Open the file, or the range of it that the headers ask for.
        Ok(AttachmentDownload::open_and_log_access(attachments, reader, &id, &method, &headers)?)
    });

    Ok(download.await?.into_response().await?)
}

/// Succeeds if `reader` can download the content now. Absent content is fetched, and the error says when to retry.
fn require_content_or_start_fetch(
    attachments: &AttachmentService,
    reader: &Reader<'_>,
    id: &ObjectUuid,
) -> Result<(), HttpError> {
    let summary = match attachments.load_status(reader, id)?.availability {
        ContentAvailability::Here => return Ok(()),
        // The caller may see only part of the description, and the file might reveal the rest.
        ContentAvailability::Withheld => {
            return Err(HttpError::forbidden(
                "Policy removes fields of this attachment for this account or hub, and content cannot be redacted.",
            ));
        }
        _ => hide_problem(reader, attachments.summarise(attachments.start_or_resume_fetch(reader, id)?)),
    };
    if summary.state == ContentState::Here {
        return Ok(());
    }

    let here = summary.bytes_here;
    let size = summary.manifest.size;
    let waiting_note = summary.problem.map(|problem| format!(" The fetch is waiting: {problem}.")).unwrap_or_default();
    let message =
        format!("The hub is fetching the content from its origin, and has {here} of {size} bytes.{waiting_note}");
    let seconds = (size.saturating_sub(here) / EXPECTED_BYTES_PER_S).clamp(1, RETRY_S_MAX);
    Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message).with_header(RETRY_AFTER, HeaderValue::from(seconds)))
}

/// Removes the hint for operators. Fetch problems reveal peer status, so outside organisations do not see them either.
fn hide_problem(reader: &Reader<'_>, summary: AttachmentSummary) -> AttachmentSummary {
    let problem = summary.problem.filter(|_| reader.principal().client.kind.is_own());
    AttachmentSummary { problem, hint: None, ..summary }
}

async fn read_as_caller<T: Send + 'static>(
    routes: &AttachmentRoutes,
    caller: Caller,
    work: impl FnOnce(&AttachmentService, &Reader<'_>) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let started = Instant::now();
    let attachments = routes.attachments.clone();
    let found = cresset_gateway::read_as_caller(&routes.access, caller, OutputTarget::INTERACTIVE, move |reader| {
        work(&attachments, &reader.with_red())
    })
    .await;
    // The response time must not distinguish a hidden attachment from an absent one.
    if found.as_ref().is_err_and(HttpError::is_not_found) {
        pad_latency(started).await;
    }
    found
}

pub(super) fn parse_uuid(text: &str) -> Result<ObjectUuid, HttpError> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| HttpError::bad_request("The id is not a UUID."))
}

/// The HTTPS routes for attachments.
pub struct AttachmentRoutes {
    pub(crate) attachments: Arc<AttachmentService>,
    pub(crate) access: Arc<AccessService>,
    pub(super) accounts: Arc<Accounts>,
}
