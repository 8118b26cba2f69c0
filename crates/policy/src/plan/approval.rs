//! Four eyes: a release that its rules want a second person for, and the words that stand in its record.
//!
//! People approve a digest over everything that decides who gets what, the clock excepted. The record holds all that the digest is
//! made of, so an auditor computes it again: an approval cannot be moved to another release.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::domain;
use cresset_protocol::ids::{PlanDigest, RosterDigest, UnixSeconds};
use thiserror::Error;

use crate::decision::Rule;
use crate::engine::Engine;
use crate::input::Situation;
use crate::obligation::Obligation;
use crate::release::{Answer, ReleaseAudit};
pub use crate::release::{Approval, Approver};

impl ReleaseAudit {
    /// Digest of what is decided here for a document under a roster, whatever the clock says.
    pub fn plan_digest(&self, roster: &RosterDigest, content: &[u8; 32]) -> PlanDigest {
        PlanDigest(domain::PLAN.digest(&[roster.as_bytes(), content, &codec::encode(&self.timeless())]))
    }

    /// The table without what changes by itself: the clock, and who has approved since.
    pub(crate) fn timeless(&self) -> Self {
        let situation = Situation { now: UnixSeconds(0), ..self.situation.clone() };
        Self { situation, approval: None, ..self.clone() }
    }

    /// Whether a rule wants a second person for anything that is released.
    pub fn needs_second_person(&self) -> bool {
        self.released_with_second_person().next().is_some()
    }

    /// The rules that do.
    pub fn second_person_rules(&self, engine: &Engine) -> Vec<Arc<Rule>> {
        let named: BTreeSet<&String> = self.released_with_second_person().flat_map(|answer| &answer.rules).collect();
        let wants = |id: &&String| engine.obligation(id) == Some(Obligation::SecondPerson);
        named.into_iter().filter(wants).filter_map(|id| engine.rule(id).cloned()).collect()
    }

    fn released_with_second_person(&self) -> impl Iterator<Item = &Answer> {
        let released = move |at| self.released_classes(at).into_iter().filter_map(move |class| self.answer(class, at));
        let answers = (0..self.recipients.len()).flat_map(released);
        answers.filter(|answer| answer.obligations.contains(&Obligation::SecondPerson))
    }

    /// Whether a second person approved exactly this, where a rule wants one.
    ///
    /// # Errors
    /// What is missing or does not fit.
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
        let has_second = approval.approvers.iter().any(|approver| approver.user != approval.publisher);
        if self.needs_second_person() && !has_second { Err(ApprovalError::SamePerson) } else { Ok(()) }
    }
}

/// Why a release lacks its second person.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ApprovalError {
    /// Nobody approved.
    #[error("its rules want a second person, and nobody has approved it")]
    Missing,
    /// Only whoever publishes did.
    #[error("its rules want a second person, and only the one who publishes it has approved it")]
    SamePerson,
    /// Something else was approved.
    #[error("what was approved is another plan")]
    OtherPlan,
    /// Not the one way to write it.
    #[error("approvers do not strictly ascend")]
    Order,
}

#[cfg(test)]
mod tests;
