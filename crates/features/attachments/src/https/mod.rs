//! Attachments over HTTP: the routes below `/attachments`, and resumable uploads by tus 1.0.0 with its extensions creation, expiration
//! and termination.

mod headers;
mod routes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, LOCATION};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::accounts::{Account, KeyScope};
use cresset_gateway::{Caller, GatewayContext, HttpError};
use cresset_hub::access::{AccessAction, OutputTarget};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_interop::alert::Geometry;
use cresset_interop::attachment::{ATTACHMENT_BYTES_MAX, AttachmentDescription, AttachmentKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use jiff::Timestamp;
use serde_json::{Value, json};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::headers::{parse_decimal, parse_metadata};
use self::routes::parse_uuid;
use crate::service::AttachmentService;
use crate::upload::{AppendError, FinishUploadOptions, NewUpload, UploadStatus, Uploader};

pub use self::routes::{AttachmentDownload, AttachmentRoutes, AttachmentSummary, ContentState};

impl AttachmentRoutes {
    /// Creates the routes for the hub's attachment service.
    pub fn new(context: &GatewayContext, attachments: Arc<AttachmentService>) -> Self {
        Self { attachments, access: context.access.clone(), accounts: context.accounts.clone() }
    }

    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn build_openapi() -> OpenApi {
        Self::router().into_openapi()
    }

    pub(crate) fn router() -> OpenApiRouter<Arc<Self>> {
        routes::router().merge(router())
    }

    async fn create_upload(&self, caller: &Caller, headers: &HeaderMap) -> Reply {
        let owner = authorise_uploader(caller)?;
        require_tus_version(headers)?;
        let size = parse_byte_count(headers, LENGTH)?;
        if size > ATTACHMENT_BYTES_MAX {
            let message = format!("An attachment has at most {} GiB.", ATTACHMENT_BYTES_MAX >> 30);
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        let mut request = parse_upload_request(header_text(headers, METADATA), size).map_err(HttpError::bad_request)?;
        request.query.source = Some(caller.source());
        let upload = self.attachments.uploads().begin_or_resume(owner, request).await.map_err(to_http_error)?;
        let location = [(LOCATION, format!("/attachments/uploads/{}", upload.id.hyphenated()))];
        Ok((StatusCode::CREATED, build_progress_headers(&upload), location).into_response())
    }

    /// Handles a tus request for an existing upload: `GET` and `HEAD` report its progress, `PATCH` appends to it,
    /// and `DELETE` cancels it.
    ///
    /// tus is an HTTP protocol for resumable uploads. `method` is passed separately, because a client may send a
    /// `POST` and name the real method in a header.
    async fn handle_upload_request(
        self: Arc<Self>,
        caller: Caller,
        id: String,
        method: Method,
        request: Request,
    ) -> Reply {
        let owner = authorise_uploader(&caller)?;
        let id = parse_uuid(&id)?;
        let (head, body) = request.into_parts();

        // Read-only API keys may normally call every `GET` route. Refuse them here, because even a `GET` interrupts
        // a running `PATCH`, and publishes the file if it is complete.
        if head.extensions.get::<KeyScope>() != Some(&KeyScope::Full) {
            return Err(HttpError::forbidden("This key is read-only. Use the key that began the upload."));
        }

        if method == Method::GET || method == Method::HEAD {
            return self.publish_if_complete_and_report(caller, owner, &id).await;
        }

        require_tus_version(&head.headers)?;
        if method == Method::PATCH {
            // tus has no final request, so the one that brings the last byte also publishes the file.
            let upload = self.append_request_body(owner, &id, &head.headers, body).await?;
            let (upload, _) = self.publish_if_complete(caller, upload).await?;
            Ok((StatusCode::NO_CONTENT, build_progress_headers(&upload)).into_response())
        } else if method == Method::DELETE {
            self.attachments.uploads().cancel(owner, &id).await.map_err(to_http_error)?;
            Ok(StatusCode::NO_CONTENT.into_response())
        } else {
            Err(HttpError::bad_request("X-HTTP-Method-Override must be PATCH, HEAD or DELETE."))
        }
    }

    /// Reports how far an upload has come, after publishing it if it is complete.
    async fn publish_if_complete_and_report(
        self: Arc<Self>,
        caller: Caller,
        owner: Uploader,
        id: &ObjectUuid,
    ) -> Reply {
        let upload =
            self.attachments.uploads().interrupt_append_and_read_status(owner, id).await.map_err(to_http_error)?;
        let (upload, publication) = Arc::clone(&self).publish_if_complete(caller, upload).await?;

        let mut headers = build_progress_headers(&upload);
        let metadata = self.attachments.uploads().load_tus_metadata(owner, id).map_err(to_http_error)?;
        if let Some(text) = metadata
            && let Ok(metadata) = HeaderValue::from_str(&text)
        {
            headers.insert(METADATA, metadata);
        }
        Ok((headers, Json(build_progress_json(&upload, publication))).into_response())
    }

    /// Appends the body of a `PATCH` request to an upload, and maps errors to the statuses that tus prescribes.
    async fn append_request_body(
        &self,
        owner: Uploader,
        id: &ObjectUuid,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<UploadStatus, HttpError> {
        if !header_text(headers, CONTENT_TYPE.as_str()).eq_ignore_ascii_case(PART_MEDIA_TYPE) {
            let message = format!("Content-Type must be {PART_MEDIA_TYPE}.");
            return Err(HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }

        let offset = parse_byte_count(headers, OFFSET)?;
        let appended = self.attachments.uploads().append(owner, id, offset, body.into_data_stream()).await;
        appended.map_err(Self::convert_append_error)
    }

    /// Converts a failed append to the response that tus prescribes.
    fn convert_append_error(error: AppendError) -> HttpError {
        match error {
            // Tell the client where to resume.
            AppendError::Offset(durable_offset) | AppendError::Interrupted(durable_offset) => {
                HttpError::new(StatusCode::CONFLICT, format!("The upload continues at byte {durable_offset}."))
                    .with_header(HeaderName::from_static(OFFSET), HeaderValue::from(durable_offset))
            }
            AppendError::TooLong(size) => {
                let message =
                    format!("The body reaches beyond the Upload-Length of {size} bytes. Nothing was changed.");
                HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
            }
            AppendError::Service(error) => to_http_error(error),
        }
    }

    /// Publishes an uploaded file to the other hubs if all its bytes have arrived. Returns the upload's status and,
    /// if it was complete, the result of publishing. A client of the tus upload protocol treats the final offset as
    /// success, so this must happen before that offset is reported.
    async fn publish_if_complete(
        self: Arc<Self>,
        caller: Caller,
        upload: UploadStatus,
    ) -> Result<(UploadStatus, Option<PublishResponse>), HttpError> {
        if upload.offset < upload.size {
            return Ok((upload, None));
        }

        // Check the account again: it may have lost its permissions during a request that lasted hours.
        let account = self.accounts.snapshot().get(&caller.id).filter(|account| account.is_enabled()).cloned();
        let account = account.ok_or_else(|| HttpError::forbidden("The account is disabled."))?;
        let owner = authorise_uploader(&account)?;

        // Publish the manifest, the description from which other hubs learn of the file. Do it in a separate task,
        // so that the access log is written even if the client disconnects.
        let finishing = cresset_tasks::spawn(async move { self.publish_and_log(&account, owner, upload).await });

        // The outer error is a failure of the task, and the inner one a failure to publish.
        let response = finishing.await.map_err(|error| HttpError::internal(&error))?.map_err(to_http_error)?;
        Ok((UploadStatus { is_finished: true, ..upload }, Some(response)))
    }

    /// Publishes a complete upload. This can be repeated, but only the request that publishes it is logged.
    async fn publish_and_log(
        &self,
        account: &Account,
        owner: Uploader,
        upload: UploadStatus,
    ) -> Result<PublishResponse, ServiceError> {
        let uploads = self.attachments.uploads();
        let response = uploads.publish_or_queue_manifest(owner, &upload.id, FinishUploadOptions::default()).await?;
        if !upload.is_finished {
            let reader = self.access.reader(account.principal(), OutputTarget::INTERACTIVE, Weak::new());
            if let Err(error) = block_in_place(|| reader.write_access_log_entry(AccessAction::Published, &upload.id)) {
                tracing::error!(%error, "cannot record a published attachment in the access log");
            }
        }
        Ok(response)
    }
}

const VERSION: &str = "1.0.0";
const RESUMABLE: &str = "tus-resumable";
const VERSIONS: &str = "tus-version";
const OFFSET: &str = "upload-offset";
const LENGTH: &str = "upload-length";
const METADATA: &str = "upload-metadata";
const PART_MEDIA_TYPE: &str = "application/offset+octet-stream";

type Service = State<Arc<AttachmentRoutes>>;
type Reply = Result<Response, HttpError>;

fn router() -> OpenApiRouter<Arc<AttachmentRoutes>> {
    OpenApiRouter::new().routes(routes!(report_tus_capabilities, handle_create_upload)).routes(routes!(
        handle_progress_request,
        handle_append_request,
        handle_delete_request,
        dispatch_method_override
    ))
}

/// Reports the supported tus version, extensions and maximum size.
#[utoipa::path(options, path = "/attachments/uploads", tag = "Attachments",
    responses((status = 204, description = "See the headers `Tus-Version`, `Tus-Extension` and `Tus-Max-Size`."))
)]
async fn report_tus_capabilities() -> Reply {
    let extensions = "creation,expiration,termination";
    let size = ATTACHMENT_BYTES_MAX.to_string();
    let headers = [(VERSIONS, VERSION), ("tus-extension", extensions), ("tus-max-size", size.as_str())];
    add_version_header(Ok((StatusCode::NO_CONTENT, headers).into_response()))
}

/// Creates an attachment upload (tus 1.0.0).
///
/// Requires `Upload-Length`, and `filename`, `kind` and `label` in `Upload-Metadata`. Optional keys are `title`, `filetype`, `to`,
/// `group`, `only`, `about`, `recorded`, `licence`, `geometry`, `destroy_by` and `retention`. An attachment that could not be
/// released is rejected before any content is sent.
#[utoipa::path(post, path = "/attachments/uploads", tag = "Attachments",
    responses(
        (status = 201, description = "`Location` ends with the UUID of the attachment."),
        (status = 412, description = "`Tus-Resumable` is not 1.0.0."),
        (status = 507, description = "The hub has too little disk space for the file.")
    )
)]
async fn handle_create_upload(State(routes): Service, caller: Caller, headers: HeaderMap) -> Reply {
    add_version_header(routes.create_upload(&caller, &headers).await)
}

