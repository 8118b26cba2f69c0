//! A snapshot of sharing activity: objects, daily counts, and the participation of hubs and contributors as the console defines it.
//!
//! It has an inverted index of topics, vulnerabilities, and values that several hubs mention. That is built in the background, so that a
//! report need not compare all terms of its period.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::access::ReadCheckpoint;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::sector::Sectors;

use super::extract::{ActivityTermKey, ObjectTerm, TermKeyKind, hash};
use super::object_stats::{ObjectStats, SharingDelay, VisibleTotals};
use crate::audience::ReportAudience;

/// Days before today that are counted: a quarter, and the one before it for comparison.
pub const HISTORY_DAYS: u64 = 182;

/// A snapshot of the sharing activity that one kind of viewer may see.
pub struct ActivitySnapshot {
    /// When the snapshot was computed.
    pub at: UnixSeconds,
    /// Participation metrics of hubs and contributors.
    pub participation: Participation,
    /// The objects that are not withdrawn, in the order of their arrival.
    pub(crate) live: Vec<CountedObject>,
    /// The withdrawn objects, in order of withdrawal.
    pub(crate) withdrawn: Vec<CountedObject>,
    /// One object per [class](ObjectStats::class_key) of equal hub, format and labels. Queries check only these, which is faster.
    pub(crate) classes: Vec<Arc<ObjectStats>>,
    /// The number of live objects per [pair of days](report_and_arrival_days) and class.
    sizes: BTreeMap<((u64, u64), usize), u64>,
    pub(crate) postings: Postings,
    pub(super) checkpoint: ReadCheckpoint,
}

pub(crate) struct CountedObject {
    pub(crate) stats: Arc<ObjectStats>,
    pub(crate) class: usize,
    pub(crate) id: u64,
    pub(crate) reported: UnixSeconds,
}

/// Counts for the objects that share a day, hub, format, labels and sectors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DailyCount {
    /// The UTC day on which the objects were reported, in days since 1970; 0 if that was long before they arrived.
    pub day: u64,
    /// The day on which they arrived at this hub.
    pub arrived: u64,
    /// The hub that shared them; `None` if policy withholds it.
    pub hub: Option<HubId>,
    /// The name of their format, such as `misp` or `alert`.
    pub format: &'static str,
    /// The strictest TLP of what was counted.
    pub tlp: Tlp,
    /// The strictest PAP of what was counted.
    pub pap: Pap,
    /// The sectors that the objects refer to.
    pub sectors: Sectors,
    /// The number of objects.
    pub objects: u64,
    /// The number of indicators marked for detection.
    pub indicators: u64,
}

/// The country of each hub in the roster.
pub struct HubCountries(BTreeMap<HubId, String>);

