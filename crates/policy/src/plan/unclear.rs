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
    /// The rule.
    pub rule: Arc<Rule>,
    /// Indices of the units, ascending.
    pub units: Vec<u32>,
}

impl ReleasePlan {
    /// The units that a review could release, listed under each rule that holds them. Excludes units that some hub already gets,
    /// and units that other rules deny to every hub.
    pub fn unclear(&self) -> Vec<UnitsAwaitingReview> {
        let mut is_settled = vec![false; self.units.len()];
        let mut settle =
            |unit: u32| is_settled.get_mut(unit as usize).is_some_and(|done| !std::mem::replace(done, true));
        for unit in self.hubs.iter().flat_map(|hub| hub.released.iter()) {
            settle(*unit);
        }
        let mut unclear: BTreeMap<(u32, &str), UnitsAwaitingReview> = BTreeMap::new();
        for held in self.hubs.iter().flat_map(|hub| hub.held.iter()) {
            // An unreadable label is treated as TLP:RED only pending review, so the TLP:RED rule is not a final denial here.
            let is_unread = self.units.get(held.unit as usize).is_some_and(|unit| unit.marking.held.is_some());
            let rules = held.rules.iter().filter(|rule| !(is_unread && rule.id == RED));
            if !rules.clone().all(|rule| asks(rule)) || !settle(held.unit) {
                continue;
            }
            for rule in rules {
                let empty = || UnitsAwaitingReview { rule: rule.clone(), units: Vec::new() };
                unclear.entry((rule.rank, &rule.id)).or_insert_with(empty).units.push(held.unit);
            }
        }
        let mut unclear: Vec<UnitsAwaitingReview> = unclear.into_values().collect();
        unclear.iter_mut().for_each(|one| one.units.sort_unstable());
        unclear
    }
}

/// Whether a rule holds content for review instead of denying it outright.
fn asks(rule: &Rule) -> bool {
    rule.id == UNLABELLED || (rule.review && rule.id != EVALUATION_FAILED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Engine;

    #[test]
    fn the_baseline_has_the_rule_for_what_nobody_labelled() {
        let engine = Engine::baseline().unwrap();
        assert!(engine.rule(UNLABELLED).is_some_and(|rule| asks(rule)));
        assert!(engine.rule(RED).is_some_and(|rule| !asks(rule)));
    }
}