/// Returns the progress of an upload and, once it is published, its recipients.
///
/// tus clients use `HEAD`. `Upload-Metadata` is echoed until the upload is finished. This request interrupts a running `PATCH`, and
/// publishes an upload that has all its bytes.
#[utoipa::path(get, path = "/attachments/uploads/{id}", tag = "Attachments", params(("id" = String, Path, description = "The UUID of the upload.")),
    responses((status = 200, description = "`offset`, `size` and `state`; at the end also `recipients`, `queued` and `warnings`.", body = Object))
)]
async fn handle_progress_request(
    State(routes): Service,
    caller: Caller,
    Path(id): Path<String>,
    request: Request,
) -> Reply {
    add_version_header(routes.handle_upload_request(caller, id, Method::GET, request).await)
}

/// Adds bytes to an upload. The last byte publishes the attachment.
///
/// The body is `application/offset+octet-stream` of any length, and continues at `Upload-Offset`. An upload expires a day after its last bytes.
#[utoipa::path(patch, path = "/attachments/uploads/{id}", tag = "Attachments", params(("id" = String, Path, description = "The UUID of the upload.")),
    responses(
        (status = 204, description = "The bytes up to `Upload-Offset` are durable."),
        (status = 409, description = "`Upload-Offset` does not match the upload's current offset."),
        (status = 412, description = "`Tus-Resumable` is not 1.0.0."),
        (status = 415, description = "The body has the wrong media type."),
        (status = 507, description = "The hub's disk is full; resume later.")
    )
)]
async fn handle_append_request(
    State(routes): Service,
    caller: Caller,
    Path(id): Path<String>,
    request: Request,
) -> Reply {
    add_version_header(routes.handle_upload_request(caller, id, Method::PATCH, request).await)
}

