//! The stored form of drafts, indexed in memory by event and organisation, with their quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_gateway::storage::DocumentQueue;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_interop::misp::served::annotation_events;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};
use moka::sync::Cache;
use serde_json::{Value, json};
use thiserror::Error;

use super::head::{DraftTerms, NewChunk};

/// Maximum entries. Beyond it, the least recently changed published entries are evicted and their events become read-only.
const ENTRIES_MAX: usize = 100_000;
/// Quotas for entries with a document: unpublished events, and drafts of next versions.
const OPEN_MAX: usize = 10_000;
const OPEN_PER_ACCOUNT_MAX: usize = 1_000;
const OPEN_BYTES_MAX: u64 = 1 << 30;
const OPEN_BYTES_PER_ORGANISATION_MAX: u64 = OPEN_BYTES_MAX / 8;
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// Longest title that is kept beside the document.
const TITLE_CHARS_MAX: usize = 300;
/// The entry of a chunk or index: CBOR's `null`.
const PART: [u8; 1] = [0xf6];
/// Enough for the terms of more than a million attributes.
const TERMS_CACHED_BYTES_MAX: u64 = 32 << 20;

/// What to store for an entry, besides the chunks that its layout already has.
pub(super) struct NewDocument {
    /// The entry's own document.
    pub(super) head: Vec<u8>,
    pub(super) chunks: Vec<NewChunk>,
    /// Replaces the index. Required with new chunks.
    pub(super) index: Option<Vec<u8>>,
}

/// Keyed by event and organisation, so that one organisation's draft does not reserve the UUID.
type ContributionIndex = BTreeMap<(ObjectUuid, ObjectUuid), ContributionEntry>;

/// Every contribution of this hub.
pub struct ContributionQueue {
    stored: DocumentQueue,
    index: parking_lot::Mutex<Option<ContributionIndex>>,
    /// The terms in heads and indexes, by queue number.
    terms: Cache<u64, Arc<DraftTerms>>,
}

impl ContributionQueue {
    /// The entries are read on first use.
    pub fn new(stored: DocumentQueue) -> Self {
        let weigh = |_: &u64, terms: &Arc<DraftTerms>| u32::try_from(terms.byte_len()).unwrap_or(u32::MAX);
        let terms = Cache::builder().max_capacity(TERMS_CACHED_BYTES_MAX).weigher(weigh).build();
        Self { stored, index: parking_lot::Mutex::default(), terms }
    }

    /// Drops the in-memory index, after another process has changed the entries.
    pub fn drop_cached_index(&self) {
        *self.index.lock() = None;
        self.terms.invalidate_all();
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.stored.is_read_only()
    }

    pub(crate) fn find(&self, event: &ObjectUuid, organisation: &ObjectUuid) -> Result<Option<ContributionEntry>> {
        self.with_index(|index| Ok(index.get(&(*event, *organisation)).cloned()))
    }

    /// The entries of all organisations for an event.
    pub fn list_entries_for_event(&self, event: &ObjectUuid) -> Result<Vec<ContributionEntry>> {
        let all = (*event, ObjectUuid([0; 16]))..=(*event, ObjectUuid([u8::MAX; 16]));
        self.with_index(|index| Ok(index.range(all).map(|(_, entry)| entry.clone()).collect()))
    }

    /// The entries that may be annotation events for `event`. Can include false positives.
    pub(crate) fn list_candidate_annotation_entries(&self, event: &ObjectUuid) -> Result<Vec<ContributionEntry>> {
        let (first, last) = annotation_events(Some(event)).into_inner();
        let all = (first, ObjectUuid([0; 16]))..=(last, ObjectUuid([u8::MAX; 16]));
        self.with_index(|index| Ok(index.range(all).map(|(_, entry)| entry.clone()).collect()))
    }

    /// The entries that satisfy `accepts`, ordered by event.
    pub(crate) fn list(&self, accepts: impl Fn(&Contribution) -> bool) -> Result<Vec<ContributionEntry>> {
        self.with_index(|index| Ok(index.values().filter(|entry| accepts(&entry.contribution)).cloned().collect()))
    }

