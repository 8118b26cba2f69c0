//! Saved release plans, and their approval by a second person.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::two_person::SignInMethod;
use cresset_hub::policy::PolicyService;
use cresset_hub::publish::intake::{self, IntakeOptions};
use cresset_hub::publish::report::describe_saved_plan;
use cresset_hub::publish::response::PublishedObject;
use cresset_hub::publish::saved_plan::{PlanApproval, collect_approvers, decode_approval, plan_expiry};
use cresset_hub::publish::{self, ApprovedPlan, PublishError, Publisher};
use cresset_hub::startup::HubServices;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlanFile;
use cresset_protocol::codec;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::PlanDigest;
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::orders::{OperatorActionLog, OperatorActionRecord, OperatorAttribution, validate_operator_reason};

/// A plan's status and what it would release: the response of `POST /v1/plans` and `/v1/plans/approve`. Their body is a plan file
/// followed by its document, which is optional unless approving.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PlanResponse {
    /// Hexadecimal digest of the file.
    pub digest: String,
    /// POSIX seconds at which it was made.
    pub made: u64,
    /// POSIX seconds until which it can be approved and executed.
    pub until: u64,
    /// Roster that it was made under.
    pub roster_version: u64,
    /// What each hub would get.
    pub objects: Vec<PublishedObject>,
    /// Who has approved it.
    pub approved_by: Vec<OperatorAttribution>,
    /// Whether the document was supplied and would currently be released exactly as planned.
    #[serde(default)]
    pub fits: bool,
    /// Why the plan can no longer be executed. Without the document, only policy and roster changes are detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanQuery {
    /// Length of the plan at the start of the body; the rest is the document. If absent, the whole body is the plan.
    pub plan_bytes: Option<u64>,
    /// The reason, which is recorded.
    #[serde(default)]
    pub reason: String,
}

/// Shows and approves plans. Every control route can extract it as an `Extension`.
#[derive(Clone)]
pub struct PlanApprovalService {
    store: Arc<Store>,
    log: Arc<LocalLog>,
    policy: Arc<PolicyService>,
    publisher: Arc<Publisher>,
    orders: OperatorActionLog,
}

/// Maximum number of decisions (one per unit and hub) in a plan that is shown without its document.
const DRAWN_MAX: u64 = 1 << 20;

impl PlanApprovalService {
    /// Creates the service for a running hub.
    pub fn new(hub: &HubServices) -> Self {
        Self {
            store: hub.store.clone(),
            log: hub.log.clone(),
            policy: hub.policy.clone(),
            publisher: hub.publisher.clone(),
            orders: OperatorActionLog::new(hub),
        }
    }

    /// Reports a plan's status and what it would release, checking it against the document if that is supplied.
    pub fn report_plan_status(&self, query: &PlanQuery, body: &[u8]) -> Result<PlanResponse, ServiceError> {
        let (file, native) = split_plan_and_document(query, body)?;
        let plan = self.publisher.decode_and_validate_plan(file)?;
        let approvals = self.publisher.load_approvals(&plan.digest())?;
        let Some(native) = native else {
            check_expanded_plan_size(&plan)?;
            return Ok(self.build_response(&plan, &approvals));
        };

        let approvers = collect_approvers(&approvals);
        let approved = ApprovedPlan { file: plan, publisher: None, approvers, has_derived_uuid: false };
        let fault = self.check_document_matches(native, &approved).err();
        if fault.is_some() {
            check_expanded_plan_size(&approved.file)?;
        }

        let answer = self.build_response(&approved.file, &approvals);
        Ok(match fault {
            None => PlanResponse { fits: true, ..answer },
            // Omit the hint, because the next step depends on the caller's role.
            Some(fault) => PlanResponse { outdated: Some(fault.problem().message), ..answer },
        })
    }

    /// Records a Unix user's approval. The document is required, so that nobody approves content unseen.
    pub fn approve_plan(&self, caller: Caller, query: PlanQuery, body: &[u8]) -> Result<PlanResponse, ServiceError> {
        let (file, native) = split_plan_and_document(&query, body)?;
        let native =
            native.ok_or_else(|| ServiceError::usage_error("a plan is approved together with its document"))?;
        self.check_and_record_approval(caller, query.reason, file, |plan| self.check_document_matches(native, plan))
    }

    /// Records the approval of a plan to share an attachment. The hub wrote `manifest` itself, so it needs no normalising.
    pub fn approve_manifest(
        &self,
        caller: Caller,
        reason: String,
        file: &[u8],
        manifest: &[u8],
    ) -> Result<PlanResponse, ServiceError> {
        self.check_and_record_approval(caller, reason, file, |plan| {
            publish::replan_and_require_unchanged(&self.publisher, manifest, plan).map(drop)
        })
    }

