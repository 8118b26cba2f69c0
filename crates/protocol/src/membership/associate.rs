//! Associates: members without a log (`protocol-spec/05-membership.md` section 16).
//!
//! Coordinators, EU bodies, partners and auditors are members but not hubs. The roster lists them separately, so that code for hubs
//! never includes them. An associate has only an encryption key, and its role determines what hubs encrypt to it.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::approval::{Approval, ApprovalError, verify_quorum_approval};
use super::chain::RosterChain;
use super::enrolment::{VettingEvidence, check_age};
use super::roster::RosterBody;
pub use super::roster::{Associate, AssociateRole};
use super::rules::{RosterBodyError, check_new_encryption_key};
use super::snapshot::VerifiedRoster;
use super::syntax::{is_name, is_role};
use crate::codec::{self, CodecError};
use crate::domain;
use crate::ids::{ConsortiumId, Country, UnixSeconds};
use crate::limits::{EVIDENCE_MAX, STATEMENT_BYTES_MAX};
use crate::signing::{EncryptionPublicKey, SignatureVerifier};

/// A category of data that hubs may encrypt to associates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AssociateDataKind {
    /// The backups of each hub's private log records (commitment openings).
    Openings,
    /// Names and contacts of the hubs.
    Contacts,
}

impl AssociateRole {
    pub const ALL: [Self; 4] = [Self::Coordinator, Self::EuBody, Self::Partner, Self::Auditor];

    /// The name used in output and on the command line.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::EuBody => "eu-body",
            Self::Partner => "partner",
            Self::Auditor => "auditor",
        }
    }

    /// Whether this role may read the given category of data. Denies by default.
    pub const fn may_read(self, matter: AssociateDataKind) -> bool {
        match matter {
            AssociateDataKind::Openings => matches!(self, Self::Auditor),
            AssociateDataKind::Contacts => matches!(self, Self::Coordinator | Self::EuBody),
        }
    }

    /// Describes what this role may read, for display.
    pub const fn rights(self) -> &'static str {
        match self {
            Self::Coordinator | Self::EuBody => "contacts of the hubs",
            Self::Partner => "nothing by itself",
            Self::Auditor => "the private records of every hub",
        }
    }
}

/// An associate's request to join. Its canonical encoding is the request file.
///
/// There is no proof of possession: an encryption key cannot sign, and submitting someone else's key gives no access.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AssociateRequest {
    /// The consortium to join.
    #[n(0)]
    pub consortium: ConsortiumId,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub role: AssociateRole,
    #[n(3)]
    pub jurisdiction: Country,
    /// HPKE key.
    #[n(4)]
    pub encryption: EncryptionPublicKey,
    /// The creation time. The request is valid for 14 days.
    #[n(5)]
    pub created: UnixSeconds,
    /// Digests of the vetting documents, including the mandate.
    #[n(6)]
    pub evidence: Vec<VettingEvidence>,
}

/// The kind of evidence that every associate must supply: the document that authorises its participation.
pub const MANDATE: &str = "mandate";

/// A request whose form and age have been checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedAssociate {
    request: AssociateRequest,
    digest: [u8; 32],
}

impl AssociateRequest {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses a request file. Nothing is checked yet.
    ///
    /// # Errors
    /// Not canonical, or too large.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, AssociateError> {
        Ok(codec::decode(bytes, STATEMENT_BYTES_MAX)?)
    }
}

impl CheckedAssociate {
    /// Parses a request file and checks form and age.
    pub fn read(bytes: &[u8], consortium: &ConsortiumId, now: UnixSeconds) -> Result<Self, AssociateError> {
        let request = AssociateRequest::from_bytes(bytes)?;
        if request.consortium != *consortium {
            return Err(AssociateError::Consortium { expected: *consortium, found: request.consortium });
        }
        if !is_role(&request.name) {
            return Err(AssociateError::Name(request.name));
        }

        let is_named = |evidence: &VettingEvidence| is_name(&evidence.kind);
        let has_mandate = request.evidence.iter().any(|evidence| evidence.kind == MANDATE);
        if !has_mandate || request.evidence.len() > EVIDENCE_MAX || !request.evidence.iter().all(is_named) {
            return Err(AssociateError::Evidence);
        }

        check_age(request.created, now).map_err(|_| AssociateError::Age)?;
        Ok(Self { request, digest: domain::ASSOCIATE.digest(&[bytes]) })
    }

