//! Requests of data subjects. The value travels in request bodies only, which are never logged.

pub mod commands;
mod readers;

use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, OperatorActionRecord, validate_operator_reason};
use cresset_api::{Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::Accounts;
use cresset_hub::access::{AccessService, AccountId};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{
    DataSubjectService, ErasureReport, GatewayData, SubjectAllowRequest, SubjectDataRecipient, SubjectEraseRequest,
    SubjectFindRequest, SubjectSearchResults, SubjectValueMatcher,
};

/// Maximum request size; a request lists all items of a plan.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// Handles data subjects' requests for access, erasure and rectification.
#[derive(Clone)]
pub struct SubjectRequests {
    subjects: Arc<DataSubjectService>,
    access: Arc<AccessService>,
    accounts: Arc<Accounts>,
    action_log: OperatorActionLog,
}

/// Request: `{"value": "..."}`, `rest` (`"withdraw"`, `"republish"` or `{"replace": "..."}`), `from`.
/// Response: one step of a search: objects with the value in any version, each with the hubs and accounts that got it;
/// `next` to continue; in the last step, other `items` with the value and what is `unseen`.
const FIND: Operation<SubjectFindRequest, SubjectSearchResults> =
    Operation::post("/v1/subject/find").up_to(REQUEST_BYTES_MAX).reading();

/// Request: `{"value": "...", "reason": "..."}`, `rest`, `objects` (UUIDs), `items` (as found).
/// Response: an own object is published again as `rest` says, then withdrawn for personal data and destroyed up to its
/// last version with the value; another hub's copies and the items lose the value if they have `keeps_rest`, and are
/// destroyed otherwise, unless `rest` replaces; a legal hold wins; the value goes on the suppression list.
const ERASE: Operation<SubjectEraseRequest, ErasureReport> =
    Operation::post("/v1/subject/erase").up_to(REQUEST_BYTES_MAX);

/// Request: `{"value": "...", "reason": "..."}`.
/// Response: takes the value off the suppression list; the recorded order.
const ALLOW: Operation<SubjectAllowRequest, OperatorActionRecord> =
    Operation::post("/v1/subject/allow").up_to(REQUEST_BYTES_MAX);

pub(crate) fn routes(requests: SubjectRequests) -> Router {
    Routes::new(requests)
        .blocking(FIND, |requests, _, request| requests.run_search_step(&request))
        .blocking(ERASE, |requests, call, request| requests.run_erasure_step(call.caller, request))
        .blocking(ALLOW, |requests, call, request| requests.remove_value_from_suppression_list(call.caller, &request))
        .finish()
}

impl SubjectRequests {
    pub fn new(context: &GatewayContext, data: Vec<Arc<dyn GatewayData>>, orders: OperatorActionLog) -> Self {
        let subjects = context.subjects.with_gateways(data);
        Self {
            subjects: Arc::new(subjects),
            access: context.access.clone(),
            accounts: context.accounts.clone(),
            action_log: orders,
        }
    }

    /// Runs one step of a search, and names the accounts that have read the value or may read it.
    pub fn run_search_step(&self, request: &SubjectFindRequest) -> Result<SubjectSearchResults, ServiceError> {
        let mut findings = self.subjects.search_for_value(request)?;
        let accounts = self.accounts.snapshot();
        let named = |recipient: SubjectDataRecipient| {
            let Some(account) = AccountId::parse(&recipient.name).and_then(|id| accounts.get(&id)) else {
                return recipient;
            };
            SubjectDataRecipient { name: account.name.clone(), ..recipient }
        };
        for object in &mut findings.objects {
            object.accounts = std::mem::take(&mut object.accounts).into_iter().map(named).collect();
        }

        let needle = SubjectValueMatcher::new(&request.value)?;
        readers::add_possible_readers(&self.access, &accounts, &needle, &mut findings.objects)?;
        if findings.next.is_none() {
            findings.kept.extend(self.action_log.find_actions_with_value(&needle)?);
        }
        Ok(findings)
    }

    /// Executes part of an erasure plan, and records the operator.
    pub fn run_erasure_step(
        &self,
        caller: Caller,
        request: SubjectEraseRequest,
    ) -> Result<ErasureReport, ServiceError> {
        let uid = caller.require_uid()?;
        let reason = validate_operator_reason(request.reason.clone())?;
        let erasure = self.subjects.erase_or_correct_value(&request, uid)?;
        let mut erased: Vec<String> = erasure.objects.iter().map(|object| object.uuid.clone()).collect();
        if !erasure.items.is_empty() || erased.is_empty() {
            erased.push(format!("{} other items", erasure.items.len()));
        }
        let action = format!("answer a data subject: {}", erased.join(", "));
        self.action_log.record_action(uid, action, reason);
        Ok(erasure)
    }

    /// Removes a value from the suppression list, and records the operator.
    fn remove_value_from_suppression_list(
        &self,
        caller: Caller,
        request: &SubjectAllowRequest,
    ) -> Result<OperatorActionRecord, ServiceError> {
        let uid = caller.require_uid()?;
        let reason = validate_operator_reason(request.reason.clone())?;
        self.subjects.lift_value_suppression(request)?;
        Ok(self.action_log.record_action(uid, "allow an erased value again".to_owned(), reason))
    }
}
