//! The catalog entry of one stored version: its index terms, and its title and summary encrypted under its data key.

use cresset_protocol::codec;
use std::mem;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use super::postings::{self, IN_TABLE, OVERFLOW, PostingRuns, RunId, Term, UNINDEXED, posting_key};
use super::term_table::{self, UnitTerms};
use crate::catalog::Catalog;
use crate::db::{Batch, Db, decode_row};
use crate::erasure::{DataKey, EncryptionContext};
use crate::error::{Result, StoreError, none_if_payload_unreadable};
use crate::record::{ObjectRecord, ObjectRef};
use crate::schema::{Cf, Key};

/// Maximum terms per object: 200,000 indicators with five terms each. An object with more matches every query.
const TERMS_MAX: usize = 1 << 20;
/// The terms of an object with at least this many units are stored in a term table.
const TABLE_UNITS_MIN: u32 = 256;
/// Maximum terms in a version's table, counted once for each unit that has them, so that a queued entry fits a row. A version with
/// more is always read whole.
const UNIT_TERMS_MAX: usize = 3 * TERMS_MAX / 2;
/// Incremented when the set of indexed terms changes. Revision 1 adds words, topics and sectors, and 2 wildcards.
const REVISION: u8 = 2;
const TERM_BYTES: usize = 8;
const UUID_BYTES: usize = 16;

/// First byte of the keys of [`Cf::Summary`]. Terms have a row of their own because lists do not need them. Term tables use 2.
const DETAILS_ROW: u8 = 0;
const TERMS_ROW: u8 = 1;

/// The summary and index terms of an object. Stored with [`crate::NewPayload::with_entry`].
#[derive(Debug, Default)]
pub struct CatalogEntry {
    terms: Vec<u64>,
    /// The terms that may share an index row with other objects (see `runs`).
    common: Vec<u64>,
    /// The terms that were added before the first unit.
    object_terms: Vec<u64>,
    unit_terms: UnitTerms,
    has_overflowed: bool,
    modified: u64,
    summary: Zeroizing<Vec<u8>>,
}

impl CatalogEntry {
    /// Creates an entry without terms. `modified` is the last change in seconds, and is raised to the object's version if lower.
    pub fn new(summary: Vec<u8>, modified: u64) -> Self {
        Self { modified, summary: summary.into(), ..Self::default() }
    }

    /// For [`Catalog::add_terms`]: makes a version unindexed, so that it matches every query until it gets a new entry.
    pub fn unindexed() -> Self {
        Self { terms: vec![UNINDEXED], ..Self::default() }
    }

    /// Replaces the summary.
    pub fn set_summary(&mut self, summary: Vec<u8>) {
        self.summary = Zeroizing::new(summary);
    }

    /// Attributes the terms that follow to the next unit, for [`Catalog::units_with`]. Call it for every unit in order, or never.
    pub fn begin_unit(&mut self) {
        if self.unit_terms.units == 0 {
            self.object_terms.clone_from(&self.terms);
        }
        self.unit_terms.units += 1;
    }

    /// Adds a term under which the object is found.
    pub fn add(&mut self, term: Term) {
        if !self.has_overflowed {
            self.terms.push(term.first);
        }
        if self.unit_terms.units > 0 && self.unit_terms.pairs.len() <= UNIT_TERMS_MAX {
            self.unit_terms.pairs.push((term.first, self.unit_terms.units - 1));
        }
        if self.terms.len() >= 2 * TERMS_MAX {
            self.deduplicate_and_cap_terms();
        }
    }

    /// Adds a frequent term, such as a tag; never an indicator value. Objects stored together share one index row for it.
    pub fn add_common(&mut self, term: Term) {
        self.add(term);
        if self.common.len() <= postings::TERMS_MAX {
            self.common.push(term.first);
        }
    }

    fn deduplicate_and_cap_terms(&mut self) {
        self.terms.sort_unstable();
        self.terms.dedup();
        if self.terms.len() > TERMS_MAX {
            self.terms = vec![OVERFLOW];
            self.has_overflowed = true;
        }
    }

