//! Why a command failed: words, a hint, an exit code.

use std::io;
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_interop::ParseError;
use cresset_policy::case::CaseError;
use cresset_policy::{EngineError, SourceError};
use thiserror::Error;

use crate::client::ClientError;
use crate::error::ErrorCode;
use crate::exit_code::ExitCode;

/// A command failed.
#[derive(Debug, Error)]
pub enum CommandError {
    /// The daemon, or the way to it.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A leaf without a signed head over it.
    #[error("the object's log entry is not signed yet")]
    Unsigned,
    /// A document in no language of labels.
    #[error("cannot read the labels of this document")]
    Document(#[from] ParseError),
    /// A file that cannot be published.
    #[error("`{}`: {cause}", path.display())]
    Input {
        /// The file.
        path: PathBuf,
        /// What is wrong, and where.
        cause: String,
        /// What to do.
        hint: Option<String>,
    },
    /// Policies that cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// Policies that do not load.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// A file of cases.
    #[error(transparent)]
    Cases(#[from] CaseFileError),
    /// No bundle of a layer.
    #[error("no {0} policy is in force")]
    NoPolicy(&'static str),
    /// A file that the command names.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file that is too long to be what it should be.
    #[error("`{}` is longer than {bytes_max} bytes", path.display())]
    TooLong {
        /// The file.
        path: PathBuf,
        /// The limit.
        bytes_max: usize,
    },
    /// A file of contacts that cannot be read.
    #[error("`{}` is not a valid contacts file", path.display())]
    Contacts {
        /// The file.
        path: PathBuf,
        /// Line and key.
        source: Box<toml::de::Error>,
    },
    /// A file of another kind than the command needs.
    #[error("`{}` is {}, not {}", path.display(), found.name(), wanted.name())]
    WrongFile {
        /// The file.
        path: PathBuf,
        /// What it is.
        found: FileKind,
        /// What it should be.
        wanted: FileKind,
    },
    /// New encryption keys without a copy for the recovery file.
    #[error("new encryption keys need --recovery-out FILE; without that copy they cannot be recovered")]
    RecoveryOutMissing,
    /// Something is missing, in a command whose exit code for "not found" is a result.
    #[error(transparent)]
    NoResult(Box<CommandError>),
    /// The daemon's answer does not hold what it should.
    #[error("unexpected response from the hub; is it the same version as this command?")]
    BadAnswer,
    /// A value that JSON cannot carry.
    #[error("cannot encode the request as JSON")]
    Json(#[source] serde_json::Error),
}

impl CommandError {
    pub fn file(path: &Path, source: io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    /// A file that cannot be published.
    pub fn input(path: &Path, cause: impl Into<String>, hint: &str) -> Self {
        Self::Input { path: path.to_owned(), cause: cause.into(), hint: Some(hint.to_owned()) }
    }

    /// The exit code.
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::RecoveryOutMissing | Self::Contacts { .. } => ExitCode::Usage,
            Self::WrongFile { .. } => ExitCode::Integrity,
            Self::Client(error) => client_exit_code(error),
            Self::Source(SourceError::Read { source, .. }) | Self::File { source, .. }
                if source.kind() == io::ErrorKind::NotFound =>
            {
                ExitCode::NotFound
            }
            Self::NoPolicy(_) => ExitCode::NotFound,
            _ => ExitCode::Failure,
        }
    }

    /// What to do next.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Client(error) => return error.hint(),
            Self::NoResult(error) => return error.hint(),
            Self::Input { hint, .. } => return hint.clone(),
            Self::Document(_) => "it reads MISP, STIX 2, CSAF, IntelMQ and IEP 2.0 as JSON",
            Self::WrongFile { .. } => {
                "ask the officers for the right file; `cresset-pki inspect FILE` describes a file"
            }
            Self::Contacts { .. } => "the guide docs/guides/operator.md has an example",
            Self::Unsigned => "try again in a few seconds; `cresset status` says why signing waits",
            _ => return None,
        };
        Some(hint.to_owned())
    }
}

fn client_exit_code(error: &ClientError) -> ExitCode {
    match error {
        ClientError::Unreachable { .. } | ClientError::Silent | ClientError::Http(_) | ClientError::Cut => {
            ExitCode::Unreachable
        }
        ClientError::Request(_) => ExitCode::Usage,
        ClientError::Answer(_) | ClientError::Json(_) | ClientError::Runtime(_) => ExitCode::Failure,
        ClientError::Refused(answer) => match answer.code {
            ErrorCode::NotFound => ExitCode::NotFound,
            ErrorCode::Busy | ErrorCode::DiskFull | ErrorCode::Standby => ExitCode::Busy,
            ErrorCode::Integrity => ExitCode::Integrity,
            ErrorCode::Refused | ErrorCode::TooLarge | ErrorCode::Failure => ExitCode::Failure,
        },
    }
}

/// Why there are no cases to ask.
#[derive(Debug, Error)]
pub enum CaseFileError {
    /// The files.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// What is written in one.
    #[error("cannot use the cases in `{}`", path.display())]
    Fault {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        #[source]
        fault: Box<CaseFault>,
    },
}

/// What is wrong with a file of cases.
#[derive(Debug, Error)]
pub enum CaseFault {
    /// No TOML.
    #[error(transparent)]
    Toml(#[from] toml::de::Error),
    /// Too much text.
    #[error("it is longer than {CASE_FILE_BYTES_MAX} bytes")]
    TooLong,
    /// No `[[case]]`.
    #[error("it has no [[case]]")]
    Empty,
    /// A key that belongs into a case.
    #[error("`{0}` belongs into a [[case]]; above the first one stand question, resource, principal and context")]
    Top(String),
    /// A case that cannot be asked.
    #[error("case {number} ({what}): {source}")]
    Case {
        /// From 1.
        number: usize,
        /// What it says that it is about.
        what: String,
        /// What is wrong.
        source: Box<CaseError>,
    },
}

/// Text of one file of cases.
pub const CASE_FILE_BYTES_MAX: usize = 1 << 20;

/// How a command ends.
pub type Outcome = Result<ExitCode, CommandError>;
