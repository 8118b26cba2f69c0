//! Correlates a period's objects to find cross-border campaigns and values, and exploited vulnerabilities.
//!
//! Hashes are compared first. Only the objects of the leading entries are opened, which gives the text and confirms the match.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use cresset_hub::error::ServiceError;
use cresset_hub::text::clean;
use cresset_interop::indicator::indicators;
use cresset_interop::topic::topics;

use crate::activity::term::{Key, Kind, hash};
use crate::activity::{Counted, Entry};
use crate::inputs::{Opened, Opener, Used};
use crate::model::{Campaign, Overlap, Section, Spread, Vulnerability};
use crate::selection::Selection;

const LISTED_MAX: usize = 10;
const VULNERABILITIES_MAX: usize = 20;
/// Maximum number of example objects and values per entry.
const EXAMPLES_MAX: usize = 3;
/// Maximum candidates kept per kind. Far more than are listed, because a candidate is dropped if all its values are benign.
const CANDIDATES_MAX: usize = 500;

/// More countries first, then more objects; then a hash, so that the order is total.
type Rank = (Reverse<usize>, Reverse<usize>, u64);

/// A set of objects (by index in the snapshot), and the keys shared by exactly this set.
struct Candidate {
    objects: Vec<u32>,
    keys: Vec<Key>,
}

#[derive(Default)]
struct Ranking {
    leading: BTreeMap<Rank, Candidate>,
    /// The identity hash of every candidate, including those not kept.
    all: HashSet<u64>,
}

pub(crate) struct Comparison<'a> {
    opener: &'a Opener<'a>,
    counted: &'a Counted,
    period: &'a Selection,
    topics: Ranking,
    values: Ranking,
    exploited: Ranking,
}

impl Ranking {
    fn add(&mut self, countries: usize, identity: u64, key: Key, objects: &[u32]) {
        self.all.insert(identity);
        let rank = (Reverse(countries), Reverse(objects.len()), identity);
        if self.leading.len() >= CANDIDATES_MAX && self.leading.last_key_value().is_some_and(|(last, _)| *last < rank) {
            return;
        }
        let candidate = || Candidate { objects: objects.to_vec(), keys: Vec::new() };
        self.leading.entry(rank).or_insert_with(candidate).keys.push(key);
        if self.leading.len() > CANDIDATES_MAX {
            self.leading.pop_last();
        }
    }

    /// Returns the first `limit` entries that `confirm` accepts. The total includes unexamined candidates.
    fn section<T>(
        &self,
        limit: usize,
        mut confirm: impl FnMut(&Candidate) -> Result<Option<T>, ServiceError>,
    ) -> Result<Section<T>, ServiceError> {
        let mut section = Section { entries: Vec::new(), total: self.all.len() };
        for candidate in self.leading.values() {
            if section.entries.len() >= limit {
                break;
            }
            match confirm(candidate)? {
                Some(entry) => section.entries.push(entry),
                None => section.total = section.total.saturating_sub(1),
            }
        }
        Ok(section)
    }
}

impl<'a> Comparison<'a> {
    /// Compares the objects of a period. `is_exploited` is called once per CVE id.
    pub(crate) fn of(
        opener: &'a Opener<'a>,
        counted: &'a Counted,
        period: &'a Selection,
        is_exploited: impl Fn(&str) -> bool,
    ) -> Self {
        let places = counted.arrived(&period.span);
        let (mut topics, mut values, mut exploited) = <(Ranking, Ranking, Ranking)>::default();
        for postings in counted.postings.by_key() {
            let objects = &counted.holders(postings, &places, period.audience, opener.now);
            let Some(key) = postings.first().filter(|_| !objects.is_empty()).map(|it| it.term.key()) else { continue };
            let countries = || countries_of(opener, counted, objects).len();
            // Hash the objects' ids, because their indices depend on objects that the audience may not see.
            let identity =
                || hash(&Vec::from_iter(objects.iter().filter_map(|it| Some(counted.live.get(*it as usize)?.id))));
            let crossing = || (objects.len() > 1).then(countries).filter(|countries| *countries > 1);
            match key.kind() {
                Kind::Vulnerability if is_exploited(&key.cve()) => exploited.add(countries(), !key.0, key, objects),
                Kind::Vulnerability => {}
                Kind::Topic => crossing().into_iter().for_each(|count| topics.add(count, key.0, key, objects)),
                Kind::Value => crossing().into_iter().for_each(|count| values.add(count, identity(), key, objects)),
            }
        }
        Self { opener, counted, period, topics, values, exploited }
    }

