//! The sections that list single objects: open warnings, exploited vulnerabilities, and the reports of the period.
//!
//! The constituents that they concern are found with the matching behind their own pages. Unlike the rest of a report,
//! these numbers also rest on units about victims, as far as their label suits the audience.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use cresset_alerts::{Alert, AlertService, Severity};
use cresset_analysis::exploited::{Day, Vulnerability};
use cresset_constituents::{MATCHED_MEDIA_TYPES, list_ended_warnings, list_open_warnings, list_related_ids};
use cresset_hub::access::{ObjectHandle, ObjectTimes, Query};
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_interop::dates::StatedDates;
use cresset_interop::topic::{Topic, topics};
use cresset_messages::Locale;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use cresset_protocol::object::sector::Sectors;
use cresset_ui::text;

use crate::activity::extract::{ActivityTermKey, TermKeyKind};
use crate::audience::ReportMarking;
use crate::draft::EntryState;
use crate::entries::{EntryCollector, EntryKind, NewEntry};
use crate::inputs::{AudienceFilteredObject, ReportObjectReader, ReportPart};
use crate::model::{CitedObject, Development, ReportedAlert, TruncatedList};
use crate::selection::ActivitySelection;

/// The formats of reports and advisories, as opposed to rules, telemetry and messages.
pub(crate) const REPORT_FORMATS: [&str; 3] = ["misp", "stix", "csaf"];
/// The leading reports that are ranked by the number of constituents that they concern.
const COMPARED_MAX: usize = 100;
/// The newest reports that are ranked by their counts.
const RANKED_MAX: usize = 2_000;
const REPORTS_MAX: usize = 10;
const WARNINGS_MAX: usize = 25;
const SUBJECTS_MAX: usize = 4;

/// Lists the period's warnings that are still open and that the audience may see, except those that the analyst has dropped.
pub(crate) fn collect_warning_entries(
    entries: &mut EntryCollector<'_>,
    alerts: &AlertService,
    period: &Range<u64>,
) -> Result<TruncatedList<ReportedAlert>, ServiceError> {
    let opener = entries.opener;
    let mut section = TruncatedList { entries: Vec::new(), total: 0 };

    for entry in list_open_warnings(alerts, &opener.reader)? {
        let Some((opened, alert)) = open_warning_of_period(opener, &entry.id, period)? else { continue };

        // Find which of the organisations that this hub serves the alert concerns.
        let concerned = find_concerned_by_entry(entries, &opened.citation.uuid, &list_related_ids(&alert))?;

        // Beyond the limit a warning is only counted, unless the analyst has pinned, dropped or commented on it. It still raises the
        // report's label.
        if section.entries.len() >= WARNINGS_MAX && opener.draft.find_choice(&opened.citation.uuid).is_none() {
            section.total += 1;
            entries.tracker.raise_labels_for_object(ReportPart::Warnings, &opened);
            entries.concerned.extend(concerned);
            continue;
        }

        // List it, unless the analyst has dropped it from the report.
        let sectors = Sectors::named(|name| alert.sectors.iter().any(|sector| sector == name));
        let locale = opener.locale;
        let warning = describe_alert(&alert, opened.citation.clone(), locale.to_local_day(entry.stored));
        let new_entry = build_warning_entry(&warning, sectors, concerned, locale);
        if entries.add_entry_and_check_listed(new_entry, std::slice::from_ref(&opened))? {
            entries.tracker.record_citation(ReportPart::Warnings, &opened);
            section.total += 1;
            section.entries.push(warning);
        }
    }

    Ok(section)
}

/// Lists the period's warnings that have ended. They ask for no action, so they are no entries of the first page.
pub(crate) fn collect_ended_warnings(
    entries: &mut EntryCollector<'_>,
    alerts: &AlertService,
    period: &Range<u64>,
) -> Result<TruncatedList<ReportedAlert>, ServiceError> {
    let opener = entries.opener;
    let mut section = TruncatedList { entries: Vec::new(), total: 0 };

    let ended = list_ended_warnings(alerts, &opener.reader, period.start)?;
    for entry in ended.iter().filter(|entry| opener.draft.entry_state(&entry.id) != EntryState::Dropped) {
        let Some((opened, alert)) = open_warning_of_period(opener, &entry.id, period)? else { continue };

        section.total += 1;
        if section.entries.len() >= WARNINGS_MAX {
            entries.tracker.raise_labels_for_object(ReportPart::Warnings, &opened);
            continue;
        }
        entries.tracker.record_citation(ReportPart::Warnings, &opened);
        section.entries.push(describe_alert(&alert, opened.citation.clone(), opener.locale.to_local_day(entry.stored)));
    }

    Ok(section)
}