/// Deletes an unfinished upload.
#[utoipa::path(delete, path = "/attachments/uploads/{id}", tag = "Attachments", params(("id" = String, Path, description = "The UUID of the upload.")),
    responses((status = 204, description = "The upload was deleted."), (status = 412, description = "`Tus-Resumable` is not 1.0.0."))
)]
async fn handle_delete_request(
    State(routes): Service,
    caller: Caller,
    Path(id): Path<String>,
    request: Request,
) -> Reply {
    add_version_header(routes.handle_upload_request(caller, id, Method::DELETE, request).await)
}

/// Runs the method named in `X-HTTP-Method-Override`, for clients that cannot send `PATCH` or `DELETE`.
#[utoipa::path(post, path = "/attachments/uploads/{id}", tag = "Attachments", params(("id" = String, Path, description = "The UUID of the upload.")),
    responses((status = 204, description = "The response of the named method."), (status = 412, description = "`Tus-Resumable` is not 1.0.0."))
)]
async fn dispatch_method_override(
    State(routes): Service,
    caller: Caller,
    Path(id): Path<String>,
    request: Request,
) -> Reply {
    let method = header_text(request.headers(), "x-http-method-override").parse().unwrap_or(Method::POST);
    add_version_header(routes.handle_upload_request(caller, id, method, request).await)
}

