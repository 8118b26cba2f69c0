//! Exchanges rosters and open parts with every saved hub.

use std::collections::BTreeSet;

use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, HubId, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::proposals::{HubReport, PartDigest, ProposalMessage};
use cresset_protocol::membership::roster::SignedRoster;

use super::settings::{self, HubAccount};
use super::{client, selection};
use crate::clock;
use crate::error::{PkiError, Result};

/// Two messages suffice unless there are more rosters than fit into one. The limit stops a hub that never finishes.
const MESSAGES_MAX: usize = 64;
/// A hub's refusals are untrusted text, so only this many are shown, and each is cut.
const REFUSALS_SHOWN_MAX: usize = 5;
const REFUSAL_CHARS_MAX: usize = 200;

/// What the hubs hold, and whether they took the officer's parts.
#[derive(Default)]
pub(crate) struct HubExchange {
    /// The address of each hub that responded, with its unverified parts and its rosters.
    pub(crate) packets: Vec<(String, Packet)>,
    /// The hubs that refused nothing.
    pub(crate) accepted_by: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// Sends each saved hub what it lacks, and fetches what it has. A hub that fails is only a warning, because files still work.
pub(crate) fn sync_with_saved_hubs(
    consortium: &ConsortiumId,
    chain: Option<&RosterChain>,
    own_parts: &Packet,
) -> Result<HubExchange> {
    let mut result = HubExchange::default();
    for (address, account) in settings::read_hub_accounts()? {
        match exchange_with_hub(&address, &account, consortium, chain.cloned(), own_parts) {
            Ok((packet, report)) => record_response(&mut result, address, packet, &report),
            Err(error) => result.warnings.push(truncate_and_sanitise(&error.to_string())),
        }
    }
    Ok(result)
}

/// Asks each saved hub when the members last signed their logs. The answers are unverified, and a hub that fails adds none.
pub(crate) fn fetch_checkpoint_times(chain: &RosterChain) -> Result<Vec<(HubId, UnixSeconds)>> {
    let known_rosters = chain.iter().map(|roster| roster.digest()).collect();
    let request = ProposalMessage { known_rosters, ..ProposalMessage::default() };

    let mut times = Vec::new();
    for (address, account) in settings::read_hub_accounts()? {
        if let Ok(response) = client::fetch_response_bytes(&address, &account, &request) {
            times.extend(ProposalMessage::read_checkpoint_times(&response));
        }
    }
    Ok(times)
}

/// Adds one hub's packet to `result`, with warnings about what the hub reports.
fn record_response(result: &mut HubExchange, address: String, packet: Packet, report: &HubReport) {
    let refusals = report.refusals.iter().take(REFUSALS_SHOWN_MAX);
    result.warnings.extend(refusals.map(|reason| format!("{address} reports: {}", truncate_and_sanitise(reason))));
    if report.is_isolated {
        result.warnings.push(format!(
                "{address} is connected to no other hub: officers who use another hub need your packet as a file, and you need theirs"
            ));
    }

    if report.refusals.is_empty() {
        result.accepted_by.push(address.clone());
    }
    result.packets.push((address, packet));
}

/// Synchronises an officer's paperwork with a hub, which acts as a mailbox between the consortium's officers. Two
/// things are exchanged: rosters (signed versions of the member list, in `chain`), and parts, which are pending
/// items such as requests and signatures. Sends messages until neither side has more. Returns what the hub holds,
/// and its report of what it refused and whether it is cut off from the other hubs.
pub(super) fn exchange_with_hub(
    address: &str,
    account: &HubAccount,
    consortium: &ConsortiumId,
    mut chain: Option<RosterChain>,
    own_parts: &Packet,
) -> Result<(Packet, HubReport)> {
    let hub_error = |cause: String| PkiError::Hub { address: address.to_owned(), cause };

    // Choose the parts to offer. The first message sends none of them, and only says which rosters we have.
    let mut outgoing = Packet::default();
    let mut request = ProposalMessage::default();
    if let Some(chain) = &chain {
        outgoing = selection::select_parts_hubs_may_relay(own_parts, chain);
        request.known_rosters.extend(chain.iter().map(|roster| roster.digest()));
    }

    let mut progress = ExchangeProgress::new();

    // The number of rounds is limited, so that a faulty hub cannot keep us here for ever.
    for _ in 0..MESSAGES_MAX {
        let response = client::send_message(address, account, &request)?;

        // The hub is not trusted: its rosters are verified before they join our chain.
        let is_roster_new = extend_chain(&mut chain, consortium, &response.rosters)
            .map_err(|error| hub_error(format!("its roster is refused: {error}")))?;

        // Next, send only what the hub still lacks.
        progress.record_round(&request, &response);
        let offered_parts = outgoing.parts().map(|part| (PartDigest::of(part), part));
        request = ProposalMessage::reply_to(&progress.at_hub, offered_parts, chain.as_ref());

        // We are done when we have learnt no new roster and have nothing left to send.
        if !is_roster_new && request.parts.is_empty() && request.rosters.is_empty() {
            // Each response repeats the open parts, so the last one has them all.
            let parts: Packet = response.parts.into_iter().collect();
            let chain = chain.ok_or_else(|| hub_error("it sent no roster".to_owned()))?;
            return Ok((selection::build_received_packet(&parts, &chain), progress.into_report()));
        }
    }

    Err(hub_error(format!("it has not finished after {MESSAGES_MAX} messages")))
}

/// What all responses of one hub have shown so far.
struct ExchangeProgress {
    /// What the hub has, or has been sent.
    at_hub: ProposalMessage,
    refusals: BTreeSet<String>,
    /// Whether every response said that the hub is connected to no other.
    is_isolated: bool,
}

impl ExchangeProgress {
    fn new() -> Self {
        Self { at_hub: ProposalMessage::default(), refusals: BTreeSet::new(), is_isolated: true }
    }

