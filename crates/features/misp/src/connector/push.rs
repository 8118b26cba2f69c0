//! Push: sends the server what policy lets this hub's own organisation see. Retractions go first.

use std::collections::BTreeMap;
use std::io::{self, Write};

use cresset_hub::compressed::CompressedBuffer;
use cresset_interop::misp::server::{DocumentWriter, Fields, ServedEvent, in_seconds, lower_distribution};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_provenance::StoreError;
use serde_json::Value;

use super::backlog::PushCandidates;
use super::failures::{FailureCounter, StageErrors};
use super::remote_copy::RemoteCopy;
use super::server::MispServerClient;
use super::sync_state::SyncProgress;
use super::update::{DeletionMode, add_retractions, raise_timestamp_above};
use super::verify::MissingOnServer;
use super::{
    ConnectorError, MispConnector, MispSourceKind, Result, SyncDirection, SyncEntry, SyncOutcome, SyncState, context,
    error_message, retraction, sightings,
};
use crate::reader::{EventFingerprint, EventReader};

const OFFERED_MAX: usize = 1_000;

/// Runs one push: retractions first, then updates, new events, sightings and annotations.
///
/// With [`SyncDirection::Update`], only events that were pushed before are updated or retracted. `retries` also
/// resends events that the server stored incompletely.
pub(super) async fn run(
    connector: &MispConnector,
    state: &mut SyncState,
    direction: SyncDirection,
    retries: bool,
) -> Result<()> {
    let is_full_push = direction == SyncDirection::Push;
    if connector.config.kind == MispSourceKind::Feed {
        return Err(ConnectorError::NoServer);
    }
    if !is_full_push && !state.entries().any(|(_, entry)| entry.may_be_stored()) {
        return Ok(());
    }

    let candidates = PushCandidates::collect(connector, state, is_full_push).await?;
    // Save the backlog first, so that anything that fails or is deferred in this round is retried in the next.
    state.backlog = candidates.build_backlog(|event, fingerprint| match state.get(event) {
        Some(entry) if is_full_push || entry.progress().was_pushed => !is_up_to_date(entry, fingerprint),
        _ => is_full_push,
    });

    let PushCandidates { visible, hidden, .. } = candidates;
    let retractions = retraction::select_and_record(connector, state, hidden).await?;
    let DueEvents { updates, mut offers } = select_due_events(connector, state, &visible, retries);
    if !is_full_push {
        offers.clear();
    }
    let has_extras = is_full_push && has_sightings_or_context_to_push(state, &visible);
    if retractions.is_empty() && updates.is_empty() && offers.is_empty() && !has_extras {
        // Nothing has changed, so the server is not contacted.
        return Ok(());
    }

    let server = MispServerClient::connect(&connector.config)?;
    let capabilities = server.fetch_capabilities().await?;
    if !capabilities.can_sync {
        // Without the sync permission, the server would record the sync user's organisation as each event's creator.
        return Err(ConnectorError::NoSync);
    }

    // A stage that fails does not keep the later ones from running.
    let mut stages = StageErrors::default();
    stages.record(retraction::run(connector, &server, state, retractions).await)?;
    stages.record(push_all(connector, &server, state, updates, &mut FailureCounter::default()).await)?;
    stages.record(offer_events(connector, &server, state, &offers).await)?;
    if is_full_push && capabilities.can_push_sightings {
        stages.record(sightings::push(connector, &server, state, &visible).await)?;
    }
    if is_full_push {
        stages.record(context::push(connector, &server, &capabilities, state, &visible).await)?;
    }
    stages.finish()
}

fn has_sightings_or_context_to_push(state: &SyncState, visible: &BTreeMap<ObjectUuid, EventFingerprint>) -> bool {
    let lacks_context =
        |(event, fingerprint)| state.get(event).is_some_and(|entry| context::is_due(entry, fingerprint));
    sightings::events_with_new_sightings(state, visible).next().is_some() || visible.iter().any(lacks_context)
}

/// Offers events to the server in batches, and pushes those that it asks for.
async fn offer_events(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    offers: &[VisibleEvent],
) -> Result<()> {
    let mut failures = FailureCounter::default();
    for offered in offers.chunks(OFFERED_MAX) {
        let names: Vec<(ObjectUuid, u64)> =
            offered.iter().map(|(event, fingerprint)| (*event, in_seconds(fingerprint.version))).collect();
        let wanted = server.query_wanted_events(&names).await?;
        let (wanted, known): (Vec<_>, Vec<_>) = offered.iter().copied().partition(|(event, _)| wanted.contains(event));

        let known = known
            .into_iter()
            .map(|(event, fingerprint)| (event, SyncEntry::new(fingerprint.version, SyncOutcome::Known, "")));
        state.record(known.collect())?;
        push_all(connector, server, state, wanted, &mut failures).await?;
    }
    Ok(())
}

