//! Saved plans and their stored approvals.

use std::collections::BTreeSet;

use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::codec;
use cresset_protocol::ids::{PlanDigest, SECONDS_PER_DAY, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::error::ServiceError;
use crate::log::two_person::{CONSOLE_USER_BIT, SignInMethod};
use crate::publish::{ApprovedPlan, Publisher};

/// How long a plan can be approved and executed, in seconds.
pub const PLAN_SECONDS_MAX: u64 = 7 * SECONDS_PER_DAY;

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
    /// Reads a plan for execution, with its approvers.
    pub fn load_approved_plan(&self, user: Option<u32>, file: &[u8]) -> Result<ApprovedPlan, ServiceError> {
        let file = self.decode_and_validate_plan(file)?;
        let approvers = collect_approvers(&self.load_approvals(&file.digest())?);
        Ok(ApprovedPlan { file, publisher: user, approvers })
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

    /// The stored approvals of a plan.
    pub fn load_approvals(&self, plan: &PlanDigest) -> Result<Vec<PlanApproval>, ServiceError> {
        // Ignore approvals by Unix users if the configuration no longer allows them.
        let is_allowed = |approval: &PlanApproval| {
            approval.by.user & CONSOLE_USER_BIT != 0 || self.policy.second_person.accepts_method(SignInMethod::UnixUser)
        };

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
