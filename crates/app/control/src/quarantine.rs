//! `cresset peer quarantine`: setting aside what another hub has sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use clap::Args;
use cresset_api::caller::Caller;
use cresset_api::client::ControlClient;
use cresset_api::orders::{OperatorActionLog, OperatorAttribution, to_operator_attribution, validate_operator_reason};
use cresset_api::output::pluralise_count;
use cresset_api::{CommandResult, Operation, Output, Routes, Table};
use cresset_cli::period;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::quarantine::QuarantineService;
use cresset_hub::startup::HubServices;
use cresset_hub::state::orders::{HubQuarantine, OperatorDecision};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::membership::roster::HubEntry;
use serde::{Deserialize, Serialize};

/// Request: `hub`, `reason`, and either `since` or `"lift": true`.
/// Response: what is or was set aside (13.9): the counts `objects`, `formats`, `versions`, `reverted` and
/// `awaiting_confirmation`; the UUIDs `not_reverted` and `derived`; `since`, `replaced_since`, `lifted`, and whether
/// the hub still `receives`.
const ORDER: Operation<QuarantineRequest, QuarantineResponse> = Operation::post("/v1/quarantine");

/// Maximum number of UUIDs in each list of the text output; `--json` lists all.
const UUIDS_SHOWN: usize = 20;

/// Carries out and records operators' orders about quarantines.
#[derive(Clone)]
pub struct QuarantineOrders {
    log: Arc<LocalLog>,
    quarantines: QuarantineService,
    action_log: OperatorActionLog,
}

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

#[derive(Debug, Args)]
pub struct QuarantineArguments {
    /// Country, domain or hub id.
    hub: String,
    /// When the breach may have begun: a duration (24h, 7d), a day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start, required_unless_present = "lift")]
    since: Option<UnixSeconds>,
    /// End the quarantine, and serve again what the hub has not withdrawn.
    #[arg(long, conflicts_with = "since")]
    lift: bool,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

pub(crate) fn run_quarantine_command(
    client: &ControlClient,
    arguments: &QuarantineArguments,
    output: Output,
) -> CommandResult {
    let request = QuarantineRequest {
        hub: arguments.hub.clone(),
        since: arguments.since.map(|time| time.0),
        lift: arguments.lift,
        reason: arguments.reason.clone(),
    };
    let answer = client.call(ORDER, &request)?;
    output.print_success(&answer, |answer| if answer.lifted { render_lifted(answer) } else { render_imposed(answer) })
}

fn render_imposed(answer: &QuarantineResponse) -> String {
    let QuarantineResponse { country, domain, .. } = answer;
    let mut text =
        format!("What {country} {domain} has sent since {} is in quarantine.\n", format_utc_time(answer.since));
    if let Some(earlier) = answer.replaced_since.filter(|earlier| *earlier != answer.since) {
        text.push_str(&format!("This replaces the quarantine since {}.\n", format_utc_time(earlier)));
    }

    text.push_str(&format!("Set aside: {}, and its duty contacts.\n", describe_amount(answer)));
    if !answer.formats.is_empty() {
        let mut table = Table::with_heading(2, &["format", "objects"]);
        for (format, count) in &answer.formats {
            table.add_row([&escape_untrusted(format), &count.to_string()]);
        }
        text.push_str(&table.render());
    }
    if answer.reverted > 0 {
        text.push_str(&format!("Served in the last earlier version: {}.\n", count_objects(answer.reverted)));
    }
    text.push_str(&render_uuids(
        "Not served at all, because the earlier version is withdrawn, restricted or destroyed, as old editions of feeds are",
        &answer.not_reverted,
    ));
    text.push_str(&render_uuids(
        "Derived from it at this hub, and still shared; check or withdraw them",
        &answer.derived,
    ));
    text.push_str(&render_waiting_destructions(answer));

    if answer.receives {
        text.push_str(&format!("This hub still shares with {country}; `cresset peer block {domain}` stops that.\n"));
    }
    text + "Connectors follow in their next round. Other hubs must order their own quarantine.\n"
}

fn render_lifted(answer: &QuarantineResponse) -> String {
    let QuarantineResponse { country, domain, .. } = answer;
    let mut text = format!(
        "The quarantine of {country} {domain} is lifted.\nNo longer set aside: {}, and any that waited unopened.\n",
        describe_amount(answer)
    );
    text.push_str(&render_waiting_destructions(answer));
    if !answer.receives {
        text.push_str(&format!("{country} is still blocked, suspended or no member; see `cresset peer list`.\n"));
    }
    text
}

fn describe_amount(answer: &QuarantineResponse) -> String {
    format!("{} of {}", pluralise_count(answer.versions as usize, "version"), count_objects(answer.objects))
}

fn count_objects(count: u64) -> String {
    pluralise_count(count as usize, "object")
}

fn render_uuids(heading: &str, uuids: &[String]) -> String {
    if uuids.is_empty() {
        return String::new();
    }

    let mut text = format!("{heading}:\n");
    text.extend(uuids.iter().take(UUIDS_SHOWN).map(|uuid| format!("  {uuid}\n")));
    if uuids.len() > UUIDS_SHOWN {
        text.push_str(&format!("  and {} more, which --json lists\n", uuids.len() - UUIDS_SHOWN));
    }
    text
}

fn render_waiting_destructions(answer: &QuarantineResponse) -> String {
    if answer.awaiting_confirmation == 0 {
        return String::new();
    }
    format!(
        "Withdrawn by {}, and destroyed only if you confirm it: {}; see `cresset object withdrawals`.\n",
        answer.country,
        count_objects(answer.awaiting_confirmation)
    )
}