type VisibleEvent = (ObjectUuid, EventFingerprint);

struct DueEvents {
    /// Pushed before: the server's copy has to be checked.
    updates: Vec<VisibleEvent>,
    /// Not pushed yet: the server may lack them.
    offers: Vec<VisibleEvent>,
}

/// Whether the server may lack the current version of an event that it was offered.
fn is_outdated(entry: &SyncEntry, fingerprint: &EventFingerprint, retries: bool) -> bool {
    entry.version < fingerprint.version
        || matches!(entry.outcome, SyncOutcome::Failed | SyncOutcome::StillThere | SyncOutcome::Retracted)
        || (retries && entry.outcome == SyncOutcome::Incomplete)
        || (matches!(entry.outcome, SyncOutcome::Pushed | SyncOutcome::Declined) && !entry.progress().is_verified)
}

/// Whether a visible event needs no further work until it changes.
fn is_up_to_date(entry: &SyncEntry, fingerprint: &EventFingerprint) -> bool {
    let marks = entry.progress();
    let is_due = is_outdated(entry, fingerprint, true) || (marks.was_pushed && marks.view != fingerprint.view);
    (entry.outcome.is_from_server() || !is_due)
        && [0, marks.pushed_sightings_digest].contains(&fingerprint.sightings)
        && !context::is_due(entry, fingerprint)
}

/// Events whose copy on the server has to be checked, and events that it may lack. The server's own events are never pushed.
fn select_due_events(
    connector: &MispConnector,
    state: &SyncState,
    visible: &BTreeMap<ObjectUuid, EventFingerprint>,
    retries: bool,
) -> DueEvents {
    let may_retract = retraction::retractions_allowed(connector);
    let mut updates = Vec::new();
    let mut offers = Vec::new();

    for (event, fingerprint) in visible {
        let Some(entry) = state.get(event) else {
            offers.push((*event, *fingerprint));
            continue;
        };
        if entry.outcome.is_from_server() {
            continue;
        }

        let progress = entry.progress();
        let needs_push = is_outdated(entry, fingerprint, retries);
        if progress.was_pushed {
            // Policy can change what the server may see of an event, without a new version.
            let has_view_changed = progress.view != fingerprint.view;
            if needs_push || (may_retract && has_view_changed) {
                updates.push((*event, *fingerprint));
            }
        } else if needs_push {
            offers.push((*event, *fingerprint));
        }
    }

    // Repeated failures end a stage, so events that keep failing go last.
    let failures = |(event, _): &VisibleEvent| state.get(event).map_or(0, |entry| entry.progress().failed_updates);
    updates.sort_by_key(failures);
    offers.sort_by_key(failures);
    DueEvents { updates, offers }
}

/// Pushes each event and records its outcome. Stops after repeated failures.
async fn push_all(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    events: Vec<VisibleEvent>,
    failures: &mut FailureCounter,
) -> Result<()> {
    for (event, fingerprint) in events {
        let version = fingerprint.version;
        let previous = state.get(&event).cloned();
        let mut progress = previous.as_ref().map(SyncEntry::progress).unwrap_or_default();
        let was_pushed = progress.was_pushed;
        progress.was_pushed = true;

        // Record a first push before it begins, so that a crash cannot leave an untracked copy on the server.
        if !was_pushed {
            let begun = SyncEntry::new(version, SyncOutcome::Failed, "the hub stopped while pushing this event");
            let left_out = state.record(vec![(event, SyncEntry { marks: Some(progress), ..begun })])?;
            if left_out > 0 {
                let server = &connector.config.name;
                let event = event.hyphenated();
                tracing::warn!(
                    server,
                    event,
                    "event not pushed: the sync state is full, so it could not be retracted later"
                );
                continue;
            }
        }

        let push = EventPush { connector, server, event, version, previous: previous.as_ref() };
        match push.run(state, &mut progress).await {
            Ok(Some(entry)) => {
                progress.was_pushed = was_pushed || entry.outcome != SyncOutcome::Declined;
                progress.view = fingerprint.view;
                progress.failed_updates = 0;
                progress.is_verified = true;
                state.record(vec![(event, SyncEntry { marks: Some(progress), ..entry })])?;
                failures.record_success();
            }
            // Withdrawn or restricted meanwhile; the next run handles it.
            Ok(None) => {
                let hidden =
                    SyncEntry::new(version, SyncOutcome::Failed, "the event is no longer visible to this connector");
                state.record(vec![(event, SyncEntry { marks: Some(progress), ..hidden })])?;
            }
            Err(error) => {
                let failed = failed_push_entry(previous, version, &error);
                state.record(vec![(event, SyncEntry { marks: Some(progress.with_failed_update()), ..failed })])?;
                failures.record_failure(error)?;
            }
        }
    }

    Ok(())
}

