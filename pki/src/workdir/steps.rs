//! `cresset-pki continue`: fetches from the connected hubs, runs the key holder's pending steps with the same checks as
//! the individual commands, and posts the results.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::roster::SignedRoster;

use super::inbox::{Inbox, Origin, Source};
use super::officer_steps::OfficerSteps;
use super::state::{ConsortiumState, MergedInput, load_saved_packet};
use super::tasks::{ANY_HUB, StepOutcome, TaskOverview};
use super::{HOLDER_FILE, Workdir, authority_steps};
use crate::ceremony::{self, FoundingParts, ISSUING, ROOT};
use crate::error::{PacketError, PkiError, Result};
use crate::hubs::{self, ConnectArguments};
use crate::keyholder::{self, Keyholder};
use crate::report::CommandReport;
use crate::request::EvidenceDocument;
use crate::{clock, files};

#[derive(Args)]
pub(crate) struct ContinueArguments {
    /// Packets or requests that you were given. Files in the exchange folder are always read.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Designation acts that you got from the Member States. A request that names none of them is not approved.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    evidence: Vec<PathBuf>,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file. Needed once, by the issuing CA.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
    /// Days of earlier CLEAR and GREEN objects to propose for new hubs; 0 for none.
    #[arg(long, value_name = "DAYS", default_value_t = 90)]
    history_days: u16,
}

/// Runs `cresset-pki continue`, the everyday command of the people who hold a consortium's keys. They work in
/// turns, passing a file (the packet) from one to the next. This verifies what the user has received, does every
/// step that waits for their role, writes their own packet, and reports who must act next.
pub(crate) fn run_pending_steps(arguments: &ContinueArguments) -> Result<CommandReport> {
    let workdir = Workdir::find_or_fail()?;
    let evidence = EvidenceDocument::hash_files(&arguments.evidence)?;
    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;

    // Gather and verify the input: the named files, the exchange folder, and any connected hubs.
    let inbox = Inbox::read(&workdir, &arguments.files)?;
    let input = fetch_and_verify(&workdir, inbox, arguments.consortium.as_deref())?;
    let mut outcome = StepOutcome::default();

    // If the issuing CA is given a consortium id, first check that this consortium has certified its key.
    if workdir.role == ISSUING
        && arguments.consortium.is_some()
        && let Some(state) = &input.state
    {
        outcome.done.extend(authority_steps::check_holder_key_certified(&holder, state)?);
    }

    // Store the input, and advance the founding ceremony if it is under way. The rest needs a founded consortium.
    if let Some(mut state) = store_input_and_run_founding(&workdir, &holder, input, &mut outcome)? {
        // An officer approves applicants, and signs the next member list (roster).
        let officer = OfficerSteps {
            workdir: &workdir,
            holder: &holder,
            state: &mut state,
            done: &mut outcome.done,
            warnings: &outcome.warnings,
        };
        officer.approve_and_sign_if_officer(&evidence, arguments.history_days)?;

        // Anybody can complete a roster that has enough signatures. Do that first, so that a CA's holder
        // can certify newly admitted hubs in the same run.
        let mut state = adopt_roster_with_quorum(&workdir, state, &mut outcome)?;
        run_certificate_authority_steps(&workdir, holder, &mut state, &mut outcome)?;
        state.save(&workdir)?;
    }

    // List what is still open, and send the packet to any connected hubs.
    add_remaining_tasks(&workdir, &mut outcome)?;
    post_packet(&workdir, &mut outcome)?;
    Ok(outcome.into_report(&workdir.packet_path()))
}

