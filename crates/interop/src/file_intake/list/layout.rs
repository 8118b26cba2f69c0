//! Reports how each column and line of a list was interpreted, for the publish plan.

use serde::Serialize;

/// Maximum line ranges shown in one row of [`ListLayout::line_rows`].
const RUNS_SHOWN_MAX: usize = 40;

/// How a list was read. Of its content, it has only the names of columns and sheets, and the text that was not understood.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct UnreadLine {
    /// The location, such as `line 4`.
    pub place: String,
    /// The text, with control characters escaped.
    pub text: String,
}

/// How a column was interpreted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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
            let labels = first.labels.as_ref().map(|labels| format!(" ({labels})")).unwrap_or_default();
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
    pub(super) fn format_range(&self) -> String {
        let sheet = self.sheet.as_ref().map(|name| format!("{name}!")).unwrap_or_default();
        match self.first == self.last {
            true => format!("{sheet}{}", self.first),
            false => format!("{sheet}{}-{}", self.first, self.last),
        }
    }
}
