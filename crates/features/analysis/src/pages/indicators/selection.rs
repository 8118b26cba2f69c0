//! Finds the indicators that selected values stand for.

use std::collections::{BTreeMap, HashMap};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, Reader, SearchTerm};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::list::ListedIndicator;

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

/// Finds one indicator for each of the distinct `values`, in `objects` or else in any that the reader sees. Blocks.
///
/// Only the value itself matches, with or without a port. A network or a parent domain would credit a sighting to more than was seen.
pub fn find_indicators(
    context: &GatewayContext,
    reader: &Reader<'_>,
    objects: &[ObjectUuid],
    values: &[String],
) -> Result<Vec<Option<ListedIndicator>>, StoreError> {
    let index = ValueIndex::new(values.iter().map(String::as_str));
    let mut found = BTreeMap::new();
    for id in objects {
        let Some(object) = reader.get(id)? else { continue };
        for (position, candidate) in index.find_in_object(context, &object) {
            keep_better(&mut found, position, candidate);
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
            for candidate in candidates.results {
                keep_better(&mut found, *position, candidate);
            }
        }
    }
    Ok((0..values.len()).map(|position| found.remove(&position).map(|(_, entry)| entry)).collect())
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

fn strip_port(observable: Observable) -> Observable {
    match observable {
        Observable::Service(host, _) => Observable::from(host),
        other => other,
    }
}