    /// An entry's own document, which may be only a head; `None` if it has none, or if its key is destroyed or lost.
    pub(super) fn load_document(&self, entry: &ContributionEntry) -> Result<Option<Vec<u8>>, StoreError> {
        self.stored.read_document(entry.number)
    }

    /// A head, chunk or index; `None` if it is destroyed or lost.
    pub(super) fn load_decoded<T: for<'b> Decode<'b, ()>>(&self, number: u64) -> Result<Option<T>, StoreError> {
        let Some(bytes) = self.stored.read_document(QueueNumber(number))? else { return Ok(None) };
        minicbor::decode(&bytes).map(Some).map_err(|_| StoreError::Inconsistent { what: "draft" })
    }

    /// The terms that `extract` takes from a head or index.
    pub(super) fn load_terms<T: for<'b> Decode<'b, ()>>(
        &self,
        number: u64,
        extract: impl FnOnce(T) -> DraftTerms,
    ) -> Result<Option<Arc<DraftTerms>>, StoreError> {
        if let Some(cached) = self.terms.get(&number) {
            return Ok(Some(cached));
        }
        let terms = self.load_decoded::<T>(number)?.map(extract).map(Arc::new);
        Ok(terms.inspect(|terms| self.terms.insert(number, Arc::clone(terms))))
    }

    /// Saves a document in place of the previous one.
    pub(super) fn save(&self, contribution: Contribution, document: NewDocument) -> Result<ContributionEntry> {
        let contribution = truncate_title(contribution);
        self.with_index(|index| {
            check_quota(index, &contribution)?;
            let entry = self.write_parts_and_entry(contribution, document)?;
            if let Some(before) = index.insert(index_key(&entry.contribution), entry.clone()) {
                // A crash before this removal leaves both entries; the newer one is used when loading.
                let unused =
                    &before.contribution.chunk_and_index_numbers() - &entry.contribution.chunk_and_index_numbers();
                self.destroy_records(unused.into_iter().chain([before.number]))?;
            }
            Ok(entry)
        })
    }

    /// Writes the new parts, and then the entry that names them.
    fn write_parts_and_entry(
        &self,
        mut contribution: Contribution,
        document: NewDocument,
    ) -> Result<ContributionEntry, StoreError> {
        let NewDocument { head, chunks, index } = document;
        if let (Some(layout), Some(index)) = (&mut contribution.layout, index) {
            let (positions, chunks): (Vec<u32>, Vec<Vec<u8>>) = chunks.into_iter().unzip();
            let parts = self.stored.push_all(chunks.into_iter().chain([index]).map(|part| (PART.to_vec(), part)))?;
            layout.chunks.extend(positions.into_iter().zip(parts.iter().map(|number| number.0)));
            layout.index = parts.last().map(|number| number.0);
        }
        Ok(ContributionEntry { number: self.stored.push(codec::encode(&contribution), head)?, contribution })
    }

    fn destroy_records(&self, numbers: impl IntoIterator<Item = QueueNumber>) -> Result<(), StoreError> {
        let numbers = Vec::from_iter(numbers);
        numbers.iter().for_each(|number| self.terms.invalidate(&number.0));
        if numbers.is_empty() { Ok(()) } else { self.stored.remove(&numbers) }
    }

    /// Changes the status and keeps the document. If the entry no longer equals `copy`, only returns the current entry.
    pub(crate) fn set_status_if_unchanged(
        &self,
        copy: &ContributionEntry,
        state: ContributionStatus,
        now: UnixSeconds,
    ) -> Result<Option<ContributionEntry>> {
        self.update_if_unchanged(copy, |index| {
            let contribution = Contribution { state, since: now, ..copy.contribution.clone() };
            self.update(index, ContributionEntry { number: copy.number, contribution }).map(Some)
        })
    }

