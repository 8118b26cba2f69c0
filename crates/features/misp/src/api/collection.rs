//! `/events`, where MISP adds a posted event. A `POST` with filters lists events instead.

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::header::CONTENT_LENGTH;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_gateway::accounts::KeyScope;
use cresset_gateway::body::read_body;
use cresset_gateway::forwarding::ReadOnlyProcess;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::add::add_event;
use super::error::{ApiError, Result, forbidden_error};
use super::events::list_events;
use super::params::{BODY_BYTES_MAX, MispParams};
use super::upload::Upload;
use super::{Api, schemas};

/// The keys that an event has, and no filter.
#[derive(Deserialize)]
struct EventKeys {
    #[serde(rename = "Event")]
    event: Option<IgnoredAny>,
    info: Option<IgnoredAny>,
}

/// Alias of `/events/index`. If the body is an event, alias of `/events/add`, which needs the right to write.
#[utoipa::path(
    method(get, post),
    path = "/events",
    operation_id = "index",
    tag = "Events",
    request_body = schemas::RestSearchFilters,
    responses(
        (status = 200, description = "One entry per event.", body = [schemas::EventListItem]),
        (status = 304, description = "The list still matches the `ETag` in `If-None-Match`.")
    )
)]
pub(super) async fn list_or_add_events(api: Api, caller: Caller, mut request: Request) -> Result<Response> {
    if request.method() == Method::POST && has_event_body(&mut request).await? {
        // The route itself is open to read-only keys.
        if request.extensions().get() != Some(&KeyScope::Full) {
            return Err(forbidden_error("This key is read-only. Add the event with a key that may write."));
        }
        if request.extensions().get::<ReadOnlyProcess>().is_some() {
            return Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, "Only the writer adds events."));
        }

        let upload = Upload::from_request(request, &api.0).await?;
        return add_event(api, upload).await;
    }

    let headers = request.headers().clone();
    let params = MispParams::from_request(request, &()).await?;
    list_events(api, caller, headers, params).await
}

/// Whether the body is an event. It stays in the request.
async fn has_event_body(request: &mut Request) -> Result<bool> {
    // Filters cannot be so large, and such a body must be read under the limits for uploads.
    let length = request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    if length > Some(BODY_BYTES_MAX) {
        return Ok(true);
    }

    let body = read_body(std::mem::take(request.body_mut()), BODY_BYTES_MAX).await?;
    let keys = serde_json::from_slice::<EventKeys>(&body);
    *request.body_mut() = Body::from(body);
    Ok(keys.is_ok_and(|keys| keys.event.is_some() || keys.info.is_some()))
}
