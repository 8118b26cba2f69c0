//! The limits on a workbook, and the errors that refuse one.

use crate::file_intake::list::LIST_BYTES_MAX;
use crate::formats::intake::IntakeError;
use crate::values::labelling::printable;

pub(super) const SHEETS_MAX: usize = 1_000;
/// Maximum filled cells in all sheets. In OpenDocument, the empty cells between them count too: the library allocates them.
pub(super) const CELLS_MAX: usize = 3_000_000;
const AS_CSV: &str = "save the indicators as CSV and publish that";

pub(super) fn unreadable(cause: impl std::fmt::Display) -> IntakeError {
    IntakeError::new(format!("the spreadsheet cannot be read: {}", printable(&cause.to_string())), AS_CSV)
}

pub(super) fn too_large(limit: &str) -> IntakeError {
    IntakeError::new(format!("the spreadsheet has more than {limit}"), "publish it in parts, or save it as CSV")
}

pub(super) fn too_many_cells() -> IntakeError {
    too_large(&format!("{CELLS_MAX} cells"))
}

pub(super) fn too_much_text() -> IntakeError {
    too_large(&format!("{} MiB of text", LIST_BYTES_MAX >> 20))
}
