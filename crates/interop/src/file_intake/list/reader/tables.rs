//! Finds where the tables in a text, sheet or JSON file begin and end, and reads their rows.
//!
//! The header and rows of a table that was made of JSON records are certain, so no line of it is guessed.

use cresset_protocol::object::marking::Tlp;

use super::{LineCursor, ListReader, PreviousLine, TABLES_MAX};
use crate::file_intake::list::column::{ColumnChoice, ColumnMeaning, TableSource};
use crate::file_intake::list::event::LabelScope;
use crate::file_intake::list::hint::{self, TypeHint};
use crate::file_intake::list::labels::{ListLabels, keep_only_restrictions};
use crate::file_intake::list::limits::too_many_lines_error;
use crate::file_intake::list::line::is_comment;
use crate::file_intake::list::list_role::ListRole;
use crate::file_intake::list::record::{Record, Separator};
use crate::file_intake::list::report::{LineOutcome, NoteKind};
use crate::file_intake::list::row_reader::TableRow;
use crate::file_intake::list::table::{Header, Table};
use crate::file_intake::list::{cell, known, prose, syntax};
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::labelling::escape_for_display;

/// A lone cell above this length is taken for prose rather than for a label.
const LABEL_CELL_BYTES_MAX: usize = 20;

impl ListReader<'_> {
    pub(super) fn is_current_table_row(&self, cursor: LineCursor<'_>) -> bool {
        let (Some(table), Some(line)) = (&self.table, cursor.lines.first()) else { return false };
        if !table.separator.can_split(line) {
            // A line without separators is still a row if it continues a CSV table with a header, and starts with a value or quote.
            let begins_with_value = || !cell::parse_leading_values(cursor.line, TypeHint::Any).entries.is_empty();
            let is_csv = matches!(table.separator, Separator::Character(_));
            return is_csv
                && table.has_header()
                && !self.is_interrupted
                && (line.starts_with('"') || begins_with_value());
        }

        let is_strict =
            self.is_interrupted || table.separator == Separator::Spaces && !table.has_column(ColumnMeaning::Victim);
        !is_strict || has_row_shape(table, line)
    }

    /// Reads a row of the current table, and returns the number of lines that it takes.
    pub(super) fn read_table_row(&mut self, cursor: LineCursor<'_>) -> Result<usize, IntakeError> {
        let Some(table) = &mut self.table else { return Ok(1) };
        let record = table.separator.parse_record(cursor.lines, cursor.number, table.columns.len())?;
        let parsed = table.read_row(&record.cells, &self.section);

        // Almost any text passes as a name. A row that has only names may therefore be the header of a new table.
        let repeats_header = record.cells.iter().zip(&table.columns).all(|(cell, column)| *cell == column.header);
        let has_only_names = names_only_files_or_organisations(&parsed);
        let signs =
            if has_only_names { table.find_heading_restrictions(&record.cells) } else { RestrictionSigns::default() };
        let is_fresh = self.previous != PreviousLine::Row;
        if has_only_names && self.begin_table_if_header(cursor, is_fresh || repeats_header)? {
            return Ok(1);
        }

        self.apply_table_row(cursor, &record, parsed, signs)?;
        Ok(record.lines)
    }

    /// Applies a row as values, as a heading or other lone cell, or as a row without values.
    fn apply_table_row(
        &mut self,
        cursor: LineCursor<'_>,
        record: &Record,
        parsed: TableRow,
        signs: RestrictionSigns,
    ) -> Result<(), IntakeError> {
        let lone_cell = find_lone_cell(record);
        let is_heading = lone_cell.is_some_and(|cell| is_heading_misparsed_as_name(cell, &parsed, signs));

        if !parsed.row.entries.is_empty() && !is_heading {
            return self.add_table_row(cursor, record, parsed);
        }

        // An unparsed cell with a dot may be a mistyped value, which has to be reported.
        if let Some(text) = lone_cell
            && (parsed.unread.is_none() || is_heading || !text.contains('.'))
        {
            // It is read like a line outside the table, but does not end the table.
            let is_plain_prose = record.lines == 1 && cursor.signs.is_empty() && text.len() > LABEL_CELL_BYTES_MAX;
            let signs = if is_plain_prose { cursor.signs } else { signs };
            self.read_text_line(LineCursor { line: text, signs, ..cursor })?;
            self.is_interrupted = false;
            return Ok(());
        }

        self.read_row_without_values(cursor, record, &parsed, signs);
        Ok(())
    }

    /// Reads a row that has a type but no value, heads a section of victims, or is not understood.
    fn read_row_without_values(
        &mut self,
        cursor: LineCursor<'_>,
        record: &Record,
        parsed: &TableRow,
        signs: RestrictionSigns,
    ) {
        let filled: Vec<&String> = record.cells.iter().filter(|cell| !cell.is_empty()).collect();
        let begins_with_type = record.cells.first().is_some_and(|cell| TypeHint::from_type_name(cell).is_some());

        let (scope, outcome) = if parsed.unread.is_none() && begins_with_type {
            (LabelScope::Open, self.classify_text(cursor.line, signs))
        } else if let Some(title) = filled.first()
            && signs::names_victim(title)
        {
            self.section.apply_heading(title);
            (LabelScope::Section, self.classify_text(cursor.line, signs))
        } else {
            self.other_lines += 1;
            (LabelScope::Open, LineOutcome::NotUnderstood)
        };
        self.apply_labels_and_record_outcome(cursor, signs, scope, outcome);

        // The report of a row shows only its first line.
        if filled.len() > 1 {
            let line = self.event.report.line_location(cursor.number);
            for cell in filled.iter().filter(|cell| cell.contains('\n')) {
                self.event.report.record_cell_and_warn(line, cell);
            }
        }
    }

    /// Adds the values of a table row to the event, and reports a cell that was left out.
    fn add_table_row(&mut self, cursor: LineCursor<'_>, record: &Record, parsed: TableRow) -> Result<(), IntakeError> {
        let TableRow { mut row, unread } = parsed;
        let line = self.event.report.line_location(cursor.number);
        if let Some(cell) = unread {
            let what = "has a cell that is not understood and not shared";
            self.event.report.add_line_note(NoteKind::Partial, line, what, &cell);
            if cell.contains(' ') {
                self.event.report.record_line_for_review(line, &cell);
            }
        }

        // "Legitimate apps that were modified" can head a table with the column "Malware hash".
        let is_hostile = self.table.iter().flat_map(|table| &table.columns).any(|column| column.is_hostile);
        row.is_benign |= self.section.is_benign && !is_hostile;
        if record.cells.len() == 1 && self.table.as_ref().is_some_and(|table| table.columns.len() > 1) {
            // A lone value below a wide table may be a contact address in the footer.
            row.entries.iter_mut().for_each(|entry| entry.is_announced = false);
        }

        if record.lines > 1 {
            self.record_row_if_unclear(&record.cells.join("\t"), &row);
        }
        self.add_row(cursor, row)?;
        self.previous = PreviousLine::Row;
        Ok(())
    }

    /// Starts a new table if the line at `cursor` is a header, such as `IP, First seen, Comment`, and returns
    /// whether it did. Inside a table, a data row can look like a header, so the line must then be a better header
    /// than the current one. `is_fresh` relaxes that where a new table is likely, for example after a line that was
    /// not a row.
    pub(super) fn begin_table_if_header(
        &mut self,
        cursor: LineCursor<'_>,
        is_fresh: bool,
    ) -> Result<bool, IntakeError> {
        let Some(header) = Header::detect(cursor.lines) else { return Ok(false) };

        // A comment can describe the columns of a feed that is known by its rows.
        if is_comment(cursor.line)
            && !header.names_victims
            && self.event.is_empty()
            && Table::has_known_rows(cursor.lines)
        {
            return Ok(false);
        }

        if !self.can_replace_current_table(&header, is_fresh) {
            return Ok(false);
        }

        // Work out the columns from the header and the lines below it. The number of such attempts is limited.
        let too_many = || IntakeError::limit_error(TABLES_MAX, "tables");
        self.searches_left = self.searches_left.checked_sub(1).ok_or_else(too_many)?;
        let table = Table::new(&header, cursor.lines.get(1..).unwrap_or_default(), self.choices)?;
        self.switch_to_table(table);

        // Two recognised column names show that this is no longer the signature of a mail.
        self.section.is_signature &= header.known < 2;

        // Report doubtful header cells, and apply any label in the header, such as TLP:RED, to the rows below.
        let line = self.event.report.line_location(cursor.number);
        header.cells_needing_review().for_each(|cell| self.event.report.record_cell_and_warn(line, cell));
        self.apply_labels_and_record_outcome(
            cursor,
            header.find_restriction_signs(),
            LabelScope::Section,
            LineOutcome::Header,
        );
        self.previous = PreviousLine::Row;
        Ok(true)
    }

    /// Whether `header` may begin a new table: either none is running, or the header is convincing enough.
    fn can_replace_current_table(&self, header: &Header, is_fresh: bool) -> bool {
        let Some(table) = &self.table else { return true };
        let is_better = header.known > table.known || (header.names_victims && header.known > 1);
        if self.is_interrupted || is_better {
            return true;
        }

        // Where a new table is likely and the old one has data, one recognised name is enough (or none, if the old
        // header had none either).
        let has_rows = table.filled.contains(&true);
        is_fresh && has_rows && header.known >= table.known.min(1)
    }

    /// Tries to start a table without a header at the first line of a block.
    pub(super) fn try_begin_headerless_table(&mut self, cursor: LineCursor<'_>) -> Result<bool, IntakeError> {
        let is_first =
            matches!(self.previous, PreviousLine::Blank | PreviousLine::Text) || Separator::Bars.can_split(cursor.line);
        if !is_first || !cursor.line.contains([',', ';', '|', '\t', '│']) || self.searches_left == 0 {
            return Ok(false);
        }
        self.searches_left -= 1;
        let Some(table) = Table::detect_without_header(cursor.lines, self.choices)? else { return Ok(false) };
        self.switch_to_table(table);
        Ok(true)
    }

    /// Tries to start the table of a known feed that has no header.
    pub(super) fn try_begin_known_table(&mut self, cursor: LineCursor<'_>) -> Result<bool, IntakeError> {
        if !self.event.is_empty() || self.searches_left == 0 {
            return Ok(false);
        }
        let Some(table) = Table::detect_known_row(cursor.line, self.choices)? else { return Ok(false) };
        self.searches_left -= 1;
        self.switch_to_table(table);
        Ok(true)
    }

    fn switch_to_table(&mut self, table: Table) {
        self.end_table();
        self.event.report.known_feed = self.event.report.known_feed.or(table.known_feed);
        let choices = self.choices;
        let is_used =
            |choice: &ColumnChoice| (1..).zip(&table.columns).any(|(at, it)| choice.matches_column(at, &it.header));
        self.unused_choices.retain(|at| !choices.get(*at).is_some_and(is_used));

        if !table.columns.iter().any(|column| column.meaning.is_indicator_value_column()) {
            let open =
                table.columns.iter().filter(|column| column.decided_by == "unknown" && !column.header.is_empty());
            self.candidates = open.map(|column| format!("`{}`", escape_for_display(&column.header))).collect();
        }

        self.table = Some(table);
        self.is_interrupted = false;
    }

    pub(super) fn end_table(&mut self) {
        let Some(table) = self.table.take().filter(|table| table.filled.contains(&true)) else { return };
        if let Some(header) = &mut self.event.feed {
            known::record_columns(header, &table.columns, table.is_abuse_report);
        }
        for (at, (column, is_filled)) in table.columns.iter().zip(&table.filled).enumerate() {
            if *is_filled || !column.header.is_empty() && column.decided_by != "unknown" {
                self.event.report.record_column(column.to_column_use(at));
            }
        }
    }

    /// Reads the list at the keys `path`. Its records are reported as lines, from 1.
    pub(in crate::file_intake::list) fn read_records(
        &mut self,
        title: &str,
        path: &str,
        text: &str,
        is_only_list: bool,
    ) -> Result<(), IntakeError> {
        let lines: Vec<&str> = text.split('\n').take(self.lines_left + 1).collect();
        self.lines_left = self.lines_left.checked_sub(lines.len()).ok_or_else(too_many_lines_error)?;
        let Some((header, rows)) = lines.split_first() else { return Ok(()) };
        let headers = TAB.split(header);
        self.begin_sheet(title);
        if headers.len() == 1 && syntax::is_name_list(rows) {
            self.section.expect_hosts();
        }

        for key in path.split('.') {
            self.event.apply_list_wide_labels(keep_only_restrictions(signs::in_cell(&key.replace('_', " "))).into());
        }
        for key in &headers {
            self.apply_label_in_key(key);
        }

        // One of several lists may be an allow list, and a lone object a reply that quotes the client's address.
        let role = ListRole::from_path(path);
        let may_guess_values = role.is_denied || is_only_list && (rows.len() > 1 || !path.is_empty());
        self.switch_to_table(Table::from_records(
            &headers,
            rows,
            self.choices,
            TableSource::Json { may_guess_values },
        )?);

        let start = LineCursor { number: 1, line: header, lines: &[], signs: RestrictionSigns::default() };
        if rows.is_empty() {
            self.record_outcome(start, LineOutcome::Header, ListLabels::default());
        }
        for (number, line) in (1..).zip(rows) {
            self.read_record(LineCursor { number, line, ..start }, &role)?;
        }

        self.end_table();
        self.event.end_sheet();
        Ok(())
    }

    /// Restricts the whole list by a key such as `TLP:RED`. A key such as `confidential` depends on its value.
    pub(in crate::file_intake::list) fn apply_label_in_key(&mut self, key: &str) {
        let found = signs::in_text(&key.replace(['_', '.'], " "));
        let suspected = if key.contains(' ') { found.suspected } else { None };
        self.event.apply_list_wide_labels(keep_only_restrictions(RestrictionSigns { suspected, ..found }).into());
    }

    fn read_record(&mut self, cursor: LineCursor<'_>, role: &ListRole) -> Result<(), IntakeError> {
        let Some(table) = &mut self.table else { return Ok(()) };
        let mut cells = TAB.split(cursor.line);
        cells.resize(table.columns.len(), String::new());
        let mut parsed = table.read_row(&cells, &self.section);
        parsed.row.signs = parsed.row.signs.and(table.find_field_restrictions(&cells));

        if parsed.row.entries.is_empty() {
            self.read_record_without_values(cursor, &cells, &parsed);
            return Ok(());
        }

        if role.is_of_victims {
            parsed.row.mark_as_victims();
        }
        parsed.row.is_benign |= role.is_benign;
        parsed.row.details.add_state(role.state);
        self.add_table_row(cursor, &Record { cells, lines: 1 }, parsed)
    }

    /// Such a record may describe the file, so its restrictions apply to the whole list.
    fn read_record_without_values(&mut self, cursor: LineCursor<'_>, cells: &[String], parsed: &TableRow) {
        let mut signs = keep_only_restrictions(parsed.row.signs.and(parsed.row.comment_signs));
        if parsed.row.distribution.is_some() {
            signs.suspected = Some(Tlp::Red);
        }
        let describes_victims =
            |cell: &String| hint::mentions_victim_machines(&hint::split_words(cell)) || hint::is_victim_category(cell);
        if signs::names_victim(cursor.line.trim()) || parsed.unread.is_none() && cells.iter().any(describes_victims) {
            self.section.begin_victim_section();
        }

        self.other_lines += usize::from(parsed.unread.is_some());
        let is_metadata = cells.iter().any(|cell| cell == "metadata") && parsed.row.unread.is_empty();
        let outcome =
            if is_metadata || cursor.line.trim().is_empty() { LineOutcome::Text } else { LineOutcome::NotUnderstood };
        self.apply_labels_and_record_outcome(cursor, signs, LabelScope::List, outcome);
    }
}

