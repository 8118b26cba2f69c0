//! The waiting room: the entries of the review queue that are about this hub's own objects.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::queues::{NewQueueEntry, Queue, QueueNumber};
use cresset_provenance::{Store, StoreError};
use zeroize::Zeroizing;

use super::{CASES_MAX, Contributor, ReviewQueue, ReviewQueueCase, Waiting, WaitingIndex, load_cases};
use crate::tables::Table;

/// The most objects that wait. The rest of the queue is for other hubs' objects.
pub const WAITING_MAX: usize = 100_000;
/// The most objects of one machine, so that it cannot take the room of people and other sources.
pub const WAITING_PER_SOURCE_MAX: usize = 25_000;

/// An entry with its number.
pub type Numbered = (QueueNumber, Waiting);

impl ReviewQueue {
    /// All entries, oldest first.
    pub fn list_waiting(&self) -> Result<Vec<Numbered>, StoreError> {
        let own = load_cases(self)?.into_iter().filter_map(|(number, case)| match case {
            ReviewQueueCase::Own(waiting) => Some((number, waiting)),
            ReviewQueueCase::Received(_) => None,
        });
        Ok(own.collect())
    }

    /// The entries of the publishes that have not left, oldest first.
    pub fn list_unsent(&self) -> Result<Vec<Numbered>, StoreError> {
        Ok(self.list_waiting()?.into_iter().filter(|(_, waiting)| waiting.is_unsent()).collect())
    }

    /// The entries about one object, oldest first. A contribution reserves no UUID, and so is not among them.
    pub fn find_waiting(&self, uuid: &ObjectUuid) -> Result<Vec<Numbered>, StoreError> {
        Ok(self.find_entries(uuid)?.into_iter().filter(|(_, waiting)| waiting.contributor().is_none()).collect())
    }

    /// The contributions with this UUID, of all organisations.
    pub fn find_contributions(&self, uuid: &ObjectUuid) -> Result<Vec<Numbered>, StoreError> {
        Ok(self.find_entries(uuid)?.into_iter().filter(|(_, waiting)| waiting.contributor().is_some()).collect())
    }

    /// The contribution that one organisation has submitted with this UUID.
    pub fn find_contribution_of(
        &self,
        uuid: &ObjectUuid,
        organisation: &ObjectUuid,
    ) -> Result<Option<Numbered>, StoreError> {
        let is_own = |contributor: Contributor| contributor.organisation == *organisation;
        Ok(self.find_entries(uuid)?.into_iter().rfind(|(_, waiting)| waiting.contributor().is_some_and(is_own)))
    }

    fn find_entries(&self, uuid: &ObjectUuid) -> Result<Vec<Numbered>, StoreError> {
        self.load_waiting(self.with_index(|index| index.numbers.get(uuid).cloned().unwrap_or_default())?)
    }

    pub(crate) fn find_contribution(&self, id: u64) -> Result<Option<Numbered>, StoreError> {
        let number = self.with_index(|index| index.contributions.get(&id).map(|(number, ..)| *number))?;
        Ok(self.load_waiting(number)?.pop())
    }

    /// All contributions, by id.
    pub fn list_contributions(&self) -> Result<Vec<Numbered>, StoreError> {
        let numbers =
            self.with_index(|index| Vec::from_iter(index.contributions.values().map(|(number, ..)| *number)))?;
        self.load_waiting(numbers)
    }

    /// The object and sender of each contribution, without reading its entry.
    pub(crate) fn list_contributors(&self) -> Result<Vec<(ObjectUuid, Contributor)>, StoreError> {
        self.with_index(|index| index.contributions.values().map(|&(_, object, by)| (object, by)).collect())
    }

    /// The newest version of an object that is published and has not left.
    pub fn find_unsent(&self, uuid: &ObjectUuid) -> Result<Option<Numbered>, StoreError> {
        Ok(self.find_waiting(uuid)?.into_iter().rfind(|(_, waiting)| waiting.is_unsent()))
    }

    /// Those of these entries that still wait.
    pub fn load_waiting(&self, numbers: impl IntoIterator<Item = QueueNumber>) -> Result<Vec<Numbered>, StoreError> {
        let mut found = Vec::new();
        for number in numbers {
            let Some(entry) = self.store.queues.entry(Queue::Review, number)? else { continue };
            if let Ok(ReviewQueueCase::Own(waiting)) = ReviewQueueCase::from_bytes(&entry) {
                found.push((number, waiting));
            }
        }
        Ok(found)
    }

    /// The unfiltered document of an entry. `None` if it has none, or its key is destroyed.
    pub fn load_document(&self, number: QueueNumber) -> Result<Option<Zeroizing<Vec<u8>>>, StoreError> {
        self.store.queues.document(Queue::Review, number).or_else(StoreError::none_if_unreadable)
    }

    /// The entries that leave by themselves, each with its earliest time.
    pub(crate) fn list_timed(&self) -> Result<BTreeMap<QueueNumber, UnixSeconds>, StoreError> {
        self.with_index(|index| index.times.clone())
    }

    /// Whether this many more entries like `waiting` fit.
    pub(crate) fn has_room(&self, waiting: &Waiting, count: usize) -> Result<bool, StoreError> {
        self.with_index(|index| {
            let of_source = quota_holder(waiting).map(|source| index.by_source.get(source).map_or(0, BTreeSet::len));
            index.numbers.len() + count <= WAITING_MAX
                && of_source.is_none_or(|used| used + count <= WAITING_PER_SOURCE_MAX)
        })
    }

