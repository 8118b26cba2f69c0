//! Errors in selecting the storage back end.

use std::path::PathBuf;

use cresset_hub::state::data_dir::DataDirError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::postgres::PostgresError;
use thiserror::Error;

#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub(crate) enum StorageError {
    NoDatabase,
    #[error("a gateway process needs [storage] backend = \"postgres\" and [national] listen")]
    NoGateway,
    Migrated(PathBuf),
    NotMigrated,
    NoHub,
    OtherHub,
    NoFiles,
    Occupied,
    Differs(PathBuf),
    WriterRuns,
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    #[error(transparent)]
    Files(#[from] DataDirError),
}

impl Diagnostic for StorageError {
    /// Describes the error for an operator, with a hint on what to do. A hub keeps its data either in an embedded
    /// database in its data directory or in PostgreSQL, and `cresset hub migrate` moves it between the two. Most of
    /// these errors stop the hub from using, or overwriting, the wrong one.
    fn problem(&self) -> Problem {
        match self {
            // The configuration does not fit where the hub's data is.
            Self::NoDatabase => Problem::hinted(
                "the configuration names no PostgreSQL database",
                "add [storage.database]; see docs/guides/high-availability.md",
            ),
            Self::Migrated(path) => Problem::hinted(
                "this hub has moved to PostgreSQL",
                format!(
                    "set [storage] backend = \"postgres\", or bring it back with `cresset hub migrate --to embedded`. \
                 Only if that database is gone for good, delete `{}`",
                    path.display()
                ),
            ),
            Self::NotMigrated => Problem::hinted(
                "the data directory holds an embedded store",
                "move it with `cresset hub migrate --to postgres`",
            ),
            Self::NoHub => Problem::hinted(
                "PostgreSQL holds no hub",
                "check [storage.database]; enrol or migrate a hub, or use `cresset hub recover` if the database \
                 was lost",
            ),
            Self::OtherHub => Problem::hinted(
                "the database and the data directory belong to different hubs",
                "give each hub its own schema and data_dir",
            ),

            // A migration, a restore or another command cannot go on.
            Self::NoFiles => Problem::hinted(
                "neither the data directory nor PostgreSQL has the hub's files: it is not enrolled, or has \
                 already been migrated",
                "check data_dir and [storage.database]; finish an interrupted migration on the machine where \
                 it began",
            ),
            Self::Occupied => Problem::hinted(
                "PostgreSQL holds a hub, which is not overwritten",
                "move it away first with ALTER SCHEMA ... RENAME TO ..., and keep it until the hub runs again",
            ),
            Self::Differs(path) => Problem::hinted(
                format!("`{}` differs from its copy", path.display()),
                "nothing was deleted; compare the two, and remove the outdated one",
            ),
            Self::WriterRuns => Problem::hinted(
                "another process is this hub's writer",
                "stop the standbys, then the writer, and repeat the command",
            ),

            // Database errors bring their own hints. The rest have only their message.
            Self::Postgres(error) | Self::Files(DataDirError::Postgres(error)) => error.problem(),
            Self::NoGateway | Self::Files(..) => Problem::new(self),
        }
    }
}

impl StorageError {
    /// Whether a failover or a database repair may resolve the error.
    pub(crate) const fn is_transient(&self) -> bool {
        let (Self::Postgres(error) | Self::Files(DataDirError::Postgres(error))) = self else { return false };
        matches!(
            error,
            PostgresError::Unavailable { .. } | PostgresError::Misconfigured { .. } | PostgresError::Lost { .. }
        )
    }
}
