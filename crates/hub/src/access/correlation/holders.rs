//! Finds the visible objects that share a value with the subject, or name the same actor, campaign or malware under any alias.
//!
//! Each object is opened once, and a lookup stops once the value is common. The index also counts hidden objects, so its counts
//! select only the lookup strategy and never affect the result.
//!
//! An object's features are compared as hashes, which are small enough to cache for an object that is slow to open.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use cresset_interop::background::is_catalogue;
use cresset_interop::benign::Guard;
use cresset_interop::feature::{ObjectFeature, OccurrenceEffect, each_feature, is_exempt};
use cresset_interop::fields::texts;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use crate::access::handle::{Memo, ObjectHandle};
use crate::access::list::VisibleObject;
use crate::access::open::AuthorisedView;
use crate::access::reader::Reader;
use crate::catalog::{Query, SearchTerm, TimelineQuery, extract_short_title};

const BATCH_MIN: usize = 8;
const BATCH_MAX: usize = 256;

/// A value that occurs in more visible objects than this is ignored as common.
pub const COMMON_ABOVE: usize = 50;

/// Maximum number of names that are looked up, and of objects that are read for each.
const NAME_LOOKUPS_MAX: usize = 16;
const OBJECTS_PER_NAME_MAX: usize = 50;
/// No further object is read once all names together have yielded this many objects or visible units.
const OBJECTS_MAX: usize = 100;
const UNITS_MAX: usize = 20_000;

/// Maximum number of plain tags, and of names of each kind, that a fingerprint keeps as text.
const NAMES_MAX: usize = 32;
/// A longer tag is not a name.
const TAG_BYTES_MAX: usize = 64;

/// Maximum number of values that are looked up per object, and of techniques that are compared.
pub const FEATURES_MAX: usize = 1_000;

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
            if number >= NAME_LOOKUPS_MAX || holders.found.len() >= limit || units_read >= UNITS_MAX {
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

/// Secret, so that nobody can make two features collide.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The hash of a feature, valid only within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FeatureKey {
    /// `None` for a value.
    kind: Option<TopicKind>,
    hash: u64,
}

/// Where an object names its actors, campaigns and malware.
#[derive(Default)]
pub struct ObjectNames {
    /// Its shortened title; empty if it has none.
    pub title: String,
    /// The first tags without a namespace, on the object or its elements.
    pub tags: Vec<String>,
    /// The first actors, campaigns and malware that it states, as it spells them.
    pub stated: Vec<Topic>,
}

pub(super) struct FeatureFingerprint {
    /// Sorted.
    keys: Box<[(FeatureKey, OccurrenceEffect)]>,
    /// For each kind, the number of distinct features that can relate the object to others.
    counts: Box<[(Option<TopicKind>, usize)]>,
    /// How many of those values are vulnerabilities.
    pub(super) vulnerabilities: usize,
    pub(super) names: ObjectNames,
    /// Whether the object relates to none: it is a catalogue, or exempt from correlation.
    pub(super) is_muted: bool,
    pub(super) is_exercise: bool,
}

impl Memo for FeatureFingerprint {
    fn heap_bytes(&self) -> usize {
        let ObjectNames { title, tags, stated } = &self.names;
        let tags: usize = tags.iter().map(|tag| size_of_val(tag) + tag.len()).sum();
        let stated: usize = stated.iter().map(|name| size_of_val(name) + name.name.len() + name.key().len()).sum();
        size_of_val(&*self.keys) + size_of_val(&*self.counts) + title.len() + tags + stated
    }
}

impl FeatureKey {
    fn from_feature(feature: &ObjectFeature) -> Self {
        let kind = if let ObjectFeature::Topic(topic) = feature { Some(topic.kind) } else { None };
        Self { kind, hash: HASHER.hash_one(feature) }
    }
}

impl ObjectNames {
    fn add_stated_name(&mut self, topic: &Topic) {
        let of_kind = self.stated.iter().filter(|known| known.kind == topic.kind).count();
        if of_kind < NAMES_MAX && !self.stated.contains(topic) {
            self.stated.push(topic.clone());
        }
    }
}

