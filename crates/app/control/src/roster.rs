//! `cresset roster`: importing rosters, suspensions and the consortium's policy bundle.
//!
//! Where the officers cannot decide, hubs do: they consent to a rescue roster, or move to the chain of rosters that most hubs follow.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::orders::{OperatorActionRecord, OperatorAttribution};
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, CommandResult, ExitCode, Operation, Output, Routes, files};
use cresset_crypto::Verifier;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::renewal::listing::find_key_mismatches_in;
use cresset_hub::log::LocalLog;
use cresset_hub::log::records::LeafMaker;
use cresset_hub::log::two_person::{OperatorApproval, TwoPersonOutcome};
use cresset_hub::membership::{HubBlockReason, MembershipSnapshot};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_policy::PolicyBundle;
use cresset_protocol::ids::{Binding, LeafIndex, RosterDigest, RosterVersion};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{PublicShare, RosterShare};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::rescue::Consent;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{AppendResponse, NewLeaf};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::log::LogQueryService;
use crate::policy::{ImportedPolicy, PolicyAdminService};

/// Request: body: a roster file (5.11) or a suspension (5.7).
/// Response: version now in force, and who is suspended.
const IMPORT: Operation<(), RosterImportResponse> = Operation::post_query("/v1/roster");

/// Request: `digest`; body: an unsigned roster body with this digest.
/// Response: the caller's confirmation, by Unix user, that this hub agrees to it without the old quorum (5.4); once a
/// second user has confirmed within ten minutes, the leaf that says it, and the consent in hexadecimal.
pub(crate) const CONSENT: Operation<ConsentQuery, ConsentResponse> = Operation::post_query("/v1/roster/consent");

/// Request: `digest`; body: a roster file from version 0 whose newest version has this digest.
/// Response: the caller's confirmation, by Unix user, that this hub is to follow that chain (5.5): `version`, `digest`,
/// `users`, and `until` while a second user has to confirm.
pub(crate) const SWITCH: Operation<ConsentQuery, SwitchResponse> = Operation::post_query("/v1/roster/switch");

/// Imports files that the officers have issued.
#[derive(Clone)]
pub struct RosterImportService {
    pub(super) log: Arc<LocalLog>,

    pub(super) policies: PolicyAdminService,
}

pub(crate) fn routes(rosters: RosterImportService) -> Router {
    Routes::new(rosters)
        .awaiting(IMPORT, async |rosters, mut call, ()| {
            let file = call.read_upload(ROSTER_CHAIN_BYTES_MAX).await?;
            Ok(rosters.import_roster_suspension_or_policy(file).await?)
        })
        .finish()
}

impl RosterImportService {
    /// Accepts the rosters in a packet, and returns its policy bundle if the roster in force names that.
    fn apply_rosters_and_extract_policy(&self, bytes: &[u8]) -> Result<Option<PolicyBundle>, ServiceError> {
        let refuse = |reason: &str| {
            ServiceError::integrity_error(reason).with_hint("ask for the packet of the officer who signs last")
        };
        let packet = Packet::from_bytes(bytes).map_err(|_| refuse("the packet is damaged or incomplete"))?;
        let rosters = packet.rosters().ok_or_else(|| refuse("the packet has no signed roster"))?;
        let file = RosterFile::from_bytes(rosters).map_err(ServiceError::integrity_error)?;

        let membership = &self.log.membership;
        let before = membership.snapshot().roster.digest();
        membership.verify_and_apply_rosters(&file.rosters, self.log.now()).map_err(ServiceError::integrity_error)?;
        let snapshot = membership.snapshot();
        if snapshot.roster.digest() == before && packet.of_kind(PartKind::PROPOSAL).next().is_some() {
            return Err(refuse("the packet has no new roster, only a proposal that lacks a quorum of signatures"));
        }

        let agreed = snapshot.roster.body().policy;
        let mut bundles = packet.of_kind(PartKind::POLICY).filter_map(|bytes| PolicyBundle::from_bytes(bytes).ok());
        Ok(bundles.find(|bundle| Some(bundle.digest()) == agreed))
    }

