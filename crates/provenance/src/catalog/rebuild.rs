//! Computing the catalog's rows from the object records, for a migration or a repair. Needs no keys.

use super::entry::StoredEntry;
use super::feed::{self, ChangeKind};
use super::term_table;
use crate::db::{Batch, Db, decode_row};
use crate::error::Result;
use crate::progress::ProgressLogger;
use crate::record::{ObjectRecord, object_time_index_key};
use crate::schema::{Cf, Key};

/// Key in `meta` that tracks a rebuild of the change feed. Its value is the last time index key that was processed.
const FEED_PROGRESS: &str = "catalog/feed";

/// Whether a live version's catalog entry is missing or incomplete.
pub(crate) fn lacks_complete_entry(db: &Db, key: &Key) -> Result<bool> {
    Ok(read_complete_entry(db, key)?.is_none())
}

fn read_complete_entry(db: &Db, key: &Key) -> Result<Option<StoredEntry>> {
    let Some(entry) = StoredEntry::read(db, key)?.filter(|entry| !entry.has_lost_details()) else { return Ok(None) };
    Ok((!entry.is_in_term_table() || term_table::has_all_version_pairs(db, key)?).then_some(entry))
}

/// Writes the time index and the postings again. A version without an entry becomes unindexed.
pub(crate) fn rebuild_indexes(db: &Db) -> Result<()> {
    // The old rows stay: a surplus posting only costs time, while an interrupted repair must not lose any.
    term_table::rewrite_all_table_postings(db)?;

    let mut batch = db.new_batch();
    let mut progress = ProgressLogger::new("registering objects in the catalog");
    for row in db.scan(Cf::Object, &[], None) {
        let (key, value) = row?;
        let key = Key::from_bytes(&key);
        // `fsck` reports a record that cannot be read.
        let Ok(record) = decode_row::<ObjectRecord>(Cf::Object, &value) else { continue };
        index_record(db, &mut batch, &key, &record)?;

        progress.count_row_and_log_periodically();
        batch.commit_if_full()?;
    }

    delete_orphaned_time_rows(db, &mut batch)?;
    batch.commit()
}

/// Writes one version's row in the time index, and its catalog entry.
fn index_record(db: &Db, batch: &mut Batch<'_>, key: &Key, record: &ObjectRecord) -> Result<()> {
    batch.put(Cf::ObjectByTime, object_time_index_key(key, record), []);

    // An erased version has no data key, and no entry.
    if record.data_key.is_some() {
        let entry = read_complete_entry(db, key)?;
        entry.unwrap_or_else(|| StoredEntry::unindexed(Vec::new())).put_with_index_rows(batch, key);
    }
    Ok(())
}

/// Removes the rows of the time index whose object no longer exists.
fn delete_orphaned_time_rows(db: &Db, batch: &mut Batch<'_>) -> Result<()> {
    for row in db.scan(Cf::ObjectByTime, &[], None) {
        let (key, _) = row?;
        if !db.contains(Cf::Object, strip_time_prefix(&key))? {
            batch.delete(Cf::ObjectByTime, key);
        }
    }
    Ok(())
}

/// Empties the feed, and notes that [`resume_feed_rebuild`] has to fill it.
pub(crate) fn clear_feed_for_rebuild(batch: &mut Batch<'_>) {
    batch.delete_prefix(Cf::Change, []);
    batch.put(Cf::Meta, FEED_PROGRESS, []);
}

/// Fills an emptied feed with the state of every version, in the order of storing. Continues where it was interrupted.
pub(crate) fn resume_feed_rebuild(db: &Db) -> Result<()> {
    let Some(last_key) = db.get(Cf::Meta, FEED_PROGRESS)? else { return Ok(()) };
    let mut batch = db.new_batch();
    let mut progress = ProgressLogger::new("writing the change feed");

    // Appending a zero byte gives the first key after the last one that was processed.
    let resume_at = [last_key.as_slice(), &[0]].concat();
    for row in db.scan(Cf::ObjectByTime, &[], Some(&resume_at)) {
        let (time_key, _) = row?;
        append_state_to_feed(db, &mut batch, &Key::from_bytes(strip_time_prefix(&time_key)))?;

        progress.count_row_and_log_periodically();
        if batch.is_full() {
            batch.put(Cf::Meta, FEED_PROGRESS, time_key);
            batch.commit_and_restart()?;
        }
    }

    batch.delete(Cf::Meta, FEED_PROGRESS);
    batch.commit()
}

/// Adds the state of the version at `key` to the feed. Skips a missing or unreadable record.
fn append_state_to_feed(db: &Db, batch: &mut Batch<'_>, key: &Key) -> Result<()> {
    let Some(row) = db.get(Cf::Object, key)? else { return Ok(()) };
    let Ok(record) = decode_row::<ObjectRecord>(Cf::Object, &row) else { return Ok(()) };

    if let Some(kind) = ChangeKind::from_record(&record) {
        feed::append_changes(batch, &[(kind, key, record.stored)])?;
    }
    Ok(())
}

fn strip_time_prefix(time_key: &[u8]) -> &[u8] {
    time_key.get(size_of::<u64>()..).unwrap_or_default()
}
