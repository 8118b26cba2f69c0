//! Checks policy source files, and reports each problem with its location and a hint.
//!
//! Policies that pass will also load as a bundle, because the check uses the same loader.

use std::ops::Range;
use std::sync::Arc;

use cedar_policy::ffi::DetailedError;
use cedar_policy::{PolicySet, ValidationMode};
use serde::Serialize;

use self::dead::ParsedPolicy;
use self::finding::UnlocatedFinding;
use crate::bundle::{Layer, PolicyBundle};
use crate::decision::Rule;
use crate::engine::{EngineBuilder, EngineError, RuleAnnotationError, bounds, never_applies};
use crate::source::PolicySourceText;
use crate::statement::{Statement, statements};

pub use self::finding::{PolicyFinding, Severity, SourceLocation};
pub use self::{PolicyCheckReport as Checked, PolicyFinding as Finding, SourceLocation as Place}; // former names
mod finding;

mod dead;
mod one_sided;

/// The result of checking a policy layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PolicyCheckReport {
    /// Rules that load, in the order of the files.
    pub rules: Vec<Arc<Rule>>,
    /// Errors and warnings, in source order.
    pub findings: Vec<PolicyFinding>,
}

impl PolicyCheckReport {
    /// Whether there is no error.
    pub fn is_ok(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Warning)
    }
}

/// Checks the policies of one layer on top of the bundles in `below`, which starts with the baseline.
///
/// # Errors
/// Fails if the policy bundles in `below` do not load.
pub fn check(
    source: &PolicySourceText,
    layer: Layer,
    below: &[PolicyBundle],
) -> Result<PolicyCheckReport, EngineError> {
    bounds::with_stack(|| {
        let mut loading = EngineBuilder::begin(below.first().ok_or(EngineError::Layers)?)?;
        let mut known = Vec::new();
        for bundle in below {
            loading.add(bundle)?;
            // Look for redundancy only against the baseline: a hub may repeat a consortium rule in case it is removed.
            if bundle.layer == Layer::Baseline {
                known.extend(bundle.policies.parse::<PolicySet>().iter().flat_map(PolicySet::policies).cloned());
            }
        }
        let mut checking = PolicyChecker { layer, loading, written: Vec::new(), found: Vec::new() };
        statements(source.text()).into_iter().for_each(|statement| checking.statement(statement));
        let PolicyChecker { loading, written, mut found, .. } = checking;
        found.extend(dead::faults(&written, &known));
        found.extend(one_sided::faults(&written));
        found.sort_by_key(|fault| fault.range.start);
        let ids = written.iter().filter_map(|one| one.policy.annotation("id"));
        Ok(PolicyCheckReport {
            rules: ids.filter_map(|id| loading.rule(layer, id)).collect(),
            findings: found.into_iter().map(|fault| fault.finding(source)).collect(),
        })
    })
}

impl Statement<'_> {
    /// The range of the `permit` or `forbid` keyword.
    fn head(&self) -> Range<usize> {
        self.effect..self.effect + "forbid".len()
    }

    /// The range of the string literal `word` in the condition, or else of the keyword.
    fn find(&self, word: &str) -> Range<usize> {
        let condition = self.text.get(self.effect - self.start..).unwrap_or_default();
        let quoted = format!("\"{word}\"");
        condition.find(&quoted).map_or(self.head(), |at| self.effect + at..self.effect + at + quoted.len())
    }
}

struct PolicyChecker<'a> {
    layer: Layer,
    loading: EngineBuilder,
    written: Vec<ParsedPolicy<'a>>,
    found: Vec<UnlocatedFinding>,
}

impl<'a> PolicyChecker<'a> {
    fn statement(&mut self, statement: Statement<'a>) {
        if let Some(excess) = bounds::excess(statement.text) {
            let hint = SPLIT.to_owned();
            let range = statement.head();
            return self.found.push(UnlocatedFinding { severity: Severity::Error, message: excess, hint, range });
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
            return self.found.push(UnlocatedFinding { severity: Severity::Error, message, hint, range });
        }
        for warning in result.validation_warnings() {
            self.add_cedar(Severity::Warning, statement, &DetailedError::from(warning));
        }
        self.written.extend(parsed.policies().map(|policy| ParsedPolicy { statement, policy: policy.clone() }));
    }

    /// Records a Cedar diagnostic and those related to it.
    fn add_cedar(&mut self, severity: Severity, statement: Statement<'_>, error: &DetailedError) {
        let label = error.source_locations.first();
        let range = label.map_or(statement.head(), |at| statement.start + at.loc.start..statement.start + at.loc.end);
        let hint = error.help.as_ref().or_else(|| label.and_then(|label| label.label.as_ref()));
        let hint = hint.map_or_else(|| GUIDE.to_owned(), |hint| tidy(hint));
        self.found.push(UnlocatedFinding { severity, message: tidy(&error.message), hint, range });
        error.related.iter().for_each(|other| self.add_cedar(severity, statement, other));
    }
}

const SPLIT: &str = "write one policy for each case instead";
const GUIDE: &str = "see the guide write-your-policy.md for the attributes that rules can use";

/// Removes Cedar's generated policy name, which is always `policy0` because statements are parsed one at a time.
fn tidy(message: &str) -> String {
    message.replace("for policy `policy0`, ", "").replace("policy `policy0`", "this policy")
}

/// Returns a message and hint for an error. Omits the bundle and rule names, since the finding has a location.
fn words(error: &EngineError) -> (String, String) {
    let (message, hint) = match error {
        EngineError::Annotation { fault, .. } => (fault.to_string(), annotation_hint(*fault)),
        EngineError::Widens { .. } => (
            "this layer may only restrict sharing, but the rule could release more or lift an obligation".to_owned(),
            r#"say what must not happen: forbid (principal, action == Action::"release", resource) when { ... };"#,
        ),
        EngineError::Withdrawal { .. } => (
            "a rule cannot forbid an owner's withdrawal".to_owned(),
            "name the actions that the rule is about, without `withdraw`",
        ),
        EngineError::Word { attribute, word, known, .. } => {
            return (format!("invalid value \"{word}\" for `{attribute}`"), format!("expected {known}"));
        }
        EngineError::Text { reason, .. } => (reason.clone(), SPLIT),
        other => (other.to_string(), "this is an internal error; please report it"),
    };
    (message, hint.to_owned())
}

const fn annotation_hint(fault: RuleAnnotationError) -> &'static str {
    match fault {
        RuleAnnotationError::Id => r#"write @id("its-name") above it: log records refer to the rule by this id"#,
        RuleAnnotationError::IdTwice => "choose another name",
        RuleAnnotationError::Words => r#"write @words("why, in one line") above it: every plan shows them"#,
        RuleAnnotationError::Rank => r#"@rank("30") is reported before @rank("40"), and unranked rules come last"#,
        RuleAnnotationError::ObligationUnknown => "protocol-spec/06-policy.md lists the obligations",
        RuleAnnotationError::ObligationNational => "each hub decides about its own victims, in its national bundle",
        RuleAnnotationError::ObligationMisplaced => {
            r#"permit (principal, action == Action::"oblige", resource) adds an obligation"#
        }
        RuleAnnotationError::TlpUnknown | RuleAnnotationError::TlpMisplaced => {
            r#"permit (principal == Source::"its id", action == Action::"label", resource) labels what a source leaves unlabelled"#
        }
    }
}

#[cfg(test)]
mod tests;