    /// Moves the terms of a large object out, for its term table.
    fn take_unit_terms(&mut self) -> Option<UnitTerms> {
        let mut taken = mem::take(&mut self.unit_terms);
        if self.has_overflowed
            || taken.units < TABLE_UNITS_MIN
            || taken.pairs.len() + self.object_terms.len() > UNIT_TERMS_MAX
        {
            return None;
        }

        self.object_terms.sort_unstable();
        self.object_terms.dedup();
        taken.pairs.extend(self.object_terms.iter().copied().zip(taken.units..));
        taken.pairs.sort_unstable();
        taken.pairs.dedup();

        self.terms = vec![IN_TABLE];
        self.common.clear();
        Some(taken)
    }

    /// The entry without its details, and the summary.
    fn into_stored_entry_and_summary(mut self, object: &ObjectRef) -> (StoredEntry, ByteVec) {
        self.deduplicate_and_cap_terms();
        let unit_terms = self.take_unit_terms();
        let modified = Term::modified_since(self.modified.max(object.version.0)).first;
        self.terms.insert(self.terms.partition_point(|term| *term < modified), modified);

        self.common.sort_unstable();
        self.common.dedup();
        let is_small = !self.has_overflowed && self.terms.len() <= postings::TERMS_MAX;
        let common = is_small.then(|| encode_terms(&self.common).into());

        let entry = StoredEntry {
            terms: encode_terms(&self.terms),
            details: Vec::new(),
            common,
            revision: Some(REVISION),
            unit_terms,
        };
        (entry, mem::take(&mut *self.summary).into())
    }
}

/// The title and summary of a version, stored encrypted under its data key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct VersionDetails {
    /// Title for lists.
    #[n(0)]
    pub title: String,
    /// For [`Store::search`](crate::Store::search).
    #[n(1)]
    pub(crate) observables: Vec<String>,
    #[n(2)]
    summary: Option<ByteVec>,
}

impl VersionDetails {
    /// The summary of the [`CatalogEntry`]; `None` while the version is unindexed.
    pub fn summary(&self) -> Option<&[u8]> {
        self.summary.as_ref().map(|summary| summary.as_slice())
    }

    /// Moves the plaintext out of a record.
    pub(crate) fn take_from_record(record: &mut ObjectRecord) -> Self {
        let title = mem::take(&mut record.title);
        let observables = mem::take(&mut record.observables);
        Self { title, observables, summary: None }
    }
}

#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(crate) struct StoredEntry {
    /// Sorted big-endian index terms, followed by a `RunId` if the entry shares index rows with other objects.
    #[cbor(n(0), with = "minicbor::bytes")]
    terms: Vec<u8>,
    /// Encrypted [`VersionDetails`]; empty if there are none.
    #[cbor(n(1), with = "minicbor::bytes")]
    details: Vec<u8>,
    /// The terms that may share an index row. Only set until the entry is stored.
    #[n(2)]
    common: Option<ByteVec>,
    /// The [`REVISION`] that created the entry. Only set until the entry is stored.
    #[n(3)]
    revision: Option<u8>,
    /// The terms for the term table. Only set until the entry is stored.
    #[n(4)]
    unit_terms: Option<UnitTerms>,
}

impl StoredEntry {
    /// For an object whose content is unknown: it may have been modified at any time.
    pub(crate) fn unindexed(details: Vec<u8>) -> Self {
        let terms = encode_terms(&[UNINDEXED, Term::modified_since(u64::MAX).first]);
        Self { terms, details, ..Self::default() }
    }

    pub(crate) fn read(db: &Db, key: &Key) -> Result<Option<Self>> {
        let Some(terms) = db.get(Cf::Summary, row_key(TERMS_ROW, key))? else { return Ok(None) };
        let details = db.get(Cf::Summary, details_key(key))?.unwrap_or_default();
        Ok(Some(Self { terms, details, ..Self::default() }))
    }

    fn is_unindexed(&self) -> bool {
        decode_terms(&self.terms).next() == Some(UNINDEXED)
    }

    pub(super) fn is_in_term_table(&self) -> bool {
        has_term_table_marker(&self.terms)
    }

    pub(crate) fn has_lost_details(&self) -> bool {
        self.details.is_empty() && !self.is_unindexed()
    }