impl ActivitySnapshot {
    /// Builds the in-memory snapshot, as of the time `at`, from which situation reports are computed. Sorts the
    /// objects by arrival, groups those that every filter treats alike into classes, and indexes their terms
    /// (topics, vulnerabilities and values). `sampling` says how thinly the values were sampled, and `checkpoint`
    /// how far the hub's changes had been read.
    pub(super) fn build<'f>(
        objects: impl Iterator<Item = &'f Arc<ObjectStats>>,
        sampling: u32,
        at: UnixSeconds,
        checkpoint: ReadCheckpoint,
    ) -> Self {
        let mut objects: Vec<Arc<ObjectStats>> = objects.cloned().collect();
        objects.sort_by_cached_key(|stats| stats.time);

        // Work out how much each hub has shared, which needs the objects in arrival order.
        let participation = Participation::compute(&objects, sampling, at.0 / SECONDS_PER_DAY);

        // Withdrawn objects are listed separately, and are not counted.
        let (classes, mut live) = group_into_equivalence_classes(&objects);
        let mut withdrawn = Vec::from_iter(live.extract_if(.., |entry| entry.stats.withdrawn.is_some()));
        withdrawn.sort_by_key(|entry| entry.stats.withdrawn);
        let sizes = count_by_days_and_class(&live);

        // Build the inverted index, from each term to the objects that mention it.
        let term_count = live.iter().map(|entry| entry.stats.terms.len()).sum();
        let hub_of = |object: u32| class_of(&live, &classes, object).and_then(|class| class.source.hub);
        let postings = Postings::build(live.iter().map(|entry| &entry.stats), term_count, hub_of);
        Self { at, participation, live, withdrawn, classes, sizes, postings, checkpoint }
    }

    /// Returns the daily counts before `end_day`, restricted to what `audience` may see, if given.
    pub(crate) fn count_by_day(&self, audience: Option<ReportAudience>, end_day: u64, now: u64) -> Vec<DailyCount> {
        let mut days = BTreeMap::new();
        for ((day, arrived), class, objects) in self.list_class_counts_in_days(0..end_day, audience, now) {
            let Some(VisibleTotals { tlp, pap, sectors, indicators }) = class.sum_visible_parts(audience, now) else {
                continue;
            };
            let hub = class.source.hub;
            let format = class.format;
            let empty = DailyCount { day, arrived, hub, format, tlp, pap, sectors, objects: 0, indicators: 0 };
            let count = days.entry((day, arrived, hub, format, tlp, pap, sectors)).or_insert(empty);
            count.objects += objects;
            count.indicators += objects * u64::from(indicators);
        }
        days.into_values().collect()
    }

    /// Returns (days of report and arrival, class, object count) for the live objects that were reported within `days`.
    pub(crate) fn list_class_counts_in_days(
        &self,
        days: Range<u64>,
        audience: Option<ReportAudience>,
        now: u64,
    ) -> impl Iterator<Item = ((u64, u64), &ObjectStats, u64)> {
        self.sizes.iter().filter_map(move |(&((day, arrived), class), &objects)| {
            let class = &**self.classes.get(class)?;
            let day = if class.is_date_visible(audience, now) { day } else { arrived };
            days.contains(&day).then_some(((day, arrived), class, objects))
        })
    }

    fn class_of(&self, object: u32) -> Option<&ObjectStats> {
        class_of(&self.live, &self.classes, object)
    }

    /// Returns the sorted indices, within `places`, of the objects in `postings` whose mention of the term `audience` may see.
    pub(crate) fn find_mentioning_objects(
        &self,
        postings: &[Posting],
        places: &Range<usize>,
        audience: Option<ReportAudience>,
        now: u64,
    ) -> Vec<u32> {
        let is_visible = |posting: &&Posting| {
            places.contains(&(posting.object as usize))
                && self.class_of(posting.object).is_some_and(|class| class.is_term_visible(posting.term, audience, now))
        };
        let mut objects = Vec::from_iter(postings.iter().filter(is_visible).map(|posting| posting.object));
        objects.dedup();
        objects
    }

    /// The index range of the live objects that arrived within `span`.
    pub(crate) fn find_arrival_index_range(&self, span: &Range<u64>) -> Range<usize> {
        find_range_within(&self.live, span, |stats| stats.time.0)
    }

    pub(crate) fn find_withdrawal_index_range(&self, span: &Range<u64>) -> Range<usize> {
        find_range_within(&self.withdrawn, span, |stats| stats.withdrawn.map_or(0, |time| time.0))
    }
}

impl HubCountries {
    /// Builds the map from the current roster.
    pub fn from_roster(hub: &HubInfo) -> Self {
        Self(hub.membership().roster.hubs().iter().map(|hub| (hub.id, hub.country.to_string())).collect())
    }

    /// Returns the two-letter country code, or `None` if the hub is anonymous or not in the roster.
    pub fn get(&self, hub: Option<HubId>) -> Option<&str> {
        self.0.get(&hub?).map(String::as_str)
    }
}

/// Groups objects that pass the same filters into classes. Returns the first object of each class, which stands for
/// all of them, and every object with the index of its class.
fn group_into_equivalence_classes(objects: &[Arc<ObjectStats>]) -> (Vec<Arc<ObjectStats>>, Vec<CountedObject>) {
    let mut class_numbers = BTreeMap::new();
    let mut classes = Vec::new();
    let mut counted = Vec::with_capacity(objects.len());

    for stats in objects {
        let class = *class_numbers.entry(stats.class_key()).or_insert_with(|| {
            classes.push(stats.clone());
            classes.len() - 1
        });
        counted.push(CountedObject { stats: stats.clone(), class, id: hash(&stats.uuid), reported: stats.reported });
    }
    (classes, counted)
}

