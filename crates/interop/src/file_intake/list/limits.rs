//! The size limit shared by the list reader and its decoders.

/// Largest list, and all text of a spreadsheet.
pub(super) const LIST_BYTES_MAX: usize = 64 << 20;
