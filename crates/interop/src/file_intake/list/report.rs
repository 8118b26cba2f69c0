//! Collects how each column and line of a list was interpreted, and reports it to the publisher.

use std::collections::HashSet;

use serde::Serialize;

use super::cell::{NAME_CHARS_MAX, sanitise_and_shorten_name};
use super::labels::ListLabels;
use super::prose;

/// Maximum notes of one kind that quote a line. Further lines are listed by number, or only in the layout.
const QUOTED_MAX: usize = 20;
const QUOTED_CHARS_MAX: usize = 300;
const UNREAD_LINES_MAX: usize = 1_000;
const UNREAD_CHARS_MAX: usize = 4_000;
const COLUMNS_MAX: usize = 2_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LineLocation {
    sheet: Option<usize>,
    pub(super) number: usize,
}

/// The kinds of notes about single lines, in the order in which they are given.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NoteKind {
    Restriction,
    /// A line that is not understood and has a value. A report's prose must not crowd it out.
    DroppedValue,
    NotUnderstood,
    Ambiguous,
    Partial,
    UnreadCell,
    UnknownRole,
    /// A comment that is not understood. A feed's banner has many, which must not crowd out its lost values.
    Comment,
}

type ReportedLine = (LineLocation, LineOutcome, ListLabels);

#[derive(Default)]
pub(super) struct ListReport {
    sheets: Vec<String>,
    columns: Vec<ColumnUse>,
    known_columns: HashSet<ColumnUse>,
    lines: Vec<ReportedLine>,
    quoted: [Vec<String>; 8],
    /// The lines that a note quotes as not understood.
    quoted_lines: HashSet<LineLocation>,
    unread: Vec<UnreadLine>,
    known_unread: HashSet<String>,
    unread_omitted: usize,
    pub(super) undated: usize,
    pub(super) known_feed: Option<&'static str>,
    pub(super) notes: Vec<String>,
}

/// Truncates text and escapes control and bidirectional characters, keeping letters of any script.
fn truncate_and_escape(text: &str, chars_max: usize) -> String {
    let mut shown = String::new();
    let mut chars = text.trim().chars();
    for c in chars.by_ref().take(chars_max) {
        match c {
            '"' | '\'' | '\\' | '\u{300}'..='\u{36f}' => shown.push(c),
            _ if c.is_whitespace() => shown.push(' '),
            _ if c.is_alphanumeric() => shown.push(c),
            _ => shown.extend(c.escape_debug()),
        }
    }
    shown.extend(chars.next().map(|_| " [continues in the file]"));
    shown
}

impl ListReport {
    pub(super) fn begin_sheet(&mut self, name: &str) {
        self.sheets.push(sanitise_and_shorten_name(name));
    }

    pub(super) fn line_location(&self, number: usize) -> LineLocation {
        LineLocation { sheet: self.sheets.len().checked_sub(1), number }
    }

    pub(super) fn record_column(&mut self, column: ColumnUse) {
        if self.columns.len() < COLUMNS_MAX && self.known_columns.insert(column.clone()) {
            self.columns.push(column);
        }
    }

    /// Records an outcome, and returns its index for [`Self::replace_outcome`].
    pub(super) fn record_line(&mut self, line: LineLocation, outcome: LineOutcome, labels: ListLabels) -> usize {
        self.lines.push((line, outcome, labels));
        self.lines.len() - 1
    }

    pub(super) fn replace_outcome(&mut self, position: usize, outcome: LineOutcome) -> LineLocation {
        self.lines.get_mut(position).map_or_else(LineLocation::default, |(line, recorded, _)| {
            *recorded = outcome;
            *line
        })
    }

    fn format_location(&self, line: LineLocation) -> String {
        match line.sheet.and_then(|sheet| self.sheets.get(sheet)) {
            Some(sheet) => format!("line {} of `{sheet}`", line.number),
            None => format!("line {}", line.number),
        }
    }

    /// Records a line that a person has to read.
    pub(super) fn record_line_for_review(&mut self, line: LineLocation, text: &str) {
        self.record_unrecognised_text_once(self.format_location(line), text);
    }

