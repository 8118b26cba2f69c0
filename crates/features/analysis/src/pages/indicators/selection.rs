//! Finds the indicators that selected values stand for.

use std::collections::{BTreeMap, HashMap, HashSet};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader, SearchTerm};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::list::{IndicatorList, ListedIndicator};
use crate::pasted::strip_port;

/// In a selection of values, a line with this and a UUID names the report in which they were ticked.
pub const TICKED_REPORT_PREFIX: &str = "report#";
/// Objects that are compared for a value which the given objects lack.
const OBJECTS_PER_VALUE: usize = 20;

/// An indicator for a value, after what makes it a better one: the same spelling, being for detection, and a later report.
type Candidate = ((bool, bool, u64), ListedIndicator);

/// The positions of values, by their spelling and by what they denote.
#[derive(Default)]
struct ValueIndex<'v> {
    by_text: HashMap<&'v str, usize>,
    by_observable: BTreeMap<Observable, Vec<usize>>,
}

/// Like [`find_indicators_by_object`], but keeps only the best indicator for each value.
pub fn find_indicators(
    context: &GatewayContext,
    reader: &Reader<'_>,
    objects: &[ObjectUuid],
    values: &[String],
) -> Result<Vec<Option<ListedIndicator>>, StoreError> {
    Ok(find_indicators_by_object(context, reader, objects, values)?.into_iter().map(|mut all| all.pop()).collect())
}

/// Finds the indicators for each of the distinct `values`, in `objects` or else in any that the reader sees: one of each object,
/// the best last. Blocks.
///
/// Only the value itself matches, with or without a port. A network or a parent domain would credit a sighting to more than was seen.
pub fn find_indicators_by_object(
    context: &GatewayContext,
    reader: &Reader<'_>,
    objects: &[ObjectUuid],
    values: &[String],
) -> Result<Vec<Vec<ListedIndicator>>, StoreError> {
    let index = ValueIndex::new(values.iter().map(String::as_str));
    let mut found = BTreeMap::<usize, Vec<Candidate>>::new();
    for id in objects {
        let Some(object) = reader.get(id)? else { continue };
        for (position, candidate) in index.find_in_object(context, &object) {
            found.entry(position).or_default().push(candidate);
        }
    }

    let missing = Vec::from_iter(values.iter().enumerate().filter(|(position, _)| !found.contains_key(position)));
    if !missing.is_empty() {
        let index = ValueIndex::new(missing.iter().map(|(_, value)| value.as_str()));
        let terms = Vec::from_iter(missing.iter().map(|(_, value)| build_search_terms(value)));

        // Exercise data must not answer for a value from elsewhere.
        let matches = reader.for_unmarked_output().find_with_matcher(&terms, OBJECTS_PER_VALUE, |object, _| {
            let is_report = !object.handle().is_auxiliary();
            Ok(if is_report { Vec::from_iter(index.find_in_object(context, &object)) } else { Vec::new() })
        })?;
        for ((position, _), candidates) in missing.iter().zip(matches) {
            found.insert(*position, candidates.results);
        }
    }

    let take_sorted = |position| {
        let mut candidates = found.remove(&position).unwrap_or_default();
        candidates.reverse();
        candidates.sort_by_key(|(rank, _)| *rank);
        Vec::from_iter(candidates.into_iter().map(|(_, entry)| entry))
    };
    Ok((0..values.len()).map(take_sorted).collect())
}

impl IndicatorList {
    /// Where a value is only context, takes the report that marks it for detection instead, if the reader sees one. Blocks.
    pub fn prefer_reports_for_detection(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
    ) -> Result<(), StoreError> {
        let entries = Vec::from_iter(self.entries.iter_mut().filter(|entry| !entry.indicator.to_detect));
        let values = Vec::from_iter(entries.iter().map(|entry| entry.indicator.value.clone()));

        for (entry, all) in entries.into_iter().zip(find_indicators_by_object(context, reader, &[], &values)?) {
            if let Some(mut detected) = all.into_iter().rfind(|other| other.indicator.to_detect) {
                // The row still tells that the value is among those of the first report.
                if detected.indicator.marking.tlp < entry.indicator.marking.tlp {
                    detected.indicator.marking = detected.indicator.marking.merge(&entry.indicator.marking);
                }
                *entry = detected;
            }
        }

        let mut known = HashSet::new();
        self.entries
            .retain(|entry| known.insert((entry.object(), entry.indicator.uuid, entry.indicator.value.clone())));
        Ok(())
    }
}

impl<'v> ValueIndex<'v> {
    fn new(values: impl Iterator<Item = &'v str>) -> Self {
        let mut index = Self::default();
        for (position, value) in values.enumerate() {
            index.by_text.insert(value, position);
            index.by_observable.entry(strip_port(Observable::read(value))).or_default().push(position);
        }
        index
    }

    /// The best indicator of an object for each value that it has.
    fn find_in_object(&self, context: &GatewayContext, object: &AuthorisedView) -> BTreeMap<usize, Candidate> {
        let mut found = BTreeMap::new();
        for entry in ListedIndicator::iter_in_object(context, object) {
            let exact = self.by_text.get(entry.indicator.value.as_str());
            let observables = entry.indicator.observables.iter().cloned().map(strip_port);
            let denoted = observables.filter_map(|observable| self.by_observable.get(&observable)).flatten();

            for position in exact.into_iter().chain(denoted) {
                let rank = (exact == Some(position), entry.indicator.to_detect, entry.reported_at());
                keep_better(&mut found, *position, (rank, entry.clone()));
            }
        }
        found
    }
}

fn keep_better(found: &mut BTreeMap<usize, Candidate>, position: usize, candidate: Candidate) {
    if found.get(&position).is_none_or(|(rank, _)| *rank < candidate.0) {
        found.insert(position, candidate);
    }
}

fn build_search_terms(value: &str) -> Vec<SearchTerm> {
    let mut terms = vec![SearchTerm::Value(SearchValue::read(value))];
    if let Observable::Service(host, _) = Observable::read(value) {
        terms.push(SearchTerm::Value(SearchValue::read(&Observable::from(host).to_string())));
    }
    terms
}
