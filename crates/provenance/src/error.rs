//! What can go wrong with the store.

mod postgres;

use std::path::PathBuf;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use thiserror::Error;

pub use self::postgres::PostgresError;

const REFUSED: &str = "the database refused";
const DISK_HINT: &str =
    "look at the disk; once it takes writes again the node goes on by itself, and nothing acknowledged is lost";

/// Faults of the store.
#[derive(Debug, Error)]
#[non_exhaustive]
#[error("{}", self.problem())]
pub enum StoreError {
    /// Another process has the database open.
    Locked {
        /// Its directory.
        path: PathBuf,
    },
    /// No space left.
    DiskFull {
        /// Directory on that file system.
        path: PathBuf,
    },
    /// RocksDB found a checksum mismatch or a damaged file.
    Damaged {
        /// RocksDB's words.
        detail: String,
    },
    /// Written by a newer version.
    NewerSchema {
        /// On disk.
        found: u32,
        /// Of this program.
        known: u32,
    },
    /// No database where one was expected.
    Absent {
        /// Its directory.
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
    /// Any other refusal of RocksDB.
    Database {
        /// The database's words.
        detail: String,
    },
    /// A fault of PostgreSQL.
    Postgres(PostgresError),
    /// The store was migrated away, copied only in part, or waits for its writer's upgrade.
    Unusable(Problem),
    /// A stored row that does not decode, or contradicts another.
    Inconsistent {
        /// Which.
        what: &'static str,
    },
    /// Leaves that damage took; the node fetches them again.
    #[error("leaves {first} to {end} were damaged on disk and are being fetched again from peers")]
    Gap {
        /// The first asked for.
        first: LeafIndex,
        /// The end of what was asked for, exclusive.
        end: LeafIndex,
    },
    /// Leaves offered for a gap that are not the ones that were lost.
    #[error("the leaves offered from index {first} on are not those that the signed tree has there")]
    Refilled {
        /// First index of the gap.
        first: LeafIndex,
    },
    /// No log of this id.
    #[error("unknown log `{log}`")]
    UnknownLog {
        /// The id.
        log: LogId,
    },
    /// Leaves offered that do not continue the stored ones.
    #[error("leaves from index {offered} offered where the log has {size}")]
    NotContiguous {
        /// First index offered.
        offered: LeafIndex,
        /// Leaves stored.
        size: TreeSize,
    },
    /// A log that has ended with a CLOSE leaf.
    #[error("the log has ended with a CLOSE leaf, and nothing follows it")]
    Closed,
    /// Leaves offered that do not hash to the head that came with them.
    #[error("the leaves do not give the root of their head at size {size}")]
    RootMismatch {
        /// Size of that head.
        size: TreeSize,
    },
    /// A leaf index beyond the stored ones.
    #[error("the log has {size} leaves, index {index} was asked for")]
    OutOfRange {
        /// Asked for.
        index: LeafIndex,
        /// Stored.
        size: TreeSize,
    },
    /// Damage took the payload of an object whose record is here.
    PayloadLost,
    /// The bytes were destroyed after a WITHDRAW or ERASE and are not taken again.
    #[error("these bytes were erased")]
    Erased,
    /// The data directory belongs to another consortium, hub or log.
    #[error("the data directory holds another {what}")]
    Foreign {
        /// What differs.
        what: &'static str,
    },
    /// More files than a verifier reads.
    BundleTooLarge,
    /// The fence holds another value than expected.
    FenceConflict {
        /// The fence file.
        path: PathBuf,
    },
    /// The data-key file or the key that wraps it is wrong.
    DataKeys {
        /// Directory of the data keys.
        path: PathBuf,
    },
    /// The key store refused.
    #[error("the key store refused")]
    KeyStore(#[from] cresset_token::error::KeyStoreError),
}

impl Diagnostic for StoreError {
    fn problem(&self) -> Problem {
        match self {
            Self::Locked { path } => Problem::hinted(
                format!("the database `{}` is in use by another process", path.display()),
                "is `cresset run` active already? one node per data directory",
            ),
            Self::DiskFull { path } => Problem::hinted(
                format!("no space left on the file system of `{}`", path.display()),
                "free some space: the node goes on by itself, and nothing acknowledged is lost",
            ),
            Self::Damaged { detail } => Problem::hinted(
                format!("the database is damaged: {detail}"),
                "stop the node and run `cresset log fsck --repair`; what is lost comes back from peers",
            ),
            Self::NewerSchema { found, known } => Problem::hinted(
                format!("the database has schema version {found}, this program knows up to {known}"),
                "install the newer `cresset` again; a database never goes back to an older schema, a backup \
                 of it does",
            ),
            Self::Absent { path } => Problem::hinted(
                format!("there is no database at `{}`", path.display()),
                "create one with `cresset init`",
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
                "it comes back by itself from a hub that keeps its envelope; `cresset log fsck` names what \
                 only a backup has",
            ),
            Self::BundleTooLarge => Problem::hinted(
                "the bundle would have too many files to verify",
                "export shorter periods with --since and --until",
            ),
            Self::FenceConflict { path } => Problem::hinted(
                format!("the fence `{}` was moved by another writer", path.display()),
                "make sure that no second node writes this log",
            ),
            Self::DataKeys { path } => Problem::hinted(
                format!("a data key in `{}` is missing or cannot be unwrapped", path.display()),
                "restore a backup that holds the data keys, or stop the node and run `cresset log fsck \
                 --repair`",
            ),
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
    /// The fault with its causes, for logs and refusals: without them an I/O error names a file and not what is wrong with it.
    pub fn with_causes(&self) -> String {
        let causes = std::iter::successors(std::error::Error::source(self), |cause| cause.source());
        causes.fold(self.to_string(), |text, cause| format!("{text}: {cause}"))
    }

    /// Whether, of [`Objects::payload`](crate::objects::Objects::payload), it says that this one object cannot be opened: it was destroyed, damage took
    /// it, or its data key went with `erase/`. Others can be, so that lists and searches go on.
    pub fn is_of_one_payload(&self) -> bool {
        match self {
            Self::Erased | Self::PayloadLost | Self::DataKeys { .. } => true,
            Self::Io { source, .. } => source.kind() == std::io::ErrorKind::NotFound,
            _ => false,
        }
    }

    /// What a reader or writer of the store gave as an error of [`std::io`].
    pub fn of_stream(error: std::io::Error) -> Self {
        error.downcast().unwrap_or_else(|source| Self::Io { path: "a stream".into(), source })
    }

    pub(crate) fn io(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| match source.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Self::DiskFull { path },
            _ => Self::Io { path, source },
        }
    }
}

/// Result of a store operation.
pub type Result<T, E = StoreError> = std::result::Result<T, E>;