    /// Imports new roster versions, a suspension, or a consortium policy bundle, depending on the file's content.
    pub async fn import_roster_suspension_or_policy(
        &self,
        bytes: Vec<u8>,
    ) -> Result<RosterImportResponse, ServiceError> {
        let policy = match self.apply_file_and_extract_policy(&bytes)? {
            Some(bundle) => Some(self.policies.import_policy(bundle).await?),
            None => None,
        };

        let snapshot = self.log.membership.snapshot();
        Ok(RosterImportResponse {
            version: snapshot.roster.version().0,
            hubs: snapshot.active_hubs().len(),
            suspended: list_suspended_hubs(&snapshot),
            policy,
        })
    }

    /// Accepts the rosters or the suspension in a file, and returns its policy bundle, if it has one.
    fn apply_file_and_extract_policy(&self, bytes: &[u8]) -> Result<Option<PolicyBundle>, ServiceError> {
        let membership = &self.log.membership;
        let now = self.log.now();

        if let Ok(suspension) = SignedSuspension::from_bytes(bytes) {
            let accepted = membership.accept_suspensions(&[suspension], now);
            accepted.map_err(ServiceError::integrity_error)?;
            return Ok(None);
        }
        if let Ok(bundle) = PolicyBundle::from_bytes(bytes) {
            return Ok(Some(bundle));
        }
        if Packet::has_header(bytes) {
            // A packet holds rosters, and may hold the policy bundle that they name.
            return self.apply_rosters_and_extract_policy(bytes);
        }

        let file = RosterFile::from_bytes(bytes).map_err(ServiceError::integrity_error)?;
        membership.verify_and_apply_rosters(&file.rosters, now).map_err(ServiceError::integrity_error)?;
        Ok(None)
    }
}

fn list_suspended_hubs(snapshot: &MembershipSnapshot) -> Vec<SuspendedHub> {
    let mut suspended = Vec::new();
    for (id, reason) in &snapshot.barred {
        let HubBlockReason::Suspended(suspension) = reason else { continue };
        let Some(hub) = snapshot.roster.hub(id) else { continue };
        suspended.push(SuspendedHub {
            country: hub.country.to_string(),
            domain: hub.domain.clone(),
            officer: suspension.role.clone(),
            reason: suspension.reason.clone(),
            until: suspension.until.0,
        });
    }
    suspended
}

/// The response of `POST /v1/roster`, which imports a signed roster, a suspension or a policy bundle.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RosterImportResponse {
    /// Version now in force.
    pub version: u64,
    /// Active hubs.
    pub hubs: usize,
    /// Hubs that an officer has suspended since that version.
    #[serde(default)]
    pub suspended: Vec<SuspendedHub>,
    /// The policy bundle that was imported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<ImportedPolicy>,
}

/// A hub under one officer's suspension.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SuspendedHub {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Role of the officer.
    pub officer: String,
    /// The reason for the suspension.
    pub reason: String,
    /// POSIX seconds at which it ends.
    pub until: u64,
}

/// `POST /v1/roster/consent?digest=` with the unsigned body of the version, or `POST /v1/roster/switch?digest=` with a chain.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsentQuery {
    /// Digest of the version, as the operator heard it over a second channel.
    pub digest: String,
}

/// The state of this hub's consent to a rescue roster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConsentResponse {
    /// The version of the proposed roster.
    pub version: u64,
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// The deadline for the second approval, in POSIX seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The logged consent, once two users have approved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logged: Option<LoggedConsent>,
}

/// The log entry and proof of this hub's consent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LoggedConsent {
    /// Index of the leaf that records the consent.
    pub index: u64,
    /// The proof for the officers, in hexadecimal.
    pub consent: String,
}

/// The state of this hub's switch to another chain of rosters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SwitchResponse {
    /// The newest version of that chain.
    pub version: u64,
    pub digest: String,
    /// Unix users who have agreed, in order.
    pub users: Vec<u32>,
    /// The deadline for the second approval, in POSIX seconds. Absent once the hub has switched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
}

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset roster import roster.cbor",
    "cresset roster consent next.body --digest HEX -o hub-at.consent",
    "cresset roster switch roster.cbor --digest HEX",
    "cresset roster crl import issuing.crl",
];

