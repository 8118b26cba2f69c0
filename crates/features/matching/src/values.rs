//! Values as inputs of the function (`protocol-spec/19-matching.md`, 19.2).

use std::collections::BTreeSet;

use cresset_hub::error::ServiceError;
use cresset_interop::matching::{Element, QUERY_SIZES};
use cresset_interop::observable::Observable;
use cresset_protocol::domain::MATCH;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::entry::{Inexact, untyped, values_of};
use crate::oprf::{Blind, Input, Key, Output};

/// Distinct values in one query.
pub const VALUES_MAX: usize = QUERY_SIZES[2];
/// Bytes of one value: the longest URL that is recognised.
const VALUE_BYTES_MAX: usize = 8 << 10;

/// Why a list cannot be asked. It names the position, counted from 1, and never the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ValueError {
    /// A network.
    #[error("entry {0} is a network, and matches are exact")]
    Network(usize),
    /// A wildcard.
    #[error("entry {0} has a wildcard, and matches are exact")]
    Wildcard(usize),
    /// Too long for any indicator.
    #[error("entry {0} is longer than {VALUE_BYTES_MAX} bytes")]
    TooLong(usize),
    /// The first one that does not fit.
    #[error("entry {0} goes beyond the {VALUES_MAX} different values that a query holds")]
    TooMany(usize),
}

/// An asked value.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Value {
    /// In its canonical spelling.
    pub(crate) text: String,
    /// What it was read as, in words.
    pub(crate) kind: String,
    pub(crate) key: String,
}

impl ValueError {
    /// What to do.
    pub const fn hint(self) -> &'static str {
        match self {
            Self::Network(_) | Self::Wildcard(_) => "name single addresses and whole names instead",
            Self::TooLong(_) => "give one value on each line",
            Self::TooMany(_) => "divide the list; each part counts towards the holders' daily quotas",
        }
    }
}

impl From<ValueError> for ServiceError {
    fn from(error: ValueError) -> Self {
        Self::usage(error).hint(error.hint())
    }
}

/// Whether a list could be asked. Empty entries, and those that begin with `#`, are skipped but counted.
pub fn check_values(entries: &[String]) -> Result<(), ValueError> {
    read_values(entries).map(drop)
}

/// The distinct values of a list, in its order.
pub(crate) fn read_values(entries: &[String]) -> Result<Vec<Value>, ValueError> {
    let mut values = Vec::new();
    let mut keys = BTreeSet::new();
    for (position, entry) in (1..).zip(entries.iter().map(|entry| entry.trim())) {
        if entry.is_empty() || entry.starts_with('#') {
            continue;
        }
        if entry.len() > VALUE_BYTES_MAX {
            return Err(ValueError::TooLong(position));
        }
        let found = values_of(entry).map_err(|inexact| match inexact {
            Inexact::Network => ValueError::Network(position),
            Inexact::Wildcard => ValueError::Wildcard(position),
        })?;
        for observable in found {
            let key = observable.key();
            if keys.insert(key.clone()) {
                values.push(Value { text: observable.to_string(), kind: observable.kind().to_owned(), key });
            }
        }
        if values.len() > VALUES_MAX {
            return Err(ValueError::TooMany(position));
        }
    }
    Ok(values)
}

/// The key under which an asker would look for a held value; `None` if nobody can ask for it.
pub(crate) fn offered_key(held: Observable) -> Option<String> {
    let asked = match held {
        Observable::FileName(name) => untyped(&name),
        other => other,
    };
    (!matches!(asked, Observable::Network(_))).then(|| asked.key())
}

/// The tag of a value in an offer.
pub(crate) fn tag(secret: &Key, key: &str) -> u64 {
    with_input(key, |input| tag_of(&secret.evaluate(input)))
}

/// The element for a value in a query.
pub(crate) fn blinded(blind: &Blind, key: &str) -> Element {
    with_input(key, |input| blind.blind(input))
}

/// The tag of a value by the holder's answer; `None` if that is invalid.
pub(crate) fn answered_tag(blind: &Blind, key: &str, evaluated: &Element) -> Option<u64> {
    with_input(key, |input| blind.finalize(input, evaluated)).as_ref().map(tag_of)
}

fn with_input<T>(key: &str, work: impl FnOnce(Input<'_>) -> T) -> T {
    let bytes = [MATCH.as_bytes(), key.as_bytes()].concat();
    work(Input::new(&bytes).expect("a key has at most 300 bytes"))
}

fn tag_of(output: &Output) -> u64 {
    output.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
