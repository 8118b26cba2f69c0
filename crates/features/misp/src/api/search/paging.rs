//! Serves a page from the keys that earlier pages of the same search have left.
//!
//! Each request first brings the keys up to date with the hub's changes. Events are searched only as far as the page
//! needs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, LazyLock};

use cresset_hub::access::Query;
use cresset_interop::misp::served::{Fields, ServedEvent};
use cresset_misp_events::{RestSearchScope, SearchCriteria, SortKey, WithSightings};
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::Value;

use super::execution::RestSearch;
use super::output_options::ReturnFormat;
use super::results::{self, DetectionResultFilter, RestSearchPage};
use crate::api::error::{ApiError, Result};
use crate::api::params::list_items;
use crate::api::state::check_response_size;
use crate::contributions::ContributionError;
use crate::ids::parse_json_uuid;
use crate::reader::{Ending, EventView, ListedEvent};
use crate::result_keys::{CachedSearch, EventState, ResultKey, ResultKeys, ResultKind};

/// How often a page is begun again because its results changed while they were read.
const ATTEMPTS_MAX: usize = 32;
/// How long later pages keep the first page's meaning of a span such as `7d`.
const CRITERIA_AGE_MAX_S: u64 = 3_600;
/// With more changed events than this, one scan is cheaper than a look-up of each.
const LOOKUPS_MAX: usize = 1_000;

/// What all pages of one search have in common.
#[derive(Clone, Copy)]
pub(super) struct RequestDigest {
    digest: [u8; 32],
    bytes: usize,
}

pub(super) enum PageOutcome {
    Complete(Box<RestSearchPage>),
    /// The page has an arrival time that later arrivals could still get, or a concurrent request has seen newer times.
    NeedsFinalTimes,
}

impl RequestDigest {
    pub(super) fn new(mut params: Fields, scope: RestSearchScope) -> Self {
        params.remove("page");
        params.sort_keys();
        let text = format!("{scope:?} {}", Value::Object(params));
        Self { digest: domain::NATIVE.digest(&[text.as_bytes()]), bytes: text.len() }
    }
}

impl RestSearch<'_, '_> {
    /// Collects the requested page, from keys if that saves work.
    pub(super) fn collect_page(&self, request: RequestDigest) -> Result<PageOutcome> {
        let cache = &self.reader.events.searches;
        let id = (self.reader.account.id, request.digest);
        if (self.needs_keys() || (cache.contains(&id) && !self.may_exclude_matches()))
            && let Some(outcome) = cache.update(id, request.bytes, |cached| self.collect_cached_page(cached))?
        {
            return Ok(outcome);
        }

        // The later pages must not come from the keys of an earlier download.
        if !self.needs_keys() {
            cache.remove(&id);
        }
        if self.records_results() {
            return Err(ApiError::too_many_results());
        }
        if self.criteria.page.before > 0 && !self.reader.are_all_arrival_times_final() {
            return Ok(PageOutcome::NeedsFinalTimes);
        }
        Ok(PageOutcome::Complete(Box::new(self.collect_result_page()?)))
    }

    /// The first page in the order of events is cheaper without keys, and often the only one that is requested.
    fn needs_keys(&self) -> bool {
        let page = self.criteria.page;
        let is_worthwhile = page.before > 0 || self.sorts_elements() || self.reader.has_arrival_times();
        self.records_results() || (page.limit.is_some() && is_worthwhile)
    }

    /// Returns `None` if the search has too many results to keep their keys.
    fn collect_cached_page(&self, cached: &mut CachedSearch) -> Result<Option<PageOutcome>> {
        if cached.arrivals_revision > self.reader.arrivals_revision() {
            return Ok(Some(PageOutcome::NeedsFinalTimes));
        }

        let is_unknown = cached.criteria.is_none() && !cached.keys.has_bookmarks();
        if is_unknown && self.criteria.page.before > 0 && self.reader.may_have_changed_over_restart() {
            return Err(ApiError::lost_place());
        }

        let criteria = self.choose_criteria(cached);
        if criteria.has_same_times(self.criteria) {
            return self.collect_page_from_keys(cached);
        }

        let query = self.reader.build_search_query(&criteria)?;
        let filter = DetectionResultFilter::new(self.reader, &criteria, self.options)?;
        RestSearch { criteria: &criteria, query: &query, detection_filter: filter.as_ref(), ..*self }
            .collect_page_from_keys(cached)
    }

