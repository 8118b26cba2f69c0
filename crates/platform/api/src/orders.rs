//! Blocking peers, the emergency stop, and the record of operator actions.

use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_hub::activity::{Activity, ActivityRecord, RecordIndex};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::{HubBlockReason, MembershipSnapshot};
use cresset_hub::missed::{MissedUpdateService, MissedUpdates};
use cresset_hub::startup::HubServices;
use cresset_hub::state::orders::{OperatorDecision, OperatorRestrictions, UNCONFIRMED_RESTORE};
use cresset_hub::subject::SubjectValueMatcher;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_protocol::log::events::{ActionKind, HubEvent, PeerOrder};
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_provenance::Store;
use serde::{Deserialize, Serialize};

use crate::caller::Caller;

/// The response to an operator's request to override the start-up check (the gate).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GateResponse {
    /// Whether the override took effect, so that the hub signs its log.
    pub open: bool,
    /// The operators' approvals so far.
    pub words: Vec<OperatorAttribution>,
    /// The deadline for the second approval, in POSIX seconds; absent once the gate is open.
    pub until: Option<u64>,
}

/// Who took or approved an action, when and why.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OperatorAttribution {
    /// Unix user id at the control socket.
    pub uid: u32,
    /// The reason that the operator gave.
    pub reason: String,
    /// POSIX seconds.
    pub at: u64,
}

/// An emergency stop or block. It applies at once, and until it is lifted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum EmergencyStopRequest {
    /// Disconnect a hub and send it nothing.
    Block {
        /// Country, domain or hexadecimal id.
        hub: String,
        /// The reason, which is recorded.
        reason: String,
    },
    /// Lift the block on a hub.
    Unblock {
        /// Country, domain or hexadecimal id.
        hub: String,
        /// The reason, which is recorded.
        reason: String,
    },
    /// Stop all releases.
    Stop {
        /// The reason, which is recorded.
        reason: String,
    },
    /// Resume releases.
    Start {
        /// The reason, which is recorded.
        reason: String,
    },
}

/// The current blocks and emergency stop.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EmergencyStopResponse {
    pub blocked: Vec<BlockedHub>,
    /// The domains of the hubs in quarantine, which the end of a block does not lift.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quarantined: Vec<String>,
    /// Who stopped releases, if somebody did.
    pub stopped: Option<OperatorAttribution>,
    /// When a block or the stop is lifted: the updates that hubs have missed until then.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<MissedUpdates>,
}

/// A hub that this hub's operators have blocked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockedHub {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Who blocked it.
    pub by: OperatorAttribution,
}

/// The recorded operator actions.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OperatorActionList {
    /// Oldest first.
    pub orders: Vec<OperatorActionRecord>,
    /// Whether there are more than fit into one response.
    #[serde(default)]
    pub truncated: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OperatorActionRecord {
    /// A description, such as `block EE ee.hub.example`.
    pub order: String,
    /// By whom, when and why.
    pub by: OperatorAttribution,
}

impl OperatorActionRecord {
    /// Writes the action to the activity record, or fails. For an action that must not happen without its record.
    pub fn write_or_fail(self, log: &LocalLog) -> Result<(), ServiceError> {
        Ok(log.activity.write(&[self.into_activity_record(log)])?)
    }

    fn into_activity_record(self, log: &LocalLog) -> ActivityRecord {
        let OperatorAttribution { uid, reason, at } = self.by;
        let record = log.activity.attribute_order(ActionKind::OtherChange, uid, self.order, reason);
        ActivityRecord { first: UnixSeconds(at), last: UnixSeconds(at), ..record }
    }
}

fn to_action_record(record: ActivityRecord) -> Option<OperatorActionRecord> {
    let Activity::Order { user, text, reason, .. } = record.activity else { return None };
    let by = OperatorAttribution { uid: user, reason, at: record.first.0 };
    let order = match record.actor.subject.account() {
        Some(account) => format!("{text} [by account {account}]"),
        None => text,
    };
    Some(OperatorActionRecord { order, by })
}

/// Records operators' actions.
#[derive(Clone)]
pub struct OperatorActionLog {
    store: Arc<Store>,
    log: Arc<LocalLog>,
    missed: Arc<MissedUpdateService>,
}

const ORDERS_MAX: usize = 10_000;
const ORDERS_AT_ONE_TIME_MAX: usize = 256;

