//! Converts the lines of a query to values, and values to OPRF inputs (`protocol-spec/19-matching.md`, 19.2).
//!
//! People paste spreadsheet rows, which would never match if queried as one string.

use std::collections::BTreeSet;

use cresset_analysis::pasted::{find_line_values, may_be_file_name, split_cells, strip_port};
use cresset_hub::error::ServiceError;
use cresset_interop::matching::{EncodedGroupElement, QUERY_SIZES};
use cresset_interop::observable::{KeyRange, Observable, SearchValue, readings};
use cresset_protocol::domain::MATCH;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::oprf::{Blind, Input, OprfKey, Output};

/// Maximum number of distinct values in a query.
pub const VALUES_MAX: usize = QUERY_SIZES[2];
/// Maximum size of a value, equal to the longest recognised URL.
const VALUE_BYTES_MAX: usize = 8 << 10;

/// An invalid entry in a query. The error contains its position (from 1), never the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ValueError {
    #[error("entry {0} is a network, but only exact values can be matched")]
    Network(usize),
    #[error("entry {0} has a wildcard, but only exact values can be matched")]
    Wildcard(usize),
    /// Too long for any indicator.
    #[error("entry {0} is longer than {VALUE_BYTES_MAX} bytes")]
    TooLong(usize),
    /// The first entry beyond [`VALUES_MAX`].
    #[error("entry {0} exceeds the limit of {VALUES_MAX} different values per query")]
    TooMany(usize),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct QueriedValue {
    /// The value in canonical form.
    pub(crate) text: String,
    /// The name of the detected type.
    pub(crate) kind: String,
    pub(crate) key: String,
}

impl ValueError {
    /// Explains how to fix the entry.
    pub const fn hint(self) -> &'static str {
        match self {
            Self::Network(_) | Self::Wildcard(_) => "use single addresses and complete names instead",
            Self::TooLong(_) => "give one value on each line",
            Self::TooMany(_) => "split the list; each query counts towards your daily quota at the other hubs",
        }
    }
}

impl From<ValueError> for ServiceError {
    fn from(error: ValueError) -> Self {
        Self::usage_error(error).with_hint(error.hint())
    }
}

/// Validates a query's entries. Empty entries and `#` comments are skipped, but count towards error positions.
pub fn check_values(entries: &[String]) -> Result<(), ValueError> {
    parse_distinct_values(entries).map(drop)
}

/// Parses the entries of a query into its distinct values, in their order. An error gives the entry's position,
/// never its text.
pub(crate) fn parse_distinct_values(entries: &[String]) -> Result<Vec<QueriedValue>, ValueError> {
    let mut values = Vec::new();
    let mut keys = BTreeSet::new();

    for (position, entry) in (1..).zip(entries.iter().map(|entry| entry.trim())) {
        for observable in parse_entry(position, entry)? {
            let key = observable.key();
            if keys.insert(key.clone()) {
                values.push(QueriedValue { text: observable.to_string(), kind: observable.kind().to_owned(), key });
            }
        }

        if values.len() > VALUES_MAX {
            return Err(ValueError::TooMany(position));
        }
    }

    Ok(values)
}

/// Parses one entry, which can hold several values, such as the cells of a spreadsheet row. A comment has none.
fn parse_entry(position: usize, entry: &str) -> Result<Vec<Observable>, ValueError> {
    if entry.is_empty() || entry.starts_with('#') {
        return Ok(Vec::new());
    }
    if entry.len() > VALUE_BYTES_MAX {
        return Err(ValueError::TooLong(position));
    }
    extract_values(entry).map_err(|inexact| match inexact {
        InexactValue::Network => ValueError::Network(position),
        InexactValue::Wildcard => ValueError::Wildcard(position),
    })
}

/// Returns the key under which another hub would query a stored value, or `None` if it cannot be queried.
pub(crate) fn to_matching_key(stored: Observable) -> Option<String> {
    let observable = match stored {
        Observable::FileName(name) => infer_observable(&name),
        other => other,
    };
    (!matches!(observable, Observable::Network(_))).then(|| observable.key())
}

pub(crate) fn compute_keyed_hash(secret: &OprfKey, key: &str) -> u64 {
    with_oprf_input(key, |input| truncate_to_tag(&secret.evaluate(input)))
}

pub(crate) fn blind_value(blind: &Blind, key: &str) -> EncodedGroupElement {
    with_oprf_input(key, |input| blind.blind(input))
}

/// Unblinds an answer to get the value's keyed hash (tag). Returns `None` if the element is invalid.
pub(crate) fn unblind_tag(blind: &Blind, key: &str, evaluated: &EncodedGroupElement) -> Option<u64> {
    with_oprf_input(key, |input| blind.finalize(input, evaluated)).as_ref().map(truncate_to_tag)
}

