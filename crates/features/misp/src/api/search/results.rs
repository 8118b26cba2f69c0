//! The page of results that a search asks for, filled with the matches in each portion (a subset of the elements) of an
//! event, and filtered and scored by the hub's detection rules.

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher;

use cresset_hub::access::ObjectHandle;
use cresset_hub::detection::{DetectionDecision, ExclusionReason, IndicatorAssessor, Use};
use cresset_interop::indicator::Indicator;
use cresset_interop::misp::served::{Fields, ServedEvent, members_mut, text_field};
use cresset_interop::misp::suricata::suricata_rules;
use cresset_interop::misp::warninglist::WarningLists;
use cresset_interop::observable::{Observable, plain_value};
use cresset_interop::stix::{ConvertedResults, SharedStixObjects, convert_attributes, convert_objects};
use cresset_misp_events::{Page, RestSearchScope, SearchCriteria, SortKey};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use md5::{Digest, Md5};
use serde_json::Value;

use super::output_options;
use super::output_options::{ReturnFormat, SearchOutputOptions};
use crate::api::params::list_items;
use crate::api::state::RESPONSE_BYTES_MAX;
use crate::reader::EventReader;

/// Estimated memory overhead per result while it is buffered for sorting.
const SORTED_OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct RestSearchPage {
    page: Page,
    format: ReturnFormat,
    pub(super) count_before_page: usize,
    pub(super) count: usize,
    /// Matches that the format cannot express, such as an invalid address in a block list.
    pub(super) skipped: usize,
    /// Large events to render while streaming, each with the output that precedes it.
    pub(super) large_events: Vec<(Vec<u8>, ObjectUuid)>,
    /// The output after the last large event.
    pub(super) text: Vec<u8>,
    /// STIX objects that several results refer to.
    pub(super) shared: SharedStixObjects,
    /// Hashes of a block list's lines, for deduplication.
    lines: HashSet<u64>,
    /// Present if the results need sorting.
    sorted: Option<SortBuffer>,
}

/// The top results so far in the requested order, up to the end of the page.
#[derive(Default)]
struct SortBuffer {
    /// Keyed by sort key and arrival order.
    results: BTreeMap<(SortKey, usize), String>,
    arrived: usize,
    bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PagePosition {
    Before,
    On,
    After,
}

impl RestSearchPage {
    pub(super) fn new(criteria: &SearchCriteria, format: ReturnFormat) -> Self {
        let sorted = criteria.order.as_ref().filter(|order| !order.is_by_event()).map(|_| SortBuffer::default());
        Self { page: criteria.page, format, sorted, ..Self::default() }
    }

    /// A page that takes every result, for a caller that has chosen them.
    pub(super) fn for_all_results(format: ReturnFormat) -> Self {
        Self { format, ..Self::default() }
    }

    /// Counts the next result. If it falls on the page, the caller must append it.
    pub(super) fn begin_next_result(&mut self) -> PagePosition {
        if self.count_before_page < self.page.skipped() {
            self.count_before_page += 1;
            return PagePosition::Before;
        }
        if self.count >= self.page.taken() {
            return PagePosition::After;
        }
        if self.count > 0 && matches!(self.format, ReturnFormat::Json | ReturnFormat::Stix) {
            self.text.push(b',');
        }
        self.count += 1;
        PagePosition::On
    }

    /// Adds the results that belong on the page; returns whether there is room for more.
    pub(super) fn add_results(&mut self, mut found: PortionMatches<'_>) -> bool {
        let taken = |results: &Self| results.count + results.sorted.as_ref().map_or(0, |sorted| sorted.arrived);
        let before = taken(self);
        let has_room = found.results.all(|(key, text)| {
            self.skipped += usize::from(text.is_none());
            text.is_none_or(|text| self.add_result(key, text))
        });

        if taken(self) > before {
            found.shared.into_iter().for_each(|object| self.shared.add(object));
        }
        has_room
    }

    fn add_result(&mut self, key: SortKey, text: String) -> bool {
        if self.format == ReturnFormat::Text && !self.lines.insert(self.lines.hasher().hash_one(&text)) {
            return true;
        }

        let Some(sorted) = &mut self.sorted else { return self.append_if_on_page(&text) };
        sorted.bytes += text.len() + SORTED_OVERHEAD_BYTES;
        sorted.arrived += 1;
        sorted.results.insert((key, sorted.arrived), text);

        if sorted.results.len() > self.page.skipped().saturating_add(self.page.taken()) {
            sorted.bytes -= sorted.results.pop_last().map_or(0, |(_, text)| text.len() + SORTED_OVERHEAD_BYTES);
        }
        sorted.bytes <= RESPONSE_BYTES_MAX
    }

