//! Officers' decisions about an enrolment request.

use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::enrolment::{CheckedEnrolment, EnrolmentError, VettingEvidence};
use super::roster::HubEntry;
use super::snapshot::VerifiedRoster;
use super::syntax::{is_name, is_reason};
use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, UnixSeconds};
use crate::limits::{CLOCK_SKEW_SECONDS_MAX, EVIDENCE_MAX, STATEMENT_BYTES_MAX};
use crate::signing::{OfficerSignatures, SignatureVerifier};

/// What the officer decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ApprovalVerdict {
    /// The hub may join.
    #[n(0)]
    Approve,
    /// The hub may not join.
    #[n(1)]
    Reject,
}

/// One officer's decision.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ApprovalBody {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// Digest of the request.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub request: [u8; 32],
    /// Decision.
    #[n(2)]
    pub verdict: ApprovalVerdict,
    /// The reason. Required for a rejection.
    #[n(3)]
    pub reason: Option<String>,
    /// The time of the decision.
    #[n(4)]
    pub issued: UnixSeconds,
    /// Role id of the officer.
    #[n(5)]
    pub role: String,
    /// When the hub must be vetted again. Required for an approval.
    #[n(6)]
    pub vet_again: Option<UnixSeconds>,
    /// What the officer has seen beyond the request's own evidence.
    #[n(7)]
    pub evidence: Vec<VettingEvidence>,
}

/// An officer's signed decision.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Approval {
    /// Canonical bytes of an [`ApprovalBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// The officer's ECDSA and ML-DSA signatures.
    #[n(1)]
    pub signatures: OfficerSignatures,
}

/// A request that a quorum of the officers approved and that fits the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApprovedRequest {
    request: CheckedEnrolment,
    approved_by: Vec<String>,
    vet_again: UnixSeconds,
}

impl ApprovalBody {
    /// What the officer signs: label, canonical body.
    pub fn signing_bytes(&self) -> Vec<u8> {
        signing_bytes(&codec::encode(self))
    }

    /// Attaches the officer's signature.
    pub fn sign_with(self, signatures: OfficerSignatures) -> Approval {
        Approval { body: codec::encode(&self), signatures }
    }

    /// Checks the reason, the date of the next vetting, and the evidence.
    fn check_fields(&self) -> Result<(), ApprovalError> {
        let is_approval = self.verdict == ApprovalVerdict::Approve;

        // Only an approval may omit the reason.
        let is_reason_valid = match &self.reason {
            Some(reason) => is_reason(reason),
            None => is_approval,
        };
        ensure(is_reason_valid, ApprovalError::Reason)?;

        // Only a rejection may omit the date.
        let is_date_valid = match self.vet_again {
            Some(due) => due > self.issued,
            None => !is_approval,
        };
        ensure(is_date_valid, ApprovalError::VettingDate)?;

        ensure(self.evidence.len() <= EVIDENCE_MAX, ApprovalError::Evidence)?;
        ensure(self.evidence.iter().all(|evidence| is_name(&evidence.kind)), ApprovalError::Evidence)
    }
}

impl Approval {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a decision from outside. Nothing is verified yet.
    ///
    /// # Errors
    /// Not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, ApprovalError> {
        Ok(codec::decode(bytes, STATEMENT_BYTES_MAX)?)
    }

    /// Verifies that this decision is well-formed and signed by an officer of `roster`, and returns its content.
    pub fn verify(
        &self,
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<ApprovalBody, ApprovalError> {
        let body: ApprovalBody = codec::decode(&self.body, STATEMENT_BYTES_MAX)?;
        ensure(body.consortium == roster.consortium(), ApprovalError::Consortium)?;
        ensure(body.issued.0 <= now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX), ApprovalError::FromTheFuture)?;
        body.check_fields()?;

        let Some(officer) = roster.body().officer(&body.role) else {
            return Err(ApprovalError::UnknownOfficer(body.role));
        };
        if !officer.keys.verify(verifier, &signing_bytes(&self.body), &self.signatures) {
            return Err(ApprovalError::BadSignature(body.role));
        }

        Ok(body)
    }
}