/// `None` if the warning began after the period, or the audience may not see it.
fn open_warning_of_period<'a>(
    opener: &ReportObjectReader<'a>,
    id: &str,
    period: &Range<u64>,
) -> Result<Option<(AudienceFilteredObject<'a>, Alert)>, ServiceError> {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
    if opener.reader.list_version_handles(&uuid)?.iter().all(|version| version.stored.0 >= period.end) {
        return Ok(None);
    }

    let Some(opened) = opener.open(&uuid)? else { return Ok(None) };
    Ok(Alert::from_view(&opened.view).map(|alert| (opened, alert)))
}

/// Describes an alert for the report, with its untrusted texts cleaned.
fn describe_alert(alert: &Alert, mut object: CitedObject, day: String) -> ReportedAlert {
    if !alert.title.trim().is_empty() {
        object.title = escape_untrusted(&alert.title);
    }

    ReportedAlert {
        object,
        severity: alert.severity,
        day,
        countries: alert.countries.iter().map(|name| escape_untrusted(name)).collect(),
        sectors: alert.sectors.iter().map(|name| escape_untrusted(name)).collect(),
    }
}

fn build_warning_entry(
    warning: &ReportedAlert,
    sectors: Sectors,
    concerned: BTreeSet<ObjectUuid>,
    locale: &Locale,
) -> NewEntry {
    let ReportedAlert { object, severity, day, .. } = warning;
    let kind = locale.message("report-warning-detail").with("severity", locale.term("severity", severity));
    let mut detail = format!("{kind} · {}, {}", object.source_country_name(locale), locale.format_day(day));
    let mut action = locale.message("report-pass-on");
    let affected = warning.format_affected_countries_and_sectors(locale);
    if !affected.is_empty() {
        action = locale.message("report-pass-on-to").with("affected", &affected);
        detail = [detail, affected].join(" · ");
    }

    NewEntry {
        id: object.uuid.clone(),
        kind: if *severity >= Severity::High { EntryKind::SevereWarning } else { EntryKind::Warning },
        headline: object.title.clone(),
        detail,
        action: Some(action.with("title", &object.title).to_string()),
        sectors,
        concerned,
    }
}

/// Selects the objects that the situation report lists: first those that an analyst has pinned, then the
/// highest-ranked of the `total` reports in `period`. Call it after [`collect_warning_entries`].
pub(crate) fn collect_pinned_and_top_reports(
    entries: &mut EntryCollector<'_>,
    period: &ActivitySelection,
    total: usize,
) -> Result<TruncatedList<Development>, ServiceError> {
    let opener = entries.opener;
    let draft = entries.opener.draft;

    let mut listed = add_pinned_object_entries(entries)?;
    let pinned = listed.len();

    // The edition for other hubs lists only the pins. Those hubs have the same objects anyway, and the report would
    // be withdrawn as soon as any object that it names is.
    if opener.audience.is_shared {
        return Ok(TruncatedList { entries: listed, total: pinned });
    }

    // Pinned and dropped objects do not compete for the remaining places.
    let mut leading = rank_reports(opener, period);
    let is_decided = |uuid: &ObjectUuid| draft.entry_state(&uuid.hyphenated()) != EntryState::Listed;
    let decided = Vec::from_iter(leading.extract_if(.., |uuid| is_decided(uuid)));
    listed.extend(add_top_object_entries(entries, leading)?);

    // Collect the dropped objects too, without listing them, so that the analyst can restore them.
    for uuid in &decided {
        add_object_entry(entries, uuid, ReportPart::Period)?;
    }

    // Take pinned and dropped objects out of the total, then add all listed pins, so that none counts twice.
    Ok(TruncatedList { entries: listed, total: total.saturating_sub(decided.len()) + pinned })
}

/// Lists the objects that the analyst has pinned.
fn add_pinned_object_entries(entries: &mut EntryCollector<'_>) -> Result<Vec<Development>, ServiceError> {
    let draft = entries.opener.draft;
    let mut listed = Vec::new();
    for uuid in draft.pins().filter_map(|id| ObjectUuid::parse_hyphenated(id).ok()) {
        listed.extend(add_object_entry(entries, &uuid, ReportPart::Pinned)?);
    }
    Ok(listed)
}

