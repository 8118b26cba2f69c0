//! Warning lists: values that are false positives more often than not, in the format of
//! [misp-warninglists](https://github.com/MISP/misp-warninglists).
//!
//! Matching follows MISP, except that values are normalised first, so that `Google[.]com` matches `google.com`.

mod entries;
mod error;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::IpNet;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use entries::EntryMatcher;
use error::ENTRIES_MAX;
use value::ValueForms;

pub use entries::ListKind;
pub use error::{LIST_BYTES_MAX, WarningListError};

/// Applies to values of every type.
const ALL: &str = "ALL";

/// A MISP warning list.
#[derive(Debug)]
pub struct WarningList {
    /// The name, which identifies the list.
    pub name: String,
    /// The purpose of the list.
    pub description: String,
    /// The version; higher is newer.
    pub version: u64,
    /// The meaning of a match, such as `false_positive`.
    pub category: String,
    /// How entries are compared.
    pub kind: ListKind,
    /// The attribute types that the list applies to; empty for all.
    pub types: BTreeSet<String>,
    /// Number of entries.
    pub len: usize,
    /// The number of unusable entries: invalid networks, and expressions that are too large or use look-around.
    pub unusable: usize,
    entries: EntryMatcher,
    digest: [u8; 32],
}

/// The contents of a `list.json`. Unknown fields are ignored.
#[derive(Deserialize)]
struct WarningListJson {
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    version: u64,
    #[serde(default = "false_positive_category")]
    category: String,
    #[serde(rename = "type")]
    kind: ListKind,
    #[serde(default)]
    matching_attributes: BTreeSet<String>,
    list: Vec<String>,
}

fn false_positive_category() -> String {
    "false_positive".to_owned()
}

impl WarningList {
    /// Reads a MISP warning list from its `list.json`, and indexes it for lookup. Such a list names values that are
    /// likely false positives, such as the addresses of public DNS resolvers.
    ///
    /// # Errors
    /// The file is too large, is not a warning list, or has no name.
    pub fn parse(json: &[u8]) -> Result<Self, WarningListError> {
        if json.len() > LIST_BYTES_MAX {
            return Err(WarningListError::TooLong);
        }

        let mut file: WarningListJson = serde_json::from_slice(json)?;
        if file.list.len() > ENTRIES_MAX {
            return Err(WarningListError::TooLong);
        }
        if file.name.trim().is_empty() {
            return Err(WarningListError::Nameless);
        }

        // A list names the attribute types that it applies to. "All types" is stored as the empty set.
        if file.matching_attributes.contains(ALL) {
            file.matching_attributes.clear();
        }

        // A malformed entry does not fail the list. It is skipped, and counted in `unusable`.
        let len = file.list.len();
        let (entries, unusable) = EntryMatcher::new(file.kind, file.list)?;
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

    pub(crate) fn networks(&self) -> impl Iterator<Item = IpNet> {
        self.entries.networks()
    }

    /// The first of `lists` that contains `text`, a value in canonical form.
    pub(crate) fn find_list_matching_text(lists: &[Arc<Self>], text: String) -> Option<&Self> {
        let value = ValueForms::from_canonical_text(text);
        lists.iter().map(Arc::as_ref).find(|list| list.entries.find_matching_entry(&value).is_some())
    }

    /// The entry that matches the value of a MISP attribute.
    pub fn find(&self, type_name: &str, value: &str) -> Option<String> {
        if self.applies_to_type(type_name) {
            self.find_entry(&ValueForms::from_attribute(type_name, value))
        } else {
            None
        }
    }

    fn applies_to_type(&self, type_name: &str) -> bool {
        self.types.is_empty() || self.types.contains(type_name)
    }

    fn find_entry(&self, values: &[ValueForms]) -> Option<String> {
        values.iter().find_map(|value| self.entries.find_matching_entry(value))
    }
}

/// Several lists, by name.
#[derive(Clone, Debug, Default)]
pub struct WarningLists(Vec<Arc<WarningList>>);

#[derive(Clone, Debug)]
pub struct WarningListMatch<'a> {
    pub list: &'a WarningList,
    pub entry: String,
}

impl WarningLists {
    /// Combines lists. If two have the same name, the newer version wins.
    pub fn new(lists: Vec<WarningList>) -> Self {
        Self::from_shared(lists.into_iter().map(Arc::new).collect())
    }

    /// Like [`Self::new`], for shared lists. If two have the same name and version, the first wins.
    pub fn from_shared(mut lists: Vec<Arc<WarningList>>) -> Self {
        lists.sort_by(|a, b| (&a.name, b.version).cmp(&(&b.name, a.version)));
        lists.dedup_by(|later, first| later.name == first.name);
        Self(lists)
    }

    /// Every list.
    pub fn iter(&self) -> impl Iterator<Item = &WarningList> {
        self.0.iter().map(Arc::as_ref)
    }

    /// Shared handles to all lists.
    pub fn shared(&self) -> &[Arc<WarningList>] {
        &self.0
    }

    /// Whether there are no lists.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lists that a value of a MISP attribute is on.
    pub fn find(&self, type_name: &str, value: &str) -> Vec<WarningListMatch<'_>> {
        let mut lists = self.iter().filter(|list| list.applies_to_type(type_name)).peekable();
        if lists.peek().is_none() {
            return Vec::new();
        }
        let values = ValueForms::from_attribute(type_name, value);
        lists.filter_map(|list| Some(WarningListMatch { list, entry: list.find_entry(&values)? })).collect()
    }

    /// The lists that match a value of unknown type.
    pub fn find_untyped(&self, value: &str) -> Vec<WarningListMatch<'_>> {
        let value = ValueForms::from_untyped(value);
        self.iter()
            .filter_map(|list| Some(WarningListMatch { list, entry: list.entries.find_matching_entry(&value)? }))
            .collect()
    }
}
