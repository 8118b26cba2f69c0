//! Finds the visible objects that share a value with the subject, or name the same actor, campaign or malware under any alias.
//!
//! Each object is opened once, and a lookup stops once the value is common. The index also counts hidden objects, so its counts
//! select only the lookup strategy and never affect the result.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_interop::feature::{ObjectFeature, OccurrenceEffect};
use cresset_interop::observable::Observable;
use cresset_interop::topic::Topic;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::fingerprint::{FeatureFingerprint, FeatureKey};
use crate::access::handle::ObjectHandle;
use crate::access::list::VisibleObject;
use crate::access::open::AuthorisedView;
use crate::access::reader::Reader;
use crate::catalog::{Query, SearchTerm, TimePosition, TimelineQuery};

const BATCH_MIN: usize = 8;
const BATCH_MAX: usize = 256;

/// A value that occurs in more visible objects than this is ignored as common.
pub const COMMON_ABOVE: usize = 50;

pub(super) struct FeatureHolder {
    pub(super) object: VisibleObject,
    pub(super) signature: Arc<FeatureFingerprint>,
}

/// The objects other than the subject that have one feature.
#[derive(Clone, Default)]
struct FeatureTally {
    others: usize,
    /// Indexes into `holders` of the objects related through this feature.
    related: Vec<usize>,
}

pub(super) struct FeatureHolders {
    /// The number of each feature, sorted by key.
    numbers: Vec<(FeatureKey, usize)>,
    tallies: Vec<FeatureTally>,
    holders: Vec<FeatureHolder>,
    examined: HashSet<ObjectUuid>,
}

impl FeatureHolders {
    /// Finds the visible objects, other than `subject`, that have any of the `sought` values.
    pub(super) fn find(
        reader: &Reader<'_>,
        subject: ObjectUuid,
        sought: &[(FeatureKey, Observable)],
    ) -> Result<Self, StoreError> {
        let mut found = Self::new(subject, sought);

        let catalog = &reader.access.catalog;
        let terms = Vec::from_iter(sought.iter().map(|(_, value)| SearchTerm::Exact(value.to_string())));
        let candidates = catalog.find_rare_term_candidates(&terms, COMMON_ABOVE)?;

        // Values with few candidates in the index: examine all their candidates together.
        found.tally_candidates(reader, collect_uuids_except_subject(candidates.iter().flatten().flatten(), subject))?;

        // Values with too many candidates to list: most may be hidden, so scan until the value proves to be common.
        for (number, (term, value_candidates)) in terms.into_iter().zip(&candidates).enumerate() {
            if value_candidates.is_none() && found.count_remaining_until_common(number) > 0 {
                found.tally_feature_until_common(reader, number, term)?;
            }
        }

        Ok(found)
    }

    /// Starts with an empty tally for each sought value.
    fn new(subject: ObjectUuid, sought: &[(FeatureKey, Observable)]) -> Self {
        let mut numbers = Vec::from_iter(sought.iter().enumerate().map(|(number, (key, _))| (*key, number)));
        numbers.sort_unstable();
        let tallies = vec![FeatureTally::default(); sought.len()];
        Self { numbers, tallies, holders: Vec::new(), examined: HashSet::from([subject]) }
    }

    /// Counts the sought features in the current versions of these objects, batch by batch.
    fn tally_candidates(&mut self, reader: &Reader<'_>, uuids: BTreeSet<ObjectUuid>) -> Result<(), StoreError> {
        let store = &reader.access.catalog.store;
        for batch in Vec::from_iter(uuids).chunks(BATCH_MAX) {
            if reader.is_cancelled() {
                break;
            }
            let live = store.catalog.currents(batch)?.into_iter().filter_map(|current| current.live());
            self.tally_objects(reader, &Vec::from_iter(live.map(ObjectHandle::from)))?;
        }
        Ok(())
    }

    /// Per feature, the number of objects that have it (including the subject) and the related holders; `None` if common.
    pub(super) fn list_rare_feature_tallies(&self) -> impl Iterator<Item = Option<(usize, &[usize])>> {
        self.tallies
            .iter()
            .map(|tally| (tally.others < COMMON_ABOVE).then_some((tally.others + 1, tally.related.as_slice())))
    }

