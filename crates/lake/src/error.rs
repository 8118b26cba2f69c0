//! Why a lake is not up to date.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cresset_gateway::connector::{Failure, PinError};
use cresset_gateway::outbound::{OutboundError, SecretError};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_provenance::StoreError;
use parquet::errors::ParquetError;
use thiserror::Error;

/// Status and `doctor` show these messages, so they hold no content and no secret.
#[derive(Debug, Error)]
pub(crate) enum LakeError {
    #[error("{0}")]
    Setting(&'static str),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error("the S3 server answers {status} {code} to {method}{}", s3_hint(*.status, .code))]
    S3 { method: &'static str, status: u16, code: String, retry_after: Option<Duration> },
    #[error(
        "the server's response is not that of an S3 bucket\nhint: `url` names the bucket: https://s3.example/BUCKET"
    )]
    NotS3,
    #[error(
        "the bucket has or had versioning, which keeps withdrawn and erased data\nhint: delete it, and use a bucket without versioning"
    )]
    Versioned,
    #[error("cannot use `{}`: {cause}{}", path.display(), file_hint(.cause))]
    File { path: PathBuf, cause: io::Error },
    #[error("the location holds {0}\nhint: empty it, or choose another one")]
    Foreign(&'static str),
    #[error(transparent)]
    Account(#[from] PinError),
    #[error("{}", .0.with_causes())]
    Store(#[from] StoreError),
    #[error("cannot encode a table: {0}")]
    Parquet(#[from] ParquetError),
    #[error("the policy or the account changed during the export\nhint: export again")]
    Outdated,
    #[error("the export was interrupted\nhint: export again; it continues where it stopped")]
    Interrupted,
}

impl LakeError {
    pub(crate) fn file(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::File { path: path.to_owned(), cause }
    }

    pub(crate) fn failure(&self) -> Failure {
        let retry_after = if let Self::S3 { retry_after, .. } = self { *retry_after } else { None };
        Failure::new(self).with_retry_after(retry_after)
    }
}

impl From<LakeError> for ServiceError {
    fn from(error: LakeError) -> Self {
        let kind = match &error {
            LakeError::Store(error) => return error.into(),
            LakeError::File { cause, .. } if cause.kind() == io::ErrorKind::StorageFull => ErrorKind::DiskFull,
            LakeError::Account(PinError::Unknown(_)) => ErrorKind::NotFound,
            LakeError::Outdated | LakeError::Interrupted => ErrorKind::Busy,
            LakeError::Parquet(_) => ErrorKind::Internal,
            _ => ErrorKind::Invalid,
        };
        let text = error.to_string();
        let (message, hint) = text.split_once("\nhint: ").map_or((&*text, None), |(text, hint)| (text, Some(hint)));
        Self { kind, message: message.to_owned(), hint: hint.map(str::to_owned) }
    }
}

fn s3_hint(status: u16, code: &str) -> &'static str {
    match (status, code) {
        (_, "InvalidAccessKeyId") => "\nhint: the server does not know `access_key`",
        (_, "SignatureDoesNotMatch") => "\nhint: check the secret in `key_file`, and `region`",
        (_, "AuthorizationQueryParametersError") => "\nhint: check `region`",
        (_, "RequestTimeTooSkewed") => "\nhint: check the clocks of both machines",
        (_, "NoSuchBucket") => "\nhint: create the bucket that `url` names",
        (401 | 403, _) => {
            "\nhint: the key must be allowed to list, read, write and delete, and to read the bucket's versioning"
        }
        _ => "",
    }
}

fn file_hint(cause: &io::Error) -> &'static str {
    match cause.kind() {
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "\nhint: the hub writes the files itself; under systemd, use /var/spool/cresset or extend ReadWritePaths"
        }
        _ => "",
    }
}
