//! Retracts pushed events that the server is no longer allowed to have, because a later version is marked more strictly, the owner
//! withdrew the event, or policy changed.
//!
//! A permanently unavailable event is deleted on the server. MISP never accepts a deleted event again, so an event that policy may
//! allow again is emptied instead.

use cresset_hub::access::Unavailability;
use cresset_interop::misp::server::DELETED;
use cresset_protocol::ids::ObjectUuid;

use super::failures::FailureCounter;
use super::remote_copy::{RemoteCopy, hash_content};
use super::server::MispServerClient;
use super::sync_state::SyncProgress;
use super::update::{DeletionMode, emptied};
use super::{MispConnector, Result, SyncEntry, SyncOutcome, SyncState, reason};
use crate::reader::KnownElements;

/// Whether retractions may be sent now. A transient policy error, or the erasure of a departing hub, must not trigger them.
pub(super) fn retractions_allowed(connector: &MispConnector) -> bool {
    connector.publisher.is_policy_settled()
}

/// Selects the pushed and now `hidden` events that must be retracted, with the reason for each.
pub(super) async fn closed(
    connector: &MispConnector,
    state: &mut SyncState,
    hidden: Vec<ObjectUuid>,
) -> Result<Vec<(ObjectUuid, Unavailability)>> {
    if hidden.is_empty() || !retractions_allowed(connector) {
        return Ok(Vec::new());
    }
    let closed = connector.read(move |reader| {
        let mut closed = Vec::new();
        for event in hidden {
            closed.extend(reader.unavailable(&event)?.map(|why| (event, why)));
        }
        Ok(closed)
    });
    let closed = closed.await?;
    // Recorded first, so that `status` shows them while the server is down.
    let noted = closed.iter().filter_map(|(event, _)| Some((*event, state.get(event)?)));
    let noted = noted.filter(|(_, entry)| entry.outcome != SyncOutcome::StillThere);
    let note = |(event, entry): (ObjectUuid, &SyncEntry)| {
        let noted = SyncEntry::new(entry.version, SyncOutcome::StillThere, "the server's copy must be removed");
        let marks = Some(SyncProgress { was_pushed: true, context: 0, ..entry.marks() });
        (event, SyncEntry { marks, ..noted })
    };
    state.record(noted.map(note).collect())?;
    Ok(closed)
}

pub(super) async fn run(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    mut events: Vec<(ObjectUuid, Unavailability)>,
) -> Result<()> {
    let mut failures = FailureCounter::default();
    events.sort_by_key(|(event, _)| state.get(event).map(|entry| entry.marks().missed));
    for (event, why) in events {
        let Some(before) = state.get(&event).cloned() else { continue };
        let known = match why {
            // Elements that were added on the server stay.
            Unavailability::Temporarily => Some(connector.read(move |reader| reader.known_elements(&event)).await?),
            Unavailability::Permanently => None,
        };
        match retract(server, &event, known.as_ref(), &before).await {
            Ok(entry) => {
                state.record(vec![(event, entry)])?;
                failures.record_success();
            }
            Err(error) => {
                let marks = Some(before.marks().missed_again());
                state.record(vec![(event, SyncEntry { detail: reason(&error), marks, ..before })])?;
                failures.record_failure(error)?;
            }
        }
    }
    Ok(())
}

/// Removes an event from the server: empties the `known` elements or, if that is `None`, deletes the whole event.
async fn retract(
    server: &MispServerClient,
    event: &ObjectUuid,
    known: Option<&KnownElements>,
    before: &SyncEntry,
) -> Result<SyncEntry> {
    let gone = || Ok(SyncEntry::new(before.version, SyncOutcome::Retracted, ""));
    let was_added = before.marks().was_added;
    if known.is_none() && was_added && server.has(event).await? {
        // Delete first, because reading the copy can fail. The read then confirms the deletion.
        server.refusal(server.delete(event).await).await?;
    }
    let Some(mut remote) = server.copy(event).await? else { return gone() };
    if !was_added {
        return Ok(refused(before.version, "the event must be removed, unless another source also sent it"));
    }
    let is_to_go = &|element: &ObjectUuid| known.is_none_or(|known| known.contains(element));
    if !is_to_wait(before) {
        // Also discard proposals for new attributes. MISP only hides discarded proposals.
        for proposal in &remote.proposals {
            server.refusal(server.discard_proposal(*proposal).await).await?;
        }
        remote = remove_proposals(server, event, &remote, is_to_go).await?.unwrap_or(remote);
    }
    for deletion in [DeletionMode::Emptied, DeletionMode::Bare] {
        if is_empty(&remote, is_to_go) || is_to_wait(before) {
            break;
        }
        let emptied = emptied(event, &remote, is_to_go, deletion);
        if let Some(reason) = server.refusal(server.edit(event, &emptied).await).await? {
            return Ok(refused(before.version, &reason));
        }
        match server.copy(event).await? {
            None => return gone(),
            Some(left) => remote = left,
        }
    }
    let may_be_ours = &|element: &ObjectUuid| known.is_none_or(|known| known.may_hold(element));
    if is_empty(&remote, may_be_ours) {
        return gone();
    }
    Ok(still_there(before, before.version, remote.count_living(may_be_ours)))
}

/// Hard-deletes retracted attributes that have proposals, because proposals repeat the value and survive a soft delete. If any were
/// deleted, returns the server's updated copy, which stays unpublished until the retraction is sent.
pub(super) async fn remove_proposals(
    server: &MispServerClient,
    event: &ObjectUuid,
    remote: &RemoteCopy,
    is_to_go: &(impl Fn(&ObjectUuid) -> bool + Sync),
) -> Result<Option<RemoteCopy>> {
    let quoted = remote.all_attributes().filter(|attribute| !attribute.proposals.is_empty());
    let quoted: Vec<ObjectUuid> = quoted.filter_map(|attribute| attribute.uuid).filter(is_to_go).collect();
    for attribute in &quoted {
        server.refusal(server.delete_attribute(attribute).await).await?;
    }
    if quoted.is_empty() { Ok(None) } else { server.copy(event).await }
}

/// Whether the title and all elements to be retracted are emptied.
fn is_empty(remote: &RemoteCopy, is_to_go: &impl Fn(&ObjectUuid) -> bool) -> bool {
    remote.content_hash == hash_content(|name| (name == "info").then_some(DELETED))
        && remote.count_living(is_to_go) == 0
}

/// Whether to skip resending a deletion. Each attempt alerts the server's users, so it is repeated after 1, 2, 4, 8... rounds.
pub(super) fn is_to_wait(before: &SyncEntry) -> bool {
    before.outcome == SyncOutcome::StillThere && before.failures > 1 && !before.failures.is_power_of_two()
}

/// The entry for a deletion that the server accepted but did not apply.
pub(super) fn still_there(before: &SyncEntry, version: u64, count: usize) -> SyncEntry {
    let detail = match count {
        // Only the title is left.
        0 => "delete the event on the server by hand".to_owned(),
        1 => "1 element must be removed: delete it on the server by hand".to_owned(),
        count => format!("{count} elements must be removed: delete them on the server by hand"),
    };
    let failures = if before.outcome == SyncOutcome::StillThere { before.failures.saturating_add(1) } else { 1 };
    SyncEntry { failures, ..SyncEntry::new(version, SyncOutcome::StillThere, detail) }
}

/// The entry for a retraction that the server rejected.
pub(super) fn refused(version: u64, reason: &str) -> SyncEntry {
    SyncEntry::new(version, SyncOutcome::StillThere, format!("delete it on the server by hand: {reason}"))
}
