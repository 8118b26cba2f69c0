//! `cresset hub leave`: leaving the consortium.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::orders::{
    OperatorActionLog, OperatorActionRecord, OperatorAttribution, to_operator_attribution, validate_operator_reason,
};
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, CommandResult, Operation, Output, Routes, Table, files};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::leaving::{find_signed_close_leaf, own_logs};
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::state::data_dir::LEGAL_HOLDS_MAX;
use cresset_hub::state::orders::{LeaveDecision, LegalHold, OperatorDecision};
use cresset_hub::text::escape_untrusted;
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, ObjectUuid};
use cresset_protocol::membership::proven_leaf::Departure;
use cresset_provenance::Store;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::limits::COUNTED_MAX;
use crate::log::LogQueryService;

/// Maximum request size; enough for the maximum number of legal holds with their grounds.
const ORDER_BYTES_MAX: usize = 16 << 20;

/// Response: what the hub holds of others, and, once it leaves, how far it is; at the end `closed` with the departure
/// in hexadecimal.
const PROGRESS: Operation<(), LeavingResponse> = Operation::get("/v1/leaving");

/// Request: `{"confirm": "hub.example", "reason": "...", "holds": [{"object": UUID, "ground": "..."}]}`.
/// Response: the hub leaves (5.18); repeating it changes nothing.
const LEAVE: Operation<LeavingRequest, LeavingResponse> = Operation::post("/v1/leaving").up_to(ORDER_BYTES_MAX);

pub(crate) const EXAMPLES: &[&str] = &["cresset hub leave --dry-run"];

/// Interval at which the hub is polled for progress.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Handles this hub's departure from the consortium.
#[derive(Clone)]
pub struct DepartureService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) action_log: OperatorActionLog,
    pub(super) logs: LogQueryService,
}

pub(crate) fn routes(departure: DepartureService) -> Router {
    Routes::new(departure)
        .awaiting(PROGRESS, async |departure, _, ()| Ok(departure.report_progress().await?))
        .awaiting(LEAVE, leave)
        .finish()
}

/// Starts this hub's permanent departure from the consortium at an operator's request, and reports the progress.
/// Idempotent: once leaving has begun, a repeated request only gets the progress report.
async fn leave(control: DepartureService, call: Call, request: LeavingRequest) -> Result<LeavingResponse, ApiError> {
    let uid = call.caller.require_uid()?;

    if control.log.leaving.is_requested() {
        return Ok(control.report_progress().await?);
    }

    // Leaving cannot be undone, so the operator must confirm it with the hub's domain.
    let domain = control.log.origin.domain();
    if request.confirm != domain {
        return Err(
            ServiceError::usage_error(format!("--confirm must be `{domain}`, not `{}`", request.confirm)).into()
        );
    }

    // Finish all checks before changing anything. Legal holds name copies that must be kept for legal reasons.
    control.check_can_leave()?;
    let reason = validate_operator_reason(request.reason)?;
    let holds = control.validate_legal_holds(request.holds)?;

    let order = OperatorDecision { uid, at: control.log.now(), reason };
    control.action_log.append_to_access_log(OperatorActionRecord {
        order: "leave the consortium".to_owned(),
        by: to_operator_attribution(&order),
    });

    let leaving = LeaveDecision { order, holds };
    control.log.data_dir.set_leave_decision(&leaving).map_err(ServiceError::internal)?;
    control.log.leaving.begin(leaving);
    Ok(control.report_progress().await?)
}

impl DepartureService {
    /// Leaving must be announced to the other hubs, so this hub must be able to sign and must not be suspended.
    fn check_can_leave(&self) -> Result<(), ServiceError> {
        let writes = self.log.state.status() == LogStatus::Writer && self.log.writer.status().gate_open;
        if !writes {
            let why = status::current_signing_status(&self.log);
            return Err(ServiceError::usage_error(format!("this hub cannot end its log now; it is {why}"))
                .with_hint("if this persists, ask the officers to remove the hub"));
        }
        if !self.log.membership.snapshot().may_receive(&self.log.me) {
            return Err(ServiceError::usage_error(
                "this hub is suspended: no other hub would accept its final log entries",
            )
            .with_hint("ask the officers to reinstate or to remove it"));
        }
        Ok(())
    }

    fn validate_legal_holds(&self, holds: Vec<RetainedObject>) -> Result<Vec<LegalHold>, ServiceError> {
        if holds.len() > LEGAL_HOLDS_MAX {
            return Err(ServiceError::usage_error(format!("at most {LEGAL_HOLDS_MAX} objects can be kept")));
        }
        let checked = holds.into_iter().map(|hold| {
            let object = ObjectUuid::parse_hyphenated(&hold.object)
                .map_err(|_| ServiceError::usage_error(format!("`{}` is not a UUID", hold.object)))?;
            let versions = self.store.objects.object_versions(&object)?;
            if !versions.iter().any(|record| record.origin != self.log.me && record.data_key.is_some()) {
                return Err(ServiceError::not_found(&format!("an object `{}` of another hub", hold.object)));
            }
            Ok(LegalHold { object, ground: validate_operator_reason(hold.ground)? })
        });
        checked.collect()
    }

