//! Events that this hub published for a server, and that the server no longer lists: they are being edited there, or were deleted.
//!
//! Only a person can decide whether the other hubs should lose a deleted event. The connector reports such events, and
//! [`Connector::withdraw`] withdraws one.

use std::collections::BTreeSet;

use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{EarlierVersion, PublishAnswer};
use cresset_interop::misp::server::{Contribution, Creator, forget_all};
use cresset_protocol::ids::ObjectUuid;

use super::failures::FailureCounter;
use super::server::Listed;
use super::source::Source;
use super::{CommandError, Connector, ConnectorError, Entry, Outcome, SyncState};
use crate::organisations::host;

/// Events that are checked in one run. If more are missing, the key has probably lost access to them.
const CHECKS_MAX: usize = 1_000;

/// Records which events are missing from the server's index.
pub(super) fn record(state: &mut SyncState, listed: &[Listed]) -> Result<(), ConnectorError> {
    let listed: BTreeSet<&ObjectUuid> = listed.iter().map(|event| &event.uuid).collect();
    let missing =
        state.entries().filter(|(event, entry)| entry.is_theirs && entry.outcome.is_out() && !listed.contains(event));
    let missing =
        missing.map(|(event, entry)| (*event, Entry { outcome: Outcome::Unlisted, ..entry.clone() })).collect();
    state.record(missing)?;
    Ok(())
}

/// Asks the server whether each of them still exists.
pub(super) async fn check(
    connector: &Connector,
    source: &Source,
    state: &mut SyncState,
    failures: &mut FailureCounter,
) -> Result<(), ConnectorError> {
    let Source::Server(server) = source else { return Ok(()) };
    for (event, entry) in state.with(&[Outcome::Unlisted]).into_iter().take(CHECKS_MAX) {
        match server.has(&event).await {
            // Not published at the moment.
            Ok(true) => failures.record_success(),
            Ok(false) => {
                let (name, uuid) = (&connector.config.name, event.hyphenated());
                let detail =
                    format!("the other hubs still have it: `cresset misp withdraw {name} {uuid}` empties it there");
                state.record(vec![(event, Entry { outcome: Outcome::Deleted, detail, ..entry })])?;
                failures.record_success();
            }
            Err(error) => failures.record_failure(error)?,
        }
    }
    Ok(())
}

/// Says what becomes of the `earlier` versions at other hubs when a new one goes to nobody.
pub(super) fn kept_elsewhere(
    connector: &Connector,
    event: &ObjectUuid,
    earlier: &[EarlierVersion],
    why: &str,
) -> String {
    if !earlier.is_empty() && earlier.iter().all(|version| version.notified) {
        return format!("the other hubs were told to stop serving the version before it; {why}");
    }
    let (name, uuid) = (&connector.config.name, event.hyphenated());
    format!("the other hubs have a version before it: `cresset misp withdraw {name} {uuid}` empties it there; {why}")
}

impl Connector {
    /// Publishes an empty last version of an event that was deleted on the server or may no longer be shared, so that every holder deletes
    /// its content.
    pub async fn withdraw(&self, event: &str) -> Result<PublishAnswer, CommandError> {
        let uuid = ObjectUuid::parse_hyphenated(event).map_err(|_| CommandError::InvalidUuid(event.to_owned()))?;
        let mut guard = self.state.lock().await;
        let state = self.open_state(&mut guard)?;
        let is_over = |entry: &&Entry| entry.is_theirs && matches!(entry.outcome, Outcome::Deleted | Outcome::Refused);
        let entry = state.get(&uuid).filter(is_over).cloned();
        let entry = entry.ok_or_else(|| CommandError::NotWithdrawable {
            event: event.to_owned(),
            connector: self.config.name.clone(),
        })?;
        let (contributions, now) = (&self.events.contributions, self.hub.now());
        let _lock = contributions.try_lock(uuid).ok_or(CommandError::Locked)?;
        let document =
            contributions.published(&uuid)?.and_then(|published| published.native).ok_or(CommandError::NoDocument)?;
        let last = Contribution::read(forget_all(&document, now)?, Creator::IfUnnamed(&host(&self.hub)), uuid, now)?;
        let report = self.publisher.publish(None, last.document, PublishQuery::default()).await?;
        if report.objects.iter().all(|object| object.refused.is_none()) {
            state.record(vec![(uuid, Entry { outcome: Outcome::Withdrawn, detail: String::new(), ..entry })])?;
            // Keep it out of the next run's report.
            state.take_changed();
        }
        Ok(report)
    }
}
