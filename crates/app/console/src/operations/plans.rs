//! Filters the console's pending plans by what a person may see.

use std::sync::Arc;

use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::Withdrawals;
use cresset_protocol::object::view::VerifiedView;

use super::documents::{PendingDocumentReader, UnpublishedObject, find_user_name};
use super::pending::{PendingPlan, PendingPlans, PlanOrigin};
use super::queue_types::{PendingKind, PendingSummary};

#[derive(Clone)]
pub(super) struct PendingPlanReader {
    pub(super) documents: PendingDocumentReader,
    pub(super) pending: Arc<PendingPlans>,
    pub(super) withdrawals: Arc<Withdrawals>,
}

impl PendingPlanReader {
    /// Returns the pending plans, after dropping those that have expired or contain an object that has since been withdrawn.
    pub(super) fn prune_and_list_pending_plans(&self) -> Result<Vec<Arc<PendingPlan>>, ServiceError> {
        let now = self.documents.publisher.log().now();
        for plan in self.pending.list() {
            let mut is_stale = plan.expires_at() <= now;
            for object in &plan.plan.objects {
                is_stale |= self
                    .withdrawals
                    .find_record(&object.table.object)?
                    .is_some_and(|withdrawal| withdrawal.at >= plan.plan.made);
            }
            if is_stale {
                self.pending.remove(plan.id);
            }
        }
        Ok(self.pending.list())
    }

    pub(super) fn find_visible(&self, reader: &Reader<'_>, id: u64) -> Result<Option<Arc<PendingPlan>>, ServiceError> {
        let Some(plan) = self.prune_and_list_pending_plans()?.into_iter().find(|plan| plan.id == id) else {
            return Ok(None);
        };
        Ok(self.summarise_plan(reader, &plan)?.map(|_| plan))
    }

    /// Builds the row for a plan (a prepared publication of one or more objects) in the operator's list of pending
    /// decisions. Returns `None` if the plan is empty, or unless `reader` may see every object in full.
    pub(super) fn summarise_plan(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
    ) -> Result<Option<PendingSummary>, ServiceError> {
        // One hidden object hides the whole plan.
        let mut summaries = Vec::new();
        for object in &plan.objects {
            // The object is not stored yet, so the access check takes its content from the plan.
            let unpublished = self.build_unpublished_object(plan, &object.view);
            match self.documents.summarise_object(reader, &unpublished, || Some(object.view.clone()))? {
                Some(summary) => summaries.push(summary),
                None => return Ok(None),
            }
        }

        // The plan goes by the title of its first object, and by the strictest TLP of all.
        let Some(first) = summaries.first() else { return Ok(None) };
        let tlp = summaries.iter().map(|summary| summary.tlp).max().unwrap_or(first.tlp);
        let reason = self.describe_approval_state(plan)?;

        Ok(Some(PendingSummary {
            kind: PendingKind::Plan,
            id: plan.id,
            object: plan.objects.first().map(|object| object.view.share().uuid),
            title: first.title.clone(),
            tlp,
            source: find_user_name(&self.documents.accounts, plan.maker),
            reason: reason.to_owned(),
            since: plan.plan.made,
            due: Some(plan.expires_at()),
        }))
    }

    /// Says what a plan is waiting for.
    fn describe_approval_state(&self, plan: &PendingPlan) -> Result<&'static str, ServiceError> {
        let needs_second_person = plan.plan.objects.iter().any(|object| object.table.needs_second_person());
        let approvals = self.documents.publisher.load_approvals(&plan.plan.digest())?;
        Ok(if !needs_second_person {
            "not released yet"
        } else if approvals.is_empty() {
            "needs the approval of a second person"
        } else {
            "approved, and not released yet"
        })
    }

    pub(super) fn build_unpublished_object(&self, plan: &PendingPlan, view: &VerifiedView) -> UnpublishedObject {
        let author = match plan.input.origin {
            PlanOrigin::Upload(user) => Some(user),
            PlanOrigin::Review(_) | PlanOrigin::Contribution(_) => None,
        };
        let object = (view.share().uuid, view.share().version);
        self.documents.build_unpublished_object((PendingKind::Plan, plan.id), object, plan.plan.made, author)
    }
}