    pub(super) fn get(&self, number: usize) -> Option<&FeatureHolder> {
        self.holders.get(number)
    }

    /// How many more objects must have a feature before it counts as common.
    fn count_remaining_until_common(&self, number: usize) -> usize {
        self.tallies.get(number).map_or(0, |tally| COMMON_ABOVE.saturating_sub(tally.others))
    }

    fn tally_feature_until_common(
        &mut self,
        reader: &Reader<'_>,
        number: usize,
        term: SearchTerm,
    ) -> Result<(), StoreError> {
        let query = Query { terms: vec![vec![term]], ..Query::default() };
        let mut batch = Vec::new();
        for handle in reader.scan_candidates(&query) {
            let handle = handle?;
            if !self.examined.contains(&handle.object.uuid) {
                batch.push(handle);
            }
            if batch.len() >= self.count_remaining_until_common(number).max(BATCH_MIN) {
                self.tally_objects(reader, &std::mem::take(&mut batch))?;
                if self.count_remaining_until_common(number) == 0 {
                    return Ok(());
                }
            }
        }
        self.tally_objects(reader, &batch)
    }

    /// Counts the sought features in each visible object of a batch.
    fn tally_objects(&mut self, reader: &Reader<'_>, handles: &[ObjectHandle]) -> Result<(), StoreError> {
        for (handle, opened) in handles.iter().zip(reader.open_small_objects(handles)?) {
            self.examined.insert(handle.object.uuid);
            if handle.is_auxiliary() {
                continue;
            }

            match opened {
                Some(authorised) => {
                    let object = VisibleObject { handle: handle.clone(), grant: authorised.grant().clone() };
                    self.tally_fingerprint(object, Arc::new(compute_fingerprint(reader, &authorised)));
                }
                None => self.tally_object_via_cached_fingerprint(reader, handle)?,
            }
        }
        Ok(())
    }

    /// Counts an object that the batch did not open. Large objects are slow to open, so the fingerprint is cached.
    fn tally_object_via_cached_fingerprint(
        &mut self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<(), StoreError> {
        let Some(grant) = reader.resolve_visibility(handle)?.grant() else { return Ok(()) };
        let fingerprint = reader.derive_cached(handle, |authorised| Some(compute_fingerprint(reader, &authorised)))?;
        if let Some(fingerprint) = fingerprint {
            self.tally_fingerprint(VisibleObject { handle: handle.clone(), grant }, fingerprint);
        }
        Ok(())
    }

    fn tally_fingerprint(&mut self, object: VisibleObject, signature: Arc<FeatureFingerprint>) {
        let mut is_related = false;
        for (number, effect) in signature.intersect_keys(&self.numbers) {
            let Some(tally) = self.tallies.get_mut(number) else { continue };
            tally.others += 1;
            if effect != OccurrenceEffect::Counts && tally.others < COMMON_ABOVE {
                tally.related.push(self.holders.len());
                is_related = true;
            }
        }
        if is_related {
            self.holders.push(FeatureHolder { object, signature });
        }
    }
}

/// The distinct candidates other than `subject`.
fn collect_uuids_except_subject<'a>(
    candidates: impl Iterator<Item = &'a ObjectUuid>,
    subject: ObjectUuid,
) -> BTreeSet<ObjectUuid> {
    candidates.copied().filter(|uuid| *uuid != subject).collect()
}

/// Hashes the features that the reader sees of an object.
fn compute_fingerprint(reader: &Reader<'_>, authorised: &AuthorisedView) -> FeatureFingerprint {
    let view = authorised.view();
    FeatureFingerprint::from_view(reader.access.schema_of(view), view, |_, _| ())
}

/// Maximum number of names that are looked up, and of objects that are read for each.
const NAMES_MAX: usize = 16;
const OBJECTS_PER_NAME_MAX: usize = 50;
/// No further object is read once all names together have yielded this many objects or visible units.
const OBJECTS_MAX: usize = 100;
const UNITS_MAX: usize = 20_000;

/// An actor, campaign or malware with the ways in which objects name it.
pub struct EntityTerms {
    /// Its preferred name.
    pub topic: Topic,
    /// Alternatives that find the objects about it.
    pub terms: Vec<SearchTerm>,
}