    /// Like [`Self::mark_published_and_destroy_document`], but only if the entry still equals `copy`.
    pub(super) fn mark_published_if_unchanged(
        &self,
        copy: &ContributionEntry,
        closed: Contribution,
    ) -> Result<Option<ContributionEntry>> {
        self.update_if_unchanged(copy, |index| self.store_published_and_destroy_draft(index, closed).map(Some))
    }

    /// Destroys an entry with its document.
    pub(crate) fn remove_if_unchanged(&self, copy: &ContributionEntry) -> Result<Option<ContributionEntry>> {
        self.update_if_unchanged(copy, |index| {
            self.destroy_records(copy.contribution.chunk_and_index_numbers().into_iter().chain([copy.number]))?;
            index.remove(&index_key(&copy.contribution));
            Ok(None)
        })
    }

    /// Records that an event is published, and destroys its document.
    pub(crate) fn mark_published_and_destroy_document(&self, contribution: Contribution) -> Result<ContributionEntry> {
        self.with_index(|index| self.store_published_and_destroy_draft(index, contribution))
    }

    /// Records the owner before an event is published, in case of a crash. Returns the previous entry, for [`Self::revert_claim`].
    pub(super) fn claim_ownership(&self, new: &Contribution) -> Result<Option<ContributionEntry>> {
        self.with_index(|index| {
            let before = index.get(&index_key(new)).cloned();
            match &before {
                Some(ContributionEntry { number, contribution }) => {
                    let contribution = Contribution { published: Some(new.version), ..contribution.clone() };
                    self.update(index, ContributionEntry { number: *number, contribution })?
                }
                None => self.store_published_and_destroy_draft(index, new.clone())?,
            };
            Ok(before)
        })
    }

    pub(super) fn revert_claim(&self, claimed: &Contribution, before: Option<ContributionEntry>) -> Result<()> {
        self.with_index(|index| match before {
            Some(before) => self.update(index, before).map(drop),
            None => Ok(self.stored.remove(index.remove(&index_key(claimed)).map(|claim| claim.number).as_slice())?),
        })
    }

    fn update_if_unchanged(
        &self,
        copy: &ContributionEntry,
        change: impl FnOnce(&mut ContributionIndex) -> Result<Option<ContributionEntry>>,
    ) -> Result<Option<ContributionEntry>> {
        self.with_index(|index| match index.get(&index_key(&copy.contribution)) {
            Some(current) if current == copy => change(index),
            current => Ok(current.cloned()),
        })
    }

    fn with_index<T>(&self, work: impl FnOnce(&mut ContributionIndex) -> Result<T>) -> Result<T> {
        let mut loaded = self.index.lock();
        let result = match &mut *loaded {
            Some(index) => work(index),
            unloaded => work(unloaded.insert(self.load_index_and_clean_up()?)),
        };
        if matches!(result, Err(ContributionError::Store(_))) {
            // A write may have stopped half way. Loading again destroys the parts that it left behind.
            *loaded = None;
        }
        result
    }

    /// Loads the index, skipping damaged entries, and destroys what an interrupted write left behind.
    fn load_index_and_clean_up(&self) -> Result<ContributionIndex> {
        let mut index = ContributionIndex::new();
        let mut outdated = BTreeSet::new();
        for (number, bytes) in self.stored.load_entries()? {
            // A chunk or index counts as outdated until an entry turns out to refer to it.
            if bytes == PART {
                outdated.insert(number);
                continue;
            }

            match codec::decode::<Contribution>(&bytes, ENTRY_BYTES_MAX) {
                Ok(contribution) => {
                    let replaced = index.insert(index_key(&contribution), ContributionEntry { number, contribution });
                    outdated.extend(replaced.map(|replaced| replaced.number));
                }
                Err(error) => tracing::error!(number = number.0, %error, "a contribution cannot be read"),
            }
        }

        for part in index.values().flat_map(|entry| entry.contribution.chunk_and_index_numbers()) {
            outdated.remove(&part);
        }

        // Reads go on when the store cannot be written, for example on a full disk.
        if !self.stored.is_read_only()
            && let Err(error) = self.destroy_records(outdated)
        {
            tracing::warn!(%error, "cannot remove outdated drafts: the next start tries again");
        }
        Ok(index)
    }

