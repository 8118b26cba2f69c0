//! Finds the objects that have given values: many values at once, opening each object only once, or from the index alone.
//!
//! Of a large object, only the elements that have a search term are opened.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::Ordering;

use cresset_interop::fields::texts;
use cresset_interop::headline::{Headline, HeadlineQuery};
use cresset_interop::observable::{KeyRange, Observable, SearchValue, mentioned_in, of_unit_in, readings};
use cresset_interop::passage::passages;
use cresset_interop::topic::searched_topics;
use cresset_interop::words::{NormalisedWords, Phrase};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::sector::Sectors;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{Term as Hashed, Term};
use cresset_provenance::chunks::element_path;
use cresset_provenance::objects::ObjectRecord;
use minicbor::{Decode, Encode};

use super::indexing::is_object_metadata_inside_element;
use super::{Catalog, Query, SearchTerm};

/// A batch of objects is full once it has this many units.
const BATCH_UNITS: u64 = 256;
/// Minimum number of objects without a new result before the scan restarts without the values that have reached their limit.
const IDLE_MIN: usize = 16;

/// The beginning of a view is this many units, and the object's own fields, title, creator and tags.
pub(crate) const BEGINNING_UNITS: usize = 256;

type SortKey = (Reverse<u64>, ObjectUuid);

type SortedRecords<'a> = Box<dyn Iterator<Item = Result<(SortKey, ObjectRecord), StoreError>> + 'a>;

/// The results for one value.
pub struct ValueMatches<T> {
    /// One result per object that contains the value.
    pub results: Vec<T>,
    /// Whether more objects contain the value.
    pub more: bool,
}

/// The order of the objects of a search.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CandidateOrder {
    /// By UUID, which needs no sorting.
    Uuid,
    /// Most recently stored first.
    NewestFirst,
}

