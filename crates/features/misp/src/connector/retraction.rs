//! Retracts pushed events that the server is no longer allowed to have, because a later version is marked more strictly, the owner
//! withdrew the event, or policy changed.
//!
//! A permanently unavailable event is deleted on the server. MISP never accepts a deleted event again, so an event that policy may
//! allow again is emptied instead.

use std::sync::Arc;

use cresset_hub::access::{RemovedVersion, Unavailability};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{SubjectDataItem, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_interop::misp::served::DELETED;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;

use super::error::FailureCounter;
use super::remote_copy::{RemoteCopy, hash_content};
use super::server::MispServerClient;
use super::sync_state::SyncProgress;
use super::update::{DeletionMode, build_emptied_event};
use super::{MispConnector, MispSourceKind, Result, SyncEntry, SyncOutcome, SyncState, error_message};
use crate::reader::KnownElements;

/// Whether retractions may be sent now. A transient policy error, or the erasure of a departing hub, must not trigger them.
pub(super) fn are_retractions_allowed(connector: &MispConnector) -> bool {
    connector.publisher.is_policy_current_and_not_leaving()
}

/// Selects the pushed and now `hidden` events that must be retracted, with the reason for each.
pub(super) async fn select_and_record_retractions(
    connector: &MispConnector,
    state: &mut SyncState,
    hidden: Vec<ObjectUuid>,
) -> Result<Vec<(ObjectUuid, Unavailability)>> {
    if hidden.is_empty() || !are_retractions_allowed(connector) {
        return Ok(Vec::new());
    }

    let pushed = Vec::from_iter(hidden.into_iter().filter_map(|event| Some((event, state.get(&event)?.version))));
    let lookup = connector.run_as_server_account(move |reader| {
        let mut retractions = Vec::new();
        for (event, version) in pushed {
            if let Some(unavailability) = reader.classify_unavailability(&event, ObjectVersion(version))? {
                retractions.push((event, unavailability));
            }
        }
        Ok(retractions)
    });
    let retractions = lookup.await?;

    // Record retractions before the server is contacted, so that `status` shows them while it is down.
    let mut entries = Vec::new();
    for (event, _) in &retractions {
        if let Some(entry) = state.get(event)
            && entry.outcome != SyncOutcome::StillThere
        {
            let mut pending =
                SyncEntry::new(entry.version, SyncOutcome::StillThere, "the server's copy must be removed");
            pending.marks = Some(SyncProgress { was_pushed: true, context: 0, ..entry.progress() });
            entries.push((*event, pending));
        }
    }
    state.record_outcomes(entries)?;
    Ok(retractions)
}

/// Takes back from a MISP server the pushed `events` that it may no longer see, and records each outcome in `state`.
/// An event that is gone for good is deleted there, if this hub created that copy. One that may be allowed again is
/// only emptied, because MISP never accepts a deleted event a second time. Stops after repeated failures.
pub(super) async fn retract_events(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    mut events: Vec<(ObjectUuid, Unavailability)>,
) -> Result<()> {
    let mut failures = FailureCounter::default();

    // Events that keep failing go last, so that they do not block the others.
    events.sort_by_key(|(event, _)| state.get(event).map(|entry| entry.progress().failed_updates));
    for (event, unavailability) in events {
        let Some(previous) = state.get(&event).cloned() else { continue };
        let known = match unavailability {
            // List the elements that came from us, so that those added on the server stay.
            Unavailability::Temporarily => {
                Some(connector.run_as_server_account(move |reader| reader.collect_known_elements(&event)).await?)
            }

            // Without such a list, everything goes.
            Unavailability::Permanently => None,
        };

        let retracted = empty_or_delete_event(server, &event, known.as_ref(), &previous).await;
        // A failure keeps the earlier outcome, and adds the error and one more failed attempt.
        let marks = Some(previous.progress().with_failed_update());
        let entry = retracted
            .as_ref()
            .map_or_else(|error| SyncEntry { detail: error_message(error), marks, ..previous }, Clone::clone);
        state.record_outcomes(vec![(event, entry)])?;
        failures.record(retracted)?;
    }

    Ok(())
}

/// Takes one event back from a MISP server: empties the `known` elements (those that came from us) or, if that is
/// `None`, deletes the whole event. `previous` records our last sync of it. Returns the new record, which says
/// whether the content is gone or still there.
async fn empty_or_delete_event(
    server: &MispServerClient,
    event: &ObjectUuid,
    known: Option<&KnownElements>,
    previous: &SyncEntry,
) -> Result<SyncEntry> {
    // `was_added` means that this hub created the server's copy. Only then may we remove it.
    let was_added = previous.progress().was_added;
    if known.is_none() && was_added && server.has_event(event).await? {
        // Delete first, because reading the copy can fail. The read then confirms the deletion.
        server.extract_permanent_refusal(server.delete_event(event).await).await?;
    }
    let Some(mut remote) = server.fetch_remote_copy(event).await? else { return Ok(build_retracted_entry(previous)) };

    // The server's event may be an unrelated one with the same UUID, so leave it to the operator.
    if !was_added {
        return Ok(build_refused_deletion_entry(
            previous.version,
            "the event must be removed, unless another source also sent it",
        ));
    }

    // Each attempt alerts the server's users, so after repeated failures we try ever less often. In between, only
    // report what is left.
    if should_postpone_deletion_retry(previous) {
        return Ok(build_final_retraction_entry(&remote, known, previous));
    }

    // The event is still there, by intent or because the server refused to delete it, so strip it of its content.
    let must_remove = &|element: &ObjectUuid| known.is_none_or(|known| known.contains(element));

    // Proposals (suggested changes) contain values too. Discard those for new attributes, though MISP only hides
    // them.
    for proposal in &remote.proposals {
        server.extract_permanent_refusal(server.discard_proposal(*proposal).await).await?;
    }

    // A proposal on an existing attribute repeats its value, and goes only if the attribute is deleted for good.
    remote = delete_attributes_with_proposals(server, event, &remote, must_remove).await?.unwrap_or(remote);

    // First try to blank each element as well as flag it deleted. Some MISP versions ignore that, so fall back to
    // the bare flag.
    for deletion in [DeletionMode::Emptied, DeletionMode::Bare] {
        if is_fully_retracted(&remote, must_remove) {
            break;
        }

        // Send a version with the deletions, and read the event back to see what is left.
        let emptied = build_emptied_event(event, &remote, must_remove, deletion);
        if let Some(reason) = server.extract_permanent_refusal(server.edit_event(event, &emptied).await).await? {
            return Ok(build_refused_deletion_entry(previous.version, &reason));
        }
        let Some(updated) = server.fetch_remote_copy(event).await? else { return Ok(build_retracted_entry(previous)) };
        remote = updated;
    }

    Ok(build_final_retraction_entry(&remote, known, previous))
}

/// Builds the final entry. Anything left that may have come from this hub is reported to the operator.
fn build_final_retraction_entry(remote: &RemoteCopy, known: Option<&KnownElements>, previous: &SyncEntry) -> SyncEntry {
    let may_be_ours = &|element: &ObjectUuid| known.is_none_or(|known| known.may_contain(element));
    if is_fully_retracted(remote, may_be_ours) {
        return build_retracted_entry(previous);
    }
    build_ignored_deletion_entry(previous, previous.version, remote.count_undeleted(may_be_ours))
}

/// Builds the entry of an event that is gone from the server.
fn build_retracted_entry(previous: &SyncEntry) -> SyncEntry {
    SyncEntry::new(previous.version, SyncOutcome::Retracted, "")
}

/// Hard-deletes retracted attributes that have proposals, because proposals repeat the value and survive a soft delete. If any were
/// deleted, returns the server's updated copy, which stays unpublished until the retraction is sent.
pub(super) async fn delete_attributes_with_proposals(
    server: &MispServerClient,
    event: &ObjectUuid,
    remote: &RemoteCopy,
    must_remove: &(impl Fn(&ObjectUuid) -> bool + Sync),
) -> Result<Option<RemoteCopy>> {
    let quoted = remote.all_attributes().filter(|attribute| !attribute.proposals.is_empty());
    let quoted: Vec<ObjectUuid> = quoted.filter_map(|attribute| attribute.uuid).filter(must_remove).collect();
    for attribute in &quoted {
        server.extract_permanent_refusal(server.hard_delete_attribute(attribute).await).await?;
    }
    if quoted.is_empty() { Ok(None) } else { server.fetch_remote_copy(event).await }
}

/// Whether the title and all elements to be retracted are emptied.
fn is_fully_retracted(remote: &RemoteCopy, must_remove: &impl Fn(&ObjectUuid) -> bool) -> bool {
    remote.content_hash == hash_content(|name| (name == "info").then_some(DELETED))
        && remote.count_undeleted(must_remove) == 0
}

/// Whether to skip resending a deletion. Each attempt alerts the server's users, so it is repeated after 1, 2, 4, 8... rounds.
pub(super) fn should_postpone_deletion_retry(before: &SyncEntry) -> bool {
    before.outcome == SyncOutcome::StillThere && before.failures > 1 && !before.failures.is_power_of_two()
}

/// The entry for a deletion that the server accepted but did not apply.
pub(super) fn build_ignored_deletion_entry(before: &SyncEntry, version: u64, count: usize) -> SyncEntry {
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
pub(super) fn build_refused_deletion_entry(version: u64, reason: &str) -> SyncEntry {
    SyncEntry::new(version, SyncOutcome::StillThere, format!("delete it on the server by hand: {reason}"))
}

impl MispConnector {
    /// Follows the change feed until the future is dropped.
    pub(super) async fn handle_removals_from_change_feed(self: Arc<Self>) {
        let handle = |removals: &[RemovedVersion]| {
            let erased = removals.iter().filter(|removal| removal.is_erased && removal.live_since.is_none());
            self.clear_details(&erased.map(|removal| removal.uuid).collect::<Vec<_>>())?;
            if self.config.kind == MispSourceKind::Server {
                self.handle.wake();
            }
            Ok(())
        };
        self.follower.follow_removals(handle).await;
    }

    /// Corrects the server's copies as soon as a quarantine is ordered or lifted. Runs until the future is dropped.
    pub(super) async fn wake_on_quarantines(self: Arc<Self>) {
        let mut changes = self.events.access.subscribe_to_quarantines();
        while self.config.kind == MispSourceKind::Server && changes.changed().await.is_ok() {
            self.handle.wake();
        }
    }

    /// Visits the events whose stored sync details contain a value from a data subject request, and erases the
    /// details of those for which `visit` returns `true`.
    pub(crate) fn search_or_erase_subject_data(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        // Read from the store: a run locks the copy in memory.
        let state = SyncState::open(self.state_store.clone(), &self.config.id)?;
        let mut chosen = Vec::new();
        for (event, _) in state.entries().filter(|(_, entry)| needle.is_in_text(&entry.detail)) {
            let item = SubjectDataItem::new("status of connector", &self.config.name, Some(event));
            if visit(item)? {
                chosen.push(*event);
            }
        }
        self.clear_details(&chosen)
    }

    /// Returns this connector's server as a recipient, if the event was pushed to it.
    pub(crate) fn find_recipient_if_pushed(
        &self,
        event: &ObjectUuid,
    ) -> Result<Option<SubjectDataRecipient>, ServiceError> {
        let recipient = || SubjectDataRecipient { name: self.config.name.clone(), how: "pushed".to_owned() };
        Ok(self.load_pushed_entry(event)?.filter(|entry| entry.progress().was_pushed).map(|_| recipient()))
    }

    /// The sync entry, without details, of an event that the server may have received from this hub.
    pub(crate) fn load_pushed_entry(&self, event: &ObjectUuid) -> Result<Option<SyncEntry>, StoreError> {
        Ok(SyncState::load_entry(&self.state_store, event)?.filter(SyncEntry::may_have_reached_server))
    }

    fn clear_details(&self, events: &[ObjectUuid]) -> Result<(), ServiceError> {
        if events.is_empty() {
            return Ok(());
        }

        let mut guard = self.state.try_lock().map_err(|_| {
            ServiceError::retryable_error(format!("`{}` is synchronising", self.config.name))
                .with_hint("try again in a moment")
        })?;
        self.get_or_load_state(&mut guard)?.clear_details(events)?;

        let uuids: Vec<String> = events.iter().map(ObjectUuid::hyphenated).collect();
        for event in self.last_report.lock().iter_mut().flat_map(|run| &mut run.events) {
            if uuids.contains(&event.uuid) {
                event.detail.clear();
            }
        }

        drop(guard);
        Ok(self.storage.expunge_deleted_and_replaced()?)
    }
}
