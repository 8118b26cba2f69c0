//! How key holders pass a ceremony around: as a directory with the plan, one file per step and finally the founding
//! files, or as packet parts.
//!
//! Incoming steps are verified in memory before any is stored.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_token::KeyStoreError;

use super::rounds::{CeremonyDraft, CeremonyKeys, Transcript};
use super::step::{CeremonyAction, CeremonyPlan, ISSUING, ROOT, STEP_BYTES_MAX, SignedCeremonyStep, StepSigner};
use crate::error::{CeremonyError, PacketError, PkiError, Result};
use crate::{files, membership};

pub(super) const PLAN_FILE: &str = "plan.toml";
pub(super) const PLAN_BYTES_MAX: usize = 16 << 10;

pub(crate) const ID_FILE: &str = "consortium.id";

pub(crate) const ROOT_FILE: &str = "root.pem";

pub(crate) const ISSUING_FILE: &str = "issuing.pem";

pub(crate) const ROSTER_FILE: &str = "roster.cbor";

pub(super) const TRANSCRIPT_FILE: &str = "transcript.cbor";

pub(super) const PAGE_FILE: &str = "summary.txt";

pub(super) struct CeremonyDirectory {
    pub(super) path: PathBuf,
    pub(super) plan: CeremonyPlan,
}

cresset_protocol::states! {
    /// A ceremony round. Its name is the extension of the step files.
    #[derive(PartialOrd, Ord)]
    pub(super) enum CeremonyRound {
        Keys = "keys",
        Draft = "draft",
        Signature = "signature",
    }
}

impl CeremonyRound {
    pub(super) fn missing_output_phrase(self) -> &'static str {
        match self {
            Self::Keys => "keys are",
            Self::Draft => "certificates and version 0 are",
            Self::Signature => "signatures are",
        }
    }
}

impl CeremonyDirectory {
    pub(super) fn open(path: &Path) -> Result<Self> {
        let text = files::read(&path.join(PLAN_FILE), PLAN_BYTES_MAX)?;
        Ok(Self { path: path.to_owned(), plan: CeremonyPlan::parse(&String::from_utf8_lossy(&text))? })
    }

    /// Creates the directory, or reopens that of an interrupted ceremony with the same plan.
    pub(super) fn create_or_reopen(path: &Path, plan: CeremonyPlan) -> Result<Self> {
        if path.exists() {
            let begun = Self::open(path).ok().filter(|begun| begun.plan == plan && !begun.is_finished());
            return begun.ok_or_else(|| PkiError::Exists { path: path.to_owned() });
        }
        files::create_directory(path)?;
        files::write(&path.join(PLAN_FILE), plan.text().as_bytes())?;
        Ok(Self { path: path.to_owned(), plan })
    }

    /// Whether `consortium.id` exists, the last file that `ceremony finish` writes.
    pub(super) fn is_finished(&self) -> bool {
        self.path.join(ID_FILE).exists()
    }

    /// Creates and stores a step. An existing step is kept if the same keys signed it, so that an interrupted ceremony can resume.
    /// A step signed with other keys is an error.
    pub(super) fn create_or_verify_own_step(
        &self,
        role: &str,
        round: CeremonyRound,
        own_keys: impl FnOnce() -> Result<StepSigner>,
        make: impl FnOnce() -> Result<SignedCeremonyStep>,
    ) -> Result<PathBuf> {
        let path = self.step_path(role, round);
        if !path.exists() {
            files::write(&path, &codec::encode(&make()?))?;
            return Ok(path);
        }

        let is_own = match own_keys() {
            Ok(keys) => {
                files::read_cbor::<SignedCeremonyStep>(&path, STEP_BYTES_MAX)?.check_signature(role, &keys).is_ok()
            }
            Err(PkiError::Token(KeyStoreError::NotFound { .. })) => false,
            Err(error) => return Err(error),
        };
        if is_own { Ok(path) } else { Err(CeremonyError::NotYours(role.to_owned()).into()) }
    }

