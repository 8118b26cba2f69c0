//! Reads the table that the decoder made of JSON records. Its header and rows are certain, so no line is guessed.

use cresset_protocol::object::marking::Tlp;

use super::{LineCursor, ListReader};
use crate::file_intake::list::column::TableSource;
use crate::file_intake::list::event::LabelScope;
use crate::file_intake::list::labels::{ListLabels, keep_only_restrictions};
use crate::file_intake::list::layout::LineOutcome;
use crate::file_intake::list::limits::too_many_lines_error;
use crate::file_intake::list::list_role::ListRole;
use crate::file_intake::list::record::{Record, Separator};
use crate::file_intake::list::row_reader::TableRow;
use crate::file_intake::list::table::Table;
use crate::file_intake::list::{category, hint, syntax};
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, RestrictionSigns};

const TAB: Separator = Separator::Character('\t');

impl ListReader<'_> {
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
        let describes_victims = |cell: &String| {
            hint::mentions_victim_machines(&hint::split_words(cell)) || category::is_victim_category(cell)
        };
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
