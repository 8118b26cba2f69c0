//! Builds a report from an activity snapshot and the draft, and compares its period with the one before.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use cresset_alerts::AlertService;
use cresset_analysis::exploited::CatalogueCoverage;
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::{Class, class_name};
use cresset_messages::Locale;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_ui::text;

use crate::activity::object_stats::ObjectStats;
use crate::activity::{ActivitySnapshot, DailyCount, HISTORY_DAYS, HubCountries};
use crate::bursts::Bursts;
use crate::correlation::PeriodCorrelation;
use crate::developments::{
    REPORT_FORMATS, add_concerned_by_period, collect_ended_warnings, collect_newly_exploited_entries,
    collect_pinned_and_top_reports, collect_warning_entries,
};
use crate::draft::{DraftTexts, DraftView, EntryBasis, EntryState};
use crate::entries::{
    EntryCollector, EntryKind, FirstPage, NewEntry, build_draft_view, summarise_affected_sectors_and_constituents,
};
use crate::inputs::{LABEL_EXAMPLES_MAX, ReportInputTracker, ReportObjectReader, ReportPart};
use crate::model::{
    Affected, Campaign, CitedObject, CountRow, Development, Report, ReportedAlert, ReportedWithdrawal, TruncatedList,
    ValueOverlap, Vulnerability, format_source_country,
};
use crate::request::ValidatedReportRequest;
use crate::selection::{ActivitySelection, LinkedCount};

const WITHDRAWALS_MAX: usize = 10;

/// A report, and what an analyst needs to edit it.
pub(crate) struct ComposedReport {
    pub(crate) report: Report,
    pub(crate) draft: DraftView,
    /// What each of the draft's entries rests on.
    pub(crate) bases: BTreeMap<String, EntryBasis>,
}

/// The sections of a [`Report`] that list entries or objects.
struct Sections {
    warnings: TruncatedList<ReportedAlert>,
    ended_warnings: TruncatedList<ReportedAlert>,
    campaigns: TruncatedList<Campaign>,
    overlaps: TruncatedList<ValueOverlap>,
    vulnerabilities: Option<TruncatedList<Vulnerability>>,
    newly_exploited: TruncatedList<String>,
    bursts: Bursts,
    reports: TruncatedList<Development>,
    affected: Affected,
    withdrawn: LinkedCount,
    withdrawals: Vec<ReportedWithdrawal>,
}

/// The objects that one part of the report counts.
struct CountedPart<'c> {
    part: ReportPart,
    counts: Vec<&'c DailyCount>,
    selection: ActivitySelection,
}

/// Builds the report, leaving the console address unset. Blocking.
pub(crate) fn compose_report(
    opener: &ReportObjectReader<'_>,
    alerts: &AlertService,
    request: ValidatedReportRequest,
) -> Result<ComposedReport, ServiceError> {
    let period = ReportPeriod::new(opener.snapshot, &request, opener.now);
    let mut entries = EntryCollector::new(opener);

    entries.tracker.raise_labels(ReportPart::Assessment, request.label, Pap::Clear);
    let (texts, are_texts_withheld) = choose_texts_and_raise_label(&mut entries, request.assessment);

    // Whatever the report cites or counts raises its label.
    let sections = collect_sections(&mut entries, alerts, &period)?;
    inherit_labels_from_counted_objects(
        opener,
        &mut entries.tracker,
        &list_object_groups_behind_figures(&period, &sections.bursts),
    )?;
    entries.sort_pinned_first();

    let view = build_draft_view(&entries, are_texts_withheld, period.time_span().start)?;
    let report = assemble_report(&entries, &period, sections, texts);
    let bases = entries.collected.iter().map(|entry| (entry.view.id.clone(), entry.basis.clone())).collect();
    Ok(ComposedReport { report, draft: view, bases })
}

/// Returns the analyst's texts, and whether the draft's are withheld because the audience may not read them.
///
/// An `assessment` from the request takes precedence over the draft's.
fn choose_texts_and_raise_label(entries: &mut EntryCollector<'_>, assessment: String) -> (DraftTexts, bool) {
    let draft = entries.opener.draft;
    let uses_texts = !draft.texts.is_empty() && entries.adopt_label_if_readable(draft.texts.label);
    let mut texts = if uses_texts { draft.texts.clone() } else { DraftTexts::default() };
    if !assessment.is_empty() {
        texts.assessment = assessment;
    }
    (texts, !uses_texts && !draft.texts.is_empty())
}