/// Counts the objects of each class by the days on which they were reported and arrived.
fn count_by_days_and_class(objects: &[CountedObject]) -> BTreeMap<((u64, u64), usize), u64> {
    let mut sizes = BTreeMap::new();
    for object in objects {
        let days = report_and_arrival_days(object.reported, object.stats.time);
        *sizes.entry((days, object.class)).or_default() += 1;
    }
    sizes
}

/// The days on which an object was reported and arrived. All reports from before the counted history share day 0.
pub(super) fn report_and_arrival_days(reported: UnixSeconds, arrival: UnixSeconds) -> (u64, u64) {
    let day = reported.0 / SECONDS_PER_DAY;
    let arrived = arrival.0 / SECONDS_PER_DAY;
    (if day + HISTORY_DAYS < arrived { 0 } else { day }, arrived)
}

fn class_of<'c>(live: &[CountedObject], classes: &'c [Arc<ObjectStats>], object: u32) -> Option<&'c ObjectStats> {
    classes.get(live.get(object as usize)?.class).map(Arc::as_ref)
}

fn find_range_within(entries: &[CountedObject], span: &Range<u64>, time: impl Fn(&ObjectStats) -> u64) -> Range<usize> {
    let position = |limit: u64| entries.partition_point(|entry| time(&entry.stats) < limit);
    position(span.start)..position(span.end)
}

/// Number of terms sorted in one pass, which takes 64 MiB of memory.
const PASS_TERMS: usize = 4 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Posting {
    pub(crate) term: ObjectTerm,
    /// The object's index in arrival order.
    pub(crate) object: u32,
}

/// Sorted by key, then by object.
pub(crate) struct Postings(Vec<Posting>);

impl Postings {
    /// Builds an inverted index: a sorted list of postings, each of which says that one object mentions one term.
    /// `objects` come in arrival order and have `term_count` terms in all. `hub_of` maps an object's index to its
    /// hub.
    fn build<'f, H: PartialEq>(
        objects: impl Iterator<Item = &'f Arc<ObjectStats>> + Clone,
        term_count: usize,
        hub_of: impl Fn(u32) -> H,
    ) -> Self {
        let sort_key = |posting: &Posting| (posting.term.key(), posting.object);
        let mut candidates = Vec::new();
        let mut indexed = Vec::new();

        // To bound memory, each pass sorts only the terms whose hash leaves one remainder. All mentions of a term
        // therefore fall into the same pass.
        let passes = term_count.div_ceil(PASS_TERMS) as u64;
        for pass in 0..passes {
            candidates.clear();
            for (stats, object) in objects.clone().zip(0..) {
                let terms = stats.terms.iter().filter(|term| term.key().0 % passes == pass);
                candidates.extend(terms.map(|&term| Posting { term, object }));
            }
            candidates.sort_unstable_by_key(sort_key);

            // Sorting has put the postings of each term together. Drop values, such as addresses, that only one hub
            // mentions: reports look for those that hubs have in common.
            for group in group_by_key(&candidates).filter(|group| is_worth_indexing(group, &hub_of)) {
                indexed.extend_from_slice(group);
            }
        }

        // Merge the results of the passes.
        indexed.sort_unstable_by_key(sort_key);
        indexed.shrink_to_fit();
        Self(indexed)
    }

    pub(crate) fn group_by_key(&self) -> impl Iterator<Item = &[Posting]> {
        group_by_key(&self.0)
    }

    /// Returns the postings of `key`, or `None` if the key is not indexed. Objects may still contain such a key.
    pub(crate) fn get(&self, key: ActivityTermKey) -> Option<&[Posting]> {
        let start = self.0.partition_point(|posting| posting.term.key() < key);
        let end = self.0.partition_point(|posting| posting.term.key() <= key);
        self.0.get(start..end).filter(|postings| !postings.is_empty())
    }
}

/// Whether to index the mentions of one term. A value is indexed only if several hubs mention it. Other terms
/// always are, because another hub may know an actor by another name.
fn is_worth_indexing<H: PartialEq>(group: &[Posting], hub_of: &impl Fn(u32) -> H) -> bool {
    let Some((first, others)) = group.split_first() else { return false };
    let is_value = first.term.key().kind() == TermKeyKind::Value;
    !is_value || others.iter().any(|other| hub_of(other.object) != hub_of(first.object))
}

