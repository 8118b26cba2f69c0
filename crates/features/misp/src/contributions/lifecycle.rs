//! Keeps contributions consistent with what the hub has published, put on hold (delayed before sending), withdrawn or
//! erased.
//!
//! Authors are the accounts that wrote a contribution, or saw all of it when editing. They keep full access whatever
//! labels they set, so that they can correct a label. Other accounts see what policy allows.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::storage::DocumentQueue;
use cresset_hub::access::{AccountId, RemovedVersion};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::{PublishDocument, Publisher};
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_misp_events::PackedEvent;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::{Contribution, ContributionEntry, ContributionQueue, ContributionStatus, Result};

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
        let is_free = self.locks.lock().insert(event);
        is_free.then(|| EventLock { locks: self.locks.clone(), event })
    }

    /// Updates an entry whose copy in the waiting room has since been sent or cancelled. Returns `None` if the entry no longer exists.
    pub fn refresh_hold_status(&self, entry: ContributionEntry) -> Result<Option<ContributionEntry>> {
        let Contribution { event, version, ref state, .. } = entry.contribution;
        let Some(awaited) = find_possibly_published_version(&entry.contribution) else {
            return self.reopen_if_no_longer_submitted(entry);
        };

        // An event that waits for a second person is stored too.
        if self.publisher.review().find_unsent(&event)?.is_some_and(|(_, waiting)| waiting.version == version) {
            return Ok(Some(entry));
        }

        let versions = self.publisher.list_known_versions(&event)?;
        if versions.iter().any(|known| known.is_live_local() && known.version() >= awaited) {
            let closed = Contribution { version: awaited, ..entry.contribution.clone() };
            return self.queue.mark_published_if_unchanged(&entry, closed);
        }

        // Neither published nor on hold any more: the hold was cancelled.
        if *state == ContributionStatus::OnHold {
            return self.queue.set_status_if_unchanged(&entry, ContributionStatus::Draft, self.hub.now());
        }
        self.reopen_if_no_longer_submitted(entry)
    }

    /// Makes a submitted event a draft again if its contribution has ended without a word to its author, as by a withdrawal.
    fn reopen_if_no_longer_submitted(&self, entry: ContributionEntry) -> Result<Option<ContributionEntry>> {
        let Contribution { event, organisation, state, .. } = &entry.contribution;

        // Whoever holds the lock may be about to submit it.
        if *state != ContributionStatus::Submitted
            || self.queue.is_read_only()
            || self.locks.lock().contains(event)
            || self.publisher.review().find_contribution_of(event, organisation)?.is_some()
        {
            return Ok(Some(entry));
        }
        self.queue.set_status_if_unchanged(&entry, ContributionStatus::Draft, self.hub.now())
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

    /// Takes a draft's copy out of the waiting room. Call it once a change has succeeded, so that a refused one ends no review.
    pub(crate) fn end_submission(&self, draft: &Contribution) -> Result<()> {
        let room = self.publisher.review();
        Ok(room.remove_waiting(room.find_contribution_of(&draft.event, &draft.organisation)?.as_slice())?)
    }

    /// Cancels an event's delayed publish, if it has one, before an edit, so that the uncorrected version is not sent.
    pub(crate) fn cancel_hold(&self, open: &Contribution) -> Result<()> {
        if open.state != ContributionStatus::OnHold {
            return Ok(());
        }

        let mut unsent = self.publisher.review().find_waiting(&open.event)?;
        unsent.retain(|(_, waiting)| waiting.is_unsent() && waiting.version == open.version);

        // If it was released or cancelled just before, the next version supersedes it.
        self.publisher.reject_waiting(&Vec::from_iter(unsent.into_iter().map(|(number, _)| number)))?;
        Ok(())
    }

    /// Records a publish. An event on hold keeps its document, so that its organisation can still see it.
    pub(crate) fn record_release(
        &self,
        contribution: Contribution,
        is_on_hold: bool,
        document: &PublishDocument,
    ) -> Result<ContributionEntry> {
        self.end_submission(&contribution)?;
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

    /// Whether the entry's organisation has published the event and has not withdrawn it.
    pub(crate) fn is_live(&self, entry: &ContributionEntry) -> Result<bool> {
        let newest = self.publisher.list_known_versions(&entry.contribution.event)?.pop();
        Ok(entry.contribution.published.is_some() && newest.is_some_and(|newest| newest.is_live_local()))
    }

    /// The newest version of an entry's event, if its organisation has published it and it is withdrawn.
    pub(crate) fn find_withdrawn_version(&self, entry: &ContributionEntry) -> Result<Option<ObjectVersion>> {
        let Contribution { event, organisation, published, .. } = &entry.contribution;
        let Some(newest) = self.publisher.list_known_versions(event)?.pop() else { return Ok(None) };
        if newest.is_live_local() || published.is_none() || self.is_owned_by_others(event, organisation)? {
            return Ok(None);
        }
        Ok(Some(newest.version()))
    }

    /// Destroys an entry's document and title, and cancels its hold. A published event keeps its owner. Requires the event's lock.
    pub(crate) fn discard_draft_and_hold(&self, entry: &ContributionEntry) -> Result<()> {
        let open = &entry.contribution;
        self.cancel_hold(open)?;
        self.end_submission(open)?;
        let Some(version) = open.published else { return self.queue.remove_if_unchanged(entry).map(drop) };
        let authors = open.published_authors.clone().or_else(|| open.authors.clone());
        let closed = Contribution { version, title: String::new(), authors, source_version: None, ..open.clone() };
        self.queue.mark_published_and_destroy_document(closed).map(drop)
    }

    /// Discards the drafts and titles that are copies of a removed version. Returns the entries as they were.
    pub(crate) fn discard_drafts_of_removed_version(
        &self,
        removal: &RemovedVersion,
    ) -> Result<Vec<ContributionEntry>, ServiceError> {
        let is_copy = |ContributionEntry { contribution: one, .. }: &ContributionEntry| {
            // A draft saved after the live version arrived is based on the live version.
            let is_older = removal.live_since.is_none_or(|live| one.since <= live);
            match one.published {
                Some(published) if one.state == ContributionStatus::Published => {
                    published <= removal.version && !one.title.is_empty()
                }
                Some(published) => is_older && published <= removal.version && one.replaces < Some(published),
                // A MISP server has pushed back a copy of somebody else's event.
                None => one.version <= removal.version,
            }
        };
        self.discard_matching_drafts(&removal.uuid, is_copy)
    }

    /// Gives an entry another document and a new number, unless it has changed meanwhile.
    pub(crate) fn replace_document(&self, entry: &ContributionEntry, document: Vec<u8>) -> Result<(), ServiceError> {
        let event = entry.contribution.event;
        let busy = || ServiceError::retryable_error("somebody is changing this event");
        let _lock = self.try_lock(event).ok_or_else(busy)?;
        let current =
            self.queue.list_entries_for_event(&event)?.into_iter().find(|current| current.number == entry.number);
        let marked = self.publisher.parse_single_object(&document).ok();
        self.save(current.ok_or_else(busy)?.contribution, document, marked)?;
        Ok(())
    }

    pub(crate) fn discard_matching_drafts(
        &self,
        event: &ObjectUuid,
        is_chosen: impl Fn(&ContributionEntry) -> bool,
    ) -> Result<Vec<ContributionEntry>, ServiceError> {
        if !self.queue.list_entries_for_event(event)?.iter().any(&is_chosen) {
            return Ok(Vec::new());
        }
        let _lock =
            self.try_lock(*event).ok_or_else(|| ServiceError::retryable_error("somebody is changing this event"))?;
        let mut entries = self.queue.list_entries_for_event(event)?;
        entries.retain(is_chosen);
        entries.iter().try_for_each(|entry| self.discard_draft_and_hold(entry))?;
        Ok(entries)
    }

    /// The authors after a change by `editor`, who is one of them if `saw_all`. Earlier authors stay unless the change adds restricted
    /// content that they have not seen.
    pub(crate) fn compute_authors_after_edit(
        &self,
        earlier: &[AccountId],
        (editor, saw_all): (AccountId, bool),
        before: &PackedEvent,
        after: &[u8],
    ) -> Vec<AccountId> {
        let mut authors: Vec<AccountId> = earlier.iter().copied().filter(|author| *author != editor).collect();
        if !authors.is_empty() && self.may_add_restricted_content(before, after) {
            authors.clear();
        }

        if saw_all {
            authors.push(editor);
        }
        authors.split_off(authors.len().saturating_sub(AUTHORS_MAX))
    }

    /// Whether an edit adds restricted content, or one of its two documents cannot be parsed.
    fn may_add_restricted_content(&self, before: &PackedEvent, after: &[u8]) -> bool {
        let hasher = RandomState::new();
        let before = self.hash_restricted_units(&before.document(), &hasher);
        let after = self.hash_restricted_units(after, &hasher);
        match (before, after) {
            (Some(before), Some(after)) => !after.is_subset(&before),
            _ => true,
        }
    }

    /// Hashes of the event's parts that are TLP:RED or marked differently from the event.
    fn hash_restricted_units(&self, document: &[u8], hasher: &RandomState) -> Option<HashSet<u64>> {
        let units = self.publisher.parse_single_object(document).ok()?.units;
        let event = units.of_kind(UnitKind::Container).next()?.marking.clone();
        let restricted = units.iter().filter(|unit| unit.marking.tlp == Tlp::Red || unit.marking != event);
        let hashes = restricted.map(|unit| {
            let fields: Vec<_> = unit.attributes.iter().map(|field| (&field.path, &field.value)).collect();
            hasher.hash_one((&unit.marking, fields))
        });
        Some(hashes.collect())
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

/// Maximum authors per event. The earliest are dropped first.
const AUTHORS_MAX: usize = 16;

/// One writer at a time for each event.
type EventLocks = Arc<parking_lot::Mutex<BTreeSet<ObjectUuid>>>;

pub(crate) struct EventLock {
    locks: EventLocks,
    event: ObjectUuid,
}

impl Drop for EventLock {
    fn drop(&mut self) {
        self.locks.lock().remove(&self.event);
    }
}
