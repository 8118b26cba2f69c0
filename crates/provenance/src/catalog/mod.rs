//! The catalog: the current version of each object, encrypted summaries, an index of keyed hashes, and the change feed.
//!
//! All of it is written in the batch that stores or changes the object. The store does not parse objects: the caller supplies the
//! summary and the index terms in a [`CatalogEntry`]. An object that is stored without one is *unindexed*, and matches every query
//! until [`Catalog::set_catalog_entry`] gives it one.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use crate::db::Db;
use crate::keys::Keys;
use crate::logs::Logs;

mod current;
pub(crate) mod entry;
pub(crate) mod extracts;
pub(crate) mod feed;
mod filter;
mod postings;
pub(crate) mod rebuild;
mod runs;
mod scan;
mod term;
mod term_table;
#[cfg(test)]
pub(crate) mod tests;
mod timeline;

pub use current::CurrentVersion;
pub use entry::{CatalogEntry, VersionDetails};
pub use extracts::{EXTRACT_CURSORS, ExtractBytes, ExtractId};
pub use feed::{Change, ChangeKind, Cursor, Page};
pub use filter::VersionFilter;
pub use scan::{CatalogQuery, CatalogScan};
pub use term::{TERM_HASH_BYTES, Term, TermHasher};
pub use timeline::{ScanDirection, TimePosition, TimeScan};

/// Current versions, summaries, the index and the change feed.
pub struct Catalog {
    pub(crate) db: Arc<Db>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) catalog_rows: AtomicU64,
    pub(crate) filter: OnceLock<Box<dyn VersionFilter>>,
}
