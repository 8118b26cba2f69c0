//! Filters the console's pending plans by what a person may see.

use std::sync::Arc;

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::Withdrawals;
use cresset_protocol::object::view::VerifiedView;

use super::documents::{PendingDocumentReader, UnpublishedObject, user_name};
use super::pending::{PendingPlan, PendingPlans, PlanOrigin};
use super::waiting::{PendingKind, PendingSummary};

#[derive(Clone)]
pub(super) struct PendingPlanReader {
    pub(super) documents: PendingDocumentReader,
    pub(super) pending: Arc<PendingPlans>,
    pub(super) withdrawals: Arc<Withdrawals>,
}

impl PendingPlanReader {
    /// Returns the pending plans, after dropping those that have expired or contain an object that has since been withdrawn.
    pub(super) fn current(&self) -> Result<Vec<Arc<PendingPlan>>, ServiceError> {
        let now = self.documents.publisher.log.now();
        for plan in self.pending.all() {
            let mut is_over = plan.expires() <= now;
            for object in &plan.plan.objects {
                is_over |= self.withdrawals.recall(&object.table.object)?.is_some_and(|it| it.at >= plan.plan.made);
            }
            if is_over {
                self.pending.remove(plan.id);
            }
        }
        Ok(self.pending.all())
    }

    pub(super) fn find(&self, reader: &Reader<'_>, id: u64) -> Result<Option<Arc<PendingPlan>>, ServiceError> {
        let Some(plan) = self.current()?.into_iter().find(|plan| plan.id == id) else { return Ok(None) };
        Ok(self.summary(reader, &plan)?.map(|_| plan))
    }

    /// Summarises a plan; `None` unless the reader may see every object in full.
    pub(super) fn summary(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        let mut lines = Vec::new();
        for (view, ..) in &plan.objects {
            let load = || Some(view.clone());
            let Some(line) = self.documents.line(reader, &self.object(plan, view), load)? else { return Ok(None) };
            lines.push(line);
        }
        let (Some(first), Some(tlp)) = (lines.first(), lines.iter().map(|line| line.tlp).max()) else {
            return Ok(None);
        };
        let needs_second = plan.plan.objects.iter().any(|object| object.table.needs_second_person());
        let reason = match (needs_second, self.documents.publisher.approvals(&plan.plan.digest())?.is_empty()) {
            (true, true) => "needs the approval of a second person",
            (true, false) => "approved, and not released yet",
            (false, _) => "not released yet",
        };
        Ok(Some(PendingSummary {
            kind: PendingKind::Plan,
            id: plan.id,
            title: first.title.clone(),
            tlp,
            source: user_name(&self.documents.accounts, plan.maker),
            reason: reason.to_owned(),
            since: plan.plan.made,
            due: Some(plan.expires()),
        }))
    }

    pub(super) fn object(&self, plan: &PendingPlan, view: &VerifiedView) -> UnpublishedObject {
        let author = match plan.input.origin {
            PlanOrigin::Upload(user) => Some(user),
            PlanOrigin::Review(_) | PlanOrigin::Contribution(_) => None,
        };
        let object = (view.share().uuid, view.share().version);
        self.documents.object((PendingKind::Plan, plan.id), object, plan.plan.made, author)
    }
}
