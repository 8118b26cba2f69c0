//! Runs a parsed search: collects one page of matches, and writes it in the requested format.
//!
//! An account with arrival times that asks for deleted attributes gets what has ended as MISP presents a deletion.

use std::borrow::Cow;
use std::io::Write;
use std::ops::ControlFlow;

use cresset_hub::access::{ObjectHandle, Query};
use cresset_interop::misp::served::{Fields, ServedEvent};
use cresset_interop::misp::warninglist::WarningLists;
use cresset_interop::stix::{BundleWriter, EventConverter, SharedStixObjects};
use cresset_misp_events::{
    DocumentWriter, Page, Placeholders, RestSearchScope, ResultOrder, SearchCriteria, SightingsByAttribute, SortKey,
    WithSightings,
};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde_json::Value;

use super::output_options::{self, ReturnFormat, SearchOutputOptions};
use super::results::{self, DetectionResultFilter, PagePosition, RestSearchPage};
use crate::api::error::{ApiError, Result};
use crate::api::events::{response_write_error, write_event_json};
use crate::api::state::ResponseWriter;
use crate::contributions::ContributionError;
use crate::ids::{host_organisation, parse_json_uuid};
use crate::reader::{Ending, EventReader, EventView, ListedEvent, ListingScope, RelatedEvents};

pub(super) struct RestSearch<'r, 'a> {
    pub(super) reader: &'r EventReader<'a>,
    /// Selects the published events that may match.
    pub(super) query: &'r Query,
    pub(super) criteria: &'r SearchCriteria,
    pub(super) options: &'r SearchOutputOptions,
    pub(super) warning_lists: &'r WarningLists,
    pub(super) detection_filter: Option<&'r DetectionResultFilter<'r>>,
}

impl RestSearch<'_, '_> {
    /// Collects the requested page of results.
    pub(super) fn collect_result_page(&self) -> Result<RestSearchPage> {
        let Self { criteria, options, .. } = *self;
        let mut page = RestSearchPage::new(criteria, options.format);
        if options.format == ReturnFormat::Text && criteria.is_plain() && !options.without_listed {
            self.fill_with_values(&mut page)?;
            return if page.is_too_long() { Err(ApiError::response_too_long()) } else { Ok(page) };
        }

        match &criteria.order {
            Some(order) if order.is_by_event() => self.fill_in_event_order(order, &mut page)?,
            _ => self.fill_in_listing_order(&mut page)?,
        }

        if page.is_too_long() {
            let is_deep_page = criteria.page.before > 0 && self.sorts_elements();
            return Err(if is_deep_page { ApiError::too_many_results() } else { ApiError::response_too_long() });
        }
        page.append_sorted_results();
        Ok(page)
    }

    pub(super) fn sorts_elements(&self) -> bool {
        self.criteria.order.as_ref().is_some_and(|order| !order.is_by_event())
    }

    /// Whether time, sightings or warning lists decide what is a result, beside the events themselves.
    pub(super) fn may_exclude_matches(&self) -> bool {
        self.detection_filter.is_some_and(DetectionResultFilter::may_exclude)
    }

    /// Fills the page in an order that comes from records or index entries, so events are sorted before any is opened.
    fn fill_in_event_order(&self, order: &ResultOrder, page: &mut RestSearchPage) -> Result<()> {
        let mut events = Vec::<(SortKey, ObjectUuid)>::new();
        self.reader.for_each_listed_event(self.listing_scope(), self.query, &mut |listed| {
            if self.entry_may_match(listed)?
                && let Some(key) = listed.compute_sort_key(order)?
            {
                events.push((key, *listed.uuid()));
            }
            Ok(ControlFlow::Continue(()))
        })?;

        events.sort_unstable();
        for (_, uuid) in events {
            if self.add_matches_until_full(self.reader.open_listed_event(self.listing_scope(), uuid)?, page)?.is_break()
            {
                break;
            }
        }
        Ok(())
    }