    /// Adds entries with their documents, under consecutive numbers.
    pub(crate) fn add_waiting(&self, entries: &[(Waiting, &[u8])]) -> Result<Vec<QueueNumber>, StoreError> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }

        let mut new = Vec::with_capacity(entries.len());
        for (waiting, text) in entries {
            let document = self.store.queues.new_document(Queue::Review, &[text])?;
            new.push(NewQueueEntry { entry: ReviewQueueCase::Own(waiting.clone()).to_bytes(), document });
        }

        let numbers = self.store.queues.enqueue(Queue::Review, new)?;
        self.with_index(|index| {
            for (number, (waiting, _)) in numbers.iter().zip(entries) {
                insert_into_index(index, *number, waiting);
            }
        })?;
        Ok(numbers)
    }

    /// Changes an entry. Its number and document stay.
    pub(crate) fn update_waiting(&self, number: QueueNumber, waiting: &Waiting) -> Result<(), StoreError> {
        self.store.queues.replace_entry(Queue::Review, number, &ReviewQueueCase::Own(waiting.clone()).to_bytes())?;
        self.with_index(|index| insert_into_index(index, number, waiting))
    }

    /// Removes entries, and destroys their documents.
    pub fn remove_waiting(&self, entries: &[Numbered]) -> Result<(), StoreError> {
        if entries.is_empty() {
            return Ok(());
        }

        self.store.queues.remove(Queue::Review, &Vec::from_iter(entries.iter().map(|(number, _)| *number)))?;
        self.with_index(|index| {
            for (number, waiting) in entries {
                remove_from_index(index, *number, waiting);
            }
        })
    }

    /// The index is read from the queue on first use, so no crash can leave an entry out of it.
    fn with_index<T>(&self, work: impl FnOnce(&mut WaitingIndex) -> T) -> Result<T, StoreError> {
        let mut cached = self.index.lock();

        // Another process writes this queue.
        if self.store.is_read_only() {
            *cached = None;
        }

        let index = match &mut *cached {
            Some(index) => index,
            unloaded => {
                let mut index = WaitingIndex::default();
                for (number, waiting) in self.list_waiting()? {
                    insert_into_index(&mut index, number, &waiting);
                }
                unloaded.insert(index)
            }
        };
        Ok(work(index))
    }
}

fn quota_holder(waiting: &Waiting) -> Option<&str> {
    if waiting.publisher.is_some() || waiting.is_stored {
        return None;
    }
    waiting.order.source.as_deref()
}

fn insert_into_index(index: &mut WaitingIndex, number: QueueNumber, waiting: &Waiting) {
    index.numbers.entry(waiting.uuid).or_default().insert(number);
    if let Some(source) = quota_holder(waiting) {
        index.by_source.entry(source.to_owned()).or_default().insert(number);
    }
    if let Some(contributor) = waiting.contributor() {
        index.contributions.insert(waiting.publish_id(number), (number, waiting.uuid, contributor));
    }
    match waiting.leaves_at() {
        Some(time) => index.times.insert(number, time),
        None => index.times.remove(&number),
    };
}

fn remove_from_index(index: &mut WaitingIndex, number: QueueNumber, waiting: &Waiting) {
    index.times.remove(&number);
    if waiting.contributor().is_some() {
        // After an interrupted migration, two entries may briefly have one id.
        let id = waiting.publish_id(number);
        if index.contributions.get(&id).is_some_and(|(indexed, ..)| *indexed == number) {
            index.contributions.remove(&id);
        }
    }
    if let Some(numbers) = quota_holder(waiting).and_then(|source| index.by_source.get_mut(source)) {
        numbers.remove(&number);
    }

    let Some(numbers) = index.numbers.get_mut(&waiting.uuid) else { return };
    numbers.remove(&number);
    if numbers.is_empty() {
        index.numbers.remove(&waiting.uuid);
    }
}

/// The reason for which a restore stops what would leave by itself.
pub(crate) const RESTORED: &str = "it was restored from a backup, and may have been cancelled since";

/// Makes everything wait for a person that would leave by itself, and drops approvals: either may have been overruled
/// after the backup.
pub(crate) fn stop_restored_entries(store: &Store) -> Result<(), StoreError> {
    for (number, entry) in store.queues.list(Queue::Review, CASES_MAX)? {
        let Ok(ReviewQueueCase::Own(mut waiting)) = ReviewQueueCase::from_bytes(&entry) else { continue };
        if waiting.leaves_at().is_none() && waiting.approval.is_none() {
            continue;
        }

        waiting.approval = None;
        waiting.stop(RESTORED);
        store.queues.replace_entry(Queue::Review, number, &ReviewQueueCase::Own(waiting).to_bytes())?;
    }
    Ok(())
}

/// Records that a person has decided on a version, since a feed may deliver it again.
pub fn mark_reviewed(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<(), StoreError> {
    if is_reviewed(queue, uuid, version)? {
        return Ok(());
    }
    Table::ReviewedVersions.open(&queue.store).set_number(uuid.hyphenated(), version.0)
}

/// Whether a person has decided on this version or a later one.
pub(crate) fn is_reviewed(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<bool, StoreError> {
    Ok(Table::ReviewedVersions.open(&queue.store).get_number(uuid.hyphenated())?.is_some_and(|upto| version.0 <= upto))
}
