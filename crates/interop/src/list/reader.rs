//! Reads a text or sheet line by line, as table rows or as standalone lines.

use std::collections::BTreeSet;

use super::column::{ColumnChoice, ColumnMeaning};
use super::entry::{ListValue, TypeAmbiguity};
use super::event::{LabelScope, ListEventBuilder, ParsedRow};
use super::hint::{self, TypeHint, words};
use super::labels::{ListLabels, restricting};
use super::layout::LineOutcome;
use super::line::{self, ROLE_WORDS_MAX, is_comment, without_bullet};
use super::neighbours::TextKind;
use super::prose::{self, key_and_value};
use super::record::{Separator, is_decoration};
use super::report::NoteKind;
use super::section::{self, SectionContext};
use super::table::{self, Header, Table, TableRow};
use super::{cell, date, handling};
use crate::intake::IntakeError;
use crate::labelling::printable;
use crate::signs::{self, RestrictionSigns};

/// Maximum lines in a list, or rows in all sheets, including blank ones.
pub(super) const LINES_MAX: usize = 2_000_000;
/// Maximum tables per list. Inferring a table's columns costs as much as reading a few hundred rows.
const TABLES_MAX: usize = 10_000;
/// Maximum words in a phrase. A longer line is treated as a sentence.
const PHRASE_WORDS_MAX: usize = 6;

#[derive(Default)]
pub(super) struct ListReader<'c> {
    pub(super) event: ListEventBuilder,
    /// Lines that are neither values, nor headings, nor comments.
    pub(super) other_lines: usize,
    choices: &'c [ColumnChoice],
    unused_choices: BTreeSet<usize>,
    lines_left: usize,
    searches_left: usize,
    name: String,
    section: SectionContext,
    table: Option<Table>,
    /// Whether a heading has ended the table, so that only lines with all of its cells continue it.
    is_interrupted: bool,
    previous: PreviousLine,
    /// Columns to suggest in the error if a table has no recognised indicator column.
    pub(super) candidates: Vec<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum PreviousLine {
    #[default]
    Blank,
    Text,
    Row,
    /// A value by itself.
    Value,
    /// `Key: value` below a value, or with one.
    Field,
}

/// The line that is read, and those below it.
#[derive(Clone, Copy)]
struct LineCursor<'t> {
    number: usize,
    line: &'t str,
    lines: &'t [&'t str],
    /// The restriction hints that the line has in the context of the whole text.
    signs: RestrictionSigns,
}

impl<'c> ListReader<'c> {
    pub(super) fn new(choices: &'c [ColumnChoice]) -> Self {
        let unused_choices = (0..choices.len()).collect();
        Self { choices, unused_choices, lines_left: LINES_MAX, searches_left: TABLES_MAX, ..Self::default() }
    }

    /// Reads a text or a sheet. Its name is its first heading. Hidden lines are read for labels only.
    pub(super) fn read(
        &mut self,
        name: &str,
        text: &str,
        is_hidden: &dyn Fn(usize) -> bool,
    ) -> Result<(), IntakeError> {
        let lines: Vec<&str> = text.split('\n').take(self.lines_left + 1).collect();
        self.lines_left = self.lines_left.checked_sub(lines.len()).ok_or_else(too_many_lines)?;
        let signs = signs::by_line_of_list(text);
        name.clone_into(&mut self.name);
        (self.section, self.previous) = (SectionContext::default(), PreviousLine::Blank);
        self.event.heading(restricting(signs::in_cell(&name.replace('_', " "))).into(), LabelScope::Section);
        self.section.name(name);
        let mut at = 0;
        while let Some(rest @ [line, ..]) = lines.get(at..) {
            let signs = signs.get(&at).copied().unwrap_or_default();
            let cursor = LineCursor { number: at + 1, line: line.trim(), lines: rest, signs };
            at += self.line(cursor, is_hidden(at + 1))?;
        }
        self.end_table();
        self.event.end_sheet();
        Ok(())
    }

