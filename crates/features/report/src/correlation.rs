//! Correlates a period's objects to find cross-border campaigns and values, and exploited vulnerabilities. They are ranked by how many
//! countries and objects mention them.
//!
//! Hashes are compared first. Only the objects of the leading entries are opened, which gives the text and confirms the match.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_hub::access::ObjectSource;
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_interop::indicator::indicators;
use cresset_interop::observable::Observable;
use cresset_interop::topic::{Topic, TopicKind, topics};
use cresset_messages::Locale;

use crate::activity::CountedObject;
use crate::activity::extract::{ActivityTermKey, TermKeyKind, hash};
use crate::developments;
use crate::entries::{EntryCollector, EntryKind, NewEntry};
use crate::inputs::{AudienceFilteredObject, ReportObjectReader, ReportPart};
use crate::model::{Campaign, Occurrences, TruncatedList, ValueOverlap, Vulnerability};
use crate::selection::ActivitySelection;

const LISTED_MAX: usize = 10;
const VULNERABILITIES_MAX: usize = 20;
/// Maximum number of example objects and values per entry.
const EXAMPLES_MAX: usize = 3;
/// Maximum number of further names of a campaign.
const OTHER_NAMES_MAX: usize = 5;
/// The objects of an entry whose sources are compared.
const SOURCES_MAX: usize = 64;

pub(crate) struct PeriodCorrelation<'a> {
    opener: &'a ReportObjectReader<'a>,
    period: &'a ActivitySelection,
    topics: CandidateRanking,
    values: CandidateRanking,
    exploited: CandidateRanking,
    /// By the hash of the object's UUID. `None` for one that is anonymous or no longer visible.
    sources: RefCell<HashMap<u64, Option<ObjectSource>>>,
}

impl<'a> PeriodCorrelation<'a> {
    /// Finds what stands out across a period's objects, for the situation report: vulnerabilities that are known to
    /// be exploited, and the topics (such as a threat actor) and values (such as an address) that several countries
    /// report. It ranks them from an index of hashes, without opening any object.
    pub(crate) fn compute(opener: &'a ReportObjectReader<'a>, period: &'a ActivitySelection) -> Self {
        let snapshot = opener.snapshot;
        let arrivals = snapshot.find_arrival_index_range(&period.span);
        let mut mentions_by_topic = BTreeMap::<ActivityTermKey, TopicMentions>::new();
        let mut values = CandidateRanking::default();
        let mut exploited = CandidateRanking::default();

        // The index gives, for each term, all its mentions (postings). Keep those in this period's objects.
        for postings in snapshot.postings.group_by_key() {
            let objects = period.find_mentioning_objects(snapshot, postings, &arrivals, opener.now);
            if objects.is_empty() {
                continue;
            }

            // All postings of a group have the same key, the hash of the term.
            let Some(key) = postings.first().map(|posting| posting.term.key()) else { continue };

            match key.kind() {
                TermKeyKind::Vulnerability => exploited.add_if_exploited(opener, key, &objects),
                TermKeyKind::Topic => {
                    // A topic may have several names, so it is ranked only after all of them have been seen.
                    let mentions = mentions_by_topic.entry(opener.aliases.canonical_key(key)).or_default();
                    mentions.keys.push(key);
                    mentions.objects.extend(objects);
                }
                TermKeyKind::Value => values.add_if_cross_border(opener, key, &objects),
            }
        }

        let topics = rank_topics(opener, mentions_by_topic);
        Self { opener, period, topics, values, exploited, sources: RefCell::default() }
    }

    pub(crate) fn collect_campaign_entries(
        &self,
        entries: &mut EntryCollector<'_>,
    ) -> Result<TruncatedList<Campaign>, ServiceError> {
        self.topics.build_section(
            entries,
            LISTED_MAX,
            |campaign: &Campaign| &campaign.spread,
            |entries, candidate| self.try_add_campaign_entry(entries, candidate),
        )
    }

