//! Turns a rule into values, in view of the list's other rules for the same names.

use std::collections::HashSet;

use super::statement::{Action, NameScope, Statement};
use crate::file_intake::list::entry::{ListValue, TypeAmbiguity};
use crate::file_intake::list::hint::TypeHint;
use crate::file_intake::list::range;
use crate::formats::intake::IntakeError;
use crate::values::observable::DomainName;

/// Maximum names in all sets together.
const NAMES_MAX: usize = 2_000_000;

/// The names that the rules of one text block and allow.
#[derive(Default)]
pub(super) struct RuleIndex {
    /// Names with a rule for exactly that name.
    blocked: HashSet<String>,
    /// Names whose subdomains are blocked.
    blocked_below: HashSet<String>,
    /// Names whose exception overrides all rules below them.
    allowed_below: HashSet<String>,
    /// Names with an exception somewhere below them.
    above_exception: HashSet<String>,
}

impl RuleIndex {
    pub(super) fn add(&mut self, statement: &Statement<'_>) -> Result<(), IntakeError> {
        if statement.scope == NameScope::Unstated {
            return Ok(());
        }

        for target in &statement.targets {
            let parent = target.strip_prefix("*.");
            let Some(name) = DomainName::read(parent.unwrap_or(target)) else { continue };
            let is_exact = parent.is_none() && statement.scope == NameScope::Exact;
            match statement.action {
                Action::Block if is_exact => self.blocked.extend([name.to_string()]),
                Action::Block => self.blocked_below.extend([name.to_string()]),
                Action::Allow | Action::AllowAll => {
                    let above = list_name_and_parents(name.as_str()).skip(usize::from(parent.is_none()));
                    self.above_exception.extend(above.map(str::to_owned));
                }
                _ => {}
            }
            if statement.action == Action::AllowAll && parent.is_none() {
                self.allowed_below.insert(name.to_string());
            }
        }

        let count =
            self.blocked.len() + self.blocked_below.len() + self.allowed_below.len() + self.above_exception.len();
        if count > NAMES_MAX { Err(IntakeError::limit_error(NAMES_MAX, "names in rules")) } else { Ok(()) }
    }

    /// The values for one target of a rule. Empty if it is no name, address or URL.
    pub(super) fn parse_target(&self, statement: &Statement<'_>, target: &str) -> Vec<ListValue> {
        let mut values = match range::parse_leading_range(&[target], TypeHint::Any) {
            Some((networks, _)) => networks,
            None => match ListValue::from_word(target, TypeHint::Url) {
                Some(host) if host.is_host() => self.apply_scope_and_exceptions(statement, host),
                other => other.into_iter().filter(|it| it.is_for_detection() && it.type_name != "email-src").collect(),
            },
        };

        for value in &mut values {
            value.is_announced = true;
            if statement.action == Action::BlockSometimes {
                value.ambiguity = Some(TypeAmbiguity::ConditionalRule);
            }
        }
        values
    }

    /// A `domain` blocks the names below it, and a `hostname` does not.
    fn apply_scope_and_exceptions(&self, statement: &Statement<'_>, host: ListValue) -> Vec<ListValue> {
        let name = host.value.trim_start_matches("*.");
        let is_wildcard = name.len() < host.value.len();

        // A zone needs two records for what is one value here.
        let is_pair = self.blocked.contains(name) && self.blocked_below.contains(name);
        let is_domain = is_pair || statement.scope == NameScope::WithSubdomains && !is_wildcard;
        let value = match statement.scope {
            NameScope::Unstated => host.clone(),
            _ if is_domain => ListValue::new("domain", name.to_owned()),
            _ => ListValue::new("hostname", host.value.clone()),
        };
        if statement.action != Action::Block {
            return vec![value];
        }

        let overridden = |value| ListValue { ambiguity: Some(TypeAmbiguity::HasException), ..value };
        if list_name_and_parents(name).any(|parent| self.allowed_below.contains(parent)) {
            return vec![overridden(value)];
        }
        if !self.above_exception.contains(name) || !(is_wildcard || value.type_name == "domain") {
            return vec![value];
        }

        // Block lists have no exceptions, so only the name itself is blocked.
        let itself = (value.type_name == "domain").then(|| ListValue::new("hostname", name.to_owned()));
        itself.into_iter().chain([overridden(ListValue::new("hostname", format!("*.{name}")))]).collect()
    }
}

fn list_name_and_parents(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1))
}