    /// Reports how far this hub has come in leaving the consortium: how much data of other hubs it still stores,
    /// what it keeps for legal reasons, and whether its log is closed. It also works before anyone has decided to
    /// leave.
    pub async fn report_progress(&self) -> Result<LeavingResponse, ServiceError> {
        // Count the other hubs' data on another thread, because the store blocks.
        let control = self.clone();
        let held =
            run_blocking(move || Ok(control.store.foreign_holdings(&control.log.me, &own_logs(&control.lifecycle))?))
                .await?;

        let roster = self.log.membership.snapshot().roster.clone();
        let mut objects = Vec::new();
        for (id, count) in &held.objects {
            let hub = roster.hub(id).map_or_else(|| id.to_string(), |hub| hub.domain.clone());
            objects.push(HubObjectCount { hub, objects: *count });
        }

        // Copies kept for legal reasons, and the log's final entry, exist only once an operator has decided to leave.
        let leaving = self.log.leaving.leave_decision();
        let retain =
            |hold: &LegalHold| RetainedObject { object: hold.object.hyphenated(), ground: hold.ground.clone() };
        let (holds, closing_leaf) = match &leaving {
            Some(decision) => (decision.holds.iter().map(retain).collect(), find_signed_close_leaf(&self.lifecycle)?),
            None => (Vec::new(), None),
        };

        Ok(LeavingResponse {
            domain: self.log.origin.domain().to_owned(),
            ordered: leaving.as_ref().map(|leaving| to_operator_attribution(&leaving.order)),
            objects,
            holds,
            envelopes: held.envelopes,
            backups: held.backups,
            contacts: self.store.contacts()?.iter().filter(|held| held.hub != self.log.me).count() as u64,
            audience_keys: held.audience_keys,
            encryption_keys: self.log.membership.encryption_keys().len() as u64,
            deliveries: self.store.queues.delivery_count(COUNTED_MAX)?,
            trouble: self.log.leaving.last_error(),
            closed: closing_leaf.map(|index| self.prove_log_closed(index)).transpose()?,
        })
    }

    fn prove_log_closed(&self, index: LeafIndex) -> Result<ClosedLog, ServiceError> {
        let (opening, proof) = self.logs.load_opening_with_proof(index)?;
        let departure = Departure { log: self.log.id, opening, proof };
        Ok(ClosedLog {
            index: index.0,
            confirmed_by: self.logs.find_witnessing_states(&self.log.id, index)?.confirmed_by,
            departure: HEXLOWER.encode(&codec::encode(&departure)),
        })
    }
}

/// The request to leave, which cannot be undone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeavingRequest {
    /// Domain of this hub, so that nobody leaves by mistake.
    pub confirm: String,
    /// The reason, which is recorded.
    pub reason: String,
    /// Objects to keep on legal grounds.
    #[serde(default)]
    pub holds: Vec<RetainedObject>,
}

/// An object of another hub that is kept on a legal ground.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetainedObject {
    /// UUID.
    pub object: String,
    /// The legal ground for keeping the object, as recorded in the log.
    pub ground: String,
}

/// The progress of leaving, and how much data of other hubs is still stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeavingResponse {
    /// Domain of this hub.
    pub domain: String,
    /// Who requested the departure, if anybody has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordered: Option<OperatorAttribution>,
    /// Number of stored objects per other hub.
    pub objects: Vec<HubObjectCount>,
    /// What is kept on legal grounds.
    pub holds: Vec<RetainedObject>,
    /// Number of other hubs' encrypted envelopes still stored.
    pub envelopes: u64,
    /// Number of backups still stored for other hubs.
    pub backups: u64,
    /// Number of other hubs whose contacts are stored.
    pub contacts: u64,
    /// Number of other hubs' audience keys (shared by a group of recipients) still stored.
    pub audience_keys: u64,
    /// This hub's own encryption keys.
    pub encryption_keys: u64,
    /// Number of this hub's outgoing deliveries that are still pending.
    pub deliveries: u64,
    /// The problem that blocks progress, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// The end of the log, once it is signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub closed: Option<ClosedLog>,
}

/// The number of stored objects from one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HubObjectCount {
    /// Its domain.
    pub hub: String,
    /// Number of objects.
    pub objects: u64,
}

/// The last leaf of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClosedLog {
    pub index: u64,
    /// Countries whose hubs have confirmed it.
    pub confirmed_by: Vec<String>,
    /// The proof for the officers, in hexadecimal.
    pub departure: String,
}

#[derive(Debug, Args)]
pub struct LeaveArguments {
    /// Show what would happen, and change nothing.
    #[arg(long, required_unless_present = "confirm", conflicts_with = "confirm")]
    dry_run: bool,
    /// Leave now. Give this hub's domain to confirm; this cannot be undone.
    #[arg(long, value_name = "DOMAIN", requires = "reason")]
    confirm: Option<String>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Keep another hub's object on a legal ground, which is recorded in the log; repeatable.
    #[arg(long, value_name = "UUID=GROUND", value_parser = parse_hold)]
    hold: Vec<RetainedObject>,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

fn parse_hold(text: &str) -> Result<RetainedObject, &'static str> {
    let (object, ground) = text.split_once('=').ok_or("expected UUID=GROUND")?;
    Ok(RetainedObject { object: object.to_owned(), ground: ground.to_owned() })
}

