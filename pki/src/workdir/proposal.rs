//! Drafts the next roster version from everything that waits: admissions, new keys, new officers, a new root and renewal.

use std::collections::BTreeSet;

use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::membership::roster::{Officer, RosterBody};
use data_encoding::HEXLOWER;

use super::pending::PendingRosterProposal;
use super::state::ConsortiumState;
use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::roster::extensions::{ExtensionChanges, encode_next_roster};
use crate::{clock, consent, root, roster};

/// Time until new log keys take over; the default of `roster next --changeover`.
const CHANGEOVER_DAYS: u64 = 7;

/// Drafts the next roster (the signed member list) from the requests that wait, and asks the officer to confirm
/// each request for new keys. Returns the unsigned proposal, or `None` if nothing calls for one. Hubs that it
/// admits may be given the last `history_days` days of shared data. Messages for the officer are added to `done`.
pub(super) fn draft_proposal(
    state: &ConsortiumState,
    holder: &Keyholder,
    history_days: u16,
    done: &mut Vec<String>,
) -> Result<Option<PendingRosterProposal>> {
    let chain = &state.chain;

    // A conflict between two rosters is not resolved automatically.
    let Ok(current) = chain.settled() else { return Ok(None) };
    let body = roster::draft_next_version(chain, roster::LIFE_DAYS);
    let mut builder = ProposalBuilder { state, holder, done, body, is_changed: false };

    // Apply the waiting changes to a copy of the current roster. Each that is valid sets `is_changed`.
    builder.admit_approved_applicants(&current)?;
    let recovered = builder.confirm_and_recover_hubs(&current)?;
    builder.confirm_and_renew_hub_keys(recovered)?;
    builder.confirm_and_appoint_officers(&current)?;
    let root = builder.confirm_root_replacement()?;
    builder.renew_roster_if_due(&current)?;
    builder.make_replacement_final(&current)?;
    if !builder.is_changed {
        return Ok(None);
    }
    builder.body.drop_spent_keys(current.body());

    // Encode the draft, and check that it may follow the current version.
    let history_from = compute_history_start(&current, builder.body.issued, history_days);
    let extensions = ExtensionChanges { root, history_from, ..Default::default() };
    let bytes = encode_next_roster(chain, &builder.body, &extensions)?;
    let body = chain.check_unsigned(&bytes, clock::now())?;
    Ok(Some(PendingRosterProposal { digest: roster_digest(&bytes), bytes, body, signatures: Default::default() }))
}

/// Returns the start of the day from which new hubs get earlier objects. The first hubs have nothing to catch up on.
fn compute_history_start(current: &VerifiedRoster, issued: UnixSeconds, days: u16) -> Option<UnixSeconds> {
    if days == 0 || current.hubs().is_empty() {
        return None;
    }
    let first_day = (issued.0 / SECONDS_PER_DAY).saturating_sub(days.into());
    Some(UnixSeconds(first_day * SECONDS_PER_DAY))
}

/// The body of the next version. Changes are checked one by one, so that one which needs `--exception` does not block the others.
struct ProposalBuilder<'a> {
    state: &'a ConsortiumState,
    holder: &'a Keyholder,
    /// Lines for the command's report.
    done: &'a mut Vec<String>,
    body: RosterBody,
    is_changed: bool,
}

