//! Serves objects of other formats as read-only MISP events, converted from the parts that policy allows.
//!
//! Search, view and index include all formats. Pulling servers, the feed and connectors get only the formats that the operator has
//! chosen, because the volume could overload a MISP server.

use std::sync::Arc;

use cresset_gateway::config::EventFormat;
use cresset_hub::access::{AuthorisedView, ObjectHandle};
use cresset_interop::convert::{to_misp, to_misp_for_server};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_provenance::StoreError;

use super::index::IndexExtract;
use super::view::log_rebuild_error;
use super::{EventReader, EventView};

pub(super) fn has_non_misp_format(handle: &ObjectHandle) -> bool {
    handle.media_type().is_some_and(|media_type| media_type != MISP_MEDIA_TYPE)
}

impl EventReader<'_> {
    /// A reader that also serves objects of other formats with a visible indicator. Not for requests that change an event.
    pub(crate) fn with_other_formats(&self) -> Self {
        Self { objects: self.objects.with_all_formats(), ..self.clone() }
    }

    /// A reader for a MISP server: MISP events and objects of `formats`, excluding embargoed units.
    pub(crate) fn for_server(&self, formats: Arc<[EventFormat]>) -> Self {
        // Read every format, so that served objects are still retracted after the operator has removed their format.
        Self { server_formats: Some(formats), ..self.for_redistribution().with_other_formats() }
    }

    /// Like `for_server`, with the formats configured for pulling servers and the feed.
    pub(crate) fn for_pull(&self) -> Self {
        self.for_server(self.events.pull_formats.read().clone())
    }

    pub(super) fn serves_format(&self, handle: &ObjectHandle) -> bool {
        let Some((chosen, media_type)) = self.server_formats.as_ref().zip(handle.media_type()) else { return true };
        let name = self.events.access.formats().get(media_type).map(|format| format.name());
        !has_non_misp_format(handle) || name.is_ok_and(|name| chosen.iter().any(|format| format.name() == name))
    }

    pub(super) fn is_served_as_event(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        Ok(!has_non_misp_format(handle) || (self.serves_format(handle) && self.has_indicators(handle)?))
    }

    fn has_indicators(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        Ok(self.objects.read_extract::<IndexExtract>(handle)?.is_some_and(|entry| !entry.rows.is_empty()))
    }

    pub(super) fn render_object_as_misp_event(&self, authorised: &AuthorisedView) -> Option<EventView> {
        let handle = authorised.handle();
        let grant = authorised.grant();
        let convert = if self.server_formats.is_some() { to_misp_for_server } else { to_misp };
        let event = convert(self.events.access.formats(), authorised.view());
        let event = event.map_err(|error| log_rebuild_error(&handle.object.uuid, error)).ok()??;
        // MISP servers assign their own numeric ids, so register ids only for other clients.
        if self.server_formats.is_none() {
            self.events.ids.assign_event_and_element_ids(&self.objects, grant, &event.view);
        }
        self.render_view(handle, grant.is_anonymous(), event.view)
    }
}

#[cfg(test)]
mod tests;
