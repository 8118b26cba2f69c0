//! Associates: members without a log (`protocol-spec/05-membership.md` section 16).
//!
//! A coordinator, an EU body, a partner or an auditor belongs to the consortium and is no hub. It stands in a list of its own, so that
//! nothing that counts, connects, confirms or relays hubs ever meets one. All that it can have is an encryption key, and its role says
//! what hubs encrypt to it.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::approval::{Approval, ApprovalError, agreement};
use super::chain::RosterChain;
use super::enrolment::Evidence;
use super::proof::check_age;
use super::roster::RosterBody;
pub use super::roster::{Associate, AssociateRole};
use super::rules::{RosterFault, check_new_encryption_key};
use super::snapshot::VerifiedRoster;
use super::syntax::{is_name, is_role};
use crate::codec::{self, CodecError};
use crate::domain;
use crate::ids::{ConsortiumId, Country, UnixSeconds};
use crate::limits::{EVIDENCE_MAX, STATEMENT_BYTES_MAX};
use crate::signing::{EncryptionPublicKey, SignatureVerifier};

/// What hubs may encrypt to associates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Matter {
    /// Openings of private records: the backups that each hub's slot leaves bind.
    Openings,
    /// Names and contacts of the hubs.
    Contacts,
}

impl AssociateRole {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Coordinator, Self::EuBody, Self::Partner, Self::Auditor];

    /// The word for people and on the command line.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::EuBody => "eu-body",
            Self::Partner => "partner",
            Self::Auditor => "auditor",
        }
    }

    /// The whole table of rights. What it does not name is denied.
    pub const fn may_read(self, matter: Matter) -> bool {
        matches!(
            (self, matter),
            (Self::Auditor, Matter::Openings) | (Self::Coordinator | Self::EuBody, Matter::Contacts)
        )
    }

    /// The same in words.
    pub const fn rights(self) -> &'static str {
        match self {
            Self::Coordinator | Self::EuBody => "contacts of the hubs",
            Self::Partner => "nothing by itself",
            Self::Auditor => "opening backups of every hub",
        }
    }
}

/// What an associate asks for. The canonical bytes are the request file.
///
/// There is no proof of possession: an encryption key cannot sign, and who names somebody else's gains nothing that it could read.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AssociateRequest {
    /// The consortium to join.
    #[n(0)]
    pub consortium: ConsortiumId,
    /// Name.
    #[n(1)]
    pub name: String,
    /// Role.
    #[n(2)]
    pub role: AssociateRole,
    /// Jurisdiction.
    #[n(3)]
    pub jurisdiction: Country,
    /// HPKE key.
    #[n(4)]
    pub encryption: EncryptionPublicKey,
    /// When it was made; the request lives 14 days.
    #[n(5)]
    pub created: UnixSeconds,
    /// Vetting evidence by digest, the mandate among it.
    #[n(6)]
    pub evidence: Vec<Evidence>,
}

/// Evidence that every associate needs: the document by which it takes part.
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
    ///
    /// # Errors
    /// The first rule that is broken.
    pub fn read(bytes: &[u8], consortium: &ConsortiumId, now: UnixSeconds) -> Result<Self, AssociateError> {
        let request = AssociateRequest::from_bytes(bytes)?;
        if request.consortium != *consortium {
            return Err(AssociateError::Consortium { expected: *consortium, found: request.consortium });
        }
        if !is_role(&request.name) {
            return Err(AssociateError::Name(request.name));
        }
        let is_named = |evidence: &Evidence| is_name(&evidence.kind);
        let has_mandate = request.evidence.iter().any(|evidence| evidence.kind == MANDATE);
        if !has_mandate || request.evidence.len() > EVIDENCE_MAX || !request.evidence.iter().all(is_named) {
            return Err(AssociateError::Evidence);
        }
        check_age(request.created, now).map_err(|_| AssociateError::Age)?;
        Ok(Self { request, digest: domain::ASSOCIATE.digest(&[bytes]) })
    }

    /// The request.
    pub fn request(&self) -> &AssociateRequest {
        &self.request
    }

    /// Its digest: what officers approve.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Checks its age again, where time may have passed.
    ///
    /// # Errors
    /// [`AssociateError::Age`].
    pub fn check_age(&self, now: UnixSeconds) -> Result<(), AssociateError> {
        check_age(self.request.created, now).map_err(|_| AssociateError::Age)
    }

    /// Checks that name and key are nobody else's. An associate that is listed already asks for another key, and for nothing else.
    ///
    /// # Errors
    /// [`AssociateError::Taken`], or [`AssociateError::Entry`] for a key that serves somebody.
    pub fn check_against(&self, roster: &VerifiedRoster) -> Result<(), AssociateError> {
        let body = roster.body();
        let request = &self.request;
        let is_officer = body.officers.iter().any(|officer| officer.role == request.name);
        let known = body.associates.iter().find(|known| known.name == request.name);
        let is_other =
            known.is_some_and(|known| (known.role, known.jurisdiction) != (request.role, request.jurisdiction));
        if is_officer || is_other {
            return Err(AssociateError::Taken(request.name.clone()));
        }
        Ok(check_new_encryption_key(body, &request.encryption)?)
    }

    /// Counts the officers' decisions, as for a hub.
    ///
    /// # Errors
    /// As [`super::enrolment::CheckedRequest::approve`].
    pub fn approve(
        self,
        approvals: &[Approval],
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Associate, AssociateError> {
        self.check_age(now)?;
        self.check_against(roster)?;
        let agreement = agreement(&self.digest, self.request.created, approvals, roster, now, verifier)?;
        let AssociateRequest { name, role, jurisdiction, encryption, .. } = self.request;
        Ok(Associate { name, role, jurisdiction, encryption, vet_again: agreement.vet_again })
    }
}

impl RosterBody {
    /// Lists an associate, in place of what stood under its name.
    pub fn admit_associate(&mut self, associate: Associate) {
        self.associates.retain(|known| known.name != associate.name);
        self.associates.push(associate);
        self.associates.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

impl RosterChain {
    /// Associates in force: those of the version in force that no twin of a newer one takes out or changes.
    pub fn associates(&self) -> Vec<Associate> {
        let newest = self.newest();
        let stays = |associate: &&Associate| newest.iter().all(|roster| roster.body().associates.contains(associate));
        self.effective().body().associates.iter().filter(stays).cloned().collect()
    }
}

/// Why an associate is not admitted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AssociateError {
    /// Not canonical.
    #[error("associate's request: {0}")]
    Codec(#[from] CodecError),
    /// Another consortium's.
    #[error("request to join consortium {found}, not {expected}")]
    Consortium {
        /// Ours.
        expected: ConsortiumId,
        /// Theirs.
        found: ConsortiumId,
    },
    /// Not lower-case letters, digits and inner hyphens.
    #[error("associate name `{0}` is not well-formed")]
    Name(String),
    /// No mandate among the evidence, too much of it, or without a name.
    #[error("evidence `{MANDATE}` is missing, or the evidence is too long or badly named")]
    Evidence,
    /// Older than 14 days, or dated after our clock.
    #[error("the request is older than 14 days or dated after our clock")]
    Age,
    /// An officer, or an associate of another role or jurisdiction.
    #[error("`{0}` is an officer, or an associate with another role or jurisdiction, already")]
    Taken(String),
    /// The key serves somebody.
    #[error(transparent)]
    Entry(#[from] RosterFault),
    /// The officers have not agreed.
    #[error(transparent)]
    Approval(#[from] ApprovalError),
}

#[cfg(test)]
#[path = "associate_tests.rs"]
mod tests;
