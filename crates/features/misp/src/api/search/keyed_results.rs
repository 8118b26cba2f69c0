//! Finds the keys of a search's results, and renders the results that some keys name.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use cresset_hub::access::Query;
use cresset_interop::misp::server::{Fields, RestSearchScope, ServedEvent, SortKey};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::Value;

use super::execution::RestSearch;
use super::matches;
use super::output_options::ReturnFormat;
use super::results::RestSearchPage;
use crate::api::error::{ApiError, Result};
use crate::api::params::list_items;
use crate::api::read::RESPONSE_BYTES_MAX;
use crate::contributions::ContributionError;
use crate::ids::parse_json_uuid;
use crate::reader::{Ending, EventView, ListedEvent};
use crate::result_keys::{EventState, ResultKey, ResultKeys, ResultKind};

const PUBLISHED_RANK: u64 = u64::MAX;

static LINE_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The events that may have results, each with its first possible key.
type Candidates = HashMap<ObjectUuid, (ResultKey, EventState)>;

pub(super) enum RenderedKeys {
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
        if self.bytes > RESPONSE_BYTES_MAX { Err(ApiError::response_too_long()) } else { Ok(()) }
    }
}

impl RestSearch<'_, '_> {
    /// Lists the events that may have results, among `events` or among all, without opening them.
    pub(super) fn list_candidates(&self, events: Option<&BTreeSet<ObjectUuid>>) -> Result<Candidates> {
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
                self.add_candidates_for_endings(&query, &mut candidates);
            }
        }
        Ok(candidates)
    }

    fn describe_candidate(
        &self,
        listed: &ListedEvent<'_, '_>,
    ) -> Result<Option<(ResultKey, EventState)>, ContributionError> {
        if listed.published_handle().is_some_and(|handle| !self.matches_version_and_storage_time(handle)) {
            return Ok(None);
        }
        let Some(state) = listed.find_state()? else { return Ok(None) };

        let (sort, rank) = match &self.criteria.order {
            Some(order) if order.is_by_event() => (listed.compute_sort_key(order)?, PUBLISHED_RANK),
            _ => (Some(SortKey::default()), listed.draft_number().unwrap_or(PUBLISHED_RANK)),
        };
        Ok(sort.map(|sort| (ResultKey::of_event(Arc::new(sort), rank, *listed.uuid()), state)))
    }

    /// Adds the events that the hub's index does not find, because what matched in them may have ended.
    fn add_candidates_for_endings(&self, query: &Query, candidates: &mut Candidates) {
        for (&event, arrival) in self.reader.list_arrivals(query).filter(|(_, arrival)| arrival.endings.is_some()) {
            // Without a sort key, the event is searched before any page is served.
            let first = ResultKey::of_event(Arc::default(), PUBLISHED_RANK, event);
            let state = EventState { content: None, published: UnixSeconds(arrival.time), revision: arrival.revision };
            candidates.entry(event).or_insert((first, state));
        }
    }

    /// Searches the event whose first possible key is `first`.
    pub(super) fn find_keys_of_event(&self, first: &ResultKey) -> Result<Vec<ResultKey>> {
        let mut keys = Vec::new();
        let query = Query { uuids: first.event..=first.event, ..self.query.clone() };
        self.reader.for_each_listed_event(self.listing_scope(), &query, &mut |listed| {
            let is_in_time = listed.published_handle().is_none_or(|it| self.matches_version_and_storage_time(it));
            if is_in_time && self.entry_may_match(listed)? {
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
        let found = matches::select_elements(portion, criteria, options);
        let is_complete = matches!(options.format, ReturnFormat::Json | ReturnFormat::Csv | ReturnFormat::Stix);
        let to_render = if is_complete { Vec::new() } else { found.clone() };
        let mut lines = matches::render_matches(portion, to_render, criteria, options, self.warning_lists).results;

        let mut described = Vec::with_capacity(found.len());
        for (object, element) in found {
            let kind = match lines.next() {
                Some((_, None)) => ResultKind::Skipped,
                Some((_, Some(line))) if options.format == ReturnFormat::Text => {
                    ResultKind::Line(LINE_HASHER.hash_one(line))
                }
                _ => ResultKind::Element,
            };
            let sort = matches::compute_sort_key(portion.fields(), (object, element), criteria, options.scope);
            described.extend(uuid_of(element).map(|uuid| (uuid, sort, kind)));
        }
        described
    }

    fn find_keys_of_endings(&self, first: &ResultKey) -> Result<Vec<ResultKey>> {
        let Some(placeholder) = self.build_matching_placeholder(&first.event) else { return Ok(Vec::new()) };
        let sort_key = |element: &Fields| {
            self.criteria.order.as_ref().map(|order| order.key(placeholder.fields(), element)).unwrap_or_default()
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
    pub(super) fn render_keys(&self, keys: &[ResultKey], known: &ResultKeys) -> Result<RenderedKeys> {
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

            let mut found = matches::select_elements(&portion, criteria, options);
            found.retain(|(_, element)| is_wanted(element));
            let uuids: Vec<ObjectUuid> = found.iter().filter_map(|(_, element)| uuid_of(element)).collect();
            let rendered = matches::render_matches(&portion, found, criteria, options, self.warning_lists);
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

fn uuid_of(element: &Fields) -> Option<ObjectUuid> {
    parse_json_uuid(element.get("uuid"))
}