    /// Writes the entry and one index row per term. Index rows shared with other objects (runs) are unchanged.
    pub(crate) fn put_with_index_rows(&self, batch: &mut Batch<'_>, key: &Key) {
        self.put_terms_and_details_rows(batch, key, &self.terms);
        decode_terms(&self.terms).for_each(|term| batch.put(Cf::Index, posting_key(term, key.as_ref()), []));
    }

    /// Adds the terms of the units to the term table. If that is full, returns an entry with all terms, to store in place of this one.
    fn store_or_inline_unit_terms(&self, batch: &mut Batch<'_>, key: &Key) -> Result<Option<Self>> {
        let Some(unit_terms) = &self.unit_terms else { return Ok(None) };
        if term_table::try_insert_version(batch, key, unit_terms)? {
            return Ok(None);
        }
        let mut terms = Vec::from_iter(decode_terms(&self.terms).filter(|term| *term != IN_TABLE));
        terms.extend(unit_terms.pairs.iter().map(|pair| pair.0));
        terms.sort_unstable();
        terms.dedup();
        let details = self.details.clone();
        Ok(Some(Self { terms: encode_terms(&terms), details, revision: self.revision, ..Self::default() }))
    }

    fn put_terms_and_details_rows(&self, batch: &mut Batch<'_>, key: &Key, terms: &[u8]) {
        batch.put(Cf::Summary, row_key(TERMS_ROW, key), terms);
        if !self.details.is_empty() {
            put_details(batch, key, &self.details);
        }
    }

    fn common_terms(&self) -> &[u8] {
        self.common.as_ref().map_or_default(|common| common.as_slice())
    }
}

/// Writes the entries of new versions and indexes their terms. Versions that share a common term share one index
/// row (a run); every other term gets a row of its own.
pub(crate) fn put_and_index_entries(batch: &mut Batch<'_>, entries: &[(&Key, &StoredEntry)]) -> Result<()> {
    let mut single_postings = Vec::new();
    for chunk in entries.chunks(postings::OBJECTS_MAX) {
        let runs = PostingRuns::new(chunk.iter().map(|(key, entry)| (*key, decode_terms(entry.common_terms()))));
        runs.put_index_rows(batch);
        for (key, entry) in chunk {
            put_new_entry(batch, key, entry, &runs, &mut single_postings)?;
        }
    }

    // Inserting in key order makes better use of the CPU cache.
    single_postings.sort_unstable_by_key(|(term, _)| *term);
    for (term, key) in single_postings {
        batch.put(Cf::Index, posting_key(term, key.as_ref()), []);
    }
    Ok(())
}

/// Writes the entry of one new version, and adds the terms that `runs` does not index to `single_postings`.
fn put_new_entry<'k>(
    batch: &mut Batch<'_>,
    key: &'k Key,
    entry: &StoredEntry,
    runs: &PostingRuns,
    single_postings: &mut Vec<(u64, &'k Key)>,
) -> Result<()> {
    let replacement = entry.store_or_inline_unit_terms(batch, key)?;
    let entry = replacement.as_ref().unwrap_or(entry);

    // The entry records the id of its runs, so that an erasure can find them.
    let is_in_run = |term: u64| runs.has_term(term) && has_term(entry.common_terms(), Term { first: term, last: term });
    let run_id: &[u8] = if decode_terms(entry.common_terms()).any(is_in_run) { &runs.id } else { &[] };

    // An entry that was queued across an upgrade lacks the terms that the upgrade added to stored entries.
    let is_outdated = entry.revision != Some(REVISION) && !entry.is_unindexed();
    let marker = if is_outdated { encode_terms(&[UNINDEXED]) } else { Vec::new() };
    let (encoded_terms, _) = split_terms_and_run_id(&entry.terms);
    entry.put_terms_and_details_rows(batch, key, &[marker.as_slice(), encoded_terms.as_flattened(), run_id].concat());

    let terms = decode_terms(&marker).chain(decode_terms(&entry.terms));
    single_postings.extend(terms.filter(|term| !is_in_run(*term)).map(|term| (term, key)));
    Ok(())
}

pub(crate) fn put_details(batch: &mut Batch<'_>, key: &Key, sealed: &[u8]) {
    batch.put(Cf::Summary, details_key(key), sealed);
}