#[derive(Debug, Subcommand)]
pub enum RosterCommand {
    /// Import a newer roster, a suspension or a policy bundle, and pass it on to the other hubs.
    Import {
        /// Packet or roster file, or a file from `cresset-pki suspend`, `reinstate` or `policy bundle`.
        file: PathBuf,
    },
    /// Approve a roster when too few officers are left to sign it.
    Consent(RosterConsentArguments),
    /// Leave a chain of rosters that has split from the one that most hubs follow. Two users must run this.
    Switch(RosterSwitchArguments),
}

pub fn import_officer_file(client: &ControlClient, file: &Path, output: Output) -> CommandResult {
    let bytes = files::read_file_with_rosters(file, |rosters| upload_rosters(client, rosters))??;
    output.print_success(&client.upload(IMPORT, &(), bytes)?, render_import)
}

/// Hands a portion of a long chain to the running hub.
pub fn upload_rosters(client: &ControlClient, rosters: Vec<SignedRoster>) -> Result<(), ClientError> {
    let file = RosterFile { rosters }.to_bytes();
    client.upload(IMPORT, &(), file).map(drop)
}

#[derive(Debug, Args)]
pub struct RosterSwitchArguments {
    /// The officers' newest roster.cbor.
    file: PathBuf,
    /// The digest of its newest version, as other hubs read it to you from `cresset-pki roster show`.
    #[arg(long, value_name = "HEX")]
    digest: String,
}

/// Submits this user's approval of another chain. The hub switches to it once two users have approved.
pub fn switch_chain(client: &ControlClient, arguments: &RosterSwitchArguments, output: Output) -> CommandResult {
    let file = files::read_file_or_stdin(&arguments.file, ROSTER_CHAIN_BYTES_MAX)?;
    let query = ConsentQuery { digest: arguments.digest.clone() };
    let answer = client.upload(SWITCH, &query, file)?;

    if answer.until.is_some() {
        output.print(&answer, |answer| render_first_approval(&answer.users, answer.version, answer.until));
        return Ok(ExitCode::Pending);
    }
    output.print_success(&answer, |answer| {
        format!(
            "This hub now follows roster version {}. It releases nothing until more than half of the hubs have confirmed that \
             version; `cresset peer list` shows them.\nIf it released anything under the chain that it has left, tell your auditor: \
             the audit will report those releases.\n",
            answer.version
        )
    })
}

#[derive(Debug, Args)]
pub struct RosterConsentArguments {
    /// Unsigned roster from the new officers. `cresset-pki roster diff --body` shows what it changes.
    body: PathBuf,
    /// Its digest, obtained through a second channel such as the telephone.
    #[arg(long, value_name = "HEX")]
    pub(crate) digest: String,
    /// Where to write the proof for the officers.
    #[arg(long, short, value_name = "FILE")]
    out: PathBuf,
}

/// Submits this user's approval of a rescue roster. Once two users have approved, writes the proof for the
/// officers.
pub fn consent_to_roster(client: &ControlClient, arguments: &RosterConsentArguments, output: Output) -> CommandResult {
    let body = files::read_file_or_stdin(&arguments.body, ROSTER_BYTES_MAX)?;
    let query = ConsentQuery { digest: arguments.digest.clone() };
    let answer = client.upload(CONSENT, &query, body)?;

    let Some(logged) = &answer.logged else {
        output.print(&answer, |answer| render_first_approval(&answer.users, answer.version, answer.until));
        return Ok(ExitCode::Pending);
    };

    files::write_decoded_hex(&arguments.out, &logged.consent)?;
    output.print_success(&answer, |answer| {
        format!(
            "This hub agrees to roster version {} without the old quorum (leaf {}).\nSend {} to the new officers; more than half of the \
             active hubs and the root key have to agree.\n",
            answer.version,
            logged.index,
            arguments.out.display()
        )
    })
}

fn render_first_approval(users: &[u32], version: u64, until: Option<u64>) -> String {
    let users = users.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let deadline = until.map_or_default(|until| format!(" before {}", format_utc_time(until)));
    format!(
        "Recorded: user {users} agrees to roster version {version}.\nA second user must run the same command{deadline}.\n"
    )
}

