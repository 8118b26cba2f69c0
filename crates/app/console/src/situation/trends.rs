//! The daily counts of a period, summed for the charts and compared with the period before.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_gateway::HubInfo;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use cresset_report::activity::{DailyCount, HubCountries};
use cresset_report::{ActivitySelection, Burst, Bursts, LinkedCount};
use cresset_ui::text::{self, format_source_country, humanise_format_name, humanise_sector_name};
use cresset_ui::{BarChartTable, ColumnChart, Sparkline};

use super::lists::build_selection_url;

/// Maximum number of rows in a ranking. The last row sums up the remainder.
const ROWS_MAX: usize = 7;
const SERIES_MAX: usize = 6;
/// Maximum number of activity spikes shown, so that the page prints on one sheet.
const BURSTS_MAX: usize = 4;

pub(super) struct Trends {
    /// The strictest TLP among the counted objects.
    pub(super) marking: Tlp,
    pub(super) objects: PeriodTotal,
    pub(super) indicators: PeriodTotal,
    /// The objects that arrived in the period, but were reported before it.
    pub(super) older: LinkedCount,
    pub(super) by_day: ColumnChart,
    pub(super) by_country: BTreeMap<String, (u64, ActivitySelection)>,
    pub(super) hubs: BarChartTable,
    pub(super) sectors: BarChartTable,
    /// Activity spikes in the last seven days.
    pub(super) bursts: Bursts,
}

pub(super) struct PeriodTotal {
    pub(super) now: u64,
    before: u64,
    pub(super) trend: Sparkline,
    pub(super) link: String,
}

/// Object counts for the current and the previous period.
#[derive(Clone, Copy, Default)]
struct PeriodCountPair {
    current: u64,
    previous: u64,
}

impl Trends {
    /// Computes the dashboard's totals, charts and rankings for the last `days` days, including today. `history`
    /// holds daily counts of shared objects, and `now` is in Unix seconds. Totals are compared with the period
    /// before, such as this week with last week.
    pub(super) fn compute(history: &[DailyCount], hub: &HubInfo, now: u64, days: u64) -> Self {
        // Days are numbered from the Unix epoch.
        let today = now / SECONDS_PER_DAY;
        let first = (today + 1).saturating_sub(days);
        let hubs = HubCountries::from_roster(hub);

        // Figures are compared with the period before, so the counts cover both.
        let both_periods = first.saturating_sub(days)..first + days;
        let counts: Vec<_> = history.iter().filter(|count| both_periods.contains(&count.day)).collect();

        // Figures link to the objects that they count. `all` is the filter from which those links start.
        let all =
            ActivitySelection::default().with_reported_span(first * SECONDS_PER_DAY..(first + days) * SECONDS_PER_DAY);
        let period = TrendPeriod { counts: &counts, first, days, all: &all };

        // A burst is a week with unusually many objects. Only the latest week is of interest here.
        let burst_weeks = 1;
        let bursts = Bursts::find(history, &hubs, today, burst_weeks, &all);

        // Older reports that arrived in this period are counted separately.
        let late_arrivals = history.iter().filter(|count| period.is_late_arrival(count));

        Self {
            older: all.select_late_arrivals().to_linked_count(late_arrivals.map(|count| count.objects).sum()),

            // The statistics carry the most restrictive sharing label of the data behind them.
            marking: period.find_strictest_tlp(history, &bursts),
            objects: period.compute_total(|count| count.objects, &all),
            indicators: period.compute_total(|count| count.indicators, &all.with_indicators()),
            by_day: period.build_daily_chart_by_format(),
            by_country: period.count_by_country(&hubs),
            hubs: period.rank_hubs(&hubs),
            sectors: period.rank_sectors(),
            bursts,
        }
    }

    pub(super) fn displayed_activity_spikes(&self) -> impl Iterator<Item = &Burst> {
        self.bursts.found.iter().take(BURSTS_MAX)
    }

    pub(super) fn count_omitted_activity_spikes(&self) -> usize {
        self.bursts.found.len().saturating_sub(BURSTS_MAX)
    }
}

impl PeriodTotal {
    pub(super) fn format_change(&self, days: impl text::TemplateInteger) -> String {
        match self.before {
            0 => format!("None in the {} days before", days.to_u64()),
            before @ 1..text::COMPARED_MIN => format!("{before} in the {} days before", days.to_u64()),
            before => format!("{} on the {} days before", text::format_percent_change(self.now, before), days.to_u64()),
        }
    }
}

struct TrendPeriod<'a> {
    counts: &'a [&'a DailyCount],
    first: u64,
    days: u64,
    all: &'a ActivitySelection,
}

