//! Correlates a period's objects to find cross-border campaigns and values, and exploited vulnerabilities.
//!
//! Hashes are compared first. Only the objects of the leading entries are opened, which gives the text and confirms the match.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use cresset_hub::error::ServiceError;
use cresset_hub::text::clean;
use cresset_interop::indicator::indicators;
use cresset_interop::topic::topics;

use crate::activity::term::{ActivityTermKey, TermKeyKind, hash};
use crate::activity::{ActivitySnapshot, CountedObject};
use crate::inputs::{AudienceFilteredObject, ReportInputTracker, ReportObjectReader};
use crate::model::{Campaign, Occurrences, TruncatedList, ValueOverlap, Vulnerability};
use crate::selection::ActivitySelection;

const LISTED_MAX: usize = 10;
const VULNERABILITIES_MAX: usize = 20;
/// Maximum number of example objects and values per entry.
const EXAMPLES_MAX: usize = 3;
/// Maximum candidates kept per kind. Far more than are listed, because a candidate is dropped if all its values are benign.
const CANDIDATES_MAX: usize = 500;

/// More countries first, then more objects; then a hash, so that the order is total.
type Rank = (Reverse<usize>, Reverse<usize>, u64);

/// A set of objects (by snapshot index), with the keys of the values or topics that occur in exactly those objects.
struct CorrelationCandidate {
    objects: Vec<u32>,
    keys: Vec<ActivityTermKey>,
}

#[derive(Default)]
struct CandidateRanking {
    leading: BTreeMap<Rank, CorrelationCandidate>,
    /// The identity hash of every candidate, including those not kept.
    all: HashSet<u64>,
}

pub(crate) struct PeriodCorrelation<'a> {
    opener: &'a ReportObjectReader<'a>,
    counted: &'a ActivitySnapshot,
    period: &'a ActivitySelection,
    topics: CandidateRanking,
    values: CandidateRanking,
    exploited: CandidateRanking,
}

impl CandidateRanking {
    fn add(&mut self, countries: usize, identity: u64, key: ActivityTermKey, objects: &[u32]) {
        self.all.insert(identity);
        let rank = (Reverse(countries), Reverse(objects.len()), identity);
        if self.leading.len() >= CANDIDATES_MAX && self.leading.last_key_value().is_some_and(|(last, _)| *last < rank) {
            return;
        }
        let candidate = || CorrelationCandidate { objects: objects.to_vec(), keys: Vec::new() };
        self.leading.entry(rank).or_insert_with(candidate).keys.push(key);
        if self.leading.len() > CANDIDATES_MAX {
            self.leading.pop_last();
        }
    }

