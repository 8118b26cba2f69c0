//! Shows what belongs to an alert: an object as a link, a position on the map, and attachments.

use std::sync::Arc;

use axum::Extension;
use cresset_alerts::AlertEntry;
use cresset_attachments::{AttachmentSelection, AttachmentService, AttachmentSummary};
use cresset_hub::access::Reader;
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::{EuropeMap, PageError, StatusTone};

/// Returns the URL path and title of a referenced object; `None` if it is absent or hidden. Never reads a TLP:RED title.
pub(crate) fn find_object_path_and_title(
    reader: &Reader<'_>,
    id: &str,
) -> Result<Option<(String, String)>, StoreError> {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
    let Some(handle) = reader.current_handle(&uuid)? else { return Ok(None) };
    let Some(grant) = reader.with_red().resolve_visibility(&handle)?.grant() else { return Ok(None) };
    let section = if handle.media_type() == Some(ALERT_MEDIA_TYPE) { "alerts" } else { "objects" };
    let is_red = grant.strictest_tlp() == Tlp::Red;
    let title = if is_red {
        None
    } else {
        reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| !title.is_empty())
    };
    Ok(Some((format!("/{section}/{id}"), title.unwrap_or(id).to_owned())))
}

/// Draws a sensor's reported geometry. Returns `false` if there is none or it is outside the map.
pub(crate) fn draw_sensor_geometry(map: &mut EuropeMap, entry: &AlertEntry) -> bool {
    let sensor = entry.alert.as_ref().and_then(|alert| alert.sensor.as_ref());
    let Some(geometry) = sensor.and_then(|sensor| sensor.geometry.as_ref()) else { return false };
    let (tone, prefix) = if entry.exercise { (StatusTone::Info, "Exercise: ") } else { (entry.tone(), "") };
    map.draw_geometry(geometry, tone, &format!("{prefix}{}", entry.title_or_placeholder()))
}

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
