//! Finds rules that can never apply, or that another rule shadows.
//!
//! The analysis is syntactic. It has no false positives, but may miss such rules.

use cedar_policy::pst::{BinaryOp, Expr};
use cedar_policy::{ActionConstraint, EntityUid, Policy, PrincipalConstraint};

use super::{Severity, UnlocatedFinding};
use crate::condition::{ConditionTerm, extract_attribute_name, split_condition};
use crate::engine::includes_action;
use crate::statement::Statement;

/// Above this number of rules, the pairwise comparison is skipped.
const COMPARED_MAX: usize = 1_000;

/// A successfully loaded policy with its source statement.
pub(super) struct ParsedPolicy<'a> {
    pub(super) statement: Statement<'a>,
    pub(super) policy: Policy,
}

struct AnalysedRule<'a> {
    policy: &'a Policy,
    /// `None` if Cedar cannot produce a syntax tree; the rule is then not analysed.
    terms: Option<Vec<ConditionTerm>>,
}

impl<'a> AnalysedRule<'a> {
    fn from_policy(policy: &'a Policy) -> Self {
        Self { policy, terms: split_condition(policy) }
    }
}

/// Returns a warning for each rule in `policies` that has no effect.
pub(super) fn find_dead_rules(policies: &[ParsedPolicy<'_>], baseline: &[Policy]) -> Vec<UnlocatedFinding> {
    let rules: Vec<AnalysedRule<'_>> =
        policies.iter().map(|parsed| AnalysedRule::from_policy(&parsed.policy)).collect();
    let baseline: Vec<AnalysedRule<'_>> = baseline.iter().map(AnalysedRule::from_policy).collect();

    // Comparing every pair takes quadratic time, so it is skipped for a very large policy.
    let compared_rules = if rules.len() + baseline.len() > COMPARED_MAX { &[] } else { rules.as_slice() };

    let mut faults = Vec::new();
    for (index, (parsed, rule)) in policies.iter().zip(&rules).enumerate() {
        if let Some((message, hint)) = explain_dead_rule(rule, index, compared_rules, &baseline) {
            let range = parsed.statement.keyword_range();
            faults.push(UnlocatedFinding { severity: Severity::Warning, message, hint: hint.to_owned(), range });
        }
    }
    faults
}

/// Returns a message and a hint for the author if a policy `rule` has no effect, and `None` otherwise. `siblings`
/// are all the author's rules, with this one at `index`; `baseline` are the built-in rules. One rule subsumes
/// another if it applies whenever the other does: "forbid TLP:RED" subsumes "forbid TLP:RED to Austria".
fn explain_dead_rule(
    rule: &AnalysedRule<'_>,
    index: usize,
    siblings: &[AnalysedRule<'_>],
    baseline: &[AnalysedRule<'_>],
) -> Option<(String, &'static str)> {
    // The rule can never match, for example because it requires one attribute to have two different values.
    if rule.terms.as_deref().is_some_and(contradicts_itself) {
        let message = "this rule never applies: its conditions exclude each other".to_owned();
        return Some((message, "join them with ||, or write two rules"));
    }

    // A built-in rule already does its job.
    if let Some(other) = baseline.iter().find(|other| subsumes_rule(other, rule)) {
        let id = other.policy.annotation("id").unwrap_or_default();
        let message = format!("this rule is currently redundant: baseline rule `{id}` applies whenever it does");
        return Some((message, "keep it if it must apply even when a later release changes the baseline"));
    }

    // Or another of the author's rules does.
    let other = find_subsuming_sibling(rule, index, siblings)?;
    let id = other.annotation("id").unwrap_or_default();
    let message = format!("this rule is redundant: `{id}` applies whenever it does");
    Some((message, "remove it, unless you want its @words shown among the reasons"))
}

/// Finds another of `siblings` that subsumes `rule`, which is at `index`. Two equivalent rules subsume each other, but
/// only the later one should be reported, so the later rules that `rule` subsumes are ignored.
fn find_subsuming_sibling<'a>(
    rule: &AnalysedRule<'_>,
    index: usize,
    siblings: &[AnalysedRule<'a>],
) -> Option<&'a Policy> {
    let earlier = siblings.iter().take(index);
    let later = siblings.iter().skip(index + 1).filter(|other| !subsumes_rule(rule, other));
    Some(earlier.chain(later).find(|other| subsumes_rule(other, rule))?.policy)
}

/// Whether the condition requires a subexpression to be both true and false, or an attribute to equal two different values.
fn contradicts_itself(terms: &[ConditionTerm]) -> bool {
    terms.iter().enumerate().any(|(index, a)| terms.iter().skip(index + 1).any(|b| are_contradictory(a, b)))
}

fn are_contradictory(a: &ConditionTerm, b: &ConditionTerm) -> bool {
    if a.expr == b.expr && a.holds != b.holds {
        return true;
    }
    if !a.holds || !b.holds {
        return false;
    }

    let Some((attribute_a, literal_a)) = parse_attribute_equality(a) else { return false };
    let Some((attribute_b, literal_b)) = parse_attribute_equality(b) else { return false };
    attribute_a == attribute_b && literal_a != literal_b
}

fn parse_attribute_equality(term: &ConditionTerm) -> Option<(String, &Expr)> {
    match &*term.expr {
        Expr::BinaryOp { op: BinaryOp::Eq, left, right } if matches!(**right, Expr::Literal(_)) => {
            Some((extract_attribute_name(left)?, &**right))
        }
        _ => None,
    }
}

/// Whether `wide` applies whenever `narrow` does, ranks no later, and has the same effect.
fn subsumes_rule(wide: &AnalysedRule<'_>, narrow: &AnalysedRule<'_>) -> bool {
    let one = wide.policy;
    let other = narrow.policy;
    let principals = one.principal_constraint();
    one.effect() == other.effect()
        && ["obligation", "tlp", "review"].into_iter().all(|name| one.annotation(name) == other.annotation(name))
        && parse_rank(one) <= parse_rank(other)
        && (principals == PrincipalConstraint::Any || principals == other.principal_constraint())
        && one.resource_constraint() == other.resource_constraint()
        && covers_actions(&one.action_constraint(), &other.action_constraint())
        && match (&wide.terms, &narrow.terms) {
            (Some(wide), Some(narrow)) => wide.iter().all(|term| narrow.contains(term)),
            _ => false,
        }
}

/// Rules without a rank come last.
fn parse_rank(policy: &Policy) -> u32 {
    policy.annotation("rank").and_then(|rank| rank.parse().ok()).unwrap_or(u32::MAX)
}

fn covers_actions(wide: &ActionConstraint, narrow: &ActionConstraint) -> bool {
    let covers = |action: &EntityUid| includes_action(wide, action);
    match narrow {
        ActionConstraint::Any => matches!(wide, ActionConstraint::Any),
        ActionConstraint::Eq(action) => covers(action),
        ActionConstraint::In(actions) => actions.iter().all(covers),
    }
}
