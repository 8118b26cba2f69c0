//! Every fault of policies that somebody writes, with its place and what to do, before they are a bundle.
//!
//! What passes here loads: each policy goes through the same door as a bundle's.

use std::ops::Range;
use std::sync::Arc;

use cedar_policy::ffi::DetailedError;
use cedar_policy::{Policy, PolicySet, ValidationMode};
use serde::Serialize;

use crate::bundle::{Layer, PolicyBundle};
use crate::decision::Rule;
use crate::engine::{AnnotationFault, EngineError, Loading, bounds, never_applies};
use crate::source::Source;
use crate::statement::{Statement, statements};

mod dead;

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The bundle does not load, or a rule does not say what it seems to say.
    Error,
    /// It loads, and a rule changes nothing.
    Warning,
}

/// Something wrong with the policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How bad.
    pub severity: Severity,
    /// What.
    pub message: String,
    /// What to do.
    pub hint: String,
    /// Where.
    pub place: Place,
}

/// A stretch of one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Place {
    /// The file.
    pub file: String,
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    /// Characters, at least 1.
    pub length: usize,
    /// The whole line.
    pub source: String,
}

/// What a check comes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Checked {
    /// Rules that load, in the order of the files.
    pub rules: Vec<Arc<Rule>>,
    /// What is wrong, in the order of the files.
    pub findings: Vec<Finding>,
}

impl Checked {
    /// Whether there is no error.
    pub fn is_ok(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Warning)
    }
}

/// Checks the policies of one layer above the bundles that they will stand on, baseline first.
///
/// # Errors
/// The bundles below do not load.
pub fn check(source: &Source, layer: Layer, below: &[PolicyBundle]) -> Result<Checked, EngineError> {
    bounds::with_stack(|| check_here(source, layer, below))
}

fn check_here(source: &Source, layer: Layer, below: &[PolicyBundle]) -> Result<Checked, EngineError> {
    let mut loading = Loading::begin(below.first().ok_or(EngineError::Layers)?)?;
    let mut known = Vec::new();
    for bundle in below {
        loading.add(bundle)?;
        // What the consortium agrees today may be gone tomorrow: a hub that repeats it has its reasons.
        if bundle.layer == Layer::Baseline {
            known.extend(bundle.policies.parse::<PolicySet>().iter().flat_map(PolicySet::policies).cloned());
        }
    }
    let mut checking = Checking { layer, loading, written: Vec::new(), found: Vec::new() };
    statements(source.text()).into_iter().for_each(|statement| checking.statement(statement));
    let Checking { loading, written, mut found, .. } = checking;
    found.extend(dead::faults(&written, &known));
    found.sort_by_key(|fault| fault.range.start);
    let ids = written.iter().filter_map(|one| one.policy.annotation("id"));
    Ok(Checked {
        rules: ids.filter_map(|id| loading.rule(layer, id)).collect(),
        findings: found.into_iter().map(|fault| fault.finding(source)).collect(),
    })
}

/// A finding before its place is looked up.
struct Fault {
    severity: Severity,
    message: String,
    hint: String,
    /// Bytes of the source's text.
    range: Range<usize>,
}

impl Fault {
    fn finding(self, source: &Source) -> Finding {
        let Self { severity, message, hint, range } = self;
        let place = place(source, range);
        Finding { severity, message, hint, place }
    }
}

/// The place of a range of bytes, as far as it stands on one line.
fn place(source: &Source, range: Range<usize>) -> Place {
    let text = source.text();
    let before = text.get(..range.start).unwrap_or(text);
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    let (file, line) = source.file_at(before.matches('\n').count() + 1);
    let marked = text.get(range).and_then(|marked| marked.lines().next()).unwrap_or_default();
    Place {
        file: file.display().to_string(),
        line,
        column: before.get(line_start..).unwrap_or_default().chars().count() + 1,
        length: marked.chars().count().max(1),
        source: text.get(line_start..).and_then(|rest| rest.lines().next()).unwrap_or_default().to_owned(),
    }
}

/// A policy that loads, and where it stands.
struct Written<'a> {
    statement: Statement<'a>,
    policy: Policy,
}

impl Statement<'_> {
    /// Its `permit` or `forbid`.
    fn head(&self) -> Range<usize> {
        self.effect..self.effect + "forbid".len()
    }

    /// A text that its condition compares with.
    fn find(&self, word: &str) -> Range<usize> {
        let condition = self.text.get(self.effect - self.start..).unwrap_or_default();
        let quoted = format!("\"{word}\"");
        condition.find(&quoted).map_or(self.head(), |at| self.effect + at..self.effect + at + quoted.len())
    }
}

struct Checking<'a> {
    layer: Layer,
    loading: Loading,
    written: Vec<Written<'a>>,
    found: Vec<Fault>,
}

