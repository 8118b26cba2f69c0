//! Pushes single events to a MISP server, and verifies each by reading it back.
//!
//! MISP responds with 200 even when it drops elements that fail its validation, and tags that the hub's user may not
//! create.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::{self, Write};

use cresset_hub::compressed::CompressedBuffer;
use cresset_interop::misp::served::{DELETABLE, Fields, ServedEvent};
use cresset_misp_events::{DocumentWriter, ForServer, lower_distribution};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_provenance::StoreError;
use serde_json::Value;

use super::error::FailureCounter;
use super::remote_copy::RemoteCopy;
use super::server::{MispServerClient, sanitise_remote_text};
use super::sync_state::SyncProgress;
use super::update::{DeletionMode, raise_timestamp_above, reconcile_with_remote_copy};
use super::{ConnectorError, MispConnector, Result, SyncEntry, SyncOutcome, SyncState, error_message, retraction};
use crate::reader::{EventFingerprint, EventReader};

pub(super) type VisibleEvent = (ObjectUuid, EventFingerprint);

/// Pushes each event and records its outcome. Stops after repeated failures.
pub(super) async fn push_events_and_record_outcomes(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    events: Vec<VisibleEvent>,
    failures: &mut FailureCounter,
) -> Result<()> {
    for (event, fingerprint) in events {
        let previous = state.get(&event).cloned();
        let push = EventPush { connector, server, event, version: fingerprint.version, previous: previous.as_ref() };
        if push.previous_progress().was_pushed || push.record_first_attempt(state)? {
            push.push_and_record_outcome(state, fingerprint.view, failures).await?;
        }
    }

    Ok(())
}