    /// Loads and verifies the first round.
    pub(super) fn load_keys(&self) -> Result<CeremonyKeys> {
        let mut steps = self.read_steps(&self.key_round_roles(), CeremonyRound::Keys)?;
        let issuing = steps.pop().ok_or(CeremonyError::OtherOfficers)?;
        Ok(CeremonyKeys::verify_key_round(self.plan.clone(), &steps, &issuing)?)
    }

    /// Loads and verifies the first two rounds.
    pub(super) fn load_draft(&self) -> Result<CeremonyDraft> {
        Ok(CeremonyDraft::verify_draft_round(&self.load_keys()?, &self.read_draft_step()?)?)
    }

    /// Loads all steps without verifying them.
    pub(super) fn load_transcript(&self) -> Result<Transcript> {
        let mut officers = self.read_steps(&self.key_round_roles(), CeremonyRound::Keys)?;
        let issuing = officers.pop().ok_or(CeremonyError::OtherOfficers)?;
        let draft = self.read_draft_step()?;
        let signatures = self.read_steps(&self.officer_roles(), CeremonyRound::Signature)?;
        Ok(Transcript { plan: self.plan.text().to_owned(), officers, issuing, draft, signatures })
    }

    /// Who has to do what next; `None` when all steps are there.
    pub(super) fn describe_next_step(&self) -> Option<String> {
        let (round, roles) = self.find_incomplete_round()?;
        let what = match round {
            CeremonyRound::Keys => "each run `cresset-pki ceremony keys`",
            CeremonyRound::Draft => "`cresset-pki ceremony draft`",
            CeremonyRound::Signature => "each run `cresset-pki ceremony sign`",
        };
        Some(format!("{}: {what}", roles.join(", ")))
    }

    /// The first round that is not complete, and who is missing from it.
    pub(super) fn find_incomplete_round(&self) -> Option<(CeremonyRound, Vec<String>)> {
        let rounds = [
            (CeremonyRound::Keys, self.key_round_roles()),
            (CeremonyRound::Draft, vec![ROOT]),
            (CeremonyRound::Signature, self.officer_roles()),
        ];
        rounds
            .into_iter()
            .map(|(round, roles)| (round, self.find_missing_roles(&roles, round)))
            .find(|(_, roles)| !roles.is_empty())
    }

    fn officer_roles(&self) -> Vec<&str> {
        self.plan.officers.iter().map(String::as_str).collect()
    }

    /// Who makes keys in the first round: officers by ascending role, then the issuing CA.
    fn key_round_roles(&self) -> Vec<&str> {
        self.officer_roles().into_iter().chain([ISSUING]).collect()
    }

    fn read_draft_step(&self) -> Result<SignedCeremonyStep> {
        self.read_steps(&[ROOT], CeremonyRound::Draft)?.pop().ok_or_else(|| CeremonyError::OtherOfficers.into())
    }

    fn read_steps(&self, roles: &[&str], round: CeremonyRound) -> Result<Vec<SignedCeremonyStep>> {
        let missing = self.find_missing_roles(roles, round);
        if !missing.is_empty() {
            return Err(CeremonyError::Missing { what: round.missing_output_phrase(), who: missing }.into());
        }
        roles.iter().map(|role| files::read_cbor(&self.step_path(role, round), STEP_BYTES_MAX)).collect()
    }

    fn find_missing_roles(&self, roles: &[&str], round: CeremonyRound) -> Vec<String> {
        let absent = |role: &&&str| {
            let found = self.step_path(role, round).metadata();
            found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        roles.iter().filter(absent).map(|role| (*role).to_owned()).collect()
    }

    pub(super) fn step_path(&self, role: &str, round: CeremonyRound) -> PathBuf {
        self.path.join(format!("{role}.{}", round.name()))
    }
}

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
