//! Finds, opens and renders published events.
//!
//! Objects of other formats are served as read-only events, converted from the parts that policy allows. Search, view
//! and index include all formats. Pulling servers, the feed and connectors get only those that the operator has chosen,
//! because the volume could overload a MISP server.

#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;

use cresset_gateway::config::EventFormat;
use cresset_hub::access::{
    AnchoringSummary, AuthorisedView, Memo, ObjectHandle, Query, SearchTerm, TermMatcher, ValueMatches, Visibility,
};
use cresset_interop::convert::{to_misp, to_misp_for_server};
use cresset_interop::indicator::Indicator;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::{
    EventName, EventPortions, ServedEvent, ServerContext, annotation_events, portable_uuid,
};
use cresset_misp_events::{IndexEntry, IndexSelection, SearchCriteria, plain_matches, shorten_title};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use serde_json::{Map, Value, json};

use super::index::IndexExtract;
use super::view::log_rebuild_error;
use super::{EventReader, EventView, MispEventService};
use crate::ids::{host_organisation, member_organisation};

impl<'a> EventReader<'a> {
    /// One event; `None` if it is absent or hidden.
    pub(crate) fn open_published(&self, name: EventName) -> Result<Option<EventView>, StoreError> {
        let EventName::Uuid(uuid) = self.events.ids.resolve(name)? else { return Ok(None) };
        let uuid = self.events.resolve_stored_uuid(&uuid)?;
        let Some(handle) = self.current_handle(&uuid)? else { return Ok(None) };
        self.load_content(&handle)
    }

    /// Whether policy shows the current version of an event.
    pub(crate) fn decide_visibility(&self, handle: &ObjectHandle) -> Result<Visibility, StoreError> {
        Ok(match self.objects.resolve_visibility(handle)? {
            Visibility::Visible(_) if !self.is_served_as_event(handle)? => Visibility::Hidden,
            visibility => visibility,
        })
    }

    /// Whether an event is published and visible.
    pub(crate) fn can_see(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        let Some(handle) = self.current_handle(event)? else { return Ok(false) };
        Ok(self.decide_visibility(&handle)?.grant().is_some())
    }

    /// The visible content of an event, with the local tags of the account's organisation.
    pub(crate) fn load_content(&self, handle: &ObjectHandle) -> Result<Option<EventView>, StoreError> {
        if !self.is_served_as_event(handle)? {
            return Ok(None);
        }
        if self.should_cache_event(handle)? {
            return self.complete_event(handle, self.open_cached_event(handle)?);
        }

        let Some(authorised) = self.open_with_element_filter(handle)? else { return Ok(None) };
        let related = if self.adds_related { Some(self.find_related_to_view(&authorised)?) } else { None };

        let mut event = self.register_ids_and_render(authorised);
        if let (Some(EventView::Small(event)), Some(mut related)) = (&mut event, related) {
            related.move_into_event(event);
        }
        self.complete_event(handle, event)
    }

