//! Command errors, with their hints and the exit codes of all programs (`docs/reference/exit-codes.md`).

use std::io;
use std::path::{Path, PathBuf};

use cresset_cli::FileKind;
use cresset_interop::ParseError;
use cresset_policy::case::CaseError;
use cresset_policy::{EngineError, SourceError};
use thiserror::Error;

use crate::client::ClientError;
use crate::error::ErrorCode;

/// Maximum size of a file of test cases.
pub const CASE_FILE_BYTES_MAX: usize = 1 << 20;

/// A command failed.
#[derive(Debug, Error)]
pub enum CommandError {
    /// The request to the daemon failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The object's leaf is not covered by a signed checkpoint yet.
    #[error("the object's log entry is not signed yet")]
    Unsigned,
    /// The document is not in a format whose labels can be read.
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
    /// A file of policy test cases is unreadable or invalid.
    #[error(transparent)]
    Cases(#[from] CaseFileError),
    /// The named policy layer has no active bundle.
    #[error("no {0} policy is in force")]
    NoPolicy(&'static str),
    /// An I/O error on a file given on the command line.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A file exceeds its size limit.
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
        /// The parse error.
        source: Box<toml::de::Error>,
    },
    /// A file of another kind than the command needs.
    #[error("`{}` is {}, not {}", path.display(), found.name_with_article(), wanted.name_with_article())]
    WrongFile {
        /// The file.
        path: PathBuf,
        /// The detected kind.
        found: FileKind,
        /// The expected kind.
        wanted: FileKind,
    },
    /// New encryption keys were requested without `--recovery-out`.
    #[error("new encryption keys need --recovery-out FILE; without that copy they cannot be recovered")]
    RecoveryOutMissing,
    /// A "not found" error that must exit as a failure, because the command uses the "not found" exit code for an empty result.
    #[error(transparent)]
    NoResult(Box<CommandError>),
    /// The daemon's response lacks an expected field, or has an invalid one.
    #[error("unexpected response from the hub; is it the same version as this command?")]
    BadAnswer,
    /// A value could not be encoded as JSON.
    #[error("cannot encode the request as JSON")]
    Json(#[source] serde_json::Error),
}

impl CommandError {
    pub fn file_error(path: &Path, source: io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    /// A file that cannot be published.
    pub fn input_error(path: &Path, cause: impl Into<String>, hint: &str) -> Self {
        Self::Input { path: path.to_owned(), cause: cause.into(), hint: Some(hint.to_owned()) }
    }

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
            Self::Document(_) => "supported formats are MISP, STIX 2, CSAF, IntelMQ and IEP 2.0, as JSON",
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
        ClientError::Answer(_) | ClientError::Json(_) | ClientError::Query(_) | ClientError::Runtime(_) => {
            ExitCode::Failure
        }
        ClientError::Refused(answer) => match answer.code {
            ErrorCode::NotFound => ExitCode::NotFound,
            ErrorCode::Busy | ErrorCode::DiskFull | ErrorCode::Standby => ExitCode::Busy,
            ErrorCode::Integrity => ExitCode::Integrity,
            ErrorCode::Refused | ErrorCode::TooLarge | ErrorCode::Failure => ExitCode::Failure,
        },
    }
}

/// Why policy test cases could not be loaded.
#[derive(Debug, Error)]
pub enum CaseFileError {
    /// The files could not be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A file has invalid content.
    #[error("cannot use the cases in `{}`", path.display())]
    Fault {
        path: PathBuf,
        /// What is wrong.
        #[source]
        fault: Box<CaseSyntaxError>,
    },
}

/// Why a file of policy test cases is invalid.
#[derive(Debug, Error)]
pub enum CaseSyntaxError {
    /// The file is not valid TOML.
    #[error(transparent)]
    Toml(#[from] toml::de::Error),
    /// The file exceeds the size limit.
    #[error("it is longer than {CASE_FILE_BYTES_MAX} bytes")]
    TooLong,
    /// No `[[case]]`.
    #[error("it has no [[case]]")]
    Empty,
    /// A top-level key that is allowed only inside a case.
    #[error(
        "`{0}` belongs in a [[case]]; only question, resource, principal and context may come before the first case"
    )]
    Top(String),
    /// An invalid case.
    #[error("case {number} ({what}): {source}")]
    Case {
        /// The position of the case, starting at 1.
        number: usize,
        /// The description of the case.
        what: String,
        /// What is wrong.
        source: Box<CaseError>,
    },
}

pub type CommandResult = Result<ExitCode, CommandError>;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ExitCode {
    /// Done.
    Ok = 0,
    /// Failed.
    Failure = 1,
    /// Wrong use of the command line.
    Usage = 2,
    /// Stored durably, but it waits or is not signed yet.
    Pending = 3,
    /// Kept at this hub: no other gets it.
    NothingReleased = 4,
    /// The requested item does not exist.
    NotFound = 5,
    /// Try again later.
    Busy = 6,
    /// A problem with the token or its PIN.
    Token = 7,
    /// The daemon does not answer.
    Unreachable = 8,
    /// A verification failed.
    Integrity = 9,
    /// The token rejected the PIN, or may have. Do not retry automatically. EX_NOPERM of sysexits.h.
    PinRefused = 77,
}

impl From<ExitCode> for std::process::ExitCode {
    fn from(code: ExitCode) -> Self {
        Self::from(code as u8)
    }
}
