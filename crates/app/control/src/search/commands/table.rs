//! `cresset search --table`: which values of a list are known.

use cresset_analysis::control::LOOK_UP_VALUES;
use cresset_analysis::export::ResultExportFormat;
use cresset_analysis::lookup::{LIST_BYTES_MAX, LookupRequest, LookupRow, LookupTable, RED_NOT_SEARCHED};
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, Output, Table, files};
use cresset_hub::text::format_hubs_with_imports;

use super::arguments::SearchArguments;
use super::outcome::report_search_outcome;
use crate::list::commands::format_to_minute;

pub(super) fn show_value_lookup_table(
    client: &ControlClient,
    arguments: &SearchArguments,
    output: Output,
) -> CommandResult {
    let list = arguments.file.as_deref().map(|file| files::read_and_decode_text(file, LIST_BYTES_MAX)).transpose()?;
    let request = LookupRequest {
        values: arguments.values.clone(),
        text: list.unwrap_or_default(),
        export: arguments.csv.then_some(ResultExportFormat::Csv),
        known_only: false,
    };
    let table = client.call(LOOK_UP_VALUES, &AccountScopedRequest { account: arguments.account.clone(), request })?;
    if arguments.csv {
        Output::TEXT.print(&table, LookupTable::to_csv);
    } else {
        output.print(&table, render_table);
    }
    if !output.json && !table.values.iter().any(LookupRow::is_known) {
        eprintln!("{RED_NOT_SEARCHED}");
    }
    Ok(report_search_outcome(table.values.iter().any(LookupRow::is_known), table.incomplete))
}

fn render_table(found: &LookupTable) -> String {
    let mut table = Table::with_heading(
        0,
        &["value", "read as", "objects", "from", "first (UTC)", "last (UTC)", "benign", "verdict"],
    );
    for row in &found.values {
        let objects = format!("{}{}", row.objects, if row.more { "+" } else { "" });
        let [first, last] =
            [row.first_report, row.last_report].map(|time| time.map(format_to_minute).unwrap_or_default());
        let benign = row.benign.as_deref().unwrap_or_default();
        let from = format_hubs_with_imports(&row.countries.join(" "), &row.imported_from);
        table.add_row([&row.value, &row.kind, &objects, &from, &first, &last, benign, &row.describe()]);
    }
    let known = found.values.iter().filter(|row| row.is_known()).count();
    format!("{}\nKnown: {known} of {}\n", table.render(), pluralise_count(found.values.len(), "value"))
}
