//! PostgreSQL errors.

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use thiserror::Error;

/// An error of the PostgreSQL back end. A [`Store`](crate::Store) returns it as
/// [`StoreError::Postgres`](crate::StoreError::Postgres).
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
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
