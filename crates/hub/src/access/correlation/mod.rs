//! Finds related objects. Correlations are computed on request from what the reader may see, and are never stored.
//!
//! Indicators relate most strongly, unless they are benign or common. Then come the actors, campaigns and malware that both objects
//! are about, and then vulnerabilities and file names. Techniques only break ties. Citations and catalogues relate nothing.

mod holders;

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use cresset_interop::benign::Guard;
use cresset_interop::feature::ObjectFeature;
use cresset_interop::observable::{Observable, in_text};
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;

use self::holders::{FeatureFingerprint, FeatureHolder, FeatureHolders, FeatureKey, FeatureSelection, NameHolders};
use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::list::VisibleObject;
use super::open::AuthorisedView;
use super::reach::ObjectTimes;
use super::reader::Reader;

pub use self::holders::{COMMON_ABOVE, EntityTerms, FEATURES_MAX, NameMatch, ObjectNames};

/// Maximum number of related objects returned.
pub const RELATED_MAX: usize = 20;

/// The result of a search for related objects.
#[derive(Default)]
pub struct Correlation {
    /// The best [`RELATED_MAX`], best first.
    pub hits: Vec<CorrelationHit>,
    /// Total number of related objects that were found.
    pub total: usize,
    /// Number of distinct values and names in the object.
    pub features: usize,
    /// Number of them that were looked up. Values are taken in document order, and benign ones are skipped.
    pub looked_up: usize,
    /// Number of looked-up values that occur in more than [`COMMON_ABOVE`] objects.
    pub common: usize,
    /// Whether values beyond [`FEATURES_MAX`] were skipped, or names, or the older objects of a name.
    pub is_cut: bool,
    /// Whether features were skipped because indexing is still running, and each lookup would read every object.
    pub is_indexing: bool,
}

/// A related object.
pub struct CorrelationHit {
    /// The related object.
    pub object: VisibleObject,
    /// From 1 to 2 for shared indicators, from 0.5 to 1 for shared names, and up to 0.5 for other values.
    pub score: f64,
    /// What both objects have: values, rarest first, then names, then techniques.
    pub shared: Vec<SharedFeature>,
}

/// A feature of both objects.
pub struct SharedFeature {
    /// The shared value or topic.
    pub feature: ObjectFeature,
    /// For a value, the number of visible objects with it. For a topic, that of the related ones. Both include the subject.
    pub objects: usize,
}

/// An object that has something of the subject.
struct Candidate<'a> {
    holder: &'a FeatureHolder,
    values: Vec<(usize, &'a Observable)>,
    /// Numbers in the list of the subject's topics.
    topics: Vec<usize>,
}

/// A name or technique of the subject.
struct SubjectTopic<'a> {
    topic: &'a Topic,
    /// The keys of all its spellings.
    keys: Vec<FeatureKey>,
}

/// A candidate that is related to the subject.
struct RankedCandidate<'a> {
    /// The score, followed by the numbers that break ties.
    rank: [f64; 4],
    days_apart: u64,
    candidate: Candidate<'a>,
}

/// The object for which related ones are sought, as far as ranking needs it.
struct Ranker<'a> {
    subject: &'a AuthorisedView,
    fingerprint: &'a FeatureFingerprint,
    topics: &'a [SubjectTopic<'a>],
    guard: &'a Guard,
}

impl Ranker<'_> {
    /// Scores how closely a candidate is related to the subject, the object that the user is looking at. The score
    /// draws on the values (such as addresses) and topics (such as threat actors) that both have, and on the time
    /// between them. `compare` judges how well their names match. `None` if the two are not related.
    fn rank_candidate<'c>(
        &self,
        mut candidate: Candidate<'c>,
        compare: impl Fn(&ObjectNames, &ObjectNames, &[&Topic]) -> NameMatch,
    ) -> Option<RankedCandidate<'c>> {
        // A muted object, such as a reference catalogue, relates to nothing. Exercise data never relates to real
        // data.
        let FeatureHolder { object, signature } = candidate.holder;
        if signature.is_muted || signature.is_exercise != self.fingerprint.is_exercise {
            return None;
        }

        // Techniques count as shared topics, but are not compared as names.
        let mut shared = candidate.record_and_list_shared_topics(self.topics);
        let kinds = Vec::from_iter(shared.iter().map(|topic| topic.kind));
        shared.retain(|topic| topic.kind != TopicKind::Technique);

        // Gather all that the two have in common, and score it. `guard` knows which values are harmless.
        let days_apart = reported_day(&object.handle, &object.grant)
            .abs_diff(reported_day(self.subject.handle(), self.subject.grant()));
        let overlap = Overlap {
            objects: [self.fingerprint, &**signature],
            values: &candidate.values,
            topics: kinds,
            names: compare(&self.fingerprint.names, &signature.names, &shared),
            days_apart,
        };
        let rank = overlap.compute_rank(self.guard)?;
        Some(RankedCandidate { rank, days_apart, candidate })
    }
}

