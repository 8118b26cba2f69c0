//! An officer's part of `cresset-pki continue`: approving requests, drafting the next roster version from everything
//! that waits, and signing it.
//!
//! Each signature needs confirmation.

use std::collections::BTreeSet;
use std::path::PathBuf;

use cresset_protocol::ids::{HubId, PolicyDigest, RosterDigest, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::extensions::{Approvers, RosterExtensions};
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::recovery::is_takeover;
use cresset_protocol::membership::root_key::HandoverFile;
use cresset_protocol::membership::roster::{HubEntry, Officer, RosterBody};
use data_encoding::HEXLOWER;

use super::inbox::Inbox;
use super::pending::{PendingJoinRequest, PendingRosterProposal};
use super::state::{ConsortiumState, MergedInput};
use super::tasks::format_quorum_progress;
use super::{Workdir, codes};
use crate::error::{PkiError, Result};
use crate::keyholder::{self, Keyholder};
use crate::report::{self, short_hex};
use crate::request::{self, EvidenceDocument, OfficerDecision};
use crate::roster::extensions::{ExtensionChanges, encode_next_roster};
use crate::{clock, files, policy, root, roster};

pub(super) struct OfficerSteps<'a> {
    pub(super) workdir: &'a Workdir,
    pub(super) holder: &'a Keyholder,
    pub(super) state: &'a mut ConsortiumState,
    pub(super) done: &'a mut Vec<String>,
    /// What was wrong with the input.
    pub(super) warnings: &'a mut Vec<String>,
    /// The other files that the command names.
    pub(super) files: &'a [PathBuf],
    /// Files in which hubs state that they leave.
    pub(super) departures: &'a [PathBuf],
}

