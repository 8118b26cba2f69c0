//! Participation metrics of hubs and contributors, as defined on the console's participation page.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_protocol::ids::{HubId, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;

use super::object_stats::{ObjectStats, SharingDelay};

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
    pub(super) fn compute(objects: &[Arc<ObjectStats>], sampling: u32, today: u64) -> Self {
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