impl FeatureFingerprint {
    /// Hashes the features of a view, and calls `visit` for each occurrence of one that can relate objects.
    pub(super) fn from_view(
        schema: &dyn Schema,
        view: &VerifiedView,
        mut visit: impl FnMut(FeatureKey, ObjectFeature),
    ) -> Self {
        let container = view.units().of_kind(UnitKind::Container).next();
        let is_exercise = container.as_ref().is_some_and(|container| container.marking.exercise);
        let mut is_muted = container.is_some_and(|container| is_exempt(&container));
        let mut keys = Vec::new();
        let mut names = ObjectNames::default();
        let mut vulnerabilities = HashSet::new();

        // A catalogue lists unrelated things side by side, so it gets no features.
        if is_catalogue(view.units()) {
            is_muted = true;
        } else {
            names.title = extract_short_title(schema, view.units());
            names.tags = collect_plain_tags(schema, view);
            each_feature(schema, view.units(), |feature, effect| {
                let key = FeatureKey::from_feature(&feature);
                // A muted object's features count towards how common they are, but relate nothing.
                let effect = if is_muted { OccurrenceEffect::Counts } else { effect };
                keys.push((key, effect));
                if effect == OccurrenceEffect::Counts {
                    return;
                }

                match &feature {
                    ObjectFeature::Value(Observable::Vulnerability(_)) => {
                        vulnerabilities.insert(key);
                    }
                    ObjectFeature::Topic(topic) if topic.kind != TopicKind::Technique => names.add_stated_name(topic),
                    _ => {}
                }
                visit(key, feature);
            });
        }

        // The strongest effect sorts first, so it survives deduplication.
        keys.sort_unstable();
        keys.dedup_by_key(|(key, _)| *key);
        let counts = count_correlatable_features_per_kind(&keys);
        Self { keys: keys.into(), counts, vulnerabilities: vulnerabilities.len(), names, is_muted, is_exercise }
    }

    /// The number of distinct topics of a kind, or of values, that can relate the object to others.
    pub(super) fn relating_feature_count(&self, kind: Option<TopicKind>) -> usize {
        self.counts.iter().find(|(counted, _)| *counted == kind).map_or(0, |(_, count)| *count)
    }

    /// Whether the object has a feature, and may be related by it.
    pub(super) fn has_correlatable_feature(&self, key: &FeatureKey) -> bool {
        find_by_key(&self.keys, key).is_some_and(|effect| effect != OccurrenceEffect::Counts)
    }

    /// Whether the object has a value only in prose, or as the host of a URL.
    pub(super) fn has_only_indirect_mention(&self, value: &Observable) -> bool {
        find_by_key(&self.keys, &FeatureKey::from_feature(&ObjectFeature::Value(value.clone())))
            == Some(OccurrenceEffect::Supports)
    }

    /// Returns the entries of the sorted list `sought` whose keys are in this fingerprint. Iterates over the
    /// shorter list.
    fn intersect_keys<T: Copy>(&self, sought: &[(FeatureKey, T)]) -> Vec<(T, OccurrenceEffect)> {
        if self.keys.len() < sought.len() {
            self.keys.iter().filter_map(|(key, effect)| Some((find_by_key(sought, key)?, *effect))).collect()
        } else {
            sought.iter().filter_map(|(key, entry)| Some((*entry, find_by_key(&self.keys, key)?))).collect()
        }
    }
}

/// For each kind in the sorted `keys`, the number of features that can relate objects.
fn count_correlatable_features_per_kind(keys: &[(FeatureKey, OccurrenceEffect)]) -> Box<[(Option<TopicKind>, usize)]> {
    let mut counts = Vec::new();
    for same_kind in keys.chunk_by(|(one, _), (other, _)| one.kind == other.kind) {
        let Some((first, _)) = same_kind.first() else { continue };
        let relating = same_kind.iter().filter(|(_, effect)| *effect != OccurrenceEffect::Counts);
        counts.push((first.kind, relating.count()));
    }
    counts.into()
}

fn collect_plain_tags(schema: &dyn Schema, view: &VerifiedView) -> Vec<String> {
    let mut tags = Vec::<String>::new();
    for unit in view.units().of_kind(UnitKind::Tag) {
        for text in texts(schema, &unit, FieldRoles::LABEL) {
            let tag = text.trim();
            if tags.len() >= NAMES_MAX {
                return tags;
            }
            if tag.len() <= TAG_BYTES_MAX && !tag.contains(':') && !tags.iter().any(|known| known == tag) {
                tags.push(tag.to_owned());
            }
        }
    }
    tags
}

fn find_by_key<T: Copy>(sorted: &[(FeatureKey, T)], key: &FeatureKey) -> Option<T> {
    sorted.get(sorted.binary_search_by_key(key, |(key, _)| *key).ok()?).map(|(_, entry)| *entry)
}

/// Distinct features in document order.
#[derive(Default)]
pub(super) struct FeatureSelection {
    pub(super) values: Vec<(FeatureKey, Observable)>,
    pub(super) techniques: Vec<(FeatureKey, Topic)>,
    known: HashSet<FeatureKey>,
    pub(super) is_cut: bool,
}

impl FeatureSelection {
    pub(super) fn select_feature_within_limits(&mut self, key: FeatureKey, feature: ObjectFeature, guard: &Guard) {
        let taken = if matches!(feature, ObjectFeature::Value(_)) { self.values.len() } else { self.techniques.len() };
        let is_full = taken >= FEATURES_MAX;
        if (is_full && self.is_cut) || !self.known.insert(key) {
            return;
        }

        match feature {
            ObjectFeature::Value(value) if guard.check(&value).is_some() => {}
            ObjectFeature::Topic(topic) if topic.kind != TopicKind::Technique => {}
            _ if is_full => self.is_cut = true,
            ObjectFeature::Value(value) => self.values.push((key, value)),
            ObjectFeature::Topic(topic) => self.techniques.push((key, topic)),
        }
    }
}