/// Deletes the entry of a version. Must come before any entry of the same uuid is put into the batch.
pub(crate) fn delete_version_entry(batch: &mut Batch<'_>, key: &Key) -> Result<()> {
    delete_postings(batch, key, &[])?;
    batch.delete(Cf::Summary, details_key(key));
    batch.delete(Cf::Summary, row_key(TERMS_ROW, key));
    batch.deleted_entries.insert(row_key(TERMS_ROW, key).as_ref().to_vec());
    Ok(())
}

/// Removes a version from its runs and deletes its single postings, except those in `retained_terms` or shared with other versions.
fn delete_postings(batch: &mut Batch<'_>, key: &Key, retained_terms: &[u8]) -> Result<()> {
    let db = batch.db();
    let terms_key = row_key(TERMS_ROW, key);
    let row = db.get(Cf::Summary, &terms_key)?.unwrap_or_default();
    if let (_, Some(id)) = split_terms_and_run_id(&row)
        && !batch.deleted_entries.contains(terms_key.as_ref())
    {
        postings::remove_version_from_runs(batch, key, id, decode_terms(&row))?;
    }

    let mut terms: Vec<u64> = decode_terms(&row).collect();
    term_table::remove_version_and_unused_pairs(batch, key, &mut terms)?;
    remove_terms(&mut terms, retained_terms);
    remove_shared_terms(batch, terms_key.as_ref(), &mut terms)?;

    for term in terms {
        batch.delete(Cf::Index, posting_key(term, key.as_ref()));
    }
    Ok(())
}

/// Removes from `terms` those that another version of the object has. All versions share one posting per term.
fn remove_shared_terms(batch: &Batch<'_>, terms_key: &[u8], terms: &mut Vec<u64>) -> Result<()> {
    let db = batch.db();
    let prefix = terms_key.get(..=UUID_BYTES).unwrap_or_default();
    let earlier =
        db.scan(Cf::Summary, prefix, None).take_while(|row| !row.as_ref().is_ok_and(|(key, _)| **key >= *terms_key));
    let later = db.scan(Cf::Summary, prefix, Some(terms_key));

    // Later versions first: during a migration the next one is still unindexed, which ends the search.
    for row in later.chain(earlier) {
        if terms.is_empty() {
            break;
        }
        let (other_key, other_terms) = row?;
        if *other_key != *terms_key && !batch.deleted_entries.contains(&*other_key) {
            remove_terms(terms, &other_terms);
        }
    }
    Ok(())
}

fn remove_terms(terms: &mut Vec<u64>, row: &[u8]) {
    let (others, _) = split_terms_and_run_id(row);
    terms.retain(|term| others.binary_search(&term.to_be_bytes()).is_err());
}

pub(crate) fn details_key(object: &Key) -> Key {
    row_key(DETAILS_ROW, object)
}

fn row_key(row: u8, object: &Key) -> Key {
    Key::from_bytes(&[row]).append(object.as_ref())
}

fn encode_terms(terms: &[u64]) -> Vec<u8> {
    terms.iter().flat_map(|term| term.to_be_bytes()).collect()
}

fn decode_terms(row: &[u8]) -> impl Iterator<Item = u64> {
    split_terms_and_run_id(row).0.iter().map(|term| u64::from_be_bytes(*term))
}

fn split_terms_and_run_id(row: &[u8]) -> (&[[u8; TERM_BYTES]], Option<&RunId>) {
    match row.split_last_chunk() {
        Some((terms, id)) if !row.len().is_multiple_of(TERM_BYTES) => (terms.as_chunks().0, Some(id)),
        _ => (row.as_chunks().0, None),
    }
}

fn has_term_table_marker(row: &[u8]) -> bool {
    decode_terms(row).next() == Some(IN_TABLE)
}

fn has_term(row: &[u8], term: Term) -> bool {
    let (terms, _) = split_terms_and_run_id(row);
    let first = terms.get(terms.partition_point(|held| u64::from_be_bytes(*held) < term.first));
    first.is_some_and(|held| term.contains(u64::from_be_bytes(*held)))
}

