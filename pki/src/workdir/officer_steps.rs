//! An officer's part of `cresset-pki continue`: approving requests, proposing and signing. Each signature needs confirmation.

use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use super::pending::{PendingExchangeFiles, PendingJoinRequest, PendingRosterProposal};
use crate::error::Result;
use crate::keyholder::Keyholder;
use crate::packet::{OfficerPacket, SignedProposal};
use crate::request::OfficerDecision;
use crate::review::EvidenceDocument;
use crate::{clock, consent, files, officer, request, review, roster};

pub(super) struct OfficerSteps<'a> {
    pub(super) holder: &'a Keyholder,
    pub(super) chain: &'a RosterChain,
    pub(super) packet: &'a Path,
    pub(super) done: &'a mut Vec<String>,
}

impl OfficerSteps<'_> {
    /// Reviews each request that waits for this officer, and approves those that the officer confirms.
    pub(super) fn approve(&mut self, pending: &mut PendingExchangeFiles, evidence: &[EvidenceDocument]) -> Result<()> {
        let Ok(roster) = self.chain.settled() else { return Ok(()) };
        let role = self.holder.role()?;
        for at in 0..pending.requests.len() {
            let Some(open) = pending.requests.get_mut(at) else { break };
            if open.rejection().is_some() || open.is_approved(&roster) || open.approved_by().contains(role) {
                continue;
            }
            let review = review::examine(&open.bytes, &roster, evidence)?;
            review.lines.iter().for_each(|line| eprintln!("{line}"));
            let name = open.applicant.name();
            if !review.is_fit {
                self.done.push(format!("Not approved: {name} fails a check."));
            } else if consent::agrees(&format!("Did {name} read you this digest, and do you approve?")) {
                let approval = request::sign(self.holder, self.chain, &open.applicant, OfficerDecision::approval())?;
                open.decisions.push(approval);
                self.done.push(format!("Approved {name}."));
                self.write_packet(pending)?;
            }
        }
        Ok(())
    }

    /// Prompts the officer to sign a pending roster proposal. If there is none, drafts one that admits the approved requests.
    pub(super) fn sign(&mut self, pending: &mut PendingExchangeFiles) -> Result<()> {
        let role = self.holder.role()?;
        let roster = self.chain.effective();
        if pending.proposals.iter().any(|open| open.signatures.contains_key(role) || open.has_quorum(&roster)) {
            return Ok(());
        }
        let is_own = pending.proposals.is_empty();
        if is_own {
            let own = self.propose(&pending.requests)?;
            pending.proposals.extend(own);
        }
        let count = pending.proposals.len();
        if count > 0 {
            // An ignored file may be a rejection, so show the warnings before signing.
            pending.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        }
        for proposal in &mut pending.proposals {
            roster::present(self.chain, self.holder, &proposal.bytes, false)?;
            for name in unapproved(&proposal.body, &roster, &pending.requests) {
                eprintln!(
                    "  warning: {name} is added, but this folder has no request with a quorum of approvals for it"
                );
            }
            if is_own {
                eprintln!(
                    "  note: you are the author of this proposal. Sign only if no other officer is making one: each of you can sign only one"
                );
            }
            if count > 1 {
                eprintln!(
                    "  warning: there are {count} proposals, and you can sign only one; agree on it with the others first"
                );
            }
            if consent::agrees("Sign this version?") {
                let version = proposal.body.version;
                let digest = proposal.digest;
                proposal
                    .add_signature(&officer::sign_roster(self.holder, &roster.consortium(), version, digest)?, &roster);
                self.done.push(format!("Signed version {version} ({digest})."));
                return self.write_packet(pending);
            }
        }
        if is_own {
            pending.proposals.clear();
        }
        Ok(())
    }

    fn propose(&mut self, requests: &[PendingJoinRequest]) -> Result<Option<PendingRosterProposal>> {
        let Ok(roster) = self.chain.settled() else { return Ok(None) };
        let mut body = roster::draft(self.chain, roster::LIFE_DAYS);
        let mut is_changed = false;
        // Admit requests one by one, so that one which needs `--exception` does not block the others.
        for request in requests.iter().filter(|request| request.is_approved(&roster)) {
            let mut with = body.clone();
            request.admit(&roster, &mut with)?;
            roster::encrypt_groups(self.chain, &mut with, self.holder)?;
            match self.chain.check_unsigned(&roster::encode_next(self.chain, &with)?, clock::now()) {
                Ok(_) => (body, is_changed) = (with, true),
                Err(error) => self.done.push(format!(
                    "Not proposed: {}: {error}. See `cresset-pki roster next --help`.",
                    request.applicant.name()
                )),
            }
        }
        let bytes = roster::encode_next(self.chain, &body)?;
        let digest = roster_digest(&bytes);
        Ok(is_changed.then(|| PendingRosterProposal { digest, bytes, body, signatures: Default::default() }))
    }

    /// Saves the officer's packet file. Called after each signature, so that a later failure cannot lose a journalled one.
    fn write_packet(&self, pending: &PendingExchangeFiles) -> Result<()> {
        let role = self.holder.role()?;
        let decisions = pending.requests.iter().flat_map(|request| &request.decisions);
        let own = decisions.filter(|(body, _)| body.role == role).map(|(_, decision)| decision.clone()).collect();
        let signed = pending.proposals.iter().find_map(|proposal| {
            Some(SignedProposal { signature: proposal.signatures.get(role)?.clone(), body: proposal.bytes.clone() })
        });
        files::write(self.packet, &codec::encode(&OfficerPacket::new(own, signed)))
    }
}

/// Names the new members in `body` that do not exactly match an approved request.
fn unapproved(body: &RosterBody, roster: &VerifiedRoster, requests: &[PendingJoinRequest]) -> Vec<String> {
    let mut approved = roster.body().clone();
    // Ignore errors: an unapproved request adds no member, so it is reported below.
    requests.iter().for_each(|request| drop(request.admit(roster, &mut approved)));
    let hubs = body.hubs.iter().filter(|hub| roster.hub(&hub.id).is_none() && !approved.hubs.contains(hub));
    let associates = body.associates.iter().filter(|associate| !approved.associates.contains(associate));
    hubs.map(|hub| hub.domain.clone()).chain(associates.map(|associate| associate.name.clone())).collect()
}
