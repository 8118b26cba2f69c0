//! Spreadsheets (`.xlsx` and `.ods`). Each sheet becomes tab-separated text with one line a row, as a CSV export would have it.

mod scan;

use std::collections::BTreeSet;
use std::io::Cursor;

use calamine::{Data, Ods, Reader, SheetType, SheetVisible, Xlsx};
use minicbor::{Decode, Encode};

use self::scan::{
    CELLS_MAX, HiddenRows, SHEETS_MAX, too_large_error, too_many_cells_error, too_much_text_error, unreadable_error,
};
use super::limits::{LINES_MAX, LIST_BYTES_MAX, too_many_lines_error};
use super::record::COLUMNS_MAX;
use crate::formats::extract::{self, TextFragment};
use crate::formats::intake::IntakeError;
use crate::values::labelling::escape_for_display;
use crate::values::parser::ParserJob;

/// Days from 1900 to the year 9999.
const DATE_SERIALS: std::ops::Range<f64> = 1.0..2_958_000.0;

#[derive(Encode, Decode)]
pub(in crate::file_intake) struct Workbook {
    #[n(0)]
    pub(super) sheets: Vec<Sheet>,
    /// Page headers and footers, comments, text boxes and properties.
    #[n(1)]
    pub(super) outside_cells: Vec<TextFragment>,
}

#[derive(Encode, Decode)]
pub(super) struct Sheet {
    #[n(0)]
    pub(super) name: String,
    #[n(1)]
    pub(super) text: String,
    #[n(2)]
    pub(super) is_hidden: bool,
    #[n(3)]
    pub(super) hidden_rows: HiddenRows,
}

pub(super) fn is_workbook(file: &[u8]) -> bool {
    file.starts_with(b"PK\x03\x04") && (is_open_document(file) || contains_bytes(file, b"xl/workbook.xml"))
}

fn is_open_document(file: &[u8]) -> bool {
    contains_bytes(file.get(..200).unwrap_or(file), b"opendocument.spreadsheet")
}

fn contains_bytes(bytes: &[u8], name: &[u8]) -> bool {
    bytes.windows(name.len()).any(|window| window == name)
}

/// Fails for a file that is damaged, encrypted or beyond a limit.
pub(super) fn read(file: &[u8]) -> Result<Workbook, IntakeError> {
    let result = ParserJob::ReadWorkbook.run(extract::INFLATED_BYTES_MAX, file, read_workbook_in_place);
    result.map_err(|reason| IntakeError::unreadable_error("spreadsheet", reason))?
}

pub(in crate::file_intake) fn read_workbook_in_place(
    mut inflated_left: usize,
    file: &[u8],
) -> Result<Workbook, IntakeError> {
    read_within_budget(file, &mut inflated_left)
}

/// Reads a workbook in this process, for a file that shares its budget for decompressed bytes with others.
pub(super) fn read_within_budget(file: &[u8], inflated_left: &mut usize) -> Result<Workbook, IntakeError> {
    // This also bounds what the file unpacks to.
    let outside_cells = extract::extract_text_outside_cells(file, inflated_left).map_err(unreadable_error)?;
    let mut budget = WorkbookBudget { cells: CELLS_MAX, bytes: LIST_BYTES_MAX, lines: LINES_MAX };
    let sheets =
        if is_open_document(file) { read_ods_sheets(file, &mut budget) } else { read_xlsx_sheets(file, &mut budget) };
    Ok(Workbook { sheets: sheets?, outside_cells })
}

fn read_xlsx_sheets(file: &[u8], budget: &mut WorkbookBudget) -> Result<Vec<Sheet>, IntakeError> {
    let mut hidden = scan::validate_xlsx_and_find_hidden_rows(file)?;
    let mut workbook = Xlsx::new(Cursor::new(file)).map_err(unreadable_error)?;
    let mut sheets = Vec::new();
    for sheet in list_data_sheets(workbook.sheets_metadata())? {
        let mut reader = workbook.worksheet_cells_reader(&sheet.name).map_err(unreadable_error)?;
        let mut cells = Vec::new();
        // Cell by cell: a range would allocate everything between the first and the last.
        while let Some(cell) = reader.next_cell().map_err(unreadable_error)? {
            cells.extend(budget.convert_cell_within_budget(cell.get_position(), &cell.get_value().clone().into())?);
        }
        sheets.push(budget.render_sheet(&sheet, cells, hidden.remove(&sheet.name))?);
    }
    Ok(sheets)
}