    /// Fails if a `--column` option matched no column, so that it is not silently ignored.
    pub(super) fn check_choices(&self) -> Result<(), IntakeError> {
        let Some(choice) = self.unused_choices.first().and_then(|at| self.choices.get(*at)) else { return Ok(()) };
        let hint = "a dry run without `--column` shows the columns with their numbers";
        Err(IntakeError::new(format!("it has no column `{}`", printable(&choice.name)), hint))
    }

    /// Reads a line or multi-line row, and returns the number of lines consumed.
    fn line(&mut self, cursor: LineCursor<'_>, is_hidden: bool) -> Result<usize, IntakeError> {
        if cursor.line.chars().all(|c| c.is_whitespace() || ",;\"".contains(c)) {
            self.event.end_paragraph();
            self.previous = PreviousLine::Blank;
            return Ok(1);
        }
        if is_decoration(cursor.line) || cursor.line.starts_with("sep=") && cursor.number == 1 {
            // `-- ` starts a mail signature. A bare `--` counts only in mail, since it also opens an AsciiDoc block.
            if cursor.lines.first() == Some(&"-- ") || cursor.line == "--" && self.event.kind == TextKind::Mail {
                self.begin_signature();
            }
            if cursor.line.starts_with("|=") {
                self.end_table();
            }
            self.record(cursor, LineOutcome::Text, ListLabels::default());
            return Ok(1);
        }
        if is_hidden {
            return self.hidden(cursor).map(|()| 1);
        }
        let is_comment = is_comment(cursor.line);
        if self.is_row(cursor) && !is_comment {
            return self.row(cursor);
        }
        let row = if is_comment { None } else { line::read(cursor.line, self.hint()) };
        let may_be_table = !line::is_ad_block_rule(cursor.line);
        // IntelMQ's `feed.name` looks like a domain.
        let may_be_header = row.is_none() || self.event.is_empty() || cursor.line.contains("classification.type");
        if may_be_table && may_be_header && self.begin_table(cursor, true)? {
            return Ok(1);
        }
        if may_be_table && !is_comment && self.begin_table_without_header(cursor)? {
            return self.row(cursor);
        }
        match row {
            Some(row) => self.values(cursor, row)?,
            None => self.text(cursor)?,
        }
        Ok(1)
    }

    fn begin_signature(&mut self) {
        self.section.is_signature = true;
        self.event.kind = TextKind::Mail;
    }

    fn add(&mut self, cursor: LineCursor<'_>, mut row: ParsedRow) -> Result<(), IntakeError> {
        if self.section.is_signature {
            for entry in row.entries.iter_mut().filter(|entry| entry.is_for_detection()) {
                entry.doubt = Some(TypeAmbiguity::InSignature);
            }
        }
        self.section.content();
        self.event.add(self.event.report.at(cursor.number), row)
    }

    fn hint(&mut self) -> TypeHint {
        let choice = self.choices.iter().enumerate().rfind(|(_, choice)| self.table.is_none() && choice.is_for(1, ""));
        match choice.map(|(at, choice)| (at, choice.meaning)) {
            Some((at, ColumnMeaning::Values(hint))) => {
                self.unused_choices.remove(&at);
                hint
            }
            _ => self.section.hint(),
        }
    }

    fn is_row(&self, cursor: LineCursor<'_>) -> bool {
        let (Some(table), Some(line)) = (&self.table, cursor.lines.first()) else { return false };
        if !table.separator.divides(line) {
            // A line without separators is still a row if it continues a CSV table with a header, and starts with a value or quote.
            let begins_with_value = || !cell::leading(cursor.line, TypeHint::Any).entries.is_empty();
            let is_csv = matches!(table.separator, Separator::Character(_));
            return is_csv
                && table.has_header()
                && !self.is_interrupted
                && (line.starts_with('"') || begins_with_value());
        }
        let is_strict =
            self.is_interrupted || table.separator == Separator::Spaces && !table.has(ColumnMeaning::Victim);
        let fits = || {
            let cells = table.separator.split(line);
            // Read as a plain line, a row would have its unknown columns in the comment.
            let is_short_row = table.has_header() && matches!(table.separator, Separator::Character(_));
            cells.len() == table.columns.len() || is_short_row && cells.iter().any(|cell| cell::is_values(cell))
        };
        !is_strict || fits()
    }

