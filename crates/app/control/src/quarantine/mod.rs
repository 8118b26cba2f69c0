//! Setting aside what another hub has sent.

pub mod commands;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use cresset_api::caller::Caller;
use cresset_api::orders::{OperatorActionLog, OperatorAttribution, to_operator_attribution, validate_operator_reason};
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::quarantine::QuarantineService;
use cresset_hub::startup::HubServices;
use cresset_hub::state::orders::{HubQuarantine, OperatorDecision};
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::membership::roster::HubEntry;
use serde::{Deserialize, Serialize};

/// Carries out and records operators' orders about quarantines.
#[derive(Clone)]
pub struct QuarantineOrders {
    log: Arc<LocalLog>,
    quarantines: QuarantineService,
    action_log: OperatorActionLog,
}

/// Request: `hub`, `reason`, and either `since` or `"lift": true`.
/// Response: what is or was set aside (13.9): the counts `objects`, `formats`, `versions`, `reverted` and
/// `awaiting_confirmation`; the UUIDs `not_reverted` and `derived`; `since`, `replaced_since`, `lifted`, and whether
/// the hub still `receives`.
const ORDER: Operation<QuarantineRequest, QuarantineResponse> = Operation::post("/v1/quarantine");

pub(crate) fn routes(orders: QuarantineOrders) -> Router {
    Routes::new(orders).blocking(ORDER, |orders, call, request| orders.apply_request(call.caller, request)).finish()
}

impl QuarantineOrders {
    /// Creates the service for a running hub.
    pub fn new(services: &HubServices) -> Self {
        Self {
            log: services.log.clone(),
            quarantines: QuarantineService::new(services.publisher.clone(), services.withdrawals.clone()),
            action_log: OperatorActionLog::new(services),
        }
    }

    /// Orders or lifts a quarantine. It blocks.
    pub fn apply_request(
        &self,
        caller: Caller,
        request: QuarantineRequest,
    ) -> Result<QuarantineResponse, ServiceError> {
        let uid = caller.require_uid()?;
        let hub = self.action_log.find_other_hub(&request.hub)?;
        let order = OperatorDecision { uid, at: self.log.now(), reason: validate_operator_reason(request.reason)? };

        match (request.since, request.lift) {
            (Some(since), false) => self.impose(&hub, UnixSeconds(since), order),
            (None, true) => self.lift(&hub, order),
            _ => Err(ServiceError::usage_error("give either `since` or `lift`")),
        }
    }

    fn impose(
        &self,
        hub: &HubEntry,
        since: UnixSeconds,
        order: OperatorDecision,
    ) -> Result<QuarantineResponse, ServiceError> {
        let replaced_since = self.log.membership.snapshot().quarantine_of(&hub.id).map(|earlier| earlier.since.0);
        let quarantine = self.quarantines.impose(hub, since, order.clone())?;
        let action = format!("quarantine {} {} since {}", hub.country, hub.domain, format_utc_time(since.0));
        self.action_log.record_action(order.uid, action, order.reason);

        let response = self.describe_effects(hub, &quarantine).map_err(|error| {
            error.with_hint("the quarantine is in force; repeat the command to see what it sets aside")
        })?;
        Ok(QuarantineResponse { replaced_since, ..response })
    }

    fn lift(&self, hub: &HubEntry, order: OperatorDecision) -> Result<QuarantineResponse, ServiceError> {
        let name = format!("{} {}", hub.country, hub.domain);
        let snapshot = self.log.membership.snapshot();
        let Some(quarantine) = snapshot.quarantine_of(&hub.id) else {
            return Err(ServiceError::usage_error(format!("{name} is not in quarantine here"))
                .with_hint("`cresset status` shows the quarantines in force"));
        };

        let response = self.describe_effects(hub, quarantine)?;
        self.quarantines.lift(quarantine)?;
        self.action_log.record_action(order.uid, format!("lift the quarantine of {name}"), order.reason);
        Ok(QuarantineResponse { lifted: true, ..response })
    }

    fn describe_effects(&self, hub: &HubEntry, quarantine: &HubQuarantine) -> Result<QuarantineResponse, ServiceError> {
        let effects = self.quarantines.measure_effects(quarantine)?;
        Ok(QuarantineResponse {
            country: hub.country.to_string(),
            domain: hub.domain.clone(),
            since: quarantine.since.0,
            replaced_since: None,
            lifted: false,
            receives: self.log.membership.snapshot().may_receive(&hub.id),
            objects: effects.objects.values().sum(),
            formats: effects.objects,
            versions: effects.versions,
            reverted: effects.reverted,
            not_reverted: effects.not_reverted.iter().map(ObjectUuid::hyphenated).collect(),
            derived: effects.derived.iter().map(ObjectUuid::hyphenated).collect(),
            awaiting_confirmation: effects.awaiting_confirmation,
        })
    }
}

/// The quarantines in force.
pub(crate) fn list_quarantined_hubs(snapshot: &MembershipSnapshot) -> Vec<QuarantinedHub> {
    let mut hubs = Vec::new();
    for quarantine in &snapshot.quarantines {
        let Some(hub) = snapshot.roster.hub(&quarantine.hub) else { continue };
        hubs.push(QuarantinedHub {
            country: hub.country.to_string(),
            domain: hub.domain.clone(),
            since: quarantine.since.0,
            by: to_operator_attribution(&quarantine.order),
        });
    }
    hubs
}

/// `POST /v1/quarantine`. It has either `since` or `lift`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct QuarantineRequest {
    /// Country, domain or hexadecimal id.
    pub hub: String,
    /// Set aside what the hub has logged from this time on, in POSIX seconds.
    #[serde(default)]
    pub since: Option<u64>,
    /// End the hub's quarantine.
    #[serde(default)]
    pub lift: bool,
    /// The reason, which is recorded.
    pub reason: String,
}

/// What a quarantine sets aside or, if it is lifted, had set aside.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuarantineResponse {
    /// The hub's two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Start of the quarantine, in POSIX seconds.
    pub since: u64,
    /// The start of the quarantine that this one replaces.
    pub replaced_since: Option<u64>,
    /// Whether the quarantine has ended.
    pub lifted: bool,
    /// Whether this hub still shares with that hub.
    pub receives: bool,
    /// Number of objects with a version in quarantine.
    pub objects: u64,
    /// The same, by media type.
    pub formats: BTreeMap<String, u64>,
    /// Number of versions in quarantine.
    pub versions: u64,
    /// Number of objects that are served in an earlier version.
    pub reverted: u64,
    /// UUIDs of the objects whose earlier version is withdrawn, restricted or destroyed.
    pub not_reverted: Vec<String>,
    /// UUIDs of this hub's objects that are derived from a version in quarantine. They are still shared.
    pub derived: Vec<String>,
    /// Number of withdrawn objects whose destruction waits for a person.
    pub awaiting_confirmation: u64,
}

/// A quarantine in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QuarantinedHub {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Start of the quarantine, in POSIX seconds.
    pub since: u64,
    /// Who ordered it.
    pub by: OperatorAttribution,
}
