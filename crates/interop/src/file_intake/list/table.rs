//! Finds the header of a table, and reads its rows.

use super::column::{
    Column, ColumnChoice, ColumnMeaning, TableSource, assign_known_columns, infer_columns, is_abuse_report,
};
use super::hint::{self, TypeHint, split_words};
use super::known::{FeedLayout, KnownFeeds};
use super::labels::keep_only_restrictions;
use super::line::{self, ROLE_WORDS_MAX, is_comment};
use super::record::{SEPARATORS, Separator, is_divider_or_code_fence};
use super::row_reader::{RowReader, TableRow, filled_cells};
use super::section::SectionContext;
use super::{cell, labels, prose};
use crate::formats::intake::IntakeError;
use crate::formats::intelmq::is_dotted_field;
use crate::formats::signs::{self, RestrictionSigns};

/// How many rows are sampled to infer the columns.
const SAMPLED_ROWS: usize = 20;
const SAMPLED_LINES: usize = 60;
/// Longer lines are not sampled, so that no line is split many times.
const SAMPLED_BYTES_MAX: usize = 16 << 10;
const HEADER_BYTES_MAX: usize = 100;
/// Maximum words in an unrecognised column header.
const UNKNOWN_HEADER_WORDS_MAX: usize = 6;

/// A line that can be a header.
pub(super) struct Header {
    separator: Separator,
    pub(super) cells: Vec<String>,
    /// The number of recognised cells.
    pub(super) known: usize,
    pub(super) names_victims: bool,
}

pub(super) struct Table {
    pub(super) separator: Separator,
    pub(super) columns: Vec<Column>,
    /// The number of recognised header cells.
    pub(super) known: usize,
    /// Which columns have had a filled cell.
    pub(super) filled: Vec<bool>,
    /// Whether its hosts may be victims unless a row says otherwise.
    pub(super) is_abuse_report: bool,
    /// The known feed whose layout it has.
    pub(super) known_feed: Option<&'static str>,
}

fn sample_rows<'l>(lines: &'l [&str], separator: Separator) -> impl Iterator<Item = Vec<String>> + 'l {
    let is_row = |line: &&&str| line.len() <= SAMPLED_BYTES_MAX && !is_comment(line) && !is_divider_or_code_fence(line);
    let lines = lines.iter().take(SAMPLED_LINES).filter(is_row);
    let rows = lines.take_while(move |line| separator != Separator::Bars || !line.starts_with(['=', '[']));
    rows.map(move |line| if separator.can_split(line) { separator.split(line) } else { vec![(*line).to_owned()] })
        .filter(|cells| cells.iter().any(|cell| !cell.is_empty()))
}

/// The restriction hints in cells that may be one sentence, split at its commas.
fn find_restrictions_across_cells<'c>(cells: impl Iterator<Item = &'c String>) -> RestrictionSigns {
    cells.fold(RestrictionSigns::default(), |all, cell| {
        let suspected = signs::find_signs_in_list_cell(cell).suspected;
        all.and(signs::in_text(cell)).and(RestrictionSigns { suspected, ..RestrictionSigns::default() })
    })
}

fn has_value_cell(row: &[String]) -> bool {
    row.iter().any(|cell| cell::has_only_values(cell))
}

/// Whether one of the first three rows has a value.
fn has_value_in_first_rows(lines: &[&str], separator: Separator) -> bool {
    sample_rows(lines, separator).take(3).any(|row| has_value_cell(&row))
}

fn is_sentence(text: &str) -> bool {
    text.trim_end().ends_with(['.', '!', '?']) && text.split_whitespace().nth(UNKNOWN_HEADER_WORDS_MAX).is_some()
}

/// A header may mention a path after a name, as in `Folder (C:\Temp)`, so only the start counts.
fn starts_with_windows_path(text: &str) -> bool {
    let text = text.trim_start_matches(['`', '"', '\'']);
    text.get(1..3) == Some(":\\") || text.starts_with("\\\\") || (text.starts_with('%') && text.contains("%\\"))
}

/// Whether a cell of `line` can be a column's name. It must not be a value, although `source.ip` looks like one.
fn can_be_column_name(text: &str, line: &str) -> bool {
    if text.len() > HEADER_BYTES_MAX || starts_with_windows_path(text) {
        return false;
    }
    if cell::parse_leading_values(text, TypeHint::Any).entries.is_empty()
        || (is_dotted_field(text) && line.contains("source."))
    {
        return true;
    }

    let words = split_words(text);
    TypeHint::from_header_words(&words).is_some() && !text.contains(['/', '[']) && !hint::has_hostile_word(&words)
}

