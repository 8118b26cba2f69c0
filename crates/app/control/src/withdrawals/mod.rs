//! Withdrawals: requesting them, listing their receipts, and confirming destruction.

pub mod commands;
pub mod types;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, OperatorActionRecord, validate_operator_reason};
use cresset_api::output::pluralise_count;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::sync::{Replicator, withdrawals};
use cresset_hub::withdrawal::{
    ComplianceStatus, DestructionScope, LocalWithdrawalRequest, WithdrawalCase, WithdrawalRecord, Withdrawals,
    class_name, parse_class,
};
use cresset_misp::MispGateway;
use cresset_network::Receipt;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};

use self::types::{
    AllowContentRequest, ConfirmDestructionRequest, CopyStatus, HubReceipt, OwnWithdrawal, ReceivedWithdrawal,
    WithdrawRequest, WithdrawResponse, WithdrawalsResponse,
};

/// The default number of withdrawals of each kind in a list.
const LISTED: usize = 50;
const LISTED_MAX: usize = 10_000;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct WithdrawalListQuery {
    object: Option<String>,
    limit: Option<usize>,
}

/// Counts of withdrawals that need an operator's attention.
#[derive(Clone, Copy, Debug, Default)]
pub struct WithdrawalBacklog {
    /// Objects and unopened envelopes here that are destroyed only if a person confirms it.
    pub awaiting_confirmation: u64,
    /// Own withdrawals that a recipient has not honoured in time.
    pub overdue: u64,
}

/// Withdraws objects and reports the state of withdrawals.
#[derive(Clone)]
pub struct WithdrawalService {
    pub(super) log: Arc<LocalLog>,
    pub(super) withdrawals: Arc<Withdrawals>,
    pub(super) sync: Arc<Replicator>,
    pub(super) action_log: OperatorActionLog,
}

/// Request: `{"object": UUID, "class": "error", "reason": "..."}`; `now` also destroys the own copy.
/// Response: withdraws every version (13.1): `recipients`, those of them that are not sent it (`undelivered`, each with
/// a `reason`), whether it is `signed`, and the own copy's state in `here`.
const WITHDRAW: Operation<WithdrawRequest, WithdrawResponse> = Operation::post("/v1/withdraw");

/// Request: `object`, `limit` (50; at most 10,000).
/// Response: asks the connected hubs for receipts (13.5), then `own` withdrawals with each hub's `state`, `received`
/// ones, `kept_envelopes` (if any: how many unopened ones await confirmation, by domain), and `unseen_channels`. A
/// state is `destroyed`, `no-copy`, `revoked`, `scheduled`, `awaits-person`, `held` (with `ground`), `pending`,
/// `overdue`, `unreachable` or `unsupported`. A hub that is not sent the withdrawal has `undelivered`: `blocked`,
/// `suspended`, `removed` or `left`.
const LIST: Operation<WithdrawalListQuery, WithdrawalsResponse> = Operation::get("/v1/withdrawals");

/// Request: `{"object": UUID}` or `{"from": "EE"}`; `reason`.
/// Response: destroys those withdrawn copies now, unless they have a legal hold; their states in `received`.
const CONFIRM: Operation<ConfirmDestructionRequest, WithdrawalsResponse> = Operation::post("/v1/withdrawals/confirm");

/// Request: `{"object": UUID, "reason": "..."}`.
/// Response: takes its withdrawn versions off the suppression list; the recorded order.
const ALLOW: Operation<AllowContentRequest, OperatorActionRecord> = Operation::post("/v1/withdrawals/allow");

pub(crate) fn routes(withdrawals: WithdrawalService, misp: Arc<MispGateway>) -> Router {
    Routes::new(withdrawals)
        .blocking(WITHDRAW, |withdrawals, call, request| withdrawals.withdraw(call.caller, request))
        .awaiting(LIST, move |withdrawals, _, query| list_withdrawals(withdrawals, misp.clone(), query))
        .blocking(CONFIRM, |withdrawals, call, request| withdrawals.confirm_destruction(call.caller, request))
        .blocking(ALLOW, allow_republishing)
        .finish()
}

