//! The transcript of a ceremony: plan and signed steps. Whoever has it can repeat every check that the officers made.

use cresset_protocol::codec;
use minicbor::{Decode, Encode};

use super::plan::CeremonyPlan;
use super::rounds::{CeremonyDraft, CeremonyKeys, CompletedCeremony};
use super::step::{SignedCeremonyStep, StepBody};
use crate::error::CeremonyError;

/// Enough for 32 officers with two steps each.
pub(crate) const TRANSCRIPT_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Transcript {
    /// Text of the plan.
    #[n(0)]
    pub(super) plan: String,
    /// Officers' keys, by ascending role.
    #[n(1)]
    pub(super) officers: Vec<SignedCeremonyStep>,
    /// The issuing CA's key.
    #[n(2)]
    pub(super) issuing: SignedCeremonyStep,
    /// The root's step, with the CA certificates and roster version 0.
    #[n(3)]
    pub(super) draft: SignedCeremonyStep,
    /// Officers' signatures, by ascending role.
    #[n(4)]
    pub(super) signatures: Vec<SignedCeremonyStep>,
}

impl Transcript {
    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, CeremonyError> {
        Ok(codec::decode(bytes, TRANSCRIPT_BYTES_MAX)?)
    }

    /// Verifies all three rounds.
    pub(super) fn verify(&self) -> Result<CompletedCeremony, CeremonyError> {
        // Nobody types the plan in a transcript, so an invalid one was changed.
        let plan = CeremonyPlan::parse(&self.plan).map_err(|_| CeremonyError::NotAsPlanned)?;
        let keys = CeremonyKeys::verify_key_round(plan, &self.officers, &self.issuing)?;
        let draft = CeremonyDraft::verify_draft_round(&keys, &self.draft)?;
        if self.signatures.len() != self.officers.len() {
            return Err(CeremonyError::OtherOfficers);
        }
        CompletedCeremony::verify_signature_round(draft, &self.signatures)
    }

    /// What each step says, in the order of the rounds.
    pub(super) fn decode_steps(&self) -> Result<Vec<StepBody>, CeremonyError> {
        let ordered = self.officers.iter().chain([&self.issuing, &self.draft]).chain(&self.signatures);
        ordered.map(SignedCeremonyStep::decode_unverified).collect()
    }
}
