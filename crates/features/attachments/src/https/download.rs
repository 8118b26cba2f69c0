//! Content as an HTTP response with ranges (RFC 9110 section 14).

use std::ops::Range;

use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, IF_RANGE,
    RANGE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::response::Builder;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::Response;
use cresset_gateway::body::LazyBodyMarker;
use cresset_gateway::sanitise_file_name;
use cresset_hub::access::{AccessAction, Reader};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use futures::{StreamExt, TryStreamExt, stream};

use super::headers::{RequestedRange, parse_range};
use crate::download::OpenedAttachment;
use crate::service::AttachmentService;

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
