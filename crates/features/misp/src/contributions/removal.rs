//! Applies withdrawals and erasures to contributions.

use cresset_hub::access::RemovedVersion;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};

use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, Result};

impl Contributions {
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
        if open.state == ContributionStatus::OnHold {
            self.cancel_hold(open)?;
        }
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
}