/// A lookup in a term table gives up after one seek or match for this many units, when reading them all costs little more.
const UNITS_PER_MATCH: usize = 4;
/// The terms of larger objects are read one row at a time.
const BATCHED_UNITS_MAX: u64 = 1_024;

impl Catalog {
    /// The title and summary of a version. `None` if it was erased or its data key is lost.
    pub fn details(&self, record: &ObjectRecord) -> Result<Option<VersionDetails>> {
        let Some(id) = record.data_key else { return Ok(None) };
        let Some(sealed) = self.db.get(Cf::Summary, details_key(&self.logs.object_key(&record.object)?))? else {
            // The catalog entry is lost or not migrated yet, so use the details in the record itself.
            return Ok(Some(VersionDetails::take_from_record(&mut record.clone())));
        };
        let context = details_encryption_context(&record.object);
        let plain =
            self.keys.data_keys().and_then(|keys| keys.decrypt_attached_secret(&keys.load_key(id)?, &context, &sealed));
        none_if_payload_unreadable(plain)?.map(|plain| decode_row(Cf::Summary, &plain)).transpose()
    }

    /// The details and data key of each version, in two reads. On `None`, call [`Catalog::details`] to learn the cause.
    pub(crate) fn decrypt_details_many(
        &self,
        records: &[&ObjectRecord],
    ) -> Result<Vec<Option<(VersionDetails, DataKey)>>> {
        let data_keys = self.keys.data_keys()?;
        let rows = records.iter().map(|record| Ok(details_key(&self.logs.object_key(&record.object)?)));
        let rows = self.db.get_many(Cf::Summary, &rows.collect::<Result<Vec<_>>>()?)?;
        let ids: Vec<_> = records.iter().filter_map(|record| record.data_key).collect();
        let mut keys = data_keys.load_keys(&ids)?.into_iter();

        let unlock = |(record, sealed): (&&ObjectRecord, Option<Vec<u8>>)| {
            let key = record.data_key.and_then(|_| keys.next()?)?;
            let plain =
                data_keys.decrypt_attached_secret(&key, &details_encryption_context(&record.object), &sealed?).ok()?;
            Some((decode_row(Cf::Summary, &plain).ok()?, key))
        };
        Ok(records.iter().zip(rows).map(unlock).collect())
    }

    /// [`Catalog::details`] of a version whose record is not at hand.
    pub fn details_of(&self, object: &ObjectRef) -> Result<Option<VersionDetails>> {
        let record = self.db.get_row(Cf::Object, self.logs.object_key(object)?)?;
        record.map_or(Ok(None), |record| self.details(&record))
    }

    /// Gives a stored version its title and entry, or replaces them. Does nothing if the version was erased. Not synced.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if the data key is lost.
    pub fn set_catalog_entry(&self, object: &ObjectRef, title: String, entry: CatalogEntry) -> Result<()> {
        let (entry, summary) = entry.into_stored_entry_and_summary(object);
        let _commit = self.db.lock_commit();
        let Some((key, mut record)) = self.read_stored_record(object)? else { return Ok(()) };
        if self.details(&record)?.is_none() {
            return Ok(());
        }

        let details =
            self.seal_details(&record, &VersionDetails { title, observables: Vec::new(), summary: Some(summary) })?;
        let mut batch = self.db.new_batch();
        if VersionDetails::take_from_record(&mut record) != VersionDetails::default() {
            batch.put_row(Cf::Object, &key, &record);
        }

        delete_postings(&mut batch, &key, &entry.terms)?;
        let entry = entry.store_or_inline_unit_terms(&mut batch, &key)?.unwrap_or(entry);
        StoredEntry { details, ..entry }.put_with_index_rows(&mut batch, &key);
        batch.commit_unsynced()
    }

    /// Adds terms to stored versions. Skips a version that was erased or replaced since its record was read. Not synced.
    pub fn add_terms(&self, additions: &[(ObjectRecord, CatalogEntry)]) -> Result<()> {
        let keys = additions.iter().map(|(record, _)| self.logs.object_key(&record.object));
        let keys = keys.collect::<Result<Vec<_>>>()?;

        let _commit = self.db.lock_commit();
        let stored = self.db.get_many(Cf::Object, &keys)?;
        let mut batch = self.db.new_batch();
        for (((record, entry), key), row) in additions.iter().zip(&keys).zip(stored) {
            let Some(row) = row else { continue };
            let current: ObjectRecord = decode_row(Cf::Object, &row)?;
            if current.data_key == record.data_key {
                self.merge_and_index_terms(&mut batch, key, entry)?;
            }
        }
        batch.commit_unsynced()
    }

