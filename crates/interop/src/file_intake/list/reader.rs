//! Reads a text or sheet line by line: as standalone lines, as statements of a syntax, or as rows of [`tables`].

mod tables;

use std::collections::BTreeSet;

use super::attribute::ParsedRow;
use super::column::{ChoiceOrigin, ColumnChoice, ColumnMeaning};
use super::entry::{TextKind, TypeAmbiguity};
use super::event::{LabelScope, ListEventBuilder};
use super::hint::{self, TypeHint, split_words};
use super::labels::{ListLabels, find_restrictions_in_remark, keep_only_restrictions};
use super::limits::{LINES_MAX, too_many_lines_error};
use super::line::{self, is_comment, strip_bullet};
use super::prose::{self, split_key_value};
use super::record::{Separator, is_divider_or_code_fence};
use super::report::{LineOutcome, NoteKind};
use super::row_reader::parse_victims;
use super::section::{self, PHRASE_WORDS_MAX, SectionContext, TextLine};
use super::syntax::{Action, Statement, TextSyntax};
use super::table::Table;
use super::{cell, known};
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::labelling::escape_for_display;
use crate::values::observable::in_text;

/// Maximum tables per list. Inferring a table's columns costs as much as reading a few hundred rows.
const TABLES_MAX: usize = 10_000;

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
    syntax: TextSyntax,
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
        let options = choices.iter().enumerate().filter(|(_, choice)| choice.origin == ChoiceOrigin::Option);
        let unused_choices = options.map(|(at, _)| at).collect();
        Self { choices, unused_choices, lines_left: LINES_MAX, searches_left: TABLES_MAX, ..Self::default() }
    }

    /// Reads a text or a sheet. Its name is its first heading. Hidden lines are read for labels only.
    pub(super) fn read_sheet(
        &mut self,
        name: &str,
        text: &str,
        is_hidden: &dyn Fn(usize) -> bool,
    ) -> Result<(), IntakeError> {
        let lines: Vec<&str> = text.split('\n').take(self.lines_left + 1).collect();
        self.lines_left = self.lines_left.checked_sub(lines.len()).ok_or_else(too_many_lines_error)?;
        let signs_by_line = signs::find_signs_in_list_lines(text);
        self.begin_sheet(name);
        self.detect_syntax(&lines)?;

        // A row with a quoted cell can take several lines.
        let mut index = 0;
        while let Some(rest @ [line, ..]) = lines.get(index..) {
            let signs = signs_by_line.get(&index).copied().unwrap_or_default();
            let cursor = LineCursor { number: index + 1, line: line.trim(), lines: rest, signs };
            index += self.read_line(cursor, is_hidden(index + 1))?;
        }

        self.end_table();
        self.event.end_sheet();
        Ok(())
    }

    /// Forgets the previous sheet's context, and applies the name of the next as a heading.
    fn begin_sheet(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.section = SectionContext::default();
        self.previous = PreviousLine::Blank;

        let restrictions = keep_only_restrictions(signs::in_cell(&name.replace('_', " ")));
        let labels = ListLabels::from(restrictions);
        // A reviewer's answer about other texts must not cover this one.
        if let Some(header) = &mut self.event.feed
            && !labels.is_empty()
        {
            known::record_unclear_text(header, name);
        }

        self.event.apply_heading_labels(labels, LabelScope::Section);
        self.section.apply_sheet_name(name);
    }

    /// Fails if a `--column` option matched no column, so that it is not silently ignored.
    pub(super) fn reject_unmatched_column_choices(&self) -> Result<(), IntakeError> {
        let Some(choice) = self.unused_choices.first().and_then(|at| self.choices.get(*at)) else { return Ok(()) };
        let hint = "a dry run without `--column` shows the columns with their numbers";
        Err(IntakeError::new(format!("it has no column `{}`", escape_for_display(&choice.name)), hint))
    }

    /// Reads a line or multi-line row, and returns the number of lines consumed.
    fn read_line(&mut self, cursor: LineCursor<'_>, is_hidden: bool) -> Result<usize, IntakeError> {
        // A row of empty cells counts as a blank line.
        if cursor.line.chars().all(|c| c.is_whitespace() || ",;\"".contains(c)) {
            self.event.end_paragraph();
            self.previous = PreviousLine::Blank;
            return Ok(1);
        }
        if is_divider_or_code_fence(cursor.line) || cursor.line.starts_with("sep=") && cursor.number == 1 {
            self.handle_divider_line(cursor);
            return Ok(1);
        }
        if is_hidden {
            return self.read_hidden_row(cursor).map(|()| 1);
        }

        if self.is_current_table_row(cursor) && !is_comment(cursor.line) {
            return self.read_table_row(cursor);
        }
        if let Some(statement) = self.syntax.parse_line(cursor.lines) {
            return self.read_statement(cursor, &statement).map(|()| 1);
        }
        if !self.syntax.is_free_text() {
            return self.read_line_between_statements(cursor).map(|()| 1);
        }
        self.read_line_outside_table(cursor)
    }

    /// Reads a line that stands alone or begins a table, and returns the number of lines consumed.
    fn read_line_outside_table(&mut self, cursor: LineCursor<'_>) -> Result<usize, IntakeError> {
        let is_comment = is_comment(cursor.line);
        if !is_comment && self.try_begin_known_table(cursor)? {
            return self.read_table_row(cursor);
        }
        if self.syntax.is_name_list && self.event.is_empty() {
            self.section.forget_banner_type();
        }

        let url = if self.syntax.is_url_list { cell::encode_spaces_in_line(cursor.line) } else { None };
        let text = url.as_deref().unwrap_or(cursor.line);
        let row = if is_comment { None } else { line::parse_row(text, self.choose_hint_and_mark_used()) };

        // IntelMQ's `feed.name` looks like a domain.
        let may_be_header = row.is_none() || self.event.is_empty() || cursor.line.contains("classification.type");
        if may_be_header && self.begin_table_if_header(cursor, true)? {
            return Ok(1);
        }
        if !is_comment && self.try_begin_headerless_table(cursor)? {
            return self.read_table_row(cursor);
        }

        match row {
            Some(row) => self.add_line_values(cursor, row)?,
            None => self.read_text_line(cursor)?,
        }
        Ok(1)
    }

    /// Reads a line of dashes or the like, which can begin a signature or end an AsciiDoc table.
    fn handle_divider_line(&mut self, cursor: LineCursor<'_>) {
        // `-- ` starts a mail signature. A bare `--` counts only in mail, since it also opens an AsciiDoc block.
        if cursor.lines.first() == Some(&"-- ") || cursor.line == "--" && self.event.kind == TextKind::Mail {
            self.begin_signature();
        }
        if cursor.line.starts_with("|=") {
            self.end_table();
        }
        self.record_outcome(cursor, LineOutcome::Text, ListLabels::default());
    }

    fn begin_signature(&mut self) {
        self.section.is_signature = true;
        self.event.kind = TextKind::Mail;
    }

    fn add_row(&mut self, cursor: LineCursor<'_>, mut row: ParsedRow) -> Result<(), IntakeError> {
        if self.section.is_signature {
            for entry in row.entries.iter_mut().filter(|entry| entry.is_for_detection()) {
                entry.ambiguity = Some(TypeAmbiguity::InSignature);
            }
        }
        self.record_row_if_unclear(cursor.line, &row);
        if row.is_benign
            && let Some(heading) = self.section.unreported_benign_heading.take()
        {
            let line = self.event.report.line_location(cursor.number);
            let what = "and the rest of its section are not for detection, because a comment calls them harmless";
            self.event.report.add_line_note(NoteKind::Ambiguous, line, what, &heading);
        }
        self.section.mark_content_seen();
        self.event.add_row(self.event.report.line_location(cursor.number), row)
    }

    fn record_row_if_unclear(&mut self, text: &str, row: &ParsedRow) {
        if let Some(header) = &mut self.event.feed
            && row.signs.suspected.or(row.comment_signs.suspected).is_some()
        {
            known::record_unclear_text(header, text);
        }
    }

    fn choose_hint_and_mark_used(&mut self) -> TypeHint {
        let choice =
            self.choices.iter().enumerate().rfind(|(_, choice)| self.table.is_none() && choice.matches_column(1, ""));
        match choice.map(|(at, choice)| (at, choice.meaning)) {
            Some((at, ColumnMeaning::Values(hint))) => {
                self.unused_choices.remove(&at);
                hint
            }
            _ if self.syntax.is_name_list && self.section.hint() == TypeHint::Any => TypeHint::Host,
            _ => self.section.hint(),
        }
    }

    fn add_line_values(&mut self, cursor: LineCursor<'_>, mut row: ParsedRow) -> Result<(), IntakeError> {
        // The colon in an IPv6 address, or before a port, does not make a key.
        let key = match split_key_value(strip_bullet(cursor.line)) {
            Some((key, _)) if !cell::has_only_values(cursor.line) => Some(key),
            _ => None,
        };
        if !key.is_some_and(|key| hint::has_hostile_word(&split_words(key))) {
            row.entries = row.entries.into_iter().map(|entry| self.section.assign_role(entry)).collect();
        }
        row.is_benign |= self.section.is_benign;
        for entry in &mut row.entries {
            entry.has_hostile_heading = self.section.is_of_attackers;
        }
        self.add_row(cursor, row)?;
        self.previous = if key.is_some() { PreviousLine::Field } else { PreviousLine::Value };
        Ok(())
    }

    /// Reads a line without values: applies its labels and date, and what it says about the values around it.
    fn read_text_line(&mut self, cursor: LineCursor<'_>) -> Result<(), IntakeError> {
        let line = TextLine::parse(cursor.line, cursor.signs);
        let follows_value = matches!(self.previous, PreviousLine::Value | PreviousLine::Field);
        let outcome = self.update_section_and_classify_line(&line);

        // A date at the start of a sentence refers to some event and not to the list, unless the sentence is the title.
        if let Some(time) = line.date
            && (outcome == LineOutcome::Text || cursor.number == 1)
        {
            self.event.apply_date_line(time, follows_value);
        }
        self.update_text_kind_and_signature(cursor, &line, outcome);
        self.apply_labels_and_record_outcome(
            cursor,
            line.signs,
            self.infer_label_scope(cursor, line.text, line.signs),
            outcome,
        );

        self.is_interrupted |= self.is_table_interrupted_by(cursor, &line);
        self.previous = if follows_value && line.field.is_some() { PreviousLine::Field } else { PreviousLine::Text };
        self.apply_key_value_line(&line, follows_value)
    }

    /// A title interrupts a table if a blank line or markup sets it apart.
    fn is_table_interrupted_by(&self, cursor: LineCursor<'_>, line: &TextLine<'_>) -> bool {
        let is_set_apart = self.previous == PreviousLine::Blank
            || (line.has_markup && !is_comment(cursor.line))
            || section::heading_depth(line.text) > 1;
        line.is_title && is_set_apart
    }

    /// Applies a `Key: value` line, which can name a victim, or call the file above it harmless.
    fn apply_key_value_line(&mut self, line: &TextLine<'_>, follows_value: bool) -> Result<(), IntakeError> {
        let Some((key, value)) = line.field else { return Ok(()) };
        if line.signs.victim && signs::names_victim(key) && !section::explains_count(line.text) {
            self.section.begin_victim_section();
            self.event.add_victims(parse_victims(value))?;
        } else if follows_value && hint::states_benign_verdict(&split_words(value)) {
            self.event.mark_last_digest_benign();
        }
        Ok(())
    }

    /// Applies a line to the current section as a heading or as prose, and decides whether it is understood.
    fn update_section_and_classify_line(&mut self, line: &TextLine<'_>) -> LineOutcome {
        let mut is_recognised = false;
        if line.is_title {
            is_recognised = self.section.apply_heading(line.text);
        } else {
            self.section.apply_prose_line(line.text);
        }

        let is_unexplained = !line.has_markup && !is_recognised && line.signs.is_empty();
        self.other_lines += usize::from(is_unexplained);

        if line.states_handling && line.signs.tlp.is_none() {
            LineOutcome::Text
        } else if is_unexplained && line.may_contain_unparsed_indicator() {
            LineOutcome::NotUnderstood
        } else {
            self.classify_text(line.text, line.signs)
        }
    }

    /// Notices that the values stand in a mail or among prose.
    fn update_text_kind_and_signature(&mut self, cursor: LineCursor<'_>, line: &TextLine<'_>, outcome: LineOutcome) {
        if prose::is_mail_sign_off(line.text) {
            self.begin_signature();
        } else if prose::is_greeting(line.text) {
            self.section.is_signature = false;
            self.event.kind = TextKind::Mail;
        } else if outcome == LineOutcome::NotUnderstood && line.word_count > 2 && !is_comment(cursor.line) {
            self.event.kind = self.event.kind.max(TextKind::Prose);
        }
    }

    fn classify_text(&self, line: &str, signs: RestrictionSigns) -> LineOutcome {
        // A line such as "CONFIDENTIAL" has already restricted the list, so it counts as understood.
        let is_stamp = signs.suspected.is_some() && signs::has_only_restriction_words(line);
        if is_stamp || prose::needs_no_review(line, &self.name) {
            LineOutcome::Text
        } else {
            LineOutcome::NotUnderstood
        }
    }

    fn infer_label_scope(&self, cursor: LineCursor<'_>, line: &str, signs: RestrictionSigns) -> LabelScope {
        let word_count = line.split_whitespace().take(PHRASE_WORDS_MAX + 1).count();
        let is_section =
            line.trim_end_matches('*').ends_with(':') || section::heading_depth(line) > 1 && word_count > 2;

        if signs.is_about_document {
            LabelScope::List
        } else if is_section {
            LabelScope::Section
        } else if signs.label.is_none() && word_count > PHRASE_WORDS_MAX {
            // A restriction in a sentence could refer to any part of the list.
            LabelScope::List
        } else if self.belongs_to_values_above(cursor) {
            LabelScope::Paragraph
        } else {
            LabelScope::Open
        }
    }

    /// Whether a line directly follows values, and ends their paragraph, is indented, or continues their fields.
    fn belongs_to_values_above(&self, cursor: LineCursor<'_>) -> bool {
        let is_attached = !matches!(self.previous, PreviousLine::Blank | PreviousLine::Text);
        let is_last = cursor.lines.get(1).is_none_or(|next| next.trim().is_empty());
        let is_indented = cursor.lines.first().is_some_and(|raw| strip_bullet(raw.trim_start()).len() < raw.len());
        is_attached && (is_last || is_indented || self.previous == PreviousLine::Field)
    }

    /// Reads a hidden row, which is not shared. Its labels apply to visible copies of its values or, without values, to all.
    fn read_hidden_row(&mut self, cursor: LineCursor<'_>) -> Result<(), IntakeError> {
        if self.table.is_none() && self.begin_table_if_header(cursor, true)? {
            return Ok(());
        }
        let cells = Separator::Character('\t').split(cursor.lines.first().unwrap_or(&""));
        let row = match &mut self.table {
            Some(table) => Some(table.read_row(&cells, &self.section).row),
            None if self.syntax.parse_line(cursor.lines).is_some() => None,
            None => line::parse_row(cursor.line, self.section.hint()),
        };

        if let Some(row) = row.filter(|row| !row.entries.is_empty()) {
            self.record_outcome(cursor, LineOutcome::Hidden, row.signs.into());
            return self.event.add_hidden_row(row);
        }

        let signs = cells.iter().map(|cell| signs::in_cell(cell)).fold(cursor.signs, RestrictionSigns::and);
        self.section.apply_heading(cursor.line);
        if self.classify_text(cursor.line, signs) == LineOutcome::NotUnderstood {
            self.event.report.record_cell_and_warn(self.event.report.line_location(cursor.number), cursor.line);
        }
        self.apply_labels_and_record_outcome(
            cursor,
            keep_only_restrictions(signs),
            LabelScope::List,
            LineOutcome::Hidden,
        );
        Ok(())
    }

    fn apply_labels_and_record_outcome(
        &mut self,
        cursor: LineCursor<'_>,
        signs: RestrictionSigns,
        scope: LabelScope,
        outcome: LineOutcome,
    ) {
        let labels = ListLabels::from(signs);
        self.event.apply_heading_labels(labels, if signs.is_about_document { LabelScope::List } else { scope });
        if labels.needs_review(ListLabels::default()) {
            let line = self.event.report.line_location(cursor.number);
            let what = "may be a restriction, so the values wait for review";
            self.event.report.add_line_note(NoteKind::Restriction, line, what, cursor.line);
        }
        self.record_outcome(cursor, outcome, labels);
    }

    fn record_outcome(&mut self, cursor: LineCursor<'_>, outcome: LineOutcome, labels: ListLabels) {
        if let Some(header) = &mut self.event.feed
            && !labels.is_empty()
        {
            known::record_unclear_text(header, cursor.line);
        }

        let report = &mut self.event.report;
        let line = report.line_location(cursor.number);
        report.record_line(line, outcome, labels);
        if outcome == LineOutcome::NotUnderstood {
            let (kind, what) = if is_comment(cursor.line) {
                (NoteKind::Comment, "is a comment, which is not shared")
            } else if in_text(cursor.line).next().is_some() {
                (NoteKind::DroppedValue, "is not understood and not shared")
            } else {
                (NoteKind::NotUnderstood, "is not understood and not shared")
            };
            report.add_line_note(kind, line, what, cursor.line);
            // A mistyped address or hash restricts nothing.
            if cursor.line.contains(|c: char| c.is_alphabetic() && !c.is_ascii_hexdigit() || c == '\u{fffd}')
                || cursor.line.contains("??")
            {
                report.record_line_for_review(line, cursor.line);
            }
        }
    }
}

