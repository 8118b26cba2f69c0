//! Gives a member new keys without a signature of its old ones, and tells every signer so.

use std::collections::BTreeSet;

use cresset_crypto::Verifier;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::membership::recovery::{
    CheckedRecovery, RecoveryRequest, RecoveryRequestError, is_takeover, takeover_digest,
};
use cresset_protocol::membership::roster::{HubEntry, HubStatus, RosterBody};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use data_encoding::HEXLOWER;

use crate::clock;
use crate::error::{PkiError, Result};
use crate::fetched::Fetched;
use crate::report::InspectResult;

/// A working hub signs a call to the issuing service every minute. This leaves room for an outage.
const SILENCE_SECONDS_MIN: u64 = 30 * 60;

/// Checks that a request can go into the next version.
pub(crate) fn check_request(request: &RecoveryRequest, chain: &RosterChain) -> Result<CheckedRecovery> {
    let checked = request.check(&chain.effective(), clock::now(), &Verifier)?;
    if checked.is_superseded(chain) {
        return Err(RecoveryRequestError::Superseded.into());
    }
    Ok(checked)
}

/// Replaces the hub's keys in `draft`. Fails if another request has changed that hub, since a thief may have written it.
pub(crate) fn apply_to_draft(
    request: &CheckedRecovery,
    previous: &VerifiedRoster,
    draft: &mut RosterBody,
) -> Result<()> {
    // Sharing groups are encrypted to the keys in force at the time of issue, and the hub's clock may be a little ahead.
    draft.issued = draft.issued.max(request.body().created);

    for hub in draft.hubs.iter_mut().filter(|hub| hub.id == request.body().hub) {
        if previous.hub(&hub.id) != Some(&*hub) {
            return Err(PkiError::RivalRequests(hub.domain.clone()));
        }
        request.apply(hub, draft.issued);
    }
    Ok(())
}

/// The old and the new entry of each hub that `body` takes over.
fn list_takeovers<'a>(previous: &'a VerifiedRoster, body: &'a RosterBody) -> Vec<(&'a HubEntry, &'a HubEntry)> {
    let pairs = body.hubs.iter().filter_map(|new| Some((previous.hub(&new.id)?, new)));
    pairs.filter(|(old, new)| is_takeover(old, new)).collect()
}

/// Names each takeover for the list of changes, with the digest that the hub's operator must have read out.
pub(super) fn describe_takeovers(previous: &VerifiedRoster, body: &RosterBody) -> Vec<String> {
    let mut lines = Vec::new();
    for (old, new) in list_takeovers(previous, body) {
        let digest = takeover_digest(&previous.consortium(), old, new);
        lines.push(format!(
            "! TAKEOVER of {} ({}): whoever holds the new keys becomes this member",
            old.domain, old.country
        ));
        lines.push(format!("    recovery digest {}", HEXLOWER.encode(&digest)));

        if new.recovery_key != old.recovery_key {
            lines.push("    its recovery key changes too, which NO recovery request asks for".to_owned());
        }
        if new.status == HubStatus::Suspended {
            lines.push("    it stays suspended, and gets no certificate before `roster next --reinstate`".to_owned());
        }
        if let Some(period) = new.current_log().and_then(|log| log.keys.last())
            && period.from.0.saturating_sub(body.issued.0) > CLOCK_SKEW_SECONDS_MAX
        {
            let from = clock::format_time(period.from);
            lines.push(format!("    it cannot sign before {from}, unless you then list its next log generation"));
        }
    }
    lines
}

/// Puts the comparison by telephone in front of the `question` whether to sign `body`, if that takes over a hub.
pub(crate) fn extend_signing_question(question: &str, previous: &VerifiedRoster, body: &RosterBody) -> String {
    let domains: Vec<_> = list_takeovers(previous, body).into_iter().map(|(old, _)| old.domain.as_str()).collect();
    if domains.is_empty() {
        return question.to_owned();
    }
    format!(
        "Sign only if you have called {}, and its operator read you the recovery digest.\n{question}",
        domains.join(" and ")
    )
}

/// Fails unless `given` has exactly the recovery digests of the hubs that `body` takes over.
pub(super) fn check_takeover_digests(given: &[String], previous: &VerifiedRoster, body: &RosterBody) -> Result<()> {
    let mut unmatched: BTreeSet<String> = given.iter().map(|digest| digest.to_ascii_lowercase()).collect();
    let mut unconfirmed = Vec::new();
    for (old, new) in list_takeovers(previous, body) {
        let digest = takeover_digest(&previous.consortium(), old, new);
        if !unmatched.remove(&HEXLOWER.encode(&digest)) {
            unconfirmed.push(old.domain.as_str());
        }
    }

    if let Some(digest) = unmatched.pop_first() {
        return Err(PkiError::OtherRecoveryDigest(digest));
    }
    if !unconfirmed.is_empty() {
        return Err(PkiError::TakeoverNotConfirmed(unconfirmed.join(" and ")));
    }
    Ok(())
}

/// Prints whether the hubs that `body` takes over still sign, as far as the issuing service has just said.
pub(super) fn print_last_signatures(chain: &RosterChain, body: &RosterBody) {
    let fetched = Fetched::load().filter(|fetched| clock::now().0.saturating_sub(fetched.at.0) < SILENCE_SECONDS_MIN);
    let times = fetched.map_or_default(|fetched| fetched.last_calls);

    for (old, _) in list_takeovers(&chain.effective(), body) {
        let last_signed = times.iter().filter(|(hub, _)| *hub == old.id).map(|(_, time)| *time).max();
        eprintln!("  {}", describe_last_signature(&old.domain, last_signed, body.issued));
    }
}

fn describe_last_signature(domain: &str, last_signed: Option<UnixSeconds>, proposed: UnixSeconds) -> String {
    let Some(last_signed) = last_signed else {
        return format!(
            "warning: you have no word on whether {domain} still signs: ask another member's operator for its HEAD time in `cresset peer list`"
        );
    };

    let time = clock::format_time(last_signed);
    if last_signed.0.saturating_add(SILENCE_SECONDS_MIN) < proposed.0 {
        return format!("note: the last signature of {domain} that the issuing service knows is of {time}");
    }
    format!(
        "warning: {domain} STILL SIGNED at {time}. Unless it lost its token after that, the request is forged or the token is stolen"
    )
}

/// Describes a recovery request for `cresset-pki inspect`.
pub(crate) fn inspect_request(bytes: &[u8]) -> InspectResult {
    let Ok(request) = RecoveryRequest::from_bytes(bytes) else { return Ok(None) };
    let body = request.body();
    let lines = vec![
        "Recovery request: it replaces the keys of a member, and anybody can write one".to_owned(),
        format!("  digest      {}", HEXLOWER.encode(&body.digest())),
        format!("  hub         {}", body.hub),
        format!("  consortium  {}", body.consortium),
        format!("  made        {}", clock::format_time(body.created)),
    ];
    Ok(Some(("recovery-request", lines)))
}