    /// Returns the criteria of the search's first page. A first page drops keys that may be outdated by time alone.
    fn choose_criteria(&self, cached: &mut CachedSearch) -> SearchCriteria {
        let now = self.reader.now();
        let page = self.criteria.page;
        if let Some((first, since)) = &cached.criteria {
            let is_continued = page.before > 0 && now.0.abs_diff(since.0) < CRITERIA_AGE_MAX_S;
            let is_stable = first.has_same_times(self.criteria) && !self.may_exclude_matches() && !cached.is_too_large;
            if is_continued || is_stable {
                let mut criteria = first.clone();
                criteria.page = page;
                return criteria;
            }
        }

        cached.invalidate();
        cached.is_too_large = false;
        cached.criteria = Some((self.criteria.clone(), now));
        self.criteria.clone()
    }

    fn collect_page_from_keys(&self, cached: &mut CachedSearch) -> Result<Option<PageOutcome>> {
        if cached.is_too_large {
            return Ok(None);
        }

        for attempt in 0..ATTEMPTS_MAX {
            self.apply_changes(cached)?;
            let Some(results) = self.search_up_to_page(&mut cached.keys)? else {
                cached.keys = ResultKeys::default();
                cached.is_too_large = true;
                return Ok(None);
            };

            let mut keys = cached.keys.list_keys(results.clone());
            if self.criteria.page.before > 0 && !keys.iter().all(|key| self.reader.is_arrival_time_final(&key.event)) {
                return Ok(Some(PageOutcome::NeedsFinalTimes));
            }

            let rendered = self.render_keys(&keys, &cached.keys)?;
            self.ensure_not_cancelled()?;
            match rendered {
                RenderedKeys::Page(mut page) => {
                    page.count_before_page = results.start;
                    page.skipped = cached.keys.count_skipped_before(results.end);
                    if self.reader.has_arrival_times()
                        && let Some(last) = keys.pop()
                    {
                        cached.keys.set_bookmark(self.criteria.page, last);
                    }
                    return Ok(Some(PageOutcome::Complete(page)));
                }
                // A value has expired or was disputed, as others may be. A short page would look like the last.
                RenderedKeys::Missing(_) if attempt == 0 && self.may_exclude_matches() => cached.invalidate(),
                RenderedKeys::Missing(missing) => cached.keys.remove_keys(|key| missing.contains(key)),
            }
        }
        Err(ApiError::interrupted())
    }

    /// Drops the keys of the events that have changed since the last page, and lists those events again.
    fn apply_changes(&self, cached: &mut CachedSearch) -> Result<()> {
        let reader = self.reader;
        let (checkpoint, mut changed) = reader.find_changes_since(cached.checkpoint.as_ref())?;
        let has_same_rights = cached.checkpoint.as_ref().is_some_and(|last| last.has_same_access_inputs(&checkpoint));
        if !has_same_rights || cached.local_tags != reader.local_tags {
            cached.invalidate();
            changed = None;
        }

        // The hub's changes include neither drafts nor the moments at which arrivals got their times.
        let drafts = reader.list_drafted_events(self.listing_scope())?;
        if let Some(changed) = &mut changed {
            changed.extend(drafts.iter().chain(&cached.drafts));
            changed.extend(reader.list_arrivals_after_revision(cached.arrivals_revision));
        }
        self.list_events_again(changed.filter(|changed| changed.len() <= LOOKUPS_MAX), &mut cached.keys)?;

        cached.checkpoint = Some(checkpoint);
        cached.local_tags = reader.local_tags.clone();
        cached.drafts = drafts;
        cached.arrivals_revision = reader.arrivals_revision();
        Ok(())
    }

