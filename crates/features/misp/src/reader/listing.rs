//! Lists of events that mix published ones with drafts, and lookups of single elements in them.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::sync::LazyLock;
use std::thread::{Builder, Scope, ScopedJoinHandle, available_parallelism, scope};

use cresset_hub::access::{ObjectHandle, Query, READERS_MAX};
use cresset_interop::misp::served::{Element, ElementKind, EventName, ServedEvent};
use cresset_misp_events::{
    Annotated, AnnotationTarget, IndexEntry, IndexFeature, IndexSelection, ResultOrder, SearchCriteria, SortKey,
};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::published::has_non_misp_format;
use super::{EventReader, EventView};
use crate::contributions::{ContributionEntry, Result};
use crate::result_keys::EventState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListingScope {
    /// Published events as policy serves them: for servers that pull, and for exports.
    Published,
    /// Like `Published`, with drafts in place of their published versions.
    WithDrafts,
    /// Like `WithDrafts`, with full access to published events that the account authored.
    AsAuthor,
    /// Like `AsAuthor`, limited to events of the account's organisation.
    Own,
}

/// A candidate for a list. A hidden event has no index entry, sort key or content.
pub(crate) struct ListedEvent<'l, 'a> {
    reader: &'l EventReader<'a>,
    handle: &'l ObjectHandle,
    draft: Option<(&'l ContributionEntry, &'l IndexEntry)>,
    /// The event's content, if it was prefetched.
    content: Cell<Option<EventView>>,
}

pub(crate) struct LocatedElement {
    pub(crate) event: ServedEvent,
    pub(crate) kind: ElementKind,
    pub(crate) uuid: ObjectUuid,
}

type ListingVisitor<'v, 'a> = &'v mut dyn FnMut(&ListedEvent<'_, 'a>) -> Result<ControlFlow<()>>;

impl ListedEvent<'_, '_> {
    pub(crate) fn uuid(&self) -> &ObjectUuid {
        &self.handle.object.uuid
    }

    pub(crate) fn open(&self) -> Result<Option<EventView>, StoreError> {
        match (self.content.take(), self.draft) {
            (Some(event), _) => Ok(Some(event)),
            (None, Some((entry, _))) => self.reader.open_draft(entry),
            (None, None) => self.reader.load_content(self.handle),
        }
    }

    /// The published version's handle; `None` if this is a draft.
    pub(crate) fn published_handle(&self) -> Option<&ObjectHandle> {
        self.draft.is_none().then_some(self.handle)
    }

    /// A draft's place in the order of saving.
    pub(crate) fn draft_number(&self) -> Option<u64> {
        self.draft.map(|(entry, _)| entry.number.0)
    }

    /// Identifies what the account sees of the event; `None` if it is hidden.
    pub(crate) fn find_state(&self) -> Result<Option<EventState>, StoreError> {
        let shown = match self.draft_number() {
            Some(number) => Some(number),
            None => self.reader.decide_visibility(self.handle)?.grant().map(|grant| grant.digest()),
        };
        Ok(shown.map(|shown| EventState {
            content: Some((self.handle.object, shown)),
            published: self.reader.find_publish_time(self.handle),
            revision: self.reader.find_arrival(self.uuid()).map_or(0, |arrival| arrival.revision),
        }))
    }

    pub(crate) fn is_feed_edition(&self) -> Result<bool, StoreError> {
        let Some(handle) = self.published_handle() else { return Ok(false) };
        Ok(self.reader.decide_visibility(handle)?.grant().is_some_and(|grant| grant.is_feed_edition()))
    }

    pub(crate) fn load_index_entry(&self) -> Result<Option<IndexEntry>, StoreError> {
        self.draft.map_or_else(|| self.reader.load_index_entry(self.handle), |(_, line)| Ok(Some(line.clone())))
    }

