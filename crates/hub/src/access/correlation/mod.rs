//! Finds related objects. Correlations are computed on request from what the reader may see, and are never stored.
//!
//! Two objects are related by the values and techniques that they share, unless those are benign or common. A feature that `n` objects
//! have weighs log₅₀(100 / n): 1 if only these two have it. The weights of each kind are summed and divided by the geometric mean of
//! both objects' numbers of such features. The score is √values + techniques.

mod holders;
mod signature;

use std::collections::{BTreeMap, HashSet};

use cresset_interop::benign::Guard;
use cresset_interop::feature::CorrelationFeature;
use cresset_provenance::StoreError;

pub use self::holders::COMMON_ABOVE;
use self::holders::{FeatureHolder, FeatureHolders};
use self::signature::{FeatureCounts, FeatureFingerprint, FeatureKey};
use super::list::VisibleObject;
use super::reader::{AuthorisedView, Reader};

/// Maximum number of related objects returned.
pub const RELATED_MAX: usize = 20;
/// Maximum number of features looked up per object.
pub const FEATURES_MAX: usize = 1_000;

/// The result of a search for related objects.
#[derive(Default)]
pub struct Correlation {
    /// The best [`RELATED_MAX`], best first.
    pub hits: Vec<CorrelationHit>,
    /// Total number of related objects.
    pub total: usize,
    /// Number of distinct features in the object.
    pub features: usize,
    /// Number of features looked up: techniques first, then values in document order, skipping benign values.
    pub looked_up: usize,
    /// Number of looked-up features that occur in more than [`COMMON_ABOVE`] objects.
    pub common: usize,
    /// Whether features beyond [`FEATURES_MAX`] were skipped.
    pub is_cut: bool,
    /// Whether features were skipped because indexing is still running, and each lookup would read every object.
    pub is_indexing: bool,
}

/// A related object.
pub struct CorrelationHit {
    /// The related object.
    pub object: VisibleObject,
    /// Above 0, and 2 for objects with the same values and techniques that no other object has.
    pub score: f64,
    /// The features that both objects have, rarest first.
    pub shared: Vec<SharedFeature>,
}

/// A feature of both objects.
pub struct SharedFeature {
    /// The shared value or technique.
    pub feature: CorrelationFeature,
    /// Number of visible objects with this feature, including these two.
    pub objects: usize,
}

#[derive(Default)]
struct FeatureSelection {
    techniques: Vec<(FeatureKey, CorrelationFeature)>,
    values: Vec<(FeatureKey, CorrelationFeature)>,
    known: HashSet<FeatureKey>,
    is_cut: bool,
}

impl FeatureSelection {
    fn offer(&mut self, key: FeatureKey, feature: CorrelationFeature, guard: &Guard) {
        let list =
            if matches!(feature, CorrelationFeature::Value(_)) { &mut self.values } else { &mut self.techniques };
        let is_full = list.len() >= FEATURES_MAX;
        if (is_full && self.is_cut) || !self.known.insert(key) {
            return;
        }
        if matches!(&feature, CorrelationFeature::Value(value) if guard.check(value).is_some()) {
            return;
        }
        self.is_cut |= is_full;
        list.extend((!is_full).then_some((key, feature)));
    }
}

impl Reader<'_> {
    /// Finds objects of any format related to `subject`. Ignores their TLP:RED units, and relates exercises only to exercises.
    pub fn related(&self, subject: &AuthorisedView, guard: &Guard) -> Result<Correlation, StoreError> {
        let catalog = &self.access.catalog;
        let mut selection = FeatureSelection::default();
        let schema = self.access.schema_of(subject.view());
        let own = FeatureFingerprint::of(schema, subject.view(), |key, feature| selection.offer(key, feature, guard));
        let FeatureSelection { techniques, values, is_cut, .. } = selection;
        let has_values = !catalog.is_indexing();
        let has_techniques = !self.access.is_indexing();
        let techniques = techniques.into_iter().filter(|_| has_techniques);
        let mut sought = Vec::from_iter(techniques.chain(values.into_iter().filter(|_| has_values)));
        let is_cut = is_cut || sought.len() > FEATURES_MAX;
        sought.truncate(FEATURES_MAX);

        let reader = self.of_all_formats().without_red();
        let holders = FeatureHolders::find(&reader, subject.handle().object.uuid, &sought)?;
        let mut shared = BTreeMap::<usize, Vec<(usize, &CorrelationFeature)>>::new();
        for ((_, feature), others) in sought.iter().zip(holders.of_rare_features()) {
            let Some((objects, related)) = others else { continue };
            related.iter().for_each(|holder| shared.entry(*holder).or_default().push((objects, feature)));
        }
        let ranked = shared.into_iter().filter_map(|(holder, shared)| {
            let holder = holders.get(holder).filter(|holder| holder.is_exercise == own.is_exercise)?;
            Some((score(own.counts, holder.counts, &shared), holder, shared))
        });
        let mut ranked = Vec::from_iter(ranked);
        let newest = |holder: &FeatureHolder| (holder.object.handle.stored, holder.object.handle.object.uuid);
        ranked.sort_by(|one, other| other.0.total_cmp(&one.0).then_with(|| newest(other.1).cmp(&newest(one.1))));
        let total = ranked.len();
        ranked.truncate(RELATED_MAX);
        Ok(Correlation {
            hits: ranked.into_iter().map(|(score, holder, shared)| hit(score, holder, shared)).collect(),
            total,
            features: own.counts.values + own.counts.techniques,
            looked_up: sought.len(),
            common: holders.of_rare_features().filter(Option::is_none).count(),
            is_cut,
            is_indexing: !has_techniques,
        })
    }
}

fn hit(score: f64, holder: &FeatureHolder, mut shared: Vec<(usize, &CorrelationFeature)>) -> CorrelationHit {
    shared.sort_unstable();
    let shared = shared.into_iter().map(|(objects, feature)| SharedFeature { feature: feature.clone(), objects });
    CorrelationHit { object: holder.object.clone(), score, shared: shared.collect() }
}

fn score(one: FeatureCounts, other: FeatureCounts, shared: &[(usize, &CorrelationFeature)]) -> f64 {
    let mut values = 0.0_f64;
    let mut techniques = 0.0_f64;
    for (objects, feature) in shared {
        let sum = if matches!(feature, CorrelationFeature::Value(_)) { &mut values } else { &mut techniques };
        *sum += (2.0 * COMMON_ABOVE as f64 / *objects as f64).log(COMMON_ABOVE as f64);
    }
    let mean = |one: usize, other: usize| (one as f64 * other as f64).sqrt().max(1.0);
    (values / mean(one.values, other.values)).sqrt() + techniques / mean(one.techniques, other.techniques)
}