async fn list_withdrawals(
    control: WithdrawalService,
    misp: Arc<MispGateway>,
    query: WithdrawalListQuery,
) -> Result<WithdrawalsResponse, ApiError> {
    let object = query.object.as_deref().map(parse_uuid).transpose()?;
    let mut answer = control.refresh_receipts_and_list(object, query.limit.unwrap_or(LISTED).min(LISTED_MAX)).await?;
    for object in answer.own.iter().map(|own| &own.object).chain(answer.received.iter().map(|one| &one.object)) {
        answer.misp_servers.extend(block_in_place(|| misp.list_server_copies(&parse_uuid(object)?))?);
    }
    Ok(answer)
}

/// Removes a withdrawn object from the suppression list, and records the operator.
fn allow_republishing(
    control: &WithdrawalService,
    call: &Call,
    request: AllowContentRequest,
) -> Result<OperatorActionRecord, ServiceError> {
    let uid = call.caller.require_uid()?;
    let uuid = parse_uuid(&request.object)?;
    let reason = validate_operator_reason(request.reason)?;
    if !control.withdrawals.allow_republishing(&uuid)? {
        let message = format!("this hub has no record of withdrawn content of object {}", uuid.hyphenated());
        return Err(ServiceError::not_found_with_message(message)
            .with_hint("give the UUID from the error message of the rejected publish"));
    }
    let action = format!("allow the content of {} again", uuid.hyphenated());
    Ok(control.action_log.record_action(uid, action, reason))
}

pub(super) fn parse_uuid(text: &str) -> Result<ObjectUuid, ServiceError> {
    ObjectUuid::parse_hyphenated(&text.trim().to_lowercase()).map_err(|_| {
        ServiceError::usage_error("invalid UUID").with_hint("`cresset list` shows the UUID of each object")
    })
}

impl WithdrawalService {
    /// Takes back an object that this hub published, so that all hubs stop serving it, and records which operator
    /// did so. The request's class, such as `error` or `personal-data`, decides whether their copies are hidden or
    /// destroyed. Returns the affected versions and hubs. A dry run only reports them.
    pub fn withdraw(&self, caller: Caller, request: WithdrawRequest) -> Result<WithdrawResponse, ServiceError> {
        let uid = caller.require_uid()?;
        let uuid = parse_uuid(&request.object)?;
        let class = parse_class(&request.class).map_err(ServiceError::usage_error)?;
        let reason = validate_operator_reason(request.reason)?;

        // List the objects that were made from this one first, because they are withdrawn together with it.
        let derived = self.withdrawals.list_derived_objects(&uuid)?;

        let outcome = if request.dry_run {
            self.withdrawals.preview_withdrawal(&uuid)?
        } else {
            let by = format!("user {uid}");
            let outcome =
                self.withdrawals.withdraw(&LocalWithdrawalRequest { uuid, class, reason: reason.clone(), by })?;
            let action = format!("withdraw {} ({})", uuid.hyphenated(), class_name(class));
            self.action_log.record_action(uid, action, reason);

            if request.now {
                self.withdrawals.confirm_and_destroy(DestructionScope::Object(uuid))?;
            }
            outcome
        };

        // Report the class that is in force. An earlier withdrawal of the object may have set another one.
        let effective_class = match self.withdrawals.latest_withdrawal_class(&uuid)? {
            Some(recorded) if !request.dry_run => recorded,
            _ => class,
        };

        Ok(WithdrawResponse {
            object: uuid.hyphenated(),
            class: class_name(effective_class).to_owned(),
            versions: outcome.versions,
            recipients: outcome.hubs.iter().map(|hub| self.find_country_and_domain(hub).0).collect(),
            undelivered: self.withdrawals.list_unnotified_recipients(&uuid)?,
            recipients_incomplete: outcome.may_lack_hubs,
            derived: derived.iter().map(ObjectUuid::hyphenated).collect(),
            repeated: outcome.is_repeated,
            signed: outcome.is_signed,
            dry_run: request.dry_run,
            here: self.load_own_copy_status(&uuid)?,
        })
    }