    fn update(&self, index: &mut ContributionIndex, entry: ContributionEntry) -> Result<ContributionEntry> {
        self.stored.replace_entry(entry.number, &codec::encode(&entry.contribution))?;
        index.insert(index_key(&entry.contribution), entry.clone());
        Ok(entry)
    }

    /// Records that a contribution, an event that an account saved at this hub, is now published. Its draft content
    /// is no longer needed and is destroyed; only a small record of its organisation and authors remains. Updates
    /// both the store and the in-memory `index`, and returns the new entry.
    fn store_published_and_destroy_draft(
        &self,
        index: &mut ContributionIndex,
        contribution: Contribution,
    ) -> Result<ContributionEntry> {
        // With no draft content, there is no size to count and no storage layout.
        let contribution = Contribution {
            bytes: 0,
            layout: None,
            state: ContributionStatus::Published,
            published: Some(contribution.version),
            published_authors: contribution.authors.clone(),
            ..truncate_title(contribution)
        };

        // If there is an earlier record, overwrite it, and drop its document, cached search terms and separately
        // stored pieces.
        let bytes = codec::encode(&contribution);
        let number = match index.get(&index_key(&contribution)) {
            Some(previous) => {
                self.stored.replace_entry_and_destroy_document(previous.number, &bytes)?;
                self.terms.invalidate(&previous.number.0);
                self.destroy_records(previous.contribution.chunk_and_index_numbers())?;
                previous.number
            }
            None => self.stored.push_entry(&bytes)?,
        };
        let entry = ContributionEntry { number, contribution };
        index.insert(index_key(&entry.contribution), entry.clone());

        // The number of records is limited, so the oldest published ones may have to go.
        while index.len() > ENTRIES_MAX {
            let Some(oldest) = find_oldest_published_entry(index).cloned() else { break };
            self.stored.remove(&[oldest.number])?;
            index.remove(&index_key(&oldest.contribution));
        }
        Ok(entry)
    }
}

fn index_key(contribution: &Contribution) -> (ObjectUuid, ObjectUuid) {
    (contribution.event, contribution.organisation)
}

fn check_quota(index: &ContributionIndex, new: &Contribution) -> Result<()> {
    if new.state == ContributionStatus::OnHold {
        // Exempt from quotas: the event will be released, and could not be edited without its entry.
        return Ok(());
    }

    let others = index.values().map(|entry| &entry.contribution).filter(|other| index_key(other) != index_key(new));
    let open: Vec<&Contribution> = others.filter(|other| other.state != ContributionStatus::Published).collect();
    if open.iter().filter(|other| other.account == new.account).count() >= OPEN_PER_ACCOUNT_MAX {
        return Err(ContributionError::Full("this account has 1000 drafts and contributions"));
    }

    let own_sizes = open.iter().filter(|other| other.organisation == new.organisation).map(|other| other.bytes);
    if own_sizes.fold(new.bytes, u64::saturating_add) > OPEN_BYTES_PER_ORGANISATION_MAX {
        return Err(ContributionError::Full("this organisation has 128 MiB of drafts and contributions"));
    }

    let total_bytes = open.iter().map(|other| other.bytes).fold(new.bytes, u64::saturating_add);
    if open.len() >= OPEN_MAX || total_bytes > OPEN_BYTES_MAX {
        return Err(ContributionError::Full("this hub has no room for more drafts and contributions"));
    }
    Ok(())
}

/// The oldest published entry. Compares times, because an entry may keep its number when it changes.
fn find_oldest_published_entry(index: &ContributionIndex) -> Option<&ContributionEntry> {
    let published = index.values().filter(|entry| entry.contribution.state == ContributionStatus::Published);
    published.min_by_key(|entry| (entry.contribution.since, entry.number))
}

fn truncate_title(contribution: Contribution) -> Contribution {
    let title = contribution.title.chars().take(TITLE_CHARS_MAX).collect();
    Contribution { title, ..contribution }
}

