//! Saved plans, which are executed exactly as planned or not at all.

use std::collections::BTreeSet;

use cresset_crypto::random_bytes;
use cresset_policy::Overrides;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::{PlanFile, PlannedObject, StalePlanError};

use super::planner::parse_and_plan;
use crate::inputs::DerivationInputs;
use crate::order::PublishParameters;
use crate::publish::intake::related;
use crate::publish::{PlannedPublish, PublishError, Publisher};

/// A plan with its publisher and approvers.
#[derive(Clone, Debug)]
pub struct ApprovedPlan {
    pub file: PlanFile,
    /// The Unix user who publishes, if known.
    pub publisher: Option<u32>,
    /// Who approved it.
    pub approvers: BTreeSet<Approver>,
}

/// Saves plans in a file that can be approved and executed later. Fails if the roster has changed since planning.
pub(crate) fn build_plan_file(
    service: &Publisher,
    plans: &[PlannedPublish],
    parameters: &PublishParameters,
) -> Result<PlanFile, PublishError> {
    let roster = service.membership.snapshot().roster.clone();
    if plans.iter().any(|planned| planned.roster != roster.digest()) {
        return Err(PublishError::RosterChanged);
    }

    let objects = plans.iter().map(build_saved_object).collect::<Result<_, _>>()?;
    let mut file = PlanFile::new(service.me, service.log.now(), (roster.version(), roster.digest()), objects);
    file.media_type.clone_from(&parameters.media_type);

    // Named inputs are the same for all objects. Inherited ones are looked up again.
    if parameters.derived_from.is_some()
        && let Some(first) = plans.first()
        && let Some(sources) = first.derivation.sources()
    {
        file.derived_from = Some(sources.iter().map(|source| (source.uuid, source.version)).collect());
    }
    Ok(file)
}

/// One object's entry in a plan file.
fn build_saved_object(planned: &PlannedPublish) -> Result<PlannedObject, PublishError> {
    let mut object = PlannedObject::new(&planned.plan, &planned.parsed.object.native_digest, random_bytes()?);

    // The user is filled in when the plan is executed.
    object.overrides = planned.overrides.map(|overrides| Overrides { user: None, ..overrides });
    Ok(object)
}

/// Plans a document again, and fails if the result differs. Approvals are valid only under the roster that the
/// approvers saw.
pub fn replan_and_require_unchanged(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    replan_and_attach_approvals(service, native, approved, Markings::AsSaved)
}

/// Like [`replan_and_require_unchanged`], at the end of a hold window. A STIX document without approvals may inherit changed markings.
pub(in crate::publish) fn replan_after_hold(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    let is_related =
        related::format_has_cross_document_dependencies(service.find_format(approved.file.media_type.as_deref()));
    let markings = if is_related && approved.approvers.is_empty() { Markings::MayChange } else { Markings::AsSaved };
    replan_and_attach_approvals(service, native, approved, markings)
}

/// Whether a document may be marked differently from when its plan was saved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Markings {
    AsSaved,
    MayChange,
}

/// Recovers the parameters with which a plan was made.
fn restore_parameters(file: &PlanFile) -> Result<PublishParameters, StalePlanError> {
    let first = file.objects.first().ok_or(StalePlanError::Document)?;
    let mut parameters = PublishParameters::from_release_audit(&first.table, first.overrides);
    parameters.amendments = file
        .objects
        .iter()
        .flat_map(|object| PublishParameters::extract_amendments(&object.table, object.overrides))
        .collect();
    parameters.media_type.clone_from(&file.media_type);
    parameters.derived_from = DerivationInputs::from_plan(file).map(Box::new);
    Ok(parameters)
}

/// Plans a document again, checks the result against the saved plan, and attaches that plan's approvals.
fn replan_and_attach_approvals(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
    markings: Markings,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    let file = &approved.file;
    let parameters = restore_parameters(file)?;
    let mut plans = parse_and_plan(service, native, &parameters)?;
    if plans.len() != file.objects.len() {
        return Err(StalePlanError::Document.into());
    }

    for (saved, current) in file.objects.iter().zip(&mut plans) {
        check_against_saved_plan(approved, saved, current, markings)?;
        attach_approval(approved, saved, current);
    }
    Ok((plans, parameters))
}

/// Fails if the new plan for an object is not covered by the saved one and its approvals.
fn check_against_saved_plan(
    approved: &ApprovedPlan,
    saved: &PlannedObject,
    current: &PlannedPublish,
    markings: Markings,
) -> Result<(), PublishError> {
    current.derivation.check_not_refused()?;

    // A difference is tolerated only if neither the roster nor the policy can have caused it.
    let is_same_roster = current.roster == approved.file.roster;
    let is_same_policy = current.plan.audit.bundles == saved.table.bundles;
    let may_differ = markings == Markings::MayChange && is_same_roster && is_same_policy;
    if !may_differ {
        saved.compare(&current.plan, &current.parsed.object.native_digest)?;
    }

    // Approvals are valid only under the roster that the approvers saw.
    let is_approved = !approved.approvers.is_empty();
    if !is_same_roster && (is_approved || current.plan.audit.needs_second_person()) {
        return Err(StalePlanError::Roster.into());
    }
    Ok(())
}

/// Names the publisher and the approvers in an object's audit record.
fn attach_approval(approved: &ApprovedPlan, saved: &PlannedObject, current: &mut PlannedPublish) {
    let ApprovedPlan { file, publisher, approvers } = approved;
    if let Some(overrides) = &mut current.overrides {
        overrides.user = *publisher;
    }
    current.plan.audit.approval = match *publisher {
        Some(user) if !approvers.is_empty() => Some(saved.approval(file.roster, user, approvers)),
        _ => None,
    };
}