    /// Indexes the terms of `entry` that the stored version lacks, and adds them to its row of terms.
    fn merge_and_index_terms(&self, batch: &mut Batch<'_>, key: &Key, entry: &CatalogEntry) -> Result<()> {
        let Some(row) = self.db.get(Cf::Summary, row_key(TERMS_ROW, key))? else { return Ok(()) };
        let mut terms = entry.terms.clone();
        remove_terms(&mut terms, &row);
        if terms.is_empty() {
            return Ok(());
        }

        for term in &terms {
            batch.put(Cf::Index, posting_key(*term, key.as_ref()), []);
        }

        terms.extend(decode_terms(&row));
        terms.sort_unstable();
        terms.dedup();
        let mut merged = encode_terms(&terms);
        if let (_, Some(run_id)) = split_terms_and_run_id(&row) {
            merged.extend(run_id);
        }
        batch.put(Cf::Summary, row_key(TERMS_ROW, key), merged);
        Ok(())
    }

    /// Whether a version is not indexed yet, and so matches every query.
    pub fn is_unindexed(&self, object: &ObjectRef) -> Result<bool> {
        Ok(StoredEntry::read(&self.db, &self.logs.object_key(object)?)?.is_some_and(|entry| entry.is_unindexed()))
    }

    /// Moves title and observables out of a new record into its entry.
    pub(crate) fn seal_details_into_entry(
        &self,
        key: &DataKey,
        record: &mut ObjectRecord,
        entry: Option<CatalogEntry>,
    ) -> Result<StoredEntry> {
        let (entry, summary) = entry.map(|entry| entry.into_stored_entry_and_summary(&record.object)).unzip();
        let plain =
            Zeroizing::new(codec::encode(&VersionDetails { summary, ..VersionDetails::take_from_record(record) }));
        let details =
            self.keys.data_keys()?.encrypt_attached_secret(key, &details_encryption_context(&record.object), &plain)?;
        Ok(match entry {
            Some(entry) => StoredEntry { details, ..entry },
            None => StoredEntry::unindexed(details),
        })
    }

    /// Encrypts details under the data key of a stored record.
    pub(crate) fn seal_details(&self, record: &ObjectRecord, details: &VersionDetails) -> Result<Vec<u8>> {
        let keys = self.keys.data_keys()?;
        let key = keys.load_key(record.data_key.ok_or(StoreError::Erased)?)?;
        keys.encrypt_attached_secret(
            &key,
            &details_encryption_context(&record.object),
            &Zeroizing::new(codec::encode(details)),
        )
    }

    /// Keeps the records that have a term from each group, or whose terms are lost.
    pub(super) fn filter_by_terms(&self, records: Vec<ObjectRecord>, groups: &[&[Term]]) -> Result<Vec<ObjectRecord>> {
        if groups.is_empty() {
            return Ok(records);
        }
        let mut matches = Vec::with_capacity(records.len());
        // The row of a large object takes megabytes.
        for chunk in records.chunk_by(|a, b| a.units.max(b.units) <= BATCHED_UNITS_MAX) {
            let keys = chunk.iter().map(|record| Ok(row_key(TERMS_ROW, &self.logs.object_key(&record.object)?)));
            let rows = self.db.get_many(Cf::Summary, &keys.collect::<Result<Vec<_>>>()?)?;
            for (record, row) in chunk.iter().zip(rows) {
                matches.push(row.map_or(Ok(true), |row| self.may_match_all_groups(record, &row, groups))?);
            }
        }
        Ok(records.into_iter().zip(matches).filter_map(|(record, is_match)| is_match.then_some(record)).collect())
    }

