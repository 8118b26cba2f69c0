//! One YAML document of a Sigma file, and how its correlations and filters are linked to the rules that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::require::invalid_rule_error;
use crate::formats::files::part::{FilePart, PartKind, RuleError, UnmetRequirement, index_dependents};
use crate::values::labelling::escape_for_display;

/// A part of a Sigma file with the places that [`RuleSet`](crate::files::RuleSet) rewrites.
#[derive(Default)]
pub(in crate::formats::files) struct SigmaItem {
    pub(in crate::formats::files) part: FilePart,
    /// Its `id` and `name`.
    pub(in crate::formats::files) names: Vec<SigmaRuleName>,
    /// The ids and names of the rules that it refers to.
    pub(in crate::formats::files) references: Vec<SigmaRuleName>,
    /// Those of `names` that a template replaces.
    pub(super) overridden: Vec<String>,
    /// Whether the first of `names` is its `id`.
    pub(super) has_id: bool,
    pub(super) is_filter: bool,
}

/// A normalised id or name, and its range in the file.
pub(in crate::formats::files) struct SigmaRuleName {
    pub(in crate::formats::files) text: String,
    pub(in crate::formats::files) range: Range<usize>,
}

/// Maximum filters per rule. Each adds a level of brackets, which pySigma parses recursively.
const FILTERS_MAX: usize = 8;

/// Whether Python may parse a name as a UUID, which pySigma then looks up among the ids of all files.
pub(in crate::formats::files) fn resembles_uuid(name: &str) -> bool {
    let digits = name.replace("urn:", "").replace("uuid:", "").replace(['{', '}', '-'], "");
    let is_digit = |c: char| c.is_ascii_hexdigit() || c.is_numeric() || c.is_whitespace() || "+_xX".contains(c);
    digits.chars().count() == 32 && digits.chars().all(is_digit)
}

/// Resolves references. Unlike a filter, a correlation may refer only to its own file, since other hubs may lack other files.
pub(super) fn resolve_references(items: &mut [SigmaItem]) {
    let mut index = RuleIndex::new(items);

    for (position, SigmaItem { part, references, is_filter, .. }) in items.iter_mut().enumerate() {
        for reference in references.iter() {
            match index.find_target(reference, position) {
                Ok(Some(target)) => {
                    part.needs.push(target);
                    index.mark_unloadable_if_name_misresolves(part, reference);
                    if *is_filter {
                        index.count_filter_and_enforce_limit(part, reference, target);
                    }
                }
                Ok(None) if *is_filter => part.unmet_requirement = Some(UnmetRequirement::Rules),
                Ok(None) => keep_first_error(part, missing_rule_error(reference)),
                Err(error) => keep_first_error(part, error),
            }
        }
    }
}

fn keep_first_error(part: &mut FilePart, error: RuleError) {
    part.fault.get_or_insert(error);
}

