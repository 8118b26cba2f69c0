//! Detects bursts: weeks in which a sector, hub or format has far more objects than its history predicts.
//!
//! Weekly counts vary more than a Poisson distribution allows, so the earlier weeks are fitted with a negative binomial one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_messages::Locale;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_ui::text;
use serde::{Deserialize, Serialize};

use crate::activity::{DailyCount, HISTORY_DAYS, HubCountries};
use crate::selection::{ActivitySelection, LinkedCount};

/// The minimum number of earlier weeks needed to detect a burst.
pub const HISTORY_WEEKS_MIN: usize = 8;
const OBJECTS_MIN: u64 = 5;
const PROBABILITY_MAX: f64 = 0.01;
const WEEKS: usize = HISTORY_DAYS as usize / 7 + 1;

/// The dimension in which a burst was detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BurstDimension {
    /// The objects that name a sector.
    Sector,
    /// The objects from one country's hubs.
    Source,
    /// The objects in one format.
    Format,
}

/// A week in which one sector, source or format had unusually many objects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Burst {
    /// Whether `name` is a sector, source or format.
    pub series: BurstDimension,
    /// The display name.
    pub name: String,
    /// The label in the report's language, unless that is the English one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The identifier behind `name`, such as a country code.
    #[serde(skip)]
    key: String,
    /// The last day of the week, such as `2027-03-01`.
    pub week_ending: String,
    /// The objects of that week.
    pub objects: LinkedCount,
    /// The mean of the earlier weeks, to one decimal place.
    pub usual: f64,
}

/// The bursts detected in a range of weeks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bursts {
    /// The number of weeks with data that precede the latest week.
    pub history_weeks: usize,
    /// The number of weeks with enough history to evaluate. If zero, an empty `found` is inconclusive.
    pub judged_weeks: usize,
    /// The bursts, by week (newest first) and then by size (largest first).
    pub found: Vec<Burst>,
}

/// Objects by the week in which they were reported, newest first.
#[derive(Default)]
struct WeeklySeries {
    objects: [u64; WEEKS],
    first_arrival_week: usize,
}

impl WeeklySeries {
    fn add(&mut self, count: &DailyCount, last_day: u64) {
        let weeks_ago = last_day.checked_sub(count.day).map(|days| days as usize / 7);
        if let Some(sum) = weeks_ago.and_then(|weeks_ago| self.objects.get_mut(weeks_ago)) {
            *sum += count.objects;
            self.first_arrival_week = self.first_arrival_week.max(last_day.saturating_sub(count.arrived) as usize / 7);
        }
    }

    /// The oldest week whose count is known. Before the first arrival, an empty week may only be missing from an import.
    fn oldest_known_week(&self) -> usize {
        self.first_arrival_week
            + self.objects.iter().skip(self.first_arrival_week + 1).take_while(|objects| **objects > 0).count()
    }
}

impl Bursts {
    /// Finds bursts: weeks with far more objects than usual. Examines the last `weeks` weeks up to `last_day`, and
    /// lists the newest and largest bursts first. Each count links to its objects within `scope`.
    pub fn find(
        counts: &[DailyCount],
        countries: &HubCountries,
        last_day: u64,
        weeks: usize,
        scope: &ActivitySelection,
    ) -> Self {
        // Sum the daily counts by week, for each subject (a sector, hub or format) and in total.
        let mut series_by_name = BTreeMap::<_, WeeklySeries>::new();
        let mut total = WeeklySeries::default();
        for count in counts {
            total.add(count, last_day);

            let source = countries.get(count.hub).map(|country| (BurstDimension::Source, country));
            let sectors = count.sectors.iter().map(|sector| (BurstDimension::Sector, sector));
            for subject in source.into_iter().chain([(BurstDimension::Format, count.format)]).chain(sectors) {
                series_by_name.entry(subject).or_default().add(count, last_day);
            }
        }

        // A week can be judged only if enough weeks before it are known.
        let history_weeks = total.oldest_known_week();
        let judged_weeks = weeks.min((history_weeks + 1).saturating_sub(HISTORY_WEEKS_MIN));

        // Compare each week with those before it. Week 0 is the seven days up to `last_day`; `end_day` is
        // exclusive.
        let mut found = Vec::new();
        for weeks_ago in 0..judged_weeks {
            let end_day = (last_day + 1).saturating_sub(7 * weeks_ago as u64);
            found.extend(find_bursts_in_week(&series_by_name, weeks_ago, history_weeks, end_day, scope));
        }

        found.sort_by_key(|burst| Reverse((burst.week_ending.clone(), burst.objects.count)));
        Self { history_weeks, judged_weeks, found }
    }

    /// A sentence that explains why no bursts were found.
    pub fn explain_empty_result(&self) -> String {
        self.explain_empty_result_in(&Locale::default())
    }

    pub(crate) fn explain_empty_result_in(&self, locale: &Locale) -> String {
        if self.judged_weeks > 0 {
            return locale.text("report-no-bursts");
        }
        let sentence = locale.message("report-little-history").with_count(self.history_weeks);
        sentence.with_number("needed", HISTORY_WEEKS_MIN).to_string()
    }
}

impl Burst {
    /// Its name in the draft, such as `burst:energy-sector-2027-03-01`.
    pub(crate) fn entry_id(&self) -> String {
        format!("burst:{}-{}", self.format_label().to_lowercase().replace(' ', "-"), self.week_ending)
    }

    /// The burst's display label, such as `Energy sector`, `From Estonia` or `STIX objects`.
    pub fn format_label(&self) -> String {
        self.label_with_name(&self.name, &Locale::default())
    }

    pub(crate) fn format_translated_label(&self) -> String {
        self.label.clone().unwrap_or_else(|| self.format_label())
    }

