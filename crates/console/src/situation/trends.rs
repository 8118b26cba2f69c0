//! The daily counts of a period, summed for the charts and compared with the period before.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_gateway::HubInfo;
use cresset_protocol::object::marking::Tlp;
use cresset_report::activity::DailyCount;
use cresset_report::text::format_title;

use crate::alerts::present::sector_name;
use crate::ui::{Bars, Columns, Sparkline, text};

const DAY_S: u64 = 86_400;
/// Rows of a ranking, and series of the chart; the rest is summed.
const ROWS_MAX: usize = 7;
const SERIES_MAX: usize = 6;

pub(super) struct Trends {
    /// The strictest label of what was counted.
    pub(super) marking: Tlp,
    pub(super) objects: Total,
    pub(super) indicators: Total,
    pub(super) by_day: Columns,
    pub(super) by_country: BTreeMap<String, u64>,
    pub(super) hubs: Bars,
    pub(super) sectors: Bars,
}

pub(super) struct Total {
    pub(super) now: u64,
    before: u64,
    pub(super) trend: Sparkline,
}

/// In the period, and in the one before.
#[derive(Clone, Copy, Default)]
struct Sums(u64, u64);

impl Trends {
    /// Of the last `days` days, today included.
    pub(super) fn of(counts: &[DailyCount], hub: &HubInfo, now: u64, days: u64) -> Self {
        let first = (now / DAY_S + 1).saturating_sub(days);
        let counts: Vec<_> =
            counts.iter().filter(|count| (first.saturating_sub(days)..first + days).contains(&count.day)).collect();
        let membership = hub.membership();
        let (mut countries, mut sectors, mut formats) =
            (BTreeMap::<_, Sums>::new(), BTreeMap::<_, Sums>::new(), BTreeMap::new());
        for count in &counts {
            let add = |sums: &mut Sums| *(if count.day >= first { &mut sums.0 } else { &mut sums.1 }) += count.objects;
            let country = count.hub.and_then(|id| membership.roster.hub(&id)).map(|hub| hub.country.to_string());
            add(countries.entry(country).or_default());
            count.sectors.iter().for_each(|sector| add(sectors.entry(sector).or_default()));
            add(formats.entry(count.format).or_default());
        }
        let by_country =
            countries.iter().filter(|(_, sums)| sums.0 > 0).filter_map(|(code, sums)| Some((code.clone()?, sums.0)));
        let hub_name = |code: &Option<String>| code.as_ref().map_or_else(|| "Not named".to_owned(), text::country);
        let period = Period { counts: &counts, first, days };
        Self {
            marking: counts.iter().map(|count| count.tlp).max().unwrap_or(Tlp::Clear),
            objects: period.total(|count| count.objects),
            indicators: period.total(|count| count.indicators),
            by_day: period.by_format(formats),
            by_country: by_country.collect(),
            hubs: ranking("Hub", countries.iter().map(|(code, sums)| (hub_name(code), *sums))),
            sectors: ranking("Sector", sectors.into_iter().map(|(name, sums)| (sector_name(name), sums))),
        }
    }
}

impl Total {
    pub(super) fn change(&self, days: impl text::Whole) -> String {
        match self.before {
            0 => format!("None in the {} days before", days.whole()),
            before => format!("{} on the {} days before", text::change(self.now, before), days.whole()),
        }
    }
}

struct Period<'a> {
    counts: &'a [&'a DailyCount],
    first: u64,
    days: u64,
}

impl Period<'_> {
    fn daily(&self, value: impl Fn(&DailyCount) -> u64) -> Vec<u64> {
        let mut daily = vec![0; self.days as usize];
        for count in self.counts {
            if let Some(sum) = count.day.checked_sub(self.first).and_then(|day| daily.get_mut(day as usize)) {
                *sum += value(count);
            }
        }
        daily
    }

    fn total(&self, value: fn(&DailyCount) -> u64) -> Total {
        let (daily, before) = (self.daily(value), self.counts.iter().filter(|count| count.day < self.first));
        Total { now: daily.iter().sum(), before: before.map(|count| value(count)).sum(), trend: Sparkline::new(&daily) }
    }

    fn by_format(&self, formats: BTreeMap<&'static str, Sums>) -> Columns {
        let mut formats: Vec<_> = formats.into_iter().filter(|(_, sums)| sums.0 > 0).collect();
        formats.sort_by_key(|(_, sums)| Reverse(sums.0));
        let has_rest = formats.len() > SERIES_MAX;
        let named: Vec<_> =
            formats.into_iter().map(|(name, _)| name).take(SERIES_MAX - usize::from(has_rest)).collect();
        let labels = (self.first..self.first + self.days).map(|day| text::formatted(day * DAY_S, "%-d %b"));
        let mut chart = Columns::new("Objects shared each day, by format", labels);
        for name in &named {
            chart = chart
                .series(format_title(name), self.daily(|count| if count.format == *name { count.objects } else { 0 }));
        }
        let rest = self.daily(|count| if named.contains(&count.format) { 0 } else { count.objects });
        if has_rest { chart.series("Other", rest) } else { chart }
    }
}

fn ranking(name: &str, rows: impl Iterator<Item = (String, Sums)>) -> Bars {
    let (mut bars, mut rows) = (Bars::new(name, "Objects"), rows.filter(|(_, sums)| sums.0 > 0).collect::<Vec<_>>());
    rows.sort_by_key(|(_, sums)| Reverse(sums.0));
    let rest = rows.split_off(if rows.len() > ROWS_MAX { ROWS_MAX - 1 } else { rows.len() });
    rows.into_iter().for_each(|(label, Sums(now, before))| bars.push(label, now, Some(before)));
    if !rest.is_empty() {
        let Sums(now, before) = rest.iter().fold(Sums::default(), |all, (_, one)| Sums(all.0 + one.0, all.1 + one.1));
        bars.push(format!("{} others", rest.len()), now, Some(before));
    }
    bars
}
