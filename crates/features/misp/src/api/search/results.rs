//! The page of results that a search asks for.

use std::collections::{BTreeMap, HashSet};
use std::hash::BuildHasher;

use cresset_interop::misp::server::{Page, SearchCriteria, SortKey};
use cresset_interop::stix::SharedStixObjects;
use cresset_protocol::ids::ObjectUuid;

use super::matches::PortionMatches;
use super::output_options::ReturnFormat;
use crate::api::read::RESPONSE_BYTES_MAX;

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