    /// Records what the hub reports and knows after one request and its response.
    fn record_round(&mut self, request: &ProposalMessage, response: &ProposalMessage) {
        let empty_report = HubReport::default();
        let report = response.report.as_ref().unwrap_or(&empty_report);
        // A roster with new keys for the hub restarts its sessions, so one report of isolation proves nothing.
        self.is_isolated &= report.is_isolated;
        self.refusals.extend(report.refusals.iter().take(REFUSALS_SHOWN_MAX).cloned());

        self.at_hub.known_parts.extend(&response.known_parts);
        self.at_hub.known_rosters.extend(&response.known_rosters);

        // What was just sent counts as known, so that nothing that the hub refuses is sent twice.
        self.at_hub.known_parts.extend(request.parts.iter().map(PartDigest::of));
        self.at_hub.known_rosters.extend(request.rosters.iter().map(|roster| roster_digest(&roster.body)));
    }

    fn into_report(self) -> HubReport {
        HubReport { refusals: self.refusals.into_iter().collect(), is_isolated: self.is_isolated }
    }
}

/// Verifies rosters from the confirmed consortium id on. Returns whether the chain grew.
fn extend_chain(chain: &mut Option<RosterChain>, consortium: &ConsortiumId, rosters: &[SignedRoster]) -> Result<bool> {
    let newest = |chain: &RosterChain| chain.current().version();
    let before = chain.as_ref().map(newest);
    for roster in rosters {
        match chain {
            Some(chain) => drop(chain.accept(roster, clock::now(), &Verifier)?),
            None => *chain = Some(RosterChain::found(consortium, roster, &Verifier)?),
        }
    }
    Ok(chain.as_ref().map(newest) > before)
}

fn truncate_and_sanitise(text: &str) -> String {
    text.chars().take(REFUSAL_CHARS_MAX).map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}
