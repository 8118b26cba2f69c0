//! Adding and deleting objects.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use cresset_gateway::HttpError;
use cresset_gateway::body::read_body;
use cresset_gateway::limits::pad_latency;
use cresset_hub::error::{ErrorKind, ServiceError};
use tokio::time::Instant;

use super::media::{TaxiiErrorResponses, TaxiiRequest, check_content_type, json_response, raw_json_response};
use super::objects::{CollectionPathParams, ObjectPathParams, VersionMatchParams};
use super::{Server, TaxiiServerState, not_found_error};
use crate::TAXII_MEDIA_TYPE;
use crate::read::{TaxiiFilter, VersionFilter};
use crate::write::{ENVELOPE_BYTES_MAX, Envelope, StatusResource};

/// Adds up to 50,000 objects and publishes them under policy, after an operator's review unless the account may publish. Invalid
/// objects and versions of other owners' objects are rejected individually. A new version with a stricter TLP withdraws the
/// organisation's earlier ones.
#[utoipa::path(
    post,
    path = "/taxii2/cti/collections/{collection}/objects/",
    tag = "TAXII",
    operation_id = "add",
    params(CollectionPathParams),
    request_body(content = Value, content_type = "application/taxii+json;version=2.1"),
    responses((status = 202, description = "The objects are stored, except for the failures.", content_type = TAXII_MEDIA_TYPE, body = StatusResource), TaxiiErrorResponses),
)]
pub(super) async fn add_objects(
    State(server): Server,
    request: TaxiiRequest,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    // Refuse what we can before reading the body, which may be large.
    check_writable(&server, &request)?;
    check_content_type(&headers)?;

    // The body is an envelope, TAXII's list of STIX objects. Only a few may be in memory at once. Each organisation
    // sends one at a time, so that its slow clients cannot take all memory permits.
    let transfer_permit = server.transfers.get_or_create(request.caller.organisation.uuid).acquire_owned().await;
    let memory_permit = server.uploads.clone().acquire_owned().await;
    let body = read_body(body, ENVELOPE_BYTES_MAX).await?;
    drop(transfer_permit);

    let caller = request.caller;
    run_on_blocking_thread(move || {
        // Hold the permit until the write ends, even if the client disconnects.
        let _permit = memory_permit;
        let envelope = Envelope::parse(&body)?;
        if envelope.objects.is_empty() {
            return Err(HttpError::bad_request("invalid envelope: it has no `objects`"));
        }

        // `None`: objects without a sharing label get no default from this route.
        let receipt = server.writer.publish_or_submit_envelope(&caller, &envelope, None)?;

        // Store the outcome as a status resource, which the client can poll while objects are pending.
        Ok(json_response(StatusCode::ACCEPTED, &server.statuses.store_receipt_and_build_status(caller.id, receipt)?))
    })
    .await
}

/// Returns the status of a request with which this account added objects in the last seven days.
#[utoipa::path(
    get,
    path = "/taxii2/cti/status/{id}/",
    tag = "TAXII",
    operation_id = "status",
    params(("id" = String, Path, description = "Id of the status.")),
    responses((status = 200, description = "The status resource.", content_type = TAXII_MEDIA_TYPE, body = StatusResource), TaxiiErrorResponses),
)]
pub(super) async fn serve_request_status(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    run_on_blocking_thread(move || {
        let status =
            request.id.parse().map_or(Ok(None), |id| server.statuses.load_current_status(request.caller.id, id))?;
        Ok(json_response(StatusCode::OK, &status.ok_or_else(|| not_found_error("status"))?))
    })
    .await
}

/// Withdraws an object that the account's organisation has added, at every hub. The other objects of its envelope are added again, under
/// the same review as any write.
#[utoipa::path(
    delete,
    path = "/taxii2/cti/collections/{collection}/objects/{id}/",
    tag = "TAXII",
    operation_id = "delete",
    params(ObjectPathParams, VersionMatchParams),
    responses((status = 200, description = "The object was withdrawn.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
pub(super) async fn delete_object(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    check_writable(&server, &request)?;
    let started = Instant::now();
    let shared = server.clone();
    let caller = request.caller.clone();
    let mut filter = TaxiiFilter::parse(request.query.as_deref(), VersionFilter::all())?;
    filter.ids = [request.id.clone()].into();

    let conflict = |error: ServiceError| match error.kind {
        ErrorKind::Invalid => HttpError::new(StatusCode::CONFLICT, error.message),
        _ => error.into(),
    };
    if run_on_blocking_thread(move || shared.writer.delete_own_versions(&caller, &filter).map_err(conflict)).await? {
        return Ok(raw_json_response(StatusCode::OK, "{}".to_owned()));
    }

    let error = match server.has_object(&request).await? {
        true => HttpError::forbidden("This account's organisation has not added that version over TAXII."),
        false => not_found_error("object"),
    };
    pad_latency(started).await;
    Err(error)
}

/// Runs `work` on a blocking thread, and finishes it even if the client disconnects.
async fn run_on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    cresset_tasks::spawn_blocking(work).await.map_err(|error| HttpError::internal(&error))?
}

fn check_writable(server: &TaxiiServerState, request: &TaxiiRequest) -> Result<(), HttpError> {
    if server.find_collection(&request.caller, &request.collection)?.is_writable_by(&request.caller) {
        return Ok(());
    }
    Err(HttpError::forbidden(match request.caller.may_write() {
        true => "This collection is read-only. Write to `all`: markings decide where else an object appears.",
        false => "This account is read-only. The hub's operator can allow it to contribute or publish.",
    }))
}