impl OperatorActionLog {
    /// Creates the service for a running hub.
    pub fn new(hub: &HubServices) -> Self {
        Self { store: hub.store.clone(), log: hub.log.clone(), missed: hub.missed.clone() }
    }

    /// Carries out an operator's emergency request, as when a peer hub may be compromised: blocks or unblocks that
    /// one peer, or stops or resumes all sharing.
    ///
    /// Returns the restrictions that are then in force and, if one was lifted, the updates that peers have missed.
    pub fn apply_emergency_request(
        &self,
        caller: Caller,
        request: EmergencyStopRequest,
    ) -> Result<EmergencyStopResponse, ServiceError> {
        // The action is recorded under the operator's Unix user id, so a caller without one is refused.
        let uid = caller.require_uid()?;
        let at = self.log.now();

        // List the missed updates before lifting a restriction, because the hub then starts to send them at once.
        let mut missed = match request {
            EmergencyStopRequest::Unblock { .. } | EmergencyStopRequest::Start { .. } => {
                self.list_missed_updates_or_empty()
            }
            EmergencyStopRequest::Block { .. } | EmergencyStopRequest::Stop { .. } => Vec::new(),
        };

        // Apply the request, then record who made it and why.
        let (description, reason) = match request {
            EmergencyStopRequest::Block { hub, reason } => {
                self.block_peer_hub(&hub, OperatorDecision { uid, at, reason })?
            }
            EmergencyStopRequest::Unblock { hub, reason } => self.unblock_hub(&hub, reason)?,
            EmergencyStopRequest::Stop { reason } => self.stop_releases(OperatorDecision { uid, at, reason })?,
            EmergencyStopRequest::Start { reason } => self.resume_releases(reason)?,
        };
        self.append_to_access_log(OperatorActionRecord {
            order: description,
            by: OperatorAttribution { uid, reason, at: at.0 },
        });

        // The list was made while the restriction still applied, so bring the state of each entry up to date.
        self.missed.refresh_report_sending_states(&mut missed);
        Ok(self.describe_restrictions(missed))
    }

    /// Blocks the named hub. Returns the action's description and the validated reason.
    fn block_peer_hub(&self, name: &str, mut decision: OperatorDecision) -> Result<(String, String), ServiceError> {
        let hub = self.find_other_hub(name)?;
        decision.reason = validate_operator_reason(decision.reason)?;

        self.update_restrictions(|restrictions| restrictions.block(hub.id, decision.clone()))?;
        self.log.log_event(HubEvent::PeerOrder { hub: hub.id, order: PeerOrder::Block });
        Ok((format!("block {}", format_hub_name(&hub)), decision.reason))
    }

    /// Unblocks the named hub. Returns the action's description and the validated reason.
    fn unblock_hub(&self, name: &str, reason: String) -> Result<(String, String), ServiceError> {
        let hub = self.find_other_hub(name)?;
        let reason = validate_operator_reason(reason)?;

        let was_blocked = self.update_restrictions(|restrictions| restrictions.unblock(&hub.id))?;
        if !was_blocked {
            return Err(ServiceError::usage_error(format!("{} is not blocked here", format_hub_name(&hub)))
                .with_hint("`cresset peer list` shows the status of every hub"));
        }

        self.log.log_event(HubEvent::PeerOrder { hub: hub.id, order: PeerOrder::Unblock });
        Ok((format!("unblock {}", format_hub_name(&hub)), reason))
    }

    /// Stops all releases. Returns the action's description and the validated reason.
    fn stop_releases(&self, mut decision: OperatorDecision) -> Result<(String, String), ServiceError> {
        decision.reason = validate_operator_reason(decision.reason)?;
        self.update_restrictions(|restrictions| restrictions.releases = Some(decision.clone()))?;
        Ok(("stop releases".to_owned(), decision.reason))
    }

    /// Resumes releases. Returns the action's description and the validated reason.
    fn resume_releases(&self, reason: String) -> Result<(String, String), ServiceError> {
        let reason = validate_operator_reason(reason)?;

        let lifted_stop = self.update_restrictions(|restrictions| {
            restrictions.unconfirmed_restore = None;
            restrictions.releases.take()
        })?;
        if lifted_stop.is_none() {
            return Err(ServiceError::usage_error("releases are not stopped"));
        }
        Ok(("start releases".to_owned(), reason))
    }

    /// A failure is only logged, so that it cannot keep a hub blocked.
    fn list_missed_updates_or_empty(&self) -> Vec<MissedUpdates> {
        let report = self.missed.report();
        report
            .inspect_err(|error| tracing::error!(%error, "cannot list the updates that hubs have missed"))
            .unwrap_or_default()
    }

