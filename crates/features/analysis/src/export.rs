//! Exports results as files.

use cresset_hub::access::{CarriedMarkings, OutputTarget, ReadLane};
use cresset_interop::spreadsheet::quote;
use cresset_policy::ExportSurface;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The file format of an export. Exports never contain TLP:RED.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = Export)]
pub enum ResultExportFormat {
    /// CSV, for spreadsheets.
    Csv,
    /// The normal JSON response, as a file.
    Json,
}

/// Returns the `OutputTarget` with which to create the reader for this export format.
pub fn select_output_target(export: Option<ResultExportFormat>) -> OutputTarget {
    match export {
        Some(ResultExportFormat::Csv) => {
            OutputTarget::for_staff(ExportSurface::Csv, CarriedMarkings::Exercise).in_lane(ReadLane::Bulk)
        }
        Some(ResultExportFormat::Json) => OutputTarget::INTERACTIVE.in_lane(ReadLane::Bulk),
        None => OutputTarget::INTERACTIVE,
    }
}

/// Formats a CSV row, escaping cells that a spreadsheet would run as formulas.
pub fn format_csv_row<const N: usize>(cells: [&str; N]) -> String {
    cells.map(quote).join(",") + "\r\n"
}

pub(crate) fn yes_or_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}