    fn open_with_element_filter(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedView>, StoreError> {
        match &self.element_filter {
            // A conversion draws on the whole object, and the event's own UUID selects all its attributes.
            Some(terms)
                if !has_non_misp_format(handle) && !terms.contains(&SearchTerm::Element(handle.object.uuid)) =>
            {
                self.objects.open_matching(handle, terms)
            }
            _ => self.objects.open(handle),
        }
    }

    /// The visible attributes that match a [plain](SearchCriteria::is_plain) search. `None` if that takes the event's [content](Self::load_content).
    pub(crate) fn find_matching_indicators_without_rendering(
        &self,
        handle: &ObjectHandle,
        criteria: &SearchCriteria,
    ) -> Result<Option<Vec<Indicator>>, StoreError> {
        if has_non_misp_format(handle) || !criteria.is_plain_for(&handle.object.uuid) {
            return Ok(None);
        }
        Ok(self.objects.open(handle)?.map_or(Some(Vec::new()), |shown| plain_matches(criteria, shown.view())))
    }

    pub(crate) fn anchoring_summary(&self, handle: &ObjectHandle) -> Result<AnchoringSummary, StoreError> {
        self.events.access.load_anchoring_summary(handle)
    }

    /// [`Reader::find_with_matcher`](cresset_hub::access::Reader::find_with_matcher) on events as they are served.
    pub(crate) fn find_values<T>(
        &self,
        values: &[Vec<SearchTerm>],
        limit: usize,
        match_event: impl Fn(&ObjectHandle, &EventView, &TermMatcher<'_>) -> Vec<(usize, T)>,
    ) -> Result<Vec<ValueMatches<T>>, StoreError> {
        self.objects.find_with_matcher(values, limit, |authorised, matcher| {
            let handle = authorised.handle().clone();
            let is_served = self.handles_kind_of_event(&handle.object.uuid) && self.is_served_as_event(&handle)?;
            let event = match is_served {
                true if authorised.is_partial() && has_non_misp_format(&handle) => self.load_content(&handle)?,
                true => self.register_ids_and_render(authorised),
                false => None,
            };
            Ok(event.map_or_default(|event| match_event(&handle, &event, matcher)))
        })
    }

    /// The current version of an event, visible or not.
    pub(crate) fn current_handle(&self, event: &ObjectUuid) -> Result<Option<ObjectHandle>, StoreError> {
        if self.handles_kind_of_event(event) { self.objects.current_handle(event) } else { Ok(None) }
    }

    /// The current version of each event that may match a query, visible or not, in the order of their UUIDs.
    pub(crate) fn scan_current_versions(
        &self,
        query: &Query,
    ) -> impl Iterator<Item = Result<ObjectHandle, StoreError>> + use<'_, 'a> {
        let mut query = query.clone();
        if self.reads_annotation_events {
            let requested = query.uuids;
            let all = annotation_events(None);
            query.uuids = *requested.start().max(all.start())..=*requested.end().min(all.end());
        }
        if self.server_formats.as_ref().is_some_and(|formats| formats.is_empty()) {
            query.format = Some(MISP_MEDIA_TYPE.to_owned());
        }

        // The index has the times of storing, but a quarantine brings back older events.
        let mut since = UnixSeconds(*query.stored.start());
        if self.has_arrival_times() {
            since = self.convert_query_to_storage_times(&mut query);
        } else {
            query.stored = self.events.access.find_search_start(since)..=*query.stored.end();
        }

        let is_recent = move |handle: &ObjectHandle| match self.has_arrival_times() {
            true => self.find_arrival_time(&handle.object.uuid).is_some_and(|time| time >= since),
            false => handle.stored >= since || self.find_publish_time(handle) >= since,
        };
        let is_covered = move |handle: &ObjectHandle| {
            self.handles_kind_of_event(&handle.object.uuid) && self.serves_format(handle) && is_recent(handle)
        };
        self.objects.scan_candidates(&query).filter(move |handle| handle.as_ref().map_or(true, is_covered))
    }

    /// An index entry sufficient for [`IndexEntry::minimal`]. Reads the extract only if the summary does not determine the creator.
    pub(crate) fn load_minimal_index_entry(&self, handle: &ObjectHandle) -> Result<Option<IndexEntry>, StoreError> {
        if has_non_misp_format(handle) {
            return self.load_index_entry(handle);
        }

        let Some(grant) = self.decide_visibility(handle)?.grant() else { return Ok(None) };
        let creator = match self.objects.describe_and_log_red_read(handle, &grant)?.creator {
            Some(("", None)) => member_organisation(&self.events.hub, &handle.origin).map(|hub| hub.uuid),
            // Skip names such as `42`: the summary does not say if that was a string, and a JSON number is not a valid name.
            Some((name, Some(uuid))) if !name.is_empty() && name.parse::<f64>().is_err() => {
                ObjectUuid::parse_hyphenated(uuid).ok().map(|uuid| portable_uuid(&uuid))
            }
            _ => None,
        };

        let Some(creator) = creator else { return self.load_index_entry(handle) };
        let event = &handle.object.uuid;
        let id = self.events.ids.get_or_assign_id(event);
        Ok(Some(IndexEntry::outline(event, id, self.find_timestamp(handle), &creator)))
    }

    pub(super) fn register_ids_and_render(&self, authorised: AuthorisedView) -> Option<EventView> {
        let units = authorised.view().units();
        if self.is_brief {
            let own =
                [UnitKind::Container, UnitKind::Tag, UnitKind::Other].into_iter().flat_map(|kind| units.of_kind(kind));
            self.events.ids.register(&Vec::from_iter(own.filter_map(|unit| unit.uuid)));
        } else if authorised.is_partial() {
            self.events.ids.assign_ids_to_partial_view(authorised.view());
        } else if !has_non_misp_format(authorised.handle()) {
            self.events.ids.assign_event_and_element_ids(&self.objects, authorised.grant(), authorised.view());
        }
        self.render_authorised_view(authorised)
    }

    /// Like [`Self::register_ids_and_render`], without assigning numeric ids to a MISP event: for superseded versions, which are
    /// only compared, and for events whose ids are registered already.
    pub(super) fn render_authorised_view(&self, authorised: AuthorisedView) -> Option<EventView> {
        if has_non_misp_format(authorised.handle()) {
            return self.render_object_as_misp_event(&authorised);
        }
        let handle = authorised.handle().clone();
        let is_anonymous = authorised.grant().is_anonymous();
        self.render_view(&handle, is_anonymous, authorised.into_view())
    }

    /// Renders `view`, which is the visible part of an event or of a converted object.
    fn render_view(&self, handle: &ObjectHandle, is_anonymous: bool, view: VerifiedView) -> Option<EventView> {
        let MispEventService { hub, ids, .. } = self.events;
        let ObjectHandle { object, origin, .. } = *handle;
        let published = self.find_publish_time(handle);
        let host = host_organisation(hub);
        let creator = if is_anonymous { None } else { member_organisation(hub, &origin) };
        let context = ServerContext { host: &host, creator: creator.as_ref().unwrap_or(&host), published };

        let portions = EventPortions::new(view, context);
        let portions = portions.map(|event| event.with_numbering(ids.numbering().clone()));
        portions.and_then(EventView::from_portions).map_err(|error| log_rebuild_error(&object.uuid, error)).ok()
    }

    pub(super) fn local_tags_of(&self, event: &ObjectUuid) -> impl Iterator<Item = &str> {
        self.local_tags.get(event).into_iter().flatten().map(String::as_str)
    }
}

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

    fn is_served_as_event(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        Ok(!has_non_misp_format(handle)
            || (self.serves_format(handle)
                && self.objects.read_extract::<IndexExtract>(handle)?.is_some_and(|entry| !entry.rows.is_empty())))
    }

    fn render_object_as_misp_event(&self, authorised: &AuthorisedView) -> Option<EventView> {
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

    /// An event's `publish_timestamp`. It moves when a quarantine brings the version back, so that polls find it.
    pub(crate) fn find_publish_time(&self, handle: &ObjectHandle) -> UnixSeconds {
        self.find_arrival_time(&handle.object.uuid).unwrap_or_else(|| self.objects.find_served_since(handle))
    }

    /// An event's versions in the order in which the account's server must see them. The last is the one to serve.
    ///
    /// Versions that the server has fetched, and that are lost or in quarantine, come before the one that takes their place, so
    /// that their elements are deleted. If none takes their place, the event looks withdrawn.
    pub(super) fn list_versions_for_server(&self, event: &ObjectUuid) -> Result<Vec<ObjectHandle>, StoreError> {
        let fetched = self.load_fetched_versions(event)?;
        let mut versions = self.objects.ignoring_quarantine().list_versions_with_lost(event, &fetched)?;
        if !versions.last().is_some_and(|newest| newest.is_lost() || self.objects.is_quarantined(newest)) {
            return Ok(versions);
        }

        let Some(fallback) = self.objects.current_handle(event)? else {
            if let Some(newest) = versions.last_mut() {
                newest.is_withdrawn = true;
            }
            return Ok(versions);
        };

        versions.retain(|handle| {
            let version = handle.object.version;
            handle.object != fallback.object && (version < fallback.object.version || fetched.contains(&version))
        });
        versions.push(fallback);
        Ok(versions)
    }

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
    fn should_cache_event(&self, handle: &ObjectHandle) -> Result<bool, StoreError> {
        let is_whole = self.element_filter.is_none() || has_non_misp_format(handle);
        if !self.caches_large_events || !is_whole {
            return Ok(false);
        }
        Ok(self.objects.resolve_visibility(handle)?.grant().is_some_and(|grant| grant.strictest_tlp() < Tlp::Red))
    }

    /// Opens an event through the hub's cache, which asks policy each time.
    fn open_cached_event(&self, handle: &ObjectHandle) -> Result<Option<EventView>, StoreError> {
        let mut opened = None;
        let cached = self.objects.derive_cached(handle, |authorised| {
            opened = self.register_ids_and_render(authorised);
            opened.as_ref()?.shared_portions().filter(|portions| portions.bytes() <= CACHED_BYTES_MAX).map(CachedEvent)
        })?;
        Ok(opened.or_else(|| Some(EventView::from_shared_portions(cached?.0.clone(), self.find_publish_time(handle)))))
    }

    /// A copy of this reader that, if `adds_related`, fills in `RelatedEvent` while opening a published event.
    pub(crate) fn with_related_events(&self, adds_related: bool) -> Self {
        Self { adds_related, ..self.clone() }
    }

    /// Finds the events related to an already rendered event's published version. Large events, written in portions, get none.
    pub(crate) fn find_related(&self, event: &EventView) -> Result<RelatedEvents, StoreError> {
        let reader = self.with_other_formats();
        let handle = if matches!(event, EventView::Small(_)) { reader.current_handle(event.uuid())? } else { None };
        // Exclude TLP:RED, so that reopening the event does not add a second access log entry.
        let shown = handle.map_or(Ok(None), |handle| reader.objects.without_red_or_authorship().open(&handle))?;
        shown.map_or_else(|| Ok(RelatedEvents::default()), |shown| self.find_related_to_view(&shown))
    }

    fn find_related_to_view(&self, shown: &AuthorisedView) -> Result<RelatedEvents, StoreError> {
        let mut related = RelatedEvents::default();
        if shown.view().units().len() > UNITS_MAX {
            return Ok(related);
        }

        // Authorship of this event must not grant extra access to related events.
        let objects = self.objects.with_all_formats().without_red_or_authorship();
        let reader = Self { objects, adds_related: false, ..self.clone() };

        // As in MISP, only values correlate.
        for hit in reader.objects.find_related(shown, &self.events.benign.get_or_rebuild_guard())?.hits {
            let handle = &hit.object.handle;
            let line =
                if reader.handles_kind_of_event(&handle.object.uuid) { reader.load_index_entry(handle)? } else { None };
            let Some(line) = line else { continue };
            let fields = FIELDS.iter().filter_map(|key| Some(((*key).to_owned(), line.fields().get(*key)?.clone())));
            let mut fields = Map::from_iter(fields);
            shorten_title(&mut fields);
            related.0.push(json!({ "Event": fields }));
        }
        Ok(related)
    }
}

/// A larger event would displace too much else from the hub's cache.
const CACHED_BYTES_MAX: usize = 64 << 20;

/// A large event that cannot be opened in part, such as a converted one.
struct CachedEvent(Arc<EventPortions>);

impl Memo for CachedEvent {
    fn heap_bytes(&self) -> usize {
        self.0.bytes()
    }
}

/// Larger events are served in portions, without `RelatedEvent`, so they are not correlated.
const UNITS_MAX: usize = 10_000;
/// The fields that MISP includes for a related event.
const FIELDS: [&str; 13] = [
    "id",
    "date",
    "threat_level_id",
    "info",
    "published",
    "uuid",
    "analysis",
    "timestamp",
    "distribution",
    "org_id",
    "orgc_id",
    "Org",
    "Orgc",
];

/// The members of an event's `RelatedEvent`, best first.
#[derive(Default)]
pub(crate) struct RelatedEvents(Vec<Value>);

impl RelatedEvents {
    /// Appends these events to any that the author's server listed in `RelatedEvent`.
    pub(crate) fn move_into_event(&mut self, event: &mut ServedEvent) {
        if self.0.is_empty() {
            return;
        }
        let Value::Array(listed) = event.fields_mut().entry("RelatedEvent").or_insert_with(|| json!([])) else {
            return;
        };
        for related in std::mem::take(&mut self.0) {
            if !listed.iter().any(|known| known.pointer("/Event/uuid") == related.pointer("/Event/uuid")) {
                listed.push(related);
            }
        }
    }
}