    /// Records a part of a line that a person has to read, and warns about it.
    pub(super) fn record_cell_and_warn(&mut self, line: LineLocation, text: &str) {
        if self.record_unrecognised_text_once(self.format_location(line), text) {
            self.add_line_note(NoteKind::UnreadCell, line, "has text that is not understood and not shared", text);
        }
    }

    /// Records the unrecognised lines of text such as a page footer.
    pub(super) fn record_unread_metadata(&mut self, place: &str, text: &str) {
        for line in text.split(['\n', '\t']).filter(|line| !prose::needs_no_review(line, "")) {
            if self.record_unrecognised_text_once(place.to_owned(), line) {
                self.add_quoting_note(NoteKind::UnreadCell, place, "is not understood and not shared", line);
            }
        }
    }

    /// Forgets the texts that need no person after all. Their warnings stay.
    pub(super) fn forget_unread(&mut self, is_harmless: fn(&str) -> bool) {
        // Nobody knows what the lines beyond the limit say.
        if self.unread_omitted == 0 {
            self.unread.retain(|line| !is_harmless(&line.text));
            self.known_unread.retain(|text| !is_harmless(text));
        }
    }

    pub(super) fn has_unread_text(&self) -> bool {
        !self.unread.is_empty()
    }

    /// The texts that are not understood, unless there are too many to list.
    pub(super) fn list_all_unread(&self) -> Option<&HashSet<String>> {
        (self.unread_omitted == 0).then_some(&self.known_unread)
    }

    fn record_unrecognised_text_once(&mut self, place: String, text: &str) -> bool {
        if self.known_unread.contains(text) {
            return false;
        }
        if self.unread.len() < UNREAD_LINES_MAX {
            self.known_unread.insert(text.to_owned());
            self.unread.push(UnreadLine { place, text: truncate_and_escape(text, UNREAD_CHARS_MAX) });
        } else {
            self.unread_omitted += 1;
        }
        true
    }

    pub(super) fn add_line_note(&mut self, kind: NoteKind, line: LineLocation, what: &str, quote: &str) {
        let is_quoted = self.add_quoting_note(kind, &self.format_location(line), what, quote);
        if is_quoted && matches!(kind, NoteKind::DroppedValue | NoteKind::NotUnderstood | NoteKind::Comment) {
            self.quoted_lines.insert(line);
        }
    }

    /// Returns whether there was room for another note of this kind.
    fn add_quoting_note(&mut self, kind: NoteKind, place: &str, what: &str, quote: &str) -> bool {
        let Some(notes) = self.quoted.get_mut(kind as usize).filter(|notes| notes.len() < QUOTED_MAX) else {
            return false;
        };
        notes.push(format!("{place} {what}: `{}`", truncate_and_escape(quote, QUOTED_CHARS_MAX)));
        true
    }

    pub(super) fn count_lines(&self, is_counted: fn(LineOutcome) -> bool) -> usize {
        self.lines.iter().filter(|(_, outcome, _)| is_counted(*outcome)).count()
    }

    /// Returns the layout of the list, and the notes for its publisher.
    pub(super) fn finish(mut self) -> (ListLayout, Vec<String>) {
        let mut notes = std::mem::take(&mut self.notes);
        notes.extend(self.describe_unknown_columns());
        for column in self.columns.iter().filter(|it| it.meaning == "hosting" && it.decided_by == "other columns") {
            let name = truncate_and_escape(&column.name, NAME_CHARS_MAX);
            notes.push(format!(
                "`{name}` is not for detection beside another indicator; `--column {name}=indicator` changes that"
            ));
        }
        notes.extend(self.quoted.concat());
        notes.extend(self.describe_remaining_unrecognised_lines());

        let lines = self.group_into_runs(&self.lines, |_, _| true);
        let Self { columns, unread, unread_omitted, undated, known_feed, .. } = self;
        (ListLayout { columns, lines, unread, unread_omitted, undated, known_feed }, notes)
    }

