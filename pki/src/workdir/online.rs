//! Fetches from the connected hubs before an officer's work, and posts to them afterwards.

use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};

use super::Workdir;
use super::inbox::{Inbox, Origin, Source};
use super::merge::MergedInput;
use super::state::load_saved_packet;
use super::tasks::{ANY_HUB, StepOutcome};
use crate::error::{PacketError, Result};
use crate::files;
use crate::hubs::{self, ConnectArguments};
use crate::report::CommandReport;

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
pub(super) fn post_packet(workdir: &Workdir, outcome: &mut StepOutcome) -> Result<()> {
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
