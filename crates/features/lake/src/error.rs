//! Errors from updating a lake.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cresset_gateway::connector::{AccountPinError, ConnectorFailure};
use cresset_gateway::outbound::{OutboundError, SecretError};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::StoreError;
use parquet::errors::ParquetError;
use thiserror::Error;

/// These messages appear in `status` and `doctor`, so they must not contain object content or secrets.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub(crate) enum LakeError {
    #[error("{0}")]
    Setting(&'static str),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    S3 {
        method: &'static str,
        status: u16,
        code: String,
        retry_after: Option<Duration>,
    },
    NotS3,
    Versioned,
    File {
        path: PathBuf,
        cause: io::Error,
    },
    Foreign(&'static str),
    #[error(transparent)]
    Account(#[from] AccountPinError),
    Store(#[from] StoreError),
    #[error("cannot encode a table as Parquet: {0}")]
    Parquet(#[from] ParquetError),
    Outdated,
    Interrupted,
}

impl Diagnostic for LakeError {
    /// Explains to the operator why an export to a data lake (a directory or S3 bucket) has failed. Returns a
    /// message, with a hint at the remedy where one is known.
    fn problem(&self) -> Problem {
        match self {
            // The S3 server is unreachable, refuses the request, or is unsuitable.
            Self::Outbound(error) => error.problem(),
            Self::S3 { method, status, code, .. } => Problem {
                message: format!("the S3 server returned {status} {code} for {method}"),
                hint: suggest_s3_remedy(*status, code).map(str::to_owned),
            },
            Self::NotS3 => Problem::hinted(
                "the server's response is not that of an S3 bucket",
                "`url` must include the bucket: https://s3.example/BUCKET",
            ),
            Self::Versioned => Problem::hinted(
                "the bucket has or had versioning, which keeps withdrawn and erased data",
                "delete it, and use a bucket without versioning",
            ),

            // The location cannot be used, or holds data that is not this export's.
            Self::File { path, cause } => Problem {
                message: format!("cannot use `{}`: {cause}", path.display()),
                hint: suggest_file_remedy(cause).map(str::to_owned),
            },
            Self::Foreign(what) => {
                Problem::hinted(format!("the export location already holds {what}"), "empty it, or choose another one")
            }

            // The cause lies within the hub.
            Self::Account(error) => error.problem(),
            Self::Store(error) => error.problem(),
            Self::Outdated => Problem::hinted("the policy or the account changed during the export", "export again"),
            Self::Interrupted => {
                Problem::hinted("the export was interrupted", "export again; it continues where it stopped")
            }

            Self::Setting(..) | Self::Secret(..) | Self::Parquet(..) => Problem::new(self),
        }
    }
}

impl LakeError {
    pub(crate) fn file_error_mapper(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::File { path: path.to_owned(), cause }
    }

    pub(crate) fn to_connector_failure(&self) -> ConnectorFailure {
        let retry_after = if let Self::S3 { retry_after, .. } = self { *retry_after } else { None };
        ConnectorFailure::new(self).with_retry_after(retry_after)
    }
}

impl From<LakeError> for ServiceError {
    fn from(error: LakeError) -> Self {
        let kind = match &error {
            LakeError::Store(error) => return error.into(),
            LakeError::File { cause, .. } if cause.kind() == io::ErrorKind::StorageFull => ErrorKind::DiskFull,
            LakeError::Account(AccountPinError::Unknown(_)) => ErrorKind::NotFound,
            LakeError::Outdated | LakeError::Interrupted => ErrorKind::Busy,
            LakeError::Parquet(_) => ErrorKind::Internal,
            _ => ErrorKind::Invalid,
        };
        Self::from_diagnostic(kind, &error)
    }
}

fn suggest_s3_remedy(status: u16, code: &str) -> Option<&'static str> {
    Some(match (status, code) {
        (_, "InvalidAccessKeyId") => "the server does not know `access_key`",
        (_, "SignatureDoesNotMatch") => "check the secret in `key_file`, and `region`",
        (_, "AuthorizationQueryParametersError") => "check `region`",
        (_, "RequestTimeTooSkewed") => "check the clocks of both machines",
        (_, "NoSuchBucket") => "create the bucket given in `url`",
        (401 | 403, _) => {
            "the key must be allowed to list, read, write and delete, and to read the bucket's versioning"
        }
        _ => return None,
    })
}

fn suggest_file_remedy(cause: &io::Error) -> Option<&'static str> {
    matches!(cause.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem)
        .then_some("the hub writes the files itself; under systemd, use /var/spool/cresset or extend ReadWritePaths")
}
