//! Events that this hub published for a server, and that the server no longer lists.
//!
//! An event that is being edited stays shared. A deleted or unpublished event is withdrawn, unless many vanish at once: then the
//! connector only reports them, and an operator calls [`MispConnector::empty_and_withdraw_event`].

use std::collections::BTreeSet;

use cresset_gateway::connector::is_mass_loss;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{EarlierVersion, PublishResponse};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_misp_events::{Contribution, Creator, forget_all};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

use super::error::FailureCounter;
use super::server::{MispServerClient, RemoteIndexEntry};
use super::source::PullSource;
use super::{ConnectorError, MispConnector, Result, SyncEntry, SyncOutcome, SyncState};
use crate::ids::host_organisation;

/// Maximum events checked per run. If more are missing, the API key has probably lost access to them.
const CHECKS_MAX: usize = 1_000;

pub(super) fn record_unlisted_events(state: &mut SyncState, listed: &[RemoteIndexEntry]) -> Result<()> {
    let listed: BTreeSet<&ObjectUuid> = listed.iter().map(|event| &event.uuid).collect();
    let missing = state
        .entries()
        .filter(|(event, entry)| entry.is_theirs && entry.outcome.is_published_and_listed() && !listed.contains(event));
    let missing =
        missing.map(|(event, entry)| (*event, SyncEntry { outcome: SyncOutcome::Unlisted, ..entry.clone() })).collect();
    state.record_outcomes(missing)?;
    Ok(())
}

/// Follows up on events that we shared from a MISP server, and that its index no longer lists. Asks the server
/// about each, and withdraws (takes back from the other hubs) those that were deleted or unpublished. An event that
/// is merely being edited stays shared.
pub(super) async fn check_and_withdraw_unlisted(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
) -> Result<()> {
    // A static feed cannot be asked what became of an event.
    let PullSource::Server(server) = source else { return Ok(()) };

    // `waiting` counts the events that vanished earlier and still await an operator; `gone` has the new ones.
    let waiting = record_withdrawn_and_count_pending(connector, state)?;
    let gone = find_removed_and_record_edited(server, state).await?;

    // If many vanish compared with those still listed, a fault such as lost access is likelier than intent. Leave
    // that to an operator.
    let listed =
        state.entries().filter(|(_, entry)| entry.is_theirs && entry.outcome.is_published_and_listed()).count();
    let is_mass_loss = have_too_many_events_vanished(gone.len(), listed, waiting);
    if is_mass_loss {
        let server = &connector.config.name;
        let events = gone.len();
        tracing::warn!(server, events, "many events have vanished from a MISP server at once: none is withdrawn");
    }

    // Withdraw each event if that is enabled and safe. Otherwise, record advice for the operator.
    for (event, entry) in gone {
        let entry = if connector.config.withdraw && !is_mass_loss {
            // Withdrawn "as an error", recipients keep a hidden copy, so nothing is lost.
            withdraw_event_as_error(connector, event, entry).await?
        } else {
            let (name, uuid) = (&connector.config.name, event.hyphenated());
            let caution = if is_mass_loss { "many events vanished at once, check the API key; " } else { "" };
            let detail = format!(
                "{caution}other hubs still have the event: `cresset connector misp withdraw {name} {uuid}` empties it"
            );
            SyncEntry { detail, ..entry }
        };
        state.record_outcomes(vec![(event, entry)])?;
    }
    Ok(())
}

/// Asks the server about unlisted events. Returns those that were deleted or unpublished, and records the others
/// as being edited.
async fn find_removed_and_record_edited(
    server: &MispServerClient,
    state: &mut SyncState,
) -> Result<Vec<(ObjectUuid, SyncEntry)>> {
    let mut removed = Vec::new();
    let mut failures = FailureCounter::default();

    for (event, entry) in state.list_entries_with_outcome(&[SyncOutcome::Unlisted]).into_iter().take(CHECKS_MAX) {
        match failures.record(classify_unlisted_event(server, &event, &entry).await)? {
            None => {}
            Some(SyncOutcome::Unlisted) if entry.is_edited => {}
            Some(SyncOutcome::Unlisted) => {
                state.record_outcomes(vec![(event, SyncEntry { is_edited: true, ..entry })])?;
            }
            Some(outcome) => removed.push((event, SyncEntry { outcome, ..entry })),
        }
    }

    Ok(removed)
}