    fn row(&mut self, cursor: LineCursor<'_>) -> Result<usize, IntakeError> {
        let Some(table) = &mut self.table else { return Ok(1) };
        let record = table.separator.record(cursor.lines, cursor.number, table.columns.len())?;
        let TableRow { mut row, unread } = table.row(&record.cells, &self.section);
        let repeats_header = record.cells.iter().zip(&table.columns).all(|(cell, column)| *cell == column.header);
        let has_only_names =
            row.entries.iter().all(|entry| entry.type_name == "filename" || entry.type_name == "target-org");
        let signs = if has_only_names { table.heading_signs(&record.cells) } else { RestrictionSigns::default() };
        let is_fresh = self.previous != PreviousLine::Row;
        if has_only_names && self.begin_table(cursor, is_fresh || repeats_header)? {
            return Ok(1);
        }
        let line = self.event.report.at(cursor.number);
        let filled: Vec<&String> = record.cells.iter().filter(|cell| !cell.is_empty()).collect();
        // Do not mistake a heading or footer for an entry in a column of names.
        let is_text = || !ListLabels::from(signs).is_empty() || filled.iter().any(|cell| prose::is_sentence(cell));
        let is_heading = has_only_names && filled.len() == 1 && is_text();
        if row.entries.is_empty() || is_heading {
            match filled.as_slice() {
                [title] if unread.is_none() || is_heading || !title.contains('.') => {
                    let is_plain_prose = record.lines == 1 && cursor.signs.is_empty() && title.len() > 20;
                    let signs = if is_plain_prose { cursor.signs } else { signs };
                    self.text(LineCursor { line: title, signs, ..cursor })?;
                    self.is_interrupted = false;
                }
                _ if unread.is_none() && record.cells.first().is_some_and(|it| TypeHint::of_type(it).is_some()) => {
                    self.heading(cursor, signs, LabelScope::Open, self.outcome_of_text(cursor.line, signs));
                }
                [title, ..] if signs::names_victim(title) => {
                    self.section.title(title);
                    self.heading(cursor, signs, LabelScope::Section, self.outcome_of_text(cursor.line, signs));
                }
                _ => {
                    self.other_lines += 1;
                    self.heading(cursor, signs, LabelScope::Open, LineOutcome::NotUnderstood);
                }
            }
            // The further lines of a quoted cell.
            for cell in filled.iter().filter(|cell| filled.len() > 1 && cell.contains('\n')) {
                self.event.report.unread_cell(line, cell);
            }
            return Ok(record.lines);
        }
        if let Some(cell) = unread {
            let what = "has a cell that is not understood and not shared";
            self.event.report.note(NoteKind::Partial, line, what, &cell);
            if cell.contains(' ') {
                self.event.report.unread_line(line, &cell);
            }
        }
        // "Legitimate apps that were modified" can head a table with the column "Malware hash".
        let is_hostile = self.table.iter().flat_map(|table| &table.columns).any(|column| column.is_hostile);
        row.is_benign |= self.section.is_benign && !is_hostile;
        if record.cells.len() == 1 && self.table.as_ref().is_some_and(|table| table.columns.len() > 1) {
            // A lone value below a wide table may be a contact address in the footer.
            row.entries.iter_mut().for_each(|entry| entry.is_announced = false);
        }
        self.add(cursor, row)?;
        self.previous = PreviousLine::Row;
        Ok(record.lines)
    }

