//! The attachments that the alert and situation pages link to.

use std::sync::Arc;

use axum::Extension;
use cresset_attachments::pages::{Row, rows};
use cresset_attachments::{Attachments, Selection};
use cresset_hub::access::Reader;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::PageError;

/// Extractor for the attachment service; `None` if the console has no such service.
pub(crate) type Service = Option<Extension<Arc<Attachments>>>;

/// The newest attachments about the object with this UUID, such as an alert.
pub(crate) fn about(service: &Service, reader: &Reader<'_>, id: &str, limit: usize) -> Result<Vec<Row>, PageError> {
    let (Some(Extension(attachments)), Ok(id)) = (service, ObjectUuid::parse_hyphenated(id)) else {
        return Ok(Vec::new());
    };
    Ok(rows(attachments, &reader.without_red(), Selection { about: Some(id), skip: 0, limit })?)
}