/// The entry for a push that has failed. The count of failures starts again with each version.
fn build_failed_push_entry(previous: Option<SyncEntry>, version: u64, error: &ConnectorError) -> SyncEntry {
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
    /// Returns the progress that was recorded before this push.
    fn previous_progress(&self) -> SyncProgress {
        self.previous.map_or_default(SyncEntry::progress)
    }

    /// Records a first push before it begins, so that a crash cannot leave an untracked copy on the server. Returns
    /// `false` if the state is full.
    fn record_first_attempt(&self, state: &mut SyncState) -> Result<bool> {
        let progress = SyncProgress { was_pushed: true, ..self.previous_progress() };
        let begun = SyncEntry::new(self.version, SyncOutcome::Failed, "the hub stopped while pushing this event");
        let left_out = self.record_entry(state, begun, progress)?;
        if left_out > 0 {
            let server = &self.connector.config.name;
            let event = self.event.hyphenated();
            tracing::warn!(
                server,
                event,
                "event not pushed: the sync state is full, so it could not be retracted later"
            );
        }
        Ok(left_out == 0)
    }

    /// Pushes the event to the MISP server, and records the outcome in `state`, from which the next run decides
    /// whether to push again. `view` is a digest of what the server may see of the event, kept to notice later
    /// changes. An error is counted in `failures`, which decides whether the run goes on.
    async fn push_and_record_outcome(
        &self,
        state: &mut SyncState,
        view: u64,
        failures: &mut FailureCounter,
    ) -> Result<()> {
        // Assume that the event arrives: the server may store it even if we never get the response.
        let before = self.previous_progress();
        let mut progress = SyncProgress { was_pushed: true, ..before };

        let pushed = self.push_and_retract_elements(state, &mut progress).await;
        let (entry, progress) = match &pushed {
            // The server has answered. If it declined a first push, there is nothing to retract later.
            Ok(Some(entry)) => {
                let was_pushed = before.was_pushed || entry.outcome != SyncOutcome::Declined;
                (entry.clone(), SyncProgress { was_pushed, view, failed_updates: 0, is_verified: true, ..progress })
            }
            // Withdrawn or restricted meanwhile; the next run handles it.
            Ok(None) => {
                let entry = SyncEntry::new(
                    self.version,
                    SyncOutcome::Failed,
                    "the event is no longer visible to this connector",
                );
                return self.record_entry(state, entry, progress).map(drop);
            }
            Err(error) => {
                (build_failed_push_entry(self.previous.cloned(), self.version, error), progress.with_failed_update())
            }
        };
        // Record the outcome first, so that it is kept even if the run ends here.
        self.record_entry(state, entry, progress)?;
        failures.record(pushed).map(drop)
    }

    /// Stores the event's entry with `progress`. Returns the number of entries that did not fit.
    fn record_entry(&self, state: &mut SyncState, entry: SyncEntry, progress: SyncProgress) -> Result<usize> {
        Ok(state.record_outcomes(vec![(self.event, SyncEntry { marks: Some(progress), ..entry })])?)
    }

    /// Returns whether an earlier push left this very version on the server.
    fn was_version_stored(&self) -> bool {
        let Some(previous) = self.previous else { return false };
        previous.version == self.version
            && matches!(previous.outcome, SyncOutcome::Pushed | SyncOutcome::Incomplete | SyncOutcome::StillThere)
    }

    /// Makes a MISP server's copy of the event match what it may have now: adds or updates the event, and deletes
    /// (retracts) elements that are no longer allowed there, such as an attribute that became confidential. Returns
    /// the outcome to record, or `None` if there is nothing to push. After an error, the next run retries.
    async fn push_and_retract_elements(
        &self,
        state: &mut SyncState,
        progress: &mut SyncProgress,
    ) -> Result<Option<SyncEntry>> {
        let mut undeleted = 0;

        // First try to blank each element as well as flag it deleted. Some MISP versions ignore that, so fall back
        // to the bare flag.
        for deletion in [DeletionMode::Emptied, DeletionMode::Bare] {
            let Some(remote) = self.server.fetch_remote_copy(&self.event).await? else {
                return self.add_to_server(state, progress).await;
            };

            match self.update_on_server(remote, deletion).await? {
                UpdateAttempt::Finished(entry) => return Ok(Some(entry)),

                // The server may no longer see the event at all.
                UpdateAttempt::Hidden => return Ok(None),

                // Go on to the next way of deleting.
                UpdateAttempt::DeletionsIgnored { remaining } => undeleted = remaining,

                // Nothing was sent, because it would change nothing. Do not try again now.
                UpdateAttempt::Skipped { remaining } => {
                    return Ok(Some(self.build_incomplete_deletion_entry(remaining)));
                }
            }
        }

        Ok(Some(self.build_incomplete_deletion_entry(undeleted)))
    }

    /// Builds the entry for a server that still has `undeleted` elements which it must not keep.
    fn build_incomplete_deletion_entry(&self, undeleted: usize) -> SyncEntry {
        let first_attempt = SyncEntry::new(self.version, SyncOutcome::StillThere, "");
        retraction::build_ignored_deletion_entry(self.previous.unwrap_or(&first_attempt), self.version, undeleted)
    }

    /// Creates the event on a MISP server that does not have it, and checks what arrived. Returns the outcome to
    /// record (pushed, incomplete or declined), or `None` if the server may no longer see the event. `progress` is
    /// updated to say whether this hub created the server's copy.
    async fn add_to_server(&self, state: &mut SyncState, progress: &mut SyncProgress) -> Result<Option<SyncEntry>> {
        let Self { connector, server, event, version, .. } = *self;

        // The server had this very version before, so somebody deleted it there. Respect that until there is a new
        // version.
        if progress.is_verified && self.was_version_stored() {
            return Ok(Some(SyncEntry::new(version, SyncOutcome::Declined, "it was deleted on the server")));
        }

        // Serialise the event, and note what the server should have afterwards.
        let serialised = connector.run_as_server_account(move |reader| {
            let Some(body) = serialise_and_record_for_push(reader, event)? else { return Ok(None) };
            Ok(Some((RemoteCopy::parse_view_response("events/add", &body), body)))
        });
        let Some((expected, body)) = serialised.await? else { return Ok(None) };
        let expected = expected?;

        // Save our intent before sending, because the server may store the event even if the response is lost.
        progress.was_added = true;
        state.record_progress(vec![(event, *progress)])?;
        if let Some(reason) = server.extract_permanent_refusal(server.add_event(body).await).await? {
            // MISP also answers with an error if it fails after it has stored the event.
            progress.was_added = server.has_event(&event).await?;
            let outcome = if progress.was_added { SyncOutcome::Incomplete } else { SyncOutcome::Declined };
            return Ok(Some(SyncEntry::new(version, outcome, reason)));
        }

        // Read the event back, because MISP may drop parts of it silently.
        let stored = server.fetch_remote_copy(&event).await?;
        Ok(Some(verify_push(version, &expected, stored.as_ref())))
    }

    /// Makes one attempt to bring `remote`, a MISP server's copy of the event, in line with what that server may
    /// see now. Sends new content, and deletes what we have since removed or restricted, in the way that `deletion`
    /// says. Elements that the server's own users added are kept.
    async fn update_on_server(&self, remote: RemoteCopy, deletion: DeletionMode) -> Result<UpdateAttempt> {
        let Self { connector, server, event, .. } = *self;

        // Load the event as the server may see it. `known` lists the elements of all our versions, to tell them
        // from the server's own.
        let Some(mut body) =
            connector.run_as_server_account(move |reader| load_and_record_for_push(reader, event)).await?
        else {
            return Ok(UpdateAttempt::Hidden);
        };
        let known = connector.run_as_server_account(move |reader| reader.collect_known_elements(&event)).await?;
        let Some(fields) = body.get_mut("Event").and_then(Value::as_object_mut) else {
            return Ok(UpdateAttempt::Hidden);
        };

        // Compare the two copies, and mark what the server must delete.
        let missing = MissingOnServer::from_comparison(&RemoteCopy::from_outgoing_event(fields)?, &remote);
        let update = reconcile_with_remote_copy(fields, &remote, &known, deletion);

        // Each push alerts the server's users, so send nothing that would change nothing.
        let is_current = missing.describe().is_none() && !update.differs;
        if let Some(outcome) = self.outcome_if_update_is_redundant(&remote, is_current, &update.removed) {
            return Ok(outcome);
        }

        // A proposed change to an attribute would keep its value on the server, so delete such attributes
        // separately. That advances the server's timestamp, and MISP accepts our update only if it is newer.
        let is_removed = |element: &ObjectUuid| update.removed.contains(element);
        if let Some(changed) =
            retraction::delete_attributes_with_proposals(server, &event, &remote, &is_removed).await?
        {
            raise_timestamp_above(fields, changed.saved);
        }

        // Note what the server should end up with, free its old copy, and send.
        let expected = RemoteCopy::from_outgoing_event(fields)?;
        drop(remote);
        self.send_and_verify_update(body, &expected, &update.removed).await
    }

    /// Returns the outcome if an update would change nothing. Each push alerts the server's users, so none is sent.
    fn outcome_if_update_is_redundant(
        &self,
        remote: &RemoteCopy,
        is_current: bool,
        removed: &BTreeSet<ObjectUuid>,
    ) -> Option<UpdateAttempt> {
        if removed.is_empty() {
            return is_current.then(|| UpdateAttempt::Finished(SyncEntry::new(self.version, SyncOutcome::Pushed, "")));
        }

        let is_backing_off = self
            .previous
            .is_some_and(|entry| entry.version == self.version && retraction::should_postpone_deletion_retry(entry));
        if !is_current && !is_backing_off {
            return None;
        }
        Some(UpdateAttempt::Skipped { remaining: remote.count_undeleted(&|element| removed.contains(element)) })
    }

    /// Sends the updated event in `body` to the MISP server, and checks the result. The server should afterwards
    /// have everything in `expected`, and none of the `removed` elements. Returns `DeletionsIgnored` if some of
    /// those survive, so that the caller can try another way of deleting them.
    async fn send_and_verify_update(
        &self,
        body: Value,
        expected: &RemoteCopy,
        removed: &BTreeSet<ObjectUuid>,
    ) -> Result<UpdateAttempt> {
        let Self { server, event, version, .. } = *self;
        if let Some(reason) = server.extract_permanent_refusal(server.edit_event(&event, &body).await).await? {
            // A refusal is more serious if it leaves data on the server that must be deleted.
            let entry = if removed.is_empty() {
                SyncEntry::new(version, SyncOutcome::Declined, reason)
            } else {
                retraction::build_refused_deletion_entry(version, &reason)
            };
            return Ok(UpdateAttempt::Finished(entry));
        }

        // Events can be huge, so free ours before downloading the server's.
        drop(body);

        // MISP reports success even if it ignores a part of the update, so read the event back.
        let stored = server.fetch_remote_copy(&event).await?;
        let remaining = stored.as_ref().map_or(0, |stored| stored.count_undeleted(&|uuid| removed.contains(uuid)));
        if remaining > 0 {
            return Ok(UpdateAttempt::DeletionsIgnored { remaining });
        }
        Ok(UpdateAttempt::Finished(verify_push(version, expected, stored.as_ref())))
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
fn load_and_record_for_push(reader: &EventReader<'_>, event: ObjectUuid) -> Result<Option<Value>, StoreError> {
    let whole = reader.open_and_record_for_push(&event)?.and_then(|event| event.join_portions());
    Ok(whole.map(|event| into_server_form(event).into_document()))
}

/// Serialises the parts of an event that the server is allowed to have, portion by portion.
fn serialise_and_record_for_push(reader: &EventReader<'_>, event: ObjectUuid) -> Result<Option<Vec<u8>>, StoreError> {
    // The text stays compressed until the decoded event is dropped.
    let text = reader.open_and_record_for_push(&event)?.and_then(|event| {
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

#[derive(Debug, Default)]
struct MissingOnServer {
    /// Elements that are absent or still in an older state.
    elements: usize,
    first_element: Option<ObjectUuid>,
    /// A TLP or PAP label if one is missing, else any tag.
    tag: Option<String>,
}

impl MissingOnServer {
    fn from_comparison(pushed: &RemoteCopy, remote: &RemoteCopy) -> Self {
        let mut missing = Self::default();
        if remote.saved < pushed.saved {
            missing.record_missing_element(pushed);
        }
        missing.record_missing_content(pushed, remote, true);
        missing
    }

    /// Describes the missing parts for the operator; `None` if nothing is missing.
    fn describe(&self) -> Option<String> {
        let tag = self.tag.as_ref().map(|tag| {
            format!(
                "the server dropped the tag `{}`: give the hub's user the role `Sync user`",
                sanitise_remote_text(tag)
            )
        });
        let elements = self.first_element.map(|first| {
            let count = self.elements;
            let first = first.hyphenated();
            format!("the server did not store {count} element(s), first {first}: see its audit log")
        });
        [tag, elements].into_iter().flatten().reduce(|tag, elements| format!("{tag}; {elements}"))
    }

    /// Records the tags and descendants of `pushed` that its copy on the server lacks.
    fn record_missing_content(&mut self, pushed: &RemoteCopy, remote: &RemoteCopy, has_tags: bool) {
        // Only one missing tag is reported. A TLP or PAP label matters most, so it replaces any other.
        for tag in pushed.tags.iter().filter(|tag| has_tags && !remote.has_tag(tag)) {
            if self.tag.as_ref().is_none_or(|known| !is_tlp_or_pap_tag(known) && is_tlp_or_pap_tag(tag)) {
                self.tag = Some(tag.clone());
            }
        }

        self.record_elements_missing_remotely(&pushed.references, &remote.references);
        self.record_elements_missing_remotely(&pushed.notes, &remote.notes);

        for list in DELETABLE {
            let stored: HashMap<_, _> =
                remote.elements_in_list(list).iter().map(|element| (element.uuid, element)).collect();
            for element in pushed.elements_in_list(list).iter().filter(|element| !element.is_deleted) {
                match stored.get(&element.uuid) {
                    // A user of the server has deleted the element.
                    Some(stored) if stored.is_deleted && !stored.is_emptied => {}
                    // MISP has tags on events and attributes only.
                    Some(stored) if stored.saved >= element.saved => {
                        self.record_missing_content(element, stored, list == "Attribute")
                    }
                    _ => self.record_missing_element(element),
                }
            }
        }
    }

    /// Records the undeleted elements of `pushed` whose UUID is not in `remote`.
    fn record_elements_missing_remotely(&mut self, pushed: &[RemoteCopy], remote: &[RemoteCopy]) {
        let stored: HashSet<_> = remote.iter().map(|element| element.uuid).collect();
        for element in pushed {
            if !element.is_deleted && element.uuid.is_some() && !stored.contains(&element.uuid) {
                self.record_missing_element(element);
            }
        }
    }

    fn record_missing_element(&mut self, element: &RemoteCopy) {
        self.elements += 1;
        self.first_element = self.first_element.or(element.uuid);
    }
}

fn is_tlp_or_pap_tag(tag: &str) -> bool {
    tag.split_once(':').is_some_and(|(scheme, _)| ["tlp", "pap"].iter().any(|own| scheme.eq_ignore_ascii_case(own)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_text_of_an_event_stops_at_the_size_limit() {
        let mut text = EventText::default();
        text.write_all(b"{").unwrap();
        let error = text.write_all(&vec![0; OBJECT_BYTES_MAX as usize]).unwrap_err();
        assert_eq!((error.kind(), text.0.decompress()), (io::ErrorKind::FileTooLarge, b"{".to_vec()));
    }

    #[test]
    fn references_and_notes_are_read_back() {
        let uuid = |number: u8| ObjectUuid([number; 16]).hyphenated();
        let event = |references: Value, notes: Value| {
            let object = json!({ "uuid": uuid(2), "ObjectReference": references, "Note": notes });
            RemoteCopy::from_outgoing_event(json!({ "uuid": uuid(1), "Object": [object] }).as_object().unwrap())
                .unwrap()
        };
        let pushed = event(json!([{ "uuid": uuid(3), "Attribute": { "value": "a" } }]), json!([{ "uuid": uuid(4) }]));
        assert_eq!(MissingOnServer::from_comparison(&pushed, &pushed).describe(), None);
        let detail = MissingOnServer::from_comparison(&pushed, &event(json!([]), Value::Null)).describe().unwrap();
        assert!(detail.contains("2 element(s)") && detail.contains(&uuid(3)), "{detail}");
    }
}