    /// Lists withdrawals, after fetching current receipts from the other hubs.
    pub async fn refresh_receipts_and_list(
        &self,
        object: Option<ObjectUuid>,
        limit: usize,
    ) -> Result<WithdrawalsResponse, ServiceError> {
        let (mut records, cases) = block_in_place(|| self.load_withdrawals(object))?;

        // Overdue ones come first, then the newest.
        records.sort_by_cached_key(|record| std::cmp::Reverse((self.is_overdue(record), record.at)));
        let omitted = records.len().saturating_sub(limit);
        records.truncate(limit);

        withdrawals::refresh_receipts(&self.sync, &records).await;
        block_in_place(|| {
            // Read the records again, now with the receipts that were just fetched.
            let mut own = Vec::new();
            for record in &records {
                if let Some(current) = self.withdrawals.find_record(&record.uuid)? {
                    own.push(self.describe_own_withdrawal(&current)?);
                }
            }

            let foreign = cases.into_iter().filter(|case| case.origin != self.log.me);
            self.add_kept_envelopes(WithdrawalsResponse::new(own, omitted, self.merge_cases_by_object(foreign)?, limit))
        })
    }

    /// Loads the withdrawals of all objects, or of one, which must then be withdrawn.
    fn load_withdrawals(
        &self,
        object: Option<ObjectUuid>,
    ) -> Result<(Vec<WithdrawalRecord>, Vec<WithdrawalCase>), ServiceError> {
        let Some(uuid) = object else { return Ok((self.withdrawals.list_records()?, self.withdrawals.list_cases()?)) };

        let records = Vec::from_iter(self.withdrawals.find_record(&uuid)?);
        let cases = self.withdrawals.list_cases_of_object(&uuid)?;
        if records.is_empty() && cases.is_empty() {
            return Err(build_not_withdrawn_error(&uuid));
        }
        Ok((records, cases))
    }

    /// Confirms the destruction of this hub's copy of one withdrawn object, or of all that one hub withdrew, and
    /// records the operator.
    pub fn confirm_destruction(
        &self,
        caller: Caller,
        request: ConfirmDestructionRequest,
    ) -> Result<WithdrawalsResponse, ServiceError> {
        let uid = caller.require_uid()?;
        let reason = match request.reason {
            Some(reason) => validate_operator_reason(reason)?,
            None => String::new(),
        };

        let (selection, name) = match (&request.object, &request.from) {
            (Some(object), None) => {
                let uuid = parse_uuid(object)?;
                (DestructionScope::Object(uuid), uuid.hyphenated())
            }
            (None, Some(hub)) => {
                let roster = self.log.membership.snapshot().roster.clone();
                let hub = roster.find(hub).map_err(ServiceError::not_found_with_message)?;
                (DestructionScope::From(hub.id), format!("all that {} withdrew", hub.domain))
            }
            _ => return Err(ServiceError::usage_error("name either one object or one hub")),
        };

        let cases = self.withdrawals.confirm_and_destroy(selection)?;
        if cases.is_empty()
            && let DestructionScope::Object(uuid) = selection
        {
            return Err(build_not_withdrawn_error(&uuid));
        }

        self.action_log.record_action(uid, format!("confirm the destruction of {name}"), reason);
        let received = self.merge_cases_by_object(cases.into_iter())?;
        self.add_kept_envelopes(WithdrawalsResponse::new(Vec::new(), 0, received, LISTED_MAX))
    }

    /// Every response names the kept envelopes, because any of them may hold a version of an object that it calls destroyed.
    fn add_kept_envelopes(&self, mut response: WithdrawalsResponse) -> Result<WithdrawalsResponse, ServiceError> {
        for (hub, count) in self.withdrawals.count_kept_envelopes()? {
            let (_, domain) = self.find_country_and_domain(&hub);
            *response.kept_envelopes.entry(domain).or_default() += count;
        }
        Ok(response)
    }