impl CheckedEnrolment {
    /// Checks that a quorum of officers approved. A rejection cannot be outvoted: it blocks the request until it is withdrawn.
    ///
    /// # Errors
    /// The first decision that does not verify, a rejection, too few approvals, or a clash with the roster.
    pub fn approve(
        self,
        approvals: &[Approval],
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<ApprovedRequest, ApprovalError> {
        self.check_age(now).map_err(ApprovalError::Request)?;
        self.check_against(roster).map_err(ApprovalError::Request)?;
        let created = self.body().created;
        let QuorumApproval { approved_by, vet_again } =
            verify_quorum_approval(self.digest(), created, approvals, roster, now, verifier)?;
        Ok(ApprovedRequest { request: self, approved_by, vet_again })
    }
}

pub(super) struct QuorumApproval {
    /// Roles, ascending.
    approved_by: Vec<String>,
    /// The earliest re-vetting date requested by any of the officers.
    pub(super) vet_again: UnixSeconds,
}

/// Checks that enough officers (the people who govern membership) have approved a request to join, and that none
/// has rejected it. The `roster` lists the officers, and says how many are needed.
///
/// `request_digest` and `created` are the request's hash and date. Returns who approved, and when the new member
/// must next be vetted.
pub(super) fn verify_quorum_approval(
    request_digest: &[u8; 32],
    created: UnixSeconds,
    approvals: &[Approval],
    roster: &VerifiedRoster,
    now: UnixSeconds,
    verifier: &dyn SignatureVerifier,
) -> Result<QuorumApproval, ApprovalError> {
    // An officer is identified by their role. This is a set, so that one who approved twice counts once.
    let mut roles = BTreeSet::new();
    let mut vet_again = UnixSeconds(u64::MAX);
    for approval in approvals {
        // A decision must be signed, name this request, and not be older than it, allowing for clock skew.
        let body = approval.verify(roster, now, verifier)?;
        let predates_request = body.issued.0.saturating_add(CLOCK_SKEW_SECONDS_MAX) < created.0;
        if body.request != *request_digest || predates_request {
            return Err(ApprovalError::OtherRequest(body.role));
        }

        // A rejection cannot be outvoted.
        if body.verdict == ApprovalVerdict::Reject {
            return Err(ApprovalError::Rejected { role: body.role, reason: body.reason.unwrap_or_default() });
        }

        // The hub is vetted again on the earliest date that any officer asks for.
        if let Some(due) = body.vet_again {
            vet_again = vet_again.min(due);
        }
        roles.insert(body.role);
    }

    let needed = roster.body().quorum as usize;
    ensure(roles.len() >= needed, ApprovalError::Quorum { count: roles.len(), needed })?;
    Ok(QuorumApproval { approved_by: roles.into_iter().collect(), vet_again })
}

impl ApprovedRequest {
    /// Roles of the officers who approved, ascending.
    pub fn approved_by(&self) -> &[String] {
        &self.approved_by
    }

    /// The roster entry that the request asks for, with the earliest date on which an officer wants the hub vetted again.
    pub fn to_hub_entry(&self) -> HubEntry {
        HubEntry { vet_again: Some(self.vet_again), ..self.request.to_hub_entry() }
    }
}

fn signing_bytes(body: &[u8]) -> Vec<u8> {
    domain::APPROVAL.message(&[body])
}

/// Why a decision, or a set of them, does not admit a hub.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApprovalError {
    /// Not canonical.
    #[error("approval: {0}")]
    Codec(#[from] CodecError),
    /// The request itself is invalid.
    #[error(transparent)]
    Request(EnrolmentError),
    /// The decision is for a different consortium.
    #[error("approval of another consortium")]
    Consortium,
    #[error("approval of `{0}` is about another request")]
    OtherRequest(String),
    #[error("approval is dated in the future")]
    FromTheFuture,
    /// A rejection has no reason, or the reason is malformed.
    #[error("the decision's reason is missing or invalid")]
    Reason,
    /// An approval without a date for the next vetting, or with one that has passed.
    #[error("approval must set a future date for the next vetting")]
    VettingDate,
    /// There are too many evidence items, or one has an invalid name.
    #[error("the decision has too many evidence items, or one with an invalid name")]
    Evidence,
    /// The signer is not an officer.
    #[error("`{0}` is not an officer")]
    UnknownOfficer(String),
    /// The ECDSA or ML-DSA signature is invalid.
    #[error("signature of `{0}` does not verify")]
    BadSignature(String),
    /// An officer has rejected.
    #[error("`{role}` has rejected the request: {reason}")]
    Rejected {
        /// The officer's role id.
        role: String,
        /// The officer's reason.
        reason: String,
    },
    /// Too few approvals.
    #[error("{count} officers have approved, {needed} are needed")]
    Quorum {
        /// Distinct officers.
        count: usize,
        /// Quorum of the roster.
        needed: usize,
    },
}
