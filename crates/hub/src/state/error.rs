//! Errors of the files in the data directory.

use std::path::PathBuf;

use cresset_crypto::HpkeError;
use cresset_crypto::at_rest::AtRestError;
use cresset_protocol::codec::CodecError;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::chain::ChainError;
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;
use cresset_token::KeyStoreError;
use thiserror::Error;

use crate::error::{ErrorKind, ServiceError};

/// Why the hub's files cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// A file that enrolment writes is not there.
    #[error("`{}` is missing\nhint: enrol this hub first (cresset hub enrol request, cresset hub enrol finish)", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// A file is damaged.
    #[error("`{}` does not hold {what}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        what: &'static str,
    },
    /// The hub belongs to another consortium.
    #[error("this data directory belongs to consortium `{0}`")]
    OtherConsortium(ConsortiumId),
    /// An I/O error.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A PostgreSQL error.
    #[error(transparent)]
    Postgres(#[from] PostgresError),
    /// A file is not in canonical form.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The roster chain does not verify.
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A wrapped key is not an encryption key.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
    /// Encryption at rest failed.
    #[error(transparent)]
    AtRest(#[from] AtRestError),
}

impl From<DataDirError> for ServiceError {
    fn from(error: DataDirError) -> Self {
        match error {
            DataDirError::Postgres(error @ PostgresError::ReadOnly) => {
                Self::from_diagnostic(ErrorKind::ReadOnly, &error)
            }
            DataDirError::Io { path, source } => match source.kind() {
                std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                    StoreError::DiskFull { path }.into()
                }
                _ => Self::internal(format!("cannot use `{}`: {source}", path.display())),
            },
            error => Self::internal(error),
        }
    }
}