    /// Records a user's approval of the plan in `file`, provided that `check_plan` accepts it. A second approval by
    /// the same user changes nothing.
    fn check_and_record_approval(
        &self,
        caller: Caller,
        reason: String,
        file: &[u8],
        check_plan: impl FnOnce(&ApprovedPlan) -> Result<(), PublishError>,
    ) -> Result<PlanResponse, ServiceError> {
        let user = caller.require_uid()?;
        self.policy.second_person.require_accepted_method(SignInMethod::UnixUser)?;

        let reason = if reason.trim().is_empty() { String::new() } else { validate_operator_reason(reason)? };
        let plan = self.publisher.decode_and_validate_plan(file)?;
        let approval = PlanApproval { by: Approver { user, at: self.log.now() }, reason, until: plan_expiry(&plan) };

        // Check the plan as it would be with this approval, before anything is stored.
        let digest = plan.digest();
        let mut approvals = self.publisher.load_approvals(&digest)?;
        let is_new = add_approval_if_new(&mut approvals, &approval);
        let approvers = collect_approvers(&approvals);
        let approved = ApprovedPlan { file: plan, publisher: None, approvers, has_derived_uuid: false };
        check_plan(&approved)?;

        if is_new {
            self.store_and_log_approval(digest, approval)?;
        }

        Ok(PlanResponse { fits: true, ..self.build_response(&approved.file, &approvals) })
    }

    /// Stores a new approval of the plan with `digest`, and records it as an operator's action.
    fn store_and_log_approval(&self, digest: PlanDigest, approval: PlanApproval) -> Result<(), ServiceError> {
        let Approver { user, at } = approval.by;
        let is_expired = |row: &[u8]| decode_approval(row).is_none_or(|stored| stored.until <= at);
        self.store.policies.put_approval(&digest, user, &codec::encode(&approval), is_expired)?;

        let by = OperatorAttribution { uid: user, reason: approval.reason, at: at.0 };
        self.orders.append_to_access_log(OperatorActionRecord { order: format!("approve plan {digest}"), by });
        Ok(())
    }

    /// Checks that a file would be released exactly as planned.
    fn check_document_matches(&self, file: &[u8], plan: &ApprovedPlan) -> Result<(), PublishError> {
        let format = self.publisher.find_format(plan.file.media_type.as_deref());
        let (native, _) = intake::prepare_document(
            &self.publisher,
            format,
            file.to_vec(),
            IntakeOptions::from_plan(&plan.file),
            None,
        )?;
        publish::replan_and_require_unchanged(&self.publisher, &native, plan).map(drop)
    }

    /// Reports a change of policy or roster since the plan was made.
    fn find_outdated_reason(&self, plan: &PlanFile) -> Option<String> {
        let roster = self.log.membership.snapshot().roster.clone();
        if plan.objects.iter().any(|object| object.table.bundles != self.policy.current_engine().bundles()) {
            return Some("the policy in force changed since the plan was made".to_owned());
        }
        let then = plan.roster_version;
        let now = roster.version();
        if plan.roster != roster.digest() {
            return Some(format!("it was made under roster version {then}, and {now} is in force"));
        }
        None
    }

    fn build_response(&self, plan: &PlanFile, approvals: &[PlanApproval]) -> PlanResponse {
        let to_attribution = |approval: &PlanApproval| OperatorAttribution {
            uid: approval.by.user,
            reason: approval.reason.clone(),
            at: approval.by.at.0,
        };
        let inputs = plan.derived_from.as_ref().map(Vec::len).filter(|count| *count > 0);
        let planned = plan.objects.iter().map(|object| describe_saved_plan(&self.publisher, object));
        PlanResponse {
            digest: plan.digest().to_string(),
            made: plan.made.0,
            until: plan_expiry(plan).0,
            roster_version: plan.roster_version.0,
            objects: planned.map(|object| PublishedObject { inputs, ..object }).collect(),
            approved_by: approvals.iter().map(to_attribution).collect(),
            fits: false,
            outdated: self.find_outdated_reason(plan),
        }
    }
}

/// Adds `approval` in order of user, unless that user has already approved. Returns whether it was added.
fn add_approval_if_new(approvals: &mut Vec<PlanApproval>, approval: &PlanApproval) -> bool {
    if approvals.iter().any(|earlier| earlier.by.user == approval.by.user) {
        return false;
    }
    approvals.push(approval.clone());
    approvals.sort_by_key(|approval| approval.by.user);
    true
}

/// Rejects a plan that would expand to a huge response, which its run-length encoding allows. Not needed with a matching document,
/// whose size bounds the response.
fn check_expanded_plan_size(plan: &PlanFile) -> Result<(), ServiceError> {
    if plan.answers() > DRAWN_MAX {
        return Err(ServiceError::usage_error("the plan is too large to be shown by itself")
            .with_hint("name its document too: `cresset review plan show PLAN FILE`"));
    }
    Ok(())
}

/// The plan at the beginning of a body, and the document behind it, if there is one.
fn split_plan_and_document<'a>(
    query: &PlanQuery,
    body: &'a [u8],
) -> Result<(&'a [u8], Option<&'a [u8]>), ServiceError> {
    let Some(length) = query.plan_bytes else { return Ok((body, None)) };
    let parts = usize::try_from(length).ok().and_then(|length| body.split_at_checked(length));
    let (plan, native) = parts.ok_or_else(|| ServiceError::usage_error("the body is shorter than the plan"))?;
    Ok((plan, Some(native)))
}
