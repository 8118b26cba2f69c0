//! Decides whether what two objects share relates them, and how strongly.

use std::collections::BTreeMap;

use cresset_interop::benign::Guard;
use cresset_interop::observable::{Observable, in_text};
use cresset_interop::topic::TopicKind;

use super::fingerprint::FeatureFingerprint;
use super::holders::COMMON_ABOVE;
use super::names::NameMatch;

/// The kinds of name, with their weights.
const NAME_KINDS: [(TopicKind, f64); 3] =
    [(TopicKind::Actor, 0.4), (TopicKind::Campaign, 0.3), (TopicKind::Malware, 0.3)];
/// This many weak indicators of one kind relate objects of any size. Kinds count apart, because one file has several hashes.
const WEAK_INDICATORS_MIN: usize = 4;
/// Fewer do if they are one in this many of the smaller object's values.
const WEAK_ONE_IN: usize = 10;
/// The same for vulnerabilities, and for file names among the larger object's values.
const CONTEXT_ONE_IN: usize = 4;
/// After this time, an address has probably changed hands.
const ADDRESS_DAYS_MAX: u64 = 365;

/// What an object shares with the subject.
pub(super) struct Overlap<'a> {
    /// The subject and the object.
    pub(super) objects: [&'a FeatureFingerprint; 2],
    /// Each value with the number of objects that have it.
    pub(super) values: &'a [(usize, &'a Observable)],
    /// The kind of each shared name and technique.
    pub(super) topics: Vec<TopicKind>,
    pub(super) names: NameMatch,
    pub(super) days_apart: u64,
}

impl Overlap<'_> {
    /// The score, followed by the numbers that break ties. `None` if the objects are not related.
    pub(super) fn compute_rank(&self, guard: &Guard) -> Option<[f64; 4]> {
        let total_rarity = self.values.iter().map(|(objects, _)| rarity_weight(*objects)).sum();
        let values = self.normalise_by_size(total_rarity, None).sqrt();
        let names: f64 = NAME_KINDS.iter().map(|(kind, weight)| weight * self.topic_similarity(*kind)).sum();

        // Each kind of evidence has its own band of scores, so a weaker kind never outranks a stronger one.
        let score = if self.shares_significant_indicators(guard) {
            1.0 + values
        } else if self.names == NameMatch::DifferentActors {
            // Different actors buy the same malware and exploit the same vulnerabilities.
            return None;
        } else if self.names == NameMatch::SameSubject {
            0.5 + names / 2.0
        } else if self.shares_main_vulnerabilities() || self.shares_many_file_names() {
            values / 2.0
        } else {
            return None;
        };
        Some([score, names, values, self.topic_similarity(TopicKind::Technique)])
    }

    /// How much of their topics of one kind the objects share, from 0 to 1.
    fn topic_similarity(&self, kind: TopicKind) -> f64 {
        let shared = self.topics.iter().filter(|other| **other == kind).count();
        self.normalise_by_size(shared as f64, Some(kind))
    }

    /// Divides a weight by the geometric mean of the objects' numbers of topics of a kind, or of values. At most 1.
    fn normalise_by_size(&self, weight: f64, kind: Option<TopicKind>) -> f64 {
        let [subject, other] = self.objects;
        let mean_size =
            (subject.relating_feature_count(kind) as f64 * other.relating_feature_count(kind) as f64).sqrt();
        (weight / mean_size.max(1.0)).min(1.0)
    }

    /// Whether the objects share a strong indicator, or weak ones that are many or that a shared name supports.
    fn shares_significant_indicators(&self, guard: &Guard) -> bool {
        let mut weak = BTreeMap::<&str, usize>::new();
        for (_, value) in self.values.iter().filter(|(_, value)| can_identify_single_attack(value)) {
            if self.names == NameMatch::NotCompared || !self.is_weak_indicator(value, guard) {
                return true;
            }
            *weak.entry(value.kind()).or_default() += 1;
        }

        let Some(most) = weak.values().copied().max() else { return false };
        let has_name = self.topics.iter().any(|kind| *kind != TopicKind::Technique);
        let is_large_part = weak.values().sum::<usize>() * WEAK_ONE_IN >= self.sorted_value_counts().0;
        most >= WEAK_INDICATORS_MIN || (self.names != NameMatch::DifferentActors && (has_name || is_large_part))
    }

    /// Whether unrelated reports often share such an indicator. Long lists of hashes include public tools without saying so.
    fn is_weak_indicator(&self, value: &Observable, guard: &Guard) -> bool {
        let is_weak_kind = match value {
            Observable::Digest(_) | Observable::FuzzyHash(_) | Observable::Network(_) => true,
            Observable::Address(_) | Observable::Service(..) => self.days_apart > ADDRESS_DAYS_MAX,
            Observable::Url(url) => url.host().is_some_and(|host| guard.check(&Observable::from(host)).is_some()),
            _ => false,
        };
        is_weak_kind || self.objects.iter().all(|object| object.has_only_indirect_mention(value))
    }

    /// Whether both objects are about the same vulnerabilities: one that a title names, or several that are much of both.
    fn shares_main_vulnerabilities(&self) -> bool {
        let values = self.values.iter().map(|(_, value)| *value);
        let shared = Vec::from_iter(values.filter(|value| matches!(value, Observable::Vulnerability(_))));

        let is_subject = |value: &Observable| {
            let in_title = |object: &FeatureFingerprint| in_text(&object.names.title).any(|named| named == *value);
            self.objects.into_iter().any(in_title)
                && self.objects.into_iter().all(|object| object.vulnerabilities == 1 || in_title(object))
        };

        let are_most = shared.len() > 1
            && shared.len() * CONTEXT_ONE_IN >= self.sorted_value_counts().0
            && self.objects.iter().all(|object| shared.len() * 2 >= object.vulnerabilities);
        are_most || shared.into_iter().any(is_subject)
    }

    /// Whether several file names are much of both objects. A path also yields its last part, so only those count.
    fn shares_many_file_names(&self) -> bool {
        let is_name = |value: &Observable| matches!(value, Observable::FileName(name) if !name.contains(['/', '\\']));
        let shared = self.values.iter().filter(|(_, value)| is_name(value)).count();
        shared > 1 && shared * CONTEXT_ONE_IN >= self.sorted_value_counts().1
    }

    /// The numbers of values in the smaller and in the larger object.
    fn sorted_value_counts(&self) -> (usize, usize) {
        let [one, other] = self.objects.map(|object| object.relating_feature_count(None));
        (one.min(other), one.max(other))
    }
}

/// The weight of a value that this many objects have: 1 for two objects, and less for more.
fn rarity_weight(objects: usize) -> f64 {
    (2.0 * COMMON_ABOVE as f64 / objects as f64).log(COMMON_ABOVE as f64)
}

/// Whether a value points to one activity. Unrelated attacks share file names, hosting providers and vulnerabilities.
fn can_identify_single_attack(value: &Observable) -> bool {
    !matches!(value, Observable::FileName(_) | Observable::AutonomousSystem(_) | Observable::Vulnerability(_))
}
