//! `cresset-pki continue`: fetches from the issuing service, runs the key holder's pending steps with the same checks as
//! the individual commands, and posts the results.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_crypto::Verifier;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::recovery::is_takeover;
use cresset_protocol::membership::roster::{HubEntry, SignedRoster};

use super::officer_steps::OfficerSteps;
use super::state::{ConsortiumState, MergedInput};
use super::tasks::{ANY_HUB, StepOutcome, TaskOverview};
use super::{HOLDER_FILE, Workdir, authority_steps};
use crate::ceremony::{self, FoundingParts, ISSUING, ROOT};
use crate::error::{PkiError, Result};
use crate::fetched::Fetched;
use crate::keyholder::{self, Keyholder};
use crate::report::CommandReport;
use crate::request::EvidenceDocument;
use crate::{clock, files, roster};

/// Hubs check in every minute. Those of release 0.5.0 never do, and ask for rosters only daily.
const CHECK_IN_AGE_SECONDS_MAX: u64 = 300;

#[derive(Args)]
pub(crate) struct ContinueArguments {
    /// Packets, requests or a hub's departure that you were given. Files in the exchange folder are always read.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Designation acts that you got from the Member States. A request that names none of them is not approved.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    evidence: Vec<PathBuf>,
    /// The code that an invited hub's operator read to you; once for each hub. Without it you are asked.
    #[arg(long, value_name = "DIGITS")]
    code: Vec<String>,
    /// Consortium id, as an officer told it to you: hexadecimal, digits, or a file. Needed once, by the issuing CA.
    #[arg(long, value_name = "ID")]
    consortium: Option<String>,
    /// Days of earlier CLEAR and GREEN objects to propose for new hubs; 0 for none.
    #[arg(long, value_name = "DAYS", default_value_t = 90)]
    history_days: u16,
}

/// Runs `cresset-pki continue`, the everyday command of the people who hold a consortium's keys. This verifies what the
/// user has received, does every step that waits for their role, writes and posts their packet, and reports who must act next.
pub(crate) fn run_pending_steps(workdir: &Workdir, arguments: &ContinueArguments) -> Result<CommandReport> {
    let evidence = EvidenceDocument::hash_files(&arguments.evidence)?;
    let holder = Keyholder::open(Path::new(HOLDER_FILE))?;

    // A departure is no part of a packet: only the author of the proposal needs it.
    let (departures, files): (Vec<_>, Vec<_>) =
        arguments.files.iter().cloned().partition(|path| roster::is_departure(path));

    workdir.ensure_pass(&holder)?;
    let input = workdir.fetch_and_verify(&files, arguments.consortium.as_deref())?;
    let MergedInput { is_fetched, as_of, .. } = input;
    let mut is_posted = false;
    let mut outcome = StepOutcome::default();

    // If the issuing CA is given a consortium id, first check that this consortium has certified its key.
    if workdir.role == ISSUING
        && arguments.consortium.is_some()
        && let Some(state) = &input.state
    {
        outcome.done.extend(authority_steps::check_holder_key_certified(&holder, state)?);
    }

    // Store the input, and advance the founding ceremony if it is under way. The rest needs a founded consortium.
    let state = store_input_and_run_founding(workdir, &holder, input, &mut outcome)?;

    // A founder has only now confirmed the consortium id.
    workdir.ensure_pass(&holder)?;

    if let Some(mut state) = state {
        // An officer approves applicants, and signs the next member list (roster).
        let officer = OfficerSteps {
            workdir,
            holder: &holder,
            state: &mut state,
            done: &mut outcome.done,
            warnings: &mut outcome.warnings,
            files: &files,
            departures: &departures,
        };
        officer.approve_and_sign_if_officer(&evidence, &arguments.code, arguments.history_days)?;

        // Anybody can complete a roster that has enough signatures. Do that first, so that a CA's holder
        // can certify newly admitted hubs in the same run.
        let mut state = adopt_roster_with_quorum(workdir, state, &mut outcome)?;
        run_certificate_authority_steps(workdir, holder, &mut state, &mut outcome)?;
        state.save(workdir)?;

        if is_fetched {
            is_posted = post_packet(workdir, &state, &mut outcome)?;
        }
    }

    add_remaining_tasks(workdir, &mut outcome)?;
    if is_posted && outcome.remove_next_officer() {
        let file = files::quote_path(&workdir.packet_path());
        outcome.done.push(format!("Posted. Only officers who work offline need {file}."));
    }
    Ok(outcome.into_report(&workdir.packet_path()).with_as_of(as_of))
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

    // What is still open depends on the roster, so verify the input again.
    let state = MergedInput::load(workdir)?.state.unwrap_or(state);
    report_new_roster(workdir, &previous, &state, outcome);
    Ok(state)
}

/// Reports the roster that follows `previous`, and lists who must be given the packet with it.
fn report_new_roster(workdir: &Workdir, previous: &VerifiedRoster, state: &ConsortiumState, outcome: &mut StepOutcome) {
    let roster = state.roster();
    outcome.done.push(format!("Version {} is valid.", roster.version()));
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

/// Posts the holder's packet, and returns whether the other officers can do without the file.
fn post_packet(workdir: &Workdir, state: &ConsortiumState, outcome: &mut StepOutcome) -> Result<bool> {
    let contact = workdir.post_packet(state)?;

    // If officers sign at the same time, the quorum first comes together at the service.
    let previous = state.roster();
    let newer = MergedInput::load(workdir)?.state.filter(|newer| newer.roster().version() > previous.version());
    if let Some(newer) = &newer {
        newer.save(workdir)?;
        report_new_roster(workdir, &previous, newer, outcome);
    }
    let state = newer.as_ref().unwrap_or(state);

    if !contact.is_accepted() {
        let new: Vec<_> = contact.warnings.into_iter().filter(|warning| !outcome.warnings.contains(warning)).collect();
        outcome.warnings.extend(new);
        return Ok(false);
    }

    let roster = state.roster();
    outcome.remove_packet_recipient(ISSUING);
    if state.chain.before(&roster).is_some_and(|previous| can_reach_hubs_through_service(previous, &roster))
        && has_recent_check_in()
        && outcome.remove_packet_recipient(ANY_HUB)
    {
        outcome.done.push("The hubs fetch it from the issuing service within a minute.".to_owned());
    }

    // The service does not carry a new officer's offer, only the proposal that an officer makes from it.
    Ok(state.pending.offers.is_empty() || !state.pending.proposals.is_empty())
}

/// The service could withhold a version that shuts out somebody or a stolen key, and hubs do not know a new service's address yet.
fn can_reach_hubs_through_service(previous: &VerifiedRoster, roster: &VerifiedRoster) -> bool {
    let keeps_hubs = previous.active_hubs().all(|old| {
        let keeps_keys = |new: &HubEntry| !is_takeover(old, new) && old.authentication_key == new.authentication_key;
        roster.is_active(&old.id) && roster.hub(&old.id).is_some_and(keeps_keys)
    });

    let old = previous.body();
    let new = roster.body();
    keeps_hubs
        && old.officers.iter().all(|officer| new.officers.contains(officer))
        && old.associates.iter().all(|associate| new.associates.contains(associate))
        && old.root_certificate == new.root_certificate
        && previous.extensions().desk() == roster.extensions().desk()
}

fn has_recent_check_in() -> bool {
    let last_calls = Fetched::load().map_or_default(|fetched| fetched.last_calls);
    last_calls.iter().any(|(_, time)| time.0.abs_diff(clock::now().0) < CHECK_IN_AGE_SECONDS_MAX)
}
