//! Adding, listing and fetching attachments.

use clap::Args;
use cresset_attachments::{Summary, Upload};
use serde::{Deserialize, Serialize};

/// `GET /v1/attachments?about=&offset=&limit=`
#[derive(Clone, Debug, Args, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttachmentQuery {
    /// Only those about this object, such as an alert.
    #[arg(long, value_name = "UUID")]
    pub about: Option<String>,
    /// Skip so many.
    #[arg(long, value_name = "NUMBER")]
    pub offset: Option<usize>,
    /// List at most so many [default: 100].
    #[arg(long, value_name = "NUMBER")]
    pub limit: Option<usize>,
}

/// A page of attachments, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AttachmentList {
    pub attachments: Vec<Summary>,
    /// The `offset` of the next page, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<usize>,
}

/// How far an upload is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UploadAnswer {
    /// Its UUID, which becomes that of the attachment.
    pub id: String,
    /// Bytes of the file.
    pub size: u64,
    /// Bytes that are durable.
    pub offset: u64,
    /// When it is forgotten, in POSIX seconds.
    pub expires: u64,
}

impl From<Upload> for UploadAnswer {
    fn from(upload: Upload) -> Self {
        Self { id: upload.id.hyphenated(), size: upload.size, offset: upload.offset, expires: upload.expires.0 }
    }
}

/// `POST /v1/attachment-uploads/{id}/content?offset=`
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AppendQuery {
    /// Where the body belongs in the file.
    pub offset: u64,
}

/// `POST /v1/attachment-uploads/approve?sha256=&reason=`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ApprovalQuery {
    /// Of the file that the approver has seen.
    pub sha256: String,
    /// Recorded with the approver's user id.
    #[serde(default)]
    pub reason: String,
}

/// What `drop` did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Dropped {
    /// The attachment.
    pub id: String,
    /// Whether this hub had any of its content.
    pub dropped: bool,
}