    fn update_restrictions<T>(&self, change: impl FnOnce(&mut OperatorRestrictions) -> T) -> Result<T, ServiceError> {
        self.log.membership.update_restrictions(self.log.now(), change).map_err(ServiceError::internal)
    }

    /// Lists the most recent operator actions, oldest first.
    pub fn list_actions(&self) -> Result<OperatorActionList, ServiceError> {
        self.log.activity.import_offline_actions();

        let mut orders = self.load_actions_of_earlier_releases()?;
        let newest = self.log.activity.list_newest(RecordIndex::Orders, ORDERS_MAX + 1)?;
        orders.extend(newest.into_iter().filter_map(to_action_record));
        orders.sort_by_key(|order| order.by.at);

        // Keep the newest, so that filling the record cannot hide a later action.
        let surplus = orders.len().saturating_sub(ORDERS_MAX);
        Ok(OperatorActionList { orders: orders.split_off(surplus), truncated: surplus > 0 })
    }

    /// Lists the first operator actions since a time, oldest first.
    pub fn list_actions_since(&self, since: u64) -> Result<OperatorActionList, ServiceError> {
        self.log.activity.import_offline_actions();

        let mut orders = self.load_actions_of_earlier_releases()?;
        orders.retain(|order| order.by.at >= since);
        orders.extend(self.load_actions_since(since, ORDERS_MAX + 1)?);
        orders.sort_by_key(|order| order.by.at);

        let truncated = orders.len() > ORDERS_MAX;
        orders.truncate(ORDERS_MAX);
        Ok(OperatorActionList { orders, truncated })
    }

    /// Finds the actions that were taken at any of these times.
    pub fn find_actions_at(&self, times: &[u64]) -> Result<Vec<OperatorActionRecord>, ServiceError> {
        let mut orders = self.load_actions_of_earlier_releases()?;
        for time in times {
            orders.extend(self.load_actions_since(*time, ORDERS_AT_ONE_TIME_MAX)?);
        }
        orders.retain(|order| times.contains(&order.by.at));
        Ok(orders)
    }