fn read_ods_sheets(file: &[u8], budget: &mut WorkbookBudget) -> Result<Vec<Sheet>, IntakeError> {
    let mut hidden = scan::validate_ods_and_find_hidden_rows(file)?;
    let mut workbook = Ods::new(Cursor::new(file)).map_err(unreadable_error)?;
    let mut sheets = Vec::new();
    for sheet in list_data_sheets(workbook.sheets_metadata())? {
        let range = workbook.worksheet_range(&sheet.name).map_err(unreadable_error)?;
        let (top, left) = range.start().unwrap_or_default();
        let mut cells = Vec::new();
        for (row, column, value) in range.used_cells() {
            cells.extend(budget.convert_cell_within_budget((top + row as u32, left + column as u32), value)?);
        }
        sheets.push(budget.render_sheet(&sheet, cells, hidden.remove(&sheet.name))?);
    }
    Ok(sheets)
}

fn list_data_sheets(sheets: &[calamine::Sheet]) -> Result<Vec<calamine::Sheet>, IntakeError> {
    if sheets.len() > SHEETS_MAX {
        return Err(too_large_error(&format!("{SHEETS_MAX} sheets")));
    }
    // The library finds sheets by name, so a second sheet with the same name would never be scanned for labels.
    if sheets.iter().map(|sheet| &sheet.name).collect::<BTreeSet<_>>().len() < sheets.len() {
        return Err(unreadable_error("two sheets have the same name"));
    }
    Ok(sheets.iter().filter(|sheet| sheet.typ != SheetType::ChartSheet).cloned().collect())
}

/// A filled cell. Rows and columns count from 0.
struct Cell {
    row: u32,
    column: u32,
    text: String,
}

/// What is left of the limits for all sheets together.
struct WorkbookBudget {
    cells: usize,
    bytes: usize,
    lines: usize,
}

impl WorkbookBudget {
    fn spend_bytes(&mut self, bytes: usize) -> Result<(), IntakeError> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or_else(too_much_text_error)?;
        Ok(())
    }

    fn convert_cell_within_budget(&mut self, position: (u32, u32), value: &Data) -> Result<Option<Cell>, IntakeError> {
        let text = match value {
            Data::Empty => return Ok(None),
            Data::DateTime(time) if DATE_SERIALS.contains(&time.as_f64()) => {
                let (year, month, day, hour, minute, second, _) = time.to_ymd_hms_milli();
                format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
            }
            other => other.to_string(),
        };

        self.spend_bytes(text.len())?;
        let text = extract::to_tsv_cell(&text);
        self.cells = self.cells.checked_sub(1).ok_or_else(too_many_cells_error)?;
        let (row, column) = position;
        Ok((!text.is_empty()).then_some(Cell { row, column, text }))
    }

    /// Writes a sheet's cells as tab-separated text, without its empty columns.
    fn render_sheet(
        &mut self,
        sheet: &calamine::Sheet,
        mut cells: Vec<Cell>,
        hidden: Option<HiddenRows>,
    ) -> Result<Sheet, IntakeError> {
        cells.sort_by_key(|cell| (cell.row, cell.column));
        let columns: BTreeSet<u32> = cells.iter().map(|cell| cell.column).collect();
        if columns.len() > COLUMNS_MAX {
            return Err(too_large_error(&format!(
                "{COLUMNS_MAX} columns in the sheet `{}`",
                escape_for_display(&sheet.name)
            )));
        }

        let text = self.render_rows(&cells, &columns)?;
        let is_hidden = sheet.visible != SheetVisible::Visible;
        Ok(Sheet { name: sheet.name.clone(), text, is_hidden, hidden_rows: hidden.unwrap_or_default() })
    }

    /// Writes sorted cells with one line for each row, and charges the lines and tabs to the budget.
    fn render_rows(&mut self, cells: &[Cell], columns: &BTreeSet<u32>) -> Result<String, IntakeError> {
        let rows = cells.last().map_or(0, |cell| cell.row as usize) + 1;
        self.lines = self.lines.checked_sub(rows).ok_or_else(too_many_lines_error)?;

        // Empty rows become empty lines, so that line numbers are row numbers.
        let mut text = String::new();
        let mut line = 0;
        for row in cells.chunk_by(|a, b| a.row == b.row) {
            self.spend_bytes(columns.len())?;
            let number = row.first().map_or(line, |cell| cell.row);
            text.extend(std::iter::repeat_n('\n', (number - line) as usize));
            line = number;
            push_row(&mut text, row, columns);
        }
        Ok(text)
    }
}

fn push_row(text: &mut String, row: &[Cell], columns: &BTreeSet<u32>) {
    let mut cells = row.iter().peekable();
    for (index, column) in columns.iter().enumerate() {
        if index > 0 {
            text.push('\t');
        }
        while let Some(cell) = cells.next_if(|cell| cell.column == *column) {
            text.push_str(&cell.text);
        }
    }
}