    /// Turns a topic that several countries report, such as a threat actor, into a campaign in the situation
    /// report, and adds it to `entries`. Returns `None` if it has fewer than two independent sources, is no longer
    /// visible, or was dropped from the report by the analyst.
    fn try_add_campaign_entry(
        &self,
        entries: &mut EntryCollector<'_>,
        candidate: &CorrelationCandidate,
    ) -> Result<Option<Campaign>, ServiceError> {
        // Count the countries and sources. One source alone does not make a campaign.
        let spread = self.count_occurrences(candidate, &candidate.keys)?;
        if spread.independent_sources < 2 {
            return Ok(None);
        }

        // The candidate has only hashes, so the name must come from an opened object.
        let examples = self.open_examples(candidate)?;
        let topics = self.find_topics(&examples, &candidate.keys);
        let Some((topic, others)) = topics.split_first() else { return Ok(None) };
        let kind = topic.kind.name().to_owned();
        let name = escape_untrusted(&topic.name);
        let other_names = others.iter().take(OTHER_NAMES_MAX).map(|other| escape_untrusted(&other.name)).collect();

        let locale = self.opener.locale;
        let headline = match topic.kind {
            TopicKind::Actor => "report-campaign-actor",
            TopicKind::Malware => "report-campaign-malware",
            _ => "report-campaign-campaign",
        };
        let entry = NewEntry {
            id: candidate.id.clone(),
            kind: EntryKind::Campaign,
            headline: locale.message(headline).with("name", &name).with_count(spread.countries.len()).to_string(),
            detail: spread.format_reporters(locale),
            action: Some(locale.message("report-search-logs").with("name", &name).to_string()),
            ..NewEntry::default()
        };

        // Record the entry with its example objects. This yields `None` if the analyst has dropped it.
        let Some(spread) = add_entry_and_cite_examples(entries, entry, spread, &examples)? else { return Ok(None) };
        Ok(Some(Campaign { entry: candidate.id.clone(), kind, name, other_names, spread }))
    }

    /// Returns each topic in `objects` that has one of `keys` once, under its preferred name: actors, then campaigns, then malware.
    fn find_topics(&self, objects: &[AudienceFilteredObject<'_>], keys: &[ActivityTermKey]) -> Vec<Topic> {
        let aliases = self.opener.aliases;
        let mut by_key = BTreeMap::new();
        for object in objects {
            for topic in object.view.units().iter().flat_map(|unit| topics(object.schema, &unit)) {
                if let Some(key) = ActivityTermKey::from_topic(&topic)
                    && keys.contains(&key)
                {
                    let preferred = aliases.preferred_topic(key).cloned().unwrap_or(topic);
                    by_key.entry(aliases.canonical_key(key)).or_insert(preferred);
                }
            }
        }

        let mut found = Vec::from_iter(by_key.into_values());
        found.sort_by_key(|topic| {
            (topic.kind != TopicKind::Actor, topic.kind != TopicKind::Campaign, topic.name.clone())
        });
        found
    }

    pub(crate) fn collect_overlap_entries(
        &self,
        entries: &mut EntryCollector<'_>,
    ) -> Result<TruncatedList<ValueOverlap>, ServiceError> {
        let guard = self.opener.context.publisher.benign().get_or_rebuild_guard();
        let is_benign = |value: &Observable| guard.check(value).is_some();
        self.values.build_section(
            entries,
            LISTED_MAX,
            |overlap: &ValueOverlap| &overlap.spread,
            |entries, candidate| self.try_add_overlap_entry(entries, candidate, &is_benign),
        )
    }

    /// Turns the values, such as addresses, that a set of objects have in common into an item of the situation
    /// report, and adds it to `entries`. Returns `None` if they have fewer than two independent sources, are all
    /// known to be harmless or no longer visible, or were dropped from the report by the analyst.
    fn try_add_overlap_entry(
        &self,
        entries: &mut EntryCollector<'_>,
        candidate: &CorrelationCandidate,
        is_benign: &dyn Fn(&Observable) -> bool,
    ) -> Result<Option<ValueOverlap>, ServiceError> {
        // Count the countries and sources. No search terms are passed, because the link to the objects is set
        // below.
        let mut spread = self.count_occurrences(candidate, &[])?;
        if spread.independent_sources < 2 {
            return Ok(None);
        }

        // The candidate has only hashes. Each of its objects contains all the values, so open just the newest.
        let Some(newest) = self.objects_newest_first(candidate).next() else { return Ok(None) };
        let Some(opened) = self.opener.open(&newest.stats.uuid)? else { return Ok(None) };
        let keys_by_value = find_non_benign_values(&opened, &candidate.keys, is_benign);

        // Link the count to a search for the objects. As each has all the values, searching for any one finds them all.
        let Some(key) = keys_by_value.values().next().copied() else { return Ok(None) };
        spread.objects = self.period.with_terms(&[key]).to_linked_count(spread.objects.count);

        // Record the entry with its example objects, unless the analyst has dropped it.
        let values = list_example_values(&keys_by_value);
        let entry = build_overlap_entry(candidate, &spread, values.total, self.opener.locale);
        let Some(spread) = add_entry_and_cite_examples(entries, entry, spread, &self.open_examples(candidate)?)? else {
            return Ok(None);
        };
        Ok(Some(ValueOverlap { entry: candidate.id.clone(), values, spread }))
    }

    pub(crate) fn collect_vulnerability_entries(
        &self,
        entries: &mut EntryCollector<'_>,
    ) -> Result<TruncatedList<Vulnerability>, ServiceError> {
        self.exploited.build_section(
            entries,
            VULNERABILITIES_MAX,
            |vulnerability: &Vulnerability| &vulnerability.spread,
            |entries, candidate| self.try_add_vulnerability_entry(entries, candidate),
        )
    }

    /// Turns an exploited vulnerability into an entry of the report, unless it is no longer visible or was dropped.
    fn try_add_vulnerability_entry(
        &self,
        entries: &mut EntryCollector<'_>,
        candidate: &CorrelationCandidate,
    ) -> Result<Option<Vulnerability>, ServiceError> {
        let examples = self.open_examples(candidate)?;
        let Some(known) = candidate.keys.first().and_then(|key| self.opener.find_exploited(*key)) else {
            return Ok(None);
        };
        let Some(example) = examples.first() else { return Ok(None) };

        let spread = self.count_occurrences(candidate, &candidate.keys)?;
        let locale = self.opener.locale;
        let named = match spread.objects.count.saturating_sub(1) {
            0 => locale.message("report-named-by"),
            others => locale.message("report-named-by-several").with_count(others),
        };
        let detail = format!("{} · {}", named.with("title", &example.citation.title), spread.format_reporters(locale));

        let entry = developments::build_exploited_vulnerability_entry(self.opener, known, &detail)?;
        let Some(spread) = add_entry_and_cite_examples(entries, entry, spread, &examples)? else { return Ok(None) };
        Ok(Some(Vulnerability {
            id: known.cve.clone(),
            remark: developments::describe_vulnerability(known, locale),
            spread,
        }))
    }

    fn objects_newest_first(&self, candidate: &CorrelationCandidate) -> impl Iterator<Item = &CountedObject> {
        candidate.objects.iter().rev().filter_map(|number| self.opener.snapshot.live.get(*number as usize))
    }

    /// The newest object of each country that is not dropped.
    fn select_newest_object_per_country(
        &self,
        candidate: &CorrelationCandidate,
    ) -> impl Iterator<Item = &CountedObject> {
        let mut countries = BTreeSet::new();
        self.objects_newest_first(candidate).filter(move |entry| {
            let hub = self.opener.snapshot.classes.get(entry.class).and_then(|class| class.source.hub);
            let country = self.opener.countries.get(hub);
            !countries.contains(&country) && !self.opener.is_dropped(&entry.stats.uuid) && countries.insert(country)
        })
    }

    fn open_examples(&self, candidate: &CorrelationCandidate) -> Result<Vec<AudienceFilteredObject<'a>>, ServiceError> {
        let newest = self.select_newest_object_per_country(candidate).take(EXAMPLES_MAX);
        newest.filter_map(|entry| self.opener.open(&entry.stats.uuid).transpose()).collect()
    }

