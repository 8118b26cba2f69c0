//! Reads the activity record. Every call blocks.

use std::ops::ControlFlow;

use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::{Store, StoreError};

use super::record::{AccessRecord, AccountId, Activity, ActivityRecord, KeyId};
use super::rows::{self, PAGE, RecordIndex};
use super::service::ActivityLog;
use crate::tables::{Table, TableRows};

/// A stored record with its number. Numbers ascend, with holes.
pub type NumberedRecord = (u64, ActivityRecord);

impl ActivityLog {
    /// Visits the records of an index that reach into the time from `since` on, also the unwritten ones, in the order of
    /// writing. Returns how many could not be read.
    pub fn visit(
        &self,
        index: RecordIndex,
        since: UnixSeconds,
        visit: &mut dyn FnMut(ActivityRecord) -> ControlFlow<()>,
    ) -> Result<u64, StoreError> {
        let store = self.rows.store()?;
        let listed = self.rows.open_index(&store, index);
        let (end, unwritten) = self.snapshot_end_and_buffer(&store, index)?;
        let mut visit_if_recent =
            |record: ActivityRecord| if record.last >= since { visit(record) } else { ControlFlow::Continue(()) };

        let mut unreadable = 0;
        let mut from = rows::first_number_at(since);
        loop {
            let mut numbers = load_index_page(&listed, from)?;
            numbers.retain(|number| *number < end);
            let Some(last) = numbers.last() else { break };
            from = last + 1;

            let records = load_readable_records(&store, &numbers)?;
            unreadable += (numbers.len() - records.len()) as u64;
            if records.into_iter().try_for_each(|(_, record)| visit_if_recent(record)).is_break() {
                return Ok(unreadable);
            }
        }

        let _ = unwritten.into_iter().try_for_each(visit_if_recent);
        Ok(unreadable)
    }

    /// The newest `limit` stored records of an index and its unwritten ones, oldest first.
    pub fn list_newest(&self, index: RecordIndex, limit: usize) -> Result<Vec<ActivityRecord>, StoreError> {
        let store = self.rows.store()?;
        let (end, unwritten) = self.snapshot_end_and_buffer(&store, index)?;

        let numbers = rows::load_numbers_below(&self.rows.open_index(&store, index), end, limit)?;
        let stored = load_readable_records(&store, &numbers)?;
        Ok(stored.into_iter().rev().map(|(_, record)| record).chain(unwritten).collect())
    }

    /// One page of all stored records, starting at the number `from`, and the number at which the next page starts.
    pub fn read_page(&self, from: u64) -> Result<(Vec<NumberedRecord>, u64), StoreError> {
        let page = rows::load_page(&Table::Activity.open(&*self.rows.store()?), from)?;
        let next = page.last().map_or(from, |(last, _)| last.saturating_add(1));
        Ok((page.iter().filter_map(|(number, row)| Some((*number, rows::decode_row(row)?))).collect(), next))
    }

    /// Visits uses of credentials, among them each account's last accepted and last refused one.
    pub fn visit_last_uses(&self, visit: &mut dyn FnMut(&ActivityRecord)) -> Result<(), StoreError> {
        let store = self.rows.store()?;
        let flushing = self.flushing.lock();
        let is_use = |record: &&ActivityRecord| matches!(record.activity, Activity::Use { .. });
        let unwritten = Vec::from_iter(self.buffer.lock().records().filter(is_use).cloned());
        drop(flushing);

        let stored = Table::ActivityLastUses.open(&store).read_range("", "", usize::MAX)?;
        for record in stored.iter().filter_map(|(_, row)| rows::decode_row(row)).chain(unwritten) {
            visit(&record);
        }
        Ok(())
    }

    /// The account that once had a key.
    pub fn find_key_owner(&self, key: KeyId) -> Result<Option<AccountId>, StoreError> {
        let row = Table::ActivityKeyOwners.open(&*self.rows.store()?).get(self.rows.key_owner_name(key))?;
        Ok(row.and_then(|row| AccountId::parse(str::from_utf8(&row).ok()?)))
    }

    /// Entries of the access log with their numbers; `None` for one that is not about an account.
    pub fn read_access_log(&self, from: u64, limit: usize) -> Result<Vec<(u64, Option<AccessRecord>)>, StoreError> {
        // Releases up to 0.4.0 kept these in a table of their own, under lower numbers.
        let store = self.rows.store()?;
        let earlier = store.policies.accesses(from, limit)?.into_iter();
        let mut entries = Vec::from_iter(earlier.map(|(number, row)| (number, serde_json::from_slice(&row).ok())));

        let listed = self.rows.open_index(&store, RecordIndex::AccessLog);
        let mut from = from;
        while entries.len() < limit {
            let mut numbers = load_index_page(&listed, from)?;
            numbers.truncate(limit - entries.len());
            let Some(last) = numbers.last() else { break };
            from = last.saturating_add(1);

            let records = load_readable_records(&store, &numbers)?;
            entries.extend(records.iter().map(|(number, record)| (*number, record.to_access_record())));
        }
        Ok(entries)
    }

    /// The number from which the access log has `count` entries below `end`, or all of them if there are fewer.
    pub fn find_access_log_page_start(&self, end: u64, count: usize) -> Result<u64, StoreError> {
        let store = self.rows.store()?;
        let numbers = rows::load_numbers_below(&self.rows.open_index(&store, RecordIndex::AccessLog), end, count)?;
        if numbers.len() == count {
            return Ok(numbers.last().copied().unwrap_or(end));
        }

        let missing = (count - numbers.len()) as u64;
        Ok(find_earlier_access_log_end(&store)?.min(end).saturating_sub(missing))
    }

    /// The end of the stored records, and the records of an index that are not among them yet.
    fn snapshot_end_and_buffer(
        &self,
        store: &Store,
        index: RecordIndex,
    ) -> Result<(u64, Vec<ActivityRecord>), StoreError> {
        let _flushing = self.flushing.lock();
        let end = rows::load_end(store)?;

        let buffer = self.buffer.lock();
        let unwritten = buffer.records().filter(|record| RecordIndex::list_for(record).contains(&index));
        Ok((end, unwritten.cloned().collect()))
    }
}

fn load_index_page(listed: &TableRows<&Store>, from: u64) -> Result<Vec<u64>, StoreError> {
    Ok(rows::load_page(listed, from)?.into_iter().map(|(number, _)| number).collect())
}

fn load_readable_records(store: &Store, numbers: &[u64]) -> Result<Vec<NumberedRecord>, StoreError> {
    let mut records = Vec::new();
    for page in numbers.chunks(PAGE) {
        let _prefetch = Table::Activity.open(store).prefetch(page.iter().copied().map(rows::format_name));
        for &number in page {
            let record = rows::load_record(store, number)?;
            records.extend(record.map(|record| (number, record)));
        }
    }
    Ok(records)
}

/// Finds the end of the access log of releases up to 0.4.0 by binary search, because it can only be read forwards.
fn find_earlier_access_log_end(store: &Store) -> Result<u64, StoreError> {
    let mut low = 0;
    let mut high = 1 << 40;
    while low < high {
        let middle = low + (high - low) / 2;
        match store.policies.accesses(middle, 1)?.first() {
            Some((number, _)) => low = number + 1,
            None => high = middle,
        }
    }
    Ok(low)
}
