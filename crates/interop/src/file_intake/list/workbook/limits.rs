//! The limits on a workbook, and the errors that refuse one.

use crate::file_intake::list::LIST_BYTES_MAX;
use crate::formats::intake::IntakeError;
use crate::values::labelling::escape_for_display;

pub(super) const SHEETS_MAX: usize = 1_000;
/// Maximum filled cells in all sheets. In OpenDocument, the empty cells between them count too: the library allocates them.
pub(super) const CELLS_MAX: usize = 3_000_000;
const AS_CSV: &str = "save the indicators as CSV and publish that";

pub(super) fn unreadable_error(cause: impl std::fmt::Display) -> IntakeError {
    IntakeError::new(format!("the spreadsheet cannot be read: {}", escape_for_display(&cause.to_string())), AS_CSV)
}

pub(super) fn too_large_error(limit: &str) -> IntakeError {
    IntakeError::new(format!("the spreadsheet has more than {limit}"), "publish it in parts, or save it as CSV")
}

pub(super) fn too_many_cells_error() -> IntakeError {
    too_large_error(&format!("{CELLS_MAX} cells"))
}

pub(super) fn too_much_text_error() -> IntakeError {
    too_large_error(&format!("{} MiB of text", LIST_BYTES_MAX >> 20))
}