    /// Fills the page from the events as they are listed. Reads ahead if every event will be opened.
    fn fill_in_listing_order(&self, page: &mut RestSearchPage) -> Result<()> {
        let Self { reader, criteria, query, .. } = *self;
        let mut visit = |listed: &ListedEvent<'_, '_>| self.add_matches_until_full(self.open_candidate(listed)?, page);

        let opens_every_event = !query.terms.is_empty() || !criteria.asks_for_event_fields();
        if opens_every_event {
            // One extra result shows that the page is full.
            let expected = criteria.page.skipped().saturating_add(criteria.page.taken()).saturating_add(1);
            let accept = |handle: &ObjectHandle| reader.matches_times(criteria, handle);
            reader.for_each_prefetched_event(self.listing_scope(), query, accept, expected, &mut visit)?;
        } else {
            reader.for_each_listed_event(self.listing_scope(), query, &mut visit)?;
        }
        Ok(())
    }

    /// Opens an event if it passes the filters on event fields.
    fn open_candidate(&self, listed: &ListedEvent<'_, '_>) -> Result<Option<EventView>, ContributionError> {
        // Events selected by an index nearly always match, so they are opened without checking their entries first.
        if listed.published_handle().is_some() && !self.query.terms.is_empty() {
            let may_hold = |event: &EventView| event.to_index_entry().is_some_and(|line| self.criteria.may_hold(&line));
            return Ok(listed.open()?.filter(|event| !self.criteria.asks_for_event_fields() || may_hold(event)));
        }
        Ok(if self.entry_may_match(listed)? { listed.open()? } else { None })
    }

    /// Whether an event may match, judging by its times and its index entry. That of a published event is read only if needed.
    pub(super) fn entry_may_match(&self, listed: &ListedEvent<'_, '_>) -> Result<bool, ContributionError> {
        Ok(match listed.published_handle() {
            Some(handle) if !self.reader.matches_times(self.criteria, handle) => false,
            Some(_) if !self.criteria.asks_for_event_fields() => true,
            _ => listed.load_index_entry()?.is_some_and(|line| self.criteria.may_hold(&line)),
        })
    }

