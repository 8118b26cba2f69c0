//! Requests of data subjects. The value travels in request bodies only, which are never logged.

pub mod commands;
mod readers;
pub mod text;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, read_json, run_blocking};
use cresset_api::orders::{OperatorActionLog, OperatorActionRecord, validate_operator_reason};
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

pub(crate) fn build_router(requests: SubjectRequests) -> Router {
    Router::new()
        .route("/v1/subject/find", post(handle_find))
        .route("/v1/subject/erase", post(handle_erase))
        .route("/v1/subject/allow", post(handle_unsuppress_value))
        .with_state(requests)
}

async fn handle_find(State(control): State<SubjectRequests>, body: Body) -> ApiResult<SubjectSearchResults> {
    let request: SubjectFindRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || control.run_search_step(&request)).await?))
}

async fn handle_erase(State(control): State<SubjectRequests>, caller: Caller, body: Body) -> ApiResult<ErasureReport> {
    let request: SubjectEraseRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || control.run_erasure_step(caller, request)).await?))
}

async fn handle_unsuppress_value(
    State(control): State<SubjectRequests>,
    caller: Caller,
    body: Body,
) -> ApiResult<OperatorActionRecord> {
    let request: SubjectAllowRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || control.remove_value_from_suppression_list(caller, &request)).await?))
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
        if !erasure.items.is_empty() {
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
