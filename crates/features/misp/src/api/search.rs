//! `restSearch`: events, attributes and objects, in MISP's own JSON and in the forms that other tools read.

mod decay;
mod detail;
mod detection;
pub(super) mod download;
mod matches;
mod output_options;
mod results;
mod url;

use std::borrow::Cow;
use std::io::Write;
use std::ops::ControlFlow;

use axum::extract::State;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_gateway::limits::pad_search;
use cresset_hub::access::{ObjectHandle, Query, ReadLane};
use cresset_interop::misp::server::{
    Fields, IndexFeature, Page, RestSearchScope, SearchCriteria, ServedEvent, SightingsByAttribute,
};
use cresset_interop::misp::warninglist::WarningLists;
use cresset_interop::stix::{BundleWriter, EventConverter, SharedStixObjects};
use cresset_provenance::StoreError;
use serde_json::Value;
use tokio::time::Instant;

use self::detection::DetectionResultFilter;
use self::output_options::{ReturnFormat, SearchOutputOptions};
use self::results::{PagePosition, RestSearchPage};
use super::error::{ApiError, Result};
use super::events::{write_error, write_event_json};
use super::params::MispParams;
use super::streaming::{ResponseWriter, stream_response};
use super::{Api, schemas};
use crate::contributions::ContributionError;
use crate::organisations::host_organisation;
use crate::reader::{EventReader, EventView, ListedEvent, ListingScope, RelatedEvents};

/// Searches events.
#[utoipa::path(
    method(get, post),
    path = "/events/restSearch",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn events(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    rest_search(api, caller, params, RestSearchScope::Events).await
}

/// Searches attributes across events.
#[utoipa::path(
    method(get, post),
    path = "/attributes/restSearch",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn attributes(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    rest_search(api, caller, params, RestSearchScope::Attributes).await
}

/// Searches objects across events.
#[utoipa::path(
    method(get, post),
    path = "/objects/restSearch",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn objects(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    rest_search(api, caller, params, RestSearchScope::Objects).await
}

async fn rest_search(api: Api, caller: Caller, params: MispParams, scope: RestSearchScope) -> Result<Response> {
    search(api, caller, url::collect_parameters(params, url::positional_names(scope))?, scope).await
}

/// Runs a search as `caller`, and streams the results in the requested format.
async fn search(State(api): Api, caller: Caller, params: Fields, scope: RestSearchScope) -> Result<Response> {
    let criteria = SearchCriteria::read(&params, scope, api.hub.now().0)?;
    let options = SearchOutputOptions::from_params(&params, scope)?;
    let criteria = if options.format.is_for_detection() { criteria.for_detection() } else { criteria };
    if options.format == ReturnFormat::Suricata && !criteria.admits_indicators() {
        let message =
            "There are no rules for attributes that are deleted or have `to_ids` off. Ask for them in another format.";
        return Err(ApiError::bad_request(message));
    }

    let publisher = api.publisher.clone();
    let started = Instant::now();
    let is_lookup = is_value_lookup(&criteria);
    let lane = if is_lookup { ReadLane::Lookup } else { ReadLane::Bulk };

    let response = stream_response(api, caller, options.output_target().in_lane(lane), move |reader, out| {
        let reader = reader.with_other_formats();
        let reader = &if options.has_single_elements() { reader.for_attribute_search(&criteria)? } else { reader };
        let query = reader.build_search_query(&criteria)?;
        let guard = publisher.benign().current_guard();
        let detection = DetectionResultFilter::new(reader, &criteria, &options)?;
        let search = RestSearch {
            reader,
            query: &query,
            criteria: &criteria,
            options: &options,
            warning_lists: guard.warning_lists(),
            detection_filter: detection.as_ref(),
        };

        let page = search.run()?;

        // Say so if a block list is empty only because PAP labels forbid acting on the matches.
        let is_emptied_by_pap = options.format.is_for_detection() && page.is_empty() && search.is_limited_by_pap()?;
        out.headers = options.response_headers(page.count, page.skipped, is_emptied_by_pap);
        search.write_response(page, out)?;
        out.write_all(options.body_suffix(is_emptied_by_pap).as_bytes()).map_err(write_error)
    });
    let response = response.await;

    // Pad the latency: the index also finds hidden events, and the time to filter them out could reveal them.
    if is_lookup {
        pad_search(started).await;
    }
    response
}

