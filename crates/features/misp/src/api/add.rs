//! `events/add`: a new event.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_interop::convert::is_converted_copy;
use cresset_interop::misp::intake;
use cresset_interop::misp::server::{Contribution, Creator, EventName, Revision, is_annotation_event};
use cresset_policy::ClientKind;

use super::editing::{PendingVersion, random_uuid};
use super::error::{ApiError, Result, forbidden};
use super::saving::{NOT_SAVED, respond, run_to_completion, save};
use super::upload::Upload;
use super::{Api, ApiState, schemas};
use crate::contributions::{ContributionEntry, ContributionStatus};
use crate::organisations::organisation_of;
use crate::reader::EventReader;

/// Events up to this size release their upload permit early, so that many can be batched under one signature of the hub's log.
const SMALL_BYTES_MAX: usize = 64 << 10;

const CONVERTED: &str = "A hub made this event from an object of another format, so it is shared already. Put additions into an event \
                         of your own.";
const WITHDRAWN: &str = "This version of the event was withdrawn. Correct it, and add it with a later timestamp.";

/// Adds an event: as a draft or, if it is marked as published, to be shared.
#[utoipa::path(
    post,
    path = "/events/add",
    tag = "Events",
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn event(State(api): Api, upload: Upload) -> Result<Response> {
    let work = async move {
        let Upload { writer, is_brief, body, _permit, .. } = upload;
        let _permit = _permit.filter(|_| body.len() > SMALL_BYTES_MAX);
        let pending = import(&api, &writer, body).await?;
        let saved = save(&api, &writer, pending).await?;
        respond(&api, &writer, saved, is_brief).await
    };
    run_to_completion(work).await
}

async fn import(api: &Arc<ApiState>, writer: &Caller, body: Vec<u8>) -> Result<PendingVersion> {
    let now = api.hub.now();
    let spare = random_uuid();
    let shared = api.clone();
    let work = move |reader: &EventReader<'_>| {
        let account = reader.account;
        let own = organisation_of(account);
        let creator = match account.kind {
            ClientKind::Organisation => Creator::IfUnnamed(&own),
            _ => Creator::Always(&own),
        };
        // As in MISP, each event that is added without a UUID is a new one.
        let body = intake::normalise(body, None)?.document;
        let event = Contribution::read(body, creator, spare, now)?;
        let Contribution { uuid, version, title, is_published, document } = event;
        if is_annotation_event(&uuid) {
            return Err(ApiError::bad_request("UUIDs of this form are reserved for notes and proposals: use another."));
        }
        if is_converted_copy(&uuid, &document) {
            return Err(forbidden(CONVERTED));
        }
        let _lock = shared.contributions.try_lock(uuid).ok_or_else(|| forbidden(NOT_SAVED))?;
        if reader.with_other_formats().current(EventName::Uuid(uuid))?.is_some() {
            return Err(ApiError::event_exists(&uuid));
        }
        // Accept the UUID even if another organisation's hidden event has it: an error would reveal that event.
        let known = reader.own_contribution(EventName::Uuid(uuid))?;
        let withdrawn = known.as_ref().map_or(Ok(None), |entry| shared.contributions.withdrawn_version(entry))?;
        let before = match (&known, withdrawn) {
            (Some(ContributionEntry { contribution: own, .. }), Some(withdrawn))
                if own.state == ContributionStatus::Published =>
            {
                // Reject the withdrawn version, which a MISP server would otherwise push again automatically.
                if version <= withdrawn {
                    let is_known = own.account == account.id;
                    return Err(forbidden(if is_known { WITHDRAWN } else { NOT_SAVED }));
                }
                Some(crate::contributions::Contribution { replaces: Some(withdrawn), ..own.clone() })
            }
            _ => None,
        };
        let is_colleagues = match known.filter(|_| before.is_none()) {
            Some(entry) => {
                entry.contribution.state != ContributionStatus::Published || shared.contributions.is_taken(&uuid)?
            }
            None => false,
        };
        if is_colleagues {
            return Err(forbidden(NOT_SAVED));
        }
        let mut clusters = Revision::default();
        clusters.attach_clusters(&document, None, &|tag| shared.events.clusters.get(&own.uuid, tag))?;
        let document = if clusters.is_empty() { document } else { clusters.apply(&document)? };
        let event = uuid;
        let authors = vec![account.id];
        let source_version = None;
        Ok(PendingVersion { event, version, title, is_published, document, before, authors, source_version, _lock })
    };
    api.read(writer, work).await
}