async fn classify_unlisted_event(
    server: &MispServerClient,
    event: &ObjectUuid,
    entry: &SyncEntry,
) -> Result<SyncOutcome> {
    Ok(match server.has_event(event).await? {
        false => SyncOutcome::Deleted,
        true if !entry.is_edited && server.is_unpublished_without_edit(event, entry.version).await? => {
            SyncOutcome::Unpublished
        }
        true => SyncOutcome::Unlisted,
    })
}

/// Whether the events that are `gone` are a mass loss, or the remainder of one that took several runs to check. `listed`
/// counts the remaining events, and `waiting` those that vanished earlier.
fn have_too_many_events_vanished(gone: usize, listed: usize, waiting: usize) -> bool {
    is_mass_loss(gone, listed) || (gone > 0 && waiting >= CHECKS_MAX)
}

/// Records the events that an operator has withdrawn, and returns how many still await an operator.
fn record_withdrawn_and_count_pending(connector: &MispConnector, state: &mut SyncState) -> Result<usize> {
    let mut withdrawn = Vec::new();
    let mut waiting = 0;
    for (event, entry) in state.list_entries_with_outcome(&[SyncOutcome::Deleted, SyncOutcome::Unpublished]) {
        match connector.publisher.list_known_versions(&event)?.last() {
            Some(newest) if !newest.is_live_local() => withdrawn.push((event, entry.into_withdrawn())),
            _ => waiting += 1,
        }
    }
    state.record_outcomes(withdrawn)?;
    Ok(waiting)
}

/// Withdraws an event with class `error`, so that recipients keep a hidden copy and nothing is lost.
async fn withdraw_event_as_error(connector: &MispConnector, event: ObjectUuid, entry: SyncEntry) -> Result<SyncEntry> {
    let detail = format!("{} on the server", entry.outcome.name());
    let request = connector.build_withdrawal_request(event, &detail);
    let publisher = connector.publisher.clone();
    let withdrawals = connector.events.withdrawals.clone();

    let work = move || {
        publisher.end_waiting(&event, ObjectVersion(u64::MAX))?;

        // Leave an operator's withdrawal as it is: it must not be undone when the server publishes the event again.
        match publisher.list_known_versions(&event)?.last() {
            Some(newest) if newest.is_live_local() => withdrawals.withdraw(&request).map(|_| true),
            _ => Ok(false),
        }
    };

    let may_return = cresset_tasks::spawn_blocking(work).await.map_err(|_| ConnectorError::Stopped)?;
    let may_return = may_return.map_err(|error| ConnectorError::Paused(error.message))?;
    Ok(SyncEntry { outcome: SyncOutcome::Withdrawn, detail, may_return, ..entry })
}

/// Describes what happens to the `earlier` versions at other hubs when a new version has no recipients.
pub(super) fn describe_earlier_versions(
    connector: &MispConnector,
    event: &ObjectUuid,
    earlier: &[EarlierVersion],
    why: &str,
) -> String {
    if !earlier.is_empty() && earlier.iter().all(|version| version.notified) {
        return format!("the other hubs were told to stop serving the previous version; {why}");
    }
    let name = &connector.config.name;
    let uuid = event.hyphenated();
    format!(
        "the other hubs have an earlier version: `cresset connector misp withdraw {name} {uuid}` empties it there; {why}"
    )
}

impl MispConnector {
    fn build_withdrawal_request(&self, uuid: ObjectUuid, reason: &str) -> LocalWithdrawalRequest {
        let by = format!("connector {}", self.config.name);
        LocalWithdrawalRequest { uuid, class: Class::Error, reason: reason.to_owned(), by }
    }