/// Builds each section of the situation report, the summary of what was shared in `period`. Each item in a section
/// is also added to `entries`, the items that an analyst can pin, drop or comment on. The order matters: an entry
/// that several sections have is described by the first.
fn collect_sections(
    entries: &mut EntryCollector<'_>,
    alerts: &AlertService,
    period: &ReportPeriod,
) -> Result<Sections, ServiceError> {
    let opener = entries.opener;
    let selection = &period.selection;

    let warnings = collect_warning_entries(entries, alerts, &period.time_span())?;
    let ended_warnings = collect_ended_warnings(entries, alerts, &period.time_span())?;

    // Then patterns across objects: topics and values that several countries report, exploited vulnerabilities, and
    // unusually busy weeks (bursts).
    let correlation = PeriodCorrelation::compute(opener, selection);
    let campaigns = correlation.collect_campaign_entries(entries)?;
    let overlaps = correlation.collect_overlap_entries(entries)?;
    let vulnerabilities = correlation.collect_vulnerability_entries(entries)?;
    let newly_exploited = collect_newly_exploited_entries(entries, period.first_day, period.last_day)?;
    let bursts = detect_and_collect_bursts(entries, period)?;

    // Then single reports: those that the analyst has pinned, and the highest-ranked.
    let report_counts = period.current_counts().iter().filter(|count| REPORT_FORMATS.contains(&count.format));
    let report_count = report_counts.map(|count| count.objects as usize).sum();
    let reports = collect_pinned_and_top_reports(entries, selection, report_count)?;

    // Who is affected follows from all the entries above, and from the objects that are not listed.
    add_concerned_by_period(entries, selection)?;
    let affected = summarise_affected_sectors_and_constituents(entries, period.current_counts(), selection)?;

    // Last, the objects that their owners took back.
    let withdrawn_objects = selection.with_arrival_span(period.time_span()).select_withdrawn();
    let (withdrawn_count, withdrawals) =
        collect_withdrawals_and_raise_labels(opener, &withdrawn_objects, &mut entries.tracker)?;

    // Without a catalogue, an empty section would wrongly suggest that nothing is exploited.
    let shows_vulnerabilities = opener.exploited.has_complete_list() || vulnerabilities.total > 0;
    Ok(Sections {
        warnings,
        ended_warnings,
        campaigns,
        overlaps,
        vulnerabilities: shows_vulnerabilities.then_some(vulnerabilities),
        newly_exploited,
        bursts,
        reports,
        affected,
        withdrawn: withdrawn_objects.to_linked_count(withdrawn_count),
        withdrawals,
    })
}

/// Puts the finished sections, the analyst's texts and the period's figures together into a situation report.
/// `entries` holds the items that were collected for the sections, and tracks the sharing restrictions of every
/// object used. Items that the analyst has dropped are left out.
fn assemble_report(
    entries: &EntryCollector<'_>,
    period: &ReportPeriod,
    sections: Sections,
    texts: DraftTexts,
) -> Report {
    let EntryCollector { opener, tracker, collected, .. } = entries;
    let hub = &opener.context.hub;
    let locale = opener.locale;
    let first_page = FirstPage::build(collected, &texts, locale);

    // Older reports that only arrived in this period are counted separately.
    let late_arrivals = period.late_arrival_counts().map(|count| count.objects).sum();
    let listed_entries = collected.iter().filter(|entry| entry.view.state != EntryState::Dropped);

    Report {
        country: opener.countries.get(Some(hub.id())).unwrap_or_default().to_owned(),
        hub: hub.domain().unwrap_or_else(|| hub.name()),
        console: None,
        language: (!locale.is_english()).then(|| locale.language().to_owned()),
        time_zone: locale.time_zone().map(str::to_owned),
        catalogue: None,
        locale: locale.clone(),
        first_day: text::format_day_number(period.first_day),
        last_day: text::format_day_number(period.last_day),
        days: period.day_count(),
        shared: opener.audience.is_shared,

        // The report inherits the markings of everything that it has used.
        tlp: tracker.tlp(),
        label_origin: tracker.explain_label(opener.audience, locale),
        pap: tracker.pap.to_string(),
        conditions: tracker.list_handling_conditions(),
        inputs: tracker.inputs.clone(),

        // The first page, with flags that say whether its points are only automatic suggestions.
        key_points: first_page.key_points,
        suggests_key_points: first_page.suggests_key_points,
        actions: first_page.actions,
        suggests_actions: first_page.suggests_actions,
        assessment: texts.assessment,

        // The figures for the charts.
        objects: period.build_total_row("report-objects", &period.selection, |count| count.objects),
        older: period.selection.select_late_arrivals().to_linked_count(late_arrivals),
        indicators: period
            .build_total_row("report-indicators", &period.selection.with_indicators(), |count| count.indicators),
        daily: period.count_objects_by_day(),
        sectors: period.rank_sectors(),
        sources: period.rank_countries(opener.countries),

        affected: sections.affected,
        warnings: sections.warnings,
        ended_warnings: sections.ended_warnings,
        reports: sections.reports,
        bursts: sections.bursts,
        campaigns: sections.campaigns,
        overlaps: sections.overlaps,
        vulnerabilities: sections.vulnerabilities,
        newly_exploited: sections.newly_exploited,
        withdrawn: sections.withdrawn,
        withdrawals: sections.withdrawals,
        entries: listed_entries.map(|entry| entry.view.clone()).collect(),
        notes: describe_incomplete_data(opener, period),
    }
}

