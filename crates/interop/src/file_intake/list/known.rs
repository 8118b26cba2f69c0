//! What is known about a feed before it is read: where it is, on what terms, what its columns mean, and what its
//! earlier editions had.
//!
//! Columns get their meanings after decoding, so the confined parser process needs no table.

use std::collections::BTreeSet;
use std::sync::{LazyLock, OnceLock};

use regex::Regex;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use super::column::{ChoiceOrigin, Column, ColumnChoice, ColumnMeaning, is_scan_header};
use super::decode::DecodedFile;
use super::hint::{has_word, split_words};
use super::labels::find_restricting_flag_value;
use super::line::is_comment;
use super::record::{COLUMNS_MAX, Separator};
use crate::formats::feed::{ColumnEffect, FEED_COLUMNS_MAX, FeedColumn, FeedHeader, FeedOptions};

/// A test ensures that the file is valid.
static BUILT_IN: LazyLock<KnownFeeds> = LazyLock::new(|| KnownFeeds(parse_built_in().unwrap_or_default()));
static INSTALLED: OnceLock<KnownFeeds> = OnceLock::new();

/// `[[known_feed]]`: one entry of the table.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownFeed {
    /// The name that `[[list]]` and plans use.
    pub name: String,
    /// What the feed lists.
    pub description: Option<String>,
    /// Its address, if it has a public one with HTTPS.
    pub url: Option<String>,
    /// The time between downloads, such as `1h`.
    pub every: Option<String>,
    /// Its terms of use, or where they are.
    pub terms: Option<String>,
    #[serde(default, rename = "layout")]
    layouts: Vec<FeedLayout>,
}

/// The columns of one form of a feed, such as its CSV or its JSON.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "LayoutSection")]
pub(super) struct FeedLayout {
    pub(super) columns: Vec<ColumnChoice>,
    /// For a feed without a header: the pattern of its rows, and their separator.
    row: Option<(Regex, Separator)>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LayoutSection {
    columns: Vec<String>,
    row: Option<String>,
    separator: Option<char>,
}

impl TryFrom<LayoutSection> for FeedLayout {
    type Error = String;

    fn try_from(section: LayoutSection) -> Result<Self, String> {
        if !(1..COLUMNS_MAX).contains(&section.columns.len()) {
            return Err(format!("`columns` must name 1 to {} columns", COLUMNS_MAX - 1));
        }
        let columns = section.columns.iter().map(|text| parse_column(text)).collect::<Result<_, _>>()?;

        let row = match (section.row, section.separator) {
            (None, None) => None,
            (Some(pattern), Some(separator)) => {
                let pattern =
                    Regex::new(&format!("^(?:{pattern})$")).map_err(|error| format!("invalid `row`: {error}"))?;
                Some((pattern, Separator::Character(separator)))
            }
            _ => return Err("a layout without a header needs both `row` and `separator`".to_owned()),
        };
        Ok(Self { columns, row })
    }
}

/// Parses `NAME=MEANING`, or the bare name of a column that is ignored.
fn parse_column(text: &str) -> Result<ColumnChoice, String> {
    let choice = if text.contains('=') { text.to_owned() } else { format!("{text}=ignore") };
    choice.parse::<ColumnChoice>().map_err(|error| format!("{}; {}", error.cause, error.hint))
}

impl FeedLayout {
    /// Whether a header has all columns of the layout and few others. Feeds add a column now and then.
    fn matches_header(&self, headers: &[String]) -> bool {
        let is_present = |column: &ColumnChoice| headers.iter().any(|header| column.matches_header(header));
        if self.row.is_some() || !self.columns.iter().all(is_present) {
            return false;
        }

        let mut added = 0;
        for header in headers.iter().filter(|header| !self.columns.iter().any(|column| column.matches_header(header))) {
            // With such a column, the table may list victims under the same headers.
            if is_scan_header(header) {
                return false;
            }
            let is_label = ColumnMeaning::from_header(header) == Some(ColumnMeaning::Label);
            added += usize::from(!is_label && !header.is_empty() && !header.contains('.'));
        }
        2 * added < self.columns.len()
    }
}

/// The operator's entries, followed by the built-in ones.
#[derive(Clone, Debug)]
pub struct KnownFeeds(Vec<KnownFeed>);

impl KnownFeeds {
    /// Adds entries to the built-in table. One with a built-in name inherits the keys that it leaves out.
    ///
    /// # Errors
    /// Names an entry whose name is invalid or repeated.
    pub fn with_entries(entries: &[KnownFeed]) -> Result<Self, String> {
        let mut table = Self(Vec::new());
        for mut entry in entries.iter().cloned() {
            let invalid = |cause: &str| format!("[[known_feed]] `{}` cannot be used: {cause}", entry.name);
            FeedOptions::parse(&entry.name, None).map_err(|error| invalid(&error.cause))?;
            if table.get(&entry.name).is_some() {
                return Err(invalid("another section has the same name"));
            }

            if let Some(built_in) = BUILT_IN.get(&entry.name).cloned() {
                entry.description = entry.description.or(built_in.description);
                entry.url = entry.url.or(built_in.url);
                entry.every = entry.every.or(built_in.every);
                entry.terms = entry.terms.or(built_in.terms);
                entry.layouts.extend(built_in.layouts);
            }
            table.0.push(entry);
        }

        for entry in &BUILT_IN.0 {
            if table.get(&entry.name).is_none() {
                table.0.push(entry.clone());
            }
        }
        Ok(table)
    }

