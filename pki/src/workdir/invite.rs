//! `cresset-pki invite`, and `cresset-pki reject DOMAIN`, which ends an invitation.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_crypto::random_bytes;
use cresset_protocol::ids::{Country, UnixSeconds};
use cresset_protocol::limits::ENROLMENT_SECONDS_MAX;
use cresset_protocol::membership::enrolment::EnrolmentError;
use cresset_protocol::membership::invitation::{Invitation, InvitationTerms, SignedInvitation};
use cresset_protocol::membership::roster::RosterSignature;
use cresset_protocol::membership::syntax::is_domain;
use serde_json::json;

use super::pending::PendingInvitation;
use super::state::{ConsortiumState, MergedInput};
use super::{HOLDER_FILE, Workdir};
use crate::error::{PacketError, PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::report::CommandReport;
use crate::request::{self, OfficerDecision, RejectArguments};
use crate::{clock, files};

#[derive(Args)]
pub(crate) struct InviteArguments {
    /// DNS name of the hub. An earlier invitation for it ends.
    domain: String,
    /// Two-letter country code of the Member State, such as EE.
    #[arg(long)]
    country: String,
    /// The legal act that designates the hub, as you got it from the Member State.
    #[arg(long, value_name = "FILE")]
    evidence: PathBuf,
}

pub(crate) fn invite_hub(workdir: &Workdir, arguments: &InviteArguments) -> Result<CommandReport> {
    let domain = arguments.domain.to_ascii_lowercase();
    if !is_domain(&domain) {
        return Err(PkiError::bad_value("domain", domain));
    }
    let country = Country::parse(&arguments.country.to_ascii_uppercase())
        .map_err(|_| PkiError::bad_value("two-letter country code", &arguments.country))?;
    let designation = files::hash_evidence(&arguments.evidence)?;

    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;
    workdir.ensure_pass(&holder)?;
    let MergedInput { state, as_of, warnings, .. } = workdir.fetch_and_verify(&[], None)?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let mut state = state.ok_or(PacketError::NoRoster)?;

    let roster = state.chain.settled()?;
    if roster.hub_by_domain(&domain).is_some_and(|hub| hub.status.in_standing()) {
        return Err(EnrolmentError::Taken("domain").into());
    }
    keyholder::check_is_officer(&holder, &roster)?;

    // Only a later invitation replaces another, whatever the officers' clocks say.
    let earliest = state.pending.invitations.get(&domain).map_or(0, |old| old.signed.terms.created.0 + 1);
    let created = UnixSeconds(clock::now().0.max(earliest));
    let desk = roster.extensions().desk().cloned();
    let terms = InvitationTerms { consortium: roster.consortium(), domain, country, designation, created, desk };
    let invitation = Invitation { terms, secret: random_bytes()? };

    let signed = sign_invitation(&holder, &invitation)?;
    state.pending.invitations.insert(signed.terms.domain.clone(), PendingInvitation { signed, rejection: None });

    let expires = UnixSeconds(created.0.saturating_add(ENROLMENT_SECONDS_MAX));
    let mut lines = vec![
        invitation.to_string(),
        format!("The hub must be admitted by {}. The invitation alone admits nobody.", clock::format_date(expires)),
        "Next: send it to the hub's operator: `cresset hub join INVITATION --recovery-key-out FILE`".to_owned(),
    ];
    lines.extend(save_and_post(workdir, &state)?);
    let json = json!({ "invitation": invitation.to_string(), "expires": expires.0 });
    Ok(CommandReport::new(lines, json).with_as_of(as_of))
}

fn sign_invitation(holder: &Keyholder, invitation: &Invitation) -> Result<SignedInvitation> {
    let terms = invitation.terms.clone();
    let digest = invitation.digest();
    let signatures = keyholder::sign_as_officer(holder, &SignedInvitation::signing_bytes(&terms, &digest))?;
    Ok(SignedInvitation { terms, digest, signature: RosterSignature { role: holder.role()?.to_owned(), signatures } })
}

/// Rejects the invitation for the domain that the arguments name, or else the request in the file of that name.
pub(crate) fn reject_invitation_or_request(workdir: &Workdir, arguments: &RejectArguments) -> Result<CommandReport> {
    if arguments.request.exists() {
        return request::reject(arguments);
    }

    let domain = arguments.request.to_string_lossy().to_ascii_lowercase();
    let mut state = MergedInput::load(workdir)?.state.ok_or(PacketError::NoRoster)?;
    let invitation =
        state.pending.invitations.get_mut(&domain).ok_or_else(|| PkiError::NoInvitation(domain.clone()))?;

    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;
    let decision = OfficerDecision::rejection(&arguments.reason);
    invitation.rejection =
        Some(request::sign_decision_on_digest(&holder, &state.chain, invitation.signed.digest, decision)?);

    let mut lines = vec![format!("`{}` rejected the invitation of {domain}, and any request with it.", workdir.role)];
    lines.extend(save_and_post(workdir, &state)?);
    Ok(CommandReport::new(lines, json!({ "role": workdir.role, "verdict": "rejected", "domain": domain })))
}

/// Returns what the officer must do if the issuing service did not take the packet.
fn save_and_post(workdir: &Workdir, state: &ConsortiumState) -> Result<Vec<String>> {
    state.save(workdir)?;
    let contact = workdir.post_packet(state)?;
    if contact.is_accepted() {
        return Ok(Vec::new());
    }

    let packet = files::quote_path(&workdir.packet_path());
    let next = format!("Only {packet} has this. Hand it on, or post it later with `cresset-pki continue`.");
    Ok(contact.warnings.iter().map(|warning| format!("warning: {warning}")).chain([next]).collect())
}
