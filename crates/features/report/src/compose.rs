//! Builds a report from an activity snapshot.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_alerts::{Alert, AlertService};
use cresset_analysis::exploited::{self, Day, VulnerabilityCatalogue};
use cresset_hub::error::ServiceError;
use cresset_hub::text::clean;
use cresset_hub::withdrawal::{Class, class_name};
use cresset_interop::observable::CveId;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_ui::text;

use crate::activity::{ActivitySnapshot, DAY_S, DailyCount, HISTORY_DAYS};
use crate::bursts::Bursts;
use crate::comparison::PeriodCorrelation;
use crate::inputs::{ReportInputTracker, ReportObjectReader, UNTITLED};
use crate::model::{CitedObject, CountRow, Report, ReportedAlert, ReportedWithdrawal, TruncatedList};
use crate::request::ValidatedReportRequest;
use crate::selection::ActivitySelection;
use crate::warnings::open_warnings;

const WARNINGS_MAX: usize = 25;
const WITHDRAWALS_MAX: usize = 10;
const NEWLY_EXPLOITED_MAX: usize = 10;

/// The daily counts of the period, and of as many days before it.
struct PeriodCounts<'c> {
    counts: &'c [DailyCount],
    first_day: u64,
    /// Whether the preceding period has complete data for comparison.
    compares: bool,
}

/// Builds the report, leaving the console address unset. Blocking.
pub(crate) fn compose(
    opener: &ReportObjectReader<'_>,
    alerts: &AlertService,
    catalogue: &VulnerabilityCatalogue,
    counted: &ActivitySnapshot,
    scope: ValidatedReportRequest,
) -> Result<Report, ServiceError> {
    let ValidatedReportRequest { first_day, last_day, audience, assessment, label } = scope;
    let hub = &opener.context.hub;
    let countries = opener.countries;
    let now = opener.now;
    let days = last_day + 1 - first_day;
    let period = ActivitySelection::default().during(first_day * DAY_S..(last_day + 1) * DAY_S).for_audience(audience);
    let history = counted.daily(Some(audience), last_day + 1, now);
    let bursts = Bursts::find(&history, countries, last_day, (days as usize / 7).max(1), &period);
    let recent = history.partition_point(|count| count.day + days < first_day);
    let counts = history.get(recent..).unwrap_or_default();
    let periods = PeriodCounts { counts, first_day, compares: first_day + HISTORY_DAYS >= now / DAY_S + days };
    let mut used = ReportInputTracker::new(label, now);
    // Burst detection uses all earlier weeks, so their labels affect the report's label.
    let drawn_on = if bursts.judged_weeks > 0 { history.as_slice() } else { counts };
    drawn_on.iter().for_each(|count| used.count(count.tlp, count.pap));

    let known = |id: &str| catalogue.lookup(&CveId::read(id)?).known();
    let comparison = PeriodCorrelation::of(opener, counted, &period, |id| known(id).is_some());
    let campaigns = comparison.campaigns(&mut used)?;
    let overlaps = comparison.overlaps(&mut used)?;
    let vulnerabilities = comparison.vulnerabilities(&mut used, |id| known(id).map(remark).unwrap_or_default())?;
    let added =
        catalogue.added_between(Day::of(UnixSeconds(period.span.start)), Day::of(UnixSeconds(last_day * DAY_S)));
    let named = added.iter().take(NEWLY_EXPLOITED_MAX).map(|it| clean(&format!("{}: {}", it.cve, remark(it))));
    let warnings = warnings(opener, alerts, &mut used)?;
    let (withdrawn, withdrawals) = withdrawals(opener, counted, &period.withdrawn(), &mut used)?;

    let classes = counted.classes_on(first_day..last_day + 1);
    let lacking = classes.filter(|(_, class, _)| class.lacks_terms && class.seen(Some(audience), now).is_some());
    let lacking = lacking.map(|(day, ..)| day).max().map(text::date).map(|day| {
        format!("There were too many values to compare, so some values from {day} or earlier were left out.")
    });
    let outdated = catalogue.warning(UnixSeconds(now)).filter(|_| catalogue.is_loaded()).map(text::sentence);
    let mut daily: BTreeMap<u64, u64> = (first_day..=last_day).map(|day| (day, 0)).collect();
    for count in counts {
        daily.entry(count.day).and_modify(|objects| *objects += count.objects);
    }
    let day_row = |(day, objects): (u64, u64)| {
        let figure = period.during(day * DAY_S..(day + 1) * DAY_S).figure(objects);
        CountRow { name: text::date(day), figure, before: None }
    };
    Ok(Report {
        country: countries.get(Some(hub.id())).unwrap_or_default().to_owned(),
        hub: hub.domain().unwrap_or_else(|| hub.name()),
        console: None,
        first_day: text::date(first_day),
        last_day: text::date(last_day),
        days,
        shared: audience.is_shared,
        tlp: used.tlp,
        pap: used.pap.to_string(),
        conditions: used.conditions(),
        assessment,
        objects: periods.total("Objects", &period, |count| count.objects),
        indicators: periods.total("Indicators", &period.with_indicators(), |count| count.indicators),
        daily: daily.into_iter().map(day_row).collect(),
        warnings,
        bursts,
        sectors: periods.ranking(|count| count.sectors.iter(), |it| (text::sector_name(it), period.of_sectors([it]))),
        sources: periods
            .ranking(|count| [countries.get(count.hub)], |it| (text::source(it), period.of_countries([it]))),
        campaigns,
        overlaps,
        vulnerabilities: (catalogue.is_loaded() || vulnerabilities.total > 0).then_some(vulnerabilities),
        newly_exploited: TruncatedList { entries: named.collect(), total: added.len() },
        withdrawn: period.withdrawn().figure(withdrawn),
        withdrawals,
        notes: lacking.into_iter().chain(outdated).collect(),
        inputs: used.inputs,
    })
}

