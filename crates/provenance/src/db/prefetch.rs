//! Rows that were read from PostgreSQL ahead of their use.

use std::sync::Arc;

use super::Db;
use crate::postgres::PrefetchedRows;
use crate::schema::Cf;

/// Keeps prefetched rows in memory until it is dropped.
#[must_use]
#[derive(Clone, Default)]
pub struct Prefetch(pub(crate) Vec<Arc<PrefetchedRows>>);

impl Prefetch {
    /// Combines two sets of prefetched rows.
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }
}

impl Db {
    pub(crate) fn prefetch(&self, cf: Cf, prefixes: impl Iterator<Item = impl AsRef<[u8]>>) -> Prefetch {
        let prefixes = prefixes.map(|prefix| prefix.as_ref().to_vec());
        Prefetch(Vec::from_iter(
            self.postgres_databases().and_then(|databases| databases.main.prefetch(cf.name(), prefixes)),
        ))
    }
}
