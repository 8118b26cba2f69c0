//! Records that are not written yet. Drops repeated reads and merges repeated requests, within fixed memory and without I/O.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};

use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};

use super::record::{Activity, ActivityRecord, GapCause, ObjectRead};

/// Maximum size of the queue.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// The part of the queue that only orders may fill, so that readers cannot crowd them out.
const ORDERS_RESERVE_BYTES: usize = 1 << 20;
/// A batch is full at this size.
const BATCH_BYTES: usize = 256 << 10;
/// The estimated size of a record, without its objects and free text.
const RECORD_BYTES: usize = 256;
const JOINED_READS_MAX: usize = 256;
/// Reads that are remembered. Beyond that they are forgotten, and so recorded again.
const SEEN_MAX: usize = 450_000;
/// Repeated activities that are merged at one time.
const SERIES_MAX: usize = 28_000;
/// The shortest time between two records of a repeated activity.
const SERIES_INTERVAL_S: u64 = 600;

#[derive(Default)]
pub(super) struct ActivityBuffer {
    queue: RecordQueue,
    /// Randomly keyed, so that nobody can hide a read behind a collision.
    hasher: RandomState,
    seen_reads: HashSet<u64>,
    series: HashMap<u64, Series>,
}

/// The occurrences of one activity of one actor on one day.
struct Series {
    began: u64,
    queued_at: u64,
    /// The occurrences since then.
    unqueued: Option<Box<ActivityRecord>>,
}

#[derive(Default)]
struct RecordQueue {
    records: VecDeque<ActivityRecord>,
    bytes: usize,
    gap: Option<ActivityRecord>,
    lost: u64,
}

impl ActivityBuffer {
    pub(super) fn add(&mut self, record: ActivityRecord) {
        let day = record.first.0 / SECONDS_PER_DAY;
        let scope = (record.actor, day, std::mem::discriminant(&record.activity));

        let series = match &record.activity {
            Activity::Reads(_) => return self.add_first_reads(record, day),
            Activity::Use { is_refused } => self.hasher.hash_one((scope, is_refused)),
            Activity::BulkRead { route, rights, .. } => self.hasher.hash_one((scope, route, rights)),
            Activity::Request { route } => self.hasher.hash_one((scope, route)),
            _ => return self.queue.push_or_count_as_lost(record),
        };
        self.add_to_series(series, record);
    }

    fn add_first_reads(&mut self, mut record: ActivityRecord, day: u64) {
        let scope = self.hasher.hash_one((record.actor, day));
        let has_room = self.queue.has_room_for(&record);
        let Activity::Reads(objects) = &mut record.activity else { return };
        if self.seen_reads.len() >= SEEN_MAX {
            self.seen_reads.clear();
        }

        objects.retain(|object| {
            let read = self.hasher.hash_one((scope, object));
            // A read that is lost must not keep the next one from being recorded.
            if has_room { self.seen_reads.insert(read) } else { !self.seen_reads.contains(&read) }
        });
        objects.shrink_to_fit();

        let is_covered = objects.is_empty() || (has_room && self.queue.try_extend_last_reads(&record));
        if !is_covered {
            self.queue.push_or_count_as_lost(record);
        }
    }

    /// Queues the first occurrence, and merges the later ones.
    fn add_to_series(&mut self, key: u64, record: ActivityRecord) {
        if let Some(series) = self.series.get_mut(&key) {
            match &mut series.unqueued {
                Some(earlier) => earlier.merge(&record),
                None => series.unqueued = Some(Box::new(record)),
            }
            return;
        }

        if self.series.len() < SERIES_MAX {
            self.series.insert(key, Series { began: record.first.0, queued_at: record.first.0, unqueued: None });
        }
        self.queue.push_or_count_as_lost(record);
    }

    /// Queues the merged occurrences that are due. The intervals triple, so that a client which polls all day causes
    /// at most seven records.
    pub(super) fn queue_due_series(&mut self, now: UnixSeconds) {
        self.series.retain(|_, series| {
            let is_over = series.began / SECONDS_PER_DAY != now.0 / SECONDS_PER_DAY;
            let interval = series.queued_at.saturating_sub(series.began).saturating_mul(2).max(SERIES_INTERVAL_S);
            let is_due = is_over || now.0 >= series.queued_at.saturating_add(interval);

            if is_due && self.queue.move_if_room(&mut series.unqueued) {
                series.queued_at = now.0;
            }
            !is_over || series.unqueued.is_some()
        });
    }

    /// Queues all merged occurrences.
    pub(super) fn queue_all_series(&mut self) {
        for series in self.series.values_mut() {
            self.queue.move_if_room(&mut series.unqueued);
        }
    }

    /// Removes the oldest queued records.
    pub(super) fn take_batch(&mut self) -> Vec<ActivityRecord> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(record) = self.queue.records.pop_front()
        {
            bytes += estimate_bytes(&record);
            batch.push(record);
        }
        self.queue.bytes -= bytes;

        // The gap stays open while the queue is stuck, so that it becomes one record.
        if self.queue.records.is_empty() {
            batch.extend(self.queue.gap.take());
        }
        batch
    }

    /// Undoes [`Self::take_batch`].
    pub(super) fn put_back(&mut self, batch: Vec<ActivityRecord>) {
        for record in batch.into_iter().rev() {
            self.queue.bytes += estimate_bytes(&record);
            self.queue.records.push_front(record);
        }
    }

    /// All records, queued or not.
    pub(super) fn records(&self) -> impl Iterator<Item = &ActivityRecord> {
        let merged = self.series.values().filter_map(|series| series.unqueued.as_deref());
        self.queue.records.iter().chain(&self.queue.gap).chain(merged)
    }

    pub(super) fn queued_count(&self) -> usize {
        self.queue.records.len() + usize::from(self.queue.gap.is_some())
    }

    pub(super) const fn lost_count(&self) -> u64 {
        self.queue.lost
    }
}

