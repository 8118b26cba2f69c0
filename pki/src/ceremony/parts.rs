//! The plan and steps of a founding as packet parts. Incoming steps are verified in memory before any is stored.

use std::collections::BTreeMap;
use std::path::Path;

use cresset_protocol::codec;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::packet::{Packet, PartKind};

use super::folder::{CeremonyDirectory, CeremonyRound, PLAN_BYTES_MAX, PLAN_FILE};
use super::plan::{CeremonyPlan, ISSUING, ROOT};
use super::rounds::{CeremonyDraft, CeremonyKeys};
use super::step::{CeremonyAction, STEP_BYTES_MAX, SignedCeremonyStep, StepSigner};
use crate::error::{CeremonyError, PacketError, PkiError, Result};
use crate::{files, membership};

/// What a key holder has of a founding.
#[derive(Clone, Default)]
pub(crate) struct FoundingParts {
    plan: Option<CeremonyPlan>,
    steps: BTreeMap<(CeremonyRound, String), SignedCeremonyStep>,
}

impl FoundingParts {
    /// Whether the bytes have the form of a founding step.
    pub(crate) fn is_step(bytes: &[u8]) -> bool {
        codec::decode::<SignedCeremonyStep>(bytes, STEP_BYTES_MAX).is_ok_and(|step| step.decode_unverified().is_ok())
    }

    /// Reads the plan and steps in a ceremony directory.
    pub(crate) fn read(path: &Path) -> Result<Self> {
        if !path.join(PLAN_FILE).exists() {
            return Ok(Self::default());
        }
        let folder = CeremonyDirectory::open(path)?;
        let mut steps = BTreeMap::new();
        for (round, role) in planned_steps(&folder.plan) {
            let bytes = files::read_if_present(&folder.step_path(&role, round), STEP_BYTES_MAX)?;
            // The ceremony reports a damaged step when it needs it.
            if let Some(step) = bytes.and_then(|bytes| codec::decode(&bytes, STEP_BYTES_MAX).ok()) {
                steps.insert((round, role), step);
            }
        }
        Ok(Self { plan: Some(folder.plan), steps })
    }

    /// Adds the plan and steps of a packet: all of them, or none if one fails a check.
    pub(crate) fn merge(&mut self, packet: &Packet, consortium: Option<&ConsortiumId>) -> Result<()> {
        let mut merged = self.clone();
        for bytes in packet.of_kind(PartKind::PLAN) {
            merged.merge_plan(bytes)?;
        }
        for bytes in packet.of_kind(PartKind::FOUNDING_STEP) {
            merged.merge_step(bytes)?;
        }

        if merged.steps.len() > self.steps.len() {
            merged.verify(consortium)?;
        }
        *self = merged;
        Ok(())
    }

    /// Adopts a plan if there is none yet. Refuses one that differs from the known plan.
    fn merge_plan(&mut self, bytes: &[u8]) -> Result<()> {
        if bytes.len() > PLAN_BYTES_MAX {
            let len = bytes.len() as u64;
            return Err(PkiError::TooLarge { path: PLAN_FILE.into(), len, max: PLAN_BYTES_MAX });
        }

        let offered = CeremonyPlan::parse(&String::from_utf8_lossy(bytes))?;
        let known = self.plan.get_or_insert_with(|| offered.clone());
        // `init` may have added the desk to this very plan.
        match offered.with_renewal(known.renewal.as_ref()) {
            Ok(plan) if plan == *known => Ok(()),
            _ => Err(PacketError::OtherPlan.into()),
        }
    }

    /// Adds a step without verifying it. Refuses a second, different step of the same role and round.
    fn merge_step(&mut self, bytes: &[u8]) -> Result<()> {
        let step: SignedCeremonyStep = codec::decode(bytes, STEP_BYTES_MAX)?;
        let body = step.decode_unverified()?;
        let round = match body.act {
            CeremonyAction::OfficerKeys(_) | CeremonyAction::IssuingKey(_) => CeremonyRound::Keys,
            CeremonyAction::Draft { .. } => CeremonyRound::Draft,
            CeremonyAction::RosterSignature(_) => CeremonyRound::Signature,
        };

        let known = self.steps.entry((round, body.role.clone())).or_insert_with(|| step.clone());
        if *known != step {
            return Err(PacketError::OtherStep(body.role).into());
        }
        Ok(())
    }

    /// Whether there is a plan that says nothing about renewal, and that nobody has signed yet.
    pub(crate) fn can_set_plan_renewal(&self) -> bool {
        self.steps.is_empty() && self.plan.as_ref().is_some_and(|plan| plan.renewal.is_none())
    }

    /// Writes the choice into the plan. Fails if that would change a plan that somebody has signed.
    pub(crate) fn set_plan_renewal(&mut self, renewal: &CertificateRenewal) -> Result<()> {
        let plan = self.plan.as_ref().ok_or(PacketError::NoPlan)?;
        let chosen = plan.with_renewal(Some(renewal))?;
        if chosen != *plan && !self.steps.is_empty() {
            return Err(PkiError::bad_value("desk (the founding has begun without one)", renewal));
        }
        self.plan = Some(chosen);
        Ok(())
    }