/// Requires the publish permission. Accounts whose submissions need review cannot upload: nobody can review gigabytes.
fn authorise_uploader(account: &Account) -> Result<Uploader, HttpError> {
    if !(account.publishes && account.kind.is_own()) {
        let message = "Only an account of the hub's own organisation with the right to publish may upload attachments.";
        return Err(HttpError::forbidden(message));
    }
    Ok(Uploader::Account { account: account.id, organisation: account.organisation.uuid })
}

fn require_tus_version(headers: &HeaderMap) -> Result<(), HttpError> {
    if header_text(headers, RESUMABLE) == VERSION {
        return Ok(());
    }
    let error = HttpError::new(StatusCode::PRECONDITION_FAILED, format!("Send the header Tus-Resumable: {VERSION}."));
    Err(error.with_header(HeaderName::from_static(VERSIONS), HeaderValue::from_static(VERSION)))
}

fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn parse_byte_count(headers: &HeaderMap, name: &str) -> Result<u64, HttpError> {
    parse_decimal(header_text(headers, name))
        .ok_or_else(|| HttpError::bad_request(format!("The header {name} must be a number of bytes.")))
}

fn build_progress_headers(upload: &UploadStatus) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(OFFSET, HeaderValue::from(upload.offset));
    headers.insert(LENGTH, HeaderValue::from(upload.size));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));

    if !upload.is_finished
        && let Ok(time) = Timestamp::from_second(upload.expires.0.cast_signed())
        && let Ok(expires) = HeaderValue::from_str(&time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string())
    {
        headers.insert("upload-expires", expires);
    }
    headers
}

fn build_progress_json(upload: &UploadStatus, answer: Option<PublishResponse>) -> Value {
    let id = upload.id.hyphenated();
    let UploadStatus { offset, size, .. } = *upload;
    let Some(answer) = answer else {
        return json!({ "id": id, "offset": offset, "size": size, "state": "unfinished" });
    };
    let hubs = answer.objects.iter().flat_map(|object| &object.hubs).filter(|hub| !hub.released.is_empty());
    json!({
        "id": id,
        "offset": offset,
        "size": size,
        "state": if answer.is_unsent() { "on-hold" } else { "published" },
        "recipients": Vec::from_iter(hubs.map(|hub| &hub.country)),
        "queued": Vec::from_iter(answer.objects.iter().flat_map(|object| &object.queued)),
        "warnings": Vec::from_iter(answer.objects.iter().flat_map(|object| &object.warnings)),
    })
}

/// Maps an upload error to HTTP. Uploaders belong to the hub's own organisation, so they may see why the hub is busy.
fn to_http_error(error: ServiceError) -> HttpError {
    match error.kind {
        ErrorKind::Busy => HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error.message),
        ErrorKind::DiskFull => {
            HttpError::new(StatusCode::INSUFFICIENT_STORAGE, "The hub has no room for this attachment.")
        }
        _ => error.into(),
    }
}

fn add_version_header(reply: Reply) -> Reply {
    let version = HeaderValue::from_static(VERSION);
    let mut response = reply.map_err(|error| error.with_header(HeaderName::from_static(RESUMABLE), version.clone()))?;
    response.headers_mut().insert(RESUMABLE, version);
    Ok(response)
}

const KEYS: &str = "filename, filetype, title, kind, label, to, group, only, about, recorded, licence, geometry, destroy_by and retention";
/// Maximum number of characters of an unknown key that an error quotes.
const QUOTED_CHARS_MAX: usize = 40;

