//! Bulk look-up: reports which values of a list are known.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, Reader, ScanDirection, SearchTerm, TimelineQuery, ValueMatches};
use cresset_hub::benign::parse_value;
use cresset_hub::text::format_utc_time;
use cresset_interop::benign::{BenignCategory, Guard};
use cresset_interop::observable::{SearchValue, in_text};
use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{AnalysisError, QueryError, quote_input};
use crate::export::{ResultExportFormat, format_csv_row};
use crate::row::find_visible_origin_country;

/// Maximum number of values in one list.
pub const VALUES_MAX: usize = 10_000;
/// Maximum size of a list, in bytes.
pub const LIST_BYTES_MAX: usize = 4 << 20;

/// Budget of counted objects per request. Each value gets an equal share, clamped to `OBJECTS_MIN..=OBJECTS_MAX`.
const OBJECTS_SHARED: usize = 100_000;
const OBJECTS_MIN: usize = 100;
const OBJECTS_MAX: usize = 1_000;
/// A line of up to this many words may be one value, such as a file name.
const PHRASE_WORDS_MAX: usize = 4;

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
}

/// The results of a bulk look-up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LookupTable {
    /// Each distinct value, in the order of the list.
    pub values: Vec<LookupRow>,
    /// Whether some stored objects are unreadable, so that a value may wrongly appear unknown.
    pub incomplete: bool,
}

/// The look-up result for one value. A value is unknown if no object contains it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LookupRow {
    /// The value as submitted.
    pub value: String,
    /// The detected type, such as `IPv4 address`.
    pub kind: String,
    /// The number of objects that contain the value.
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
}

/// Where and when an object that contains a value was reported.
#[derive(Clone)]
struct ValueReport {
    country: Option<Country>,
    imported_from: Option<String>,
    reported_at: u64,
}

/// Looks up each value of a list. Blocks. `reader` must be created with the request's [`output`](crate::export::select_output_target).
pub fn look_up_values(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &LookupRequest,
) -> Result<LookupTable, AnalysisError> {
    let values = request.collect_and_validate_values()?;
    let reader = reader.for_unmarked_output();
    let (kinds, terms): (Vec<_>, Vec<_>) = values.iter().map(|value| detect_type_and_search_terms(value)).unzip();
    let matches = find_reports(context, &reader, &terms)?;

    let guard = context.publisher.benign().get_or_rebuild_guard();
    let mut rows = Vec::with_capacity(values.len());
    for (((value, kind), terms), reports) in values.into_iter().zip(kinds).zip(terms).zip(matches) {
        let row = summarise_reports(&reader, value, kind, &terms, reports)?;
        rows.push(LookupRow { benign: find_visible_benign_reason(&guard, &reader, &row.value), ..row });
    }
    Ok(LookupTable { values: rows, incomplete: context.access.has_unreadable_objects() })
}

/// Says why `value` is benign. Only the hub's own staff learn that it is a constituent's asset, or constituents could
/// discover each other.
fn find_visible_benign_reason(guard: &Guard, reader: &Reader<'_>, value: &str) -> Option<String> {
    let reason = guard.check(&parse_value(value).ok()?)?;
    let is_visible = reader.principal().client.kind.is_own() || reason.category != BenignCategory::Own;
    is_visible.then(|| reason.to_string())
}

/// Summarises who reported a value, and when, as one row of the result. The caller fills in `benign`.
///
/// An analyst has pasted a list of values, such as addresses, to see which are known. `reports` has the objects
/// that contain this one, up to a limit, and `terms` are the index keys that found them.
fn summarise_reports(
    reader: &Reader<'_>,
    value: String,
    kind: &str,
    terms: &[SearchTerm],
    reports: ValueMatches<ValueReport>,
) -> Result<LookupRow, StoreError> {
    // Name each source once, in sorted order.
    let ValueMatches { results, more } = reports;
    let countries = BTreeSet::from_iter(results.iter().filter_map(|report| report.country));
    let origins = BTreeSet::from_iter(results.iter().filter_map(|report| report.imported_from.as_ref()));

    // If the limit cut the list short, the earliest or latest report may be missing. Fetch the first object from
    // each end of the order of arrival.
    let mut times = Vec::from_iter(results.iter().map(|report| report.reported_at));
    if more {
        times.extend(find_first_match_report_time(reader, terms, ScanDirection::OldestFirst)?);
        times.extend(find_first_match_report_time(reader, terms, ScanDirection::NewestFirst)?);
    }

    Ok(LookupRow {
        value,
        kind: kind.to_owned(),
        objects: results.len(),
        more,
        countries: countries.iter().map(ToString::to_string).collect(),
        imported_from: origins.into_iter().cloned().collect(),
        first_report: times.iter().copied().min(),
        last_report: times.iter().copied().max(),
        benign: None,
    })
}