/// Whether a search asks for particular values, elements or words, as opposed to a bulk export.
fn is_value_lookup(criteria: &SearchCriteria) -> bool {
    let selection = criteria.selection();
    let mut features = selection.required.iter().flatten();
    features.any(|feature| matches!(feature, IndexFeature::Value(_) | IndexFeature::Element(_)))
        || !criteria.required_words().is_empty()
}

struct RestSearch<'r, 'a> {
    reader: &'r EventReader<'a>,
    /// Selects the published events that may match.
    query: &'r Query,
    criteria: &'r SearchCriteria,
    options: &'r SearchOutputOptions,
    warning_lists: &'r WarningLists,
    detection_filter: Option<&'r DetectionResultFilter<'r>>,
}

impl RestSearch<'_, '_> {
    /// Collects the requested page of results.
    fn run(&self) -> Result<RestSearchPage> {
        let Self { reader, criteria, options: form, .. } = *self;
        if form.format == ReturnFormat::Text && criteria.is_plain() && !form.without_listed {
            return self.list_values();
        }

        let mut page = RestSearchPage::new(criteria, form.format);
        let accept = |handle: &ObjectHandle| criteria.accept_published(handle.object.version, handle.stored);
        // An order by event comes from records or index entries, so events are sorted before any is opened.
        let event_order = criteria.order.as_ref().filter(|order| order.is_by_event());
        let mut to_sort = Vec::new();
        // Events selected by an index nearly always match, so they are opened without checking their entries first.
        let is_selective = !self.query.terms.is_empty() && event_order.is_none();

        let mut visit = |listed: &ListedEvent<'_, '_>| -> Result<ControlFlow<()>, ContributionError> {
            match listed.published_handle() {
                Some(handle) if !accept(handle) => return Ok(ControlFlow::Continue(())),
                Some(_) if is_selective => return self.fill_page(self.open_if_matching(listed)?, &mut page),
                _ => {}
            }
            if !self.entry_may_match(listed)? {
                return Ok(ControlFlow::Continue(()));
            }

            let Some(order) = event_order else { return self.fill_page(listed.open()?, &mut page) };
            if let Some(key) = listed.sort_key(order)? {
                to_sort.push((key, *listed.uuid()));
            }
            Ok(ControlFlow::Continue(()))
        };

        let opens_every_event = is_selective || (event_order.is_none() && !criteria.asks_for_event_fields());
        if opens_every_event {
            // One extra result shows that the page is full.
            let expected = criteria.page.skipped().saturating_add(criteria.page.taken()).saturating_add(1);
            reader.for_each_prefetched_event(self.listing_scope(), self.query, accept, expected, &mut visit)?;
        } else {
            reader.for_each_listed_event(self.listing_scope(), self.query, &mut visit)?;
        }

        to_sort.sort_unstable();
        for (_, uuid) in to_sort {
            if self.fill_page(reader.open_listed_event(self.listing_scope(), uuid)?, &mut page)?.is_break() {
                break;
            }
        }

        if page.is_too_long() {
            return Err(ApiError::response_too_long());
        }
        page.finish_sorting();
        Ok(page)
    }

    /// Opens a published event, and returns it if it passes the filters on event fields.
    fn open_if_matching(&self, listed: &ListedEvent<'_, '_>) -> Result<Option<EventView>, ContributionError> {
        let Some(event) = listed.open()? else { return Ok(None) };
        if self.criteria.asks_for_event_fields()
            && !event.to_index_entry().is_some_and(|line| self.criteria.may_hold(&line))
        {
            return Ok(None);
        }
        Ok(Some(event))
    }

    /// Whether an event may match, judging by its index entry. That of a published event is read only if needed.
    fn entry_may_match(&self, listed: &ListedEvent<'_, '_>) -> Result<bool, ContributionError> {
        if listed.published_handle().is_some() && !self.criteria.asks_for_event_fields() {
            return Ok(true);
        }
        Ok(listed.index_entry()?.is_some_and(|line| self.criteria.may_hold(&line)))
    }

