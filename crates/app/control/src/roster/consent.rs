//! What hubs decide when the officers cannot: consent to a rescue roster, and moving to the chain of rosters that most hubs follow.

use std::sync::Arc;

use axum::Router;
use cresset_api::orders::{OperatorActionRecord, OperatorAttribution};
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_crypto::Verifier;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::renewal::listing::find_key_mismatches_in;
use cresset_hub::log::LocalLog;
use cresset_hub::log::records::LeafMaker;
use cresset_hub::log::two_person::{OperatorApproval, TwoPersonOutcome};
use cresset_protocol::ids::{Binding, LeafIndex, RosterDigest, RosterVersion};
use cresset_protocol::limits::{ROSTER_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{PublicShare, RosterShare};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::rescue::Consent;
use cresset_protocol::suite::Suite;
use cresset_protocol::{codec, domain};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{AppendResponse, NewLeaf};
use data_encoding::HEXLOWER;

use super::{ConsentQuery, ConsentResponse, LoggedConsent, SwitchResponse};
use crate::log::LogQueryService;

/// Request: `digest`; body: an unsigned roster body with this digest.
/// Response: the caller's confirmation, by Unix user, that this hub agrees to it without the old quorum (5.4); once a
/// second user has confirmed within ten minutes, the leaf that says it, and the consent in hexadecimal.
pub(crate) const CONSENT: Operation<ConsentQuery, ConsentResponse> = Operation::post_query("/v1/roster/consent");

pub(crate) fn routes(logs: LogQueryService) -> Router {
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
    let approval = OperatorApproval { uid, about: successor.to_string(), reason: String::new(), at: log.now() };
    let (users, until) = match log.state.roster_approvals.record_approval(approval) {
        TwoPersonOutcome::First { until } => (vec![uid], Some(until.0)),
        TwoPersonOutcome::Both { first } => (vec![first.uid, uid], None),
    };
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

/// Request: `digest`; body: a roster file from version 0 whose newest version has this digest.
/// Response: the caller's confirmation, by Unix user, that this hub is to follow that chain (5.5): `version`, `digest`,
/// `users`, and `until` while a second user has to confirm.
pub(crate) const SWITCH: Operation<ConsentQuery, SwitchResponse> = Operation::post_query("/v1/roster/switch");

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
    let approval = OperatorApproval { uid, about: format!("switch {digest}"), reason: String::new(), at: now };
    let (users, until) = match log.state.roster_approvals.record_approval(approval) {
        TwoPersonOutcome::First { until } => (vec![uid], Some(until.0)),
        TwoPersonOutcome::Both { first } => {
            log.membership.switch_to_chain(chain, now).map_err(ServiceError::integrity_error)?;
            (vec![first.uid, uid], None)
        }
    };
    Ok(SwitchResponse { version, digest: digest.to_owned(), users, until })
}
