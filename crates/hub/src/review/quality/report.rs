//! Quality findings, as they are serialised for clients.

use serde::{Deserialize, Serialize};

/// Findings for one object. They block a publish only if the operator requires it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualityFindings {
    /// Values to be released that are on a warning list, and so are likely false positives.
    #[serde(default)]
    pub listed: Vec<ListedValue>,
    /// Other values to be released that this hub excludes from block lists and detection streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guarded: Vec<GuardedValue>,
    /// Required fields that the object lacks.
    #[serde(default)]
    pub lacks: Vec<QualityGap>,
}

/// A value on a warning list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedValue {
    /// Position of its unit in the document, from 0.
    pub position: usize,
    /// For example `attribute ip-dst`.
    pub label: String,
    pub list: String,
    /// The matching list entry.
    pub entry: String,
}

/// A value that must not be blocked. It is still shared, as context.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardedValue {
    /// Position of its unit in the document, from 0.
    pub position: usize,
    /// The value in canonical form.
    pub value: String,
    /// Why, as a phrase that can follow "is".
    pub reason: String,
}

/// A missing field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QualityGap {
    /// What is missing.
    pub what: String,
    /// How to add it.
    pub advice: String,
    /// Positions of the units that it is missing from; empty for the object itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub units: Vec<usize>,
}

impl QualityFindings {
    /// Whether there are no findings.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.guarded.is_empty() && self.lacks.is_empty()
    }
}
