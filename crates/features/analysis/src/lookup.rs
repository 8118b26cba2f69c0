//! Bulk look-up: reports which values of a list are known, by value and by report.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, ScanDirection, SearchTerm, TimelineQuery};
use cresset_hub::text::format_utc_time;
use cresset_interop::passage::kind_of_galaxy;
use cresset_interop::topic::Topic;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{AnalysisError, QueryError, quote_input};
use crate::export::{ResultExportFormat, format_csv_row, yes_or_no};
use crate::pasted::{find_line_values, read_value};
use crate::reference::NAMED_KINDS;
use crate::resolve::{
    Blocking, Holder, IndirectMatch, ProfileVerdict, Resolution, build_timeline, explain_benign, resolve_values,
};
use crate::row::ObjectRow;

pub use crate::resolve::{detect_type_and_search_terms, is_plain_text_value};

/// Maximum number of values in one list.
pub const VALUES_MAX: usize = 10_000;
/// Maximum size of a list, in bytes.
pub const LIST_BYTES_MAX: usize = 4 << 20;
/// What a command says if it has found nothing.
pub const RED_NOT_SEARCHED: &str = "TLP:RED is not searched here; cleared persons can search it in the console.";

/// Budget of counted objects per request. Each value gets an equal share, clamped to `OBJECTS_MIN..=OBJECTS_MAX`.
const OBJECTS_SHARED: usize = 100_000;
const OBJECTS_MIN: usize = 100;
const OBJECTS_MAX: usize = 1_000;
/// Reports that a row names.
const REPORTS_MAX: usize = 5;

/// A list of values to look up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LookupRequest {
    /// Values in any spelling. Each entry is treated as one value.
    pub values: Vec<String>,
    /// Pasted text with one value per line. Indicators are also extracted from lists and sentences.
    pub text: String,
    /// Returns the result as a file in this format.
    pub export: Option<ResultExportFormat>,
    /// Leaves out the values that no object has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub known_only: bool,
}

/// The results of a bulk look-up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LookupTable {
    /// Each distinct value, in the order of the list.
    pub values: Vec<LookupRow>,
    /// The objects that the rows name, by their UUIDs.
    #[serde(default)]
    pub objects: BTreeMap<String, ObjectRow>,
    /// Whether some stored objects are unreadable, so that a value may wrongly appear unknown.
    pub incomplete: bool,
}

/// The look-up result for one value. A value is unknown if no object contains it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LookupRow {
    /// The value as submitted.
    pub value: String,
    /// The detected type, such as `IPv4 address`.
    pub kind: String,
    /// The number of objects that contain the value, or an indicator above it.
    pub objects: usize,
    /// Whether more objects contain the value than `objects` and `countries` cover.
    pub more: bool,
    /// The countries of the publishing hubs, except where policy withholds them.
    pub countries: Vec<String>,
    /// Origins of objects imported from another consortium, such as `FI in north`. `countries` lists their importing hubs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub imported_from: Vec<String>,
    /// When the earliest matching object was reported, in POSIX seconds. With `more`, of those counted and the first to arrive.
    pub first_report: Option<u64>,
    /// When the latest matching object was reported. With `more`, of those counted and the last to arrive.
    pub last_report: Option<u64>,
    /// Why the value is benign and must not be blocked, such as `a public DNS resolver`; otherwise `null`.
    pub benign: Option<String>,
    /// The short answer.
    #[serde(default)]
    pub verdict: ProfileVerdict,
    /// From 0 to 100, if an object marks it for detection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub score: Option<u8>,
    /// What the verdict is about, if that is not the value itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched: Option<IndirectMatch>,
    /// Whether the block lists have it. Only for a known value of a kind that they can have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocking: Option<Blocking>,
    /// Up to five of those objects: first those that mark it for detection, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<ValueReport>,
}

/// What one object says about a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ValueReport {
    /// The object's key in `objects`.
    pub uuid: String,
    /// Whether it marks the value for detection.
    pub for_detection: bool,
    /// The beginning of its author's comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

/// The distinct values of a request.
#[derive(Debug, Default)]
struct ListedValues {
    values: Vec<String>,
    /// Lines that contain values, but may be one themselves, such as a path. They get a row only if an object has them.
    whole_lines: Vec<String>,
}

/// Looks up each value of a list. Blocks. `reader` must be created with the request's [`output`](crate::export::select_output_target).
pub fn look_up_values(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &LookupRequest,
) -> Result<LookupTable, AnalysisError> {
    let ListedValues { mut values, whole_lines } = request.collect_and_validate_values()?;
    let reader = reader.for_unmarked_output();

    // The values share one budget of objects: the longer the list, the fewer are counted for each.
    let limit = (OBJECTS_SHARED / values.len().max(1)).clamp(OBJECTS_MIN, OBJECTS_MAX);
    let listed = values.len();
    let sought = Vec::from_iter(values.iter().map(|value| read_value(value)).chain(whole_lines.iter().cloned()));
    values.extend(whole_lines);
    let resolutions = resolve_values(context, &reader, &sought, limit)?;

    let guard = context.publisher.benign().get_or_rebuild_guard();
    let mut table = LookupTable { incomplete: context.access.has_unreadable_objects(), ..LookupTable::default() };
    for (position, ((value, sought), resolution)) in values.into_iter().zip(&sought).zip(resolutions).enumerate() {
        if (request.known_only && resolution.finding.is_none()) || (position >= listed && !resolution.has_own_objects) {
            continue;
        }

        let benign = explain_benign(&guard, &reader, sought, false);
        let row = table.build_row(&reader, resolution)?;
        table.values.push(LookupRow { value, benign, ..row });
    }
    Ok(table)
}