/// What the names of two objects say about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameMatch {
    /// Both are about the same actor, campaign or malware.
    SameSubject,
    /// They share no name, or only one that either mentions in passing.
    Inconclusive,
    /// Their actors are known to be different.
    DifferentActors,
    /// Only values are compared, so every shared indicator relates the objects.
    NotCompared,
}

/// The objects that were found by names.
#[derive(Default)]
pub(super) struct NameHolders {
    /// Each with the number of the name that found it.
    pub(super) found: Vec<(FeatureHolder, usize)>,
    pub(super) looked_up: usize,
    /// Whether a limit left out names or objects.
    pub(super) is_cut: bool,
}

impl EntityTerms {
    /// The keys of its spellings.
    pub(super) fn topic_feature_keys(&self) -> Vec<FeatureKey> {
        let key = |term: &SearchTerm| match term {
            SearchTerm::Topic(topic) => Some(FeatureKey::from_feature(&ObjectFeature::Topic(topic.clone()))),
            _ => None,
        };
        self.terms.iter().filter_map(key).collect()
    }
}

impl NameHolders {
    /// Finds the newest visible objects for each name in turn, until a limit on names, objects or units is reached.
    pub(super) fn find(reader: &Reader<'_>, subject: &ObjectHandle, names: &[EntityTerms]) -> Result<Self, StoreError> {
        let visited = BTreeSet::from([subject.timeline_position()]);
        let mut search = NameSearch { reader, subject, holders: Self::default(), visited, units_read: 0 };

        for (number, name) in names.iter().enumerate() {
            let limit = OBJECTS_MAX.min(search.holders.found.len() + OBJECTS_PER_NAME_MAX);
            if number >= NAMES_MAX || search.has_reached_limit(limit) {
                search.holders.is_cut = true;
                break;
            }
            search.add_objects_with_name(number, name, limit)?;
            search.holders.looked_up += 1;
        }
        Ok(search.holders)
    }
}

/// A search in progress, with how much it has read.
struct NameSearch<'r, 'a> {
    reader: &'r Reader<'a>,
    subject: &'r ObjectHandle,
    holders: NameHolders,
    visited: BTreeSet<TimePosition>,
    units_read: usize,
}

impl NameSearch<'_, '_> {
    /// Whether `limit` objects have been found, or too many units read.
    fn has_reached_limit(&self, limit: usize) -> bool {
        self.holders.found.len() >= limit || self.units_read >= UNITS_MAX
    }

    /// Adds the newest objects that have one name, until there are `limit` in all.
    fn add_objects_with_name(&mut self, number: usize, name: &EntityTerms, limit: usize) -> Result<(), StoreError> {
        let timeline = self.build_query(name);
        self.reader.visit_timeline(&timeline, OBJECTS_PER_NAME_MAX, |object, authorised| {
            let Some(authorised) = authorised else { return Ok(ControlFlow::Continue(())) };
            if object.handle.object.uuid == self.subject.object.uuid {
                return Ok(ControlFlow::Continue(()));
            }
            if self.has_reached_limit(limit) {
                self.holders.is_cut = true;
                return Ok(ControlFlow::Break(()));
            }

            self.add_holder(number, object, &authorised);
            Ok(ControlFlow::Continue(()))
        })
    }

    /// The query for whole objects that have a name, except those that an earlier name has found.
    fn build_query(&self, name: &EntityTerms) -> TimelineQuery {
        let query = Query { terms: vec![name.terms.clone()], ..Query::default() };
        TimelineQuery { query, skip: self.visited.clone(), whole_units_max: Some(u64::MAX), ..TimelineQuery::default() }
    }

    /// Records an object that has the name with this number.
    fn add_holder(&mut self, number: usize, object: VisibleObject, authorised: &AuthorisedView) {
        let signature = match self.reader.find_memo(&object.grant) {
            Some(cached) => cached,
            None => Arc::new(compute_fingerprint(self.reader, authorised)),
        };

        self.units_read += authorised.view().units().len();
        self.visited.insert(object.handle.timeline_position());
        self.holders.found.push((FeatureHolder { object, signature }, number));
    }
}
