//! The extractor for uploaded documents. An account that may not write is rejected before the body is read.

use std::sync::Arc;

use axum::RequestPartsExt;
use axum::extract::{FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use cresset_gateway::Caller;
use cresset_gateway::body::read_body;
use cresset_interop::misp::served::{ElementKind, EventName, Fields, is_true};
use cresset_interop::misp::{intake, resolve_groups};
use cresset_misp_events::{has_push_mark, restore_pushed_distribution};
use cresset_policy::ClientKind;
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;

use super::error::{ApiError, Result};
use super::saving::run_blocking_with_state;
use super::{ApiState, params};

/// Largest event after decompression: 250,000 attributes as MISP servers write them.
const DOCUMENT_BYTES_MAX: usize = 128 << 20;
const METADATA_ONLY: &str = "metadata:1";
/// Prefix of a MISP server's user agent; PyMISP has another.
const SERVERS: &str = "MISP ";

pub(super) struct Upload {
    pub(super) writer: Caller,
    /// The path parameter, for example a UUID; empty if there is none.
    pub(super) subject: String,
    pub(super) is_brief: bool,
    /// Whether the upload is a push from a MISP server, and so contains the whole event.
    pub(super) is_push: bool,
    /// Whether the user agent is a MISP server's.
    pub(super) is_server: bool,
    /// The path segments after the subject.
    parameters: Vec<String>,
    pub(super) body: Vec<u8>,
    /// Limits the uploads in memory. A task that outlives its request must keep the permit.
    pub(super) _permit: Option<OwnedSemaphorePermit>,
}

impl FromRequest<Arc<ApiState>> for Upload {
    type Rejection = ApiError;

    /// Extracts an upload, such as a new event, from a MISP API request. Checks that the caller may write before
    /// reading the body, which can be very large, and keeps within the limits on concurrent uploads. Also tells an
    /// ordinary client's edit from a push, in which a MISP server sends its whole copy of an event.
    async fn from_request(request: Request, api: &Arc<ApiState>) -> Result<Self> {
        let (mut parts, body) = request.into_parts();
        let writer = Caller::from_request_parts(&mut parts, api).await?;
        if !writer.may_write() {
            return Err(ApiError::read_only_account());
        }

        // MISP clients put their parameters into the path, after the id of what they change.
        let path = parts.extract::<RawPathParams>().await;
        let path = path.map_err(|_| ApiError::bad_request("The path of the request cannot be read."))?;
        let is_server = is_misp_server(&parts.headers);

        let mut subject = String::new();
        let mut parameters: Vec<String> = Vec::new();
        for (name, value) in &path {
            match name {
                "named" => parameters = value.split('/').map(str::to_owned).collect(),
                _ => subject = value.strip_suffix(".json").unwrap_or(value).to_owned(),
            }
        }

        let is_brief = parameters.iter().any(|parameter| parameter == METADATA_ONLY);

        // Two limits apply. `permit` bounds the uploads in memory, and stays with the result. `transfer_permit`
        // lets each organisation send one body at a time, so that its slow clients leave a permit for others.
        let transfer_permit = api.transfers.get_or_create(writer.organisation.uuid).acquire_owned().await;
        let permit = api.uploads.clone().acquire_owned().await.ok();
        let body = read_body(body, DOCUMENT_BYTES_MAX).await?;
        drop(transfer_permit);

        // A MISP server that pushes asks for a brief response. A proxy may hide its user agent, so for an
        // organisation's account `decode_body` also looks for signs of a push in the body.
        let may_push = is_brief && (is_server || writer.kind == ClientKind::Organisation);
        let prepare = move |api: &ApiState| decode_body_and_detect_push(api, body, may_push, is_server);
        let (is_push, body) = run_blocking_with_state(api, prepare).await?;

        Ok(Self { writer, subject, is_brief, is_push, is_server, parameters, body, _permit: permit })
    }
}

impl Upload {
    /// The UUID or numeric id in the path.
    pub(super) fn parse_id_from_path(&self) -> Result<EventName> {
        EventName::parse(&self.subject).ok_or_else(ApiError::event_not_found)
    }

    pub(super) fn has_parameter(&self, parameter: &str) -> bool {
        self.parameters.iter().any(|given| given == parameter)
    }

    /// The fields of the one element in the body, which may be wrapped in its kind.
    pub(super) fn parse_fields(&self, kind: ElementKind) -> Result<Fields> {
        let mut fields: Fields = params::parse_json_within_limit(&self.body)?;
        match fields.get_mut(kind.key()) {
            Some(Value::Object(inner)) => Ok(std::mem::take(inner)),
            _ => Ok(fields),
        }
    }

    /// Whether the body or the path requests a hard delete.
    pub(super) fn asks_for_hard_delete(&self) -> bool {
        ["1", "true", "hard:1"].iter().any(|parameter| self.has_parameter(parameter))
            || params::parse_json_within_limit::<Fields>(&self.body).is_ok_and(|fields| is_true(fields.get("hard")))
    }
}

/// Decodes a body and resolves its sharing groups. Also returns whether it is a server's push.
fn decode_body_and_detect_push(
    api: &ApiState,
    body: Vec<u8>,
    may_push: bool,
    is_server: bool,
) -> Result<(bool, Vec<u8>)> {
    let mut body = intake::decode(body, DOCUMENT_BYTES_MAX)?;

    // A proxy may have replaced the user agent.
    let is_push = may_push && (is_server || has_push_mark(&body));
    if is_push {
        restore_pushed_distribution(&mut body);
    }
    resolve_groups(&mut body, &api.publisher.group_ids());
    Ok((is_push, body))
}

pub(super) fn is_misp_server(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).is_some_and(|agent| agent.starts_with(SERVERS))
}