/// Matches many search values at a cost independent of their number. Each is a group of alternative terms, identified by its index.
#[derive(Default)]
pub struct TermMatcher<'t> {
    /// By key or prefix of a key.
    by_key: HashMap<String, Vec<(usize, &'t SearchValue)>>,
    prefix_lengths: BTreeSet<usize>,
    /// By name in lower case.
    by_tag: HashMap<String, Vec<usize>>,
    by_topic: HashMap<&'t str, Vec<usize>>,
    phrases: Vec<(usize, &'t Phrase)>,
    headlines: Vec<(usize, &'t HeadlineQuery)>,
    others: Vec<(usize, &'t SearchTerm)>,
    /// Whether any term needs a unit's observables, which are expensive to extract.
    needs_observables: bool,
}

impl<'t> TermMatcher<'t> {
    /// Creates a matcher. Each value is a group of alternative terms.
    pub fn new(values: &'t [Vec<SearchTerm>]) -> Self {
        let mut matcher = Self::default();
        for (number, term) in values.iter().enumerate().flat_map(|(n, terms)| terms.iter().map(move |term| (n, term))) {
            matcher.needs_observables |= matches!(term, SearchTerm::Value(_) | SearchTerm::Exact(_));
            match term {
                SearchTerm::Value(sought) => matcher.add_value(number, sought),
                SearchTerm::Tag(name) => matcher.by_tag.entry(name.trim().to_lowercase()).or_default().push(number),
                SearchTerm::Topic(topic) => matcher.by_topic.entry(topic.key()).or_default().push(number),
                SearchTerm::Words(phrase) => matcher.phrases.push((number, phrase)),
                SearchTerm::Headline(query) => matcher.headlines.push((number, query)),
                _ => matcher.others.push((number, term)),
            }
        }
        matcher
    }

    fn add_value(&mut self, number: usize, sought: &'t SearchValue) {
        for range in sought.keys() {
            if let KeyRange::Prefix(prefix) = &range {
                self.prefix_lengths.insert(prefix.len());
            }
            let (KeyRange::Exactly(key) | KeyRange::Prefix(key)) = range;
            self.by_key.entry(key).or_default().push((number, sought));
        }
    }

    /// The indexes of the search values that match any of the observables.
    pub fn match_observables(&self, observables: impl IntoIterator<Item = Observable>) -> BTreeSet<usize> {
        let mut numbers = BTreeSet::new();
        for observable in observables {
            let key = observable.key();
            let prefixes = self.prefix_lengths.iter().filter_map(|length| key.get(..*length));
            let candidates = prefixes.chain([key.as_str()]).filter_map(|key| self.by_key.get(key)).flatten();
            numbers.extend(candidates.filter(|(_, sought)| sought.accepts(&observable)).map(|(number, _)| *number));
        }
        numbers
    }

    /// The indexes of the search values that a unit contains or mentions.
    pub fn match_unit(&self, schema: &dyn Schema, unit: &Unit) -> BTreeSet<usize> {
        // Extracting observables is expensive, so skip it unless a term needs them.
        let mut observables: Vec<Observable> = Vec::new();
        if self.needs_observables {
            observables.extend(of_unit_in(schema, unit).into_iter().chain(mentioned_in(schema, unit)));
        }

        // Terms without a lookup table are tested one by one.
        let matching = self.others.iter().filter(|(_, term)| unit_has_term(schema, unit, &observables, term));
        let mut numbers: BTreeSet<usize> = matching.map(|(number, _)| *number).collect();

        // Then the values, tags, phrases and topics, each only if the search has any.
        numbers.append(&mut self.match_observables(observables));
        if unit.kind == UnitKind::Tag && !self.by_tag.is_empty() {
            let tags = texts(schema, unit, FieldRoles::LABEL);
            numbers.extend(tags.filter_map(|tag| self.by_tag.get(&tag.trim().to_lowercase())).flatten());
        }
        if !self.phrases.is_empty() || !self.headlines.is_empty() {
            self.add_passage_matches(schema, unit, &mut numbers);
        }
        if !self.by_topic.is_empty() {
            let topics = searched_topics(schema, unit);
            numbers.extend(topics.iter().filter_map(|topic| self.by_topic.get(topic.key())).flatten());
        }

        numbers
    }

    fn add_passage_matches(&self, schema: &dyn Schema, unit: &Unit, numbers: &mut BTreeSet<usize>) {
        for passage in passages(schema, unit) {
            if !self.phrases.is_empty() {
                let words = NormalisedWords::of(&passage.text);
                let matching = self.phrases.iter().filter(|(_, phrase)| words.contain(phrase));
                numbers.extend(matching.map(|(number, _)| *number));
            }
            if !self.headlines.is_empty()
                && let Some(headline) = Headline::of(&passage)
            {
                let matching = self.headlines.iter().filter(|(_, query)| headline.find(query).is_some());
                numbers.extend(matching.map(|(number, _)| *number));
            }
        }
    }
}

/// Whether a unit with these observables matches a term. Names and values are compared without regard to case.
fn unit_has_term(schema: &dyn Schema, unit: &Unit, observables: &[Observable], term: &SearchTerm) -> bool {
    let is_same = |one: &str, other: &str| one.trim().to_lowercase() == other.trim().to_lowercase();

    match term {
        // `TermMatcher` has its own tables for these.
        SearchTerm::Value(_)
        | SearchTerm::Tag(_)
        | SearchTerm::Topic(_)
        | SearchTerm::Words(_)
        | SearchTerm::Headline(_) => false,
        SearchTerm::Exact(text) => {
            readings(text).any(|value| observables.iter().any(|observable| is_same(&observable.key(), &value.key())))
        }
        SearchTerm::Type(name) => is_same(&unit.type_name, name),
        SearchTerm::Element(uuid) => unit.uuid == Some(*uuid),
        SearchTerm::Tlp(tlp) => unit.marking.tlp == *tlp,
        SearchTerm::Sector(name) => {
            let mut sectors = Sectors::default();
            sectors.add_unit(schema, unit);
            sectors.iter().any(|sector| is_same(sector, name))
        }
    }
}

/// The results of a search so far. A value is open until it has more results than the limit.
struct SearchProgress<T> {
    found: Vec<ValueMatches<T>>,
    limit: usize,
    open_values: usize,
    values_in_scan: usize,
    /// Candidates of the running scan that gave no result.
    wasted_reads: usize,
    last_key: Option<SortKey>,
}

impl<T> SearchProgress<T> {
    fn new(value_count: usize, limit: usize) -> Self {
        let found = (0..value_count).map(|_| ValueMatches { results: Vec::new(), more: false }).collect();
        Self { found, limit, open_values: value_count, values_in_scan: value_count, wasted_reads: 0, last_key: None }
    }

    /// Takes the next candidates, but no more than the open values can use.
    fn take_batch(&mut self, records: &mut SortedRecords<'_>) -> Result<Vec<ObjectRecord>, StoreError> {
        let usable = self.limit.saturating_mul(self.open_values);
        let mut batch = Vec::new();
        let mut units = 0;
        while units < BATCH_UNITS && batch.len() <= usable {
            let Some((key, record)) = records.next().transpose()? else { break };
            units += record.units.max(1);
            self.wasted_reads += 1;
            self.last_key = Some(key);
            batch.push(record);
        }
        Ok(batch)
    }

    /// Gives each result to its value, and closes the values that exceed the limit.
    fn add_results(&mut self, results: Vec<(usize, T)>) {
        for (number, result) in results {
            let Some(value) = self.found.get_mut(number).filter(|value| !value.more) else { continue };
            self.wasted_reads = self.wasted_reads.saturating_sub(1);
            if value.results.len() < self.limit {
                value.results.push(result);
            } else {
                value.more = true;
                self.open_values -= 1;
            }
        }
    }

    /// A new scan costs one lookup per open value, so it pays only once as much work has been wasted.
    fn should_restart_scan(&self) -> bool {
        self.open_values < self.values_in_scan && self.wasted_reads > IDLE_MIN + self.open_values / 8
    }

    /// Resets the counts for a new scan, and returns the terms of the open values.
    fn reset_and_list_unfinished_terms(&mut self, values: &[Vec<SearchTerm>]) -> Vec<SearchTerm> {
        self.values_in_scan = self.open_values;
        self.wasted_reads = 0;

        let open = values.iter().zip(&self.found).filter(|(_, value)| !value.more);
        open.flat_map(|(terms, _)| terms).cloned().collect()
    }
}

/// Some or all units of a stored version, without any policy applied.
pub struct PartialView {
    /// The units, in the order of the whole view.
    pub view: VerifiedView,
    /// The position of each unit in the whole view; `None` if this is the whole view.
    pub positions: Option<Vec<usize>>,
}

impl PartialView {
    /// The position in the whole view of the unit at `index`.
    pub fn position_in_whole_view(&self, index: usize) -> usize {
        self.positions.as_ref().and_then(|positions| positions.get(index)).copied().unwrap_or(index)
    }
}

impl Catalog {
    /// Searches for many values, such as a list of addresses, in one pass, and returns up to `limit` results for
    /// each. The index only suggests candidates, which `match_batch` confirms. It returns, in candidate order, a
    /// result for each value that a candidate contains, with that value's position in `values`; or `None` to end
    /// the search.
    pub fn find_matches_per_value<T>(
        &self,
        values: &[Vec<SearchTerm>],
        limit: usize,
        order: CandidateOrder,
        mut match_batch: impl FnMut(Vec<ObjectRecord>, &TermMatcher<'_>) -> Result<Option<Vec<(usize, T)>>, StoreError>,
    ) -> Result<Vec<ValueMatches<T>>, StoreError> {
        let mut progress = SearchProgress::new(values.len(), limit);
        let matcher = TermMatcher::new(values);
        let mut records = self.scan_for_any_term(values.concat(), order, progress.last_key)?;

        // Go on until every value has enough results, or the candidates run out.
        while progress.open_values > 0 {
            let batch = progress.take_batch(&mut records)?;
            if batch.is_empty() {
                break;
            }

            let Some(results) = match_batch(batch, &matcher)? else { break };
            progress.add_results(results);

            // When too many reads are wasted on finished values, continue from the same place with only the
            // unfinished ones.
            if progress.should_restart_scan() {
                let open_terms = progress.reset_and_list_unfinished_terms(values);
                records = self.scan_for_any_term(open_terms, order, progress.last_key)?;
            }
        }
        Ok(progress.found)
    }

    /// The objects that may have any of the terms, and that follow the one with this [`newest_first_sort_key`].
    fn scan_for_any_term(
        &self,
        terms: Vec<SearchTerm>,
        order: CandidateOrder,
        after: Option<SortKey>,
    ) -> Result<SortedRecords<'_>, StoreError> {
        let mut query = Query { terms: vec![terms], ..Query::default() };

        // A scan is in UUID order already, so it can resume at the last object and skip that one.
        if order == CandidateOrder::Uuid {
            let last_uuid = after.map(|(_, uuid)| uuid);
            query.uuids = last_uuid.unwrap_or(*query.uuids.start())..=*query.uuids.end();
            return Ok(Box::new(self.scan(&query).filter_map(move |result| match result {
                Ok(record) if Some(record.object.uuid) == last_uuid => None,
                Ok(record) => Some(Ok((newest_first_sort_key(&record), record))),
                Err(error) => Some(Err(error)),
            })));
        }

        // Sort only the keys of the matches, and load each record when the caller gets to it.
        let mut keys = Vec::new();
        for record in self.scan(&query) {
            keys.push(newest_first_sort_key(&record?));
        }
        keys.retain(|key| Some(*key) > after);
        keys.sort_unstable();

        // A version that was stored meanwhile keeps the place of the one that it replaces.
        let records = keys.into_iter().filter_map(move |key @ (_, uuid)| match self.current_version(&uuid) {
            Ok(current) => current.live().map(|record| Ok((key, record))),
            Err(error) => Some(Err(error)),
        });
        Ok(Box::new(records))
    }

    /// For each term, the objects that may contain it in any version. `None` if there are more than about `limit` or the index is
    /// incomplete; use [`Catalog::scan`] in that case.
    pub(crate) fn find_rare_term_candidates(
        &self,
        terms: &[SearchTerm],
        limit: usize,
    ) -> Result<Vec<Option<Vec<ObjectUuid>>>, StoreError> {
        let groups = self.hash_each_term(terms)?;

        // Look up all hashes at once, and then give each term its share of the results.
        let mut results = self.store.catalog.few_candidates(&groups.concat(), limit)?.into_iter();
        let mut candidates = Vec::new();
        for hashes in &groups {
            candidates.push(concat_candidate_lists_if_complete(results.by_ref().take(hashes.len()).collect()));
        }
        Ok(candidates)
    }

    /// The index keys of each term. A term for which the index cannot answer gets none.
    pub(super) fn hash_each_term(&self, terms: &[SearchTerm]) -> Result<Vec<Vec<Hashed>>, StoreError> {
        let hasher = self.hasher()?;
        let mut groups = Vec::new();
        for term in terms {
            let term = std::slice::from_ref(term);
            match hasher.hash_alternatives(term).into_iter().next() {
                Some(hashes) if self.has_index_for(term) => groups.push(hashes),
                _ => groups.push(Vec::new()),
            }
        }
        Ok(groups)
    }

    pub(crate) fn build_locator(&self, value: &str) -> Result<ValueLocator, StoreError> {
        let groups = self.hasher()?.hash_alternatives(&[SearchTerm::Exact(value.to_owned())]);
        Ok(ValueLocator(groups.into_iter().next().unwrap_or_default()))
    }

    /// For each value, the objects that may have it.
    pub(crate) fn locate_values<'l>(
        &self,
        locators: impl Iterator<Item = &'l ValueLocator>,
    ) -> Result<Vec<BTreeSet<ObjectUuid>>, StoreError> {
        let groups: Vec<Vec<Term>> = locators.map(|locator| locator.0.clone()).collect();
        if groups.is_empty() {
            return Ok(Vec::new());
        }

        let mut located = Vec::with_capacity(groups.len());
        for (found, group) in self.store.catalog.candidates(&groups)?.into_iter().zip(groups) {
            located.push(match found {
                Some(objects) => objects,
                None => {
                    let scan = self.store.catalog.scan(Query::default().with_terms(vec![group]))?;
                    scan.map(|record| record.map(|record| record.object.uuid)).collect::<Result<_, _>>()?
                }
            });
        }
        Ok(located)
    }

    /// Opens at least the object's own fields, title, creator and tags, and every element that has one of the terms. An element is a
    /// member of a top-level list with everything in it, such as a MISP object with its attributes and their tags.
    ///
    /// The view is whole if the version is small or from an earlier release, if much of it matches, or if a term is not a value,
    /// tag or UUID. `None` as for [`Catalog::open_if_readable`].
    pub fn open_matching(
        &self,
        record: &ObjectRecord,
        any_of: &[SearchTerm],
    ) -> Result<Option<PartialView>, StoreError> {
        match self.open_matching_elements(record, any_of) {
            Ok(None) => Ok(self.open_if_readable(&record.object)?.map(|view| PartialView { view, positions: None })),
            result => result.or_else(StoreError::none_if_unreadable),
        }
    }

    /// Opens at least the object's own fields, title, creator and tags, and its first units. `None` if the version can only be
    /// opened whole.
    pub fn open_metadata_and_leading_units(&self, record: &ObjectRecord) -> Result<Option<VerifiedView>, StoreError> {
        let open = || {
            let heading = [self.hasher()?.object_metadata_index_term()];
            let Some(mut positions) = self.store.catalog.units_with(record, &heading)? else { return Ok(None) };
            positions.extend(0..BEGINNING_UNITS);
            Ok(self.open_chunks_containing(record, &positions)?.map(|(view, _)| view))
        };
        open().or_else(StoreError::none_if_unreadable)
    }

    /// `None` if the whole version has to be opened.
    fn open_matching_elements(
        &self,
        record: &ObjectRecord,
        any_of: &[SearchTerm],
    ) -> Result<Option<PartialView>, StoreError> {
        // Hashing the terms of a bulk look-up must not cost more than opening the object.
        if any_of.len() as u64 >= record.units || !any_of.iter().all(SearchTerm::is_indexed_per_unit) {
            return Ok(None);
        }

        let hasher = self.hasher()?;
        let mut terms = hasher.hash_alternatives(any_of).concat();
        terms.push(hasher.object_metadata_index_term());
        let Some(matches) = self.store.catalog.units_with(record, &terms)? else { return Ok(None) };
        Ok(self
            .open_chunks_containing(record, &matches)?
            .map(|(view, positions)| retain_matching_elements(view, positions, &matches)))
    }

    /// The units of the chunks that hold some positions, each with its own position. `None` if the version has no chunks.
    fn open_chunks_containing(
        &self,
        record: &ObjectRecord,
        positions: &[usize],
    ) -> Result<Option<(VerifiedView, Vec<usize>)>, StoreError> {
        let Some(stored) = self.store.objects.chunked(&record.object)? else { return Ok(None) };
        let layout = stored.layout();
        let chunks = Vec::from_iter(positions.iter().filter_map(|position| layout.chunk_of(*position)));
        let opened = stored.open_chunks(&chunks)?;
        self.objects_opened.fetch_add(1, Ordering::Relaxed);
        Ok(Some(opened))
    }
}

fn newest_first_sort_key(record: &ObjectRecord) -> SortKey {
    (Reverse(record.stored.0), record.object.uuid)
}

/// Joins the candidates for the hashes of one term. `None` if it has no hash, or any hash has too many objects.
fn concat_candidate_lists_if_complete(per_hash: Vec<Option<Vec<ObjectUuid>>>) -> Option<Vec<ObjectUuid>> {
    if per_hash.is_empty() {
        return None;
    }
    Some(per_hash.into_iter().collect::<Option<Vec<_>>>()?.concat())
}

/// The keyed hashes under which the index has a value.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct ValueLocator(#[n(0)] Vec<Term>);

/// Whether the unit at a position of a view belongs to its beginning.
pub(crate) fn is_leading_or_metadata_unit(schema: &dyn Schema, position: usize, unit: &Unit) -> bool {
    position < BEGINNING_UNITS
        || unit.kind == UnitKind::Container
        || element_path(unit).is_none()
        || is_object_metadata_inside_element(schema, unit)
}

/// Drops the elements that merely share a chunk with a match.
fn retain_matching_elements(view: VerifiedView, positions: Vec<usize>, matches: &[usize]) -> PartialView {
    let mut wanted = HashSet::<Vec<PathStep>>::new();
    for (unit, position) in view.units().iter().zip(&positions) {
        if unit.kind == UnitKind::Container || matches.binary_search(position).is_ok() {
            wanted.extend(element_path(&unit).map(<[PathStep]>::to_vec));
        }
    }

    let is_kept =
        Vec::from_iter(view.units().iter().map(|unit| element_path(&unit).is_none_or(|path| wanted.contains(path))));
    let positions = positions.into_iter().zip(&is_kept).filter_map(|(position, is_kept)| is_kept.then_some(position));
    PartialView {
        positions: Some(positions.collect()),
        view: view.only(|index, _, _| is_kept.get(index) == Some(&true)),
    }
}