fn group_by_key(sorted: &[Posting]) -> impl Iterator<Item = &[Posting]> {
    sorted.chunk_by(|one, other| one.term.key() == other.term.key())
}

/// The number of seven-day weeks that the metrics cover, ending today.
pub const WEEKS: usize = 13;
/// The minimum number of weeks with shared objects for contribution tiers 1, 2 and 3.
const TIER_WEEKS: [usize; 3] = [1, 4, 9];
/// A lower contribution tier is suggested above this percentage of withdrawn objects, or of indicators on a warning list.
const FAULTS_PERCENT_MAX: u64 = 10;

/// Participation metrics of all hubs and contributors that shared objects with attribution.
#[derive(Default)]
pub struct Participation {
    pub hubs: BTreeMap<HubId, ParticipationMetrics>,
    /// By hub and the organisation's name.
    pub contributors: BTreeMap<(HubId, String), ParticipationMetrics>,
    /// Whether the numbers of values come from a sample.
    pub is_estimated: bool,
}

/// The metrics of one hub or contributor. Withdrawn objects are counted only in `withdrawn`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParticipationMetrics {
    /// The number of objects shared.
    pub objects: u64,
    /// Distinct values.
    pub values: u64,
    /// Values that no earlier object contained.
    pub first_reported: u64,
    /// Objects by week, oldest first.
    pub weeks: [u64; WEEKS],
    /// Objects with context.
    pub with_context: u64,
    /// Objects that others have sighted.
    pub sighted: u64,
    /// Objects that were withdrawn.
    pub withdrawn: u64,
    /// Indicators for detection.
    pub indicators: u64,
    /// Detection indicators that are on a warning list.
    pub listed: u64,
    /// Objects by format.
    pub formats: BTreeMap<&'static str, u64>,
    /// Objects by sector.
    pub sectors: BTreeMap<&'static str, u64>,
    /// Objects by label.
    pub labels: BTreeMap<Tlp, u64>,
    /// Delays from when a value was first seen until its object was shared.
    pub to_release: Option<DelayPercentiles>,
    /// Delays from when an alert's sender became aware until the alert arrived.
    pub to_warning: Option<DelayPercentiles>,
    /// Organisations that created the objects.
    pub contributors: u64,
    /// Hubs and organisations that sighted them.
    pub consumers: u64,
}

/// Delays in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DelayPercentiles {
    pub median: u32,
    /// The 95th percentile.
    pub p95: u32,
    /// The number of samples.
    pub count: u64,
}

#[derive(Default)]
struct MetricsAccumulator<'f> {
    metrics: ParticipationMetrics,
    values: HashSet<u64>,
    to_release: Vec<u32>,
    to_warning: Vec<u32>,
    contributors: BTreeSet<&'f str>,
    consumers: BTreeSet<u64>,
}

impl Participation {
    /// Computes how much each hub, and each organisation that contributes through it, has shared week by week.
    /// `objects` must be sorted by arrival. If `sampling` is above 0, only a sample of the values was kept, and
    /// their counts are estimates.
    fn compute(objects: &[Arc<ObjectStats>], sampling: u32, today: u64) -> Self {
        let mut known_values = HashSet::new();
        let mut hubs = BTreeMap::<_, MetricsAccumulator<'_>>::new();
        let mut contributors = BTreeMap::<_, MetricsAccumulator<'_>>::new();

        for stats in objects {
            // Count the values, such as addresses, that no earlier object had. This comes before the skips below, so
            // that a value from an old object is not credited as new to whoever repeats it.
            let first_reported = record_and_count_new_values(stats, &mut known_values);

            // Skip an object outside the counted weeks, or whose hub is not known.
            let Some(week) = find_arrival_week(stats, today) else { continue };
            let Some(hub) = stats.source.hub else { continue };

            // Count the object for its hub, and for its contributor if it names one.
            hubs.entry(hub).or_default().add(stats, week, first_reported);
            let contributor = stats.source.contributor.as_str();
            if !contributor.is_empty() {
                contributors.entry((hub, contributor)).or_default().add(stats, week, first_reported);
            }
        }

        // Turn the running sums into the final metrics.
        let contributors =
            contributors.into_iter().map(|((hub, name), sums)| ((hub, name.to_owned()), sums.finish(sampling)));
        Self {
            hubs: hubs.into_iter().map(|(hub, sums)| (hub, sums.finish(sampling))).collect(),
            contributors: contributors.collect(),
            is_estimated: sampling > 0,
        }
    }
}

