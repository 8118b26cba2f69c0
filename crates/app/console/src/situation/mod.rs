//! The situation page: open alerts and sharing activity in a period. It prints on one page, and shows no TLP:RED content.

mod lists;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_alerts::{AlertEntry, AlertFilter, AlertService};
use cresset_gateway::HubInfo;
use cresset_hub::access::Reader;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use cresset_report::activity::{ActivityTracker, DailyCount, HubCountries};
use cresset_report::{ActivitySelection, Burst, Bursts, LinkedCount, OBJECTS_PATH, list_open_warnings};
use cresset_tasks::block_in_place;
use cresset_ui::text::{self, format_source_country, humanise_format_name, humanise_sector_name};
use cresset_ui::{
    BarChartTable, ColumnChart, CountryShade, EuropeMap, FormFields, Page, PageError, PageResult, Sparkline,
    StatusTone, Viewer, render,
};

use self::lists::{
    NEW_PATH, SituationState, WARNINGS_PATH, affected_countries_or_sender_country, build_selection_url,
    replace_last_visit,
};
use crate::alerts::forms;
use crate::navigation;

const PERIODS: [u64; 3] = [7, 30, 90];
const DEFAULT_PERIOD: u64 = 7;
/// Maximum number of open alerts to scan when counting TLP:RED ones.
const SEARCHED_MAX: usize = 2_000;
const DRAWN_MAX: usize = 100;
const LISTED_MAX: usize = 6;

#[derive(Template)]
#[template(path = "situation.html")]
struct SituationPage {
    page: Page,
    days: u64,
    /// The strictest label of anything on the page.
    marking: Tlp,
    /// The most severe first; exercises last.
    warnings: Vec<AlertEntry>,
    /// Number of open TLP:RED alerts, which the page does not list.
    closed: usize,
    map: EuropeMap,
    /// `None` while the statistics are first being computed.
    trends: Option<Trends>,
}

pub(crate) fn routes(alerts: Arc<AlertService>, activity: Arc<ActivityTracker>) -> Router {
    Router::new()
        .route("/", get(show_situation))
        .route(OBJECTS_PATH, get(lists::show_objects))
        .route(WARNINGS_PATH, get(lists::show_warnings))
        .route(NEW_PATH, get(lists::show_recent_changes))
        .with_state((alerts, activity))
}

/// Shows the open alerts, and the sharing activity of the chosen period.
async fn show_situation(
    State((alerts, activity)): SituationState,
    files: forms::AttachmentsExtension,
    viewer: Viewer,
    query: FormFields,
) -> PageResult {
    let page = viewer.new_page(navigation::SITUATION, "Situation");
    let hub = &viewer.context().hub;
    let days = PERIODS.into_iter().find(|days| query.has("days", days)).unwrap_or(DEFAULT_PERIOD);

    let reading = viewer.read(move |reader| OpenAlerts::load(&alerts, &files, reader));
    let (open, counts) = tokio::join!(reading, activity.refresh_daily_snapshot(viewer.account.principal()));
    let OpenAlerts { warnings, attached, red_count } = open?;
    block_in_place(|| replace_last_visit(&viewer))?;
    let trends = counts?.map(|counts| Trends::compute(&counts.days, hub, page.now, days));

    // The page can be printed, so it bears the strictest TLP of anything on it.
    let labels = warnings.iter().map(|entry| entry.tlp).chain(trends.as_ref().map(|trends| trends.marking));
    let marking = labels.max().unwrap_or(Tlp::Clear);

    let map = draw_situation_map(&warnings, &attached, trends.as_ref());
    render(&SituationPage { page, days, marking, warnings, closed: red_count, map, trends })
}

struct OpenAlerts {
    warnings: Vec<AlertEntry>,
    /// The ids of the sensor reports on the map that have attachments.
    attached: BTreeSet<String>,
    /// TLP:RED alerts are only counted.
    red_count: usize,
}

impl OpenAlerts {
    fn load(
        alerts: &AlertService,
        files: &forms::AttachmentsExtension,
        reader: &Reader<'_>,
    ) -> Result<Self, PageError> {
        let mut red_count = 0;
        if reader.principal().client.cleared {
            let filter = AlertFilter { open: true, since: None, limit: SEARCHED_MAX };
            red_count = alerts.list(&reader.with_red(), &filter)?.iter().filter(|entry| entry.tlp == Tlp::Red).count();
        }

        let warnings = list_open_warnings(alerts, reader)?;
        let mut attached = BTreeSet::new();
        for entry in warnings.iter().take(DRAWN_MAX) {
            let has_sensor = entry.alert.as_ref().is_some_and(|alert| alert.sensor.is_some());
            if has_sensor && !forms::list_attachments_about(files, reader, &entry.id, 1)?.is_empty() {
                attached.insert(entry.id.clone());
            }
        }
        Ok(Self { warnings, attached, red_count })
    }
}

/// Draws sharing activity, warnings and sensor reports. `attached` contains the ids of alerts that have
/// attachments.
fn draw_situation_map(warnings: &[AlertEntry], attached: &BTreeSet<String>, trends: Option<&Trends>) -> EuropeMap {
    let mut map = EuropeMap::new(
        "Map of Europe: objects shared by each hub, open warnings by affected country, and sensor reports",
    );
    if let Some(trends) = trends {
        shade_countries(&mut map, trends);
    }
    add_warning_badges(&mut map, warnings);

    // In reverse, so that the most severe report is drawn on top.
    for entry in warnings.iter().take(DRAWN_MAX).rev() {
        if forms::draw_sensor_geometry(&mut map, entry) && attached.contains(&entry.id) {
            map.link_last_point(
                format!("Attachments about {}", entry.title_or_placeholder()),
                format!("/attachments?about={}", entry.id),
            );
        }
    }
    map
}