    fn may_match_all_groups(&self, record: &ObjectRecord, row: &[u8], groups: &[&[Term]]) -> Result<bool> {
        for terms in groups.iter().filter(|terms| !terms.iter().any(|term| has_term(row, *term))) {
            if !has_term_table_marker(row)
                || self.find_unit_positions_by_terms(record, terms)?.is_some_and(|found| found.is_empty())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The ascending positions of the units of a version that may have any of the terms; see [`CatalogEntry::begin_unit`].
    ///
    /// `None` if the caller has to look at all units: the version is small, unindexed or from an earlier release, or much of it matches.
    pub fn units_with(&self, record: &ObjectRecord, terms: &[Term]) -> Result<Option<Vec<usize>>> {
        if record.units < u64::from(TABLE_UNITS_MIN) {
            return Ok(None);
        }
        let Some(mut positions) = self.find_unit_positions_by_terms(record, terms)? else { return Ok(None) };
        positions.retain(|position| (*position as u64) < record.units);
        // A repair leaves an incomplete table in place, and makes the version unindexed.
        let row = self.db.get(Cf::Summary, row_key(TERMS_ROW, &self.logs.object_key(&record.object)?))?;
        Ok(row.is_some_and(|row| has_term_table_marker(&row)).then_some(positions))
    }

    fn find_unit_positions_by_terms(&self, record: &ObjectRecord, terms: &[Term]) -> Result<Option<Vec<usize>>> {
        let limit = record.units as usize / UNITS_PER_MATCH;
        term_table::find_positions(&self.db, &self.logs.object_key(&record.object)?, terms, limit)
    }

    /// Whether a version was modified at or after a time, or its terms are lost.
    pub(super) fn may_be_modified_since(&self, record: &ObjectRecord, time: u64) -> Result<bool> {
        if record.object.version.0 >= time {
            return Ok(true);
        }
        let terms = self.db.get(Cf::Summary, row_key(TERMS_ROW, &self.logs.object_key(&record.object)?))?;
        Ok(terms.is_none_or(|terms| has_term(&terms, Term::modified_since(time))))
    }
}

/// Omits the leaf index, which is not yet known when this hub's own object is encrypted.
fn details_encryption_context(object: &ObjectRef) -> EncryptionContext {
    let ObjectRef { uuid, version, log, .. } = object;
    EncryptionContext::new(&[b"details", uuid.as_bytes(), &version.0.to_be_bytes(), log.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{LOG, entry, find, open, reception, record, uuid};
    use crate::objects::put_objects;

    #[test]
    fn added_terms_are_found_and_are_erased_with_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let object = |n: u64| reception(record(n, 1), Some(entry(&store, &["common-tag", "value"])));
        store.receive((1..=5).map(object).collect()).unwrap();
        let records = store.catalog.records_from(&uuid(2), 3).unwrap();
        store.objects.erase_object(&records[2].object).unwrap();
        let additions = records.into_iter().map(|record| (record, entry(&store, &["value", "word"])));
        store.catalog.add_terms(&Vec::from_iter(additions)).unwrap();
        assert_eq!([find(&store, &[&["word"]]), find(&store, &[&["common-tag"]])], [vec![2, 3], vec![1, 2, 3, 5]]);

        (1..=5).for_each(|n| store.objects.erase_object(&record(n, 1).object).unwrap());
        assert_eq!(store.db.scan(Cf::Index, &[], None).count(), 0);
    }

    #[test]
    fn an_entry_of_an_earlier_release_from_the_queue_matches_every_query() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let object = reception(record(1, 1), Some(entry(&store, &["value"]))).object.unwrap();
        let mut queued = store.objects.encrypt_objects_and_persist_keys(vec![object]).unwrap().remove(0);
        queued.entry.as_mut().unwrap().revision = None;
        let mut batch = store.db.new_batch();
        let object = queued.record.object;
        put_objects(&mut batch, &[(store.logs.log_number(&LOG).unwrap(), object.index, &queued)]).unwrap();
        batch.commit().unwrap();
        assert!(find(&store, &[&["word"]]) == [1] && store.catalog.is_unindexed(&object).unwrap());

        store.catalog.set_catalog_entry(&object, String::new(), entry(&store, &["value"])).unwrap();
        assert!(find(&store, &[&["word"]]).is_empty() && !store.catalog.is_unindexed(&object).unwrap());
    }
}
