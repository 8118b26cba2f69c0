//! Limits that several control services share.

/// Maximum number of rows counted for the status. A count at this limit is a lower bound.
pub(crate) const COUNTED_MAX: usize = 10_000;
