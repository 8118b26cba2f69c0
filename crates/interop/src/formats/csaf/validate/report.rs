//! The violations found in a document.

use std::fmt;

use super::node::LocatedValue;
use crate::formats::csaf::CsafVersion;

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