fn with_oprf_input<T>(key: &str, work: impl FnOnce(Input<'_>) -> T) -> T {
    let bytes = [MATCH.as_bytes(), key.as_bytes()].concat();
    work(Input::new(&bytes).expect("a key has at most 300 bytes"))
}

fn truncate_to_tag(output: &Output) -> u64 {
    output.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// Why a line cannot be queried as exact values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InexactValue {
    Network,
    Wildcard,
}

/// Infers the type of a value, because queries do not specify types.
pub(crate) fn infer_observable(text: &str) -> Observable {
    readings(text).next().unwrap_or_else(|| Observable::read(text))
}

/// Returns every plausible reading of a line. Ambiguous input is queried both ways, since an extra value only costs quota.
fn extract_values(line: &str) -> Result<Vec<Observable>, InexactValue> {
    // Strip a trailing comment.
    let line = line.split_once(" # ").map_or(line, |(before, _)| before);
    let cells = split_cells(line);
    for cell in cells.iter().filter(|cell| matches!(infer_observable(cell), Observable::Text(_))) {
        if is_address_range(cell) {
            return Err(InexactValue::Network);
        }
        if is_wildcard(cell, cells.len() == 1) {
            return Err(InexactValue::Wildcard);
        }
    }

    // A holder offers the host with each of its ports, so the host matches whichever was seen.
    let mut values = Vec::from_iter(find_line_values(line).iter().map(|value| strip_port(infer_observable(value))));
    if values.iter().any(|value| matches!(value, Observable::Network(_))) {
        return Err(InexactValue::Network);
    }

    // The whole line may be one text, path or URL that contains separators. Otherwise its text cells are types or comments.
    let whole = infer_observable(line);
    if values.is_empty() {
        values.extend((cells.len() > 1).then_some(whole));
        values.extend(cells.iter().map(|cell| infer_observable(cell)));
    } else if !values.contains(&whole) && may_be_one_value(line, &whole, cells.len()) {
        values.push(whole);
    }
    Ok(values)
}

fn may_be_one_value(line: &str, whole: &Observable, cells: usize) -> bool {
    match whole {
        Observable::Url(_) => line.contains([',', ';', ' ']),
        Observable::Text(_) => cells == 1 && may_be_file_name(line),
        _ => false,
    }
}

fn is_address_range(text: &str) -> bool {
    let is_address = |end: &str| matches!(Observable::read(end.trim()), Observable::Address(_));
    text.split_once('-').is_some_and(|(first, last)| is_address(first) && is_address(last))
}

/// Whether a cell is a pattern such as `*.example.org`. In a row of several cells, a comment such as `see note *` is not one.
fn is_wildcard(text: &str, is_alone: bool) -> bool {
    let is_pattern = is_alone || text.contains('.') && !text.contains(' ');
    is_pattern && text.contains('*')
        || SearchValue::read(text).keys().iter().any(|it| matches!(it, KeyRange::Prefix(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(line: &str) -> Vec<String> {
        extract_values(line).unwrap().iter().map(Observable::to_string).collect()
    }

    #[test]
    fn a_row_of_a_spreadsheet_asks_for_its_indicators() {
        for row in [
            "203.0.113.7,ip,\"relay, second stage *\",2026-11-02",
            "ip;203.0.113[.]7;02.11.2026",
            "\"203.0.113.7\"",
            "203.0.113.7;;",
            "1. c2 at 203.0.113.7",
            "203.0.113.7:443",
            "outside:203.0.113.7/443",
            "DST=203.0.113.7 DPT=443",
            "203.0.113.7\tc2 server",
            "203.0.113.7 # seen at evil.example",
        ] {
            assert_eq!(asked(row), ["203.0.113.7"], "{row}");
        }
        assert_eq!(asked("203.0.113.7, evil.example"), ["203.0.113.7", "evil.example"]);
        assert_eq!(asked("\"https://evil.example/a,b\",url"), ["https://evil.example/a,b"]);
        assert!(asked(";;").is_empty());
    }

    #[test]
    fn an_ambiguous_line_asks_for_each_reading() {
        assert_eq!(asked("https://evil.example/a,b"), ["https://evil.example/a", "https://evil.example/a,b"]);
        assert_eq!(asked("My Mutex,mutex"), ["my mutex,mutex", "my mutex", "mutex"]);
        assert_eq!(asked("my loader.exe"), ["loader.exe", "my loader.exe"]);
    }

    #[test]
    fn a_cell_that_is_not_exact_refuses_its_row() {
        for row in ["198.51.100.0/24,c2", "198.51.100.1 - 198.51.100.9", "scans from 198.51.100.0/24"] {
            assert_eq!(extract_values(row), Err(InexactValue::Network), "{row}");
        }
        assert_eq!(extract_values("domain;*.evil.example;203.0.113.7"), Err(InexactValue::Wildcard));
    }
}
