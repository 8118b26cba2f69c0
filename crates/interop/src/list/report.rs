//! Collects what becomes of columns and lines, and words it for the publisher.

use std::collections::HashSet;

use super::labels::Labels;
use super::layout::{ColumnUse, Layout, LineOutcome, LineRun};
use crate::labelling::printable;

/// Notes of one kind that quote a line. Further lines are listed by number, or only in the layout.
const QUOTED_MAX: usize = 20;
/// Columns of all tables together that are reported.
const COLUMNS_MAX: usize = 2_000;
/// Characters of a column's or a sheet's name that are reported.
const NAME_CHARS_MAX: usize = 80;

/// A line of the file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Line {
    sheet: Option<usize>,
    pub(super) number: usize,
}

/// The kinds of notes about single lines, in the order in which they are given.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Note {
    Restriction,
    NotUnderstood,
    Ambiguous,
    Partial,
}

#[derive(Default)]
pub(super) struct Report {
    sheets: Vec<String>,
    columns: Vec<ColumnUse>,
    known_columns: HashSet<ColumnUse>,
    lines: Vec<(Line, LineOutcome, Labels)>,
    quoted: [Vec<String>; 4],
    pub(super) notes: Vec<String>,
}

pub(super) fn short(name: &str) -> String {
    name.chars().filter(|c| !c.is_control()).take(NAME_CHARS_MAX).collect()
}

impl Report {
    pub(super) fn begin_sheet(&mut self, name: &str) {
        self.sheets.push(short(name));
    }

    /// The line with this number in the current sheet.
    pub(super) fn at(&self, number: usize) -> Line {
        Line { sheet: self.sheets.len().checked_sub(1), number }
    }

    pub(super) fn column(&mut self, column: ColumnUse) {
        if self.columns.len() < COLUMNS_MAX && self.known_columns.insert(column.clone()) {
            self.columns.push(column);
        }
    }

    /// Records an outcome, and gives its position for [`Self::correct`].
    pub(super) fn line(&mut self, line: Line, outcome: LineOutcome, labels: Labels) -> usize {
        self.lines.push((line, outcome, labels));
        self.lines.len() - 1
    }

    pub(super) fn correct(&mut self, position: usize, outcome: LineOutcome) -> Line {
        self.lines.get_mut(position).map_or_else(Line::default, |(line, recorded, _)| {
            *recorded = outcome;
            *line
        })
    }

    pub(super) fn note(&mut self, kind: Note, line: Line, what: &str, quote: &str) {
        let place = match line.sheet.and_then(|sheet| self.sheets.get(sheet)) {
            Some(sheet) => format!("row {} of `{sheet}`", line.number),
            None => format!("line {}", line.number),
        };
        if let Some(notes) = self.quoted.get_mut(kind as usize).filter(|notes| notes.len() < QUOTED_MAX) {
            notes.push(format!("{place} {what}: `{}`", printable(quote.trim())));
        }
    }

    pub(super) fn count(&self, is_counted: fn(LineOutcome) -> bool) -> usize {
        self.lines.iter().filter(|(_, outcome, _)| is_counted(*outcome)).count()
    }

    pub(super) fn finish(mut self) -> (Layout, Vec<String>) {
        let is_unknown = |column: &&ColumnUse| column.decided_by == "unknown";
        let name = |column: &ColumnUse| match column.name.as_str() {
            "" => format!("number {}", column.number),
            name => format!("`{}`", printable(name)),
        };
        let names = self.columns.iter().filter(is_unknown).map(name).collect::<Vec<_>>().join(", ");
        let mut notes = std::mem::take(&mut self.notes);
        notes.extend((!names.is_empty()).then(|| format!("columns that are not shared: {names}")));
        notes.extend(self.quoted.concat());
        let skipped = self.lines.iter().filter(|(_, outcome, _)| *outcome == LineOutcome::NotUnderstood);
        let further = self.runs(&skipped.skip(QUOTED_MAX).copied().collect::<Vec<_>>(), |a, b| a + 1 == b);
        let further = further.iter().map(LineRun::place).collect::<Vec<_>>().join(", ");
        notes.extend((!further.is_empty()).then(|| format!("also not understood and not shared: lines {further}")));
        (Layout { lines: self.runs(&self.lines, |_, _| true), columns: self.columns }, notes)
    }

    fn runs(&self, lines: &[(Line, LineOutcome, Labels)], follows: fn(usize, usize) -> bool) -> Vec<LineRun> {
        let runs =
            lines.chunk_by(|a, b| (a.0.sheet, a.1, a.2) == (b.0.sheet, b.1, b.2) && follows(a.0.number, b.0.number));
        let run = |run: &[(Line, LineOutcome, Labels)]| {
            let ((first, outcome, labels), (last, ..)) = (run.first()?, run.last()?);
            let sheet = first.sheet.and_then(|sheet| self.sheets.get(sheet)).cloned();
            let (first, last) = (first.number, last.number);
            Some(LineRun { sheet, first, last, outcome: *outcome, labels: labels.describe() })
        };
        runs.filter_map(run).collect()
    }
}