/// Returns notes on values that were dropped to save memory, and on an outdated catalogue.
fn describe_incomplete_data(opener: &ReportObjectReader<'_>, period: &ReportPeriod) -> Vec<String> {
    let ReportObjectReader { snapshot, exploited, audience, locale, now, .. } = *opener;
    let mut notes = Vec::new();

    let classes = snapshot.list_class_counts_in_days(period.first_day..period.last_day + 1, Some(audience), now);
    let incomplete =
        classes.filter(|(_, class, _)| class.lacks_terms && class.sum_visible_parts(Some(audience), now).is_some());
    if let Some(day) = incomplete.map(|((day, _), ..)| day).max().map(text::format_day_number) {
        notes.push(locale.message("report-values-left-out").with("day", locale.format_day(day)).to_string());
    }

    if exploited.coverage(UnixSeconds(now)) == CatalogueCoverage::Stale
        && let Some(day) = exploited.newest_complete_list_date()
    {
        notes.push(locale.message("report-stale-catalogue").with("day", locale.format_day(day)).to_string());
    }
    notes
}

/// Lists the objects that the report's figures count: those of the period, late arrivals, and those compared with.
fn list_object_groups_behind_figures<'c>(period: &'c ReportPeriod, bursts: &Bursts) -> [CountedPart<'c>; 3] {
    // Burst detection uses all earlier weeks, so their labels affect the report's label.
    let compared_from = if bursts.judged_weeks > 0 { period.first_known_day } else { period.first_compared_day() };
    let earlier = period.counts_since(compared_from).iter().filter(|count| count.day < period.first_day);

    [
        CountedPart {
            part: ReportPart::Period,
            counts: Vec::from_iter(period.current_counts()),
            selection: period.selection.clone(),
        },
        CountedPart {
            part: ReportPart::Older,
            counts: period.late_arrival_counts().collect(),
            selection: period.selection.select_late_arrivals(),
        },
        CountedPart {
            part: ReportPart::Earlier,
            counts: earlier.collect(),
            selection: period.selection.with_reported_span(compared_from * SECONDS_PER_DAY..period.time_span().start),
        },
    ]
}

/// Detects the bursts in the period's weeks, and keeps those that the analyst has not dropped.
fn detect_and_collect_bursts(entries: &mut EntryCollector<'_>, period: &ReportPeriod) -> Result<Bursts, ServiceError> {
    let history = period.counts_since(period.first_known_day);
    let weeks = (period.day_count() as usize / 7).max(1);
    let mut bursts = Bursts::find(history, entries.opener.countries, period.last_day, weeks, &period.selection);

    let locale = entries.opener.locale;
    for mut burst in std::mem::take(&mut bursts.found) {
        burst.translate(locale);
        let detail = locale.message("report-burst-detail").with_count(burst.objects.count);
        let detail =
            detail.with("day", locale.format_day(&burst.week_ending)).with("usual", locale.format_decimal(burst.usual));
        let entry = NewEntry {
            id: burst.entry_id(),
            kind: EntryKind::Burst,
            headline: locale.message("report-burst").with("label", burst.format_translated_label()).to_string(),
            detail: detail.to_string(),
            ..NewEntry::default()
        };
        if entries.add_statistic_and_check_listed(entry, &ActivitySelection::parse(&burst.objects.query)?)? {
            bursts.found.push(burst);
        }
    }
    Ok(bursts)
}