/// Runs the steps of the issuing CA or of the root. Does nothing for an officer.
fn run_certificate_authority_steps(
    workdir: &Workdir,
    holder: Keyholder,
    state: &mut ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<()> {
    match workdir.role.as_str() {
        ISSUING => authority_steps::issue_due_certificates(workdir, holder, state, outcome)?,
        ROOT => {
            authority_steps::confirm_and_sign_handover(&holder, state, outcome)?;
            // A handover renews the issuing CA's certificate too.
            if state.new_root.handovers.is_empty() {
                authority_steps::renew_issuing_certificate(&holder, state, outcome)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Stores verified input, runs the holder's founding steps and writes the packet. Returns `None` while there is no roster.
pub(super) fn store_input_and_run_founding(
    workdir: &Workdir,
    holder: &Keyholder,
    mut input: MergedInput,
    outcome: &mut StepOutcome,
) -> Result<Option<ConsortiumState>> {
    if let Some(state) = &input.state
        && workdir.role == ISSUING
    {
        // Record the newest version: the issuing service reads the shared file, which a stale copy could replace.
        keyholder::reject_rollback_and_record_version(holder, &state.chain)?;
    }

    input.store(workdir)?;
    outcome.warnings.append(&mut input.warnings);

    // Whoever has confirmed a consortium id takes part in no other founding.
    if super::load_consortium_id()?.is_none() {
        outcome.done.extend(ceremony::run_due_steps(&workdir.exchange, &workdir.role, holder)?);
    }

    // The steps above may have confirmed an id, and added the last signature.
    if let Some(id) = super::load_consortium_id()?
        && ceremony::finish_if_complete(&workdir.exchange, &id)?
        && input.state.is_none()
    {
        let summary = files::quote_path(&workdir.exchange.join("summary.txt"));
        outcome.done.push(format!("Founded consortium {id}. Print {summary}, and have everybody sign it by hand."));
        if workdir.role != ISSUING {
            outcome.add_packet_recipient(ISSUING, "cresset-pki continue PACKET --consortium ID");
        }
        input = MergedInput::load(workdir)?;
    }

    match &input.state {
        Some(state) => state.save(workdir)?,
        None => {
            let packet = FoundingParts::read(&workdir.exchange)?.to_packet();
            if packet.parts().next().is_some() {
                files::write_if_changed(&workdir.packet_path(), &packet.to_bytes())?;
            }
        }
    }
    Ok(input.state)
}

/// Completes the outcome with what still waits, and with the key holders who need the packet for it.
pub(super) fn add_remaining_tasks(workdir: &Workdir, outcome: &mut StepOutcome) -> Result<()> {
    let overview = TaskOverview::from_input(workdir, &MergedInput::load(workdir)?)?;
    match &overview.reader {
        Some(role) if overview.needs_init => {
            outcome.add_packet_recipient(role, &format!("cresset-pki init PACKET --role {role} --module FILE"));
        }
        Some(role) => outcome.add_keyholder_as_recipient(role),
        None => {}
    }
    outcome.overview = overview;
    Ok(())
}

/// Adds the proposal that a quorum has signed to the chain, and returns the state under the newest roster.
fn adopt_roster_with_quorum(
    workdir: &Workdir,
    mut state: ConsortiumState,
    outcome: &mut StepOutcome,
) -> Result<ConsortiumState> {
    let previous = state.roster();
    let mut signed = state.pending.proposals.iter().filter(|proposal| proposal.has_quorum(&previous));
    let Some(proposal) = signed.next() else { return Ok(state) };
    if let Some(rival) = signed.next() {
        return Err(PkiError::SignedTwins { first: proposal.digest, second: rival.digest });
    }

    let signatures = proposal.signatures.values().cloned().collect();
    state.chain.accept(&SignedRoster::new(proposal.bytes.clone(), signatures), clock::now(), &Verifier)?;
    super::save_chain(&state.chain)?;
    outcome.done.push(format!("Version {} is valid.", proposal.body.version));

    // What is still open depends on the roster, so verify the input again.
    let state = MergedInput::load(workdir)?.state.unwrap_or(state);
    add_new_roster_recipients(workdir, &previous, &state, outcome);
    Ok(state)
}

/// Lists who must be given the packet with the roster that follows `previous`.
fn add_new_roster_recipients(
    workdir: &Workdir,
    previous: &VerifiedRoster,
    state: &ConsortiumState,
    outcome: &mut StepOutcome,
) {
    let roster = state.roster();
    let has_hubs = previous.active_hubs().next().is_some();

    // Running hubs give each roster to the issuing service. Otherwise the issuing CA depends on the packet.
    let issuing_needs_packet = workdir.role != ISSUING && !(has_hubs && roster.extensions().desk().is_some());

    // Readers are listed once, in order. The issuing CA comes before the hubs only if one waits for a certificate.
    if issuing_needs_packet && roster.active_hubs().any(|hub| state.find_key_awaiting_certificate(hub).is_some()) {
        outcome.add_keyholder_as_recipient(ISSUING);
    }
    if has_hubs {
        outcome.add_packet_recipient(ANY_HUB, "cresset roster import PACKET");
    }
    if issuing_needs_packet {
        outcome.add_keyholder_as_recipient(ISSUING);
    }
}

/// `cresset-pki connect`.
pub(crate) fn run_connect_command(arguments: &ConnectArguments) -> Result<CommandReport> {
    Workdir::find_or_fail()?;
    hubs::configure_hub_connection(arguments, &super::load_consortium_id()?.ok_or(PacketError::NoConsortium)?)
}

/// Like [`MergedInput::verify_and_merge_inbox`], with what the hubs carry added to the inbox.
pub(super) fn fetch_and_verify(workdir: &Workdir, mut inbox: Inbox, id_argument: Option<&str>) -> Result<MergedInput> {
    let id = match super::load_consortium_id()? {
        Some(id) if hubs::has_hub_accounts_file() => id,
        _ => return MergedInput::verify_and_merge_inbox(workdir, inbox, id_argument),
    };

    let fetched = hubs::sync_with_saved_hubs(&id, workdir.load_stored_chain(&id)?.as_ref(), &Packet::default())?;
    for (address, packet) in fetched.packets {
        let path = address.into();
        inbox.sources.push(Source { path, origin: Origin::Hub, packet, is_single_file: false, is_outdated: false });
    }
    inbox.warnings.extend_from_slice(&fetched.warnings);

    let mut input = MergedInput::verify_and_merge_inbox(workdir, inbox, id_argument)?;
    if let Some(state) = &mut input.state {
        // These are also shown before signing: a hub that has failed may hold a rival proposal.
        state.pending.warnings.extend(fetched.warnings);
    }
    Ok(input)
}

/// Saves the hubs' newest roster, so that `roster next` does not propose a version that is already taken.
pub(super) fn fetch_and_save_roster(workdir: &Workdir) -> Result<()> {
    if !hubs::has_hub_accounts_file() {
        return Ok(());
    }
    let input = fetch_and_verify(workdir, Inbox::default(), None)?;
    input.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    input.state.map_or(Ok(()), |state| super::save_chain(&state.chain))
}

/// Posts the holder's packet. If a hub takes it, other officers and hubs no longer need the file.
fn post_packet(workdir: &Workdir, outcome: &mut StepOutcome) -> Result<()> {
    if !hubs::has_hub_accounts_file() {
        return Ok(());
    }
    let Some(state) = MergedInput::load(workdir)?.state else { return Ok(()) };
    let roster = state.roster();

    // Post only the renewals that ask officers for new keys. The others are for the issuing CA.
    let is_for_hubs = |part: &&PacketPart| {
        part.kind != PartKind::RENEWAL
            || state.pending.renewals.iter().any(|renewal| renewal.new_keys.is_some() && renewal.bytes == part.bytes)
    };
    let packet: Packet = load_saved_packet(workdir).parts().filter(is_for_hubs).cloned().collect();

    let mut posted = hubs::sync_with_saved_hubs(&roster.consortium(), Some(&state.chain), &packet)?;
    posted.warnings.retain(|warning| !outcome.warnings.contains(warning));
    outcome.warnings.append(&mut posted.warnings);
    if !posted.accepted_by.is_empty() {
        let addresses = posted.accepted_by.join(", ");
        if outcome.remove_packet_recipient(ANY_HUB) {
            outcome.done.push(format!("Version {} is in force at {addresses}, which passes it on.", roster.version()));
        }

        // Hubs do not carry a new officer's offer, only the proposal that an officer makes from it.
        let is_carried = state.pending.offers.is_empty() || !state.pending.proposals.is_empty();
        if is_carried && roster.body().officers.iter().any(|officer| outcome.remove_packet_recipient(&officer.role)) {
            let file = files::quote_path(&workdir.packet_path());
            outcome.done.push(format!("Posted to {addresses}. Only officers who use no hub need {file}."));
        }
    }
    Ok(())
}
