//! Plans as people see them: what one would release, whether a document is the one that it was made for, and who approved it.

use std::collections::BTreeSet;

use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::codec;
use cresset_protocol::ids::{PlanDigest, UnixSeconds};
use minicbor::{Decode, Encode};

use super::Hub;
use super::brake::reason_of;
use super::published::drawn_answer;
use crate::api::brake::OrderRecord;
use crate::api::plans::{PlanAnswer, PlanQuery};
use crate::api::socket::Caller;
use crate::api::types::GateWord;
use crate::hub_error::HubError;
use crate::publish::intake::{self, Options};
use crate::publish::{self, ApprovedPlan, PublishError};

/// How long a plan can be approved and executed, in seconds.
const PLAN_SECONDS_MAX: u64 = 7 * 86_400;
/// Units times hubs of a plan that is shown without its document.
const DRAWN_MAX: u64 = 1 << 20;
/// One encoded approval.
const APPROVAL_BYTES_MAX: usize = 1 << 10;

/// What one person said of a plan, as the store keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
struct PlanApproval {
    #[n(0)]
    by: Approver,
    #[n(1)]
    reason: String,
    /// When the plan is too old.
    #[n(2)]
    until: UnixSeconds,
}

impl Hub {
    /// What a plan would release, and how it stands: for the document, if that is given with it.
    pub(crate) fn plan(&self, query: &PlanQuery, body: &[u8]) -> Result<PlanAnswer, HubError> {
        let (file, native) = parts_of(query, body)?;
        let plan = self.read_plan(file)?;
        let approvals = self.approvals(&plan.digest())?;
        let Some(native) = native else {
            check_size(&plan)?;
            return Ok(self.plan_answer(&plan, &approvals));
        };
        let approved = ApprovedPlan { file: plan, publisher: None, approvers: approvers(&approvals) };
        let fault = self.check_fit(native, &approved).err();
        if fault.is_some() {
            check_size(&approved.file)?;
        }
        let answer = self.plan_answer(&approved.file, &approvals);
        Ok(match fault {
            None => PlanAnswer { fits: true, ..answer },
            // The first line says what is wrong; what to do next depends on who asks.
            Some(fault) => PlanAnswer { outdated: fault.to_string().lines().next().map(str::to_owned), ..answer },
        })
    }

    /// One person's approval, of a plan together with its document: whoever has not seen the content approves nothing.
    pub(crate) fn approve_plan(&self, caller: Caller, query: PlanQuery, body: &[u8]) -> Result<PlanAnswer, HubError> {
        let user = caller.person()?;
        let (file, native) = parts_of(&query, body)?;
        let native = native.ok_or_else(|| HubError::usage("a plan is approved together with its document"))?;
        let reason = if query.reason.trim().is_empty() { String::new() } else { reason_of(query.reason)? };
        let plan = self.read_plan(file)?;
        let (digest, until, at) = (plan.digest(), until(&plan), self.parts.now());
        let mut approvals = self.approvals(&digest)?;
        let is_new = approvals.iter().all(|approval| approval.by.user != user);
        if is_new {
            approvals.push(PlanApproval { by: Approver { user, at }, reason: reason.clone(), until });
            approvals.sort_by_key(|approval| approval.by.user);
        }
        let approved = ApprovedPlan { file: plan, publisher: None, approvers: approvers(&approvals) };
        self.check_fit(native, &approved)?;
        if let Some(approval) = approvals.iter().find(|approval| is_new && approval.by.user == user) {
            let is_over = |row: &[u8]| read_approval(row).is_none_or(|approval| approval.until <= at);
            self.parts.store.put_approval(&digest, user, &codec::encode(approval), is_over)?;
            let by = GateWord { uid: user, reason, at: at.0 };
            self.record(OrderRecord { order: format!("approve plan {digest}"), by });
        }
        Ok(PlanAnswer { fits: true, ..self.plan_answer(&approved.file, &approvals) })
    }

    /// A plan that is to be executed, with those who approved it.
    pub(super) fn approved(&self, caller: Caller, file: &[u8]) -> Result<ApprovedPlan, HubError> {
        let file = self.read_plan(file)?;
        let approvers = approvers(&self.approvals(&file.digest())?);
        Ok(ApprovedPlan { file, publisher: caller.uid, approvers })
    }