/// The entry for a push that has failed. The count of failures starts again with each version.
fn failed_push_entry(previous: Option<SyncEntry>, version: u64, error: &ConnectorError) -> SyncEntry {
    let detail = error_message(error);
    match previous {
        // Keep `StillThere` until the server confirms the removal.
        Some(previous) if previous.outcome == SyncOutcome::StillThere => SyncEntry { detail, ..previous },
        Some(previous) if previous.version == version => previous.into_failed(SyncOutcome::Failed, detail),
        _ => SyncEntry::new(version, SyncOutcome::Failed, "").into_failed(SyncOutcome::Failed, detail),
    }
}

/// The push of one version of one event.
struct EventPush<'a> {
    connector: &'a MispConnector,
    server: &'a MispServerClient,
    event: ObjectUuid,
    version: u64,
    /// The event's sync state before this push.
    previous: Option<&'a SyncEntry>,
}

/// The result of one attempt to update the server's copy. `remaining` counts elements that it must not keep.
enum UpdateAttempt {
    Finished(SyncEntry),
    /// The server may no longer see the event.
    Hidden,
    /// Nothing was sent, because it would change nothing.
    Skipped {
        remaining: usize,
    },
    /// The server accepted the update, but did not apply all deletions.
    DeletionsIgnored {
        remaining: usize,
    },
}

impl EventPush<'_> {
    /// Pushes the event, and deletes elements that the server is no longer allowed to have. Returns `None` if there
    /// is nothing to push. After an error, the next run retries.
    async fn run(&self, state: &mut SyncState, progress: &mut SyncProgress) -> Result<Option<SyncEntry>> {
        let mut undeleted = 0;

        // Some MISP versions ignore a deletion that also empties the element, so fall back to a bare one.
        for deletion in [DeletionMode::Emptied, DeletionMode::Bare] {
            let Some(remote) = self.server.fetch_remote_copy(&self.event).await? else {
                return self.add_to_server(state, progress).await;
            };

            match self.update_on_server(remote, deletion).await? {
                UpdateAttempt::Finished(entry) => return Ok(Some(entry)),
                UpdateAttempt::Hidden => return Ok(None),
                UpdateAttempt::DeletionsIgnored { remaining } => undeleted = remaining,
                UpdateAttempt::Skipped { remaining } => {
                    undeleted = remaining;
                    break;
                }
            }
        }

        let first_attempt = SyncEntry::new(self.version, SyncOutcome::StillThere, "");
        Ok(Some(retraction::ignored_deletion_entry(self.previous.unwrap_or(&first_attempt), self.version, undeleted)))
    }

    /// Creates the event on a server that does not have it. Returns `None` if there is nothing to push.
    async fn add_to_server(&self, state: &mut SyncState, progress: &mut SyncProgress) -> Result<Option<SyncEntry>> {
        let Self { connector, server, event, version, previous } = *self;

        // Respect a deletion on the server: only a new version is pushed again.
        if let Some(previous) = previous
            && matches!(previous.outcome, SyncOutcome::Pushed | SyncOutcome::Incomplete | SyncOutcome::StillThere)
            && progress.is_verified
            && previous.version == version
        {
            return Ok(Some(SyncEntry::new(version, SyncOutcome::Declined, "it was deleted on the server")));
        }

        let serialised = connector.read(move |reader| {
            let Some(body) = serialise_event(reader, event)? else { return Ok(None) };
            Ok(Some((RemoteCopy::read("events/add", &body), body)))
        });
        let Some((expected, body)) = serialised.await? else { return Ok(None) };
        let expected = expected?;

        // Recorded first: the server may store it even if the response is lost.
        progress.was_added = true;
        state.record_progress(vec![(event, *progress)])?;
        if let Some(reason) = server.check_for_refusal(server.add_event(body).await).await? {
            // MISP also answers with an error if it fails after it has stored the event.
            progress.was_added = server.has_event(&event).await?;
            let outcome = if progress.was_added { SyncOutcome::Incomplete } else { SyncOutcome::Declined };
            return Ok(Some(SyncEntry::new(version, outcome, reason)));
        }

        let stored = server.fetch_remote_copy(&event).await?;
        Ok(Some(verify_push(version, &expected, stored.as_ref())))
    }

    /// Brings `remote`, the server's copy, in line with what the server may see now.
    async fn update_on_server(&self, remote: RemoteCopy, deletion: DeletionMode) -> Result<UpdateAttempt> {
        let Self { connector, server, event, version, previous } = *self;
        let Some(mut body) = connector.read(move |reader| load_document(reader, event)).await? else {
            return Ok(UpdateAttempt::Hidden);
        };
        let known = connector.read(move |reader| reader.known_elements(&event)).await?;
        let Some(fields) = body.get_mut("Event").and_then(Value::as_object_mut) else {
            return Ok(UpdateAttempt::Hidden);
        };

        let is_stored =
            MissingOnServer::from_comparison(&RemoteCopy::from_outgoing_event(fields)?, &remote).describe().is_none();
        let update = add_retractions(fields, &remote, &known, deletion);
        let is_current = is_stored && !update.differs;
        let has_removals = !update.removed.is_empty();
        let is_removed = |element: &ObjectUuid| update.removed.contains(element);

        // Each push alerts the server's users, so send none that would change nothing.
        if is_current && !has_removals {
            return Ok(UpdateAttempt::Finished(SyncEntry::new(version, SyncOutcome::Pushed, "")));
        }
        let is_backing_off =
            previous.is_some_and(|entry| entry.version == version && retraction::is_backing_off(entry));
        if is_current || (is_backing_off && has_removals) {
            return Ok(UpdateAttempt::Skipped { remaining: remote.count_undeleted(&is_removed) });
        }

        // Proposals would keep a removed value. Deleting them changes the server's copy, and ours must be newer.
        if let Some(changed) = retraction::remove_proposals(server, &event, &remote, &is_removed).await? {
            raise_timestamp_above(fields, changed.saved);
        }
        let expected = RemoteCopy::from_outgoing_event(fields)?;
        drop(remote);

        if let Some(reason) = server.check_for_refusal(server.edit_event(&event, &body).await).await? {
            let entry = if has_removals {
                retraction::refused_deletion_entry(version, &reason)
            } else {
                SyncEntry::new(version, SyncOutcome::Declined, reason)
            };
            return Ok(UpdateAttempt::Finished(entry));
        }
        drop(body);

        // MISP reports success even if it ignores a part of the update, so read the event back.
        let stored = server.fetch_remote_copy(&event).await?;
        let remaining = stored.as_ref().map_or(0, |stored| stored.count_undeleted(&is_removed));
        if remaining > 0 {
            return Ok(UpdateAttempt::DeletionsIgnored { remaining });
        }
        Ok(UpdateAttempt::Finished(verify_push(version, &expected, stored.as_ref())))
    }
}