impl Candidate<'_> {
    /// Adds those of the subject's topics that the object states, and returns all that the two share.
    fn record_and_list_shared_topics<'t>(&mut self, topics: &[SubjectTopic<'t>]) -> Vec<&'t Topic> {
        for (number, topic) in topics.iter().enumerate() {
            if topic.keys.iter().any(|key| self.holder.signature.has_correlatable_feature(key)) {
                self.topics.push(number);
            }
        }
        self.topics.sort_unstable();
        self.topics.dedup();

        self.topics.iter().filter_map(|number| topics.get(*number)).map(|shared| shared.topic).collect()
    }
}

impl RankedCandidate<'_> {
    /// Orders by descending rank, then by closeness in time, then newest first.
    fn compare_best_first(&self, other: &Self) -> Ordering {
        for (own_rank, other_rank) in self.rank.iter().zip(&other.rank) {
            let ordering = other_rank.total_cmp(own_rank);
            if ordering.is_ne() {
                return ordering;
            }
        }

        let tie_break =
            |ranked: &Self| (ranked.days_apart, Reverse(ranked.candidate.holder.object.handle.timeline_position()));
        tie_break(self).cmp(&tie_break(other))
    }
}

impl Reader<'_> {
    /// Finds objects of any format that share values with `subject`. Ignores their TLP:RED units, and relates exercises only to
    /// exercises.
    pub fn find_related(&self, subject: &AuthorisedView, guard: &Guard) -> Result<Correlation, StoreError> {
        self.find_related_with_names(subject, guard, |_| Vec::new(), |_, _, _| NameMatch::NotCompared)
    }

    /// Like [`Self::find_related`], which finds objects with the same values as `subject`, but also finds those
    /// that name the same things, such as one threat actor under two aliases. The best matches come first.
    ///
    /// `resolve` gets the subject's names, and returns those to look up with their aliases, each once and the most
    /// important first. `compare` gets the names of the subject and of another object, and those of the former that
    /// were found in the latter.
    pub fn find_related_with_names(
        &self,
        subject: &AuthorisedView,
        guard: &Guard,
        resolve: impl FnOnce(&ObjectNames) -> Vec<EntityTerms>,
        compare: impl Fn(&ObjectNames, &ObjectNames, &[&Topic]) -> NameMatch,
    ) -> Result<Correlation, StoreError> {
        // Choose the subject's values and names to look up. A muted subject is exempt from correlation.
        let mut selection = FeatureSelection::default();
        let schema = self.access.schema_of(subject.view());
        let own = FeatureFingerprint::from_view(schema, subject.view(), |key, feature| {
            selection.select_feature_within_limits(key, feature, guard)
        });
        let names = if own.is_muted { Vec::new() } else { resolve(&own.names) };

        // Skip the lookups while their index is still being built: each would have to read every object.
        let is_indexing = self.access.is_indexing();
        let values: &[_] = if self.access.catalog.is_indexing() { &[] } else { selection.values.as_slice() };

        // Find the visible objects that have any of them.
        let reader = self.with_all_formats().without_red_or_authorship();
        let by_value = FeatureHolders::find(&reader, subject.handle().object.uuid, values)?;
        let by_name = NameHolders::find(&reader, subject.handle(), if is_indexing { &[] } else { names.as_slice() })?;

        // Rank each by what it shares with the subject, and drop those that share too little.
        let named = names.iter().map(|name| SubjectTopic { topic: &name.topic, keys: name.topic_feature_keys() });
        let techniques = selection.techniques.iter().map(|(key, topic)| SubjectTopic { topic, keys: vec![*key] });
        let topics = Vec::from_iter(named.chain(techniques));
        let ranker = Ranker { subject, fingerprint: &own, topics: &topics, guard };
        let mut ranked = Vec::new();
        for candidate in merge_candidates(values, &by_value, &by_name) {
            ranked.extend(ranker.rank_candidate(candidate, &compare));
        }
        ranked.sort_by(RankedCandidate::compare_best_first);

        // Return the best hits, with counts that tell the user how complete the search was.
        let total = ranked.len();
        Ok(Correlation {
            hits: build_top_correlation_hits(ranked, &topics),
            total,
            features: own.relating_feature_count(None) + names.len(),
            looked_up: values.len() + by_name.looked_up,
            common: by_value.list_rare_feature_tallies().filter(Option::is_none).count(),
            is_cut: selection.is_cut || by_name.is_cut,
            is_indexing,
        })
    }
}