    pub(super) fn append_if_on_page(&mut self, text: &str) -> bool {
        let position = self.begin_next_result();
        if position == PagePosition::On {
            self.text.extend_from_slice(text.as_bytes());
        }
        position != PagePosition::After && self.text.len() <= RESPONSE_BYTES_MAX
    }

    pub(super) fn append_sorted_results(&mut self) {
        for text in self.sorted.take().into_iter().flat_map(|sorted| sorted.results.into_values()) {
            self.append_if_on_page(&text);
        }
    }

    /// Whether there is no result, on any page.
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0 && self.count_before_page == 0
    }

    /// Whether the buffered results exceed the response size limit.
    pub(super) fn is_too_long(&self) -> bool {
        let large: usize = self.large_events.iter().map(|(before, _)| before.len()).sum();
        let sorted = self.sorted.as_ref().map_or(0, |sorted| sorted.bytes);
        large + sorted + self.text.len() + self.shared.len() > RESPONSE_BYTES_MAX
    }
}

pub(super) struct PortionMatches<'e> {
    /// Sort key and rendered text of each match (`None` if the format cannot express it). Lazy, as each may repeat a long title.
    pub(super) results: Box<dyn Iterator<Item = (SortKey, Option<String>)> + 'e>,
    /// STIX objects that results of other events may refer to as well.
    pub(super) shared: Vec<Value>,
}

/// An attribute with its enclosing object. For an object match, both fields are the object.
type ElementMatch<'e> = (Option<&'e Fields>, &'e Fields);

/// Pairs the sort key of each of some matches with its rendered text.
pub(super) fn render_matches<'e>(
    event: &'e ServedEvent,
    matches: Vec<ElementMatch<'e>>,
    criteria: &'e SearchCriteria,
    options: &'e SearchOutputOptions,
    lists: &'e WarningLists,
) -> PortionMatches<'e> {
    let fields = event.fields();
    let keys: Vec<SortKey> =
        matches.iter().map(|element| compute_sort_key(fields, *element, criteria, options.scope)).collect();

    let (texts, shared) = match options.format {
        ReturnFormat::Stix if returns_objects(options) => {
            let objects: Vec<Fields> =
                matches.iter().map(|(_, object)| filter_object_attributes(object, criteria)).collect();
            render_stix(convert_objects(event, objects.iter()))
        }
        ReturnFormat::Json if returns_objects(options) => render_each_match(matches, move |(_, object)| {
            Some(options.detail.render_object(fields, filter_object_attributes(object, criteria), lists).to_string())
        }),
        ReturnFormat::Stix => render_stix(convert_attributes(event, matches.iter().map(|(_, attribute)| *attribute))),
        _ => render_each_match(matches, move |(object, attribute)| {
            render_attribute(fields, object, attribute, options, lists)
        }),
    };
    PortionMatches { results: Box::new(keys.into_iter().zip(texts)), shared }
}

/// An attribute in the requested format; `None` if that cannot express it alone.
fn render_attribute(
    event: &Fields,
    object: Option<&Fields>,
    attribute: &Fields,
    options: &SearchOutputOptions,
    lists: &WarningLists,
) -> Option<String> {
    match options.format {
        ReturnFormat::Json => Some(options.detail.render_attribute(event, object, attribute, lists).to_string()),
        ReturnFormat::Csv => Some(options.table.row(event, object, attribute)),
        ReturnFormat::Text => render_value_line(attribute.get("type")?.as_str()?, attribute.get("value")?.as_str()?),
        ReturnFormat::Suricata => suricata_rules(event, attribute),
        ReturnFormat::Zeek => output_options::render_lines(event, attribute),
        ReturnFormat::Cache => render_cache_line(event, attribute, options),
        ReturnFormat::Stix => None,
    }
}

/// Whether the results are whole objects. Formats that cannot express objects list their attributes instead.
fn returns_objects(options: &SearchOutputOptions) -> bool {
    options.scope == RestSearchScope::Objects && matches!(options.format, ReturnFormat::Json | ReturnFormat::Stix)
}

/// Selects the matching attributes, or the objects that have one.
pub(super) fn select_elements<'e>(
    event: &'e ServedEvent,
    criteria: &SearchCriteria,
    options: &SearchOutputOptions,
) -> Vec<ElementMatch<'e>> {
    let accepts = |object: Option<&Fields>, attribute: &Fields| match options.scope {
        RestSearchScope::Events => !criteria.metadata && criteria.keeps(attribute) && criteria.accept_type(attribute),
        RestSearchScope::Attributes | RestSearchScope::Objects => criteria.accept_attribute(event, object, attribute),
    };
    if !returns_objects(options) {
        return event.attributes().filter(|(object, attribute)| accepts(*object, attribute)).collect();
    }

    let mut matches = Vec::new();
    for object in event.objects() {
        let mut attributes = list_items(object, "Attribute").filter_map(Value::as_object);
        if attributes.any(|attribute| accepts(Some(object), attribute)) {
            matches.push((Some(object), object));
        }
    }
    matches
}