impl Header {
    /// The first of these lines as a header, with the separator that gives the most known names.
    pub(super) fn detect(lines: &[&str]) -> Option<Self> {
        let (first, below) = lines.split_first().filter(|(first, _)| first.len() <= SAMPLED_BYTES_MAX)?;
        // `#` can be the name of the first column.
        let is_commented = is_comment(first) && !first.get(1..).is_some_and(|rest| rest.starts_with([',', ';', '\t']));
        let text = if is_commented { first.trim_start_matches(['#', '/', ';', '!', ' ']) } else { first };
        let candidates = SEPARATORS.into_iter().rev().filter(|separator| separator.can_split(text));
        let headers =
            candidates.filter_map(|separator| Self::detect_with_separator(text, below, separator, is_commented));
        headers.max_by_key(|header| (header.known, header.separator != Separator::Spaces, header.cells.len()))
    }

    /// Splits a line at `separator`, and judges by its cells and the lines `below` whether it is a table's header.
    fn detect_with_separator(text: &str, below: &[&str], separator: Separator, is_commented: bool) -> Option<Self> {
        let cells = separator.split(text);
        if cells.len() > 1 && KnownFeeds::current().find_by_header(&cells).is_some() {
            return Some(Self { separator, known: cells.len(), names_victims: false, cells });
        }

        let candidate = HeaderCandidate::parse(text, below, separator, is_commented)?;

        // A sentence such as "During the infection, victims are asked for their password." is not a header.
        if is_sentence(text) && separator != Separator::Bars && !has_value_in_first_rows(below, separator) {
            return None;
        }

        let names_victims = candidate.meanings.contains(&ColumnMeaning::Victim);
        let names_values =
            names_victims || candidate.meanings.iter().any(|meaning| meaning.is_indicator_value_column());
        let is_header = if names_values { candidate.is_header_by_names() } else { candidate.is_header_by_layout() };
        is_header.then_some(Self { separator, known: candidate.meanings.len(), names_victims, cells: candidate.cells })
    }

    /// Header cells that need review, because the line may really be a sentence with commas.
    pub(super) fn cells_needing_review(&self) -> impl Iterator<Item = &String> {
        let words_max = if self.known == 0 { 2 } else { ROLE_WORDS_MAX };
        let is_prose =
            move |cell: &str| prose::remark_needs_review(cell) || cell.split_whitespace().nth(words_max).is_some();
        self.cells.iter().filter(move |cell| is_prose(cell) && !prose::needs_no_review(cell, ""))
    }

    /// Restriction hints for the whole table, as in `Notes (TLP:AMBER)`. The names of label columns are ignored.
    pub(super) fn find_restriction_signs(&self) -> RestrictionSigns {
        let is_field = |cell: &&String| {
            matches!(ColumnMeaning::from_header(cell), Some(ColumnMeaning::Label | ColumnMeaning::Distribution))
        };
        find_restrictions_across_cells(self.cells.iter().filter(|cell| !is_field(cell)))
    }
}

/// A line whose cells could all be column names, and that has a row below it.
struct HeaderCandidate<'l> {
    separator: Separator,
    is_commented: bool,
    cells: Vec<String>,
    meanings: Vec<ColumnMeaning>,
    below: &'l [&'l str],
    next_row: Vec<String>,
}

impl<'l> HeaderCandidate<'l> {
    fn parse(text: &str, below: &'l [&'l str], separator: Separator, is_commented: bool) -> Option<Self> {
        let cells = separator.split(text);
        let names: Vec<&String> = cells.iter().filter(|cell| !cell.is_empty()).collect();
        let cells_min = if separator == Separator::Bars { 1 } else { 2 };
        if names.len() < cells_min || !names.iter().all(|cell| can_be_column_name(cell, text)) {
            return None;
        }

        let meanings = names.iter().filter_map(|cell| ColumnMeaning::from_header(cell)).collect();
        let next_row = sample_rows(below, separator).next()?;
        Some(Self { separator, is_commented, cells, meanings, below, next_row })
    }

    /// Judges a line that names a column of values. The rows below need not match it exactly.
    fn is_header_by_names(&self) -> bool {
        if self.separator == Separator::Bars || self.next_row.len() == self.cells.len() {
            return true;
        }
        if self.is_commented {
            return false;
        }

        let names = self.cells.iter().filter(|cell| !cell.is_empty()).count();
        let is_mostly_known = self.meanings.contains(&ColumnMeaning::Victim) || 2 * self.meanings.len() > names;
        if is_mostly_known && sample_rows(self.below, self.separator).take(3).any(|row| row.len() != 1) {
            return true;
        }

        let is_fully_known = self.meanings.len() == names && self.separator != Separator::Spaces;
        is_fully_known && self.meanings.contains(&ColumnMeaning::Comment)
    }

    /// Judges a line that names no column of values: it must be underlined, or fit a row of values below it.
    fn is_header_by_layout(&self) -> bool {
        if self.separator == Separator::Bars && self.below.first().is_some_and(|line| line.contains("--")) {
            return true;
        }

        let is_short = self.cells.iter().all(|cell| split_words(cell).len() <= UNKNOWN_HEADER_WORDS_MAX);
        self.next_row.len() == self.cells.len() && is_short && !self.is_commented && has_value_cell(&self.next_row)
    }
}