/// Finds who reported each value of a bulk look-up, and when. `terms` has one entry for each value, with the
/// alternative index keys under which it may be stored. Returns one list of reports for each value, in that order.
fn find_reports(
    context: &GatewayContext,
    reader: &Reader<'_>,
    terms: &[Vec<SearchTerm>],
) -> Result<Vec<ValueMatches<ValueReport>>, StoreError> {
    // The values share one budget of objects: the longer the list, the fewer are counted for each.
    let limit_per_value = (OBJECTS_SHARED / terms.len().max(1)).clamp(OBJECTS_MIN, OBJECTS_MAX);

    // The closure sees each candidate object, and returns a (position, report) pair for each value in it.
    reader.find_with_matcher(terms, limit_per_value, |object, matcher| {
        // Auxiliary objects, such as messages and sightings, are not reports. Answers to requests are the exception.
        let handle = object.handle();
        if handle.is_auxiliary() && !reader.is_searchable_answer(&object) {
            return Ok(Vec::new());
        }

        // One object can report several of the values. Each is identified by its position in `terms`.
        let value_indices = reader.find_matching_value_indexes(&object, matcher, terms.len());
        if value_indices.is_empty() {
            return Ok(Vec::new());
        }

        // Say who reported them and when, as far as this reader may know.
        let grant = object.grant();
        let report = ValueReport {
            imported_from: reader.describe_import_origin(handle, grant)?,
            reported_at: reader.load_times(handle, grant)?.reported,
            country: find_visible_origin_country(context, handle, grant),
        };
        Ok(value_indices.into_iter().map(|index| (index, report.clone())).collect())
    })
}

/// Extracts the distinct values from pasted text: one per line, or the indicators within a list or sentence.
pub fn extract_values(text: &str) -> Vec<String> {
    take_distinct(text.lines().flat_map(extract_line_values), usize::MAX)
}

/// Whether a value is read as plain text, not as an address, a domain, a hash or the like.
pub fn is_plain_text_value(value: &str) -> bool {
    SearchValue::read(value).kind() == "text"
}

/// Returns the detected type of a value, and the alternative index terms that match it.
pub fn detect_type_and_search_terms(value: &str) -> (&'static str, Vec<SearchTerm>) {
    let sought = SearchValue::read(value);
    match ObjectUuid::parse_hyphenated(value) {
        Ok(uuid) => ("UUID", vec![SearchTerm::Element(uuid), SearchTerm::Value(sought)]),
        Err(_) if sought.kind() == "text" => {
            ("text or tag", vec![SearchTerm::Value(sought), SearchTerm::Tag(value.to_owned())])
        }
        Err(_) => (sought.kind(), vec![SearchTerm::Value(sought)]),
    }
}

impl LookupRequest {
    fn collect_and_validate_values(&self) -> Result<Vec<String>, QueryError> {
        let field = if self.text.is_empty() { "values" } else { "text" };
        if self.text.len() + self.values.iter().map(String::len).sum::<usize>() > LIST_BYTES_MAX {
            return Err(QueryError::new(field, format!("it has more than {} MiB; split it", LIST_BYTES_MAX >> 20)));
        }
        let given = self.values.iter().map(|value| value.trim().to_owned());
        let values = take_distinct(given.chain(self.text.lines().flat_map(extract_line_values)), VALUES_MAX + 1);
        match values.get(VALUES_MAX) {
            Some(beyond) => {
                let reason = format!("it has more than {VALUES_MAX} values; split it before {}", quote_input(beyond));
                Err(QueryError::new(field, reason))
            }
            None if values.is_empty() => Err(QueryError::new(field, "the list has no value; give at least one")),
            None => Ok(values),
        }
    }
}

