//! Saved plans, which are executed exactly as planned or not at all.

use std::collections::BTreeSet;

use cresset_crypto::random_bytes;
use cresset_policy::Overrides;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::{PlanFile, PlannedObject, StalePlanError};

use super::{PlannedPublish, PublishError, Publisher, plan, related};
use crate::inputs::DerivationInputs;
use crate::order::PublishParameters;

/// A plan with its publisher and approvers.
#[derive(Clone, Debug)]
pub struct ApprovedPlan {
    /// The plan.
    pub file: PlanFile,
    /// The Unix user who publishes, if known.
    pub publisher: Option<u32>,
    /// Who approved it.
    pub approvers: BTreeSet<Approver>,
}

pub(crate) fn write_down(
    service: &Publisher,
    plans: &[PlannedPublish],
    order: &PublishParameters,
) -> Result<PlanFile, PublishError> {
    let roster = service.membership.snapshot().roster.clone();
    if plans.iter().any(|planned| planned.roster != roster.digest()) {
        return Err(PublishError::RosterChanged);
    }
    let object = |planned: &PlannedPublish| {
        let mut object = PlannedObject::new(&planned.plan, &planned.parsed.object.native_digest, random_bytes()?);
        object.overrides = planned.overrides.map(|overrides| Overrides { user: None, ..overrides });
        Ok(object)
    };
    let objects = plans.iter().map(object).collect::<Result<_, PublishError>>()?;
    let mut file = PlanFile::new(service.me, service.log.now(), (roster.version(), roster.digest()), objects);
    file.media_type.clone_from(&order.media_type);
    // Named inputs are the same for all objects. Inherited ones are looked up again.
    let named = plans.first().and_then(|planned| planned.derivation.sources()).filter(|_| order.derived_from.is_some());
    file.derived_from = named.map(|sources| sources.iter().map(|source| (source.uuid, source.version)).collect());
    Ok(file)
}

/// Plans a document again, and fails if the result differs. Approvals are valid only under the roster that the
/// approvers saw.
pub fn plan_again(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    replan(service, native, approved, false)
}

/// Like [`plan_again`], at the end of a hold window. A STIX document without approvals may inherit changed markings.
pub(super) fn plan_held(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    let is_related = related::applies_to(service.format(approved.file.media_type.as_deref()));
    replan(service, native, approved, is_related && approved.approvers.is_empty())
}

fn replan(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
    markings_may_change: bool,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    let ApprovedPlan { file, publisher, approvers } = approved;
    let first = file.objects.first().ok_or(StalePlanError::Document)?;
    let mut order = PublishParameters::of(&first.table, first.overrides);
    order.amendments =
        file.objects.iter().flat_map(|it| PublishParameters::amendments_of(&it.table, it.overrides)).collect();
    order.media_type.clone_from(&file.media_type);
    order.derived_from = DerivationInputs::of_plan(file).map(Box::new);
    let mut plans = plan(service, native, &order)?;
    if plans.len() != file.objects.len() {
        return Err(StalePlanError::Document.into());
    }
    for (then, now) in file.objects.iter().zip(&mut plans) {
        now.derivation.check()?;
        if !(markings_may_change && now.roster == file.roster && now.plan.audit.bundles == then.table.bundles) {
            then.compare(&now.plan, &now.parsed.object.native_digest)?;
        }
        let is_approved = !approvers.is_empty();
        if now.roster != file.roster && (is_approved || now.plan.audit.needs_second_person()) {
            return Err(StalePlanError::Roster.into());
        }
        now.overrides.iter_mut().for_each(|overrides| overrides.user = *publisher);
        now.plan.audit.approval =
            publisher.filter(|_| is_approved).map(|publisher| then.approval(file.roster, publisher, approvers));
    }
    Ok((plans, order))
}