    /// The event's sort key, for an order based on event fields.
    pub(crate) fn compute_sort_key(&self, order: &ResultOrder) -> Result<Option<SortKey>, StoreError> {
        match self.published_handle().and_then(|handle| self.reader.find_sort_key_in_record(order, handle)) {
            Some(key) => Ok(self.reader.decide_visibility(self.handle)?.grant().map(|_| key)),
            None => Ok(self.load_index_entry()?.map(|line| order.key(line.fields(), line.fields()))),
        }
    }

    /// Returns whether the event may have an element, judging by its index entry, which lists no attributes.
    fn may_contain(&self, kind: ElementKind, name: EventName) -> Result<bool, StoreError> {
        let is_wanted = |other, uuid: &ObjectUuid| other == kind && name.is_of(uuid);
        Ok(kind == ElementKind::Attribute || self.load_index_entry()?.is_some_and(|line| line.has_element(&is_wanted)))
    }
}

impl LocatedElement {
    pub(crate) fn element(&self) -> Option<Element<'_>> {
        self.event.find(self.kind, EventName::Uuid(self.uuid))
    }

    pub(crate) fn annotation_target(&self) -> Option<AnnotationTarget> {
        Some(self.event.target(&self.element()?))
    }

    fn find_in_event(event: &EventView, kind: ElementKind, name: EventName) -> Option<Self> {
        event.readable_portions().find_map(|portion| {
            let uuid = portion.find(kind, name)?.uuid()?;
            Some(Self { event: portion.into_owned(), kind, uuid })
        })
    }
}

impl<'a> EventReader<'a> {
    /// A published event's sort key; `None` if the order needs its index entry.
    pub(crate) fn find_sort_key_in_record(&self, order: &ResultOrder, handle: &ObjectHandle) -> Option<SortKey> {
        order.key_of_published(&handle.object.uuid, self.find_timestamp(handle), self.find_publish_time(handle))
    }

    /// Whether the version and storage time of a published event meet the criteria.
    pub(crate) fn matches_times(&self, criteria: &SearchCriteria, handle: &ObjectHandle) -> bool {
        criteria.accept_published(self.find_timestamp(handle), self.find_publish_time(handle))
    }

