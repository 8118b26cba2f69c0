//! The features of an object as hashes, which are small enough to cache for an object that is slow to open.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use cresset_interop::feature::{CorrelationEffect, CorrelationFeature, features, is_exempt};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use crate::access::cache::Memo;

/// Secret, so that nobody can make two features collide.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The hash of a feature, valid only within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FeatureKey {
    hash: u64,
    is_value: bool,
}

/// Numbers of distinct features that can relate an object to others.
#[derive(Clone, Copy, Debug)]
pub(super) struct FeatureCounts {
    pub(super) values: usize,
    pub(super) techniques: usize,
}

pub(super) struct FeatureFingerprint {
    /// Sorted.
    keys: Box<[(FeatureKey, CorrelationEffect)]>,
    pub(super) counts: FeatureCounts,
    pub(super) is_exercise: bool,
}

impl Memo for FeatureFingerprint {
    fn bytes(&self) -> usize {
        size_of_val(&*self.keys)
    }
}

impl FeatureFingerprint {
    /// Calls `visit` for each occurrence of a feature that can relate objects.
    pub(super) fn of(
        schema: &dyn Schema,
        view: &VerifiedView,
        mut visit: impl FnMut(FeatureKey, CorrelationFeature),
    ) -> Self {
        let container = view.units().of_kind(UnitKind::Container).next();
        let (is_muted, is_exercise) = container.map_or((false, false), |it| (is_exempt(&it), it.marking.exercise));
        let mut keys = Vec::new();
        for (feature, bearing) in view.units().iter().flat_map(|unit| features(schema, &unit)) {
            let is_value = matches!(feature, CorrelationFeature::Value(_));
            let key = FeatureKey { hash: HASHER.hash_one(&feature), is_value };
            let bearing = if is_muted { CorrelationEffect::Counts } else { bearing };
            keys.push((key, bearing));
            if bearing == CorrelationEffect::Relates {
                visit(key, feature);
            }
        }
        // `CorrelationEffect::Relates` sorts first, so it survives deduplication.
        keys.sort_unstable();
        keys.dedup_by_key(|(key, _)| *key);
        let relating = || keys.iter().filter(|(_, bearing)| *bearing == CorrelationEffect::Relates);
        let values = relating().filter(|(key, _)| key.is_value).count();
        let counts = FeatureCounts { values, techniques: relating().count() - values };
        Self { keys: keys.into(), counts, is_exercise }
    }

    /// Returns the entries of the sorted list `sought` whose keys are in this signature. Iterates over the shorter list.
    pub(super) fn among<T: Copy>(&self, sought: &[(FeatureKey, T)]) -> Vec<(T, CorrelationEffect)> {
        if self.keys.len() < sought.len() {
            self.keys.iter().filter_map(|(key, bearing)| Some((find(sought, key)?, *bearing))).collect()
        } else {
            sought.iter().filter_map(|(key, entry)| Some((*entry, find(&self.keys, key)?))).collect()
        }
    }
}

fn find<T: Copy>(sorted: &[(FeatureKey, T)], key: &FeatureKey) -> Option<T> {
    sorted.get(sorted.binary_search_by_key(key, |(key, _)| *key).ok()?).map(|(_, entry)| *entry)
}
