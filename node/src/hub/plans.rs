//! Plans as people see them: what one would release, whether a document is the one that it was made for, and who approved it.

use cresset_hub::error::ServiceError;
use cresset_hub::publish::approvals::{PlanApproval, approvers, read_approval, until};
use cresset_hub::publish::intake::{self, Options};
use cresset_hub::publish::report::drawn_answer;
use cresset_hub::publish::{self, ApprovedPlan, PublishError};
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::codec;

use super::Hub;
use super::brake::reason_of;
use crate::api::brake::OrderRecord;
use crate::api::plans::{PlanAnswer, PlanQuery};
use crate::api::socket::Caller;
use crate::api::types::GateWord;

/// Units times hubs of a plan that is shown without its document.
const DRAWN_MAX: u64 = 1 << 20;

impl Hub {
    /// What a plan would release, and how it stands: for the document, if that is given with it.
    pub(crate) fn plan(&self, query: &PlanQuery, body: &[u8]) -> Result<PlanAnswer, ServiceError> {
        let (file, native) = parts_of(query, body)?;
        let plan = self.parts.publisher.read_plan(file)?;
        let approvals = self.parts.publisher.approvals(&plan.digest())?;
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
    pub(crate) fn approve_plan(
        &self,
        caller: Caller,
        query: PlanQuery,
        body: &[u8],
    ) -> Result<PlanAnswer, ServiceError> {
        let user = caller.person()?;
        let (file, native) = parts_of(&query, body)?;
        let native = native.ok_or_else(|| ServiceError::usage("a plan is approved together with its document"))?;
        let reason = if query.reason.trim().is_empty() { String::new() } else { reason_of(query.reason)? };
        let plan = self.parts.publisher.read_plan(file)?;
        let (digest, until, at) = (plan.digest(), until(&plan), self.parts.log.now());
        let mut approvals = self.parts.publisher.approvals(&digest)?;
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

    /// Whether a file would go out as planned.
    fn check_fit(&self, file: &[u8], plan: &ApprovedPlan) -> Result<(), PublishError> {
        let (native, _) = intake::take_in(&self.parts.publisher, file.to_vec(), Options::of_plan(&plan.file), None)?;
        publish::plan_again(&self.parts.publisher, &native, plan).map(drop)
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
            objects: plan.objects.iter().map(|object| drawn_answer(&self.parts.publisher, object)).collect(),
            approved_by: approvals.iter().map(word).collect(),
            fits: false,
            outdated: self.outdated(plan),
        }
    }
}

/// Refuses to draw what would be far larger than the file: runs of units and a table of classes say much in a few octets. With a document
/// that fits there is as much to draw as for its publish.
fn check_size(plan: &PlanFile) -> Result<(), ServiceError> {
    if plan.answers() > DRAWN_MAX {
        return Err(ServiceError::usage("the plan is too large to be shown by itself")
            .hint("name its document too: `cresset plan show PLAN FILE`"));
    }
    Ok(())
}

/// The plan at the beginning of a body, and the document behind it, if there is one.
fn parts_of<'a>(query: &PlanQuery, body: &'a [u8]) -> Result<(&'a [u8], Option<&'a [u8]>), ServiceError> {
    let Some(length) = query.plan_bytes else { return Ok((body, None)) };
    let parts = usize::try_from(length).ok().and_then(|length| body.split_at_checked(length));
    let (plan, native) = parts.ok_or_else(|| ServiceError::usage("the body is shorter than the plan"))?;
    Ok((plan, Some(native)))
}
