//! Hints for callers that are about to read many objects one by one, where each read would be a round trip to PostgreSQL.
//!
//! A hint never changes a result and cannot fail. The embedded store and read-only processes ignore it.

use std::ops::Range;

use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid};

use crate::catalog::entry::details_key;
use crate::db::Prefetch;
use crate::own_log::PublishKey;
use crate::postgres::KeySlots;
use crate::record::ObjectRecord;
use crate::schema::{Cf, Key};
use crate::store::Store;

impl Store {
    /// Prefetches for [`Catalog::object_records`](crate::catalog::Catalog::object_records) and its callers.
    pub fn prefetch_records(&self, uuids: impl IntoIterator<Item = ObjectUuid>) -> Prefetch {
        self.db.prefetch(Cf::Object, uuids.into_iter().map(|uuid| uuid.0))
    }

    /// Prefetches for [`current`](crate::catalog::Catalog::current) and [`details`](crate::catalog::Catalog::details).
    pub fn prefetch_current(&self, uuids: &[ObjectUuid]) -> Prefetch {
        let records = self.prefetch_records(uuids.iter().copied());
        let Some(databases) = self.db.postgres_databases() else { return records };
        if records.0.is_empty() {
            return records;
        }

        let evidence = self.logs.prefetch_fork_evidence();
        let current: Vec<ObjectRecord> =
            uuids.iter().filter_map(|uuid| self.catalog.current(uuid).ok()?.live()).collect();
        let keys = current.iter().filter_map(|record| self.logs.object_key(&record.object).ok());
        let details = self.db.prefetch(Cf::Summary, keys.map(|key| details_key(&key)));
        let slots = KeySlots::new(databases).prefetch(current.iter().filter_map(|record| Some(record.data_key?.0)));
        records.and(evidence).and(details).and(Prefetch(slots))
    }

    /// Prefetches for [`Cursors::cursor`](crate::cursors::Cursors::cursor).
    pub fn prefetch_cursors(&self, names: impl IntoIterator<Item = String>) -> Prefetch {
        self.db.prefetch(Cf::Cursor, names.into_iter())
    }

    /// Prefetches for [`Store::publish_state`].
    pub fn prefetch_publish_states(&self, keys: impl IntoIterator<Item = PublishKey>) -> Prefetch {
        self.db.prefetch(Cf::PublishKey, keys.into_iter().map(|key| key.0))
    }

    /// Prefetches for [`Logs::opening`](crate::logs::Logs::opening) and [`Logs::audit_part`](crate::logs::Logs::audit_part).
    pub fn prefetch_openings(&self, log: &LogId, indexes: Range<u64>) -> Prefetch {
        let Ok(number) = self.logs.log_number(log) else { return Prefetch::default() };
        let keys = indexes.map(|index| Key::from_leaf(number, LeafIndex(index)));
        self.db.prefetch(Cf::Opening, keys.clone()).and(self.db.prefetch(Cf::Audit, keys))
    }
}