    pub(crate) fn campaigns(&self, used: &mut Used) -> Result<Section<Campaign>, ServiceError> {
        self.topics.section(LISTED_MAX, |candidate| {
            let examples = self.examples(candidate)?;
            let named = examples.iter().find_map(|Opened { view, schema, .. }| {
                let mut all = view.units().iter().flat_map(|unit| topics(*schema, &unit));
                all.find_map(|topic| Some((Key::of_topic(&topic).filter(|key| candidate.keys.contains(key))?, topic)))
            });
            Ok(named.map(|(key, topic)| Campaign {
                kind: topic.kind.name().to_owned(),
                name: clean(&topic.name),
                spread: self.spread(candidate, key, &examples, used),
            }))
        })
    }

    pub(crate) fn overlaps(&self, used: &mut Used) -> Result<Section<Overlap>, ServiceError> {
        let guard = self.opener.context.publisher.benign.guard();
        self.values.section(LISTED_MAX, |candidate| {
            let Some(Entry { fact, .. }) = self.objects(candidate).next() else { return Ok(None) };
            let Some(Opened { view, schema, .. }) = self.opener.open(&fact.uuid)? else { return Ok(None) };
            let keys = candidate.keys.iter().collect::<HashSet<_>>();
            let mut found = BTreeMap::new();
            for indicator in indicators(schema, &view) {
                let common = Key::of_indicator(&indicator).filter(|(key, _)| keys.contains(key));
                let common = common.filter(|(_, value)| guard.check(value).is_none());
                found.extend(common.map(|(key, value)| (value.clone(), key)));
            }
            let Some(key) = found.values().next().copied() else { return Ok(None) };
            let entries = found.keys().take(EXAMPLES_MAX).map(|value| clean(&value.to_string())).collect();
            let spread = self.spread(candidate, key, &self.examples(candidate)?, used);
            Ok(Some(Overlap { values: Section { entries, total: found.len() }, spread }))
        })
    }

    /// `remark` returns the catalogue description of a CVE id.
    pub(crate) fn vulnerabilities(
        &self,
        used: &mut Used,
        remark: impl Fn(&str) -> String,
    ) -> Result<Section<Vulnerability>, ServiceError> {
        self.exploited.section(VULNERABILITIES_MAX, |candidate| {
            let examples = self.examples(candidate)?;
            Ok(candidate.keys.first().filter(|_| !examples.is_empty()).map(|key| Vulnerability {
                id: key.cve(),
                remark: clean(&remark(&key.cve())),
                spread: self.spread(candidate, *key, &examples, used),
            }))
        })
    }

    /// Newest first.
    fn objects(&self, candidate: &Candidate) -> impl Iterator<Item = &Entry> {
        candidate.objects.iter().rev().filter_map(|number| self.counted.live.get(*number as usize))
    }

    /// The newest object of each of a few countries.
    fn examples(&self, candidate: &Candidate) -> Result<Vec<Opened<'a>>, ServiceError> {
        let mut countries = BTreeSet::new();
        let hub = |entry: &Entry| self.counted.classes.get(entry.class)?.source.hub;
        let newest = self.objects(candidate).filter(|entry| countries.insert(self.opener.countries.get(hub(entry))));
        newest.take(EXAMPLES_MAX).filter_map(|entry| self.opener.open(&entry.fact.uuid).transpose()).collect()
    }

    fn spread(&self, candidate: &Candidate, key: Key, examples: &[Opened<'_>], used: &mut Used) -> Spread {
        Spread {
            countries: countries_of(self.opener, self.counted, &candidate.objects)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            objects: self.period.of_term(key).figure(candidate.objects.len() as u64),
            examples: examples.iter().map(|opened| used.name(opened)).collect(),
        }
    }
}

fn countries_of<'a>(opener: &Opener<'a>, counted: &Counted, objects: &[u32]) -> BTreeSet<&'a str> {
    let mut countries = BTreeSet::new();
    countries.extend(objects.iter().filter_map(|object| opener.countries.get(counted.class_of(*object)?.source.hub)));
    countries
}
