//! Four-eyes approval of releases that have the `second-person` obligation.
//!
//! Approvers approve a digest over all decision inputs except the time. An auditor can recompute it from the record, so an approval
//! cannot be reused for another release.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::ids::{PlanDigest, RosterDigest, UnixSeconds};
use cresset_protocol::{codec, domain};
use thiserror::Error;

use crate::decision::{Obligation, Rule};
use crate::engine::Engine;
use crate::input::DecisionContext;
use crate::release::{RecordedDecision, ReleaseAudit};

pub use crate::release::{Approval, Approver};

impl ReleaseAudit {
    /// The time-independent digest of these decisions, bound to a roster and a document.
    pub fn plan_digest(&self, roster: &RosterDigest, content: &[u8; 32]) -> PlanDigest {
        PlanDigest(domain::PLAN.digest(&[
            roster.as_bytes(),
            content,
            &codec::encode(&self.without_time_and_approval()),
        ]))
    }

    /// A copy of the table without the time and the approval.
    pub(crate) fn without_time_and_approval(&self) -> Self {
        let situation = DecisionContext { now: UnixSeconds(0), ..self.situation.clone() };
        Self { situation, approval: None, ..self.clone() }
    }

    /// Whether any released unit requires a second person's approval.
    pub fn needs_second_person(&self) -> bool {
        self.iter_decisions_needing_approval().next().is_some()
    }

    /// The rules that require a second person's approval.
    pub fn second_person_rules(&self, engine: &Engine) -> Vec<Arc<Rule>> {
        let rule_ids: BTreeSet<&String> =
            self.iter_decisions_needing_approval().flat_map(|answer| &answer.rules).collect();
        let requires_approval = |id: &&String| engine.obligation(id) == Some(Obligation::SecondPerson);
        rule_ids.into_iter().filter(requires_approval).filter_map(|id| engine.rule(id).cloned()).collect()
    }

    fn iter_decisions_needing_approval(&self) -> impl Iterator<Item = &RecordedDecision> {
        let released = move |recipient| {
            self.released_classes(recipient).into_iter().filter_map(move |class| self.answer(class, recipient))
        };
        let answers = (0..self.recipients.len()).flat_map(released);
        answers.filter(|answer| answer.obligations.contains(&Obligation::SecondPerson))
    }

    /// Checks that a second person approved this exact plan, if a rule requires it.
    ///
    /// # Errors
    /// The approval is missing, malformed, for a different plan, or only by the publisher.
    pub fn check_approval(&self) -> Result<(), ApprovalError> {
        let Some(approval) = &self.approval else {
            return if self.needs_second_person() { Err(ApprovalError::Missing) } else { Ok(()) };
        };

        if self.plan_digest(&approval.roster, &approval.content) != approval.plan {
            return Err(ApprovalError::OtherPlan);
        }
        if !approval.approvers.is_sorted_by(|a, b| a.user < b.user) {
            return Err(ApprovalError::Order);
        }

        if self.needs_second_person() && !approval.has_second_person() {
            Err(ApprovalError::SamePerson)
        } else {
            Ok(())
        }
    }
}

/// A missing or invalid approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ApprovalError {
    #[error("policy requires a second person, and nobody has approved it")]
    Missing,
    #[error("policy requires a second person, and only the publisher has approved it")]
    SamePerson,
    /// The approval is for a different release plan.
    #[error("the approval is for a different plan")]
    OtherPlan,
    /// The list of approvers is not canonical.
    #[error("approvers must be unique and sorted")]
    Order,
}

#[cfg(test)]
mod tests;