impl ProposalBuilder<'_> {
    fn admit_approved_applicants(&mut self, current: &VerifiedRoster) -> Result<()> {
        for request in self.state.pending.requests.iter().filter(|request| request.is_approved(current)) {
            let mut changed = self.body.clone();
            request.admit(current, &mut changed)?;
            self.apply_draft_change_if_valid(&request.applicant.display_name(), changed)?;
        }
        Ok(())
    }

    /// Applies, for each hub, the recovery request that the officer confirms. Returns those hubs.
    fn confirm_and_recover_hubs(&mut self, current: &VerifiedRoster) -> Result<BTreeSet<HubId>> {
        let mut confirmed_hubs = BTreeSet::new();
        for recovery in &self.state.pending.recoveries {
            let Some(keys) = &recovery.new_keys else { continue };
            let hub = keys.body().hub;
            if confirmed_hubs.contains(&hub) {
                continue;
            }
            if !confirm_recovery(&recovery.domain, &keys.body().digest()) {
                self.done.push(format!("Not proposed: the recovery of {}.", recovery.domain));
                continue;
            }
            confirmed_hubs.insert(hub);

            let mut changed = self.body.clone();
            roster::recovery::apply_to_draft(keys, current, &mut changed)?;
            self.apply_draft_change_if_valid(&recovery.domain, changed)?;
        }
        Ok(confirmed_hubs)
    }

    /// Applies the newest request for new keys that the officer confirms, for each hub that is not among `confirmed_hubs` yet.
    fn confirm_and_renew_hub_keys(&mut self, mut confirmed_hubs: BTreeSet<HubId>) -> Result<()> {
        let changeover = clock::add_days(self.body.issued, CHANGEOVER_DAYS);
        for renewal in &self.state.pending.renewals {
            let hub = renewal.body.hub;
            let Some(keys) = &renewal.new_keys else { continue };
            if confirmed_hubs.contains(&hub) {
                continue;
            }

            let domain = &renewal.domain;
            if !confirm_renewal(domain, &renewal.digest) {
                continue;
            }
            confirmed_hubs.insert(hub);

            let mut changed = self.body.clone();
            for entry in changed.hubs.iter_mut().filter(|entry| entry.id == hub) {
                keys.apply(entry, changeover);
            }
            self.apply_draft_change_if_valid(domain, changed)?;
        }
        Ok(())
    }

    /// Adds or replaces each officer whose offer the holder confirms.
    fn confirm_and_appoint_officers(&mut self, current: &VerifiedRoster) -> Result<()> {
        for offer in &self.state.pending.offers {
            let role = &offer.officer.role;
            let is_taken = current.body().officers.iter().any(|officer| officer.role == *role);
            eprintln!("Offer to {} the officer `{role}`", if is_taken { "REPLACE" } else { "ADD" });
            roster::describe_officer_keys(&offer.officer).iter().for_each(|key| eprintln!("  {key}"));

            if consent::ask_yes_no("Anybody can write an offer. Did the appointed officer read you these digests?") {
                let mut changed = self.body.clone();
                set_officer_and_raise_quorum(&mut changed, &offer.officer);
                self.apply_draft_change_if_valid(role, changed)?;
            }
        }
        Ok(())
    }

    /// Returns the handover to a new root that the officer confirms, if any. It needs a version even if no member changes.
    fn confirm_root_replacement(&mut self) -> Result<Option<HandoverFile>> {
        let Some(handover) = confirm_handover(self.state) else { return Ok(None) };
        self.apply_draft_change_if_valid("new root", self.body.clone())?;
        Ok(Some(handover))
    }

    /// Counts the draft as changed if the roster expires soon, because its new dates alone renew the roster.
    fn renew_roster_if_due(&mut self, current: &VerifiedRoster) -> Result<()> {
        if !self.state.is_roster_renewal_due() {
            return Ok(());
        }
        eprintln!(
            "The roster is valid until {}; the next version renews it.",
            clock::format_date(current.body().expires)
        );
        self.apply_draft_change_if_valid("renewal", self.body.clone())
    }

    /// Counts the draft as changed if the version in force has replaced officers or the root. Any successor makes that final.
    fn make_replacement_final(&mut self, current: &VerifiedRoster) -> Result<()> {
        if !self.state.chain.has_unconfirmed_authority() {
            return Ok(());
        }
        eprintln!(
            "Version {} changed the officers or the root. The former keys can undo that until the next version is signed.",
            current.version()
        );
        self.apply_draft_change_if_valid("confirmation", self.body.clone())
    }

    /// Takes `changed` as the new body if it may follow the chain. Otherwise reports why the change called `name` is left out.
    fn apply_draft_change_if_valid(&mut self, name: &str, mut changed: RosterBody) -> Result<()> {
        let chain = &self.state.chain;
        roster::encrypt_groups(chain, &mut changed, self.holder)?;
        match chain.check_unsigned(&encode_next_roster(chain, &changed, &ExtensionChanges::default())?, clock::now()) {
            Ok(_) => {
                self.body = changed;
                self.is_changed = true;
            }
            Err(error) => {
                self.done.push(format!("Not proposed: {name}: {error}. See `cresset-pki roster next --help`."))
            }
        }
        Ok(())
    }
}

/// Has the officer compare a request for new keys over a second channel, since a thief of the hub's keys could sign one too.
fn confirm_renewal(domain: &str, digest: &[u8]) -> bool {
    eprintln!("{domain} requests new keys\n  digest {}", HEXLOWER.encode(digest));
    consent::ask_yes_no(&format!("Did {domain} read you this digest?"))
}

fn confirm_recovery(domain: &str, digest: &[u8]) -> bool {
    eprintln!("Request to recover {domain} on a new token. Anybody can write one, and it TAKES OVER this member.");
    eprintln!("  recovery digest {}", HEXLOWER.encode(digest));
    consent::ask_yes_no("Did you call its operator at a number that you knew before, and hear this digest?")
}

/// Shows each handover to a new root, and returns the first that the officer confirms.
fn confirm_handover(state: &ConsortiumState) -> Option<HandoverFile> {
    for handover in &state.new_root.handovers {
        eprintln!("The root hands over to a new root\n{}", root::describe_ca_keys(&handover.terms.new).join("\n"));
        if consent::ask_yes_no("Did the holder of the new root read you this key?") {
            return Some(handover.clone());
        }
    }
    None
}

/// Adds or replaces an officer, and raises the quorum if it would no longer be a majority.
fn set_officer_and_raise_quorum(body: &mut RosterBody, officer: &Officer) {
    body.officers.retain(|other| other.role != officer.role);
    body.officers.push(officer.clone());
    body.officers.sort_by(|a, b| a.role.cmp(&b.role));
    body.quorum = body.quorum.max(u32::try_from(body.officers.len() / 2 + 1).unwrap_or(u32::MAX));
}
