//! An officer's invitation to a hub (`protocol-spec/23-proposals.md`).
//!
//! It admits nobody. It tells the hub what to ask for, and lets it leave one request at the issuing service.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use minicbor::{Decode, Encode};
use thiserror::Error;

use super::enrolment::{DESIGNATION, EnrolmentBody, EnrolmentError, VettingEvidence, check_age};
use super::roster::{Endpoint, RosterSignature};
use super::snapshot::VerifiedRoster;
use super::syntax::is_domain;
use crate::diagnostic::ensure;
use crate::ids::{ConsortiumId, Country, UnixSeconds};
use crate::limits::STATEMENT_BYTES_MAX;
use crate::signing::SignatureVerifier;
use crate::{codec, domain};

const PREFIX: &str = "cresset1:";
const CHECKSUM_BYTES: usize = 4;
/// The kind of evidence with which a request names its invitation.
const INVITATION: &str = "invitation";

/// Who is invited, and to what.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct InvitationTerms {
    #[n(0)]
    pub consortium: ConsortiumId,
    #[n(1)]
    pub domain: String,
    #[n(2)]
    pub country: Country,
    /// SHA-256 of the designation act.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub designation: [u8; 32],
    /// The invitation is valid for 14 days from this time.
    #[n(4)]
    pub created: UnixSeconds,
    /// The issuing service, if the consortium has one.
    #[n(5)]
    pub desk: Option<Endpoint>,
}

impl InvitationTerms {
    /// # Errors
    /// The invitation has expired, or is dated in the future.
    pub fn check_age(&self, now: UnixSeconds) -> Result<(), InvitationError> {
        check_age(self.created, now).map_err(|error| match error {
            EnrolmentError::FromTheFuture => InvitationError::FromTheFuture,
            _ => InvitationError::Expired,
        })
    }
}

/// What the hub's operator gets, as one line of text.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Invitation {
    #[n(0)]
    pub terms: InvitationTerms,
    /// Random, so that the readers of a packet cannot rebuild the invitation from its terms.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub secret: [u8; 16],
}

impl Invitation {
    /// Names the invitation without giving it away.
    pub fn digest(&self) -> [u8; 32] {
        domain::INVITATION.digest(&[&codec::encode(self)])
    }

    /// The evidence of a request that answers this invitation.
    pub fn evidence(&self) -> Vec<VettingEvidence> {
        build_evidence(&self.terms, self.digest())
    }
}

impl fmt::Debug for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invitation").field("terms", &self.terms).finish_non_exhaustive()
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = codec::encode(self);
        bytes.extend(self.digest().iter().take(CHECKSUM_BYTES));
        write!(f, "{PREFIX}{}", BASE32_NOPAD.encode(&bytes).to_ascii_lowercase())
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    /// Ignores white space, because mail programs break long lines.
    fn from_str(text: &str) -> Result<Self, InvitationError> {
        let compact: String = text.split_whitespace().collect();
        let encoded = compact.strip_prefix(PREFIX).ok_or(InvitationError::Mistyped)?.to_ascii_uppercase();
        let bytes = BASE32_NOPAD.decode(encoded.as_bytes()).map_err(|_| InvitationError::Mistyped)?;
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(InvitationError::Mistyped)?;

        let invitation: Self = codec::decode(body, STATEMENT_BYTES_MAX).map_err(|_| InvitationError::Mistyped)?;
        let is_intact = invitation.digest().starts_with(checksum) && is_domain(&invitation.terms.domain);
        ensure(is_intact, InvitationError::Mistyped)?;
        Ok(invitation)
    }
}

/// What the other officers and the issuing service get: the invitation without its secret, signed by its author.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SignedInvitation {
    #[n(0)]
    pub terms: InvitationTerms,
    /// See [`Invitation::digest`].
    #[cbor(n(1), with = "minicbor::bytes")]
    pub digest: [u8; 32],
    #[n(2)]
    pub signature: RosterSignature,
}

impl SignedInvitation {
    /// What the officer signs.
    pub fn signing_bytes(terms: &InvitationTerms, digest: &[u8; 32]) -> Vec<u8> {
        domain::INVITATION_SIGNATURE.message(&[digest, &codec::encode(terms)])
    }

