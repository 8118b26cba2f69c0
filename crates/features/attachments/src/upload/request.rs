//! What callers say about an upload, and what they are told.

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::attachment::Description;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Who uploads. Nobody else can see, continue or end the upload. The caller has checked that they may publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uploader {
    /// An operator, with the Unix user if it is known.
    Operator(Option<u32>),
    /// An account. Its organisation becomes the owner of the attachment.
    Account {
        /// The account.
        account: AccountId,
        /// Its organisation.
        organisation: ObjectUuid,
    },
}

impl Uploader {
    /// How an entry names them.
    pub(super) fn name(self) -> String {
        match self {
            Self::Operator(None) => "operator".to_owned(),
            Self::Operator(Some(user)) => format!("user {user}"),
            Self::Account { account, .. } => format!("account {account}"),
        }
    }

    pub(super) fn user(self) -> Option<u32> {
        match self {
            Self::Operator(user) => user,
            Self::Account { .. } => None,
        }
    }
}

/// A file that is about to be uploaded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NewUpload {
    /// The fields of its manifest. Title, name and media type are required.
    pub description: Description,
    /// Its bytes, from 1 to [`ATTACHMENT_BYTES_MAX`](crate::ATTACHMENT_BYTES_MAX).
    pub size: u64,
    /// `label`, which is required, and `group`, `to`, `only`, `lane`, `hold_s`, `destroy_by`, `retention` and `derived_from`.
    ///
    /// `plan_out` says that it will be finished with an approved plan, so that a rule which demands a second person does not refuse it.
    pub query: PublishQuery,
    /// Whatever tells the client's file from others, such as a digest of its path and time. Beginning the same upload again with the same
    /// fingerprint returns the unfinished one.
    pub fingerprint: Option<String>,
    /// The `Upload-Metadata` of a tus client as it was sent, which the protocol repeats to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tus_metadata: Option<String>,
}

/// The state of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Upload {
    /// The UUID of the upload, and of the attachment that it becomes.
    pub id: ObjectUuid,
    /// Bytes of the file.
    pub size: u64,
    /// Bytes that are durable. The next append starts here.
    pub offset: u64,
    /// When it is forgotten: about a day after its last append.
    pub expires: UnixSeconds,
    /// Whether its manifest is published or on hold. Having all bytes does not finish it.
    pub is_finished: bool,
}

/// How an upload is finished.
#[derive(Clone, Debug, Default)]
pub struct Finish {
    /// The SHA-256 that the client expects, in hexadecimal. If the content has another, the upload is deleted.
    pub sha256: Option<String>,
    /// A plan file from [`Uploads::plan`](super::Uploads::plan). Exactly that is released, with its approvals.
    pub plan: Option<Vec<u8>>,
}

/// Why an append did not take its whole body.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// It does not start where the upload ends, which is here. Nothing changed.
    #[error("the upload continues at byte {0}")]
    Offset(u64),
    /// It reaches beyond the size of the file, which is this. Nothing changed.
    #[error("the upload was announced with {0} bytes, and more were sent")]
    TooLong(u64),
    /// The body failed or stalled, another request took over, or the hub stops. What had arrived is durable, up to this offset.
    #[error("the upload was interrupted at byte {0}")]
    Interrupted(u64),
    /// Anything else. After a full disk, ask for the offset and go on from there.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl From<AppendError> for ServiceError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Service(error) => error,
            AppendError::TooLong(_) => Self::usage(error).hint("the file may have grown; add it again"),
            AppendError::Offset(_) | AppendError::Interrupted(_) => Self::not_yet(error).hint("resume it from there"),
        }
    }
}
