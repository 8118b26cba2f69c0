//! Reads, replaces and searches the catalog entries of stored versions.

use cresset_protocol::codec;
use zeroize::Zeroizing;

use super::{
    CatalogEntry, StoredEntry, TABLE_UNITS_MIN, TERMS_ROW, VersionDetails, decode_terms, delete_postings, details_key,
    encode_terms, has_term, has_term_table_marker, remove_terms, row_key, split_terms_and_run_id,
};
use crate::catalog::postings::posting_key;
use crate::catalog::term::Term;
use crate::catalog::{Catalog, term_table};
use crate::db::{Batch, decode_row};
use crate::erasure::{DataKey, EncryptionContext};
use crate::error::{Result, StoreError, none_if_payload_unreadable};
use crate::record::{ObjectRecord, ObjectRef};
use crate::schema::{Cf, Key};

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
        let key = self.logs.object_key(object)?;
        let Some(mut record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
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
    pub(in crate::catalog) fn filter_by_terms(
        &self,
        records: Vec<ObjectRecord>,
        groups: &[&[Term]],
    ) -> Result<Vec<ObjectRecord>> {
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
    pub(in crate::catalog) fn may_be_modified_since(&self, record: &ObjectRecord, time: u64) -> Result<bool> {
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
