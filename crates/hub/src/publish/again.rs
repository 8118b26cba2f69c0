//! Plans that were made before: written down, and executed exactly as they stand or not at all.

use std::collections::BTreeSet;

use cresset_crypto::random_bytes;
use cresset_policy::Overrides;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::{Changed, PlanFile, PlannedObject};

use super::{Planned, PublishError, Publisher, plan};
use crate::order::PublishOrder;

/// A plan with the people behind it.
#[derive(Clone, Debug)]
pub struct ApprovedPlan {
    /// The plan.
    pub file: PlanFile,
    /// Unix user who publishes, if the kernel tells.
    pub publisher: Option<u32>,
    /// Who approved it.
    pub approvers: BTreeSet<Approver>,
}

/// Writes down what was planned just now.
pub(crate) fn write_down(
    service: &Publisher,
    plans: &[Planned],
    order: &PublishOrder,
) -> Result<PlanFile, PublishError> {
    let roster = service.membership.snapshot().roster.clone();
    if plans.iter().any(|planned| planned.roster != roster.digest()) {
        return Err(PublishError::RosterChanged);
    }
    let object = |planned: &Planned| {
        let mut object = PlannedObject::new(&planned.plan, &planned.parsed.object.native_digest, random_bytes()?);
        object.overrides = planned.overrides.map(|overrides| Overrides { user: None, ..overrides });
        Ok(object)
    };
    let objects = plans.iter().map(object).collect::<Result<_, PublishError>>()?;
    let mut file = PlanFile::new(service.me, service.log.now(), (roster.version(), roster.digest()), objects);
    file.media_type.clone_from(&order.media_type);
    Ok(file)
}

/// Plans a document again as it was planned then, and refuses if anything would go otherwise. What people approved holds under the
/// roster that they saw and no other.
pub fn plan_again(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
) -> Result<(Vec<Planned>, PublishOrder), PublishError> {
    let ApprovedPlan { file, publisher, approvers } = approved;
    let mut order = file
        .objects
        .first()
        .map(|object| PublishOrder::of(&object.table, object.overrides))
        .ok_or(Changed::Document)?;
    order.amendments =
        file.objects.iter().flat_map(|object| PublishOrder::amendments_of(&object.table, object.overrides)).collect();
    order.media_type.clone_from(&file.media_type);
    let mut plans = plan(service, native, &order)?;
    if plans.len() != file.objects.len() {
        return Err(Changed::Document.into());
    }
    for (then, now) in file.objects.iter().zip(&mut plans) {
        then.compare(&now.plan, &now.parsed.object.native_digest)?;
        let is_approved = !approvers.is_empty();
        if now.roster != file.roster && (is_approved || now.plan.audit.needs_second_person()) {
            return Err(Changed::Roster.into());
        }
        now.overrides.iter_mut().for_each(|overrides| overrides.user = *publisher);
        now.plan.audit.approval =
            publisher.filter(|_| is_approved).map(|publisher| then.approval(file.roster, publisher, approvers));
    }
    Ok((plans, order))
}
