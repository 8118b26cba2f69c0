//! The features of an object as hashes, which are small enough to cache for an object that is slow to open.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use cresset_interop::background::is_catalogue;
use cresset_interop::benign::Guard;
use cresset_interop::feature::{ObjectFeature, OccurrenceEffect, each_feature, is_exempt};
use cresset_interop::fields::texts;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;

use crate::access::cache::Memo;
use crate::catalog::extract_short_title;

/// Maximum number of plain tags, and of names of each kind, that a fingerprint keeps as text.
const NAMES_MAX: usize = 32;
/// A longer tag is not a name.
const TAG_BYTES_MAX: usize = 64;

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
    pub(super) fn from_feature(feature: &ObjectFeature) -> Self {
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
    pub(super) fn intersect_keys<T: Copy>(&self, sought: &[(FeatureKey, T)]) -> Vec<(T, OccurrenceEffect)> {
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

/// Maximum number of values that are looked up per object, and of techniques that are compared.
pub const FEATURES_MAX: usize = 1_000;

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
