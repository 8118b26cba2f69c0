//! The request for an upload, the manifest that is built from it, its status and its errors.

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::attachment::{AttachmentDescription, ContentKey, Manifest};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde::{Deserialize, Serialize};

/// The owner of an upload, who alone can see, continue or end it. The caller must check the publish permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uploader {
    /// An operator, with the Unix user if it is known.
    Operator(Option<u32>),
    /// An account. Its organisation becomes the owner of the attachment.
    Account { account: AccountId, organisation: ObjectUuid },
}

impl Uploader {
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
    pub description: AttachmentDescription,
    /// The file size, from 1 to [`ATTACHMENT_BYTES_MAX`](crate::ATTACHMENT_BYTES_MAX) bytes.
    pub size: u64,
    /// Publish options: `label` (required), `group`, `to`, `only`, `lane`, `hold_s`, `destroy_by`, `retention`, `derived_from`.
    ///
    /// Set `plan_out` if the upload will be finished with an approved plan, so that a two-person rule does not reject it.
    pub query: PublishQuery,
    /// A client-chosen identifier of the file. Starting the same upload with the same fingerprint resumes the unfinished one.
    pub fingerprint: Option<String>,
    /// The client's original `Upload-Metadata` header, which tus requires the server to echo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tus_metadata: Option<String>,
}

/// The state of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadStatus {
    /// The UUID of the upload, and of the attachment that it becomes.
    pub id: ObjectUuid,
    /// The file size in bytes.
    pub size: u64,
    /// Bytes that are durable. The next append starts here.
    pub offset: u64,
    /// When the upload expires: about a day after its last append.
    pub expires: UnixSeconds,
    /// Whether the manifest is published or queued for delayed sending. Receiving all bytes is not enough.
    pub is_finished: bool,
}

#[derive(Clone, Debug, Default)]
pub struct FinishUploadOptions {
    /// The SHA-256 that the client expects, in hexadecimal. On a mismatch the upload is deleted.
    pub sha256: Option<String>,
    /// A plan file from [`UploadService::plan_release`](super::UploadService::plan_release). The release follows this plan exactly and uses its approvals.
    pub plan: Option<Vec<u8>>,
}

/// An error from appending to an upload.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The append starts at the wrong offset. Contains the correct one. Nothing was changed.
    #[error("the upload continues at byte {0}")]
    Offset(u64),
    /// The body exceeds the announced file size. Contains that size. Nothing was changed.
    #[error("the upload was announced with {0} bytes, and more were sent")]
    TooLong(u64),
    /// The body failed or stalled, another request took over, or the hub is stopping. Contains the durable offset.
    #[error("the upload was interrupted at byte {0}")]
    Interrupted(u64),
    /// Any other error. After a full disk, query the offset and resume from there.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl From<AppendError> for ServiceError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Service(error) => error,
            AppendError::TooLong(_) => Self::usage_error(error).with_hint("the file may have grown; add it again"),
            AppendError::Offset(_) | AppendError::Interrupted(_) => {
                Self::retryable_error(error).with_hint("resume the upload from that offset")
            }
        }
    }
}

pub(super) fn manifest_from_request(
    id: ObjectUuid,
    new: &NewUpload,
    (sha256, root): (String, [u8; 32]),
) -> Result<Manifest, ServiceError> {
    let tlp = parse_intake_options(new.query.label.as_deref(), None)?.label.ok_or_else(|| {
        ServiceError::usage_error("an attachment needs a label, because the hub cannot read imagery or captures")
            .with_hint("give one of clear, green, amber, amber+strict and red")
    })?;
    let manifest = Manifest { id, tlp, description: new.description.clone(), size: new.size, sha256, root };
    manifest
        .faults()
        .into_result()
        .map_err(|faults| ServiceError::usage_error(format!("invalid attachment: {faults}")))?;
    Ok(manifest)
}

pub(super) fn encode_manifest(manifest: &Manifest, key: [u8; 32]) -> Vec<u8> {
    manifest.document(&ContentKey(key)).to_string().into_bytes()
}
