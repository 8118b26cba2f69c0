//! Requests to join, from a hub or an associate (a member without a hub). Officers decide on both in the same way.

use std::path::Path;

use cresset_cli::FileKind;
use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::approval::Approval;
use cresset_protocol::membership::associate::{AssociateRequest, CheckedAssociate};
use cresset_protocol::membership::enrolment::{CheckedEnrolment, EnrolmentRequest};
use cresset_protocol::membership::roster::RosterBody;

use crate::certificate::check_request;
use crate::error::Result;
use crate::{clock, files};

/// A request whose form, age and proofs have been checked.
#[derive(Clone)]
pub(crate) enum Applicant {
    Hub(Box<CheckedEnrolment>),
    Associate(CheckedAssociate),
}

impl Applicant {
    /// Reads a request and makes every check that needs no roster.
    pub(crate) fn load(path: &Path, consortium: &ConsortiumId) -> Result<Self> {
        Self::parse_and_check(&read_request(path)?, consortium)
    }

    /// Like `load`, from the bytes of a request.
    pub(crate) fn parse_and_check(bytes: &[u8], consortium: &ConsortiumId) -> Result<Self> {
        if AssociateRequest::from_bytes(bytes).is_ok() {
            return Ok(Self::Associate(CheckedAssociate::read(bytes, consortium, clock::now())?));
        }
        Ok(Self::Hub(Box::new(check_hub_request(bytes, consortium, clock::now())?)))
    }

    pub(crate) fn created(&self) -> UnixSeconds {
        match self {
            Self::Hub(request) => request.body().created,
            Self::Associate(request) => request.request().created,
        }
    }

    /// Digest of the request: what officers approve.
    pub(crate) fn digest(&self) -> &[u8; 32] {
        match self {
            Self::Hub(request) => request.digest(),
            Self::Associate(request) => request.digest(),
        }
    }

    pub(crate) fn display_name(&self) -> String {
        match self {
            Self::Hub(request) => format!("{} ({})", request.body().domain, request.body().country),
            Self::Associate(request) => format!("`{}` ({})", request.request().name, request.request().role.word()),
        }
    }

    /// Checks that the applicant could join this roster.
    pub(crate) fn check_can_join_roster(&self, roster: &VerifiedRoster) -> Result<()> {
        match self {
            Self::Hub(request) => Ok(request.check_against(roster)?),
            Self::Associate(request) => Ok(request.check_against(roster)?),
        }
    }

    /// Adds the applicant to `body` if a quorum has approved.
    pub(crate) fn admit_if_quorum_approved(
        self,
        approvals: &[Approval],
        roster: &VerifiedRoster,
        body: &mut RosterBody,
        now: UnixSeconds,
    ) -> Result<()> {
        match self {
            Self::Hub(request) => body.hubs.push(request.approve(approvals, roster, now, &Verifier)?.to_hub_entry()),
            Self::Associate(request) => {
                body.admit_associate(request.approve(approvals, roster, now, &Verifier)?);
            }
        }
        Ok(())
    }
}

pub(crate) fn read_request(path: &Path) -> Result<Vec<u8>> {
    files::read_expected_kind(path, ENROLMENT_BYTES_MAX, &[FileKind::EnrolmentRequest, FileKind::AssociateRequest])
}

/// Parses a hub's request and checks its format, age, proofs of possession and PKCS#10 request.
pub(crate) fn check_hub_request(bytes: &[u8], consortium: &ConsortiumId, now: UnixSeconds) -> Result<CheckedEnrolment> {
    let checked = EnrolmentRequest::from_bytes(bytes)?.check(consortium, now, &Verifier)?;
    check_request(&checked.body().csr, &checked.body().tls_key)?;
    Ok(checked)
}
