//! Errors of the store and of its PostgreSQL back end.

use std::path::PathBuf;

use std::io::ErrorKind;

use cresset_crypto::RandomnessError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use thiserror::Error;

const REFUSED: &str = "database error";
const DISK_HINT: &str = "check the disk; the node resumes once it can write again, and nothing acknowledged is lost";

#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum StoreError {
    /// Another process has the database open.
    Locked {
        /// The database directory.
        path: PathBuf,
    },
    /// No space left.
    DiskFull {
        /// Directory on that file system.
        path: PathBuf,
    },
    /// RocksDB found a checksum mismatch or a damaged file.
    Damaged {
        /// RocksDB's error message.
        detail: String,
    },
    /// Written by a newer version.
    NewerSchema {
        /// The database's schema version.
        found: u32,
        /// The newest schema version that this program supports.
        known: u32,
    },
    /// No database where one was expected.
    Absent {
        /// The expected directory.
        path: PathBuf,
    },
    /// Any other input or output error.
    #[error("reading or writing `{path}` failed")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operating system's reason.
        #[source]
        source: std::io::Error,
    },
    /// Any other RocksDB error.
    Database {
        /// RocksDB's error message.
        detail: String,
    },
    /// A PostgreSQL error.
    Postgres(PostgresError),
    /// The store was migrated away, copied only in part, or waits for its writer's upgrade.
    Unusable(Problem),
    /// A stored row that does not decode, or contradicts another.
    Inconsistent {
        /// The kind of row.
        what: &'static str,
    },
    /// The leaves were lost to disk damage, and the node is fetching them again.
    #[error("leaves {first} to {end} were damaged on disk and are being fetched again from peers")]
    Gap {
        /// The first requested index.
        first: LeafIndex,
        /// The end of the requested range, exclusive.
        end: LeafIndex,
    },
    /// The leaves received for a gap differ from the lost ones.
    #[error("the leaves received from index {first} on do not match the signed tree")]
    Refilled {
        /// First index of the gap.
        first: LeafIndex,
    },
    /// No log of this id.
    #[error("unknown log `{log}`")]
    UnknownLog { log: LogId },
    /// The new leaves do not directly follow the stored ones.
    #[error("cannot append leaves at index {offered}: the log has {size} leaves")]
    NotContiguous {
        /// Index of the first new leaf.
        offered: LeafIndex,
        /// Leaves stored.
        size: TreeSize,
    },
    #[error("the log has ended with a CLOSE leaf and cannot be extended")]
    Closed,
    /// The received leaves do not match the root hash of their head.
    #[error("the leaves do not match the root hash of their head at size {size}")]
    RootMismatch {
        /// Size of that head.
        size: TreeSize,
    },
    /// A leaf index beyond the stored ones.
    #[error("leaf index {index} is out of range: the log has {size} leaves")]
    OutOfRange {
        /// The requested index.
        index: LeafIndex,
        /// The number of stored leaves.
        size: TreeSize,
    },
    /// The object's record exists, but its payload was lost to disk damage.
    PayloadLost,
    /// The data was destroyed after a WITHDRAW or ERASE, and is not accepted again.
    #[error("the requested data was erased")]
    Erased,
    /// The data directory belongs to another consortium, hub or log.
    #[error("the directory already holds another {what}")]
    Foreign {
        /// What differs.
        what: &'static str,
    },
    /// The audit bundle would exceed the verifier's file limit.
    BundleTooLarge,
    /// The anti-rollback fence does not have the expected value, so another writer has changed it.
    FenceConflict {
        /// The fence file.
        path: PathBuf,
    },
    /// The data-key file or the key that wraps it is wrong.
    DataKeys {
        /// Directory of the data keys.
        path: PathBuf,
    },
    /// A key store operation failed.
    #[error("key store error")]
    KeyStore(#[from] cresset_token::error::KeyStoreError),
}