/// Lists the first of the ranked objects, preferring those that concern constituents.
fn add_top_object_entries(
    entries: &mut EntryCollector<'_>,
    mut leading: Vec<ObjectUuid>,
) -> Result<Vec<Development>, ServiceError> {
    let opener = entries.opener;
    leading.truncate(COMPARED_MAX);
    if opener.concerns.is_some() {
        // The objects that concern the most constituents come first.
        let mut compared = Vec::new();
        for uuid in leading {
            let concerned = find_concerned_by_object(entries, &uuid)?;
            compared.push((concerned.len(), uuid));
            entries.concerned.extend(concerned);
        }

        compared.sort_by_key(|(concerned, _)| Reverse(*concerned));
        leading = compared.into_iter().map(|(_, uuid)| uuid).collect();
    }

    // An object with a comment is listed even beyond the limit.
    let mut listed = Vec::new();
    for (rank, uuid) in leading.iter().enumerate() {
        if rank < REPORTS_MAX || opener.draft.find_choice(&uuid.hyphenated()).is_some() {
            listed.extend(add_object_entry(entries, uuid, ReportPart::Period)?);
        }
    }
    Ok(listed)
}

/// First those that name an exploited vulnerability, then an actor or malware, then a sector; otherwise the newest.
fn rank_reports(opener: &ReportObjectReader<'_>, period: &ActivitySelection) -> Vec<ObjectUuid> {
    let ReportObjectReader { audience, now, .. } = *opener;
    let reports = period.with_formats(REPORT_FORMATS);
    let objects = reports.find_matching_objects(opener.snapshot, opener.countries, now).map(|(stats, _)| stats);
    let mut objects = Vec::from_iter(objects.filter(|stats| !stats.is_report).take(RANKED_MAX));
    objects.sort_by_cached_key(|stats| {
        let is_exploited = stats.visible_subject_keys(audience, now).any(|key| opener.find_exploited(key).is_some());
        let has_topic = stats.visible_subject_keys(audience, now).any(|key| key.kind() == TermKeyKind::Topic);
        let has_sector =
            stats.sum_visible_parts(Some(audience), now).is_some_and(|seen| seen.sectors != Sectors::default());
        Reverse((is_exploited, has_topic, has_sector))
    });
    objects.into_iter().map(|stats| stats.uuid).collect()
}

/// Opens an object and adds it to the report's entries. Returns `None` if it is hidden, dropped or already listed.
fn add_object_entry(
    entries: &mut EntryCollector<'_>,
    uuid: &ObjectUuid,
    part: ReportPart,
) -> Result<Option<Development>, ServiceError> {
    let opener = entries.opener;
    if entries.contains(&uuid.hyphenated()) {
        return Ok(None);
    }

    let Some(opened) = opener.open(uuid)? else { return Ok(None) };
    let (development, sectors) = describe_object(opener, &opened);
    let concerned = find_concerned_by_object(entries, uuid)?;
    let entry = build_object_entry(&development, sectors, concerned, opener.locale);
    if !entries.add_entry_and_check_listed(entry, std::slice::from_ref(&opened))? {
        return Ok(None);
    }

    // Citing the object makes the report inherit its markings.
    entries.tracker.record_citation(part, &opened);
    Ok(Some(development))
}

/// Builds the report's entry for one object, with an action if it concerns constituents.
fn build_object_entry(
    development: &Development,
    sectors: Sectors,
    concerned: BTreeSet<ObjectUuid>,
    locale: &Locale,
) -> NewEntry {
    let title = &development.object.title;
    let action = if concerned.is_empty() {
        None
    } else {
        Some(locale.message("report-ask-constituents").with_count(concerned.len()).with("title", title).to_string())
    };

    NewEntry {
        id: development.object.uuid.clone(),
        kind: EntryKind::Report,
        headline: title.clone(),
        detail: development.format_detail(locale),
        action,
        sectors,
        concerned,
    }
}

/// Summarises an object by its date, its sectors, and a few of the subjects that it names.
fn describe_object(opener: &ReportObjectReader<'_>, opened: &AudienceFilteredObject<'_>) -> (Development, Sectors) {
    let AudienceFilteredObject { view, schema, .. } = opened;

    let mut sectors = Sectors::default();
    let mut subjects = BTreeSet::new();
    for unit in view.units().iter() {
        sectors.add_unit(*schema, &unit);
        subjects.extend(topics(*schema, &unit).into_iter().filter_map(|topic| resolve_subject_topic(opener, topic)));
    }

    let times = ObjectTimes::new(StatedDates::of(*schema, view.units()), opened.received);
    let development = Development {
        object: opened.citation.clone(),
        day: text::format_day_number(times.reported / SECONDS_PER_DAY),
        is_undated: times.is_undated,
        subjects: list_subject_names(&subjects),
        sectors: sectors.iter().map(|name| opener.locale.term("sector", name)).collect(),
    };
    (development, sectors)
}

