//! Listing, describing and downloading attachments.
//!
//! Downloads support ranges (RFC 9110 section 14).

use std::ops::Range;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_RANGE,
    RANGE, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::response::Builder;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::body::LazyBodyMarker;
use cresset_gateway::limits::{pad_latency, search_with_padded_latency};
use cresset_gateway::{Caller, HttpError, sanitise_file_name};
use cresset_hub::access::{AccessAction, AccessService, OutputTarget, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::attachment::Manifest;
use cresset_protocol::ids::ObjectUuid;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::headers::{RequestedRange, parse_range};
use crate::service::{AttachmentService, OpenedAttachment};
use crate::status::{Attachment, AttachmentSelection, ContentAvailability};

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
    let waiting_note = summary.problem.map_or_default(|problem| format!(" The fetch is waiting: {problem}."));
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

cresset_hub::states! {
    /// The availability of an attachment's content at this hub.
    ContentState {
        /// The content is stored here and can be read.
        Here = "here",
        /// The content has not been fetched from its origin.
        Absent = "absent",
        /// The content is being fetched.
        Fetching = "fetching",
        /// The fetch failed. Requesting the content again resumes it.
        Failed = "failed",
        /// Policy shows the manifest but withholds the content key.
        Withheld = "withheld",
        /// This hub is its origin, and has lost the file.
        Missing = "missing",
    }
}

/// An attachment and its state. The text fields may come from another hub and are untrusted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AttachmentSummary {
    /// The manifest, as far as policy lets the reader see it.
    #[serde(flatten)]
    pub manifest: Manifest,
    /// Country and domain of the hub that has its content, unless policy hides that.
    pub origin: Option<String>,
    /// When its manifest was stored here, in POSIX seconds.
    pub stored_at: u64,
    /// The availability of the content.
    pub state: ContentState,
    /// Bytes of the content that are at this hub.
    pub bytes_here: u64,
    /// Why the fetch waits or has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// How an operator can fix `problem`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl AttachmentService {
    /// Like [`Self::list`], as summaries.
    pub fn list_summaries(
        &self,
        reader: &Reader<'_>,
        selection: AttachmentSelection,
    ) -> Result<Vec<AttachmentSummary>, ServiceError> {
        Ok(self.list(reader, selection)?.into_iter().map(|one| self.summarise(one)).collect())
    }

    /// Builds the summary, resolving the origin's name and flattening the state.
    pub fn summarise(&self, attachment: Attachment) -> AttachmentSummary {
        let Attachment { manifest, origin, stored_at, availability } = attachment;
        let (state, bytes_here, problem) = match availability {
            ContentAvailability::Here => (ContentState::Here, manifest.size, None),
            ContentAvailability::Absent => (ContentState::Absent, 0, None),
            ContentAvailability::Fetching { bytes, problem } => (ContentState::Fetching, bytes, problem),
            ContentAvailability::Failed { bytes, problem } => (ContentState::Failed, bytes, Some(problem)),
            ContentAvailability::Withheld => (ContentState::Withheld, 0, None),
            ContentAvailability::Missing => (ContentState::Missing, 0, None),
        };
        let (problem, hint) = problem.map_or((None, None), |problem| (Some(problem.message), problem.hint));
        let origin = origin.map(|origin| self.context.hub_name(&origin));
        AttachmentSummary { manifest, origin, stored_at: stored_at.0, state, bytes_here, problem, hint }
    }
}

/// Memory used by one download: the read-ahead chunks and those being sent.
const BUFFERED_BYTES: usize = 6 << 20;

/// An authorised download request.
pub struct AttachmentDownload {
    content: OpenedAttachment,
    requested_range: RequestedRange,
    has_body: bool,
}

impl AttachmentDownload {
    /// Opens locally stored content for a `GET` or `HEAD`, and logs the access if a body will be sent. Blocks.
    pub fn open_and_log_access(
        attachments: &AttachmentService,
        reader: &Reader<'_>,
        id: &ObjectUuid,
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<Self, ServiceError> {
        let content = attachments.open(reader, id)?;
        let is_same = headers.get(IF_RANGE).is_none_or(|tag| tag.as_bytes() == entity_tag(&content).as_bytes());
        let range = if is_same && method == Method::GET { headers.get(RANGE) } else { None };
        let requested_range =
            parse_range(range.and_then(|range| range.to_str().ok()).unwrap_or_default(), content.manifest.size);
        let has_body = method == Method::GET && requested_range != RequestedRange::Unsatisfiable;
        if has_body {
            reader.write_access_log_entry(AccessAction::Downloaded, id)?;
        }
        Ok(Self { content, requested_range, has_body })
    }

    /// Builds the response. The body is aborted at a damaged chunk or when the attachment is withdrawn.
    pub async fn into_response(self) -> Result<Response, ServiceError> {
        let Self { content, requested_range, has_body } = self;
        let size = content.manifest.size;
        let builder = build_download_headers(&content);

        let (builder, range) = match requested_range {
            RequestedRange::Whole => (builder, 0..size),
            RequestedRange::Part(range) => {
                let bounds = format!("bytes {}-{}/{size}", range.start, range.end - 1);
                (builder.status(StatusCode::PARTIAL_CONTENT).header(CONTENT_RANGE, bounds), range)
            }
            RequestedRange::Unsatisfiable => (
                builder.status(StatusCode::RANGE_NOT_SATISFIABLE).header(CONTENT_RANGE, format!("bytes */{size}")),
                0..0,
            ),
        };

        let builder = builder.header(CONTENT_LENGTH, range.end - range.start);
        let body = if has_body { stream_body(content, range).await? } else { Body::empty() };
        builder.body(body).map_err(ServiceError::internal)
    }
}

/// Starts a response with the headers that every download has.
fn build_download_headers(content: &OpenedAttachment) -> Builder {
    // Put the TLP label in the file name, because the content itself has none.
    let label = content.manifest.tlp.label().replace([':', '+'], "-");
    let file_name = format!("{label}_{}", sanitise_file_name(&content.manifest.description.name));

    Response::builder()
        // The content is untrusted, so never use a type that a browser would render.
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(CONTENT_DISPOSITION, format!("attachment; filename=\"{file_name}\""))
        .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(CACHE_CONTROL, "no-store")
        .header(ACCEPT_RANGES, "bytes")
        .header(ETAG, entity_tag(content))
        .extension(LazyBodyMarker(BUFFERED_BYTES))
}

fn entity_tag(content: &OpenedAttachment) -> String {
    format!("\"{}\"", content.manifest.sha256)
}

/// Reads the first piece eagerly, so that a client that resumes an aborted download gets an error response with the cause.
async fn stream_body(content: OpenedAttachment, range: Range<u64>) -> Result<Body, ServiceError> {
    let id = content.manifest.id.hyphenated();
    let mut pieces = content.stream_plaintext(range);
    let first = pieces.next().await.transpose()?;
    let rest =
        pieces.inspect_err(move |error| tracing::warn!(attachment = id.as_str(), %error, "a download was aborted"));
    Ok(Body::from_stream(stream::iter(first.map(Ok)).chain(rest).fuse()))
}