/// Splits a line that could be the first row of a table without a header.
fn split_if_data_row(line: &str, separator: Separator) -> Option<Vec<String>> {
    if separator == Separator::Spaces || !separator.can_split(line) {
        return None;
    }

    // `http://evil.example/?a=1,2` and `192.0.2.1|443` are single values.
    let cells = separator.split(line);
    let is_one_value = cell::has_only_values(line)
        && (line.contains(['?', '|']) || cells.iter().all(|cell| cell.is_empty() || cell::has_only_values(cell)));
    let is_row = has_value_cell(&cells) && (!is_one_value || separator == Separator::Bars);
    is_row.then_some(cells)
}

/// Samples the rows with several cells, if they are the majority. With bars, even a single column is a table.
fn sample_rows_if_tabular(lines: &[&str], separator: Separator) -> Option<Vec<Vec<String>>> {
    let (divided, undivided): (Vec<_>, Vec<_>) =
        sample_rows(lines, separator).take(SAMPLED_ROWS).partition(|row| row.len() > 1);
    if separator != Separator::Bars && divided.len() <= undivided.len() {
        return None;
    }
    Some(if divided.is_empty() { undivided } else { divided })
}

impl Table {
    pub(super) fn new(header: &Header, below: &[&str], choices: &[ColumnChoice]) -> Result<Self, IntakeError> {
        let sample: Vec<_> = sample_rows(below, header.separator)
            .filter(|row| row.len() > 1 || header.cells.len() == 1)
            .take(SAMPLED_ROWS)
            .collect();
        if let Some(feed) = KnownFeeds::current().find_by_header(&header.cells) {
            return Self::from_known_feed(header.separator, &header.cells, feed, choices);
        }
        let columns = infer_columns(&header.cells, &sample, choices, TableSource::Text)?;
        Ok(Self::from_columns(header.separator, columns, header.known, &sample))
    }

    /// Creates the table of JSON records, which are given as tab-separated rows.
    pub(super) fn from_records(
        headers: &[String],
        rows: &[&str],
        choices: &[ColumnChoice],
        source: TableSource,
    ) -> Result<Self, IntakeError> {
        let separator = Separator::Character('\t');
        if let Some(feed) = KnownFeeds::current().find_by_header(headers) {
            return Self::from_known_feed(separator, headers, feed, choices);
        }

        // A row is wider than those above it if its record has a new key, which needs a sample too.
        let mut sample: Vec<Vec<String>> = Vec::new();
        for row in rows {
            if sample.len() < SAMPLED_ROWS || Some(row.split('\t').count()) > sample.last().map(Vec::len) {
                sample.push(separator.split(row));
            }
        }
        let columns = infer_columns(headers, &sample, choices, source)?;
        let mut table = Self::from_columns(separator, columns, headers.len(), &sample);
        table.is_abuse_report |= table.columns.iter().any(Column::has_unattributed_mailboxes);
        Ok(table)
    }

    /// Whether the first line below the comments is a row of a known feed without a header.
    pub(super) fn has_known_rows(lines: &[&str]) -> bool {
        let first = lines.iter().take(SAMPLED_LINES).find(|line| !is_comment(line) && !line.is_empty());
        first.is_some_and(|line| {
            line.len() <= SAMPLED_BYTES_MAX && KnownFeeds::current().find_by_row(line.trim()).is_some()
        })
    }

    /// Recognises a known feed without a header by its first row.
    pub(super) fn detect_known_row(line: &str, choices: &[ColumnChoice]) -> Result<Option<Self>, IntakeError> {
        let Some((name, layout, separator)) = KnownFeeds::current().find_by_row(line) else { return Ok(None) };
        let headers: Vec<String> = layout.columns.iter().map(|column| column.name.clone()).collect();
        Self::from_known_feed(separator, &headers, (name, layout), choices).map(Some)
    }