    /// Takes back an event that we shared from a MISP server, after it was deleted there or may no longer be
    /// shared. First publishes an empty last version, so that every holder deletes its content, and then withdraws
    /// the versions before it. `event` is the UUID that the operator typed. Returns the report on publishing the
    /// empty version.
    pub async fn empty_and_withdraw_event(&self, event: &str) -> Result<PublishResponse, ServiceError> {
        let invalid = |_| ServiceError::usage_error(format!("invalid event UUID `{event}`"));
        let uuid = ObjectUuid::parse_hyphenated(event).map_err(invalid)?;

        // The sync state stays locked, so that no run interferes.
        let mut guard = self.state.lock().await;
        let state = self.get_or_load_state(&mut guard)?;
        let ended = [SyncOutcome::Deleted, SyncOutcome::Unpublished, SyncOutcome::Refused];
        let Some(entry) = state.get(&uuid).filter(|entry| entry.is_theirs && ended.contains(&entry.outcome)).cloned()
        else {
            let message =
                format!("event {event} was not published for `{}`, or is still shared by that server", self.name());
            return Err(ServiceError::not_found_with_message(message).with_hint(
                "`cresset connector misp status` lists the events that can be withdrawn; change any other event where \
                 it was published",
            ));
        };

        // Lock the event against edits. `version` is the one now published, and `last_version` its empty successor.
        let contributions = &self.events.contributions;
        let now = self.hub.now();
        let _lock =
            contributions.try_lock(uuid).ok_or_else(|| ServiceError::usage_error("somebody is changing this event"))?;
        let (version, last_version) = self.build_emptied_event(uuid, now)?;

        // Skip the hold window (the publishing delay), because the withdrawal below would cancel a delayed publish.
        let without_hold = PublishQuery { hold_s: Some(0), ..self.config.terms.clone() };
        let report = self.publisher.publish(None, last_version.document, without_hold).await?;

        // Withdraw the earlier versions only once the empty one is out.
        if report.objects.iter().all(|object| object.refused.is_none()) {
            let request = self.build_withdrawal_request(uuid, "deleted or restricted on the server");
            cresset_tasks::block_in_place(|| self.events.withdrawals.withdraw_up_to(&request, version))?;

            // `may_return` lets the event be shared again if the server republishes it.
            state.record_outcomes(vec![(uuid, SyncEntry { may_return: true, ..entry.into_withdrawn() })])?;
            // Keep it out of the next run's report.
            state.take_changed_outcomes();
        }
        Ok(report)
    }

    /// Returns an event's published version, and a successor without content.
    fn build_emptied_event(
        &self,
        uuid: ObjectUuid,
        now: UnixSeconds,
    ) -> Result<(ObjectVersion, Contribution), ServiceError> {
        let incomplete = || ServiceError::not_found_with_message("this hub does not have the complete event");
        let published = self.events.contributions.load_published(&uuid)?.ok_or_else(incomplete)?;
        let document = published.native.ok_or_else(incomplete)?;

        let emptied = forget_all(&document, now).map_err(ServiceError::integrity_error)?;
        let successor = Contribution::read(emptied, Creator::IfUnnamed(&host_organisation(&self.hub)), uuid, now)
            .map_err(ServiceError::integrity_error)?;
        Ok((published.version, successor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mass_loss_is_told_from_ordinary_deletions() {
        for (gone, listed, waiting) in [(0, 0, 5_000), (1, 0, 0), (10, 1, 50), (50, 5_000, 0), (100, 500_000, 0)] {
            assert!(!have_too_many_events_vanished(gone, listed, waiting), "{gone} of {listed}");
        }
        for (gone, listed, waiting) in [(2, 0, 0), (11, 500, 0), (51, 5_000, 0), (101, 500_000, 0), (1, 9, 1_000)] {
            assert!(have_too_many_events_vanished(gone, listed, waiting), "{gone} of {listed}");
        }
    }
}