    /// Names the first lines whose values are all shared as context. Nobody reads the plan of each edition of a feed.
    pub(super) fn describe_context_lines(&self) -> Option<String> {
        let context =
            Vec::from_iter(self.lines.iter().filter(|(_, outcome, _)| *outcome == LineOutcome::Context).copied());
        let runs = self.group_into_runs(&context, |a, b| a + 1 == b);
        let named = Vec::from_iter(runs.iter().take(QUOTED_MAX).map(LineRun::format_range)).join(", ");
        let rest = if runs.len() > QUOTED_MAX { " and others" } else { "" };
        (!runs.is_empty()).then(|| {
            format!(
                "shared as context and not for detection, such as file names or harmless values: lines {named}{rest}"
            )
        })
    }

    /// Names the columns of unknown meaning, if there are any.
    fn describe_unknown_columns(&self) -> Option<String> {
        let is_unknown = |column: &&ColumnUse| column.decided_by == "unknown";
        let name = |column: &ColumnUse| match column.name.as_str() {
            "" => format!("number {}", column.number),
            name => format!("`{}`", truncate_and_escape(name, NAME_CHARS_MAX)),
        };
        let names = self.columns.iter().filter(is_unknown).map(name).collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("columns that are not shared: {names}"))
    }

    /// Lists by number the lines that were not understood, beyond the first few that are quoted.
    fn describe_remaining_unrecognised_lines(&self) -> Option<String> {
        let skipped = self.lines.iter().filter(|(_, outcome, _)| *outcome == LineOutcome::NotUnderstood);
        let unquoted = Vec::from_iter(skipped.filter(|(line, ..)| !self.quoted_lines.contains(line)).copied());
        let further = self.group_into_runs(&unquoted, |a, b| a + 1 == b);
        let further = further.iter().map(LineRun::format_range).collect::<Vec<_>>().join(", ");
        (!further.is_empty()).then(|| format!("also not understood and not shared: lines {further}"))
    }

    fn group_into_runs(&self, lines: &[ReportedLine], follows: fn(usize, usize) -> bool) -> Vec<LineRun> {
        let runs =
            lines.chunk_by(|a, b| (a.0.sheet, a.1, a.2) == (b.0.sheet, b.1, b.2) && follows(a.0.number, b.0.number));
        let run = |run: &[ReportedLine]| {
            let (first, outcome, labels) = run.first()?;
            let (last, ..) = run.last()?;
            let sheet = first.sheet.and_then(|sheet| self.sheets.get(sheet)).cloned();
            let labels = labels.describe();
            Some(LineRun { sheet, first: first.number, last: last.number, outcome: *outcome, labels })
        };
        runs.filter_map(run).collect()
    }
}

/// Maximum line ranges shown in one row of [`ListLayout::line_rows`].
const RUNS_SHOWN_MAX: usize = 40;

/// How a list was read. Of its content, it has only the names of columns and sheets, and the text that was not understood.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ListLayout {
    /// The columns of its tables. One that several tables have is listed once.
    pub columns: Vec<ColumnUse>,
    /// Its lines or rows in order, apart from blank ones.
    pub lines: Vec<LineRun>,
    /// Text that was not understood, and so may restrict the list. A repeated text is listed once.
    pub unread: Vec<UnreadLine>,
    /// The number of unrecognised lines beyond the 1,000 listed.
    pub unread_omitted: usize,
    /// The number of undated detection values. They count as seen at publication.
    pub undated: usize,
    /// The entry in the table of known feeds that gave the columns their meanings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub known_feed: Option<&'static str>,
}

/// Unrecognised text in a list, which a person must check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UnreadLine {
    /// The location, such as `line 4`.
    pub place: String,
    /// The text, with control characters escaped.
    pub text: String,
}

/// How a column was interpreted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct ColumnUse {
    /// Its position in its table, from 1.
    pub number: usize,
    /// Its header; empty if it has none.
    pub name: String,
    /// The meaning, by its `--column` name.
    pub meaning: &'static str,
    /// Whether its cells go into the event for other hubs.
    pub shared: bool,
    /// How the meaning was determined: `header`, `content`, `other columns`, `known feed`, `option` or `unknown`.
    pub decided_by: &'static str,
}

