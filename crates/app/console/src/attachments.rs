//! The attachments that the alert and situation pages link to.

use std::sync::Arc;

use axum::Extension;
use cresset_attachments::{AttachmentSelection, AttachmentService, AttachmentSummary};
use cresset_hub::access::Reader;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::PageError;

/// Extractor for the attachment service; `None` if the console has no such service.
pub(crate) type AttachmentsExtension = Option<Extension<Arc<AttachmentService>>>;

/// The newest attachments about the object with this UUID, such as an alert.
pub(crate) fn list_attachments_about(
    service: &AttachmentsExtension,
    reader: &Reader<'_>,
    id: &str,
    limit: usize,
) -> Result<Vec<AttachmentSummary>, PageError> {
    let (Some(Extension(attachments)), Ok(id)) = (service, ObjectUuid::parse_hyphenated(id)) else {
        return Ok(Vec::new());
    };
    Ok(attachments.list_summaries(reader, AttachmentSelection { about: Some(id), skip: 0, limit })?)
}
