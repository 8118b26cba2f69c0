//! Reads search parameters. Each is applied or rejected, because ignoring a filter would return too many results.

use cresset_interop::misp::served::Fields;
use cresset_interop::timestamps;
use cresset_protocol::ids::SECONDS_PER_DAY;
use serde_json::Value;

use crate::terms::{CriteriaError, FilterTerms, MatchMode};

const FILTERS: [&str; 50] = [
    "all",
    "analysis",
    "attribute",
    "attribute_timestamp",
    "blockedAttributeTags",
    "category",
    "comment",
    "date",
    "datefrom",
    "dateuntil",
    "deleted",
    "distribution",
    "event_id",
    "event_tags",
    "event_timestamp",
    "event_uuid",
    "eventid",
    "eventinfo",
    "eventsExtendingUuid",
    "first_seen",
    "from",
    "last",
    "last_seen",
    "limit",
    "metadata",
    "object_name",
    "object_relation",
    "object_template_uuid",
    "object_template_version",
    "order",
    "org",
    "orgc_id",
    "page",
    "publish_timestamp",
    "published",
    "quickFilter",
    "quickfilter",
    "searchall",
    "tag",
    "tags",
    "threat_level_id",
    "threatlevel",
    "timestamp",
    "to",
    "to_ids",
    "type",
    "uuid",
    "value",
    "value1",
    "value2",
];

/// MISP parameters that this server does not support.
pub(super) const UNSUPPORTED: [&str; 9] = [
    "attackGalaxy",
    "email",
    "extended",
    "extensionList",
    "hasproposal",
    "org.local",
    "protected",
    "sharing_group_id",
    "sharinggroup",
];

/// The kind of result that a search returns. The `timestamp` and `uuid` filters apply to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestSearchScope {
    /// Whole events.
    Events,
    /// Single attributes.
    Attributes,
    Objects,
}

/// A page of search results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Results per page; `None` means no limit.
    pub limit: Option<usize>,
    /// The number of preceding pages.
    pub before: usize,
}

impl Page {
    /// Whether the result with this zero-based index is on the page.
    pub fn holds(&self, number: usize) -> bool {
        number.checked_sub(self.skipped()).is_some_and(|place| place < self.taken())
    }

    /// The number of results to skip.
    pub fn skipped(&self) -> usize {
        self.limit.map_or(0, |limit| limit.saturating_mul(self.before))
    }

    /// The maximum number of results to return.
    pub fn taken(&self) -> usize {
        self.limit.unwrap_or(usize::MAX)
    }
}

/// Refuses every parameter that is switched on and is neither a filter of [`crate::SearchCriteria`] nor one of `options`.
pub fn refuse_unknown(query: &Fields, options: &[&str]) -> Result<(), CriteriaError> {
    refuse_unknown_parameters(query, |name| FILTERS.contains(&name) || options.contains(&name))
}

pub(super) fn refuse_unknown_parameters(query: &Fields, is_known: impl Fn(&str) -> bool) -> Result<(), CriteriaError> {
    const NAME_CHARS_MAX: usize = 64;
    match query.iter().find(|(name, value)| is_parameter_enabled(value) && !is_known(name)) {
        Some((name, _)) => Err(CriteriaError::Unknown(name.chars().take(NAME_CHARS_MAX).collect())),
        None => Ok(()),
    }
}

/// The parameters of `events/index` under the names that `restSearch` has for them.
pub(super) fn convert_index_to_search_parameters(query: &Fields) -> Fields {
    /// These may list their terms as `a|b`.
    const LISTS: [&str; 7] = ["eventid", "org", "tag", "tags", "threatlevel", "analysis", "distribution"];
    let mut renamed = Fields::new();
    for (name, value) in query {
        // MISP's own pages link to `/events/index/searchtag:7`.
        let name = name.strip_prefix("search").map_or_else(|| name.clone(), str::to_lowercase);
        let (name, value) = match (name.as_str(), value) {
            ("publishtimestamp", _) => ("publish_timestamp", value.clone()),
            ("published", either) if either == 2 || either == "2" => continue,
            (name, Value::String(list)) if LISTS.contains(&name) => (name, list.split('|').collect()),
            (name, _) => (name, value.clone()),
        };
        renamed.insert(name.to_owned(), value);
    }
    renamed
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlagFilter {
    Off,
    On,
    Either,
}

impl FlagFilter {
    /// Reads `0`, `1`, a list of them, and MISP's words for them.
    pub(super) fn read(query: &Fields, name: &'static str) -> Result<Option<Self>, CriteriaError> {
        let Some((_, value)) = find_parameter(query, &[name]) else { return Ok(None) };
        let mut flag = None;
        for value in split_list(value) {
            let text = value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_ascii_lowercase());
            let next = match text.as_str() {
                "1" | "true" | "only" | "!0" => Self::On,
                "0" | "false" | "exclude" | "!1" => Self::Off,
                _ => return Err(CriteriaError::Invalid(name, "0, 1 or [0, 1]")),
            };
            flag = Some(if flag.is_none_or(|flag| flag == next) { next } else { Self::Either });
        }
        Ok(flag)
    }

    pub(super) fn accepts(self, is_on: bool) -> bool {
        self == Self::Either || (self == Self::On) == is_on
    }
}

