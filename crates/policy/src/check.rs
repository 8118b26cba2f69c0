//! Checks policy source files, and reports each problem with its location and a hint.
//!
//! Policies that pass will also load as a bundle, because the check uses the same loader.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cedar_policy::ffi::DetailedError;
use cedar_policy::{Policy, PolicySet, ValidationMode, ValidationResult};
use serde::Serialize;

use crate::bundle::{Layer, PolicyBundle};
use crate::decision::Rule;
use crate::engine::{EngineBuilder, EngineError, RuleAnnotationError, is_impossible_policy_warning};
use crate::sharing::{self, Destination, Limit};
use crate::source::{PolicySourceText, SHARING_FILE};
use crate::statement::{self, Statement, split_statements};
use finding::UnlocatedFinding;
use ineffective::ParsedPolicy;
use leaks::LeakSearch;

pub use self::finding::{PolicyFinding, Severity, SourceLocation, UncoveredRule};

mod finding;
mod ineffective;
mod leaks;

/// The result of checking a policy layer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PolicyCheckReport {
    /// Rules that load, in the order of the files.
    pub rules: Vec<Arc<Rule>>,
    /// Errors and warnings, in source order.
    pub findings: Vec<PolicyFinding>,
    /// The number of rules as they were written: shares, limits and hand-written ones.
    pub written: usize,
    /// The limits that have `only_to`.
    pub limits: Vec<ClosedExits>,
    pub uncovered: Vec<UncoveredRule>,
}

/// The exits that a limit closes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClosedExits {
    pub rule: String,
    pub closes: Vec<String>,
}

impl ClosedExits {
    fn from_limit(limit: &Limit) -> Option<Self> {
        let names_hubs = limit.only_to.as_ref()?.iter().any(|open| !Destination::EXITS.contains(open));
        let mut closes = vec![if names_hubs { "other hubs" } else { "all hubs" }.to_owned()];
        closes.extend(Destination::EXITS.iter().filter(|exit| !limit.allows(exit)).map(Destination::to_string));
        Some(Self { rule: limit.id.clone(), closes })
    }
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
/// Fails if the policy bundles in `below` do not load, or the layer may not have a sharing table.
pub fn check(
    source: &PolicySourceText,
    layer: Layer,
    below: &[PolicyBundle],
) -> Result<PolicyCheckReport, EngineError> {
    // Cedar's parser and validator recurse, so they need a large stack.
    statement::run_with_large_stack(|| {
        let mut builder = EngineBuilder::new(below.first().ok_or(EngineError::Layers)?)?;
        for bundle in below {
            builder.add_bundle(bundle)?;
        }

        // The table is in comments, which belong to no statement.
        let table = source.text().lines().filter(|line| line.starts_with(sharing::LINE_PREFIX));
        builder.add_bundle(&PolicyBundle::overlay(SHARING_FILE, 1, layer, &Vec::from_iter(table).join("\n")))?;

        // Load the statements one by one, so that an error in one does not hide the others.
        let mut checker = PolicyChecker { layer, builder, policies: Vec::new(), findings: Vec::new() };
        for statement in split_statements(source.text()) {
            checker.check_and_load_statement(statement);
        }

        Ok(checker.into_report(source, below))
    })
}

/// Parses the baseline's rules. Only they make a rule redundant: a hub may repeat a consortium rule in case it is removed.
fn parse_baseline_policies(bundles: &[PolicyBundle]) -> Vec<Policy> {
    let mut policies = Vec::new();
    for bundle in bundles.iter().filter(|bundle| bundle.layer == Layer::Baseline) {
        if let Ok(policy_set) = bundle.policies.parse::<PolicySet>() {
            policies.extend(policy_set.policies().cloned());
        }
    }
    policies
}

impl Statement<'_> {
    /// The range of the `permit` or `forbid` keyword.
    fn keyword_range(&self) -> Range<usize> {
        self.effect..self.effect + "forbid".len()
    }

    /// The range of the string literal `word` in the condition, or else of the keyword.
    fn locate_literal_or_keyword(&self, word: &str) -> Range<usize> {
        let condition = self.text.get(self.effect - self.start..).unwrap_or_default();
        let quoted = format!("\"{word}\"");
        match condition.find(&quoted) {
            Some(offset) => self.effect + offset..self.effect + offset + quoted.len(),
            None => self.keyword_range(),
        }
    }
}

struct PolicyChecker<'a> {
    layer: Layer,
    builder: EngineBuilder,
    policies: Vec<ParsedPolicy<'a>>,
    findings: Vec<UnlocatedFinding>,
}

