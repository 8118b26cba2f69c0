//! Tracks the events that a push must examine, so that a round's cost depends on the changes and not on the store's size.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::ReadCheckpoint;
use cresset_protocol::ids::ObjectUuid;

use super::sync_state::PushBacklog;
use super::{MispConnector, Result, SyncState};
use crate::reader::EventFingerprint;

/// Maximum unfinished events carried into the next round. Beyond it, that round scans all events.
const CARRIED_MAX: usize = 100_000;

pub(super) struct PushCandidates {
    /// Events that policy allows the server to see.
    pub(super) visible: BTreeMap<ObjectUuid, EventFingerprint>,
    /// Pushed events that policy now hides and that have not been retracted.
    pub(super) hidden: Vec<ObjectUuid>,
    checkpoint: ReadCheckpoint,
    has_offers: bool,
}

impl PushCandidates {
    /// Collects changed and unfinished events. Without `has_offers`, only previously pushed events are considered.
    pub(super) async fn collect(connector: &MispConnector, state: &mut SyncState, has_offers: bool) -> Result<Self> {
        // A backlog that covers only pushed events is of no use to a round that also offers new ones.
        let backlog = state.backlog.take().filter(|backlog| backlog.has_offers || !has_offers);
        let pushed = if has_offers {
            None
        } else {
            Some(
                state.entries().filter(|(_, entry)| entry.may_have_reached_server()).map(|(event, _)| *event).collect(),
            )
        };

        let read = connector.run_as_server_account(move |reader| {
            let (checkpoint, changed) =
                reader.find_changes_since(backlog.as_ref().map(|backlog| &backlog.checkpoint))?;
            // The events to examine, or `None` for all.
            let events = match (changed, backlog) {
                (Some(changed), Some(backlog)) => Some(&changed | &backlog.unfinished),
                _ => pushed,
            };
            Ok((checkpoint, reader.compute_fingerprints(events.as_ref())?, events))
        });
        let (checkpoint, visible, examined) = read.await?;

        let hidden = find_hidden_events(state, examined.as_ref(), &visible);
        Ok(Self { hidden, visible, checkpoint, has_offers })
    }

    /// The events that the next round must examine again: all hidden ones, and visible ones that satisfy `needs_work`.
    pub(super) fn build_backlog(
        &self,
        needs_work: impl Fn(&ObjectUuid, &EventFingerprint) -> bool,
    ) -> Option<PushBacklog> {
        let shown = self.visible.iter().filter(|(event, fingerprint)| needs_work(event, fingerprint));
        let unfinished = shown.map(|(event, _)| event).chain(&self.hidden).copied();
        let unfinished: BTreeSet<_> = unfinished.take(CARRIED_MAX + 1).collect();
        let checkpoint = self.checkpoint.clone();
        (unfinished.len() <= CARRIED_MAX).then_some(PushBacklog { checkpoint, unfinished, has_offers: self.has_offers })
    }
}

/// Finds the pushed events that were examined (all, if `None`) and are no longer visible.
fn find_hidden_events(
    state: &SyncState,
    examined: Option<&BTreeSet<ObjectUuid>>,
    visible: &BTreeMap<ObjectUuid, EventFingerprint>,
) -> Vec<ObjectUuid> {
    let mut hidden = Vec::new();
    for (event, entry) in state.entries() {
        let was_examined = examined.is_none_or(|events| events.contains(event));
        if entry.is_retractable() && was_examined && !visible.contains_key(event) {
            hidden.push(*event);
        }
    }
    hidden
}
