//! Errors of the `cresset` program, with their hints and exit codes.

use std::error::Error as _;
use std::io::{self, Write};
use std::path::PathBuf;

use cresset_api::client::ClientError;
use cresset_api::{CommandError, ExitCode};
use cresset_control::socket::SocketError;
use cresset_gateway::accounts::AccountError;
use cresset_gateway::listener::ListenerError;
use cresset_gateway::oidc::OidcError;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::enrol::EnrolError;
use cresset_hub::lifecycle::enrol::recovery::RecoveryError;
use cresset_hub::lifecycle::new_token::NewTokenError;
use cresset_hub::lifecycle::renewal::desk_client::DeskError;
use cresset_hub::startup::StartError as HubStartError;
use cresset_hub::state::data_dir::DataDirError;
use cresset_hub::state::escrow::EscrowError;
use cresset_hub::supervisor::TaskEnded;
use cresset_hub::text::escape_untrusted;
use cresset_misp::MispOpenError;
use cresset_protocol::membership::invitation::InvitationError;
use cresset_protocol::membership::spoken::SpokenIdError;
use cresset_provenance::StoreError;
use cresset_provenance::backup::RestoreError;
use cresset_provenance::postgres::PostgresError;
use cresset_provenance::postgres::migrate::MigrateError;
use cresset_token::isolated::ServeError;
use cresset_token::{KeyStoreError, PinError};
use thiserror::Error;

use super::trial::TrialError;
use crate::config::ConfigError;
use crate::features::FeatureError;
use crate::startup::StartError;
use crate::storage::StorageError;

pub(crate) type NodeCommandResult = Result<ExitCode, NodeError>;