/// Whether a line has as many cells as the table, or has a value and stands below a CSV header.
fn has_row_shape(table: &Table, line: &str) -> bool {
    let cells = table.separator.split(line);
    // Read as a plain line, a row would have its unknown columns in the comment.
    let has_csv_header = table.has_header() && matches!(table.separator, Separator::Character(_));
    cells.len() == table.columns.len() || (has_csv_header && cells.iter().any(|cell| cell::has_only_values(cell)))
}

/// Whether a row's only cell, though parsed as a name, is a heading or footer: it has a label or is a sentence.
fn is_heading_misparsed_as_name(cell: &str, parsed: &TableRow, signs: RestrictionSigns) -> bool {
    names_only_files_or_organisations(parsed) && (!ListLabels::from(signs).is_empty() || prose::is_sentence(cell))
}

/// Whether all values of a row are names of files or organisations.
fn names_only_files_or_organisations(parsed: &TableRow) -> bool {
    parsed.row.entries.iter().all(|entry| entry.type_name == "filename" || entry.type_name == "target-org")
}

/// Returns the filled cell of a record that has exactly one.
fn find_lone_cell(record: &Record) -> Option<&str> {
    let mut filled = record.cells.iter().filter(|cell| !cell.is_empty());
    let first = filled.next()?;
    filled.next().is_none().then_some(first.as_str())
}

const TAB: Separator = Separator::Character('\t');