    /// Makes every import of this process use the table, so that no caller can forget it. Later calls change nothing.
    pub fn install(self) {
        INSTALLED.get_or_init(|| self);
    }

    /// The installed table, or else the built-in one.
    pub fn current() -> &'static Self {
        INSTALLED.get().unwrap_or_else(|| &BUILT_IN)
    }

    pub fn entries(&self) -> &[KnownFeed] {
        &self.0
    }

    /// The entry with this name, in any letter case.
    pub fn get(&self, name: &str) -> Option<&KnownFeed> {
        self.0.iter().find(|feed| feed.name.eq_ignore_ascii_case(name))
    }

    fn layouts(&self) -> impl Iterator<Item = (&str, &FeedLayout)> {
        self.0.iter().flat_map(|feed| feed.layouts.iter().map(|layout| (feed.name.as_str(), layout)))
    }

    /// The first feed that has this header, with its layout.
    pub(super) fn find_by_header(&self, headers: &[String]) -> Option<(&str, &FeedLayout)> {
        self.layouts().find(|(_, layout)| layout.matches_header(headers))
    }

    /// The first feed without a header that has rows like `line`.
    pub(super) fn find_by_row(&self, line: &str) -> Option<(&str, &FeedLayout, Separator)> {
        self.layouts().find_map(|(name, layout)| {
            let (pattern, separator) = layout.row.as_ref()?;
            pattern.is_match(line).then_some((name, layout, *separator))
        })
    }
}

fn parse_built_in() -> Result<Vec<KnownFeed>, toml::de::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct TableFile {
        known_feed: Vec<KnownFeed>,
    }
    toml::from_str::<TableFile>(include_str!("known_feeds.toml")).map(|file| file.known_feed)
}

/// With more unclear lines than this, a reviewer's label holds for one edition only.
const UNCLEAR_LINES_MAX: usize = 1_000;
/// Maximum words in a cell of a header that has no row below it.
const HEADER_WORDS_MAX: usize = 3;
const DATE_WORDS: &str = "mon tue wed thu fri sat sun jan feb mar apr may jun jul aug sep oct nov dec am pm";
/// The meanings that can keep a row from being shared or blocked.
const RESTRICTING_MEANINGS: &str = "label distribution victim category detection benign valid-until state removed flag";

/// Begins the header of an edition.
pub(super) fn begin_header(feed: &FeedOptions, file: &[u8]) -> FeedHeader {
    FeedHeader {
        name: feed.name.clone(),
        has_optional_columns: matches!(file.trim_ascii_start().first(), Some(b'[' | b'{')),
        unclear_lines: Some(BTreeSet::new()),
        ..FeedHeader::default()
    }
}

/// The meanings of earlier editions, followed by the publisher's choices, which thereby prevail.
pub(super) fn merge_choices(feed: Option<&FeedOptions>, choices: &[ColumnChoice]) -> Vec<ColumnChoice> {
    let mut merged = Vec::new();
    for column in feed.iter().flat_map(|feed| &feed.earlier_columns).filter(|column| !column.is_configured) {
        let Ok(choice) = format!("{}={}", column.name, column.meaning).parse() else { continue };
        let origin = match column.effect {
            _ if column.is_chosen => ChoiceOrigin::EarlierOption,
            ColumnEffect::Indicators => ChoiceOrigin::EarlierIndicators,
            _ => ChoiceOrigin::EarlierGuess,
        };
        merged.push(ColumnChoice { origin, ..choice });
    }
    merged.extend_from_slice(choices);
    merged
}