impl LookupRequest {
    fn collect_and_validate_values(&self) -> Result<ListedValues, QueryError> {
        let field = if self.text.is_empty() { "values" } else { "text" };
        if self.text.len() + self.values.iter().map(String::len).sum::<usize>() > LIST_BYTES_MAX {
            return Err(QueryError::new(field, format!("it has more than {} MiB; split it", LIST_BYTES_MAX >> 20)));
        }

        let mut values = Vec::from_iter(self.values.iter().map(|value| value.trim().to_owned()));
        let mut whole_lines = Vec::new();
        for line in self.text.lines().map(|line| line.trim().trim_end_matches([',', ';']).to_owned()) {
            let found = find_line_values(&line);
            if found.is_empty() {
                values.push(line);
                continue;
            }

            if is_plain_text_value(&line) || line.contains([' ', ',', ';']) {
                whole_lines.push(line);
            }
            values.extend(found);
        }

        let mut seen = HashSet::new();
        for list in [&mut values, &mut whole_lines] {
            list.retain(|value| !value.is_empty() && seen.insert(value.clone()));
        }
        whole_lines.truncate(VALUES_MAX);
        match values.get(VALUES_MAX) {
            Some(beyond) => {
                let reason = format!("it has more than {VALUES_MAX} values; split it before {}", quote_input(beyond));
                Err(QueryError::new(field, reason))
            }
            None if values.is_empty() => Err(QueryError::new(field, "the list has no value; give at least one")),
            None => Ok(ListedValues { values, whole_lines }),
        }
    }
}

impl LookupRow {
    /// Whether any object contains the value.
    pub const fn is_known(&self) -> bool {
        self.objects > 0
    }

    /// The value that the verdict is about.
    pub fn matched_value(&self) -> &str {
        self.matched.as_ref().map_or(&self.value, |matched| &matched.value)
    }

    /// Such as `Active indicator; its host is known`.
    pub fn describe(&self) -> String {
        match &self.matched {
            Some(matched) => format!("{}; {}", self.verdict.label(), matched.describe()),
            None => self.verdict.label().to_owned(),
        }
    }
}

impl LookupTable {
    /// Builds a row without its value, and adds the objects that it names.
    fn build_row(&mut self, reader: &Reader<'_>, resolution: Resolution) -> Result<LookupRow, StoreError> {
        let holders = resolution.known.iter().flat_map(|finding| &finding.counted.results);
        let mut objects = Vec::from_iter(holders.map(|holder| &holder.object.row));
        objects.sort_unstable_by_key(|object| &object.uuid);
        objects.dedup_by_key(|object| &object.uuid);
        let countries = BTreeSet::from_iter(objects.iter().filter_map(|object| object.country.clone()));
        let origins = BTreeSet::from_iter(objects.iter().filter_map(|object| object.imported_from.clone()));

        // If the limit cut the list short, the earliest or latest report may be missing. Fetch the first object from
        // each end of the order of arrival.
        let mut times = Vec::from_iter(objects.iter().map(|object| object.reported_at));
        for finding in resolution.known.iter().filter(|finding| finding.counted.more) {
            times.extend(find_first_match_report_time(reader, &finding.candidate.terms, ScanDirection::OldestFirst)?);
            times.extend(find_first_match_report_time(reader, &finding.candidate.terms, ScanDirection::NewestFirst)?);
        }

        let mut holders: Vec<&Holder> = resolution.list_holders().collect();
        holders.sort_by_key(|holder| Reverse((holder.is_for_detection(), holder.object.row.reported_at)));

        let mut reports = Vec::new();
        for holder in holders.into_iter().take(REPORTS_MAX) {
            let uuid = holder.object.row.uuid.clone();
            self.objects.entry(uuid.clone()).or_insert_with(|| holder.object.row.clone());
            reports.push(ValueReport {
                uuid,
                for_detection: holder.is_for_detection(),
                comment: holder.comment.clone(),
            });
        }

        Ok(LookupRow {
            kind: resolution.kind.to_owned(),
            verdict: resolution.verdict,
            score: resolution.assessment().map(|assessment| assessment.score()),
            matched: resolution.matched,
            blocking: resolution.blocking,
            reports,
            objects: objects.len(),
            more: resolution.known.iter().any(|finding| finding.counted.more),
            countries: countries.into_iter().collect(),
            imported_from: origins.into_iter().collect(),
            first_report: times.iter().copied().min(),
            last_report: times.iter().copied().max(),
            ..LookupRow::default()
        })
    }

