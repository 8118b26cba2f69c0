//! Verifies an inspected file against a trusted roster chain.

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalVerdict};
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::contacts::SealedContactDirectory;
use cresset_protocol::membership::digest::{consortium_id, p384_spki_digest};
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::recovery::RecoveryRequest;
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::succession::SuccessionRequest;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::membership::verify::check_unsigned;
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::membership::{RosterChain, RosterFile, VerifiedRoster};

use crate::certificate::{parse_pem, public_key};
use crate::clock;
use crate::error::Result;

pub(super) const PEM_MARK: &[u8] = b"-----BEGIN CERTIFICATE-----";

/// Recognises the kind of a file and checks it against the newest roster.
///
/// Returns the verdict as text, or `None` if no roster check applies. Fails if verification fails.
pub(super) fn verify_against_roster(bytes: &[u8], chain: &RosterChain) -> Result<Option<String>> {
    let roster = chain.current();

    if bytes.starts_with(super::PEM_MARK) {
        return Ok(Some(describe_certificate_owner(bytes, &roster)?));
    }
    if let Ok(file) = RosterFile::from_bytes(bytes) {
        let is_ours = file.rosters.first().is_some_and(|first| consortium_id(&first.body) == roster.consortium());
        let verdict = if is_ours { "belongs to your consortium" } else { "belongs to ANOTHER consortium" };
        return Ok(Some(verdict.to_owned()));
    }

    match verify_applicant_file(bytes, &roster)? {
        Some(verdict) => Ok(Some(verdict)),
        None => verify_member_file(bytes, chain),
    }
}

/// Verifies a request to join, or describes an associate's contact directory. `None` for any other file.
fn verify_applicant_file(bytes: &[u8], roster: &VerifiedRoster) -> Result<Option<String>> {
    let now = clock::now();
    let version = roster.version();

    // Several file types share the same outer structure; the body tells them apart.
    if let Ok(request) = EnrolmentRequest::from_bytes(bytes)
        && codec::decode::<EnrolmentBody>(&request.body, ENROLMENT_BYTES_MAX).is_ok()
    {
        request.check(&roster.consortium(), now, &Verifier)?.check_against(roster)?;
        return Ok(Some(format!("proofs verify, and the hub is not yet in roster version {version}")));
    }
    if AssociateRequest::from_bytes(bytes).is_ok() {
        CheckedAssociate::read(bytes, &roster.consortium(), now)?.check_against(roster)?;
        return Ok(Some(format!("name and key are not yet in roster version {version}")));
    }
    if let Ok(copy) = SealedContactDirectory::from_bytes(bytes) {
        return Ok(Some(describe_contacts_recipient(&copy, roster)));
    }
    Ok(None)
}

/// Verifies a file of unknown kind against the trusted member list (roster) in `chain`, and returns a phrase for
/// the user, such as who signed it. Tries each kind of file that members exchange, and takes the first that parses.
/// Returns `None` if none does, and an error if the file is recognised but does not verify.
fn verify_member_file(bytes: &[u8], chain: &RosterChain) -> Result<Option<String>> {
    let roster = chain.current();
    let now = clock::now();
    let version = roster.version();

    if let Some(verdict) = verify_hub_request(bytes, &roster, now)? {
        return Ok(Some(verdict));
    }
    if let Some(verdict) = verify_officer_statement(bytes, chain, now)? {
        return Ok(Some(verdict));
    }

    // The file that gives a new hub its certificate: say whom it is for.
    if let Ok(welcome) = WelcomeBundle::from_bytes(bytes) {
        return Ok(Some(describe_welcome_recipient(&welcome, &roster)));
    }

    // A proposal for the next roster has no signatures yet, so check only that it is a valid successor.
    if codec::decode::<RosterBody>(bytes, ROSTER_BYTES_MAX).is_ok() {
        check_unsigned(&roster, bytes, now)?;
        return Ok(Some(format!("may follow version {version}, once a quorum has signed it")));
    }

    Ok(None)
}

/// Verifies a hub's request to renew its keys or certificate, to recover, or to start a new log. `None` for any other file.
fn verify_hub_request(bytes: &[u8], roster: &VerifiedRoster, now: UnixSeconds) -> Result<Option<String>> {
    let version = roster.version();
    if let Ok(request) = RenewalRequest::from_bytes(bytes) {
        let body = request.authenticate(roster, now, &Verifier)?;
        return Ok(Some(format!("signed with the keys that version {version} lists for hub {}", body.hub)));
    }
    if let Ok(request) = RecoveryRequest::from_bytes(bytes) {
        let hub = request.verify(roster, now, &Verifier)?;
        if request.body().is_listed_in(hub) {
            return Ok(Some(format!("version {version} lists these keys for {}", hub.domain)));
        }
        request.check(roster, now, &Verifier)?;
        return Ok(Some(format!(
            "would TAKE OVER {}; only its operator can tell you whether it is genuine",
            hub.domain
        )));
    }
    if let Ok(request) = SuccessionRequest::from_bytes(bytes) {
        request.check(roster, now, &Verifier)?;
        return Ok(Some(format!("signed with the authentication key that version {version} lists")));
    }
    Ok(None)
}

/// Verifies an officer's suspension of a hub, or vote on an applicant. `None` for any other file.
fn verify_officer_statement(bytes: &[u8], chain: &RosterChain, now: UnixSeconds) -> Result<Option<String>> {
    // The outer wrapper alone does not identify a suspension, so its body must parse too.
    if let Ok(suspension) = codec::decode::<SignedSuspension>(bytes, STATEMENT_BYTES_MAX)
        && codec::decode::<SuspensionBody>(&suspension.body, STATEMENT_BYTES_MAX).is_ok()
    {
        let role = suspension.verify(chain, now, &Verifier)?.body().role.clone();
        return Ok(Some(format!("signed by the officer `{role}`")));
    }
    if let Ok(approval) = Approval::from_bytes(bytes) {
        let body = approval.verify(&chain.current(), now, &Verifier)?;
        let word = if body.verdict == ApprovalVerdict::Approve { "approval" } else { "rejection" };
        return Ok(Some(format!("{word} signed by the officer `{}`", body.role)));
    }
    Ok(None)
}

fn describe_certificate_owner(pem: &[u8], roster: &VerifiedRoster) -> Result<String> {
    let version = roster.version();
    let key = p384_spki_digest(&public_key(&parse_pem(pem)?)?);
    Ok(match roster.hub_by_spki(&key) {
        Some(hub) => {
            format!("version {version} lists this key for {} ({}), {}", hub.domain, hub.country, hub.status.word())
        }
        None => format!("version {version} lists no hub with this key"),
    })
}

fn describe_contacts_recipient(copy: &SealedContactDirectory, roster: &VerifiedRoster) -> String {
    match roster.body().associates.iter().find(|associate| associate.name == copy.to) {
        Some(reader) => format!("for the {} `{}`", reader.role.word(), reader.name),
        None => format!("encrypted to a recipient that roster version {} does not list", roster.version()),
    }
}

fn describe_welcome_recipient(welcome: &WelcomeBundle, roster: &VerifiedRoster) -> String {
    match roster.hub(&welcome.hub) {
        Some(hub) => format!("for {} ({}), {}", hub.domain, hub.country, hub.status.word()),
        None => format!("for a hub that version {} does not list", roster.version()),
    }
}
