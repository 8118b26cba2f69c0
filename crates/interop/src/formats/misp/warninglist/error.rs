//! The limits on a warning list, and the errors that refuse one.

use thiserror::Error;

/// Largest list: the longest published ones have a million host names.
pub const LIST_BYTES_MAX: usize = 64 << 20;
pub(super) const ENTRIES_MAX: usize = 2_000_000;

/// Why a warning list file is invalid.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WarningListError {
    /// The list exceeds the size or entry limit.
    #[error("it has more than {ENTRIES_MAX} entries or {LIST_BYTES_MAX} bytes")]
    TooLong,
    /// The file has another format.
    #[error("it is not a warning list in MISP's format")]
    Format(#[from] serde_json::Error),
    #[error("it has no name")]
    Nameless,
    /// The substring entries exceed the matcher's capacity.
    #[error("cannot build a search index for its entries")]
    Search(#[from] aho_corasick::BuildError),
}
