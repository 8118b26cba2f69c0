//! The telephone call to an invited hub. The officer must type its code, which this program never shows.

use cresset_protocol::membership::spoken::{SpokenIdError, is_code_of};

use super::pending::PendingJoinRequest;
use super::state::ConsortiumState;
use crate::error::{PkiError, Result};
use crate::report;
use crate::request::{self, EvidenceDocument};

const CODE_DIGITS: usize = 48;

/// Reviews the invited requests that this officer could sign for now, and marks those whose code the officer has. Asks for
/// each code, unless some are `given`.
pub(super) fn confirm_invited_requests(
    state: &mut ConsortiumState,
    role: &str,
    evidence: &[EvidenceDocument],
    given: &[String],
    done: &mut Vec<String>,
) -> Result<()> {
    let Ok(roster) = state.chain.settled() else { return Ok(()) };
    let pending = &mut state.pending;
    if pending.proposals.iter().any(|open| open.signatures.contains_key(role) || open.has_quorum(&roster)) {
        return Ok(());
    }

    // Colleagues may have completed the quorum, and the service forgets a request once its hub is admitted.
    let is_any_admitted = roster.active_hubs().any(|hub| pending.invitations.contains_key(&hub.domain));
    if !given.is_empty() && is_any_admitted && pending.requests.iter().all(|request| request.invited_by.is_none()) {
        done.push("No code was needed: each invited hub that has asked is admitted.".to_owned());
        return Ok(());
    }
    check_given_codes(given, &pending.requests)?;

    for request in &mut pending.requests {
        let Some(inviter) = &request.invited_by else { continue };

        // A hub that the open proposal does not admit waits for the next version.
        let name = request.applicant.name();
        let mut proposed = pending.proposals.iter().flat_map(|open| &open.body.hubs);
        let is_due = pending.proposals.is_empty() || proposed.any(|hub| hub.domain == name);
        if !is_due || request.rejection().is_some() {
            continue;
        }

        let review = request::review_request(&request.bytes, &roster, evidence)?;
        review.lines.iter().for_each(|line| eprintln!("{line}"));
        if !review.is_fit {
            done.push(format!(
                "Not approved: {name} fails a check. Resolve it and repeat the command, or use `cresset-pki reject`."
            ));
            continue;
        }

        let digest = request.applicant.digest();
        request.is_code_confirmed = if given.is_empty() {
            let prompt =
                format!("Call {name} (invited by {inviter}) at a number that you knew before, and type its code:");
            ask_for_code(&prompt, digest)?
        } else {
            given.iter().any(|code| is_code_of(code, digest) == Ok(true))
        };
    }
    Ok(())
}

fn check_given_codes(given: &[String], requests: &[PendingJoinRequest]) -> Result<()> {
    for code in given {
        check_code_is_whole(code).map_err(PkiError::MistypedCode)?;
        if !requests.iter().any(|request| is_code_of(code, request.applicant.digest()) == Ok(true)) {
            return Err(PkiError::OtherCode);
        }
    }
    Ok(())
}

/// An answer without digits leaves the request for later. A whole code of another request is an error.
fn ask_for_code(prompt: &str, digest: &[u8; 32]) -> Result<bool> {
    loop {
        let answer = report::read_answer(prompt);
        if count_digits(&answer) == 0 {
            return Ok(false);
        }
        match check_code_is_whole(&answer) {
            Ok(()) if is_code_of(&answer, digest) == Ok(true) => return Ok(true),
            Ok(()) => return Err(PkiError::OtherCode),
            Err(mistake) => eprintln!("{mistake}"),
        }
    }
}

/// Tells a slip from another request's code, which suggests a theft. The form does not depend on the digest.
fn check_code_is_whole(code: &str) -> Result<(), String> {
    match is_code_of(code, &[0; 32]) {
        Ok(_) if count_digits(code) == CODE_DIGITS => Ok(()),
        Err(error @ SpokenIdError::Group(_)) => Err(error.to_string()),
        _ => Err("a code has 8 groups of 6 digits, and no letters".to_owned()),
    }
}

fn count_digits(text: &str) -> usize {
    text.bytes().filter(u8::is_ascii_digit).count()
}