impl<'a> PolicyChecker<'a> {
    /// Checks one rule from an operator's Cedar policy file in four stages: size, syntax, types, and loading into
    /// the engine. The first stage that fails adds its errors to `self.findings` and ends the check of this rule.
    /// Rules are checked one by one, so that a mistake in one does not hide those in the others.
    fn check_and_load_statement(&mut self, statement: Statement<'a>) {
        // Check the size first, because deep nesting could overflow the parser's stack.
        if let Some(excess) = statement::find_exceeded_limit(statement.text) {
            let hint = SPLIT.to_owned();
            let range = statement.keyword_range();
            return self.findings.push(UnlocatedFinding { severity: Severity::Error, message: excess, hint, range });
        }

        let parsed: PolicySet = match statement.text.parse() {
            Ok(parsed) => parsed,
            Err(errors) => return self.add_cedar_diagnostic(Severity::Error, statement, &DetailedError::from(&errors)),
        };

        // Check names and types against the schema. Cedar only warns of a rule that can never apply;
        // here that is an error, since its author relies on it.
        let result = self.builder.validator().validate(&parsed, ValidationMode::Strict);
        if result.validation_errors().next().is_some() || result.validation_warnings().any(is_impossible_policy_warning)
        {
            return self.add_validation_errors(statement, &result);
        }

        // Use the engine's own loader, so that the rule meets the same checks as in a hub. It takes a set of rules (a
        // bundle), so wrap this rule in one, with a placeholder name and version.
        let bundle = PolicyBundle::overlay("", 1, self.layer, statement.text);
        if let Err(error) = self.builder.add_bundle(&bundle) {
            return self.add_load_error(statement, &error);
        }

        // The rule is valid. Pass on Cedar's warnings, and keep it for the checks that compare rules with each
        // other.
        for warning in result.validation_warnings() {
            self.add_cedar_diagnostic(Severity::Warning, statement, &DetailedError::from(warning));
        }
        self.policies.extend(parsed.policies().map(|policy| ParsedPolicy { statement, policy: policy.clone() }));
    }

    /// Looks for rules that have no effect or that leak, and locates all findings in `source`.
    fn into_report(self, source: &PolicySourceText, below: &[PolicyBundle]) -> PolicyCheckReport {
        let Self { layer, builder, policies, mut findings } = self;
        let find_rule = |parsed: &ParsedPolicy<'_>| builder.find_rule(layer, parsed.policy.annotation("id")?);
        let rules = Vec::from_iter(policies.iter().filter_map(find_rule));
        let engine = builder.engine();

        // A rule that did not load might have closed a gap.
        let mut uncovered = Vec::new();
        if findings.iter().all(|finding| finding.severity == Severity::Warning) {
            let by_id = BTreeMap::from_iter(rules.iter().map(|rule| rule.id.clone()).zip(&policies));
            let search = LeakSearch::run(engine, &by_id);
            findings.extend(search.findings);
            uncovered = search.uncovered;
        }

        findings.extend(ineffective::find_dead_rules(&policies, &parse_baseline_policies(below)));
        findings.sort_by_key(|finding| finding.range.start);

        let table = engine.sharing();
        let by_hand = rules.iter().filter(|rule| !engine.is_limit(&rule.id)).count();
        PolicyCheckReport {
            rules,
            findings: findings.into_iter().map(|finding| finding.into_located(source)).collect(),
            written: table.shares.len() + table.limits.len() + by_hand,
            limits: table.limits.iter().filter_map(ClosedExits::from_limit).collect(),
            uncovered,
        }
    }

    /// Records the validator's errors, and its warnings that a rule never applies.
    fn add_validation_errors(&mut self, statement: Statement<'_>, result: &ValidationResult) {
        for error in result.validation_errors() {
            self.add_cedar_diagnostic(Severity::Error, statement, &DetailedError::from(error));
        }
        for warning in result.validation_warnings().filter(|warning| is_impossible_policy_warning(warning)) {
            self.add_cedar_diagnostic(Severity::Error, statement, &DetailedError::from(warning));
        }
    }

    /// Records why the engine refused a statement, at the offending word if there is one.
    fn add_load_error(&mut self, statement: Statement<'_>, error: &EngineError) {
        let (message, hint) = describe_error(error);
        let range = match error {
            EngineError::Word { word, .. } => statement.locate_literal_or_keyword(word),
            _ => statement.keyword_range(),
        };
        self.findings.push(UnlocatedFinding { severity: Severity::Error, message, hint, range });
    }

    /// Records a Cedar diagnostic and those related to it.
    fn add_cedar_diagnostic(&mut self, severity: Severity, statement: Statement<'_>, error: &DetailedError) {
        let label = error.source_locations.first();
        let range = match label {
            Some(label) => statement.start + label.loc.start..statement.start + label.loc.end,
            None => statement.keyword_range(),
        };
        let label_text = label.and_then(|label| label.label.as_ref());
        let hint = match error.help.as_ref().or(label_text) {
            Some(hint) => strip_policy_name(hint),
            None => GUIDE.to_owned(),
        };
        self.findings.push(UnlocatedFinding { severity, message: strip_policy_name(&error.message), hint, range });

        for related in &error.related {
            self.add_cedar_diagnostic(severity, statement, related);
        }
    }
}

const SPLIT: &str = "write one policy for each case instead";
const GUIDE: &str = "see the guide write-your-policy.md for the attributes that rules can use";

/// Removes Cedar's generated policy name, which is always `policy0` because statements are parsed one at a time.
fn strip_policy_name(message: &str) -> String {
    message.replace("for policy `policy0`, ", "").replace("policy `policy0`", "this policy")
}

/// Returns a message and hint for an error. Omits the bundle and rule names, since the finding has a location.
fn describe_error(error: &EngineError) -> (String, String) {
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
