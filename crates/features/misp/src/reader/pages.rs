//! Opens an event for one page of its elements, at a cost that does not grow with the event.

use std::collections::HashSet;
use std::sync::Arc;

use cresset_hub::access::{Memo, ObjectHandle, SearchTerm};
use cresset_interop::misp::server::{EventName, EventPortions, IndexSelection};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::converted::has_non_misp_format;
use super::{EventReader, EventView};

/// A larger event would displace too much else from the hub's cache.
const CACHED_BYTES_MAX: usize = 64 << 20;

/// A large event that cannot be opened in part, such as a converted one.
struct CachedEvent(Arc<EventPortions>);

impl Memo for CachedEvent {
    fn heap_bytes(&self) -> usize {
        self.0.bytes()
    }
}

impl EventReader<'_> {
    /// A reader whose events have at least these elements.
    pub(crate) fn for_page_of_elements(&self, elements: &HashSet<ObjectUuid>) -> Self {
        let reader = self.for_page_of_whole_event();
        if elements.iter().any(|uuid| IndexSelection::with_element(EventName::Uuid(*uuid)).is_everything()) {
            return reader;
        }
        reader.with_element_filter(elements.iter().copied().map(SearchTerm::Element).collect())
    }

    /// A reader that keeps large events in the hub's cache for the next page.
    pub(crate) fn for_page_of_whole_event(&self) -> Self {
        Self { caches_large_events: true, element_filter: None, ..self.clone() }
    }

    /// Whether to [use the cache](Self::open_cached_event). TLP:RED is opened each time, which logs the read.
    pub(super) fn should_cache_event(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let is_whole = self.element_filter.is_none() || has_non_misp_format(handle);
        if !self.caches_large_events || !is_whole {
            return Ok(false);
        }
        Ok(self.objects.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.strictest_tlp() < Tlp::Red))
    }

    /// Opens an event through the hub's cache, which asks policy each time.
    pub(super) fn open_cached_event(&self, handle: &ObjectHandle) -> Result<Option<EventView>, StoreError> {
        let mut opened = None;
        let cached = self.objects.derive_cached(handle, |authorised| {
            opened = self.register_ids_and_render(authorised);
            opened.as_ref()?.shared_portions().filter(|portions| portions.bytes() <= CACHED_BYTES_MAX).map(CachedEvent)
        })?;
        Ok(opened.or_else(|| Some(EventView::from_shared_portions(cached?.0.clone(), self.find_publish_time(handle)))))
    }
}