    /// Whether a file would go out as planned.
    fn check_fit(&self, file: &[u8], plan: &ApprovedPlan) -> Result<(), PublishError> {
        let (native, _) = intake::take_in(&self.parts, file.to_vec(), Options::of_plan(&plan.file), None)?;
        publish::plan_again(&self.parts, &native, plan).map(drop)
    }

    fn read_plan(&self, file: &[u8]) -> Result<PlanFile, HubError> {
        let plan = PlanFile::from_bytes(file).map_err(|error| HubError::integrity(error.to_string()))?;
        if plan.hub != self.parts.me {
            return Err(HubError::usage("that plan was made by another hub"));
        }
        let now = self.parts.now();
        // Nothing but its own word says when a plan was made: one from the future would never get old.
        if plan.made > now || until(&plan) <= now {
            let days = PLAN_SECONDS_MAX / 86_400;
            return Err(HubError::usage(format!("the plan was not made within the last {days} days"))
                .hint("`cresset publish FILE --dry-run --plan-out PLAN` makes a new one"));
        }
        Ok(plan)
    }

    fn approvals(&self, plan: &PlanDigest) -> Result<Vec<PlanApproval>, HubError> {
        // What cannot be read approves nothing.
        Ok(self.parts.store.approvals(plan)?.iter().filter_map(|row| read_approval(row)).collect())
    }

    /// What of the surroundings changed, as far as it shows without the document.
    fn outdated(&self, plan: &PlanFile) -> Option<String> {
        let roster = self.parts.membership.snapshot().roster.clone();
        if plan.objects.iter().any(|object| object.table.bundles != self.parts.policy.current().bundles()) {
            return Some("the policy in force changed since the plan was made".to_owned());
        }
        let (then, now) = (plan.roster_version, roster.version());
        (plan.roster != roster.digest())
            .then(|| format!("it was made under roster version {then}, and {now} is in force"))
    }

    fn plan_answer(&self, plan: &PlanFile, approvals: &[PlanApproval]) -> PlanAnswer {
        let word = |said: &PlanApproval| GateWord { uid: said.by.user, reason: said.reason.clone(), at: said.by.at.0 };
        PlanAnswer {
            digest: plan.digest().to_string(),
            made: plan.made.0,
            until: until(plan).0,
            roster_version: plan.roster_version.0,
            objects: plan.objects.iter().map(|object| drawn_answer(&self.parts, object)).collect(),
            approved_by: approvals.iter().map(word).collect(),
            fits: false,
            outdated: self.outdated(plan),
        }
    }
}

/// Refuses to draw what would be far larger than the file: runs of units and a table of classes say much in a few octets. With a document
/// that fits there is as much to draw as for its publish.
fn check_size(plan: &PlanFile) -> Result<(), HubError> {
    if plan.answers() > DRAWN_MAX {
        return Err(HubError::usage("the plan is too large to be shown by itself")
            .hint("name its document too: `cresset plan show PLAN FILE`"));
    }
    Ok(())
}

/// The plan at the beginning of a body, and the document behind it, if there is one.
fn parts_of<'a>(query: &PlanQuery, body: &'a [u8]) -> Result<(&'a [u8], Option<&'a [u8]>), HubError> {
    let Some(length) = query.plan_bytes else { return Ok((body, None)) };
    let parts = usize::try_from(length).ok().and_then(|length| body.split_at_checked(length));
    let (plan, native) = parts.ok_or_else(|| HubError::usage("the body is shorter than the plan"))?;
    Ok((plan, Some(native)))
}

fn approvers(approvals: &[PlanApproval]) -> BTreeSet<Approver> {
    approvals.iter().map(|approval| approval.by).collect()
}

const fn until(plan: &PlanFile) -> UnixSeconds {
    UnixSeconds(plan.made.0.saturating_add(PLAN_SECONDS_MAX))
}

fn read_approval(row: &[u8]) -> Option<PlanApproval> {
    codec::decode(row, APPROVAL_BYTES_MAX).ok()
}
