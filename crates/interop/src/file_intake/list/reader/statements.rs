//! Reads the lines of a text that has a syntax, and the statements that other texts quote.

use super::{LineCursor, ListReader, PreviousLine};
use crate::file_intake::list::event::LabelScope;
use crate::file_intake::list::hint::TypeHint;
use crate::file_intake::list::labels::{find_restrictions_in_remark, keep_only_restrictions};
use crate::file_intake::list::layout::LineOutcome;
use crate::file_intake::list::syntax::{Action, Statement, TextSyntax};
use crate::file_intake::list::{cell, line, prose};
use crate::formats::intake::IntakeError;
use crate::formats::signs::RestrictionSigns;

impl ListReader<'_> {
    pub(super) fn detect_syntax(&mut self, lines: &[&str]) -> Result<(), IntakeError> {
        self.syntax = TextSyntax::detect(lines)?;
        for address in &self.syntax.sinkholes {
            let note =
                format!("it is read as a hosts file that maps all names to {address}, so that address is not shared");
            self.event.report.notes.push(note);
        }
        Ok(())
    }

    pub(super) fn read_statement(
        &mut self,
        cursor: LineCursor<'_>,
        statement: &Statement<'_>,
    ) -> Result<(), IntakeError> {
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
        if self.section.is_victim_section() {
            row.mark_as_victims();
        }
        row.is_benign |= self.section.is_benign;
        self.previous = PreviousLine::Value;
        self.add_row(cursor, row)
    }

    /// Reads a line that is no statement of the text's syntax: a comment, bare values, or text.
    pub(super) fn read_line_between_statements(&mut self, cursor: LineCursor<'_>) -> Result<(), IntakeError> {
        // Only here is a semicolon without a space sure to begin a comment, and not to end an empty cell.
        if cursor.line.starts_with(';') {
            let comment = format!("; {}", cursor.line.trim_start_matches([';', ' ']));
            return self.read_text_line(LineCursor { line: &comment, ..cursor });
        }
        if line::is_comment(cursor.line) {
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