    /// Counts the countries, hubs and independent sources of a candidate. The examples are left empty.
    fn count_occurrences(
        &self,
        candidate: &CorrelationCandidate,
        keys: &[ActivityTermKey],
    ) -> Result<Occurrences, ServiceError> {
        // The newest object of each country comes first, so that one busy country cannot fill the limit.
        let mut ids = BTreeSet::new();
        let by_priority = self.select_newest_object_per_country(candidate).chain(self.objects_newest_first(candidate));
        let compared = Vec::from_iter(by_priority.filter(|object| ids.insert(object.id)).take(SOURCES_MAX));
        for object in &compared {
            self.cache_source(object)?;
        }

        let cache = self.sources.borrow();
        let sources = Vec::from_iter(compared.iter().filter_map(|object| cache.get(&object.id)?.as_ref()));
        let groups = self.opener.reader.source_grouper().group_by_source(&sources);
        Ok(Occurrences {
            countries: list_source_countries(self.opener, &candidate.objects).into_iter().map(str::to_owned).collect(),
            independent_sources: groups.count_sources(),
            hubs: groups.count_hubs(),
            objects: self.period.with_terms(keys).to_linked_count(candidate.objects.len() as u64),
            examples: Vec::new(),
        })
    }

    /// Caches an object's source. Sources are compared by the values counted for the audience, so no object is opened.
    fn cache_source(&self, object: &CountedObject) -> Result<(), ServiceError> {
        let ReportObjectReader { reader, audience, now, .. } = self.opener;
        let mut cache = self.sources.borrow_mut();
        let Entry::Vacant(slot) = cache.entry(object.id) else { return Ok(()) };
        let Some(handle) = reader.current_handle(&object.stats.uuid)? else { return Ok(()) };

        let is_anonymous = object.stats.source.hub.is_none();
        let values = object.stats.visible_keys(Some(*audience), *now).filter(|key| key.kind() == TermKeyKind::Value);
        let source = match reader.resolve_visibility(&handle)?.grant() {
            Some(grant) if !is_anonymous => Some(ObjectSource::new(&handle, &grant, values)),
            _ => None,
        };
        slot.insert(source);
        Ok(())
    }
}

