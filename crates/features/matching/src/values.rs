//! Converts values to OPRF inputs (`protocol-spec/19-matching.md`, 19.2).

use std::collections::BTreeSet;

use cresset_hub::error::ServiceError;
use cresset_interop::matching::{EncodedGroupElement, QUERY_SIZES};
use cresset_interop::observable::Observable;
use cresset_protocol::domain::MATCH;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::entry::{InexactValue, extract_values, infer_observable};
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