/// The outcome of an accepted push, determined by reading back the server's copy.
fn verify_push(version: u64, pushed: &RemoteCopy, remote: Option<&RemoteCopy>) -> SyncEntry {
    let absent = || Some("the server accepted the event, but does not have it: see the server's audit log".to_owned());
    match remote.map_or_else(absent, |remote| MissingOnServer::from_comparison(pushed, remote).describe()) {
        Some(detail) => SyncEntry::new(version, SyncOutcome::Incomplete, detail),
        None => SyncEntry::new(version, SyncOutcome::Pushed, ""),
    }
}

/// The parts of an event that the server is allowed to have, for comparison with its copy.
fn load_document(reader: &EventReader<'_>, event: ObjectUuid) -> Result<Option<Value>, StoreError> {
    let whole = reader.open_for_push(&event)?.and_then(|event| event.join_portions());
    Ok(whole.map(|event| into_server_form(event).into_document()))
}

/// Serialises the parts of an event that the server is allowed to have, portion by portion.
fn serialise_event(reader: &EventReader<'_>, event: ObjectUuid) -> Result<Option<Vec<u8>>, StoreError> {
    // The text stays compressed until the decoded event is dropped.
    let text = reader.open_for_push(&event)?.and_then(|event| {
        let mut text = EventText::default();
        let mut document = DocumentWriter::new(&mut text).ok()?;
        for portion in event.portions() {
            document.add(into_server_form(portion.ok()?.into_owned())).ok()?;
        }
        document.finish(&Fields::new()).ok()?;
        Some(text)
    });
    Ok(text.map(|text| text.0.into_bytes()))
}

/// The JSON of an event, up to the size limit of an object.
#[derive(Default)]
struct EventText(CompressedBuffer);

impl Write for EventText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.uncompressed_len() + bytes.len() > OBJECT_BYTES_MAX as usize {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Converts an event to the form in which a pulling server would store it.
fn into_server_form(mut event: ServedEvent) -> ServedEvent {
    event.prepare_for_server();
    lower_distribution(event.fields_mut());
    // MISP accepts updates from another server for locked events only.
    event.fields_mut().insert("locked".into(), true.into());
    event
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_an_event_stops_at_the_size_limit() {
        let mut text = EventText::default();
        text.write_all(b"{").unwrap();
        let error = text.write_all(&vec![0; OBJECT_BYTES_MAX as usize]).unwrap_err();
        assert_eq!((error.kind(), text.0.to_bytes()), (io::ErrorKind::FileTooLarge, b"{".to_vec()));
    }
}