impl ListReader<'_> {
    fn detect_syntax(&mut self, lines: &[&str]) -> Result<(), IntakeError> {
        self.syntax = TextSyntax::detect(lines)?;
        for address in &self.syntax.sinkholes {
            let note =
                format!("it is read as a hosts file that maps all names to {address}, so that address is not shared");
            self.event.report.notes.push(note);
        }
        Ok(())
    }

    fn read_statement(&mut self, cursor: LineCursor<'_>, statement: &Statement<'_>) -> Result<(), IntakeError> {
        // A statement gives the type of its values, so `--column 1=domain` is accepted and changes nothing.
        self.choose_hint_and_mark_used();
        let (_, trailing_remark) = line::split_trailing_remark(cursor.line);
        let comment = statement.comment.trim();
        let mut row = self.syntax.to_row(statement);
        row.signs = find_restrictions_outside_values(cursor);

        if row.entries.is_empty() {
            let is_understood = statement.action == Action::Nothing && !prose::remark_needs_review(comment);
            let outcome = if is_understood { LineOutcome::Text } else { LineOutcome::NotUnderstood };
            let signs = row.signs.and(find_restrictions_in_remark(comment));
            self.apply_labels_and_record_outcome(cursor, signs, LabelScope::Open, outcome);
            return Ok(());
        }

        line::add_remarks_of_statement(&mut row, comment, &[statement.description.trim(), trailing_remark]);
        row.entries = row.entries.into_iter().map(|entry| self.section.assign_role(entry)).collect();
        row.is_benign |= self.section.is_benign;
        self.previous = PreviousLine::Value;
        self.add_row(cursor, row)
    }

    /// Reads a line that is no statement of the text's syntax: a comment, bare values, or text.
    fn read_line_between_statements(&mut self, cursor: LineCursor<'_>) -> Result<(), IntakeError> {
        // Only here is a semicolon without a space sure to begin a comment, and not to end an empty cell.
        if cursor.line.starts_with(';') {
            let comment = format!("; {}", cursor.line.trim_start_matches([';', ' ']));
            return self.read_text_line(LineCursor { line: &comment, ..cursor });
        }
        if is_comment(cursor.line) {
            return self.read_text_line(cursor);
        }

        let (code, _) = line::split_trailing_remark(cursor.line);
        let hint = match self.choose_hint_and_mark_used() {
            TypeHint::Any => TypeHint::Host,
            stated => stated,
        };
        match line::parse_row(cursor.line, hint) {
            Some(row)
                if cell::has_only_values(code)
                    || row.entries.iter().all(|entry| entry.is_victim() || entry.is_hash_or_defanged()) =>
            {
                self.add_line_values(cursor, row)
            }
            Some(_) => {
                self.other_lines += 1;
                self.apply_labels_and_record_outcome(
                    cursor,
                    cursor.signs,
                    LabelScope::Open,
                    LineOutcome::NotUnderstood,
                );
                Ok(())
            }
            None => self.read_text_line(cursor),
        }
    }
}

/// A clear label counts anywhere in a statement. "Confidential" in a blocked name is the attacker's word.
fn find_restrictions_outside_values(cursor: LineCursor<'_>) -> RestrictionSigns {
    let clear = keep_only_restrictions(RestrictionSigns { suspected: None, ..cursor.signs });
    let words: Vec<&str> =
        cursor.line.split_whitespace().filter(|word| !word.trim_end_matches(['.', '"']).contains('.')).collect();
    if words.is_empty() {
        return clear;
    }
    clear.and(keep_only_restrictions(find_restrictions_in_remark(&words.join(" "))))
}