/// Shades each country by the number of objects that it has shared, and adds the legend.
fn shade_countries(map: &mut EuropeMap, trends: &Trends) {
    let highest = trends.by_country.values().map(|(objects, _)| *objects).max().unwrap_or(0);
    for (code, (objects, selection)) in &trends.by_country {
        map.link_country(code, build_selection_url(selection));
        let title =
            format!("{}: {} shared", text::look_up_country_name(code), text::format_count_with_noun(objects, "object"));
        map.shade_country(code, CountryShade::from_value(*objects, highest), title);
    }

    for level in 1..=4u8 {
        let above = highest * u64::from(level - 1) / 4;
        let up_to = highest * u64::from(level) / 4;
        if up_to > above {
            let limit =
                if level == 4 { text::format_count_with_noun(up_to, "object") } else { text::format_number(up_to) };
            map.add_legend_entry(CountryShade::Level(level), format!("≤ {limit}"));
        }
    }
}

/// Gives each affected country a badge with its number of warnings, in the colour of the most severe.
fn add_warning_badges(map: &mut EuropeMap, warnings: &[AlertEntry]) {
    let mut badges = BTreeMap::<&str, (usize, StatusTone)>::new();
    for entry in warnings.iter().filter(|entry| !entry.exercise) {
        for code in affected_countries_or_sender_country(entry) {
            let (count, tone) = badges.entry(code).or_insert((0, StatusTone::Idle));
            *count += 1;
            *tone = entry.tone().max(*tone);
        }
    }

    for (code, (count, tone)) in badges {
        let title =
            format!("{}: {}", text::look_up_country_name(code), text::format_count_with_noun(count, "open warning"));
        map.add_badge(code, count, tone, title, format!("{WARNINGS_PATH}?country={code}"));
    }
}

impl SituationPage {
    fn listed_warnings(&self) -> &[AlertEntry] {
        self.warnings.get(..LISTED_MAX).unwrap_or(&self.warnings)
    }

    fn non_exercise_warnings(&self) -> impl Iterator<Item = &AlertEntry> {
        self.warnings.iter().filter(|entry| !entry.exercise)
    }

    fn count_severe_warnings(&self) -> usize {
        self.non_exercise_warnings().filter(|entry| entry.tone() == StatusTone::Bad).count()
    }

    fn count_unacknowledged(&self) -> usize {
        self.non_exercise_warnings().filter(|entry| entry.awaits_acknowledgement()).count()
    }

    fn count_overdue(&self) -> usize {
        self.non_exercise_warnings().filter(|entry| entry.awaits_acknowledgement() && entry.overdue).count()
    }

    fn overdue_warning_css_class(&self) -> &'static str {
        if self.count_overdue() > 0 { "bad" } else { "" }
    }

    fn period_options(&self) -> [(u64, bool); 3] {
        PERIODS.map(|days| (days, days == self.days))
    }
}

/// Maximum number of rows in a ranking. The last row sums up the remainder.
const ROWS_MAX: usize = 7;
const SERIES_MAX: usize = 6;
/// Maximum number of activity spikes shown, so that the page prints on one sheet.
const BURSTS_MAX: usize = 4;

/// The daily counts of a period, summed for the charts and compared with the period before.
struct Trends {
    /// The strictest TLP among the counted objects.
    marking: Tlp,
    objects: PeriodTotal,
    indicators: PeriodTotal,
    /// The objects that arrived in the period, but were reported before it.
    older: LinkedCount,
    by_day: ColumnChart,
    by_country: BTreeMap<String, (u64, ActivitySelection)>,
    hubs: BarChartTable,
    sectors: BarChartTable,
    /// Activity spikes in the last seven days.
    bursts: Bursts,
}

struct PeriodTotal {
    now: u64,
    before: u64,
    trend: Sparkline,
    link: String,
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
    fn compute(history: &[DailyCount], hub: &HubInfo, now: u64, days: u64) -> Self {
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
            hubs: period.build_ranked_bar_chart(
                "Hub",
                |count| [hubs.get(count.hub)],
                format_source_country,
                |codes| all.with_countries(codes),
            ),
            sectors: period.build_ranked_bar_chart(
                "Sector",
                |count| count.sectors.iter(),
                humanise_sector_name,
                |names| all.with_sectors(names),
            ),
            bursts,
        }
    }

    fn displayed_activity_spikes(&self) -> impl Iterator<Item = &Burst> {
        self.bursts.found.iter().take(BURSTS_MAX)
    }

    fn count_omitted_activity_spikes(&self) -> usize {
        self.bursts.found.len().saturating_sub(BURSTS_MAX)
    }
}

impl PeriodTotal {
    fn format_change(&self, days: impl text::TemplateInteger) -> String {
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

        let shown = if rows.len() > ROWS_MAX { ROWS_MAX - 1 } else { rows.len() };
        let rest = Vec::from_iter(rows.drain(shown..).map(|(key, _)| key));
        for (key, sums) in rows {
            bars.add_row(name(key), sums.current, Some(sums.previous), Some(build_selection_url(&select(vec![key]))));
        }

        // In the "others" row, count an object once even if it matches several keys, as the linked list does.
        let others = self.count_by_key(|count| keys(count).into_iter().any(|key| rest.contains(&key)).then_some(()));
        if let Some(((), sums)) = others.first() {
            let label = format!("{} others", rest.len());
            bars.add_row(label, sums.current, Some(sums.previous), Some(build_selection_url(&select(rest))));
        }
        bars
    }
}