    /// Sets `label`. The name stays English, so that a decision in the draft holds in every language.
    pub(crate) fn translate(&mut self, locale: &Locale) {
        let name = match self.series {
            BurstDimension::Sector => locale.term("sector", &self.key),
            BurstDimension::Source => locale.term("country", &self.key),
            BurstDimension::Format => self.name.clone(),
        };
        self.label = Some(self.label_with_name(&name, locale)).filter(|label| *label != self.format_label());
    }

    fn label_with_name(&self, name: &str, locale: &Locale) -> String {
        let id = match self.series {
            BurstDimension::Sector => "report-sector",
            BurstDimension::Source => "report-burst-source",
            BurstDimension::Format => "report-burst-format",
        };
        locale.message(id).with("name", name).to_string()
    }
}

/// Finds the series in which the week before `end_day` has far more objects than the earlier weeks predict.
fn find_bursts_in_week(
    series_by_name: &BTreeMap<(BurstDimension, &str), WeeklySeries>,
    weeks_ago: usize,
    history_weeks: usize,
    end_day: u64,
    scope: &ActivitySelection,
) -> Vec<Burst> {
    let week = scope.with_reported_span(end_day.saturating_sub(7) * SECONDS_PER_DAY..end_day * SECONDS_PER_DAY);

    let mut found = Vec::new();
    for (&(dimension, name), series) in series_by_name {
        // Ignore the weeks before a hub joined.
        let oldest_week = if dimension == BurstDimension::Source { series.oldest_known_week() } else { history_weeks };
        let Some([objects, earlier @ ..]) = series.objects.get(weeks_ago..=oldest_week) else { continue };
        let Some(usual) = baseline_if_burst(*objects, earlier) else { continue };

        let key = name.to_owned();
        let (name, selection) = describe_series(dimension, name, &week);
        let week_ending = text::format_day_number(end_day.saturating_sub(1));
        found.push(Burst {
            series: dimension,
            name,
            label: None,
            key,
            week_ending,
            objects: selection.to_linked_count(*objects),
            usual,
        });
    }
    found
}

/// Returns the display name of a series, and the selection of its objects in `week`.
fn describe_series(dimension: BurstDimension, name: &str, week: &ActivitySelection) -> (String, ActivitySelection) {
    match dimension {
        BurstDimension::Sector => (text::humanise_sector_name(name), week.with_sectors([name])),
        BurstDimension::Source => (text::look_up_country_name(name), week.with_countries([Some(name)])),
        BurstDimension::Format => (text::humanise_format_name(name), week.with_formats([name])),
    }
}

/// If `objects` is a burst compared with the `earlier` weeks (newest first), returns their mean.
fn baseline_if_burst(objects: u64, earlier: &[u64]) -> Option<f64> {
    // Drop the oldest week: it is incomplete, or contains an initial import that would mask every burst.
    let earlier = earlier.get(..earlier.len().saturating_sub(1).max(HISTORY_WEEKS_MIN))?;
    let weeks = earlier.len() as f64;
    let sum = earlier.iter().sum::<u64>() as f64;
    let variance = earlier.iter().map(|count| (*count as f64 - sum / weeks).powi(2)).sum::<f64>() / (weeks - 1.0);

    // Adding 0.5 (Jeffreys' prior) handles an all-zero history. The variance factor allows for the error of the estimated mean.
    let mean = (sum + 0.5) / weeks;
    let variance = variance.max(mean) * (1.0 + 1.0 / weeks);
    let is_burst =
        objects >= OBJECTS_MIN && objects as f64 > mean && tail_probability(objects, mean, variance) < PROBABILITY_MAX;
    is_burst.then(|| (sum / weeks * 10.0).round() / 10.0)
}

/// The probability of at least `count` under the negative binomial distribution with this mean and a greater variance.
fn tail_probability(count: u64, mean: f64, variance: f64) -> f64 {
    let success = mean / variance;
    let size = mean * mean / (variance - mean);
    // Work in logarithms, because the probability of zero underflows for a large mean.
    let mut logarithm = size * success.ln();
    let mut below = 0.0;
    for value in 0..count {
        below += logarithm.exp();
        logarithm += ((value as f64 + size) * (1.0 - success) / (value as f64 + 1.0)).ln();
    }
    (1.0 - below).max(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_has_the_known_values() {
        // Size 1 is the geometric distribution. With size r and p = 1/2, at least k failures are fewer than r successes in k + r - 1 tosses.
        for (count, mean, variance, expected) in [
            (0, 3.0, 12.0, 1.0),
            (10, 3.0, 12.0, 0.75f64.powi(10)),
            (5, 2.0, 4.0, 7.0 / 64.0),
            (10, 3.0, 6.0, 79.0 / 4_096.0),
            (1, 0.5, 1.0, 1.0 - 0.5f64.sqrt()),
            (100_000, 100_000.0, 200_000.0, 0.5),
        ] {
            let found = tail_probability(count, mean, variance);
            assert!((found - expected).abs() < 1e-6, "{count}, {mean}, {variance}: {found}");
        }
    }

    #[test]
    fn a_burst_needs_history_five_objects_and_more_than_the_usual_spread() {
        assert_eq!(baseline_if_burst(1_000, &[2; 7]), None);
        assert_eq!([4, 5].map(|objects| baseline_if_burst(objects, &[0; 8])), [None, Some(0.0)]);
        assert_eq!([15, 25].map(|objects| baseline_if_burst(objects, &[10; 8])), [None, Some(10.0)]);
        assert_eq!(baseline_if_burst(25, &[0, 20, 0, 20, 0, 20, 0, 20]), None);
        assert_eq!(baseline_if_burst(25, &[10, 10, 10, 10, 10, 10, 10, 10, 50_000]), Some(10.0));
    }
}
