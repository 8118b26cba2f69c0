//! Splits the lines of a table into cells.
//!
//! The `csv` crate accepts any quotation mark silently, and reads none after `, `. Both would move cells to other columns.

use super::cell::has_only_values;
use crate::formats::intake::IntakeError;

/// Maximum cells per row. Any further text stays in the last cell.
pub(super) const COLUMNS_MAX: usize = 256;
const ROW_LINES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Separator {
    /// CSV.
    Character(char),
    /// Markdown and AsciiDoc: a bar before each cell.
    Bars,
    /// Columns that are aligned with two or more spaces.
    Spaces,
}

pub(super) const SEPARATORS: [Separator; 6] = [
    Separator::Bars,
    Separator::Character('\t'),
    Separator::Character(';'),
    Separator::Character(','),
    Separator::Character('|'),
    Separator::Spaces,
];

pub(super) struct Record {
    pub(super) cells: Vec<String>,
    pub(super) lines: usize,
}

/// A line of dashes, a code fence and the like.
pub(super) fn is_divider_or_code_fence(line: &str) -> bool {
    let line = line.trim();
    line.chars().all(|c| c.is_whitespace() || "-=_+|:*~#─┼├┤┌┐└┘┬┴".contains(c))
        || line.strip_prefix("```").is_some_and(|language| language.chars().all(char::is_alphanumeric))
}

impl Separator {
    pub(super) fn can_split(self, line: &str) -> bool {
        let has_bars = line.trim_start().starts_with(['|', '│']) && !line.starts_with("||");
        match self {
            Self::Bars => has_bars,
            Self::Character(separator) => !has_bars && line.contains(separator),
            Self::Spaces => !has_bars && line.trim().contains("  "),
        }
    }

    /// The cells of one line. An open quotation mark counts as text.
    pub(super) fn split(self, line: &str) -> Vec<String> {
        let owned = |cell: &str| cell.trim().to_owned();
        match self {
            Self::Character(separator) => parse_csv_record(&[line], separator)
                .map_or_else(|_| line.splitn(COLUMNS_MAX, separator).map(owned).collect(), |record| record.cells),
            Self::Bars => {
                let line = line.trim().replace("\\|", "¦");
                let inner = line.strip_prefix(['|', '│']).unwrap_or(&line);
                let inner = inner.strip_suffix(['|', '│']).unwrap_or(inner);
                inner.splitn(COLUMNS_MAX, ['|', '│']).map(owned).collect()
            }
            Self::Spaces => {
                let mut cells = line.split("  ").filter(|cell| !cell.trim().is_empty()).map(owned);
                let mut first: Vec<String> = cells.by_ref().take(COLUMNS_MAX - 1).collect();
                first.extend(Some(cells.collect::<Vec<_>>().join(" ")).filter(|rest| !rest.is_empty()));
                first
            }
        }
    }

    /// Parses the row at the start of `lines`. `number` is its line number, and `width` the table's column count.
    ///
    /// # Errors
    /// Fails if a stray quotation mark would pull other rows into a cell.
    pub(super) fn parse_record(self, lines: &[&str], number: usize, width: usize) -> Result<Record, IntakeError> {
        let stray = |fault: &str| {
            IntakeError::new(format!("invalid CSV: the quotation mark in line {number} {fault}"), "close or remove it")
        };
        match self {
            Self::Character(separator) => match parse_csv_record(lines, separator) {
                Err(QuotingError::Unclosed) => Err(stray("is never closed")),
                Ok(record) if !contains_other_rows(lines.get(..record.lines).unwrap_or_default(), separator, width) => {
                    Ok(record)
                }
                _ => Err(stray("makes the rows below it part of a cell")),
            },
            Self::Bars => Ok(parse_pipe_delimited_row(lines, width)),
            Self::Spaces => Ok(Record { cells: self.split(lines.first().unwrap_or(&"")), lines: 1 }),
        }
    }
}

enum QuotingError {
    Unclosed,
    /// A cell of several lines is closed in the middle of another one.
    ClosedInsideCell,
}

