//! Identifies the kind of a file for error messages. Checks only the format and verifies no signature.

use cresset_protocol::codec::decode;
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::approval::{Approval, ApprovalBody};
use cresset_protocol::membership::associate::AssociateRequest;
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest};
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::recovery::RecoveryRequest;
use cresset_protocol::membership::renewal::{RenewalBody, RenewalRequest, SuccessionRequest};
use cresset_protocol::membership::roster::{RosterBody, RosterSignature};
use cresset_protocol::membership::spoken::read_consortium_id;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionBody};
use cresset_protocol::membership::welcome::WelcomeBundle;

/// A kind of file that users pass to the programs, on purpose or by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Certificate,
    RevocationList,
    Roster,
    RosterProposal,
    RosterSignature,
    EnrolmentRequest,
    AssociateRequest,
    RenewalRequest,
    RecoveryRequest,
    GenerationRequest,
    Approval,
    Suspension,
    Welcome,
    Packet,
    ConsortiumId,
    Pdf,
    Text,
    Empty,
}

impl FileKind {
    /// Guesses what kind of file these bytes are, or returns `None` if they look like no known kind.
    ///
    /// People exchange many similar files to set up a hub. When somebody passes the wrong one to a command, this
    /// lets the error message say what the file really is.
    pub fn detect(bytes: &[u8]) -> Option<Self> {
        use FileKind::*;

        // The first match wins, so `Text` comes last: certificates and consortium ids are text too.
        let candidates = [
            Empty,
            Certificate,
            RevocationList,
            Pdf,
            Roster,
            RosterProposal,
            EnrolmentRequest,
            AssociateRequest,
            RenewalRequest,
            RecoveryRequest,
            GenerationRequest,
            Approval,
            Suspension,
            RosterSignature,
            Welcome,
            Packet,
            ConsortiumId,
            Text,
        ];
        candidates.into_iter().find(|kind| kind.matches_content(bytes))
    }

    /// Whether the bytes have the form of this kind of file.
    ///
    /// Standard formats are recognised by their first bytes, and most of our own by trying to decode them within
    /// their size limit. No signature is verified, so the answer is good for an error message but not for trusting
    /// the file.
    pub fn matches_content(self, bytes: &[u8]) -> bool {
        match self {
            Self::Certificate => bytes.starts_with(b"-----BEGIN CERTIFICATE-----"),
            Self::RevocationList => bytes.starts_with(b"-----BEGIN X509 CRL-----"),

            // The consortium's member list: signed, proposed for signing, and one detached signature.
            Self::Roster => RosterFile::from_bytes(bytes).is_ok(),
            Self::RosterProposal => decode::<RosterBody>(bytes, ROSTER_BYTES_MAX).is_ok(),
            Self::RosterSignature => decode::<RosterSignature>(bytes, STATEMENT_BYTES_MAX).is_ok(),

            // Signed files have similar outer forms, so the body inside must decode too.
            Self::EnrolmentRequest => EnrolmentRequest::from_bytes(bytes)
                .is_ok_and(|outer| decode::<EnrolmentBody>(&outer.body, ENROLMENT_BYTES_MAX).is_ok()),
            Self::AssociateRequest => AssociateRequest::from_bytes(bytes).is_ok(),
            Self::RenewalRequest => RenewalRequest::from_bytes(bytes)
                .is_ok_and(|outer| decode::<RenewalBody>(&outer.body, ENROLMENT_BYTES_MAX).is_ok()),
            Self::RecoveryRequest => RecoveryRequest::from_bytes(bytes).is_ok(),
            Self::GenerationRequest => SuccessionRequest::from_bytes(bytes).is_ok(),
            Self::Approval => Approval::from_bytes(bytes)
                .is_ok_and(|outer| decode::<ApprovalBody>(&outer.body, STATEMENT_BYTES_MAX).is_ok()),
            Self::Suspension => SignedSuspension::from_bytes(bytes)
                .is_ok_and(|outer| decode::<SuspensionBody>(&outer.body, STATEMENT_BYTES_MAX).is_ok()),

            Self::Welcome => WelcomeBundle::from_bytes(bytes).is_ok(),
            Self::Packet => Packet::has_header(bytes),
            Self::ConsortiumId => str::from_utf8(bytes).is_ok_and(|text| read_consortium_id(text).is_ok()),
            Self::Pdf => bytes.starts_with(b"%PDF-"),

            // Any UTF-8 without control characters, apart from whitespace such as tabs and line breaks.
            Self::Text => {
                str::from_utf8(bytes).is_ok_and(|text| text.chars().all(|c| !c.is_control() || c.is_whitespace()))
            }
            Self::Empty => bytes.is_empty(),
        }
    }

    /// The name with its article, to follow "this is".
    pub fn name_with_article(self) -> &'static str {
        match self {
            Self::Certificate => "a certificate",
            Self::RevocationList => "a certificate revocation list",
            Self::Roster => "a signed roster",
            Self::RosterProposal => "a roster proposal (an unsigned body)",
            Self::RosterSignature => "an officer's signature of a roster",
            Self::EnrolmentRequest => "a hub's request to join",
            Self::AssociateRequest => "an associate's request to join",
            Self::RenewalRequest => "a hub's renewal request",
            Self::RecoveryRequest => "a hub's recovery request",
            Self::GenerationRequest => "a hub's request for a new log generation",
            Self::Approval => "an officer's approval or rejection",
            Self::Suspension => "a suspension",
            Self::Welcome => "a welcome file",
            Self::Packet => "a packet",
            Self::ConsortiumId => "a consortium id",
            Self::Pdf => "a PDF document",
            Self::Text => "a text file",
            Self::Empty => "an empty file",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_other_programs_are_named() {
        assert_eq!(FileKind::detect(b"-----BEGIN CERTIFICATE-----\nMIIB"), Some(FileKind::Certificate));
        assert_eq!(FileKind::detect(b"%PDF-1.7\n\xff"), Some(FileKind::Pdf));
        assert_eq!(FileKind::detect("ab".repeat(32).as_bytes()), Some(FileKind::ConsortiumId));
        assert_eq!(FileKind::detect(b"name = 1\n"), Some(FileKind::Text));
        assert_eq!(FileKind::detect(b""), Some(FileKind::Empty));
        assert_eq!(FileKind::detect(b"\xa1\x00\x01"), None);
    }
}