    /// Lists the `changed` events, or all. One that is listed as before keeps its keys.
    fn list_events_again(&self, changed: Option<BTreeSet<ObjectUuid>>, keys: &mut ResultKeys) -> Result<()> {
        let listed = self.list_candidates(changed.as_ref())?;
        self.ensure_not_cancelled()?;

        let mut outdated: HashSet<ObjectUuid> = match changed {
            Some(changed) => changed.into_iter().filter(|event| keys.events.contains_key(event)).collect(),
            None => keys.events.keys().copied().collect(),
        };
        outdated.retain(|event| keys.events.get(event) != listed.get(event).map(|(_, state)| state));
        keys.remove_events(&outdated);

        for (event, (first, state)) in listed {
            if !keys.events.contains_key(&event) {
                keys.add_event(first, state);
            }
        }
        Ok(())
    }

    /// Searches pending events until the page is known. Returns `None` if the keys take too much memory.
    fn search_up_to_page(&self, keys: &mut ResultKeys) -> Result<Option<Range<usize>>> {
        loop {
            if let Some(results) = keys.locate_page(self.criteria.page) {
                return Ok(Some(results));
            }

            // Growing by a share keeps the cost of all sorting linear in the number of pages.
            let wanted = keys.key_count() + keys.key_count() / 4 + 1;
            while keys.key_count() < wanted
                && let Some(first) = keys.next_pending()
            {
                let found = self.find_keys_of_event(&first)?;
                self.ensure_not_cancelled()?;
                keys.complete_event(&first, found);
                if keys.is_too_large() {
                    return Ok(None);
                }
            }
        }
    }

    /// The scans of a cancelled request end early, so what they found must not be kept.
    fn ensure_not_cancelled(&self) -> Result<()> {
        if self.reader.is_cancelled() { Err(ApiError::interrupted()) } else { Ok(()) }
    }

    /// Lists the events that may have results, among `events` or among all, without opening them.
    fn list_candidates(&self, events: Option<&BTreeSet<ObjectUuid>>) -> Result<Candidates> {
        let mut candidates = Candidates::new();
        let ranges = match events {
            Some(events) => events.iter().map(|event| *event..=*event).collect(),
            None => vec![self.query.uuids.clone()],
        };

        for uuids in ranges {
            let query = Query { uuids, ..self.query.clone() };
            self.reader.for_each_listed_event(self.listing_scope(), &query, &mut |listed| {
                candidates.extend(self.describe_candidate(listed)?.map(|candidate| (*listed.uuid(), candidate)));
                Ok(ControlFlow::Continue(()))
            })?;
            if self.reports_endings() {
                // The hub's index does not find an event if what matched in it has ended.
                for (&event, arrival) in
                    self.reader.list_arrivals(&query).filter(|(_, arrival)| arrival.endings.is_some())
                {
                    // Without a sort key, the event is searched before any page is served.
                    let first = ResultKey::of_event(Arc::default(), PUBLISHED_RANK, event);
                    let state =
                        EventState { content: None, published: UnixSeconds(arrival.time), revision: arrival.revision };
                    candidates.entry(event).or_insert((first, state));
                }
            }
        }
        Ok(candidates)
    }

    fn describe_candidate(
        &self,
        listed: &ListedEvent<'_, '_>,
    ) -> Result<Option<(ResultKey, EventState)>, ContributionError> {
        if listed.published_handle().is_some_and(|handle| !self.reader.matches_times(self.criteria, handle)) {
            return Ok(None);
        }
        let Some(state) = listed.find_state()? else { return Ok(None) };

        let (sort, rank) = match &self.criteria.order {
            Some(order) if order.is_by_event() => (listed.compute_sort_key(order)?, PUBLISHED_RANK),
            _ => (Some(SortKey::default()), listed.draft_number().unwrap_or(PUBLISHED_RANK)),
        };
        Ok(sort.map(|sort| (ResultKey::of_event(Arc::new(sort), rank, *listed.uuid()), state)))
    }

