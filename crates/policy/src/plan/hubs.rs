//! Derives each hub's released and withheld units from a decision table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::HubId;

use super::{CONTAINER_HELD, HeldUnit, HubPlan};
use crate::decision::{Outcome, Rule};
use crate::engine::Engine;
use crate::release::ReleaseAudit;

impl ReleaseAudit {
    /// One row per recipient, sorted by hub id. `engine` supplies the rules' descriptions, and `domain` the hubs' names.
    pub fn hub_plans(&self, engine: &Engine, domain: &dyn Fn(&HubId) -> String) -> Vec<HubPlan> {
        // Hubs with the same decisions share their lists, which can be long.
        let mut lists_by_decisions = BTreeMap::new();
        let mut plans = Vec::with_capacity(self.recipients.len());
        for (index, recipient) in self.recipients.iter().enumerate() {
            let decisions: Vec<_> = (0..self.classes.len() as u32).map(|class| self.answer(class, index)).collect();
            let (released, held) =
                lists_by_decisions.entry(decisions).or_insert_with(|| self.partition_units(engine, index)).clone();

            let hub = recipient.hub;
            plans.push(HubPlan { hub, country: recipient.country, domain: domain(&hub), released, held, view: None });
        }
        plans
    }

    /// A recipient's released and withheld units. Depends only on its decisions, so the result can be shared.
    fn partition_units(&self, engine: &Engine, recipient: usize) -> (Arc<[u32]>, Arc<[HeldUnit]>) {
        let classes: BTreeSet<u32> = self.released_classes(recipient);
        let mut released = Vec::new();
        let mut held = Vec::new();
        let mut reasons = BTreeMap::new();
        for (unit, class) in (0u32..).zip(self.unit_classes()) {
            if classes.contains(&class) {
                released.push(unit);
            } else {
                let rules = reasons
                    .entry(class)
                    .or_insert_with(|| self.find_withholding_rules(engine, class, recipient))
                    .clone();
                held.push(HeldUnit { unit, rules });
            }
        }
        (released.into(), held.into())
    }

    /// The rules that withheld a marking class. A permitted class is withheld only if the object's top-level unit is.
    fn find_withholding_rules(&self, engine: &Engine, class: u32, recipient: usize) -> Arc<[Arc<Rule>]> {
        match self.answer(class, recipient) {
            Some(answer) if answer.outcome == Outcome::Forbid => {
                answer.rules.iter().filter_map(|id| engine.rule(id).cloned()).collect()
            }
            _ => engine.rule(CONTAINER_HELD).cloned().into_iter().collect(),
        }
    }
}
