//! Published events.

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use cresset_hub::access::{ALL_OBJECTS, AnchoringSummary, AuthorisedView, ObjectHandle, Step};
use cresset_interop::misp::server::{EventName, IndexEntry, Portions, ServedEvent, Shelf, annotation_events};
use cresset_interop::observable::Sought;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::view::log_rebuild_error;
use super::{EventReader, EventView, Events};
use crate::ids::lowest_uuid;
use crate::organisations::{host, member};

impl EventReader<'_> {
    /// The index line of each visible event, in the order of their UUIDs.
    pub(crate) fn index(
        &self,
        visit: &mut dyn FnMut(&ObjectHandle, Arc<IndexEntry>) -> Step,
    ) -> Result<(), StoreError> {
        self.scan(ALL_OBJECTS, &mut |handle| match self.index_line(&handle)? {
            Some(line) => visit(&handle, line),
            None => Ok(ControlFlow::Continue(())),
        })
    }

    /// One event; `None` if it is absent or hidden.
    pub(crate) fn event(&self, name: EventName) -> Result<Option<EventView>, StoreError> {
        let name = match self.events.ids.resolve(name)? {
            EventName::Uuid(uuid) => EventName::Uuid(self.events.stored_uuid(&uuid)?),
            number => number,
        };
        let Some(from) = lowest_uuid(name) else { return Ok(None) };
        let mut found = None;
        self.scan(from..=*ALL_OBJECTS.end(), &mut |handle| {
            if !name.is_of(&handle.object.uuid) {
                return Ok(ControlFlow::Break(()));
            }
            found = self.content(&handle)?;
            // Several events may have the same legacy id, some of them hidden.
            Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }

    /// Whether an event is published and visible.
    pub(crate) fn sees(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        let Some(handle) = self.handle(event)? else { return Ok(false) };
        Ok(self.objects.visibility(&handle)?.grant().is_some())
    }

    /// The visible content of an event, with the local tags of the account's organisation.
    pub(crate) fn content(&self, handle: &ObjectHandle) -> Result<Option<EventView>, StoreError> {
        let event = self.objects.open(handle)?.and_then(|authorised| self.render(authorised));
        Ok(event.map(|event| event.with_local_tags(self.local_tags_of(&handle.object.uuid))))
    }

    /// How firmly an event is anchored.
    pub(crate) fn anchoring(&self, handle: &ObjectHandle) -> Result<AnchoringSummary, StoreError> {
        self.events.access.anchoring(handle)
    }

    /// Visits, portion by portion, every visible event that may hold one of the values. Only its content says whether it does.
    pub(crate) fn holders(
        &self,
        sought: &[Sought],
        visit: &mut dyn FnMut(&ObjectHandle, &ServedEvent) -> Step,
    ) -> Result<(), StoreError> {
        let mut show = |handle: ObjectHandle| {
            for portion in self.content(&handle)?.iter().flat_map(EventView::readable) {
                if visit(&handle, &portion)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        };
        let (candidates, is_complete) = self.objects.candidates(sought)?;
        if !is_complete {
            // However many hidden events hold a value, the visible ones have to be found.
            return self.scan(ALL_OBJECTS, &mut show);
        }
        for uuid in candidates {
            if let Some(handle) = self.handle(&uuid)?
                && show(handle)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }

    /// The current version of an event, visible or not.
    pub(super) fn handle(&self, event: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        if self.covers(event) { self.objects.current(event) } else { Ok(None) }
    }

    /// Visits the current version of each event in a range, visible or not.
    pub(super) fn scan(
        &self,
        range: RangeInclusive<ObjectUuid>,
        visit: &mut dyn FnMut(ObjectHandle) -> Step,
    ) -> Result<(), StoreError> {
        let (start, end) = range.into_inner();
        let end = if self.of_annotations { end.min(*annotation_events(None).end()) } else { end };
        self.objects.scan(start..=end, &mut |handle| {
            if self.covers(&handle.object.uuid) { visit(handle) } else { Ok(ControlFlow::Continue(())) }
        })
    }

    pub(super) fn index_line(&self, handle: &ObjectHandle) -> Result<Option<Arc<IndexEntry>>, StoreError> {
        let line = self.objects.summary(handle, |authorised| self.render(authorised)?.index_line())?;
        // Local tags are added after the cache, which other organisations share.
        Ok(line.map(|line| match self.local_tags.contains_key(&handle.object.uuid) {
            true => Arc::new(line.with_local_tags(self.local_tags_of(&handle.object.uuid))),
            false => line,
        }))
    }

    /// Makes a MISP event of what policy shows.
    pub(super) fn render(&self, authorised: AuthorisedView) -> Option<EventView> {
        self.events.ids.register_event(&authorised);
        self.render_unregistered(authorised)
    }

    /// The same without assigning numeric ids: for superseded versions, which are only compared.
    pub(super) fn render_unregistered(&self, authorised: AuthorisedView) -> Option<EventView> {
        let Events { hub, ids, .. } = self.events;
        let ObjectHandle { object, origin, stored, .. } = *authorised.handle();
        let (host, creator) = (host(hub), member(hub, &origin).filter(|_| !authorised.grant().is_anonymous()));
        let context = Shelf { host: &host, creator: creator.as_ref().unwrap_or(&host), published: stored };
        let portions = Portions::new(authorised.into_view(), context);
        let portions = portions.map(|event| event.with_numbering(ids.numbering().clone()));
        portions.and_then(EventView::of).map_err(|error| log_rebuild_error(&object.uuid, error)).ok()
    }

    fn local_tags_of(&self, event: &ObjectUuid) -> impl Iterator<Item = &str> {
        self.local_tags.get(event).into_iter().flatten().map(String::as_str)
    }
}