/// Marks an object's values as known, and returns how many were new. A withdrawn object gets no credit.
fn record_and_count_new_values(stats: &ObjectStats, known_values: &mut HashSet<u64>) -> u64 {
    let mut first_reported = 0;
    if stats.withdrawn.is_none() {
        for value in &stats.values {
            first_reported += u64::from(known_values.insert(*value));
        }
    }
    first_reported
}

/// Returns the index of the week in which an object arrived, or `None` if that was before the counted weeks.
fn find_arrival_week(stats: &ObjectStats, today: u64) -> Option<usize> {
    let weeks_ago = usize::try_from(today.saturating_sub(stats.time.0 / SECONDS_PER_DAY) / 7).unwrap_or(WEEKS);
    (WEEKS - 1).checked_sub(weeks_ago)
}

impl ParticipationMetrics {
    /// Adds an object that is not withdrawn to each plain counter.
    fn count_object(&mut self, stats: &ObjectStats, week: usize, first_reported: u64) {
        let totals = stats.sum_all_parts();
        self.objects += 1;
        self.first_reported += first_reported;
        if let Some(objects) = self.weeks.get_mut(week) {
            *objects += 1;
        }
        self.with_context += u64::from(stats.has_context);
        self.sighted += u64::from(!stats.consumers.is_empty());
        self.indicators += u64::from(totals.indicators);
        self.listed += u64::from(stats.listed);

        *self.formats.entry(stats.format).or_default() += 1;
        *self.labels.entry(stats.tlp).or_default() += 1;
        for sector in totals.sectors.iter() {
            *self.sectors.entry(sector).or_default() += 1;
        }
    }

    /// Weeks with any object.
    pub fn count_active_weeks(&self) -> usize {
        self.weeks.iter().filter(|objects| **objects > 0).count()
    }

    /// Suggests a contribution tier. Volume is ignored, because volume targets encourage junk.
    pub fn suggested_tier(&self) -> u8 {
        let tier: u8 = TIER_WEEKS.iter().map(|weeks| u8::from(self.count_active_weeks() >= *weeks)).sum();
        let faults = [(self.withdrawn, self.objects + self.withdrawn), (self.listed, self.indicators)];
        tier.saturating_sub(faults.iter().any(|(part, all)| part * 100 > all * FAULTS_PERCENT_MAX).into())
    }
}

impl<'f> MetricsAccumulator<'f> {
    /// Adds an object that arrived in `week`, and was the first to contain `first_reported` of its values.
    fn add(&mut self, stats: &'f ObjectStats, week: usize, first_reported: u64) {
        if stats.withdrawn.is_some() {
            self.metrics.withdrawn += 1;
            return;
        }
        self.metrics.count_object(stats, week, first_reported);

        // These are sets, so that what several objects share counts once.
        self.values.extend(&stats.values);
        self.consumers.extend(&stats.consumers);
        if !stats.source.contributor.is_empty() {
            self.contributors.insert(&stats.source.contributor);
        }

        match stats.delay {
            Some(SharingDelay::Release(seconds)) => self.to_release.push(seconds),
            Some(SharingDelay::Warning(seconds)) => self.to_warning.push(seconds),
            None => {}
        }
    }

    fn finish(self, sampling: u32) -> ParticipationMetrics {
        ParticipationMetrics {
            values: (self.values.len() as u64) << sampling,
            first_reported: self.metrics.first_reported << sampling,
            to_release: DelayPercentiles::from_delays(self.to_release),
            to_warning: DelayPercentiles::from_delays(self.to_warning),
            contributors: self.contributors.len() as u64,
            consumers: self.consumers.len() as u64,
            ..self.metrics
        }
    }
}

impl DelayPercentiles {
    /// Uses the nearest-rank method.
    fn from_delays(mut delays: Vec<u32>) -> Option<Self> {
        delays.sort_unstable();
        let percentile = |percent: usize| delays.get((delays.len() * percent).div_ceil(100).checked_sub(1)?).copied();
        Some(Self { median: percentile(50)?, p95: percentile(95)?, count: delays.len() as u64 })
    }
}