/// Consecutive lines with the same outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LineRun {
    /// The sheet of a spreadsheet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sheet: Option<String>,
    /// The first line number, starting at 1.
    pub first: usize,
    /// The last line number, inclusive.
    pub last: usize,
    /// How the lines were interpreted.
    pub outcome: LineOutcome,
    /// The labels that apply to these lines, besides those of the whole list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<String>,
}

/// How a line was interpreted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LineOutcome {
    /// At least one value for detection.
    Indicator,
    /// Values that are not for detection: links, names, harmless values.
    Context,
    /// A value whose type is ambiguous, and which is therefore not for detection.
    Ambiguous,
    /// Victims' values, which are not shared outside the country.
    Victim,
    /// The header of a table.
    Header,
    /// A heading, a comment or prose. It is read for labels and not shared.
    Text,
    /// A hidden row. It is read for labels and not shared.
    Hidden,
    /// An unrecognised line. It is not shared.
    NotUnderstood,
}

impl LineOutcome {
    const fn describe(self) -> &'static str {
        match self {
            Self::Indicator => "indicators",
            Self::Context => "context, not for detection",
            Self::Ambiguous => "ambiguous, not for detection",
            Self::Victim => "victims, stay national",
            Self::Header => "header, not shared",
            Self::Text => "text, not shared",
            Self::Hidden => "hidden, not shared",
            Self::NotUnderstood => "not understood, not shared",
        }
    }
}

impl ListLayout {
    /// Display rows: each column and how it was interpreted.
    pub fn column_rows(&self) -> Vec<(String, String)> {
        let by_known_feed = format!(" (known feed {})", self.known_feed.unwrap_or_default());
        let row = |column: &ColumnUse| {
            let fate = match (column.shared, column.meaning) {
                (true, meaning) => meaning.to_owned(),
                (false, "ignore") if column.decided_by == "unknown" => "unknown, not shared".to_owned(),
                (false, "ignore") => "ignored, not shared".to_owned(),
                (false, "victim") => "victims, stay national".to_owned(),
                (false, meaning) => format!("{meaning}, read and not shared"),
            };
            let reason = match column.decided_by {
                "content" => " (guessed from its content)",
                "other columns" => " (guessed from the other columns)",
                "known feed" => &by_known_feed,
                "earlier edition" => " (as in earlier editions)",
                "option" => " (set by you)",
                _ => "",
            };
            (format!("{} {}", column.number, column.name).trim_end().to_owned(), fate + reason)
        };
        self.columns.iter().map(row).collect()
    }

    /// Display rows: each outcome and its lines.
    pub fn line_rows(&self) -> Vec<(String, String)> {
        let mut runs: Vec<&LineRun> = self.lines.iter().collect();
        runs.sort_by(|a, b| (a.outcome, &a.labels).cmp(&(b.outcome, &b.labels)));
        let row = |runs: &[&LineRun]| {
            let first = runs.first()?;
            let labels = first.labels.as_ref().map_or_default(|labels| format!(" ({labels})"));
            let mut places: Vec<String> = runs.iter().take(RUNS_SHOWN_MAX).map(|run| run.format_range()).collect();
            if runs.len() > RUNS_SHOWN_MAX {
                places.push(format!("and {} more", runs.len() - RUNS_SHOWN_MAX));
            }
            Some((format!("{}{labels}", first.outcome.describe()), places.join(", ")))
        };
        runs.chunk_by(|a, b| (a.outcome, &a.labels) == (b.outcome, &b.labels)).filter_map(row).collect()
    }
}

impl LineRun {
    /// `4`, `4-9` or `Sheet1!4-9`.
    fn format_range(&self) -> String {
        let sheet = self.sheet.as_ref().map_or_default(|name| format!("{name}!"));
        match self.first == self.last {
            true => format!("{sheet}{}", self.first),
            false => format!("{sheet}{}-{}", self.first, self.last),
        }
    }
}
