//! Faults of the choice of back end.

use std::path::PathBuf;

use cresset_hub::state::data_dir::DataDirError;
use cresset_provenance::postgres::PostgresError;
use thiserror::Error;

/// Why a back end cannot be used.
#[derive(Debug, Error)]
pub(crate) enum StorageError {
    #[error(
        "the configuration names no PostgreSQL database\nhint: add [storage.database]; see docs/guides/high-availability.md"
    )]
    NoDatabase,
    #[error("a gateway process needs [storage] backend = \"postgres\" and [national] listen")]
    NoGateway,
    #[error(
        "this hub has moved to PostgreSQL\nhint: set [storage] backend = \"postgres\", or bring it back with `cresset migrate --to \
         embedded`. Only if that database is gone for good, delete `{}`",
        .0.display()
    )]
    Migrated(PathBuf),
    #[error("the data directory holds an embedded store\nhint: move it with `cresset migrate --to postgres`")]
    NotMigrated,
    #[error(
        "PostgreSQL holds no hub\nhint: check [storage.database]; enrol or migrate a hub, or use `cresset recover` if the database \
         was lost"
    )]
    NoHub,
    #[error(
        "the database and the data directory belong to different hubs\nhint: give each hub its own schema and data_dir"
    )]
    OtherHub,
    #[error(
        "neither the data directory nor PostgreSQL has the hub's files: it is not enrolled, or has already been migrated\nhint: check \
         data_dir and [storage.database]; finish an interrupted migration on the machine where it began"
    )]
    NoFiles,
    #[error(
        "PostgreSQL holds a hub, which is not overwritten\nhint: move it away first with ALTER SCHEMA ... RENAME TO ..., and keep it until \
         the hub runs again"
    )]
    Occupied,
    #[error("`{}` differs from its copy\nhint: nothing was deleted; compare the two, and remove the outdated one", .0.display())]
    Differs(PathBuf),
    #[error("another process is this hub's writer\nhint: stop the standbys, then the writer, and repeat the command")]
    WriterRuns,
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    #[error(transparent)]
    Files(#[from] DataDirError),
}

impl StorageError {
    /// Whether a failover or a repair of the database can end it.
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Postgres(
                PostgresError::Unavailable { .. } | PostgresError::Misconfigured { .. } | PostgresError::Lost { .. }
            ) | Self::Files(DataDirError::Postgres(
                PostgresError::Unavailable { .. } | PostgresError::Misconfigured { .. } | PostgresError::Lost { .. }
            ))
        )
    }
}