impl Diagnostic for StoreError {
    /// Describes the error for an operator, with a hint where there is something to do about it.
    fn problem(&self) -> Problem {
        match self {
            Self::Locked { path } => Problem::hinted(
                format!("the database `{}` is in use by another process", path.display()),
                "is `cresset run` active already? one node per data directory",
            ),
            Self::DiskFull { path } => Problem::hinted(
                format!("no space left on the file system of `{}`", path.display()),
                "free some space: a running node then resumes, and nothing acknowledged is lost",
            ),
            Self::Damaged { detail } => Problem::hinted(
                format!("the database is damaged: {detail}"),
                "stop the node and run `cresset log fsck --repair`; lost data is fetched from peers",
            ),
            Self::NewerSchema { found, known } => Problem::hinted(
                format!("the database has schema version {found}, this program knows up to {known}"),
                "install the newer `cresset` again, or restore an older backup; a database cannot be downgraded",
            ),
            Self::Absent { path } => Problem::hinted(
                format!("there is no database at `{}`", path.display()),
                "create one with `cresset hub init`",
            ),

            Self::Database { detail } => Problem::hinted(detail, DISK_HINT).context(REFUSED),
            Self::Postgres(error) => error.problem().context(REFUSED),
            Self::Unusable(problem) => problem.clone().context(REFUSED),
            Self::Inconsistent { what } => Problem::hinted(
                format!("a stored row is inconsistent: {what}"),
                "`cresset log fsck` names the range; with --repair it is fetched again from peers",
            ),
            Self::PayloadLost => Problem::hinted(
                "the content of this object was lost to a damaged disk",
                "it is fetched automatically from a hub that has its envelope; `cresset log fsck` lists what needs a backup",
            ),
            Self::BundleTooLarge => Problem::hinted(
                "the audit bundle would have too many files to verify",
                "export shorter periods with --since and --until",
            ),

            // The fence file records what was last signed, so that a restored or second node cannot contradict it.
            Self::FenceConflict { path } => Problem::hinted(
                format!("the anti-rollback fence `{}` was changed by another log writer", path.display()),
                "make sure that no second node writes this log",
            ),
            Self::DataKeys { path } => Problem::hinted(
                format!("a data key in `{}` is missing or cannot be unwrapped", path.display()),
                "restore a backup that holds the data keys, or stop the node and run `cresset log fsck \
                 --repair`",
            ),

            // These have no hint. Their message is their `#[error]` attribute, followed by its causes.
            Self::Io { .. }
            | Self::Gap { .. }
            | Self::Refilled { .. }
            | Self::UnknownLog { .. }
            | Self::NotContiguous { .. }
            | Self::Closed
            | Self::RootMismatch { .. }
            | Self::OutOfRange { .. }
            | Self::Erased
            | Self::Foreign { .. }
            | Self::KeyStore(..) => Problem::new(self.with_causes()),
        }
    }
}

impl StoreError {
    /// Formats the error with its causes. Without them, an I/O error shows only the file name.
    pub fn with_causes(&self) -> String {
        let causes = std::iter::successors(std::error::Error::source(self), |cause| cause.source());
        causes.fold(self.to_string(), |text, cause| format!("{text}: {cause}"))
    }

    /// Whether an error from [`Objects::payload`](crate::objects::Objects::payload) affects only that object, which was erased or
    /// damaged or has lost its data key. Lists and searches can skip the object and continue.
    pub fn is_of_one_payload(&self) -> bool {
        match self {
            Self::Erased | Self::PayloadLost | Self::DataKeys { .. } => true,
            Self::Io { source, .. } => source.kind() == ErrorKind::NotFound,
            _ => false,
        }
    }

    /// For `or_else`, where an object or document that [cannot be read](Self::is_of_one_payload) counts as absent.
    pub fn none_if_unreadable<T>(self) -> Result<Option<T>> {
        if self.is_of_one_payload() { Ok(None) } else { Err(self) }
    }

    /// For `or_else`, where a log that is not mirrored here counts as empty.
    pub fn empty_if_unknown_log<T: Default>(self) -> Result<T> {
        if matches!(self, Self::UnknownLog { .. }) { Ok(T::default()) } else { Err(self) }
    }

    /// Recovers the store error from a [`std::io`] error returned by one of the store's readers or writers.
    pub fn of_stream(error: std::io::Error) -> Self {
        error.downcast().unwrap_or_else(|source| Self::Io { path: "a stream".into(), source })
    }

    pub(crate) fn from_io(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::DiskFull { path },
            _ => Self::Io { path, source },
        }
    }
}

/// Turns an error that affects only one payload, such as its erasure, into `None`.
pub(crate) fn none_if_payload_unreadable<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(StoreError::none_if_unreadable)
}

/// Result of a store operation.
pub type Result<T, E = StoreError> = std::result::Result<T, E>;

impl From<PostgresError> for StoreError {
    fn from(error: PostgresError) -> Self {
        Self::Postgres(error)
    }
}

impl From<RandomnessError> for StoreError {
    fn from(_: RandomnessError) -> Self {
        Self::Inconsistent { what: "random source" }
    }
}

