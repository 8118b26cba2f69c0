//! Requests of data subjects. The value travels in request bodies only, which are never logged.

pub mod commands;
pub mod text;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, blocking, read_json};
use cresset_api::orders::{OperatorActionLog, OperatorActionRecord, reason_of};
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::Accounts;
use cresset_hub::access::AccountId;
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
    accounts: Arc<Accounts>,
    orders: OperatorActionLog,
}

pub(crate) fn routes(requests: SubjectRequests) -> Router {
    Router::new()
        .route("/v1/subject/find", post(find))
        .route("/v1/subject/erase", post(erase))
        .route("/v1/subject/allow", post(allow))
        .with_state(requests)
}

async fn find(State(control): State<SubjectRequests>, body: Body) -> ApiResult<SubjectSearchResults> {
    let request: SubjectFindRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(blocking(move || control.find(&request)).await?))
}

async fn erase(State(control): State<SubjectRequests>, caller: Caller, body: Body) -> ApiResult<ErasureReport> {
    let request: SubjectEraseRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(blocking(move || control.erase(caller, request)).await?))
}

async fn allow(State(control): State<SubjectRequests>, caller: Caller, body: Body) -> ApiResult<OperatorActionRecord> {
    let request: SubjectAllowRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(blocking(move || control.allow(caller, &request)).await?))
}

impl SubjectRequests {
    pub fn new(context: &GatewayContext, data: Vec<Arc<dyn GatewayData>>, orders: OperatorActionLog) -> Self {
        let subjects = context.subjects.with_gateways(data);
        Self { subjects: Arc::new(subjects), accounts: context.accounts.clone(), orders }
    }

    /// Runs one step of a search, and replaces account ids with names.
    pub fn find(&self, request: &SubjectFindRequest) -> Result<SubjectSearchResults, ServiceError> {
        let mut findings = self.subjects.find(request)?;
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
        if findings.next.is_none() {
            findings.kept.extend(self.orders.with_value(&SubjectValueMatcher::new(&request.value)?)?);
        }
        Ok(findings)
    }

    /// Executes part of an erasure plan, and records the operator.
    pub fn erase(&self, caller: Caller, request: SubjectEraseRequest) -> Result<ErasureReport, ServiceError> {
        let uid = caller.person()?;
        let reason = reason_of(request.reason.clone())?;
        let erasure = self.subjects.erase(&request, uid)?;
        let mut erased: Vec<String> = erasure.objects.iter().map(|object| object.uuid.clone()).collect();
        if !erasure.items.is_empty() {
            erased.push(format!("{} other items", erasure.items.len()));
        }
        let action = format!("answer a data subject: {}", erased.join(", "));
        self.orders.note(uid, action, reason);
        Ok(erasure)
    }

    /// Removes a value from the suppression list, and records the operator.
    fn allow(&self, caller: Caller, request: &SubjectAllowRequest) -> Result<OperatorActionRecord, ServiceError> {
        let uid = caller.person()?;
        let reason = reason_of(request.reason.clone())?;
        self.subjects.allow(request)?;
        Ok(self.orders.note(uid, "allow an erased value again".to_owned(), reason))
    }
}