pub(crate) type Result<T, E = ContributionError> = std::result::Result<T, E>;

/// An event that an organisation served by this hub is drafting or has submitted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Contribution {
    #[n(0)]
    pub event: ObjectUuid,
    /// The version of the stored document or, if there is none, the newest published version.
    #[n(1)]
    pub version: ObjectVersion,
    #[n(2)]
    pub title: String,
    /// The organisation that owns it.
    #[n(3)]
    pub organisation: ObjectUuid,
    /// The account that changed it last.
    #[n(4)]
    pub account: AccountId,
    /// Size of its document, without a published version to which it adds; 0 if it has none.
    #[n(5)]
    pub bytes: u64,
    /// When its status last changed.
    #[n(6)]
    pub since: UnixSeconds,
    #[n(7)]
    pub state: ContributionStatus,
    /// The newest version that its organisation has published, or is about to.
    #[n(8)]
    pub published: Option<ObjectVersion>,
    /// The accounts that see the whole event. Absent in entries written by release 0.1.0.
    #[n(9)]
    pub authors: Option<Vec<AccountId>>,
    /// The version at the source MISP server, if that server's notes, proposals or clusters have raised the version at this hub.
    #[n(10)]
    pub source_version: Option<ObjectVersion>,
    /// The authors of the published version, for when the draft of the next one is deleted.
    #[n(11)]
    pub published_authors: Option<Vec<AccountId>>,
    /// The withdrawn version that this resubmission replaces. The new document is not a copy, so it survives that version's
    /// erasure.
    #[n(12)]
    pub replaces: Option<ObjectVersion>,
    /// Where the rest of the event is, if the entry's document is only its head. Releases up to 0.3.0 stored the whole event.
    #[n(13)]
    pub layout: Option<DraftLayout>,
    /// What `sharing.toml` calls its organisation. Releases up to 0.5.0 did not record it.
    #[n(14)]
    pub source: Option<String>,
}

/// The parts of a draft besides its head. Chunks and the index are documents of further queue entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DraftLayout {
    /// The published version to which the draft adds.
    #[n(0)]
    pub(super) base: Option<ObjectVersion>,
    /// For each chunk, the position of its first element and its queue number.
    #[n(1)]
    pub(super) chunks: Vec<(u32, u64)>,
    /// The queue number of the terms that are not in the head.
    #[n(2)]
    pub(super) index: Option<u64>,
}