    /// Adds the matches of an event, if there is one. Breaks once the page is full or too long.
    fn add_matches_until_full(
        &self,
        event: Option<EventView>,
        page: &mut RestSearchPage,
    ) -> Result<ControlFlow<()>, ContributionError> {
        let has_room = match event {
            Some(event) => self.add_matches(&event, page)?,
            None => true,
        };
        Ok(if has_room && !page.is_too_long() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    }

    /// Runs a plain search for a list of values, which renders only the events that need it.
    fn fill_with_values(&self, page: &mut RestSearchPage) -> Result<(), ContributionError> {
        self.reader.for_each_listed_event(ListingScope::Published, self.query, &mut |listed| {
            let (Some(handle), true) = (listed.published_handle(), self.entry_may_match(listed)?) else {
                return Ok(ControlFlow::Continue(()));
            };

            // Reading the indicators directly is much cheaper than rendering the event, but not always possible.
            let Some(mut indicators) = self.reader.find_matching_indicators_without_rendering(handle, self.criteria)?
            else {
                return self.add_matches_until_full(listed.open()?, page);
            };
            if let Some(filter) = self.detection_filter {
                filter.remove_excluded_indicators(handle, &mut indicators)?;
            }
            let has_room = page.add_results(results::render_block_list(indicators));
            Ok(if has_room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })
    }

    /// Analysts find their organisation's drafts, as in MISP. Exports and arrival times are for published events only.
    pub(super) fn listing_scope(&self) -> ListingScope {
        let is_for_people = matches!(self.options.format, ReturnFormat::Json | ReturnFormat::Csv);
        let with_drafts = is_for_people && !self.criteria.asks_for_published() && !self.reader.has_arrival_times();
        if with_drafts { ListingScope::WithDrafts } else { ListingScope::Published }
    }

    /// Whether the search would have a result if PAP allowed it.
    pub(super) fn has_results_without_pap(&self) -> Result<bool> {
        let mut criteria = self.criteria.clone();
        criteria.page = Page { limit: Some(1), before: 0 };
        criteria.order = None;
        let probe = RestSearch { reader: &self.reader.without_pap(), criteria: &criteria, ..*self };
        Ok(!probe.collect_result_page()?.is_empty())
    }

    /// Adds an event's matches to the results; returns whether the page has room for more.
    fn add_matches(&self, event: &EventView, page: &mut RestSearchPage) -> Result<bool, ContributionError> {
        if self.options.scope == RestSearchScope::Events && !self.matches_after_filtering(event)? {
            return Ok(true);
        }
        if self.options.returns_events() { self.add_event(event, page) } else { self.add_elements(event, page) }
    }

    /// Adds an event's matching attributes or objects; returns whether the page has room for more.
    fn add_elements(&self, event: &EventView, page: &mut RestSearchPage) -> Result<bool, ContributionError> {
        let mut sightings = self.load_sightings(event)?;
        for portion in event.readable_portions() {
            let mut portion = self.filter_and_score_portion(portion)?;
            if self.options.with_sightings {
                portion.to_mut().add_sightings(&mut sightings);
            }

            let found = results::select_elements(&portion, self.criteria, self.options);
            let has_room = page.add_results(results::render_matches(
                &portion,
                found,
                self.criteria,
                self.options,
                self.warning_lists,
            ));
            if !has_room || page.is_too_long() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether an event still matches after the detection and warning-list filters.
    pub(super) fn matches_after_filtering(&self, event: &EventView) -> Result<bool, StoreError> {
        for portion in event.readable_portions().filter(|portion| self.criteria.accept_event(portion)) {
            if self.criteria.accept_event(&*self.filter_and_score_portion(portion)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds a whole event; a large one is rendered only when it is written.
    pub(super) fn add_event(&self, event: &EventView, page: &mut RestSearchPage) -> Result<bool, ContributionError> {
        // Recording can fail, and a small event can have any number of endings.
        let is_streamed = matches!(event, EventView::Large(_)) || self.records_results();
        match page.begin_next_result() {
            PagePosition::Before => Ok(true),
            PagePosition::After => Ok(false),
            PagePosition::On if is_streamed => {
                page.large_events.push((std::mem::take(&mut page.text), *event.uuid()));
                Ok(true)
            }
            // Writing to memory cannot fail.
            PagePosition::On => {
                Ok(self.write_event(event, self.load_sightings(event)?, &mut page.shared, &mut page.text)?.is_ok())
            }
        }
    }

    /// Writes one event of a search result as MISP JSON or STIX, filtered and enriched as the search asks. `shared`
    /// collects the STIX objects that several events have in common. The outer error comes from the store, the
    /// inner one from writing to `out`.
    fn write_event(
        &self,
        event: &EventView,
        mut sightings: SightingsByAttribute,
        shared: &mut SharedStixObjects,
        out: &mut dyn Write,
    ) -> Result<Result<()>, StoreError> {
        // Related events are looked up only on request, and only for JSON.
        let with_related = self.options.with_related && self.options.format == ReturnFormat::Json;
        let mut related = if with_related { self.reader.find_related(event)? } else { RelatedEvents::default() };

        // A large event is written in portions. This callback prepares each of them.
        let mut store_error = None;
        let change = |portion: &mut ServedEvent| {
            // This callback cannot fail. So that nothing unfiltered is written, empty the portion and fail afterwards.
            if let Some(filter) = self.detection_filter
                && let Err(error) = filter.filter_and_score(portion)
            {
                portion.retain(|_| false);
                store_error = Some(error);
            }

            portion.add_sightings(&mut sightings);
            if self.options.without_listed {
                self.remove_warning_listed(portion);
            }
            related.move_into_event(portion);
            self.criteria.narrow(portion);
            if self.criteria.metadata {
                portion.retain_metadata();
            }
            self.options.detail.apply_detail_options_recursively(portion.fields_mut(), self.warning_lists);
        };

        let written = match self.options.format {
            ReturnFormat::Stix => write_stix(event, change, shared, out),
            _ if self.records_results() => self.write_recorded_event(event, change, out),
            _ => write_event_json(event, change, &Fields::new(), out),
        };

        // Now report the error that the callback could not return.
        store_error.map_or(Ok(written), Err)
    }

    pub(super) fn write_response(&self, mut page: RestSearchPage, out: &mut ResponseWriter) -> Result<()> {
        if self.options.format != ReturnFormat::Stix {
            return self.write_results(&mut page, out);
        }
        let mut bundle = BundleWriter::new(out);
        self.write_results(&mut page, &mut bundle)?;
        bundle.finish(page.shared, &host_organisation(&self.reader.events.hub)).map_err(response_write_error)
    }

    fn write_results(&self, page: &mut RestSearchPage, out: &mut dyn Write) -> Result<()> {
        out.write_all(self.options.body_prefix().as_bytes()).map_err(response_write_error)?;
        for (before, uuid) in &page.large_events {
            out.write_all(before).map_err(response_write_error)?;
            // For a slow client this runs much later, so reread the event under the current policy. If it is gone, the response
            // fails.
            let reader = &self.reader.with_current_policy();
            let event = match reader.open_listed_event(self.listing_scope(), *uuid)? {
                Some(event) => event,
                None => self.open_ended_event(uuid)?.ok_or_else(ApiError::interrupted)?,
            };
            RestSearch { reader, ..*self }.write_event(
                &event,
                self.load_sightings(&event)?,
                &mut page.shared,
                out,
            )??;
        }
        out.write_all(&page.text).map_err(response_write_error)
    }

    pub(super) fn load_sightings(&self, event: &EventView) -> Result<SightingsByAttribute, ContributionError> {
        let seen = if self.options.with_sightings { self.reader.load_sightings_with_draft(event)? } else { Vec::new() };
        Ok(seen.into_iter().collect())
    }

    pub(super) fn filter_and_score_portion<'e>(
        &self,
        mut portion: Cow<'e, ServedEvent>,
    ) -> Result<Cow<'e, ServedEvent>, StoreError> {
        if self.options.without_listed {
            self.remove_warning_listed(portion.to_mut());
        }
        match self.detection_filter {
            Some(screen) => screen.filter_and_score_cow(portion),
            None => Ok(portion),
        }
    }

    fn remove_warning_listed(&self, portion: &mut ServedEvent) {
        portion.retain(|element| output_options::find_warning_list_matches(element, self.warning_lists).is_empty());
    }

    /// Whether the hub remembers this search's results, to report their ends later.
    pub(super) fn records_results(&self) -> bool {
        self.reader.has_arrival_times()
            && self.options.format == ReturnFormat::Json
            && self.options.scope != RestSearchScope::Objects
    }

    pub(super) fn reports_endings(&self) -> bool {
        self.records_results() && self.criteria.asks_for_endings()
    }

    /// The empty event that stands beside an ending, if the search asks for this event's endings.
    pub(super) fn build_matching_placeholder(&self, event: &ObjectUuid) -> Option<ServedEvent> {
        if !self.reports_endings() {
            return None;
        }
        self.reader.build_ending_placeholder(event).filter(|placeholder| self.criteria.accept_endings_of(placeholder))
    }

    /// The result for an event that has ended as a whole.
    pub(super) fn open_ended_event(&self, event: &ObjectUuid) -> Result<Option<EventView>, StoreError> {
        let Some(mut placeholder) = self.build_matching_placeholder(event) else { return Ok(None) };
        placeholder.fields_mut().insert("deleted".into(), true.into());
        let is_result = self.criteria.accept_uuid(event, event) && self.reader.has_event_ended(event)?;
        Ok(is_result.then(|| placeholder.into()))
    }

    pub(super) fn list_matching_endings(&self, event: &ObjectUuid) -> Result<Vec<Ending>, StoreError> {
        let mut endings = self.reader.list_endings(event)?;
        endings.retain(|Ending { attribute, time }| {
            self.criteria.accept_ending_time(*time) && self.criteria.accept_uuid(event, attribute)
        });
        // Registering an id again recalls the number that it got after a collision.
        self.reader.events.ids.register(&Vec::from_iter(endings.iter().map(|ending| ending.attribute)));
        Ok(endings)
    }

    pub(super) fn build_deleted_attribute(&self, placeholder: &ServedEvent, ending: Ending) -> Fields {
        let id = self.reader.events.ids.numbering().number_of(&ending.attribute);
        placeholder.build_deleted_attribute(&ending.attribute, id, ending.time)
    }

    /// Writes an event with its ended attributes, and records what the account gets. `change` edits each portion first.
    fn write_recorded_event(
        &self,
        event: &EventView,
        mut change: impl FnMut(&mut ServedEvent),
        out: &mut dyn Write,
    ) -> Result<()> {
        let uuid = event.uuid();
        let mut document = DocumentWriter::new(out).map_err(response_write_error)?;
        if !self.criteria.metadata
            && let Some(placeholder) = self.build_matching_placeholder(uuid)
        {
            for endings in self.list_matching_endings(uuid)?.chunks(ENDINGS_PER_PORTION) {
                let deleted = endings.iter().map(|ending| self.build_deleted_attribute(&placeholder, *ending));
                let mut portion = placeholder.clone();
                portion.fields_mut().insert("Attribute".into(), deleted.map(Value::Object).collect());
                document.add(portion).map_err(response_write_error)?;
            }
        }

        for portion in event.portions() {
            let mut portion = portion.map_err(|_| ApiError::event_not_found())?.into_owned();
            change(&mut portion);
            let attributes = portion.attributes().filter_map(|(_, attribute)| parse_json_uuid(attribute.get("uuid")));
            self.reader.record_served([(*uuid, attributes.chain([*uuid]).collect())])?;
            document.add(portion).map_err(response_write_error)?;
        }
        document.finish(&Fields::new()).map_err(response_write_error)
    }
}

/// Converts a MISP event to STIX objects, and writes them separated by commas, as members of a JSON array that the
/// caller opens and closes. To bound memory, the event is read in portions, each of which `change` may edit first.
/// Objects that several events have in common go to `shared` instead, to be written only once.
fn write_stix(
    event: &EventView,
    mut change: impl FnMut(&mut ServedEvent),
    shared: &mut SharedStixObjects,
    out: &mut dyn Write,
) -> Result<()> {
    let mut separator = "";
    let mut write = |object: &Value| {
        write!(out, "{}{object}", std::mem::replace(&mut separator, ",")).map_err(response_write_error)
    };

    let mut converter = EventConverter::default();
    let mut metadata = None;
    for portion in event.portions() {
        let mut portion = portion.map_err(|_| ApiError::event_not_found())?.into_owned();
        change(&mut portion);
        converter.add(&portion).iter().try_for_each(&mut write)?;

        // The content is written. Keep only the event's general fields, such as its title.
        portion.retain_metadata();
        metadata = Some(portion);
    }

    // The report that ties the objects together needs only the event's metadata, which every portion has.
    let report = converter.finish(&metadata.ok_or_else(ApiError::event_not_found)?);
    report.shared.into_iter().for_each(|object| shared.add(object));
    report.results.iter().flatten().try_for_each(write)
}

/// Deleted attributes that are built at a time.
const ENDINGS_PER_PORTION: usize = 1_000;
