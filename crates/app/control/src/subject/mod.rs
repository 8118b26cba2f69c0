//! Requests of data subjects. The value travels in request bodies only, which are never logged.
//!
//! An answer names the accounts that may read the value. Most reads are not recorded, so each of them may have it.

pub mod commands;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, OperatorActionRecord, validate_operator_reason};
use cresset_api::{Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::{AccountIndex, Accounts};
use cresset_hub::access::{AccessService, AccountId, ObjectHandle, OutputTarget, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{
    DataSubjectService, ErasureReport, GatewayData, SubjectAllowRequest, SubjectDataRecipient, SubjectEraseRequest,
    SubjectFindRequest, SubjectObjectMatch, SubjectSearchResults, SubjectValueMatcher,
};
use cresset_protocol::ids::ObjectUuid;

use crate::inbox::operator_principal;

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
        add_possible_readers(&self.access, &accounts, &needle, &mut findings.objects)?;
        if findings.next.is_none() {
            findings.kept.extend(self.action_log.find_actions_with_value(&needle)?);
        }
        Ok(findings)
    }

    /// Executes part of an erasure plan, and records the operator.
    fn run_erasure_step(&self, caller: Caller, request: SubjectEraseRequest) -> Result<ErasureReport, ServiceError> {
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

/// A stored version that has the value.
struct Version {
    handle: ObjectHandle,
    /// Whether a grant shows the value, by its digest. Many accounts have the same grant.
    shows_value: HashMap<u64, bool>,
}

/// Adds to each object the accounts to which policy shows the value, in any stored version.
fn add_possible_readers(
    access: &AccessService,
    accounts: &AccountIndex,
    needle: &SubjectValueMatcher,
    objects: &mut [SubjectObjectMatch],
) -> Result<(), ServiceError> {
    let request = Arc::new(());
    let read_as = |principal| {
        access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request)).with_red().for_internal_use()
    };

    let operator = read_as(operator_principal());
    for object in objects {
        let uuid = ObjectUuid::parse_hyphenated(&object.uuid).map_err(ServiceError::internal)?;
        let mut versions = Vec::new();
        for handle in operator.list_version_handles(&uuid)? {
            if object.versions.contains(&handle.object.version.0) {
                versions.push(Version { handle, shows_value: HashMap::new() });
            }
        }

        for account in accounts.all() {
            if can_read_value(&read_as(account.principal()), &mut versions, needle)? {
                object.accounts.insert(SubjectDataRecipient { name: account.name.clone(), how: "may read".to_owned() });
            }
        }
    }
    Ok(())
}

fn can_read_value(
    reader: &Reader<'_>,
    versions: &mut [Version],
    needle: &SubjectValueMatcher,
) -> Result<bool, ServiceError> {
    for Version { handle, shows_value } in versions {
        let Some(grant) = reader.resolve_visibility(handle)?.grant() else { continue };
        let has_value = match shows_value.entry(grant.digest()) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(unknown) => {
                let shown = reader.open_version_unlogged(handle)?;
                *unknown
                    .insert(shown.is_some_and(|shown| shown.view().units().iter().any(|unit| needle.is_in_unit(&unit))))
            }
        };

        if has_value {
            return Ok(true);
        }
    }
    Ok(false)
}
