//! Ranks topics, values and vulnerabilities by how many countries and objects mention them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use cresset_hub::error::ServiceError;

use crate::activity::term::{ActivityTermKey, hash};
use crate::entries::EntryCollector;
use crate::inputs::ReportObjectReader;
use crate::model::{Occurrences, TruncatedList};

/// Maximum candidates kept per kind. Far more than are listed, because a candidate is dropped if it is benign or has one source.
const CANDIDATES_MAX: usize = 500;

/// More countries first, then more objects; then a hash, so that the order is total.
type Rank = (Reverse<usize>, Reverse<usize>, u64);

/// A set of objects (by snapshot index), with the keys of the values in exactly those objects, or of the names of their topics.
pub(crate) struct CorrelationCandidate {
    /// Its id as an entry.
    pub(crate) id: String,
    pub(crate) objects: Vec<u32>,
    pub(crate) keys: Vec<ActivityTermKey>,
}

/// The keys of a topic's names, and the objects (by snapshot index) that mention any of them.
#[derive(Default)]
pub(crate) struct TopicMentions {
    pub(crate) keys: Vec<ActivityTermKey>,
    pub(crate) objects: Vec<u32>,
}

#[derive(Default)]
pub(crate) struct CandidateRanking {
    leading: BTreeMap<Rank, CorrelationCandidate>,
    /// The identity hash of every candidate, including those not kept.
    all: HashSet<u64>,
}

impl CandidateRanking {
    /// Ranks a vulnerability that `objects` mention, if it is known to be exploited.
    pub(crate) fn add_if_exploited(&mut self, opener: &ReportObjectReader<'_>, key: ActivityTermKey, objects: &[u32]) {
        if opener.find_exploited(key).is_some() {
            // The inverted key ranks the newer CVE first in a tie.
            let countries = list_source_countries(opener, objects).len();
            self.add(countries, !key.0, || key.to_cve_id(), &[key], objects);
        }
    }

    /// Ranks a value that `objects` mention, if they come from several countries.
    pub(crate) fn add_if_cross_border(
        &mut self,
        opener: &ReportObjectReader<'_>,
        key: ActivityTermKey,
        objects: &[u32],
    ) {
        let Some(countries) = count_countries_if_several(opener, objects) else { return };
        let identity = hash_object_ids(opener, objects);
        self.add(countries, identity, || format!("values:{identity:x}"), &[key], objects);
    }

    fn add(
        &mut self,
        countries: usize,
        identity: u64,
        id: impl FnOnce() -> String,
        keys: &[ActivityTermKey],
        objects: &[u32],
    ) {
        self.all.insert(identity);
        let rank = (Reverse(countries), Reverse(objects.len()), identity);
        if self.leading.len() >= CANDIDATES_MAX && self.leading.last_key_value().is_some_and(|(last, _)| *last < rank) {
            return;
        }
        let candidate = || CorrelationCandidate { id: id(), objects: objects.to_vec(), keys: Vec::new() };
        self.leading.entry(rank).or_insert_with(candidate).keys.extend(keys);
        if self.leading.len() > CANDIDATES_MAX {
            self.leading.pop_last();
        }
    }

    /// Returns the first `limit` entries that `confirm` accepts, and those that the draft has. More sources come first. The total
    /// includes unexamined candidates.
    pub(crate) fn build_section<T>(
        &self,
        entries: &mut EntryCollector<'_>,
        limit: usize,
        spread: fn(&T) -> &Occurrences,
        mut confirm: impl FnMut(&mut EntryCollector<'_>, &CorrelationCandidate) -> Result<Option<T>, ServiceError>,
    ) -> Result<TruncatedList<T>, ServiceError> {
        let mut section = TruncatedList { entries: Vec::new(), total: self.all.len() };
        for candidate in self.leading.values() {
            if section.entries.len() >= limit && entries.opener.draft.find_choice(&candidate.id).is_none() {
                continue;
            }
            match confirm(entries, candidate)? {
                Some(entry) => section.entries.push(entry),
                None => section.total = section.total.saturating_sub(1),
            }
        }
        section.entries.sort_by_key(|entry| Reverse(spread(entry).independent_sources));
        Ok(section)
    }
}

/// Ranks the topics that objects from several countries mention. Topics of exactly the same objects, such as an actor and
/// its malware, form one candidate.
pub(crate) fn rank_topics(
    opener: &ReportObjectReader<'_>,
    mentions_by_topic: BTreeMap<ActivityTermKey, TopicMentions>,
) -> CandidateRanking {
    let mut topics_by_objects = BTreeMap::<Vec<u32>, Vec<(ActivityTermKey, Vec<ActivityTermKey>)>>::new();
    for (topic, TopicMentions { keys, mut objects }) in mentions_by_topic {
        objects.sort_unstable();
        objects.dedup();
        topics_by_objects.entry(objects).or_default().push((topic, keys));
    }

    let entry_id = |topic: &ActivityTermKey| format!("topic:{:x}", topic.0);
    let mut ranking = CandidateRanking::default();
    for (objects, topics) in topics_by_objects {
        let Some(countries) = count_countries_if_several(opener, &objects) else { continue };

        // The analyst may have decided about a topic before another one joined it.
        let decided = topics.iter().find(|(topic, _)| opener.draft.find_choice(&entry_id(topic)).is_some());
        let Some((topic, _)) = decided.or(topics.first()) else { continue };
        let keys = Vec::from_iter(topics.iter().flat_map(|(_, keys)| keys).copied());
        ranking.add(countries, topic.0, || entry_id(topic), &keys, &objects);
    }
    ranking
}

fn count_countries_if_several(opener: &ReportObjectReader<'_>, objects: &[u32]) -> Option<usize> {
    if objects.len() < 2 {
        return None;
    }
    let countries = list_source_countries(opener, objects).len();
    (countries > 1).then_some(countries)
}

/// Identifies a set of objects. Their indices would not do, as they depend on objects that the audience may not see.
fn hash_object_ids(opener: &ReportObjectReader<'_>, objects: &[u32]) -> u64 {
    let ids = objects.iter().filter_map(|index| Some(opener.snapshot.live.get(*index as usize)?.id));
    hash(&Vec::from_iter(ids))
}

pub(crate) fn list_source_countries<'a>(opener: &ReportObjectReader<'a>, objects: &[u32]) -> BTreeSet<&'a str> {
    let ReportObjectReader { snapshot, countries, .. } = *opener;
    let mut classes =
        Vec::from_iter(objects.iter().filter_map(|object| Some(snapshot.live.get(*object as usize)?.class)));
    // Objects that arrive together mostly have one class.
    classes.dedup();
    classes.into_iter().filter_map(|class| countries.get(snapshot.classes.get(class)?.source.hub)).collect()
}
