//! The violations found in a document, and the JSON pointers that locate them.

use std::borrow::Cow;
use std::fmt;

use crate::formats::csaf::CsafVersion;
use crate::values::json::Value;
use crate::values::labelling::escape_for_display;

const VIOLATIONS_MAX: usize = 100_000;

/// The value of [`Violation::test`] for a JSON schema violation.
pub const SCHEMA: &str = "schema";

/// A violation of the CSAF standard. It quotes no document content except the keys in its pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The number of the mandatory test, such as `6.1.27.9`, or [`SCHEMA`].
    pub test: &'static str,
    /// The JSON pointer of the invalid value, or of the parent object if a member is missing.
    pub pointer: String,
    /// What is wrong.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.test == SCHEMA { "" } else { "test " };
        let place = if self.pointer.is_empty() { "the top level" } else { &self.pointer };
        write!(f, "{kind}{} at {place}: {}", self.test, self.message)
    }
}

pub(super) struct ValidationReport {
    pub(super) version: CsafVersion,
    pub(super) violations: Vec<Violation>,
}

impl ValidationReport {
    pub(super) fn add_violation(&mut self, test: &'static str, at: &LocatedValue<'_>, message: impl Into<String>) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation { test, pointer: at.pointer.clone(), message: message.into() });
        }
    }

    pub(super) fn add_violation_unless(
        &mut self,
        holds: bool,
        test: &'static str,
        at: &LocatedValue<'_>,
        message: &str,
    ) {
        if !holds {
            self.add_violation(test, at, message);
        }
    }

    pub(super) fn is_csaf_2_1(&self) -> bool {
        self.version == CsafVersion::V2_1
    }
}

#[derive(Clone)]
pub(super) struct LocatedValue<'a> {
    pub(super) value: &'a Value<'a>,
    pointer: String,
}

impl<'a> LocatedValue<'a> {
    pub(super) const fn root(value: &'a Value<'a>) -> Self {
        Self { value, pointer: String::new() }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = (&'a str, Self)> {
        self.value.fields().map(|(key, value)| {
            let step = escape_for_display(key).replace('~', "~0").replace('/', "~1");
            (key, Self { value, pointer: format!("{}/{step}", self.pointer) })
        })
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Self> {
        let items = self.value.as_slice().unwrap_or_default();
        items.iter().enumerate().map(|(index, value)| Self { value, pointer: format!("{}/{index}", self.pointer) })
    }

    /// The value at a `/`-separated path.
    pub(super) fn get(&self, path: &str) -> Option<Self> {
        let value = path.split('/').try_fold(self.value, Value::get)?;
        Some(Self { value, pointer: format!("{}/{path}", self.pointer) })
    }

    /// The values at a `/`-separated path, where `*` matches every item or member.
    pub(super) fn find_all(&self, path: &str) -> Vec<Self> {
        path.split('/').fold(vec![self.clone()], |nodes, step| match step {
            "*" => nodes.iter().flat_map(|node| node.items().chain(node.members().map(|(_, it)| it))).collect(),
            key => nodes.iter().filter_map(|node| node.get(key)).collect(),
        })
    }

    pub(super) fn has_path(&self, path: &str) -> bool {
        path.split('/').try_fold(self.value, Value::get).is_some()
    }

    /// The string value; empty for other types, which the schema check reports.
    pub(super) fn text(&self) -> Cow<'a, str> {
        self.value.text().unwrap_or_default()
    }

    /// The text at a path; empty if there is none.
    pub(super) fn text_at(&self, path: &str) -> Cow<'a, str> {
        path.split('/').try_fold(self.value, Value::get).and_then(Value::text).unwrap_or_default()
    }

    pub(super) fn text_at_equals(&self, path: &str, text: &str) -> bool {
        self.text_at(path) == text
    }

    pub(super) fn parse_number(&self) -> Option<f64> {
        self.value.raw.parse().ok()
    }
}
