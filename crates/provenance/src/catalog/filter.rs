//! Sets versions aside without changing their records.

use crate::error::Result;
use crate::record::ObjectRecord;

/// Keeps stored versions from being current, as a quarantine does. See [`Catalog::set_version_filter`](super::Catalog::set_version_filter).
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
