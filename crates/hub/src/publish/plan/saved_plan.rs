//! Saved plans and their stored approvals. A plan is executed exactly as planned or not at all.

use std::collections::BTreeSet;

use cresset_crypto::random_bytes;
use cresset_policy::Overrides;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::{PlanFile, PlannedObject, StalePlanError};
use cresset_protocol::codec;
use cresset_protocol::ids::{PlanDigest, SECONDS_PER_DAY, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::error::ServiceError;
use crate::inputs::DerivationInputs;
use crate::log::two_person::{CONSOLE_USER_BIT, SignInMethod};
use crate::order::{OPERATORS, PublishParameters};
use crate::publish::{PlannedPublish, PublishError, Publisher, parse_and_plan};

/// A plan with its publisher and approvers.
#[derive(Clone, Debug)]
pub struct ApprovedPlan {
    pub file: PlanFile,
    /// The Unix user who publishes, if known.
    pub publisher: Option<u32>,
    /// Who approved it.
    pub approvers: BTreeSet<Approver>,
    /// Whether intake has derived a UUID from the document's content, which the file does not record.
    pub has_derived_uuid: bool,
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
    file.options = Some(codec::encode(&PublishParameters { derived_from: None, ..parameters.without_amendments() }));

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

/// Plans a document again, fails if the result differs from the saved plan, and attaches that plan's approvals.
pub fn replan_and_require_unchanged(
    service: &Publisher,
    native: &[u8],
    approved: &ApprovedPlan,
) -> Result<(Vec<PlannedPublish>, PublishParameters), PublishError> {
    let ApprovedPlan { file, publisher, approvers, has_derived_uuid } = approved;

    let mut parameters = read_stated_options(file)?;
    parameters.amendments = file
        .objects
        .iter()
        .flat_map(|object| PublishParameters::extract_amendments(&object.table, object.overrides))
        .collect();
    if *has_derived_uuid {
        for PlannedObject { table, .. } in &file.objects {
            parameters.amendments.entry((table.object, table.version)).or_default().has_derived_uuid = true;
        }
    }
    parameters.media_type.clone_from(&file.media_type);
    parameters.derived_from = DerivationInputs::from_plan(file).map(Box::new);

    let mut plans = parse_and_plan(service, native, &parameters)?;
    if plans.len() != file.objects.len() {
        return Err(StalePlanError::Document.into());
    }

    for (saved, current) in file.objects.iter().zip(&mut plans) {
        check_against_saved_plan(approved, saved, current)?;

        // Name the publisher and the approvers in an object's audit record.
        if let Some(overrides) = &mut current.overrides {
            overrides.user = *publisher;
        }
        current.plan.audit.approval = match *publisher {
            Some(user) if !approvers.is_empty() => Some(saved.approval(file.roster, user, approvers)),
            _ => None,
        };
    }
    Ok((plans, parameters))
}

/// The options with which a plan was made. Up to 0.5.0 nothing was inherited, so they are in its tables.
fn read_stated_options(file: &PlanFile) -> Result<PublishParameters, PublishError> {
    if let Some(options) = &file.options {
        return minicbor::decode(options).map_err(|_| StalePlanError::Decisions.into());
    }

    let first = file.objects.first().ok_or(StalePlanError::Document)?;
    let source = Some(OPERATORS.to_owned());
    let stated = PublishParameters::from_release_audit(&first.table, None);
    Ok(PublishParameters { source, lifts_recipients: true, lifts_destroy_by: true, ..stated })
}

/// Fails if the new plan for an object is not covered by the saved one and its approvals.
fn check_against_saved_plan(
    approved: &ApprovedPlan,
    saved: &PlannedObject,
    current: &PlannedPublish,
) -> Result<(), PublishError> {
    current.derivation.check_not_refused()?;

    saved.compare(&current.plan, &current.parsed.object.native_digest)?;

    // Approvals are valid only under the roster that the approvers saw.
    let is_approved = !approved.approvers.is_empty();
    if current.roster != approved.file.roster && (is_approved || current.plan.audit.needs_second_person()) {
        return Err(StalePlanError::Roster.into());
    }
    Ok(())
}

/// How long a plan can be approved and executed, in seconds.
const PLAN_SECONDS_MAX: u64 = 7 * SECONDS_PER_DAY;

const APPROVAL_BYTES_MAX: usize = 1 << 10;

/// A stored approval of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PlanApproval {
    /// Who approved, and when.
    #[n(0)]
    pub by: Approver,
    /// The approver's reason.
    #[n(1)]
    pub reason: String,
    /// When the plan expires.
    #[n(2)]
    pub until: UnixSeconds,
}

/// Who gave these approvals.
pub fn collect_approvers(approvals: &[PlanApproval]) -> BTreeSet<Approver> {
    approvals.iter().map(|approval| approval.by).collect()
}

/// When a plan expires.
pub const fn plan_expiry(plan: &PlanFile) -> UnixSeconds {
    UnixSeconds(plan.made.0.saturating_add(PLAN_SECONDS_MAX))
}

/// Decodes a stored approval; `None` if it is damaged.
pub fn decode_approval(row: &[u8]) -> Option<PlanApproval> {
    codec::decode(row, APPROVAL_BYTES_MAX).ok()
}

impl Publisher {
    /// Reads a plan for execution, with its approvers. `source` supplies the document; the operators if absent.
    pub fn load_approved_plan(
        &self,
        user: Option<u32>,
        source: Option<&str>,
        file: &[u8],
    ) -> Result<ApprovedPlan, ServiceError> {
        let file = self.decode_and_validate_plan(file)?;

        // Anybody can edit the file, and so must not choose in it which rules apply.
        if read_stated_options(&file)?.source.as_deref() != Some(source.unwrap_or(OPERATORS)) {
            return Err(ServiceError::usage_error("that plan was made for a document from another source")
                .with_hint("make a new one with `--dry-run --plan-out PLAN`"));
        }

        let approvers = collect_approvers(&self.load_approvals(&file.digest())?);
        Ok(ApprovedPlan { file, publisher: user, approvers, has_derived_uuid: false })
    }

    /// Decodes a plan file, if this hub made it and it has not expired.
    pub fn decode_and_validate_plan(&self, file: &[u8]) -> Result<PlanFile, ServiceError> {
        let plan = PlanFile::from_bytes(file).map_err(ServiceError::integrity_error)?;
        if plan.hub != self.me {
            return Err(ServiceError::usage_error("that plan was made by another hub"));
        }

        let now = self.log.now();
        // The date is the plan's own claim; one in the future would never expire.
        if plan.made > now || plan_expiry(&plan) <= now {
            let days = PLAN_SECONDS_MAX / 86_400;
            return Err(ServiceError::usage_error(format!("the plan was not made within the last {days} days"))
                .with_hint("`cresset publish FILE --dry-run --plan-out PLAN` makes a new one"));
        }
        Ok(plan)
    }

    /// Whether the two-person rule counts this user. The configuration may leave out Unix users.
    pub(in crate::publish) fn counts_as_person(&self, user: u32) -> bool {
        user & CONSOLE_USER_BIT != 0 || self.policy.second_person.accepts_method(SignInMethod::UnixUser)
    }

    /// The stored approvals of a plan.
    pub fn load_approvals(&self, plan: &PlanDigest) -> Result<Vec<PlanApproval>, ServiceError> {
        let is_allowed = |approval: &PlanApproval| self.counts_as_person(approval.by.user);

        // Damaged rows are ignored.
        Ok(self
            .store
            .policies
            .approvals(plan)?
            .iter()
            .filter_map(|row| decode_approval(row))
            .filter(is_allowed)
            .collect())
    }
}