    /// Returns the first `limit` entries that `confirm` accepts. The total includes unexamined candidates.
    fn section<T>(
        &self,
        limit: usize,
        mut confirm: impl FnMut(&CorrelationCandidate) -> Result<Option<T>, ServiceError>,
    ) -> Result<TruncatedList<T>, ServiceError> {
        let mut section = TruncatedList { entries: Vec::new(), total: self.all.len() };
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

impl<'a> PeriodCorrelation<'a> {
    /// Compares the objects of a period. `is_exploited` is called once per CVE id.
    pub(crate) fn of(
        opener: &'a ReportObjectReader<'a>,
        counted: &'a ActivitySnapshot,
        period: &'a ActivitySelection,
        is_exploited: impl Fn(&str) -> bool,
    ) -> Self {
        let places = counted.arrived(&period.span);
        let mut topics = CandidateRanking::default();
        let mut values = CandidateRanking::default();
        let mut exploited = CandidateRanking::default();
        for postings in counted.postings.by_key() {
            let objects = &counted.holders(postings, &places, period.audience, opener.now);
            let Some(key) = postings.first().filter(|_| !objects.is_empty()).map(|it| it.term.key()) else { continue };
            let countries = || countries_of(opener, counted, objects).len();
            // Hash the objects' ids, because their indices depend on objects that the audience may not see.
            let identity =
                || hash(&Vec::from_iter(objects.iter().filter_map(|it| Some(counted.live.get(*it as usize)?.id))));
            let crossing = || (objects.len() > 1).then(countries).filter(|countries| *countries > 1);
            match key.kind() {
                TermKeyKind::Vulnerability if is_exploited(&key.cve()) => {
                    exploited.add(countries(), !key.0, key, objects)
                }
                TermKeyKind::Vulnerability => {}
                TermKeyKind::Topic => crossing().into_iter().for_each(|count| topics.add(count, key.0, key, objects)),
                TermKeyKind::Value => {
                    crossing().into_iter().for_each(|count| values.add(count, identity(), key, objects))
                }
            }
        }
        Self { opener, counted, period, topics, values, exploited }
    }

    pub(crate) fn campaigns(&self, used: &mut ReportInputTracker) -> Result<TruncatedList<Campaign>, ServiceError> {
        self.topics.section(LISTED_MAX, |candidate| {
            let examples = self.examples(candidate)?;
            let named = examples.iter().find_map(|AudienceFilteredObject { view, schema, .. }| {
                let mut all = view.units().iter().flat_map(|unit| topics(*schema, &unit));
                all.find_map(|topic| {
                    Some((ActivityTermKey::of_topic(&topic).filter(|key| candidate.keys.contains(key))?, topic))
                })
            });
            Ok(named.map(|(key, topic)| Campaign {
                kind: topic.kind.name().to_owned(),
                name: clean(&topic.name),
                spread: self.spread(candidate, key, &examples, used),
            }))
        })
    }

    pub(crate) fn overlaps(&self, used: &mut ReportInputTracker) -> Result<TruncatedList<ValueOverlap>, ServiceError> {
        let guard = self.opener.context.publisher.benign.guard();
        self.values.section(LISTED_MAX, |candidate| {
            let Some(CountedObject { fact, .. }) = self.objects(candidate).next() else { return Ok(None) };
            let Some(opened) = self.opener.open(&fact.uuid)? else { return Ok(None) };
            let keys = candidate.keys.iter().collect::<HashSet<_>>();
            let mut found = BTreeMap::new();
            for indicator in indicators(opened.schema, &opened.view) {
                let common = ActivityTermKey::of_indicator(&indicator).filter(|(key, _)| keys.contains(key));
                let common = common.filter(|(_, value)| guard.check(value).is_none());
                found.extend(common.map(|(key, value)| (value.clone(), key)));
            }
            let Some(key) = found.values().next().copied() else { return Ok(None) };
            let entries = found.keys().take(EXAMPLES_MAX).map(|value| clean(&value.to_string())).collect();
            let spread = self.spread(candidate, key, &self.examples(candidate)?, used);
            Ok(Some(ValueOverlap { values: TruncatedList { entries, total: found.len() }, spread }))
        })
    }

    /// `remark` returns the catalogue description of a CVE id.
    pub(crate) fn vulnerabilities(
        &self,
        used: &mut ReportInputTracker,
        remark: impl Fn(&str) -> String,
    ) -> Result<TruncatedList<Vulnerability>, ServiceError> {
        self.exploited.section(VULNERABILITIES_MAX, |candidate| {
            let examples = self.examples(candidate)?;
            Ok(candidate.keys.first().filter(|_| !examples.is_empty()).map(|key| Vulnerability {
                id: key.cve(),
                remark: clean(&remark(&key.cve())),
                spread: self.spread(candidate, *key, &examples, used),
            }))
        })
    }

    fn objects(&self, candidate: &CorrelationCandidate) -> impl Iterator<Item = &CountedObject> {
        candidate.objects.iter().rev().filter_map(|number| self.counted.live.get(*number as usize))
    }

    /// The newest object of each of a few countries.
    fn examples(&self, candidate: &CorrelationCandidate) -> Result<Vec<AudienceFilteredObject<'a>>, ServiceError> {
        let mut countries = BTreeSet::new();
        let hub = |entry: &CountedObject| self.counted.classes.get(entry.class)?.source.hub;
        let newest = self.objects(candidate).filter(|entry| countries.insert(self.opener.countries.get(hub(entry))));
        newest.take(EXAMPLES_MAX).filter_map(|entry| self.opener.open(&entry.fact.uuid).transpose()).collect()
    }

    fn spread(
        &self,
        candidate: &CorrelationCandidate,
        key: ActivityTermKey,
        examples: &[AudienceFilteredObject<'_>],
        used: &mut ReportInputTracker,
    ) -> Occurrences {
        let countries = countries_of(self.opener, self.counted, &candidate.objects);
        Occurrences {
            countries: countries.into_iter().map(str::to_owned).collect(),
            objects: self.period.of_term(key).figure(candidate.objects.len() as u64),
            examples: examples.iter().map(|opened| used.name(opened)).collect(),
        }
    }
}

fn countries_of<'a>(opener: &ReportObjectReader<'a>, counted: &ActivitySnapshot, objects: &[u32]) -> BTreeSet<&'a str> {
    let mut countries = BTreeSet::new();
    countries.extend(objects.iter().filter_map(|object| opener.countries.get(counted.class_of(*object)?.source.hub)));
    countries
}