/// Renders the result of `cresset roster import`.
fn render_import(answer: &RosterImportResponse) -> String {
    let suspended = answer.suspended.iter().map(|hub| {
        let officer = escape_untrusted(&hub.officer);
        let until = format_utc_time(hub.until);
        let reason = escape_untrusted(&hub.reason);
        format!("{} {} is suspended by `{officer}` until {until}: {reason}\n", hub.country, hub.domain)
    });
    let suspended: String = suspended.collect();
    let policy = answer.policy.as_ref().map(|policy| {
        let when =
            if policy.agreed { "is in force" } else { "is kept, and comes into force with the roster that names it" };
        format!(
            "Policy bundle {} version {} ({}) {when}.\n",
            escape_untrusted(&policy.name),
            policy.version,
            policy.digest
        )
    });
    let policy = policy.unwrap_or_default();
    format!("{policy}Roster version {} is in force: {} active hubs.\n{suspended}", answer.version, answer.hubs)
}

pub(crate) fn consent_routes(logs: LogQueryService) -> Router {
    Routes::new(logs).awaiting(CONSENT, consent).finish()
}

/// Handles an operator's approval of an emergency roster (member list). Normally a quorum of officers signs each
/// roster; if too few are left, the hubs must consent instead. Once two operators have approved, appends this hub's
/// consent to its log and returns the proof of that. Idempotent.
async fn consent(logs: LogQueryService, mut call: Call, query: ConsentQuery) -> Result<ConsentResponse, ApiError> {
    let log = &logs.log;
    let body = call.read_body(ROSTER_BYTES_MAX).await?;
    let uid = call.caller.require_uid()?;

    // The upload must match the digest that the operator gave. From here on, `successor` identifies the roster.
    let (version, successor) = validate_proposed_roster(log, &query.digest, &body)?;

    // Count this operator's approval, and keep a record of who gave it. Both must be for the same digest.
    let (users, until) = record_approval(log, uid, successor.to_string());
    let answer = ConsentResponse { version: version.0, digest: successor.to_string(), users, until, logged: None };

    let by = OperatorAttribution { uid, reason: format!("digest {successor}"), at: log.now().0 };
    let action = format!("agree to roster version {version} without the old quorum");
    OperatorActionRecord { order: action, by }.write_or_fail(log)?;

    // A deadline means that the second approval is still missing.
    if answer.until.is_some() {
        return Ok(answer);
    }

    // Both have approved. Log the consent, so that others can verify it.
    let local = log.clone();
    let index = run_blocking(move || append_consent_leaf(&local, successor)).await?;

    let logged = prove_consent(&logs, index, &successor)?;
    Ok(ConsentResponse { logged: Some(logged), ..answer })
}

/// Builds the proof that the consent is logged at `index`, and verifies it before it is handed to the officers.
fn prove_consent(
    logs: &LogQueryService,
    index: LeafIndex,
    successor: &RosterDigest,
) -> Result<LoggedConsent, ServiceError> {
    let log = &logs.log;
    let (opening, proof) = logs.load_opening_with_proof(index)?;
    let consent = Consent { log: log.id, opening, proof };
    let current_roster = log.membership.snapshot().roster.clone();
    consent.agrees_to(&current_roster, successor, &Verifier).map_err(|error| {
                ServiceError::integrity_error(error.to_string())
                    .with_hint("the consent is logged, but its proof does not verify yet: if the log keys are about to change, repeat this afterwards")
            })?;

    Ok(LoggedConsent { index: index.0, consent: HEXLOWER.encode(&codec::encode(&consent)) })
}

fn validate_proposed_roster(
    log: &LocalLog,
    digest: &str,
    body: &[u8],
) -> Result<(RosterVersion, RosterDigest), ServiceError> {
    let current_roster = log.membership.snapshot().roster.clone();
    if !current_roster.is_active(&log.me) {
        let message =
            format!("this hub is not active in roster version {}, so it cannot consent", current_roster.version());
        return Err(ServiceError::usage_error(message));
    }
    let proposed = log.membership.validate_unsigned_roster(body, log.now());
    let version = proposed.map_err(ServiceError::integrity_error)?.version;
    let successor = roster_digest(body);
    if successor.to_string() != digest {
        return Err(ServiceError::integrity_error(format!("the version has digest {successor}, not the one given"))
            .with_hint(
                "compare the digest with the new officers over a second channel, and read the changes before you agree",
            ));
    }
    Ok((version, successor))
}

