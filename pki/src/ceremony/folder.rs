//! The directory that key holders pass around in a ceremony: the plan, one file per step, and finally the founding files.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_token::KeyStoreError;

use super::plan::{CeremonyPlan, ISSUING, ROOT};
use super::rounds::{CeremonyDraft, CeremonyKeys, Transcript};
use super::step::{STEP_BYTES_MAX, SignedCeremonyStep, StepSigner};
use crate::error::{CeremonyError, PkiError, Result};
use crate::files;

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
        self.path.join(super::ID_FILE).exists()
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