/// Raises the report's labels to those of the counted objects, and records which objects have the strictest. Call
/// it after everything else that can raise the label.
fn inherit_labels_from_counted_objects(
    opener: &ReportObjectReader<'_>,
    tracker: &mut ReportInputTracker,
    parts: &[CountedPart<'_>],
) -> Result<(), ServiceError> {
    for CountedPart { part, counts, .. } in parts {
        for count in counts {
            tracker.raise_labels(*part, count.tlp, count.pap);
        }
    }

    let strictest = tracker.tlp();
    if strictest == Tlp::Clear {
        return Ok(());
    }

    // Let the analyst see why the report has its label, with examples unless it is for other hubs.
    for CountedPart { part, counts, selection } in parts {
        let objects: u64 = counts.iter().filter(|count| count.tlp == strictest).map(|count| count.objects).sum();
        if objects == 0 {
            continue;
        }

        let selection = selection.with_min_tlp(strictest);
        tracker.raise_labels(*part, strictest, Pap::Clear).objects = Some(selection.to_linked_count(objects));
        if !opener.audience.is_shared {
            for opened in opener.open_examples(&selection, LABEL_EXAMPLES_MAX)? {
                tracker.record_citation(*part, &opened);
            }
        }
    }
    Ok(())
}

/// Returns the number of withdrawals and the most recent ones.
fn collect_withdrawals_and_raise_labels(
    opener: &ReportObjectReader<'_>,
    selection: &ActivitySelection,
    tracker: &mut ReportInputTracker,
) -> Result<(u64, Vec<ReportedWithdrawal>), ServiceError> {
    let mut total = 0;
    let mut latest = Vec::new();

    for (stats, _) in selection.find_matching_objects(opener.snapshot, opener.countries, opener.now) {
        // A withdrawal raises the report's labels even if it is only counted.
        total += 1;
        if let Some(totals) = stats.sum_visible_parts(selection.audience, opener.now) {
            tracker.raise_labels(ReportPart::Withdrawals, totals.tlp, totals.pap);
        }
        if latest.len() < WITHDRAWALS_MAX {
            latest.push(describe_and_cite_withdrawal(opener, stats, tracker)?);
        }
    }

    Ok((total, latest))
}

/// Describes when and why an object was withdrawn.
fn describe_and_cite_withdrawal(
    opener: &ReportObjectReader<'_>,
    stats: &ObjectStats,
    tracker: &mut ReportInputTracker,
) -> Result<ReportedWithdrawal, ServiceError> {
    let class = opener.context.withdrawals.latest_withdrawal_class(&stats.uuid)?;
    // Show the title only if the object was withdrawn as a mistake (otherwise it must be destroyed), and never to other hubs.
    let has_title = class == Some(Class::Error) && !opener.audience.is_shared;
    let opened = if has_title { opener.open_withdrawn_object_heading(&stats.uuid)? } else { None };
    let object = match opened {
        Some(opened) => tracker.record_citation(ReportPart::Withdrawals, &opened),
        None => CitedObject {
            uuid: stats.uuid.hyphenated(),
            title: opener.locale.text("report-untitled"),
            country: opener.countries.get(stats.source.hub).map(str::to_owned),
        },
    };

    Ok(ReportedWithdrawal {
        object,
        day: opener.locale.to_local_day(stats.withdrawn.unwrap_or(stats.time).0),
        class: class.map_or("unknown", class_name).to_owned(),
    })
}

/// A report's period, with the counts that its audience may see. Days are counted from 1970.
struct ReportPeriod {
    first_day: u64,
    last_day: u64,
    /// Of the days before this one, only late arrivals are known.
    first_known_day: u64,
    /// Selects the objects that were reported in the period.
    selection: ActivitySelection,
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
    fn new(snapshot: &ActivitySnapshot, request: &ValidatedReportRequest, now: u64) -> Self {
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

    fn day_count(&self) -> u64 {
        self.last_day + 1 - self.first_day
    }

    /// The period in POSIX seconds.
    fn time_span(&self) -> Range<u64> {
        self.selection.reported.clone()
    }

    /// The first known day of the preceding period.
    fn first_compared_day(&self) -> u64 {
        self.first_day.saturating_sub(self.day_count()).max(self.first_known_day)
    }

    fn counts_since(&self, day: u64) -> &[DailyCount] {
        let start = self.counts.partition_point(|count| count.day < day);
        self.counts.get(start..).unwrap_or_default()
    }

    /// The counts of the objects that were reported in the period.
    fn current_counts(&self) -> &[DailyCount] {
        self.counts_since(self.first_day)
    }

    /// The counts of the objects that arrived in the period, but were reported before it.
    fn late_arrival_counts(&self) -> impl Iterator<Item = &DailyCount> {
        let days = self.first_day..=self.last_day;
        self.counts.iter().filter(move |count| count.day < self.first_day && days.contains(&count.arrived))
    }

    fn count_objects_by_day(&self) -> Vec<CountRow> {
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

    fn rank_sectors(&self) -> Vec<CountRow> {
        self.rank_by(
            |count| count.sectors.iter(),
            |sector| (self.locale.term("sector", sector), self.selection.with_sectors([sector])),
        )
    }

    fn rank_countries(&self, countries: &HubCountries) -> Vec<CountRow> {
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