    fn from_known_feed(
        separator: Separator,
        headers: &[String],
        (name, layout): (&'static str, &FeedLayout),
        choices: &[ColumnChoice],
    ) -> Result<Self, IntakeError> {
        let columns = assign_known_columns(headers, &layout.columns, choices)?;
        // The entry says whose hosts these are, unless each row has a category.
        let is_abuse_report = columns.iter().any(|column| column.is_category);
        Ok(Self {
            is_abuse_report,
            known_feed: Some(name),
            ..Self::from_columns(separator, columns, headers.len(), &[])
        })
    }

    fn from_columns(separator: Separator, columns: Vec<Column>, known: usize, sample: &[Vec<String>]) -> Self {
        let is_abuse_report = is_abuse_report(&columns, sample);
        Self { separator, filled: vec![false; columns.len()], columns, known, is_abuse_report, known_feed: None }
    }

    /// Detects a headerless table at the start of `lines`: most lines must have the separator, and more than just values.
    pub(super) fn detect_without_header(lines: &[&str], choices: &[ColumnChoice]) -> Result<Option<Self>, IntakeError> {
        let Some(first) = lines.first().filter(|first| first.len() <= SAMPLED_BYTES_MAX) else { return Ok(None) };
        let (first, _) = line::split_trailing_remark(first);

        for separator in SEPARATORS {
            let Some(cells) = split_if_data_row(first, separator) else { continue };
            let Some(sample) = sample_rows_if_tabular(lines, separator) else { continue };

            // The first separator that fits decides.
            let width = sample.iter().map(Vec::len).fold(cells.len(), usize::max);
            let columns = infer_columns(&vec![String::new(); width], &sample, choices, TableSource::Text)?;
            let has_values = columns.iter().any(|column| column.meaning.is_indicator_value_column());
            return Ok(has_values.then(|| Self::from_columns(separator, columns, 0, &sample)));
        }
        Ok(None)
    }

    pub(super) fn has_column(&self, meaning: ColumnMeaning) -> bool {
        self.columns.iter().any(|column| column.meaning == meaning)
    }

    pub(super) fn has_header(&self) -> bool {
        self.columns.iter().any(|column| !column.header.is_empty())
    }

    /// Reads a row below the headings of a section.
    pub(super) fn read_row(&mut self, cells: &[String], section: &SectionContext) -> TableRow {
        let parsed = RowReader::new(&self.columns, cells, section, self.is_abuse_report).read_cells();
        if !parsed.row.entries.is_empty() {
            for (index, _) in filled_cells(&self.columns, cells) {
                if let Some(is_filled) = self.filled.get_mut(index) {
                    *is_filled = true;
                }
            }
        }
        parsed
    }

    /// The restrictions that only JSON has: flags such as `"confidential": true`, and arrays of labels.
    pub(super) fn find_field_restrictions(&self, cells: &[String]) -> RestrictionSigns {
        let mut found = RestrictionSigns::default();
        for (column, cell) in self.columns.iter().zip(cells) {
            let is_unread =
                if column.is_label_field { cell.contains(", ") } else { (1..="false".len()).contains(&cell.len()) };
            if is_unread {
                found = found.and(labels::find_restrictions_in_json_field(&column.header, cell, column.is_label_field));
            }
        }
        found
    }

    /// The restrictions that a row without values imposes on other rows. The TLP cell of a mistyped indicator is ignored.
    pub(super) fn find_heading_restrictions(&self, cells: &[String]) -> RestrictionSigns {
        let filled: Vec<(usize, &String)> = cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()).collect();
        let is_words = !cells.iter().any(|cell| cell.contains(|c: char| c == '.' || c.is_ascii_digit()));
        let is_label = |at: usize| self.columns.get(at).is_some_and(|column| column.is_label_field);
        match filled.as_slice() {
            [(_, cell)] => signs::find_signs_in_list_cell(cell),
            [(_, key), (at, value)] if is_words || !is_label(*at) => {
                let is_field = signs::field_kind(key).is_some();
                let pair = if is_field { signs::in_field(key, value) } else { signs::find_signs_in_list_cell(key) };
                pair.and(signs::find_signs_in_list_cell(value))
                    .and(labels::find_restrictions_in_handling_line(key, value).unwrap_or_default())
            }
            _ => {
                let counted = filled.iter().filter(|(at, _)| is_words || !is_label(*at));
                keep_only_restrictions(find_restrictions_across_cells(counted.map(|(_, cell)| *cell)))
            }
        }
    }
}
