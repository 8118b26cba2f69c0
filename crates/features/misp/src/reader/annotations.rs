//! Reads the notes, opinions, relationships and proposals that a caller may see. Annotations by other organisations are stored
//! outside the event, and are shown only while their subject is visible.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;

use cresset_hub::access::Query;
use cresset_interop::misp::served::{ElementKind, EventName, annotation_events};
use cresset_misp_events::{Annotated, Annotation, IndexFeature, IndexSelection};
use cresset_protocol::ids::ObjectUuid;

use super::{EventReader, EventView, ListingScope};
use crate::contributions::Result;

/// Maximum depth of reply chains across annotation events.
const REPLY_DEPTH_MAX: usize = 16;

impl EventReader<'_> {
    /// Visits the annotations, across all events, whose kind and UUID satisfy `is_wanted`.
    pub(crate) fn for_each_annotation(
        &self,
        listing: ListingScope,
        is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
        visit: &mut dyn FnMut(Annotation) -> ControlFlow<()>,
    ) -> Result<()> {
        let kinds = ElementKind::ANALYST_DATA.into_iter().chain([ElementKind::Proposal]);
        self.for_each_selected_annotation(listing, &IndexSelection::with_kinds(kinds), is_wanted, visit)
    }

    /// Visits the annotations that satisfy `is_wanted`, searching only the events that match `selection`.
    fn for_each_selected_annotation(
        &self,
        listing: ListingScope,
        selection: &IndexSelection,
        is_wanted: &dyn Fn(ElementKind, &ObjectUuid) -> bool,
        visit: &mut dyn FnMut(Annotation) -> ControlFlow<()>,
    ) -> Result<()> {
        let is_wanted = |kind: ElementKind, uuid: &ObjectUuid| kind.is_annotation() && is_wanted(kind, uuid);
        let mut events = BTreeSet::new();
        let query = self.build_query(selection)?;

        // An annotation is stored in its event or in a separate annotation event, and each kind needs its own scan.
        for query in [query.clone(), Query { uuids: annotation_events(None), ..query }] {
            self.for_kind_of_event(query.uuids.start()).for_each_listed_event(listing, &query, &mut |listed| {
                if let Some(line) = listed.load_index_entry()?.filter(|line| line.has_element(&is_wanted)) {
                    events.insert(line.annotated_event().unwrap_or(*listed.uuid()));
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }

        // Read the annotations through their events, so that those on hidden elements stay hidden.
        for name in events.into_iter().map(EventName::Uuid) {
            let event = match listing {
                ListingScope::Published => self.open_published(name)?,
                _ => self.open_draft_or_published(name)?,
            };
            let Some(event) = event else { continue };
            for annotation in self.load_annotations(listing, &event)? {
                if is_wanted(annotation.own.kind, &annotation.own.uuid) && visit(annotation).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// The first annotation with this UUID or id whose kind `is_kind` accepts.
    pub(crate) fn find_annotation(
        &self,
        is_kind: &dyn Fn(ElementKind) -> bool,
        name: EventName,
    ) -> Result<Option<Annotation>> {
        let is_wanted = |kind, uuid: &ObjectUuid| is_kind(kind) && name.is_of(uuid);
        let mut found = None;
        let mut keep = |annotation| {
            found = Some(annotation);
            ControlFlow::Break(())
        };

        match name {
            // A proposal's identity is derived from its content, and annotations have no registered ids.
            EventName::Uuid(_) if !is_kind(ElementKind::Proposal) => {
                let selection = IndexSelection::any_of([IndexFeature::Element(name)]);
                self.for_each_selected_annotation(ListingScope::AsAuthor, &selection, &is_wanted, &mut keep)?;
            }
            _ => self.for_each_annotation(ListingScope::AsAuthor, &is_wanted, &mut keep)?,
        }
        Ok(found)
    }

    /// All annotations of an event, each once.
    pub(crate) fn load_annotations(&self, listing: ListingScope, event: &EventView) -> Result<Vec<Annotation>> {
        let mut seen = HashSet::new();
        let own = event.readable_portions().flat_map(|portion| portion.annotations());
        let mut all: Vec<Annotation> = own.filter(|one| seen.insert(one.own.uuid)).collect();
        all.extend(self.load_external_annotations(listing, event)?);
        Ok(all)
    }

    /// Annotations stored outside the event. If the event has one with the same UUID, the owner's annotation wins.
    pub(crate) fn load_external_annotations(
        &self,
        listing: ListingScope,
        event: &EventView,
    ) -> Result<Vec<Annotation>> {
        let query = Query { uuids: annotation_events(Some(event.uuid())), ..Query::default() };
        let mut candidates = Vec::new();
        self.for_kind_of_event(query.uuids.start()).for_each_listed_event(listing, &query, &mut |listed| {
            let annotated_event = listed.load_index_entry()?.and_then(|line| line.annotated_event());
            if annotated_event == Some(*event.uuid())
                && let Some(holder) = listed.open()?
            {
                candidates.extend(holder.readable_portions().flat_map(|portion| portion.annotations()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(select_visible_annotations(candidates, event))
    }
}

/// Keeps the annotations whose subject is visible in `event`, and the replies to them.
fn select_visible_annotations(mut candidates: Vec<Annotation>, event: &EventView) -> Vec<Annotation> {
    if candidates.is_empty() {
        return candidates;
    }

    let mut visible = HashSet::new();
    for portion in event.readable_portions() {
        visible.extend(portion.elements(&|_, _| true).iter().filter_map(|element| element.identity()));
    }

    // An annotation is shown only if its subject is. Each pass makes one more level of replies visible.
    let mut annotations = Vec::new();
    for _ in 0..REPLY_DEPTH_MAX {
        let (ready, rest): (Vec<Annotation>, _) =
            candidates.into_iter().partition(|annotation| visible.contains(&annotation.subject));
        annotations.extend(ready.into_iter().filter(|annotation| visible.insert(annotation.own.uuid)));
        candidates = rest;
    }
    annotations
}
