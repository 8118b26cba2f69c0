//! The catalog: the current version of each object, encrypted summaries, an index of keyed hashes, and the change feed.
//!
//! All of it is written in the batch that stores or changes the object. The store does not parse objects: the caller supplies
//! the summary and the index terms in a [`CatalogEntry`]. An object that is stored without one is *unindexed*, and matches
//! every query until [`Catalog::set_catalog_entry`] gives it one.

mod current;
pub(crate) mod entry;
pub(crate) mod extracts;
pub(crate) mod feed;
mod postings;
pub(crate) mod rebuild;
mod scan;
mod term_table;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use crate::db::Db;
use crate::error::Result;
use crate::keys::Keys;
use crate::logs::Logs;
use crate::record::ObjectRecord;

pub use self::postings::{TERM_HASH_BYTES, Term, TermHasher};
pub use self::scan::{CatalogQuery, CatalogScan, ScanDirection, TimePosition, TimeScan};
pub use current::CurrentVersion;
pub use entry::{CatalogEntry, VersionDetails};
pub use extracts::{EXTRACT_CURSORS, ExtractBytes, ExtractId};
pub use feed::{Change, ChangeKind, Cursor, Page};

/// Current versions, summaries, the index and the change feed.
pub struct Catalog {
    pub(crate) db: Arc<Db>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) catalog_rows: AtomicU64,
    pub(crate) filter: OnceLock<Box<dyn VersionFilter>>,
}

/// Keeps stored versions from being current, as a quarantine does. See [`Catalog::set_version_filter`].
///
/// Their records keep their status, so withdrawals and erasures apply to them as to any other.
pub trait VersionFilter: Send + Sync {
    /// Whether a copy is set aside. This is called on every read, so it must not use the store.
    fn excludes(&self, record: &ObjectRecord) -> bool;

    /// Whether `earlier` may be current again in place of the `later` copies, which are all set aside.
    ///
    /// # Errors
    /// Those of the store. The read then fails.
    fn allows_fallback(&self, earlier: &ObjectRecord, later: &[ObjectRecord]) -> Result<bool>;
}
