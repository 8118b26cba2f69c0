//! Finds pending work in the exchange directory. Every signature is verified against the roster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, RosterDigest};
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::associate::AssociateRequest;
use cresset_protocol::membership::digest::{p384_spki_digest, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalRequest};
use cresset_protocol::membership::roster::{HubEntry, RosterBody, RosterSignature};
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use crate::applicant::{self, Applicant};
use crate::error::{PkiError, Result};
use crate::packet::{OfficerPacket, PACKET_BYTES_MAX};
use crate::{clock, files};

/// Maximum number of competing proposals to consider. Normally there is one.
const PROPOSALS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct PendingExchangeFiles {
    /// Requests of hubs and associates that are not in the roster.
    pub(super) requests: Vec<PendingJoinRequest>,
    /// Proposals for the next roster version.
    pub(super) proposals: Vec<PendingRosterProposal>,
    /// Enrolment requests of hubs that are now active in the roster.
    pub(super) admitted: Vec<AdmittedHubRequest>,
    /// Renewal requests of members.
    pub(super) renewals: Vec<PendingRenewal>,
    /// Hubs for which the folder holds a welcome file.
    pub(super) welcomed: BTreeSet<HubId>,
    /// Files that were left out, and why.
    pub(super) warnings: Vec<String>,
}

pub(super) struct PendingJoinRequest {
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
    pub(super) applicant: Applicant,
    pub(super) decisions: Vec<(ApprovalBody, Approval)>,
}

pub(super) struct PendingRosterProposal {
    pub(super) bytes: Vec<u8>,
    pub(super) body: RosterBody,
    pub(super) digest: RosterDigest,
    /// The signatures so far, keyed by officer role.
    pub(super) signatures: BTreeMap<String, RosterSignature>,
}

pub(super) struct AdmittedHubRequest {
    pub(super) path: PathBuf,
    pub(super) bytes: Vec<u8>,
    pub(super) body: EnrolmentBody,
}

pub(super) struct PendingRenewal {
    pub(super) path: PathBuf,
    pub(super) domain: String,
    pub(super) body: RenewalBody,
    /// Whether it asks for keys that the roster does not list yet.
    pub(super) has_new_keys: bool,
}

impl PendingExchangeFiles {
    pub(super) fn read(folder: &Path, chain: &RosterChain) -> Result<Self> {
        let roster = chain.effective();
        let mut pending = Self::default();
        let mut decisions = Vec::new();
        let mut signatures = Vec::new();
        for path in files::list(folder, PACKET_BYTES_MAX)? {
            let mut sort = || -> Result<()> {
                let bytes = files::read(&path, PACKET_BYTES_MAX)?;
                if let Some(packet) = OfficerPacket::from_bytes(&bytes) {
                    decisions.extend(packet.decisions.into_iter().map(|decision| (path.clone(), decision)));
                    let Some(signed) = packet.signed else { return Ok(()) };
                    signatures.push(signed.signature);
                    return pending.add_proposal(signed.body, chain);
                }
                match FileKind::of(&bytes) {
                    Some(FileKind::EnrolmentRequest | FileKind::AssociateRequest) => {
                        pending.add_request(&path, bytes, chain)?
                    }
                    Some(FileKind::RenewalRequest) => pending.add_renewal(&path, &bytes, &roster),
                    Some(FileKind::RosterProposal) => pending.add_proposal(bytes, chain)?,
                    Some(FileKind::Approval) => decisions.push((path.clone(), Approval::from_bytes(&bytes)?)),
                    Some(FileKind::RosterSignature) => signatures.push(codec::decode(&bytes, STATEMENT_BYTES_MAX)?),
                    Some(FileKind::Welcome) => {
                        pending.welcomed.extend(WelcomeBundle::from_bytes(&bytes).map(|one| one.hub))
                    }
                    _ => {}
                }
                Ok(())
            };
            if let Err(error) = sort() {
                pending.ignore(&path, &error);
            }
        }
        for (path, decision) in decisions {
            if let Err(error) = pending.add_decision(decision, &roster) {
                pending.ignore(&path, &error);
            }
        }
        for proposal in &mut pending.proposals {
            signatures.iter().for_each(|signature| proposal.add_signature(signature, &roster));
        }
        Ok(pending)
    }

    fn ignore(&mut self, path: &Path, error: &PkiError) {
        // The error may quote the file, so replace terminal control characters.
        let reason = error.to_string().replace(char::is_control, "?");
        self.warnings.push(format!("ignored {}: {reason}", files::shown(path)));
    }

    fn add_request(&mut self, path: &Path, bytes: Vec<u8>, chain: &RosterChain) -> Result<()> {
        let roster = chain.effective();
        // Requests stay in the folder after the admission. They must not bring back a member that was removed since.
        if let Ok(request) = AssociateRequest::from_bytes(&bytes) {
            if chain.iter().flat_map(|old| &old.body().associates).any(|old| old.encryption == request.encryption) {
                return Ok(());
            }
        } else {
            let body: EnrolmentBody = codec::decode(&EnrolmentRequest::from_bytes(&bytes)?.body, ENROLMENT_BYTES_MAX)?;
            if let Some(hub) = roster.hub(&body.hub) {
                let is_listed = roster.is_active(&hub.id) && hub.tls_keys.contains(&p384_spki_digest(&body.tls_key));
                let is_new = !self.admitted.iter().any(|other| other.body.hub == hub.id);
                if is_listed && is_new && applicant::hub(&bytes, &roster.consortium(), clock::now()).is_ok() {
                    self.admitted.push(AdmittedHubRequest { path: path.to_owned(), bytes, body });
                }
                return Ok(());
            }
        }
        let applicant = Applicant::read(&bytes, &roster.consortium())?;
        applicant.check_against(&roster)?;
        if !self.requests.iter().any(|other| other.applicant.digest() == applicant.digest()) {
            self.requests.push(PendingJoinRequest { path: path.to_owned(), bytes, applicant, decisions: Vec::new() });
        }
        Ok(())
    }

