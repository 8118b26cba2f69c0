//! Reads the rows of a table whose headings the caller knows.

use cresset_protocol::csv::unguard;

use super::record::Separator;
use super::workbook;
use crate::formats::intake::{IntakeError, decode, into_text};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// How many non-blank lines are searched for the header, since a title may precede it.
const HEADER_LINES_MAX: usize = 10;
const LINES_MAX: usize = 2_000_000;

/// A table, or the lines of a file without a header.
#[derive(Debug)]
pub struct TableRows {
    /// The headings. Without them, each row has its whole line as one cell.
    pub header: Option<Row>,
    /// The data rows, without empty lines, `# ` comments and Markdown fences. No row is wider than the header.
    pub rows: Vec<Row>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// The line on which it begins, from 1.
    pub line: usize,
    /// Its cells, without spaces around them.
    pub cells: Vec<String>,
}

/// Reads CSV as spreadsheets save it, in UTF-8 or UTF-16, or the first sheet of an Excel or OpenDocument file.
///
/// # Errors
/// Fails for an oversized file, an unsupported encoding, a stray quotation mark, or a row wider than the header.
pub fn read_rows(file: Vec<u8>, bytes_max: usize, is_heading: impl Fn(&str) -> bool) -> Result<TableRows, IntakeError> {
    let text = decode_table_text(file, bytes_max)?;
    let lines: Vec<&str> = text.split('\n').take(LINES_MAX + 1).collect();
    if lines.len() > LINES_MAX {
        return Err(IntakeError::new(format!("it has more than {LINES_MAX} lines"), "split the file"));
    }

    let filled = (1..).zip(lines.iter().copied()).filter(|(_, line)| !is_skipped_line(line));
    let Some((separator, header)) = find_header(filled.clone(), is_heading) else {
        let rows = filled.map(|(line, text)| Row { line, cells: vec![text.trim().to_owned()] });
        return Ok(TableRows { header: None, rows: rows.collect() });
    };

    let rows = read_rows_below(&header, &lines, separator)?;
    Ok(TableRows { header: Some(header), rows })
}

/// Whether a line is blank, a comment or a code fence.
fn is_skipped_line(line: &str) -> bool {
    line.trim().is_empty() || line.starts_with("# ") || line.starts_with("```")
}

/// Reads the non-empty rows below the header.
fn read_rows_below(header: &Row, lines: &[&str], separator: char) -> Result<Vec<Row>, IntakeError> {
    let mut rows = Vec::new();
    let mut lines_read = header.line;
    let width = header.cells.len();
    while let Some(rest @ [first, ..]) = lines.get(lines_read..) {
        let line = lines_read + 1;
        if is_skipped_line(first) {
            lines_read += 1;
            continue;
        }

        let record = Separator::Character(separator).parse_record(rest, line, width)?;
        lines_read += record.lines;

        let cells = unescape_and_fit_cells(&record.cells, width, line)?;
        if cells.iter().any(|cell| !cell.is_empty()) {
            rows.push(Row { line, cells });
        }
    }
    Ok(rows)
}

/// Unescapes a row's cells, and refuses more than `width`. Empty cells that a spreadsheet has appended do not count.
fn unescape_and_fit_cells(cells: &[String], width: usize, line: usize) -> Result<Vec<String>, IntakeError> {
    let mut cells: Vec<String> = cells.iter().map(|cell| unguard(cell)).collect();
    while cells.len() > width && cells.pop_if(|cell| cell.is_empty()).is_some() {}

    if cells.len() > width {
        let cause = format!("line {line} has {} cells, and the header {width}", cells.len());
        return Err(IntakeError::new(cause, "put quotation marks around a cell that holds a list"));
    }
    Ok(cells)
}

fn decode_table_text(file: Vec<u8>, bytes_max: usize) -> Result<String, IntakeError> {
    if file.len() > bytes_max {
        return Err(IntakeError::new(format!("it has more than {} MiB", bytes_max >> 20), "split the file"));
    }
    let hint = "save it as CSV in UTF-8";
    let with_hint = |error: IntakeError| IntakeError { hint, ..error };
    if workbook::is_workbook(&file) {
        let sheets = workbook::read(&file).map_err(with_hint)?.sheets;
        return Ok(sheets.into_iter().find(|sheet| !sheet.is_hidden).map_or_default(|sheet| sheet.text));
    }

    let text = into_text(decode(file, bytes_max).map_err(with_hint)?, hint)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Finds the line with the most known headings. After the first line two are needed, so that list entries are not skipped.
fn find_header<'t>(
    lines: impl Iterator<Item = (usize, &'t str)>,
    is_heading: impl Fn(&str) -> bool,
) -> Option<(char, Row)> {
    let mut best = None;
    let mut most = 0;
    // Excel reads the separator from a line `sep=;`.
    for (line, text) in lines.filter(|(_, text)| !text.starts_with("sep=")).take(HEADER_LINES_MAX) {
        for separator in SEPARATORS {
            let cells = Separator::Character(separator).split(text);
            let known = cells.iter().filter(|cell| is_heading(cell.as_str())).count();
            if known > most {
                best = Some((separator, Row { line, cells }));
                most = known;
            }
        }
        most = most.max(1);
    }
    best
}
