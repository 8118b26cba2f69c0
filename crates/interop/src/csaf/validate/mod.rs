//! Validation of CSAF 2.0 and 2.1: the structure that the JSON schemas demand, then the mandatory tests of section 6.1.
//!
//! Tests that need a registry not shipped with the hub are partial or absent: see `protocol-spec/04-object.md`.

mod cvss;
mod cwe;
mod document;
mod node;
mod products;
mod profiles;
mod shape;
mod shape_check;
mod structure;
mod syntax;
mod tracking;
mod vulnerabilities;

use std::fmt;

use super::CsafVersion;
use crate::json::Value;
use node::LocatedValue;
pub(super) use syntax::timestamp;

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

struct ValidationReport {
    version: CsafVersion,
    violations: Vec<Violation>,
}

impl ValidationReport {
    fn add(&mut self, test: &'static str, at: &LocatedValue<'_>, message: impl Into<String>) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation { test, pointer: at.pointer.clone(), message: message.into() });
        }
    }

    fn require(&mut self, holds: bool, test: &'static str, at: &LocatedValue<'_>, message: &str) {
        if !holds {
            self.add(test, at, message);
        }
    }

    fn is_2_1(&self) -> bool {
        self.version == CsafVersion::V2_1
    }
}

/// Validates a document from [`json::parse`](crate::json::parse). Returns its violations, schema violations first.
pub fn validate(document: &Value<'_>) -> Vec<Violation> {
    let root = LocatedValue::root(document);
    let version = if root.is("document/csaf_version", "2.1") { CsafVersion::V2_1 } else { CsafVersion::V2_0 };
    let mut report = ValidationReport { version, violations: Vec::new() };
    structure::ROOT.check(SCHEMA, &root, &mut report);
    let tree = products::ProductGroups::check(&root, &mut report);
    document::check(&root, &mut report);
    let released = tracking::check(&root, &mut report);
    vulnerabilities::check(&root, &tree, released, &mut report);
    profiles::check(&root, &tree, &mut report);
    report.require(!tree.is_exhausted(), "limit", &root, "its product groups expand to too many products");
    report.violations
}
