//! Analyses rule conditions: what must hold for a rule to apply, and which inputs were decisive.
//!
//! Cedar itself evaluates each part; nothing here knows what an operator means, except for `!`, `&&`, `||` and `!=`.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use cedar_policy::pst::{BinaryOp, Clause, Expr, UnaryOp, Var};
use cedar_policy::{Entities, EvalResult, Expression, Policy, Request, eval_expression};
use serde_json::Value;

/// A subexpression that must evaluate to `holds` for the rule to apply.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConditionTerm {
    pub(crate) expr: Arc<Expr>,
    pub(crate) holds: bool,
}

/// Splits a policy's condition into a conjunction of terms. Returns `None` if Cedar cannot produce a syntax tree.
pub(crate) fn split_condition(policy: &Policy) -> Option<Vec<ConditionTerm>> {
    let mut terms = Vec::new();
    for clause in extract_clauses(policy)? {
        match clause {
            Clause::When(expr) => collect_terms(&expr, true, &mut terms),
            Clause::Unless(expr) => collect_terms(&expr, false, &mut terms),
        }
    }
    Some(terms)
}

fn extract_clauses(policy: &Policy) -> Option<Vec<Clause>> {
    Some(policy.to_pst().ok()?.body().clauses().clone())
}

fn collect_terms(expr: &Arc<Expr>, holds: bool, terms: &mut Vec<ConditionTerm>) {
    match (&**expr, holds) {
        (Expr::UnaryOp { op: UnaryOp::Not, expr }, _) => collect_terms(expr, !holds, terms),
        (Expr::BinaryOp { op: BinaryOp::And, left, right }, true)
        | (Expr::BinaryOp { op: BinaryOp::Or, left, right }, false) => {
            collect_terms(left, holds, terms);
            collect_terms(right, holds, terms);
        }
        (Expr::BinaryOp { op: BinaryOp::NotEq, left, right }, _) => {
            let equal = Expr::BinaryOp { op: BinaryOp::Eq, left: left.clone(), right: right.clone() };
            terms.push(ConditionTerm { expr: Arc::new(equal), holds: !holds });
        }
        _ => terms.push(ConditionTerm { expr: expr.clone(), holds }),
    }
}

/// The attribute's name, such as `resource.tlp`, if the expression is a plain attribute access.
pub(crate) fn extract_attribute_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::GetAttr { expr, attr } => Some(format!("{}.{attr}", variable_name(expr)?)),
        _ => None,
    }
}

fn variable_name(expr: &Expr) -> Option<&'static str> {
    match expr {
        Expr::Var(Var::Principal) => Some("principal"),
        Expr::Var(Var::Resource) => Some("resource"),
        Expr::Var(Var::Context) => Some("context"),
        _ => None,
    }
}

/// A Cedar request with its entities, against which subexpressions are evaluated.
pub(crate) struct CedarRequest<'a> {
    pub(crate) request: &'a Request,
    pub(crate) entities: &'a Entities,
}

impl CedarRequest<'_> {
    /// The attributes that decided whether the policy applies, with their values; null for an absent one.
    pub(crate) fn find_decisive_attributes(&self, policy: &Policy) -> BTreeMap<String, Value> {
        let mut found = BTreeMap::new();
        for Clause::When(expr) | Clause::Unless(expr) in extract_clauses(policy).unwrap_or_default() {
            self.collect_decisive_attributes(&expr, &mut found);
        }
        found
    }

    /// `&&` is decided by its first false side, `||` by its first true one; where there is none, both sides count.
    fn collect_decisive_attributes(&self, expr: &Expr, found: &mut BTreeMap<String, Value>) {
        match expr {
            Expr::UnaryOp { op: UnaryOp::Not, expr } => self.collect_decisive_attributes(expr, found),
            Expr::BinaryOp { op: op @ (BinaryOp::And | BinaryOp::Or), left, right } => {
                let deciding_value = EvalResult::Bool(*op == BinaryOp::Or);
                match [left, right]
                    .into_iter()
                    .find(|side| self.evaluate_subexpression(side).as_ref() == Some(&deciding_value))
                {
                    Some(side) => self.collect_decisive_attributes(side, found),
                    None => [left, right].into_iter().for_each(|side| self.collect_decisive_attributes(side, found)),
                }
            }
            _ => self.collect_attributes(expr, found),
        }
    }

    /// Every attribute that an expression reads.
    fn collect_attributes(&self, expr: &Expr, found: &mut BTreeMap<String, Value>) {
        let names = expr.reduce(
            &|part| match part {
                Expr::HasAttr { expr, attrs } => Some(vec![format!("{}.{}", variable_name(expr)?, attrs.first())]),
                part => extract_attribute_name(part).map(|name| vec![name]),
            },
            &|left: Vec<String>, right| [left, right].concat(),
            Vec::new(),
        );

        for name in names {
            let value = Expression::from_str(&name).ok().and_then(|expr| self.evaluate(&expr));
            found.insert(name, value.as_ref().map_or(Value::Null, to_json));
        }
    }

    fn evaluate_subexpression(&self, expr: &Expr) -> Option<EvalResult> {
        self.evaluate(&Expression::from_str(&expr.to_string()).ok()?)
    }

    fn evaluate(&self, expr: &Expression) -> Option<EvalResult> {
        eval_expression(self.request, self.entities, expr).ok()
    }
}

/// Converts a Cedar value to the JSON form that test cases use.
fn to_json(value: &EvalResult) -> Value {
    match value {
        EvalResult::Bool(flag) => Value::from(*flag),
        EvalResult::Long(number) => Value::from(*number),
        EvalResult::String(text) => Value::from(text.as_str()),
        EvalResult::EntityUid(uid) => Value::from(uid.id().unescaped()),
        EvalResult::Set(set) => set.iter().map(to_json).collect(),
        other => Value::from(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(condition: &str) -> Policy {
        Policy::parse(None, format!("forbid (principal, action, resource) {condition};")).unwrap()
    }

    #[test]
    fn conditions_fall_into_what_must_hold_at_once() {
        let written = policy(
            r#"when { resource.tlp == "RED" && !(principal.named || context.only) } unless { resource.classified }"#,
        );
        let parts: Vec<_> =
            split_condition(&written).unwrap().iter().map(|term| (term.expr.to_string(), term.holds)).collect();
        let expected = [
            (r#"resource.tlp == "RED""#, true),
            ("principal.named", false),
            ("context.only", false),
            ("resource.classified", false),
        ];
        let compact = |text: &str| text.replace(' ', "");
        assert_eq!(
            parts.iter().map(|(text, holds)| (compact(text), *holds)).collect::<Vec<_>>(),
            expected.map(|(text, holds)| (compact(text), holds))
        );
        assert_eq!(
            split_condition(&policy("when { resource.pap != \"RED\" }")),
            split_condition(&policy("unless { resource.pap == \"RED\" }"))
        );
    }
}