    /// Adds the matches of an event, if there is one. Breaks once the page is full or too long.
    fn fill_page(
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
    fn list_values(&self) -> Result<RestSearchPage> {
        let Self { reader, criteria, options: form, .. } = *self;
        let mut page = RestSearchPage::new(criteria, form.format);

        for handle in reader.scan(self.query) {
            let handle = &handle?;
            if !criteria.accept_published(handle.object.version, handle.stored) {
                continue;
            }
            if criteria.asks_for_event_fields()
                && !reader.load_index_entry(handle)?.is_some_and(|line| criteria.may_hold(&line))
            {
                continue;
            }

            // Reading the indicators directly is much cheaper than rendering the event, but not always possible.
            let has_room = if let Some(mut indicators) = reader.find_plain_matches(handle, criteria)? {
                if let Some(filter) = self.detection_filter {
                    filter.retain(handle, &mut indicators)?;
                }
                page.add(matches::render_block_list(indicators))
            } else if let Some(event) = reader.load_content(handle)? {
                self.add_matches(&event, &mut page)?
            } else {
                true
            };
            if !has_room {
                break;
            }
        }

        if page.is_too_long() { Err(ApiError::response_too_long()) } else { Ok(page) }
    }

    /// Analysts find their organisation's drafts, as in MISP. Exports to other tools have published events only.
    fn listing_scope(&self) -> ListingScope {
        let is_for_people = matches!(self.options.format, ReturnFormat::Json | ReturnFormat::Csv);
        let with_drafts = is_for_people && !self.criteria.asks_for_published();
        if with_drafts { ListingScope::WithDrafts } else { ListingScope::Published }
    }

    /// Whether the search would have a result if PAP allowed it.
    fn is_limited_by_pap(&self) -> Result<bool> {
        let mut criteria = self.criteria.clone();
        criteria.page = Page { limit: Some(1), before: 0 };
        criteria.order = None;
        let probe = RestSearch { reader: &self.reader.without_pap(), criteria: &criteria, ..*self };
        Ok(!probe.run()?.is_empty())
    }

    /// Adds an event's matches to the results; returns whether the page has room for more.
    fn add_matches(&self, event: &EventView, page: &mut RestSearchPage) -> Result<bool, ContributionError> {
        let Self { criteria, options: form, .. } = *self;
        if form.scope == RestSearchScope::Events {
            if !self.matches_after_filtering(event)? {
                return Ok(true);
            }

            // These formats have one result for each event. The others list its attributes.
            if matches!(form.format, ReturnFormat::Json | ReturnFormat::Stix) {
                return self.add_event(event, page);
            }
        }

        let mut sightings = self.load_sightings(event)?;
        for portion in event.readable_portions() {
            let mut portion = self.filter_portion(portion)?;
            if form.with_sightings {
                portion.to_mut().add_sightings(&mut sightings);
            }
            if !page.add(matches::find_and_render(&portion, criteria, form, self.warning_lists)) || page.is_too_long() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether an event still matches after the detection and warning-list filters.
    fn matches_after_filtering(&self, event: &EventView) -> Result<bool, StoreError> {
        for portion in event.readable_portions().filter(|portion| self.criteria.accept_event(portion)) {
            if self.criteria.accept_event(&*self.filter_portion(portion)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds a whole event; a large one is rendered only when it is written.
    fn add_event(&self, event: &EventView, page: &mut RestSearchPage) -> Result<bool, ContributionError> {
        match (page.next_position(), event) {
            (PagePosition::Before, _) => Ok(true),
            (PagePosition::After, _) => Ok(false),
            (PagePosition::On, EventView::Large(_)) => {
                page.large_events.push((std::mem::take(&mut page.text), *event.uuid()));
                Ok(true)
            }
            // Writing to memory cannot fail.
            (PagePosition::On, EventView::Small(_)) => {
                Ok(self.write_event(event, self.load_sightings(event)?, &mut page.shared, &mut page.text)?.is_ok())
            }
        }
    }

    /// Filters one event and writes it as JSON or STIX. The outer error comes from the store, the inner one from writing to `out`.
    fn write_event(
        &self,
        event: &EventView,
        mut sightings: SightingsByAttribute,
        shared: &mut SharedStixObjects,
        out: &mut dyn Write,
    ) -> Result<Result<()>, StoreError> {
        let with_related = self.options.with_related && self.options.format == ReturnFormat::Json;
        let mut related = if with_related { self.reader.find_related(event)? } else { RelatedEvents::default() };

        let mut store_error = None;
        let change = |portion: &mut ServedEvent| {
            // This callback cannot fail. So that nothing unfiltered is written, empty the portion and fail afterwards.
            if let Some(filter) = self.detection_filter
                && let Err(error) = filter.apply(portion)
            {
                portion.retain(|_| false);
                store_error = Some(error);
            }

            portion.add_sightings(&mut sightings);
            if self.options.without_listed {
                self.remove_warning_listed(portion);
            }
            related.add_to(portion);
            self.criteria.narrow(portion);
            if self.criteria.metadata {
                portion.retain_metadata();
            }
            self.options.detail.apply_to_element(portion.fields_mut(), self.warning_lists);
        };

        let written = match self.options.format {
            ReturnFormat::Stix => write_stix(event, change, shared, out),
            _ => write_event_json(event, change, &Fields::new(), out),
        };
        match store_error {
            Some(error) => Err(error),
            None => Ok(written),
        }
    }

    fn write_response(&self, mut page: RestSearchPage, out: &mut ResponseWriter) -> Result<()> {
        if self.options.format != ReturnFormat::Stix {
            return self.write_results(&mut page, out);
        }
        let mut bundle = BundleWriter::new(out);
        self.write_results(&mut page, &mut bundle)?;
        bundle.finish(page.shared, &host_organisation(&self.reader.events.hub)).map_err(write_error)
    }

    fn write_results(&self, page: &mut RestSearchPage, out: &mut dyn Write) -> Result<()> {
        out.write_all(self.options.body_prefix().as_bytes()).map_err(write_error)?;
        for (before, uuid) in &page.large_events {
            out.write_all(before).map_err(write_error)?;
            // For a slow client this runs much later, so reread the event under the current policy. If it is gone, the response
            // fails.
            let event = self
                .reader
                .with_current_policy()
                .open_listed_event(self.listing_scope(), *uuid)?
                .ok_or_else(ApiError::interrupted)?;
            self.write_event(&event, self.load_sightings(&event)?, &mut page.shared, out)??;
        }
        out.write_all(&page.text).map_err(write_error)
    }

    fn load_sightings(&self, event: &EventView) -> Result<SightingsByAttribute, ContributionError> {
        let seen = if self.options.with_sightings { self.reader.load_sightings_with_draft(event)? } else { Vec::new() };
        Ok(seen.into_iter().collect())
    }

    fn filter_portion<'e>(&self, mut portion: Cow<'e, ServedEvent>) -> Result<Cow<'e, ServedEvent>, StoreError> {
        if self.options.without_listed {
            self.remove_warning_listed(portion.to_mut());
        }
        match self.detection_filter {
            Some(screen) => screen.apply_copy_on_write(portion),
            None => Ok(portion),
        }
    }

    fn remove_warning_listed(&self, portion: &mut ServedEvent) {
        portion.retain(|element| detail::find_warnings(element, self.warning_lists).is_empty());
    }
}

/// Writes the STIX objects of an event, applying `change` to each portion.
fn write_stix(
    event: &EventView,
    mut change: impl FnMut(&mut ServedEvent),
    shared: &mut SharedStixObjects,
    out: &mut dyn Write,
) -> Result<()> {
    let mut separator = "";
    let mut write =
        |object: &Value| write!(out, "{}{object}", std::mem::replace(&mut separator, ",")).map_err(write_error);

    let mut converter = EventConverter::default();
    let mut metadata = None;
    for portion in event.portions() {
        let mut portion = portion.map_err(|_| ApiError::event_not_found())?.into_owned();
        change(&mut portion);
        converter.add(&portion).iter().try_for_each(&mut write)?;

        portion.retain_metadata();
        metadata = Some(portion);
    }

    // The report that ties the objects together needs only the event's metadata, which every portion has.
    let report = converter.finish(&metadata.ok_or_else(ApiError::event_not_found)?);
    report.shared.into_iter().for_each(|object| shared.add(object));
    report.results.iter().flatten().try_for_each(write)
}