impl OfficerSteps<'_> {
    /// Does nothing unless the holder is an officer. Saves the packet after each signature, so that a later failure cannot lose it.
    pub(super) fn approve_and_sign_if_officer(
        mut self,
        evidence: &[EvidenceDocument],
        codes: &[String],
        history_days: u16,
    ) -> Result<()> {
        if !self.is_in_office()? {
            return Ok(());
        }
        self.write_open_request_files()?;
        self.review_and_approve_requests(evidence)?;
        codes::confirm_invited_requests(self.state, &self.workdir.role, evidence, codes, self.done)?;
        self.fetch_again_after_calls()?;
        self.draft_if_needed_and_sign(history_days)
    }

    /// A call takes minutes. If a colleague has signed meanwhile, a draft from the earlier state would be a rival.
    fn fetch_again_after_calls(&mut self) -> Result<()> {
        let confirmed = self.state.pending.requests.iter().filter(|request| request.is_code_confirmed);
        let confirmed: BTreeSet<_> = confirmed.map(|request| *request.applicant.digest()).collect();
        if confirmed.is_empty() {
            return Ok(());
        }

        let mut contact = self.workdir.exchange_with_service(&Packet::default())?;
        contact.warnings.retain(|warning| !self.warnings.contains(warning));
        self.warnings.append(&mut contact.warnings);

        let input = MergedInput::verify_and_merge_inbox(self.workdir, Inbox::read(self.workdir, self.files)?, None)?;
        let Some(state) = input.state else { return Ok(()) };
        *self.state = state;
        for request in &mut self.state.pending.requests {
            request.is_code_confirmed = confirmed.contains(request.applicant.digest()) && request.rejection().is_none();
        }
        Ok(())
    }

    fn is_in_office(&self) -> Result<bool> {
        let role = &self.workdir.role;
        let roster = self.state.roster();
        let Some(listed) = roster.body().officer(role) else {
            return Ok(false);
        };
        // A successor has the same role, but must wait until the roster lists the new keys.
        let has_successor = self.state.pending.offers.iter().any(|offer| offer.officer.role == *role);
        Ok(!has_successor || keyholder::load_officer_public_keys(self.holder)? == listed.keys)
    }

    /// Puts each open request into the exchange folder as a single file, for `reject` and `roster next`.
    fn write_open_request_files(&self) -> Result<()> {
        let write = |digest: &[u8], extension: &str, bytes: &[u8]| {
            files::write(&self.workdir.exchange.join(short_hex(digest)).with_extension(extension), bytes)
        };
        let pending = &self.state.pending;
        for request in pending.requests.iter().filter(|request| request.path.is_none() && request.invited_by.is_none())
        {
            write(request.applicant.digest(), "request", &request.bytes)?;
        }
        for renewal in pending.renewals.iter().filter(|renewal| renewal.path.is_none() && renewal.new_keys.is_some()) {
            write(&renewal.digest, "renewal", &renewal.bytes)?;
        }
        Ok(())
    }

    /// Reviews each uninvited request that waits for this officer, and approves those that the officer confirms.
    fn review_and_approve_requests(&mut self, evidence: &[EvidenceDocument]) -> Result<()> {
        let Ok(roster) = self.state.chain.settled() else { return Ok(()) };
        let role = self.holder.role()?;

        // By index, because saving after each approval borrows the whole state.
        for index in 0..self.state.pending.requests.len() {
            let Some(pending) = self.state.pending.requests.get_mut(index) else { continue };

            // Skip a request that is settled, by one rejection or by enough approvals, or that this officer has approved.
            let is_decided = pending.rejection().is_some() || pending.is_approved(&roster);
            if is_decided || pending.invited_by.is_some() || pending.approver_roles().contains(role) {
                continue;
            }

            let review = request::review_request(&pending.bytes, &roster, evidence)?;
            review.lines.iter().for_each(|line| eprintln!("{line}"));

            // Anybody can write a request. Only the digest, read out by the applicant, shows whose it is.
            let name = pending.applicant.display_name();
            if !review.is_fit {
                self.done.push(format!("Not approved: {name} fails a check. Resolve it and repeat the same command, or use `cresset-pki reject`."));
            } else if report::ask_yes_no(&format!("Did {name} read you this digest, and do you approve?")) {
                let approval = request::sign_decision(
                    self.holder,
                    &self.state.chain,
                    &pending.applicant,
                    OfficerDecision::approval(),
                )?;

                // Save at once, so that the approval survives if a later step fails.
                pending.decisions.push(approval);
                self.done.push(format!("Approved {name}."));
                self.state.save(self.workdir)?;
            }
        }
        Ok(())
    }

    /// Lets an officer sign the next version of the consortium's member list (roster). Shows the open proposals,
    /// and asks which to sign. If there is none, first drafts one from the pending requests; hubs that it admits
    /// may be given the last `history_days` days of shared data.
    fn draft_if_needed_and_sign(&mut self, history_days: u16) -> Result<()> {
        let role = self.holder.role()?;
        let roster = self.state.roster();
        let proposals = &self.state.pending.proposals;

        if !self.departures.is_empty() && !proposals.is_empty() {
            self.done.push(
                "A version is open already. Unless it records the departure, pass that file again afterwards."
                    .to_owned(),
            );
        }

        // An officer may sign only one proposal per version, and need not once one has enough signatures (a quorum).
        if proposals.iter().any(|open| open.signatures.contains_key(role) || open.has_quorum(&roster)) {
            return Ok(());
        }

        let is_author = proposals.is_empty();
        if is_author {
            let Some(draft) = draft_proposal(self.state, self.holder, self.departures, history_days, self.done)? else {
                // Nothing calls for a new version.
                return Ok(());
            };
            self.state.pending.proposals.push(draft);
        }

        // A file that was ignored as unusable may have been a colleague's rejection, so warn before signing.
        self.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        let reviewed = self.check_and_show_proposals()?;

        // Two officers who draft at the same time would split the signatures between rival proposals.
        if is_author {
            eprintln!(
                "  note: you are the author of this proposal. Sign only if no other officer is making one: each of you can sign only one"
            );
        }
        self.sign_first_confirmed_proposal(&reviewed, &roster)
    }

    /// Asks about each of the `reviewed` proposals in turn, and signs the first that the officer confirms.
    fn sign_first_confirmed_proposal(
        &mut self,
        reviewed: &BTreeSet<RosterDigest>,
        roster: &VerifiedRoster,
    ) -> Result<()> {
        let count = reviewed.len();
        if count > 1 {
            eprintln!(
                "warning: there are {count} proposals, and you can sign only one; agree on it with the others first"
            );
        }

        for proposal in self.state.pending.proposals.iter_mut().filter(|open| reviewed.contains(&open.digest)) {
            let version = proposal.body.version;
            let digest = proposal.digest;
            let question = format!("Sign version {version} ({:.16})?", digest.to_string());
            if report::ask_yes_no(&roster::recovery::extend_signing_question(&question, roster, &proposal.body)) {
                let signature = keyholder::record_and_sign_roster(self.holder, &roster.consortium(), version, digest)?;
                proposal.add_signature_if_valid(&signature, roster);
                self.done.push(format!("Signed version {version} ({digest})."));
                return self.state.save(self.workdir);
            }
        }
        Ok(())
    }

    /// Prints each open proposal for the next member list, and returns the digests of those that passed the review
    /// and may be signed. A proposal contains encrypted sharing groups (sets of hubs), which may turn out to be
    /// invalid or unreadable. Such a proposal is reported and skipped.
    fn check_and_show_proposals(&mut self) -> Result<BTreeSet<RosterDigest>> {
        // After this check, `NotAnOfficer` can only mean that a group is not encrypted to this officer.
        keyholder::check_is_among_officers(self.holder, &self.state.roster().body().officers)?;

        let mut reviewed = BTreeSet::new();
        for proposal in &self.state.pending.proposals {
            // A proposal that came without the request must not spare its signer the call.
            let unapproved = find_unapproved_members(proposal, &self.state.roster(), &self.state.pending.requests);
            if !unapproved.is_empty() {
                self.done.push(format!(
                    "Not signed: version {} adds {}, for which you have neither confirmed a code nor seen a quorum's approvals.",
                    proposal.body.version,
                    unapproved.join(", ")
                ));
                continue;
            }

            match self.check_and_show_proposal(proposal) {
                Ok(()) => {
                    reviewed.insert(proposal.digest);
                }

                // Do not fail here. The issuing service cannot check encrypted groups, and keeps a
                // signed proposal until its version is taken, so a bad one would block all others.
                Err(PkiError::Group(_) | PkiError::NotAnOfficer { .. }) => {
                    // Say it now, before the officer is asked to sign, and again in the final summary.
                    let signers = format_quorum_progress("signed", &proposal.signer_roles(), &self.state.roster());
                    let line = format!(
                        "Not signed: proposal {} ({signers}) has a sharing group that is invalid or not encrypted to you. \
         Tell the other officers; `cresset-pki roster next` proposes another.",
                        proposal.digest
                    );
                    eprintln!("{line}");
                    self.done.push(line);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(reviewed)
    }

    /// Shows what a proposal changes, and how that compares with the requests that the officer has.
    fn check_and_show_proposal(&self, proposal: &PendingRosterProposal) -> Result<()> {
        let roster = self.state.roster();
        let is_rescue = false;
        roster::check_and_print_proposal(&self.state.chain, self.holder, &proposal.bytes, is_rescue)?;
        self.warn_of_unrequested_changes(&proposal.body, &roster);

        if proposal.body.officers.iter().any(|officer| !roster.body().officers.contains(officer)) {
            eprintln!("  note: each new officer must have read you the digests of their keys");
        }
        if proposal.body.root_certificate != roster.body().root_certificate {
            eprintln!("  note: the holder of the new root must have read you its key");
        }
        if let Some(digest) = proposal.body.policy
            && roster.body().policy != Some(digest)
        {
            self.show_policy(digest)?;
        }

        eprintln!("  {}", format_quorum_progress("signed", &proposal.signer_roles(), &roster));
        Ok(())
    }

    /// Warns of new keys that match no request: the proposal's author could have added any.
    fn warn_of_unrequested_changes(&self, body: &RosterBody, roster: &VerifiedRoster) {
        let pending = &self.state.pending;
        for proposed in &body.hubs {
            let Some(current) = roster.hub(&proposed.id) else { continue };
            let domain = &current.domain;
            if let Some(renewal) =
                pending.renewals.iter().find(|renewal| renewal.matches_key_change(current, proposed, body.issued))
            {
                eprintln!("  note: {domain} must have read you this digest: {}", HEXLOWER.encode(&renewal.digest));
            } else if has_new_keys(current, proposed) && !is_takeover(current, proposed) {
                // A takeover needs no request here, because its digest is computed from the proposal.
                eprintln!("  warning: {domain} gets new keys, but you have no request for exactly these");
            }
        }
    }

    /// Shows the text of a policy, which the roster names only by its digest.
    fn show_policy(&self, digest: PolicyDigest) -> Result<()> {
        if let Some(bundle) = self.state.pending.policies.get(&digest)
            && let Some((_, lines)) = policy::inspect(bundle)?
        {
            lines.iter().for_each(|line| eprintln!("  {line}"));
        } else {
            eprintln!("  warning: the policy bundle {digest} is missing; read it before you sign");
        }
        Ok(())
    }
}

fn has_new_keys(current: &HubEntry, proposed: &HubEntry) -> bool {
    proposed.authentication_key != current.authentication_key
        || proposed.recovery_key != current.recovery_key
        || proposed.encryption_keys != current.encryption_keys
        || proposed.tls_keys.iter().any(|key| !current.tls_keys.contains(key))
        || proposed.logs.iter().zip(&current.logs).any(|(new, old)| new.keys.len() > old.keys.len())
}

/// Names the new members of a proposal that do not exactly match an approved request, or whose approvers it misstates.
fn find_unapproved_members(
    proposal: &PendingRosterProposal,
    roster: &VerifiedRoster,
    requests: &[PendingJoinRequest],
) -> Vec<String> {
    let stated = RosterExtensions::of(&proposal.bytes).approvers;
    let mut approved = roster.body().clone();
    for request in requests {
        let known = request.approver_roles();
        let mut claims = stated.iter().filter(|(name, _)| name == request.applicant.name());
        let is_true = |roles: &BTreeSet<String>| {
            roles.is_empty() == request.is_code_confirmed && roles.iter().all(|role| known.contains(role.as_str()))
        };
        if claims.all(|(_, roles)| is_true(roles)) {
            // An unapproved request fails and adds no member, so it is reported below.
            drop(request.admit(roster, &mut approved));
        }
    }

    let body = &proposal.body;
    let hubs = body.hubs.iter().filter(|hub| roster.hub(&hub.id).is_none() && !approved.hubs.contains(hub));
    let associates = body.associates.iter().filter(|associate| !approved.associates.contains(associate));
    hubs.map(|hub| hub.domain.clone()).chain(associates.map(|associate| associate.name.clone())).collect()
}

/// Time until new log keys take over; the default of `roster next --changeover`.
const CHANGEOVER_DAYS: u64 = 7;

/// Drafts the next roster (the signed member list) from the requests that wait, and asks the officer to confirm
/// each request for new keys. Returns the unsigned proposal, or `None` if nothing calls for one. Hubs that it
/// admits may be given the last `history_days` days of shared data. Messages for the officer are added to `done`.
fn draft_proposal(
    state: &ConsortiumState,
    holder: &Keyholder,
    departures: &[PathBuf],
    history_days: u16,
    done: &mut Vec<String>,
) -> Result<Option<PendingRosterProposal>> {
    let chain = &state.chain;

    // A conflict between two rosters is not resolved automatically.
    let Ok(current) = chain.settled() else { return Ok(None) };
    let body = roster::draft_next_version(chain, roster::LIFE_DAYS);
    let mut builder = ProposalBuilder { state, holder, done, body, is_changed: false };

    // Apply the waiting changes to a copy of the current roster. Each that is valid sets `is_changed`.
    let approvers = builder.admit_approved_applicants(&current)?;
    builder.record_departures(departures, &current)?;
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
    let extensions = ExtensionChanges { root, history_from, approvers, ..Default::default() };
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
    /// Returns who approved each applicant that it has admitted.
    fn admit_approved_applicants(&mut self, current: &VerifiedRoster) -> Result<Approvers> {
        let mut approvers = Approvers::new();
        for request in self.state.pending.requests.iter().filter(|request| request.is_approved(current)) {
            let mut changed = self.body.clone();
            request.admit(current, &mut changed)?;

            let before = self.body.clone();
            self.apply_draft_change_if_valid(&request.applicant.display_name(), changed)?;
            if self.body != before {
                // Those who sign for an invited hub are its approvers.
                let roles = if request.is_code_confirmed { BTreeSet::new() } else { request.approver_roles() };
                approvers.push((request.applicant.name().to_owned(), roles.into_iter().map(str::to_owned).collect()));
            }
        }
        Ok(approvers)
    }

    fn record_departures(&mut self, departures: &[PathBuf], current: &VerifiedRoster) -> Result<()> {
        for path in departures {
            let mut changed = self.body.clone();
            eprintln!("{}", roster::apply_departure(path, current, &mut changed)?);
            self.apply_draft_change_if_valid(&files::quote_path(path), changed)?;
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
            let is_taken = current.body().officer(role).is_some();
            eprintln!("Offer to {} the officer `{role}`", if is_taken { "REPLACE" } else { "ADD" });
            roster::describe_officer_keys(&offer.officer).iter().for_each(|key| eprintln!("  {key}"));

            if report::ask_yes_no("Anybody can write an offer. Did the appointed officer read you these digests?") {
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
    report::ask_yes_no(&format!("Did {domain} read you this digest?"))
}

fn confirm_recovery(domain: &str, digest: &[u8]) -> bool {
    eprintln!("Request to recover {domain} on a new token. Anybody can write one, and it TAKES OVER this member.");
    eprintln!("  recovery digest {}", HEXLOWER.encode(digest));
    report::ask_yes_no("Did you call its operator at a number that you knew before, and hear this digest?")
}

/// Shows each handover to a new root, and returns the first that the officer confirms.
fn confirm_handover(state: &ConsortiumState) -> Option<HandoverFile> {
    for handover in &state.new_root.handovers {
        eprintln!("The root hands over to a new root\n{}", root::describe_ca_keys(&handover.terms.new).join("\n"));
        if report::ask_yes_no("Did the holder of the new root read you this key?") {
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