    /// The withdrawn objects whose copy here is destroyed only if a person confirms it.
    fn list_awaiting_confirmation(&self) -> Result<Vec<ReceivedWithdrawal>, ServiceError> {
        // The case of a destroyed copy counts among the kept envelopes.
        let cases = self.withdrawals.list_open_cases()?.into_iter().filter(|case| case.destroyed.is_none());
        let mut open = self.merge_cases_by_object(cases)?;
        open.retain(|withdrawal| withdrawal.here.awaits_operator_confirmation());
        Ok(open)
    }

    pub(super) fn count_backlog(&self) -> Result<WithdrawalBacklog, ServiceError> {
        let overdue = self.withdrawals.list_pending_records()?.iter().filter(|recall| self.is_overdue(recall)).count();
        let awaiting = self.list_awaiting_confirmation()?.len();
        let envelopes: u64 = self.withdrawals.count_kept_envelopes()?.values().sum();
        Ok(WithdrawalBacklog { awaiting_confirmation: awaiting as u64 + envelopes, overdue: overdue as u64 })
    }

    pub(super) fn collect_backlog_warnings(&self) -> Vec<String> {
        let WithdrawalBacklog { awaiting_confirmation, overdue } = match self.count_backlog() {
            Ok(attention) => attention,
            Err(error) => return vec![error.to_string()],
        };
        let warnings = [
            (awaiting_confirmation, "withdrawn objects that are destroyed only if a person confirms it"),
            (overdue, "own withdrawals that a recipient has not honoured in time"),
        ];
        let warnings = warnings.into_iter().filter(|(count, _)| *count > 0);
        let unconfirmed = match self.withdrawals.list_unconfirmed().map(|objects| objects.len()) {
            Ok(0) => None,
            Ok(count) => Some(format!("own withdrawals that wait for `cresset publish confirm`: {count}")),
            Err(error) => Some(error.to_string()),
        };
        warnings
            .map(|(count, what)| format!("{what}: {count}; see `cresset object withdrawals`"))
            .chain(unconfirmed)
            .collect()
    }

    fn is_overdue(&self, recall: &WithdrawalRecord) -> bool {
        let snapshot = self.log.membership.snapshot();
        snapshot.active_hubs().iter().any(|hub| recall.is_overdue_at(&hub.id, self.log.now()))
    }

    /// Describes one of this hub's withdrawals, with the receipt of each other hub that received the object or may
    /// relay it.
    pub fn describe_own_withdrawal(&self, withdrawal: &WithdrawalRecord) -> Result<OwnWithdrawal, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let peers = self.sync.network.peers();

