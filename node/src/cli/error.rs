//! Why a command failed: words, a hint, an exit code.

use std::error::Error as _;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use cresset_api::client::ClientError;
use cresset_cli::FileKind;
use cresset_control::socket::SocketError;
use cresset_gateway::accounts::AccountError;
use cresset_gateway::listener::ListenerError;
use cresset_gateway::oidc::OidcError;
use cresset_hub::lifecycle::enrol::EnrolError;
use cresset_hub::startup::StartError as HubStartError;
use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::supervisor::TaskEnded;
use cresset_hub::text::clean;
use cresset_interop::ParseError;
use cresset_misp::OpenError;
use cresset_policy::case::{Case, CaseError};
use cresset_policy::{EngineError, SourceError};
use cresset_protocol::membership::spoken::SpokenError;
use cresset_provenance::StoreError;
use cresset_provenance::backup::RestoreError;
use cresset_provenance::postgres::PostgresError;
use cresset_provenance::postgres::migrate::MigrateError;
use cresset_token::isolated::ServeError;
use cresset_token::{KeyStoreError, PinError};
use thiserror::Error;

use super::exit_code::ExitCode;
use crate::config::ConfigError;
use crate::startup::StartError;
use crate::storage::StorageError;

/// A command failed.
#[derive(Debug, Error)]
pub(crate) enum CommandError {
    /// The configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The daemon, or the way to it.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The hub's files.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The database.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The back end.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A migration.
    #[error(transparent)]
    Migrate(#[from] MigrateError),
    /// A gateway process cannot read the hub.
    #[error(transparent)]
    Replica(#[from] crate::replica::OpenError),
    /// A backup that is not restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// A leaf without a signed head over it.
    #[error("the object's log entry is not signed yet")]
    Unsigned,
    /// Something that needs the files for itself.
    #[error("the hub is running; stop it before a repair")]
    DaemonRuns,
    /// The daemon could not look through its store.
    #[error("cannot check the store: {0}")]
    Inspection(String),
    /// The token.
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// The process of the token's module.
    #[error(transparent)]
    Signer(#[from] ServeError),
    /// Enrolment.
    #[error(transparent)]
    Enrol(#[from] EnrolError),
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
    /// The control socket.
    #[error(transparent)]
    Socket(#[from] SocketError),
    /// The node does not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A background task of the running node ended.
    #[error(transparent)]
    Task(TaskEnded),
    /// The HTTPS listener does not open.
    #[error(transparent)]
    Listener(#[from] ListenerError),
    /// The identity provider's keys are unavailable.
    #[error("the identity provider in [national.oidc] cannot be used")]
    Oidc(#[from] OidcError),
    /// The console does not open.
    #[error(transparent)]
    Console(#[from] cresset_console::OpenError),
    /// The accounts cannot be read.
    #[error(transparent)]
    Accounts(#[from] AccountError),
    /// The MISP gateway does not open.
    #[error(transparent)]
    Misp(#[from] OpenError),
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
    /// `--json` without a command.
    #[error("a command is missing; see --help")]
    NoCommand,
    /// Root would create files that the service cannot read.
    #[error("`{}` belongs to the user cresset, which could not read files that root writes there", .0.display())]
    Root(PathBuf),
    /// A reload cannot change these settings.
    #[error("a change of data_dir, fence_dir, backend, [keys] or [former_keys] needs a restart")]
    NeedsRestart,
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
    /// `cresset init` has not run.
    #[error("this hub does not know its consortium yet")]
    NotInitialised,
    /// Nothing to compare a backup with.
    #[error("the data directory has no consortium id")]
    ConsortiumUnknown,
    /// Not a consortium id.
    #[error("`{text}` is neither a consortium id nor a file that contains one")]
    ConsortiumId {
        /// What was given.
        text: String,
        /// Why not.
        source: SpokenError,
    },
    /// A recovery file of an enrolment that was never completed.
    #[error("`{}` does not say which hub it belongs to", .0.display())]
    RecoveryFile(PathBuf),
    /// Roster and certificates are gone too.
    #[error("this hub's roster and certificates are missing")]
    WelcomeMissing,
    /// The wrapped ML-DSA keys went with the disk.
    #[error("this hub's ML-DSA keys are not on the token, and neither this disk nor the recovery file has them")]
    SoftwareKeysMissing,
    /// New encryption keys without a copy for the recovery file.
    #[error("new encryption keys need --recovery-out FILE; without that copy they cannot be recovered")]
    RecoveryOutMissing,
    /// The metrics address is taken.
    #[error("cannot serve metrics at {address}")]
    Metrics {
        /// The address.
        address: std::net::SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// No runtime, or no signals.
    #[error("the hub's runtime failed")]
    Runtime(#[source] io::Error),
    /// The daemon's answer does not hold what it should.
    #[error("unexpected response from the hub; is it the same version as this command?")]
    BadAnswer,
    /// A value that JSON cannot carry.
    #[error("cannot encode the request as JSON")]
    Json(#[source] serde_json::Error),
}

impl CommandError {
    pub(crate) fn file(path: &Path, source: io::Error) -> Self {
        Self::File { path: path.to_owned(), source }
    }

    /// For commands that make the running hub write somewhere: systemd lets it write to few places.
    pub(crate) fn with_write_hint(mut self) -> Self {
        if let Self::Client(ClientError::Refused(answer)) = &mut self
            && answer.code == "failure"
            && answer.hint.is_none()
        {
            answer.hint = Some(
                "the hub writes this itself; as a service it can write to /var/backups/cresset, /var/spool/cresset and the \
                 ReadWritePaths of its drop-ins (docs/install.md)"
                    .to_owned(),
            );
        }
        self
    }

    /// The message and its causes on one line, for the log.
    pub(crate) fn with_causes(&self) -> String {
        let causes = std::iter::successors(self.source(), |cause| (*cause).source());
        causes.fold(self.to_string(), |text, cause| format!("{text}: {cause}"))
    }

    /// A file that cannot be published.
    pub(crate) fn input(path: &Path, cause: impl Into<String>, hint: &str) -> Self {
        Self::Input { path: path.to_owned(), cause: cause.into(), hint: Some(hint.to_owned()) }
    }

    /// The exit code.
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Config(_) | Self::ConsortiumId { .. } | Self::RecoveryOutMissing | Self::Contacts { .. } => {
                ExitCode::Usage
            }
            Self::NoCommand => ExitCode::Usage,
            Self::WrongFile { .. } => ExitCode::Integrity,
            Self::Client(error) => client_exit_code(error),
            Self::Enrol(error) => enrol_exit_code(error),
            Self::KeyStore(error)
            | Self::DataDir(DataDirError::KeyStore(error))
            | Self::Start(StartError::Hub(
                HubStartError::KeyStore(error) | HubStartError::DataDir(DataDirError::KeyStore(error)),
            )) => {
                // Whoever starts the hub again by itself would submit the same PIN again.
                if error.forbids_login() { ExitCode::PinRefused } else { ExitCode::Token }
            }
            Self::Source(SourceError::Read { source, .. }) | Self::File { source, .. }
                if source.kind() == io::ErrorKind::NotFound =>
            {
                ExitCode::NotFound
            }
            Self::NoPolicy(_) => ExitCode::NotFound,
            Self::DataDir(DataDirError::Chain(_) | DataDirError::Damaged { .. }) => ExitCode::Integrity,
            Self::Socket(SocketError::Taken(_)) | Self::DaemonRuns | Self::Store(StoreError::Locked { .. }) => {
                ExitCode::Busy
            }
            Self::Storage(StorageError::WriterRuns) | Self::Migrate(MigrateError::Store(StoreError::Locked { .. })) => {
                ExitCode::Busy
            }
            Self::Storage(
                StorageError::NoDatabase
                | StorageError::NoGateway
                | StorageError::Postgres(PostgresError::Settings { .. }),
            ) => ExitCode::Usage,
            Self::Migrate(MigrateError::Differs { .. }) | Self::Storage(StorageError::Differs(_)) => {
                ExitCode::Integrity
            }
            Self::Replica(crate::replica::OpenError::Start(StartError::Hub(
                HubStartError::KeyStore(error) | HubStartError::DataDir(DataDirError::KeyStore(error)),
            ))) if error.forbids_login() => ExitCode::PinRefused,
            Self::Restore(RestoreError::Absent { .. }) => ExitCode::NotFound,
            Self::Restore(RestoreError::Damaged { .. }) => ExitCode::Integrity,
            Self::Store(StoreError::Damaged { .. } | StoreError::Inconsistent { .. }) => ExitCode::Integrity,
            _ => ExitCode::Failure,
        }
    }

    /// What to do next.
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Client(error) => return error.hint(),
            Self::Input { hint, .. } => return hint.clone(),
            Self::Enrol(error) => return error.hint().map(str::to_owned),
            Self::Config(ConfigError::Read { .. }) => "`cresset init` creates the file; use --config for another path",
            Self::Config(ConfigError::Parse { .. }) => "docs/reference/configuration.md explains every key",
            Self::Document(_) => "it reads MISP, STIX 2, CSAF, IntelMQ and IEP 2.0 as JSON",
            Self::Socket(error) => error.hint(),
            Self::KeyStore(KeyStoreError::PinRefused) => {
                "run the command again with the right PIN; this counted as one failed login"
            }
            Self::KeyStore(KeyStoreError::LoginUnanswered) => {
                "check the PIN and the token's count of failed logins before you start the hub again"
            }
            Self::KeyStore(KeyStoreError::Pin(PinError::NoCredential { .. })) => {
                "run this at a terminal to type the PIN, or set CREDENTIALS_DIRECTORY to a directory with the PIN file"
            }
            Self::Root(_) => "run it as that user: `sudo -u cresset cresset ...`",
            Self::WrongFile { .. } => {
                "ask the officers for the right file; `cresset-pki inspect FILE` describes a file"
            }
            Self::KeyStore(_) => "`cresset doctor` checks the token step by step",
            Self::DataDir(DataDirError::OtherConsortium(_)) => "one data directory is one hub; use another data_dir",
            Self::Contacts { .. } => "the guide docs/guides/operator.md has an example",
            Self::Unsigned => "try again in a few seconds; `cresset status` says why signing waits",
            Self::DaemonRuns => "`systemctl stop cresset`, then the same command again",
            Self::NotInitialised => {
                "give `cresset init` or `cresset enrol request` the officers' id with --consortium ID"
            }
            Self::ConsortiumUnknown => "add --consortium ID, with the id that the officers gave you",
            Self::ConsortiumId { .. } => {
                "it has 64 hexadecimal digits, or 16 groups of 6 digits; the officers publish it as `consortium.id`"
            }
            Self::RecoveryFile(_) => "use the file that `cresset enrol request` completed when the request was made",
            Self::WelcomeMissing => "pass the welcome file with --welcome; the officers can create it again",
            Self::SoftwareKeysMissing => {
                "`cresset restore` a backup first, name a newer --supplement, or put a copy of the `software_keys` directory back; \
                 without any, follow docs/guides/lose-a-token.md"
            }
            Self::Metrics { .. } => "set [metrics] listen to a free address",
            Self::Listener(error) => error.hint(),
            Self::Console(_) => "see docs/guides/console.md",
            Self::Oidc(_) => "see docs/guides/accounts.md",
            Self::Misp(OpenError::Taxonomies(_)) => "the hub's user must be able to read it; see [national]",
            _ => return None,
        };
        Some(hint.to_owned())
    }

    /// Prints message, causes and hint to stderr.
    pub(crate) fn print(&self, json: bool) {
        if json {
            return cresset_cli::print_error(true, self, self.hint().as_deref(), self.exit_code() as u8);
        }
        let mut text = String::new();
        lines(&mut text, "error: ", &self.to_string());
        let mut cause = self.source();
        while let Some(error) = cause {
            lines(&mut text, "  because ", &error.to_string());
            cause = error.source();
        }
        if let Some(hint) = self.hint() {
            lines(&mut text, "hint: ", &hint);
        }
        // Nobody is left to tell if stderr is closed.
        let _ = io::stderr().lock().write_all(text.as_bytes());
    }
}

fn lines(text: &mut String, prefix: &str, message: &str) {
    text.push_str(prefix);
    let cleaned: Vec<String> = message.trim_end().lines().map(clean).collect();
    text.push_str(&cleaned.join("\n"));
    text.push('\n');
}

/// The exit code.
fn enrol_exit_code(error: &EnrolError) -> ExitCode {
    match error {
        EnrolError::Argument { .. } | EnrolError::Origin(_) => ExitCode::Usage,
        EnrolError::KeyStore(_) | EnrolError::OtherLogKeys(_) | EnrolError::DataDir(DataDirError::KeyStore(_)) => {
            ExitCode::Token
        }
        EnrolError::OtherDomain { .. }
        | EnrolError::Recovery(_)
        | EnrolError::DataDir(_)
        | EnrolError::Randomness(_) => ExitCode::Failure,
        _ => ExitCode::Integrity,
    }
}

fn client_exit_code(error: &ClientError) -> ExitCode {
    match error {
        ClientError::Unreachable { .. } | ClientError::Silent | ClientError::Http(_) | ClientError::Cut => {
            ExitCode::Unreachable
        }
        ClientError::Request(_) => ExitCode::Usage,
        ClientError::Answer(_) => ExitCode::Failure,
        ClientError::Refused(answer) => exit_code_of(&answer.code),
    }
}

/// The exit code for an error code of the control API.
fn exit_code_of(code: &str) -> ExitCode {
    match code {
        "not-found" => ExitCode::NotFound,
        "busy" | "disk-full" | "standby" => ExitCode::Busy,
        "integrity" => ExitCode::Integrity,
        "token" => ExitCode::Token,
        "unreachable" => ExitCode::Unreachable,
        _ => ExitCode::Failure,
    }
}

/// Why there are no cases to ask.
#[derive(Debug, Error)]
pub(crate) enum CaseFileError {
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
pub(crate) enum CaseFault {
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
