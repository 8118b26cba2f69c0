//! Finds related objects. Correlations are computed on request from what the reader may see, and are never stored.
//!
//! Indicators relate most strongly, unless they are benign or common. Then come the actors, campaigns and malware that both objects
//! are about, and then vulnerabilities and file names. Techniques only break ties. Citations and catalogues relate nothing.

mod fingerprint;
mod holders;
mod names;
mod rank;
mod selection;

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use cresset_interop::benign::Guard;
use cresset_interop::feature::ObjectFeature;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;

pub use self::fingerprint::ObjectNames;
use self::fingerprint::{FeatureFingerprint, FeatureKey};
pub use self::holders::COMMON_ABOVE;
use self::holders::{FeatureHolder, FeatureHolders};
use self::names::NameHolders;
pub use self::names::{EntityTerms, NameMatch};
use self::rank::Overlap;
pub use self::selection::FEATURES_MAX;
use self::selection::FeatureSelection;
use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::list::VisibleObject;
use super::open::AuthorisedView;
use super::reader::Reader;
use super::times::ObjectTimes;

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
    /// Ranks the candidates that are related to the subject, and drops the others.
    fn rank_related_candidates<'c>(
        &self,
        candidates: Vec<Candidate<'c>>,
        compare: impl Fn(&ObjectNames, &ObjectNames, &[&Topic]) -> NameMatch,
    ) -> Vec<RankedCandidate<'c>> {
        let mut ranked = Vec::new();
        for candidate in candidates {
            ranked.extend(self.rank_candidate(candidate, &compare));
        }
        ranked.sort_by(RankedCandidate::compare_best_first);
        ranked
    }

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
        let days_apart = self.count_days_apart(object);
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

    /// The days between the reports of the subject and of another object.
    fn count_days_apart(&self, other: &VisibleObject) -> u64 {
        reported_day(&other.handle, &other.grant).abs_diff(reported_day(self.subject.handle(), self.subject.grant()))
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
        let (own, selection) = self.fingerprint_and_select_features(subject, guard);
        let names = if own.is_muted { Vec::new() } else { resolve(&own.names) };

        // Skip the lookups while their index is still being built: each would have to read every object.
        let is_indexing = self.access.is_indexing();
        let values: &[_] = if self.access.catalog.is_indexing() { &[] } else { selection.values.as_slice() };

        // Find the visible objects that have any of them.
        let reader = self.with_all_formats().without_red_or_authorship();
        let by_value = FeatureHolders::find(&reader, subject.handle().object.uuid, values)?;
        let by_name = NameHolders::find(&reader, subject.handle(), if is_indexing { &[] } else { names.as_slice() })?;

        // Rank each by what it shares with the subject, and drop those that share too little.
        let topics = list_subject_topics(&names, &selection);
        let ranker = Ranker { subject, fingerprint: &own, topics: &topics, guard };
        let ranked = ranker.rank_related_candidates(merge_candidates(values, &by_value, &by_name), compare);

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

    /// Hashes all features of the subject and, in the same pass, selects those to look up or compare.
    fn fingerprint_and_select_features(
        &self,
        subject: &AuthorisedView,
        guard: &Guard,
    ) -> (FeatureFingerprint, FeatureSelection) {
        let mut selection = FeatureSelection::default();
        let schema = self.access.schema_of(subject.view());
        let fingerprint = FeatureFingerprint::from_view(schema, subject.view(), |key, feature| {
            selection.select_feature_within_limits(key, feature, guard)
        });
        (fingerprint, selection)
    }
}

/// The subject's names, followed by its techniques.
fn list_subject_topics<'a>(names: &'a [EntityTerms], selection: &'a FeatureSelection) -> Vec<SubjectTopic<'a>> {
    let names = names.iter().map(|name| SubjectTopic { topic: &name.topic, keys: name.topic_feature_keys() });
    let techniques = selection.techniques.iter().map(|(key, topic)| SubjectTopic { topic, keys: vec![*key] });
    names.chain(techniques).collect()
}

/// Turns the first [`RELATED_MAX`] candidates into hits, each with the features that it shares with the subject.
fn build_top_correlation_hits(ranked: Vec<RankedCandidate<'_>>, topics: &[SubjectTopic<'_>]) -> Vec<CorrelationHit> {
    // Each count starts at one, for the subject itself.
    let mut objects_per_topic = BTreeMap::<usize, usize>::new();
    for number in ranked.iter().flat_map(|related| &related.candidate.topics) {
        *objects_per_topic.entry(*number).or_insert(1) += 1;
    }

    let mut hits = Vec::new();
    for RankedCandidate { rank: [score, ..], candidate, .. } in ranked.into_iter().take(RELATED_MAX) {
        let object = candidate.holder.object.clone();
        let shared = list_shared_features(candidate, topics, &objects_per_topic);
        hits.push(CorrelationHit { object, score, shared });
    }
    hits
}

/// What a candidate shares with the subject: values, the rarest first, and then topics.
fn list_shared_features(
    mut candidate: Candidate<'_>,
    topics: &[SubjectTopic<'_>],
    objects_per_topic: &BTreeMap<usize, usize>,
) -> Vec<SharedFeature> {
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
    shared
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
