//! What can go wrong with PostgreSQL.

use thiserror::Error;

use crate::error::StoreError;

/// Faults of the PostgreSQL back end. Through a [`Store`](crate::Store) they arrive as [`StoreError::Database`].
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum PostgresError {
    /// A setting is invalid.
    #[error("invalid PostgreSQL setting `{setting}`: {reason}")]
    Settings {
        /// Its name.
        setting: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// The server rejects the user, the password or the database name.
    #[error("PostgreSQL rejected the login: {detail}\nhint: check user, password file, database name and pg_hba.conf")]
    Login {
        /// The server and its message.
        detail: String,
    },
    /// No suitable server answers.
    #[error("PostgreSQL is unavailable: {detail}\nhint: check the servers; during a failover this passes by itself")]
    Unavailable {
        /// What happened at each server.
        detail: String,
    },
    /// A server answers, but cannot be used until somebody changes it or the settings.
    #[error("PostgreSQL cannot be used as configured: {detail}\nhint: {remedy}")]
    Misconfigured {
        /// What happened at each server.
        detail: String,
        /// What to change.
        remedy: &'static str,
    },
    /// The server could lose what it has acknowledged.
    #[error("PostgreSQL at {host} is not safe for a log: {reason}\nhint: {remedy}")]
    Unsafe {
        /// The primary.
        host: String,
        /// The setting at fault.
        reason: String,
        /// What to change.
        remedy: &'static str,
    },
    /// The server rejected a statement; it had no effect.
    #[error("PostgreSQL rejected a statement: {detail}\nhint: the server's log has the details")]
    Statement {
        /// The server's message.
        detail: String,
    },
    /// The lease is lost. The last write may or may not have happened.
    #[error("this process is no longer the writer: {reason}\nhint: try again shortly; nothing acknowledged is lost")]
    Lost {
        /// Why.
        reason: String,
    },
    /// A write through a [`Replica`](super::Replica).
    #[error("this process only reads the store\nhint: send the request to the writer")]
    ReadOnly,
    /// The database holds no store.
    #[error("PostgreSQL holds no hub in schema `{schema}`\nhint: start the writer first, or run `cresset migrate`")]
    Empty {
        /// The schema.
        schema: String,
    },
    /// The tables were made by a newer version.
    #[error("the tables have layout {found}, which this program does not know\nhint: install the newer `cresset`")]
    NewerLayout {
        /// In the database.
        found: i32,
    },
    /// The store had data keys, and the database for them has none.
    #[error(
        "the data keys of this store are not in the configured database\nhint: check the key database setting; if the keys are lost for good, run DELETE FROM {schema}.rows_state WHERE key = 'has-data-keys'"
    )]
    KeysMissing {
        /// Schema of the store.
        schema: String,
    },
    /// Something that works on RocksDB's files.
    #[error(
        "{what} needs the embedded store\nhint: with PostgreSQL, rely on its checksums and standbys, or restore a backup"
    )]
    EmbeddedOnly {
        /// What was asked for.
        what: &'static str,
    },
    /// A table was rewritten, and erased rows stayed in it.
    #[error(
        "an older transaction or a lagging standby keeps erased rows in `{table}`\nhint: let it finish, or end it; `backend_xmin` in pg_stat_activity and pg_stat_replication shows it"
    )]
    ErasedRowsKept {
        /// The first such table.
        table: String,
    },
    /// A file or its name exceeds the limit.
    #[error("`{name}` is too large for the database\nhint: a name may have 512 bytes and a file 64 MiB")]
    FileTooLarge {
        /// Its name.
        name: String,
    },
}

impl From<PostgresError> for StoreError {
    fn from(error: PostgresError) -> Self {
        Self::Database { detail: error.to_string() }
    }
}