    /// Calls `visit` for each event that may match `query`, until it breaks; the caller must confirm each match.
    /// The organisation's unpublished drafts come first, in the order in which they were saved, and then the
    /// published events. `listing` says whether to include drafts, and whether to list only the organisation's own
    /// events.
    pub(crate) fn for_each_listed_event(
        &self,
        listing: ListingScope,
        query: &Query,
        visit: ListingVisitor<'_, 'a>,
    ) -> Result<()> {
        // `None` means that `visit` has already asked to stop.
        let Some(drafted) = self.visit_drafts(listing, query, visit)? else { return Ok(()) };

        // The organisation's own events can only have been published by this hub.
        let mut query = query.clone();
        if listing == ListingScope::Own {
            query.origins = vec![self.events.hub.id()];
        }

        for handle in self.scan_current_versions(&query) {
            let handle = &handle?;
            // Authors may see more of an event than others do.
            let as_author = match listing {
                ListingScope::AsAuthor | ListingScope::Own => self.build_reader_for_own_event(handle)?,
                ListingScope::Published | ListingScope::WithDrafts => None,
            };
            let reader = as_author.as_ref().unwrap_or(self);
            if drafted.contains(&handle.object.uuid) || (listing == ListingScope::Own && as_author.is_none()) {
                continue;
            }

            // The content is not loaded here. `visit` opens the event if it needs to.
            if visit(&ListedEvent { reader, handle, draft: None, content: Cell::new(None) })?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// If the account's organisation published this event, returns a reader that gives its authors full access.
    fn build_reader_for_own_event(&self, handle: &ObjectHandle) -> Result<Option<Self>> {
        if handle.origin != self.events.hub.id() {
            return Ok(None);
        }

        match self.contributions().queue.find(&handle.object.uuid, &self.account.organisation.uuid)? {
            Some(entry) if entry.contribution.published.is_some() => {
                Ok(Some(self.with_author_access_to_version(&entry, handle)))
            }
            _ => Ok(None),
        }
    }

    /// Like [`Self::for_each_listed_event`], but prefetches about `expected` events. Skips published events that `accept` rejects, and gives
    /// authors no extra access to published events.
    pub(crate) fn for_each_prefetched_event(
        &self,
        listing: ListingScope,
        query: &Query,
        accept: impl Fn(&ObjectHandle) -> bool,
        expected: usize,
        visit: ListingVisitor<'_, 'a>,
    ) -> Result<()> {
        let Some(drafted) = self.visit_drafts(listing, query, visit)? else { return Ok(()) };
        let is_listed = |handle: &ObjectHandle| !drafted.contains(&handle.object.uuid) && accept(handle);
        let handles = self.scan_current_versions(query).filter(|handle| handle.as_ref().map_or(true, is_listed));
        self.visit_with_read_ahead(handles, expected, |handle, content| {
            visit(&ListedEvent { reader: self, handle, draft: None, content: Cell::new(content) })
        })
    }

    /// Visits a list's drafts and returns their UUIDs; `None` if the visitor stopped early.
    fn visit_drafts(
        &self,
        listing: ListingScope,
        query: &Query,
        visit: ListingVisitor<'_, 'a>,
    ) -> Result<Option<BTreeSet<ObjectUuid>>> {
        let mut drafted = BTreeSet::new();
        let mut is_done = false;
        if listing != ListingScope::Published {
            self.for_each_draft(query, &mut |listed| {
                drafted.insert(*listed.uuid());
                visit(listed).inspect(|next| is_done = next.is_break())
            })?;
        }
        Ok((!is_done).then_some(drafted))
    }

    /// The events of which `listing` may have a draft.
    pub(crate) fn list_drafted_events(&self, listing: ListingScope) -> Result<BTreeSet<ObjectUuid>> {
        if listing == ListingScope::Published {
            return Ok(BTreeSet::new());
        }
        let drafts = self.refresh_and_list_own_drafts(&Query::default().uuids)?;
        Ok(drafts.iter().map(|entry| entry.contribution.event).collect())
    }

    pub(crate) fn open_listed_event(&self, listing: ListingScope, event: ObjectUuid) -> Result<Option<EventView>> {
        let mut found = None;
        self.for_each_listed_event(listing, &Query { uuids: event..=event, ..Query::default() }, &mut |listed| {
            found = listed.open()?;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// Visits the organisation's visible drafts that may affect `query`, until `visit` breaks.
    pub(super) fn for_each_draft(&self, query: &Query, visit: ListingVisitor<'_, 'a>) -> Result<()> {
        for entry in self.refresh_and_list_own_drafts(&query.uuids)? {
            if !self.draft_may_affect_search(&entry, &query.terms)? {
                continue;
            }

            let Some((line, content)) = self.load_draft_for_listing(&entry)? else { continue };

            let handle = &self.draft_handle(&entry);
            let listed =
                ListedEvent { reader: self, handle, draft: Some((&entry, &line)), content: Cell::new(content) };
            if !self.is_draft_shadowed_by_published(&entry)? && visit(&listed)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Loads a draft's index entry, with its content if that had to be opened. Returns `None` if it is hidden.
    fn load_draft_for_listing(&self, entry: &ContributionEntry) -> Result<Option<(IndexEntry, Option<EventView>)>> {
        if self.element_filter.is_none() {
            return Ok(self.load_draft_index_entry(entry)?.map(|line| (line, None)));
        }

        // The cached index entry needs the whole draft, so a search for single elements makes one from its part.
        let Some(event) = self.open_draft(entry)? else { return Ok(None) };
        Ok(event.to_index_entry().map(|line| (line, Some(event))))
    }

    /// Finds an element, such as an attribute, together with the event that contains it. Clients name an element
    /// only by its own UUID or numeric id, as in `/attributes/view/42`, so the events within `listing` must be
    /// searched. Returns the first match that the caller may see.
    pub(crate) fn locate_element(
        &self,
        listing: ListingScope,
        kind: ElementKind,
        name: EventName,
    ) -> Result<Option<LocatedElement>> {
        // Translate a numeric id to its UUID, if that is known.
        let name = self.events.ids.resolve(name)?;
        if kind == ElementKind::Event {
            return self.locate_event(listing, name);
        }

        // Narrow the search to the events that may contain the element.
        let selection = match kind {
            // Attributes without a UUID cannot be addressed.
            ElementKind::Attribute => IndexSelection::any_of([IndexFeature::Element(name)]),
            _ => IndexSelection::with_element(name),
        };
        let query = self.build_query(&selection)?;

        // If the search index can narrow things down, also open only the matching elements of each event.
        let reader =
            if selection.is_everything() { self.clone() } else { self.with_element_filter(query.terms.concat()) };

        let mut found = None;
        reader.for_each_listed_event(listing, &query, &mut |listed| {
            // Opening is costly. Unless the search index has picked this event, first ask its summary whether it
            // may have the element.
            let is_selected = listed.published_handle().is_some() && !selection.is_everything();
            if is_selected || listed.may_contain(kind, name)? {
                found = listed.open()?.and_then(|event| LocatedElement::find_in_event(&event, kind, name));
            }
            Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }

    /// Finds an event, as an element of itself.
    fn locate_event(&self, listing: ListingScope, name: EventName) -> Result<Option<LocatedElement>> {
        let is_own = match self.find_and_reconcile_own_contribution(name)? {
            Some(entry) => !self.is_draft_shadowed_by_published(&entry)?,
            None => false,
        };
        if listing == ListingScope::Own && !is_own {
            return Ok(None);
        }

        let Some(event) = self.open_draft_or_published(name)? else { return Ok(None) };
        Ok(LocatedElement::find_in_event(&event, ElementKind::Event, EventName::Uuid(*event.uuid())))
    }
}

/// Size of the first batch, which runs on the calling thread because one event's attributes may already fill the page.
const FIRST_BATCH: usize = 8;
const BATCH_MAX: usize = 64;

/// Maximum batches rendered concurrently per request.
static THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, NonZeroUsize::get).min(READERS_MAX));

/// Cuts a scan into growing batches, without reading far beyond what the caller needs.
struct HandleBatches<'h> {
    handles: &'h mut dyn Iterator<Item = Result<ObjectHandle, StoreError>>,
    taken: usize,
    /// How many handles may be taken. It doubles whenever the caller has used up all of them.
    limit: usize,
}

impl HandleBatches<'_> {
    /// Returns an empty batch when the handles are exhausted, or while pending batches may already suffice.
    fn next_batch(&mut self, pending_batches: usize) -> Result<Vec<ObjectHandle>, StoreError> {
        if pending_batches == 0 && self.taken >= self.limit {
            self.limit = 2 * self.taken;
        }

        let size = self.taken.clamp(FIRST_BATCH, BATCH_MAX).min(self.limit - self.taken);
        let batch = (&mut self.handles).take(size).collect::<Result<Vec<_>, _>>()?;
        self.taken += batch.len();
        Ok(batch)
    }
}

/// Handles, and the content of those that were read ahead.
#[derive(Default)]
struct RenderedBatch {
    handles: Vec<ObjectHandle>,
    events: Vec<Option<EventView>>,
}

/// A batch that is being rendered.
struct RunningBatch<'scope> {
    handles: Vec<ObjectHandle>,
    /// `None` if the thread could not be started.
    thread: Option<ScopedJoinHandle<'scope, Result<Vec<Option<EventView>>, StoreError>>>,
}

impl EventReader<'_> {
    /// Calls `visit` for each event in order, until it breaks. To speed up long results, worker threads meanwhile
    /// load the [content](Self::load_content) of the following events. `visit` gets `None` for content that was not
    /// loaded ahead, such as a large event's. `expected` is how many events the caller probably needs, and limits
    /// how far we read ahead.
    fn visit_with_read_ahead(
        &self,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
        expected: usize,
        mut visit: impl FnMut(&ObjectHandle, Option<EventView>) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let mut handles = handles.fuse();
        let mut batches = HandleBatches { handles: &mut handles, taken: 0, limit: expected.max(1) };

        // The first batch may already fill the page, so start no worker before it is visited.
        let first = batches.next_batch(0)?;
        let first = RenderedBatch { events: self.register_and_render_small_events(&first)?, handles: first };
        if first.handles.is_empty() || first.visit_each(&mut visit)?.is_break() {
            return Ok(());
        }

        // From then on, workers render the next batches while the current one is visited.
        scope(|scope| {
            let mut running = VecDeque::new();
            loop {
                // Wait for the oldest batch, which keeps the order. If none is running, as in the first round, it
                // is empty.
                let batch = self.join_batch(running.pop_front())?;

                // Start more work before visiting, so that the two overlap.
                self.start_workers(scope, &mut batches, &batch, &mut running)?;

                let is_exhausted = batch.handles.is_empty() && running.is_empty();
                if is_exhausted || batch.visit_each(&mut visit)?.is_break() {
                    return Ok(());
                }
            }
        })
    }

    /// Starts rendering further batches, until all threads are busy or no more are needed.
    fn start_workers<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        batches: &mut HandleBatches<'_>,
        current: &RenderedBatch,
        running: &mut VecDeque<RunningBatch<'scope>>,
    ) -> Result<(), StoreError> {
        while running.len() < *THREADS {
            let pending_batches = running.len() + usize::from(!current.handles.is_empty());
            let handles = batches.next_batch(pending_batches)?;
            if handles.is_empty() {
                break;
            }

            let copy = handles.clone();
            let thread = Builder::new().spawn_scoped(scope, move || self.register_and_render_small_events(&copy)).ok();
            running.push_back(RunningBatch { handles, thread });
        }
        Ok(())
    }

    /// Waits for a batch, or renders it here if it has no thread. Returns an empty one if none is running.
    fn join_batch(&self, batch: Option<RunningBatch<'_>>) -> Result<RenderedBatch, StoreError> {
        let Some(RunningBatch { handles, thread }) = batch else { return Ok(RenderedBatch::default()) };
        let events = match thread {
            Some(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
            None => self.register_and_render_small_events(&handles)?,
        };
        Ok(RenderedBatch { handles, events })
    }

    /// The content of those events that [`cresset_hub::access::Reader::open_small_objects`] opens. Their numeric ids are registered together.
    fn register_and_render_small_events(&self, handles: &[ObjectHandle]) -> Result<Vec<Option<EventView>>, StoreError> {
        let native: Vec<ObjectHandle> = handles.iter().filter(|handle| !has_non_misp_format(handle)).cloned().collect();
        let opened = self.objects.open_small_objects(&native)?;
        let are_registered = self.events.ids.register_events(opened.iter().flatten().map(|it| it.view()));

        let mut opened = opened.into_iter();
        let mut render = |handle: &ObjectHandle| {
            let authorised = if has_non_misp_format(handle) { None } else { opened.next()? }?;
            if are_registered {
                self.render_authorised_view(authorised)
            } else {
                self.register_ids_and_render(authorised)
            }
        };
        handles.iter().map(|handle| self.complete_event(handle, render(handle))).collect()
    }
}

impl RenderedBatch {
    /// Visits each handle with its content, until `visit` breaks.
    fn visit_each(
        self,
        visit: &mut impl FnMut(&ObjectHandle, Option<EventView>) -> Result<ControlFlow<()>>,
    ) -> Result<ControlFlow<()>> {
        for (handle, event) in self.handles.iter().zip(self.events) {
            if visit(handle, event)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
