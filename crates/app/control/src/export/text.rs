//! The result of an export as text.

use cresset_api::output::COLUMNS;
use cresset_api::output::table::wrap;
use cresset_hub::text::escape_untrusted;

use super::confirmation::LogConfirmation;
use super::types::ExportResponse;

/// Renders the result of an export.
pub fn render_export(answer: &ExportResponse) -> String {
    let directory = escape_untrusted(&answer.directory);
    let signed = match (answer.signed, answer.warnings.is_empty()) {
        (true, _) => ", signed by this hub",
        (false, true) => "; a name that ends in .tar gives one signed archive",
        (false, false) => "",
    };
    let warnings = cresset_api::output::format_warning_lines(&answer.warnings);
    let mut notes: Vec<String> = answer.confirmation.iter().flat_map(LogConfirmation::explain_status).collect();
    notes.extend(answer.titles.map(|count| {
        format!("Titles in the bundle: {count}. Protect the bundle as their TLP labels require; later erasures do not apply to it.")
    }));
    let notes: String = notes.iter().flat_map(|note| wrap(note, COLUMNS)).map(|line| line + "\n").collect();
    format!("Wrote {} leaves in {} files to {directory}{signed}\n{notes}{warnings}", answer.leaves, answer.files)
}