    /// Searches the event whose first possible key is `first`.
    fn find_keys_of_event(&self, first: &ResultKey) -> Result<Vec<ResultKey>> {
        let mut keys = Vec::new();
        let query = Query { uuids: first.event..=first.event, ..self.query.clone() };
        self.reader.for_each_listed_event(self.listing_scope(), &query, &mut |listed| {
            if self.entry_may_match(listed)? {
                keys = self.find_keys_of_matches(listed, first)?;
            }
            Ok(ControlFlow::Break(()))
        })?;

        if self.reports_endings() {
            keys.extend(self.find_keys_of_endings(first)?);
        }
        Ok(keys)
    }

    fn find_keys_of_matches(
        &self,
        listed: &ListedEvent<'_, '_>,
        first: &ResultKey,
    ) -> Result<Vec<ResultKey>, ContributionError> {
        if self.options.returns_events() && !self.criteria.asks_for_content() {
            return Ok(vec![first.clone()]);
        }
        let Some(event) = listed.open()? else { return Ok(Vec::new()) };
        if self.options.scope == RestSearchScope::Events && !self.matches_after_filtering(&event)? {
            return Ok(Vec::new());
        }
        if self.options.returns_events() {
            return Ok(vec![first.clone()]);
        }

        // The UUIDs of a feed's values keep a client's place from one edition to the next, which positions do not.
        let step = u32::from(!(self.reader.has_arrival_times() && listed.is_feed_edition()?));
        let mut keys = Vec::new();
        let mut key = first.clone();
        let mut repeats = HashMap::new();
        for (number, mut portion) in (0..).zip(event.readable_portions()) {
            if self.may_exclude_matches() {
                portion = self.filter_and_score_portion(portion)?;
            }
            for (element, sort, kind) in self.describe_matches(&portion) {
                if self.sorts_elements() && *key.sort != sort {
                    key.sort = Arc::new(sort);
                }
                let repeat = *repeats.entry(element).and_modify(|count| *count += 1).or_insert(0);
                key = ResultKey { position: key.position + step, element, repeat, portion: number, kind, ..key };
                keys.push(key.clone());
            }
        }
        Ok(keys)
    }

    /// The UUID, sort key and kind of each match. Only formats that leave out some matches are rendered for it.
    fn describe_matches(&self, portion: &ServedEvent) -> Vec<(ObjectUuid, SortKey, ResultKind)> {
        let Self { criteria, options, .. } = *self;
        let found = results::select_elements(portion, criteria, options);
        let is_complete = matches!(options.format, ReturnFormat::Json | ReturnFormat::Csv | ReturnFormat::Stix);
        let to_render = if is_complete { Vec::new() } else { found.clone() };
        let mut lines = results::render_matches(portion, to_render, criteria, options, self.warning_lists).results;

        let mut described = Vec::with_capacity(found.len());
        for (object, element) in found {
            let kind = match lines.next() {
                Some((_, None)) => ResultKind::Skipped,
                Some((_, Some(line))) if options.format == ReturnFormat::Text => {
                    ResultKind::Line(LINE_HASHER.hash_one(line))
                }
                _ => ResultKind::Element,
            };
            let sort = results::compute_sort_key(portion.fields(), (object, element), criteria, options.scope);
            described.extend(uuid_of(element).map(|uuid| (uuid, sort, kind)));
        }
        described
    }