/// Turns the first [`RELATED_MAX`] candidates into hits, each with the features that it shares with the subject.
fn build_top_correlation_hits(ranked: Vec<RankedCandidate<'_>>, topics: &[SubjectTopic<'_>]) -> Vec<CorrelationHit> {
    // Each count starts at one, for the subject itself.
    let mut objects_per_topic = BTreeMap::<usize, usize>::new();
    for number in ranked.iter().flat_map(|related| &related.candidate.topics) {
        *objects_per_topic.entry(*number).or_insert(1) += 1;
    }

    let mut hits = Vec::new();
    for RankedCandidate { rank: [score, ..], mut candidate, .. } in ranked.into_iter().take(RELATED_MAX) {
        let object = candidate.holder.object.clone();

        // Values come first, the rarest first, and then topics.
        let mut shared = Vec::new();
        candidate.values.sort_unstable();
        for (objects, value) in candidate.values {
            shared.push(SharedFeature { feature: ObjectFeature::Value(value.clone()), objects });
        }

        for number in candidate.topics {
            let Some(entry) = topics.get(number) else { continue };
            let Some(&objects) = objects_per_topic.get(&number) else { continue };
            shared.push(SharedFeature { feature: ObjectFeature::Topic(entry.topic.clone()), objects });
        }
        hits.push(CorrelationHit { object, score, shared });
    }
    hits
}

/// The objects that were found by a rare value or by a name, each once.
fn merge_candidates<'a>(
    values: &'a [(FeatureKey, Observable)],
    by_value: &'a FeatureHolders,
    by_name: &'a NameHolders,
) -> Vec<Candidate<'a>> {
    let mut all = BTreeMap::<ObjectUuid, Candidate<'a>>::new();
    let new = |holder: &'a FeatureHolder| Candidate { holder, values: Vec::new(), topics: Vec::new() };

    for ((_, value), others) in values.iter().zip(by_value.list_rare_feature_tallies()) {
        let Some((objects, related)) = others else { continue };
        for holder in related.iter().filter_map(|number| by_value.get(*number)) {
            all.entry(holder.object.handle.object.uuid).or_insert_with(|| new(holder)).values.push((objects, value));
        }
    }

    for (holder, name) in &by_name.found {
        all.entry(holder.object.handle.object.uuid).or_insert_with(|| new(holder)).topics.push(*name);
    }
    all.into_values().collect()
}

fn reported_day(handle: &ObjectHandle, grant: &ReadGrant) -> u64 {
    ObjectTimes::new(grant.merge_unredacted_dates(), handle.stored.0).reported / SECONDS_PER_DAY
}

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
struct Overlap<'a> {
    /// The subject and the object.
    objects: [&'a FeatureFingerprint; 2],
    /// Each value with the number of objects that have it.
    values: &'a [(usize, &'a Observable)],
    /// The kind of each shared name and technique.
    topics: Vec<TopicKind>,
    names: NameMatch,
    days_apart: u64,
}

impl Overlap<'_> {
    /// The score, followed by the numbers that break ties. `None` if the objects are not related.
    fn compute_rank(&self, guard: &Guard) -> Option<[f64; 4]> {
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
