//! Takes activity records, writes them, and reads them back. Every read blocks.
//!
//! The actions of commands that run without the hub wait in files beside the fence, which a restore does not touch.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cresset_network::transport::Clock;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Store, StoreError};
use parking_lot::Mutex;

use super::buffer::ActivityBuffer;
use super::rows::{self, ActivityRows, PAGE, RecordIndex};
use super::{
    AccessAction, AccessRecord, AccountId, Activity, ActivityRecord, Actor, KeyId, ObjectRead, Requester, Subject,
    WriteAction,
};
use crate::config::HubConfig;
use crate::state::clock::system_clock;
use crate::state::folder::{create_private_directory, write_atomically};
use crate::tables::{self, RowChange, Table, TableRows};

pub(super) const FILE_SUFFIX: &str = ".cbor";

/// The activity record of one hub.
pub struct ActivityLog {
    pub(super) rows: ActivityRows,
    pub(super) buffer: Mutex<ActivityBuffer>,
    /// Held while records move from the buffer to the store, so that a query finds each in one of the two.
    pub(super) flushing: Mutex<()>,
    /// Held while records are sealed, or taken from files.
    pub(super) maintaining: Mutex<()>,
    pub(super) offline_directory: PathBuf,
    /// The next free number, once it is known. Held during a write, so that records appear in their order.
    next_number: Mutex<Option<u64>>,
    clock: Clock,
    keep_s: u64,
    written: AtomicU64,
    is_failing: AtomicBool,
}

/// Figures since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ActivityCounts {
    /// Records that were written.
    pub written: u64,
    /// Records that wait in memory because the store refuses them.
    pub stuck: u64,
    /// Records for which there was no room, here or in a gateway process.
    pub lost: u64,
}

/// A stored record with its number. Numbers ascend, with holes.
pub type NumberedRecord = (u64, ActivityRecord);

impl ActivityLog {
    /// `secret` is the hub's lasting secret, which hides in row names whose records they are.
    pub(crate) fn new(config: &HubConfig, store: &Arc<Store>, secret: &[u8], clock: Clock) -> Self {
        Self {
            rows: ActivityRows::new(store, secret),
            buffer: Mutex::default(),
            flushing: Mutex::default(),
            maintaining: Mutex::default(),
            offline_directory: offline_directory(config),
            next_number: Mutex::default(),
            clock,
            keep_s: config.activity.keep.0,
            written: AtomicU64::default(),
            is_failing: AtomicBool::default(),
        }
    }

    /// The wall clock.
    pub fn now(&self) -> UnixSeconds {
        (self.clock)()
    }

    /// How long records are kept, in seconds.
    pub const fn keep_s(&self) -> u64 {
        self.keep_s
    }

    /// Figures for monitoring.
    pub fn counts(&self) -> ActivityCounts {
        let buffer = self.buffer.lock();
        let stuck = if self.is_failing.load(Ordering::Relaxed) { buffer.queued_count().max(1) as u64 } else { 0 };
        ActivityCounts { written: self.written.load(Ordering::Relaxed), stuck, lost: buffer.lost_count() }
    }

    /// Records something that happens now, without waiting for the store.
    pub fn record(&self, actor: Actor, activity: Activity) {
        self.enqueue(ActivityRecord::new(self.now(), actor, activity));
    }

    /// Adds a record to the buffer.
    pub fn enqueue(&self, record: ActivityRecord) {
        self.buffer.lock().add(record);
    }

    /// Records that the current requester wrote an object. What the hub does by itself is only in its signed log.
    pub fn record_write(&self, action: WriteAction, object: ObjectUuid) {
        let Some(requester) = Requester::current() else { return };
        requester.first_written.get_or_init(|| object);
        self.record(requester.actor, Activity::Write { action, object });
    }

    /// Records that the operator at the control socket gets content to which no reading policy applies. Fails if it is
    /// TLP:RED, and the record cannot be written.
    pub fn record_operator_read(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let Some(requester) = Requester::current() else { return Ok(()) };
        let tlp = codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX).map_or(Tlp::Red, |marking| marking.tlp);
        let object =
            ObjectRead { uuid: record.object.uuid, version: record.object.version, origin: record.origin, tlp };

        // The console uses the same services, but shows only what passes its viewer's reader.
        if object.tlp < Tlp::Amber || !matches!(requester.actor.subject, Subject::User(_)) {
            return Ok(());
        }

