//! Answers as files.

use cresset_hub::access::{Marks, Output, Reader};
use cresset_interop::spreadsheet::quote;
use cresset_policy::Surface;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The form of an answer that is to be saved. It never has TLP:RED.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum Export {
    /// For spreadsheets.
    Csv,
    /// The usual answer.
    Json,
}

/// What the caller makes its reader for.
pub fn output(export: Option<Export>) -> Output {
    if export == Some(Export::Csv) { Output::staff(Surface::Csv, Marks::Exercise) } else { Output::INTERACTIVE }
}

/// A row of CSV in which no cell is a formula.
pub fn csv_row<const N: usize>(cells: [&str; N]) -> String {
    cells.map(quote).join(",") + "\r\n"
}

/// The reader for an answer that may be an export.
pub(crate) fn narrowed<'a>(reader: &Reader<'a>, export: Option<Export>) -> Reader<'a> {
    if export.is_some() { reader.without_red() } else { reader.clone() }
}
