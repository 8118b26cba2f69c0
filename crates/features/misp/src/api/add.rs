//! `events/add`: a new event.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_interop::convert::is_converted_copy;
use cresset_interop::misp::intake;
use cresset_interop::misp::server::{Contribution, Creator, EventName, Revision, is_annotation_event};
use cresset_policy::ClientKind;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

use super::editing::{PendingVersion, random_uuid};
use super::error::{ApiError, Result, forbidden_error};
use super::saving::{NOT_SAVED, respond_with_saved_event, save_submit_or_publish, spawn_and_delay_not_found};
use super::upload::Upload;
use super::{Api, ApiState, schemas};
use crate::contributions::{ContributionEntry, ContributionStatus};
use crate::organisations::account_organisation;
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
    operation_id = "event",
    tag = "Events",
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn add_event(State(api): Api, upload: Upload) -> Result<Response> {
    let work = async move {
        let Upload { writer, is_brief, body, mut _permit, .. } = upload;
        if body.len() <= SMALL_BYTES_MAX {
            _permit = None;
        }

        let pending = parse_and_claim_new_event(&api, &writer, body).await?;
        let saved = save_submit_or_publish(&api, &writer, pending).await?;
        respond_with_saved_event(&api, &writer, saved, is_brief).await
    };
    spawn_and_delay_not_found(work).await
}

/// Parses a new event, checks that `writer` may use its UUID, and returns it locked and ready to save.
async fn parse_and_claim_new_event(api: &Arc<ApiState>, writer: &Caller, body: Vec<u8>) -> Result<PendingVersion> {
    let now = api.hub.now();
    let spare_uuid = random_uuid();
    let state = api.clone();

    let work = move |reader: &EventReader<'_>| {
        let event = parse_new_event(reader, body, spare_uuid, now)?;
        claim_new_event(&state, reader, event)
    };
    api.run_as_caller(writer, work).await
}

/// Parses the JSON of a MISP event that a client wants to add, and settles which organisation counts as its
/// creator. An event without a UUID gets `spare_uuid`. Refuses the two kinds of event that only a hub may create.
fn parse_new_event(
    reader: &EventReader<'_>,
    body: Vec<u8>,
    spare_uuid: ObjectUuid,
    now: UnixSeconds,
) -> Result<Contribution> {
    // Only an account of the kind `Organisation` may name another creator. For all others, their own organisation
    // overwrites it.
    let organisation = account_organisation(reader.account);
    let creator = match reader.account.kind {
        ClientKind::Organisation => Creator::IfUnnamed(&organisation),
        _ => Creator::Always(&organisation),
    };

    // As in MISP, each event that is added without a UUID is a new one.
    let body = intake::normalise(body, None)?.document;
    let event = Contribution::read(body, creator, spare_uuid, now)?;

    // The hub keeps notes on other organisations' events in special events, which it recognises by their UUID.
    if is_annotation_event(&event.uuid) {
        return Err(ApiError::bad_request("UUIDs of this form are reserved for notes and proposals: use another."));
    }

    // A hub made this event from another format, such as STIX. Adding it would duplicate the original.
    if is_converted_copy(&event.uuid, &event.document) {
        return Err(forbidden_error(CONVERTED));
    }
    Ok(event)
}

/// Reserves the UUID of a MISP event that a client is adding, and returns the event ready to save. The result holds
/// a lock on the UUID until it is saved. Fails if the caller can see an event with this UUID, or if the caller's
/// own organisation is using it.
fn claim_new_event(api: &ApiState, reader: &EventReader<'_>, event: Contribution) -> Result<PendingVersion> {
    let Contribution { uuid, version, title, is_published, document } = event;

    // Lock first, so that two requests cannot both find the UUID free.
    let lock = api.contributions.try_lock(uuid).ok_or_else(|| forbidden_error(NOT_SAVED))?;
    if reader.with_other_formats().open_draft_or_published(EventName::Uuid(uuid))?.is_some() {
        return Err(ApiError::event_exists(&uuid));
    }

    // Beyond that, check only this organisation's earlier submissions. If another organisation's hidden event has
    // the UUID, an error would reveal that event.
    let previous = match reader.find_and_reconcile_own_contribution(EventName::Uuid(uuid))? {
        Some(entry) => authorise_uuid_reuse(reader, entry, version)?,
        None => None,
    };

    Ok(PendingVersion {
        event: uuid,
        version,
        title,
        is_published,

        // A MISP server sends its custom clusters (such as threat actors) ahead of the event. Embed them now.
        document: attach_pushed_galaxy_clusters(api, &account_organisation(reader.account).uuid, document)?,
        previous,
        authors: vec![reader.account.id],
        source_version: None,
        _lock: lock,
    })
}

/// Attaches the custom clusters that a server has pushed ahead of the event that is tagged with them.
fn attach_pushed_galaxy_clusters(api: &ApiState, organisation: &ObjectUuid, document: Vec<u8>) -> Result<Vec<u8>> {
    let mut clusters = Revision::default();
    clusters.attach_clusters(&document, None, &|tag| api.events.clusters.get(organisation, tag))?;
    Ok(if clusters.is_empty() { document } else { clusters.apply(&document)? })
}

/// Checks that a new event may take the UUID of `entry`, an event that the caller's organisation submitted earlier.
/// The usual case is an event that was withdrawn for a mistake and is now added again, corrected. Returns the
/// earlier record if the new event replaces it in this way, and `None` if there is nothing to replace.
fn authorise_uuid_reuse(
    reader: &EventReader<'_>,
    entry: ContributionEntry,
    version: ObjectVersion,
) -> Result<Option<crate::contributions::Contribution>> {
    let contributions = reader.contributions();
    let withdrawn = contributions.find_withdrawn_version(&entry)?;
    let mut previous = entry.contribution;

    // Never overwrite a colleague's event that is hidden from the caller.
    if previous.state != ContributionStatus::Published {
        return Err(forbidden_error(NOT_SAVED));
    }
    let Some(withdrawn) = withdrawn else {
        // It was not withdrawn, so the UUID is free only if no published version of it exists.
        if contributions.is_uuid_taken(&previous.event)? {
            return Err(forbidden_error(NOT_SAVED));
        }
        return Ok(None);
    };

    // Reject the withdrawn version, which a MISP server would otherwise push again automatically.
    if version <= withdrawn {
        // Only the submitter learns of the withdrawal. Others get the general refusal.
        let is_submitter = previous.account == reader.account.id;
        return Err(forbidden_error(if is_submitter { WITHDRAWN } else { NOT_SAVED }));
    }

    previous.replaces = Some(withdrawn);
    Ok(Some(previous))
}