impl RecordQueue {
    fn has_room_for(&self, record: &ActivityRecord) -> bool {
        let reserve = if matches!(record.activity, Activity::Order { .. }) { 0 } else { ORDERS_RESERVE_BYTES };
        self.bytes + estimate_bytes(record) + reserve <= QUEUE_BYTES_MAX
    }

    /// Adds reads to the last record, if that has a few others of the same actor and second. Returns whether it did.
    fn try_extend_last_reads(&mut self, record: &ActivityRecord) -> bool {
        let Some(last) = self.records.back_mut() else { return false };
        let (Activity::Reads(earlier), Activity::Reads(new)) = (&mut last.activity, &record.activity) else {
            return false;
        };
        if (last.actor, last.first) != (record.actor, record.first) || earlier.len() + new.len() > JOINED_READS_MAX {
            return false;
        }

        earlier.extend_from_slice(new);
        self.bytes += size_of_val(new.as_slice());
        true
    }

    /// Returns whether there was a record, and room for it.
    fn move_if_room(&mut self, source: &mut Option<Box<ActivityRecord>>) -> bool {
        let Some(record) = source.take_if(|record| self.has_room_for(record)) else { return false };
        self.push_or_count_as_lost(*record);
        true
    }

    fn push_or_count_as_lost(&mut self, record: ActivityRecord) {
        // A gateway process reports its losses by such a record.
        let is_overflow = record.activity == Activity::Gap(GapCause::Overflow);
        if !is_overflow && self.has_room_for(&record) {
            self.bytes += estimate_bytes(&record);
            self.records.push_back(record);
            return;
        }

        let times = if is_overflow { record.times } else { 1 };
        let loss = ActivityRecord { times, ..ActivityRecord::from_gap(record.first, record.last, GapCause::Overflow) };
        self.lost = self.lost.saturating_add(times);
        match &mut self.gap {
            Some(gap) => gap.merge(&loss),
            None => self.gap = Some(loss),
        }
    }
}

fn estimate_bytes(record: &ActivityRecord) -> usize {
    match &record.activity {
        Activity::Reads(objects) => RECORD_BYTES + objects.len() * size_of::<ObjectRead>(),
        Activity::Order { text, reason, .. } => RECORD_BYTES + text.len() + reason.len(),
        Activity::BulkRead { rights, .. } => RECORD_BYTES + rights.len(),
        _ => RECORD_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
    use cresset_protocol::log::events::ActionKind;
    use cresset_protocol::object::marking::Tlp;

    use super::*;
    use crate::activity::record::Subject;

    fn record(at: u64, activity: Activity) -> ActivityRecord {
        ActivityRecord::new(UnixSeconds(at), Subject::User(1).into(), activity)
    }

    fn read(at: u64, version: u64) -> ActivityRecord {
        let version = ObjectVersion(version);
        let object = ObjectRead { uuid: ObjectUuid([1; 16]), version, origin: HubId([2; 16]), tlp: Tlp::Amber };
        record(at, Activity::Reads(vec![object]))
    }

    fn drain(buffer: &mut ActivityBuffer) -> Vec<ActivityRecord> {
        std::iter::repeat_with(|| buffer.take_batch()).take_while(|batch| !batch.is_empty()).flatten().collect()
    }

    #[test]
    fn a_version_is_recorded_at_its_first_read_of_each_day() {
        let mut buffer = ActivityBuffer::default();
        for (at, version) in [(1, 1), (2, 1), (3, 2), (SECONDS_PER_DAY, 1)] {
            buffer.add(read(at, version));
        }
        assert_eq!(drain(&mut buffer), [read(1, 1), read(3, 2), read(SECONDS_PER_DAY, 1)]);
    }

    #[test]
    fn a_day_of_polls_makes_seven_records_that_count_them_all() {
        let mut buffer = ActivityBuffer::default();
        for at in (0..SECONDS_PER_DAY).step_by(60) {
            buffer.add(record(at, Activity::Use { is_refused: false }));
            buffer.queue_due_series(UnixSeconds(at + 60));
        }

        let records = drain(&mut buffer);
        assert_eq!(records.len(), 7);
        assert_eq!(records.iter().map(|record| record.times).sum::<u64>(), 1_440);
        assert_eq!(records[6].last.0, SECONDS_PER_DAY - 60);
        assert!(buffer.series.is_empty());
    }

    #[test]
    fn a_full_buffer_still_takes_orders_and_reports_what_it_lost() {
        let mut buffer = ActivityBuffer::default();
        for version in 0..30_000 {
            buffer.add(read(version, version));
        }
        let order = ActivityRecord::from_process_action(UnixSeconds(5), ActionKind::AccountChange, "disable".into());
        buffer.add(order.clone());
        let failed = buffer.take_batch();
        buffer.put_back(failed);

        let mut records = drain(&mut buffer);
        let gap = records.pop().unwrap();
        assert_eq!(records.pop(), Some(order));
        assert_eq!(gap.activity, Activity::Gap(GapCause::Overflow));
        assert_eq!((gap.first.0, gap.last.0), (records.len() as u64, 29_999));
        assert_eq!(gap.times + records.len() as u64, 30_000);

        buffer.add(read(30_000, 29_999));
        assert_eq!(drain(&mut buffer), [read(30_000, 29_999)], "a lost read does not count as recorded");
    }
}
