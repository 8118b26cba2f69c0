//! `events/add`: an event that is new here.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use cresset_hub::error::ServiceError;
use cresset_interop::misp::intake;
use cresset_interop::misp::server::{Contribution, Creator, EventName, Revision, is_annotation_event};
use cresset_policy::{ClientKind, Surface};

use super::refusal::{Refusal, forbidden, unreadable};
use super::subject::{Ready, spare_uuid};
use super::upload::Upload;
use super::writing::{NOT_SAVED, answer, carry_out, save};
use super::{reading, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::contributions::{State as Standing, Turn};
use crate::national::reader::Reader;

/// An event up to this size gives its place among uploads back at once: it mostly waits for a signature, which many can share.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// Hands in an event: to work on it, or, if it is marked as published, to share it under the same rules as the hub's own.
#[utoipa::path(
    post,
    path = "/events/add",
    tag = "Events",
    request_body = Value,
    responses((status = 200, description = "The event is kept, waits for an operator, or is out.", body = schemas::Saved))
)]
pub(super) async fn event(State(side): State<Arc<Side>>, upload: Upload) -> Result<Response, Refusal> {
    let work = async move {
        let Upload { writer, is_brief, body, _place, .. } = upload;
        let _place = _place.filter(|_| body.len() > SMALL_BYTES_MAX);
        let ready = take_in(&side, &writer, body).await?;
        let saved = save(&side, &writer, ready).await?;
        answer(&side, &writer, saved, is_brief).await
    };
    carry_out(work).await
}

/// Reads an event that nobody has handed in before.
async fn take_in(side: &Arc<Side>, writer: &Caller, body: Vec<u8>) -> Result<Ready, Refusal> {
    let (now, spare) = (side.parts.log.now(), spare_uuid());
    let shared = side.clone();
    let work = move |reader: &Reader<'_>| {
        let account = reader.account();
        let own = account.as_creator();
        let creator = match account.kind {
            ClientKind::Organisation => Creator::IfUnnamed(&own),
            _ => Creator::Always(&own),
        };
        // As in MISP, each event that is added without a UUID is a new one.
        let body = intake::normalise(body, None)?.document;
        let event = Contribution::read(body, creator, spare, now).map_err(|error| unreadable(&error))?;
        let Contribution { uuid, version, title, is_published, document } = event;
        if is_annotation_event(&uuid) {
            return Err(Refusal::bad_request("UUIDs of this form are reserved for notes and proposals: use another."));
        }
        let turn = Turn::take(&shared.parts, uuid).ok_or_else(|| forbidden(NOT_SAVED))?;
        if reader.current(EventName::Uuid(uuid)).map_err(ServiceError::from)?.is_some() {
            return Err(Refusal::event_exists(&uuid));
        }
        // What other organisations have and the caller does not see keeps nobody from working on an event of the same UUID. A refusal
        // would tell that it is there.
        let known = reader.own_contribution(EventName::Uuid(uuid)).map_err(ServiceError::from)?;
        let is_colleagues = match known {
            Some(entry) => entry.of.state != Standing::Published || reader.is_taken(&uuid)?,
            None => false,
        };
        if is_colleagues {
            return Err(forbidden(NOT_SAVED));
        }
        let mut clusters = Revision::default();
        clusters.attach_clusters(&document, None, &|tag| shared.clusters.get(&own.uuid, tag))?;
        let document = if clusters.is_empty() { document } else { clusters.apply(&document)? };
        let (event, authors) = (uuid, vec![account.id]);
        Ok(Ready {
            event,
            version,
            title,
            is_published,
            document,
            before: None,
            authors,
            source_version: None,
            _turn: turn,
        })
    };
    reading(side.clone(), writer.clone(), Surface::Misp, work).await
}
