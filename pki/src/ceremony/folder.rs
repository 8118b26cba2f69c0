//! The directory that key holders pass around in a ceremony: the plan, one file per step, and finally the founding files.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_token::KeyStoreError;

use super::plan::{ISSUING, Plan, ROOT};
use super::rounds::{Drafted, Seated};
use super::step::{STEP_BYTES_MAX, Signer, Step};
use super::transcript::Transcript;
use crate::error::{CeremonyError, PkiError};
use crate::files;

pub(super) const PLAN_FILE: &str = "plan.toml";
pub(super) const PLAN_BYTES_MAX: usize = 16 << 10;

pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) plan: Plan,
}

/// A ceremony round. It determines the extension of the step files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Round {
    Keys,
    Draft,
    Signature,
}

impl Round {
    fn ending(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Draft => "draft",
            Self::Signature => "signature",
        }
    }

    pub(super) fn words(self) -> &'static str {
        match self {
            Self::Keys => "keys are",
            Self::Draft => "certificates and version 0 are",
            Self::Signature => "signatures are",
        }
    }
}

impl Folder {
    pub(super) fn open(path: &Path) -> Result<Self, PkiError> {
        let text = files::read(&path.join(PLAN_FILE), PLAN_BYTES_MAX)?;
        Ok(Self { path: path.to_owned(), plan: Plan::parse(&String::from_utf8_lossy(&text))? })
    }

    /// Creates the directory, or reopens that of an interrupted ceremony with the same plan.
    pub(super) fn create(path: &Path, plan: Plan) -> Result<Self, PkiError> {
        if path.exists() {
            let begun = Self::open(path).map_err(|_| PkiError::Exists { path: path.to_owned() })?;
            return if begun.plan == plan && !begun.is_finished() {
                Ok(begun)
            } else {
                Err(PkiError::Exists { path: path.to_owned() })
            };
        }
        files::create_directory(path)?;
        files::write(&path.join(PLAN_FILE), plan.text().as_bytes())?;
        Ok(Self { path: path.to_owned(), plan })
    }

    /// The id is written last.
    pub(super) fn is_finished(&self) -> bool {
        self.path.join(super::ID_FILE).exists()
    }

    /// Creates and stores a step. An existing step is kept if the same keys signed it, so that an interrupted ceremony can resume.
    /// A step signed with other keys is an error.
    pub(super) fn add(
        &self,
        role: &str,
        round: Round,
        own_keys: impl FnOnce() -> Result<Signer, PkiError>,
        make: impl FnOnce() -> Result<Step, PkiError>,
    ) -> Result<PathBuf, PkiError> {
        let path = self.step_path(role, round);
        if !path.exists() {
            files::write(&path, &codec::encode(&make()?))?;
            return Ok(path);
        }
        let is_own = match own_keys() {
            Ok(keys) => self.read_step(&path)?.check_signature(role, &keys).is_ok(),
            Err(PkiError::Token(KeyStoreError::NotFound { .. })) => false,
            Err(error) => return Err(error),
        };
        if is_own { Ok(path) } else { Err(CeremonyError::NotYours(role.to_owned()).into()) }
    }

    /// Loads and verifies the first round.
    pub(super) fn seated(&self) -> Result<Seated, PkiError> {
        let mut steps = self.steps(&self.seats(), Round::Keys)?;
        let issuing = steps.pop().ok_or(CeremonyError::OtherOfficers)?;
        Ok(Seated::check(self.plan.clone(), &steps, &issuing)?)
    }

    /// Loads and verifies the first two rounds.
    pub(super) fn drafted(&self) -> Result<Drafted, PkiError> {
        let seated = self.seated()?;
        Ok(Drafted::check(&seated, &self.draft_step()?)?)
    }

    /// Loads all steps without verifying them.
    pub(super) fn transcript(&self) -> Result<Transcript, PkiError> {
        let mut officers = self.steps(&self.seats(), Round::Keys)?;
        let issuing = officers.pop().ok_or(CeremonyError::OtherOfficers)?;
        let draft = self.draft_step()?;
        let signatures = self.steps(&self.officers(), Round::Signature)?;
        Ok(Transcript { plan: self.plan.text().to_owned(), officers, issuing, draft, signatures })
    }

    /// Who has to do what next; `None` when all steps are there.
    pub(super) fn next(&self) -> Option<String> {
        let (round, roles) = self.waiting()?;
        let what = match round {
            Round::Keys => "each run `cresset-pki ceremony keys`",
            Round::Draft => "`cresset-pki ceremony draft`",
            Round::Signature => "each run `cresset-pki ceremony sign`",
        };
        Some(format!("{}: {what}", roles.join(", ")))
    }

    /// The first round that is not complete, and who is missing from it.
    pub(super) fn waiting(&self) -> Option<(Round, Vec<String>)> {
        let rounds = [(Round::Keys, self.seats()), (Round::Draft, vec![ROOT]), (Round::Signature, self.officers())];
        rounds
            .into_iter()
            .map(|(round, roles)| (round, self.missing(&roles, round)))
            .find(|(_, roles)| !roles.is_empty())
    }

    fn officers(&self) -> Vec<&str> {
        self.plan.officers.iter().map(String::as_str).collect()
    }

    /// Who makes keys in the first round: officers by ascending role, then the issuing CA.
    fn seats(&self) -> Vec<&str> {
        self.officers().into_iter().chain([ISSUING]).collect()
    }

    fn draft_step(&self) -> Result<Step, PkiError> {
        self.steps(&[ROOT], Round::Draft)?.pop().ok_or_else(|| CeremonyError::OtherOfficers.into())
    }

    fn steps(&self, roles: &[&str], round: Round) -> Result<Vec<Step>, PkiError> {
        let missing = self.missing(roles, round);
        if !missing.is_empty() {
            return Err(CeremonyError::Missing { what: round.words(), who: missing }.into());
        }
        roles.iter().map(|role| self.read_step(&self.step_path(role, round))).collect()
    }

    fn read_step(&self, path: &Path) -> Result<Step, PkiError> {
        Ok(codec::decode(&files::read(path, STEP_BYTES_MAX)?, STEP_BYTES_MAX)?)
    }

    fn missing(&self, roles: &[&str], round: Round) -> Vec<String> {
        let absent = |role: &&&str| {
            let found = self.step_path(role, round).metadata();
            found.is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        roles.iter().filter(absent).map(|role| (*role).to_owned()).collect()
    }

    pub(super) fn step_path(&self, role: &str, round: Round) -> PathBuf {
        self.path.join(format!("{role}.{}", round.ending()))
    }
}