/// The error of any command, including those that run the hub or access its files directly.
#[derive(Debug, Error)]
pub(crate) enum NodeError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Migrate(#[from] MigrateError),
    /// A gateway process cannot read the hub.
    #[error(transparent)]
    Replica(#[from] crate::replica::ReplicaOpenError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error("the hub is running; stop it before a repair")]
    DaemonRuns,
    /// The export of a stopped hub failed.
    #[error(transparent)]
    Export(ServiceError),
    #[error("cannot check the store: {0}")]
    Inspection(String),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// The separate process that hosts the PKCS#11 module failed.
    #[error(transparent)]
    Signer(#[from] ServeError),
    #[error(transparent)]
    Enrol(#[from] EnrolError),
    #[error(transparent)]
    Escrow(#[from] EscrowError),
    #[error(transparent)]
    NewToken(#[from] NewTokenError),
    #[error("`{}` is the recovery file of {found}, which is not this hub", path.display())]
    ForeignRecoveryFile { path: PathBuf, found: String },
    #[error("none of the recovery files opens the supplement `{}`", .0.display())]
    ForeignSupplement(PathBuf),
    #[error(transparent)]
    Socket(#[from] SocketError),
    #[error(transparent)]
    Start(#[from] StartError),
    /// A background task of the running node ended.
    #[error(transparent)]
    Task(TaskEnded),
    #[error(transparent)]
    Listener(#[from] ListenerError),
    #[error("the identity provider in [national.oidc] cannot be used")]
    Oidc(#[from] OidcError),
    #[error(transparent)]
    Console(#[from] cresset_console::OpenError),
    #[error(transparent)]
    Accounts(#[from] AccountError),
    #[error(transparent)]
    Misp(#[from] MispOpenError),
    #[error(transparent)]
    Languages(#[from] cresset_messages::CatalogueError),
    #[error("cannot get the welcome bundle from `{address}`")]
    Welcome { address: String, source: DeskError },
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error("the invitation is to another consortium than that of --consortium, so it may be forged")]
    ForeignInvitation,
    #[error("this hub has answered the invitation already, and another request would have another code")]
    InvitationAnswered,
    #[error("this consortium has no issuing service")]
    NoIssuingService,
    #[error("cannot join through `{address}`")]
    Join { address: String, source: DeskError },
    #[error("no officer has confirmed your code, so the roster and certificate were not installed")]
    CodeNotConfirmed,
    #[error("cannot replace the recovery key: {0}")]
    RecoveryKeyKept(&'static str),
    #[error("no roster lists this hub yet")]
    NotEnrolled,
    #[error(transparent)]
    UnreadableRecoveryFile(RecoveryError),
    #[error("the two PINs differ; the token was not changed")]
    PinsDiffer,
    /// `--json` without a command.
    #[error("a command is missing; see --help")]
    NoCommand,
    #[error("`{}` belongs to the user cresset, which could not read files that root writes there", .0.display())]
    Root(PathBuf),
    #[error("a change of data_dir, fence_dir, backend, [tls], [keys] or [former_keys] needs a restart")]
    NeedsRestart,
    /// `cresset hub init` has not run.
    #[error("this hub does not know its consortium yet")]
    NotInitialised,
    #[error("the data directory has no consortium id")]
    ConsortiumUnknown,
    #[error("`{text}` is neither a consortium id nor a file that contains one")]
    ConsortiumId { text: String, source: SpokenIdError },
    /// The recovery file is from an enrolment that was never completed.
    #[error("`{}` does not say which hub it belongs to", .0.display())]
    RecoveryFile(PathBuf),
    #[error("this hub's roster and certificates are missing")]
    WelcomeMissing,
    #[error("this hub's ML-DSA keys are not on the token, and neither this disk nor the recovery file has them")]
    SoftwareKeysMissing,
    #[error("cannot serve metrics at {address}")]
    Metrics { address: std::net::SocketAddr, source: io::Error },
    #[error(transparent)]
    Trial(#[from] TrialError),
    #[error("the hub's runtime failed")]
    Runtime(#[source] io::Error),
}

impl From<ClientError> for NodeError {
    fn from(error: ClientError) -> Self {
        Self::Command(error.into())
    }
}

impl From<FeatureError> for NodeError {
    fn from(error: FeatureError) -> Self {
        match error {
            FeatureError::Misp(error) => Self::Misp(error),
            FeatureError::Languages(error) => Self::Languages(error),
            FeatureError::Store(error) => Self::Store(error),
        }
    }
}

impl NodeError {
    pub(crate) fn format_with_causes(&self) -> String {
        self.causes().fold(self.to_string(), |text, cause| format!("{text}: {cause}"))
    }

    fn causes(&self) -> impl Iterator<Item = String> {
        std::iter::successors(self.source(), |cause| (*cause).source()).map(|cause| cause.to_string())
    }

    /// Maps the error to the exit code that tells scripts and systemd what kind of failure it was, so that they can
    /// tell a busy hub from damaged data without parsing messages. The same cause can arrive wrapped by different
    /// layers, which is why some patterns are nested.
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Command(error) | Self::Trial(TrialError::Command(error)) => error.exit_code(),
            Self::Enrol(error) => enrol_exit_code(error),

            // The arguments or the configuration are wrong.
            Self::Config(_) | Self::ConsortiumId { .. } | Self::NoCommand => ExitCode::Usage,
            Self::Invitation(_) | Self::NoIssuingService | Self::CodeNotConfirmed => ExitCode::Usage,
            Self::InvitationAnswered => ExitCode::Usage,
            Self::ForeignInvitation => ExitCode::Integrity,
            Self::RecoveryKeyKept(_) | Self::Welcome { source: DeskError::Address, .. } => ExitCode::Usage,
            Self::Storage(
                StorageError::NoDatabase
                | StorageError::NoGateway
                | StorageError::Postgres(PostgresError::Settings { .. }),
            ) => ExitCode::Usage,

            // The device that holds the keys (token) failed, or refused the PIN.
            Self::PinsDiffer => ExitCode::Token,
            Self::NewToken(NewTokenError::OtherToken | NewTokenError::SameToken | NewTokenError::NotEmpty) => {
                ExitCode::Token
            }
            Self::KeyStore(error)
            | Self::NewToken(NewTokenError::KeyStore(error) | NewTokenError::DataDir(DataDirError::KeyStore(error)))
            | Self::DataDir(DataDirError::KeyStore(error))
            | Self::Start(StartError::Hub(
                HubStartError::KeyStore(error) | HubStartError::DataDir(DataDirError::KeyStore(error)),
            )) => {
                // A distinct code stops systemd from restarting the hub. Each restart would submit the same PIN,
                // until the device locks itself.
                if error.forbids_login() { ExitCode::PinRefused } else { ExitCode::Token }
            }

            // The same holds for an additional, read-only process.
            Self::Replica(crate::replica::ReplicaOpenError::Start(StartError::Hub(
                HubStartError::KeyStore(error) | HubStartError::DataDir(DataDirError::KeyStore(error)),
            ))) if error.forbids_login() => ExitCode::PinRefused,

            // Another process is using the hub.
            Self::Socket(SocketError::Taken(_))
            | Self::DaemonRuns
            | Self::Storage(StorageError::WriterRuns)
            | Self::Store(StoreError::Locked { .. })
            | Self::Migrate(MigrateError::Store(StoreError::Locked { .. })) => ExitCode::Busy,

            // Stored data is damaged, or differs from its copy.
            Self::DataDir(DataDirError::Chain(_) | DataDirError::Damaged { .. }) => ExitCode::Integrity,
            Self::Migrate(MigrateError::Differs { .. }) | Self::Storage(StorageError::Differs(_)) => {
                ExitCode::Integrity
            }
            Self::Restore(RestoreError::Damaged { .. }) => ExitCode::Integrity,
            Self::Store(StoreError::Damaged { .. } | StoreError::Inconsistent { .. }) => ExitCode::Integrity,

            // A recovery file or an escrow does not fit the data.
            Self::ForeignRecoveryFile { .. }
            | Self::ForeignSupplement(_)
            | Self::Escrow(EscrowError::OtherRecoveryKey { .. } | EscrowError::Damaged | EscrowError::Incomplete)
            | Self::NewToken(NewTokenError::Escrow(EscrowError::Incomplete)) => ExitCode::Integrity,

            Self::Restore(RestoreError::Absent { .. }) => ExitCode::NotFound,
            _ => ExitCode::Failure,
        }
    }

    /// Returns the advice that is printed below the error message: the command to run, the setting to change or the
    /// guide to read. Returns `None` if there is none. Wrapped errors that have advice of their own are asked for
    /// it.
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Command(error) | Self::Trial(TrialError::Command(error)) => return error.hint(),
            Self::Trial(error) => error.hint()?,
            Self::Enrol(error) => return error.hint().map(str::to_owned),
            Self::Config(ConfigError::Read { .. }) => {
                "`cresset hub init` creates the file; use --config for another path"
            }
            Self::Config(ConfigError::Parse { .. }) => "docs/reference/configuration.md explains every key",
            Self::Socket(error) => error.hint(),

            // The device that holds the keys (token). It locks after too many failed logins, so the hints mention them.
            Self::KeyStore(KeyStoreError::PinRefused) => {
                "run the command again with the right PIN; this counted as one failed login"
            }
            Self::KeyStore(KeyStoreError::LoginUnanswered) => {
                "check the PIN and the token's count of failed logins before you start the hub again"
            }
            Self::KeyStore(KeyStoreError::Pin(PinError::NoCredential { .. })) => {
                "run this at a terminal to type the PIN, or set CREDENTIALS_DIRECTORY to a directory with the PIN file"
            }
            Self::KeyStore(KeyStoreError::NoToken { .. }) => {
                "correct [keys] token; for a new hub, `cresset hub enrol request` initialises an empty token at a terminal or with --so-pin-file"
            }
            Self::KeyStore(error) if error.is_transient() => {
                "the device is locked, starting or out of sessions; run the command again when it is ready"
            }
            Self::KeyStore(_) => "`cresset doctor` checks the token step by step",

            // Setting up and joining the consortium.
            Self::Welcome { source: DeskError::Rejected { .. }, .. } => {
                "try again when the officers have signed the roster and a running hub or the issuing CA has it"
            }
            Self::Welcome { .. } => "check the address and [network] proxy, or ask the issuing CA for a file",
            Self::Join { source: DeskError::Rejected { status: 403, .. }, .. } => return None,
            Self::Join { .. } => "check [network] proxy and the firewall, and repeat the command; or add --out FILE",
            Self::NoIssuingService => "repeat the command with --consortium ID and --out FILE, and send that file",
            Self::InvitationAnswered => {
                "omit --endpoint, --jurisdiction and --replace-recovery-key to go on with that request; to change it, ask for a \
                 new invitation"
            }
            Self::ForeignInvitation => "call an officer, at a number that you knew before",
            Self::CodeNotConfirmed => {
                "call an officer and repeat the command; if none knows your code, the invitation is forged: start again with an empty \
                 data directory and token"
            }
            Self::NotEnrolled => "run `cresset hub enrol finish` first",
            Self::Root(_) => "run it as that user: `sudo -u cresset cresset ...`",
            Self::DataDir(DataDirError::OtherConsortium(_)) => {
                "each hub needs its own data directory; use another data_dir"
            }
            Self::NotInitialised => {
                "give `cresset hub init` or `cresset hub enrol request` the officers' id with --consortium ID"
            }
            Self::ConsortiumUnknown => "add --consortium ID, with the id that the officers gave you",
            Self::ConsortiumId { .. } => {
                "it has 64 hexadecimal digits, or 16 groups of 6 digits; the officers publish it as `consortium.id`"
            }

            // Repair and recovery.
            Self::Export(error) => error.hint.as_deref()?,
            Self::Escrow(error) => error.hint()?,
            Self::NewToken(error) => error.hint()?,
            Self::Start(StartError::Hub(HubStartError::DataDir(DataDirError::KeyStore(
                KeyStoreError::NotFound { .. } | KeyStoreError::NotAuthentic { .. },
            )))) => NewTokenError::OtherToken.hint()?,
            Self::ForeignRecoveryFile { .. } => "nothing was changed; name this hub's own file",
            Self::ForeignSupplement(_) => {
                "repeat --recovery-key with the file that was in force when the supplement was written"
            }
            Self::DaemonRuns => "`systemctl stop cresset`, then the same command again",
            Self::RecoveryFile(_) => {
                "use the file that `cresset hub enrol request` completed when the request was made"
            }
            Self::WelcomeMissing => "pass the welcome file with --welcome; the officers can create it again",
            Self::SoftwareKeysMissing => {
                "`cresset hub restore` a backup first, name a newer --supplement, or put a copy of the `software_keys` directory back; \
                 without any, follow docs/guides/lose-a-token.md"
            }

            // Starting the listeners.
            Self::Metrics { .. } => "set [metrics] listen to a free address",
            Self::Listener(error) => error.hint(),
            Self::Console(_) => "see docs/guides/console.md",
            Self::Languages(_) => "correct or remove it; see docs/guides/languages.md",
            Self::Oidc(_) => "see docs/guides/accounts.md",
            Self::Misp(MispOpenError::Taxonomies(_)) => "the hub's user must be able to read it; see [national]",
            _ => return None,
        };
        Some(hint.to_owned())
    }

    pub(crate) fn print(&self, json: bool) {
        if json {
            return cresset_cli::print_error(true, self, self.hint().as_deref(), self.exit_code() as u8);
        }
        let mut text = escape_and_prefix_message("error: ", &self.to_string());
        text.extend(self.causes().map(|cause| escape_and_prefix_message("  because ", &cause)));
        text.extend(self.hint().map(|hint| escape_and_prefix_message("hint: ", &hint)));
        // If stderr is closed, there is nowhere to report that.
        let _ = io::stderr().lock().write_all(text.as_bytes());
    }
}

fn escape_and_prefix_message(prefix: &str, message: &str) -> String {
    let cleaned: Vec<String> = message.trim_end().lines().map(escape_untrusted).collect();
    format!("{prefix}{}\n", cleaned.join("\n"))
}

fn enrol_exit_code(error: &EnrolError) -> ExitCode {
    match error {
        EnrolError::Argument { .. } | EnrolError::Origin(_) => ExitCode::Usage,
        EnrolError::KeyStore(_) | EnrolError::OtherLogKeys(_) | EnrolError::DataDir(DataDirError::KeyStore(_)) => {
            ExitCode::Token
        }
        EnrolError::DataDir(DataDirError::Chain(_)) => ExitCode::Integrity,
        EnrolError::OtherDomain { .. }
        | EnrolError::Recovery(_)
        | EnrolError::DataDir(_)
        | EnrolError::Randomness(_) => ExitCode::Failure,
        _ => ExitCode::Integrity,
    }
}