impl TrendPeriod<'_> {
    /// Whether these objects arrived during the period, but were reported before it.
    fn is_late_arrival(&self, count: &DailyCount) -> bool {
        count.day < self.first && count.arrived >= self.first
    }

    /// Returns the strictest TLP among the counts that the page's figures reveal.
    fn find_strictest_tlp(&self, history: &[DailyCount], bursts: &Bursts) -> Tlp {
        // A spike is shown against the usual level of earlier weeks, so the page's TLP must cover those weeks too.
        let baseline = history.iter().filter(|count| count.day > 0 && !bursts.found.is_empty());
        let late_arrivals = history.iter().filter(|count| self.is_late_arrival(count));
        let displayed = self.counts.iter().copied().chain(baseline).chain(late_arrivals);
        displayed.map(|count| count.tlp).max().unwrap_or(Tlp::Clear)
    }

    /// Ranks the hubs by their number of objects.
    fn rank_hubs(&self, hubs: &HubCountries) -> BarChartTable {
        self.build_ranked_bar_chart(
            "Hub",
            |count| [hubs.get(count.hub)],
            format_source_country,
            |codes| self.all.with_countries(codes),
        )
    }

    /// Ranks the sectors by their number of objects.
    fn rank_sectors(&self) -> BarChartTable {
        self.build_ranked_bar_chart(
            "Sector",
            |count| count.sectors.iter(),
            humanise_sector_name,
            |names| self.all.with_sectors(names),
        )
    }

    fn sum_by_day(&self, value: impl Fn(&DailyCount) -> u64) -> Vec<u64> {
        let mut daily = vec![0; self.days as usize];
        for count in self.counts {
            if let Some(sum) = count.day.checked_sub(self.first).and_then(|day| daily.get_mut(day as usize)) {
                *sum += value(count);
            }
        }
        daily
    }

    fn compute_total(&self, value: fn(&DailyCount) -> u64, selection: &ActivitySelection) -> PeriodTotal {
        let daily = self.sum_by_day(value);
        let before = self.counts.iter().filter(|count| count.day < self.first);
        let before = before.map(|count| value(count)).sum();
        PeriodTotal {
            now: daily.iter().sum(),
            before,
            trend: Sparkline::new(&daily),
            link: build_selection_url(selection),
        }
    }

    /// Counts objects per key, in descending order. Omits keys without objects in the current period.
    fn count_by_key<K: Ord, I: IntoIterator<Item = K>>(
        &self,
        keys: impl Fn(&DailyCount) -> I,
    ) -> Vec<(K, PeriodCountPair)> {
        let mut all = BTreeMap::<K, PeriodCountPair>::new();
        for count in self.counts {
            for key in keys(count) {
                let sums = all.entry(key).or_default();
                if count.day >= self.first {
                    sums.current += count.objects;
                } else {
                    sums.previous += count.objects;
                }
            }
        }

        let mut rows: Vec<_> = all.into_iter().filter(|(_, sums)| sums.current > 0).collect();
        rows.sort_by_key(|(_, sums)| Reverse(sums.current));
        rows
    }

    /// Counts the objects of each country that is named, with the selection that lists them.
    fn count_by_country(&self, hubs: &HubCountries) -> BTreeMap<String, (u64, ActivitySelection)> {
        let mut by_country = BTreeMap::new();
        for (code, sums) in self.count_by_key(|count| [hubs.get(count.hub)]) {
            if let Some(code) = code {
                by_country.insert(code.to_owned(), (sums.current, self.all.with_countries([Some(code)])));
            }
        }
        by_country
    }

    fn build_daily_chart_by_format(&self) -> ColumnChart {
        let mut named: Vec<&str> =
            self.count_by_key(|count| [count.format]).into_iter().map(|(name, _)| name).collect();
        let rest = named.split_off(if named.len() > SERIES_MAX { SERIES_MAX - 1 } else { named.len() });

        let days = self.first..self.first + self.days;
        let labels = days.clone().map(|day| text::format_timestamp(day * SECONDS_PER_DAY, "%-d %b"));
        let links = days.map(|day| {
            build_selection_url(&self.all.with_reported_span(day * SECONDS_PER_DAY..(day + 1) * SECONDS_PER_DAY))
        });

        let series = named.into_iter().map(|name| (humanise_format_name(name), vec![name]));
        let series = series.chain((!rest.is_empty()).then(|| ("Other".to_owned(), rest)));
        let chart = ColumnChart::new("Objects shared each day, by format", labels).with_links(links);
        series.fold(chart, |chart, (title, names)| {
            let values = self.sum_by_day(|count| if names.contains(&count.format) { count.objects } else { 0 });
            chart.with_series(title, values).with_link_suffix(format!("&format={}", names.join(",")))
        })
    }

    /// Builds a bar chart of objects by key, such as sector. `name` labels a bar, and `select` gives its link.
    fn build_ranked_bar_chart<K: Ord + Copy, I: IntoIterator<Item = K>>(
        &self,
        heading: &str,
        keys: impl Fn(&DailyCount) -> I,
        name: impl Fn(K) -> String,
        select: impl Fn(Vec<K>) -> ActivitySelection,
    ) -> BarChartTable {
        let mut bars = BarChartTable::new(heading, "Objects");
        let mut rows = self.count_by_key(&keys);

        let rest = drain_rows_beyond_chart_limit(&mut rows);
        for (key, sums) in rows {
            bars.add_linked_row(name(key), sums.current, Some(sums.previous), build_selection_url(&select(vec![key])));
        }

        // In the "others" row, count an object once even if it matches several keys, as the linked list does.
        let has_other_key = |count: &DailyCount| keys(count).into_iter().any(|key| rest.contains(&key));
        if let Some(sums) = self.count_matching(has_other_key) {
            let label = format!("{} others", rest.len());
            bars.add_linked_row(label, sums.current, Some(sums.previous), build_selection_url(&select(rest)));
        }
        bars
    }

    /// Counts the matching objects as one group.
    fn count_matching(&self, matches: impl Fn(&DailyCount) -> bool) -> Option<PeriodCountPair> {
        let groups = self.count_by_key(|count| matches(count).then_some(()));
        groups.first().map(|((), sums)| *sums)
    }
}

/// Removes the rows that do not fit in a chart, leaving room for one that sums them up. Returns their keys.
fn drain_rows_beyond_chart_limit<K>(rows: &mut Vec<(K, PeriodCountPair)>) -> Vec<K> {
    if rows.len() <= ROWS_MAX {
        return Vec::new();
    }
    rows.drain(ROWS_MAX - 1..).map(|(key, _)| key).collect()
}