/// An error of the PostgreSQL back end. A [`Store`](crate::Store) returns it as
/// [`StoreError::Postgres`].
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", self.problem())]
pub enum PostgresError {
    #[error("invalid PostgreSQL setting `{setting}`: {reason}")]
    Settings {
        /// The name of the setting.
        setting: &'static str,
        /// Why the value is invalid.
        reason: String,
    },
    /// The server rejects the user, the password or the database name.
    Login {
        /// The server and its message.
        detail: String,
    },
    /// No suitable server answers.
    Unavailable {
        /// What happened at each server.
        detail: String,
    },
    /// A server answers, but cannot be used until somebody changes it or the settings.
    Misconfigured {
        /// What happened at each server.
        detail: String,
        /// What to change.
        remedy: &'static str,
    },
    /// The server could lose what it has acknowledged.
    Unsafe {
        /// The primary.
        host: String,
        /// The unsafe setting.
        reason: String,
        /// What to change.
        remedy: &'static str,
    },
    /// The server rejected a statement; it had no effect.
    Statement {
        /// The server's message.
        detail: String,
    },
    /// The writer lease was lost. The last write may or may not have been committed.
    Lost {
        /// Why the lease was lost.
        reason: String,
    },
    /// A write was attempted on a read-only [`Replica`](crate::postgres::Replica).
    ReadOnly,
    /// The database holds no store.
    Empty { schema: String },
    /// The tables were made by a newer version.
    NewerLayout {
        /// The layout version in the database.
        found: i32,
    },
    /// The store has used data keys, but the configured key database is empty.
    KeysMissing {
        /// Schema of the store.
        schema: String,
    },
    /// The operation is only available with RocksDB.
    EmbeddedOnly {
        /// The requested operation.
        what: &'static str,
    },
    /// A table was rewritten, and erased rows stayed in it.
    ErasedRowsKept {
        /// The first such table.
        table: String,
    },
    /// A file or its name exceeds the limit.
    FileTooLarge {
        /// The file name.
        name: String,
    },
}

impl Diagnostic for PostgresError {
    /// Describes the error for an operator, with a hint on what to do about it.
    fn problem(&self) -> Problem {
        match self {
            Self::Login { detail } => Problem::hinted(
                format!("PostgreSQL rejected the login: {detail}"),
                "check user, password file, database name and pg_hba.conf",
            ),
            Self::Unavailable { detail } => Problem::hinted(
                format!("PostgreSQL is unavailable: {detail}"),
                "check the servers; during a failover this is temporary",
            ),

            // For these two, the check that failed supplies its own remedy.
            Self::Misconfigured { detail, remedy } => {
                Problem::hinted(format!("PostgreSQL cannot be used as configured: {detail}"), remedy)
            }
            Self::Unsafe { host, reason, remedy } => {
                Problem::hinted(format!("PostgreSQL at {host} is not safe for a log: {reason}"), remedy)
            }
            Self::Statement { detail } => Problem::hinted(
                format!("PostgreSQL rejected a statement: {detail}"),
                "the server's log has the details",
            ),

            // Several processes can share the database, but only one at a time, the writer, may change it.
            Self::Lost { reason } => Problem::hinted(
                format!("this process is no longer the writer: {reason}"),
                "try again shortly; nothing acknowledged is lost",
            ),
            Self::ReadOnly => Problem::hinted("this process only reads the store", "send the request to the writer"),
            Self::Empty { schema } => Problem::hinted(
                format!("PostgreSQL holds no hub in schema `{schema}`"),
                "start the writer first, or run `cresset hub migrate`",
            ),
            Self::NewerLayout { found } => Problem::hinted(
                format!("the PostgreSQL tables have layout version {found}, which this program does not support"),
                "install the newer `cresset`",
            ),

            // The keys that encrypt stored objects can be in a separate database. A marker row records that they
            // exist.
            Self::KeysMissing { schema } => Problem::hinted(
                "the data keys of this store are not in the configured database",
                format!(
                    "check the key database setting; if the keys are lost for good, run DELETE FROM \
                 {schema}.rows_state WHERE key = 'has-data-keys'"
                ),
            ),
            Self::EmbeddedOnly { what } => Problem::hinted(
                format!("{what} needs the embedded store"),
                "with PostgreSQL, rely on its checksums and standbys, or restore a backup",
            ),

            // PostgreSQL cannot remove deleted rows while some snapshot may still read them.
            Self::ErasedRowsKept { table } => Problem::hinted(
                format!("an older transaction or a lagging standby keeps erased rows in `{table}`"),
                "let it finish, or end it; `backend_xmin` in pg_stat_activity and pg_stat_replication shows \
                 it",
            ),
            Self::FileTooLarge { name } => Problem::hinted(
                format!("`{name}` is too large for the database"),
                "a name may have 512 bytes and a file 64 MiB",
            ),

            // This one has its whole message in its `#[error]` attribute.
            Self::Settings { .. } => Problem::new(self),
        }
    }
}
