//! A plan as a matrix of units and hubs, with a numbered list of the rules that decided.

use std::ops::Range;

use cresset_gateway::GatewayContext;
use cresset_ui::text::look_up_country_name;

use crate::objects::units::{self, UnitRow};
use crate::operations::{HubPlan, PlannedObject, UnitGroupDecision};

/// One page of a plan, as a table of units and hubs.
pub(super) struct PlanMatrix {
    /// The objects that have units on this page.
    pub(super) sections: Vec<PlanMatrixSection>,
    /// The deciding rules of the whole plan, so that their footnote numbers are the same on every page.
    pub(super) reasons: Vec<PlanMatrixReason>,
    /// Names of the hubs that receive at least one unit anywhere in the plan.
    pub(super) recipients: Vec<String>,
}

pub(super) struct PlanMatrixSection {
    pub(super) title: String,
    pub(super) units: usize,
    pub(super) columns: Vec<PlanMatrixColumn>,
    pub(super) rows: Vec<(UnitRow, Vec<PlanMatrixCell>)>,
}

pub(super) struct PlanMatrixColumn {
    pub(super) country: String,
    pub(super) domain: String,
    pub(super) released: usize,
}

pub(super) struct PlanMatrixCell {
    pub(super) is_released: bool,
    /// One-based index into [`PlanMatrix::reasons`].
    pub(super) reason: usize,
    pub(super) class: &'static str,
}

#[derive(PartialEq, Eq)]
pub(super) struct PlanMatrixReason {
    pub(super) is_released: bool,
    pub(super) words: String,
    /// The rule's id and its clause of the consortium agreement.
    pub(super) source: String,
    pub(super) changes: String,
}

impl PlanMatrix {
    /// Builds one page of a plan's table. `range` indexes the concatenated units of all objects.
    pub(super) fn new(context: &GatewayContext, objects: &[PlannedObject], range: Range<usize>) -> Self {
        let mut matrix = Self { sections: Vec::new(), reasons: Vec::new(), recipients: Vec::new() };

        // Reasons and recipients come from the whole plan, so that they are the same on every page.
        for hub in objects.iter().flat_map(|object| &object.hubs) {
            matrix.add_reasons_and_recipient(hub);
        }
        matrix.recipients.sort();
        matrix.recipients.dedup();

        // Each object that has units within `range` gets a section.
        let mut offset = 0;
        for object in objects {
            let unit_count = object.view.view().units().len();
            let part = range.start.saturating_sub(offset)..range.end.saturating_sub(offset).min(unit_count);
            if !part.is_empty() {
                matrix.sections.push(matrix.build_section(context, object, part));
            }
            offset += unit_count;
        }
        matrix
    }

    /// Adds the new reasons among a hub's decisions, and lists the hub as a recipient if it gets anything.
    fn add_reasons_and_recipient(&mut self, hub: &HubPlan) {
        for reason in hub.outcomes.iter().map(PlanMatrixReason::from_decision) {
            if !self.reasons.contains(&reason) {
                self.reasons.push(reason);
            }
        }
        if count_released_units(hub) > 0 {
            self.recipients.push(look_up_country_name(&hub.country));
        }
    }

    fn build_section(&self, context: &GatewayContext, object: &PlannedObject, part: Range<usize>) -> PlanMatrixSection {
        let column = |hub: &HubPlan| PlanMatrixColumn {
            country: hub.country.clone(),
            domain: hub.domain.clone(),
            released: count_released_units(hub),
        };
        let row = |unit: UnitRow| {
            let cells = object.hubs.iter().map(|hub| self.build_cell(hub, unit.position)).collect();
            (unit, cells)
        };
        PlanMatrixSection {
            title: units::format_heading(context, &object.view),
            units: object.view.view().units().len(),
            columns: object.hubs.iter().map(column).collect(),
            rows: units::build_rows_in_range(context, &object.view, part).into_iter().map(row).collect(),
        }
    }

    fn build_cell(&self, hub: &HubPlan, position: usize) -> PlanMatrixCell {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let outcome = hub.outcomes.iter().find(|outcome| outcome.units.binary_search(&position).is_ok());
        let reason = outcome.map(PlanMatrixReason::from_decision);
        let number = self.reasons.iter().position(|known| Some(known) == reason.as_ref());
        PlanMatrixCell {
            is_released: reason.as_ref().is_some_and(|reason| reason.is_released),
            reason: number.map_or(0, |number| number + 1),
            class: reason.map_or("idle", |reason| reason.css_class()),
        }
    }
}

fn count_released_units(hub: &HubPlan) -> usize {
    hub.outcomes.iter().filter(|outcome| outcome.is_released).map(|outcome| outcome.units.len()).sum()
}

impl PlanMatrixReason {
    fn from_decision(outcome: &UnitGroupDecision) -> Self {
        let words = outcome.describe_rule();
        Self {
            is_released: outcome.is_released,
            words,
            source: outcome.cite_rule(),
            changes: outcome.changes.join(", "),
        }
    }

    pub(super) fn css_class(&self) -> &'static str {
        match (self.is_released, self.changes.is_empty()) {
            (true, true) => "ok",
            (true, false) => "warn",
            (false, _) => "idle",
        }
    }
}
