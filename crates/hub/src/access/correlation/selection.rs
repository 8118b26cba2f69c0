//! The features of the subject that are looked up or compared.

use std::collections::HashSet;

use cresset_interop::benign::Guard;
use cresset_interop::feature::ObjectFeature;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind};

use super::fingerprint::FeatureKey;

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
