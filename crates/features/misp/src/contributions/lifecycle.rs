//! Keeps contributions consistent with the objects that the hub has published or put on hold (delayed before sending).

use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::storage::DocumentQueue;
use cresset_hub::publish::hold::{HeldPublish, HoldError};
use cresset_hub::publish::{PublishDocument, Publisher};
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::server::PackedEvent;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;

use super::lock::EventLocks;
use super::{
    Contribution, ContributionEntry, ContributionError, ContributionQueue, ContributionStatus, EventLock, Result,
};

/// The drafts and submissions of this hub.
pub struct Contributions {
    /// The stored entries.
    pub queue: ContributionQueue,
    pub(super) hub: HubInfo,
    pub(crate) publisher: Arc<Publisher>,
    locks: EventLocks,
}

/// An event that this hub has published.
pub struct PublishedDocument<D = Vec<u8>> {
    /// Its newest version.
    pub version: ObjectVersion,
    /// That version as it was submitted; `None` if this hub has only a part of it, or cannot read it.
    pub native: Option<D>,
}

impl Contributions {
    /// The queue is read when it is first used.
    pub fn new(hub: HubInfo, publisher: Arc<Publisher>, stored: DocumentQueue) -> Self {
        Self { queue: ContributionQueue::new(stored), hub, publisher, locks: EventLocks::default() }
    }

    /// Locks an event for editing; `None` if somebody else holds the lock.
    pub(crate) fn try_lock(&self, event: ObjectUuid) -> Option<EventLock> {
        self.locks.try_lock(event)
    }

    /// Updates an entry whose delayed publish has since been sent or cancelled. Returns `None` if the entry no longer exists.
    pub fn refresh_hold_status(&self, entry: ContributionEntry) -> Result<Option<ContributionEntry>> {
        let Contribution { event, version, ref state, .. } = entry.contribution;
        let Some(awaited) = find_possibly_published_version(&entry.contribution) else { return Ok(Some(entry)) };

        let versions = self.publisher.list_known_versions(&event)?;
        if versions.iter().any(|known| known.is_live_local() && known.version() >= awaited) {
            let closed = Contribution { version: awaited, ..entry.contribution.clone() };
            return self.queue.mark_published_if_unchanged(&entry, closed);
        }

        // Neither published nor on hold any more: the hold was cancelled.
        if *state == ContributionStatus::OnHold
            && !self.list_holds()?.iter().any(|(_, held)| held.objects.contains(&(event, version)))
        {
            return self.queue.set_status_if_unchanged(&entry, ContributionStatus::Draft, self.hub.now());
        }
        Ok(Some(entry))
    }

    /// Like [`Self::refresh_hold_status`], but also handles a document lost in a restore (document keys are not
    /// backed up). The entry falls back to the published version, or is removed if there is none.
    pub(crate) fn refresh_and_repair_entry(&self, entry: ContributionEntry) -> Result<Option<ContributionEntry>> {
        let Some(entry) = self.refresh_hold_status(entry)? else { return Ok(None) };
        if entry.contribution.state == ContributionStatus::Published || self.queue.load_document(&entry)?.is_some() {
            return Ok(Some(entry));
        }
        match self.find_published_version(&entry)? {
            Some(version) => {
                let closed = Contribution { version, ..entry.contribution.clone() };
                self.queue.mark_published_if_unchanged(&entry, closed)
            }
            None => self.queue.remove_if_unchanged(&entry),
        }
    }

    /// Whether anybody has published this UUID, regardless of visibility.
    pub(crate) fn is_uuid_taken(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(!self.publisher.list_known_versions(event)?.is_empty())
    }

    /// Cancels an event's delayed publish before an edit, so that the uncorrected version is not sent.
    pub(crate) fn cancel_hold(&self, on_hold: &Contribution) -> Result<()> {
        let object = (on_hold.event, on_hold.version);
        for (number, held) in self.list_holds()?.into_iter().filter(|(_, held)| held.objects.contains(&object)) {
            if held.objects.len() > 1 {
                return Err(ContributionError::HeldWithOthers);
            }
            match self.publisher.cancel_held_publish(number) {
                // If it was released or cancelled just before, the next version supersedes it.
                Ok(_) | Err(HoldError::Gone(_)) => {}
                Err(HoldError::GoingOut) => return Err(ContributionError::BeingReleased),
                Err(error) => return Err(ContributionError::Hold(error.to_string())),
            }
        }
        Ok(())
    }

