//! Hints for callers that are about to read many objects one by one, where each read would be a round trip to PostgreSQL.
//!
//! A hint changes no answer and cannot fail. The embedded store and read-only processes ignore it.

use std::ops::Range;
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid};

use crate::catalog::entry::details_key;
use crate::objects::ObjectRecord;
use crate::own_log::PublishKey;
use crate::postgres::{KeySlots, Set};
use crate::schema::{Cf, Key};
use crate::store::Store;

/// Keeps prefetched rows in memory until it is dropped.
#[must_use]
#[derive(Clone, Default)]
pub struct Prefetch(Vec<Arc<Set>>);

impl Prefetch {
    /// Holds the rows of both.
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }
}

impl Store {
    /// For [`Store::object_records`] and what builds on it.
    pub fn prefetch_records(&self, uuids: impl IntoIterator<Item = ObjectUuid>) -> Prefetch {
        self.prefetch(Cf::Object, uuids.into_iter().map(|uuid| uuid.0))
    }

    /// For [`Store::current`] and its [`Store::details`].
    pub fn prefetch_current(&self, uuids: &[ObjectUuid]) -> Prefetch {
        let records = self.prefetch_records(uuids.iter().copied());
        let Some(databases) = self.db.databases().filter(|_| !records.0.is_empty()) else { return records };
        let evidence = self.prefetch_evidence();
        let current: Vec<ObjectRecord> = uuids.iter().filter_map(|uuid| self.current(uuid).ok()?.live()).collect();
        let keys = current.iter().filter_map(|record| self.object_key(&record.object).ok());
        let details = self.prefetch(Cf::Summary, keys.map(|key| details_key(&key)));
        let slots = KeySlots::new(databases).prefetch(current.iter().filter_map(|record| Some(record.data_key?.0)));
        records.and(evidence).and(details).and(Prefetch(slots))
    }

    /// For [`Store::cursor`].
    pub fn prefetch_cursors(&self, names: impl IntoIterator<Item = String>) -> Prefetch {
        self.prefetch(Cf::Cursor, names.into_iter())
    }

    /// For [`Store::publish_state`].
    pub fn prefetch_publish_states(&self, keys: impl IntoIterator<Item = PublishKey>) -> Prefetch {
        self.prefetch(Cf::PublishKey, keys.into_iter().map(|key| key.0))
    }

    /// For [`Store::opening`] and [`Store::audit_part`].
    pub fn prefetch_openings(&self, log: &LogId, indexes: Range<u64>) -> Prefetch {
        let Ok(number) = self.number(log) else { return Prefetch::default() };
        let keys = indexes.map(|index| Key::leaf(number, LeafIndex(index)));
        self.prefetch(Cf::Opening, keys.clone()).and(self.prefetch(Cf::Audit, keys))
    }

    /// For [`Store::is_behind_fork`], which is asked about every received record.
    pub(crate) fn prefetch_evidence(&self) -> Prefetch {
        let logs = self.db.databases().and_then(|_| self.log_ids());
        self.prefetch(Cf::Evidence, logs.into_iter().flatten().map(|log| log.0))
    }

    fn prefetch(&self, cf: Cf, prefixes: impl Iterator<Item = impl AsRef<[u8]>>) -> Prefetch {
        let prefixes = prefixes.map(|prefix| prefix.as_ref().to_vec());
        Prefetch(Vec::from_iter(self.db.databases().and_then(|databases| databases.main.prefetch(cf.name(), prefixes))))
    }
}
