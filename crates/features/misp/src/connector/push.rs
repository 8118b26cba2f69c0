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
use super::update::{DeletionMode, complete, save_after};
use super::verify::MissingOnServer;
use super::{
    ConnectorError, MispConnector, MispSourceKind, Result, SyncEntry, SyncOutcome, SyncState, context, reason,
    retraction, sightings,
};
use crate::reader::{EventFingerprint, EventReader};

const OFFERED_MAX: usize = 1_000;

/// Runs one push. Without `pushes`, only events that were pushed before are updated or retracted.
pub(super) async fn run(connector: &MispConnector, state: &mut SyncState, pushes: bool, retries: bool) -> Result<()> {
    if connector.config.kind == MispSourceKind::Feed {
        return Err(ConnectorError::NoServer);
    }
    if !pushes && !state.entries().any(|(_, entry)| entry.may_be_stored()) {
        return Ok(());
    }
    let survey = PushCandidates::take(connector, state, pushes).await?;
    // Save the backlog first, so that anything that fails or is deferred in this round is retried in the next.
    state.backlog = survey.backlog(|event, fingerprint| match state.get(event) {
        Some(entry) if pushes || entry.marks().was_pushed => !is_settled(entry, fingerprint),
        _ => pushes,
    });
    let PushCandidates { shown, hidden, .. } = survey;
    let closed = retraction::closed(connector, state, hidden).await?;
    let (updates, mut offers) = due(connector, state, &shown, retries);
    offers.retain(|_| pushes);
    let lacks_context =
        |(event, fingerprint)| state.get(event).is_some_and(|entry| context::is_due(entry, fingerprint));
    let is_told = !pushes || !(sightings::news(state, &shown).next().is_some() || shown.iter().any(lacks_context));
    if closed.is_empty() && updates.is_empty() && offers.is_empty() && is_told {
        // Nothing has changed, so the server is not contacted.
        return Ok(());
    }
    let server = MispServerClient::connect(&connector.config)?;
    let version = server.version().await?;
    if !version.takes_others {
        // Without the sync permission, the server would record the sync user's organisation as each event's creator.
        return Err(ConnectorError::NoSync);
    }
    let mut stages = StageErrors::default();
    stages.record(retraction::run(connector, &server, state, closed).await)?;
    stages.record(push_all(connector, &server, state, updates, &mut FailureCounter::default()).await)?;
    stages.record(offer(connector, &server, state, &offers).await)?;
    if pushes && version.takes_sightings {
        stages.record(sightings::push(connector, &server, state, &shown).await)?;
    }
    if pushes {
        stages.record(context::push(connector, (&server, &version), state, &shown).await)?;
    }
    stages.finish()
}