pub fn run_leave_command(client: &ControlClient, arguments: &LeaveArguments, output: Output) -> CommandResult {
    let confirm = match &arguments.confirm {
        Some(domain) if !arguments.dry_run => domain,
        _ => {
            let answer = client.call(PROGRESS, &())?;
            return output.print_success(&answer, |answer| render_dry_run(answer, &arguments.hold));
        }
    };

    let request = LeavingRequest {
        confirm: confirm.clone(),
        reason: arguments.reason.clone().unwrap_or_default(),
        holds: arguments.hold.clone(),
    };
    let answer = leave_and_wait(client, &request)?;
    if let (Some(closed), Some(out)) = (&answer.closed, &arguments.out) {
        files::write_decoded_hex(out, &closed.departure)?;
    }
    output.print_success(&answer, |answer| render_departure(answer, arguments))
}

/// Sends the request and waits for completion. If interrupted, the hub carries on, and the same command resumes waiting.
fn leave_and_wait(client: &ControlClient, request: &LeavingRequest) -> Result<LeavingResponse, ClientError> {
    let mut answer = client.call(LEAVE, request)?;
    let mut last_progress = String::new();
    while answer.closed.is_none() {
        let left: u64 = answer.objects.iter().map(|held| held.objects).sum();
        let progress = match &answer.trouble {
            Some(trouble) => format!("waiting: {}", escape_untrusted(trouble)),
            None => format!("destroying other hubs' data: {left} objects, {} envelopes", answer.envelopes),
        };
        if progress != last_progress {
            eprintln!("{progress}");
            last_progress = progress;
        }
        std::thread::sleep(LOOK_PERIOD);
        answer = client.call(PROGRESS, &())?;
    }
    Ok(answer)
}

/// Renders what leaving the consortium would destroy and keep or, if it has begun, who requested it.
fn render_dry_run(answer: &LeavingResponse, holds: &[RetainedObject]) -> String {
    if let Some(decision) = &answer.ordered {
        let state = if answer.closed.is_some() { "has left" } else { "is leaving" };
        return format!(
            "{} {state}, as requested by user {}: {}\n",
            answer.domain,
            decision.uid,
            escape_untrusted(&decision.reason)
        );
    }

    let mut table = Table::new(2);
    for held in &answer.objects {
        table.add_row([&held.objects.to_string(), &format!("objects of {}", held.hub)]);
    }
    table.add_row([&answer.envelopes.to_string(), "encrypted envelopes that it keeps for others to fetch"]);
    table.add_row([&answer.backups.to_string(), "encrypted backups that it keeps for other hubs"]);
    table.add_row([&answer.contacts.to_string(), "contact lists of other hubs"]);
    table.add_row([&answer.audience_keys.to_string(), "group decryption keys received from other hubs"]);
    table.add_row([&answer.encryption_keys.to_string(), "of its own keys for decrypting what other hubs send"]);

    let retained = if holds.is_empty() {
        "  nothing: use --hold for objects that you are legally required to keep\n".to_owned()
    } else {
        holds.iter().map(|hold| format!("  {} stays: {}\n", hold.object, escape_untrusted(&hold.ground))).collect()
    };
    let waiting = match answer.deliveries {
        0 => String::new(),
        count => {
            format!(
                "{count} deliveries of this hub are pending; they are retried until the officers record that it has left.\n"
            )
        }
    };

    format!(
        "{domain} would leave the consortium for good. Nothing has changed yet.\n\nDestroyed, and stated in its log object by object:\n{}\nKept on \
         legal grounds, and stated:\n{retained}\nThen its log ends with CLOSE: it publishes and receives nothing more. Its own objects and its log stay here, \
         and its log at every other hub.\n{waiting}\nTo leave: cresset hub leave --confirm {domain} --reason TEXT --out FILE\n",
        table.render(),
        domain = answer.domain,
    )
}

fn render_departure(answer: &LeavingResponse, arguments: &LeaveArguments) -> String {
    let file = arguments.out.as_ref().map_or("the file that --out writes".to_owned(), |out| out.display().to_string());
    let last = answer.closed.as_ref().map_or(0, |closed| closed.index);
    let kept = match answer.holds.len() {
        0 => "No data of other hubs is left here.".to_owned(),
        some => format!("Only {some} objects of other hubs remain here, on the legal grounds recorded in the log."),
    };
    format!(
        "{} has left; leaf {last} ends its log. {kept}\n\nNext:\n  1. Send {file} to the officers: `cresset-pki roster next --left FILE`.\n  2. Let this \
         node run until they have listed the hub as gone: others may still lack the end of its log.\n  3. Destroy its backups, the recovery file and \
         every supplement to it: they hold keys that this node has destroyed.\n",
        answer.domain
    )
}
