//! Notes, opinions, relationships and proposals as one caller sees them: those in an event, and those that other organisations have
//! written about it. The latter are shown only while the caller sees what they are about.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;

use cresset_hub::access::ALL_OBJECTS;
use cresset_interop::misp::server::{Annotation, ElementKind, EventName, annotation_events};
use cresset_protocol::ids::ObjectUuid;

use super::{EventReader, EventView, Listing};
use crate::contributions::ContributionError;

/// Replies to replies that are followed from one annotation event into another.
const REPLY_DEPTH_MAX: usize = 16;

impl EventReader<'_> {
    /// Visits the annotations that `is_wanted` accepts by kind and identity, of whichever event.
    pub(crate) fn each_annotation(
        &self,
        listing: Listing,
        is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
        visit: &mut dyn FnMut(Annotation) -> ControlFlow<()>,
    ) -> Result<(), ContributionError> {
        let is_wanted = |kind: ElementKind, uuid: &ObjectUuid| kind.is_annotation() && is_wanted(kind, uuid);
        let mut events = BTreeSet::new();
        for range in [ALL_OBJECTS, annotation_events(None)] {
            self.for_event(range.start()).each_listed(listing, &range, &mut |listed| {
                if listed.line.has_element(&is_wanted) {
                    events.insert(listed.line.annotated_event().unwrap_or(*listed.uuid()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        for name in events.into_iter().map(EventName::Uuid) {
            let event = if listing == Listing::Published { self.event(name)? } else { self.current(name)? };
            let all = event.map_or(Ok(Vec::new()), |event| self.annotations(listing, &event))?;
            if all.into_iter().filter(|one| is_wanted(one.own.kind, &one.own.uuid)).try_for_each(&mut *visit).is_break()
            {
                break;
            }
        }
        Ok(())
    }

    /// The first annotation that `is_wanted` accepts.
    pub(crate) fn annotation(
        &self,
        is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
    ) -> Result<Option<Annotation>, ContributionError> {
        let mut found = None;
        self.each_annotation(Listing::AsAuthor, is_wanted, &mut |annotation| {
            found = Some(annotation);
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// All annotations of an event, each once.
    pub(crate) fn annotations(
        &self,
        listing: Listing,
        event: &EventView,
    ) -> Result<Vec<Annotation>, ContributionError> {
        let mut seen = HashSet::new();
        let own = event.readable().flat_map(|portion| portion.annotations());
        let mut all: Vec<Annotation> = own.filter(|one| seen.insert(one.own.uuid)).collect();
        all.extend(self.annotations_of_others(listing, event)?);
        Ok(all)
    }

    /// Annotations that are stored outside the event. If it has one with the same identity, that one wins: nobody overwrites the owner.
    pub(crate) fn annotations_of_others(
        &self,
        listing: Listing,
        event: &EventView,
    ) -> Result<Vec<Annotation>, ContributionError> {
        let (range, mut waiting) = (annotation_events(Some(event.uuid())), Vec::new());
        self.for_event(range.start()).each_listed(listing, &range, &mut |listed| {
            if listed.line.annotated_event().as_ref() == Some(event.uuid()) {
                waiting.extend(
                    listed.open()?.iter().flat_map(EventView::readable).flat_map(|portion| portion.annotations()),
                );
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if waiting.is_empty() {
            return Ok(waiting);
        }
        let mut visible = HashSet::new();
        for portion in event.readable() {
            visible.extend(portion.elements(&|_, _| true).iter().filter_map(|element| element.identity()));
        }
        let mut shown = Vec::new();
        for _ in 0..REPLY_DEPTH_MAX {
            let (ready, rest): (Vec<Annotation>, _) =
                waiting.into_iter().partition(|one| visible.contains(&one.subject));
            shown.extend(ready.into_iter().filter(|one| visible.insert(one.own.uuid)));
            waiting = rest;
        }
        Ok(shown)
    }
}
