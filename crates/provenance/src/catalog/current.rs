//! The one definition of an object's current version.

use cresset_protocol::ids::ObjectUuid;

use super::VersionFilter;
use crate::catalog::Catalog;
use crate::db::{Row, decode_row};
use crate::error::Result;
use crate::record::{ObjectRecord, ObjectRef, ObjectStatus};
use crate::schema::{Cf, Key, range_end};

/// Number of records per object that [`Catalog::currents`] reads in its batch, oldest first.
const VERSIONS_AT_ONCE: usize = 8;

/// The state of an object, decided by its newest version. Versions that are held for review or were dropped do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CurrentVersion {
    /// The version to serve.
    Live(ObjectRecord),
    /// The newest version was withdrawn, erased or lost. No older version takes its place.
    Withdrawn(ObjectRecord),
    /// There is no version, apart from held or dropped ones; or the newest is set aside, and none may take its place.
    Absent,
}

impl CurrentVersion {
    fn from_records(records: impl Iterator<Item = ObjectRecord>) -> Self {
        match records.filter(can_be_current).max_by_key(version_sort_key) {
            Some(record) if record.standing == ObjectStatus::Withdrawn || record.is_content_lost() => {
                Self::Withdrawn(record)
            }
            Some(record) => Self::Live(record),
            None => Self::Absent,
        }
    }

    /// The version to serve, if there is one.
    pub fn live(self) -> Option<ObjectRecord> {
        match self {
            Self::Live(record) => Some(record),
            Self::Withdrawn(_) | Self::Absent => None,
        }
    }
}

impl Catalog {
    /// Applies `filter` to every current version and version history from now on. Only the first filter is kept.
    ///
    /// The change feed does not report what a filter sets aside, so the caller must invalidate its own caches, and tell
    /// polling clients with [`Catalog::append_notices`].
    pub fn set_version_filter(&self, filter: Box<dyn VersionFilter>) {
        let _ = self.filter.set(filter);
    }

    /// The current version of an object. Like all records from the catalog, it has no title: see [`Catalog::details`].
    pub fn current(&self, uuid: &ObjectUuid) -> Result<CurrentVersion> {
        match self.unfiltered_current(uuid)? {
            CurrentVersion::Live(record) if self.is_set_aside(&record) => {
                self.select_current(self.object_records(uuid)?)
            }
            current => Ok(current),
        }
    }

    /// The version that would be current without the [`VersionFilter`]. For bookkeeping only: it must not be served.
    pub fn unfiltered_current(&self, uuid: &ObjectUuid) -> Result<CurrentVersion> {
        let mut newest: Option<ObjectRecord> = None;
        for row in self.db.scan_back(Cf::Object, uuid.as_bytes(), None) {
            let record: ObjectRecord = decode_row(Cf::Object, &row?.1)?;
            if newest.as_ref().is_some_and(|newest| record.object.version < newest.object.version) {
                break;
            }
            let record = self.mark_held_if_after_fork(record)?;
            if can_be_current(&record)
                && newest.as_ref().is_none_or(|newest| version_sort_key(newest) < version_sort_key(&record))
            {
                newest = Some(record);
            }
        }
        Ok(CurrentVersion::from_records(newest.into_iter()))
    }

    /// [`Catalog::current`] for each of several objects; in two round trips to PostgreSQL, unless they have many
    /// versions.
    pub fn currents(&self, uuids: &[ObjectUuid]) -> Result<Vec<CurrentVersion>> {
        let rows =
            self.db.scan_prefixes(Cf::Object, &Vec::from_iter(uuids.iter().map(|uuid| uuid.0)), VERSIONS_AT_ONCE)?;
        let mut records = self.decode_records_with_fork_status(rows.iter().flatten())?.into_iter();
        let current = |(uuid, rows): (&ObjectUuid, &Vec<Row>)| {
            let among_these = records.by_ref().take(rows.len()).collect();
            if rows.len() < VERSIONS_AT_ONCE { self.select_current(among_these) } else { self.current(uuid) }
        };
        uuids.iter().zip(&rows).map(current).collect()
    }

    /// Reads up to `limit` records in a range of UUIDs, and returns each object among them with its current version.
    pub(super) fn read_current_in_range(
        &self,
        from: &ObjectUuid,
        to: &ObjectUuid,
        limit: usize,
    ) -> Result<Vec<(ObjectUuid, CurrentVersion)>> {
        let rows = self.db.read_ranges(Cf::Object, &[(from.0.to_vec(), range_end(&to.0))], limit)?;
        let mut records = self.decode_records_with_fork_status(rows.iter().flatten())?.into_iter().peekable();
        let is_truncated = records.len() == limit;

        let mut found = Vec::new();
        while let Some(uuid) = records.peek().map(|record| record.object.uuid) {
            let among_these =
                Vec::from_iter(std::iter::from_fn(|| records.next_if(|record| record.object.uuid == uuid)));

            // The limit may have cut off the newest versions of the last object.
            let is_cut_off = is_truncated && records.len() == 0;
            found.push((uuid, if is_cut_off { self.current(&uuid)? } else { self.select_current(among_these)? }));
        }
        Ok(found)
    }

    /// The current version among all records of one object.
    fn select_current(&self, records: Vec<ObjectRecord>) -> Result<CurrentVersion> {
        Ok(CurrentVersion::from_records(self.apply_filter(records)?.into_iter()))
    }