    /// Records a publish. An event on hold keeps its document, so that its organisation can still see it.
    pub(crate) fn record_release(
        &self,
        contribution: Contribution,
        is_on_hold: bool,
        document: &PublishDocument,
    ) -> Result<ContributionEntry> {
        if !is_on_hold {
            return self.queue.mark_published_and_destroy_document(contribution);
        }
        let held = Contribution { state: ContributionStatus::OnHold, ..contribution };
        let document = Arc::unwrap_or_clone(document.bytes());
        let marked = self.publisher.parse_single_object(&document).ok();
        self.save(held, document, marked)
    }

    /// The live version of an event, if the entry's own organisation published the event.
    pub(crate) fn find_published_version(
        &self,
        entry: &ContributionEntry,
    ) -> Result<Option<ObjectVersion>, StoreError> {
        if entry.contribution.published.is_none() {
            return Ok(None);
        }
        Ok(self.publisher.find_live_local_version(&entry.contribution.event)?.map(|live| live.version()))
    }

    /// The newest version that others may have: the published one, or the tombstone (empty version) of its withdrawal.
    pub(crate) fn find_last_released_version(&self, entry: &ContributionEntry) -> Result<Option<ObjectVersion>> {
        match self.find_published_version(entry)? {
            Some(version) => Ok(Some(version)),
            None => Ok(self.find_withdrawn_version(entry)?.map(|version| ObjectVersion(version.0.saturating_add(1)))),
        }
    }

    /// Like [`Self::load_published`], but only if the entry's own organisation published the event.
    pub(crate) fn load_own_published_document(
        &self,
        entry: &ContributionEntry,
    ) -> Result<Option<PublishedDocument<PackedEvent>>, StoreError> {
        if entry.contribution.published.is_none() {
            return Ok(None);
        }
        Ok(self.publisher.open_local_version(&entry.contribution.event)?.map(|(version, view)| PublishedDocument {
            version,
            native: view.and_then(|view| PackedEvent::of_view(&view).ok()),
        }))
    }

    /// The newest version of an event that this hub published, unless it is withdrawn. It is unfiltered: the base of the next version,
    /// never to be served.
    pub fn load_published(&self, event: &ObjectUuid) -> Result<Option<PublishedDocument>, StoreError> {
        Ok(self.publisher.open_local_version(event)?.map(|(version, view)| PublishedDocument {
            version,
            native: view.and_then(|view| MispFormat.rebuild(&view).ok()),
        }))
    }

    /// The entry's whole document, marked as if it were released now, so that policy filters drafts like published events.
    pub(crate) fn load_draft_view(&self, entry: &ContributionEntry) -> Result<Option<VerifiedView>, StoreError> {
        let Some(document) = self.load_document(entry)? else { return Ok(None) };
        let event = entry.contribution.event.hyphenated();
        let warn = |error: &_| tracing::warn!(%event, %error, "hiding a draft that can no longer be parsed");
        Ok(self.publisher.parse_draft_view(&document).inspect_err(warn).ok())
    }

    fn list_holds(&self) -> Result<Vec<(QueueNumber, HeldPublish)>> {
        self.publisher.list_held_publishes().map_err(|error| ContributionError::Hold(error.to_string()))
    }
}

/// Finds the version that may have been published since a contribution was last recorded.
fn find_possibly_published_version(contribution: &Contribution) -> Option<ObjectVersion> {
    match contribution.state {
        ContributionStatus::Published => None,
        ContributionStatus::OnHold => Some(contribution.version),
        // The hub may have stopped after publishing this draft but before recording that, so use the version it claimed.
        _ => contribution.published.filter(|published| *published >= contribution.version),
    }
}