    /// Renders the table as CSV with a header row.
    pub fn to_csv(&self) -> String {
        self.to_csv_with([], |_| [])
    }

    /// The same with further `columns`, which `fill` gives for each row.
    pub(crate) fn to_csv_with<const N: usize>(
        &self,
        columns: [&str; N],
        fill: impl Fn(&LookupRow) -> [String; N],
    ) -> String {
        let own = "value,kind,known,objects,more,countries,first_report,last_report,benign,imported_from,verdict,matched,blocked";
        let mut csv = format_csv_row(&Vec::from_iter(own.split(',').chain(columns)));
        for row in &self.values {
            let cells = [
                row.value.as_str(),
                &row.kind,
                yes_or_no(row.is_known()),
                &row.objects.to_string(),
                yes_or_no(row.more),
                &row.countries.join(" "),
                &row.first_report.map_or_default(format_utc_time),
                &row.last_report.map_or_default(format_utc_time),
                row.benign.as_deref().unwrap_or_default(),
                &row.imported_from.join(" | "),
                row.verdict.label(),
                row.matched.as_ref().map_or("", |matched| &matched.value),
                row.blocking.as_ref().map_or("", |blocking| yes_or_no(blocking.blocked)),
            ];
            csv += &format_csv_row(&[&cells[..], &fill(row).each_ref().map(String::as_str)].concat());
        }
        csv
    }
}

/// Returns when the matching object that arrived first or last was reported, depending on `direction`.
fn find_first_match_report_time(
    reader: &Reader<'_>,
    terms: &[SearchTerm],
    direction: ScanDirection,
) -> Result<Option<u64>, StoreError> {
    let mut reported = None;
    reader.visit_timeline(&TimelineQuery { direction, ..build_timeline(terms.to_vec()) }, 1, |listed, _| {
        reported = Some(reader.load_times(&listed.handle, &listed.grant)?.reported);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(reported)
}

/// Names of actors and malware that are shown for a report.
const NAMES_MAX: usize = 3;

/// The values of one report that are hits, or those that are set apart.
pub struct ReportGroup<'t> {
    pub object: &'t ObjectRow,
    /// Whether its values call for action. Otherwise they are stale, benign or only context.
    pub is_hit: bool,
    /// The values, in the order of the table.
    pub values: Vec<GroupedValue<'t>>,
}

pub struct GroupedValue<'t> {
    /// Its position in the table.
    pub position: usize,
    pub row: &'t LookupRow,
    /// What the group's report says about it.
    pub comment: Option<&'t str>,
}

/// Returns the groups with hits, and then the others, each the largest first. A value can be in several.
pub fn group_by_report(table: &LookupTable) -> Vec<ReportGroup<'_>> {
    let mut values = BTreeMap::<(bool, &str), Vec<GroupedValue<'_>>>::new();
    for (position, row) in table.values.iter().enumerate() {
        // A report that only mentions an indicator is not the reason for its verdict.
        let is_detected = row.reports.iter().any(|report| report.for_detection);
        for report in row.reports.iter().filter(|report| report.for_detection || !is_detected) {
            let value = GroupedValue { position, row, comment: report.comment.as_deref() };
            values.entry((row.verdict.is_hit(), report.uuid.as_str())).or_default().push(value);
        }
    }

    let mut groups = Vec::new();
    for ((is_hit, uuid), values) in values {
        groups.extend(table.objects.get(uuid).map(|object| ReportGroup { object, is_hit, values }));
    }
    groups.sort_by_key(|group| Reverse((group.is_hit, group.values.len(), group.object.reported_at)));
    groups
}

impl ReportGroup<'_> {
    /// The report's title, or a word in its place.
    pub fn title(&self) -> &str {
        self.object.title_or_placeholder()
    }

    /// The actors, malware and campaigns in the report's galaxy tags.
    pub fn names(&self) -> String {
        let topics = self.object.tags.iter().filter_map(|tag| {
            let (galaxy, name) = tag.strip_prefix("misp-galaxy:")?.split_once('=')?;
            Topic::new(kind_of_galaxy(galaxy).filter(|kind| NAMED_KINDS.contains(kind))?, name.trim_matches('"'))
        });
        let mut names = Vec::from_iter(topics.map(|topic| topic.name));
        names.sort_unstable();
        names.dedup();
        names.truncate(NAMES_MAX);
        names.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_is_too_long_is_refused_with_the_place_to_split_it() {
        let list = |count: usize| LookupRequest {
            values: (0..count).map(|n| format!("host{n}.example")).collect(),
            ..LookupRequest::default()
        };
        assert_eq!(list(VALUES_MAX).collect_and_validate_values().unwrap().values.len(), VALUES_MAX);
        assert!(
            list(VALUES_MAX + 2).collect_and_validate_values().unwrap_err().reason.ends_with("`host10000.example`")
        );
        assert!(list(0).collect_and_validate_values().unwrap_err().reason.contains("no value"));
    }
}