impl<'a> Checking<'a> {
    fn statement(&mut self, statement: Statement<'a>) {
        if let Some(excess) = bounds::excess(statement.text) {
            let hint = SPLIT.to_owned();
            let range = statement.head();
            return self.found.push(Fault { severity: Severity::Error, message: excess, hint, range });
        }
        let parsed: PolicySet = match statement.text.parse() {
            Ok(parsed) => parsed,
            Err(errors) => return self.add_cedar(Severity::Error, statement, &DetailedError::from(&errors)),
        };
        let result = self.loading.validator().validate(&parsed, ValidationMode::Strict);
        for error in result.validation_errors() {
            self.add_cedar(Severity::Error, statement, &DetailedError::from(error));
        }
        for warning in result.validation_warnings().filter(|warning| never_applies(warning)) {
            self.add_cedar(Severity::Error, statement, &DetailedError::from(warning));
        }
        if result.validation_errors().next().is_some() || result.validation_warnings().any(never_applies) {
            return;
        }
        let bundle = PolicyBundle::overlay("", 1, self.layer, statement.text);
        if let Err(error) = self.loading.add(&bundle) {
            let (message, hint) = words(&error);
            let range = match &error {
                EngineError::Word { word, .. } => statement.find(word),
                _ => statement.head(),
            };
            return self.found.push(Fault { severity: Severity::Error, message, hint, range });
        }
        for warning in result.validation_warnings() {
            self.add_cedar(Severity::Warning, statement, &DetailedError::from(warning));
        }
        for policy in parsed.policies() {
            self.written.push(Written { statement, policy: policy.clone() });
        }
    }

    /// Cedar's own words. Its first error may carry others.
    fn add_cedar(&mut self, severity: Severity, statement: Statement<'_>, error: &DetailedError) {
        let label = error.source_locations.first();
        let range = label.map_or(statement.head(), |at| statement.start + at.loc.start..statement.start + at.loc.end);
        let hint = error.help.as_ref().or_else(|| label.and_then(|label| label.label.as_ref()));
        let hint = hint.map_or_else(|| GUIDE.to_owned(), |hint| tidy(hint));
        self.found.push(Fault { severity, message: tidy(&error.message), hint, range });
        error.related.iter().for_each(|other| self.add_cedar(severity, statement, other));
    }
}

const SPLIT: &str = "write one policy for each case instead";
/// The hint where Cedar has none.
const GUIDE: &str = "the guide write-your-policy.md says what rules can speak of";

/// Cedar names a policy by its number in the text, which is always the first here and says nothing.
fn tidy(message: &str) -> String {
    message.replace("for policy `policy0`, ", "").replace("policy `policy0`", "this policy")
}

/// A refusal without the names that its place makes needless, and what to do.
fn words(error: &EngineError) -> (String, String) {
    let (message, hint) = match error {
        EngineError::Annotation { fault, .. } => (fault.to_string(), annotation_hint(*fault)),
        EngineError::Widens { .. } => (
            "a rule here can only tighten; this one could release more, or lift an obligation".to_owned(),
            r#"say what must not happen: forbid (principal, action == Action::"release", resource) when { ... };"#,
        ),
        EngineError::Withdrawal { .. } => {
            ("an owner can always take back".to_owned(), "name the actions that the rule is about, without `withdraw`")
        }
        EngineError::Word { attribute, word, known, .. } => {
            return (format!("`{attribute}` is never \"{word}\""), format!("it is {known}"));
        }
        EngineError::Text { reason, .. } => (reason.clone(), SPLIT),
        other => (other.to_string(), "this is not about your text; please report it"),
    };
    (message, hint.to_owned())
}

const fn annotation_hint(fault: AnnotationFault) -> &'static str {
    match fault {
        AnnotationFault::Id => r#"write @id("its-name") above it: records name it by that"#,
        AnnotationFault::IdTwice => "choose another name",
        AnnotationFault::Words => r#"write @words("why, in one line") above it: every plan shows them"#,
        AnnotationFault::Rank => r#"@rank("30") speaks before @rank("40"), and both before a rule without"#,
        AnnotationFault::ObligationUnknown => "protocol-spec/06-policy.md lists the obligations",
        AnnotationFault::ObligationNational => "each hub decides about its own victims, in its national bundle",
        AnnotationFault::ObligationMisplaced => {
            r#"permit (principal, action == Action::"oblige", resource) asks for one"#
        }
        AnnotationFault::TlpUnknown | AnnotationFault::TlpMisplaced => {
            r#"permit (principal == Source::"its id", action == Action::"label", resource) labels what a source leaves unlabelled"#
        }
    }
}

#[cfg(test)]
mod tests;