fn append_consent_leaf(log: &LocalLog, successor: RosterDigest) -> Result<LeafIndex, ServiceError> {
    let before = log.membership.snapshot().roster.clone();
    let share = PublicShare::Roster(RosterShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        version: before.version(),
        digest: before.digest(),
        successor: Some(successor),
    });
    let maker = LeafMaker { consortium: &log.consortium, log: &log.id, time: log.now(), urgent: false };
    let leaf = maker.build_public_leaf(&share, Binding([0; 32])).map_err(ServiceError::internal)?;
    let key = PublishKey(domain::LOG.digest(&[b"consent", log.id.as_bytes(), successor.as_bytes()]));
    match log.writer.append_and_wait(vec![NewLeaf { publish_key: Some(key), ..leaf }], Lane::Urgent) {
        AppendResponse::Signed { first, .. } | AppendResponse::Repeated { first: Some(first) } => Ok(first),
        AppendResponse::Refused(error) => Err(ServiceError::from(&*error)),
        _ => Err(ServiceError::busy()),
    }
}

pub(crate) fn switch_routes(lifecycle: Arc<LifecycleService>) -> Router {
    Routes::new(lifecycle)
        .awaiting(SWITCH, async |lifecycle, mut call, query| {
            let uid = call.caller.require_uid()?;
            let file = call.read_upload(ROSTER_CHAIN_BYTES_MAX).await?;
            Ok(run_blocking(move || approve_and_switch(&lifecycle, uid, &query.digest, &file)).await?)
        })
        .finish()
}

/// Records one operator's approval of the chain in `bytes`, and switches to it if this is the second.
fn approve_and_switch(
    lifecycle: &LifecycleService,
    uid: u32,
    digest: &str,
    bytes: &[u8],
) -> Result<SwitchResponse, ServiceError> {
    let log = &lifecycle.log;
    let now = log.now();
    let file = RosterFile::from_bytes(bytes).map_err(ServiceError::integrity_error)?;
    let chain = log.membership.verify_other_chain(&file, digest, now).map_err(|error| {
        ServiceError::integrity_error(error)
            .with_hint("use the officers' newest roster.cbor, and the digest that two other hubs read to you")
    })?;
    let version = chain.current().version().0;

    // The hub may have renewed its keys on the chain that it leaves, and destroyed those that the other lists.
    let mismatches = find_key_mismatches_in(lifecycle, &chain.current()).map_err(ServiceError::internal)?;
    if !mismatches.is_empty() {
        let message = format!("that chain lists what this hub does not have: {}", mismatches.join(", "));
        return Err(ServiceError::integrity_error(message)
            .with_hint("the officers must list this hub's present keys first; see docs/guides/lose-a-token.md"));
    }

    let by = OperatorAttribution { uid, reason: format!("digest {digest}"), at: now.0 };
    OperatorActionRecord { order: format!("switch to the chain of roster version {version}"), by }
        .write_or_fail(log)?;

    // The prefix keeps this apart from a consent to a rescue with the same digest.
    let (users, until) = record_approval(log, uid, format!("switch {digest}"));
    if until.is_none() {
        log.membership.switch_to_chain(chain, now).map_err(ServiceError::integrity_error)?;
    }
    Ok(SwitchResponse { version, digest: digest.to_owned(), users, until })
}

/// Returns the users who have approved `about`, and the deadline if the second is still missing.
fn record_approval(log: &LocalLog, uid: u32, about: String) -> (Vec<u32>, Option<u64>) {
    let approval = OperatorApproval { uid, about, reason: String::new(), at: log.now() };
    match log.state.roster_approvals.record_approval(approval) {
        TwoPersonOutcome::First { until } => (vec![uid], Some(until.0)),
        TwoPersonOutcome::Both { first } => (vec![first.uid, uid], None),
    }
}
