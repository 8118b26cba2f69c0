//! The three rounds of a ceremony as typestates: [`CeremonyKeys`] (keys created), [`CeremonyDraft`] (certificates and roster written) and
//! [`CompletedCeremony`] (roster signed).

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::{consortium_id, roster_digest};
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::roster::{
    Officer, RosterBody, RosterSignature, SignedRoster, VersionRange, WIRE_VERSION,
};
use cresset_protocol::membership::rules::check_body;
use cresset_protocol::signing::P384PublicKey;
use cresset_protocol::suite::Suite;
use minicbor::{Decode, Encode};
use sha2::{Digest, Sha256};

use super::step::{
    CeremonyAction, CeremonyPlan, ISSUING, ROOT, SignedCeremonyStep, StepBody, StepSigner, TranscriptDigest,
    digest_after_round,
};
use crate::certificate::{parse, public_key, verify_issuer_and_validity};
use crate::clock;
use crate::error::CeremonyError;

/// Every officer and the issuing CA have made their keys.
pub(super) struct CeremonyKeys {
    pub(super) plan: CeremonyPlan,
    pub(super) head: TranscriptDigest,
    pub(super) officers: Vec<Officer>,
    pub(super) issuing: P384PublicKey,
}

impl CeremonyKeys {
    /// Checks the first round of the ceremony that founds a consortium, and returns the verified public keys. In
    /// this round, each officer (a future signer of the member list) and the CA that will certify hubs announce
    /// their keys in a signed message, called a step. `officer_steps` must be sorted by role, as in `plan`, the
    /// founders' written agreement.
    pub(super) fn verify_key_round(
        plan: CeremonyPlan,
        officer_steps: &[SignedCeremonyStep],
        issuing_step: &SignedCeremonyStep,
    ) -> Result<Self, CeremonyError> {
        // Every step must quote this hash, which shows that all worked from the same plan.
        let plan_digest = plan.initial_digest();
        if officer_steps.len() != plan.officers.len() {
            return Err(CeremonyError::OtherOfficers);
        }

        // Each step is signed with the keys that it announces, which proves that its author holds them.
        let mut officers = Vec::new();
        for (role, step) in plan.officers.iter().zip(officer_steps) {
            let CeremonyAction::OfficerKeys(officer) =
                step.decode_checking_role_and_predecessor(role, &plan_digest)?.act
            else {
                return Err(CeremonyError::Act(role.clone()));
            };
            if officer.role != *role {
                return Err(CeremonyError::Role { expected: role.clone(), found: officer.role });
            }
            step.check_signature(role, &StepSigner::Officer(officer.keys.clone()))?;
            officers.push(officer);
        }

        // The same holds for the CA's step, which must announce a CA key and nothing else.
        let CeremonyAction::IssuingKey(issuing_key) =
            issuing_step.decode_checking_role_and_predecessor(ISSUING, &plan_digest)?.act
        else {
            return Err(CeremonyError::Act(ISSUING.to_owned()));
        };
        issuing_step.check_signature(ISSUING, &StepSigner::Authority(issuing_key.clone()))?;

        // Hash the plan and all steps into `head`. The next round quotes it, so no step can be replaced later.
        let round: Vec<&SignedCeremonyStep> = officer_steps.iter().chain([issuing_step]).collect();
        Ok(Self { plan, head: digest_after_round(&plan_digest, &round), officers, issuing: issuing_key })
    }

    /// Encodes version 0 together with the plan's choice of renewal.
    pub(super) fn encode_roster_body(&self, body: &RosterBody) -> Result<Vec<u8>, CeremonyError> {
        let mut extensions = RosterExtensions::default();
        extensions.renewal.clone_from(&self.plan.renewal);
        Ok(extensions.append_to(&codec::encode(body))?)
    }

    /// Builds roster version 0 from the plan and keys.
    pub(super) fn build_roster_body(&self, root: &[u8], nonce: [u8; 32], issued: UnixSeconds) -> RosterBody {
        RosterBody {
            version: RosterVersion(0),
            name: self.plan.name.clone(),
            nonce,
            consortium: None,
            predecessors: Vec::new(),
            issued,
            expires: clock::add_days(issued, self.plan.days),
            officers: self.officers.clone(),
            quorum: self.plan.quorum,
            suites: vec![Suite::Hybrid2026],
            root_certificate: Sha256::digest(root).into(),
            hubs: Vec::new(),
            groups: Vec::new(),
            policy: None,
            versions: VersionRange { min: WIRE_VERSION, max: WIRE_VERSION },
            exceptions: Vec::new(),
            associates: Vec::new(),
        }
    }
}

