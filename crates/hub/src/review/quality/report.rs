//! What could be better about an object before it goes out, in wire types.

use serde::{Deserialize, Serialize};

/// Nothing here keeps an object from being published, unless the hub's operator says so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quality {
    /// Values that would go out and are on a warning list: likely false positives.
    #[serde(default)]
    pub listed: Vec<ListedValue>,
    /// What the operator wants every object to say, and this one does not.
    #[serde(default)]
    pub lacks: Vec<Lack>,
}

/// A value on a warning list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedValue {
    /// Position of its unit in the document, from 0.
    pub position: usize,
    /// For example `attribute ip-dst`.
    pub label: String,
    /// The list.
    pub list: String,
    /// The entry that it is on the list by.
    pub entry: String,
}

/// Something that readers would miss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lack {
    /// What is missing.
    pub what: String,
    /// How to add it.
    pub advice: String,
    /// Positions of the units that it is missing from; empty for the object itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<usize>,
}

impl Quality {
    /// Whether nothing is to be said.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.lacks.is_empty()
    }
}