/// Lists the first few values as text, and counts all of them.
fn list_example_values(keys_by_value: &BTreeMap<Observable, ActivityTermKey>) -> TruncatedList<String> {
    let example_values =
        keys_by_value.keys().take(EXAMPLES_MAX).map(|value| escape_untrusted(&value.to_string())).collect();
    TruncatedList { entries: example_values, total: keys_by_value.len() }
}

/// Builds the report's entry for values that several countries have in common.
fn build_overlap_entry(
    candidate: &CorrelationCandidate,
    spread: &Occurrences,
    values: usize,
    locale: &Locale,
) -> NewEntry {
    let headline = locale.message("report-overlap").with_number("countries", spread.countries.len());
    NewEntry {
        id: candidate.id.clone(),
        headline: headline.with_count(values).to_string(),
        detail: spread.format_reporters(locale),
        ..NewEntry::default()
    }
}

/// Returns the object's values that have one of `keys` and are not benign, each with its key.
fn find_non_benign_values(
    object: &AudienceFilteredObject<'_>,
    keys: &[ActivityTermKey],
    is_benign: &dyn Fn(&Observable) -> bool,
) -> BTreeMap<Observable, ActivityTermKey> {
    let keys: HashSet<_> = keys.iter().collect();
    let mut values = BTreeMap::new();
    for indicator in indicators(object.schema, &object.view) {
        for (key, value) in ActivityTermKey::list_indicator_value_keys(&indicator) {
            if keys.contains(&key) && !is_benign(value) {
                values.insert(value.clone(), key);
            }
        }
    }
    values
}

/// Adds the examples to `spread`, unless the entry is dropped.
fn add_entry_and_cite_examples(
    entries: &mut EntryCollector<'_>,
    entry: NewEntry,
    spread: Occurrences,
    examples: &[AudienceFilteredObject<'_>],
) -> Result<Option<Occurrences>, ServiceError> {
    if !entries.add_entry_and_check_listed(entry, examples)? {
        return Ok(None);
    }

    let examples = examples.iter().map(|opened| entries.tracker.record_citation(ReportPart::Period, opened)).collect();
    Ok(Some(Occurrences { examples, ..spread }))
}

/// Maximum candidates kept per kind. Far more than are listed, because a candidate is dropped if it is benign or has one source.
const CANDIDATES_MAX: usize = 500;

/// More countries first, then more objects; then a hash, so that the order is total.
type Rank = (Reverse<usize>, Reverse<usize>, u64);

/// A set of objects (by snapshot index), with the keys of the values in exactly those objects, or of the names of their topics.
struct CorrelationCandidate {
    /// Its id as an entry.
    id: String,
    objects: Vec<u32>,
    keys: Vec<ActivityTermKey>,
}

/// The keys of a topic's names, and the objects (by snapshot index) that mention any of them.
#[derive(Default)]
struct TopicMentions {
    keys: Vec<ActivityTermKey>,
    objects: Vec<u32>,
}

#[derive(Default)]
struct CandidateRanking {
    leading: BTreeMap<Rank, CorrelationCandidate>,
    /// The identity hash of every candidate, including those not kept.
    all: HashSet<u64>,
}

impl CandidateRanking {
    /// Ranks a vulnerability that `objects` mention, if it is known to be exploited.
    fn add_if_exploited(&mut self, opener: &ReportObjectReader<'_>, key: ActivityTermKey, objects: &[u32]) {
        if opener.find_exploited(key).is_some() {
            // The inverted key ranks the newer CVE first in a tie.
            let countries = list_source_countries(opener, objects).len();
            self.add(countries, !key.0, || key.to_cve_id(), &[key], objects);
        }
    }

    /// Ranks a value that `objects` mention, if they come from several countries.
    fn add_if_cross_border(&mut self, opener: &ReportObjectReader<'_>, key: ActivityTermKey, objects: &[u32]) {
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
    fn build_section<T>(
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
fn rank_topics(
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

fn list_source_countries<'a>(opener: &ReportObjectReader<'a>, objects: &[u32]) -> BTreeSet<&'a str> {
    let ReportObjectReader { snapshot, countries, .. } = *opener;
    let mut classes =
        Vec::from_iter(objects.iter().filter_map(|object| Some(snapshot.live.get(*object as usize)?.class)));
    // Objects that arrive together mostly have one class.
    classes.dedup();
    classes.into_iter().filter_map(|class| countries.get(snapshot.classes.get(class)?.source.hub)).collect()
}