async fn offer(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    offers: &[VisibleEvent],
) -> Result<()> {
    let mut failures = FailureCounter::default();
    for offered in offers.chunks(OFFERED_MAX) {
        let names: Vec<(ObjectUuid, u64)> =
            offered.iter().map(|(event, fingerprint)| (*event, in_seconds(fingerprint.version))).collect();
        let wanted = server.wanted(&names).await?;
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

/// Whether the server may lack the current version of an event that it was offered.
fn is_outdated(entry: &SyncEntry, fingerprint: &EventFingerprint, retries: bool) -> bool {
    entry.version < fingerprint.version
        || matches!(entry.outcome, SyncOutcome::Failed | SyncOutcome::StillThere | SyncOutcome::Retracted)
        || (retries && entry.outcome == SyncOutcome::Incomplete)
        || (matches!(entry.outcome, SyncOutcome::Pushed | SyncOutcome::Declined) && !entry.marks().is_verified)
}

/// Whether a visible event needs no further work until it changes.
fn is_settled(entry: &SyncEntry, fingerprint: &EventFingerprint) -> bool {
    let marks = entry.marks();
    let is_due = is_outdated(entry, fingerprint, true) || (marks.was_pushed && marks.view != fingerprint.view);
    (entry.outcome.is_from_server() || !is_due)
        && [0, marks.told].contains(&fingerprint.sightings)
        && !context::is_due(entry, fingerprint)
}

/// Events whose copy on the server has to be checked, and events that it may lack. The server's own events are never pushed.
fn due(
    connector: &MispConnector,
    state: &SyncState,
    shown: &BTreeMap<ObjectUuid, EventFingerprint>,
    retries: bool,
) -> (Vec<VisibleEvent>, Vec<VisibleEvent>) {
    let may_retract = retraction::retractions_allowed(connector);
    let mut updates = Vec::new();
    let mut offers = Vec::new();
    for (event, fingerprint) in shown {
        let Some(entry) = state.get(event) else {
            offers.push((*event, *fingerprint));
            continue;
        };
        if entry.outcome.is_from_server() {
            continue;
        }
        let marks = entry.marks();
        let is_to_do = is_outdated(entry, fingerprint, retries);
        match marks.was_pushed {
            true if is_to_do || (may_retract && marks.view != fingerprint.view) => updates.push((*event, *fingerprint)),
            false if is_to_do => offers.push((*event, *fingerprint)),
            _ => {}
        }
    }
    let failures = |(event, _): &VisibleEvent| state.get(event).map_or(0, |entry| entry.marks().missed);
    updates.sort_by_key(failures);
    offers.sort_by_key(failures);
    (updates, offers)
}

async fn push_all(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    events: Vec<VisibleEvent>,
    failures: &mut FailureCounter,
) -> Result<()> {
    for (event, fingerprint) in events {
        let before = state.get(&event).cloned();
        let mut marks = SyncProgress { was_pushed: true, ..before.as_ref().map(SyncEntry::marks).unwrap_or_default() };
        let was_pushed = before.as_ref().is_some_and(|before| before.marks().was_pushed);
        let failure = |detail: &str| SyncEntry::new(fingerprint.version, SyncOutcome::Failed, detail);
        if !was_pushed {
            // Record the push first, so that a crash cannot leave an untracked copy on the server.
            let begun = failure("the hub stopped while pushing this event");
            if state.record(vec![(event, SyncEntry { marks: Some(marks), ..begun })])? > 0 {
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
        match push_event(connector, server, state, event, fingerprint, before.as_ref(), &mut marks).await {
            Ok(Some(entry)) => {
                let was_pushed = was_pushed || entry.outcome != SyncOutcome::Declined;
                let marks = SyncProgress { view: fingerprint.view, was_pushed, missed: 0, is_verified: true, ..marks };
                state.record(vec![(event, SyncEntry { marks: Some(marks), ..entry })])?;
                failures.record_success();
            }
            // Withdrawn or restricted meanwhile; the next run handles it.
            Ok(None) => {
                let hidden = failure("the event is no longer visible to this connector");
                state.record(vec![(event, SyncEntry { marks: Some(marks), ..hidden })])?;
            }
            Err(error) => {
                let failed = match before {
                    // Keep `StillThere` until the server confirms the removal.
                    Some(before) if before.outcome == SyncOutcome::StillThere => {
                        SyncEntry { detail: reason(&error), ..before }
                    }
                    Some(before) if before.version == fingerprint.version => {
                        before.failed(SyncOutcome::Failed, reason(&error))
                    }
                    _ => failure("").failed(SyncOutcome::Failed, reason(&error)),
                };
                state.record(vec![(event, SyncEntry { marks: Some(marks.missed_again()), ..failed })])?;
                failures.record_failure(error)?;
            }
        }
    }
    Ok(())
}

/// Pushes one event, and deletes elements that the server is no longer allowed to have. Returns `None` if there is nothing to push.
/// After an error, the next run retries.
async fn push_event(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    event: ObjectUuid,
    fingerprint: EventFingerprint,
    before: Option<&SyncEntry>,
    marks: &mut SyncProgress,
) -> Result<Option<SyncEntry>> {
    let entry = |outcome, detail: String| Ok(Some(SyncEntry::new(fingerprint.version, outcome, detail)));
    let mut left = 0;
    for deletion in [DeletionMode::Emptied, DeletionMode::Bare] {
        let Some(remote) = server.copy(&event).await? else {
            let stored = [SyncOutcome::Pushed, SyncOutcome::Incomplete, SyncOutcome::StillThere];
            let was_there = |before: &SyncEntry| stored.contains(&before.outcome) && marks.is_verified;
            if before.is_some_and(|before| was_there(before) && before.version == fingerprint.version) {
                // Only a new version is pushed again.
                return entry(SyncOutcome::Declined, "it was deleted on the server".to_owned());
            }
            let read = connector
                .read(move |reader| Ok(text(reader, event)?.map(|text| (RemoteCopy::read("events/add", &text), text))));
            let Some((pushed, text)) = read.await? else { return Ok(None) };
            let pushed = pushed?;
            // Recorded first: the server may store it even if the response is lost.
            marks.was_added = true;
            state.mark_events(vec![(event, *marks)])?;
            if let Some(reason) = server.refusal(server.add(text).await).await? {
                // MISP also answers with an error if it fails after it has stored the event.
                marks.was_added = server.has(&event).await?;
                let outcome = if marks.was_added { SyncOutcome::Incomplete } else { SyncOutcome::Declined };
                return entry(outcome, reason);
            }
            return Ok(Some(verified(fingerprint.version, &pushed, server.copy(&event).await?.as_ref())));
        };
        let Some(mut document) = connector.read(move |reader| document(reader, event)).await? else { return Ok(None) };
        let known = connector.read(move |reader| reader.known_elements(&event)).await?;
        let Some(fields) = document.get_mut("Event").and_then(Value::as_object_mut) else { return Ok(None) };
        let is_stored = MissingOnServer::of(&RemoteCopy::of_pushed(fields)?, &remote).detail().is_none();
        let update = complete(fields, &remote, &known, deletion);
        let is_settled = is_stored && !update.differs;
        let is_to_wait =
            before.is_some_and(|before| before.version == fingerprint.version && retraction::is_to_wait(before));
        if is_settled && update.removed.is_empty() {
            return entry(SyncOutcome::Pushed, String::new());
        }
        if is_settled || (is_to_wait && !update.removed.is_empty()) {
            // Pushing it again would change nothing.
            left = remote.count_living(&|element| update.removed.contains(element));
            break;
        }
        if let Some(left) =
            retraction::remove_proposals(server, &event, &remote, &|it| update.removed.contains(it)).await?
        {
            save_after(fields, left.saved);
        }
        let pushed = RemoteCopy::of_pushed(fields)?;
        drop(remote);
        match server.refusal(server.edit(&event, &document).await).await? {
            Some(reason) if update.removed.is_empty() => return entry(SyncOutcome::Declined, reason),
            Some(reason) => return Ok(Some(retraction::refused(fingerprint.version, &reason))),
            None => drop(document),
        }
        let remote = server.copy(&event).await?;
        left = remote.as_ref().map_or(0, |remote| remote.count_living(&|element| update.removed.contains(element)));
        if left == 0 {
            return Ok(Some(verified(fingerprint.version, &pushed, remote.as_ref())));
        }
    }
    let before = before.cloned().unwrap_or_else(|| SyncEntry::new(fingerprint.version, SyncOutcome::StillThere, ""));
    Ok(Some(retraction::still_there(&before, fingerprint.version, left)))
}

/// The outcome of an accepted push, determined by reading back the server's copy.
fn verified(version: u64, pushed: &RemoteCopy, remote: Option<&RemoteCopy>) -> SyncEntry {
    let absent = || Some("the server accepted the event, but does not have it: see the server's audit log".to_owned());
    match remote.map_or_else(absent, |remote| MissingOnServer::of(pushed, remote).detail()) {
        Some(detail) => SyncEntry::new(version, SyncOutcome::Incomplete, detail),
        None => SyncEntry::new(version, SyncOutcome::Pushed, ""),
    }
}

/// The parts of an event that the server is allowed to have, for comparison with its copy.
fn document(reader: &EventReader<'_>, event: ObjectUuid) -> Result<Option<Value>, StoreError> {
    let whole = reader.for_push(&event)?.and_then(|event| event.whole());
    Ok(whole.map(|event| for_server(event).into_document()))
}

/// Like `document`, but serialised portion by portion.
fn text(reader: &EventReader<'_>, event: ObjectUuid) -> Result<Option<Vec<u8>>, StoreError> {
    // The text stays compressed until the decoded event is dropped.
    let text = reader.for_push(&event)?.and_then(|event| {
        let mut text = EventText::default();
        let mut document = DocumentWriter::new(&mut text).ok()?;
        for portion in event.portions() {
            document.add(for_server(portion.ok()?.into_owned())).ok()?;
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
        if self.0.written() + bytes.len() > OBJECT_BYTES_MAX as usize {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Converts an event to the form in which a pulling server would store it.
fn for_server(mut event: ServedEvent) -> ServedEvent {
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