        if object.tlp == Tlp::Red {
            self.record_access(requester.actor, AccessAction::Read, object.uuid)?;
        }
        self.record(requester.actor, Activity::Reads(vec![object]));
        Ok(())
    }

    /// Writes an entry of the access log. Only a read, which is one of TLP:RED, fails if the store does.
    pub fn record_access(&self, actor: Actor, action: AccessAction, object: ObjectUuid) -> Result<(), StoreError> {
        let record = ActivityRecord::new(self.now(), actor, Activity::Access { action, object });
        if action == AccessAction::Read {
            return self.write(&[record]);
        }

        self.write_or_enqueue(record);
        Ok(())
    }

    /// Records an administrative action that `user` has just taken without giving a reason.
    pub fn record_order(&self, kind: ActionKind, user: u32, text: String) {
        self.write_or_enqueue(self.attribute_order(kind, user, text, String::new()));
    }

    /// Records something that this process does, such as its start.
    pub fn record_process_action(&self, kind: ActionKind, text: String) {
        self.enqueue(ActivityRecord::from_process_action(self.now(), kind, text));
    }

    /// Builds the record of an order, and marks the current request as described by it.
    pub fn attribute_order(&self, kind: ActionKind, user: u32, text: String, reason: String) -> ActivityRecord {
        let mut actor = Actor::from(Subject::User(user));
        if let Some(requester) = Requester::current() {
            requester.has_order.store(true, Ordering::Relaxed);
            actor = requester.actor;
        }
        ActivityRecord::new(self.now(), actor, Activity::Order { kind, user, text, reason })
    }

    /// Writes a record now if possible, and otherwise later: a full disk must not prevent an emergency action.
    pub fn write_or_enqueue(&self, record: ActivityRecord) {
        if self.write(std::slice::from_ref(&record)).is_err() {
            self.enqueue(record);
        }
    }

    /// Remembers whose keys these are, so that they can be attributed after their account has forgotten them.
    pub fn store_key_owners(&self, keys: &[(KeyId, AccountId)]) -> Result<(), StoreError> {
        let to_row = |(key, owner): &(KeyId, AccountId)| {
            Table::ActivityKeyOwners.change(self.rows.key_owner_name(*key), Some(owner.to_string().into_bytes()))
        };
        tables::commit_unsynced(&*self.rows.store()?, keys.iter().map(to_row).collect())
    }

    /// Writes the records that are queued now. Those that the store refuses stay queued.
    pub fn flush(&self) -> Result<(), StoreError> {
        let _flushing = self.flushing.lock();
        let mut remaining = self.buffer.lock().queued_count();
        while remaining > 0 {
            let batch = self.buffer.lock().take_batch();
            remaining = remaining.saturating_sub(batch.len().max(1));

            let written = self.write(&batch);
            self.is_failing.store(written.is_err(), Ordering::Relaxed);
            if written.is_err() {
                self.buffer.lock().put_back(batch);
                return written;
            }
        }
        Ok(())
    }

    /// Removes the oldest records from the buffer of a gateway process, which cannot write them.
    pub fn take_batch_for_writer(&self) -> Vec<ActivityRecord> {
        let mut buffer = self.buffer.lock();
        buffer.queue_all_series();
        buffer.queue_due_series(self.now());
        buffer.take_batch()
    }

    /// Numbers records, and writes them with their indexes in one batch.
    pub fn write(&self, records: &[ActivityRecord]) -> Result<(), StoreError> {
        let store = self.rows.store()?;
        let mut changes = self.update_last_uses(&store, records)?;

        let mut next_number = self.next_number.lock();
        let mut number = match *next_number {
            Some(number) => number,
            None => rows::load_end(&store)?,
        };
        let now = self.now();
        for record in records {
            number = number.max(rows::first_number_at(now.max(record.last)));
            changes.push(Table::Activity.change(rows::format_name(number), Some(rows::encode_row(record)?)));
            changes.extend(
                self.rows.index_names(number, record).iter().map(|name| Table::ActivityIndexes.empty_row(name)),
            );
            number = number.saturating_add(1);
        }

        // A write that fails may still have reached the store, so its numbers are not used again.
        *next_number = Some(number);
        if records.iter().any(must_survive_power_loss) {
            tables::commit(&store, changes)?;
        } else {
            tables::commit_unsynced(&store, changes)?;
        }
        self.written.fetch_add(records.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// The rows of last uses that these records replace.
    fn update_last_uses(&self, store: &Store, records: &[ActivityRecord]) -> Result<Vec<RowChange>, StoreError> {
        let mut by_time = Vec::from_iter(records);
        by_time.sort_by_key(|record| record.last);
        let mut newest = BTreeMap::new();
        for record in by_time {
            newest.extend(self.rows.last_use_name(record).map(|name| (name, record)));
        }

        // A use in the future is from a wrong clock, and would hide all real ones.
        let now = self.now();
        let mut changes = Vec::new();
        for (name, record) in newest {
            if rows::load_last_use(store, &name)?.is_none_or(|stored| stored.last <= record.last || stored.last > now) {
                changes.push(Table::ActivityLastUses.change(name, Some(rows::encode_row(record)?)));
            }
        }
        Ok(changes)
    }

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

/// Orders and reads of TLP:RED are worth the wait for the disk.
const fn must_survive_power_loss(record: &ActivityRecord) -> bool {
    matches!(record.activity, Activity::Order { .. } | Activity::Access { action: AccessAction::Read, .. })
}

pub(super) fn offline_directory(config: &HubConfig) -> PathBuf {
    config.fence_dir().join("activity")
}

/// Leaves the record of a finished command for the hub to take in. A failure is only logged.
pub fn record_offline_action(config: &HubConfig, kind: ActionKind, text: String) {
    let record = ActivityRecord::from_process_action(system_clock()(), kind, text);
    if let Err(error) = write_file(config, &record) {
        tracing::warn!(%error, "this command will not be listed by `cresset audit orders`");
    }
}

fn write_file(config: &HubConfig, record: &ActivityRecord) -> Result<(), Box<dyn Error>> {
    // The hub could not read what another user leaves.
    if config.data_dir.metadata()?.uid() != rustix::process::geteuid().as_raw() {
        return Err("it does not run as the owner of the data directory".into());
    }

    let directory = offline_directory(config);
    create_private_directory(&directory)?;
    let name = format!("{:020}-{:010}{FILE_SUFFIX}", record.first.0, std::process::id());
    Ok(write_atomically(&directory.join(name), &minicbor::to_vec(record)?)?)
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
