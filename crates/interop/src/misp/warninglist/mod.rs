//! Warning lists: values that are false positives more often than not, in the format of
//! [misp-warninglists](https://github.com/MISP/misp-warninglists).
//!
//! Matching follows MISP's own server, and goes further in one respect: values are compared in one form, so that
//! `Google[.]com` is on a list that has `google.com`.

mod entries;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::IpNet;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use thiserror::Error;

use entries::Entries;
use value::Value;

/// Largest list: the longest published ones have a million host names.
pub const LIST_BYTES_MAX: usize = 64 << 20;
/// Entries of one list.
const ENTRIES_MAX: usize = 2_000_000;
/// Applies to values of every type.
const ALL: &str = "ALL";

/// One list.
#[derive(Debug)]
pub struct WarningList {
    /// Its name: lists have no other identity.
    pub name: String,
    /// What it is for.
    pub description: String,
    /// Ascending.
    pub version: u64,
    /// What being on it says of a value, for example `false_positive`.
    pub category: String,
    /// How entries are compared.
    pub kind: ListKind,
    /// Types of attributes that it is for; empty for all.
    pub types: BTreeSet<String>,
    /// Number of entries.
    pub len: usize,
    /// How many of them cannot be used: no networks, or expressions that are too large or look around themselves.
    pub unusable: usize,
    entries: Entries,
    digest: [u8; 32],
}

/// How the entries of a list are compared with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ListKind {
    /// The whole value.
    String,
    /// A part of it.
    Substring,
    /// Its host, or a domain that the host is in.
    Hostname,
    /// The network that an address or a smaller network is in.
    Cidr,
    /// A regular expression as PHP writes it.
    Regex,
}

impl ListKind {
    /// The word in lists.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Substring => "substring",
            Self::Hostname => "hostname",
            Self::Cidr => "cidr",
            Self::Regex => "regex",
        }
    }
}

/// A file; fields that are not read may stand in it.
#[derive(Deserialize)]
struct File {
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    version: u64,
    #[serde(default = "false_positive")]
    category: String,
    #[serde(rename = "type")]
    kind: ListKind,
    #[serde(default)]
    matching_attributes: BTreeSet<String>,
    list: Vec<String>,
}

fn false_positive() -> String {
    "false_positive".to_owned()
}

impl WarningList {
    /// Reads a `list.json`.
    ///
    /// # Errors
    /// What is too long, no such list, or a list without a name.
    pub fn parse(json: &[u8]) -> Result<Self, WarningListError> {
        if json.len() > LIST_BYTES_MAX {
            return Err(WarningListError::TooLong);
        }
        let mut file: File = serde_json::from_slice(json)?;
        if file.list.len() > ENTRIES_MAX {
            return Err(WarningListError::TooLong);
        }
        if file.name.trim().is_empty() {
            return Err(WarningListError::Nameless);
        }
        if file.matching_attributes.contains(ALL) {
            file.matching_attributes.clear();
        }
        let len = file.list.len();
        let (entries, unusable) = Entries::new(file.kind, file.list)?;
        Ok(Self {
            name: file.name,
            description: file.description,
            version: file.version,
            category: file.category,
            kind: file.kind,
            types: file.matching_attributes,
            len,
            unusable,
            entries,
            digest: Sha256::digest(json).into(),
        })
    }

    /// The SHA-256 of the file that it was read from.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }

    /// The entries of a list of whole values or host names, in lower case.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.entries.texts()
    }

    /// The entries of a list of networks.
    pub(crate) fn networks(&self) -> impl Iterator<Item = IpNet> {
        self.entries.networks()
    }

    /// The first of some lists that has a value in canonical form, compared as text.
    pub(crate) fn first_with_text(lists: &[Arc<Self>], text: String) -> Option<&Self> {
        let value = Value::text(text);
        lists.iter().map(Arc::as_ref).find(|list| list.entries.find(&value).is_some())
    }

    /// The entry that a value of a MISP attribute is on the list by.
    pub fn find(&self, type_name: &str, value: &str) -> Option<String> {
        if self.is_for(type_name) { self.entry_for(&Value::of(type_name, value)) } else { None }
    }

    fn is_for(&self, type_name: &str) -> bool {
        self.types.is_empty() || self.types.contains(type_name)
    }

    fn entry_for(&self, values: &[Value]) -> Option<String> {
        values.iter().find_map(|value| self.entries.find(value))
    }
}

/// Several lists, by name.
#[derive(Clone, Debug, Default)]
pub struct WarningLists(Vec<Arc<WarningList>>);

/// A list that a value is on, and the entry.
#[derive(Clone, Debug)]
pub struct Listed<'a> {
    /// The list.
    pub list: &'a WarningList,
    /// The entry.
    pub entry: String,
}

impl WarningLists {
    /// Puts lists together. Of two with one name the newer version stays.
    pub fn new(lists: Vec<WarningList>) -> Self {
        Self::from_shared(lists.into_iter().map(Arc::new).collect())
    }

    /// [`Self::new`] for lists that are also held elsewhere. Of two with one name and version the first stays.
    pub fn from_shared(mut lists: Vec<Arc<WarningList>>) -> Self {
        lists.sort_by(|a, b| (&a.name, b.version).cmp(&(&b.name, a.version)));
        lists.dedup_by(|later, first| later.name == first.name);
        Self(lists)
    }

    /// Every list.
    pub fn iter(&self) -> impl Iterator<Item = &WarningList> {
        self.0.iter().map(Arc::as_ref)
    }

    /// Every list, to be held elsewhere.
    pub fn shared(&self) -> &[Arc<WarningList>] {
        &self.0
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lists that a value of a MISP attribute is on.
    pub fn find(&self, type_name: &str, value: &str) -> Vec<Listed<'_>> {
        let mut lists = self.iter().filter(|list| list.is_for(type_name)).peekable();
        if lists.peek().is_none() {
            return Vec::new();
        }
        let values = Value::of(type_name, value);
        lists.filter_map(|list| Some(Listed { list, entry: list.entry_for(&values)? })).collect()
    }

    /// The lists that a value is on whose type nobody knows.
    pub fn find_untyped(&self, value: &str) -> Vec<Listed<'_>> {
        let value = Value::untyped(value);
        self.iter().filter_map(|list| Some(Listed { list, entry: list.entries.find(&value)? })).collect()
    }
}

/// Why a file is no list.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WarningListError {
    /// More than a list may have.
    #[error("it has more than {ENTRIES_MAX} entries or {LIST_BYTES_MAX} bytes")]
    TooLong,
    /// Another document.
    #[error("it is not a warning list in MISP's format")]
    Format(#[from] serde_json::Error),
    /// Nobody could say which list a value is on.
    #[error("it has no name")]
    Nameless,
    /// Its parts of values are more than one search can hold.
    #[error("its entries cannot be searched for together")]
    Search(#[from] aho_corasick::BuildError),
}