fn missing_rule_error(reference: &SigmaRuleName) -> RuleError {
    let cause = format!("the rule `{}` is not among the other rules of this file", escape_for_display(&reference.text));
    RuleError::new(reference.range.start, cause, "put both in one file, with `---` between them")
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NameTarget {
    /// The position of the only rule with the name.
    Rule(usize),
    Ambiguous,
}

/// The rules of a file, by id and by name.
#[derive(Default)]
struct RuleIndex {
    targets: BTreeMap<String, NameTarget>,
    /// The positions of filters and of rules with an aggregation, to which nothing may refer.
    unusable: BTreeSet<usize>,
    ids: BTreeSet<String>,
    overridden: BTreeSet<String>,
    /// The number of filters so far, by the position of their rule.
    filters: BTreeMap<usize, usize>,
}

impl RuleIndex {
    /// Indexes the names of all rules and templates of a file.
    fn new(items: &[SigmaItem]) -> Self {
        let mut index = Self::default();
        for (position, item) in items.iter().enumerate() {
            if item.is_filter || matches!(item.part.unmet_requirement, Some(UnmetRequirement::Aggregation)) {
                index.unusable.insert(position);
            }

            index.overridden.extend(item.overridden.iter().cloned());
            match item.part.kind {
                PartKind::Content => index.add_rule(position, item),
                // A template's id or name overrides that of its rules, and shadows any other rule in a set.
                PartKind::Template => index.overridden.extend(item.names.iter().map(|name| name.text.clone())),
                PartKind::Header | PartKind::Import => {}
            }
        }
        index
    }

    fn add_rule(&mut self, position: usize, rule: &SigmaItem) {
        for name in &rule.names {
            let target = self.targets.entry(name.text.clone()).or_insert(NameTarget::Rule(position));
            if *target != NameTarget::Rule(position) {
                *target = NameTarget::Ambiguous;
            }
        }
        if rule.has_id
            && let Some(id) = rule.names.first()
        {
            self.ids.insert(id.text.clone());
        }
    }

    /// Marks `part` as unloadable if pySigma would not find the intended rule by this name.
    fn mark_unloadable_if_name_misresolves(&self, part: &mut FilePart, reference: &SigmaRuleName) {
        let SigmaRuleName { text, range } = reference;
        if resembles_uuid(text) && !self.ids.contains(text) {
            let cause = format!("pySigma treats the name `{}` as an id", escape_for_display(text));
            part.set_unloadable(RuleError::new(range.start, cause, "rename that rule"));
        }
        if self.overridden.contains(text) {
            let cause = format!("an `action: global` template overrides `{}`", escape_for_display(text));
            let hint = "remove `id` and `name` from the template";
            part.set_unloadable(RuleError::new(range.start, cause, hint));
        }
    }

    /// Counts a filter of the rule at `target`, and marks it as unloadable if that rule has too many.
    fn count_filter_and_enforce_limit(&mut self, filter: &mut FilePart, reference: &SigmaRuleName, target: usize) {
        let count = self.filters.entry(target).or_default();
        *count += 1;
        if *count > FILTERS_MAX {
            let cause = format!("`{}` has more than {FILTERS_MAX} filters", escape_for_display(&reference.text));
            filter.set_unloadable(RuleError::new(reference.range.start, cause, "combine them into fewer filters"));
        }
    }

    /// Finds the rule that the item at `position` refers to. `None` if no other rule of the file has the name.
    fn find_target(&self, reference: &SigmaRuleName, position: usize) -> Result<Option<usize>, RuleError> {
        let SigmaRuleName { text, range } = reference;
        match self.targets.get(text).copied() {
            Some(NameTarget::Rule(target)) if self.unusable.contains(&target) => {
                let cause = format!("`{}` is a filter or has `|` in its condition", escape_for_display(text));
                Err(invalid_rule_error(range.start, &cause))
            }
            Some(NameTarget::Rule(target)) if target != position => Ok(Some(target)),
            Some(NameTarget::Ambiguous) => {
                let cause = format!("two rules are called `{}`", escape_for_display(text));
                Err(RuleError::new(range.start, cause, "give each rule its own id and name"))
            }
            _ => Ok(None),
        }
    }
}

/// Marks correlations with circular references as unloadable: with them, pySigma would fail to convert the whole set.
pub(super) fn mark_circular_correlations_unloadable(items: &mut [SigmaItem]) {
    let blocked_needs = count_dependencies_blocked_by_cycles(items);
    for (item, _) in items.iter_mut().zip(blocked_needs).filter(|(_, count)| *count > 0) {
        let fault = RuleError::new(item.part.body.start, "its references lead to a cycle", "break the cycle");
        item.part.set_unloadable(fault);
    }
}

/// For each item, counts the dependencies that a topological sort never reaches: they are in a cycle or need one.
fn count_dependencies_blocked_by_cycles(items: &[SigmaItem]) -> Vec<usize> {
    let users = index_dependents(items.iter().map(|item| &item.part));
    let mut waiting: Vec<usize> = items.iter().map(|item| item.part.needs.len()).collect();
    let mut ready: Vec<usize> = (0..).zip(&waiting).filter(|(_, count)| **count == 0).map(|(at, _)| at).collect();
    while let Some(position) = ready.pop() {
        for user in users.get(position).into_iter().flatten() {
            let Some(count) = waiting.get_mut(*user) else { continue };
            *count -= 1;
            if *count == 0 {
                ready.push(*user);
            }
        }
    }

    waiting
}