    fn find_keys_of_endings(&self, first: &ResultKey) -> Result<Vec<ResultKey>> {
        let Some(placeholder) = self.build_matching_placeholder(&first.event) else { return Ok(Vec::new()) };
        let sort_key = |element: &Fields| {
            self.criteria.order.as_ref().map_or_default(|order| order.key(placeholder.fields(), element))
        };

        if self.options.returns_events() {
            let key = ResultKey { sort: Arc::new(sort_key(placeholder.fields())), ..first.clone() };
            return Ok(Vec::from_iter(self.open_ended_event(&first.event)?.is_some().then_some(key)));
        }

        let mut keys = Vec::new();
        let mut key = first.clone();
        for ending in self.list_matching_endings(&first.event)? {
            // An event's results stay together if they are in the order of events.
            if self.sorts_elements() || *key.sort == SortKey::default() {
                let sort = sort_key(&self.build_deleted_attribute(&placeholder, ending));
                if *key.sort != sort {
                    key.sort = Arc::new(sort);
                }
            }
            keys.push(ResultKey { element: ending.attribute, kind: ResultKind::Ending(ending.time), ..key.clone() });
        }
        Ok(keys)
    }

    /// Reads and renders the results that `keys` name. Policy and the search's filters apply to them again.
    fn render_keys(&self, keys: &[ResultKey], known: &ResultKeys) -> Result<RenderedKeys> {
        let mut page = RestSearchPage::for_all_results(self.options.format);
        let mut elements = self.render_elements(keys, known)?;
        elements.shared.drain(..).for_each(|object| page.shared.add(object));

        let mut missing = BTreeSet::new();
        for key in keys {
            if let Some(text) = elements.get(key) {
                page.append_if_on_page(text);
            } else if key.kind == ResultKind::Event
                && let Some(event) = self.open_matching_event(&key.event, known)?
            {
                self.add_event(&event, &mut page)?;
            } else {
                missing.insert(key.clone());
            }
            if page.is_too_long() {
                return Err(ApiError::response_too_long());
            }
        }
        if !missing.is_empty() {
            return Ok(RenderedKeys::Missing(missing));
        }

        if self.records_results() {
            let mut served = BTreeMap::<ObjectUuid, Vec<ObjectUuid>>::new();
            for key in keys.iter().filter(|key| key.kind == ResultKind::Element) {
                served.entry(key.event).or_default().push(key.element);
            }
            self.reader.record_served(served)?;
        }
        Ok(RenderedKeys::Page(Box::new(page)))
    }

    fn open_matching_event(&self, uuid: &ObjectUuid, known: &ResultKeys) -> Result<Option<EventView>> {
        match self.open_if_unchanged(uuid, known, None)? {
            Some(event) if self.may_exclude_matches() && !self.matches_after_filtering(&event)? => Ok(None),
            Some(event) => Ok(Some(event)),
            None => Ok(self.open_ended_event(uuid)?),
        }
    }

    /// Opens an event, or at least some `elements` of it, if it is still the one that its keys were made from.
    fn open_if_unchanged(
        &self,
        uuid: &ObjectUuid,
        known: &ResultKeys,
        elements: Option<&HashSet<ObjectUuid>>,
    ) -> Result<Option<EventView>> {
        let reader = match elements {
            Some(elements) if self.options.renders_elements_alone() => self.reader.for_page_of_elements(elements),
            Some(_) => self.reader.for_page_of_whole_event(),
            None => self.reader.clone(),
        };

        let mut event = None;
        let query = Query { uuids: *uuid..=*uuid, ..Query::default() };
        reader.for_each_listed_event(self.listing_scope(), &query, &mut |listed| {
            if listed.find_state()?.as_ref() == known.events.get(uuid) {
                event = listed.open()?;
            }
            Ok(ControlFlow::Break(()))
        })?;
        Ok(event)
    }

    fn render_elements(&self, keys: &[ResultKey], known: &ResultKeys) -> Result<ElementTexts> {
        let mut texts = ElementTexts::default();
        let mut by_event = BTreeMap::<ObjectUuid, Vec<&ResultKey>>::new();
        for key in keys {
            match key.kind {
                ResultKind::Event => {}
                ResultKind::Ending(time) => {
                    let Some(placeholder) = self.build_matching_placeholder(&key.event) else { continue };
                    let deleted = self.build_deleted_attribute(&placeholder, Ending { attribute: key.element, time });
                    let text =
                        self.options.detail.render_attribute(placeholder.fields(), None, &deleted, self.warning_lists);
                    texts.insert(key.event, key.element, Some(text.to_string()))?;
                }
                _ => by_event.entry(key.event).or_default().push(key),
            }
        }

        for (uuid, keys) in by_event {
            let wanted = keys.iter().map(|key| key.element).collect();
            if let Some(event) = self.open_if_unchanged(&uuid, known, Some(&wanted))? {
                self.render_elements_of_event(&event, wanted, &keys, &mut texts)?;
            }
        }
        Ok(texts)
    }

