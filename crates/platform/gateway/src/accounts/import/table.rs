//! The cells of a table of accounts, by column.

use std::fmt::Display;

use cresset_interop::spreadsheet::heading_key;
use cresset_interop::{Row, read_rows};

use crate::accounts::AccountError;
use crate::accounts::listing::{COLUMNS, CsvColumn};

/// Maximum size of an import file.
pub const IMPORT_BYTES_MAX: usize = 64 << 20;
/// Maximum number of row errors in one error message.
const FAULTS_LISTED_MAX: usize = 20;

pub(super) struct AccountImportTable {
    /// `None` for a column that is left out.
    columns: Vec<Option<CsvColumn>>,
    pub(super) rows: Vec<Row>,
}

pub(super) struct RowError {
    pub(super) line: usize,
    /// The column number, starting at 1.
    pub(super) column: Option<usize>,
    reason: String,
}

impl RowError {
    pub(super) fn new(line: usize, reason: impl Display) -> Self {
        Self { line, column: None, reason: reason.to_string() }
    }
}

#[derive(Clone, Copy)]
pub(super) struct AccountImportCell<'t> {
    line: usize,
    number: usize,
    pub(super) column: CsvColumn,
    /// Empty if the cell contains a placeholder such as `-` or `n/a`.
    pub(super) text: &'t str,
}

impl AccountImportCell<'_> {
    pub(super) fn row_error(&self, reason: impl Display) -> RowError {
        RowError { line: self.line, column: Some(self.number), reason: reason.to_string() }
    }
}

impl AccountImportTable {
    /// Parses a table of accounts, leaving out the comma-separated columns in `ignored`.
    pub(super) fn parse(file: Vec<u8>, ignored: &str) -> Result<Self, AccountError> {
        let table = read_rows(file, IMPORT_BYTES_MAX, |heading| CsvColumn::from_heading(heading).is_some())
            .map_err(|error| AccountError::invalid(format!("nothing was imported: {error}: {}", error.hint)))?;
        let no_header = || {
            let reason = "the first line must name the columns, and one of them must be `organisation`, `name` or `id`";
            AccountError::invalid(format!("nothing was imported: {reason}"))
        };
        let header = table.header.ok_or_else(no_header)?;
        let columns = parse_header(&header, &table.rows, ignored)?;

        let table = Self { columns, rows: table.rows };
        let names_accounts = table.has_column(CsvColumn::Id)
            || table.has_column(CsvColumn::Name)
            || table.has_column(CsvColumn::Organisation);
        if names_accounts { Ok(table) } else { Err(no_header()) }
    }

    pub(super) fn has_column(&self, column: CsvColumn) -> bool {
        self.columns.contains(&Some(column))
    }

    /// Yields a cell for each column, padding short rows with empty cells.
    pub(super) fn cells<'t>(&'t self, row: &'t Row) -> impl Iterator<Item = AccountImportCell<'t>> {
        self.columns.iter().enumerate().filter_map(move |(at, column)| {
            let is_placeholder = |text: &str| text == "-" || text.eq_ignore_ascii_case("n/a");
            let text = row.cells.get(at).map(String::as_str).filter(|text| !is_placeholder(text)).unwrap_or_default();
            Some(AccountImportCell { line: row.line, number: at + 1, column: (*column)?, text })
        })
    }

    pub(super) fn find_filled_cell<'t>(&'t self, row: &'t Row, column: CsvColumn) -> Option<AccountImportCell<'t>> {
        self.cells(row).find(|cell| cell.column == column && !cell.text.is_empty())
    }
}

/// Maps each heading of a spreadsheet to the account field that it names, or to `None` if the column is skipped.
/// `ignored` is a comma-separated list of headings to skip.
///
/// Rejects unknown columns, because ignoring a misspelt `networks` would create accounts that see none of their victims.
fn parse_header(header: &Row, rows: &[Row], ignored: &str) -> Result<Vec<Option<CsvColumn>>, AccountError> {
    // Headings are compared in a normalised form, so that small differences in spelling do not matter.
    let ignored: Vec<String> = ignored.split(',').map(heading_key).filter(|key| !key.is_empty()).collect();
    let mut columns = Vec::new();
    let mut errors = Vec::new();

    for (index, heading) in header.cells.iter().enumerate() {
        let is_ignored = ignored.contains(&heading_key(heading));
        let column = if is_ignored { None } else { CsvColumn::from_heading(heading) };

        let problem = match column {
            // Lists, such as networks, may be spread over several columns. Any other field may appear only once.
            Some(CsvColumn::Assets(_)) => None,
            Some(_) if columns.contains(&column) => Some(format!("duplicate column `{}`", heading.escape_debug())),
            Some(_) => None,

            // An unknown column is harmless if the operator asked to skip it, or if it holds no data.
            None if is_ignored || is_column_empty(rows, index) => None,
            None => Some(describe_unknown_column(heading)),
        };

        // People count columns from one.
        if let Some(reason) = problem {
            errors.push(RowError { line: header.line, column: Some(index + 1), reason });
        }
        columns.push(column);
    }

    // Report the bad headings together, so that the operator can correct them in one go.
    fail_on_row_errors(errors)?;
    Ok(columns)
}

/// Tells the operator what to do about a column with an unknown or empty heading.
fn describe_unknown_column(heading: &str) -> String {
    if heading_key(heading).is_empty() {
        return "unnamed column: name or delete it".to_owned();
    }

    let quoted = heading.escape_debug();
    format!(
        "unknown column `{quoted}`: leave it out with --ignore-column, or name it one of {}",
        COLUMNS.map(|(_, name)| name).join(", ")
    )
}

fn is_column_empty(rows: &[Row], index: usize) -> bool {
    rows.iter().all(|row| row.cells.get(index).is_none_or(String::is_empty))
}

/// Returns an error that lists the first few `faults`, if there are any.
pub(super) fn fail_on_row_errors(mut faults: Vec<RowError>) -> Result<(), AccountError> {
    if faults.is_empty() {
        return Ok(());
    }

    faults.sort_by_key(|fault| fault.line);
    let mut lines = vec!["nothing was imported".to_owned()];
    for RowError { line, column, reason } in faults.iter().take(FAULTS_LISTED_MAX) {
        let column = column.map_or_default(|number| format!(", column {number}"));
        lines.push(format!("line {line}{column}: {reason}"));
    }
    let more = faults.len().saturating_sub(FAULTS_LISTED_MAX);
    if more > 0 {
        lines.push(format!("and {more} more"));
    }
    Err(AccountError::invalid(lines.join("\n  ")))
}
