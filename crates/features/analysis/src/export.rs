//! Exports results as files.

use cresset_hub::access::{Marks, Output, Reader};
use cresset_interop::spreadsheet::quote;
use cresset_policy::Surface;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The file format of an export. Exports never contain TLP:RED.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Export {
    /// CSV, for spreadsheets.
    Csv,
    /// The normal JSON response, as a file.
    Json,
}

/// Returns the `Output` with which to create the reader for this export format.
pub fn output(export: Option<Export>) -> Output {
    if export == Some(Export::Csv) { Output::staff(Surface::Csv, Marks::Exercise) } else { Output::INTERACTIVE }
}

/// Formats a CSV row, escaping cells that a spreadsheet would run as formulas.
pub fn csv_row<const N: usize>(cells: [&str; N]) -> String {
    cells.map(quote).join(",") + "\r\n"
}

/// Returns `reader`, without access to TLP:RED if the result is exported.
pub(crate) fn narrowed<'a>(reader: &Reader<'a>, export: Option<Export>) -> Reader<'a> {
    if export.is_some() { reader.without_red() } else { reader.clone() }
}