/// Builds an upload request from the `Upload-Metadata` header of tus, the protocol for resumable uploads. The
/// header's key-value pairs describe the file and say who may get it. An error is a message for the client. There
/// is no key for the hub's delay before sending, so accounts cannot override that.
fn parse_upload_request(header: &str, size: u64) -> Result<NewUpload, String> {
    // Each step removes the keys that it knows from `pairs`.
    let mut pairs = parse_metadata(header)?;
    let only = match pairs.remove("only").as_deref() {
        None | Some("false") => false,
        Some("" | "true") => true,
        Some(_) => return Err("`only` must be true or false.".to_owned()),
    };
    let description = take_description(&mut pairs)?;

    let label = take_value(&mut pairs, "label")
        .ok_or("Upload-Metadata needs `label`, such as amber: the hub cannot read imagery or captures.")?;
    let query = PublishQuery {
        label: Some(label),
        to: take_value(&mut pairs, "to"),
        group: take_value(&mut pairs, "group"),
        only,
        destroy_by: take_value(&mut pairs, "destroy_by"),
        retention: take_value(&mut pairs, "retention"),
        ..PublishQuery::default()
    };

    // Refuse any key that is left. If ignored, a misspelt `only` or `destroy_by` would share more, or for longer,
    // than was meant.
    if let Some(key) = pairs.keys().next() {
        let key: String = key.chars().take(QUOTED_CHARS_MAX).collect();
        return Err(format!("Upload-Metadata has the unknown key `{key}`. Valid keys are {KEYS}."));
    }

    Ok(NewUpload { description, size, query, fingerprint: None, tus_metadata: Some(header.to_owned()) })
}

/// Removes the keys that describe the file from `pairs`, and parses their values.
///
/// `pairs` is the metadata that a client sent with an upload. Removing each known key lets the caller refuse those
/// that are left. An error is a message for the client.
fn take_description(pairs: &mut BTreeMap<&str, String>) -> Result<AttachmentDescription, &'static str> {
    // Browser clients send both spellings, and a `relativePath` that is ignored. `or` evaluates its argument
    // eagerly, so both spellings are removed.
    let name = take_value(pairs, "filename").or(take_value(pairs, "name"));
    let media_type = take_value(pairs, "filetype").or(take_value(pairs, "type"));
    pairs.remove("relativePath");
    let name = AttachmentDescription::withhold_name(&name.ok_or("Upload-Metadata needs `filename`.")?);

    // Drop parameters such as `; charset=utf-8`.
    let media_type =
        media_type.as_deref().and_then(|text| text.split(';').next()).unwrap_or("application/octet-stream");

    // The kind is required. The time and the place of the recording are optional.
    let Some(kind) = take_value(pairs, "kind").as_deref().and_then(AttachmentKind::from_name) else {
        return Err("Upload-Metadata needs `kind`: imagery, capture, sensor, sample or other.");
    };
    let recorded_at = take_value(pairs, "recorded").as_deref().map(parse_recorded_time).transpose()?;
    let geometry = take_value(pairs, "geometry").as_deref().map(parse_geometry).transpose()?;

    Ok(AttachmentDescription {
        title: take_value(pairs, "title").unwrap_or_else(|| name.clone()),
        name,
        media_type: media_type.trim().to_owned(),
        kind,

        // The UUID of a shared object that the file belongs to.
        about: take_value(pairs, "about").map(|about| about.to_lowercase()),
        recorded_at,
        licence: take_value(pairs, "licence"),
        geometry,
    })
}

/// Removes `key` from `pairs`, and returns its value unless that is empty.
fn take_value(pairs: &mut BTreeMap<&str, String>, key: &str) -> Option<String> {
    pairs.remove(key).filter(|value| !value.is_empty())
}

fn parse_recorded_time(text: &str) -> Result<u64, &'static str> {
    let of_timestamp = || u64::try_from(text.parse::<Timestamp>().ok()?.as_second()).ok();
    parse_decimal(text).or_else(of_timestamp).ok_or("`recorded` must be a time in RFC 3339 or POSIX seconds.")
}

fn parse_geometry(text: &str) -> Result<Geometry, &'static str> {
    serde_json::from_str(text).map_err(|_| "`geometry` must be a GeoJSON Point, LineString or Polygon.")
}