/// The root has certified the issuing CA and written a roster version 0 that matches the plan and keys.
pub(super) struct CeremonyDraft {
    pub(super) head: TranscriptDigest,
    pub(super) root: Vec<u8>,
    pub(super) issuing: Vec<u8>,
    pub(super) bytes: Vec<u8>,
    pub(super) body: RosterBody,
}

impl CeremonyDraft {
    /// Checks the second round: the root's signature, both certificates, and that version 0 is exactly as planned.
    pub(super) fn verify_draft_round(keys: &CeremonyKeys, step: &SignedCeremonyStep) -> Result<Self, CeremonyError> {
        let step_body = step.decode_checking_role_and_predecessor(ROOT, &keys.head)?;
        let CeremonyAction::Draft { root, issuing, body: bytes } = step_body.act else {
            return Err(CeremonyError::Act(ROOT.to_owned()));
        };

        let root_certificate = parse(&root.0)?;
        let issuing_certificate = parse(&issuing.0)?;
        step.check_signature(ROOT, &StepSigner::Authority(public_key(&root_certificate)?))?;
        verify_issuer_and_validity(&root_certificate, &root_certificate, step_body.at)?;
        verify_issuer_and_validity(&issuing_certificate, &root_certificate, step_body.at)?;
        if public_key(&issuing_certificate)? != keys.issuing {
            return Err(CeremonyError::OtherIssuingKey);
        }

        let body: RosterBody = codec::decode(&bytes, ROSTER_BYTES_MAX)?;
        check_body(&body)?;
        let mut planned = keys.build_roster_body(&root.0, body.nonce, body.issued);

        // Up to release 0.5.0, a founding took the plan's wire version, or 1. Its transcript must still verify.
        if keys.plan.wire_version.is_some() || body.versions.min == 1 {
            let version = keys.plan.wire_version.unwrap_or(1);
            planned.versions = VersionRange { min: version, max: version };
        }
        if keys.encode_roster_body(&planned)? != bytes {
            return Err(CeremonyError::NotAsPlanned);
        }
        Ok(Self { head: digest_after_round(&keys.head, &[step]), root: root.0, issuing: issuing.0, bytes, body })
    }

    pub(super) fn consortium(&self) -> ConsortiumId {
        consortium_id(&self.bytes)
    }

    pub(super) fn digest(&self) -> RosterDigest {
        roster_digest(&self.bytes)
    }
}

/// Every officer has signed: the consortium exists.
pub(super) struct CompletedCeremony {
    /// Digest of the whole transcript.
    pub(super) head: TranscriptDigest,
    pub(super) draft: CeremonyDraft,
    pub(super) chain: RosterChain,
}

impl CompletedCeremony {
    /// Checks the third round: officers' steps in ascending role.
    fn verify_signature_round(draft: CeremonyDraft, steps: &[SignedCeremonyStep]) -> Result<Self, CeremonyError> {
        let mut signatures = Vec::new();
        for (officer, step) in draft.body.officers.iter().zip(steps) {
            let role = &officer.role;
            let CeremonyAction::RosterSignature(given) =
                step.decode_checking_role_and_predecessor(role, &draft.head)?.act
            else {
                return Err(CeremonyError::Act(role.clone()));
            };
            step.check_signature(role, &StepSigner::Officer(officer.keys.clone()))?;
            signatures.push(RosterSignature { role: role.clone(), signatures: given });
        }

        // Also rejects missing signatures: every officer must sign version 0.
        let signed = SignedRoster::new(draft.bytes.clone(), signatures);
        let chain = RosterChain::found(&draft.consortium(), &signed, &Verifier)?;
        let round: Vec<&SignedCeremonyStep> = steps.iter().collect();
        Ok(Self { head: digest_after_round(&draft.head, &round), draft, chain })
    }
}

/// Enough for 32 officers with two steps each.
pub(crate) const TRANSCRIPT_BYTES_MAX: usize = 2 << 20;

/// The plan and the signed steps. Whoever has them can repeat every check that the officers made.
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