    /// Starts a table if the line is a header. Unless `is_fresh`, it must be a better header than the current table's.
    fn begin_table(&mut self, cursor: LineCursor<'_>, is_fresh: bool) -> Result<bool, IntakeError> {
        let Some(header) = Header::of(cursor.lines) else { return Ok(false) };
        if let Some(table) = self.table.as_ref().filter(|_| !self.is_interrupted) {
            let has_rows = table.filled.contains(&true);
            let is_better = header.known > table.known || header.names_victims && header.known > 1;
            if !(is_better || is_fresh && has_rows && header.known >= table.known.min(1)) {
                return Ok(false);
            }
        }
        let too_many = || IntakeError::more_than(TABLES_MAX, "tables");
        self.searches_left = self.searches_left.checked_sub(1).ok_or_else(too_many)?;
        let table = Table::new(&header, cursor.lines.get(1..).unwrap_or_default(), self.choices)?;
        self.set_table(table);
        self.section.is_signature &= header.known < 2;
        let line = self.event.report.at(cursor.number);
        header.unread().for_each(|cell| self.event.report.unread_cell(line, cell));
        self.heading(cursor, header.signs(), LabelScope::Section, LineOutcome::Header);
        self.previous = PreviousLine::Row;
        Ok(true)
    }

    /// Tries to start a table without a header at the first line of a block.
    fn begin_table_without_header(&mut self, cursor: LineCursor<'_>) -> Result<bool, IntakeError> {
        let is_first =
            matches!(self.previous, PreviousLine::Blank | PreviousLine::Text) || Separator::Bars.divides(cursor.line);
        if !is_first || !cursor.line.contains([',', ';', '|', '\t', '│']) || self.searches_left == 0 {
            return Ok(false);
        }
        self.searches_left -= 1;
        let table = Table::without_header(cursor.lines, self.choices)?;
        Ok(table.map(|table| self.set_table(table)).is_some())
    }

    fn set_table(&mut self, table: Table) {
        self.end_table();
        let choices = self.choices;
        let is_used = |choice: &ColumnChoice| (1..).zip(&table.columns).any(|(at, it)| choice.is_for(at, &it.header));
        self.unused_choices.retain(|at| !choices.get(*at).is_some_and(is_used));
        if !table.columns.iter().any(|column| column.meaning.has_values()) {
            let open =
                table.columns.iter().filter(|column| column.decided_by == "unknown" && !column.header.is_empty());
            self.candidates = open.map(|column| format!("`{}`", printable(&column.header))).collect();
        }
        (self.table, self.is_interrupted) = (Some(table), false);
    }

    fn end_table(&mut self) {
        let Some(table) = self.table.take().filter(|table| table.filled.contains(&true)) else { return };
        for (at, (column, is_filled)) in table.columns.iter().zip(&table.filled).enumerate() {
            if *is_filled || !column.header.is_empty() && column.decided_by != "unknown" {
                self.event.report.column(column.report(at));
            }
        }
    }

    fn values(&mut self, cursor: LineCursor<'_>, mut row: ParsedRow) -> Result<(), IntakeError> {
        let key = key_and_value(without_bullet(cursor.line)).filter(|_| !cell::is_values(cursor.line));
        if self.section.is_of_victims() && !key.is_some_and(|(key, _)| hint::is_hostile(&words(key))) {
            row.mark_as_victims();
        }
        row.is_benign |= self.section.is_benign;
        for entry in &mut row.entries {
            entry.has_hostile_heading = self.section.is_of_attackers;
        }
        self.add(cursor, row)?;
        self.previous = if key.is_some() { PreviousLine::Field } else { PreviousLine::Value };
        Ok(())
    }