    /// Renders the `wanted` elements, looking first in the portions that `keys` name. A part of an event has other portions.
    fn render_elements_of_event(
        &self,
        event: &EventView,
        mut wanted: HashSet<ObjectUuid>,
        keys: &[&ResultKey],
        texts: &mut ElementTexts,
    ) -> Result<()> {
        let Self { criteria, options, .. } = *self;
        let mut sightings = self.load_sightings(event)?;

        // Elements with the same UUID differ only by their order, so finding a later one takes all portions.
        let has_repeats = keys.iter().any(|key| key.repeat > 0);
        let likely = if has_repeats { BTreeSet::new() } else { keys.iter().map(|key| key.portion).collect() };
        let others = (0..event.portion_count()).filter(|number| !likely.contains(number));

        for number in likely.iter().copied().chain(others) {
            if wanted.is_empty() {
                break;
            }
            let Some(mut portion) = event.build_portion(number) else { continue };

            // Scores are costly, so drop the other attributes first.
            let is_wanted = |element: &Fields| uuid_of(element).is_some_and(|uuid| wanted.contains(&uuid));
            if options.scope != RestSearchScope::Objects && options.renders_elements_alone() {
                portion.retain(|element| {
                    is_wanted(element) || list_items(element, "Attribute").filter_map(Value::as_object).any(is_wanted)
                });
            }
            let mut portion = self.filter_and_score_portion(Cow::Owned(portion))?;
            if options.with_sightings {
                portion.to_mut().add_sightings(&mut sightings);
            }

            let mut found = results::select_elements(&portion, criteria, options);
            found.retain(|(_, element)| is_wanted(element));
            let uuids: Vec<ObjectUuid> = found.iter().filter_map(|(_, element)| uuid_of(element)).collect();
            let rendered = results::render_matches(&portion, found, criteria, options, self.warning_lists);
            texts.shared.extend(rendered.shared);
            for (uuid, (_, text)) in uuids.into_iter().zip(rendered.results) {
                texts.insert(*event.uuid(), uuid, text)?;
                if !has_repeats {
                    wanted.remove(&uuid);
                }
            }
        }
        Ok(())
    }
}

const PUBLISHED_RANK: u64 = u64::MAX;

static LINE_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The events that may have results, each with its first possible key.
type Candidates = HashMap<ObjectUuid, (ResultKey, EventState)>;

enum RenderedKeys {
    Page(Box<RestSearchPage>),
    /// These keys no longer name a result.
    Missing(BTreeSet<ResultKey>),
}

/// Rendered results, by event and UUID. Several elements can have the same.
#[derive(Default)]
struct ElementTexts {
    texts: HashMap<(ObjectUuid, ObjectUuid), Vec<Option<String>>>,
    bytes: usize,
    /// The STIX objects that they refer to.
    shared: Vec<Value>,
}

impl ElementTexts {
    fn get(&self, key: &ResultKey) -> Option<&str> {
        self.texts.get(&(key.event, key.element))?.get(key.repeat as usize)?.as_deref()
    }

    fn insert(&mut self, event: ObjectUuid, element: ObjectUuid, text: Option<String>) -> Result<()> {
        self.bytes += text.as_ref().map_or(0, String::len);
        self.texts.entry((event, element)).or_default().push(text);
        check_response_size(self.bytes)
    }
}

fn uuid_of(element: &Fields) -> Option<ObjectUuid> {
    parse_json_uuid(element.get("uuid"))
}
