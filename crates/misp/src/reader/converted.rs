//! Objects of other formats as read-only events, converted from what policy shows of them.
//!
//! People and tools find them by search, view and index. Servers that pull, the feed and the connectors get MISP events only: a copy
//! on a server would be edited and come back, and feeds bring more objects than a MISP server takes.

use cresset_hub::access::{AuthorisedView, Memo, ObjectHandle};
use cresset_interop::convert::to_misp;
use cresset_interop::indicator::indicators;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
use cresset_provenance::StoreError;

use super::view::log_rebuild_error;
use super::{EventReader, EventView};

/// Whether the visible part of an object makes an event. Cached, so that an object without indicators is opened once.
struct HasIndicators(bool);

impl Memo for HasIndicators {
    fn bytes(&self) -> usize {
        0
    }
}

/// Whether an object is of another format than MISP.
pub(super) fn is_converted(handle: &ObjectHandle) -> bool {
    handle.media_type().is_some_and(|media_type| media_type != MISP_MEDIA_TYPE)
}

impl EventReader<'_> {
    /// Also reads objects of other formats that show an indicator. Not for requests that change anything.
    pub(crate) fn with_other_formats(&self) -> Self {
        Self { objects: self.objects.of_all_formats(), ..self.clone() }
    }

    pub(super) fn has_indicators(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let Some(media_type) = handle.media_type().filter(|it| *it != SIGHTINGS_MEDIA_TYPE) else { return Ok(false) };
        let schema = self.events.access.formats().schema(media_type);
        let look = |shown: AuthorisedView| {
            let is_found = indicators(schema, shown.view()).next().is_some();
            Some(HasIndicators(is_found))
        };
        Ok(self.objects.derive(handle, look)?.is_some_and(|found| found.0))
    }

    pub(super) fn render_converted(&self, authorised: &AuthorisedView) -> Option<EventView> {
        let (handle, grant) = (authorised.handle(), authorised.grant());
        let event = to_misp(self.events.access.formats(), authorised.view());
        let event = event.map_err(|error| log_rebuild_error(&handle.object.uuid, error)).ok()??;
        self.events.ids.register_event(&self.objects, grant, &event.view);
        self.render_view(handle, grant.is_anonymous(), event.view)
    }
}

#[cfg(test)]
mod tests;
