//! What a client hands in. Whoever may not write is turned away before anything is read.

use std::sync::Arc;

use axum::RequestPartsExt;
use axum::extract::{FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use axum::response::{IntoResponse, Response};
use cresset_hub::publish::group_ids;
use cresset_interop::misp::intake;
use cresset_interop::misp::server::{
    ElementKind, EventName, Fields, has_push_mark, is_true, restore_pushed_distribution,
};
use cresset_policy::ClientKind;
use serde_json::Value;
use tokio::sync::OwnedSemaphorePermit;

use super::asked;
use super::refusal::Refusal;
use crate::national::Side;
use crate::national::authenticate::Caller;

/// Largest event, unpacked: 250,000 attributes as MISP servers write them.
const DOCUMENT_BYTES_MAX: usize = 128 << 20;
const METADATA_ONLY: &str = "metadata:1";
/// How MISP servers call themselves; its Python client has another name.
const SERVERS: &str = "MISP ";

/// A document from an account that may write.
pub(super) struct Upload {
    /// Whose it is.
    pub(super) writer: Caller,
    /// What stands in the path itself, for example a UUID; empty if nothing does.
    pub(super) subject: String,
    /// Whether to answer with what became of it, without its content.
    pub(super) is_brief: bool,
    /// Whether a server sends it that has the event itself.
    pub(super) is_push: bool,
    /// Whether the user agent is a MISP server's.
    pub(super) is_server: bool,
    /// What follows the subject in the path.
    parameters: Vec<String>,
    /// The document, as it was written.
    pub(super) body: Vec<u8>,
    /// Only so many are in memory at a time. Work that outlasts its request has to take this along.
    pub(super) _place: Option<OwnedSemaphorePermit>,
}

impl FromRequest<Arc<Side>> for Upload {
    type Rejection = Response;

    async fn from_request(request: Request, side: &Arc<Side>) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let writer = Caller::from_request_parts(&mut parts, side).await?;
        if !writer.0.may_write() {
            return Err(Refusal::reads_only().into_response());
        }
        let path = parts.extract::<RawPathParams>().await;
        let path = path.map_err(|_| Refusal::bad_request("The path of the request cannot be read.").into_response())?;
        let is_server = is_misp_server(&parts.headers);
        let (mut subject, mut parameters) = (String::new(), Vec::new());
        for (name, value) in &path {
            match name {
                "named" => parameters = value.split('/').map(str::to_owned).collect(),
                _ => subject = value.strip_suffix(".json").unwrap_or(value).to_owned(),
            }
        }
        let is_brief = parameters.iter().any(|parameter| parameter == METADATA_ONLY);
        // One organisation sends one at a time, so that slow clients of one leave a place for others.
        let arriving = side.arriving.of(writer.0.organisation.uuid).acquire_owned().await;
        let place = side.uploads.clone().acquire_owned().await.ok();
        let body = asked::read(body, DOCUMENT_BYTES_MAX).await.map_err(IntoResponse::into_response)?;
        drop(arriving);
        let (parts, may_push) =
            (side.parts.clone(), is_brief && (is_server || writer.0.kind == ClientKind::Organisation));
        let prepare = move || {
            let mut body = intake::decode(body, DOCUMENT_BYTES_MAX)?;
            // A proxy may have replaced the user agent.
            let is_push = may_push && (is_server || has_push_mark(&body));
            if is_push {
                restore_pushed_distribution(&mut body);
            }
            group_ids::resolve(&parts.publisher, &mut body);
            Ok((is_push, body))
        };
        let prepared = tokio::task::spawn_blocking(prepare).await.unwrap_or_else(|_| Err(Refusal::stopped()));
        let (is_push, body) = prepared.map_err(IntoResponse::into_response)?;
        Ok(Self { writer, subject, is_brief, is_push, is_server, parameters, body, _place: place })
    }
}

impl Upload {
    /// What the path names.
    pub(super) fn name(&self) -> Result<EventName, Refusal> {
        EventName::parse(&self.subject).ok_or_else(Refusal::no_event)
    }

    /// Whether the path has this behind its subject.
    pub(super) fn has_parameter(&self, parameter: &str) -> bool {
        self.parameters.iter().any(|given| given == parameter)
    }

    /// The fields of the one element in the body, which may be wrapped in its kind.
    pub(super) fn fields(&self, kind: ElementKind) -> Result<Fields, Refusal> {
        let mut fields: Fields = asked::parse(&self.body)?;
        match fields.get_mut(kind.key()) {
            Some(Value::Object(inner)) => Ok(std::mem::take(inner)),
            _ => Ok(fields),
        }
    }

    /// Clients say so in the body or in the path.
    pub(super) fn asks_for_hard_delete(&self) -> bool {
        ["1", "true", "hard:1"].iter().any(|parameter| self.has_parameter(parameter))
            || asked::parse::<Fields>(&self.body).is_ok_and(|fields| is_true(fields.get("hard")))
    }
}

/// Whether a request says that it comes from a MISP server.
pub(super) fn is_misp_server(headers: &HeaderMap) -> bool {
    headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).is_some_and(|agent| agent.starts_with(SERVERS))
}
