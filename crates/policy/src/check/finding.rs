//! A finding of the policy check, and its location in the source.

use std::ops::Range;

use serde::Serialize;

use crate::source::PolicySourceText;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The bundle does not load, or a rule leaks.
    Error,
    /// The bundle loads, but a rule has no effect.
    Warning,
}

/// Something wrong with the policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PolicyFinding {
    /// Error or warning.
    pub severity: Severity,
    /// A description of the problem.
    pub message: String,
    /// How to fix the problem.
    pub hint: String,
    pub place: SourceLocation,
}

/// A rule that the search for leaks could not try in every situation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UncoveredRule {
    pub rule: String,
    pub reason: String,
}

/// A span within one source line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SourceLocation {
    pub file: String,
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// Length in characters, at least 1.
    pub length: usize,
    /// The whole line.
    pub source: String,
}

/// A finding whose byte range has not yet been resolved to a file and line.
pub(super) struct UnlocatedFinding {
    pub(super) severity: Severity,
    pub(super) message: String,
    pub(super) hint: String,
    pub(super) range: Range<usize>,
}

impl UnlocatedFinding {
    pub(super) fn into_located(self, source: &PolicySourceText) -> PolicyFinding {
        let Self { severity, message, hint, range } = self;
        PolicyFinding { severity, message, hint, place: locate_range(source, range) }
    }
}

/// Resolves a byte range to a location, truncated to its first line.
fn locate_range(source: &PolicySourceText, range: Range<usize>) -> SourceLocation {
    let text = source.text();
    let before = text.get(..range.start).unwrap_or(text);
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    let (file, line) = source.locate_line(before.matches('\n').count() + 1);
    let marked = text.get(range).and_then(|marked| marked.lines().next()).unwrap_or_default();

    SourceLocation {
        file: file.display().to_string(),
        line,
        column: before.get(line_start..).unwrap_or_default().chars().count() + 1,
        length: marked.chars().count().max(1),
        source: text.get(line_start..).and_then(|rest| rest.lines().next()).unwrap_or_default().to_owned(),
    }
}