/// Parses the CSV row that begins in the first of `lines`. A quoted cell can continue in the others.
///
/// Beyond RFC 4180, it allows spaces around cells, and quotation marks inside a cell of one line.
fn parse_csv_record(lines: &[&str], separator: char) -> Result<Record, QuotingError> {
    let mut record = Record { cells: Vec::new(), lines: 1 };
    let mut rest = *lines.first().unwrap_or(&"");

    while record.cells.len() + 1 < COLUMNS_MAX {
        let after_cell = read_csv_cell(rest, lines, separator, &mut record)?;
        let Some(next_cells) = after_cell.strip_prefix(separator) else { return Ok(record) };
        rest = next_cells;
    }

    // The last cell that is allowed takes the rest of the line.
    record.cells.push(rest.trim().to_owned());
    Ok(record)
}

/// Adds the cell at the start of `rest` to the record, and returns the text from the next separator on.
fn read_csv_cell<'l>(
    mut rest: &'l str,
    lines: &[&'l str],
    separator: char,
    record: &mut Record,
) -> Result<&'l str, QuotingError> {
    // Read the quoted part, if there is one. It may continue in the next lines.
    let is_padding = |c: char| c.is_whitespace() && c != separator;
    let first_line = record.lines;
    let mut cell = String::new();
    if let Some(inside) = rest.trim_start_matches(is_padding).strip_prefix('"') {
        (cell, rest) = read_quoted_text(inside, lines, &mut record.lines)?;
    }

    // Text after a quotation of several lines suggests that the opening mark was a stray one.
    let (unquoted, after_cell) = rest.split_at(rest.find(separator).unwrap_or(rest.len()));
    if record.lines > first_line && !unquoted.trim().is_empty() {
        return Err(QuotingError::ClosedInsideCell);
    }

    cell.push_str(unquoted);
    record.cells.push(cell.trim().to_owned());
    Ok(after_cell)
}

/// Reads up to the closing quotation mark, taking further lines as needed. Returns the text and what follows the mark.
fn read_quoted_text<'l>(
    mut inside: &'l str,
    lines: &[&'l str],
    lines_used: &mut usize,
) -> Result<(String, &'l str), QuotingError> {
    let mut cell = String::new();
    loop {
        let Some((text, after_mark)) = inside.split_once('"') else {
            cell.extend([inside, "\n"]);
            inside = lines.get(*lines_used).ok_or(QuotingError::Unclosed)?;
            *lines_used += 1;
            continue;
        };
        cell.push_str(text);

        // Two quotation marks stand for one.
        let Some(after_pair) = after_mark.strip_prefix('"') else { return Ok((cell, after_mark)) };
        cell.push('"');
        inside = after_pair;
    }
}

/// Whether the lines of one row look like rows themselves: two stray quotation marks make valid CSV.
fn contains_other_rows(lines: &[&str], separator: char, width: usize) -> bool {
    let [first, middle @ .., last] = lines else { return false };
    let is_row = |line: &str, cells: usize| {
        line.split(separator).count() >= cells.max(2)
            && line.split(separator).take(COLUMNS_MAX).any(|cell| has_only_values(cell.trim()))
    };
    middle.iter().any(|line| !line.contains('"') && is_row(line, width.saturating_sub(1)))
        || is_row(first, width) && (is_row(last, width) || middle.iter().any(|line| is_row(line, width)))
}

/// AsciiDoc lets a row, and a cell, go on in the next lines.
fn parse_pipe_delimited_row(lines: &[&str], width: usize) -> Record {
    let first = lines.first().unwrap_or(&"").trim();
    let single = Record { cells: Separator::Bars.split(first), lines: 1 };
    if single.cells.len() >= width || first.ends_with(['|', '│']) {
        return single;
    }

    let mut text = first.to_owned();
    for (count, line) in (2..).zip(lines.iter().skip(1).take(ROW_LINES_MAX).map(|line| line.trim())) {
        if line.starts_with("|=") || line.starts_with(['=', '#']) {
            break;
        }
        text.extend([" ", line.trim_end_matches(" +")]);
        match text.matches('|').count() {
            cells if cells == width => return Record { cells: Separator::Bars.split(&text), lines: count },
            cells if cells > width => break,
            _ => {}
        }
    }
    single
}