/// Returns a topic under its preferred name, if it is an actor, malware, a campaign or an exploited vulnerability.
fn resolve_subject_topic(opener: &ReportObjectReader<'_>, topic: Topic) -> Option<Topic> {
    let key = ActivityTermKey::from_topic(&topic)?;
    let is_subject = key.kind() == TermKeyKind::Topic || opener.find_exploited(key).is_some();
    is_subject.then(|| opener.aliases.preferred_topic(key).cloned().unwrap_or(topic))
}

/// Lists the first few distinct names. Subjects of different kinds can have the same name.
fn list_subject_names(subjects: &BTreeSet<Topic>) -> Vec<String> {
    let mut names = Vec::new();
    for name in subjects.iter().map(|topic| escape_untrusted(&topic.name)) {
        if names.len() < SUBJECTS_MAX && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The organisations that one object concerns, and the labels of the units that were compared.
struct ObjectMatch {
    organisations: BTreeSet<ObjectUuid>,
    tlp: Tlp,
    pap: Pap,
    reported: u64,
}

/// The organisations whose assets an object names.
fn find_concerned_by_object(
    entries: &mut EntryCollector<'_>,
    id: &ObjectUuid,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    find_concerned_by_entry(entries, &id.hyphenated(), std::slice::from_ref(id))
}

/// Compares the objects behind an entry. Those that match raise the report's labels, unless the entry is dropped.
fn find_concerned_by_entry(
    entries: &mut EntryCollector<'_>,
    entry: &str,
    objects: &[ObjectUuid],
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let opener = entries.opener;
    let mut organisations = BTreeSet::new();
    for id in objects {
        let Some(handle) = opener.reader.current_handle(id)? else { continue };
        let Some(found) = match_object(opener, &handle, &BTreeSet::new())? else { continue };
        if opener.draft.entry_state(entry) != EntryState::Dropped {
            entries.tracker.raise_labels(ReportPart::Concerned, found.tlp, found.pap);
        }
        organisations.extend(found.organisations);
    }
    Ok(organisations)
}

/// Adds the organisations that any other object of the period concerns, IntelMQ's events included.
pub(crate) fn add_concerned_by_period(
    entries: &mut EntryCollector<'_>,
    period: &ActivitySelection,
) -> Result<(), ServiceError> {
    let opener = entries.opener;
    if opener.concerns.is_none() {
        return Ok(());
    }

    for format in MATCHED_MEDIA_TYPES {
        // No object is reported later than it arrives.
        let query =
            Query { format: Some(format.to_owned()), stored: period.reported.start..=u64::MAX, ..Query::default() };
        for handle in opener.reader.scan_candidates(&query) {
            // An imported archive arrives in the period, and is too large to open for nothing.
            let handle = handle?;
            let Some(grant) = opener.reader.resolve_visibility(&handle)?.grant() else { continue };
            if !period.reported.contains(&opener.reader.load_times(&handle, &grant)?.reported) {
                continue;
            }

            if let Some(found) = match_object(opener, &handle, &entries.concerned)?
                && period.reported.contains(&found.reported)
                && !opener.is_dropped(&handle.object.uuid)
            {
                entries.tracker.raise_labels(ReportPart::Concerned, found.tlp, found.pap);
                entries.concerned.extend(found.organisations);
            }
        }
    }
    Ok(())
}

/// Compares the audience's part of an object with all assets. `None` unless it concerns an organisation beyond the `known`.
fn match_object(
    opener: &ReportObjectReader<'_>,
    handle: &ObjectHandle,
    known: &BTreeSet<ObjectUuid>,
) -> Result<Option<ObjectMatch>, ServiceError> {
    let ReportObjectReader { reader, audience, now, .. } = opener;
    let Some(concerns) = opener.concerns else { return Ok(None) };

    // Most objects concern nobody, which their extract shows without opening them.
    let candidates = concerns.find_possibly_concerned_accounts(reader, handle)?;
    if candidates.iter().all(|account| known.contains(&account.organisation.uuid)) {
        return Ok(None);
    }

    let Some(opened) = reader.open(handle)? else { return Ok(None) };
    let may_count = |marking: &Marking| audience.may_count_constituents_by(marking, *now);
    let view = opened.into_view();
    if !view.units().of_kind(UnitKind::Container).next().is_some_and(|unit| may_count(&unit.marking)) {
        return Ok(None);
    }
    let is_whole = view.units().markings().all(may_count);
    let view = if is_whole { view } else { view.only(|_, unit, _| may_count(&unit.marking)) };

    let accounts = concerns.find_accounts_for_view(&view)?;
    let organisations = BTreeSet::from_iter(accounts.iter().map(|account| account.organisation.uuid));
    if organisations.is_subset(known) {
        return Ok(None);
    }

    let labels = view.units().markings().map(|marking| ReportMarking::from_marking(marking).tlp_at(*now));
    let tlp = labels.max().unwrap_or(Tlp::Clear);
    let pap = view.units().markings().map(|marking| marking.pap).max().unwrap_or(Pap::Clear);
    let schema = opener.context.access.formats().schema(&view.share().media_type);
    let reported = ObjectTimes::new(StatedDates::of(schema, view.units()), handle.stored.0).reported;
    Ok(Some(ObjectMatch { organisations, tlp, pap, reported }))
}

const NEWLY_EXPLOITED_MAX: usize = 10;

/// Lists the vulnerabilities that the catalogues added from `first_day` to `last_day`. Those that concern the most
/// constituents come first.
pub(crate) fn collect_newly_exploited_entries(
    entries: &mut EntryCollector<'_>,
    first_day: u64,
    last_day: u64,
) -> Result<TruncatedList<String>, ServiceError> {
    let opener = entries.opener;
    let first = Day::from_unix_seconds(UnixSeconds(first_day * SECONDS_PER_DAY));
    let last = Day::from_unix_seconds(UnixSeconds(last_day * SECONDS_PER_DAY));

    let mut added = Vec::new();
    for vulnerability in opener.exploited.list_added_between(first, last) {
        let detail = opener
            .locale
            .message("report-exploited-since")
            .with("day", opener.locale.format_day(vulnerability.added))
            .to_string();
        added.push((build_exploited_vulnerability_entry(opener, vulnerability, &detail)?, vulnerability));
    }
    added.sort_by_key(|(entry, _)| Reverse(entry.concerned.len()));

    let mut section = TruncatedList { entries: Vec::new(), total: 0 };
    for (entry, vulnerability) in added {
        // Beyond the limit an entry is only counted, unless the analyst has decided something about it.
        if section.entries.len() >= NEWLY_EXPLOITED_MAX && opener.draft.find_choice(&entry.id).is_none() {
            section.total += 1;
            entries.concerned.extend(entry.concerned);
        } else if entries.add_entry_and_check_listed(NewEntry { kind: EntryKind::Other, ..entry }, &[])? {
            section.total += 1;
            section.entries.push(format!(
                "{}: {}",
                vulnerability.cve,
                describe_vulnerability(vulnerability, opener.locale)
            ));
        }
    }
    Ok(section)
}

pub(crate) fn build_exploited_vulnerability_entry(
    opener: &ReportObjectReader<'_>,
    known: &Vulnerability,
    detail: &str,
) -> Result<NewEntry, ServiceError> {
    let cve = &known.cve;
    let locale = opener.locale;
    let vulnerability = match format_product(known) {
        Some(product) => {
            locale.message("report-vulnerability-in").with("cve", cve).with("product", product).to_string()
        }
        None => cve.clone(),
    };
    let describe = |id: &str| locale.message(id).with("vulnerability", &vulnerability).to_string();

    Ok(NewEntry {
        id: cve.clone(),
        kind: EntryKind::Vulnerability,
        headline: describe(if known.known_ransomware_use {
            "report-exploited-by-ransomware"
        } else {
            "report-exploited"
        }),
        detail: detail.to_owned(),
        action: Some(describe("report-apply-fix")),
        concerned: opener.find_organisations_affected_by_cve(cve)?,
        ..NewEntry::default()
    })
}

/// Formats a description such as `Ivanti Connect Secure, listed since 2027-03-01, used by ransomware`.
pub(crate) fn describe_vulnerability(known: &Vulnerability, locale: &Locale) -> String {
    let ransomware = known.known_ransomware_use.then(|| locale.text("report-ransomware"));
    let listed = locale.message("report-listed-since").with("day", locale.format_day(known.added)).to_string();
    let parts = [format_product(known), Some(listed), ransomware];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn format_product(known: &Vulnerability) -> Option<String> {
    let words = [known.vendor.as_deref(), known.product.as_deref()].into_iter().flatten();
    Some(escape_untrusted(&words.collect::<Vec<_>>().join(" "))).filter(|product| !product.is_empty())
}
