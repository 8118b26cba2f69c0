//! Limits that several topics share.

/// Rows counted for status; beyond it the figure is a floor.
pub(crate) const COUNTED_MAX: usize = 10_000;
