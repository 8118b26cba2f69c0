//! Handles withdrawals and erasures: wakes the connector to update its server, and clears stored details of erased events.

use std::sync::Arc;

use cresset_hub::access::RemovedVersion;
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{SubjectDataItem, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{MispConnector, MispSourceKind, SyncEntry, SyncState};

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
