//! Sums the daily counts for a report's period, and for the period before it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use cresset_messages::Locale;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_ui::text;

use crate::activity::{ActivitySnapshot, DailyCount, HISTORY_DAYS, HubCountries};
use crate::model::{CountRow, format_source_country};
use crate::request::ValidatedReportRequest;
use crate::selection::ActivitySelection;

/// A report's period, with the counts that its audience may see. Days are counted from 1970.
pub(crate) struct ReportPeriod {
    pub(crate) first_day: u64,
    pub(crate) last_day: u64,
    /// Of the days before this one, only late arrivals are known.
    pub(crate) first_known_day: u64,
    /// Selects the objects that were reported in the period.
    pub(crate) selection: ActivitySelection,
    /// All counts up to `last_day`, oldest first.
    counts: Vec<DailyCount>,
    locale: Locale,
}

/// A sum for the period, and for as many days before it.
#[derive(Default)]
struct PeriodSums {
    current: u64,
    previous: u64,
}

impl ReportPeriod {
    pub(crate) fn new(snapshot: &ActivitySnapshot, request: &ValidatedReportRequest, now: u64) -> Self {
        let ValidatedReportRequest { first_day, last_day, audience, .. } = *request;
        let span = first_day * SECONDS_PER_DAY..(last_day + 1) * SECONDS_PER_DAY;
        Self {
            first_day,
            last_day,
            first_known_day: (now / SECONDS_PER_DAY).saturating_sub(HISTORY_DAYS),
            selection: ActivitySelection::default().for_audience(audience).with_reported_span(span),
            counts: snapshot.count_by_day(Some(audience), last_day + 1, now),
            locale: request.locale.clone(),
        }
    }

    pub(crate) fn day_count(&self) -> u64 {
        self.last_day + 1 - self.first_day
    }

    /// The period in POSIX seconds.
    pub(crate) fn time_span(&self) -> Range<u64> {
        self.selection.reported.clone()
    }

    /// The first known day of the preceding period.
    pub(crate) fn first_compared_day(&self) -> u64 {
        self.first_day.saturating_sub(self.day_count()).max(self.first_known_day)
    }

    pub(crate) fn counts_since(&self, day: u64) -> &[DailyCount] {
        let start = self.counts.partition_point(|count| count.day < day);
        self.counts.get(start..).unwrap_or_default()
    }

    /// The counts of the objects that were reported in the period.
    pub(crate) fn current_counts(&self) -> &[DailyCount] {
        self.counts_since(self.first_day)
    }

    /// The counts of the objects that arrived in the period, but were reported before it.
    pub(crate) fn late_arrival_counts(&self) -> impl Iterator<Item = &DailyCount> {
        let days = self.first_day..=self.last_day;
        self.counts.iter().filter(move |count| count.day < self.first_day && days.contains(&count.arrived))
    }

    pub(crate) fn build_object_total_row(&self) -> CountRow {
        self.build_total_row("report-objects", &self.selection, |count| count.objects)
    }

    pub(crate) fn build_indicator_total_row(&self) -> CountRow {
        self.build_total_row("report-indicators", &self.selection.with_indicators(), |count| count.indicators)
    }

    pub(crate) fn count_objects_by_day(&self) -> Vec<CountRow> {
        let mut rows = Vec::new();
        for day in self.first_day..=self.last_day {
            let counts = self.counts_since(day).iter().take_while(|count| count.day == day);
            let objects = counts.map(|count| count.objects).sum();
            let figure = self
                .selection
                .with_reported_span(day * SECONDS_PER_DAY..(day + 1) * SECONDS_PER_DAY)
                .to_linked_count(objects);
            rows.push(CountRow { name: text::format_day_number(day), figure, before: None });
        }
        rows
    }

    pub(crate) fn rank_sectors(&self) -> Vec<CountRow> {
        self.rank_by(
            |count| count.sectors.iter(),
            |sector| (self.locale.term("sector", sector), self.selection.with_sectors([sector])),
        )
    }

    pub(crate) fn rank_countries(&self, countries: &HubCountries) -> Vec<CountRow> {
        self.rank_by(
            |count| [countries.get(count.hub)],
            |country| (format_source_country(country, &self.locale), self.selection.with_countries([country])),
        )
    }

    fn build_total_row(&self, message: &str, selection: &ActivitySelection, value: fn(&DailyCount) -> u64) -> CountRow {
        let mut sums = PeriodSums::default();
        for count in self.counts_since(self.first_compared_day()) {
            self.add_to_sums(&mut sums, count.day, value(count));
        }
        self.build_row(self.locale.text(message), selection, &sums)
    }

    /// Counts objects per key, in descending order. `describe` gives a key's display name and selects its objects.
    fn rank_by<K: Ord, I: IntoIterator<Item = K>>(
        &self,
        keys: impl Fn(&DailyCount) -> I,
        describe: impl Fn(K) -> (String, ActivitySelection),
    ) -> Vec<CountRow> {
        let mut sums_by_key = BTreeMap::<K, PeriodSums>::new();
        for count in self.counts_since(self.first_compared_day()) {
            for key in keys(count) {
                self.add_to_sums(sums_by_key.entry(key).or_default(), count.day, count.objects);
            }
        }

        let mut rows = Vec::new();
        for (key, sums) in sums_by_key {
            if sums.current > 0 {
                let (name, selection) = describe(key);
                rows.push(self.build_row(name, &selection, &sums));
            }
        }
        rows.sort_by_key(|row| Reverse(row.figure.count));
        rows
    }

    fn add_to_sums(&self, sums: &mut PeriodSums, day: u64, value: u64) {
        if day >= self.first_day {
            sums.current += value;
        } else {
            sums.previous += value;
        }
    }

    /// Builds a row, which compares with the preceding period only if all days of that are known.
    fn build_row(&self, name: String, selection: &ActivitySelection, sums: &PeriodSums) -> CountRow {
        let can_compare = self.first_day >= self.first_known_day + self.day_count();
        CountRow { name, figure: selection.to_linked_count(sums.current), before: can_compare.then_some(sums.previous) }
    }
}
