//! The limits shared by the list reader and its decoders.

use crate::formats::intake::IntakeError;

/// Largest list, and all text of a spreadsheet.
pub(super) const LIST_BYTES_MAX: usize = 64 << 20;
/// Maximum lines in a list, or rows in all sheets, including blank ones.
pub(super) const LINES_MAX: usize = 2_000_000;

pub(super) fn too_many_lines_error() -> IntakeError {
    IntakeError::limit_error(LINES_MAX, "lines or rows")
}