    /// Whether there is a plan in which this role has no step.
    pub(crate) fn excludes_role(&self, role: &str) -> bool {
        self.plan.as_ref().is_some_and(|plan| planned_steps(plan).iter().all(|(_, planned)| planned != role))
    }

    /// Writes the plan and steps into a ceremony directory.
    pub(crate) fn store(&self, path: &Path) -> Result<()> {
        let Some(plan) = &self.plan else { return Ok(()) };
        files::write_if_changed(&path.join(PLAN_FILE), plan.text().as_bytes())?;
        let folder = CeremonyDirectory { path: path.to_owned(), plan: plan.clone() };
        for ((round, role), step) in &self.steps {
            files::write_if_changed(&folder.step_path(role, *round), &codec::encode(step))?;
        }
        Ok(())
    }

    pub(crate) fn to_packet(&self) -> Packet {
        let mut packet = Packet::default();
        if let Some(plan) = &self.plan {
            packet.insert(PartKind::PLAN, plan.text().as_bytes().to_vec());
        }
        self.steps.values().for_each(|step| packet.insert(PartKind::FOUNDING_STEP, codec::encode(step)));
        packet
    }

    /// Verifies every step, including those of an incomplete round.
    fn verify(&self, consortium: Option<&ConsortiumId>) -> Result<()> {
        let plan = self.plan.as_ref().ok_or(PacketError::NoPlan)?;
        let planned = planned_steps(plan);
        if let Some((_, role)) = self.steps.keys().find(|key| !planned.contains(key)) {
            return Err(CeremonyError::Act(role.clone()).into());
        }

        self.verify_key_steps(plan)?;
        if self.steps.keys().all(|(round, _)| *round == CeremonyRound::Keys) {
            return Ok(());
        }

        // The draft commits to the whole first round, so all of that must be present now.
        let mut officer_steps = Vec::new();
        for role in &plan.officers {
            officer_steps.push(self.require_step(plan, CeremonyRound::Keys, role)?.clone());
        }
        let issuing_step = self.require_step(plan, CeremonyRound::Keys, ISSUING)?;
        let keys = CeremonyKeys::verify_key_round(plan.clone(), &officer_steps, issuing_step)?;

        let draft = CeremonyDraft::verify_draft_round(&keys, self.require_step(plan, CeremonyRound::Draft, ROOT)?)?;

        // Officers sign one after another, so some may still be missing.
        for officer in &keys.officers {
            if let Some(signature) = self.steps.get(&(CeremonyRound::Signature, officer.role.clone())) {
                signature.decode_checking_role_and_predecessor(&officer.role, &draft.head)?;
                signature.check_signature(&officer.role, &StepSigner::Officer(officer.keys.clone()))?;
            }
        }

        if let Some(expected) = consortium {
            membership::check_consortium(expected, &draft.consortium())?;
        }
        Ok(())
    }

    /// Checks that each step of the first round is signed with the keys that it announces.
    fn verify_key_steps(&self, plan: &CeremonyPlan) -> Result<()> {
        for ((_, role), step) in self.steps.iter().filter(|((round, _), _)| *round == CeremonyRound::Keys) {
            let signer = match step.decode_checking_role_and_predecessor(role, &plan.initial_digest())?.act {
                CeremonyAction::OfficerKeys(officer) if role != ISSUING => StepSigner::Officer(officer.keys),
                CeremonyAction::IssuingKey(key) if role == ISSUING => StepSigner::Authority(key),
                _ => return Err(CeremonyError::Act(role.clone()).into()),
            };
            step.check_signature(role, &signer)?;
        }
        Ok(())
    }

    /// Returns a role's step, or an error that names everybody who is missing from the round.
    fn require_step(&self, plan: &CeremonyPlan, round: CeremonyRound, role: &str) -> Result<&SignedCeremonyStep> {
        if let Some(step) = self.steps.get(&(round, role.to_owned())) {
            return Ok(step);
        }

        let missing = planned_steps(plan).into_iter().filter(|key| key.0 == round && !self.steps.contains_key(key));
        Err(CeremonyError::Missing {
            what: round.missing_output_phrase(),
            who: missing.map(|(_, role)| role).collect(),
        }
        .into())
    }
}

fn planned_steps(plan: &CeremonyPlan) -> Vec<(CeremonyRound, String)> {
    let rounds = [CeremonyRound::Keys, CeremonyRound::Signature];
    let officers = plan.officers.iter().flat_map(|role| rounds.map(|round| (round, role.clone())));
    officers.chain([(CeremonyRound::Keys, ISSUING.to_owned()), (CeremonyRound::Draft, ROOT.to_owned())]).collect()
}
