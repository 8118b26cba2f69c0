//! Finds rules that forbid only one of `serve` and `export`. A read asks for one of the two, so the other stays open.

use cedar_policy::pst::{BinaryOp, Expr, Literal};
use cedar_policy::{ActionConstraint, Effect, Policy, PrincipalConstraint};

use super::dead::{COMPARED_MAX, ParsedPolicy};
use super::{Severity, UnlocatedFinding};
use crate::condition::{ConditionTerm, extract_attribute_name, split_condition};

const SERVE: &str = "serve";
const EXPORT: &str = "export";

const SERVE_ONLY: &str = "this rule forbids `serve` but not `export`: it does not apply to constituents and systems, \
    nor to block lists, TAXII, feeds and CSV files";
const SERVE_HINT: &str = r#"write action in [Action::"serve", Action::"export"]"#;
const EXPORT_ONLY: &str = "this rule forbids `export` but not `serve`: people of your own organisation still read \
    the data, in the console and the MISP API";
const EXPORT_HINT: &str =
    r#"write action in [Action::"serve", Action::"export"], or name the outputs that you mean with context.surface"#;

/// Warns of rules that close only one of the two ways in which data is read. `serve` covers people of the hub's own
/// organisation, and `export` covers other organisations, systems and feeds. An author who forbids just one may
/// wrongly believe that the data is now hidden. Returns a warning for each such rule, unless its condition shows
/// that this is intended.
pub(super) fn find_one_sided_rules(policies: &[ParsedPolicy<'_>]) -> Vec<UnlocatedFinding> {
    let rules: Vec<ForbidRule<'_>> = policies.iter().filter_map(ForbidRule::from_policy).collect();
    rules.iter().filter_map(|rule| build_warning_if_one_sided(rule, &rules)).collect()
}

/// Returns a warning if `rule` leaves one way of reading open, and none of `rules` closes it.
fn build_warning_if_one_sided<'a>(rule: &ForbidRule<'a>, rules: &[ForbidRule<'a>]) -> Option<UnlocatedFinding> {
    let gap = rule.find_action_gap()?;

    // Another rule may forbid the missing action in the same cases. The limit bounds this quadratic search.
    if rules.iter().take(COMPARED_MAX).any(|other| other.forbids(gap.missing) && other.applies_whenever(rule)) {
        return None;
    }

    // Point the warning at the place where the rule names its one action.
    Some(UnlocatedFinding {
        severity: Severity::Warning,
        message: gap.message.to_owned(),
        hint: gap.hint.to_owned(),
        range: rule.parsed.statement.locate_literal_or_keyword(gap.named),
    })
}

/// The action that a rule names, the one that it misses, and what to tell its author.
struct ActionGap {
    named: &'static str,
    missing: &'static str,
    message: &'static str,
    hint: &'static str,
}

struct ForbidRule<'a> {
    parsed: &'a ParsedPolicy<'a>,
    terms: Vec<ConditionTerm>,
}

impl<'a> ForbidRule<'a> {
    fn from_policy(parsed: &'a ParsedPolicy<'a>) -> Option<Self> {
        if parsed.policy.effect() != Effect::Forbid {
            return None;
        }
        Some(Self { parsed, terms: split_condition(&parsed.policy)? })
    }

    const fn policy(&self) -> &Policy {
        &self.parsed.policy
    }

    fn forbids(&self, action: &str) -> bool {
        match self.policy().action_constraint() {
            ActionConstraint::Any => true,
            ActionConstraint::Eq(named) => named.id().unescaped() == action,
            ActionConstraint::In(all) => all.iter().any(|named| named.id().unescaped() == action),
        }
    }

    /// Finds the way of reading that the rule leaves open, if it forbids only the other.
    fn find_action_gap(&self) -> Option<ActionGap> {
        match (self.forbids(SERVE), self.forbids(EXPORT)) {
            (true, false) => Some(ActionGap { named: SERVE, missing: EXPORT, message: SERVE_ONLY, hint: SERVE_HINT }),

            // A rule that is explicitly about export channels, or about accounts other than people, is fine.
            (false, true) if !self.condition_excludes_serve() => {
                Some(ActionGap { named: EXPORT, missing: SERVE, message: EXPORT_ONLY, hint: EXPORT_HINT })
            }
            _ => None,
        }
    }

    /// Whether it applies whenever `other` does, apart from the action.
    fn applies_whenever(&self, other: &Self) -> bool {
        let principals = self.policy().principal_constraint();
        (principals == PrincipalConstraint::Any || principals == other.policy().principal_constraint())
            && self.policy().resource_constraint() == other.policy().resource_constraint()
            && self.terms.iter().all(|term| other.terms.contains(term))
    }

    /// Whether its condition could not apply to `serve` anyway.
    fn condition_excludes_serve(&self) -> bool {
        self.terms.iter().any(|term| reads_context_surface(&term.expr) || excludes_person_accounts(term))
    }
}

fn reads_context_surface(expr: &Expr) -> bool {
    expr.reduce(
        &|part| extract_attribute_name(part).map(|name| name == "context.surface"),
        &|left, right| left || right,
        false,
    )
}

/// Whether a term rules out accounts of the kind `person`, the only ones for which `serve` is asked.
fn excludes_person_accounts(term: &ConditionTerm) -> bool {
    let Expr::BinaryOp { op: BinaryOp::Eq, left, right } = &*term.expr else { return false };
    let Expr::Literal(Literal::String(kind)) = &**right else { return false };

    extract_attribute_name(left).as_deref() == Some("principal.kind") && term.holds != (kind.as_str() == "person")
}
