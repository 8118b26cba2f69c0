//! The CAs' part of `cresset-pki continue`: certificates for hubs, and the renewal of the issuing CA.

use std::path::{Path, PathBuf};

use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::signing::P384PublicKey;
use cresset_token::KeyName;
use cresset_token::csr::certificate_request;

use super::Workdir;
use super::outcome::StepOutcome;
use super::state::ConsortiumState;
use crate::authority::{AuthorityKey, ISSUING_KEY};
use crate::ceremony::ISSUING;
use crate::certificate::{not_after, parse, parse_requested_key, public_key};
use crate::error::{PkiError, Result};
use crate::issuing::IssuingAuthority;
use crate::keyholder::Keyholder;
use crate::{clock, consent, crl, files, issue, issuing_renewal};

/// Checks that a new consortium has certified this holder's key. The officers compare only their own keys.
pub(super) fn check_holder_key_certified(holder: &Keyholder, state: &ConsortiumState) -> Result<Option<String>> {
    let roster = state.roster();
    if roster.version().0 != 0 {
        return Ok(None);
    }
    let Some(certificate) = &state.certificates.issuing else { return Ok(None) };

    if *AuthorityKey::open(holder.get_or_open_key_store()?, ISSUING_KEY)?.public_key() != public_key(certificate)? {
        return Err(PkiError::WrongAuthority("issuing CA"));
    }
    Ok(Some(format!("`{}` is founded, and its root has certified your key.", roster.body().name)))
}

/// Does the pending work of the issuing CA, whose key `holder` has: issues a TLS certificate to every active hub
/// that needs a first or a new one. The certificates are added to `state`, and messages for the user to `outcome`.
pub(super) fn issue_due_certificates(
    workdir: &Workdir,
    holder: Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    // The CA's own certificate expires too. If it is due, leave a request for the holder of the root CA.
    request_own_certificate_if_due(workdir, &holder, state, outcome)?;

    // Find the hubs in the member list that wait for a certificate, each with the key to certify.
    let roster = state.roster();
    let due: Vec<_> = roster.active_hubs().filter_map(|hub| Some((hub, state.find_key_to_certify(hub)?))).collect();
    if due.is_empty() {
        return Ok(());
    }

    // An expired CA cannot issue. This is only a warning, so that the request above still gets saved.
    if state.certificates.issuing.as_ref().is_some_and(|own| not_after(own) < clock::now()) {
        outcome.warnings.push("no certificate was issued: the root must renew the issuing CA first".to_owned());
        return Ok(());
    }

    let authority = IssuingAuthority::open_with_holder(holder, &workdir.exchange)?;
    for (hub, key) in due {
        issue_hub_certificate(&authority, state, hub, &key, outcome)?;
    }
    Ok(())
}

/// Requests the issuing CA's next certificate, which only the root can issue, unless a request is already open.
fn request_own_certificate_if_due(
    workdir: &Workdir,
    holder: &Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    if !state.certificates.is_issuing_renewal_due() || state.certificates.issuing_request.is_some() {
        return Ok(());
    }

    let request = certificate_request(holder.get_or_open_key_store()?, &KeyName::new(ISSUING_KEY)?, "issuing CA")?;
    state.certificates.issuing_request = Some(request);
    state.save(workdir)?;
    outcome.done.push("Requested the issuing CA's next certificate from the root.".to_owned());
    Ok(())
}

/// Issues a certificate for one hub's TLS `key`, and writes the welcome file from which the hub installs it. Tells
/// the user through `outcome` what was done. A revoked key gets a warning there instead of a certificate.
fn issue_hub_certificate(
    authority: &IssuingAuthority,
    state: &mut ConsortiumState,
    hub: &HubEntry,
    key: &P384PublicKey,
    outcome: &mut StepOutcome,
) -> Result<()> {
    let domain = &hub.domain;

    // One hub's revoked key must not hold up the certificates of the others.
    match crl::check_not_revoked(authority, &hub.id, key) {
        Err(PkiError::Revoked(_)) => {
            outcome.warnings.push(format!("no certificate for {domain}: its key is revoked, so it needs new keys"));
            return Ok(());
        }
        checked => checked?,
    }

    let roster = state.roster();
    let certificates = authority.issue_hub_certificate_chain(&state.chain, &hub.id, key)?;

    // The chain begins with the hub's own certificate. Remember it, so that the hub no longer counts as waiting.
    let [leaf, ..] = &certificates;
    state.certificates.keep_newest_hub_certificate(parse(leaf)?, &roster);
    write_welcome_file(state, hub, certificates)?;

    outcome.done.push(format!("Issued a certificate for {domain}."));

    // Tell the user to send the result to this hub, and which command its operator must run.
    let is_recovery = state.pending.is_recovered_tls_key(key);
    let command = if is_recovery {
        "cresset hub recover --recovery-key FILE --welcome PACKET"
    } else {
        "cresset hub enrol finish PACKET"
    };
    outcome.add_packet_recipient(domain, command);
    Ok(())
}

/// Writes a welcome file beside the hub's request, if that is in the exchange folder. Hubs before release 0.4 read no packets.
fn write_welcome_file(state: &ConsortiumState, hub: &HubEntry, certificates: [Vec<u8>; 3]) -> Result<()> {
    let Some(request) = state.pending.admitted.iter().find(|request| request.body.hub == hub.id) else { return Ok(()) };
    let Some(path) = &request.path else { return Ok(()) };
    let Some(first_key) = request.body.encryption_keys.first() else { return Ok(()) };

    let rosters = state.chain.to_file();
    let welcome =
        issue::encrypt_welcome_bundle(state.roster().consortium(), hub.id, &first_key.key, certificates, rosters)?;
    files::write(&welcome_path(path), &welcome.to_bytes())
}

/// Certifies the issuing CA's current key again, if it has asked and the root's holder agrees.
pub(super) fn renew_issuing_certificate(
    holder: &Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    let certificates = &mut state.certificates;
    let (Some(request), Some(root)) = (&certificates.issuing_request, &certificates.root) else { return Ok(()) };
    if !consent::ask_yes_no("Has the holder of the issuing CA asked you to certify its present key again?") {
        return Ok(());
    }
    let renewed =
        parse(&issuing_renewal::certify_issuing_ca_key(holder, &state.chain, root, &parse_requested_key(request)?)?)?;
    outcome.done.push(format!("Certified the issuing CA until {}.", clock::format_date(not_after(&renewed))));
    outcome.add_keyholder_as_recipient(ISSUING);
    certificates.issuing = Some(renewed);
    certificates.issuing_request = None;
    Ok(())
}

fn welcome_path(request: &Path) -> PathBuf {
    // Replacing any other extension could give two hubs the same file name.
    let is_usual = request.extension().is_some_and(|extension| extension == "request");
    if is_usual { request.with_extension("welcome") } else { request.with_added_extension("welcome") }
}