/// The sort key of a match. In a search for objects, an attribute sorts by its object.
pub(super) fn compute_sort_key(
    event: &Fields,
    (object, element): ElementMatch<'_>,
    criteria: &SearchCriteria,
    scope: RestSearchScope,
) -> SortKey {
    let Some(order) = &criteria.order else { return SortKey::default() };
    match object {
        Some(object) if scope == RestSearchScope::Objects => order.key(event, object),
        _ => order.key(event, element),
    }
}

/// The lines of a block list.
pub(super) fn render_block_list(found: Vec<Indicator>) -> PortionMatches<'static> {
    let line = |indicator: Indicator| {
        let text = if is_canonical(&indicator) {
            Some(indicator.value + "\n")
        } else {
            render_value_line(&indicator.type_name, &indicator.value)
        };
        (SortKey::default(), text)
    };
    PortionMatches { results: Box::new(found.into_iter().map(line)), shared: Vec::new() }
}

/// Whether a value is known to be written as it is exported, so that it need not be parsed a second time.
fn is_canonical(indicator: &Indicator) -> bool {
    match (indicator.type_name.as_str(), indicator.observables.as_slice()) {
        ("domain" | "hostname", [parsed @ Observable::Domain(_)])
        | ("ip-src" | "ip-dst", [parsed @ Observable::Address(_)])
        | ("md5" | "sha1" | "sha256", [parsed @ Observable::Digest(_)]) => parsed.to_string() == indicator.value,
        _ => false,
    }
}

/// The rendered results, and the STIX objects that they share.
type RenderedMatches<'e> = (Box<dyn Iterator<Item = Option<String>> + 'e>, Vec<Value>);

fn render_each_match<'e>(
    found: Vec<ElementMatch<'e>>,
    text: impl Fn(ElementMatch<'e>) -> Option<String> + 'e,
) -> RenderedMatches<'e> {
    (Box::new(found.into_iter().map(text)), Vec::new())
}

fn render_stix(ConvertedResults { results, shared }: ConvertedResults) -> RenderedMatches<'static> {
    let text = |objects: Vec<Value>| Some(objects.iter().map(Value::to_string).collect::<Vec<_>>().join(","));
    (Box::new(results.into_iter().map(text)), shared)
}

fn filter_object_attributes(object: &Fields, criteria: &SearchCriteria) -> Fields {
    let mut object = object.clone();
    if criteria.metadata {
        object.remove("Attribute");
    }
    if let Some(Value::Array(attributes)) = object.get_mut("Attribute") {
        attributes.retain(|attribute| attribute.as_object().is_some_and(|attribute| criteria.keeps(attribute)));
    }
    object
}

/// A line of a block list. A value with a line break would become two, so it is skipped.
fn render_value_line(type_name: &str, value: &str) -> Option<String> {
    let value = plain_value(type_name, value)?;
    (!value.contains(['\n', '\r'])).then(|| format!("{value}\n"))
}

fn render_cache_line(event: &Fields, attribute: &Fields, options: &SearchOutputOptions) -> Option<String> {
    let hash = HEXLOWER.encode(&Md5::digest(attribute.get("value")?.as_str()?));
    if !options.with_event_uuid {
        return Some(hash + "\n");
    }
    Some(format!("{hash},{}\n", event.get("uuid")?.as_str()?))
}

/// Removes attributes that are unfit for detection from search results, and adds decay scores.
pub(super) struct DetectionResultFilter<'a> {
    reader: &'a EventReader<'a>,
    detector: IndicatorAssessor<'a>,
    criteria: &'a SearchCriteria,
    options: &'a SearchOutputOptions,
    feeds_detection: bool,
}

