//! The table of known feeds: where each one is, on what terms, and what its columns mean.
//!
//! Columns get their meanings after decoding, so the confined parser process needs no table.

use std::sync::{LazyLock, OnceLock};

use regex::Regex;
use serde::Deserialize;

use super::column::{ColumnChoice, ColumnMeaning, is_scan_header};
use super::record::{COLUMNS_MAX, Separator};
use crate::formats::feed::FeedOptions;

/// A test ensures that the file is valid.
static BUILT_IN: LazyLock<KnownFeeds> = LazyLock::new(|| KnownFeeds(parse_built_in().unwrap_or_default()));
static INSTALLED: OnceLock<KnownFeeds> = OnceLock::new();

/// `[[known_feed]]`: one entry of the table.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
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
