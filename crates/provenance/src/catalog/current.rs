//! The one definition of an object's current version.

use cresset_protocol::ids::ObjectUuid;

use crate::catalog::Catalog;
use crate::db::decode_row;
use crate::error::Result;
use crate::record::{ObjectRecord, ObjectStatus};
use crate::schema::Cf;

/// The state of an object, decided by its newest version. Versions that are held for review or were dropped do not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Current {
    /// The version to serve.
    Live(ObjectRecord),
    /// The newest version was withdrawn or erased. No older version takes its place.
    Withdrawn(ObjectRecord),
    /// No version counts.
    Absent,
}

impl Current {
    /// The version to serve, if there is one.
    pub fn live(self) -> Option<ObjectRecord> {
        match self {
            Self::Live(record) => Some(record),
            Self::Withdrawn(_) | Self::Absent => None,
        }
    }
}

impl Catalog {
    /// The current version of an object. Like all records from the catalog, it has no title: see [`Catalog::details`].
    ///
    /// # Errors
    /// The database's.
    pub fn current(&self, uuid: &ObjectUuid) -> Result<Current> {
        let mut newest: Option<ObjectRecord> = None;
        for row in self.db.scan_back(Cf::Object, uuid.as_bytes(), None) {
            let record: ObjectRecord = decode_row(Cf::Object, &row?.1)?;
            if newest.as_ref().is_some_and(|newest| record.object.version < newest.object.version) {
                break;
            }
            let record = self.as_it_counts(record)?;
            if counts(&record) && newest.as_ref().is_none_or(|newest| rank(newest) < rank(&record)) {
                newest = Some(record);
            }
        }
        Ok(match newest {
            Some(record) if record.standing == ObjectStatus::Withdrawn => Current::Withdrawn(record),
            Some(record) => Current::Live(record),
            None => Current::Absent,
        })
    }

    /// One record for each version that counts, oldest first. The last one decides [`Catalog::current`].
    ///
    /// # Errors
    /// The database's.
    pub fn version_history(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        let mut records = self.object_records(uuid)?;
        records.retain(counts);
        records.sort_by_key(|record| std::cmp::Reverse(rank(record)));
        records.dedup_by_key(|record| record.object.version);
        records.reverse();
        Ok(records)
    }

    /// Every record of an object, by version and log. Cheaper than [`Objects::object_versions`](crate::objects::Objects::object_versions), which decrypts the titles.
    ///
    /// # Errors
    /// The database's.
    pub fn object_records(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        let rows = self.db.scan(Cf::Object, uuid.as_bytes(), None);
        rows.map(|row| self.as_it_counts(decode_row(Cf::Object, &row?.1)?)).collect()
    }

    /// Whether a record's uuid belongs to another hub than the one that published the record.
    pub(crate) fn has_other_owner(&self, record: &ObjectRecord) -> Result<bool> {
        let records = self.object_records(&record.object.uuid)?;
        Ok(records.iter().any(|other| counts(other) && other.origin != record.origin))
    }

    /// An admitted object whose leaf turned out to stand behind a fork is held, without a word written about each.
    pub(crate) fn as_it_counts(&self, mut record: ObjectRecord) -> Result<ObjectRecord> {
        if record.standing == ObjectStatus::Admitted
            && self.logs.is_behind_fork(&record.object.log, record.object.index)?
        {
            record.standing = ObjectStatus::Held;
        }
        Ok(record)
    }
}

fn counts(record: &ObjectRecord) -> bool {
    !matches!(record.standing, ObjectStatus::Held | ObjectStatus::Dropped)
}

/// Among the records of one version a withdrawal wins, then the fullest view: after a restore, an own object may be here as the
/// views that other hubs had of it.
fn rank(record: &ObjectRecord) -> impl Ord + use<> {
    (record.object.version, record.standing == ObjectStatus::Withdrawn, record.units, record.object.index)
}