    /// Silently skips renewals that no longer authenticate: they have expired or were already applied.
    fn add_renewal(&mut self, path: &Path, bytes: &[u8], roster: &VerifiedRoster) {
        let Ok(request) = RenewalRequest::from_bytes(bytes) else { return };
        let Ok(body) = request.authenticate(roster, clock::now(), &Verifier) else { return };
        let Some(hub) = roster.hub(&body.hub) else { return };
        let has_new_keys = asks_for_new_keys(&body, hub) && request.check(roster, clock::now(), &Verifier).is_ok();
        self.renewals.push(PendingRenewal { path: path.to_owned(), domain: hub.domain.clone(), body, has_new_keys });
    }

    fn add_proposal(&mut self, bytes: Vec<u8>, chain: &RosterChain) -> Result<()> {
        let digest = roster_digest(&bytes);
        let is_old = codec::decode::<RosterBody>(&bytes, ROSTER_BYTES_MAX)?.version <= chain.current().version();
        if is_old || self.proposals.iter().any(|other| other.digest == digest) {
            return Ok(());
        }
        if self.proposals.len() == PROPOSALS_MAX {
            return Err(PkiError::TooMany { what: "proposals for the next version", max: PROPOSALS_MAX });
        }
        let body = chain.check_unsigned(&bytes, clock::now())?;
        self.proposals.push(PendingRosterProposal { bytes, body, digest, signatures: BTreeMap::new() });
        Ok(())
    }

    fn add_decision(&mut self, decision: Approval, roster: &VerifiedRoster) -> Result<()> {
        let about = codec::decode::<ApprovalBody>(&decision.body, STATEMENT_BYTES_MAX)?.request;
        if let Some(request) = self.requests.iter_mut().find(|request| *request.applicant.digest() == about)
            && !request.decisions.iter().any(|(_, known)| known.body == decision.body)
        {
            request.decisions.push((decision.verify(roster, clock::now(), &Verifier)?, decision));
        }
        Ok(())
    }
}

impl PendingJoinRequest {
    pub(super) fn approved_by(&self) -> BTreeSet<&str> {
        let approvals = self.decisions.iter().filter(|(body, _)| body.verdict == ApprovalVerdict::Approve);
        approvals.map(|(body, _)| body.role.as_str()).collect()
    }

    /// Returns an officer's rejection, if any. A single one blocks the request.
    pub(super) fn rejection(&self) -> Option<&ApprovalBody> {
        self.decisions.iter().map(|(body, _)| body).find(|body| body.verdict == ApprovalVerdict::Reject)
    }

    /// Whether a quorum has approved and nobody has rejected.
    pub(super) fn is_approved(&self, roster: &VerifiedRoster) -> bool {
        self.rejection().is_none() && self.approved_by().len() >= roster.body().quorum as usize
    }

    /// Adds the applicant to a body, after the same checks as `roster next` makes.
    pub(super) fn admit(&self, roster: &VerifiedRoster, body: &mut RosterBody) -> Result<()> {
        let decisions: Vec<_> = self.decisions.iter().map(|(_, decision)| decision.clone()).collect();
        self.applicant.clone().admit(&decisions, roster, body, clock::now())?;
        body.hubs.sort_by_key(|hub| hub.id);
        Ok(())
    }
}

impl PendingRosterProposal {
    /// Adds the signature if it is an officer's over this body. The directory may also hold signatures of earlier versions.
    pub(super) fn add_signature(&mut self, signature: &RosterSignature, roster: &VerifiedRoster) {
        let message = roster_signing_bytes(&roster.consortium(), self.body.version, &self.digest);
        let officer = roster.body().officers.iter().find(|officer| officer.role == signature.role);
        if officer.is_some_and(|officer| officer.keys.verify(&Verifier, &message, &signature.signatures)) {
            self.signatures.insert(signature.role.clone(), signature.clone());
        }
    }

    pub(super) fn has_quorum(&self, roster: &VerifiedRoster) -> bool {
        self.signatures.len() >= roster.body().quorum as usize
    }
}

fn asks_for_new_keys(body: &RenewalBody, hub: &HubEntry) -> bool {
    let log_keys = || hub.logs.iter().flat_map(|log| &log.keys);
    body.next_tls_key.as_ref().is_some_and(|key| !hub.tls_keys.contains(&p384_spki_digest(key)))
        || body.log.as_ref().is_some_and(|next| !log_keys().any(|period| period.keys == next.keys))
        || body.next_authentication_key.is_some()
        || !body.encryption_keys.is_empty()
}
