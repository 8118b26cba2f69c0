//! Published events.

use cresset_hub::access::{
    AnchoringSummary, AuthorisedView, ObjectHandle, Query, SearchTerm, TermMatcher, ValueMatches, Visibility,
};
use cresset_interop::indicator::{Indicator, plain_matches};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::{
    EventName, EventPortions, IndexEntry, SearchCriteria, ServerContext, annotation_events, portable_uuid,
};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::converted::has_non_misp_format;
use super::view::log_rebuild_error;
use super::{EventReader, EventView, MispEventService};
use crate::organisations::{host_organisation, member_organisation};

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
            Ok(event.map(|event| match_event(&handle, &event, matcher)).unwrap_or_default())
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
    pub(super) fn render_view(
        &self,
        handle: &ObjectHandle,
        is_anonymous: bool,
        view: VerifiedView,
    ) -> Option<EventView> {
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
