//! `cresset search --table`: which values of a list are known.

use cresset_analysis::control::VALUES_ROUTE;
use cresset_analysis::export::ResultExportFormat;
use cresset_analysis::lookup::{LIST_BYTES_MAX, LookupRequest, LookupRow, LookupTable};
use cresset_api::client::ControlClient;
use cresset_api::output::counted;
use cresset_api::reading::AccountScopedRequest;
use cresset_api::{CommandResult, Output, Table, files};
use cresset_hub::text::with_imports;

use super::arguments::SearchArguments;
use super::outcome::conclude;
use crate::list::commands::minute;

pub(super) fn run(client: &ControlClient, arguments: &SearchArguments, output: Output) -> CommandResult {
    let list = arguments.file.as_deref().map(|file| files::read_list(file, LIST_BYTES_MAX)).transpose()?;
    let request = LookupRequest {
        values: arguments.values.clone(),
        text: list.unwrap_or_default(),
        export: arguments.csv.then_some(ResultExportFormat::Csv),
    };
    let table: LookupTable =
        client.post(VALUES_ROUTE, &AccountScopedRequest { account: arguments.account.clone(), request })?;
    if arguments.csv {
        Output { json: false }.print(&table, LookupTable::to_csv);
    } else {
        output.print(&table, text);
    }
    Ok(conclude(table.values.iter().any(LookupRow::is_known), table.incomplete))
}

fn text(found: &LookupTable) -> String {
    let mut table = Table::headed(0, &["value", "read as", "objects", "from", "first (UTC)", "last (UTC)", "benign"]);
    for row in &found.values {
        let objects = format!("{}{}", row.objects, if row.more { "+" } else { "" });
        let [first, last] = [row.first_report, row.last_report].map(|time| time.map(minute).unwrap_or_default());
        let benign = row.benign.as_deref().unwrap_or_default();
        let from = with_imports(&row.countries.join(" "), &row.imported_from);
        table.row([&row.value, &row.kind, &objects, &from, &first, &last, benign]);
    }
    let known = found.values.iter().filter(|row| row.is_known()).count();
    format!("{}\nKnown: {known} of {}\n", table.render(), counted(found.values.len(), "value"))
}