    fn load_actions_since(&self, since: u64, limit: usize) -> Result<Vec<OperatorActionRecord>, ServiceError> {
        let mut orders = Vec::new();
        self.log.activity.visit(RecordIndex::Orders, UnixSeconds(since), &mut |record| {
            orders.extend(to_action_record(record));
            if orders.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(orders)
    }

    /// Lists the recorded actions that contain a data subject's value, without repeating the value.
    pub fn find_actions_with_value(&self, needle: &SubjectValueMatcher) -> Result<Vec<String>, ServiceError> {
        let mut found = Vec::new();
        self.for_each_action(|OperatorActionRecord { order, by }| {
            if needle.is_in_text(&order) || needle.is_in_text(&by.reason) {
                let action = format!("the action of user {} at {}", by.uid, format_utc_time(by.at));
                found.push(format!("{action} in `cresset audit orders`: auditors rely on that record"));
            }
        })?;
        Ok(found)
    }

    fn for_each_action(&self, mut visit: impl FnMut(OperatorActionRecord)) -> Result<(), ServiceError> {
        self.load_actions_of_earlier_releases()?.into_iter().for_each(&mut visit);
        self.log.activity.visit(RecordIndex::Orders, UnixSeconds(0), &mut |record| {
            if let Some(order) = to_action_record(record) {
                visit(order);
            }
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    /// The actions that releases up to 0.4.0 wrote to their access log.
    fn load_actions_of_earlier_releases(&self) -> Result<Vec<OperatorActionRecord>, ServiceError> {
        let mut orders = Vec::new();
        let mut next = 0;
        loop {
            let entries = self.store.policies.accesses(next, ORDERS_MAX)?;
            let Some((last, _)) = entries.last() else { return Ok(orders) };
            next = last + 1;
            orders.extend(entries.iter().filter_map(|(_, entry)| parse_action_record(entry)));
        }
    }

    /// Records an operator action with the current time.
    pub fn record_action(&self, uid: u32, order: String, reason: String) -> OperatorActionRecord {
        let record = OperatorActionRecord { order, by: OperatorAttribution { uid, reason, at: self.log.now().0 } };
        self.append_to_access_log(record.clone());
        record
    }

    /// Writes an action to the activity record, now or later, so that a full disk cannot prevent an emergency action.
    pub fn append_to_access_log(&self, record: OperatorActionRecord) {
        tracing::warn!(order = record.order, uid = record.by.uid, reason = record.by.reason, "operator action");
        self.log.activity.write_or_enqueue(record.into_activity_record(&self.log));
    }

    fn describe_restrictions(&self, missed: Vec<MissedUpdates>) -> EmergencyStopResponse {
        let snapshot = self.log.membership.snapshot();
        let blocked = snapshot.barred.iter().filter_map(|(hub, bar)| match bar {
            HubBlockReason::Blocked(order) => {
                let hub = snapshot.roster.hub(hub)?;
                Some(BlockedHub {
                    country: hub.country.to_string(),
                    domain: hub.domain.clone(),
                    by: to_operator_attribution(order),
                })
            }
            _ => None,
        });
        let quarantined = snapshot.quarantines.iter().filter_map(|quarantine| snapshot.roster.hub(&quarantine.hub));
        EmergencyStopResponse {
            blocked: blocked.collect(),
            quarantined: quarantined.map(|hub| hub.domain.clone()).collect(),
            stopped: snapshot.stopped.as_ref().map(to_operator_attribution),
            missed,
        }
    }

    /// Looks up the hub that an order names, which must not be this one.
    pub fn find_other_hub(&self, text: &str) -> Result<HubEntry, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let hub =
            snapshot.roster.find(text).map_err(|error| ServiceError::not_found_with_message(error.to_string()))?;
        if hub.id == self.log.me {
            return Err(ServiceError::usage_error("you named the local hub")
                .with_hint("to stop this hub's sharing, use `cresset sharing stop`"));
        }
        Ok(hub.clone())
    }
}

/// Parses an access log entry, if it is an operator action.
fn parse_action_record(entry: &[u8]) -> Option<OperatorActionRecord> {
    serde_json::from_slice::<OperatorActionRecord>(entry).ok().or_else(|| {
        let gate: GateResponse = serde_json::from_slice(entry).ok()?;
        Some(OperatorActionRecord { order: "open the gate".to_owned(), by: gate.words.last()?.clone() })
    })
}

/// Warnings about blocks, quarantines, suspensions and stopped releases.
pub fn list_restriction_warnings(snapshot: &MembershipSnapshot, me: &HubId) -> Vec<String> {
    let mut warnings = Vec::new();
    if snapshot.roster.hub(me).is_some_and(|own| own.status != HubStatus::Active) {
        warnings.push("the roster does not list this hub as active: other hubs send it nothing".to_owned());
    }

    for (id, bar) in &snapshot.barred {
        let Some(hub) = snapshot.roster.hub(id).filter(|hub| hub.status == HubStatus::Active) else { continue };
        warnings.push(match bar {
            _ if id == me => format!("this hub is {bar}"),
            HubBlockReason::Blocked(_) => {
                format!("{} is {bar}; `cresset peer unblock {}` ends it", format_hub_name(hub), hub.country)
            }
            _ => format!("{} is {bar}", format_hub_name(hub)),
        });
    }

    for quarantine in &snapshot.quarantines {
        // The quarantine of a former member stays for good, and needs nobody's attention.
        let Some(hub) = snapshot.roster.hub(&quarantine.hub).filter(|hub| hub.status.in_standing()) else { continue };
        warnings.push(format!(
            "what {} has sent since {} is in quarantine, by order of {}; `cresset peer quarantine {} --lift` ends it",
            format_hub_name(hub),
            format_utc_time(quarantine.since.0),
            quarantine.order,
            hub.country
        ));
    }

    if snapshot.is_restore_unconfirmed {
        warnings.push(UNCONFIRMED_RESTORE.to_owned());
    }
    if let Some(order) = &snapshot.stopped {
        warnings.push(format!("releases are stopped by {order}; `cresset sharing start` ends it"));
    }
    warnings
}

fn format_hub_name(hub: &HubEntry) -> String {
    format!("{} {}", hub.country, hub.domain)
}

pub fn to_operator_attribution(order: &OperatorDecision) -> OperatorAttribution {
    OperatorAttribution { uid: order.uid, reason: order.reason.clone(), at: order.at.0 }
}

pub fn validate_operator_reason(text: String) -> Result<String, ServiceError> {
    let reason = text.trim();
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        return Err(ServiceError::usage_error(format!("give a reason of 1 to {REASON_BYTES_MAX} bytes")));
    }
    Ok(reason.to_owned())
}
