//! Spreadsheets (`.xlsx` and `.ods`). Each sheet becomes tab-separated text with one line a row, as a CSV export would have it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::{BufReader, Cursor};
use std::ops::Range;

use calamine::{Data, Ods, Reader, SheetType, SheetVisible, Xlsx};
use minicbor::{Decode, Encode};
use quick_xml::XmlVersion;
use quick_xml::events::{BytesStart, Event};
use zip::ZipArchive;

use super::limits::{LINES_MAX, LIST_BYTES_MAX, too_many_lines_error};
use super::record::COLUMNS_MAX;
use crate::formats::extract::{self, TextFragment};
use crate::formats::intake::IntakeError;
use crate::values::labelling::escape_for_display;
use crate::values::parser::ParserJob;

/// Days from 1900 to the year 9999.
const DATE_SERIALS: Range<f64> = 1.0..2_958_000.0;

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
    let mut hidden = validate_xlsx_and_find_hidden_rows(file)?;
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
    let mut hidden = validate_ods_and_find_hidden_rows(file)?;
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

/// Maximum elements in the styles, themes, relationships and sheet list. Excel allows 65,490 cell styles.
const SETTINGS_MAX: usize = 400_000;
/// Maximum size of a style element. The library copies font names and number formats into every style that uses them.
const STYLE_BYTES_MAX: usize = 600;