/// Notes the columns of a table. A guess about a column without a header is not kept, because nothing identifies it.
pub(super) fn record_columns(header: &mut FeedHeader, columns: &[Column], is_abuse_report: bool) {
    for (at, column) in columns.iter().enumerate() {
        let is_chosen = column.decided_by == "option";
        let is_flag = column.meaning == ColumnMeaning::Ignore && find_restricting_flag_value(&column.header).is_some();
        if !is_chosen && !is_flag && (column.header.is_empty() || column.meaning == ColumnMeaning::Ignore) {
            continue;
        }

        let meaning = if is_flag { "flag" } else { column.meaning.name() };
        let effect = match column.meaning {
            ColumnMeaning::Values(_) if is_abuse_report => ColumnEffect::ReportedHosts,
            ColumnMeaning::Values(_) => ColumnEffect::Indicators,
            _ if has_word(RESTRICTING_MEANINGS, meaning) => ColumnEffect::Restricts,
            _ => ColumnEffect::Describes,
        };
        let name = if column.header.is_empty() { (at + 1).to_string() } else { column.header.to_lowercase() };
        add_column(header, FeedColumn { name, meaning: meaning.to_owned(), effect, is_chosen, is_configured: false });
    }
}

/// Notes the type that the publisher has set for a list with one value a line.
pub(super) fn record_line_type(header: &mut FeedHeader, choices: &[ColumnChoice]) {
    if header.columns.is_empty()
        && let Some(choice) = choices.iter().rfind(|choice| choice.matches_column(1, ""))
        && choice.meaning.is_indicator_value_column()
    {
        let meaning = choice.meaning.name().to_owned();
        add_column(
            header,
            FeedColumn {
                name: "1".to_owned(),
                meaning,
                effect: ColumnEffect::Indicators,
                is_chosen: true,
                is_configured: false,
            },
        );
    }
}

fn add_column(header: &mut FeedHeader, column: FeedColumn) {
    if header.columns.len() < FEED_COLUMNS_MAX && header.columns.iter().all(|known| known.name != column.name) {
        header.columns.push(column);
    }
}

/// Notes a text that may restrict sharing.
pub(super) fn record_unclear_text(header: &mut FeedHeader, text: &str) {
    let Some(lines) = &mut header.unclear_lines else { return };
    lines.extend(Sha256::digest(text).first_chunk());
    if lines.len() > UNCLEAR_LINES_MAX {
        header.unclear_lines = None;
    }
}

/// Notes a text that is not understood. Its numbers and dates are left out, since a banner has new ones in each edition.
pub(super) fn record_unread_text(header: &mut FeedHeader, text: &str) {
    let text = text.to_lowercase();
    let words = text.split(|c: char| c.is_ascii() && !c.is_ascii_alphabetic());
    let words: Vec<&str> = words.filter(|word| !word.is_empty() && !has_word(DATE_WORDS, word)).collect();
    record_unclear_text(header, &words.join(" "));
}

/// Whether neither a file nor those in it have any row.
pub(super) fn is_empty_file(file: &DecodedFile, choices: &[ColumnChoice]) -> bool {
    file.sheets.iter().all(|sheet| has_no_rows(&sheet.text, choices))
        && file.children.iter().all(|child| is_empty_file(child, choices))
}

/// Whether a text has nothing but comments and the header of a table, unlike an error message.
fn has_no_rows(text: &str, choices: &[ColumnChoice]) -> bool {
    let mut lines =
        text.lines().map(str::trim).filter(|line| line.contains(char::is_alphanumeric) && !is_comment(line));
    let Some(line) = lines.next() else { return true };

    let cells: Vec<&str> = line.split([',', ';', '\t', '|']).map(|cell| cell.trim().trim_matches('"')).collect();
    let names_values = |cell: &&str| {
        let is_short = split_words(cell).len() <= HEADER_WORDS_MAX && (cells.len() > 1 || !cell.contains(' '));
        choices.iter().any(|choice| choice.name.to_lowercase() == cell.to_lowercase())
            || (is_short && ColumnMeaning::from_header(cell).is_some_and(ColumnMeaning::is_indicator_value_column))
    };
    lines.next().is_none() && cells.iter().any(names_values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_table_is_valid_and_no_layout_hides_another() {
        KnownFeeds::with_entries(&parse_built_in().unwrap()).unwrap();
        for (name, layout) in BUILT_IN.layouts().filter(|(_, layout)| layout.row.is_none()) {
            let headers: Vec<String> = layout.columns.iter().map(|column| column.name.clone()).collect();
            assert_eq!(BUILT_IN.find_by_header(&headers).unwrap().1.columns, layout.columns, "{name}");
        }
    }
}