    /// Parses a part of a packet, and checks its age and its signature.
    ///
    /// # Errors
    /// [`InvitationError`].
    pub fn verify(
        bytes: &[u8],
        roster: &VerifiedRoster,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, InvitationError> {
        let signed: Self = codec::decode(bytes, STATEMENT_BYTES_MAX).map_err(|_| InvitationError::Mistyped)?;
        let Self { terms, digest, signature } = &signed;
        terms.check_age(now)?;
        ensure(terms.consortium == roster.consortium() && is_domain(&terms.domain), InvitationError::Unsigned)?;

        let officer = roster.body().officer(&signature.role).ok_or(InvitationError::Unsigned)?;
        let is_signed = officer.keys.verify(verifier, &Self::signing_bytes(terms, digest), &signature.signatures);
        ensure(is_signed, InvitationError::Unsigned)?;
        Ok(signed)
    }

    /// Whether `request` names this invitation and keeps its terms.
    pub fn is_answered_by(&self, request: &EnrolmentBody) -> bool {
        request.domain == self.terms.domain
            && request.country == self.terms.country
            && request.evidence == build_evidence(&self.terms, self.digest)
    }
}

/// The digest of the invitation that a request claims to answer.
pub fn find_named_invitation(request: &EnrolmentBody) -> Option<[u8; 32]> {
    request.evidence.iter().find(|evidence| evidence.kind == INVITATION).map(|evidence| evidence.digest)
}

fn build_evidence(terms: &InvitationTerms, invitation: [u8; 32]) -> Vec<VettingEvidence> {
    vec![
        VettingEvidence { kind: DESIGNATION.to_owned(), digest: terms.designation },
        VettingEvidence { kind: INVITATION.to_owned(), digest: invitation },
    ]
}

/// What an invited hub posts to the issuing service, again and again until it is admitted.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct JoinMessage {
    #[n(0)]
    pub invitation: Invitation,
    /// The bytes of its enrolment request.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub request: Vec<u8>,
}

/// The service's unsigned answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub enum JoinProgress {
    #[n(0)]
    Waiting {
        /// How many officers have signed a proposal that admits the hub.
        #[n(0)]
        signed: u32,
        #[n(1)]
        quorum: u32,
    },
    #[n(1)]
    Admitted,
}

/// Why an invitation cannot be used. The issuing service sends these texts to the hub, so each has its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum InvitationError {
    #[error("the invitation is mistyped or incomplete; copy all of it, from `{PREFIX}` on")]
    Mistyped,
    #[error("the invitation has expired after 14 days; ask an officer for a new one")]
    Expired,
    #[error("the invitation is dated in the future; check this machine's clock, and the officer's")]
    FromTheFuture,
    #[error("no officer of this consortium has signed the invitation; ask an officer for a new one")]
    Unsigned,
    #[error("the invitation is unknown, or a newer one has replaced it; ask its author to run `cresset-pki continue`")]
    Unknown,
    #[error("another request has used the invitation; tell the officers, who can replace it with `cresset-pki invite`")]
    Used,
    #[error("`{role}` has rejected the invitation; call that officer, who gave this reason: {reason}")]
    Rejected { role: String, reason: String },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invitation() -> Invitation {
        let terms = InvitationTerms {
            consortium: ConsortiumId([1; 32]),
            domain: "hub-ee.example".to_owned(),
            country: Country::parse("EE").unwrap(),
            designation: [2; 32],
            created: UnixSeconds(1_800_000_000),
            desk: Some("desk.example:7480".parse().unwrap()),
        };
        Invitation { terms, secret: [3; 16] }
    }

    #[test]
    fn the_text_survives_line_breaks() {
        let mut text = invitation().to_string();
        text.insert_str(72, "\r\n ");
        assert_eq!(text.parse(), Ok(invitation()));
    }

    #[test]
    fn every_wrong_or_missing_character_is_noticed() {
        let text = invitation().to_string();
        for at in 0..text.len() {
            let other = if &text[at..=at] == "a" { "b" } else { "a" };
            for damaged in [[&text[..at], other, &text[at + 1..]].concat(), text[..at].to_owned()] {
                assert_eq!(damaged.parse::<Invitation>(), Err(InvitationError::Mistyped), "{damaged}");
            }
        }
    }
}