/// Sorted ranges of row numbers, starting at 1.
#[derive(Default, Encode, Decode)]
pub(super) struct HiddenRows(#[n(0)] Vec<Range<usize>>);

impl HiddenRows {
    pub(super) fn contains(&self, row: usize) -> bool {
        self.0.get(self.0.partition_point(|rows| rows.end <= row)).is_some_and(|rows| rows.contains(&row))
    }
}

type Package<'f> = ZipArchive<Cursor<&'f [u8]>>;

fn for_each_xml_event(
    package: &mut Package<'_>,
    index: usize,
    visit: &mut dyn FnMut(Event<'_>) -> Result<(), IntakeError>,
) -> Result<(), IntakeError> {
    let mut reader = quick_xml::Reader::from_reader(BufReader::new(package.by_index(index).map_err(unreadable_error)?));
    reader.config_mut().expand_empty_elements = true;
    let mut buffer = Vec::new();
    loop {
        buffer.clear();
        match reader.read_event_into(&mut buffer).map_err(unreadable_error)? {
            Event::Eof => return Ok(()),
            event => visit(event)?,
        }
    }
}

fn find_attribute(element: &BytesStart<'_>, local_name: &str) -> Option<String> {
    let mut attributes = element.attributes();
    let found =
        attributes.with_checks(false).map_while(Result::ok).find(|it| it.key.local_name().as_ref() == local_name)?;
    found.normalized_value(XmlVersion::Implicit1_0).ok().map(String::from)
}

/// The largest number in the attributes of this name, whatever their prefix; by default 1.
fn parse_repeat_count(element: &BytesStart<'_>, local_name: &str) -> Result<usize, IntakeError> {
    let mut count = 1;
    for attribute in element.attributes().with_checks(false) {
        let attribute = attribute.map_err(unreadable_error)?;
        if attribute.key.local_name().as_ref() == local_name {
            count = attribute.value.parse::<u32>().map_err(unreadable_error)?.max(count);
        }
    }
    Ok(count as usize)
}

fn list_normalised_part_names(package: &Package<'_>) -> Vec<String> {
    package.file_names_raw().map(|name| String::from_utf8_lossy(name).to_lowercase().replace('\\', "/")).collect()
}

/// The hidden rows of each sheet of an `.xlsx` file.
fn validate_xlsx_and_find_hidden_rows(file: &[u8]) -> Result<HashMap<String, HiddenRows>, IntakeError> {
    let mut package = ZipArchive::new(Cursor::new(file)).map_err(unreadable_error)?;
    let names = list_normalised_part_names(&package);
    let SheetDirectory { sheets, targets } = read_sheet_directory(&mut package, &names)?;
    if sheets.len() > SHEETS_MAX {
        return Err(too_large_error(&format!("{SHEETS_MAX} sheets")));
    }

    let mut hidden = HashMap::new();
    let mut seen = HashSet::new();
    for (sheet, id) in sheets {
        let target = targets.get(&id).map_or_default(|target| target.trim_start_matches('/').to_lowercase());
        let index = match names.iter().position(|name| *name == target || name.strip_prefix("xl/") == Some(&target)) {
            // Sheets that share a part would multiply the work.
            Some(index) if seen.insert(index) => index,
            _ => return Err(unreadable_error("a sheet's XML file is missing or shared with another sheet")),
        };
        hidden.insert(sheet, read_hidden_rows(&mut package, index)?);
    }
    Ok(hidden)
}

struct SheetDirectory {
    /// The name and the relationship id of each sheet.
    sheets: Vec<(String, String)>,
    /// The path of a part, by its relationship id.
    targets: HashMap<String, String>,
}

/// Whether a font name or number format is too long. The library copies these into every style that uses them.
fn is_oversized_style(element: &BytesStart<'_>) -> bool {
    ["name", "numFmt", "scheme"].contains(&element.local_name().as_ref()) && element.len() > STYLE_BYTES_MAX
}

/// Lists the sheets of an `.xlsx` file, and refuses one whose styles and settings would take too much memory.
fn read_sheet_directory(package: &mut Package<'_>, names: &[String]) -> Result<SheetDirectory, IntakeError> {
    let mut directory = SheetDirectory { sheets: Vec::new(), targets: HashMap::new() };
    let mut settings = 0;

    for (index, name) in names.iter().enumerate() {
        let is_styles = name.ends_with("styles.xml") || name.ends_with("theme1.xml");
        if !is_styles && !name.ends_with("workbook.xml") && !name.ends_with("workbook.xml.rels") {
            continue;
        }

        for_each_xml_event(package, index, &mut |event| {
            let Event::Start(element) = event else { return Ok(()) };
            settings += 1;
            if settings > SETTINGS_MAX || (is_styles && is_oversized_style(&element)) {
                return Err(too_large_error("the supported number or size of styles and settings"));
            }

            let pair = |key, value| find_attribute(&element, key).zip(find_attribute(&element, value));
            match element.local_name().as_ref() {
                "sheet" => directory.sheets.extend(pair("name", "id")),
                "Relationship" => directory.targets.extend(pair("Id", "Target")),
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(directory)
}

fn read_hidden_rows(package: &mut Package<'_>, index: usize) -> Result<HiddenRows, IntakeError> {
    let mut rows = Vec::new();
    let mut number = 0usize;
    for_each_xml_event(package, index, &mut |event| {
        if let Event::Start(row) = event
            && row.local_name().as_ref() == "row"
        {
            number = find_attribute(&row, "r").and_then(|r| r.parse::<u32>().ok()).map_or(number + 1, |r| r as usize);
            let is_hidden = find_attribute(&row, "hidden").is_some_and(|flag| flag == "1" || flag == "true");
            if is_hidden {
                rows.push(number..number + 1);
            }
        }
        if rows.len() > CELLS_MAX { Err(too_many_cells_error()) } else { Ok(()) }
    })?;

    rows.sort_by_key(|rows| rows.start);
    Ok(HiddenRows(rows))
}

/// The hidden rows of each sheet of an `.ods` file. The library expands repeated rows and cells, so they are counted first.
fn validate_ods_and_find_hidden_rows(file: &[u8]) -> Result<HashMap<String, HiddenRows>, IntakeError> {
    let mut package = ZipArchive::new(Cursor::new(file)).map_err(unreadable_error)?;
    let mut content = OdsSizeScanner::default();
    for (index, _) in list_normalised_part_names(&package).iter().enumerate().filter(|(_, name)| *name == "content.xml")
    {
        for_each_xml_event(&mut package, index, &mut |event| content.measure_event_and_check_limits(&event))?;
    }
    Ok(content.hidden)
}

/// The size of the tables in `content.xml`, with repetitions expanded.
#[derive(Default)]
struct OdsSizeScanner {
    hidden: HashMap<String, HiddenRows>,
    sheet: Option<String>,
    /// The rows of the sheet so far, and the last row and column with a value.
    rows: usize,
    last_filled_row: usize,
    last_filled_column: usize,
    /// The repetitions of the open row and cell, and the cells of that row so far.
    row: Option<usize>,
    cell: Option<usize>,
    columns: usize,
    /// The areas of the earlier sheets.
    area: usize,
    /// The cells that the library buffers, which include the empty ones before the last of a row.
    buffered: usize,
    last_column: usize,
    bytes: usize,
}

impl OdsSizeScanner {
    fn measure_event_and_check_limits(&mut self, event: &Event<'_>) -> Result<(), IntakeError> {
        match event {
            Event::Start(element) => self.start_element(element)?,
            Event::Text(text) => self.count_text_bytes(text.len()),
            Event::GeneralRef(_) => self.count_text_bytes(4),
            Event::End(element) => self.end_element(element.name().as_ref()),
            _ => {}
        }

        if self.total_spanned_cell_count().max(self.buffered + self.last_column) > CELLS_MAX {
            return Err(too_many_cells_error());
        }
        if self.bytes > LIST_BYTES_MAX {
            return Err(too_much_text_error());
        }
        if self.hidden.len() > SHEETS_MAX {
            return Err(too_large_error(&format!("{SHEETS_MAX} sheets")));
        }
        Ok(())
    }

    fn start_element(&mut self, element: &BytesStart<'_>) -> Result<(), IntakeError> {
        match element.name().as_ref() {
            "table:table" if self.sheet.is_none() => {
                let name = find_attribute(element, "name").unwrap_or_default();
                self.hidden.entry(name.clone()).or_default();
                self.sheet = Some(name);
            }
            "table:table-row" if self.row.is_none() => self.start_row(element)?,
            "table:table-cell" | "table:covered-table-cell" if self.cell.is_none() => self.start_cell(element)?,
            "table:table" | "table:table-row" | "table:table-cell" | "table:covered-table-cell" => {
                return Err(unreadable_error("it has a table inside a table"));
            }
            "text:s" => self.count_text_bytes(parse_repeat_count(element, "c")?),
            _ => self.count_text_bytes(1),
        }
        Ok(())
    }

    fn start_row(&mut self, element: &BytesStart<'_>) -> Result<(), IntakeError> {
        let first = self.rows + 1;
        let repeats = parse_repeat_count(element, "number-rows-repeated")?;
        self.rows += repeats;
        self.row = Some(repeats);
        self.columns = 0;
        self.buffered += 1;

        let is_hidden = find_attribute(element, "visibility").is_some_and(|visibility| visibility != "visible");
        if is_hidden
            && let Some(sheet) = &self.sheet
            && let Some(rows) = self.hidden.get_mut(sheet)
        {
            rows.0.push(first..first + repeats);
        }
        Ok(())
    }

    fn start_cell(&mut self, element: &BytesStart<'_>) -> Result<(), IntakeError> {
        let repeats = parse_repeat_count(element, "number-columns-repeated")?;
        self.cell = Some(repeats);
        self.last_column = self.columns;
        self.columns += repeats;

        if !has_value_attribute(element) {
            return Ok(());
        }

        self.last_filled_row = self.rows;
        self.last_filled_column = self.last_filled_column.max(self.columns);
        self.last_column = self.columns;
        self.count_text_bytes(sum_value_attribute_bytes(element));
        Ok(())
    }

    fn end_element(&mut self, name: &str) {
        match name {
            "table:table" => {
                self.area = self.total_spanned_cell_count();
                self.sheet = None;
                self.rows = 0;
                self.last_filled_row = 0;
                self.last_filled_column = 0;
            }
            "table:table-row" => {
                self.buffered += std::mem::take(&mut self.last_column);
                self.row = None;
            }
            "table:table-cell" | "table:covered-table-cell" => self.cell = None,
            _ => {}
        }
    }

    fn count_text_bytes(&mut self, bytes: usize) {
        let copies = self.row.unwrap_or(0).saturating_mul(self.cell.unwrap_or(0));
        self.bytes = self.bytes.saturating_add(bytes.saturating_mul(copies));
    }

    const fn total_spanned_cell_count(&self) -> usize {
        self.area.saturating_add(self.last_filled_row.saturating_mul(self.last_filled_column))
    }
}

/// Whether an OpenDocument cell has a value or a formula, rather than only a style.
fn has_value_attribute(cell: &BytesStart<'_>) -> bool {
    let is_value = |key: &str| key.starts_with("office:") || key == "table:formula" || key.ends_with("value-type");
    cell.attributes().with_checks(false).map_while(Result::ok).any(|attribute| is_value(attribute.key.as_ref()))
}

/// Adds up the lengths of the texts that an OpenDocument cell keeps in its attributes.
fn sum_value_attribute_bytes(cell: &BytesStart<'_>) -> usize {
    let names = ["string-value", "date-value", "time-value", "formula"];
    names.iter().filter_map(|name| find_attribute(cell, name)).map(|value| value.len()).sum()
}

const SHEETS_MAX: usize = 1_000;
/// Maximum filled cells in all sheets. In OpenDocument, the empty cells between them count too: the library allocates them.
const CELLS_MAX: usize = 3_000_000;
const AS_CSV: &str = "save the indicators as CSV and publish that";

fn unreadable_error(cause: impl std::fmt::Display) -> IntakeError {
    IntakeError::new(format!("the spreadsheet cannot be read: {}", escape_for_display(&cause.to_string())), AS_CSV)
}

fn too_large_error(limit: &str) -> IntakeError {
    IntakeError::new(format!("the spreadsheet has more than {limit}"), "publish it in parts, or save it as CSV")
}

fn too_many_cells_error() -> IntakeError {
    too_large_error(&format!("{CELLS_MAX} cells"))
}

fn too_much_text_error() -> IntakeError {
    too_large_error(&format!("{} MiB of text", LIST_BYTES_MAX >> 20))
}