impl DraftLayout {
    /// The queue number of the only chunk that can have this position.
    pub(super) fn find_chunk(&self, position: u32) -> Option<u64> {
        let after = self.chunks.partition_point(|(first, _)| *first <= position);
        self.chunks.get(after.checked_sub(1)?).map(|(_, number)| *number)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ContributionStatus {
    /// The organisation is still editing the event.
    #[n(0)]
    Draft,
    /// A copy is in the waiting room, for an operator to publish or reject.
    #[n(1)]
    Submitted,
    /// Rejected by an operator, with the reason.
    #[n(2)]
    Refused(#[n(0)] String),
    /// Accepted for publishing, and sent when its hold window (a delay that allows cancelling) ends.
    #[n(3)]
    OnHold,
    /// It is published, and there is no newer draft.
    #[n(4)]
    Published,
}

/// A contribution in the queue. Each document gets a new number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContributionEntry {
    pub number: QueueNumber,
    /// The stored metadata.
    pub contribution: Contribution,
}

/// Why a contribution cannot be saved or found.
#[derive(Debug, Error)]
pub enum ContributionError {
    /// A quota is exhausted.
    #[error("{0}: publish or delete some of them first")]
    Full(&'static str),

    /// The waiting room has refused it, or cannot be changed.
    #[error("{0}")]
    Room(#[from] ServiceError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ContributionError> for ServiceError {
    fn from(error: ContributionError) -> Self {
        match error {
            ContributionError::Full(_) => Self::usage_error(error.to_string()),
            ContributionError::Room(error) => error,
            ContributionError::Store(error) => error.into(),
        }
    }
}

impl ContributionStatus {
    /// Its name in responses.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Draft => "draft",
            Self::Submitted => "submitted",
            Self::Refused(_) => "refused",
            Self::OnHold => "on-hold",
            Self::Published => "published",
        }
    }
}

impl Contribution {
    pub(crate) fn authors(&self) -> &[AccountId] {
        self.authors.as_deref().unwrap_or_default()
    }

    /// The queue numbers of the draft's chunks and index.
    pub(super) fn chunk_and_index_numbers(&self) -> BTreeSet<QueueNumber> {
        let Some(layout) = &self.layout else { return BTreeSet::new() };
        layout.chunks.iter().map(|(_, number)| *number).chain(layout.index).map(QueueNumber).collect()
    }

    /// The status as JSON, shown to the owning organisation next to the event.
    pub(crate) fn status_json(&self) -> Value {
        let reason = if let ContributionStatus::Refused(reason) = &self.state { Some(reason) } else { None };
        json!({ "state": self.state.name(), "since": self.since.0.to_string(), "reason": reason })
    }
}

#[cfg(test)]
mod tests {
    use cresset_hub::access::AccountId;
    use cresset_protocol::ids::ObjectVersion;

    use super::*;

    fn draft(event: usize, account: &str, bytes: u64) -> Contribution {
        Contribution {
            event: ObjectUuid((event as u128).to_be_bytes()),
            version: ObjectVersion(1),
            title: String::new(),
            organisation: ObjectUuid([1; 16]),
            account: AccountId::parse(account).unwrap(),
            bytes,
            since: UnixSeconds(1),
            state: ContributionStatus::Draft,
            published: None,
            authors: None,
            source_version: None,
            published_authors: None,
            replaces: None,
            layout: None,
            source: None,
        }
    }

    fn entry(number: u64, contribution: Contribution) -> ((ObjectUuid, ObjectUuid), ContributionEntry) {
        (index_key(&contribution), ContributionEntry { number: QueueNumber(number), contribution })
    }

    #[test]
    fn the_least_recently_changed_published_entry_is_evicted() {
        let all = [
            (1, 9, ContributionStatus::Published),
            (2, 5, ContributionStatus::Published),
            (3, 1, ContributionStatus::Draft),
        ];
        let index = ContributionIndex::from(all.map(|(number, since, state)| {
            entry(
                number,
                Contribution { since: UnixSeconds(since), state, ..draft(number as usize, "0000000000000001", 0) },
            )
        }));
        assert_eq!(find_oldest_published_entry(&index).unwrap().number, QueueNumber(2));
    }

    #[test]
    fn no_account_or_organisation_fills_the_queue() {
        let one = "0000000000000001";
        let other = "0000000000000002";
        let mut index: ContributionIndex =
            (0..OPEN_PER_ACCOUNT_MAX).map(|event| entry(1, draft(event, one, 1))).collect();
        let is_full = |index: &ContributionIndex, new: Contribution| check_quota(index, &new).is_err();
        assert!(is_full(&index, draft(OPEN_PER_ACCOUNT_MAX, one, 1)));
        // A replacement needs no room, and another account has its own quota.
        assert!(!is_full(&index, draft(0, one, 1)) && !is_full(&index, draft(OPEN_PER_ACCOUNT_MAX, other, 1)));
        // The byte quota is for the organisation, however many accounts it has.
        let large = draft(OPEN_PER_ACCOUNT_MAX, other, OPEN_BYTES_PER_ORGANISATION_MAX);
        assert!(is_full(&index, large.clone()));
        assert!(!is_full(&index, Contribution { organisation: ObjectUuid([2; 16]), ..large.clone() }));
        assert!(!is_full(&index, Contribution { state: ContributionStatus::OnHold, ..large }));
        // Published entries have no document.
        index.values_mut().for_each(|entry| entry.contribution.state = ContributionStatus::Published);
        assert!(!is_full(&index, draft(OPEN_PER_ACCOUNT_MAX, one, 1)));
    }
}