impl PeriodCounts<'_> {
    fn total(&self, name: &str, selection: &ActivitySelection, value: impl Fn(&DailyCount) -> u64) -> CountRow {
        let sum = |is_now: bool| -> u64 {
            self.counts.iter().filter(|count| (count.day >= self.first_day) == is_now).map(&value).sum()
        };
        let before = self.compares.then(|| sum(false));
        CountRow { name: name.to_owned(), figure: selection.figure(sum(true)), before }
    }

    /// Counts objects per key, in descending order.
    fn ranking<K: Ord, I: IntoIterator<Item = K>>(
        &self,
        keys: impl Fn(&DailyCount) -> I,
        describe: impl Fn(K) -> (String, ActivitySelection),
    ) -> Vec<CountRow> {
        let mut sums = BTreeMap::<K, (u64, u64)>::new();
        for count in self.counts {
            for key in keys(count) {
                let (now, before) = sums.entry(key).or_default();
                *(if count.day >= self.first_day { now } else { before }) += count.objects;
            }
        }
        let rows = sums.into_iter().filter(|(_, (now, _))| *now > 0).map(|(key, (now, before))| {
            let (name, selection) = describe(key);
            CountRow { name, figure: selection.figure(now), before: self.compares.then_some(before) }
        });
        let mut rows: Vec<CountRow> = rows.collect();
        rows.sort_by_key(|row| Reverse(row.figure.count));
        rows
    }
}

fn warnings(
    opener: &ReportObjectReader<'_>,
    alerts: &AlertService,
    used: &mut ReportInputTracker,
) -> Result<TruncatedList<ReportedAlert>, ServiceError> {
    let mut section = TruncatedList { entries: Vec::new(), total: 0 };
    for entry in open_warnings(alerts, &opener.reader)? {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(&entry.id) else { continue };
        let Some(opened) = opener.open(&uuid)? else { continue };
        let Some(Alert { severity, title, countries, sectors, .. }) = Alert::from_view(&opened.view) else { continue };
        section.total += 1;
        if section.entries.len() >= WARNINGS_MAX {
            used.count_all(&opened);
            continue;
        }
        let object = used.name(&opened);
        let day = text::date(entry.stored / DAY_S);
        let object = if title.trim().is_empty() { object } else { CitedObject { title: clean(&title), ..object } };
        let cleaned = |names: Vec<String>| names.iter().map(|name| clean(name)).collect();
        let alert = ReportedAlert { object, severity, day, countries: cleaned(countries), sectors: cleaned(sectors) };
        section.entries.push(alert);
    }
    Ok(section)
}

/// Returns the number of withdrawals and the most recent ones.
fn withdrawals(
    opener: &ReportObjectReader<'_>,
    counted: &ActivitySnapshot,
    selection: &ActivitySelection,
    used: &mut ReportInputTracker,
) -> Result<(u64, Vec<ReportedWithdrawal>), ServiceError> {
    let mut total = 0;
    let mut latest = Vec::new();
    for (fact, _) in selection.facts(counted, opener.countries, opener.now) {
        total += 1;
        fact.seen(selection.audience, opener.now).into_iter().for_each(|seen| used.count(seen.tlp, seen.pap));
        if latest.len() >= WITHDRAWALS_MAX {
            continue;
        }
        let class = opener.context.withdrawals.class_of(&fact.uuid)?;
        // Show the title only if the object was withdrawn as a mistake (otherwise it must be destroyed), and never to other hubs.
        let has_title = class == Some(Class::Error) && !opener.audience.is_shared;
        let opened = if has_title { opener.open_withdrawn(&fact.uuid)? } else { None };
        let country = opener.countries.get(fact.source.hub).map(str::to_owned);
        let untitled = CitedObject { uuid: fact.uuid.hyphenated(), title: UNTITLED.to_owned(), country };
        latest.push(ReportedWithdrawal {
            object: opened.map_or(untitled, |opened| used.name(&opened)),
            day: text::date(fact.withdrawn.unwrap_or(fact.time).0 / DAY_S),
            class: class.map_or("unknown", class_name).to_owned(),
        });
    }
    Ok((total, latest))
}

/// Formats a description such as `Ivanti Connect Secure, listed since 2027-03-01, used by ransomware`.
fn remark(known: &exploited::Vulnerability) -> String {
    let product = [known.vendor.as_deref(), known.product.as_deref()].into_iter().flatten();
    let product = Some(product.collect::<Vec<_>>().join(" ")).filter(|product| !product.is_empty());
    let ransomware = known.known_ransomware_use.then(|| "used by ransomware".to_owned());
    let parts = [product, Some(format!("listed since {}", known.added)), ransomware];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
