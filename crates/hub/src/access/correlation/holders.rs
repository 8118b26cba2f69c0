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
use crate::catalog::{Query, SearchTerm, TimelineQuery};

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
        let mut numbers = Vec::from_iter(sought.iter().enumerate().map(|(number, (key, _))| (*key, number)));
        numbers.sort_unstable();
        let tallies = vec![FeatureTally::default(); sought.len()];
        let mut found = Self { numbers, tallies, holders: Vec::new(), examined: HashSet::from([subject]) };

        let catalog = &reader.access.catalog;
        let terms = Vec::from_iter(sought.iter().map(|(_, value)| SearchTerm::Exact(value.to_string())));
        let candidates = catalog.find_rare_term_candidates(&terms, COMMON_ABOVE)?;

        // Values with few candidates in the index: examine all their candidates together.
        let uuids: BTreeSet<_> =
            candidates.iter().flatten().flatten().copied().filter(|uuid| *uuid != subject).collect();
        for batch in Vec::from_iter(uuids).chunks(BATCH_MAX) {
            if reader.is_cancelled() {
                break;
            }
            let live = catalog.store.catalog.currents(batch)?.into_iter().filter_map(|current| current.live());
            found.tally_objects(reader, &Vec::from_iter(live.map(ObjectHandle::from)))?;
        }

        // Values with too many candidates to list: most may be hidden, so scan until the value proves to be common.
        for (number, (term, value_candidates)) in terms.into_iter().zip(&candidates).enumerate() {
            if value_candidates.is_none() && found.count_remaining_until_common(number) > 0 {
                found.tally_feature_until_common(reader, number, term)?;
            }
        }

        Ok(found)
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

            if let Some(authorised) = opened {
                let object = VisibleObject { handle: handle.clone(), grant: authorised.grant().clone() };
                self.tally_fingerprint(object, Arc::new(compute_fingerprint(reader, &authorised)));
                continue;
            }

            // The batch did not open it. Large objects are slow to open, so the fingerprint is cached.
            let Some(grant) = reader.resolve_visibility(handle)?.grant() else { continue };
            let fingerprint =
                reader.derive_cached(handle, |authorised| Some(compute_fingerprint(reader, &authorised)))?;
            if let Some(fingerprint) = fingerprint {
                self.tally_fingerprint(VisibleObject { handle: handle.clone(), grant }, fingerprint);
            }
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
        let mut holders = Self::default();
        let mut visited = BTreeSet::from([subject.timeline_position()]);
        let mut units_read = 0;
        for (number, name) in names.iter().enumerate() {
            let limit = OBJECTS_MAX.min(holders.found.len() + OBJECTS_PER_NAME_MAX);
            if number >= NAMES_MAX || holders.found.len() >= limit || units_read >= UNITS_MAX {
                holders.is_cut = true;
                break;
            }

            // Ask for whole objects that have the name, except those that an earlier name has found.
            let query = Query { terms: vec![name.terms.clone()], ..Query::default() };
            let timeline = TimelineQuery {
                query,
                skip: visited.clone(),
                whole_units_max: Some(u64::MAX),
                ..TimelineQuery::default()
            };
            reader.visit_timeline(&timeline, OBJECTS_PER_NAME_MAX, |object, authorised| {
                let Some(authorised) = authorised.filter(|_| object.handle.object.uuid != subject.object.uuid) else {
                    return Ok(ControlFlow::Continue(()));
                };
                if holders.found.len() >= limit || units_read >= UNITS_MAX {
                    holders.is_cut = true;
                    return Ok(ControlFlow::Break(()));
                }

                let signature = reader
                    .find_memo(&object.grant)
                    .unwrap_or_else(|| Arc::new(compute_fingerprint(reader, &authorised)));
                units_read += authorised.view().units().len();
                visited.insert(object.handle.timeline_position());
                holders.found.push((FeatureHolder { object, signature }, number));
                Ok(ControlFlow::Continue(()))
            })?;
            holders.looked_up += 1;
        }
        Ok(holders)
    }
}