impl<'a> DetectionResultFilter<'a> {
    /// Returns `None` if the search needs neither filtering nor scores.
    pub(super) fn new(
        reader: &'a EventReader<'a>,
        criteria: &'a SearchCriteria,
        form: &'a SearchOutputOptions,
    ) -> Result<Option<Self>, StoreError> {
        let has_minimum = form.decay.min_score.is_some_and(|score| score > 0);
        let feeds_detection = form.format.is_for_detection() || criteria.asks_for_indicators() || has_minimum;
        if !(feeds_detection || form.without_listed || form.decay.is_shown) {
            return Ok(None);
        }
        let usage = if form.format == ReturnFormat::Text { Use::Block } else { Use::Detect };
        let detector = reader.create_indicator_assessor(usage, form.decay.min_score)?;
        let detector = if form.decay.is_shown { detector.with_scores() } else { detector };
        Ok(Some(Self { reader, detector, criteria, options: form, feeds_detection }))
    }

    /// Whether it can remove attributes, and not only add scores.
    pub(super) fn may_exclude(&self) -> bool {
        self.feeds_detection || self.options.without_listed || self.options.decay.excludes_decayed
    }

    /// Filters and scores a portion of an event in place.
    pub(super) fn filter_and_score(&self, portion: &mut ServedEvent) -> Result<(), StoreError> {
        self.remove_excluded_and_add_scores(&self.assess_attributes(portion)?, portion);
        Ok(())
    }

    /// Like [`Self::filter_and_score`], but clones the portion only if it changes.
    pub(super) fn filter_and_score_cow<'e>(
        &self,
        mut portion: Cow<'e, ServedEvent>,
    ) -> Result<Cow<'e, ServedEvent>, StoreError> {
        let decisions = self.assess_attributes(&portion)?;
        if decisions.values().any(|decision| self.should_add_scores() || self.is_excluded(decision)) {
            self.remove_excluded_and_add_scores(&decisions, portion.to_mut());
        }
        Ok(portion)
    }

    /// Removes the excluded indicators, for attributes that were read without rendering their event.
    pub(super) fn remove_excluded_indicators(
        &self,
        handle: &ObjectHandle,
        found: &mut Vec<Indicator>,
    ) -> Result<(), StoreError> {
        let mut decisions = self.detector.assess_indicators(Some(handle), found)?.into_iter();
        found.retain(|_| decisions.next().is_some_and(|decision| !self.is_excluded(&decision)));
        Ok(())
    }

    fn remove_excluded_and_add_scores(
        &self,
        decisions: &HashMap<String, DetectionDecision>,
        portion: &mut ServedEvent,
    ) {
        portion.retain(|element| !decisions.get(uuid_of(element)).is_some_and(|decision| self.is_excluded(decision)));
        if self.should_add_scores() {
            self.add_scores(portion.fields_mut(), decisions);
        }
    }

    fn should_add_scores(&self) -> bool {
        self.options.decay.is_shown && matches!(self.options.format, ReturnFormat::Json | ReturnFormat::Csv)
    }

    /// Decides, by attribute UUID, whether each candidate attribute is fit for detection.
    fn assess_attributes(&self, portion: &ServedEvent) -> Result<HashMap<String, DetectionDecision>, StoreError> {
        // Event and object results also include their non-matching attributes.
        let is_whole = self.options.scope != RestSearchScope::Attributes;
        let relevant = portion
            .attributes()
            .filter(|(object, attribute)| is_whole || self.criteria.accept_attribute(portion, *object, attribute));
        let (uuids, indicators): (Vec<String>, Vec<Indicator>) = relevant
            .filter_map(|(object, attribute)| {
                Some((uuid_of(attribute).to_owned(), Indicator::of_misp_attribute(object, attribute)?))
            })
            .unzip();

        if indicators.is_empty() {
            return Ok(HashMap::new());
        }
        let handle = self.reader.find_visible_handle(portion.uuid())?;
        Ok(uuids.into_iter().zip(self.detector.assess_indicators(handle.as_ref(), &indicators)?).collect())
    }

    fn is_excluded(&self, decision: &DetectionDecision) -> bool {
        let is_unfit = match decision.exclusion {
            // Attributes without `to_ids` are only in a result if the request asked for them, so keep them.
            None | Some(ExclusionReason::NotForDetection) => false,
            Some(ExclusionReason::Benign) => self.feeds_detection || self.options.without_listed,
            Some(_) => self.feeds_detection,
        };
        is_unfit || (self.options.decay.excludes_decayed && self.options.decay.has_decayed(decision))
    }

    fn add_scores(&self, element: &mut Fields, decisions: &HashMap<String, DetectionDecision>) {
        for object in members_mut(element, "Object") {
            self.add_scores(object, decisions);
        }
        for attribute in members_mut(element, "Attribute") {
            if let Some(decision) = decisions.get(uuid_of(attribute)) {
                attribute.insert("decay_score".to_owned(), self.options.decay.score_to_json(decision));
            }
        }
    }
}

fn uuid_of(element: &Fields) -> &str {
    text_field(element, "uuid")
}
