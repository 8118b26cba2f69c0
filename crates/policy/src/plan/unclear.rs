//! Finds units that are withheld from all hubs only because a label or an identifier's role is missing or unclear.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ReleasePlan;
use crate::decision::{EVALUATION_FAILED, Rule};

const UNLABELLED: &str = "unlabelled-not-addressed";
const RED: &str = "red-not-named";

/// Units that a rule holds for review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitsAwaitingReview {
    pub rule: Arc<Rule>,
    /// Indices of the units, ascending.
    pub units: Vec<u32>,
}

impl ReleasePlan {
    /// The units that a review could release, listed under each rule that holds them. Excludes units that some hub already gets,
    /// and units that other rules deny to every hub.
    pub fn unclear(&self) -> Vec<UnitsAwaitingReview> {
        let mut by_rule: BTreeMap<(u32, &str), UnitsAwaitingReview> = BTreeMap::new();
        for (unit, rule) in self.list_reviewable_holds() {
            let new_group = || UnitsAwaitingReview { rule: rule.clone(), units: Vec::new() };
            by_rule.entry((rule.rank, &rule.id)).or_insert_with(new_group).units.push(unit);
        }

        for group in by_rule.values_mut() {
            group.units.sort_unstable();
        }
        by_rule.into_values().collect()
    }

    /// Pairs each unit that a review could release with each rule that holds it.
    fn list_reviewable_holds(&self) -> Vec<(u32, &Arc<Rule>)> {
        // Each unit is listed for one hub at most, and not at all if any hub receives it.
        let mut skip = self.build_released_unit_mask();

        let mut holds = Vec::new();
        for held in self.hubs.iter().flat_map(|hub| hub.held.iter()) {
            let Some(unit) = self.units.get(held.unit as usize) else { continue };
            let Some(is_skipped) = skip.get_mut(held.unit as usize) else { continue };

            // An unreadable label is treated as TLP:RED only pending review, so the TLP:RED rule is not a final denial here.
            let is_pending_review = unit.marking.held.is_some();
            let rules = held.rules.iter().filter(|rule| !(is_pending_review && rule.id == RED));
            if !*is_skipped && rules.clone().all(|rule| holds_for_review(rule)) {
                *is_skipped = true;
                holds.extend(rules.map(|rule| (held.unit, rule)));
            }
        }
        holds
    }

    /// Returns, for each unit, whether any hub receives it.
    fn build_released_unit_mask(&self) -> Vec<bool> {
        let mut flags = vec![false; self.units.len()];
        for unit in self.hubs.iter().flat_map(|hub| hub.released.iter()) {
            if let Some(is_released) = flags.get_mut(*unit as usize) {
                *is_released = true;
            }
        }
        flags
    }
}

/// Whether a rule holds content for review instead of denying it outright.
fn holds_for_review(rule: &Rule) -> bool {
    rule.id == UNLABELLED || (rule.review && rule.id != EVALUATION_FAILED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Engine;

    #[test]
    fn the_baseline_has_the_rule_for_what_nobody_labelled() {
        let engine = Engine::baseline().unwrap();
        assert!(engine.rule(UNLABELLED).is_some_and(|rule| holds_for_review(rule)));
        assert!(engine.rule(RED).is_some_and(|rule| !holds_for_review(rule)));
    }
}