    pub fn request(&self) -> &AssociateRequest {
        &self.request
    }

    /// Its digest: what officers approve.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Checks that the request has not expired since it was read.
    ///
    /// # Errors
    /// [`AssociateError::Age`].
    pub fn check_age(&self, now: UnixSeconds) -> Result<(), AssociateError> {
        check_age(self.request.created, now).map_err(|_| AssociateError::Age)
    }

    /// Checks that the name and key are not in use. An existing associate may change only its key.
    ///
    /// # Errors
    /// [`AssociateError::Taken`], or [`AssociateError::Entry`] if the key is already in use.
    pub fn check_against(&self, roster: &VerifiedRoster) -> Result<(), AssociateError> {
        let body = roster.body();
        let request = &self.request;
        let is_officer = body.officer(&request.name).is_some();
        let known = body.associates.iter().find(|known| known.name == request.name);
        let is_other_associate =
            known.is_some_and(|known| (known.role, known.jurisdiction) != (request.role, request.jurisdiction));
        if is_officer || is_other_associate {
            return Err(AssociateError::Taken(request.name.clone()));
        }

        Ok(check_new_encryption_key(body, &request.encryption)?)
    }

    /// Counts the officers' decisions, as for a hub.
    ///
    /// # Errors
    /// As [`super::enrolment::CheckedEnrolment::approve`].
    pub fn approve(
        self,
        approvals: &[Approval],
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Associate, AssociateError> {
        self.check_age(now)?;
        self.check_against(roster)?;

        let agreement = verify_quorum_approval(&self.digest, self.request.created, approvals, roster, now, verifier)?;
        let AssociateRequest { name, role, jurisdiction, encryption, .. } = self.request;
        Ok(Associate { name, role, jurisdiction, encryption, vet_again: agreement.vet_again })
    }
}

impl RosterBody {
    /// Adds an associate, replacing any entry with the same name.
    pub fn admit_associate(&mut self, associate: Associate) {
        self.associates.retain(|known| known.name != associate.name);
        self.associates.push(associate);
        self.associates.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

impl RosterChain {
    /// The associates of the effective roster, except those that a newer conflicting roster removes or changes.
    pub fn associates(&self) -> Vec<Associate> {
        let newest = self.newest();
        let stays = |associate: &&Associate| newest.iter().all(|roster| roster.body().associates.contains(associate));
        self.effective().body().associates.iter().filter(stays).cloned().collect()
    }
}

/// Why an associate is not admitted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AssociateError {
    /// Not canonical.
    #[error("associate's request: {0}")]
    Codec(#[from] CodecError),
    /// The request is for a different consortium.
    #[error("request to join consortium {found}, not {expected}")]
    Consortium {
        /// The local consortium.
        expected: ConsortiumId,
        /// The consortium in the request.
        found: ConsortiumId,
    },
    /// Not lower-case letters, digits and inner hyphens.
    #[error("invalid associate name `{0}`")]
    Name(String),
    /// The mandate is missing, there are too many evidence items, or one has an invalid name.
    #[error("evidence `{MANDATE}` is missing, or the evidence is too long or badly named")]
    Evidence,
    #[error("the request is older than 14 days or dated in the future")]
    Age,
    #[error("the name `{0}` is already used by an officer, or by an associate with another role or jurisdiction")]
    Taken(String),
    /// The key is already in use.
    #[error(transparent)]
    Entry(#[from] RosterBodyError),
    /// The officers have not agreed.
    #[error(transparent)]
    Approval(#[from] ApprovalError),
}