impl LookupRow {
    /// Whether any object contains the value.
    pub const fn is_known(&self) -> bool {
        self.objects > 0
    }
}

impl LookupTable {
    /// Renders the table as CSV with a header row.
    pub fn to_csv(&self) -> String {
        let yes_or_no = |flag: bool| if flag { "yes" } else { "no" };
        let mut csv =
            "value,kind,known,objects,more,countries,first_report,last_report,benign,imported_from\r\n".to_owned();
        for row in &self.values {
            csv += &format_csv_row([
                &row.value,
                &row.kind,
                yes_or_no(row.is_known()),
                &row.objects.to_string(),
                yes_or_no(row.more),
                &row.countries.join(" "),
                &row.first_report.map(format_utc_time).unwrap_or_default(),
                &row.last_report.map(format_utc_time).unwrap_or_default(),
                row.benign.as_deref().unwrap_or_default(),
                &row.imported_from.join(" | "),
            ]);
        }
        csv
    }
}

fn extract_line_values(line: &str) -> Vec<String> {
    let line = line.trim();
    let words: Vec<&str> = line.split([' ', '\t', ',', ';']).filter(|word| !word.is_empty()).collect();
    if words.len() <= 1 || !is_plain_text_value(line) {
        vec![line.trim_end_matches([',', ';']).to_owned()]
    } else if !words.iter().copied().any(is_plain_text_value) {
        words.into_iter().map(str::to_owned).collect()
    } else {
        let mentioned: Vec<String> = in_text(line).map(|found| found.to_string()).collect();
        let whole = (mentioned.is_empty() || words.len() <= PHRASE_WORDS_MAX).then(|| line.to_owned());
        whole.into_iter().chain(mentioned).collect()
    }
}

fn take_distinct(values: impl Iterator<Item = String>, limit: usize) -> Vec<String> {
    let mut seen = HashSet::new();
    values.filter(|value| !value.is_empty() && seen.insert(value.clone())).take(limit).collect()
}

/// Returns when the matching object that arrived first or last was reported, depending on `direction`.
fn find_first_match_report_time(
    reader: &Reader<'_>,
    terms: &[SearchTerm],
    direction: ScanDirection,
) -> Result<Option<u64>, StoreError> {
    let query = Query { terms: vec![terms.to_vec()], ..Query::default() };
    let mut reported = None;
    reader.visit_timeline(&TimelineQuery { query, direction, ..TimelineQuery::default() }, 1, |listed, _| {
        reported = Some(reader.load_times(&listed.handle, &listed.grant)?.reported);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(reported)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_taken_from_lines_lists_and_sentences() {
        assert_eq!(
            extract_values(" evil[.]example,\r\n\n192.0.2.0/24\nevil[.]example"),
            ["evil[.]example", "192.0.2.0/24"]
        );
        assert_eq!(extract_values("192.0.2.1, 192.0.2.2;*.evil.example"), ["192.0.2.1", "192.0.2.2", "*.evil.example"]);
        assert_eq!(extract_values("It then talks to 192[.]0[.]2[.]7 every hour."), ["192.0.2.7"]);
        assert_eq!(extract_values("Cozy Bear"), ["Cozy Bear"]);
    }

    #[test]
    fn a_list_that_is_too_long_is_refused_with_the_place_to_split_it() {
        let list = |count: usize| LookupRequest {
            values: (0..count).map(|n| format!("host{n}.example")).collect(),
            ..LookupRequest::default()
        };
        assert_eq!(list(VALUES_MAX).collect_and_validate_values().unwrap().len(), VALUES_MAX);
        assert!(
            list(VALUES_MAX + 2).collect_and_validate_values().unwrap_err().reason.ends_with("`host10000.example`")
        );
        assert!(list(0).collect_and_validate_values().unwrap_err().reason.contains("no value"));
    }
}