    /// Whether the filter keeps a copy from being served. A withdrawn copy still counts, because it hides the earlier ones.
    fn is_set_aside(&self, record: &ObjectRecord) -> bool {
        record.standing == ObjectStatus::Admitted && self.filter.get().is_some_and(|filter| filter.excludes(record))
    }

    /// Removes from the records of one object those that are set aside; all, if no earlier one may replace the newest.
    fn apply_filter(&self, mut records: Vec<ObjectRecord>) -> Result<Vec<ObjectRecord>> {
        let Some(filter) = self.filter.get() else { return Ok(records) };
        let mut set_aside: Vec<_> = records.extract_if(.., |record| self.is_set_aside(record)).collect();
        if set_aside.is_empty() {
            return Ok(records);
        }

        records.retain(can_be_current);
        let Some(remaining) = records.iter().max_by_key(|record| version_sort_key(record)) else { return Ok(records) };
        set_aside.retain(|record| version_sort_key(record) > version_sort_key(remaining));
        if set_aside.is_empty() {
            return Ok(records);
        }

        let falls_back =
            remaining.standing == ObjectStatus::Admitted && filter.allows_fallback(remaining, &set_aside)?;
        Ok(if falls_back { records } else { Vec::new() })
    }

    fn decode_records_with_fork_status<'r>(&self, rows: impl Iterator<Item = &'r Row>) -> Result<Vec<ObjectRecord>> {
        self.mark_post_fork_records_held(rows.map(|(_, value)| decode_row(Cf::Object, value)).collect::<Result<_>>()?)
    }

    /// [`Catalog::mark_held_if_after_fork`] for many records.
    pub(super) fn mark_post_fork_records_held(&self, mut records: Vec<ObjectRecord>) -> Result<Vec<ObjectRecord>> {
        let is_admitted = |record: &ObjectRecord| record.standing == ObjectStatus::Admitted;
        let logs = records.iter().filter(|record| is_admitted(record)).map(|record| record.object.log);
        let frozen = self.logs.find_fork_points(logs.collect())?;

        for record in records.iter_mut().filter(|record| is_admitted(record)) {
            if frozen.get(&record.object.log).is_some_and(|size| record.object.index.0 >= size.0) {
                record.standing = ObjectStatus::Held;
            }
        }
        Ok(records)
    }

    /// One record per version that is not held, dropped or set aside, oldest first. The last one determines
    /// [`Catalog::current`].
    pub fn version_history(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        Ok(to_version_history(self.apply_filter(self.object_records(uuid)?)?))
    }

    /// [`Catalog::version_history`] without the [`VersionFilter`]. For bookkeeping only: these versions must not be served.
    pub fn unfiltered_version_history(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        Ok(to_version_history(self.object_records(uuid)?))
    }

    /// Every record of an object, by version and log. Cheaper than [`Objects::object_versions`](crate::objects::Objects::object_versions), which decrypts the titles.
    pub fn object_records(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        self.db
            .scan_rows(Cf::Object, uuid.as_bytes(), None)
            .map(|record| self.mark_held_if_after_fork(record?))
            .collect()
    }

    /// The row of one copy, with its key. Neither a fork nor the filter changes it.
    pub(crate) fn read_stored_record(&self, object: &ObjectRef) -> Result<Option<(Key, ObjectRecord)>> {
        let key = self.logs.object_key(object)?;
        Ok(self.db.get_row(Cf::Object, &key)?.map(|record| (key, record)))
    }

    /// Returns `limit` records of any status starting at `from`, plus the remaining records of the last object.
    pub fn records_from(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectRecord>> {
        let mut records: Vec<ObjectRecord> = Vec::new();
        for record in self.db.scan_rows::<ObjectRecord>(Cf::Object, &[], Some(from.as_bytes())) {
            let record = record?;
            if records.len() >= limit && records.last().is_none_or(|last| last.object.uuid != record.object.uuid) {
                break;
            }
            records.push(record);
        }
        Ok(records)
    }

    /// Whether a record's uuid belongs to another hub than the one that published the record.
    pub(crate) fn has_other_owner(&self, record: &ObjectRecord) -> Result<bool> {
        let records = self.object_records(&record.object.uuid)?;
        Ok(records.iter().any(|other| can_be_current(other) && other.origin != record.origin))
    }

    /// Reports a received object as held for review if it was published after its log forked. The stored record is unchanged.
    pub(crate) fn mark_held_if_after_fork(&self, mut record: ObjectRecord) -> Result<ObjectRecord> {
        if record.standing == ObjectStatus::Admitted
            && self.logs.is_behind_fork(&record.object.log, record.object.index)?
        {
            record.standing = ObjectStatus::Held;
        }
        Ok(record)
    }
}

fn to_version_history(mut records: Vec<ObjectRecord>) -> Vec<ObjectRecord> {
    records.retain(can_be_current);
    records.sort_by_key(|record| std::cmp::Reverse(version_sort_key(record)));
    records.dedup_by_key(|record| record.object.version);
    records.reverse();
    records
}

fn can_be_current(record: &ObjectRecord) -> bool {
    !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped)
}

/// Orders an object's records by version. After a restore there can be ties: a withdrawn one wins, then the most complete.
fn version_sort_key(record: &ObjectRecord) -> impl Ord + use<> {
    (record.object.version, record.standing == ObjectStatus::Withdrawn, record.units, record.object.index)
}
