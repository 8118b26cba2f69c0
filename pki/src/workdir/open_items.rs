//! The verified requests, offers and proposals that wait for a key holder.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cresset_protocol::ids::{RosterDigest, UnixSeconds};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::approval::{Approval, ApprovalBody, ApprovalVerdict};
use cresset_protocol::membership::digest::roster_signing_bytes;
use cresset_protocol::membership::enrolment::EnrolmentBody;
use cresset_protocol::membership::recovery::{CheckedRecovery, RecoveryRequest};
use cresset_protocol::membership::renewal::{CheckedRenewal, RenewalBody};
use cresset_protocol::membership::roster::{HubEntry, Officer, RosterBody, RosterSignature};

use crate::applicant::Applicant;
use crate::error::Result;
use crate::{clock, packet};

pub(super) struct PendingJoinRequest {
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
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
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
    pub(super) bytes: Vec<u8>,
    pub(super) body: EnrolmentBody,
}

pub(super) struct PendingRenewal {
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
    pub(super) bytes: Vec<u8>,
    pub(super) digest: [u8; 32],
    pub(super) domain: String,
    pub(super) body: RenewalBody,
    pub(super) has_recovery_key: bool,
    /// Present if it asks for keys that the roster does not list yet.
    pub(super) new_keys: Option<CheckedRenewal>,
}

/// The request of a member that has lost its token.
pub(super) struct PendingRecovery {
    /// Its file in the exchange folder, if it has one.
    pub(super) path: Option<PathBuf>,
    pub(super) request: RecoveryRequest,
    pub(super) domain: String,
    /// Present until the roster lists its keys. From then on it asks for a certificate.
    pub(super) new_keys: Option<CheckedRecovery>,
}

/// The keys of a new officer.
pub(super) struct PendingOffer {
    pub(super) bytes: Vec<u8>,
    pub(super) officer: Officer,
}

impl PendingJoinRequest {
    pub(super) fn approver_roles(&self) -> BTreeSet<&str> {
        let approvals = self.decisions.iter().filter(|(body, _)| body.verdict == ApprovalVerdict::Approve);
        approvals.map(|(body, _)| body.role.as_str()).collect()
    }

    /// Returns an officer's rejection, if any. A single one blocks the request.
    pub(super) fn rejection(&self) -> Option<&ApprovalBody> {
        self.decisions.iter().map(|(body, _)| body).find(|body| body.verdict == ApprovalVerdict::Reject)
    }

    /// Whether a quorum has approved and nobody has rejected.
    pub(super) fn is_approved(&self, roster: &VerifiedRoster) -> bool {
        self.rejection().is_none() && self.approver_roles().len() >= roster.body().quorum as usize
    }

    /// Adds the applicant to a body, after the same checks as `roster next` makes.
    pub(super) fn admit(&self, roster: &VerifiedRoster, body: &mut RosterBody) -> Result<()> {
        let decisions: Vec<_> = self.decisions.iter().map(|(_, decision)| decision.clone()).collect();
        self.applicant.clone().admit_if_quorum_approved(&decisions, roster, body, clock::now())?;
        body.hubs.sort_by_key(|hub| hub.id);
        Ok(())
    }
}

impl PendingRosterProposal {
    /// Adds the signature if it is an officer's over this body, and returns whether it is.
    pub(super) fn add_signature_if_valid(&mut self, signature: &RosterSignature, roster: &VerifiedRoster) -> bool {
        let message = roster_signing_bytes(&roster.consortium(), self.body.version, &self.digest);
        let is_valid = packet::is_signed_by_officer(&message, signature, roster);
        if is_valid {
            self.signatures.insert(signature.role.clone(), signature.clone());
        }
        is_valid
    }

    pub(super) fn signer_roles(&self) -> BTreeSet<&str> {
        self.signatures.keys().map(String::as_str).collect()
    }

    pub(super) fn has_quorum(&self, roster: &VerifiedRoster) -> bool {
        self.signatures.len() >= roster.body().quorum as usize
    }
}

impl PendingRenewal {
    pub(super) fn is_certificate_only(&self) -> bool {
        let body = &self.body;
        body.next_tls_key.is_none()
            && body.log.is_none()
            && body.next_authentication_key.is_none()
            && body.encryption_keys.is_empty()
            && !self.has_recovery_key
    }

    /// Whether applying this request to `current` gives exactly the keys of `proposed`, apart from those that are spent at `issued`.
    pub(super) fn matches_key_change(&self, current: &HubEntry, proposed: &HubEntry, issued: UnixSeconds) -> bool {
        if self.body.hub != current.id {
            return false;
        }
        let Some(keys) = &self.new_keys else { return false };
        let Some(period) = proposed.logs.last().and_then(|log| log.keys.last()) else { return false };

        let mut expected = current.clone();
        keys.apply(&mut expected, period.from);
        expected.tls_keys == proposed.tls_keys
            && expected.authentication_key == proposed.authentication_key
            && proposed.encryption_keys.ends_with(expected.list_unspent_keys(issued))
            && proposed.encryption_keys.iter().all(|key| expected.encryption_keys.contains(key))
            && expected.recovery_key == proposed.recovery_key
            && expected.logs == proposed.logs
    }
}