    /// A heading, a comment, prose, or a value that is not understood.
    fn text(&mut self, cursor: LineCursor<'_>) -> Result<(), IntakeError> {
        // Spreadsheets fill a title row with separators.
        let line = cursor.line.trim_matches([',', ';', '"', '\t', ' ']);
        let word_count = line.split_whitespace().take(PHRASE_WORDS_MAX + 1).count();
        let mut signs = cursor.signs;
        if word_count <= ROLE_WORDS_MAX && signs.is_empty() && !line.to_ascii_lowercase().contains("tlp") {
            signs = signs::in_cell(line.trim_matches(['#', '/', '!', '=', '*', '-', ':', ' ']));
        }
        let field = key_and_value(without_bullet(line)).filter(|(key, value)| !key.is_empty() && !value.is_empty());
        if let Some((key, value)) =
            line.split_once([',', ';', '\t']).filter(|(key, _)| signs::field_kind(key).is_some())
        {
            signs = signs.and(signs::in_field(key, value.trim_matches([',', ';', '"', '\t', ' '])));
        }
        let stated = field.and_then(|(key, value)| handling::in_line(key, value));
        signs = signs.and(stated.unwrap_or_default());
        let has_value = line.split_whitespace().take(100).any(|word| {
            ListValue::of(word, TypeHint::Any)
                .is_some_and(|it| it.is_for_detection() && it.type_name != "url" || it.is_defanged)
        });
        let is_mistyped = word_count == 1 && line.contains(|c: char| c.is_ascii_digit()) && line.len() > 8;
        let is_title = section::is_title(line) && !is_mistyped;
        let is_marked = is_comment(cursor.line) || section::depth(line) > 0 || line.ends_with(':');
        let is_known = line::is_of_hosts_file(line) || is_title && self.section.title(line);
        if !is_title {
            self.section.prose(line);
        }
        self.other_lines += usize::from(!is_marked && !is_known && signs.is_empty());
        let follows_value = matches!(self.previous, PreviousLine::Value | PreviousLine::Field);
        let time = date::leading(line);
        let is_lost_value = has_value || is_mistyped && time.is_none() || !line.contains(char::is_alphanumeric);
        let outcome = match () {
            () if stated.is_some() && signs.tlp.is_none() => LineOutcome::Text,
            () if line::is_of_hosts_file(line) || line::is_ad_block_rule(line) => LineOutcome::Text,
            () if is_lost_value && !is_marked && !is_known && signs.is_empty() => LineOutcome::NotUnderstood,
            () => self.outcome_of_text(line, signs),
        };
        // A date at the start of a sentence refers to some event and not to the list, unless the sentence is the title.
        if let Some(time) = time.filter(|_| outcome == LineOutcome::Text || cursor.number == 1) {
            self.event.date(time, follows_value);
        }
        if prose::is_closing(line) {
            self.begin_signature();
        } else if prose::is_greeting(line) {
            self.section.is_signature = false;
            self.event.kind = TextKind::Mail;
        } else if outcome == LineOutcome::NotUnderstood && word_count > 2 && !is_comment(cursor.line) {
            self.event.kind = self.event.kind.max(TextKind::Prose);
        }
        self.heading(cursor, signs, self.reach(cursor, line, signs), outcome);
        self.is_interrupted |= is_title
            && (self.previous == PreviousLine::Blank
                || is_marked && !is_comment(cursor.line)
                || section::depth(line) > 1);
        self.previous = if follows_value && field.is_some() { PreviousLine::Field } else { PreviousLine::Text };
        match field {
            Some((key, name)) if signs.victim && signs::names_victim(key) => {
                self.section.victim();
                self.event.add_victims(table::victim(name))
            }
            Some((_, description)) if follows_value && hint::is_benign(&words(description)) => {
                self.event.mark_last_digest_benign();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn outcome_of_text(&self, line: &str, signs: RestrictionSigns) -> LineOutcome {
        // A line such as "CONFIDENTIAL" has already restricted the list, so it counts as understood.
        let is_stamp = signs.suspected.is_some() && signs::is_only_signs(line);
        if is_stamp || prose::is_understood(line, &self.name) { LineOutcome::Text } else { LineOutcome::NotUnderstood }
    }

    fn reach(&self, cursor: LineCursor<'_>, line: &str, signs: RestrictionSigns) -> LabelScope {
        let word_count = line.split_whitespace().take(PHRASE_WORDS_MAX + 1).count();
        let is_section = line.trim_end_matches('*').ends_with(':') || section::depth(line) > 1 && word_count > 2;
        let is_attached = !matches!(self.previous, PreviousLine::Blank | PreviousLine::Text);
        let is_last = cursor.lines.get(1).is_none_or(|next| next.trim().is_empty());
        let is_indented = cursor.lines.first().is_some_and(|raw| without_bullet(raw.trim_start()).len() < raw.len());
        match () {
            () if signs.is_about_document => LabelScope::List,
            () if is_section => LabelScope::Section,
            // A restriction in a sentence could refer to any part of the list.
            () if signs.label.is_none() && word_count > PHRASE_WORDS_MAX => LabelScope::List,
            () if is_attached && (is_last || is_indented || self.previous == PreviousLine::Field) => {
                LabelScope::Paragraph
            }
            () => LabelScope::Open,
        }
    }

    /// Reads a hidden row, which is not shared. Its labels apply to visible copies of its values or, without values, to all.
    fn hidden(&mut self, cursor: LineCursor<'_>) -> Result<(), IntakeError> {
        if self.table.is_none() && self.begin_table(cursor, true)? {
            return Ok(());
        }
        let cells = Separator::Character('\t').split(cursor.lines.first().unwrap_or(&""));
        let row = match &mut self.table {
            Some(table) => Some(table.row(&cells, &self.section).row),
            None => line::read(cursor.line, self.section.hint()),
        };
        if let Some(row) = row.filter(|row| !row.entries.is_empty()) {
            self.record(cursor, LineOutcome::Hidden, row.signs.into());
            return self.event.add_hidden(row);
        }
        let signs = cells.iter().map(|cell| signs::in_cell(cell)).fold(cursor.signs, RestrictionSigns::and);
        self.section.title(cursor.line);
        if self.outcome_of_text(cursor.line, signs) == LineOutcome::NotUnderstood {
            self.event.report.unread_cell(self.event.report.at(cursor.number), cursor.line);
        }
        self.heading(cursor, restricting(signs), LabelScope::List, LineOutcome::Hidden);
        Ok(())
    }

    fn heading(&mut self, cursor: LineCursor<'_>, signs: RestrictionSigns, reach: LabelScope, outcome: LineOutcome) {
        let labels = ListLabels::from(signs);
        self.event.heading(labels, if signs.is_about_document { LabelScope::List } else { reach });
        if labels.holds(ListLabels::default()) {
            let line = self.event.report.at(cursor.number);
            let what = "may be a restriction, so the values wait for review";
            self.event.report.note(NoteKind::Restriction, line, what, cursor.line);
        }
        self.record(cursor, outcome, labels);
    }

    fn record(&mut self, cursor: LineCursor<'_>, outcome: LineOutcome, labels: ListLabels) {
        let report = &mut self.event.report;
        let line = report.at(cursor.number);
        report.line(line, outcome, labels);
        if outcome == LineOutcome::NotUnderstood {
            report.note(NoteKind::NotUnderstood, line, "is not understood and not shared", cursor.line);
            // A mistyped address or hash restricts nothing.
            if cursor.line.contains(|c: char| c.is_alphabetic() && !c.is_ascii_hexdigit() || c == '\u{fffd}')
                || cursor.line.contains("??")
            {
                report.unread_line(line, cursor.line);
            }
        }
    }
}

pub(super) fn too_many_lines() -> IntakeError {
    IntakeError::more_than(LINES_MAX, "lines or rows")
}
