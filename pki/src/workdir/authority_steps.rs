//! The CAs' part of `init` and `continue`: certificates for hubs, the renewal of the issuing CA, and a new root.

use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::signing::P384PublicKey;
use cresset_token::KeyName;
use cresset_token::csr::certificate_request;

use super::Workdir;
use super::state::ConsortiumState;
use super::tasks::{OLD_ROOT, StepOutcome};
use crate::authority::{AuthorityKey, ISSUING_KEY};
use crate::ceremony::ISSUING;
use crate::certificate::{not_after, parse, parse_requested_key, public_key};
use crate::error::{PkiError, Result};
use crate::issuing::IssuingAuthority;
use crate::keyholder::Keyholder;
use crate::{clock, crl, issuing, report, root};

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
    if state.certificates.is_issuing_renewal_due() && state.certificates.issuing_request.is_none() {
        let request = certificate_request(holder.get_or_open_key_store()?, &KeyName::new(ISSUING_KEY)?, "issuing CA")?;
        state.certificates.issuing_request = Some(request);
        state.save(workdir)?;
        outcome.done.push("Requested the issuing CA's next certificate from the root.".to_owned());
    }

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

/// Issues a certificate for one hub's TLS `key`; the packet then carries it to the hub. A revoked key gets a warning instead.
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
    let [leaf, ..] = authority.issue_hub_certificate_chain(&state.chain, &hub.id, key)?;

    // The chain begins with the hub's own certificate. Remember it, so that the hub no longer counts as waiting.
    state.certificates.keep_newest_hub_certificate(parse(&leaf)?, &roster);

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

/// Certifies the issuing CA's current key again, if it has asked and the root's holder agrees.
pub(super) fn renew_issuing_certificate(
    holder: &Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    let certificates = &mut state.certificates;
    let (Some(request), Some(root)) = (&certificates.issuing_request, &certificates.root) else { return Ok(()) };
    if !report::ask_yes_no("Has the holder of the issuing CA asked you to certify its present key again?") {
        return Ok(());
    }
    let renewed = parse(&issuing::certify_issuing_ca_key(holder, &state.chain, root, &parse_requested_key(request)?)?)?;
    outcome.done.push(format!("Certified the issuing CA until {}.", clock::format_date(not_after(&renewed))));
    outcome.add_keyholder_as_recipient(ISSUING);
    certificates.issuing = Some(renewed);
    certificates.issuing_request = None;
    Ok(())
}

/// Offers the holder's key as the next root, unless it is the current one. Creates the key on an empty token.
pub(super) fn offer_new_root(holder: &Keyholder, state: &mut ConsortiumState, outcome: &mut StepOutcome) -> Result<()> {
    let old = state.certificates.to_ca_certificates()?;
    let own_key = root::find_root_key(holder)?;
    if own_key == Some(root::parse_certificate_key(&old.root)?) {
        return Ok(());
    }

    // A repeated command reuses its earlier offer, which the old root may have answered already.
    let is_own = |offer: &&CaCertificates| root::parse_certificate_key(&offer.root).ok() == own_key;
    let earlier = state.new_root.candidates().find(is_own).cloned();
    let new = match earlier {
        Some(earlier) => earlier,
        None => {
            // Rival offers in the same packet could push this one over the reader's limit.
            let new = root::create_offer(holder, &state.chain, &old)?;
            state.new_root.offers = vec![new.clone()];
            new
        }
    };

    outcome.done.push(
        "Your packet offers a new root. Read its key to the old root's holder and the officers by telephone:"
            .to_owned(),
    );
    outcome.done.extend(root::describe_ca_keys(&new));

    // An offer that has become a handover no longer needs the old root.
    if state.new_root.offers.contains(&new) {
        outcome.add_keyholder_as_recipient(OLD_ROOT);
    }
    Ok(())
}

/// Signs the handover to the offer that the holder confirms. Does nothing unless the holder has the current root key.
pub(super) fn confirm_and_sign_handover(
    holder: &Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    if state.new_root.offers.is_empty() {
        return Ok(());
    }
    let old = state.certificates.to_ca_certificates()?;
    if root::find_root_key(holder)? != Some(root::parse_certificate_key(&old.root)?) {
        return Ok(());
    }

    let is_confirmed = |new: &CaCertificates| {
        eprintln!("Offer of a new root, which anybody can write\n{}", root::describe_ca_keys(new).join("\n"));
        report::ask_yes_no(root::HANDOVER_QUESTION)
    };
    let Some(at) = state.new_root.offers.iter().position(is_confirmed) else { return Ok(()) };
    let new = state.new_root.offers.remove(at);
    state.new_root.handovers = vec![root::sign_handover(holder, &state.chain, old, new)?];
    outcome.done.push("Signed the handover. Keep your token: the officers have yet to decide.".to_owned());
    Ok(())
}
