//! What the reader takes over from the earlier editions of a feed, and what it notes for the next.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::column::{ChoiceOrigin, Column, ColumnChoice, ColumnMeaning};
use super::decode::DecodedFile;
use super::handling::find_restricting_flag_value;
use super::hint::{has_word, split_words};
use super::line::is_comment;
use crate::formats::feed::{ColumnEffect, FEED_COLUMNS_MAX, FeedColumn, FeedHeader, FeedOptions};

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