/// A range of times, both ends included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TimeFilter {
    pub(super) from: Option<u64>,
    pub(super) to: Option<u64>,
}

impl TimeFilter {
    /// Reads a start time, or two bounds in any order. Ranges given under several aliases are intersected.
    pub(super) fn read(query: &Fields, names: &[&str], now: u64) -> Result<Self, CriteriaError> {
        let mut span = Self::default();
        for (name, value) in names.iter().filter_map(|name| find_parameter(query, &[name])) {
            let moment = |value: &Value| {
                timestamps::parse_search_time(value, now).ok_or_else(|| CriteriaError::Time(name.to_owned()))
            };
            span = span.intersect(match split_list(value).as_slice() {
                [one] => Self { from: Some(moment(one)?), to: None },
                [one, other] => {
                    let one = moment(one)?;
                    let other = moment(other)?;
                    Self { from: Some(one.min(other)), to: Some(one.max(other)) }
                }
                _ => return Err(CriteriaError::Time(name.to_owned())),
            });
        }
        Ok(span)
    }

    /// Treats a single time as the end of the range instead of its start.
    pub(super) fn into_upper_bound(self) -> Self {
        if self.to.is_none() { Self { from: None, to: self.from } } else { self }
    }

    /// Rounds the start down to midnight, because event dates have no time of day.
    pub(super) fn round_start_to_day(self) -> Self {
        Self { from: self.from.map(|seconds| seconds / SECONDS_PER_DAY * SECONDS_PER_DAY), ..self }
    }

    pub(super) fn intersect(self, other: Self) -> Self {
        let to = [self.to, other.to].into_iter().flatten().min();
        Self { from: self.from.max(other.from), to }
    }

    pub(super) fn is_unbounded(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn contains(&self, seconds: u64) -> bool {
        self.from.is_none_or(|from| from <= seconds) && self.to.is_none_or(|to| seconds <= to)
    }

    /// Whether a time field is in the range. A missing time matches only an unbounded range.
    pub(super) fn matches_field(&self, element: &Fields, key: &str) -> bool {
        self.is_unbounded()
            || element.get(key).and_then(timestamps::parse_event_time).is_some_and(|seconds| self.contains(seconds))
    }
}

/// The terms of a field that has several names.
pub(super) fn read_terms(
    query: &Fields,
    names: &[&str],
    form: MatchMode,
) -> Result<Option<FilterTerms>, CriteriaError> {
    // MISP treats `false` as "no filter".
    let mut values =
        names.iter().filter_map(|name| find_parameter(query, &[name])).filter(|(_, value)| **value != false);
    match (values.next(), values.next()) {
        (Some((one, value)), Some((other, more))) if value != more => {
            Err(CriteriaError::Conflict(one.to_owned(), other.to_owned()))
        }
        (first, _) => first.map_or(Ok(None), |(_, value)| FilterTerms::read(value, form)),
    }
}

/// The name and value of the first alias that is present and not empty.
pub(super) fn find_parameter<'a>(query: &'a Fields, names: &[&'a str]) -> Option<(&'a str, &'a Value)> {
    names.iter().find_map(|name| Some((*name, query.get(*name).filter(|value| !is_empty_value(value))?)))
}

/// The members of a list or of `a||b`, or the value itself.
fn split_list(value: &Value) -> Vec<Value> {
    match value {
        Value::Array(values) => values.clone(),
        Value::String(text) => text.split("||").map(Value::from).collect(),
        one => vec![one.clone()],
    }
}

fn is_empty_value(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}

/// Whether a parameter that is off by default is on.
pub(super) fn is_parameter_enabled(value: &Value) -> bool {
    !is_empty_value(value) && *value != false && value != 0 && value != "0" && value != "false"
}

pub(super) fn parse_pagination(query: &Fields) -> Result<Page, CriteriaError> {
    let number = |name: &'static str| match query.get(name).filter(|value| is_parameter_enabled(value)) {
        None => Ok(None),
        Some(Value::Number(number)) => number.as_u64().ok_or(CriteriaError::Number(name)).map(Some),
        Some(Value::String(text)) => text.parse().map(Some).map_err(|_| CriteriaError::Number(name)),
        Some(_) => Err(CriteriaError::Number(name)),
    };
    let to_usize = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);

    let limit = number("limit")?.map(to_usize);
    let before = number("page")?.map_or(0, |page| to_usize(page.saturating_sub(1)));

    // Without a limit, later pages must be empty, or a client that pages until an empty result would never stop.
    Ok(Page { limit: limit.or((before > 0).then_some(usize::MAX)), before })
}

pub(super) fn passes_filter<const N: usize>(terms: &Option<FilterTerms>, values: [&str; N]) -> bool {
    terms.as_ref().is_none_or(|terms| terms.matches_values(values.into_iter()))
}