        let mut hubs = Vec::new();
        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != self.log.me) {
            // A hub that was not a recipient may still have relayed an encrypted copy (view). Skip it if it may
            // receive nothing, or if all copies went directly to others.
            let is_recipient = withdrawal.was_given_to(&hub.id);
            let may_hold_copy = is_recipient || snapshot.may_receive(&hub.id);
            if !may_hold_copy || withdrawal.list_views_visible_to(&hub.id).is_empty() {
                continue;
            }

            hubs.push(HubReceipt {
                country: hub.country.to_string(),
                domain: hub.domain.clone(),
                recipient: is_recipient,
                connected: peers.iter().any(|peer| peer.hub == hub.id),
                copy: CopyStatus::from_compliance(withdrawal.compliance_status(&hub.id, self.log.now())),
                undelivered: withdrawal.undelivered_reason(&snapshot, &self.log.me, hub),
                reported: withdrawal.reports.get(&hub.id).map(|report| report.at.0),
            });
        }

        // Recipients come before hubs that only relayed ciphertext.
        hubs.sort_by_key(|hub| (!hub.recipient, hub.country.clone()));

        Ok(OwnWithdrawal {
            object: withdrawal.uuid.hyphenated(),
            class: class_name(withdrawal.class.0).to_owned(),
            reason: withdrawal.reason.clone(),
            by: withdrawal.by.clone(),
            at: withdrawal.at.0,
            versions: withdrawal.version_count(),
            here: self.load_own_copy_status(&withdrawal.uuid)?,
            hubs,
            recipients_incomplete: withdrawal.may_lack_hubs(),
        })
    }

    /// The state of this hub's own copy; `None` if only other hubs' copies were withdrawn.
    fn load_own_copy_status(&self, uuid: &ObjectUuid) -> Result<Option<CopyStatus>, ServiceError> {
        let own = self.withdrawals.list_cases_of_object(uuid)?.into_iter().filter(|case| case.origin == self.log.me);
        Ok(self.merge_cases_by_object(own)?.pop().map(|withdrawal| withdrawal.here))
    }

    /// Merges the withdrawn versions of each object into one entry, which shows the version that is furthest from destruction.
    pub fn merge_cases_by_object(
        &self,
        cases: impl Iterator<Item = WithdrawalCase>,
    ) -> Result<Vec<ReceivedWithdrawal>, ServiceError> {
        let mut objects: BTreeMap<(ObjectUuid, HubId), (Receipt, WithdrawalCase)> = BTreeMap::new();
        for case in cases {
            let Some(object) = case.object else { continue };
            let key = (object.uuid, case.origin);
            let state = self.withdrawals.receipt_for_case(&case)?;

            // A greater state is further from destruction.
            if objects.get(&key).is_none_or(|(other, _)| *other < state) {
                objects.insert(key, (state, case));
            }
        }

        Ok(objects.into_iter().map(|((uuid, _), (state, case))| self.describe_case(&uuid, &case, state)).collect())
    }

    /// Describes a withdrawal that this hub has received, and the state of its own copy.
    fn describe_case(&self, uuid: &ObjectUuid, case: &WithdrawalCase, state: Receipt) -> ReceivedWithdrawal {
        let (country, domain) = self.find_country_and_domain(&case.origin);
        ReceivedWithdrawal {
            object: uuid.hyphenated(),
            country,
            domain,
            class: class_name(case.class.0).to_owned(),
            at: case.since.0,
            mass: case.is_mass,
            here: CopyStatus::from_compliance(ComplianceStatus::Reported(state)),
        }
    }

    fn find_country_and_domain(&self, hub: &HubId) -> (String, String) {
        let roster = self.log.membership.snapshot().roster.clone();
        let Some(entry) = roster.hub(hub) else { return (String::new(), hub.to_string()) };
        (entry.country.to_string(), entry.domain.clone())
    }
}

fn build_not_withdrawn_error(uuid: &ObjectUuid) -> ServiceError {
    ServiceError::not_found_with_message(format!(
        "this hub has no record of a withdrawal of object {}",
        uuid.hyphenated()
    ))
    .with_hint("`cresset object withdrawals` lists them")
}

const VERSION_LIFETIME: Duration = Duration::from_secs(5);

/// One item for each hub that has withdrawn such copies, since a mass withdrawal is one decision.
pub struct UnconfirmedDestructions(pub WithdrawalService);

impl WorkSource for UnconfirmedDestructions {
    fn prefixes(&self) -> &'static [&'static str] {
        &["withdrawal"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let mut by_hub = BTreeMap::<String, Vec<ReceivedWithdrawal>>::new();
        for withdrawal in self.0.list_awaiting_confirmation()? {
            let Some(newest) = reader.list_version_handles(&parse_uuid(&withdrawal.object)?)?.pop() else { continue };
            if reader.with_red().decide_grant_uncached(&newest)?.is_some() {
                by_hub.entry(withdrawal.domain.clone()).or_default().push(withdrawal);
            }
        }

        let build_item = |withdrawals: Vec<ReceivedWithdrawal>| {
            let oldest = withdrawals.iter().min_by_key(|withdrawal| withdrawal.at)?;
            let ReceivedWithdrawal { object, country, domain, class, at, .. } = oldest;
            Some(WorkItem {
                title: format!("{country} {domain} has withdrawn {}", pluralise_count(withdrawals.len(), "object")),
                summary: format!("Class {class}: a person decides whether the copy here is destroyed"),
                path: format!("/withdrawals/{object}"),
                command: format!("cresset object withdrawals {object}"),
                ..WorkItem::new(WorkKind::Withdrawal, format!("withdrawal-{domain}"), Tlp::Green, *at)
            })
        };
        Ok(by_hub.into_values().filter_map(build_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.0.list_awaiting_confirmation()?.into_iter().map(|one| one.object))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}
